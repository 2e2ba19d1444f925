"""Keys from one node to another with MIGRATE, slot by slot: what every classic move and every repair is made of. I/O."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from enum import Enum

from hashslot.admin.connection import AdminConnection, AdminError, CommandArg, ErrorReply, raise_first_error
from hashslot.admin.remote_cluster import RemoteCluster
from hashslot.cluster.admin.checks import format_slots
from hashslot.gossip.ids import NodeId

MIGRATE_TIMEOUT_S = 60.0
_MAX_IDLE_ROUNDS = 50
_IDLE_PAUSE_S = 0.1


class OnConflict(Enum):
    """What happens to a key that both nodes have, with different values."""

    STOP = "stop"
    SOURCE = "source"
    TARGET = "target"


@dataclass(frozen=True, slots=True)
class MigrateOptions:
    """How keys travel. pipeline: keys a MIGRATE. timeout_s: for a node to take one MIGRATE's keys."""

    pipeline: int = 100
    timeout_s: float = MIGRATE_TIMEOUT_S
    on_conflict: OnConflict = OnConflict.STOP


class KeyMover:
    """Moves the keys of slots that are open on the source. on_keys: told of keys that have arrived."""

    def __init__(self, cluster: RemoteCluster, transfer: MigrateOptions, on_keys: Callable[[int], None]) -> None:
        self._cluster = cluster
        self._options = transfer
        self._on_keys = on_keys
        self._connections: dict[NodeId, AdminConnection] = {}

    def close(self) -> None:
        """Let go of the connections."""
        for link in self._connections.values():
            link.close()

    def connection_to(self, node: NodeId) -> AdminConnection:
        """A connection that waits as long as a MIGRATE may take."""
        link = self._connections.get(node)
        if link is None:
            access = self._cluster.access
            patient = replace(access, timeout_s=self._options.timeout_s + access.timeout_s)
            link = self._connections[node] = AdminConnection(self._cluster.observed.members[node].host, patient)
        return link

    def move_keys(self, source: NodeId, target: NodeId, slots: Sequence[int]) -> None:
        """Return when the source holds no key of these slots any longer. AdminError when some can not be moved."""
        remaining = list(slots)
        stale = 0
        while remaining:
            listed = self._execute_checked(
                source, [("CLUSTER", "GETKEYSINSLOT", slot, self._options.pipeline) for slot in remaining]
            )
            keys = [reply for reply in listed if reply]
            remaining = [slot for slot, reply in zip(remaining, listed, strict=True) if reply]
            if not keys:
                return
            replies = self.connection_to(source).execute_many([self._build_migrate_command(target, batch) for batch in keys])
            moved = 0
            for batch, reply in zip(keys, replies, strict=True):
                if isinstance(reply, ErrorReply):
                    moved += self._retry_keys_individually(source, target, batch, reply)
                elif reply != b"NOKEY":
                    moved += len(batch)
            self._on_keys(moved)
            stale = 0 if moved else stale + 1
            if stale > _MAX_IDLE_ROUNDS:
                name = self._cluster.observed.display_name(source)
                raise AdminError(f"{name} names keys of {format_slots(remaining)} and yet has none of them to migrate")
            if stale:
                time.sleep(_IDLE_PAUSE_S)  # Expired keys that are counted until they are collected.

    def _execute_checked(self, node: NodeId, requests: Sequence[Sequence[CommandArg]]) -> list[list[bytes]]:
        replies = self.connection_to(node).execute_many(requests)
        raise_first_error(replies)
        return replies

    def _build_migrate_command(self, target: NodeId, keys: Sequence[bytes]) -> list[CommandArg]:
        member = self._cluster.observed.members[target]
        access = self._cluster.access
        timeout_ms = int(self._options.timeout_s * 1000)
        # Where the other nodes reach it, which need not be where we do.
        words: list[CommandArg] = ["MIGRATE", member.entry.host or member.host.name, member.entry.port, "", 0, timeout_ms]
        if self._options.on_conflict is OnConflict.SOURCE:
            words.append("REPLACE")
        if access.password:
            words += ["AUTH2", access.user, access.password] if access.user else ["AUTH", access.password]
        return [*words, "KEYS", *keys]

    # When a MIGRATE fails -----------------------------------------------------------------------------------------

    def _retry_keys_individually(self, source: NodeId, target: NodeId, keys: Sequence[bytes], refusal: ErrorReply) -> int:
        """How many keys moved after all, one by one. AdminError when one can not be."""
        if "BUSYKEY" not in refusal.text:
            raise AdminError(self._explain_migrate_error(source, target, refusal.text))
        moved = 0
        for key in keys:
            reply = self.connection_to(source).execute_many([self._build_migrate_command(target, [key])])[0]
            if isinstance(reply, ErrorReply):
                if "BUSYKEY" not in reply.text:
                    raise AdminError(self._explain_migrate_error(source, target, reply.text))
                self._resolve_conflict(source, target, key)
            moved += reply != b"NOKEY"
        return moved

    def _resolve_conflict(self, source: NodeId, target: NodeId, key: bytes) -> None:
        """Both have this key, and the target's is not simply to be replaced."""
        here, there = (self.connection_to(node) for node in (source, target))
        ours, theirs = (link.execute_many([("ASKING",), ("DUMP", key)])[1] for link in (here, there))
        if ours != theirs and self._options.on_conflict is OnConflict.STOP:
            name = self._cluster.observed.display_name
            raise AdminError(
                f"key {key!r} has different values at {name(source)} and {name(target)}: choose with "
                f"--on-conflict source ({name(source)}) or --on-conflict target ({name(target)})"
            )
        # An open slot lets one key through after ASKING, on the node that does not own it.
        reply = here.execute_many([("ASKING",), ("DEL", key)])[1]
        if isinstance(reply, ErrorReply):
            raise reply

    def _explain_migrate_error(self, source: NodeId, target: NodeId, text: str) -> str:
        name = self._cluster.observed.display_name
        between = f"{name(source)} can not hand keys to {name(target)}"
        if "DUMP payload" in text or "Bad data format" in text:
            server = self._cluster.observed.members[target].server
            return f"{between}: {server} does not read what the source writes; move slots to servers as new as the source"
        if "NOAUTH" in text or "WRONGPASS" in text:
            return f"{between}: the target wants another password than the one given here"
        if "CLUSTERDOWN" in text:
            return f"{between} while the cluster is down: slots without a living owner come first"
        if "IOERR" in text:
            host = self._cluster.observed.members[target].entry.host
            return f"{between}: {text} (the source must reach {host}; --migrate-timeout may help)"
        if "unknown command" in text.lower():
            return f"{between}: it has no MIGRATE; use --method atomic"
        return f"{between}: {text}"
