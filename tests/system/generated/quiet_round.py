"""A round of an overlapping plan in which no client writes, so that every node of a synchronous shard stays complete.

Whichever of them survives must then serve. Unlike `progress.py`, this judge does not ask the nodes if they are eligible.
"""

import signal
from contextlib import closing, suppress
from random import Random

from hashslot.cluster.failover import restarts
from hashslot.cluster.slots import key_slot
from hashslot.cluster.synchronous import in_sync_set
from hashslot.verify.history import Action
from tests.support.simulated.actors import Finding
from tests.support.simulated.hosts import Host
from tests.system.generated.connection import ConnectionLost
from tests.system.generated.overlapping_faults import OverlappingFaults
from tests.system.generated.progress import PROGRESS_TIMEOUTS
from tests.system.generated.recorded_clients import KEYS, REPLY_TIMEOUT_S, RecordedClient
from tests.system.generated.world import World

_MIN_SHARDS = 3
"""With fewer, the other shards are no majority."""


class QuietRound:
    """One round. It starts on a healthy cluster, and ends with all nodes running."""

    def __init__(self, world: World, faults: OverlappingFaults, client: RecordedClient, random: Random) -> None:
        self._world, self._faults, self._client, self._random = world, faults, client, random
        self._platform = world.platform
        self._key = random.choice(KEYS)
        self._shard: list[Host] = []
        self._restarted: set[str] = set()
        self._promoted: set[str] = set()
        self._excused: set[str] = set()
        """The hosts that may have lost their place for a good reason (`_record_excuse`)."""

    def play(self) -> bool:
        """Disturb the nodes of one shard, leave one running, and require that it serves. False if that does not apply."""
        world, faults = self._world, self._faults
        primary = self._find_server(world.hosts)
        if primary is None or not self._is_at_rest():
            return False
        self._shard = faults.list_shard(primary)
        with world.stop_clients(), faults.record_outage():
            world.actors.sleep(REPLY_TIMEOUT_S)
            if len(in_sync_set.list_members(self._platform.get_cluster_view(primary))) + 1 < len(self._shard):
                return False
            self._platform.log_listeners.append(self._record_excuse)
            for _ in range(self._random.randint(1, 4)):
                self._random.choice((self._kill_primary, self._restart_node, self._fail_over, self._pause_node))()
                self._wait_for_server()
            self._require_service(self._random.choice(self._shard))
            self._platform.log_listeners.remove(self._record_excuse)
        for host in self._shard:
            if not host.is_running:
                faults.start(host)
        return True

    def _is_at_rest(self) -> bool:
        """Return whether the cluster has enough shards, and has no slot move that would need a commit."""
        views = [self._platform.get_cluster_view(host) for host in self._world.hosts]
        is_moving = any(view.slotmap.migrating or view.slotmap.importing or view.slotmap.imports for view in views)
        return not is_moving and len(self._faults.list_owners()) >= _MIN_SHARDS

    def _record_excuse(self, name: str, line: str) -> None:
        """Excuse a host that gives up its copy in a full sync, and the others of a host that is promoted and restarted.

        A restarted host does not know what was committed, and the other shards read a new owner's search indexes at once.
        """
        if "Full resync from master" in line:
            self._excused.add(name)
        elif "Failover election won" in line:
            self._promoted.add(name)
        if name in self._promoted & self._restarted:
            self._excused.update(host.name for host in self._shard if host.name != name)

    def _find_server(self, hosts: list[Host]) -> Host | None:
        slot = key_slot(self._key.encode())
        return next(
            (host for host in hosts if host.is_running and self._platform.get_cluster_view(host).served_slots[slot]), None
        )

    def _wait_for_server(self) -> None:
        """Wait until a node serves, and go on either at that very moment or a little later."""
        self._world.actors.poll(lambda: self._find_server(self._shard), 4 * self._world.node_timeout_s + 5, 0.001)
        self._world.actors.sleep(self._random.choice((0, 0, 0.01, 0.1, 1)))

    def _kill_primary(self) -> None:
        primary = self._find_server(self._shard)
        if primary is not None and sum(host.is_running for host in self._shard) > 1:
            self._faults.kill([primary], loses_power=self._random.random() < 0.5)

    def _restart_node(self) -> None:
        host = self._random.choice(self._shard)
        if host.is_running:
            self._faults.kill([host], loses_power=self._random.random() < 0.5)
        self._faults.start(host)
        self._restarted.add(host.name)

    def _fail_over(self) -> None:
        host = self._random.choice([host for host in self._shard if host.is_running])
        self._world.note(f"send CLUSTER FAILOVER to {host.name}")
        with suppress(ConnectionLost), closing(self._world.connect(host, "admin", timeout_s=REPLY_TIMEOUT_S)) as connection:
            connection.call_many([("CLUSTER", "FAILOVER")])
        self._world.actors.poll(lambda: self._find_server([host]), 1, 0.001)

    def _pause_node(self) -> None:
        host = self._random.choice([host for host in self._shard if host.is_running])
        self._world.note(f"pause {host.name} for a while")
        self._platform.send_signal(host, signal.SIGSTOP)
        self._world.actors.sleep(self._random.choice((1, 2.5 * self._world.node_timeout_s, 11)))
        self._platform.send_signal(host, signal.SIGCONT)

    def _require_service(self, survivor: Host) -> None:
        """Leave only `survivor` of the shard running, and require that it serves if it has kept its copy."""
        world = self._world
        self._faults.kill([host for host in self._shard if host.is_running and host is not survivor])
        if not survivor.is_running:
            self._faults.start(survivor)
        limit_s = PROGRESS_TIMEOUTS * max(world.node_timeout_s, 1) + restarts.max_wait_ms(world.node_timeout_s * 1000) / 1000
        is_served = world.actors.poll(
            lambda: survivor.name in self._excused or self._client.attempt(Action.APPEND, self._key, host=survivor),
            limit_s,
            0.2,
        )
        if not is_served:
            raise Finding("complete copy does not serve", f"{survivor.name} has every acknowledged write to {self._key}")
        world.counts["complete copies that have served alone"] += survivor.name not in self._excused
