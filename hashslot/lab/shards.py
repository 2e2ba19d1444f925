"""Groups the nodes of a frame into shards that keep their identity through failovers. No I/O.

CLUSTER NODES links a replica to its primary, but nothing links a replaced primary to its successor until it rejoins. The
tracker remembers that link, so that a dead primary is still drawn in its shard.
"""

from collections.abc import Mapping, Sequence
from itertools import count
from typing import Any


class ShardTracker:
    """Gives each shard a number, which follows the promoted replica."""

    def __init__(self) -> None:
        """Create a tracker that has not yet assigned a shard number to any node."""
        self._numbers: dict[str, int] = {}
        self._settled: set[int] = set()
        """The numbers of the shards that have owned slots."""

    def group_nodes(self, nodes: Sequence[Mapping[str, Any]]) -> list[dict[str, Any]]:
        """Return the shards of a frame's `nodes`, each as its "number" and the IDs of its "nodes", primary first."""
        numbers = self._numbers = {node["id"]: self._numbers[node["id"]] for node in nodes if node["id"] in self._numbers}
        owning: set[int] = set()
        ranked = sorted(nodes, key=lambda node: (not node["slots"], node["role"] != "primary"))
        for node in ranked:
            if node["follows"] in numbers:
                numbers[node["id"]] = numbers[node["follows"]]
            elif node["id"] not in numbers or (node["slots"] and numbers[node["id"]] in owning):
                numbers[node["id"]] = next(number for number in count() if number not in numbers.values())
            if node["slots"]:
                owning.add(numbers[node["id"]])
        self._settled = (self._settled | owning) & set(numbers.values())
        self._close_gaps()
        members: dict[int, list[str]] = {}
        for node in ranked:
            members.setdefault(numbers[node["id"]], []).append(node["id"])
        return [{"number": number, "nodes": members[number]} for number in sorted(members)]

    def _close_gaps(self) -> None:
        """Give the new, empty shards the lowest free numbers. Each of their replicas has first joined as a shard."""
        free = (number for number in count() if number not in self._settled)
        renumbered = dict(zip(sorted(set(self._numbers.values()) - self._settled), free, strict=False))
        self._numbers.update({node: renumbered.get(number, number) for node, number in self._numbers.items()})
