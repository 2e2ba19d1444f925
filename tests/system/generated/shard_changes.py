"""The steps of an overlapping plan that add and remove shards, and the record of which host is in which shard.

A step that does not apply returns False. Steps look inside the nodes to choose their targets.
"""

from random import Random

from hashslot.cluster.slots import key_slot
from hashslot.gossip.detector import quorum
from tests.support.simulated.hosts import Host
from tests.support.simulated.platform import SimulatedPlatform
from tests.system.generated.interrupted_operations import InterruptedOperations
from tests.system.generated.overlapping_faults import OverlappingFaults
from tests.system.generated.promises import Departure, FaultRecord
from tests.system.generated.recorded_clients import KEYS
from tests.system.generated.world import World

_KEY_SLOTS = [key_slot(key.encode()) for key in KEYS]


class ShardChanges:
    """The steps, by the names that plans use."""

    def __init__(
        self,
        world: World,
        platform: SimulatedPlatform,
        record: FaultRecord,
        faults: OverlappingFaults,
        operations: InterruptedOperations,
    ) -> None:
        self._world, self._platform, self._record = world, platform, record
        self._faults, self._operations, self._get_view = faults, operations, platform.get_cluster_view
        self._numbers: dict[str, int] = {}
        """The number of each shard, by the name that its nodes have for it."""

    # The record -------------------------------------------------------------------------------------------------------

    def update_record(self) -> None:
        """Record which hosts have changed their shards, and which shards are empty.

        A host that has been reset stays in its shard until it replicates a known shard, or gets slots.
        """
        record, now_s = self._record, self._world.now_s
        for host in self._world.hosts:
            view, former = self._get_view(host), record.shards.get(host.name)
            if former is None or view.myself.owns_slots:
                self._numbers.setdefault(view.shard_name, len(self._numbers))
            elif view.myself.primary is None:
                continue
            record.shards[host.name] = shard = self._numbers.get(view.shard_name, former)
            if former not in (None, shard):
                self._world.note(f"{host.name} has moved from shard {former} to shard {shard}")
                self._world.counts["changes of a node's shard"] += 1
                record.departures.append(Departure(host.name, former, now_s))
        owning = {record.shards[host.name] for host in self._world.hosts if self._get_view(host).myself.owns_slots}
        empty = set(self._numbers.values()) - owning
        if not record.empty_shards or record.empty_shards[-1][1] != empty:
            record.empty_shards.append((now_s, empty))

    def keep_record_current(self) -> None:
        while True:
            self._world.actors.sleep(0.02)
            self.update_record()

    # Growing ----------------------------------------------------------------------------------------------------------

    def _get_own_bits(self, host: Host) -> int:
        return self._get_view(host).slotmap.bits(host.node_id)

    def _list_empty_primaries(self) -> list[Host]:
        """Return a running primary of each empty shard that no step is removing."""
        primaries = []
        for shard in self._faults.list_empty_shards():
            if not any(host in self._operations.forgotten for host in shard):
                primaries += [host for host in shard if host.is_running and self._get_view(host).myself.is_primary][:1]
        return primaries

    def add_shards(self, random: Random) -> bool:
        """Let one primary give a slot to each empty shard at once, preferably a slot with a key."""
        owners, targets = self._faults.list_owners(), self._list_empty_primaries()
        if not (owners and targets):
            return False
        source = random.choice([host for host in owners if host in self._faults.involved] or owners)
        self._faults.involved = source, *targets
        if self._could_form_second_majority(source, len(targets)):
            self._record.splitting_growths_s.append(self._world.now_s)
        bits = self._get_own_bits(source) & ~self._operations.get_open_bits()
        with_keys = [slot for slot in random.sample(_KEY_SLOTS, len(_KEY_SLOTS)) if bits >> slot & 1]
        results = []
        for target in targets:
            slot = with_keys.pop() if with_keys else bits.bit_length() - 1
            if bits:
                bits &= ~(1 << slot)
                results.append(self._operations.move_bits(1 << slot, source, target))
        return any(results)

    def _could_form_second_majority(self, source: Host, added: int) -> bool:
        """Return whether `source` is partitioned from a majority, and would not need that with `added` more voters."""
        owners, can_connect = self._faults.list_owners(), self._platform.network.can_connect
        reached = sum(can_connect(source.ip, host.ip) and can_connect(host.ip, source.ip) for host in owners)
        return len(owners) - reached >= quorum(len(owners)) and reached + added >= quorum(len(owners) + added)

    # Shrinking --------------------------------------------------------------------------------------------------------

    def _empty_shard(self, source: Host, target: Host) -> bool:
        """Start to move all slots of `source` to `target`, unless one of them is open."""
        bits = self._get_own_bits(source)
        return (
            bool(bits) and not bits & self._operations.get_open_bits() and self._operations.move_bits(bits, source, target)
        )

    def _owns_key(self, host: Host) -> bool:
        return any(self._get_own_bits(host) >> slot & 1 for slot in _KEY_SLOTS)

    def remove_shard(self, random: Random) -> bool:
        if len(owners := self._faults.list_owners()) < 2:
            return False
        source = random.choice(self._faults.prefer_focus(owners, random))
        self._faults.involved = source, random.choice([host for host in owners if host is not source])
        return self._empty_shard(*self._faults.involved)

    def shrink_behind_partition(self, random: Random) -> bool:
        """Remove the only shards that know of a replica's absence. Then leave that replica with the remaining shards."""
        world, faults, owners = self._world, self._faults, self._faults.list_owners()
        pair = self._operations.choose_replica(random)
        if len(owners) < 3 or not pair or pair[1] not in owners:
            return False
        replica, primary = pair
        if not self._owns_key(primary):  # It would have no writes to lose.
            primary = random.choice([host for host in owners if self._owns_key(host)] or [primary])
            replica = next((host for host in faults.list_shard(primary) if host is not primary), replica)
        others = random.sample([host for host in owners if host is not primary], len(owners) - 1)
        witnesses, remaining = others[: quorum(len(owners)) - 1], others[quorum(len(owners)) - 1 :]
        unaware = [host for owner in remaining for host in faults.list_shard(owner)]
        departed = [host for owner in witnesses for host in faults.list_shard(owner)]
        # The replica must not reach its primary between the two partitions, or it would get the retransmitted writes.
        with faults.end_by_itself(), faults.separate([primary], [replica, *unaware]):
            with faults.separate([replica]):
                world.actors.sleep(random.uniform(0.8, 2) * world.node_timeout_s)
                for index, source in enumerate(witnesses):
                    self._empty_shard(source, remaining[index % len(remaining)])
                view = self._get_view(remaining[0])
                world.actors.poll(lambda: view.voter_count <= len(remaining) + 1, random.choice((0.1, 3, 3, 3)))
                world.actors.sleep(0.1)
            with faults.end_by_itself(), faults.separate([primary, *departed]):
                world.actors.sleep(random.uniform(2, 4) * world.node_timeout_s)
        return True

    def forget_empty_shard(self, random: Random) -> bool:
        """Remove the nodes of an empty shard from the cluster, as `del-node` does, and add them again as a new shard."""
        operations, shards = self._operations, self._faults.list_empty_shards()
        if operations.forgotten or not shards:
            return False
        shard = random.choice(shards)
        if any(self._get_view(host).slotmap.imports or self._get_view(host).slotmap.importing for host in shard):
            return False
        operations.forgotten = shard
        with self._faults.record_outage():
            for leaving in sorted(shard, key=lambda host: self._get_view(host).myself.is_primary):
                for host in self._world.list_members():
                    if host not in shard:
                        operations.send(host, "CLUSTER", "FORGET", leaving.node_id)
                operations.send(leaving, "CLUSTER", "RESET", "SOFT")
            operations.add_forgotten_hosts()
        return True
