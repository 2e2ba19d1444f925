"""Read CLUSTER SLOT-STATS from the primaries of a cluster, and say how to turn on what it lacks. Performs I/O."""

import re
from collections.abc import Sequence
from typing import Any

from hashslot.admin.remote.connection import AdminError, CommandArg, ErrorReply
from hashslot.admin.remote.remote_cluster import RemoteCluster
from hashslot.client.replies import reply_to_text
from hashslot.gossip.ids import NodeId
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.placement.slot_loads import BYTES, MEMORY, translate_statistics_name

SLOT_STATS = ("CLUSTER", "SLOT-STATS", "SLOTSRANGE", 0, SLOT_COUNT - 1)

SlotMetrics = dict[str, list[int]]
"""A metric of `SlotLoads` -> its value for each slot."""


def query_owners(cluster: RemoteCluster, requests: Sequence[Sequence[CommandArg]]) -> dict[NodeId, list[Any]]:
    """Run `requests` in one pipeline on each primary that owns slots, and return the replies, errors included."""
    return cluster.execute_on_each([node for node, owned in cluster.observed.slots.items() if owned], requests)


def parse_slot_metrics(reply: Any) -> SlotMetrics:
    """Return the metrics in a `reply` to `SLOT_STATS`; none if the server lacks that command.

    Raises: AdminError if `reply` is any other error.
    """
    metrics: SlotMetrics = {}
    if isinstance(reply, ErrorReply) and "unknown subcommand" in reply.text.lower():
        return metrics
    if isinstance(reply, AdminError):
        raise reply
    for index, name in enumerate(reply[0][1][::2] if reply else ()):
        values = metrics[translate_statistics_name(reply_to_text(name))] = [0] * SLOT_COUNT
        for slot, fields in reply:
            values[slot] = fields[2 * index + 1]
    return metrics


def merge_slot_metrics(by_node: dict[NodeId, SlotMetrics]) -> SlotMetrics:
    """Return one table for the whole cluster, with the metrics that all nodes in `by_node` report."""
    return {
        name: list(map(sum, zip(*(metrics[name] for metrics in by_node.values()), strict=True)))
        for name in next(iter(by_node.values()), {})
        if all(name in metrics for metrics in by_node.values())
    }


def choose_statistics_setting(server: str, metrics: SlotMetrics) -> str:
    """Return the shell-quoted value for `CONFIG SET cluster-slot-stats-enabled` that enables it on this `server`.

    `server` is its name and version, and `metrics` are those that it reports now.
    """
    name, _, version = server.partition(" ")
    # From 8.6 on, Redis takes a list. Its "yes" includes memory, which it can only track from the start.
    takes_list = name == "redis" and [int(number) for number in re.findall(r"\d+", version)] >= [8, 6]
    return "'cpu net'" if takes_list and MEMORY not in metrics else "yes"


def explain_missing_counters(cluster: RemoteCluster, by_node: dict[NodeId, SlotMetrics]) -> str:
    """Return why a node of `by_node` does not count the load of its slots, with the remedy, or "" if all do."""
    if not by_node:
        return "no primary owns a slot: run `hashslot cluster fix` to assign them"
    node = next((node for node, metrics in by_node.items() if BYTES not in metrics), None)
    if node is None:
        return ""
    member = cluster.observed.members[node]
    if not by_node[node]:
        return (
            f"{member.name} ({member.server}) has no CLUSTER SLOT-STATS, which came with Redis 8.2 and Valkey 8.0. "
            f"Measure keys or memory, or let `hashslot plan {cluster.seed}` count the requests with MONITOR"
        )
    names_by_value: dict[str, list[str]] = {}
    for other in cluster.observed.reachable_nodes:
        value = choose_statistics_setting(other.server, by_node[node])
        names_by_value.setdefault(value, []).append(other.name)
    command = "CONFIG SET cluster-slot-stats-enabled"
    remedy = ", and ".join(f"`{command} {value}` on {', '.join(names)}" for value, names in names_by_value.items())
    if len(names_by_value) == 1:
        remedy = f"hashslot cluster call {cluster.seed} {command} {next(iter(names_by_value))}"
    return (
        f"slot statistics are off on {member.name} ({member.server}), so it does not count requests or CPU time. "
        f"Turn them on: {remedy}"
    )
