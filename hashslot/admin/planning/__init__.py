"""Planning for `hashslot cluster`: plan layouts, slot moves and repairs from an observed cluster.

These are pure functions. The rest of `hashslot.admin` queries the nodes and executes the plans.
"""
