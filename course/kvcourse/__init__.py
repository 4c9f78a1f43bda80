"""The exercises of the kvcore course. In the wheel, this package also holds the notebooks."""

# Raise a check's version when it starts to reject an answer that it used to pass. `progress()` then
# asks for a recheck. Every other check has version 1.
CHECK_VERSIONS = {"03a": 3, "14a": 2, "16c": 2, "16d": 2, "b3c": 2, "x1a": 2, "x1b": 2}
