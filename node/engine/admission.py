"""Whether a request may run while something about its client or the node is out of the ordinary, in the order of Redis's
`processCommand`: whether this client may make it at all, then, if its keys are here, whether the node can serve it now."""

from __future__ import annotations

from typing import TYPE_CHECKING

from hashslot.node.engine import errors
from hashslot.node.engine.client import Client, SlowPathFlags
from hashslot.node.engine.errors import CommandError
from hashslot.node.engine.registry import Args, Command, Flag

if TYPE_CHECKING:
    from hashslot.node.engine.interfaces import Node

# As plain numbers: what is done with an IntFlag takes its time.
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
"""What a client that speaks RESP2, where a message looks like a reply, may ask for while it listens to channels."""


def check_client(node: Node, client: Client, command: Command, args: Args, flags: int, unusual: int) -> None:
    """CommandError when this client may not make a request, whatever state the node is in. flags: as in `refusal`."""
    if unusual & _UNAUTHENTICATED and not flags & Flag.NO_AUTH:
        raise CommandError(errors.NO_AUTH)
    if unusual & _QUEUEING and flags & Flag.NO_MULTI and not client.is_primary:
        raise CommandError("ERR Command not allowed inside a transaction")
    if unusual & _RESTRICTED and not client.is_primary:
        node.users.check_permissions(client, command, args)


def find_rejection(node: Node, client: Client, command: Command, flags: int, unusual: int) -> str:
    """The error for a request that may not run now, "" when it may. flags: the command's, EXEC's by what is queued."""
    writes = bool(flags & Flag.WRITE)
    primary = node.replication.replica_side if unusual & _REDIRECTED else None
    if primary is not None and (writes or (flags & Flag.READONLY and not unusual & _READONLY)):
        return f"REDIRECT {primary.host}:{primary.port}"
    if unusual & _OUT_OF_MEMORY and not node.memory.evict_if_needed() and flags & Flag.DENYOOM:
        return errors.OUT_OF_MEMORY
    if unusual & _SAVE_FAILED and not unusual & _REPLICA and (writes or command.name == "ping"):
        return errors.SAVE_FAILED
    if unusual & _AOF_FAILED and not unusual & _REPLICA and (writes or command.name == "ping"):
        return node.aof.write_error
    if writes and unusual & _TOO_FEW_REPLICAS:
        return errors.NO_REPLICAS
    # On a cluster's replica a write with keys is answered with MOVED, which comes from routing it.
    redirects = node.clustered and command.key_index != 0
    if writes and unusual & _REPLICA and node.config.replica_read_only and not redirects:
        return errors.READ_ONLY
    if unusual & _SUBSCRIBED and client.resp == 2 and command.name not in _ALLOWED_WHILE_SUBSCRIBED:
        return errors.ONLY_SUBSCRIBING.format(command.name)
    if unusual & _STALE and not flags & Flag.STALE:
        return errors.MASTER_DOWN
    if unusual & _LOADING and not flags & Flag.LOADING:
        return errors.LOADING
    if unusual & _BUSY and not flags & Flag.ALLOW_BUSY:
        return node.script_runner.busy_error
    return ""
