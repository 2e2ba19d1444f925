"""REHEARSE: what tests of applications ask of a node, so that these meet a failure on request. Our own, and there only with
`enable-rehearse-command yes`, which the `Cluster` of the package `hashslot` sets. Nothing else should.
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
"""So many keys go faster all at once than one by one."""
_REPLICA_TIMEOUT_MS = 5000
"""For so long replicas may take to do what their primary has done."""


def _rehearse_answer(ctx: Context, args: Args) -> Reply:
    """ANSWER key times ERROR text | DELAY ms | CLOSE | LOSE"""
    times = parse_integer(args[3])
    what, text = args[4].upper(), args[5] if len(args) > 5 else b""
    if times < 1 or (what in (b"ERROR", b"DELAY")) != bool(text):
        raise CommandError(SYNTAX)
    if what == b"ERROR":
        answer = InjectedFault(times, error=text.decode("utf-8", "surrogateescape"))
    elif what == b"DELAY":
        answer = InjectedFault(times, delay_ms=parse_integer(text))
    elif what == b"CLOSE":
        answer = InjectedFault(times, error="ERR the connection is closed", closes=True)
    elif what == b"LOSE":
        answer = InjectedFault(times, closes=True)
    else:
        raise CommandError(SYNTAX)
    ctx.node.fault_injection.add_fault(args[2], answer)
    return OK


def _rehearse_cut(ctx: Context, args: Args) -> Reply:
    """CUT CLIENTS | BUS [node-id ...]: these members are out of reach, and with CLIENTS everybody else but this client."""
    where = args[2].upper()
    if where not in (b"CLIENTS", b"BUS"):
        raise CommandError(SYNTAX)
    members = frozenset(NodeId(one.decode("latin-1")) for one in args[3:])
    ctx.node.fault_injection.set_partition(members, ctx.client if where == b"CLIENTS" else None)
    return OK


def _rehearse_failed(ctx: Context, args: Args) -> Reply:
    """FAILED [node-id ...]: these members have failed, and no others."""
    node = ctx.node
    try:
        failed = {one.decode("latin-1") for one in args[2:]}
        node.io.apply_effects(require_cluster(ctx).operations.inject_failures(failed, node.io.monotonic_ms()))
    except ClusterError as error:
        raise CommandError(str(error)) from None
    return OK


def _rehearse_agreed(ctx: Context, args: Args) -> Reply:
    """AGREED: whoever comes back knows already whether somebody has taken its place."""
    node = ctx.node
    node.io.apply_effects(require_cluster(ctx).operations.skip_rejoin_delay(node.io.monotonic_ms()))
    return OK


def _rehearse_tell(ctx: Context, args: Args) -> Reply:
    """TELL: let all members know now what this node's next pings would say."""
    node, cluster = ctx.node, require_cluster(ctx)
    cluster.gossip.broadcast_pong(node.io.monotonic_ms())
    node.io.apply_effects(cluster.outbox.finish())
    return OK


def _rehearse_keep(ctx: Context, args: Args) -> Reply:
    """KEEP: the data as it is now is what RESET goes back to, here and on replicas."""
    node = ctx.node
    kept: dict[int, dict[bytes, BaselineKey]] = {}
    for database in node.databases:
        if len(database):
            kept[database.index] = found = {}
            for slot, keys in enumerate(database.slots):
                for key, value in keys.items() if len(keys) else ():
                    deadline_ms = database.expires.get(key)
                    found[key] = slot, copy_value(value), None if deadline_ms is None else deadline_ms - ctx.now_ms
    node.fault_injection.baseline = BaselineData(kept, tuple(node.libraries.list_sources()))
    node.fault_injection.clean_counters = ()
    ctx.propagate(b"REHEARSE", b"KEEP")
    return OK


def _rehearse_reset(ctx: Context, args: Args) -> Reply:
    """RESET: no answers, and the data and settings from before the test, here and on replicas.

    Replies, when these have done it too, with what tells whether the cluster is what it was: the epoch, the version of the
    slots' owners, and how many members and replicas there are.
    """
    node, rehearsal = ctx.node, ctx.node.fault_injection
    rehearsal.clear_faults()
    _restore_settings(node)
    _restore_users(node)
    cluster, replicas = node.cluster, len(node.replication.primary_side.online_replicas)
    told = [replicas]
    if cluster is not None:
        told += [cluster.current_epoch, cluster.slotmap.version, len(cluster.members)]
    kept = rehearsal.baseline
    if (
        rehearsal.clean_counters == _get_change_marker(ctx)
        and tuple(node.libraries.list_sources()) == kept.functions
        and not kept.has_expiring_keys
    ):
        return told
    stream = node.replication
    if stream.is_feeding:  # Replicas work on it at the same time.
        stream.feed(0, [b"REHEARSE", b"RESET"])
        stream.request_acks()
    offset = stream.offset
    stream.flush()
    _restore_data(ctx, kept)
    rehearsal.clean_counters = _get_change_marker(ctx)
    if not replicas:
        return told
    return node.reply_gate.wait(
        offset, lambda: told, replicas=replicas, deadline_ms=node.io.monotonic_ms() + _REPLICA_TIMEOUT_MS
    )


def _get_change_marker(ctx: Context) -> tuple[int, ...]:
    """Something that is another after every change of keys."""
    return ctx.node.dirty + ctx.dirty, ctx.node.last_save_ms


def _restore_data(ctx: Context, kept: BaselineData) -> None:
    """Touch only what is not as it was: most tests change little."""
    node, before = ctx.node, (ctx.database, ctx.slot)
    for database in node.databases:
        wanted = kept.keys.get(database.index, {})
        if len(database) > len(wanted) + _FLUSH_THRESHOLD:
            node.flush_databases([database])
        every = database.keys()
        for key in [key for key in every if key not in wanted]:
            ctx.select_slot(database, database.get_slot(key))
            ctx.discard(key)
            node.notify_observers(database, "del", key)
        slots, expires, store = database.slots, database.expires, database.data.store
        if (
            not expires
            and not kept.has_expiring_keys
            and _are_values_equal(
                [slots[slot].get(key) for key, (slot, _, _) in wanted.items()], [value for _, value, _ in wanted.values()]
            )
        ):
            continue
        for key, (slot, value, left_ms) in wanted.items():
            if left_ms is None and type(value) in (bytes, int) and key not in expires:
                text = slots[slot].get(key)
                if type(text) is type(value) and text == value:
                    continue
            for walker in database.walkers:
                walker.before_change(database, slot, key)
            copy = copy_value(value)
            store(key, slot, copy, None if left_ms is None else ctx.now_ms + left_ms)
            if type(copy) is Hash:
                database.schedule_field_expiry(key, copy)
    node.update_next_field_expiry()
    ctx.select_slot(*before)
    if tuple(node.libraries.list_sources()) != kept.functions:
        node.libraries.replace_all(node.libraries.compile_all(kept.functions))


def _are_values_equal(now: list[Value | None], before: list[Value]) -> bool:
    """Whether all values are what they were. False also where that would take longer to find out than to put them back."""
    return list(map(type, now)) == list(map(type, before)) and _to_comparable(now) == _to_comparable(before)


def _to_comparable(values: Iterable[Value | None]) -> list[object]:
    return [one.store if type(one) is Hash and one.expiries is None else one for one in values]


def _restore_settings(node: Node) -> None:
    """What CONFIG SET has changed since the first RESET."""
    now, settings = vars(node.config), node.fault_injection.settings
    if not settings:
        settings.update(now)
    if now == settings:
        return
    changed = [one for one in BY_NAME.values() if now[one.attribute] != settings[one.attribute]]
    try:
        node.config.set_many({one.name: one.format(settings[one.attribute]) for one in changed})
    except ConfigError as error:
        raise CommandError(str(error)) from None


def _restore_users(node: Node) -> None:
    """What ACL has changed since the first RESET. Users are replaced, never changed: the same dict has the same ones."""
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
"""By name: fewest and most arguments, counted from the command's name, and what to do."""


@group.command(
    "REHEARSE subcommand [argument ...]",
    arity=-2,
    flags=Flag.ADMIN | Flag.NOSCRIPT | Flag.LOADING | Flag.STALE,
    since="0.1.0",
    summary="Lets a test of an application have a failure on request.",
    complexity="Depends on the subcommand.",
)
def rehearse(ctx: Context, args: Args) -> Reply:
    known = _SUBCOMMANDS.get(args[1].upper())
    if known is None or not known[0] <= len(args) <= known[1]:
        raise CommandError("ERR unknown subcommand or wrong number of arguments for REHEARSE")
    return known[2](ctx, args)
