"""CLUSTER SETSLOT, which moves a slot key by key, and CLUSTER HANDOVERS. `cluster/ownership/setslot.py` has the rules.

The subcommands join the command group of `commands.py`.
"""

from collections.abc import Callable
from functools import partial

from hashslot.cluster.events import ClusterError
from hashslot.cluster.ownership import setslot as rules
from hashslot.cluster.ownership.setslot import Procedure, SetSlotRequest, SlotAction
from hashslot.cluster.slots import SlotError, parse_slot
from hashslot.gossip.ids import NodeId
from hashslot.node.base.version import NOT_IN_REDIS, only_in_valkey
from hashslot.node.commands.arguments import parse_integer
from hashslot.node.commands.cluster import commands as cluster_commands
from hashslot.node.commands.cluster.commands import (
    ADMIN_FLAGS,
    NONDETERMINISTIC,
    QUERY_FLAGS,
    parse_node_id,
    require_cluster,
    resolve_with,
    run_cluster_operation,
    subcommand,
    subcommand_arity_error,
)
from hashslot.node.commands.cluster.discarded import postpone_while_discarding
from hashslot.node.commands.cluster.slot_migration import check_no_atomic_migration
from hashslot.node.migration.handover_waits import SETSLOT_TIMEOUT_MS
from hashslot.node.protocol.changes import NewOptions
from hashslot.node.protocol.deferred import Deferred
from hashslot.node.protocol.errors import NO_REPLICAS, CommandError
from hashslot.node.protocol.registry import Args
from hashslot.node.protocol.resp import OK, Reply
from hashslot.node.state.context import Context
from hashslot.node.state.node_io import PeerFailure, PeerReply

group = cluster_commands.group
"""The CLUSTER command group, extended with the subcommands of this module."""

_BAD_SETSLOT = "ERR Invalid CLUSTER SETSLOT action or number of arguments. Try CLUSTER HELP"


@subcommand(
    "CLUSTER SETSLOT slot <IMPORTING node-id | MIGRATING node-id | NODE node-id | STABLE> [TIMEOUT timeout]",
    arity=-4,
    flags=ADMIN_FLAGS,
    since="3.0.0",
    summary="Marks a slot as importing, migrating or stable, or sets its owner.",
    history=(("8.0.0", "Takes `TIMEOUT`."),),
    changes=(NewOptions(only_in_valkey("8.0.0"), "TIMEOUT", _BAD_SETSLOT),),
)
def setslot(ctx: Context, args: Args) -> Reply:
    """Handle CLUSTER SETSLOT: mark a slot as importing, migrating or stable, or set its owner.

    The checks run in Redis's order: the node's role, then the slot, then the other arguments.
    """
    cluster = require_cluster(ctx)
    try:
        rules.check_role(cluster, from_primary=ctx.client.is_primary)
        slot = parse_slot(args[2])
    except ClusterError as error:
        raise CommandError(str(error)) from None
    except SlotError as error:
        raise CommandError(f"ERR {error}") from None
    check_no_atomic_migration(ctx, slot, names_owner=args[3].lower() == b"node")
    request, options_index = _parse_request(ctx, slot, args)
    procedure = _choose_procedure(ctx, request)
    timeout_ms = _parse_setslot_timeout(args, options_index)
    command, client_id = args[:options_index], ctx.client.id
    if procedure is Procedure.IGNORED:
        return OK
    if _brings_slot_here(ctx, request):
        postpone_while_discarding(ctx, args, [slot])
    run = partial(_run, ctx, request, command, client_id, timeout_ms)
    if (target := rules.find_target_to_open_first(cluster, request, procedure)) is not None:
        return _open_target_first(ctx, request, target, timeout_ms, run)
    if (target := rules.find_target_to_close_first(cluster, request)) is not None:
        return _close_target_first(ctx, request, target, timeout_ms, run)
    if rules.may_reopen_slot(cluster, request) and not ctx.node.migrations.cleaner.is_deletion_committed(slot):
        return _commit_deletion_first(ctx, request, timeout_ms, run)
    return run()


def _brings_slot_here(ctx: Context, request: SetSlotRequest) -> bool:
    """Return whether `request` makes this node import or own its slot."""
    names_myself = request.action is SlotAction.NODE and request.node == require_cluster(ctx).myself.id
    return names_myself or request.action is SlotAction.IMPORTING


def _run(ctx: Context, request: SetSlotRequest, command: Args, client_id: int, timeout_ms: int) -> Reply:
    """Carry out the parsed CLUSTER SETSLOT `request`, propagate `command` to replicas if needed, and return the reply.

    As in Valkey 8, replicas apply a change first, so that one that is promoted during a migration can continue it. A change
    that concerns only other shards waits neither for the replicas nor for nodes.conf.
    """
    node, procedure = ctx.node, _choose_procedure(ctx, request)
    if procedure is Procedure.IGNORED:
        return OK
    if procedure in (Procedure.HANDOVER, Procedure.REQUEST) and request.may_wait:
        _apply(ctx, request, is_batched=True)
        node.setslot_batch.defer_reply()
        return node.migrations.pauses.wait_for_handover(client_id, request, timeout_ms)
    is_wanted = procedure is Procedure.REPLICATED
    if procedure is Procedure.HINT:
        is_wanted = rules.is_hint_propagated(require_cluster(ctx)) and not node.replication.is_stream_frozen
    is_propagated = is_wanted and not request.from_primary and node.migrations.marks.may_propagate()
    must_wait = is_propagated or rules.may_reopen_slot(require_cluster(ctx), request)
    if must_wait and _brings_slot_here(ctx, request):
        node.migrations.cleaner.finish_slots([request.slot])  # After a promotion or a restart, a mark keeps old keys.
    if is_propagated:
        node.propagator.propagate_within_shard(node.databases[0], command)
    if procedure is Procedure.HINT or not request.may_wait:
        _apply(ctx, request, is_batched=False)
        return OK
    if must_wait:
        return _apply_after_replicas(ctx, request, timeout_ms)
    _apply(ctx, request, is_batched=True)
    return node.setslot_batch.defer_reply()


def _choose_procedure(ctx: Context, request: SetSlotRequest) -> Procedure:
    """Return the `Procedure` by which this node would carry out the CLUSTER SETSLOT `request` now.

    Raises: CommandError if the node would refuse the request.
    """
    try:
        has_keys = _has_keys_in_slot(ctx, request.slot)
        return rules.choose_procedure(require_cluster(ctx), request, has_keys, ctx.node.io.monotonic_ms())
    except ClusterError as error:
        raise CommandError(str(error)) from None


def _apply(ctx: Context, request: SetSlotRequest, *, is_batched: bool) -> None:
    """Apply `request` to the cluster state. If `is_batched`, the caller must have `SetslotBatch` save the change.

    Raises: CommandError if the request is refused.
    """
    has_keys = _has_keys_in_slot(ctx, request.slot)
    set_slot = partial(require_cluster(ctx).operations.set_slot, request, has_keys, batched=is_batched)
    run_cluster_operation(ctx, set_slot, is_batched=is_batched)
    ctx.node.migrations.pauses.pause_pending_slots()
    if request.slot in ctx.node.databases[0].hidden:
        ctx.node.migrations.check_ownership()  # Old keys must go before the next request of the pipeline adds new ones.


def _parse_request(ctx: Context, slot: int, args: Args) -> tuple[SetSlotRequest, int]:
    """Parse the action and node ID of a CLUSTER SETSLOT for `slot`. Return the request and the index of the next argument.

    Raises: CommandError if the action is unknown, its node ID is missing, or anything but TIMEOUT follows.
    """
    try:
        action = SlotAction(args[3].lower().decode("ascii", "replace"))
    except ValueError:
        raise CommandError(_BAD_SETSLOT) from None
    index = 4 if action is SlotAction.STABLE else 5
    if not index <= len(args) <= index + 2 or (len(args) > index and args[index].lower() != b"timeout"):
        raise CommandError(_BAD_SETSLOT)
    node = "" if action is SlotAction.STABLE else parse_node_id(args[4])
    from_primary = ctx.client.is_primary
    return SetSlotRequest(slot, action, node, from_primary, ctx.may_block or from_primary), index


def _parse_setslot_timeout(args: Args, index: int) -> int:
    """Return how many milliseconds CLUSTER SETSLOT may wait: its TIMEOUT option at `args[index]`, or the default.

    0 means no timeout.

    Raises: CommandError if the value is missing, negative or not an integer.
    """
    if len(args) == index:
        return SETSLOT_TIMEOUT_MS
    if len(args) == index + 1:
        raise CommandError("ERR Missing timeout value")
    timeout_ms = parse_integer(args[index + 1], "ERR timeout is not an integer or out of range")
    if timeout_ms < 0:
        raise CommandError("ERR timeout is negative")
    return timeout_ms


def _has_keys_in_slot(ctx: Context, slot: int) -> bool:
    """Return whether this node holds any key in `slot`."""
    return bool(ctx.node.databases[0].slots[slot])


def _apply_after_replicas(ctx: Context, request: SetSlotRequest, timeout_ms: int) -> Deferred:
    """Apply the SETSLOT `request` on this primary once its replicas have acknowledged all writes so far.

    Returns the deferred reply, which is a NOREPLICAS error if they take longer than `timeout_ms` (0 means no timeout).
    """
    node, reply = ctx.node, Deferred(blocks_client=True)

    def finish() -> Reply:
        """Apply the SETSLOT on this primary, now that the wait for the replicas has ended, and return the reply.

        If the wait or the change has failed, the slot's state is sent to the replicas again, because they may have applied
        the change already.
        """
        node.migrations.marks.unapplied.remove(request)
        try:
            if not replicated.value:
                raise CommandError(NO_REPLICAS)
            _apply(ctx, request, is_batched=True)
        except CommandError:
            node.io.call_later(0, restore_marks)
            raise
        return node.setslot_batch.defer_reply()

    def restore_marks() -> None:
        """Send the replicas the slot's migration state on this primary, to undo a SETSLOT that has failed here."""
        if require_cluster(ctx).myself.is_primary:
            node.migrations.marks.propagate([request.slot])
            node.replication.flush()

    # The replicas have applied the change, so it must be applied here even if the client disconnects meanwhile. The
    # gate drops a disconnected client's Deferred, so it gets a separate one.
    node.migrations.marks.unapplied.append(request)
    replicated = _wait_for_replicas(ctx, timeout_ms)
    replicated.when_ready(lambda: resolve_with(reply, finish))
    return reply


def _wait_for_replicas(ctx: Context, timeout_ms: int) -> Deferred:
    """Return a `Deferred` that says whether the replicas have acknowledged all writes so far within `timeout_ms`.

    It waits for all online replicas or, in a synchronous shard, for the in-sync replicas.
    """
    node, replication = ctx.node, ctx.node.replication

    def count_servers() -> int:
        """Count the online replicas that have a port. A tool that reads the stream has none, and acknowledges nothing."""
        return sum(1 for replica in replication.primary_side.online_replicas if replica.capabilities.port)

    offset, count = replication.offset, count_servers()
    replication.request_acks()
    if replication.held_replies.is_synchronous:
        committed = Deferred()
        replication.held_replies.call_when_released(offset, lambda kept: node.io.call_soon(lambda: committed.resolve(kept)))
        if timeout_ms:
            node.io.call_later(timeout_ms, lambda: committed.resolve(False))
        return committed

    def have_replicas_acknowledged() -> Reply:
        """Return whether as many replicas as were online, or all that still are, have acknowledged `offset`."""
        return node.reply_gate.count_replicas_at(offset) >= min(count, count_servers())

    deadline_ms = node.io.monotonic_ms() + timeout_ms if timeout_ms else None
    replicated = node.reply_gate.wait(offset, have_replicas_acknowledged, replicas=count, deadline_ms=deadline_ms)

    def end_wait() -> None:
        """End a wait that has no timeout, so that it does not wait forever for replicas that have disconnected."""
        node.reply_gate.time_out(replicated)

    if deadline_ms is None:
        replication.waits.start(replicated, have_replicas_acknowledged, end_wait)
    return replicated


def _commit_deletion_first(ctx: Context, request: SetSlotRequest, timeout_ms: int, run: Callable[[], Reply]) -> Deferred:
    """Delete this node's stale keys in the slot of `request`, and call `run` once the in-sync replicas have done so too.

    Returns the deferred result of `run`, which is a NOREPLICAS error instead if the replicas do not confirm in
    `timeout_ms`.
    """
    if not request.may_wait:
        raise CommandError(
            f"ERR Can't import hashslot {request.slot} while old keys are being deleted: "
            "send this command outside a transaction"
        )
    node, reply = ctx.node, Deferred(blocks_client=True)

    def finish() -> None:
        """Run the postponed SETSLOT if the replicas have confirmed the deletion, and otherwise reply with NOREPLICAS."""
        if committed.value:
            resolve_with(reply, run)
            node.replication.flush()
        else:
            reply.resolve(CommandError(NO_REPLICAS))

    node.migrations.cleaner.finish_slots([request.slot])
    committed = _wait_for_replicas(ctx, timeout_ms)
    committed.when_ready(lambda: node.io.call_later(0, finish))  # No timer runs during a slow script.
    return reply


def _close_target_first(
    ctx: Context, request: SetSlotRequest, target: NodeId, timeout_ms: int, run: Callable[[], Reply]
) -> Deferred:
    """Send `target` SETSLOT STABLE for the slot of `request`, and if that succeeds, reply with the result of `run`."""
    refusal = f"ERR Can't end the migration of hashslot {request.slot} before its target {target} has closed the slot"
    if not request.may_wait:
        raise CommandError(f"{refusal}: send this command outside a transaction")
    closing = SetSlotRequest(request.slot, SlotAction.STABLE)
    return _ask_target_first(ctx, target, closing, timeout_ms, run, refusal, "it is reachable, or marked as failed")


def _open_target_first(
    ctx: Context, request: SetSlotRequest, target: NodeId, timeout_ms: int, run: Callable[[], Reply]
) -> Deferred:
    """Send `target` SETSLOT IMPORTING for the slot of `request`, and if that succeeds, reply with the result of `run`."""
    refusal = f"ERR Can't assign hashslot {request.slot} to {target} before that node has opened the slot"
    if not request.may_wait:
        raise CommandError(f"{refusal}: send this command outside a transaction")
    opening = SetSlotRequest(request.slot, SlotAction.IMPORTING, require_cluster(ctx).myself.id)
    return _ask_target_first(ctx, target, opening, timeout_ms, run, refusal, "it is reachable")


def _ask_target_first(
    ctx: Context,
    target: NodeId,
    request: SetSlotRequest,
    timeout_ms: int,
    run: Callable[[], Reply],
    refusal: str,
    retry_condition: str,
) -> Deferred:
    """Send the SETSLOT `request` to the node `target`, and call `run` if it succeeds there. Return the deferred reply.

    The reply is the result of `run`, or else an error that starts with `refusal`. If `target` does not answer, the error
    advises a retry once `retry_condition` holds.
    """
    reply, cluster = Deferred(blocks_client=True), require_cluster(ctx)

    def on_answer(answer: PeerReply) -> None:
        """Run the postponed SETSLOT here if the target node has accepted its own, and otherwise reply with an error.

        An error from the target is ignored if the target has become the slot's owner meanwhile.
        """
        has_arrived = cluster.slotmap.owner_of(request.slot) == target
        if isinstance(answer, CommandError) and not has_arrived:
            reply.resolve(CommandError(f"{refusal}. It replied: {answer.text}"))
        elif isinstance(answer, PeerFailure):
            reply.resolve(CommandError(f"{refusal}: retry once {retry_condition}"))
        else:
            resolve_with(reply, run)
            ctx.node.replication.flush()

    def on_answer_received(answer: PeerReply) -> None:
        """Schedule the handling of the target node's `answer` for when no slow script is running.

        Such a script could still write to the slot.
        """
        ctx.node.io.call_later(0, partial(on_answer, answer))

    ctx.node.io.send_to_peer(target, request.encode(), on_answer_received, timeout_ms / 1000)
    return reply


@subcommand(
    "CLUSTER HANDOVERS [slot]",
    arity=-2,
    flags=QUERY_FLAGS,
    since="0.4.0",
    redis_since=NOT_IN_REDIS,
    is_always_accepted=True,
    summary="Lists the handover numbers of the slots that have moved, or of one slot.",
    complexity="O(N) for N ranges of slots.",
    hints=NONDETERMINISTIC,
)
def handovers(ctx: Context, args: Args) -> Reply:
    """Handle CLUSTER HANDOVERS: reply with all known committed slot handovers, then this shard's pending ones."""
    state = require_cluster(ctx).handovers
    if len(args) > 3:
        raise subcommand_arity_error(args)
    records, pending = state.table.records, sorted(state.pending)
    if len(args) == 3:
        try:
            slot = parse_slot(args[2])
        except SlotError as error:
            raise CommandError(f"ERR {error}") from None
        records = list(state.table.split(slot, slot))
        pending = [each._replace(first=slot, last=slot) for each in pending if each.first <= slot <= each.last]
    return [
        {b"slots": [each.first, each.last], b"number": each.number, b"shard": each.shard.encode(), b"state": stage}
        for stage, listed in ((b"committed", records), (b"pending", pending))
        for each in listed
    ]
