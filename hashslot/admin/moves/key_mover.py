"""Move the keys of slots between nodes with MIGRATE. Classic moves and repairs both use this. Performs I/O."""

import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from enum import Enum

from hashslot.admin.remote.connection import AdminConnection, AdminError, CommandArg, ErrorReply, raise_first_error
from hashslot.admin.remote.remote_cluster import RemoteCluster, fetch_settings
from hashslot.admin.restoring.payloads import is_payload_rejection
from hashslot.admin.restoring.tally import quote_key
from hashslot.cluster.slots import key_slot
from hashslot.gossip.ids import NodeId
from hashslot.health.checks import format_slots
from hashslot.health.observed import ObservedNode

MIGRATE_TIMEOUT_S = 60.0
_MAX_IDLE_ROUNDS = 50
_IDLE_PAUSE_S = 0.1


class OnConflict(Enum):
    """What to do if a key has different values on the two nodes: stop with an error, or keep the
    source's or the target's.
    """

    STOP = "stop"
    SOURCE = "source"
    TARGET = "target"


@dataclass(frozen=True, slots=True)
class MigrateOptions:
    """The options for MIGRATE. `pipeline` is the number of keys per command, and `timeout_s` is the command's timeout.

    `on_split` receives each key with two values of which the target's is kept.
    """

    pipeline: int = 100
    timeout_s: float = MIGRATE_TIMEOUT_S
    on_conflict: OnConflict = OnConflict.STOP
    on_split: Callable[[bytes], None] | None = None


def describe_unreadable_key(target: ObservedNode, key: bytes) -> str:
    """Return the clause that says that `target` rejects the value of `key`."""
    return (
        f"{target.name} ({target.server}) cannot read the key {quote_key(key)} in slot {key_slot(key)}: "
        "it lacks the module, type or RDB version of that value"
    )


class KeyMover:
    """Moves the keys of slots that are open on the source. Calls `on_keys` with the number of keys moved in each round."""

    def __init__(self, cluster: RemoteCluster, options: MigrateOptions, on_keys: Callable[[int], None]) -> None:
        """Create a mover that runs MIGRATE between the nodes of `cluster` over its own connections, opened on first use.

        After each round of MIGRATE commands, `on_keys` is called with the number of keys moved.
        """
        self._cluster = cluster
        self._options = options
        self._on_keys = on_keys
        self._connections: dict[NodeId, AdminConnection] = {}
        self._ports: dict[tuple[NodeId, NodeId], int] = {}

    def close(self) -> None:
        """Close all connections of this mover."""
        for connection in self._connections.values():
            connection.close()

    def connection_to(self, node: NodeId) -> AdminConnection:
        """Return this mover's own connection to `node`, whose timeout is long enough for a MIGRATE."""
        connection = self._connections.get(node)
        if connection is None:
            options = self._cluster.connect_options
            extended = replace(options, timeout_s=self._options.timeout_s + options.timeout_s)
            member = self._cluster.observed.members[node]
            connection = self._connections[node] = AdminConnection(member.host, extended, has_answered=member.is_reachable)
        return connection

    def move_keys(self, source: NodeId, target: NodeId, slots: Sequence[int]) -> None:
        """Move all keys in `slots` from `source` to `target`, and return when the source has none left in any database.

        Raises: AdminError if some keys cannot be moved. If `target` lacks one of their databases, none has been.
        """
        # Clients may have used another database since the plan was checked. In an open slot, they cannot start to.
        for database in (0, *self._cluster.check_transfer(source, target, slots, self.connection_to)):
            self._move_database(source, target, slots, database)

    def _move_database(self, source: NodeId, target: NodeId, slots: Sequence[int], database: int) -> None:
        """Move the keys that `database` has in `slots` from `source` to `target`.

        Raises: AdminError if some keys cannot be moved.
        """
        connection = self.connection_to(source)
        remaining = list(slots)
        idle_rounds = 0
        while remaining:
            requests = [("CLUSTER", "GETKEYSINSLOT", slot, self._options.pipeline) for slot in remaining]
            listed = connection.execute_many(requests, database)
            raise_first_error(listed)
            keys = [reply for reply in listed if reply]
            remaining = [slot for slot, reply in zip(remaining, listed, strict=True) if reply]
            if not keys:
                return
            replies = connection.execute_many(
                [self._build_migrate_command(source, target, batch, database) for batch in keys], database
            )
            moved = 0
            for batch, reply in zip(keys, replies, strict=True):
                if isinstance(reply, ErrorReply):
                    moved += self._retry_keys_individually(source, target, batch, database, reply)
                elif reply != b"NOKEY":
                    moved += len(batch)
            self._on_keys(moved)
            idle_rounds = 0 if moved else idle_rounds + 1
            if idle_rounds > _MAX_IDLE_ROUNDS:
                name = self._cluster.observed.display_name(source)
                raise AdminError(f"{name} lists keys in {format_slots(remaining)}, but MIGRATE finds none of them")
            if idle_rounds:
                time.sleep(_IDLE_PAUSE_S)  # Expired keys are still listed until the server deletes them.

    def _find_port(self, source: NodeId, target: NodeId) -> int:
        """Return the port of `target` for a MIGRATE from `source`, which uses TLS if it has `tls-cluster yes`.

        CLUSTER NODES shows the kind of port that this tool uses, which may be the other one.
        """
        if (source, target) not in self._ports:
            port = self._cluster.observed.members[target].own_address.port
            tls_cluster = self._fetch_setting(source, "tls-cluster")
            if tls_cluster and (tls_cluster == "yes") != self.connection_to(source).uses_tls:
                name = "tls-port" if tls_cluster == "yes" else "port"
                ports = (int(self._fetch_setting(target, each) or 0) for each in (f"cluster-announce-{name}", name))
                port = next(filter(None, ports), port)
            self._ports[source, target] = port
        return self._ports[source, target]

    def _fetch_setting(self, node: NodeId, name: str) -> str:
        """Return the value of the setting `name` on `node`, or "" if that lacks it or refuses CONFIG GET."""
        return fetch_settings(self.connection_to(node), [name]).get(name, "")

    def _build_migrate_command(
        self, source: NodeId, target: NodeId, keys: Sequence[bytes], database: int
    ) -> list[CommandArg]:
        """Return the MIGRATE by which `source` moves `keys` to `database` of `target`, with any REPLACE and credentials."""
        member = self._cluster.observed.members[target]
        connect_options = self._cluster.connect_options.for_address(member.host)
        timeout_ms = int(self._options.timeout_s * 1000)
        host = member.own_address.name or member.host.name
        command: list[CommandArg] = ["MIGRATE", host, self._find_port(source, target), "", database, timeout_ms]
        if self._options.on_conflict is OnConflict.SOURCE:
            command.append("REPLACE")
        if credentials := connect_options.credentials:
            command += ["AUTH2" if connect_options.user else "AUTH", *credentials]
        return [*command, "KEYS", *keys]

    # MIGRATE errors ---------------------------------------------------------------------------------------------------

    def _retry_keys_individually(
        self, source: NodeId, target: NodeId, keys: Sequence[bytes], database: int, error: ErrorReply
    ) -> int:
        """Migrate `keys` one at a time after their joint MIGRATE failed with `error`. Return how many left `source`.

        Only an error that concerns single keys is retried. A key that `target` already has is deleted from `source`
        instead of moved.

        Raises: AdminError for any other error, or if a key has different values on the two nodes and --on-conflict does
            not say which to keep.
        """
        if "BUSYKEY" not in error.text and not is_payload_rejection(error):
            raise AdminError(self._explain_migrate_error(source, target, error.text))
        moved = 0
        for key in keys:
            reply = self.connection_to(source).execute_many(
                [self._build_migrate_command(source, target, [key], database)], database
            )[0]
            if isinstance(reply, ErrorReply):
                if is_payload_rejection(reply):
                    raise AdminError(self._explain_unreadable_key(source, target, key))
                if "BUSYKEY" not in reply.text:
                    raise AdminError(self._explain_migrate_error(source, target, reply.text))
                self._resolve_conflict(source, target, key, database)
            moved += reply != b"NOKEY"
        return moved

    def _resolve_conflict(self, source: NodeId, target: NodeId, key: bytes, database: int) -> None:
        """Resolve a `key` that exists on both nodes by deleting the copy on `source` and keeping the one on `target`.

        Raises: AdminError, without deleting, if the values differ and --on-conflict is `stop`.
        """
        source_connection, target_connection = (self.connection_to(node) for node in (source, target))
        source_value, target_value = (
            connection.execute_many([("ASKING",), ("DUMP", key)], database)[1]
            for connection in (source_connection, target_connection)
        )
        if source_value != target_value and self._options.on_conflict is OnConflict.STOP:
            name = self._cluster.observed.display_name
            place = f" of database {database}" if database else ""
            raise AdminError(
                f"key {key!r}{place} has different values at {name(source)} and {name(target)}: choose with "
                f"--on-conflict source ({name(source)}) or --on-conflict target ({name(target)})"
            )
        if source_value != target_value and self._options.on_split is not None:
            self._options.on_split(key)
        # ASKING allows one command on an importing slot, which the node does not own.
        reply = source_connection.execute_many([("ASKING",), ("DEL", key)], database)[1]
        if isinstance(reply, ErrorReply):
            raise reply

    def _explain_unreadable_key(self, source: NodeId, target: NodeId, key: bytes) -> str:
        """Return a message that `target` cannot read `key`, with the two ways to close its slot."""
        observed = self._cluster.observed
        return (
            f"{describe_unreadable_key(observed.members[target], key)}. Delete or replace that key. Or, to take the slot "
            f"back, stop its clients and send `CLUSTER SETSLOT {key_slot(key)} STABLE` to {observed.display_name(source)}"
        )

    def _explain_migrate_error(self, source: NodeId, target: NodeId, text: str) -> str:
        """Return a message that explains the MIGRATE error `text` and suggests a remedy."""
        name = self._cluster.observed.display_name
        prefix = f"{name(source)} cannot migrate keys to {name(target)}"
        if "NOAUTH" in text or "WRONGPASS" in text:
            return f"{prefix}: the target rejects the given user or password"
        if "OOM" in text:
            return f"{prefix}: the target has reached its maxmemory. Raise that, or delete keys"
        if "CLUSTERDOWN" in text:
            return f"{prefix} while the cluster is down: first repair the slots that have no live owner"
        if "IOERR" in text:
            host = self._cluster.observed.members[target].own_address.name
            return f"{prefix}: {text} (the source must reach {host}; --migrate-timeout may help)"
        if "unknown command" in text.lower():
            return f"{prefix}: it does not support MIGRATE; use --method atomic"
        return f"{prefix}: {text}"
