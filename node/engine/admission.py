"""Admission checks for requests on the slow path, in the order of Redis's `processCommand`.

`check_client` decides whether the client may make the request at all. `find_rejection` then decides whether the node
can serve it in its current state.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from hashslot.node.engine import errors
from hashslot.node.engine.client import Client, SlowPathFlags
from hashslot.node.engine.errors import CommandError
from hashslot.node.engine.registry import Args, Command, Flag

if TYPE_CHECKING:
    from hashslot.node.engine.interfaces import Node

# Plain ints, because IntFlag arithmetic is slow.
_UNAUTHENTICATED = int(SlowPathFlags.UNAUTHENTICATED)
_RESTRICTED = int(SlowPathFlags.RESTRICTED)
_SAVE_FAILED = int(SlowPathFlags.SAVE_FAILED)
_AOF_FAILED = int(SlowPathFlags.AOF_FAILED)
_REPLICA = int(SlowPathFlags.REPLICA)
_TOO_FEW_REPLICAS = int(SlowPathFlags.TOO_FEW_REPLICAS)
_QUEUEING = int(SlowPathFlags.QUEUEING)
_SUBSCRIBED = int(SlowPathFlags.SUBSCRIBED)
_STALE = int(SlowPathFlags.STALE)
_LOADING = int(SlowPathFlags.LOADING)
_BUSY = int(SlowPathFlags.BUSY)
_OUT_OF_MEMORY = int(SlowPathFlags.OUT_OF_MEMORY)
_REDIRECTED = int(SlowPathFlags.REDIRECTED)
_READONLY = int(SlowPathFlags.READONLY)

_ALLOWED_WHILE_SUBSCRIBED = frozenset(
    ("subscribe", "unsubscribe", "psubscribe", "punsubscribe", "ssubscribe", "sunsubscribe", "ping", "quit", "reset")
)
"""The commands allowed to a subscribed RESP2 client, for which messages look like replies."""


def check_client(node: Node, client: Client, command: Command, args: Args, flags: int, slow_path_flags: int) -> None:
    """Raise CommandError if the client is unauthenticated, the command is forbidden in MULTI, or the ACL denies it.

    These checks do not depend on the node's state. `flags` are the command's flags; for EXEC, those of the queued
    commands. `slow_path_flags` combines the client's and the node's `SlowPathFlags`.
    """
    if slow_path_flags & _UNAUTHENTICATED and not flags & Flag.NO_AUTH:
        raise CommandError(errors.NO_AUTH)
    if slow_path_flags & _QUEUEING and flags & Flag.NO_MULTI and not client.is_primary:
        raise CommandError("ERR Command not allowed inside a transaction")
    if slow_path_flags & _RESTRICTED and not client.is_primary:
        node.users.check_permissions(client, command, args)


def find_rejection(node: Node, client: Client, command: Command, flags: int, slow_path_flags: int) -> str:
    """Return the error text (OOM, LOADING, READONLY ...) if the node's or client's state forbids `command`, else "".

    `flags` are the command's flags; for EXEC, those of the queued commands. `slow_path_flags` holds the special states
    of the client and the node, such as subscribed or loading. May evict keys to free memory.
    """
    writes = bool(flags & Flag.WRITE)
    primary = node.replication.replica_side if slow_path_flags & _REDIRECTED else None
    if primary is not None and (writes or (flags & Flag.READONLY and not slow_path_flags & _READONLY)):
        return f"REDIRECT {primary.host}:{primary.port}"
    if slow_path_flags & _OUT_OF_MEMORY and not node.memory.evict_if_needed() and flags & Flag.DENYOOM:
        return errors.OUT_OF_MEMORY
    if slow_path_flags & _SAVE_FAILED and not slow_path_flags & _REPLICA and (writes or command.name == "ping"):
        return errors.SAVE_FAILED
    if slow_path_flags & _AOF_FAILED and not slow_path_flags & _REPLICA and (writes or command.name == "ping"):
        return node.aof.write_error
    if writes and slow_path_flags & _TOO_FEW_REPLICAS:
        return errors.NO_REPLICAS
    # On a cluster replica, routing answers a write with keys with MOVED instead.
    redirects = node.clustered and command.key_index != 0
    if writes and slow_path_flags & _REPLICA and node.config.replica_read_only and not redirects:
        return errors.READ_ONLY
    if slow_path_flags & _SUBSCRIBED and client.resp == 2 and command.name not in _ALLOWED_WHILE_SUBSCRIBED:
        return errors.ONLY_SUBSCRIBING.format(command.name)
    if slow_path_flags & _STALE and not flags & Flag.STALE:
        return errors.MASTER_DOWN
    if slow_path_flags & _LOADING and not flags & Flag.LOADING:
        return errors.LOADING
    if slow_path_flags & _BUSY and not flags & Flag.ALLOW_BUSY:
        return node.script_runner.busy_error
    return ""
