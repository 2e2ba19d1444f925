"""TRIMSLOTS (Redis 8.4): delete the keys of slots that have migrated away. A Redis primary sends it to its replicas."""

from hashslot.cluster.slots import SlotError, parse_ranges
from hashslot.node.commands.arguments import parse_integer
from hashslot.node.commands.cluster.commands import require_cluster
from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.registry import Args, CommandGroup, Flag
from hashslot.node.protocol.resp import OK, Reply
from hashslot.node.state.context import Context

group = CommandGroup("server")


@group.command(
    "TRIMSLOTS RANGES <numranges startslot endslot [startslot endslot ...]>",
    arity=-5,
    flags=Flag.WRITE,
    acl=("keyspace", "dangerous"),
    since="8.4.0",
    summary="Removes the keys of slots that another node serves.",
    complexity="O(N) for N keys in these slots.",
)
def trimslots(ctx: Context, args: Args) -> Reply:
    """Handle TRIMSLOTS: delete this node's keys in the given slot ranges. Fails if this node owns one of the slots.

    The keys are deleted in the background, or at once if the command comes from this node's primary.
    """
    cluster = require_cluster(ctx)
    if args[1].upper() != b"RANGES":
        raise CommandError("ERR missing ranges argument")
    count = parse_integer(args[2])
    if count < 1 or count * 2 != len(args) - 3:
        raise CommandError("ERR invalid number of ranges")
    try:
        slots = [slot for start, end in parse_ranges(args[3:]) for slot in range(start, end + 1)]
    except SlotError as error:
        raise CommandError(f"ERR {error}") from None
    if ctx.client.is_primary:
        _delete_slot_keys(ctx, slots)
        return OK
    served = next((slot for slot in slots if cluster.slotmap.owner_of(slot) == cluster.myself.id), None)
    if served is not None:
        raise CommandError(f"ERR the slot {served} is served by this node")
    ctx.node.migrations.cleaner.clean_slots(slots)
    ctx.propagate_nothing()
    return OK


def _delete_slot_keys(ctx: Context, slots: list[int]) -> None:
    """Delete all keys in `slots` now rather than in the background, for a TRIMSLOTS from this node's primary.

    Later commands in the replication stream assume that the keys are gone.
    """
    node, database = ctx.node, ctx.database
    for slot in slots:
        keys = list(database.slots[slot])
        if keys:
            ctx.select_slot(database, slot)
            for key in keys:
                ctx.discard(key)
            ctx.dirty += len(keys)
            node.watches.touch_migrated_keys(keys)
            node.tracking.invalidate_migrated_keys(keys)
