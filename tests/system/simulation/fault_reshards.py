"""An operator who assigns slots in a fault run: with the commands of redis-cli, by overrides, or to add and remove shards.

Atomic migrations need whole nodes, and are left to the generated test.
"""

from collections.abc import Callable
from contextlib import suppress
from random import Random

from hashslot.cluster.events import ClusterError
from hashslot.cluster.ownership import handovers, setslot
from hashslot.cluster.ownership.setslot import Procedure, SetSlotRequest, SlotAction
from hashslot.cluster.slotmap import slots_to_bits
from hashslot.cluster.synchronous import in_sync_set
from hashslot.gossip.sync_status import SyncStage
from tests.support.fakes.setslot import TIMEOUT_MS, begin_setslot, list_connected_replicas
from tests.system.simulation.fault_nodes import SLOTS, FaultRunNode
from tests.system.simulation.fault_run import FaultRun

PAUSES_MS = (1, 1, 20, 300, 1500)
POLL_MS = 5


class Reshard:
    """The move of one slot. Like redis-cli, it stops at the first error and leaves the slot open."""

    def __init__(self, fault_run: FaultRun, random: Random, slot: int, source: FaultRunNode, target: FaultRunNode) -> None:
        self.fault_run, self.random, self.slot, self.source, self.target = fault_run, random, slot, source, target
        others = [host for host in fault_run.hosts if host not in (source, target) and host.cluster.myself.is_primary]
        ends = [target, source] if random.random() < 0.7 else [source, target]
        self.steps: list[Callable[[], None]] = [
            lambda: self._set_slot(target, SlotAction.IMPORTING, source),
            lambda: self._set_slot(source, SlotAction.MIGRATING, target),
            self._migrate_keys,
            *(lambda host=host: self._set_slot(host, SlotAction.NODE, target) for host in ends + others),  # type: ignore[misc]
        ]

    def run_next_step(self) -> None:
        if self.steps and not self.fault_run.is_healing:
            self.steps.pop(0)()

    def _go_on(self) -> None:
        self.fault_run.clock.call_later(self.random.choice(PAUSES_MS), self.run_next_step)

    def _answers(self, host: FaultRunNode) -> bool:
        """Return whether `host` runs a command about the slot now."""
        is_up = host.running and host.paused_events is None and not host.cluster.loading
        return is_up and host.cluster.myself.is_primary

    def _set_slot(self, host: FaultRunNode, action: SlotAction, peer: FaultRunNode) -> None:
        if not self._answers(host):
            return
        cluster, incarnation = host.cluster, host.incarnation
        request, has_keys = SetSlotRequest(self.slot, action, peer.id), bool(host.values(self.slot))
        try:
            procedure = setslot.choose_procedure(cluster, request, has_keys, host.now_ms)
            is_override = procedure is Procedure.OVERRIDE and cluster.slot_owner(self.slot) is not cluster.myself
            if is_override and self.slot not in cluster.slotmap.importing:
                return  # The slot has moved on, which one operator would know.
            if cluster.settings.sync_eligible and (is_override or not self._reaches_in_sync_set(host)):
                return  # The promise does not cover an override, and no reply is sent before the commit.
            if setslot.find_target_to_close_first(cluster, request) is not None:
                return  # This late command would cancel the next move of the slot, and leave its keys on that target.
            if is_override:
                self.fault_run.overridden.add(self.slot)
            begin_setslot(host, request, has_keys)
        except ClusterError:
            return
        deadline_ms = self.fault_run.now_ms + TIMEOUT_MS

        def reply_if_done() -> None:
            if not host.running or host.incarnation != incarnation:
                return
            if procedure not in (Procedure.HANDOVER, Procedure.REQUEST):
                self._go_on()
            elif setslot.get_awaited_bits(cluster) >> self.slot & 1 and self.fault_run.now_ms < deadline_ms:
                self.fault_run.clock.call_later(POLL_MS, reply_if_done)
            elif not setslot.end_wait(cluster, request):
                self._go_on()

        reply_if_done()

    def _reaches_in_sync_set(self, host: FaultRunNode) -> bool:
        connected = {replica.id for replica in list_connected_replicas(host)}
        return host.running and host.cluster.sync.stage is SyncStage.ACTIVE and connected >= set(host.cluster.sync.counted)

    def _migrate_keys(self) -> None:
        """Copy the keys to the target, and delete them on the source when the target has answered."""
        slot, source, target, incarnation = self.slot, self.source, self.target, self.source.incarnation

        def is_migrating() -> bool:
            is_same = self._answers(source) and source.incarnation == incarnation and source.cluster.ok
            return is_same and source.cluster.slotmap.migrating.get(slot) == target.id

        def delete(is_answered: bool) -> None:
            if is_answered and is_migrating() and not self.fault_run.is_healing:
                source.delete_slot(slot)
                self.fault_run.on_write_logged(source)
                self.fault_run.counts.moves += 1
                source.hold_reply(lambda is_kept: self._go_on() if is_kept else None)

        accepts = self._answers(target) and target.cluster.ok and not in_sync_set.has_too_few_replicas(target.cluster)
        if is_migrating() and accepts and slot in target.cluster.slotmap.importing:
            self.fault_run.copy_keys(slot, source, target)
            target.hold_reply(delete)


def reshard(fault_run: FaultRun, random: Random) -> None:
    """Start moving a slot with SETSLOT and MIGRATE. Like redis-cli, this skips slots that are already open."""
    up = [host for host in fault_run.hosts if host.running and host.paused_events is None]
    primaries = [host for host in up if host.cluster.myself.owns_slots]
    if len(primaries) < 2:
        return
    source, target = random.sample(primaries, 2)
    opened = {slot for host in up for slot in (*host.cluster.slotmap.migrating, *host.cluster.slotmap.importing)}
    slots = [slot for slot in SLOTS if source.cluster.served_slots[slot] and slot not in opened]
    if slots:
        # Slots that have moved before are preferred, so that they go back and forth.
        moved = [slot for slot in slots if source.cluster.handovers.table.get_number(slot)]
        Reshard(fault_run, random, random.choice(moved + slots), source, target).run_next_step()


def override(fault_run: FaultRun, random: Random) -> None:
    """Assign one of a few slots to any primary with SETSLOT NODE, on one or two nodes that need not take part."""
    primaries = [host for host in fault_run.list_running_nodes() if host.cluster.myself.is_primary]
    if not primaries:
        return
    slot, owner = random.choice(SLOTS[:3]), random.choice(primaries)
    fault_run.overridden.add(slot)
    owners = dict.fromkeys(random.choices([owner, random.choice(primaries)], k=2), owner)
    if random.random() < 0.3:  # Another primary takes the slot at the same moment.
        rival = random.choice(primaries)
        owners[rival] = rival
    for host, owner in owners.items():
        assert isinstance(host, FaultRunNode)
        with suppress(ClusterError):
            if host.running:
                begin_setslot(host, request := SetSlotRequest(slot, SlotAction.NODE, owner.id), bool(host.values(slot)))
                setslot.end_wait(host.cluster, request)


def hand_over(source: FaultRunNode, target: FaultRunNode, bits: int) -> bool:
    """Begin to hand the empty slots `bits` to `target`. Return False if `source` may not do that now."""
    cluster, member = source.cluster, source.cluster.members[target.id]
    number = cluster.handovers.table.choose_number(bits, is_grant=False)
    is_known = member.shard_id is not None and handovers.is_numbered_move(cluster, member)
    if not is_known or cluster.is_failing_over or not handovers.may_hand_over(cluster, bits, number):
        return False
    handovers.begin_handover(cluster, bits, number, cluster.get_shard_name(member), source.now_ms)
    source.apply_effects(cluster.operations.finish_step(source.now_ms))
    return True


def resize(fault_run: FaultRun, random: Random) -> None:
    """Change the number of shards: give each empty primary a slot, or empty a primary whose slots no client uses.

    A spare replica may become an empty primary instead.
    """
    up = [host for host in fault_run.hosts if host.running and host.paused_events is None]
    owners = [host for host in up if host.cluster.myself.owns_slots and host.cluster.ok]
    if not owners:
        return
    source = random.choice(owners)
    own_bits, members = source.cluster.slotmap.bits(source.id), source.cluster.members
    unused_bits = own_bits & ~slots_to_bits(SLOTS)
    targets = [host for host in up if host is not source and host.id in members and members[host.id].is_primary]
    empty = [host for host in targets if not members[host.id].slot_count]
    if targets and own_bits == unused_bits:
        fault_run.counts.resizes += hand_over(source, random.choice(targets), own_bits)
    elif empty and random.random() < 0.7:
        for target in empty:
            if unused_bits and source.running:
                last_bit = 1 << unused_bits.bit_length() - 1
                unused_bits &= ~last_bit
                fault_run.counts.resizes += hand_over(source, target, last_bit)
    else:
        _detach_spare_replica(fault_run, random, up)


def _detach_spare_replica(fault_run: FaultRun, random: Random, hosts: list[FaultRunNode]) -> None:
    """Make one of `hosts` that is a replica with a sibling an empty primary."""
    spares = [host for host in hosts if host.cluster.myself.primary and len(host.cluster.myself.primary.replicas) > 1]
    if not spares or fault_run.is_last_copy(host := random.choice(spares)):  # Its primary may just have crashed.
        return
    with suppress(ClusterError):
        effects = host.cluster.operations.leave_shard(host.now_ms)
        host.replica_of = None  # This promotion is not an election.
        host.apply_effects(effects)
