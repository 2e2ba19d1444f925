"""CLUSTER subcommands that assign slots, and inspect their keys.

The subcommands join the command group of `setslot.py`. See https://redis.io/commands/?group=cluster.
"""

from itertools import islice

from hashslot.cluster.routing import DOWN
from hashslot.cluster.slots import SlotError, key_slot, parse_range_assignment, parse_slot, parse_slot_assignment
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.gossip.sync_status import SyncStage
from hashslot.node.commands.arguments import parse_integer
from hashslot.node.commands.cluster import setslot
from hashslot.node.commands.cluster.commands import (
    ADMIN_FLAGS,
    NONDETERMINISTIC,
    QUERY_FLAGS,
    has_keys,
    require_cluster,
    run_cluster_operation,
    subcommand,
    subcommand_arity_error,
)
from hashslot.node.commands.cluster.discarded import postpone_while_discarding
from hashslot.node.commands.cluster.slot_migration import require_confirmed
from hashslot.node.protocol.deferred import Deferred
from hashslot.node.protocol.errors import SYNTAX, CommandError, arity_error, make_refusal
from hashslot.node.protocol.output_labels import Reveals
from hashslot.node.protocol.registry import Args, Flag
from hashslot.node.protocol.resp import OK, Reply
from hashslot.node.state.client import SlowPathFlags
from hashslot.node.state.context import Context

group = setslot.group
"""The CLUSTER command group, extended with the subcommands of this module."""

_KEYS_PER_PROPAGATED_DEL = 1000
"""The most keys in one DEL that FLUSHSLOT propagates."""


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
    return run_cluster_operation(ctx, lambda now_ms: change(slots, now_ms))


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
    return run_cluster_operation(ctx, lambda now_ms: cluster.operations.flush_slots(has_keys(ctx), now_ms))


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
    return _reply_about_slot(ctx, slot, len(ctx.node.databases[0].slots[slot]))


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
    return _reply_about_slot(ctx, slot, list(islice(ctx.node.databases[0].slots[slot], count)))


def _reply_about_slot(ctx: Context, slot: int, reply: Reply) -> Reply:
    """Return `reply`, which describes this node's keys in `slot`.

    For another shard's slot it needs no commit, because no client can read such keys here. Repair tools ask that of a
    synchronous primary that has lost its majority.

    Raises: CommandError if this primary may lack keys of `slot` that a replica has. A resharding tool that finds no keys
        here assigns the slot on the other node, which this one cannot prevent.
    """
    cluster = require_cluster(ctx)
    is_open = slot in cluster.slotmap.migrating or slot in cluster.slotmap.importing
    if is_open or cluster.slot_owner(slot) is cluster.myself or cluster.is_inquiring:
        if ctx.node.flags.mask & SlowPathFlags.MAY_LACK_DATA:
            raise make_refusal(DOWN.text)
        if is_open:
            require_confirmed(cluster)
        return reply
    if cluster.ok or cluster.sync.stage is SyncStage.OFF or not ctx.may_block:
        return reply
    deferred = Deferred()
    deferred.reveals = Reveals.NOTHING
    deferred.resolve(reply)
    return deferred


@subcommand(
    "CLUSTER FLUSHSLOT slot [ASYNC|SYNC]",
    arity=-3,
    flags=Flag.WRITE | Flag.ADMIN | Flag.NO_ASYNC_LOADING,
    acl=("keyspace",),
    since="9.0.0",
    valkey_since="9.0.0",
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
