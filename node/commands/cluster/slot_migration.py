"""Atomic slot migration: Valkey 9's CLUSTER MIGRATESLOTS and related subcommands, and Redis 8.4's CLUSTER MIGRATION.

Both interfaces drive the same jobs (`node/migration/`). CLUSTER SYNCSLOTS is the protocol between the source and the
target. The subcommands join the command group of `commands.py`.
"""

from hashslot.cluster.discarded_keys import DiscardCause
from hashslot.cluster.events import ClusterError
from hashslot.cluster.machine import ClusterMachine
from hashslot.cluster.ownership.setslot import UNCONFIRMED_ERROR
from hashslot.cluster.resharding.migration import FINAL_STAGES, ExportJob, ImportJob, MigrationJob, Stage, SyncSlotsMessage
from hashslot.cluster.slots import SlotError, SlotRange, parse_slot
from hashslot.cluster.synchronous import slot_targets
from hashslot.gossip.ids import NodeId
from hashslot.node.commands.arguments import OptionReader
from hashslot.node.commands.cluster import commands as cluster_commands
from hashslot.node.commands.cluster.commands import ADMIN_FLAGS, require_cluster, subcommand
from hashslot.node.commands.cluster.discarded import postpone_while_discarding
from hashslot.node.protocol.errors import SYNTAX, CommandError, arity_error
from hashslot.node.protocol.registry import Args
from hashslot.node.protocol.resp import NO_REPLY, OK, Reply
from hashslot.node.replication.compatibility import CHUNKS_CAPABILITY, UNINDEXED_CAPABILITY, FeatureLevel
from hashslot.node.state.client import SlowPathFlags
from hashslot.node.state.context import Context
from hashslot.node.text.numbers import parse_int

group = cluster_commands.group
"""The CLUSTER command group, extended with the subcommands of this module."""

_ID_LENGTH = 40
_ESTABLISH_FIELDS = (b"source", b"name")
_SYNCSLOTS_VERBS = {word.encode(): word for word in SyncSlotsMessage}


# Arguments --------------------------------------------------------------------------------------------------------------


def _parse_slot_argument(text: bytes) -> int:
    """Parse a slot number, raising CommandError if it is invalid."""
    try:
        return parse_slot(text)
    except SlotError as error:
        raise CommandError(f"ERR {error}") from None


def _parse_slot_ranges(
    cluster: ClusterMachine, reader: OptionReader, *, checks_owner: bool = True
) -> tuple[list[SlotRange], NodeId | None]:
    """Consume the slot ranges that are next in `reader`. Return them and their common owner.

    The owner is None without `checks_owner`. Raises: CommandError with Valkey's message if a range is invalid, ranges
    overlap, or the check finds that the slots do not have one owner.
    """
    ranges: list[SlotRange] = []
    owner: NodeId | None = None
    while parse_int(reader.peek()) is not None:
        first = _parse_slot_argument(reader.next_value())
        last = _parse_slot_argument(reader.next_value("ERR No end slot for final slot range"))
        if first > last:
            raise CommandError(f"ERR Start slot number {first} is greater than end slot number {last}.")
        for slot in range(first, last + 1) if checks_owner else ():
            slot_owner = cluster.slotmap.owner_of(slot)
            if slot_owner is None:
                raise CommandError(f"ERR Slot {slot} has no node served.")
            if owner is not None and slot_owner != owner:
                raise CommandError("ERR Requested slots span multiple shards")
            owner = slot_owner
        for previous in ranges:
            if first <= previous[1] and last >= previous[0]:
                text = f"{first}-{last} overlaps with previous range {previous[0]}-{previous[1]}"
                raise CommandError(f"ERR Slot range {text}.")
        ranges.append((first, last))
    if not ranges:
        raise CommandError("ERR No slot ranges specified")
    return ranges, owner


def _expand_ranges(ranges: list[SlotRange]) -> list[int]:
    """Return every slot in the inclusive `ranges`."""
    return [slot for first, last in ranges for slot in range(first, last + 1)]


def _check_migration_allowed(cluster: ClusterMachine) -> None:
    """Raise CommandError if this node is a replica or has a slot marked as importing or migrating by SETSLOT."""
    if cluster.myself.is_replica:
        raise CommandError("ERR Slot migration can only be used on primary nodes.")
    if cluster.slotmap.importing:
        raise CommandError("ERR Slots are being manually imported")
    if cluster.slotmap.migrating:
        raise CommandError("ERR Slots are being manually migrated")


def require_confirmed(cluster: ClusterMachine) -> None:
    """Raise CommandError if this primary has restarted, and may lack keys that a replica has."""
    if not cluster.is_confirmed:
        raise CommandError(UNCONFIRMED_ERROR)


def check_no_atomic_migration(ctx: Context, slot: int, *, names_owner: bool) -> None:
    """Raise CommandError if an atomic slot migration is moving `slot`, because CLUSTER SETSLOT would interfere with it.

    A running import does not block a command that is replicated from this node's primary. Nor does it block a command that
    assigns the slot (`names_owner`) while the import waits for the slot's owner to rule out the handover, because that
    owner may be gone for good.
    """
    migrations = ctx.node.migrations
    if migrations.jobs:
        if migrations.find_migrating_slot(ExportJob, [slot]) is not None:
            raise CommandError("ERR Slot export in progress.")
        if migrations.find_migrating_slot(ImportJob, [slot]) is not None and not ctx.client.is_primary:
            cancelling = require_cluster(ctx).handovers.cancelling.values()
            if not (names_owner and any(grant.bits >> slot & 1 for grant in cancelling)):
                raise CommandError("ERR Slot import in progress.")


# Valkey's interface ---------------------------------------------------------------------------------------------------


@subcommand(
    "CLUSTER MIGRATESLOTS <SLOTSRANGE start-slot end-slot [start-slot end-slot ...] NODE node-id> [...]",
    arity=-4,
    flags=ADMIN_FLAGS,
    since="9.0.0",
    valkey_since="9.0.0",
    is_always_accepted=True,
    summary="Migrates slots and their keys to other nodes atomically.",
    complexity="O(N) for N slots.",
)
def migrateslots(ctx: Context, args: Args) -> Reply:
    """Handle CLUSTER MIGRATESLOTS: start atomic migrations of this node's slot ranges to the given target nodes.

    OK means only that they have started. If any range or target is invalid, none is started.
    """
    cluster = require_cluster(ctx)
    _check_migration_allowed(cluster)
    migrations = ctx.node.migrations
    exports: list[tuple[NodeId, list[SlotRange]]] = []
    seen: set[int] = set()
    options = OptionReader(args, 2)
    for option in options:
        if option != b"SLOTSRANGE":
            raise CommandError(SYNTAX)
        ranges, owner = _parse_slot_ranges(cluster, options)
        if owner != cluster.myself.id:
            raise CommandError("ERR Slots are not served by this node.")
        slots = _expand_ranges(ranges)
        busy_slot = migrations.find_migrating_slot(ExportJob, slots)
        if busy_slot is not None:
            raise CommandError(f"ERR I am already migrating slot {busy_slot}.")
        if not seen.isdisjoint(slots):
            raise CommandError("ERR Slot ranges in migrations overlap")
        seen.update(slots)
        if next(options, b"") != b"NODE":
            raise CommandError(SYNTAX)
        exports.append((_parse_target_node(cluster, options.next_value()), ranges))
    require_confirmed(cluster)
    try:
        for target, _ in exports:
            slot_targets.require_equal_promise(cluster, cluster.myself, cluster.shard_primary(cluster.members[target]))
    except ClusterError as error:
        raise CommandError(str(error)) from None
    for target, ranges in exports:
        migrations.start_export(target, ranges)
    return OK


def _parse_target_node(cluster: ClusterMachine, text: bytes) -> NodeId:
    """Return the ID of the migration target that `text` names.

    Raises: CommandError if it is malformed, unknown, or this node's own ID.
    """
    name = text.decode("utf-8", "surrogateescape")
    if len(text) != _ID_LENGTH:
        raise CommandError(f"ERR Invalid node name: {name}")
    member = cluster.members.get(NodeId(name))
    if member is None:
        raise CommandError(f"ERR Unknown node name: {name}")
    if member is cluster.myself:
        raise CommandError("ERR Target node can not be this node.")
    return member.id


@subcommand(
    "CLUSTER GETSLOTMIGRATIONS",
    arity=2,
    flags=ADMIN_FLAGS,
    since="9.0.0",
    valkey_since="9.0.0",
    is_always_accepted=True,
    summary="Lists running and recently finished atomic slot migrations.",
    complexity="O(N) for N moves to and from this node.",
)
def getslotmigrations(ctx: Context, args: Args) -> Reply:
    """Handle CLUSTER GETSLOTMIGRATIONS: reply with an entry for each running or recently finished atomic slot migration."""
    require_cluster(ctx)
    return [_describe_job(ctx, job) for job in ctx.node.migrations.jobs]


def _describe_job(ctx: Context, job: MigrationJob) -> dict[bytes, Reply]:
    """Return the CLUSTER GETSLOTMIGRATIONS entry for `job`."""
    migrations = ctx.node.migrations
    sender = migrations.get_sender(job)
    endpoints: dict[bytes, Reply] = {b"target_node": job.target.encode(), b"source_node": job.source.encode()}
    return {
        b"name": job.name.encode(),
        b"operation": job.operation.encode(),
        b"slot_ranges": job.ranges_text.encode(),
        **({} if isinstance(job, ImportJob) and not job.source else endpoints),
        b"create_time": migrations.to_unix_ms(job.created_ms) // 1000,
        b"last_update_time": migrations.to_unix_ms(job.updated_ms) // 1000,
        b"last_ack_time": migrations.to_unix_ms(job.acked_ms) // 1000,
        b"state": job.stage.encode(),
        b"message": job.message.encode(),
        b"cow_size": 0,
        b"remaining_repl_size": 0 if sender is None else sender.unsent_bytes,
    }


@subcommand(
    "CLUSTER CANCELSLOTMIGRATIONS",
    arity=2,
    flags=ADMIN_FLAGS,
    since="9.0.0",
    valkey_since="9.0.0",
    summary="Cancels all atomic slot migrations of which this node is the source.",
    complexity="O(N) for N moves from this node.",
)
def cancelslotmigrations(ctx: Context, args: Args) -> Reply:
    """Handle CLUSTER CANCELSLOTMIGRATIONS: cancel the atomic slot migrations from this node. Fails if there are none."""
    require_cluster(ctx)
    migrations = ctx.node.migrations
    exports = [job for job in migrations.active_jobs(ExportJob) if job.in_progress]
    if not exports:
        raise CommandError("ERR No migrations ongoing")
    migrations.cancel(exports)
    return OK


# Redis's interface ----------------------------------------------------------------------------------------------------


@subcommand(
    "CLUSTER MIGRATION <IMPORT start-slot end-slot [start-slot end-slot ...] | CANCEL <ID task-id | ALL> |"
    " STATUS <ID task-id | ALL>>",
    arity=-4,
    flags=ADMIN_FLAGS,
    since="8.4.0",
    summary="Imports slots from other nodes atomically, or reports on or cancels such imports.",
    complexity="O(N) for N slots.",
)
def migration(ctx: Context, args: Args) -> Reply:
    """Handle CLUSTER MIGRATION, which moves slots atomically into this node: run its IMPORT, STATUS or CANCEL action.

    IMPORT starts a task and replies with its ID. STATUS replies with an entry for each selected migration, and CANCEL
    with the number of migrations cancelled.
    """
    cluster = require_cluster(ctx)
    action = args[2].lower()
    if action == b"import":
        return _start_import_task(ctx, cluster, args)
    if action not in (b"status", b"cancel"):
        raise CommandError("ERR unknown argument")
    if len(args) > 5:
        raise arity_error("cluster|migration")
    selector = args[3].lower()
    if selector not in (b"id", b"all"):
        raise CommandError("ERR unknown argument")
    if len(args) != (5 if selector == b"id" else 4):
        raise arity_error("cluster|migration")
    task_id = args[4].decode("utf-8", "surrogateescape") if selector == b"id" else None
    tasks = ctx.node.migrations.tasks
    return tasks.status(task_id) if action == b"status" else tasks.cancel(task_id)


def _start_import_task(ctx: Context, cluster: ClusterMachine, args: Args) -> Reply:
    """Handle CLUSTER MIGRATION IMPORT: validate the slot ranges, create the import task and return its ID."""
    ranges = _parse_import_ranges(args)
    if cluster.myself.is_replica:
        raise CommandError("ERR slot migration not allowed on replica.")
    if cluster.slotmap.importing or cluster.slotmap.migrating:
        raise CommandError("ERR all slot states must be STABLE to start a slot migration task.")
    migrations = ctx.node.migrations
    for first, last in ranges:
        if migrations.find_migrating_slot(ImportJob, range(first, last + 1)) is not None:
            raise CommandError(f"ERR overlapping import exists for slot range: {first}-{last}")
    source = _find_import_source(cluster, _expand_ranges(ranges))
    if migrations.tasks.has_unstarted_task or any(job.stage not in FINAL_STAGES for job in migrations.jobs):
        raise CommandError("ERR another ASM task is already in progress")
    return migrations.tasks.create(source, ranges).encode()


def _parse_import_ranges(args: Args) -> list[SlotRange]:
    """Parse the slot ranges of CLUSTER MIGRATION IMPORT. Raises: CommandError if one is invalid, or if they overlap."""
    if len(args) % 2 == 0:
        raise arity_error("cluster|migration")
    ranges = [(_parse_slot_argument(args[index]), _parse_slot_argument(args[index + 1])) for index in range(3, len(args), 2)]
    for first, last in ranges:
        if first > last:
            raise CommandError(f"ERR start slot number {first} is greater than end slot number {last}")
    slots = _expand_ranges(ranges)
    if len(set(slots)) != len(slots):
        duplicate = next(slot for slot in slots if slots.count(slot) > 1)
        raise CommandError(f"ERR Slot {duplicate} specified multiple times")
    return ranges


def _find_import_source(cluster: ClusterMachine, slots: list[int]) -> NodeId:
    """Return the owner of `slots`. Raises: CommandError unless one other node owns them all."""
    source: NodeId | None = None
    for slot in slots:
        owner = cluster.slotmap.owner_of(slot)
        if owner is None:
            raise CommandError(f"ERR slot has no owner: {slot}")
        if source is not None and owner != source:
            raise CommandError("ERR slots belong to different source nodes")
        source = owner
    if source is None or source == cluster.myself.id:
        raise CommandError("ERR this node is already the owner of the slot range")
    return source


# The protocol between source and target -------------------------------------------------------------------------------


@subcommand(
    "CLUSTER SYNCSLOTS [arg [arg ...]]",
    arity=-3,
    flags=ADMIN_FLAGS,
    since="9.0.0",
    valkey_since="9.0.0",
    redis_since="8.4.0",
    is_always_accepted=True,
    summary="Internal: the protocol between the source and the target of an atomic slot migration.",
    complexity="O(1)",
)
def syncslots(ctx: Context, args: Args) -> Reply:
    """Handle CLUSTER SYNCSLOTS, the internal command by which the source of an atomic slot migration drives the target.

    ESTABLISH starts an import on this node. FINISH is sent by the target to its own replicas, with the import's
    outcome. CAPA is answered only to accept RESTORE-CHUNK or UNINDEXED. The other subcommands advance the import that runs
    on the calling connection, and get no reply.
    """
    action = args[2].lower()
    if action == b"unindexed":  # A standalone replica applies it too.
        return _syncslots_unindexed(ctx, args)
    cluster = require_cluster(ctx)
    if action == b"establish":
        return _syncslots_establish(ctx, cluster, args)
    if action == b"finish":
        return _syncslots_finish(ctx, args)
    migrations = ctx.node.migrations
    job = migrations.get_import(ctx.client)
    if job is None and ctx.client.is_primary:
        return NO_REPLY  # Replicated from our primary, which handles it.
    if action == b"capa":
        supported = [CHUNKS_CAPABILITY, UNINDEXED_CAPABILITY] if migrations.accepts_chunks() else [UNINDEXED_CAPABILITY]
        accepted = [each for each in supported if each in args[3:]]
        return [b"CLUSTER", b"SYNCSLOTS", b"CAPA", *accepted] if accepted else NO_REPLY
    verb = _SYNCSLOTS_VERBS.get(action.upper())
    if verb is None:
        raise CommandError(SYNTAX)
    if job is None:
        raise CommandError(f"ERR CLUSTER SYNCSLOTS {verb} should only be used by slot migration clients")
    migrations.on_source_message(ctx.client, verb)
    return NO_REPLY


def _syncslots_unindexed(ctx: Context, args: Args) -> Reply:
    """Handle CLUSTER SYNCSLOTS UNINDEXED key index fingerprint ...: keep a migrated key out of the listed search indexes.

    The source of a slot migration, or of MIGRATE, sends this after a key that those indexes have skipped because of
    SKIPINITIALSCAN.

    Raises: CommandError unless the key is being imported.
    """
    if len(args) < 6 or len(args) % 2:
        raise CommandError(SYNTAX)
    node = ctx.node
    client = ctx.client
    database = ctx.node.databases[0]
    is_importing = node.cluster is not None and database.get_slot(args[3]) in node.cluster.slotmap.importing
    if not client.is_primary and not (is_importing and node.catalog_keeper.can_write):
        raise CommandError("ERR CLUSTER SYNCSLOTS UNINDEXED should only be used by slot migration clients")
    node.search.skip_key(args[3], zip(args[4::2], args[5::2], strict=True))
    # Redis would log a critical error for each key, or exit under `propagation-error-behavior panic`.
    if node.catalog_keeper.can_write and node.replication.primary_side.all_support(FeatureLevel.HASHSLOT_ONLY):
        node.propagator.propagate_within_shard(database, args)
    return NO_REPLY if client.is_primary else OK


def _parse_named_fields(args: Args, names: tuple[bytes, ...]) -> dict[bytes, bytes]:
    """Parse the `name value ...` arguments `args` of CLUSTER SYNCSLOTS into a dict keyed by lower-case name.

    Raises: CommandError (syntax error) if a name is repeated or not in `names`, a value is missing, or the value of
        SOURCE or NAME does not have the length of an ID.
    """
    fields: dict[bytes, bytes] = {}
    for index in range(0, len(args), 2):
        name = args[index].lower()
        if name not in names or name in fields or index + 1 >= len(args):
            raise CommandError(SYNTAX)
        fields[name] = args[index + 1]
        if name in (b"source", b"name") and len(args[index + 1]) != _ID_LENGTH:
            raise CommandError(SYNTAX)
    return fields


def _syncslots_establish(ctx: Context, cluster: ClusterMachine, args: Args) -> Reply:
    """Handle CLUSTER SYNCSLOTS ESTABLISH: start importing the given slots from the calling node, and send it OK.

    The command is propagated. A replica that receives it skips the checks that its primary has already made, and sends
    no reply.
    """
    if ctx.client.is_primary:
        _follow_import(ctx, cluster, args)
    else:
        _accept_import(ctx, cluster, args)
    ctx.propagate(*args)
    ctx.dirty += 1
    return NO_REPLY


def _accept_import(ctx: Context, cluster: ClusterMachine, args: Args) -> None:
    """Check a source's ESTABLISH, start its import and send it OK. Raises: CommandError if the import is refused."""
    _check_migration_allowed(cluster)
    if not cluster.is_confirmed:
        raise CommandError("ERR Target node has just restarted and may be replaced: retry once its cluster state is ok")
    if ctx.node.flags.mask & SlowPathFlags.TOO_FEW_REPLICAS:
        raise CommandError("NOREPLICAS Target node has too few replicas to accept writes: retry once they are in sync")
    fields, source, first_range = _parse_establish_head(args)
    if source is not None and source not in cluster.members:
        raise CommandError("ERR Target node does not know the source node")
    if source == cluster.myself.id:
        raise CommandError("ERR Source node is target node itself")
    reader = OptionReader(args, first_range)
    ranges, owner = _parse_slot_ranges(cluster, reader)
    fields |= _parse_named_fields(args[reader.index :], _ESTABLISH_FIELDS)
    migrations = ctx.node.migrations
    slots = _expand_ranges(ranges)
    if migrations.find_migrating_slot(ImportJob, slots) is not None:
        raise CommandError("ERR Slot is already being imported on the target by a different migration")
    if b"name" not in fields or source is None:
        raise CommandError(SYNTAX)
    if source != owner:
        raise CommandError("ERR Target node does not agree about current slot ownership")
    migrations.cleaner.discard_slots(slots, DiscardCause.STRAY)
    postpone_while_discarding(ctx, args, slots)
    migrations.start_import(ctx.client, fields[b"name"].decode(), source, ranges)
    ctx.client.send(b"+OK\r\n")


def _follow_import(ctx: Context, cluster: ClusterMachine, args: Args) -> None:
    """Start the import of an ESTABLISH from this node's primary or AOF. Raises: CommandError if it is malformed.

    The source is not checked. A replica may not know it yet, or be that node: an emptied source replicates its target.
    """
    fields, source, first_range = _parse_establish_head(args)
    reader = OptionReader(args, first_range)
    ranges, _ = _parse_slot_ranges(cluster, reader, checks_owner=False)
    fields |= _parse_named_fields(args[reader.index :], _ESTABLISH_FIELDS)
    if b"name" not in fields:
        raise CommandError(SYNTAX)
    # A replica's slot map may be older than the command. When an AOF is loaded, the command is the older of the two.
    if ctx.node.flags.mask & SlowPathFlags.LOADING:
        owners = {cluster.slotmap.owner_of(slot) for slot in _expand_ranges(ranges)}
        if len(owners) > 1 or None in owners:
            return  # The import is over, and some of its slots have moved on.
    ctx.node.migrations.start_import(ctx.client, fields[b"name"].decode(), source, ranges)


def _parse_establish_head(args: Args) -> tuple[dict[bytes, bytes], NodeId | None, int]:
    """Return the fields before SLOTSRANGE in an ESTABLISH, the source among them, and the index of the first range.

    Raises: CommandError if a field is invalid, or SLOTSRANGE is missing.
    """
    lowered = [arg.lower() for arg in args]
    end = lowered.index(b"slotsrange") if b"slotsrange" in lowered else len(args)
    fields = _parse_named_fields(args[3:end], _ESTABLISH_FIELDS)
    if end == len(args):
        raise CommandError(SYNTAX)
    source = NodeId(fields[b"source"].decode("utf-8", "surrogateescape")) if b"source" in fields else None
    return fields, source, end + 1


def _syncslots_finish(ctx: Context, args: Args) -> Reply:
    """Handle CLUSTER SYNCSLOTS FINISH: record on a replica that its primary's slot import has succeeded or failed.

    Replies OK. From any client other than this node's primary, the command is validated but changes nothing.
    """
    fields = _parse_named_fields(args[3:], (b"state", b"name", b"message"))
    state = fields.get(b"state", b"").lower()
    if b"name" not in fields or b"state" not in fields:
        raise CommandError(SYNTAX)
    migrations = ctx.node.migrations
    name = fields[b"name"].decode("utf-8", "surrogateescape")
    job = next(
        (candidate for candidate in migrations.jobs if candidate.name == name and isinstance(candidate, ImportJob)), None
    )
    if not isinstance(job, ImportJob):
        if ctx.client.is_primary:
            return OK  # This node has forgotten the job in a restart, or after it had seen the outcome on the cluster bus.
        raise CommandError("ERR No such slot migration job")
    if state not in (b"success", b"failed"):
        raise CommandError(SYNTAX)
    if ctx.client.is_primary:
        stage = Stage.SUCCESS if state == b"success" else Stage.FAILED
        migrations.on_primary_finished_import(job, stage, fields.get(b"message", b"").decode("utf-8", "replace"))
    return OK
