"""The network faults of a local cluster, and the REHEARSE requests that make each node apply them. No I/O."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import Any

from msgspec import Struct


class Slowness(Struct, frozen=True):
    """The delay of a node's input from other nodes, which also applies to its clients if `clients` is true."""

    ms: int
    clients: bool


class InjectedFaults:
    """The partitions, lags and delays that last until they are healed. Nodes are given by their IDs.

    Attributes:
        without_clients: The partitioned nodes that do not serve their clients.
        vanished: Those of them to which clients cannot even connect.
        lagging: The replicas that apply nothing from their primaries.
        slow: The delay of each slow node.
    """

    def __init__(self) -> None:
        """Create an empty record of the partitions, replication lag and latency injected into a local cluster."""
        self._partitions: list[frozenset[str]] = []
        """Groups of nodes that reach each other, but no other node."""
        self.without_clients: set[str] = set()
        self.vanished: set[str] = set()
        self._cut_links: set[frozenset[str]] = set()
        """Pairs of nodes that are partitioned from each other."""
        self.lagging: set[str] = set()
        self.slow: dict[str, Slowness] = {}

    def partition(self, nodes: Collection[str], *, clients: bool) -> None:
        """Partition `nodes` from all other nodes and, if `clients` is true, from their clients."""
        self._partitions.append(frozenset(nodes))
        self.without_clients.update(nodes if clients else ())

    def reconnect(self, nodes: Collection[str]) -> None:
        """Remove `nodes` from the recorded partitions. Other nodes that were partitioned with them stay partitioned."""
        self._partitions = [rest for group in self._partitions if (rest := group.difference(nodes))]
        self.without_clients.difference_update(nodes)
        self.vanished.difference_update(nodes)

    def cut_link(self, node: str, other: str) -> None:
        """Partition `node` from only `other`."""
        self._cut_links.add(frozenset((node, other)))

    def is_partitioned(self, node: str) -> bool:
        """Return whether `node` is in a group that is partitioned from all other nodes."""
        return any(node in group for group in self._partitions)

    def can_reach(self, node: str, other: str) -> bool:
        """Return whether no partition separates `node` from `other`."""
        is_separated = any((node in group) != (other in group) for group in self._partitions)
        return not is_separated and frozenset((node, other)) not in self._cut_links

    def build_cut(self, node: str, members: Iterable[str], *, clients: bool = False) -> tuple[str, ...]:
        """Return the REHEARSE CUT request that partitions `node` from exactly the nodes that it cannot reach now.

        With `clients`, the request also disconnects the node's clients, even if no partition includes them.

        `members` are all nodes of the cluster.
        """
        scope = "HOST" if node in self.vanished else "CLIENTS" if clients or node in self.without_clients else "BUS"
        return "REHEARSE", "CUT", scope, *(other for other in members if not self.can_reach(node, other))

    def build_delays(self, node: str, *, lags: bool = False) -> list[tuple[str, ...]]:
        """Return the REHEARSE LAG and REHEARSE SLOW commands that give `node` its injected replication lag and latency.

        If `lags` is true, the lag is turned on even if none has been injected.
        """
        slowness = self.slow.get(node, Slowness(0, clients=True))
        return [
            ("REHEARSE", "LAG", "1" if lags or node in self.lagging else "0"),
            ("REHEARSE", "SLOW", str(slowness.ms), *([] if slowness.clients else ["PEERS"])),
        ]

    def describe(self, members: Collection[str]) -> dict[str, Any]:
        """Return the faults of those nodes that are among `members`, as JSON data."""
        return {
            "partitioned": [node for node in members if self.is_partitioned(node)],
            "cut_links": sorted(sorted(pair) for pair in self._cut_links if all(node in members for node in pair)),
            "lagging": [node for node in members if node in self.lagging],
            "slow": [[node, item.ms, item.clients] for node, item in self.slow.items() if node in members],
        }
