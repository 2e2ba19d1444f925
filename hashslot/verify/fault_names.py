"""The names of the faults, apart from their code so that `hashslot --help` stays fast."""

FAULTS = {
    "kill": "kill a primary, and restart it",
    "pause": "suspend a primary, and resume it",
    "partition": "partition a primary from all other nodes, but not from clients",
    "failover": "promote a replica with CLUSTER FAILOVER",
    "move-slot": "move a slot to another primary",
    "kill-all": "kill every node, and restart them all",
    "lagging-replica": "partition a primary from its replicas, then kill it",
    "stale-restart": "kill the replicas, later the primary; restart the replicas first",
}
"""Each fault's name for `--faults`, and what it does."""
