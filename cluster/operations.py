"""The administrative CLUSTER subcommands, as operations on the cluster state machine.

Each operation returns the effects to apply. If it is refused, it raises `ClusterError` with Redis's reply and changes
nothing. Slot arguments are parsed and validated beforehand by `cluster/slots.py`.
"""

from collections.abc import Callable, Collection, Iterable, Sequence
from ipaddress import ip_address

from hashslot.cluster import epochs, roles
from hashslot.cluster.catalog import Stamp
from hashslot.cluster.core import ClusterCore
from hashslot.cluster.events import ClusterError, Effect, Level
from hashslot.cluster.failover import manual_failover
from hashslot.cluster.failover.manual_failover import FailoverMode
from hashslot.cluster.ownership import claims, handovers, setslot
from hashslot.cluster.ownership.numbers import Handovers, records_to_bits
from hashslot.cluster.ownership.setslot import SetSlotRequest, SlotAction
from hashslot.cluster.resharding.migration import CANNOT_CLAIM_ERROR
from hashslot.cluster.resharding.migration_events import OwnershipStatus
from hashslot.cluster.resharding.migration_job import MigrationJob
from hashslot.cluster.slotmap import ALL_SLOTS, SlotGrant, bits_to_slots, slots_to_bits
from hashslot.cluster.startup import inquiry
from hashslot.cluster.startup.rebuilding import NodeOrigin
from hashslot.cluster.synchronous import slot_targets, sync_epochs, sync_queries
from hashslot.cluster.voters import voter_list
from hashslot.gossip import handshake
from hashslot.gossip.handover_status import Record
from hashslot.gossip.ids import Address, NodeId, ShardId, is_id, random_id
from hashslot.gossip.members import FAIL, PFAIL, Member

_PORT_MAX = 65_535
_LAST_COPY_ERROR = (
    "ERR This replica is in the in-sync set and has lost its primary, so it may have the last copy of acknowledged writes. "
    "Promote it with CLUSTER FAILOVER FORCE, or delete its data with CLUSTER RESET"
)
_STILL_VOTING_ERROR = (
    "ERR Node {} has given up its slots, but a majority has yet to agree that it no longer votes. Start the failed "
    "primaries, or remove them with CLUSTER FORGET, and try again"
)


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

    def _require_removed_from_voters(self, member: Member) -> None:
        """Raise ClusterError if `member` has given up its slots, but its shard is still in the voter list.

        The other voters may need its answer to agree on a list without that shard.
        """
        if voter_list.is_awaiting_removal(self._core, member):
            raise ClusterError(_STILL_VOTING_ERROR.format(member.id))

    def should_wait_for_voters(self, node: str) -> bool:
        """Return whether CLUSTER FORGET, REPLICATE or RESET for `node` should wait until the voter list has settled.

        That applies only to a node without slots: if its shard still votes, or if a new list is still spreading.
        """
        member = self._core.members.get(NodeId(node))
        if member is None or member.slot_count:
            return False
        return voter_list.is_awaiting_removal(self._core, member) or voter_list.is_spreading(self._core)

    # Members ------------------------------------------------------------------------------------------------------

    def meet(self, ip: str, port: int, bus_port: int, now_ms: int) -> list[Effect]:
        """CLUSTER MEET: start a handshake with the node at this address, unless one is in progress.

        Raises: ClusterError if `ip` or a port is invalid.
        """
        inquiry.require_ended(self._core)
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

        Raises: ClusterError if `node` is unknown, this node itself or its primary, or still votes without slots.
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
        self._require_removed_from_voters(member)
        core.gossip.forget_member(member, now_ms + core.settings.blacklist_ttl_s * 1000)
        return self._finish_step(now_ms)

    def replicate(self, node: str, has_keys: bool, now_ms: int) -> list[Effect]:
        """CLUSTER REPLICATE: become a replica of the primary `node`.

        Raises: ClusterError if `node` is not another known primary, or if this node is a primary that owns slots, still
            votes or holds keys (`has_keys`).
        """
        core = self._core
        inquiry.require_ended(core)
        primary = self._require_member(node)
        if primary is core.myself:
            raise ClusterError("ERR Can't replicate myself")
        if primary.is_replica:
            raise ClusterError("ERR I can only replicate a master, not a replica.")
        if core.myself.is_primary and (core.myself.slot_count or has_keys):
            raise ClusterError("ERR To set a master the node must be empty and without assigned slots.")
        if core.get_shard_name(primary) != core.shard_name:
            self._require_removed_from_voters(core.myself)
        roles.replicate(core, primary)
        return self._finish_step(now_ms)

    def leave_shard(self, now_ms: int) -> list[Effect]:
        """CLUSTER REPLICATE NO ONE: make this replica an empty primary in a new shard. A primary stays as it is.

        Raises: ClusterError if this replica may have the last copy of a synchronous shard's acknowledged writes.
        """
        core = self._core
        inquiry.require_ended(core)
        if core.myself.is_primary:
            return []
        is_member = sync_queries.get_required_epoch(core, core.myself) and sync_queries.is_in_sync(core, core.myself)
        primary = core.shard_primary(core.myself)
        if is_member and primary.slot_count and (primary.flags & (PFAIL | FAIL) or not core.replication_link.connected):
            raise ClusterError(_LAST_COPY_ERROR)
        core.outbox.log(Level.NOTICE, "Leaving the shard to become an empty primary (user request).")
        roles.leave_shard(core)
        # The others have recorded its former primary's epoch for it, and never lower that.
        epochs.bump_config_epoch(core, "for a new shard")
        core.gossip.broadcast_pong(now_ms)
        return self._finish_step(now_ms)

    def failover(self, mode: FailoverMode, now_ms: int) -> list[Effect]:
        """CLUSTER FAILOVER: start replacing this node's primary. `mode` is the default, FORCE or TAKEOVER.

        On a node that is asking for its role, TAKEOVER only stops the wait for further answers.

        Raises: ClusterError if this node is not a replica, or if the primary is down in the default mode.
        """
        if self._core.is_inquiring and mode is FailoverMode.TAKEOVER:
            inquiry.end(self._core, NodeOrigin.MEMBER, now_ms)
        else:
            inquiry.require_ended(self._core)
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
        """CLUSTER RESET: forget all other nodes, all slots and their numbers. A replica becomes an empty primary.

        The node takes a new shard ID, so that no record names it. If `hard`, it also resets the epochs and its node ID.

        Raises: ClusterError if this node is a primary that holds keys (`has_keys`), may lack those of a replica, or
            still votes without slots.
        """
        core = self._core
        myself = core.myself
        inquiry.require_ended(core)
        if myself.is_primary and has_keys:
            raise ClusterError("ERR CLUSTER RESET can't be called with master nodes containing keys")
        self._require_removed_from_voters(myself)
        self._assign(ALL_SLOTS, None)
        if myself.is_replica:
            roles.leave_shard(core)
        else:
            myself.shard_id = ShardId(random_id(core.random))
            core.history.own_number = 0
        core.handovers = Handovers()
        core.slotmap.close_all_slots()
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
        voter_list.forget(core)
        sync_epochs.on_role_changed(core, changes_shard=True)
        if hard:
            core.current_epoch = core.reserved_epoch = core.last_vote_epoch = myself.config_epoch = 0
            core.gossip.members.rename(myself, random_id(core.random))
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
        self._assign(bits := slots_to_bits(slots), core.myself)
        handovers.record_override(core, bits, core.myself)
        voter_list.abandon_silent_shards(core, now_ms)
        return self._finish_step(now_ms)

    def del_slots(self, slots: Iterable[int], now_ms: int) -> list[Effect]:
        """CLUSTER DELSLOTS: mark `slots` as unassigned in this node's table."""
        self._assign(slots_to_bits(slots), None)
        return self._finish_step(now_ms)

    def flush_slots(self, has_keys: bool, now_ms: int) -> list[Effect]:
        """CLUSTER FLUSHSLOTS: unassign all of this node's slots.

        Raises: ClusterError if the node holds any key (`has_keys`), or may lack those of a replica.
        """
        core = self._core
        if has_keys:
            raise ClusterError("ERR DB must be empty to perform CLUSTER FLUSHSLOTS.")
        self._assign(core.slotmap.bits(core.myself.id), None)
        return self._finish_step(now_ms)

    def _assign(self, bits: int, member: Member | None) -> None:
        """Assign the slot bitmask `bits` to `member`, or unassign the slots if it is None, for an operator's command.

        Raises: ClusterError if that changes this node's slots while it may still lack keys that one of its replicas has.
        """
        core = self._core
        if member is core.myself or bits & core.slotmap.bits(core.myself.id):
            setslot.require_confirmed(core)
        core.assign_slots(bits, member)

    def set_slot(
        self, request: SetSlotRequest, has_keys_in_slot: bool, now_ms: int, *, batched: bool = False
    ) -> list[Effect]:
        """CLUSTER SETSLOT: change a slot's migration state or its owner (`ownership/setslot.py`), and return the effects.

        If `batched`, more SETSLOTs may follow at once. The effects are deferred to the next step, or to `finish_step`.

        Raises: ClusterError if the request is refused.
        """
        core = self._core
        setslot.apply_setslot(core, request, has_keys_in_slot, now_ms)
        keeps_owner = request.action is not SlotAction.NODE or core.handovers.wanted >> request.slot & 1
        if batched and keeps_owner and not core.outbox.effects:
            core.refresh_slot_tables()  # A mark or a request changes only routes, so it shares the next step.
            core.step_count += 1
            return []
        return core.outbox.defer(self._finish_step(now_ms)) if batched else self._finish_step(now_ms)

    def finish_step(self, now_ms: int) -> list[Effect]:
        """Return the effects that a batch of `set_slot` calls has deferred."""
        return self._finish_step(now_ms)

    def close_open_slots(self, now_ms: int) -> list[Effect]:
        """Clear the migrating or importing state of every slot, on a replica that may have missed its primary's SETSLOTs."""
        self._core.slotmap.close_all_slots()
        self._core.outbox.mark_changed(durable=False)
        return self._finish_step(now_ms)

    def apply_replicated_claim(self, claimant: NodeId, epoch: int, records: Sequence[Record], now_ms: int) -> list[Effect]:
        """On a replica, assign the slots in `records` to its primary `claimant`, and return the effects.

        The primary has claimed them in the replication stream. `claims.on_replicated_claim` has the conditions.
        """
        claims.on_replicated_claim(self._core, claimant, epoch, records, now_ms)
        return self._finish_step(now_ms)

    # Atomic migrations ----------------------------------------------------------------------------------------------

    def choose_grant_number(self, bits: int, target: NodeId) -> int:
        """Return the next handover number for an atomic migration of the slot bitmask `bits` to `target`.

        A slot's handover number rises each time its shard gives it away. The result is 0 if `target` is unknown, or if the
        two shards cannot use such numbers.
        """
        core = self._core
        is_numbered = target in core.members and handovers.is_numbered_move(core, core.members[target])
        return core.handovers.table.choose_number(bits, is_grant=True) if is_numbered else 0

    def grant_slots(self, grant: SlotGrant, now_ms: int) -> list[Effect]:
        """On the source of an atomic migration, give the slots of `grant` to the target. Return the effects.

        A grant with a handover number begins a handover. A grant without one only permits the target to claim the slots.

        Raises: ClusterError if this node may not give the slots away now.
        """
        core = self._core
        target = self._core.members.get(grant.peer)
        may_hand_over = handovers.may_hand_over(core, grant.bits, grant.number)
        if core.is_failing_over:
            raise ClusterError("This node is being replaced by one of its replicas")
        if target is not None:
            slot_targets.require_equal_promise(core, core.myself, target)
        if not grant.number:
            core.slotmap.grants[grant.job] = grant
        elif target and target.handovers and target.is_primary and not target.lacks_numbers and may_hand_over:
            handovers.begin_handover(core, grant.bits, grant.number, core.get_shard_name(target), now_ms)
        else:
            raise ClusterError(CANNOT_CLAIM_ERROR)
        return self._finish_step(now_ms)

    def record_import(self, grant: SlotGrant, now_ms: int) -> list[Effect]:
        """Record in nodes.conf that this shard is importing the slots of `grant` by atomic migration. Return the effects.

        The record lasts until `end_migration`. Without it, a restart would delete the imported keys, which may be the only
        copy.
        """
        slotmap = self._core.slotmap
        if is_id(grant.job) and is_id(grant.peer):
            slotmap.imports[grant.job] = grant
            for slot in bits_to_slots(grant.bits & slots_to_bits(slotmap.migrating)):
                slotmap.close_slot(slot)  # This replica has missed the end of an earlier move.
            self._core.outbox.mark_changed(update_state=False)
        return self._finish_step(now_ms)

    def request_cancellation(self, grant: SlotGrant, now_ms: int) -> list[Effect]:
        """On the target of the atomic migration `grant`, ask the slots' current owner never to complete it.

        Returns the effects. The request is repeated until `end_migration` is called.
        """
        self._core.handovers.cancelling[grant.job] = grant
        handovers.send_requests(self._core)
        return self._finish_step(now_ms)

    def take_slots(self, grant: SlotGrant, now_ms: int) -> list[Effect]:
        """Complete an atomic import by claiming the slots of `grant` under a new config epoch. Return the effects.

        This is for a source, such as Valkey, that does not support handover numbers.
        """
        core = self._core
        core.assign_slots(grant.bits, core.myself)
        handovers.record_override(core, grant.bits, core.myself)
        epochs.bump_config_epoch(core, "to take over imported slots")
        core.gossip.broadcast_pong(now_ms)
        return self._finish_step(now_ms)

    def end_migration(self, job: str, now_ms: int) -> list[Effect]:
        """Forget the atomic migration named `job`, on either side, and return the effects."""
        core = self._core
        core.slotmap.grants.pop(job, None)
        core.handovers.cancelling.pop(job, None)
        if core.slotmap.imports.pop(job, None) is not None:
            core.outbox.mark_changed(update_state=False)
        return self._finish_step(now_ms)

    def ownership_status(self, job: MigrationJob, now_ms: int) -> OwnershipStatus:
        """Return an input event for the migration `job` that says who owns its slots now, and what role this node has."""
        core = self._core
        slotmap = core.slotmap
        owners = [core.members[node] for node in slotmap.owners() if slotmap.bits(node) & job.bits]
        has_one_owner = bool(owners) and not job.bits & ~slotmap.bits(owners[0].id)
        owner = owners[0] if has_one_owner else None
        if job.grant.number:
            taken_bits, is_ruled_out = self._find_handover_outcome(job, owners)
        else:
            is_taken = owner is not None and owner.id == self._get_target(job)
            taken_bits = job.bits if is_taken else 0
            is_ruled_out = False
        source = core.members.get(job.source)
        return OwnershipStatus(
            owner=None if owner is None else owner.id,
            taken_bits=taken_bits,
            is_ruled_out=is_ruled_out,
            is_with_source=bool(owner and source and core.get_shard_name(owner) == core.get_shard_name(source)),
            is_primary=core.myself.is_primary,
            is_confirmed=core.is_confirmed,
            may_claim=not job.grant.number and epochs.may_bump(core, now_ms),
        )

    def _get_target(self, job: MigrationJob) -> NodeId:
        """Return the node to which `job` moves its slots. For an import, that is the current primary of this shard."""
        is_import = job.peer == job.source
        return self._core.shard_primary(self._core.myself).id if is_import else job.target

    def _find_handover_outcome(self, job: MigrationJob, owners: Sequence[Member]) -> tuple[int, bool]:
        """Return the slots that the numbered handover of `job` has moved, and whether it can no longer move any.

        `owners` are the nodes that own the job's slots now.
        """
        core = self._core
        slotmap = core.slotmap
        is_import = job.peer == job.source
        target_bits = slotmap.bits(self._get_target(job))
        if is_import and job.name not in slotmap.imports:
            # An import that nodes.conf does not list has ended, and only the AOF has replayed its beginning.
            return job.bits & target_bits, True
        number = job.grant.number
        records = core.handovers.table.select(job.bits)
        recorded_bits = records_to_bits(record for record in records if record.number == number)
        is_ruled_out = any(record.number >= number for record in records)
        if not is_import:
            return recorded_bits & ~slotmap.bits(core.myself.id), is_ruled_out
        is_ruled_out |= any(owner is core.myself or owner.lacks_numbers for owner in owners)
        return recorded_bits & target_bits, is_ruled_out

    # Epochs -------------------------------------------------------------------------------------------------------

    def bump_epoch(self, now_ms: int) -> list[Effect]:
        """CLUSTER BUMPEPOCH: take the highest config epoch, unless this node has it already or may not take one.

        As in Redis, it travels with the next pings. `redis-cli --cluster fix` takes a slot in this way before it protects
        the keys on the previous owner, which an immediate announcement would discard.
        """
        if epochs.may_bump(self._core, now_ms):
            epochs.bump_config_epoch_if_needed(self._core)
        return self._finish_step(now_ms)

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
        """Record in nodes.conf the `stamp` of the search index catalog that this node has stored. Return the effects."""
        self._core.catalog_stamp = stamp
        return self.save_config(now_ms)

    def save_config(self, now_ms: int) -> list[Effect]:
        """CLUSTER SAVECONFIG: request a save of nodes.conf."""
        self._core.outbox.mark_changed(update_state=False)
        return self._finish_step(now_ms)
