"""The generated test of a whole cluster: random features, clients and operations, compared with a standalone node."""
