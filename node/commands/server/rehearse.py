"""REHEARSE: fault injection and state reset for tests of applications.

The command is specific to hashslot and exists only with `enable-rehearse-command yes`. `hashslot.Cluster` sets that;
production nodes must not.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING

from hashslot.cluster.events import ClusterError
from hashslot.gossip.ids import NodeId
from hashslot.node.clients.fault_injection import BaselineData, BaselineKey, InjectedFault
from hashslot.node.commands.arguments import parse_integer
from hashslot.node.commands.cluster.commands import require_cluster
from hashslot.node.engine.errors import SYNTAX, CommandError
from hashslot.node.engine.keyspace import Value
from hashslot.node.engine.registry import Args, CommandGroup, Flag
from hashslot.node.engine.resp import OK, Reply
from hashslot.node.settings.config import BY_NAME, ConfigError
from hashslot.node.types import copy_value
from hashslot.node.types.hash import Hash

if TYPE_CHECKING:
    from hashslot.node.commands.context import Context
    from hashslot.node.commands.interfaces import Node

group = CommandGroup("server")

_FLUSH_THRESHOLD = 1000
"""With more surplus keys than this, RESET flushes the database instead of deleting them one by one."""
_REPLICA_TIMEOUT_MS = 5000
"""How long RESET waits for replicas to reset too."""


def _rehearse_answer(ctx: Context, args: Args) -> Reply:
    """Handle `REHEARSE ANSWER key times ERROR text | DELAY ms | CLOSE | LOSE`: inject a fault into requests for a key.

    The next `times` requests for `key` fail with an error, are delayed, or have their connection closed: CLOSE skips
    the command, and LOSE runs it but loses the reply.
    """
    times = parse_integer(args[3])
    action, text = args[4].upper(), args[5] if len(args) > 5 else b""
    if times < 1 or (action in (b"ERROR", b"DELAY")) != bool(text):
        raise CommandError(SYNTAX)
    if action == b"ERROR":
        answer = InjectedFault(times, error=text.decode("utf-8", "surrogateescape"))
    elif action == b"DELAY":
        answer = InjectedFault(times, delay_ms=parse_integer(text))
    elif action == b"CLOSE":
        answer = InjectedFault(times, error="ERR the connection is closed", closes=True)
    elif action == b"LOSE":
        answer = InjectedFault(times, closes=True)
    else:
        raise CommandError(SYNTAX)
    ctx.node.fault_injection.add_fault(args[2], answer)
    return OK


def _rehearse_cut(ctx: Context, args: Args) -> Reply:
    """Handle `REHEARSE CUT CLIENTS | BUS [node-id ...]`: simulate a network partition between this and the listed nodes.

    With BUS, clients are still served. With CLIENTS, this node also stops serving all clients except the caller. Each
    call replaces the previous partition.
    """
    scope = args[2].upper()
    if scope not in (b"CLIENTS", b"BUS"):
        raise CommandError(SYNTAX)
    members = frozenset(NodeId(node_id.decode("latin-1")) for node_id in args[3:])
    ctx.node.fault_injection.set_partition(members, ctx.client if scope == b"CLIENTS" else None)
    return OK


def _rehearse_failed(ctx: Context, args: Args) -> Reply:
    """Handle `REHEARSE FAILED [node-id ...]`: flag the listed nodes as FAIL now, without waiting for the node timeout.

    The FAIL flag is cleared on all nodes that are not listed.
    """
    node = ctx.node
    try:
        failed = {node_id.decode("latin-1") for node_id in args[2:]}
        node.io.apply_effects(require_cluster(ctx).operations.inject_failures(failed, node.io.monotonic_ms()))
    except ClusterError as error:
        raise CommandError(str(error)) from None
    return OK


def _rehearse_agreed(ctx: Context, args: Args) -> Reply:
    """Handle `REHEARSE AGREED`: skip the delay before this node serves again after a restart or partition.

    The delay normally lets the node learn whether it has been replaced.
    """
    node = ctx.node
    node.io.apply_effects(require_cluster(ctx).operations.skip_rejoin_delay(node.io.monotonic_ms()))
    return OK


def _rehearse_tell(ctx: Context, args: Args) -> Reply:
    """Handle `REHEARSE TELL`: broadcast this node's state over the cluster bus now, instead of with the next pings."""
    node, cluster = ctx.node, require_cluster(ctx)
    cluster.gossip.broadcast_pong(node.io.monotonic_ms())
    node.io.apply_effects(cluster.outbox.finish())
    return OK


def _rehearse_keep(ctx: Context, args: Args) -> Reply:
    """Handle `REHEARSE KEEP`: save an in-memory copy of all keys and function libraries for REHEARSE RESET to restore.

    The command is propagated, so that each replica saves its own copy.
    """
    node = ctx.node
    baseline: dict[int, dict[bytes, BaselineKey]] = {}
    for database in node.databases:
        if len(database):
            baseline[database.index] = saved_keys = {}
            for slot, keys in enumerate(database.slots):
                for key, value in keys.items() if len(keys) else ():
                    expiry_ms = database.expires.get(key)
                    saved_keys[key] = slot, copy_value(value), None if expiry_ms is None else expiry_ms - ctx.now_ms
    node.fault_injection.baseline = BaselineData(baseline, tuple(node.libraries.list_sources()))
    node.fault_injection.clean_counters = ()
    ctx.propagate(b"REHEARSE", b"KEEP")
    return OK


def _rehearse_reset(ctx: Context, args: Args) -> Reply:
    """Handle `REHEARSE RESET`: clear injected faults, restore the data saved by KEEP, and undo CONFIG and ACL changes.

    The reply is sent once the replicas have reset too. It is a list from which the caller can detect topology changes:
    the number of replicas and, in cluster mode, the current epoch, the slot map's version and the number of nodes.
    """
    node, rehearsal = ctx.node, ctx.node.fault_injection
    rehearsal.clear_faults()
    _restore_settings(node)
    _restore_users(node)
    cluster, replicas = node.cluster, len(node.replication.primary_side.online_replicas)
    reply = [replicas]
    if cluster is not None:
        reply += [cluster.current_epoch, cluster.slotmap.version, len(cluster.members)]
    baseline = rehearsal.baseline
    if (
        rehearsal.clean_counters == _get_change_marker(ctx)
        and tuple(node.libraries.list_sources()) == baseline.functions
        and not baseline.has_expiring_keys
    ):
        return reply
    stream = node.replication
    if stream.is_feeding:  # Propagate first, so that replicas reset in parallel.
        stream.feed(0, [b"REHEARSE", b"RESET"])
        stream.request_acks()
    offset = stream.offset
    stream.flush()
    _restore_data(ctx, baseline)
    rehearsal.clean_counters = _get_change_marker(ctx)
    if not replicas:
        return reply
    return node.reply_gate.wait(
        offset, lambda: reply, replicas=replicas, deadline_ms=node.io.monotonic_ms() + _REPLICA_TIMEOUT_MS
    )


def _get_change_marker(ctx: Context) -> tuple[int, ...]:
    """Return (changes since the last save, time of that save). If two results are equal, no key changed in between."""
    return ctx.node.dirty + ctx.dirty, ctx.node.last_save_ms


def _restore_data(ctx: Context, baseline: BaselineData) -> None:
    """Make this node's keys and function libraries equal to `baseline`, the copy that REHEARSE KEEP saved.

    Only what differs is rewritten, since most tests change little.
    """
    node, previous_position = ctx.node, (ctx.database, ctx.slot)
    for database in node.databases:
        baseline_keys = baseline.keys.get(database.index, {})
        if len(database) > len(baseline_keys) + _FLUSH_THRESHOLD:
            node.flush_databases([database])
        current_keys = database.keys()
        for key in [key for key in current_keys if key not in baseline_keys]:
            ctx.select_slot(database, database.get_slot(key))
            ctx.discard(key)
            node.notify_observers(database, "del", key)
        slots, expires, store = database.slots, database.expires, database.data.store
        if (
            not expires
            and not baseline.has_expiring_keys
            and _are_values_equal(
                [slots[slot].get(key) for key, (slot, _, _) in baseline_keys.items()],
                [value for _, value, _ in baseline_keys.values()],
            )
        ):
            continue
        for key, (slot, value, ttl_ms) in baseline_keys.items():
            if ttl_ms is None and type(value) in (bytes, int) and key not in expires:
                current = slots[slot].get(key)
                if type(current) is type(value) and current == value:
                    continue
            for walker in database.walkers:
                walker.before_change(database, slot, key)
            copy = copy_value(value)
            store(key, slot, copy, None if ttl_ms is None else ctx.now_ms + ttl_ms)
            if type(copy) is Hash:
                database.schedule_field_expiry(key, copy)
    node.update_next_field_expiry()
    ctx.select_slot(*previous_position)
    if tuple(node.libraries.list_sources()) != baseline.functions:
        node.libraries.replace_all(node.libraries.compile_all(baseline.functions))


def _are_values_equal(current: list[Value | None], baseline: list[Value]) -> bool:
    """Return whether the `current` values equal the `baseline` values.

    May return False for equal values that would take longer to compare than to restore.
    """
    return list(map(type, current)) == list(map(type, baseline)) and _to_comparable(current) == _to_comparable(baseline)


def _to_comparable(values: Iterable[Value | None]) -> list[object]:
    """Return `values` as a list that can be compared with `==`.

    Each hash without field TTLs is replaced by its underlying storage, which compares by content. Other values are
    unchanged.
    """
    return [value.store if type(value) is Hash and value.expiries is None else value for value in values]


def _restore_settings(node: Node) -> None:
    """Undo CONFIG SET changes by restoring the settings that were recorded at the first REHEARSE RESET.

    The first call only records the current settings.
    """
    current, settings = vars(node.config), node.fault_injection.settings
    if not settings:
        settings.update(current)
    if current == settings:
        return
    changed = [setting for setting in BY_NAME.values() if current[setting.attribute] != settings[setting.attribute]]
    try:
        node.config.set_many({setting.name: setting.format(settings[setting.attribute]) for setting in changed})
    except ConfigError as error:
        raise CommandError(str(error)) from None


def _restore_users(node: Node) -> None:
    """Undo all ACL changes since the first REHEARSE RESET, and clear the ACL log.

    ACL commands replace the dict of users instead of mutating it, so an identity check detects changes.
    """
    users, rehearsal = node.users, node.fault_injection
    if rehearsal.users and users.by_name is not rehearsal.users:
        users.replace_all(rehearsal.users)
    rehearsal.users = users.by_name
    users.log.entries.clear()


_SUBCOMMANDS: dict[bytes, tuple[int, int, Callable[[Context, Args], Reply]]] = {
    b"AGREED": (2, 2, _rehearse_agreed),
    b"ANSWER": (5, 6, _rehearse_answer),
    b"CUT": (3, 1 << 30, _rehearse_cut),
    b"FAILED": (2, 1 << 30, _rehearse_failed),
    b"KEEP": (2, 2, _rehearse_keep),
    b"RESET": (2, 2, _rehearse_reset),
    b"TELL": (2, 2, _rehearse_tell),
}
"""Subcommand name -> minimum and maximum of `len(args)`, and handler."""


@group.command(
    "REHEARSE subcommand [argument ...]",
    arity=-2,
    flags=Flag.ADMIN | Flag.NOSCRIPT | Flag.LOADING | Flag.STALE,
    since="0.1.0",
    summary="Injects faults and resets state for tests of applications.",
    complexity="Depends on the subcommand.",
)
def rehearse(ctx: Context, args: Args) -> Reply:
    """Handle REHEARSE, hashslot's command for injecting faults and resetting state in tests: run the given subcommand."""
    entry = _SUBCOMMANDS.get(args[1].upper())
    if entry is None or not entry[0] <= len(args) <= entry[1]:
        raise CommandError("ERR unknown subcommand or wrong number of arguments for REHEARSE")
    return entry[2](ctx, args)
