"""A fault run: a cluster under random faults and continuous writes, with safety invariants checked after every step.

`CheckedWorld` already checks that a slot has one owner per epoch, a voter votes once per epoch, nothing is advertised
before it is saved, and epochs never decrease. This module adds these invariants:

- The epochs and the last vote on disk never decrease.
- An elected replica has the votes of a majority, actually sent in that epoch.
- No replica is promoted over a better one. Precisely: within the voters' grace period after the primary was first
  marked as failed, no other replica has had more data than the winner for a whole node timeout while it was running,
  eligible and free of faults, and the voters were free of faults too.
- An elected replica has data of the shard whose slots it takes over, including everything that had reached its host.
- Only one node at a time acknowledges writes to a slot: never while another serves it with a higher *rank* (handover
  number, then config epoch), and never with a lower rank than an earlier acknowledgement.
- Only one shard ever owns a slot under one handover number, unless an operator overrides that.
- An UPDATE from a node with handover numbers names only slots that its subject has owned in the stated epoch.
- No epoch is ever adopted from a node that is not a member.
"""

from collections.abc import Callable, Iterable

from hashslot.cluster.failover.failover_state import ChallengeStage, DataOrigin
from hashslot.cluster.failover.manual_failover import FailoverMode
from hashslot.cluster.failover.voting import grace_period_ms
from hashslot.cluster.ownership.numbers import HandoverTable, records_to_bits
from hashslot.cluster.ownership.setslot import SetSlotRequest, SlotAction
from hashslot.cluster.settings import MachineSettings
from hashslot.cluster.slotmap import ALL_SLOTS, bits_to_slots
from hashslot.cluster.startup.saved_state import SavedState
from hashslot.cluster.synchronous.sync_queries import is_in_sync
from hashslot.gossip.detector import quorum
from hashslot.gossip.ids import NodeId
from hashslot.gossip.members import HANDSHAKE, NOFAILOVER
from hashslot.gossip.messages import Message, NodeFlag, Ping, Update
from hashslot.simulation.nodes import SimNode
from hashslot.simulation.world import BUS_PORT, PORT
from tests.support.checked_world import CheckedWorld
from tests.support.fakes.setslot import begin_setslot
from tests.system.simulation.fault_counts import FaultRunCounts
from tests.system.simulation.fault_nodes import SLOTS, FaultRunNode, contents, new_random, slot_of

FORGED_EPOCH = 10_000_000
WRITE_EVERY_MS = 25
AGREED_WITHIN_MS = 30_000
"""The limit for convergence after healing. The longest wait is that of a primary that restarted empty: 4
timeouts and 5 s.
"""
CALM_MS = 3000


def _get_rank(node: SimNode, slot: int) -> tuple[int, int]:
    """Return the handover number of `slot` on `node`, and the node's config epoch."""
    return node.cluster.handovers.table.get_number(slot), node.cluster.myself.config_epoch


def _find_saved_number(node: SimNode, slot: int) -> int:
    return HandoverTable(node.saved.handovers if node.saved is not None else ()).get_number(slot)


class FaultRun(CheckedWorld):
    """One fault run. `lenient` skips the checks that depend on message order, for faults that no TCP network has."""

    def __init__(self, seed: int, *, timeout_ms: int = 2000, lenient: bool = False, checks_owners: bool = True) -> None:
        super().__init__(seed, timeout_ms=timeout_ms, checks_owners=checks_owners)
        self.network.tcp = True
        self.lenient = lenient
        self.counts = FaultRunCounts()
        self.hosts: list[FaultRunNode] = []
        self.active_faults: dict[str, int] = {}
        self.calm_since_ms: dict[str, int] = {}
        self.pending: list[Callable[[], None]] = []
        self.replaced: list[tuple[FaultRunNode, NodeId]] = []
        """The hosts that lost their disks, each with its former node ID."""
        self.acks: list[tuple[int, str, int]] = []
        self.late: set[int] = set()
        self.overridden: set[int] = set()
        """The slots that an operator has assigned without a handover."""
        self._ack_ranks: dict[int, tuple[int, int]] = {}
        self._shards: dict[tuple[int, int], str] = {}
        """(slot, handover number) -> the shard that has owned the slot under that number."""
        self._advertised: dict[tuple[str, int], set[bytes]] = {}
        """(host, config epoch) -> the slots of its pings. A winner can claim a slot and hand it over in one step."""
        self._versions: dict[str, tuple[int, int]] = {}
        self._clients = new_random(seed, "clients")
        self._written = 0
        self.is_healing = self.is_over = False

    def new_host(self, name: str, ip: str, settings: MachineSettings) -> FaultRunNode:
        node = FaultRunNode(self, name, ip, settings)
        self.hosts.append(node)
        self.calm_since_ms[node.name] = self.now_ms
        self.active_faults[node.name] = 0
        return node

    def forget_host(self, host: FaultRunNode) -> None:
        """Treat `host` as a new node from here on, after it has lost its disk.

        The former node's votes still count, as do the epochs in which it owned slots and acknowledged writes, provided
        that some remaining disk holds them. Higher epochs, which were still in flight, were lost with its disk. They
        are released: a node that takes such an epoch cannot know that it was used, and no node claims slots in it any
        more.
        """
        self.forget(host)
        former = f"{host.name} until {self.age_ms} ms"
        self.votes = {(former if name == host.name else name, at): peer for (name, at), peer in self.votes.items()}
        known = max((peer.saved.current_epoch for peer in self.hosts if peer.saved is not None), default=0)
        self._owned = {
            epoch: {former if name == host.name else name: bits for name, bits in owned.items()}
            for epoch, owned in self._owned.items()
            if epoch <= known
        }
        numbers = {slot: max(_find_saved_number(peer, slot) for peer in self.hosts) for slot in SLOTS}
        self._ack_ranks = {
            slot: (min(number, numbers[slot]), min(epoch, known)) for slot, (number, epoch) in self._ack_ranks.items()
        }
        self._shards = {key: shard for key, shard in self._shards.items() if key[1] <= numbers[key[0]]}

    # Faults -------------------------------------------------------------------------------------------------------

    def register_fault(self, hosts: Iterable[FaultRunNode], duration_ms: int, undo: Callable[[], None]) -> None:
        """Mark `hosts` as affected by a fault, and call `undo` after `duration_ms` or at the end of the run."""
        names = [host.name for host in hosts]
        for name in names:
            self.active_faults[name] += 1

        def end() -> None:
            if end in self.pending:
                self.pending.remove(end)
                undo()
                for name in names:
                    self.active_faults[name] -= 1
                    self.calm_since_ms[name] = self.now_ms

        self.pending.append(end)
        self.clock.call_later(duration_ms, end)

    def is_calm(self, name: str, for_ms: int) -> bool:
        """Return whether no fault has affected the host `name` for the last `for_ms`."""
        return not self.active_faults[name] and self.now_ms - self.calm_since_ms[name] >= for_ms

    def on_crash(self, node: FaultRunNode) -> None:
        """Count a crash of `node` and schedule its restart."""
        self.counts.crashes += 1
        self.counts.torn += bool(node.disk)
        self.register_fault([node], self.random.choice([50, 500, 2500, 9000]), lambda: self.restart(node))

    def is_last_copy(self, node: FaultRunNode) -> bool:
        """Return whether `node` must keep its data through a crash, for the run to stay within what the mode promises."""
        return False

    def restart(self, node: FaultRunNode) -> None:
        """Start `node` if it is down."""
        if not node.running:
            node.start()

    # Clients ------------------------------------------------------------------------------------------------------

    def begin_writing(self) -> None:
        """Send a write to whichever host accepts it, and schedule the next. Clients can always reach every host."""
        if self.is_over:
            return
        self._written += 1
        hosts = self.hosts[:]
        self._clients.shuffle(hosts)
        value = self._written * len(SLOTS) + self._clients.randrange(len(SLOTS))
        self.send_write(hosts, value)
        self.clock.call_later(WRITE_EVERY_MS, self.begin_writing)

    def send_write(self, hosts: list[FaultRunNode], value: int) -> bool:
        """Offer the write `value` to each of `hosts` in turn, and return whether one has accepted it."""
        return any(host.handle_client_write(value) for host in hosts)

    def on_write_acknowledged(self, node: FaultRunNode, value: int) -> None:
        """Record that `node` has acknowledged the write `value`, and check that it was entitled to."""
        slot = slot_of(value)
        rank, highest = _get_rank(node, slot), self._ack_ranks.get(slot, (0, 0))
        self.acks.append((self.now_ms, node.name, value))
        self.counts.acknowledged += 1
        if node.cluster.slot_owner(slot) is not node.cluster.myself and self._has_moved_with_slot(node, slot, value):
            return
        successors = [
            other.name
            for other in self.hosts
            if other is not node and other.running and other.cluster.served_slots[slot] and _get_rank(other, slot) > rank
        ]
        if (
            slot not in self.overridden
            and (successors or rank < highest)
            and not self._has_moved_with_slot(node, slot, value)
        ):
            self.late.add(value)
            assert self.lenient, (
                f"{node.name} acknowledges a write to slot {slot} with rank {rank}, {successors or 'a peer'} has served "
                f"it with a greater one, {self}"
            )
        self._ack_ranks[slot] = max(rank, highest)

    def _has_moved_with_slot(self, node: FaultRunNode, slot: int, value: int) -> bool:
        """Return whether `node` has handed `slot` over, or another shard that has owned it since holds `value`.

        A withheld reply may be sent after its slot has migrated together with the write.
        """
        number = _get_rank(node, slot)[0]
        if number > node.written_numbers.get(value, number):
            return any(value in host.writes for host in self.hosts if host is not node) or value in node.writes
        return any(_get_rank(host, slot)[0] > number and value in host.writes for host in self.hosts if host is not node)

    def on_write_logged(self, node: FaultRunNode) -> None:
        """Schedule the replicas of `node` to read the write that it has just added to its replication stream."""
        for other in self.hosts:
            if other.following[0] == node.id:
                self.clock.call_later(self.network.draw_delay_ms(), other.on_primary_write)

    # Checks -------------------------------------------------------------------------------------------------------

    def check_message(self, node: SimNode, link: int, message: Message) -> None:
        super().check_message(node, link, message)
        if isinstance(message, Ping) and message.header.primary is None:
            self._advertised.setdefault((node.name, message.header.config_epoch), set()).add(message.header.slots)
        if (
            isinstance(message, Update)
            and link in node.ends
            and node.has_numbers
            and self.checks_owners
            and not self.lenient
        ):
            connection, end = node.ends[link]
            for host in self.hosts:
                if host.id == message.node and host is not node and host is not connection.other_end(end).host:
                    owned = self._owned.get(message.config_epoch, {}).get(host.name, 0)
                    extra = int.from_bytes(message.slots, "little") & ~(owned | host.cluster.slotmap.bits(host.id))
                    for slots in self._advertised.get((host.name, message.config_epoch), set()):
                        extra &= ~int.from_bytes(slots, "little")
                    assert not extra, (
                        f"{node.name} says that {host.name} owns slot {extra.bit_length() - 1} in epoch "
                        f"{message.config_epoch}, {self}"
                    )

    def check_disk(self, node: FaultRunNode, before: SavedState | None, after: SavedState) -> None:
        """Check that a new version of nodes.conf does not move any epoch or vote backwards."""
        if before is None:
            return
        assert after.current_epoch >= before.current_epoch, f"{node.name}'s epoch on disk decreased, {self}"
        assert after.last_vote_epoch >= before.last_vote_epoch, f"{node.name}'s vote on disk decreased, {self}"
        for peer, other in ((before, after),):
            (then,) = [entry for entry in peer.nodes if entry.flags & NodeFlag.MYSELF]
            (now,) = [entry for entry in other.nodes if entry.flags & NodeFlag.MYSELF]
            went_back = now.config_epoch < then.config_epoch and now.primary is None
            assert not went_back, f"{node.name}'s config epoch on disk decreased, {self}"

    def check(self, node: SimNode) -> None:
        super().check(node)
        assert isinstance(node, FaultRunNode)
        cluster = node.cluster
        if node.lost_slots:
            node.drop_slots()
        if self._versions.get(node.name) != (node.incarnation, cluster.slotmap.version):
            self._versions[node.name] = node.incarnation, cluster.slotmap.version
            self._check_numbers(node)
        assert cluster.current_epoch < FORGED_EPOCH, f"{node.name} accepted a stranger's epoch, {self}"
        myself = cluster.myself
        former, node.replica_of = node.replica_of, None if myself.primary is None else myself.primary.id
        if former is not None and myself.is_primary and myself.slot_count:
            self._check_promotion(node, former)
            node.delete_strays()

    def _check_numbers(self, node: FaultRunNode) -> None:
        """Check that no other shard has owned a slot of `node` under the same handover number."""
        own_bits, shard = node.cluster.slotmap.bits(node.id), node.cluster.shard_name
        for slot in SLOTS:
            if own_bits >> slot & 1 and slot not in self.overridden:
                number = _get_rank(node, slot)[0]
                other = self._shards.setdefault((slot, number), shard)
                assert other == shard, f"{node.name} is in the second shard to own slot {slot} under number {number}, {self}"

    def _check_promotion(self, winner: FaultRunNode, former: NodeId) -> None:
        """Check that `winner` was entitled to replace the primary `former`: its votes, its data, and that no rival was
        better.
        """
        self.counts.promotions += 1
        cluster, timeout_ms = winner.cluster, self.timeout_ms
        epoch = cluster.myself.config_epoch
        voters = [name for (name, at), candidate in self.votes.items() if at == epoch and candidate == winner.id]
        needed = quorum(cluster.voter_count)
        assert len(voters) >= needed, f"{winner.name} is elected in epoch {epoch} with {voters} of {needed} votes, {self}"
        # Its former primary may have notified it late that it belongs to another shard.
        shards = {cluster.shard_name, *(host.cluster.shard_name for host in self.hosts if host.id == former)}
        assert winner.data_shard in shards, f"{winner.name} takes over a shard without its data, {self}"
        failures = [
            self.now_ms - (host.now_ms - host.cluster.members[former].fail_since_ms)
            for host in self.list_running_nodes()
            if former in host.cluster.members and host.cluster.members[former].is_failed
        ]
        in_grace_period = failures and self.now_ms - min(failures) < grace_period_ms(timeout_ms)
        calm = all(name in self.active_faults and self.is_calm(name, CALM_MS) for name in voters)
        if self.lenient or not in_grace_period or not calm:
            return
        for rival in self.hosts:
            if rival is winner or not self._is_eligible_rival(rival, former):
                continue
            self.counts.with_rivals += 1
            past_offset = rival.get_past_offset(timeout_ms)
            assert past_offset <= len(winner.writes), (
                f"{winner.name} with {len(winner.writes)} is promoted over {rival.name}, "
                f"which has had {past_offset} for a full timeout, "
                f"{self}"
            )

    def _is_eligible_rival(self, rival: FaultRunNode, former: NodeId) -> bool:
        """Return whether `rival` is a healthy replica of the primary `former` that could have been elected."""
        if not rival.running or rival.paused_events is not None or not self.is_calm(rival.name, CALM_MS):
            return False
        myself = rival.cluster.myself
        is_replica = myself.primary is not None and myself.primary.id == former
        willing = not myself.flags & NOFAILOVER and rival.link_heard_ms is not None and not rival.reports_stale_data
        willing = willing and rival.data_shard == rival.cluster.shard_name
        willing = willing and rival.cluster.history.origin is DataOrigin.LIVE and is_in_sync(rival.cluster, myself)
        if myself.primary is not None and not myself.primary.is_failed:  # It may have given up on a restarted primary.
            willing = willing and rival.cluster.challenge.stage is not ChallengeStage.ABANDONED
        return is_replica and willing and self.now_ms - rival.born_ms >= CALM_MS

    # The end of the run -----------------------------------------------------------------------------------------------

    def settle(self) -> None:
        """End all faults, make the repairs that an operator would make, and wait until all nodes agree and every slot
        is owned.
        """
        self.is_healing = True
        while self.pending:
            self.pending[0]()
        self.network.heal()
        for host in self.hosts:
            host.scheduled_crash = None
            host.rate = None
            if host.paused_events is not None:
                host.resume()
        for host in self.hosts:
            self.restart(host)
        healed_ms = self.now_ms
        if self.replaced:
            self.run(AGREED_WITHIN_MS // 2)
            self._replace_members()
        self.clock.call_later(AGREED_WITHIN_MS // 2, self._assign_slots_of_dissolved_shards)
        self.run_until(self._agree_on_owners, AGREED_WITHIN_MS, "agreement after healing")
        self.counts.healed_ms = self.now_ms - healed_ms
        self._close_slots()
        self.run_until(lambda: self.has_converged(self.hosts), AGREED_WITHIN_MS, "agreement after repair")
        self.is_over = True
        self.run(3000)
        # A connection attempt from before the faults ended may still make one node mark another as failed for a while.
        self.run_until(lambda: self.has_converged(self.hosts), AGREED_WITHIN_MS, "agreement that lasts")
        # A replica with more data than its primary resolves that by a failover, which the others then have to learn of.
        self.run_until(
            lambda: not self._find_out_of_sync_replicas() and self.has_converged(self.hosts),
            AGREED_WITHIN_MS,
            "replicas in sync",
        )
        self.check_end()

    def _assign_slots_of_dissolved_shards(self) -> None:
        """Do what `fix` does for an empty slot that was handed to a shard whose last node had just joined another.

        A target that imports a slot stays in its shard, but `resize` hands slots over without asking the target.
        """
        shards = {host.cluster.shard_name for host in self.hosts}
        for host in self.hosts:
            cluster = host.cluster
            bits = records_to_bits(record for record in cluster.handovers.table.records if record.shard not in shards)
            unassigned = [slot for slot in bits_to_slots(bits) if cluster.slotmap.owner_of(slot) is None]
            slots = [slot for slot in unassigned if slot not in SLOTS and not self._find_claimants(slot)]
            if slots and cluster.myself.owns_slots:
                host.apply_effects(cluster.operations.add_slots(slots, host.now_ms))

    def _agree_on_owners(self) -> bool:
        """Return whether all nodes are up, agree on the owners and numbers of the slots, and have no handover pending."""
        clusters = [host.cluster for host in self.hosts]
        if not all(each.ok and not each.handovers.pending and not each.handovers.wanted for each in clusters):
            return False
        maps = {frozenset((node, each.slotmap.bits(node)) for node in each.slotmap.owners()) for each in clusters}
        return len(maps) == 1 >= len({each.handovers.digest for each in clusters if not each.myself.lacks_numbers})

    def _find_claimants(self, slot: int) -> list[FaultRunNode]:
        return [host for host in self.hosts if host.cluster.slotmap.bits(host.id) >> slot & 1]

    def _find_out_of_sync_replicas(self) -> list[str]:
        """Return the names of the replicas whose data differs from their primary's."""
        names = []
        for host in self.hosts:
            primary = next((peer for peer in self.hosts if peer.id == host.following[0]), None)
            if primary is not None and primary.writes != host.writes:
                names.append(host.name)
        return names

    def _replace_members(self) -> None:
        """Add the hosts that lost their disks to the cluster as new nodes in place of the old ones, as with redis-cli."""
        gone = {former for _, former in self.replaced}
        newcomers = [host for host in dict.fromkeys(host for host, _ in self.replaced) if host.id not in gone]
        old = [host for host in self.hosts if host not in newcomers] or newcomers[:1]
        for host in 2 * self.hosts:  # One FORGET can let a node hand its last slots to the other lost node, and follow it.
            mine = host.cluster.myself.primary
            if mine is not None and mine.id in gone:  # It has no data to take over with, or no voters are left.
                heads = {peer.id for peer in host.cluster.members.values() if peer.is_primary and peer.slot_count} - gone
                if heads:
                    host.apply_effects(host.cluster.operations.replicate(min(heads), True, host.now_ms))
                else:
                    host.replica_of = None  # This promotion is not an election.
                    host.apply_effects(host.cluster.operations.failover(FailoverMode.TAKEOVER, host.now_ms))
                    self.run(1000)
            for former in sorted(gone):
                member = host.cluster.members.get(former)
                if member is not None and host.cluster.myself.primary is not member:
                    host.apply_effects(host.cluster.operations.forget(former, host.now_ms))
        for host in newcomers:
            if host is not old[0]:
                host.apply_effects(host.cluster.operations.meet(old[0].ip, PORT, BUS_PORT, host.now_ms))
        self.run_until(lambda: self._all_joined(), AGREED_WITHIN_MS, "acquaintance with newcomers")
        for host in newcomers:
            self._assign_role(host)
            self.run(1000)

    def _all_joined(self) -> bool:
        ids = {host.id for host in self.hosts}
        return all(
            ids <= host.cluster.members.keys() and not any(peer.flags & HANDSHAKE for peer in host.cluster.members.values())
            for host in self.hosts
        )

    def _assign_role(self, host: FaultRunNode) -> None:
        """Assign the unowned slots to the new node `host`, or else make it a replica of the primary with the fewest
        replicas.

        A node that lost its disk during a reshard may have lost that slot and become a replica of the winner. The
        unowned slots then go to its primary.
        """
        if host.cluster.myself.is_replica:
            host = next(peer for peer in self.hosts if peer.id == host.following[0])
        cluster = host.cluster
        owned = 0
        for other in self.hosts:
            owned |= other.cluster.slotmap.bits(other.id)
        free = ALL_SLOTS & ~owned
        if free:
            slots = [slot for slot in range(free.bit_length()) if free >> slot & 1 and cluster.slot_owner(slot) is None]
            self.overridden.update(slots)
            host.apply_effects(cluster.operations.add_slots(slots, host.now_ms))
            host.apply_effects(cluster.operations.bump_epoch(host.now_ms))
        elif cluster.myself.is_primary and not cluster.myself.slot_count:
            heads = [peer for peer in cluster.members.values() if peer.is_primary and peer.slot_count]
            fewest = min(heads, key=lambda peer: (len(peer.replicas), peer.id))
            host.apply_effects(cluster.operations.replicate(fewest.id, False, host.now_ms))

    def _close_slots(self) -> None:
        """Do what `redis-cli --cluster fix` does: move the keys of open slots to their owners, then close the slots."""
        for host in self.hosts:
            slotmap = host.cluster.slotmap
            for slot in [*slotmap.importing, *slotmap.migrating]:
                owner = self.owner_of(slot)
                if host.cluster.myself.is_primary and host is not owner:
                    self.copy_keys(slot, host, owner)
                    host.delete_slot(slot)
                if host.cluster.myself.is_primary:
                    begin_setslot(host, SetSlotRequest(slot, SlotAction.STABLE))

    def copy_keys(self, slot: int, source: FaultRunNode, target: FaultRunNode) -> None:
        """Copy the keys of `slot` from `source` to `target`, as MIGRATE does before it deletes them."""
        there = contents(target.writes)[slot]
        target.writes = target.writes + [value for value in source.values(slot) if value not in there]
        self.on_write_logged(target)

    def owner_of(self, slot: int) -> FaultRunNode:
        """Return the single node that claims `slot` in its own slot map."""
        owners = self._find_claimants(slot)
        assert len(owners) == 1, f"slot {slot} has owners {[host.name for host in owners]}, {self}"
        return owners[0]

    def check_end(self) -> None:
        """Check that every slot is owned and served and that replicas match their primaries, and count the lost writes."""
        assert self.has_converged(self.hosts), f"agreement did not last, {self}"
        bits = 0
        for host in self.hosts:
            own = host.cluster.slotmap.bits(host.id)
            assert not bits & own, f"slots of {host.name} are owned twice, {self}"
            bits |= own
            assert not own or host.cluster.ok, f"{host.name} is not ok, {self}"
        assert bits == ALL_SLOTS, f"slots without an owner, {self}"
        assert not self._find_out_of_sync_replicas(), (
            f"{self._find_out_of_sync_replicas()} lack their primaries' data, {self}"
        )
        held = {slot: contents(self.owner_of(slot).writes)[slot] for slot in SLOTS}
        lost = [value for _, _, value in self.acks if value not in held[slot_of(value)]]
        self.counts.lost = len(lost)
        self.counts.lost_late = len(self.late & set(lost))
        self.counts.votes = len(self.votes)
