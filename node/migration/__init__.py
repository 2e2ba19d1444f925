"""Slot and key migration on a node.

Start with `jobs.py`, which applies the decisions of `cluster/resharding/migration.py` to the data. MIGRATE is in
`key_migration.py`.
"""
