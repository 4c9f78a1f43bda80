"""A sans-I/O implementation of Raft, following the paper and Ongaro's thesis.

`core` is the entry point. `entry` defines the persistent state, `messages` the RPCs, and `rules`
the five replaceable decisions.
"""
