"""Clusters of local processes, for `hashslot up`, the fixtures, the lab and `verify`."""
