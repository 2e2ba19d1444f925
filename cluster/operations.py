"""The CLUSTER subcommands by which administrators change the cluster, as far as the machine decides them.

Each returns the effects and raises ClusterError with Redis's reply when it cannot be done; then nothing has changed.
`cluster/slots.py` checks beforehand which arguments are slots, and whether they are busy.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable
from enum import Enum
from ipaddress import ip_address

from msgspec import Struct

from hashslot.cluster import epochs, lease, manual_failover, roles
from hashslot.cluster.core import ClusterCore
from hashslot.cluster.events import ClusterError, DataDropped, Effect, Level
from hashslot.cluster.manual_failover import FailoverMode
from hashslot.cluster.migration_events import OwnershipStatus
from hashslot.cluster.migration_job import MigrationJob
from hashslot.cluster.slotmap import ALL_SLOTS, SlotGrant, slots_to_bits
from hashslot.gossip import handshake
from hashslot.gossip.detector import quorum
from hashslot.gossip.ids import Address, NodeId, ShardId, random_id
from hashslot.gossip.members import FAIL, Member

_PORT_MAX = 65_535


class SlotAction(Enum):
    """The kinds of CLUSTER SETSLOT. The values are its words."""

    MIGRATING = "migrating"
    IMPORTING = "importing"
    STABLE = "stable"
    NODE = "node"


class SetSlotRequest(Struct, frozen=True):
    """One CLUSTER SETSLOT. node: the id that it names, "" for STABLE."""

    slot: int
    action: SlotAction
    node: str = ""


class ClusterOperations:
    """The orders. finish: ends a step of the machine and gives its effects.

    now_ms: unix ms. has_keys: whether the node holds any key.
    """

    def __init__(self, core: ClusterCore, finish: Callable[[int], list[Effect]]) -> None:
        self._core = core
        self._finish_step = finish
        self._must_broadcast_import = False

    def _require_member(self, node: str, error: str = "ERR Unknown node {}") -> Member:
        member = self._core.members.get(NodeId(node))
        if member is None:
            raise ClusterError(error.format(node))
        return member

    # Members ------------------------------------------------------------------------------------------------------

    def meet(self, ip: str, port: int, bus_port: int, now_ms: int) -> list[Effect]:
        """CLUSTER MEET: begin a handshake with the node there, unless one is going on."""
        try:
            normal = str(ip_address(ip))
        except ValueError:
            normal = ""
        if not normal or not 0 < port <= _PORT_MAX or not 0 < bus_port <= _PORT_MAX:
            raise ClusterError(f"ERR Invalid node address specified: {ip}:{port}")
        handshake.start_handshake(self._core.gossip, Address(normal, port, bus_port), now_ms, send_meet=True)
        return self._finish_step(now_ms)

    def forget(self, node: str, now_ms: int) -> list[Effect]:
        """CLUSTER FORGET: drop a member and keep it out for a while, here and through gossip everywhere."""
        core = self._core
        member = core.members.get(NodeId(node))
        if member is None:
            if core.gossip.members.is_banned(NodeId(node), now_ms):
                return []
            raise ClusterError(f"ERR Unknown node {node}")
        if member is core.myself:
            raise ClusterError("ERR I tried hard but I can't forget myself...")
        if core.myself.is_replica and core.myself.primary is member:
            raise ClusterError("ERR Can't forget my master!")
        core.gossip.forget_member(member, now_ms + core.settings.blacklist_ttl_s * 1000)
        return self._finish_step(now_ms)

    def replicate(self, node: str, has_keys: bool, now_ms: int) -> list[Effect]:
        """CLUSTER REPLICATE: become a replica of that primary."""
        core = self._core
        primary = self._require_member(node)
        if primary is core.myself:
            raise ClusterError("ERR Can't replicate myself")
        if primary.is_replica:
            raise ClusterError("ERR I can only replicate a master, not a replica.")
        if core.myself.is_primary and (core.myself.slot_count or has_keys):
            raise ClusterError("ERR To set a master the node must be empty and without assigned slots.")
        roles.replicate(core, primary)
        return self._finish_step(now_ms)

    def failover(self, manner: FailoverMode, now_ms: int) -> list[Effect]:
        """CLUSTER FAILOVER: begin to take this node's primary's place."""
        manual_failover.start_failover(self._core, manner, now_ms)
        return self._finish_step(now_ms)

    def inject_failures(self, nodes: Collection[str], now_ms: int) -> list[Effect]:
        """REHEARSE FAILED: these members have failed, as if a majority had just found out, and no others."""
        core = self._core
        failed = {self._require_member(node).id for node in nodes}
        for member in core.gossip.members.others():
            if member.id in failed:
                core.gossip.set_failed(member, now_ms)
            elif member.flags & FAIL:
                member.flags &= ~FAIL
                core.outbox.mark_changed()
        return self._finish_step(now_ms)

    def skip_rejoin_delay(self, now_ms: int) -> list[Effect]:
        """REHEARSE AGREED: all members know of each other what there is to know, so a node that comes back need not wait."""
        core = self._core
        core.rejoining = False
        core.last_minority_ms = None
        core.outbox.needs_state_update = True
        return self._finish_step(now_ms)

    def reset(self, hard: bool, has_keys: bool, now_ms: int) -> list[Effect]:
        """CLUSTER RESET: forget all other nodes and every slot; hard: this node's own id, shard and epochs too."""
        core = self._core
        myself = core.myself
        if myself.is_primary and has_keys:
            raise ClusterError("ERR CLUSTER RESET can't be called with master nodes containing keys")
        if myself.is_replica:
            roles.become_primary(core, new_shard=True)
            core.outbox.put(DataDropped())
        core.slotmap.close_all_slots()
        core.assign_slots(ALL_SLOTS, None)
        for member in list(core.gossip.members.others()):
            core.gossip.remove_member(member)
        for link in list(core.gossip.links.values()):
            core.gossip.drop_link(link)
        core.rejoining = False
        core.votes.clear()
        core.inherited_votes.clear()
        if hard:
            core.current_epoch = core.last_vote_epoch = myself.config_epoch = 0
            core.gossip.members.rename(myself, random_id(core.random))
            myself.shard_id = ShardId(random_id(core.random))
            core.outbox.log(Level.NOTICE, f"Node hard reset, now I'm {myself.id}")
        core.outbox.mark_changed()
        return self._finish_step(now_ms)

    # Slots --------------------------------------------------------------------------------------------------------

    def add_slots(self, slots: Iterable[int], now_ms: int) -> list[Effect]:
        """CLUSTER ADDSLOTS: this node becomes the owner of slots that have none. They are not importing any longer."""
        core = self._core
        core.assign_slots(slots_to_bits(slots), core.myself)
        return self._finish_step(now_ms)

    def del_slots(self, slots: Iterable[int], now_ms: int) -> list[Effect]:
        """CLUSTER DELSLOTS: this node forgets who owns these slots."""
        self._core.assign_slots(slots_to_bits(slots), None)
        return self._finish_step(now_ms)

    def flush_slots(self, has_keys: bool, now_ms: int) -> list[Effect]:
        """CLUSTER FLUSHSLOTS: this node gives up all its slots."""
        core = self._core
        if has_keys:
            raise ClusterError("ERR DB must be empty to perform CLUSTER FLUSHSLOTS.")
        core.assign_slots(core.slotmap.bits(core.myself.id), None)
        return self._finish_step(now_ms)

    def check_setslot_role(self, *, from_primary: bool = False) -> None:
        """Refuse CLUSTER SETSLOT on a replica, before its arguments are read. obeying: the order comes from its primary."""
        if self._core.myself.is_replica and not from_primary:
            raise ClusterError("ERR Please use SETSLOT only with masters.")

    def validate_setslot(
        self, order: SetSlotRequest, has_keys_in_slot: bool, *, from_primary: bool = False
    ) -> Member | None:
        """Whether this SETSLOT could be carried out now: ClusterError if not. Returns the node that it names."""
        self.check_setslot_role(from_primary=from_primary)
        core, slot = self._core, order.slot
        head = core.shard_primary(core.myself)
        owner = core.slot_owner(slot)
        if order.action is SlotAction.STABLE:
            return None
        if order.action is SlotAction.NODE:
            member = self._require_primary(self._require_member(order.node))
            comes = member is core.myself and slot in core.slotmap.importing
            # A successor would not know of the slot.
            replaced = comes and lease.may_have_been_replaced(core, core.gossip.ticked_ms)
            if (replaced or not core.can_bump_epoch) and not from_primary:
                raise ClusterError(
                    "ERR Another node may be taking this one's place, or its slots: try again when CLUSTER NODES tells"
                )
            if owner is head and member is not head and has_keys_in_slot and core.myself is head:
                raise ClusterError(
                    f"ERR Can't assign hashslot {slot} to a different node while I still hold keys for this hash slot."
                )
            return member
        if order.action is SlotAction.MIGRATING:
            if owner is not head:
                raise ClusterError(f"ERR I'm not the owner of hash slot {slot}")
            other = self._require_migration_peer(order.node)
            if other is head:  # Redis takes it, and then asks clients to ask itself.
                raise ClusterError(f"ERR I'm already the owner of hash slot {slot}")
            return other
        if owner is head:
            raise ClusterError(f"ERR I'm already the owner of hash slot {slot}")
        other = self._require_migration_peer(order.node)
        if other is head:
            raise ClusterError(f"ERR I'm not the owner of hash slot {slot}")
        return other

    def set_slot(
        self,
        order: SetSlotRequest,
        has_keys_in_slot: bool,
        now_ms: int,
        *,
        from_primary: bool = False,
        batched: bool = False,
    ) -> list[Effect]:
        """CLUSTER SETSLOT. A replica that obeys its primary notes the same, so that it can go on after a failover.

        in_row: more may follow at once. Then the effects come with those of the next step, at the latest of `conclude`.

        As in Redis, marks of open slots are saved without waiting for the disk: a reshard sets four a slot. An owner that is
        new to this node does wait for it (`Core.assign`). So does the mark of a slot that has just come and leaves again:
        a node that forgot it would insist on the slot, and so would its new owner.
        """
        member = self.validate_setslot(order, has_keys_in_slot, from_primary=from_primary)
        slotmap = self._core.slotmap
        if member is None:
            slotmap.close_slot(order.slot)
        elif order.action is SlotAction.NODE:
            self._set_slot_owner(order.slot, member, has_keys_in_slot, now_ms)
        else:
            opened = slotmap.migrating if order.action is SlotAction.MIGRATING else slotmap.importing
            opened[order.slot] = member.id
        slotmap.version += 1
        leaves_again = order.action is SlotAction.MIGRATING and slotmap.recent_import_bits() >> order.slot & 1
        self._core.outbox.mark_changed(durable=bool(leaves_again))
        return self._core.outbox.defer(self._finish_step(now_ms)) if batched else self.finish_setslot_batch(now_ms)

    def finish_setslot_batch(self, now_ms: int) -> list[Effect]:
        """The end of a row of `set_slot`: other nodes are told at once what this one has imported."""
        if self._must_broadcast_import:
            self._must_broadcast_import = False
            self._core.gossip.broadcast_pong(now_ms)
        return self._finish_step(now_ms)

    def set_slot_migrating(self, slot: int, to: str, now_ms: int) -> list[Effect]:
        """SETSLOT MIGRATING: keys of this node's slot move to another primary, and clients that miss one are sent there."""
        return self.set_slot(SetSlotRequest(slot, SlotAction.MIGRATING, to), False, now_ms)

    def set_slot_importing(self, slot: int, source: str, now_ms: int) -> list[Effect]:
        """SETSLOT IMPORTING: keys of another primary's slot come here, and clients that have sent ASKING can use them."""
        return self.set_slot(SetSlotRequest(slot, SlotAction.IMPORTING, source), False, now_ms)

    def set_slot_stable(self, slot: int, now_ms: int) -> list[Effect]:
        """SETSLOT STABLE: the slot is not on the move."""
        return self.set_slot(SetSlotRequest(slot, SlotAction.STABLE), False, now_ms)

    def set_slot_node(self, slot: int, node: str, has_keys_in_slot: bool, now_ms: int) -> list[Effect]:
        """SETSLOT NODE: that primary owns the slot. If it is this node, which was importing it, it takes a new epoch."""
        return self.set_slot(SetSlotRequest(slot, SlotAction.NODE, node), has_keys_in_slot, now_ms)

    def _set_slot_owner(self, slot: int, member: Member, has_keys_in_slot: bool, now_ms: int) -> None:
        core = self._core
        myself = core.myself
        before = core.slot_owner(slot)
        if not has_keys_in_slot:
            core.slotmap.migrating.pop(slot, None)
        source = core.slotmap.importing.get(slot)
        if source is None and before is not None and member is core.shard_primary(myself) is not before:
            source = before.id  # A failover has made this node forget that it was importing.
        imported = member is myself and source is not None
        if member is core.shard_primary(myself) and source is not None:
            core.slotmap.record_import(1 << slot, source, now_ms)
        elif before is core.shard_primary(myself) is not member:
            core.slotmap.record_export(1 << slot, member.id)
        core.assign_slots(1 << slot, member)
        was_mine = before is myself and member is not myself
        if was_mine and not myself.slot_count and core.settings.allow_replica_migration:
            core.outbox.log(
                Level.NOTICE, f"Configuration change detected. Reconfiguring myself as a replica of {member.display_name}"
            )
            roles.replicate(core, member)
        if imported:
            if epochs.bump_config_epoch_if_needed(core):
                core.outbox.log(Level.NOTICE, f"configEpoch updated after importing slot {slot}")
            self._must_broadcast_import = True

    def _require_migration_peer(self, node: str) -> Member:
        return self._require_primary(self._require_member(node, "ERR I don't know about node {}"))

    @staticmethod
    def _require_primary(member: Member) -> Member:
        if member.is_replica:
            raise ClusterError("ERR Target node is not a master")
        return member

    # Atomic migrations ----------------------------------------------------------------------------------------------

    def grant_slots(self, grant: SlotGrant, now_ms: int) -> list[Effect]:
        """The source permits the target to take the slots. From now on it believes the target's claim, even if the target
        owns no other slot.

        This is on disk before the target hears of it: a source that restarts must not serve the slots again before it
        knows whether the target has taken them.
        """
        self._core.slotmap.grants[grant.job] = grant
        self._core.slotmap.forget_imports(grant.bits)  # Should they have come from there, they go back now.
        self._core.outbox.mark_changed(update_state=False)
        return self._finish_step(now_ms)

    def revoke_grant(self, job: str, now_ms: int) -> list[Effect]:
        """End a permission that `grant` gave or `take_slots` used: both sides know who has the slots."""
        slotmap = self._core.slotmap
        if slotmap.grants.pop(job, None) is not None or slotmap.accepted_grants.pop(job, None) is not None:
            self._core.outbox.mark_changed(update_state=False)
        return self._finish_step(now_ms)

    def reserve_epoch(self, now_ms: int) -> tuple[int, list[Effect]]:
        """The target prepares: it chooses an epoch above all that it knows of, under which it will claim the slots.

        It tells all nodes the next greater one as the current epoch. Once a majority has heard that, no election can end
        in the reserved epoch or below. So a successor of the source outbids the target's claim, and never the reverse.
        """
        core = self._core
        epoch = epochs.next_own_epoch(core)
        core.current_epoch = epoch + 1
        core.outbox.mark_changed(update_state=False)
        return epoch, self._finish_step(now_ms)

    def take_slots(self, grant: SlotGrant, epoch: int, now_ms: int) -> list[Effect]:
        """End of an atomic migration: own the slots that the source has given, under the reserved epoch, and tell all.

        Should this node end before the source has noticed (`revoke`), it does not insist on them when it comes back.
        """
        core = self._core
        core.slotmap.accepted_grants[grant.job] = grant
        core.assign_slots(grant.bits, core.myself)
        core.myself.config_epoch = max(core.myself.config_epoch, epoch)
        core.outbox.log(Level.NOTICE, f"configEpoch is {core.myself.config_epoch} after taking over slots")
        core.gossip.broadcast_pong(now_ms)
        return self._finish_step(now_ms)

    def reclaim_slots(self, now_ms: int) -> list[Effect]:
        """The source takes its slots back after a failed atomic migration. The target may have noted, unheard by others,
        that it took over: so the source takes an epoch above any that the target can have, and the target loses the slots
        when it comes back."""
        core = self._core
        core.current_epoch = epochs.max_known_epoch(core) + len(core.members) + 1
        epochs.bump_config_epoch_if_needed(core)
        core.gossip.broadcast_pong(now_ms)
        return self._finish_step(now_ms)

    def ping_primaries(self, now_ms: int) -> list[Effect]:
        """Ping all primaries now. `answered` tells when a majority has answered.

        By then these primaries know what this node claims, and have told it first if they know better.
        """
        core = self._core
        for member in core.members.values():
            link = member.link
            if member.is_primary and link is not None and link.opened:
                core.gossip.ping_now(member, link, now_ms)
        return self._finish_step(now_ms)

    def has_answered_since(self, since_ms: int, node: NodeId | None = None) -> bool:
        """Whether a majority of the primaries (this node counts for itself), or this node of them, has answered a ping that
        was sent at that time (unix ms) or later."""
        core = self._core
        if node is not None:
            return node in core.members and core.members[node].acked_ping_ms >= since_ms
        voters = [core.members[one] for one in core.slotmap.owners()]
        answers = sum(one is core.myself or one.acked_ping_ms >= since_ms for one in voters)
        return answers >= quorum(core.slotmap.owner_count)

    def ownership_status(self, job: MigrationJob, polled_ms: int | None) -> OwnershipStatus:
        """What a job is told of its slots. polled_ms: since when answers count for it; None: it has not asked."""
        core = self._core

        def has_answered(node: NodeId | None = None) -> bool:
            return polled_ms is not None and self.has_answered_since(polled_ms, node)

        holder, other = core.slot_owner(job.slots[0]), core.members.get(job.peer)
        owner = None if holder is None or job.bits & ~core.slotmap.claimed_bits(holder.id) else holder
        return OwnershipStatus(
            owner=None if owner is None else owner.id,
            owned_by_myself=owner is core.myself,
            is_primary=core.myself.is_primary,
            peer_failed=other is None or other.is_failed,
            peer_answered=has_answered(job.peer),
            majority_answered=has_answered(),
            failing_over=core.is_failing_over,
            epoch=0 if owner is None else owner.config_epoch,
            can_bump_epoch=core.can_bump_epoch,
            polled=polled_ms is not None,
            holder_silent=not (holder is None or holder is core.myself or holder.is_failed or has_answered(holder.id)),
        )

    # Epochs -------------------------------------------------------------------------------------------------------

    def bump_epoch(self, now_ms: int) -> tuple[bool, int, list[Effect]]:
        """CLUSTER BUMPEPOCH: whether a new epoch was taken, the config epoch, the effects."""
        bumped = self._core.can_bump_epoch and epochs.bump_config_epoch_if_needed(self._core)
        return bumped, self._core.myself.config_epoch, self._finish_step(now_ms)

    def set_config_epoch(self, epoch: int, now_ms: int) -> list[Effect]:
        """CLUSTER SET-CONFIG-EPOCH: for nodes that are new and alone."""
        core = self._core
        if epoch < 0:
            raise ClusterError(f"ERR Invalid config epoch specified: {epoch}")
        if len(core.members) > 1:
            raise ClusterError("ERR The user can assign a config epoch only when the node does not know any other node.")
        if core.myself.config_epoch:
            raise ClusterError("ERR Node config epoch is already non-zero")
        core.myself.config_epoch = epoch
        core.current_epoch = max(core.current_epoch, epoch)
        core.outbox.log(Level.NOTICE, f"configEpoch set to {epoch} via CLUSTER SET-CONFIG-EPOCH")
        core.outbox.mark_changed()
        return self._finish_step(now_ms)

    def save_config(self, now_ms: int) -> list[Effect]:
        """CLUSTER SAVECONFIG."""
        self._core.outbox.mark_changed(update_state=False)
        return self._finish_step(now_ms)
