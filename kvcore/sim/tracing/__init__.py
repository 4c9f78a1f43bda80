"""Read messages, Raft states and key-value operations from a simulation's trace."""
