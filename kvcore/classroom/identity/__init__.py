"""Decide whose work each entry of a download is, and whom each row of a roster means."""
