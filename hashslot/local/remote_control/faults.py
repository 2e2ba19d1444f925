"""The faults that local nodes apply themselves, and the REHEARSE requests that make them do so. No I/O.

A fault of `fault_table.py` changes an `InjectedFaults`, and its caller then sends each node what `track_requests` yields.
That also brings a restarted or resumed node up to date. `adopt` goes the other way, from the nodes' reports to the record.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from itertools import combinations
from typing import Any

from msgspec import Struct, convert
from msgspec.structs import replace

FaultRequest = tuple[str, ...]


class NodeConditions(Struct, frozen=True):
    """The faults of one node, apart from partitions. The defaults are those of a healthy node.

    Attributes:
        lag_ms: How late the node, a replica, applies its primary's writes. None if it applies none.
        delay_ms: The delay of its input from other nodes.
        delays_clients: Whether that delay also applies to its clients.
        drop_count: How often the connections of its clients have been dropped silently.
    """

    lag_ms: int | None = 0
    delay_ms: int = 0
    delays_clients: bool = True
    drop_count: int = 0

    def build_requests(self) -> list[FaultRequest]:
        """Return one idempotent request for each kind of fault, which turns that fault on or off."""
        slow: FaultRequest = ("REHEARSE", "SLOW", str(self.delay_ms))
        if not self.delays_clients:
            slow += ("PEERS",)
        lag: FaultRequest = ("REHEARSE", "LAG", "0" if self.lag_ms == 0 else "1")
        if self.lag_ms:
            lag += (str(self.lag_ms),)
        return [lag, slow, ("REHEARSE", "DROP", str(self.drop_count))]


class FaultReport(Struct, frozen=True):
    """The faults that one process has, whoever has injected them. `scope` and `unreachable` are REHEARSE CUT's arguments."""

    scope: str
    unreachable: list[str]
    conditions: NodeConditions

    @classmethod
    def parse(cls, reply: Sequence[Any]) -> FaultReport:
        """Parse the `reply` to REHEARSE FAULTS, whose other fields are those of `NodeConditions`."""
        fields = {name.decode(): value for name, value in zip(reply[::2], reply[1::2], strict=True)}
        if not fields["delay_ms"]:
            del fields["delays_clients"]
        unreachable = [node.decode("latin-1") for node in fields["unreachable"]]
        return cls(fields["scope"].decode(), unreachable, convert(fields, NodeConditions, strict=False))

    def build_requests(self) -> list[FaultRequest]:
        """Return the requests that inject these faults."""
        return [("REHEARSE", "CUT", self.scope, *self.unreachable), *self.conditions.build_requests()]


_HEALTHY = NodeConditions()
_NEW_PROCESS = FaultReport("BUS", [], _HEALTHY).build_requests()
"""The requests that describe a node which has just started."""


class InjectedFaults:
    """The partitions and `NodeConditions` that last until they are healed. Nodes are given by their IDs.

    Attributes:
        without_clients: The partitioned nodes that do not serve their clients.
    """

    def __init__(self) -> None:
        """Create an empty record of the faults of a local cluster."""
        self._partitions: list[frozenset[str]] = []
        """Groups of nodes that reach each other, but no other node."""
        self.without_clients: set[str] = set()
        self._vanished: set[str] = set()
        """Those of `without_clients` to which clients cannot even connect."""
        self._cut_links: set[frozenset[str]] = set()
        """Pairs of nodes that are partitioned from each other."""
        self._conditions: dict[str, NodeConditions] = {}
        self._applied: dict[str, Sequence[FaultRequest]] = {}
        """The requests that each node's process has acknowledged, unless it is as it started."""

    # Injecting and healing --------------------------------------------------------------------------------------------

    def partition(self, nodes: Collection[str], *, clients: bool) -> None:
        """Partition `nodes` from all other nodes and, if `clients` is true, from their clients."""
        self._partitions.append(frozenset(nodes))
        if clients:
            self.without_clients.update(nodes)

    def vanish(self, nodes: Iterable[str]) -> None:
        """Make attempts to connect to `nodes`, which are partitioned from their clients, time out."""
        self._vanished.update(nodes)

    def cut_links(self, pairs: Iterable[tuple[str, str]]) -> None:
        """Partition the two nodes of each of `pairs` from only each other."""
        self._cut_links.update(map(frozenset, pairs))

    def lag(self, nodes: Iterable[str], delay_ms: int | None = None) -> None:
        """Make the replicas `nodes` apply their primaries' writes `delay_ms` late, or with None not at all. 0 ends the lag.

        Clients and the cluster bus are not delayed. A replica never gets the writes that it lacks when its primary dies.
        """
        self._change_conditions(nodes, lag_ms=delay_ms)

    def end_lag(self, node: str) -> None:
        """Let `node` apply its primary's writes again."""
        self._change_conditions([node], lag_ms=0)

    def slow(self, nodes: Iterable[str], delay_ms: int, *, clients: bool) -> None:
        """Delay what `nodes` receive from other nodes and, if `clients` is true, from their clients. 0 ends the delay."""
        self._change_conditions(nodes, delay_ms=delay_ms, delays_clients=clients)

    def drop_connections(self, nodes: Iterable[str]) -> None:
        """Silently drop the connections that clients have to `nodes` now."""
        for node in nodes:
            self._change_conditions([node], drop_count=self.get_conditions(node).drop_count + 1)

    def _change_conditions(self, nodes: Iterable[str], **changes: Any) -> None:
        """Set the fields `changes` in the `NodeConditions` of each of `nodes`."""
        for node in nodes:
            self._conditions[node] = replace(self.get_conditions(node), **changes)

    def reconnect(self, nodes: Collection[str]) -> None:
        """Remove `nodes` from the recorded partitions. Other nodes that were partitioned with them stay partitioned."""
        self._partitions = [rest for group in self._partitions if (rest := group.difference(nodes))]
        self._cut_links = {pair for pair in self._cut_links if pair.isdisjoint(nodes)}
        self.without_clients.difference_update(nodes)
        self._vanished.difference_update(nodes)

    def end_conditions(self) -> None:
        """End all faults except the partitions."""
        self._conditions.clear()

    def heal(self, nodes: Collection[str] | None = None) -> None:
        """End all faults of `nodes`, or of all nodes."""
        if nodes is None:
            nodes = set(self._conditions).union(*self._partitions, *self._cut_links)
        self.reconnect(nodes)
        for node in nodes:
            self._conditions.pop(node, None)

    # The active faults ------------------------------------------------------------------------------------------------

    def get_conditions(self, node: str) -> NodeConditions:
        """Return the faults of `node`, apart from partitions."""
        return self._conditions.get(node, _HEALTHY)

    @property
    def has_conditions(self) -> bool:
        """Whether any node has a fault other than a partition."""
        return any(conditions != _HEALTHY for conditions in self._conditions.values())

    def is_lagging(self, node: str) -> bool:
        """Return whether replication lag has been injected into `node`."""
        return self.get_conditions(node).lag_ms != 0

    def is_partitioned(self, node: str) -> bool:
        """Return whether `node` is in a group that is partitioned from all other nodes."""
        return any(node in group for group in self._partitions)

    def can_reach(self, node: str, other: str) -> bool:
        """Return whether no partition separates `node` from `other`."""
        is_separated = any((node in group) != (other in group) for group in self._partitions)
        return not is_separated and frozenset((node, other)) not in self._cut_links

    def describe_node(self, node: str) -> str:
        """Return "partitioned", "lagging", "slow" or "up": the first that applies to the running `node`."""
        if self.is_partitioned(node):
            return "partitioned"
        if self.is_lagging(node):
            return "lagging"
        return "slow" if self.get_conditions(node).delay_ms else "up"

    def describe(self, members: Collection[str]) -> dict[str, Any]:
        """Return the faults of those nodes that are among `members`, as JSON data."""
        conditions = {node: self.get_conditions(node) for node in members}
        return {
            "partitioned": [node for node in members if self.is_partitioned(node) or node in self.without_clients],
            "cut_links": sorted(sorted(pair) for pair in self._cut_links if all(node in members for node in pair)),
            "lagging": [node for node in members if self.is_lagging(node)],
            "lag_ms": [[node, each.lag_ms] for node, each in conditions.items() if each.lag_ms],
            "slow": [[node, each.delay_ms, each.delays_clients] for node, each in conditions.items() if each.delay_ms],
        }

    # Bringing a node up to date ---------------------------------------------------------------------------------------

    def build_cut(self, node: str, members: Iterable[str], *, clients: bool = False) -> FaultRequest:
        """Return the REHEARSE CUT request that partitions `node` from exactly the nodes that it cannot reach now.

        With `clients`, the request also disconnects the node's clients, even if no partition includes them.

        `members` are all nodes of the cluster.
        """
        scope = "BUS"
        if node in self._vanished:
            scope = "HOST"
        elif clients or node in self.without_clients:
            scope = "CLIENTS"
        return "REHEARSE", "CUT", scope, *(other for other in sorted(members) if not self.can_reach(node, other))

    def build_requests(self, node: str, members: Iterable[str]) -> list[FaultRequest]:
        """Return the requests that give `node` exactly its active faults. `members` are all nodes of the cluster."""
        return [self.build_cut(node, members), *self.get_conditions(node).build_requests()]

    @contextmanager
    def track_requests(self, node: str, requests: Sequence[FaultRequest]) -> Iterator[list[FaultRequest]]:
        """Yield those of the idempotent `requests` that the process of `node` still lacks, for the block to send.

        If the block raises, any of them may have run, so the next call yields all its requests.
        """
        applied = self._applied.get(node, _NEW_PROCESS)
        self._applied[node] = []
        yield [request for request in requests if request not in applied]
        self.mark_applied(node, requests)

    def mark_applied(self, node: str, requests: Sequence[FaultRequest]) -> None:
        """Note that the process of `node` is in the state that `requests` describe."""
        self._applied[node] = requests

    def _get_applied_cut(self, node: str) -> FaultRequest:
        """Return the arguments of the last REHEARSE CUT that the process of `node` has acknowledged."""
        return next((request[2:] for request in self._applied.get(node, ()) if request[1] == "CUT"), ("BUS",))

    def is_serving_clients(self, node: str) -> bool:
        """Return whether the process of `node` has not been told to ignore its clients."""
        return self._get_applied_cut(node)[0] == "BUS"

    def forget_requests(self, node: str) -> None:
        """Note that the next process of `node` starts without faults."""
        self._applied.pop(node, None)

    # Learning from the nodes ------------------------------------------------------------------------------------------

    def adopt(self, reports: Mapping[str, FaultReport], members: Collection[str]) -> None:
        """Make the record agree with the nodes' `reports`. Those of `members` that have sent none keep their faults."""
        for node, report in reports.items():
            self.mark_applied(node, report.build_requests())
            self._conditions[node] = report.conditions
        self.without_clients.difference_update(reports)
        self.without_clients.update(node for node, report in reports.items() if report.scope != "BUS")
        self._vanished.difference_update(reports)
        self._vanished.update(node for node, report in reports.items() if report.scope == "HOST")
        recorded = {frozenset(pair) for pair in combinations(members, 2) if not self.can_reach(*pair)}
        cut = {pair for pair in recorded if pair.isdisjoint(reports)}
        for node in members:
            _, *unreachable = self._get_applied_cut(node)
            cut |= {frozenset((node, other)) for other in unreachable if other in members and other != node}
        if cut != recorded:
            self._partitions = _find_minorities(cut, members)
            self._cut_links = {pair for pair in cut if not any(len(pair & group) == 1 for group in self._partitions)}


def _find_minorities(cut: Collection[frozenset[str]], members: Collection[str]) -> list[frozenset[str]]:
    """Return the groups of at most half of `members` that reach no other node, if the pairs in `cut` are partitioned."""
    reach = {node: frozenset(other for other in members if frozenset((node, other)) not in cut) for node in members}
    closed = {group for group in reach.values() if all(reach[node] <= group for node in group)}
    return [group for group in closed if 2 * len(group) <= len(members)]
