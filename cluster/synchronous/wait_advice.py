"""Describe why a synchronous shard waits, in the same words for the log, `hashslot cluster check`, `up` and the lab."""

from __future__ import annotations

from collections.abc import Sequence

_TAKEOVER = "run CLUSTER FAILOVER TAKEOVER"


def explain_wait(state: str, awaited: Sequence[str]) -> tuple[str, str] | None:
    """Return (why a synchronous node waits, what the operator can do), or None if the node does not wait.

    The first text continues a sentence that starts with the node's name.

    `state` is the node's `sync_state` in INFO replication, and `awaited` has the names of the nodes in `sync_waiting_for`.
    """
    names = ", ".join(awaited)
    if state == "fenced" and not awaited:
        text = "may lack acknowledged writes, and so may every other node of its shard"
        return text, f"to accept the data as it is, {_TAKEOVER} on the node with the best data"
    if not awaited:
        return None
    start = f"start {names}; if that is impossible"
    if state in ("fenced", "catching-up"):
        text = f"may lack acknowledged writes, and its shard waits for {names}"
        return text, f"{start}, {_TAKEOVER} on the node with the best data, which gives up those writes"
    if state == "off":
        text = f"still replicates asynchronously, because turning synchronous replication on needs an answer from {names}"
        return text, f"{start}, use `hashslot cluster forget` or CLUSTER FORGET"
    effect = "serves no client" if state == "pending" else "holds its replies"
    text = f"{effect} until a majority of the shards has confirmed it, and waits for {names}"
    return text, f"{start}, {_TAKEOVER} on each primary that waits"
