"""A running cluster: asks all its nodes at once what they see, and keeps a connection to each. I/O.

Nodes are found through each other, those too that only some of the others know.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from types import TracebackType
from typing import Any, Self

from msgspec.structs import replace

from hashslot.admin.connection import AdminConnection, AdminError, CommandArg, ConnectOptions, ErrorReply, NodeUnreachable
from hashslot.cluster.admin.checks import find_conflicting_claims, find_owner_disagreements, find_uncovered_slots
from hashslot.cluster.admin.observed import (
    HostPort,
    NodeEntry,
    NodesReplyError,
    ObservedCluster,
    ObservedNode,
    parse_nodes_reply,
)
from hashslot.gossip.ids import NodeId

SETTLE_TIMEOUT_S = 30.0
_POLL_S = 0.1
_MAX_THREADS = 16
_CLUSTER_DISABLED = "it runs without cluster-enabled, so it can not be a cluster's node"


def reply_to_text(reply: Any) -> str:
    """A status or a bulk string as text."""
    return reply.decode("utf-8", "replace") if isinstance(reply, bytes) else str(reply)


def parse_info_fields(reply: Any) -> dict[str, str]:
    """`name:value` lines, as INFO and CLUSTER INFO have them."""
    pairs = (line.partition(":") for line in reply_to_text(reply).splitlines() if ":" in line)
    return {name: value for name, _, value in pairs}


def reply_to_dict(reply: Any) -> dict[str, str]:
    """A map of texts, in RESP2 (names and values in turn) or RESP3."""
    pairs = reply.items() if isinstance(reply, dict) else zip(reply[::2], reply[1::2], strict=True)
    return {reply_to_text(name): reply_to_text(value) for name, value in pairs}


def query_node(link: AdminConnection) -> ObservedNode:
    """What the node says of itself and of the others. Unreachable, also for what is no cluster node."""
    asked = [("CLUSTER", "NODES"), ("CLUSTER", "INFO"), ("INFO", "replication"), ("INFO", "server"), ("DBSIZE",)]
    asked.append(("CONFIG", "GET", "cluster-announce-human-nodename"))
    nodes, info, replication, server, size, nodename = link.execute_many(asked)
    if isinstance(nodes, ErrorReply):
        raise NodeUnreachable(link.host, _CLUSTER_DISABLED if "support disabled" in nodes.text else nodes.text)
    try:
        view = parse_nodes_reply(reply_to_text(nodes))
    except NodesReplyError as error:
        raise NodeUnreachable(link.host, str(error)) from None
    state, facts, version = (
        {} if isinstance(reply, ErrorReply) else parse_info_fields(reply) for reply in (info, replication, server)
    )
    named = nodename if isinstance(nodename, list) and len(nodename) == 2 else [b"", b""]
    return ObservedNode(
        entry=view.nodes[view.myself],
        host=link.host,
        view=view,
        state=state.get("cluster_state", ""),
        current_epoch=int(state.get("cluster_current_epoch", 0)),
        keys=size if isinstance(size, int) else None,
        link_status=_replication_link_status(facts),
        nodename=reply_to_text(named[1]),
        server=_server_name_and_version(version),
        offset=int(facts.get("slave_repl_offset") or facts.get("master_repl_offset") or 0),
    )


def _replication_link_status(facts: dict[str, str]) -> str:
    if facts.get("role") != "slave":
        return ""
    return "syncing" if facts.get("master_sync_in_progress") == "1" else facts.get("master_link_status", "")


def _server_name_and_version(fields: dict[str, str]) -> str:
    kind = fields.get("server_name", "redis")
    version = fields.get(f"{kind}_version") or fields.get("redis_version", "")
    return f"{kind} {version}".strip()


class RemoteCluster:
    """The cluster that the node at `entry` is a member of. AdminError when that node does not answer."""

    def __init__(self, entry: HostPort, access: ConnectOptions) -> None:
        self.seed = entry
        self.access = access
        self._connections: dict[HostPort, AdminConnection] = {}
        self._supported: dict[tuple[NodeId, str], bool] = {}
        self.observed = ObservedCluster({})
        self.refresh()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        for link in self._connections.values():
            link.close()

    # Looking ------------------------------------------------------------------------------------------------------

    def refresh(self) -> ObservedCluster:
        """Ask all nodes again."""
        first = query_node(self.connection_to_address(self.seed))
        assert first.view is not None
        members: dict[NodeId, ObservedNode] = {first.id: replace(first, entry=self._fill_in_seed_host(first.entry))}
        with ThreadPoolExecutor(_MAX_THREADS) as pool:
            while unknown := self._find_unvisited(members):
                for member in pool.map(self._visit_node, unknown):
                    members[member.id] = member
        self.observed = ObservedCluster(members)
        return self.observed

    def _fill_in_seed_host(self, seen: NodeEntry) -> NodeEntry:
        # A node that nobody has met yet does not know its own address.
        return seen if seen.host else replace(seen, host=self.connection_to_address(self.seed).resolve_ip())

    def _find_unvisited(self, members: dict[NodeId, ObservedNode]) -> list[NodeEntry]:
        best: dict[NodeId, NodeEntry] = {}
        for member in members.values():
            for seen in member.view.nodes.values() if member.view else ():
                if seen.id in members or not seen.is_member:
                    continue
                if seen.id not in best or seen.config_epoch > best[seen.id].config_epoch:
                    best[seen.id] = seen
        return list(best.values())

    def _visit_node(self, seen: NodeEntry) -> ObservedNode:
        host = HostPort(seen.host or seen.hostname, seen.port)
        if "noaddr" in seen.flags or not host.name or not host.port:
            return ObservedNode(seen, host, error="nobody knows its address")
        try:
            member = query_node(self.connection_to_address(host))
        except NodeUnreachable as error:
            return ObservedNode(seen, host, error=error.reason)
        if member.id != seen.id:
            return ObservedNode(seen, host, error=f"another node answers there ({member.id[:8]})")
        return replace(member, entry=member.entry if member.entry.host else replace(member.entry, host=seen.host))

    def connection_to_address(self, host: HostPort) -> AdminConnection:
        """The connection to this address."""
        link = self._connections.get(host)
        if link is None:
            link = self._connections[host] = AdminConnection(host, self.access)
        return link

    def connection_to(self, node: NodeId) -> AdminConnection:
        """The connection to this node."""
        return self.connection_to_address(self.observed.members[node].host)

    # Asking -------------------------------------------------------------------------------------------------------

    def execute(self, node: NodeId, *words: CommandArg) -> Any:
        """One request to this node. Refusal, Unreachable."""
        return self.connection_to(node).execute(*words)

    def execute_on_each(self, nodes: Iterable[NodeId], requests: Sequence[Sequence[CommandArg]]) -> dict[NodeId, list[Any]]:
        """The same requests to several nodes at once; a node that does not answer has its Unreachable for each reply."""
        asked = list(nodes)

        def one(node: NodeId) -> list[Any]:
            try:
                return self.connection_to(node).execute_many(requests)
            except NodeUnreachable as error:
                return [error] * len(requests)

        with ThreadPoolExecutor(_MAX_THREADS) as pool:
            return dict(zip(asked, pool.map(one, asked), strict=True))

    def supports_subcommand(self, node: NodeId, subcommand: str) -> bool:
        """Whether a node knows `CLUSTER subcommand`."""
        key = (node, subcommand)
        if key not in self._supported:
            try:
                reply = self.execute(node, "COMMAND", "INFO", f"cluster|{subcommand}")
                self._supported[key] = bool(reply and reply[0])
            except ErrorReply:
                self._supported[key] = False
        return self._supported[key]

    def count_keys(self, slots: Sequence[int]) -> dict[NodeId, dict[int, int]]:
        """How many keys each reachable primary holds in these slots; slots without any are left out. AdminError."""
        nodes = [one.id for one in self.observed.primaries if one.is_reachable]
        replies = self.execute_on_each(nodes, [("CLUSTER", "COUNTKEYSINSLOT", slot) for slot in slots])
        counts: dict[NodeId, dict[int, int]] = {}
        for node, counted in replies.items():
            if counted and isinstance(counted[0], AdminError):
                raise counted[0]
            counts[node] = {slot: count for slot, count in zip(slots, counted, strict=True) if count}
        return counts

    # Waiting ------------------------------------------------------------------------------------------------------

    def wait_until(self, holds: Callable[[ObservedCluster], bool], what: str, timeout_s: float = SETTLE_TIMEOUT_S) -> None:
        """Look again and again until it holds. AdminError naming `what` when it does not in time."""
        deadline = time.monotonic() + timeout_s
        while not holds(self.refresh()):
            if time.monotonic() > deadline:
                raise AdminError(f"after {timeout_s:g} s still not {what}: see `hashslot cluster check {self.seed}`")
            time.sleep(_POLL_S)

    def wait_until_agreed(self, what: str = "agreed by all nodes who owns which slot") -> None:
        """Wait until all reachable nodes tell the same about slots and serve them. AdminError."""
        self.wait_until(all_nodes_agree, what)

    def let_gossip_settle(self, timeout_s: float = 3.0) -> None:
        """Give gossip a moment to resolve what it can. No error when it can not."""
        deadline = time.monotonic() + timeout_s
        while not all_nodes_agree(self.observed) and time.monotonic() < deadline:
            time.sleep(_POLL_S)
            self.refresh()


def all_nodes_agree(picture: ObservedCluster) -> bool:
    """Whether all reachable nodes know each other, name the same owners and hold the cluster for whole."""
    if find_owner_disagreements(picture) or find_conflicting_claims(picture):
        return False
    reachable = picture.reachable_nodes
    whole = not find_uncovered_slots(picture)
    return all(
        one.view is not None and (one.state == "ok" or not whole) and all(other.id in one.view.nodes for other in reachable)
        for one in reachable
    )
