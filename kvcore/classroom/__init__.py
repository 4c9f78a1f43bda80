"""Build the handout for a class, and grade its submissions."""
