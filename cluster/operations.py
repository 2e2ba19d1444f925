"""The administrative CLUSTER subcommands, as operations on the cluster state machine.

Each operation returns the effects to apply. If it is refused, it raises `ClusterError` with Redis's reply and changes
nothing. Slot arguments are parsed and validated beforehand by `cluster/slots.py`.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable
from enum import Enum
from ipaddress import ip_address

from msgspec import Struct

from hashslot.cluster import epochs, roles
from hashslot.cluster.catalog import Stamp
from hashslot.cluster.core import ClusterCore
from hashslot.cluster.events import ClusterError, DataDropped, Effect, Level
from hashslot.cluster.failover import lease, manual_failover, restarts
from hashslot.cluster.failover.manual_failover import FailoverMode
from hashslot.cluster.resharding import pacing
from hashslot.cluster.resharding.migration_events import OwnershipStatus
from hashslot.cluster.resharding.migration_job import MigrationJob
from hashslot.cluster.slotmap import ALL_SLOTS, SlotGrant, slots_to_bits
from hashslot.cluster.synchronous import sync_epochs
from hashslot.gossip import handshake
from hashslot.gossip.detector import quorum
from hashslot.gossip.ids import Address, NodeId, ShardId, is_id, random_id
from hashslot.gossip.members import FAIL, Member

_PORT_MAX = 65_535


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


class ClusterOperations:
    """The administrative operations on one node's cluster state.

    Where a method takes `has_keys`, it says whether the node holds any key.

    Args:
        finish_step: Completes a step of the state machine and returns its effects.
    """

    def __init__(self, core: ClusterCore, finish_step: Callable[[int], list[Effect]]) -> None:
        """Create the object that implements MEET, SETSLOT and the other administrative CLUSTER commands on `core`.

        `finish_step(now_ms)` must update the cluster state and return the queued effects. Each operation calls it last
        and returns its result.
        """
        self._core = core
        self._finish_step = finish_step

    def _require_member(self, node: str, error: str = "ERR Unknown node {}") -> Member:
        """Return the member with the ID `node`.

        Raises: ClusterError with the message `error`, formatted with the ID, if there is none.
        """
        member = self._core.members.get(NodeId(node))
        if member is None:
            raise ClusterError(error.format(node))
        return member

    # Members ------------------------------------------------------------------------------------------------------

    def meet(self, ip: str, port: int, bus_port: int, now_ms: int) -> list[Effect]:
        """CLUSTER MEET: start a handshake with the node at this address, unless one is in progress.

        Raises: ClusterError if `ip` or a port is invalid.
        """
        try:
            normalized_ip = str(ip_address(ip))
        except ValueError:
            normalized_ip = ""
        if not normalized_ip or not 0 < port <= _PORT_MAX or not 0 < bus_port <= _PORT_MAX:
            raise ClusterError(f"ERR Invalid node address specified: {ip}:{port}")
        handshake.start_handshake(self._core.gossip, Address(normalized_ip, port, bus_port), now_ms, send_meet=True)
        self._core.outbox.needs_state_update = True
        return self._finish_step(now_ms)

    def forget(self, node: str, now_ms: int) -> list[Effect]:
        """CLUSTER FORGET: remove the member `node` and ban it temporarily. Gossip spreads the ban to the other nodes.

        Raises: ClusterError if `node` is unknown, this node itself, or its primary.
        """
        core = self._core
        member = core.members.get(NodeId(node))
        if member is None:
            if core.gossip.members.is_banned(NodeId(node), now_ms):
                core.gossip.postponed_meets.pop(NodeId(node), None)
                return []
            raise ClusterError(f"ERR Unknown node {node}")
        if member is core.myself:
            raise ClusterError("ERR I tried hard but I can't forget myself...")
        if core.myself.is_replica and core.myself.primary is member:
            raise ClusterError("ERR Can't forget my master!")
        core.gossip.forget_member(member, now_ms + core.settings.blacklist_ttl_s * 1000)
        return self._finish_step(now_ms)

    def replicate(self, node: str, has_keys: bool, now_ms: int) -> list[Effect]:
        """CLUSTER REPLICATE: become a replica of the primary `node`.

        Raises: ClusterError if `node` is not another known primary, or if this node is a primary that owns slots or
            holds keys (`has_keys`).
        """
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

    def failover(self, mode: FailoverMode, now_ms: int) -> list[Effect]:
        """CLUSTER FAILOVER: start replacing this node's primary. `mode` is the default, FORCE or TAKEOVER.

        Raises: ClusterError if this node is not a replica, or if the primary is down in the default mode.
        """
        manual_failover.start_failover(self._core, mode, now_ms)
        return self._finish_step(now_ms)

    def inject_failures(self, nodes: Collection[str], now_ms: int) -> list[Effect]:
        """Mark exactly the members `nodes` as FAIL, as if a majority had just agreed, and clear FAIL on all others.

        This implements the fault injection command REHEARSE FAILED.

        Raises: ClusterError if a node is unknown.
        """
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
        """Cancel the delay that a primary waits before serving after a restart or partition, and return the effects.

        This implements the test command REHEARSE AGREED, whose caller knows that all nodes are up to date.
        """
        core = self._core
        core.rejoining = False
        core.last_minority_ms = None
        core.outbox.needs_state_update = True
        return self._finish_step(now_ms)

    def reset(self, hard: bool, has_keys: bool, now_ms: int) -> list[Effect]:
        """CLUSTER RESET: forget all other nodes and all slots. A replica becomes an empty primary.

        If `hard`, also reset the epochs and take new node and shard IDs.

        Raises: ClusterError if this node is a primary that holds keys (`has_keys`), or may lack those of a replica.
        """
        core = self._core
        myself = core.myself
        if myself.is_primary and has_keys:
            raise ClusterError("ERR CLUSTER RESET can't be called with master nodes containing keys")
        self._check_may_unassign(ALL_SLOTS)
        if myself.is_replica:
            roles.become_primary(core, new_shard=True)
            core.outbox.put(DataDropped())
        core.slotmap.close_all_slots()
        core.assign_slots(ALL_SLOTS, None)
        for member in list(core.gossip.members.others()):
            core.gossip.remove_member(member)
        for link in list(core.gossip.links.values()):
            core.gossip.drop_link(link)
        core.gossip.missed_meets.clear()
        core.gossip.postponed_meets.clear()
        core.rejoining = False
        core.votes.clear()
        core.myself.lease_blocked_until_ms = 0
        core.inherited_votes.clear()
        core.sync.records.clear()
        sync_epochs.on_role_changed(core, changes_shard=True)
        if hard:
            core.current_epoch = core.last_vote_epoch = myself.config_epoch = 0
            core.gossip.members.rename(myself, random_id(core.random))
            myself.shard_id = ShardId(random_id(core.random))
            core.outbox.log(Level.NOTICE, f"Node hard reset, now I'm {myself.id}")
        core.outbox.mark_changed()
        return self._finish_step(now_ms)

    # Slots --------------------------------------------------------------------------------------------------------

    def add_slots(self, slots: Iterable[int], now_ms: int) -> list[Effect]:
        """CLUSTER ADDSLOTS: assign unowned `slots` to this node, which also clears their importing state.

        Raises: ClusterError on a replica, which could not load the resulting nodes.conf.
        """
        core = self._core
        if core.myself.is_replica:
            raise ClusterError("ERR A replica cannot own slots. Send this command to a primary.")
        core.assign_slots(slots_to_bits(slots), core.myself)
        return self._finish_step(now_ms)

    def del_slots(self, slots: Iterable[int], now_ms: int) -> list[Effect]:
        """CLUSTER DELSLOTS: mark `slots` as unassigned in this node's table."""
        bits = slots_to_bits(slots)
        self._check_may_unassign(bits)
        self._core.assign_slots(bits, None)
        return self._finish_step(now_ms)

    def flush_slots(self, has_keys: bool, now_ms: int) -> list[Effect]:
        """CLUSTER FLUSHSLOTS: unassign all of this node's slots.

        Raises: ClusterError if the node holds any key (`has_keys`), or may lack those of a replica.
        """
        core = self._core
        if has_keys:
            raise ClusterError("ERR DB must be empty to perform CLUSTER FLUSHSLOTS.")
        self._check_may_unassign(ALL_SLOTS)
        core.assign_slots(core.slotmap.bits(core.myself.id), None)
        return self._finish_step(now_ms)

    def _check_may_unassign(self, bits: int) -> None:
        """Raise ClusterError if the slots `bits` include one that this restarted primary must keep for a replica."""
        core = self._core
        if bits & core.slotmap.bits(core.myself.id) and restarts.must_keep_slots(core):
            raise ClusterError(
                "ERR This node has just restarted and may lack data that a replica has: retry once its cluster state is ok, "
                "or CLUSTER FORGET the other nodes of its shard"
            )

    def check_setslot_role(self, *, from_primary: bool = False) -> None:
        """Reject CLUSTER SETSLOT on a replica, unless it is replicated `from_primary`.

        Call this before parsing the arguments.

        Raises: ClusterError if it is rejected.
        """
        if self._core.myself.is_replica and not from_primary:
            raise ClusterError("ERR Please use SETSLOT only with masters.")

    def check_may_export(self) -> None:
        """Raise ClusterError if this primary must not give a slot away, because it may lack keys that a replica has."""
        if restarts.refuses_migrations(self._core):
            raise ClusterError("ERR This node has just restarted and may lack data: retry once its cluster state is ok")

    def is_move_finished(self, request: SetSlotRequest) -> bool:
        """Return whether `request` would open a slot for a move that, by this node's slot map, has already happened."""
        core = self._core
        is_own = core.slot_owner(request.slot) is core.shard_primary(core.myself)
        return request.action is (SlotAction.IMPORTING if is_own else SlotAction.MIGRATING)

    def is_foreign_move(self, request: SetSlotRequest) -> bool:
        """Return whether `request` only informs this shard of a move between others, so that no reply has to wait for it."""
        member = self._core.members.get(NodeId(request.node)) if request.action is SlotAction.NODE else None
        return member is not None and member.is_primary and pacing.is_foreign_move(self._core, request.slot, member)

    def validate_setslot(
        self, request: SetSlotRequest, has_keys_in_slot: bool, *, from_primary: bool = False
    ) -> Member | None:
        """Check that the CLUSTER SETSLOT `request` could be applied, and return the member that it names (None for STABLE).

        A primary may not give away a slot in which it holds keys (`has_keys_in_slot`). A replica accepts the command
        only if it was replicated `from_primary`.

        Raises: ClusterError with Redis's reply if the request would be refused.
        """
        self.check_setslot_role(from_primary=from_primary)
        core, slot = self._core, request.slot
        shard_primary = core.shard_primary(core.myself)
        owner = core.slot_owner(slot)
        if request.action is SlotAction.STABLE:
            return None
        node = request.node
        if owner is core.myself and node != owner.id and request.action is not SlotAction.IMPORTING and not from_primary:
            self.check_may_export()
        if from_primary and (named := core.members.get(NodeId(node))) is not None:
            node = core.shard_primary(named).id  # It may have been replaced since the primary accepted the command.
        if request.action is SlotAction.NODE:
            member = self._require_primary(self._require_member(node))
            completes_import = member is core.myself and slot in core.slotmap.importing
            # If this node has been replaced, its successor would not know of the slot.
            replaced = completes_import and lease.may_have_been_replaced(core, core.gossip.ticked_ms)
            if (replaced or not core.can_bump_epoch) and not from_primary:
                raise ClusterError(
                    "ERR A failover or slot handover may be in progress on this node: check CLUSTER NODES and try again"
                )
            if owner is shard_primary and member is not shard_primary and has_keys_in_slot and core.myself is shard_primary:
                raise ClusterError(
                    f"ERR Can't assign hashslot {slot} to a different node while I still hold keys for this hash slot."
                )
            return member
        if request.action is SlotAction.MIGRATING:
            if owner is not shard_primary:
                raise ClusterError(f"ERR I'm not the owner of hash slot {slot}")
            other = self._require_migration_peer(node)
            if other is shard_primary:  # Redis accepts this, and then redirects clients to itself with ASK.
                raise ClusterError(f"ERR I'm already the owner of hash slot {slot}")
            return other
        if owner is shard_primary:
            raise ClusterError(f"ERR I'm already the owner of hash slot {slot}")
        other = self._require_migration_peer(node)
        if other is shard_primary:
            raise ClusterError(f"ERR I'm not the owner of hash slot {slot}")
        return other

    def set_slot(
        self,
        request: SetSlotRequest,
        has_keys_in_slot: bool,
        now_ms: int,
        *,
        from_primary: bool = False,
        batched: bool = False,
    ) -> list[Effect]:
        """CLUSTER SETSLOT: change a slot's migration state or its owner, and return the effects.

        Unlike in Redis, migrating and importing marks are fsynced. After a power loss, a source without its mark would
        serve the keys that have moved as missing, and a target without its mark would not serve them at all.

        Args:
            has_keys_in_slot: This node holds keys in the slot, so as a primary it refuses to give the slot away.
            from_primary: The command is replicated. A replica records the same state, so that it can continue after a
                failover.
            batched: More SETSLOTs may follow at once. The effects are deferred to the next step, or to
                `finish_setslot_batch`.

        Raises: ClusterError with Redis's reply if the request is refused.
        """
        member = self.validate_setslot(request, has_keys_in_slot, from_primary=from_primary)
        slotmap = self._core.slotmap
        if member is not None and self.is_foreign_move(request):
            pacing.record_foreign_move(self._core, request.slot, member, now_ms)
            return self._core.outbox.defer(self._finish_step(now_ms)) if batched else self._finish_step(now_ms)
        if member is None:
            slotmap.close_slot(request.slot)
        elif request.action is SlotAction.NODE:
            self._set_slot_owner(request.slot, member, has_keys_in_slot, now_ms)
        elif request.action is SlotAction.MIGRATING:
            slotmap.mark_migrating(request.slot, member.id, now_ms)
            if self._core.myself.is_primary:
                slotmap.opened_as_primary |= 1 << request.slot
        else:
            slotmap.importing[request.slot] = member.id
        slotmap.version += 1
        self._core.outbox.mark_changed(durable=request.action in (SlotAction.MIGRATING, SlotAction.IMPORTING))
        return self._core.outbox.defer(self._finish_step(now_ms)) if batched else self.finish_setslot_batch(now_ms)

    def finish_setslot_batch(self, now_ms: int) -> list[Effect]:
        """Finish a batch of `set_slot` calls: announce imported slots if that is due, and return the deferred effects."""
        pacing.announce_if_due(self._core, now_ms)
        return self._finish_step(now_ms)

    def close_open_slots(self, now_ms: int) -> list[Effect]:
        """Clear the migrating or importing state of every slot, on a replica that may have missed its primary's SETSLOTs."""
        slotmap = self._core.slotmap
        for slot in [*slotmap.migrating, *slotmap.importing]:
            slotmap.close_slot(slot)
        self._core.outbox.mark_changed(durable=False)
        return self._finish_step(now_ms)

    def _set_slot_owner(self, slot: int, member: Member, has_keys_in_slot: bool, now_ms: int) -> None:
        """Assign `slot` to `member` for a validated SETSLOT NODE, and remember from or to which node the slot moved.

        Any migrating mark is cleared unless this node still holds keys in the slot (`has_keys_in_slot`). Receiving the
        slot bumps this node's config epoch. A primary that gives away its last slot becomes a replica of `member`, if
        replica migration is allowed.
        """
        core = self._core
        myself = core.myself
        old_owner = core.slot_owner(slot)
        if not has_keys_in_slot:
            core.slotmap.migrating.pop(slot, None)
        source = core.slotmap.importing.get(slot)
        if source is None and old_owner is not None and member is core.shard_primary(myself) is not old_owner:
            source = old_owner.id  # A failover has cleared this node's importing mark.
        imported = member is myself and source is not None
        if imported and old_owner is not None and core.slotmap.recent_exports.get(old_owner.id, 0) >> slot & 1:
            core.gossip.push_state(old_owner, now_ms)  # It must see the release, to tell the new claim from a stale one.
        if member is core.shard_primary(myself) and source is not None:
            core.slotmap.record_import(1 << slot, source, now_ms)
        elif member is myself.primary:
            # A stale ping of the primary may have hidden from this replica that the slot was away.
            for target, exported in core.slotmap.recent_exports.items():
                if exported >> slot & 1:
                    core.slotmap.record_import(1 << slot, target, now_ms)
        elif old_owner is core.shard_primary(myself) is not member:
            core.slotmap.record_export(1 << slot, member.id)
        core.assign_slots(1 << slot, member)
        was_mine = old_owner is myself and member is not myself
        if was_mine and not myself.slot_count and core.settings.allow_replica_migration:
            core.outbox.log(
                Level.NOTICE, f"Configuration change detected. Reconfiguring myself as a replica of {member.display_name}"
            )
            roles.replicate(core, member)
        if imported:
            if epochs.bump_config_epoch_if_needed(core):
                core.outbox.log(Level.NOTICE, f"configEpoch updated after importing slot {slot}")
            core.slotmap.news.has_imports = True

    def _require_migration_peer(self, node: str) -> Member:
        """Return the member named in SETSLOT MIGRATING or IMPORTING.

        Raises: ClusterError if it is unknown or a replica.
        """
        return self._require_primary(self._require_member(node, "ERR I don't know about node {}"))

    @staticmethod
    def _require_primary(member: Member) -> Member:
        """Return `member`.

        Raises: ClusterError if it is a replica, or is in handshake and so has a temporary ID.
        """
        if member.is_replica or member.in_handshake:
            raise ClusterError("ERR Target node is not a master")
        return member

    # Atomic migrations ----------------------------------------------------------------------------------------------

    def grant_slots(self, grant: SlotGrant, now_ms: int) -> list[Effect]:
        """On a migration's source, record that the target may take the slots in `grant`, and return the effects.

        The target's claim is then accepted even if the target owns no other slot. The record is saved to nodes.conf
        before the target is told: a source that restarts must not serve the slots until it knows whether the target has
        taken them.
        """
        self._core.slotmap.grants[grant.job] = grant
        # If the slots were recently imported from the target, stop defending them.
        self._core.slotmap.forget_imports(grant.bits)
        self._core.outbox.mark_changed(update_state=False)
        return self._finish_step(now_ms)

    def mirror_import(self, mirrored: SlotGrant, now_ms: int) -> list[Effect]:
        """Record an import of this node's shard until `take_slots` or `revoke_grant`, and return the effects.

        Otherwise a replica would delete the keys if it restarted as the primary, when it may have their only copy.
        A restarted target would never notify its replicas that the import has failed.
        """
        if is_id(mirrored.job) and mirrored.peer in self._core.members:
            self._core.slotmap.mirrored_imports[mirrored.job] = mirrored
            self._core.outbox.mark_changed(update_state=False)
        return self._finish_step(now_ms)

    def revoke_grant(self, job: str, now_ms: int) -> list[Effect]:
        """Delete the saved record that the target of migration `job` may take its slots, and return the effects.

        Call this on the source or the target once both sides know who owns the slots.
        """
        slotmap = self._core.slotmap
        for records in (slotmap.grants, slotmap.accepted_grants, slotmap.mirrored_imports):
            if records.pop(job, None) is not None:
                self._core.outbox.mark_changed(update_state=False)
        return self._finish_step(now_ms)

    def reserve_epoch(self, now_ms: int) -> tuple[int, list[Effect]]:
        """Choose the config epoch in which this migration target will claim the slots, and return (epoch, effects).

        The chosen epoch is above all known ones, and this node's current epoch is set one higher still. Once a majority
        has seen that, no election can be won in the chosen epoch or below. So a replica that replaces the source always
        overrides the target's claim, never the reverse.
        """
        core = self._core
        epoch = epochs.next_own_epoch(core)
        core.raise_current_epoch(epoch + 1)
        return epoch, self._finish_step(now_ms)

    def take_slots(self, grant: SlotGrant, epoch: int, now_ms: int) -> list[Effect]:
        """On a migration's target, become the owner of the slots in `grant`, announce that, and return the effects.

        This node's config epoch is raised to `epoch`, which comes from `reserve_epoch`. Until `revoke_grant` is called,
        a restart of this node gives the slots back to the source, which may not have noticed the takeover.
        """
        core = self._core
        core.slotmap.accepted_grants[grant.job] = grant
        core.slotmap.mirrored_imports.pop(grant.job, None)
        core.assign_slots(grant.bits, core.myself)
        core.raise_config_epoch(core.myself, max(core.myself.config_epoch, epoch))
        core.outbox.log(Level.NOTICE, f"configEpoch is {core.myself.config_epoch} after taking over slots")
        core.gossip.broadcast_pong(now_ms)
        return self._finish_step(now_ms)

    def reclaim_slots(self, now_ms: int) -> list[Effect]:
        """On the source of a failed migration, keep the slots by announcing a config epoch above any of the target's.

        The target may have recorded a takeover that no other node has seen. If so, the target loses the slots when it
        comes back. Returns the effects.
        """
        core = self._core
        core.raise_current_epoch(epochs.max_known_epoch(core) + len(core.members) + 1)
        epochs.bump_config_epoch_if_needed(core)
        core.gossip.broadcast_pong(now_ms)
        return self._finish_step(now_ms)

    def ping_primaries(self, now_ms: int) -> list[Effect]:
        """Ping all connected primaries now, and return the effects.

        Use `has_answered_since` to find out when a majority has answered. A primary that has answered knows which slots
        this node claims, and has already sent UPDATEs if the claim is stale.
        """
        core = self._core
        for member in core.members.values():
            link = member.link
            if member.is_primary and link is not None and link.opened:
                core.gossip.ping_now(member, link, now_ms)
        return self._finish_step(now_ms)

    def has_answered_since(self, since_ms: int, node: NodeId | None = None) -> bool:
        """Return whether `node`, or by default a majority of the voters, has answered a ping sent at `since_ms` or later.

        If this node is a voter, it counts toward the majority.
        """
        core = self._core
        if node is not None:
            return node in core.members and core.members[node].acked_ping_ms >= since_ms
        voters = [core.members[voter] for voter in core.slotmap.owners()]
        answers = sum(voter is core.myself or voter.acked_ping_ms >= since_ms for voter in voters)
        return answers >= quorum(core.slotmap.owner_count)

    def ownership_status(self, job: MigrationJob, polled_ms: int | None) -> OwnershipStatus:
        """Return the event that tells the migration `job` who owns its slots and which nodes have answered its pings.

        It also gives this node's role and whether the job's peer has failed. `polled_ms` is when the job pinged the
        primaries, or None if it has not.
        """
        core = self._core

        def has_answered(node: NodeId | None = None) -> bool:
            """Return whether `node`, or by default a majority of the voters, has answered the migration job's pings.

            Only pings sent at or after `polled_ms`, when the job pinged the primaries, count. False if the job has not
            pinged.
            """
            return polled_ms is not None and self.has_answered_since(polled_ms, node)

        holder, peer = core.slot_owner(job.slots[0]), core.members.get(job.peer)
        owner = None if holder is None or job.bits & ~core.slotmap.claimed_bits(holder.id) else holder
        possible_owners = [owner] if owner is not None else [each for each in core.members.values() if each.is_primary]
        silent = [each for each in possible_owners if not (each is core.myself or each.is_failed or has_answered(each.id))]
        return OwnershipStatus(
            owner=None if owner is None else owner.id,
            owned_by_myself=owner is core.myself,
            owned_by_my_primary=owner is not None and owner is core.myself.primary,
            is_released=peer is not None and self._has_released(peer, job.bits),
            is_split=owner is None and any(job.bits & core.slotmap.claimed_bits(node) for node in core.slotmap.owners()),
            is_primary=core.myself.is_primary,
            peer_failed=peer is None or peer.is_failed,
            peer_answered=has_answered(job.peer),
            majority_answered=has_answered(),
            failing_over=core.is_failing_over,
            epoch=0 if owner is None else owner.config_epoch,
            can_bump_epoch=core.can_bump_epoch,
            polled=polled_ms is not None,
            holder_silent=bool(silent),
            owned_by_failed_sibling=owner is not None and owner.is_failed and owner.shard_id == core.myself.shard_id,
        )

    def _has_released(self, source: Member, bits: int) -> bool:
        """Return whether `source` has joined this node's shard, or its shard's primary claims none of the slots `bits`."""
        if source.shard_id is not None and source.shard_id == self._core.myself.shard_id:
            return True
        header = self._core.shard_primary(source).verified_header
        return header is not None and header.primary is None and not int.from_bytes(header.slots, "little") & bits

    # Epochs -------------------------------------------------------------------------------------------------------

    def bump_epoch(self, now_ms: int) -> tuple[bool, int, list[Effect]]:
        """CLUSTER BUMPEPOCH: return whether a new config epoch was taken, the resulting config epoch, and the effects."""
        # A restarted primary may not know yet that it has been replaced, and would take its slots back with older data.
        # Nor may one without a lease.
        may_be_replaced = restarts.must_keep_offset(self._core) or lease.has_expired(self._core, now_ms)
        may_bump = self._core.can_bump_epoch and not may_be_replaced
        bumped = may_bump and epochs.bump_config_epoch_if_needed(self._core)
        return bumped, self._core.myself.config_epoch, self._finish_step(now_ms)

    def set_config_epoch(self, epoch: int, now_ms: int) -> list[Effect]:
        """CLUSTER SET-CONFIG-EPOCH: set the config epoch of a new node to `epoch`.

        Raises: ClusterError if `epoch` is negative, or the node knows another node or already has a nonzero config
            epoch.
        """
        core = self._core
        if epoch < 0:
            raise ClusterError(f"ERR Invalid config epoch specified: {epoch}")
        if len(core.members) > 1:
            raise ClusterError("ERR The user can assign a config epoch only when the node does not know any other node.")
        if core.myself.config_epoch:
            raise ClusterError("ERR Node config epoch is already non-zero")
        core.raise_config_epoch(core.myself, epoch)
        core.raise_current_epoch(max(core.current_epoch, epoch))
        core.outbox.log(Level.NOTICE, f"configEpoch set to {epoch} via CLUSTER SET-CONFIG-EPOCH")
        core.outbox.mark_changed()
        return self._finish_step(now_ms)

    def record_catalog(self, stamp: Stamp, now_ms: int) -> list[Effect]:
        """Save `stamp` as that of the last catalog that this node has stored in this cluster."""
        self._core.catalog_stamp = stamp
        return self.save_config(now_ms)

    def save_config(self, now_ms: int) -> list[Effect]:
        """CLUSTER SAVECONFIG: request a save of nodes.conf."""
        self._core.outbox.mark_changed(update_state=False)
        return self._finish_step(now_ms)
