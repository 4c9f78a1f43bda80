"""Collect data from a running cluster for the diagrams of `kvcore.viz`."""
