"""A simulated machine: its disk, its server process and the replicas on it."""
