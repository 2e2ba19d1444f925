"""The steps of an overlapping plan that bring their own clients, because the usual ones would miss the decisive moment."""

from random import Random

from hashslot.cluster.slots import key_slot
from hashslot.verify.history import Action
from tests.support.simulated.hosts import Host
from tests.support.simulated.platform import SimulatedPlatform
from tests.system.generated.connection import PATIENCE_S
from tests.system.generated.overlapping_faults import OverlappingFaults
from tests.system.generated.promises import FaultRecord, History
from tests.system.generated.recorded_clients import KEYS, RecordedClient
from tests.system.generated.world import World


class RoundClients:
    """The steps, by the names that plans use."""

    def __init__(
        self, world: World, platform: SimulatedPlatform, faults: OverlappingFaults, history: History, record: FaultRecord
    ) -> None:
        self._world, self._faults, self._get_view = world, faults, platform.get_cluster_view
        self._history, self._record = history, record

    def write_to_all_keys(self, random: Random) -> bool:
        """Append to each key for a few node timeouts. Each has its own client, which no other shard can keep waiting."""
        actors = self._world.actors
        writers = [actors.spawn(self._keep_writing, key, Random(random.random())) for key in KEYS]
        actors.join(writers, PATIENCE_S)
        return True

    def _keep_writing(self, key: str, random: Random) -> None:
        world, client = self._world, RecordedClient(self._world, self._history, self._record, random)
        end_s = world.now_s + 2.5 * world.node_timeout_s
        while world.now_s < end_s:
            client.attempt(Action.APPEND, key)
            world.actors.sleep(world.node_timeout_s / 5)

    def strand_reader(self, random: Random) -> bool:
        """Partition the primary with the longest timeout. Keep reading from it, while writing to its successor.

        The primary gets no writes meanwhile, because reads would wait behind them.
        """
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
