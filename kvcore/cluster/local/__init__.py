"""Clusters of server processes on this machine."""
