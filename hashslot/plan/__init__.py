"""Read an application's workload, and replay it on a cluster. `sources.py` is the reader, and `replay.py` the replayer."""
