"""Decide which shard owns each slot. docs/internals/ownership.md explains the rules."""
