"""Decide where slots and nodes go: plan layouts, slot moves and repairs from an observed cluster.

These are pure functions. `hashslot.admin` queries the nodes and executes the plans.
"""
