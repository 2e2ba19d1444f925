"""Keep the replicas and the AOF equal to the primary after a write handler has failed unexpectedly. No I/O.

Such a handler may have made part of its changes, so neither the request nor silence describes them. Redis would crash. Here
the request's keys are propagated as they now are. If that may not cover all changes, the node has diverged from its
copies (`replication/divergence.py`).
"""

from hashslot.cluster.slots import key_slot
from hashslot.node.base.logs import log
from hashslot.node.persistence.options import RDB_VERSION_OLDEST_WRITTEN, SaveOptions
from hashslot.node.persistence.payload import build_field_expiry_requests, dump
from hashslot.node.protocol.database_args import find_database_args
from hashslot.node.protocol.registry import Args, Command, Flag
from hashslot.node.state.client import Client
from hashslot.node.state.context import Context
from hashslot.node.types import is_large
from hashslot.node.types.array import Array
from hashslot.node.types.hash import Hash
from hashslot.node.types.list import List
from hashslot.node.types.set import Set
from hashslot.node.types.zset import ZSet

_READABLE_BY_ALL_REPLICAS = SaveOptions(version=RDB_VERSION_OLDEST_WRITTEN)


def repair_copies(ctx: Context, client: Client, command: Command, args: Args, error: BaseException) -> None:
    """Report and propagate the current state of the keys of the request `args`, whose handler has raised `error`."""
    if not command.flags & Flag.WRITE:
        return
    keys = list(dict.fromkeys(command.get_keys(args)))
    may_write_other_keys = not keys or bool(find_database_args(command.name, args)) or command.name.startswith("ts.")
    is_complete = not may_write_other_keys
    is_memory_short = isinstance(error, MemoryError)
    ctx.node.rdb_saver.count_changes(ctx.dirty + 1)
    ctx.discard_effects()
    with ctx.save_selection(), ctx.node.propagator.group_writes():
        for key in keys:
            ctx.select_slot(client.database, key_slot(key) if ctx.node.clustered else 0)
            is_complete &= _repair_key(ctx, key, is_memory_short=is_memory_short)
        if not is_complete and ctx.node.propagator.is_active:
            ctx.node.replication.divergence.on_write_lost(f"The command '{command.name}' has failed halfway", error)


def _repair_key(ctx: Context, key: bytes, *, is_memory_short: bool) -> bool:
    """Notify the observers of `key`, and propagate its current state. Return whether that was possible."""
    try:
        value = ctx.keys.get(key)
        if isinstance(value, (Array, Hash, List, Set, ZSet)) and not len(value):  # No server would load it.
            ctx.discard(key)
            value = None
        ctx.notify("del" if value is None else "restore", key)
        if is_memory_short and is_large(value):
            return False
        if ctx.node.propagator.is_active:
            for request in _build_replacement(key, value, ctx.get_expiry_ms(key)):
                ctx.node.propagator.propagate(ctx.database, request)
    except MemoryError:
        return False
    except Exception:
        log.exception("Internal error while propagating a key of a failed write")
        return False
    return True


def _build_replacement(key: bytes, value: object, expiry_ms: int | None) -> list[Args]:
    """Return the requests that give `key` this `value` and expiry time, or delete it if `value` is None."""
    if value is None:
        return [[b"DEL", key]]
    time_arg = b"0" if expiry_ms is None else b"%d" % max(1, expiry_ms)
    restore = [b"RESTORE", key, time_arg, dump(value, _READABLE_BY_ALL_REPLICAS), b"REPLACE", b"ABSTTL"]
    return [restore, *build_field_expiry_requests(key, value)]
