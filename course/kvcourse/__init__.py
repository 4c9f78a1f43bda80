"""The exercises of the kvcore course. In the wheel, this package also holds the notebooks."""

# Raise a check's version when it starts to reject an answer that it used to pass. `progress()` then
# asks for a recheck. Every other check has version 1.
CHECK_VERSIONS = {"03a": 2, "14a": 2, "x1a": 2}
