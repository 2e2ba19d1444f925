"""CLUSTER subcommands that assign slots, move them with SETSLOT, and inspect their keys.

The subcommands join the command group of `commands.py`. See https://redis.io/commands/?group=cluster.
"""

from __future__ import annotations

from itertools import islice

from hashslot.cluster.events import ClusterError
from hashslot.cluster.operations import SetSlotRequest, SlotAction
from hashslot.cluster.slots import SlotError, key_slot, parse_range_assignment, parse_slot, parse_slot_assignment
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.node.base.version import NOT_IN_REDIS
from hashslot.node.commands.arguments import parse_integer
from hashslot.node.commands.cluster import commands as cluster_commands
from hashslot.node.commands.cluster.commands import (
    ADMIN_FLAGS,
    NONDETERMINISTIC,
    QUERY_FLAGS,
    apply_cluster_effects,
    has_keys,
    parse_node_id,
    require_cluster,
    run_cluster_operation,
    subcommand,
    subcommand_arity_error,
)
from hashslot.node.commands.cluster.discarded import postpone_while_discarding
from hashslot.node.commands.cluster.slot_migration import check_no_atomic_migration
from hashslot.node.protocol.changes import NewOptions
from hashslot.node.protocol.deferred import Deferred
from hashslot.node.protocol.errors import NO_REPLICAS, SYNTAX, CommandError, arity_error
from hashslot.node.protocol.registry import Args, Flag
from hashslot.node.protocol.resp import OK, Reply
from hashslot.node.state.context import Context

group = cluster_commands.group
"""The CLUSTER command group, extended with the subcommands of this module."""

_REPLICAS_TIMEOUT_MS = 2000
"""How long SETSLOT waits for replicas if it has no TIMEOUT option, as in Valkey."""
_KEYS_PER_PROPAGATED_DEL = 1000
"""The most keys in one DEL that FLUSHSLOT propagates."""
_BAD_SETSLOT = "ERR Invalid CLUSTER SETSLOT action or number of arguments. Try CLUSTER HELP"


# Assigning ------------------------------------------------------------------------------------------------------------


@subcommand(
    "CLUSTER ADDSLOTS slot [slot ...]",
    arity=-3,
    flags=ADMIN_FLAGS,
    since="3.0.0",
    summary="Makes this node the owner of unassigned slots.",
    complexity="O(N) for N slots.",
)
def addslots(ctx: Context, args: Args) -> Reply:
    """Handle CLUSTER ADDSLOTS: make this node the owner of the given unassigned slots."""
    return _add_or_delete_slots(ctx, args, adding=True)


@subcommand(
    "CLUSTER DELSLOTS slot [slot ...]",
    arity=-3,
    flags=ADMIN_FLAGS,
    since="3.0.0",
    summary="Marks slots as unassigned in this node's slot map.",
    complexity="O(N) for N slots.",
)
def delslots(ctx: Context, args: Args) -> Reply:
    """Handle CLUSTER DELSLOTS: mark the given slots as unassigned in this node's slot map."""
    return _add_or_delete_slots(ctx, args, adding=False)


@subcommand(
    "CLUSTER ADDSLOTSRANGE start-slot end-slot [start-slot end-slot ...]",
    arity=-4,
    flags=ADMIN_FLAGS,
    since="7.0.0",
    summary="Makes this node the owner of ranges of unassigned slots.",
    complexity="O(N) for N slots in all ranges.",
)
def addslotsrange(ctx: Context, args: Args) -> Reply:
    """Handle CLUSTER ADDSLOTSRANGE: make this node the owner of the given ranges of unassigned slots."""
    return _add_or_delete_slots(ctx, args, adding=True, ranges=True)


@subcommand(
    "CLUSTER DELSLOTSRANGE start-slot end-slot [start-slot end-slot ...]",
    arity=-4,
    flags=ADMIN_FLAGS,
    since="7.0.0",
    summary="Marks ranges of slots as unassigned in this node's slot map.",
    complexity="O(N) for N slots in all ranges.",
)
def delslotsrange(ctx: Context, args: Args) -> Reply:
    """Handle CLUSTER DELSLOTSRANGE: mark the given ranges of slots as unassigned in this node's slot map."""
    return _add_or_delete_slots(ctx, args, adding=False, ranges=True)


def _add_or_delete_slots(ctx: Context, args: Args, *, adding: bool, ranges: bool = False) -> Reply:
    """Assign the slots listed in `args` to this node if `adding` is true, otherwise unassign them. Return OK.

    Implements CLUSTER ADDSLOTS and DELSLOTS or, if `ranges` is true, ADDSLOTSRANGE and DELSLOTSRANGE.
    """
    cluster = require_cluster(ctx)
    if ranges and len(args) % 2:
        raise arity_error("cluster|" + args[1].lower().decode())
    parse_slots = parse_range_assignment if ranges else parse_slot_assignment
    try:
        slots = parse_slots(args[2:], lambda slot: cluster.slotmap.owner_of(slot) is not None, adding=adding)
    except SlotError as error:
        raise CommandError(f"ERR {error}") from None
    if adding:
        postpone_while_discarding(ctx, args, slots)
    operations = cluster.operations
    change = operations.add_slots if adding else operations.del_slots
    return run_cluster_operation(ctx, lambda: change(slots, ctx.node.io.monotonic_ms()))


@subcommand(
    "CLUSTER FLUSHSLOTS",
    arity=2,
    flags=ADMIN_FLAGS,
    since="3.0.0",
    summary="Makes this node give up all its slots.",
)
def flushslots(ctx: Context, args: Args) -> Reply:
    """Handle CLUSTER FLUSHSLOTS: unassign all of this node's slots. Fails if the node holds keys."""
    cluster = require_cluster(ctx)
    return run_cluster_operation(ctx, lambda: cluster.operations.flush_slots(has_keys(ctx), ctx.node.io.monotonic_ms()))


# Moving ---------------------------------------------------------------------------------------------------------------


@subcommand(
    "CLUSTER SETSLOT slot <IMPORTING node-id | MIGRATING node-id | NODE node-id | STABLE> [TIMEOUT timeout]",
    arity=-4,
    flags=ADMIN_FLAGS,
    since="3.0.0",
    summary="Marks a slot as importing, migrating or stable, or sets its owner.",
    history=(("8.0.0", "Takes `TIMEOUT`."),),
    changes=(
        NewOptions(NOT_IN_REDIS, "TIMEOUT", "ERR Invalid CLUSTER SETSLOT action or number of arguments. Try CLUSTER HELP"),
    ),
)
def setslot(ctx: Context, args: Args) -> Reply:
    """Handle CLUSTER SETSLOT: mark a slot as importing, migrating or stable, or set its owner.

    The checks run in Redis's order: the node's role, then the slot, then the other arguments. As in Valkey 8, replicas
    apply the change before the primary does, so that a replica that is promoted during a migration can continue it. A move
    between other shards waits neither for the replicas nor for nodes.conf.
    """
    cluster = require_cluster(ctx)
    from_primary = ctx.client.is_primary
    operations = cluster.operations
    try:
        operations.check_setslot_role(from_primary=from_primary)
        slot = parse_slot(args[2])
        check_no_atomic_migration(ctx, slot)
        order, options_index = _parse_setslot_action(slot, args)
        if from_primary and operations.is_move_finished(order):
            if order.action is SlotAction.IMPORTING:  # The slot may be returning before this replica has seen it leave.
                ctx.node.migrations.cleaner.forget_losses()
            return OK  # After a restart, nodes.conf can be newer than the data from which the stream continues.
        operations.validate_setslot(order, _has_keys_in_slot(ctx, slot), from_primary=from_primary)
    except ClusterError as error:
        raise CommandError(str(error)) from None
    except SlotError as error:
        raise CommandError(f"ERR {error}") from None
    timeout_ms = _parse_setslot_timeout(args, options_index)
    if order.action is SlotAction.IMPORTING or (order.action is SlotAction.NODE and order.node == cluster.myself.id):
        postpone_while_discarding(ctx, args, [slot])
    is_foreign = operations.is_foreign_move(order)
    if from_primary and not is_foreign:
        return _apply_setslot_batched(ctx, order, obeying=True)
    replicas = ctx.node.replication.primary_side.online_replicas
    replicas_support_it = not from_primary and bool(replicas) and all(peer.capabilities.setslot for peer in replicas)
    if replicas_support_it:
        ctx.node.propagator.propagate(ctx.database, args[:options_index])
    if is_foreign or not ctx.may_block:
        return run_cluster_operation(
            ctx,
            lambda: operations.set_slot(
                order, _has_keys_in_slot(ctx, slot), ctx.node.io.monotonic_ms(), from_primary=from_primary
            ),
        )
    return (
        _apply_setslot_after_replicas(ctx, order, len(replicas), timeout_ms)
        if replicas_support_it
        else _apply_setslot_batched(ctx, order)
    )


def _apply_setslot_batched(ctx: Context, order: SetSlotRequest, *, obeying: bool = False) -> Deferred:
    """Apply the parsed CLUSTER SETSLOT request `order`, and return a reply that is deferred until nodes.conf is saved.

    The SETSLOT commands of one pipeline share one write of nodes.conf and are answered together after it. `obeying` is
    true if the command was replicated from this node's primary.

    Raises: CommandError if the change is rejected.
    """
    set_slot = require_cluster(ctx).operations.set_slot
    try:
        effects = set_slot(
            order, _has_keys_in_slot(ctx, order.slot), ctx.node.io.monotonic_ms(), from_primary=obeying, batched=True
        )
    except ClusterError as error:
        raise CommandError(str(error)) from None
    if effects:
        apply_cluster_effects(ctx, effects)
    return ctx.node.setslot_batch.defer_reply()


def _parse_setslot_action(slot: int, args: Args) -> tuple[SetSlotRequest, int]:
    """Parse the action and node ID of a CLUSTER SETSLOT for `slot`. Return the request and the index of the next argument.

    Raises: CommandError if the action is unknown, its node ID is missing, or anything but TIMEOUT follows.
    """
    try:
        action = SlotAction(args[3].lower().decode("ascii", "replace"))
    except ValueError:
        raise CommandError(_BAD_SETSLOT) from None
    if action is SlotAction.STABLE:
        order, index = SetSlotRequest(slot, action), 4
    elif len(args) >= 5:
        order, index = SetSlotRequest(slot, action, parse_node_id(args[4])), 5
    else:
        raise CommandError(_BAD_SETSLOT)
    if (len(args) > index and args[index].lower() != b"timeout") or len(args) > index + 2:
        raise CommandError(_BAD_SETSLOT)
    return order, index


def _parse_setslot_timeout(args: Args, index: int) -> int:
    """Return how many milliseconds CLUSTER SETSLOT waits for replicas: its TIMEOUT option at `args[index]`, or the default.

    0 means no timeout.

    Raises: CommandError if the value is missing, negative or not an integer.
    """
    if len(args) == index:
        return _REPLICAS_TIMEOUT_MS
    if len(args) == index + 1:
        raise CommandError("ERR Missing timeout value")
    timeout_ms = parse_integer(args[index + 1], "ERR timeout is not an integer or out of range")
    if timeout_ms < 0:
        raise CommandError("ERR timeout is negative")
    return timeout_ms


def _has_keys_in_slot(ctx: Context, slot: int) -> bool:
    """Return whether this node holds any key in `slot`."""
    return bool(ctx.node.databases[0].slots[slot])


def _apply_setslot_after_replicas(ctx: Context, order: SetSlotRequest, replicas: int, timeout_ms: int) -> Deferred:
    """Apply the CLUSTER SETSLOT request `order` on this primary once `replicas` of its replicas have acknowledged it.

    The caller must already have propagated the request. Return the deferred reply, which is a NOREPLICAS error if the
    replicas do not acknowledge within `timeout_ms` (0 means no timeout).
    """
    node = ctx.node
    offset = node.replication.offset
    reply = Deferred(blocks_client=True)

    def have_replicas_acknowledged() -> Reply:
        """Return whether the required number of replicas, or all that are still online, have acknowledged the SETSLOT."""
        return node.reply_gate.count_replicas_at(offset) >= min(replicas, len(node.replication.primary_side.online_replicas))

    def finish() -> None:
        """Apply the SETSLOT and answer the client once the wait for replicas is over, or answer
        NOREPLICAS if it timed out.
        """
        if not gated.value:
            reply.resolve(CommandError(NO_REPLICAS))
            return
        try:
            saved = _apply_setslot_batched(ctx, order)
        except CommandError as error:
            reply.resolve(error)
        else:
            saved.when_ready(lambda: reply.resolve(saved.value))

    deadline_ms = node.io.monotonic_ms() + timeout_ms if timeout_ms else None
    gated = node.reply_gate.wait(offset, have_replicas_acknowledged, replicas=replicas, deadline_ms=deadline_ms)
    node.replication.request_acks()
    # The replicas have applied the change, so it must be applied here even if the client disconnects meanwhile. The
    # gate drops a disconnected client's Deferred, so it gets a separate one.
    gated.when_ready(finish)
    return reply


# Keys -----------------------------------------------------------------------------------------------------------------


@subcommand(
    "CLUSTER KEYSLOT key",
    arity=3,
    flags=QUERY_FLAGS,
    since="3.0.0",
    summary="Computes the hash slot of a key.",
    complexity="O(N) for a key of N bytes.",
)
def keyslot(ctx: Context, args: Args) -> Reply:
    """Handle CLUSTER KEYSLOT: reply with the hash slot of the given key."""
    require_cluster(ctx)
    return key_slot(args[2])


@subcommand(
    "CLUSTER COUNTKEYSINSLOT slot",
    arity=3,
    flags=QUERY_FLAGS,
    since="3.0.0",
    summary="Counts the keys that this node has in a slot.",
)
def countkeysinslot(ctx: Context, args: Args) -> Reply:
    """Handle CLUSTER COUNTKEYSINSLOT: reply with the number of keys that this node has in the given slot."""
    require_cluster(ctx)
    slot = parse_integer(args[2])
    if not 0 <= slot < SLOT_COUNT:
        raise CommandError("ERR Invalid slot")
    _check_open_slot_is_complete(ctx, slot)
    return len(ctx.node.databases[0].slots[slot])


@subcommand(
    "CLUSTER GETKEYSINSLOT slot count",
    arity=4,
    flags=QUERY_FLAGS,
    since="3.0.0",
    summary="Lists up to `count` of the keys that this node has in a slot.",
    complexity="O(N) for a count of N.",
    hints=NONDETERMINISTIC,
)
def getkeysinslot(ctx: Context, args: Args) -> Reply:
    """Handle CLUSTER GETKEYSINSLOT: reply with up to `count` of the keys that this node has in the given slot."""
    require_cluster(ctx)
    slot, count = parse_integer(args[2]), parse_integer(args[3])
    if not 0 <= slot < SLOT_COUNT or count < 0:
        raise CommandError("ERR Invalid slot or number of keys")
    _check_open_slot_is_complete(ctx, slot)
    return list(islice(ctx.node.databases[0].slots[slot], count))


def _check_open_slot_is_complete(ctx: Context, slot: int) -> None:
    """Raise CommandError if `slot` is migrating or importing, and this primary may lack keys that a replica has.

    A resharding tool that finds no keys here assigns the slot on the other node, which this one cannot prevent.
    """
    cluster = require_cluster(ctx)
    if slot in cluster.slotmap.migrating or slot in cluster.slotmap.importing:
        try:
            cluster.operations.check_may_export()
        except ClusterError as error:
            raise CommandError(str(error)) from None


@subcommand(
    "CLUSTER FLUSHSLOT slot [ASYNC|SYNC]",
    arity=-3,
    flags=Flag.WRITE | Flag.ADMIN | Flag.NO_ASYNC_LOADING,
    acl=("keyspace",),
    since="9.0.0",
    summary="Deletes all keys that this node has in a slot.",
    complexity="O(N) for N keys in the slot.",
)
def flushslot(ctx: Context, args: Args) -> Reply:
    """Handle CLUSTER FLUSHSLOT: delete all keys that this node has in the given slot.

    ASYNC and SYNC behave the same: large values are freed incrementally. The deletions are propagated as DEL, because
    replicas may not support FLUSHSLOT.
    """
    require_cluster(ctx)
    if len(args) > 4:
        raise subcommand_arity_error(args)
    try:
        slot = parse_slot(args[2])
    except SlotError as error:
        raise CommandError(f"ERR {error}") from None
    if args[3:] and args[3].upper() not in (b"ASYNC", b"SYNC"):
        raise CommandError(SYNTAX)
    ctx.select_slot(ctx.database, slot)
    keys = list(ctx.keys)
    for key in keys:
        ctx.discard(key)
        ctx.modified("del", key)
    for index in range(0, len(keys), _KEYS_PER_PROPAGATED_DEL):
        ctx.propagate(b"DEL", *keys[index : index + _KEYS_PER_PROPAGATED_DEL])
    return OK
