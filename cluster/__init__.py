"""Cluster rules as pure state machines: slot ownership, routing, elections and slot migration.

Imports only `gossip`. Start with `machine.py`. Terms used throughout:

- member: a node in this node's table of known nodes (`gossip.members.Member`).
- voter: a primary that owns slots or, in a synchronous cluster, leads a shard in the voter list.
  "A majority" always means a majority of the voters.
- shard: a primary and its replicas.
- claim: the slots that a primary advertises as its own, together with its config epoch.
- open slot: a slot marked migrating or importing by CLUSTER SETSLOT.
- bits: a set of slots stored as an integer, in which bit n stands for slot n.

Times named `*_ms` are milliseconds on a monotonic clock that the caller supplies, unless they are described as
wall-clock times.
"""
