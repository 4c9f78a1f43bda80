"""kvcore: a key-value cluster in readable Python that speaks the NATS protocol.

The store. It is sans-I/O, except for the storage engines:

    nats        the client protocol: parser, subjects, permissions
    raft        consensus: elections, replication, snapshots, membership
    storage     the storage engines: memory, an append-only file, RocksDB
    jetstream   streams, consumers and their API; a bucket is a stream
    node        one complete server, built from the four packages above

Running and testing it:

    server      runs a node with real sockets and files
    sim         runs nodes in virtual time, and injects faults
    verify      checks histories and invariants, and searches Raft's states
    cluster     one API for the simulator, processes, containers and an existing NATS
    testing     runs an application's tests against a simulated or embedded server
    cli         the `kvcore` command

Teaching with it:

    viz         diagrams
    player      the animation of a simulation
    lab         what notebooks import: checks, predictions, progress
    classroom   handouts and grading

This module has no imports, which keeps server startup fast and memory use low.
"""

__version__ = "0.8.0"
