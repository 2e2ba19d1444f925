"""The rules of CLUSTER SETSLOT: which requests a node accepts, and how SETSLOT NODE changes the owner of a slot."""

from enum import Enum

from msgspec import Struct

from hashslot.cluster import epochs
from hashslot.cluster.core import ClusterCore
from hashslot.cluster.events import ClusterError, Level, SlotsClosed
from hashslot.cluster.ownership import handovers, pacing, transfers
from hashslot.cluster.slotmap import PostponedMark, has_slot
from hashslot.cluster.synchronous import slot_targets
from hashslot.cluster.voters import voter_list
from hashslot.gossip.ids import NodeId
from hashslot.gossip.members import Member
from hashslot.gossip.sync_status import SyncStage

UNCONFIRMED_ERROR = (
    "ERR This node has just restarted and may lack data that a replica has: retry once its cluster state is ok, "
    "or CLUSTER FORGET the other nodes of its shard"
)
_IN_PROGRESS = "ERR A failover or slot handover may be in progress on this node: check CLUSTER NODES and try again"


class SlotAction(Enum):
    """The subcommands of CLUSTER SETSLOT. The values are their lowercase names."""

    MIGRATING = "migrating"
    IMPORTING = "importing"
    STABLE = "stable"
    NODE = "node"


class SetSlotRequest(Struct, frozen=True):
    """The arguments of one CLUSTER SETSLOT. `node` is the node ID that it names, or "" for STABLE."""

    slot: int
    action: SlotAction
    node: str = ""
    from_primary: bool = False
    """The command is replicated. A replica records the same state, so that it can continue after a failover."""
    may_wait: bool = True
    """The reply can wait for another node. That is not so in a transaction."""

    def encode(self) -> list[bytes]:
        """Return this request as the arguments of a CLUSTER SETSLOT command, including the command's name."""
        node = [self.node.encode()] if self.node else []
        return [b"CLUSTER", b"SETSLOT", b"%d" % self.slot, self.action.name.encode(), *node]


class Procedure(Enum):
    """How a node carries out a SETSLOT."""

    REPLICATED = "The replicas apply it first, as in Valkey: a change of marks, or a move without handover numbers."
    HINT = "It concerns other shards, so it only changes this node's redirects until the slot's owner claims it."
    HANDOVER = "This node owns the slot, and hands it over."
    REQUEST = "This node is importing the slot, and asks its owner to hand it over."
    OVERRIDE = "This node takes the slot under a new config epoch, without asking. Its replicas follow that claim."
    IGNORED = "This replica or bystander learns that on the cluster bus, or has already learned more."
    POSTPONED = "This replica sets the mark once it knows the node that the mark names."


def require_confirmed(core: ClusterCore) -> None:
    """Raise ClusterError if this primary may still lack keys that one of its replicas has, as after a restart.

    Until that is ruled out, it must not change its slots or its replication offset.
    """
    if not core.is_confirmed:
        raise ClusterError(UNCONFIRMED_ERROR)


def check_role(core: ClusterCore, *, from_primary: bool) -> None:
    """Raise ClusterError on a replica, unless the SETSLOT is `from_primary`. Call this before parsing the arguments."""
    if core.myself.is_replica and not from_primary:
        raise ClusterError("ERR Please use SETSLOT only with masters.")


def choose_procedure(core: ClusterCore, request: SetSlotRequest, has_keys_in_slot: bool, now_ms: int) -> Procedure:
    """Validate the CLUSTER SETSLOT `request`, and return the `Procedure` by which this node would carry it out.

    Raises: ClusterError, with Redis's reply if it has one, if the request is refused.
    """
    check_role(core, from_primary=request.from_primary)
    if request.from_primary and request.action is not SlotAction.STABLE and not _knows_shard_of(core, request.node):
        # The primary has accepted the command, and the stream is ahead of the bus.
        return Procedure.IGNORED if request.action is SlotAction.NODE else Procedure.POSTPONED
    if request.action is SlotAction.NODE:
        return _choose_for_new_owner(core, request, has_keys_in_slot, now_ms)
    if not request.from_primary:
        require_confirmed(core)
    if request.action is SlotAction.STABLE:
        return Procedure.REPLICATED
    return _choose_for_mark(core, request)


def _knows_shard_of(core: ClusterCore, node: str) -> bool:
    """Return whether this node knows the member with the ID `node` as a primary, or knows its primary."""
    member = core.members.get(NodeId(node))
    if member is None:
        return False
    primary = core.shard_primary(member)
    return not primary.is_replica and not primary.in_handshake


def _choose_for_mark(core: ClusterCore, request: SetSlotRequest) -> Procedure:
    """Return whether a SETSLOT MIGRATING or IMPORTING `request` is to be applied and replicated, or ignored.

    A replica ignores certain outdated requests from its primary.

    Raises: ClusterError if the request is refused.
    """
    own_primary = core.shard_primary(core.myself)
    is_owner = core.slot_owner(request.slot) is own_primary
    is_migrating = request.action is SlotAction.MIGRATING
    if is_owner != is_migrating:
        if not request.from_primary:
            raise _build_ownership_error(request.slot, is_owner=is_owner)
        if own_primary.lacks_numbers:  # Others follow each move with SETSLOT STABLE.
            return Procedure.IGNORED
    peer = _find_primary(core, request, "ERR I don't know about node {}")
    if peer is not own_primary:
        if not request.from_primary:
            _require_safe_mark(core, request, peer)
        return Procedure.REPLICATED
    if request.from_primary:  # The node that it names has joined this shard since.
        return Procedure.IGNORED
    raise _build_ownership_error(request.slot, is_owner=is_owner)  # Redis accepts this, and then redirects to itself.


def _require_safe_mark(core: ClusterCore, request: SetSlotRequest, peer: Member) -> None:
    """Raise ClusterError if the mark in `request` begins a move that would end the synchronous replication of its slot."""
    slotmap = core.slotmap
    if request.action is SlotAction.MIGRATING:
        if slotmap.migrating.get(request.slot) != peer.id:
            slot_targets.require_equal_promise(core, core.myself, peer)
    elif slotmap.importing.get(request.slot) != peer.id:
        slot_targets.require_equal_promise(core, peer, core.myself)


def _build_ownership_error(slot: int, *, is_owner: bool) -> ClusterError:
    """Return Redis's SETSLOT error that this node already owns `slot` (if `is_owner`), or that it does not."""
    if is_owner:
        return ClusterError(f"ERR I'm already the owner of hash slot {slot}")
    return ClusterError(f"ERR I'm not the owner of hash slot {slot}")


def _choose_for_new_owner(core: ClusterCore, request: SetSlotRequest, has_keys_in_slot: bool, now_ms: int) -> Procedure:
    """Validate a SETSLOT NODE `request`, and return the `Procedure` by which this node would carry it out.

    Raises: ClusterError if the request is refused.
    """
    owner = core.slot_owner(request.slot)
    own_primary = core.shard_primary(core.myself)
    member = _find_primary(core, request, "ERR Unknown node {}")
    if own_primary is not owner and own_primary is not member:
        return Procedure.IGNORED if member is owner and not is_hint_propagated(core) else Procedure.HINT
    if request.from_primary:
        is_outdated = member is not own_primary and handovers.is_numbered_move(core, member)
        return Procedure.IGNORED if is_outdated else Procedure.REPLICATED
    require_confirmed(core)
    if member is core.myself:
        return _choose_for_target(core, request, now_ms)
    return _choose_for_source(core, request.slot, member, has_keys_in_slot)


def _choose_for_target(core: ClusterCore, request: SetSlotRequest, now_ms: int) -> Procedure:
    """Return the `Procedure` for a SETSLOT NODE `request` that assigns a slot to this node.

    With handover numbers, this node asks the owner for the slot if it can, and otherwise takes it under a new epoch.

    Raises: ClusterError if the slot's handover is pending, or this node needs a new config epoch and may not take one.
    """
    slot = request.slot
    myself = core.myself
    owner = core.slot_owner(request.slot)
    if owner is None or owner is myself:
        is_numbered = not any(replica.lacks_numbers for replica in myself.replicas)
    else:
        is_numbered = handovers.is_numbered_move(core, owner)
        # The FAIL flag outlasts a node's return, and the claims of a running owner could undo an override.
        is_gone = owner.is_failed and now_ms - owner.acked_ping_ms > core.settings.node_timeout_ms
        can_ask_owner = slot in core.slotmap.importing and not is_gone and request.may_wait
        if is_numbered and can_ask_owner:
            return Procedure.REQUEST
    if has_slot(core.handovers.pending_bits, slot):
        raise ClusterError(_IN_PROGRESS)
    if owner is not myself and not epochs.may_bump(core, now_ms):
        raise ClusterError(_IN_PROGRESS)
    return Procedure.OVERRIDE if is_numbered else Procedure.REPLICATED


def _choose_for_source(core: ClusterCore, slot: int, target: Member, has_keys_in_slot: bool) -> Procedure:
    """Validate a SETSLOT NODE that gives this node's `slot` to `target`, and return how to carry it out.

    The result is HANDOVER if the move uses handover numbers, and otherwise REPLICATED.

    Raises: ClusterError if the slot cannot move now, for example because it still has keys.
    """
    if has_keys_in_slot:
        raise ClusterError(
            f"ERR Can't assign hashslot {slot} to a different node while I still hold keys for this hash slot."
        )
    shard = core.get_shard_name(target)
    is_pending_elsewhere = any(has_slot(record.bits, slot) and record.shard != shard for record in core.handovers.pending)
    if core.is_failing_over or is_pending_elsewhere:
        raise ClusterError(_IN_PROGRESS)
    if slot not in core.slotmap.migrating:  # A move that has begun must be able to end.
        slot_targets.require_equal_promise(core, core.myself, target)
    if not handovers.is_numbered_move(core, target):
        return Procedure.REPLICATED
    if target.shard_id is None:
        raise ClusterError(f"ERR Node {target.id} has not answered this node yet: check CLUSTER NODES and try again")
    if (other := core.slotmap.migrating.get(slot, target.id)) != target.id:
        raise ClusterError(
            f"ERR Can't assign hashslot {slot} to {target.id} while it is migrating to {other}, which may hold its keys. "
            "Complete that move, or end it with SETSLOT STABLE on both nodes."
        )
    return Procedure.HANDOVER


def _find_primary(core: ClusterCore, request: SetSlotRequest, error: str) -> Member:
    """Return the primary whose ID is given in the SETSLOT `request`.

    If the request came through replication and that node has since become a replica, return its primary instead.

    Raises: ClusterError if it is a replica or is in handshake, or with the message `error` if it is unknown.
    """
    member = core.members.get(NodeId(request.node))
    if member is None:
        raise ClusterError(error.format(request.node))
    member = core.shard_primary(member) if request.from_primary else member
    if member.is_replica or member.in_handshake:
        raise ClusterError("ERR Target node is not a master")
    return member


def is_hint_propagated(core: ClusterCore) -> bool:
    """Return whether to replicate a SETSLOT NODE that only changes this primary's redirects (`Procedure.HINT`).

    This is needed only if some node lacks handover numbers. Otherwise the replicas soon get the handover record by gossip.
    """
    return any(member.lacks_numbers for member in core.members.values())


def find_target_to_close_first(core: ClusterCore, request: SetSlotRequest) -> NodeId | None:
    """Return the node that must stop importing the slot before this node carries out `request`, or None.

    This applies if a synchronous source ends a migration or changes its target, and the old target has not failed. A client
    that has been sent ASK could otherwise write to the old target too.
    """
    target = core.members.get(core.slotmap.migrating.get(request.slot, NodeId("")))
    if request.from_primary or not core.settings.sync_eligible:
        return None
    if target is None or target.is_failed or request.node == target.id:
        return None
    if request.action is SlotAction.NODE and request.node != core.myself.id:
        return None  # `_choose_for_source` refuses it.
    return target.id if handovers.is_numbered_move(core, target) else None


def find_target_to_open_first(core: ClusterCore, request: SetSlotRequest, procedure: Procedure) -> NodeId | None:
    """Return the node that must confirm SETSLOT IMPORTING before `request` hands a slot to it, or None.

    This applies only if this node is synchronous and the slot has moved before.

    That target's shard may still have keys from when it owned the slot. It deletes them on its whole in-sync set before it
    confirms SETSLOT IMPORTING. Otherwise a replica could be promoted with the slot and those keys.
    """
    if procedure is not Procedure.HANDOVER or not core.settings.sync_eligible:
        return None
    has_moved = core.handovers.table.get_number(request.slot) > 0
    return NodeId(request.node) if has_moved and not has_slot(core.handovers.pending_bits, request.slot) else None


def may_reopen_slot(core: ClusterCore, request: SetSlotRequest) -> bool:
    """Return whether `request` is a SETSLOT IMPORTING on a synchronous primary, for a slot that has moved before.

    This shard may still have old keys in that slot. Their deletion must be in the AOFs of the in-sync set before the
    importing mark is in any nodes.conf.
    """
    is_import = request.action is SlotAction.IMPORTING and not request.from_primary
    return is_import and core.sync.stage is SyncStage.ACTIVE and core.handovers.table.get_number(request.slot) > 0


def apply_setslot(core: ClusterCore, request: SetSlotRequest, has_keys_in_slot: bool, now_ms: int) -> None:
    """Carry out the CLUSTER SETSLOT `request`. If it needs a handover between shards, this only starts it.

    Unlike in Redis, migrating and importing marks are fsynced. After a power loss, a source without its mark would
    serve the keys that have moved as missing, and a target without its mark would not serve them at all.
    `pacing.may_save_mark_later` has the exceptions.

    Raises: ClusterError if the request is refused.
    """
    procedure = choose_procedure(core, request, has_keys_in_slot, now_ms)
    if procedure is Procedure.IGNORED:
        return
    if procedure is Procedure.POSTPONED:
        _postpone_mark(core, request)
        return
    if request.action is SlotAction.STABLE:
        _close_slot(core, request, has_keys_in_slot, now_ms)
        return
    slot = request.slot
    member = _find_primary(core, request, "")
    if request.action is not SlotAction.NODE:
        _open_slot(core, slot, member, now_ms, is_migrating=request.action is SlotAction.MIGRATING)
    elif procedure is Procedure.REQUEST:
        core.handovers.wanted |= 1 << slot
        handovers.send_requests(core)
    elif procedure is Procedure.HANDOVER:
        _hand_over_slot(core, slot, member, now_ms)
    elif member is core.myself:
        _take_slot(core, slot, has_keys_in_slot, now_ms)
    elif member is not core.slot_owner(slot):
        _assign_to_other(core, slot, member, now_ms)


def _close_slot(core: ClusterCore, request: SetSlotRequest, has_keys_in_slot: bool, now_ms: int) -> None:
    """Carry out the SETSLOT STABLE `request`."""
    slot = request.slot
    if has_keys_in_slot and slot in core.slotmap.importing and not request.from_primary:
        # This cannot be refused, because `redis-cli --cluster fix` begins with it.
        advice = "If they stay here, run `hashslot cluster fix --search-multiple-owners`."
        core.outbox.log(Level.WARNING, f"Slot {slot} is closed, but has imported keys that no client can reach. {advice}")
    core.slotmap.close_slot(slot)
    if request.from_primary and not core.sync.is_in_use:  # The primary repeats its marks when a replica returns.
        pacing.save_later(core, now_ms)
    else:
        core.outbox.mark_changed(durable=False)


def _open_slot(core: ClusterCore, slot: int, peer: Member, now_ms: int, *, is_migrating: bool) -> None:
    """Mark `slot` as migrating to `peer`, or as importing from it."""
    slotmap = core.slotmap
    slotmap.close_slot(slot)
    marks = slotmap.migrating if is_migrating else slotmap.importing
    marks[slot] = peer.id
    if pacing.may_save_mark_later(core, is_migrating=is_migrating):
        pacing.save_later(core, now_ms)
    else:
        core.outbox.mark_changed()


def _postpone_mark(core: ClusterCore, request: SetSlotRequest) -> None:
    """Put off a SETSLOT MIGRATING or IMPORTING `request` until this node knows the node that it names.

    The slot's current migrating or importing state is cleared at once.
    """
    core.slotmap.close_slot(request.slot)
    is_migrating = request.action is SlotAction.MIGRATING
    core.slotmap.postponed_marks[request.slot] = PostponedMark(NodeId(request.node), is_migrating)
    core.outbox.mark_changed()  # The mark is not saved, but nodes.conf must no longer call the slot's keys disposable.


def set_postponed_marks(core: ClusterCore, now_ms: int) -> None:
    """Apply the replicated SETSLOT MIGRATING and IMPORTING commands that were waiting for their peer node to be known.

    Those that no longer apply are dropped. Called on every tick.
    """
    slotmap = core.slotmap
    for slot, mark in list(slotmap.postponed_marks.items()):
        if not _knows_shard_of(core, mark.peer):
            continue
        del slotmap.postponed_marks[slot]
        action = SlotAction.MIGRATING if mark.is_migrating else SlotAction.IMPORTING
        is_owner = core.slot_owner(slot) is core.myself
        if core.myself.is_replica or is_owner == mark.is_migrating:  # A replica's slot map may be outdated.
            apply_setslot(core, SetSlotRequest(slot, action, mark.peer, from_primary=True), False, now_ms)


def _hand_over_slot(core: ClusterCore, slot: int, target: Member, now_ms: int) -> None:
    """Begin to hand this node's `slot` to the shard of `target`, unless that is already pending."""
    bits = 1 << slot
    number = core.handovers.table.choose_number(bits, is_grant=False)
    if handovers.may_hand_over(core, bits, number):
        handovers.begin_handover(core, bits, number, core.get_shard_name(target), now_ms)


def get_awaited_bits(core: ClusterCore) -> int:
    """Return the bitmask of the slots whose handover this primary has begun or asked for, and that has yet to end."""
    return core.handovers.pending_bits | core.handovers.wanted if core.myself.is_primary else 0


def end_wait(core: ClusterCore, request: SetSlotRequest, *, is_last: bool = True) -> str:
    """End the wait for the handover of the SETSLOT NODE `request`. Return "" if the slot has moved, or else the error.

    `is_last` means that no other request waits for the slot, so this node stops asking the owner for it.
    """
    slot = request.slot
    owner = core.slot_owner(request.slot)
    member = core.members.get(NodeId(request.node))
    if is_last:
        core.handovers.wanted &= ~(1 << slot)
    if owner is not None and member is not None and core.get_shard_name(owner) == core.get_shard_name(member):
        return ""
    if member is not core.myself:
        return f"NOREPLICAS The handover of hashslot {slot} is waiting for this node's replicas: check CLUSTER HANDOVERS"
    return (
        f"ERR The owner of hashslot {slot} has not handed it over. It still holds keys for it, is unreachable, or is "
        "waiting for its replicas. Migrate the remaining keys and try again, or run `hashslot cluster fix`."
    )


def _take_slot(core: ClusterCore, slot: int, has_keys_in_slot: bool, now_ms: int) -> None:
    """Make this primary the owner of `slot` under the highest config epoch, or end the migration of its own empty slot."""
    if core.slot_owner(slot) is not core.myself:
        transfers.transfer_slots(core, 1 << slot, core.myself)
        handovers.record_override(core, 1 << slot, core.myself)
        voter_list.abandon_silent_shards(core, now_ms)
        if epochs.bump_config_epoch_if_needed(core):
            core.outbox.log(Level.NOTICE, f"configEpoch updated after importing slot {slot}")
        core.slotmap.news.is_unannounced = True
    elif slot in core.slotmap.migrating and not has_keys_in_slot:
        core.slotmap.close_slot(slot)
        core.outbox.put(SlotsClosed((slot,)))
        core.outbox.mark_changed(durable=False)


def _assign_to_other(core: ClusterCore, slot: int, member: Member, now_ms: int) -> None:
    """Record the other node `member` as the owner of `slot`, until a claim shows otherwise."""
    if pacing.is_foreign_move(core, 1 << slot, member):
        pacing.record_foreign_move(core, 1 << slot, member, now_ms)
    elif core.myself.is_primary:
        transfers.transfer_slots(core, 1 << slot, member)
    else:
        core.assign_slots(1 << slot, member)
    core.slotmap.mark_hinted(1 << slot)
