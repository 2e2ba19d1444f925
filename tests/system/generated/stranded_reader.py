"""A fault of an overlapping plan that brings its own clients, because writes would keep a stale read from being answered."""

from __future__ import annotations

from random import Random

from hashslot.cluster.slots import key_slot
from hashslot.verify.history import Action
from tests.support.simulated.hosts import Host
from tests.support.simulated.platform import SimulatedPlatform
from tests.system.generated.overlapping_faults import OverlappingFaults
from tests.system.generated.promises import FaultRecord, History
from tests.system.generated.recorded_clients import KEYS, RecordedClient
from tests.system.generated.world import World


class StrandedReader:
    """The step, by the name that plans use."""

    def __init__(
        self, world: World, platform: SimulatedPlatform, faults: OverlappingFaults, history: History, record: FaultRecord
    ) -> None:
        self._world, self._faults, self._get_view = world, faults, platform.get_cluster_view
        self._history, self._record = history, record

    def strand_reader(self, random: Random) -> bool:
        """Partition the primary with the longest timeout. Keep reading from it, while writing to its successor."""
        world, faults = self._world, self._faults
        pairs = [(host, key) for host in faults.list_owners() for key in KEYS if self._serves(host, key)]
        if not pairs:
            return False
        primary, key = max(pairs, key=lambda pair: (self._get_view(pair[0]).settings.node_timeout_ms, random.random()))
        faults.involved = [primary]
        client = RecordedClient(world, self._history, self._record, random)
        with faults.end_by_itself(), faults.separate([primary]), self._record.keep_writers_from(primary.name):
            end_s = world.now_s + 1.2 * world.node_timeout_s
            while world.now_s < end_s:
                world.actors.sleep(0.05)
                for host in faults.list_shard(primary):
                    if host is not primary and self._serves(host, key):
                        client.attempt(Action.APPEND, key, host=host)
                world.actors.sleep(0.001)
                client.attempt(Action.READ_LIST, key, host=primary)
        return True

    def _serves(self, host: Host, key: str) -> bool:
        return bool(self._get_view(host).served_slots[key_slot(key.encode())])
