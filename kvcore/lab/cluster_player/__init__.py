"""The player in a notebook."""
