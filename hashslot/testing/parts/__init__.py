"""The parts of `Cluster`, `Server` and `SentinelGroup`. Each owns its state, and `assembly.py` connects them."""
