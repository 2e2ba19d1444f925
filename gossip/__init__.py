"""The cluster bus as a pure state machine: messages, membership and failure detection.

Imports no other hashslot package. Start with `machine.py`. Terms used throughout:

- member: a node in this node's table of known nodes.
- voter: a primary that owns at least one slot or, if the cluster layer keeps a list of shards, one that leads a listed
  shard. "A majority" always means a majority of the voters.
- outbound link, inbound link: a bus connection that this node opened or accepted. `link_rules.py` says what each may do.
- verified message: one that arrived on an outbound link. See `verification.py`.

Times named `*_ms` are milliseconds on a monotonic clock that the caller supplies, unless they are described as
wall-clock times.
"""
