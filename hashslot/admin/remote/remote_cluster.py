"""A client for a running cluster: queries all nodes in parallel and keeps a connection to each. Performs I/O.

Nodes are discovered through each other's CLUSTER NODES replies, including nodes that only some of the others know.

Behind published ports a node has two addresses. CLUSTER NODES shows the one for clients, and this tool connects to it
(`ObservedNode.host`). What a node is told about another must be that node's own (`ObservedNode.own_address`).

A node that hangs would cost the whole timeout at every query. So one that is flagged as failing, or that did not answer
the last time, gets only a brief probe, and one for which both hold is not queried until the flag is cleared.
"""

import dataclasses
import time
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
    parse_keyspace,
    require_databases,
)
from hashslot.admin.remote.own_address import ANNOUNCE_SETTINGS, find_internal_address
from hashslot.client.options import ConnectOptions
from hashslot.client.replies import parse_info_fields, reply_to_text
from hashslot.formats.host_port import HostPort
from hashslot.gossip.ids import NodeId
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.health.checks import (
    Problem,
    Severity,
    find_conflicting_claims,
    find_owner_disagreements,
    find_problems,
    find_uncovered_slots,
)
from hashslot.health.observed import (
    WRITE_SETTINGS,
    NodeEntry,
    NodesReplyError,
    ObservedCluster,
    ObservedNode,
    build_observed_node,
    infer_write_error,
    may_hide_write_error,
    parse_nodes_reply,
)

SETTLE_TIMEOUT_S = 30.0
_POLL_S = 0.1
_PROBE_TIMEOUT_S = 0.5
_MAX_THREADS = 16
_CLUSTER_DISABLED = "it is not in cluster mode: start it with cluster-enabled yes"


def reply_to_dict(reply: Any) -> dict[str, str]:
    """Convert a map reply to a dict of strings. Accepts a RESP3 map or a flat RESP2 array of names and values."""
    pairs = reply.items() if isinstance(reply, dict) else zip(reply[::2], reply[1::2], strict=True)
    return {reply_to_text(name): reply_to_text(value) for name, value in pairs}


def query_node(connection: AdminConnection) -> ObservedNode:
    """Query the node behind `connection` for its own state and its view of the cluster.

    Raises: NodeUnreachable if it does not answer or is not a cluster node.
    """
    sections = [("INFO", section) for section in ("replication", "persistence", "server", "cluster")]
    nodes, *reports = connection.execute_many([("CLUSTER", "NODES"), ("CLUSTER", "INFO"), *sections])
    if isinstance(nodes, ErrorReply):
        raise NodeUnreachable(connection.host, _CLUSTER_DISABLED if "support disabled" in nodes.text else nodes.text)
    try:
        view = parse_nodes_reply(reply_to_text(nodes))
    except NodesReplyError as error:
        raise NodeUnreachable(connection.host, str(error)) from None
    fields: dict[str, str] = {}
    for report in reports:
        if not isinstance(report, ErrorReply):
            fields |= parse_info_fields(report)
    member = build_observed_node(connection.host, view, fields)
    if member.entry.slots and not member.may_hold_replies and may_hide_write_error(fields):
        member = replace(member, write_error=infer_write_error(fields, _fetch_write_settings(connection)))
    details = [("DBSIZE",), ("INFO", "keyspace"), ("CONFIG", "GET", ANNOUNCE_SETTINGS)]
    size, keyspace, settings = [None] * 3 if member.may_hold_replies else connection.execute_many(details)
    announced = reply_to_dict(settings) if isinstance(settings, list) else {}
    keys = size + _count_keys_above_database_0(connection, keyspace) if isinstance(size, int) else None
    return replace(
        member,
        keys=keys,
        nodename=announced.get("cluster-announce-human-nodename", ""),
        internal_address=find_internal_address(connection, member.entry, announced),
    )


def _fetch_write_settings(connection: AdminConnection) -> dict[str, str]:
    """Return those of `WRITE_SETTINGS` that the node has and reveals, with their values."""
    settings: dict[str, str] = {}
    for reply in connection.execute_many(("CONFIG", "GET", name) for name in WRITE_SETTINGS):
        if not isinstance(reply, ErrorReply):
            settings |= reply_to_dict(reply)
    return settings


def _count_keys_above_database_0(connection: AdminConnection, keyspace: Any) -> int:
    """Return how many keys the node has outside database 0, given its reply to INFO `keyspace`.

    If INFO was refused, DBSIZE is used. If that is refused too, the result is 0, and commands that move keys will refuse to
    move them.
    """
    if not isinstance(keyspace, ErrorReply):
        return sum(keys for database, keys in parse_keyspace(keyspace).items() if database)
    try:
        return sum(connection.execute("DBSIZE", database=database) for database in list_other_databases(connection))
    except NodeUnreachable:
        raise
    except AdminError:
        return 0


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
            while unknown := self._find_unvisited(members):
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

    def _find_unvisited(self, members: dict[NodeId, ObservedNode]) -> list[NodeEntry]:
        """Return the CLUSTER NODES entries of the nodes that cluster discovery has yet to query.

        These are the nodes that the already queried `members` know, but that are not in `members` themselves. If
        several members list a node, the entry with the highest config epoch is used. Nodes in handshake are skipped.
        """
        best: dict[NodeId, NodeEntry] = {}
        for member in members.values():
            for entry in member.view.nodes.values() if member.view else ():
                if entry.id in members or not entry.is_member:
                    continue
                if entry.id not in best or entry.config_epoch > best[entry.id].config_epoch:
                    best[entry.id] = entry
        return list(best.values())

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

        Raises: AdminError that mentions `description` after `timeout_s` seconds in which `is_progressing` was never true.
        """
        deadline = time.monotonic() + timeout_s
        while not condition(self.refresh()):
            if is_progressing is not None and is_progressing(self.observed):
                deadline = time.monotonic() + timeout_s
            if time.monotonic() > deadline:
                raise AdminError(
                    f"timed out after {timeout_s:g} s waiting for {description}: see `hashslot cluster check {self.seed}`"
                )
            time.sleep(_POLL_S)

    def wait_until_agreed(self, description: str = "all nodes to agree on the slot owners") -> None:
        """Poll until all reachable nodes know each other and report the same slot owners (`all_nodes_agree`).

        Raises: AdminError, which says that it was waiting for `description`, after `SETTLE_TIMEOUT_S` seconds.
        """
        self.wait_until(all_nodes_agree, description)

    def let_gossip_settle(self, timeout_s: float = 3.0) -> None:
        """Poll for up to `timeout_s` seconds until all reachable nodes know each other and report the same slot owners.

        Unlike in `wait_until_agreed`, a timeout is not an error.
        """
        deadline = time.monotonic() + timeout_s
        while not all_nodes_agree(self.observed) and time.monotonic() < deadline:
            time.sleep(_POLL_S)
            self.refresh()


def all_nodes_agree(observed: ObservedCluster) -> bool:
    """Return whether all reachable nodes know each other and report the same slot owners.

    If all slots are covered, every node must also report `cluster_state:ok`.
    """
    if find_owner_disagreements(observed) or find_conflicting_claims(observed):
        return False
    reachable = observed.reachable_nodes
    all_covered = not find_uncovered_slots(observed)
    return all(
        member.view is not None
        and (member.state == "ok" or not all_covered)
        and all(other.id in member.view.nodes for other in reachable)
        for member in reachable
    )
