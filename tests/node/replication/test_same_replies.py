"""A client gets the same replies from a synchronous cluster as from an asynchronous one. Only INFO shows the mode."""

import re

from tests.support.simulated.shards import ME, D, Shards

WRITES = ["SET {b}k 1", "WAIT 1 0", "WAITAOF 1 1 0", "WAIT 2 50", "GET {b}k", "GET {a}k", "PUBLISH news x"]
REPORTS = [
    "ROLE", "CLIENT INFO", "CLUSTER SHARDS", "CLUSTER SLOTS", "CLUSTER NODES", "CLUSTER INFO", f"CLUSTER REPLICAS {ME}",
    "CLUSTER SLOT-STATS SLOTSRANGE 0 0", "MEMORY STATS", "INFO replication clients persistence cluster",
]  # fmt: skip


def collect_replies(sync_eligible: str) -> tuple[list[object], list[str]]:
    """Return the replies to `WRITES`, and the lines of the `REPORTS` without their numbers and random IDs."""
    world = Shards(appendonly="yes", appendfsync="always", sync_eligible=sync_eligible)
    world.advance(5000)
    assert world.nodes[ME].node.replication.held_replies.is_synchronous == (sync_eligible == "yes")
    replies = world.pipeline(ME, *WRITES) + world.pipeline(D, *WRITES, "READONLY", "GET {b}k")
    world.advance(5000)
    reports = repr([world.pipeline(node_id, *REPORTS) for node_id in (ME, D)])
    return replies, re.sub(r"[0-9a-f]{40}|-?\d+(\.\d+)?(e[+-]\d+)?", "N", reports).split("\\r\\n")


def test_only_the_sync_fields_of_info_differ() -> None:
    (replies, lines), (sync_replies, sync_lines) = collect_replies("no"), collect_replies("yes")
    assert sync_replies == replies
    assert [line for line in sync_lines if not line.startswith("sync_")] == lines
