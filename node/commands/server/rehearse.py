"""REHEARSE: what tests of applications ask of a node, so that these meet a failure on request. Our own, and there only with
`enable-rehearse-command yes`, which the `Cluster` of the package `hashslot` sets. Nothing else should.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING

from hashslot.cluster.events import ClusterError
from hashslot.gossip.ids import NodeId
from hashslot.node.clients.fault_injection import Answer, Kept, KeptKey
from hashslot.node.commands.arguments import integer
from hashslot.node.commands.cluster.commands import cluster_of
from hashslot.node.engine.errors import SYNTAX, CommandError
from hashslot.node.engine.keyspace import Value
from hashslot.node.engine.registry import Args, Flag, Group
from hashslot.node.engine.resp import OK, Reply
from hashslot.node.settings.config import BY_NAME, ConfigError
from hashslot.node.types import copy_of
from hashslot.node.types.hash import Hash

if TYPE_CHECKING:
    from hashslot.node.commands.context import Context
    from hashslot.node.commands.interfaces import Node

group = Group("server")

_MANY = 1000
"""So many keys go faster all at once than one by one."""
_PATIENCE_MS = 5000
"""For so long replicas may take to do what their primary has done."""


def _answer(ctx: Context, args: Args) -> Reply:
    """ANSWER key times ERROR text | DELAY ms | CLOSE | LOSE"""
    times = integer(args[3])
    what, text = args[4].upper(), args[5] if len(args) > 5 else b""
    if times < 1 or (what in (b"ERROR", b"DELAY")) != bool(text):
        raise CommandError(SYNTAX)
    if what == b"ERROR":
        answer = Answer(times, error=text.decode("utf-8", "surrogateescape"))
    elif what == b"DELAY":
        answer = Answer(times, delay_ms=integer(text))
    elif what == b"CLOSE":
        answer = Answer(times, error="ERR the connection is closed", closes=True)
    elif what == b"LOSE":
        answer = Answer(times, closes=True)
    else:
        raise CommandError(SYNTAX)
    ctx.node.rehearsal.order(args[2], answer)
    return OK


def _cut(ctx: Context, args: Args) -> Reply:
    """CUT CLIENTS | BUS [node-id ...]: these members are out of reach, and with CLIENTS everybody else but this client."""
    where = args[2].upper()
    if where not in (b"CLIENTS", b"BUS"):
        raise CommandError(SYNTAX)
    members = frozenset(NodeId(one.decode("latin-1")) for one in args[3:])
    ctx.node.rehearsal.cut(members, ctx.client if where == b"CLIENTS" else None)
    return OK


def _failed(ctx: Context, args: Args) -> Reply:
    """FAILED [node-id ...]: these members have failed, and no others."""
    node = ctx.node
    try:
        failed = {one.decode("latin-1") for one in args[2:]}
        node.io.carry_out(cluster_of(ctx).operations.suppose_failed(failed, node.io.steady_ms()))
    except ClusterError as error:
        raise CommandError(str(error)) from None
    return OK


def _agreed(ctx: Context, args: Args) -> Reply:
    """AGREED: whoever comes back knows already whether somebody has taken its place."""
    node = ctx.node
    node.io.carry_out(cluster_of(ctx).operations.suppose_agreed(node.io.steady_ms()))
    return OK


def _tell(ctx: Context, args: Args) -> Reply:
    """TELL: let all members know now what this node's next pings would say."""
    node, cluster = ctx.node, cluster_of(ctx)
    cluster.gossip.broadcast_pong(node.io.steady_ms())
    node.io.carry_out(cluster.out.finish())
    return OK


def _keep(ctx: Context, args: Args) -> Reply:
    """KEEP: the data as it is now is what RESET goes back to, here and on replicas."""
    node = ctx.node
    kept: dict[int, dict[bytes, KeptKey]] = {}
    for database in node.databases:
        if len(database):
            kept[database.index] = found = {}
            for slot, keys in enumerate(database.slots):
                for key, value in keys.items() if len(keys) else ():
                    deadline_ms = database.expires.get(key)
                    found[key] = slot, copy_of(value), None if deadline_ms is None else deadline_ms - ctx.now_ms
    node.rehearsal.kept = Kept(kept, tuple(node.libraries.codes()))
    node.rehearsal.clean = ()
    ctx.propagate(b"REHEARSE", b"KEEP")
    return OK


def _reset(ctx: Context, args: Args) -> Reply:
    """RESET: no answers, and the data and settings from before the test, here and on replicas.

    Replies, when these have done it too, with what tells whether the cluster is what it was: the epoch, the version of the
    slots' owners, and how many members and replicas there are.
    """
    node, rehearsal = ctx.node, ctx.node.rehearsal
    rehearsal.forget()
    _put_settings_back(node)
    _put_users_back(node)
    cluster, replicas = node.cluster, len(node.replication.primary.online)
    told = [replicas]
    if cluster is not None:
        told += [cluster.current_epoch, cluster.slotmap.version, len(cluster.members)]
    kept = rehearsal.kept
    if rehearsal.clean == _changes(ctx) and tuple(node.libraries.codes()) == kept.functions and not kept.expires:
        return told
    stream = node.replication
    if stream.feeding:  # Replicas work on it at the same time.
        stream.feed(0, [b"REHEARSE", b"RESET"])
        stream.request_acks()
    offset = stream.offset
    stream.flush()
    _put_data_back(ctx, kept)
    rehearsal.clean = _changes(ctx)
    if not replicas:
        return told
    return node.gate.wait(offset, lambda: told, replicas=replicas, deadline_ms=node.io.steady_ms() + _PATIENCE_MS)


def _changes(ctx: Context) -> tuple[int, ...]:
    """Something that is another after every change of keys."""
    return ctx.node.dirty + ctx.dirty, ctx.node.last_save_ms


def _put_data_back(ctx: Context, kept: Kept) -> None:
    """Touch only what is not as it was: most tests change little."""
    node, before = ctx.node, (ctx.database, ctx.slot)
    for database in node.databases:
        wanted = kept.keys.get(database.index, {})
        if len(database) > len(wanted) + _MANY:
            node.flush([database])
        every = database.keys()
        for key in [key for key in every if key not in wanted]:
            ctx.point_at(database, database.slot_of(key))
            ctx.discard(key)
            node.observe(database, "del", key)
        slots, expires, store = database.slots, database.expires, database.data.store
        if not expires and not kept.expires and _are_same(
            [slots[slot].get(key) for key, (slot, _, _) in wanted.items()], [value for _, value, _ in wanted.values()]
        ):
            continue
        for key, (slot, value, left_ms) in wanted.items():
            if left_ms is None and type(value) in (bytes, int) and key not in expires:
                text = slots[slot].get(key)
                if type(text) is type(value) and text == value:
                    continue
            for walker in database.walkers:
                walker.before_change(database, slot, key)
            copy = copy_of(value)
            store(key, slot, copy, None if left_ms is None else ctx.now_ms + left_ms)
            if type(copy) is Hash:
                database.track_fields(key, copy)
    node.note_field_deadlines()
    ctx.point_at(*before)
    if tuple(node.libraries.codes()) != kept.functions:
        node.libraries.take(node.libraries.read(kept.functions))


def _are_same(now: list[Value | None], before: list[Value]) -> bool:
    """Whether all values are what they were. False also where that would take longer to find out than to put them back."""
    return list(map(type, now)) == list(map(type, before)) and _forms(now) == _forms(before)


def _forms(values: Iterable[Value | None]) -> list[object]:
    return [one.store if type(one) is Hash and one.deadlines is None else one for one in values]


def _put_settings_back(node: Node) -> None:
    """What CONFIG SET has changed since the first RESET."""
    now, settings = vars(node.config), node.rehearsal.settings
    if not settings:
        settings.update(now)
    if now == settings:
        return
    changed = [one for one in BY_NAME.values() if now[one.attribute] != settings[one.attribute]]
    try:
        node.config.set_many({one.name: one.format(settings[one.attribute]) for one in changed})
    except ConfigError as error:
        raise CommandError(str(error)) from None


def _put_users_back(node: Node) -> None:
    """What ACL has changed since the first RESET. Users are replaced, never changed: the same dict has the same ones."""
    users, rehearsal = node.users, node.rehearsal
    if rehearsal.users and users.by_name is not rehearsal.users:
        users.replace_all(rehearsal.users)
    rehearsal.users = users.by_name
    users.log.entries.clear()


_ACTIONS: dict[bytes, tuple[int, int, Callable[[Context, Args], Reply]]] = {
    b"AGREED": (2, 2, _agreed),
    b"ANSWER": (5, 6, _answer),
    b"CUT": (3, 1 << 30, _cut),
    b"FAILED": (2, 1 << 30, _failed),
    b"KEEP": (2, 2, _keep),
    b"RESET": (2, 2, _reset),
    b"TELL": (2, 2, _tell),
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
    known = _ACTIONS.get(args[1].upper())
    if known is None or not known[0] <= len(args) <= known[1]:
        raise CommandError("ERR unknown subcommand or wrong number of arguments for REHEARSE")
    return known[2](ctx, args)
