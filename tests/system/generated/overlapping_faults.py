"""The steps of a plan whose faults overlap. Each runs as an actor, starts on the cluster as it is, and ends its own fault.

A step that does not apply returns False. Steps look inside the nodes to choose their targets.
"""

from __future__ import annotations

import signal
from collections.abc import Sequence
from contextlib import closing
from random import Random
from typing import Any

from hashslot.cluster.slots import key_slot
from tests.support.simulated.actors import Finding
from tests.support.simulated.hosts import Host
from tests.support.simulated.platform import SimulatedPlatform
from tests.system.generated.connection import ConnectionLost, ErrorReply
from tests.system.generated.promises import FaultRecord, KeyMigration, SlowDisk
from tests.system.generated.recorded_clients import KEYS, REPLY_TIMEOUT_S
from tests.system.generated.world import PASSWORD, World

_KEYS_MOVED_ONE_BY_ONE, _KEYS_MOVED_ATOMICALLY = KEYS[:3], KEYS[3:]


class OverlappingFaults:
    """The steps, by the names that plans use."""

    def __init__(self, world: World, platform: SimulatedPlatform, record: FaultRecord) -> None:
        self._world, self._platform, self._record = world, platform, record
        self._involved: Sequence[Host] = ()
        """The hosts of the latest operation, which faults prefer."""
        self._unmoved_keys = list(_KEYS_MOVED_ONE_BY_ONE)

    def _choose_victims(self, random: Random) -> list[Host]:
        """Return one running host, or none if all are down."""
        running = self._world.list_members()
        involved = [host for host in self._involved if host.is_running]
        return [random.choice(involved if involved and random.random() < 0.7 else running)] if running else []

    def _wait_during_fault(self, random: Random) -> None:
        self._world.actors.sleep(random.uniform(0.3, 1) * random.choice((0.1, 1, 2, 4)) * self._world.node_timeout_s)

    def _send(self, host: Host, *request: bytes | str | int) -> bool:
        """Send an operator's request once, and return whether it is known to have succeeded."""
        reply: Any
        try:
            with closing(self._world.connect(host, "admin", timeout_s=REPLY_TIMEOUT_S)) as connection:
                (reply,) = connection.call_many([request])
        except ConnectionLost as error:
            reply = error
        self._world.note(f"{host.name} answered {' '.join(str(part)[:12] for part in request)} with {str(reply)[:80]}")
        return not isinstance(reply, ErrorReply | ConnectionLost)

    # Crashes ----------------------------------------------------------------------------------------------------------

    def _crash(self, hosts: list[Host], random: Random, *, loses_power: bool) -> bool:
        world, platform = self._world, self._platform
        for host in hosts:
            world.note(f"{'power off' if loses_power else 'kill'} {host.name}")
            host.is_running = False
            self._record.halts.append((world.now_s, host.name))
            if loses_power:
                self._record.power_losses.append((world.now_s, host.name))
                platform.power_off(host)
            else:
                platform.send_signal(host, signal.SIGKILL)
        self._wait_during_fault(random)
        for host in random.sample(hosts, len(hosts)):
            world.start(host)
            if (node_id := platform.get_cluster_view(host).myself.id) != host.node_id:
                raise Finding("lost node ID", f"{host.name} was {host.node_id}, and has restarted as {node_id}")
            world.actors.sleep(random.choice((0, 0, 0.3, 2)))
        return bool(hosts)

    def kill_process(self, random: Random) -> bool:
        return self._crash(self._choose_victims(random), random, loses_power=False)

    def power_off_host(self, random: Random) -> bool:
        return self._crash(self._choose_victims(random), random, loses_power=True)

    def power_off_all_hosts(self, random: Random) -> bool:
        return self._crash(self._world.list_members(), random, loses_power=True)

    # Delays -----------------------------------------------------------------------------------------------------------

    def pause_process(self, random: Random) -> bool:
        for host in (hosts := self._choose_victims(random)):
            self._world.note(f"pause {host.name}")
            self._record.halts.append((self._world.now_s, host.name))
            self._platform.send_signal(host, signal.SIGSTOP)
            self._wait_during_fault(random)
            self._world.note(f"resume {host.name}")
            self._platform.send_signal(host, signal.SIGCONT)
        return bool(hosts)

    def partition_host(self, random: Random) -> bool:
        """Separate one host from some or all others. The clients reach all hosts."""
        world, network, share = self._world, self._platform.network, random.choice((0.4, 1))
        for host in (hosts := self._choose_victims(random)):
            others = [other for other in world.hosts if other is not host and random.random() < share]
            world.note(f"partition {host.name} from {' '.join(other.name for other in others)}")
            with network.partition(host.ip, [other.ip for other in others]):
                self._wait_during_fault(random)
            world.note(f"heal the partition of {host.name}")
        return bool(hosts)

    def slow_down_disk(self, random: Random) -> bool:
        for host in (hosts := self._choose_victims(random)):
            disk, self._involved = self._platform.disks[host.name], hosts
            disk.extra_delay_s = random.choice((0.05, 0.3, 1.5))
            self._world.note(f"the disk jobs of {host.name} take {disk.extra_delay_s} s")
            self._record.slow_disks.append(slow := SlowDisk(host.name, disk.extra_delay_s, self._world.now_s))
            self._wait_during_fault(random)
            disk.extra_delay_s, slow.end_s = 0, self._world.now_s
        return bool(hosts)

    def slow_down_data_links(self, random: Random) -> bool:
        self._world.note(f"data links are delayed by {(delay_ms := random.choice((10, 60, 300)))} ms")
        self._platform.delay_data_links(delay_ms, only_new=False)
        self._wait_during_fault(random)
        self._platform.delay_data_links(0, only_new=False)
        return True

    # Operations for the faults to interrupt ---------------------------------------------------------------------------

    def _choose_replica(self, random: Random) -> Sequence[Host]:
        """Return a running replica and its primary, or nothing."""
        pairs = [
            (replica, primary)
            for primary in self._world.hosts
            for replica in self._world.list_members()
            if any(each.id == replica.node_id for each in self._platform.get_cluster_view(primary).myself.replicas)
        ]
        self._involved = random.choice(pairs) if pairs else ()
        return self._involved

    def start_failover(self, random: Random) -> bool:
        return bool(pair := self._choose_replica(random)) and self._send(pair[0], "CLUSTER", "FAILOVER")

    def start_full_sync(self, random: Random) -> bool:
        if not (pair := self._choose_replica(random)):
            return False
        return self._send(pair[1], "DEBUG", "CHANGE-REPL-ID") and self._send(pair[1], "CLIENT", "KILL", "TYPE", "replica")

    def start_rewrite(self, random: Random) -> bool:
        self._involved = hosts = self._choose_victims(random)
        return bool(hosts) and self._send(hosts[0], "BGREWRITEAOF")

    def _choose_move(self, slot: int, random: Random) -> Sequence[Host]:
        """Return a running host that claims `slot` and one that claims only other slots, or nothing."""
        views = {host: self._platform.get_cluster_view(host) for host in self._world.list_members()}
        sources = [host for host, view in views.items() if view.slot_owner(slot) is view.myself]
        targets = [host for host, view in views.items() if view.myself.is_voter and host not in sources]
        self._involved = (random.choice(sources), random.choice(targets)) if sources and targets else ()
        return self._involved

    def start_atomic_migration(self, random: Random) -> bool:
        """Move the slot of a key, or slot 0, whose owner changes the indexes."""
        slot = random.choice([0, *(key_slot(key.encode()) for key in _KEYS_MOVED_ATOMICALLY)])
        if not (move := self._choose_move(slot, random)):
            return False
        return self._send(move[0], "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", move[1].node_id)

    def start_key_migration(self, random: Random) -> bool:
        """Move a slot key by key, and leave it open at the first error, as the tools do."""
        if not self._unmoved_keys:
            return False
        world, key = self._world, random.choice(self._unmoved_keys)
        if not (move := self._choose_move(slot := key_slot(key.encode()), random)):
            return False
        (source, target), setslot = move, ("CLUSTER", "SETSLOT", slot)
        self._unmoved_keys.remove(key)
        migration = KeyMigration([self._record.shards[host.name] for host in move], world.now_s)
        self._record.key_migrations[key] = migration
        login = ("AUTH2", "admin", PASSWORD) * world.features.acl
        for host, *request in (
            (target, *setslot, "IMPORTING", source.node_id),
            (source, *setslot, "MIGRATING", target.node_id),
            (source, "MIGRATE", target.ip, target.port, key, 0, 1000, *login),
            (target, *setslot, "NODE", target.node_id),
            (source, *setslot, "NODE", target.node_id),
        ):
            if not self._send(host, *request):
                return True
            world.actors.sleep(random.choice((0, 0.02, 0.3)))
        migration.end_s = world.now_s
        return True
