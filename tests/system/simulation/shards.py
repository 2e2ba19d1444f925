"""Views of one shard of a simulated cluster."""

import pytest
from msgspec.structs import replace

from hashslot.cluster.failover.manual_failover import FailoverMode
from hashslot.cluster.slotmap import ranges_to_bits
from hashslot.cluster.slots import SlotRange
from hashslot.cluster.synchronous import sync_epochs, sync_state
from hashslot.cluster.synchronous.sync_state import Membership, RoundPhase
from hashslot.gossip.sync_status import ShardRecord, SyncStatus
from hashslot.simulation.nodes import SimNode
from tests.support.simulated.worlds import are_fully_meshed, start_new_nodes
from tests.system.simulation.fault_nodes import SLOTS, FaultRunNode
from tests.system.simulation.fault_reshards import hand_over
from tests.system.simulation.sync_run import SyncFaultRun


def own_slot(node: SimNode) -> int:
    return node.cluster.slotmap.ranges_of(node.id)[0][0]


def replicas_of(nodes: list[SimNode], primary: SimNode) -> list[SimNode]:
    return [
        node for node in nodes if node.cluster.myself.primary is not None and node.cluster.myself.primary.id == primary.id
    ]


TIMEOUT_MS = 2000
LONG_TIMEOUT_MS = 15_000
LONG_MS = 10 * TIMEOUT_MS


class Shard:
    """A synchronous cluster, with the first shard's nodes at hand."""

    has_voter_list = True
    """False while `test_rules.py` keeps the nodes from agreeing on a list."""

    def __init__(self, replicas: int = 1, shards: int = 3, **settings: object) -> None:
        self.world = world = SyncFaultRun(1)
        world.settings.update(settings)
        world.is_last_copy = lambda node: False
        world.start_planned_cluster(shards * (1 + replicas), replicas)
        world.run_until(world.are_all_replicas_in_sync if world.settings["sync_eligible"] else world.has_converged, 10_000)
        if self.has_voter_list and world.settings["sync_eligible"] and world.settings.get("target_sync_replicas") != 0:
            world.run_until(world.has_listed_the_owners, 10_000)
            for host in world.hosts:
                host.cluster.voters.taken_ms = 0  # As in an older cluster, whose winners do not wait because of the list.
        world.run(0 if world.settings["sync_eligible"] else 500)
        self.primary = world.owner_of(SLOTS[0])
        self.replica, *self.siblings = [host for host in world.hosts if host.following[0] == self.primary.id]
        self.others = [host for host in world.hosts if host.cluster.shard_name != self.primary.cluster.shard_name]
        self.voters = [host for host in self.others if host.cluster.myself.is_voter]
        self._value = 0
        assert self.write(self.primary)

    def write(self, host: FaultRunNode, wait_ms: int = 200) -> bool:
        """Send `host` a write, and return whether it is acknowledged within `wait_ms`."""
        self._value += len(SLOTS)
        self.world.send_write([host], self._value)
        self.world.run(wait_ms)
        return self.world.acks[-1][2] == self._value if self.world.acks else False

    def isolate(self, *hosts: FaultRunNode) -> None:
        names = {host.name for host in hosts}
        self.world.network.partition(names, {host.name for host in self.world.hosts} - names)

    def drop_replica(self) -> None:
        """Pause the replica until the primary has acknowledged a write without it."""
        self.replica.pause()
        assert self.write(self.primary, TIMEOUT_MS)

    def has_all_acknowledged(self, host: FaultRunNode) -> bool:
        return {value for _, _, value in self.world.acks} <= set(host.writes)

    def next_epoch(self, host: FaultRunNode, above: int = 0) -> int:
        return sync_state.next_sync_epoch(above or self.primary.cluster.sync.won, host.id, is_synchronous=True)

    def tell(self, host: FaultRunNode, sender: FaultRunNode, **fields: object) -> ShardRecord:
        """Give `host` a status with `fields` from the primary `sender`, and return its record of the first shard."""
        cluster, status = host.cluster, SyncStatus(sender.cluster.shard_name, is_eligible=True, **fields)
        sync_epochs.on_status(cluster, cluster.members[sender.id], status, True, host.now_ms)
        sync_epochs.after_event(cluster, host.now_ms)
        return cluster.sync.get_record(self.primary.cluster.shard_name)

    def open_round(self) -> ShardRecord:
        """Make the isolated primary ask for a new sync epoch, and return the record of a node that promises it."""
        self.isolate(self.primary)
        sync = self.primary.cluster.sync
        sync.counted[self.replica.id].membership = Membership.LEAVING
        sync_epochs.after_event(self.primary.cluster, self.primary.now_ms)
        assert sync.phase is RoundPhase.ELECTION
        return ShardRecord(self.primary.cluster.shard_name, sync.won, sync.asked)

    def list_replicas(self) -> list[list[FaultRunNode]]:
        """Return the running replicas of each shard, those of the first shard first."""
        running = [host for host in self.world.hosts if host.running]
        return [replicas_of(running, primary) for primary in (self.primary, *self.voters)]

    def fail_over(self, host: FaultRunNode, mode: FailoverMode = FailoverMode.DEFAULT) -> None:
        host.apply_effects(host.cluster.operations.failover(mode, host.now_ms))

    def configure(self, *hosts: FaultRunNode, **settings: object) -> None:
        """Change `settings` on `hosts`, or on all running nodes, until they restart."""
        for host in hosts or self.world.list_running_nodes():
            host.apply_effects(host.cluster.reconfigure(replace(host.cluster.settings, **settings), host.now_ms))


def add_primaries(shard: Shard, count: int) -> list[FaultRunNode]:
    """Add `count` primaries without slots, and wait until they can receive some."""
    world, hosts = shard.world, start_new_nodes(shard.world, count)
    world.meet([shard.primary, *hosts])
    world.run_until(lambda: are_fully_meshed(world.hosts) and all(host.cluster.ok for host in hosts), LONG_MS)
    world.run(TIMEOUT_MS)
    return hosts


def move_slots(source: FaultRunNode, target: FaultRunNode, ranges: list[SlotRange] | None = None) -> None:
    """Move `ranges`, or all slots of `source`, and wait until `target` owns them."""
    ranges = ranges or list(source.cluster.slotmap.ranges_of(source.id))
    bits = ranges_to_bits(ranges)
    for slot in SLOTS:
        if bits >> slot & 1:
            source.world.copy_keys(slot, source, target)
    assert hand_over(source, target, bits)
    for _ in range(TIMEOUT_MS):
        if target.cluster.slotmap.owner_of(ranges[0][0]) == target.id:
            return
        source.world.run(1)
    pytest.fail("the slots have not moved")


def serves(host: FaultRunNode) -> bool:
    """Return whether `host` would execute a read of the first shard's slot now."""
    return bool(host.running and host.cluster.served_slots[SLOTS[0]]) and host.now_ms * 1_000_000 < host.guard.lease_end_ns


def raise_timeouts(shard: Shard, *hosts: FaultRunNode) -> None:
    shard.configure(*hosts, node_timeout_ms=LONG_TIMEOUT_MS)
    shard.world.run(LONG_TIMEOUT_MS // 2)
