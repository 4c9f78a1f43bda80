"""The exercises of the kvcore course. In the wheel, this package also holds the notebooks."""
