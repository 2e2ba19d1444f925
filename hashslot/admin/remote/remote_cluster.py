"""A client for a running cluster: queries all nodes in parallel and keeps a connection to each. Performs I/O.

Nodes are discovered through each other's CLUSTER NODES replies, including nodes that only some of the others know.

Behind published ports a node has two addresses. CLUSTER NODES shows the one for clients, and this tool connects to it
(`ObservedNode.host`). What a node is told about another must be that node's own (`ObservedNode.own_address`).

A node that hangs would cost the whole timeout at every query. So one that is flagged as failing, or that did not answer
the last time, gets only a brief probe, and one for which both hold is not queried until the flag is cleared.
"""

import dataclasses
from collections.abc import Callable, Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from types import TracebackType
from typing import Any, Self

from msgspec.structs import replace

from hashslot.admin.remote.connection import AdminConnection, AdminError, CommandArg, ErrorReply, NodeUnreachable
from hashslot.admin.remote.databases import (
    FIELD_TTL_ADVICE,
    check_replica_databases,
    count_slot_keys,
    describe_lost_field_ttls,
    list_other_databases,
    require_databases,
)
from hashslot.admin.remote.own_address import ANNOUNCE_SETTINGS, find_internal_address
from hashslot.client.options import ConnectOptions
from hashslot.client.replies import NodeReplyError, reply_to_text
from hashslot.client.waiting import Deadline, poll, wait_until
from hashslot.formats.host_port import HostPort
from hashslot.gossip.ids import NodeId
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.health.checks import (
    Problem,
    Severity,
    find_problems,
)
from hashslot.health.observed import (
    OBSERVATION_REQUESTS,
    WRITE_SETTINGS,
    NodeEntry,
    ObservedCluster,
    ObservedNode,
    infer_write_error,
    list_other_members,
    may_hide_write_error,
    observe_node,
)
from hashslot.health.readiness import all_nodes_agree

SETTLE_TIMEOUT_S = 30.0
_POLL_S = 0.1
_PROBE_TIMEOUT_S = 0.5
_MAX_THREADS = 16


def reply_to_dict(reply: Any) -> dict[str, str]:
    """Convert a map reply to a dict of strings. Accepts a RESP3 map or a flat RESP2 array of names and values."""
    pairs = reply.items() if isinstance(reply, dict) else zip(reply[::2], reply[1::2], strict=True)
    return {reply_to_text(name): reply_to_text(value) for name, value in pairs}


def fetch_state(connection: AdminConnection) -> ObservedNode:
    """Return as much of its state as the server behind `connection` reveals. Raises: NodeUnreachable."""
    replies = connection.execute_many(OBSERVATION_REQUESTS)
    replies = [NodeReplyError(reply.text) if isinstance(reply, ErrorReply) else reply for reply in replies]
    return observe_node(connection.host, replies)


def fetch_settings(connection: AdminConnection, names: Iterable[str]) -> dict[str, str]:
    """Return the settings that match `names`, as far as the server has and reveals them. Raises: NodeUnreachable."""
    settings: dict[str, str] = {}
    for reply in connection.execute_many(("CONFIG", "GET", name) for name in names):  # Before Redis 7, it takes only one.
        if not isinstance(reply, ErrorReply):
            settings |= reply_to_dict(reply)
    return settings


def query_node(connection: AdminConnection) -> ObservedNode:
    """Return the state of the node behind `connection`, completed with what only its settings show.

    Raises: NodeUnreachable if it does not answer or is not a cluster node.
    """
    member = fetch_state(connection)
    if not member.is_clustered:
        raise NodeUnreachable(connection.host, member.error)
    if member.may_hold_replies:
        return replace(member, keys=None)
    if member.entry.slots and may_hide_write_error(member):
        member = replace(member, write_error=infer_write_error(member, fetch_settings(connection, WRITE_SETTINGS)))
    if member.keys is None:
        member = replace(member, keys=_count_keys(connection))
    announced = fetch_settings(connection, [ANNOUNCE_SETTINGS])
    return replace(
        member,
        keys=None if member.is_loading else member.keys,
        nodename=announced.get("cluster-announce-human-nodename", ""),
        internal_address=find_internal_address(connection, member.entry, announced),
    )


def _count_keys(connection: AdminConnection) -> int | None:
    """Return the number of keys of a node that refuses INFO, or None if it refuses DBSIZE too.

    If it hides only its other databases, they count as empty, and commands that move keys will refuse to move theirs.
    """
    (size,) = connection.execute_many([("DBSIZE",)])
    if not isinstance(size, int):
        return None
    try:
        return size + sum(
            int(connection.execute("DBSIZE", database=database)) for database in list_other_databases(connection)
        )
    except NodeUnreachable:
        raise
    except AdminError:
        return size


class RemoteCluster:
    """A client for the cluster that the node at `seed` belongs to. As a context manager, it closes its connections on exit.

    `observed` holds the result of the last `refresh`, which the constructor calls once.

    Raises: AdminError if the seed node does not answer.
    """

    def __init__(
        self,
        seed: HostPort,
        connect_options: ConnectOptions,
        wait_for_failed: bool = False,
        *,
        own_addresses: Mapping[NodeId, HostPort] | None = None,
    ) -> None:
        """Connect to the node at `seed`, discover and query the whole cluster, and store the result in `observed`.

        With `wait_for_failed`, this first query gives even the nodes that are flagged as failing the whole timeout.

        A caller on the nodes' own network passes `own_addresses`. Those nodes, and any that it adds later, are then reached
        at their own addresses, whatever they announce to clients.

        Raises: AdminError if the seed node does not answer.
        """
        self.seed = seed
        self.connect_options = connect_options
        self._connections: dict[HostPort, AdminConnection] = {}
        self._supported: dict[tuple[NodeId, str], bool] = {}
        self.observed = ObservedCluster({})
        self._wait_for_failed = wait_for_failed
        self._reaches_own_addresses = own_addresses is not None
        self._own_addresses = dict(own_addresses or {})
        self.refresh()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        """Close all connections."""
        for connection in self._connections.values():
            connection.close()

    # Observing --------------------------------------------------------------------------------------------------------

    def refresh(self) -> ObservedCluster:
        """Query all nodes again, store the result in `observed` and return it."""
        first = query_node(self.connection_to_address(self.seed))
        assert first.view is not None
        first = replace(first, entry=self._fill_in_seed_host(first.entry))
        members: dict[NodeId, ObservedNode] = {first.id: self._apply_own_address(first)}
        with ThreadPoolExecutor(_MAX_THREADS) as pool:
            while unknown := list_other_members(members.values(), members):
                known = ObservedCluster(dict(members))
                for member in pool.map(self._visit_node, unknown, [known.is_reported_down(entry.id) for entry in unknown]):
                    members[member.id] = self._apply_own_address(member)
        self.observed = ObservedCluster(members)
        return self.observed

    def expect_node(self, node: ObservedNode) -> None:
        """Note that `node` is about to join, so that a caller on the nodes' own network keeps reaching it where it has."""
        if self._reaches_own_addresses:
            self._own_addresses[node.id] = node.host

    def _apply_own_address(self, member: ObservedNode) -> ObservedNode:
        """Return `member` with the own address that the caller has given, if the node announces another to clients."""
        if member.internal_address is None or member.id not in self._own_addresses:
            return member
        return replace(member, internal_address=self._own_addresses[member.id])

    def _fill_in_seed_host(self, entry: NodeEntry) -> NodeEntry:
        """Return `entry`, the seed node's own CLUSTER NODES line, with an empty host replaced by the seed's IP address.

        The seed is the node that the user named on the command line.
        """
        # A node learns its own address only when it meets another node.
        return entry if entry.host else replace(entry, host=self.connection_to_address(self.seed).resolve_ip())

    def _visit_node(self, entry: NodeEntry, is_flagged: bool) -> ObservedNode:
        """Query the node that the CLUSTER NODES `entry` describes, and return its state.

        The result is marked as unreachable if the query fails or a node with a different ID answers at that address.
        `is_flagged` says whether another node flags it as failing.
        """
        host = self._own_addresses.get(entry.id) or HostPort(entry.host or entry.hostname, entry.port)
        if "noaddr" in entry.flags or not host.name or not host.port:
            return ObservedNode(entry, host, error="its address is unknown")
        self.connect_options.add_announced_name(host, entry.hostname)
        self.connect_options.add_member(self.seed, host)
        previous = self.observed.members.get(entry.id)
        was_silent = previous is not None and previous.host == host and not previous.is_reachable
        if previous is not None and was_silent and is_flagged:
            return ObservedNode(entry, host, error=previous.error)
        try:
            is_suspect = was_silent or (is_flagged and not self._wait_for_failed)
            member = self._probe_node(host) if is_suspect else query_node(self.connection_to_address(host))
        except NodeUnreachable as error:
            return ObservedNode(entry, host, error=error.reason)
        if member.id != entry.id:
            return ObservedNode(entry, host, error=f"a different node answers at its address ({member.id[:8]})")
        return replace(member, entry=member.entry if member.entry.host else replace(member.entry, host=entry.host))

    def _probe_node(self, host: HostPort) -> ObservedNode:
        """Query the node at `host` with a short timeout.

        Raises: NodeUnreachable if it does not answer in time.
        """
        cached = self.connection_to_address(host)
        cached.close()  # If the node has restarted, this connection is broken.
        timeout_s = min(_PROBE_TIMEOUT_S, self.connect_options.timeout_s)
        options = dataclasses.replace(self.connect_options, timeout_s=timeout_s)
        with closing(AdminConnection(host, options, has_answered=cached.has_answered)) as connection:
            return query_node(connection)

    def connection_to_address(self, host: HostPort) -> AdminConnection:
        """Return the cached connection to `host`, creating it if necessary."""
        connection = self._connections.get(host)
        if connection is None:
            connection = self._connections[host] = AdminConnection(host, self.connect_options)
        return connection

    def connection_to(self, node: NodeId) -> AdminConnection:
        """Return the cached connection to the node with the ID `node`."""
        return self.connection_to_address(self.observed.members[node].host)

    # Commands ---------------------------------------------------------------------------------------------------------

    def execute(self, node: NodeId, *args: CommandArg) -> Any:
        """Run one command on `node` and return its reply.

        Raises: ErrorReply if the node returns an error, or NodeUnreachable if it does not answer.
        """
        return self.connection_to(node).execute(*args)

    def execute_on_each(self, nodes: Iterable[NodeId], requests: Sequence[Sequence[CommandArg]]) -> dict[NodeId, list[Any]]:
        """Run the same `requests` on all `nodes` in parallel, and return each node's replies.

        Errors are returned, not raised. For a node that does not answer, every reply is its `NodeUnreachable`.
        """
        targets = list(nodes)

        def execute_on(node: NodeId) -> list[Any]:
            """Run `requests` on `node` and return its replies, or one `NodeUnreachable` per request if
            it does not answer.
            """
            member = self.observed.members[node]
            if not member.is_reachable and self.observed.is_reported_down(node):
                return [NodeUnreachable(member.host, member.error)] * len(requests)
            try:
                return self.connection_to(node).execute_many(requests)
            except NodeUnreachable as error:
                return [error] * len(requests)

        with ThreadPoolExecutor(_MAX_THREADS) as pool:
            return dict(zip(targets, pool.map(execute_on, targets), strict=True))

    def supports_subcommand(self, node: NodeId, subcommand: str) -> bool:
        """Return whether `node` supports `CLUSTER <subcommand>`. The answer is cached."""
        key = (node, subcommand)
        if key not in self._supported:
            try:
                reply = self.execute(node, "COMMAND", "INFO", f"cluster|{subcommand}")
                self._supported[key] = bool(reply and reply[0])
            except ErrorReply:
                self._supported[key] = False
        return self._supported[key]

    def count_keys(self, slots: Sequence[int]) -> dict[NodeId, dict[int, int]]:
        """Return the number of keys in each of `slots`, by reachable primary and by slot, in all databases together.

        Slots without keys are left out.

        Raises: AdminError if a primary does not answer.
        """
        nodes = [member.id for member in self.observed.primaries if member.is_reachable]
        with ThreadPoolExecutor(_MAX_THREADS) as pool:
            counted = pool.map(lambda node: count_slot_keys(self.connection_to(node), slots), nodes)
            return {
                node: {slot: count for slot, count in zip(slots, counts, strict=True) if count}
                for node, counts in zip(nodes, counted, strict=True)
            }

    def find_problems(self, *, strays: bool = False) -> list[Problem]:
        """Return the problems of `observed` and those of the nodes' databases, errors first.

        With `strays`, also search all slots for keys outside their owner.

        Raises: AdminError if a primary does not answer that search.
        """
        problems = find_problems(self.observed, self.count_keys(range(SLOT_COUNT)) if strays else None)
        for primary in self.observed.primaries:
            replicas = [replica for replica in self.observed.replicas_of(primary.id) if replica.is_reachable]
            if primary.keys is not None and replicas:
                problems += check_replica_databases(primary, replicas, self.connection_to)
        return sorted(problems, key=lambda problem: problem.severity is not Severity.ERROR)

    def check_transfer(
        self,
        source: NodeId,
        target: NodeId,
        slots: Sequence[int],
        connect: Callable[[NodeId], AdminConnection] | None = None,
    ) -> list[int]:
        """Return the databases above 0 in which `source` has keys of `slots`, after checking that `target` can take them.

        `connect` returns the connection to a node, for a thread that has its own.

        Raises: AdminError if `target` or one of its reachable replicas lacks such a database.
        """
        connect = connect or self.connection_to
        databases = list_other_databases(connect(source), slots)
        shard = [target, *(replica.id for replica in self.observed.replicas_of(target) if replica.is_reachable)]
        require_databases(self.observed.display_name(source), databases, map(connect, shard))
        return databases

    def check_replica(self, replica: HostPort, primary: ObservedNode) -> None:
        """Check that the node at `replica` has every database in which `primary` has keys, and keeps any field TTLs.

        Raises: AdminError if it does not.
        """
        databases = list_other_databases(self.connection_to(primary.id))
        require_databases(primary.name, databases, [self.connection_to_address(replica)])
        if text := describe_lost_field_ttls(self.connection_to(primary.id), self.connection_to_address(replica)):
            raise AdminError(f"{text}: {FIELD_TTL_ADVICE}")

    # Waiting ------------------------------------------------------------------------------------------------------

    def wait_until(
        self,
        condition: Callable[[ObservedCluster], bool],
        description: str,
        timeout_s: float = SETTLE_TIMEOUT_S,
        is_progressing: Callable[[ObservedCluster], bool] | None = None,
    ) -> None:
        """Refresh repeatedly until `condition` is true of the observed cluster.

        Raises: AdminError that mentions `description` after `timeout_s` seconds without progress. A node that loads its
            data is progress, and so is whatever `is_progressing` finds.
        """
        deadline = Deadline(timeout_s)
        for _ in poll(deadline, _POLL_S):
            if condition(self.refresh()):
                return
            is_loading = any(member.is_loading for member in self.observed.reachable_nodes)
            if is_loading or (is_progressing is not None and is_progressing(self.observed)):
                deadline.extend()
        raise AdminError(
            f"timed out after {timeout_s:g} s waiting for {description}: see `hashslot cluster check {self.seed}`"
        )

    def wait_until_agreed(self, description: str = "all nodes to agree on the slot owners") -> None:
        """Poll until all reachable nodes know each other and report the same slot owners (`all_nodes_agree`).

        Raises: AdminError, which says that it was waiting for `description`, after `SETTLE_TIMEOUT_S` seconds.
        """
        self.wait_until(all_nodes_agree, description)

    def let_gossip_settle(self, timeout_s: float = 3.0) -> None:
        """Poll for up to `timeout_s` seconds until all reachable nodes know each other and report the same slot owners.

        Unlike in `wait_until_agreed`, a timeout is not an error.
        """
        if not all_nodes_agree(self.observed):
            wait_until(lambda: all_nodes_agree(self.refresh()), timeout_s, _POLL_S)
