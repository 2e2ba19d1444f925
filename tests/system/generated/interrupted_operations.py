"""The operator's commands in an overlapping plan, for its faults to interrupt. Each runs as an actor.

A step that does not apply returns False. Steps look inside the nodes to choose their targets.
"""

import itertools
from asyncio import Future
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager, nullcontext, suppress
from functools import partial
from random import Random
from typing import Any

from hashslot.cluster.discarded_keys import DiscardCause
from hashslot.cluster.failover import elections
from hashslot.cluster.machine import ClusterMachine
from hashslot.cluster.resharding.migration import Effect, JobLog, MigrationJob
from hashslot.cluster.slots import bits_to_ranges, key_slot
from hashslot.node.migration.jobs import SlotMigrations
from tests.support.simulated.actors import Finding
from tests.support.simulated.hosts import Host
from tests.support.simulated.platform import SimulatedPlatform
from tests.system.generated.connection import ConnectionLost, ErrorReply
from tests.system.generated.overlapping_faults import OverlappingFaults
from tests.system.generated.promises import FaultRecord, KeyMigration
from tests.system.generated.recorded_clients import KEYS, REPLY_TIMEOUT_S
from tests.system.generated.world import PASSWORD, World

SPARE_KEY = "spare"
"""A key that no client uses. An operator may take its slot by force."""
BAN_S = 3
_REJOIN_S = 300
_MIGRATION_FAULTS = ("kill_process", "power_off_host", "pause_process", "partition_host")
_MIGRATION_STEPS = 16
"""How many messages and actions both sides of an undisturbed atomic migration have."""
_ALL_PACKETS, _NO_PACKETS = -2, -1


class InterruptedOperations:
    """The operations, by the names that plans use."""

    def __init__(self, world: World, platform: SimulatedPlatform, record: FaultRecord, faults: OverlappingFaults) -> None:
        self._world, self._platform, self._record, self._faults = world, platform, record, faults
        self._busy_slots: set[int] = set()
        """The slots that a step is moving. Two tools that move one slot at once are not supported."""
        self.forgotten: Sequence[Host] = ()

    def send(self, host: Host, *request: bytes | str | int) -> bool:
        """Send an operator's request once, and return whether it is known to have succeeded."""
        reply: Any
        try:
            with closing(self._world.connect(host, "admin", timeout_s=REPLY_TIMEOUT_S)) as connection:
                (reply,) = connection.call_many([request])
        except ConnectionLost as error:
            reply = error
        self._world.note(f"{host.name} answered {' '.join(str(part)[:12] for part in request)} with {str(reply)[:80]}")
        return not isinstance(reply, ErrorReply | ConnectionLost)

    def _get_views(self) -> dict[Host, ClusterMachine]:
        return {host: self._platform.get_cluster_view(host) for host in self._world.list_members()}

    # Replicas and files -----------------------------------------------------------------------------------------------

    def choose_replica(self, random: Random) -> Sequence[Host]:
        """Return a running replica and its primary, or nothing."""
        pairs = [
            (replica, primary)
            for primary in self._world.hosts
            for replica in self._world.list_members()
            if any(each.id == replica.node_id for each in self._platform.get_cluster_view(primary).myself.replicas)
        ]
        preferred = self._faults.prefer_focus([replica for replica, _ in pairs], random)
        self._faults.involved = random.choice([pair for pair in pairs if pair[0] in preferred] or [()])
        return self._faults.involved

    def start_failover(self, random: Random) -> bool:
        if not (pair := self.choose_replica(random)):
            return False
        # A synchronous successor serves alone until its predecessor has caught up, so that counts as an outage.
        with self._faults.record_outage() if self._world.features.sync else nullcontext():
            return self.send(pair[0], "CLUSTER", "FAILOVER")

    def force_failover(self, random: Random) -> bool:
        """In asynchronous mode, FORCE gives up the data of a shard if the replica has none, so such a replica is spared."""
        if not (pair := self.choose_replica(random)):
            return False
        view = self._platform.get_cluster_view(pair[0])
        if view.myself.primary is None:
            return False
        if not self._world.features.sync and elections.find_data_obstacle(view, view.gossip.ticked_ms):
            return False
        self._record.forced_failovers.append((self._world.now_s, pair[1].name))
        with self._faults.record_outage():
            return self.send(pair[0], "CLUSTER", "FAILOVER", "FORCE")

    def change_timeouts(self, random: Random) -> bool:
        """Give one node or all a new timeout, which some of them keep after a restart."""
        world = self._world
        if not world.features.unequal_timeouts:
            return False
        timeout_ms = world.choose_timeout_ms(random)
        for host in random.choice((world.list_members(), self._faults.choose_victims(random))):
            if self.send(host, "CONFIG", "SET", "cluster-node-timeout", timeout_ms) and random.random() < 0.5:
                world.timeouts_ms[host] = timeout_ms
            world.actors.sleep(random.choice((0, 0, 0.1)))
        return True

    def start_full_sync(self, random: Random) -> bool:
        if not (pair := self.choose_replica(random)):
            return False
        with self._faults.record_outage():
            return self.send(pair[1], "DEBUG", "CHANGE-REPL-ID") and self.send(pair[1], "CLIENT", "KILL", "TYPE", "replica")

    def start_rewrite(self, random: Random) -> bool:
        self._faults.involved = hosts = self._faults.choose_victims(random) * bool(self._world.features.appendfsync)
        return bool(hosts) and self.send(hosts[0], "BGREWRITEAOF")

    def bump_epoch(self, random: Random) -> bool:
        """Give a primary a new epoch, and wait for the pings that carry it to the other primaries."""
        views = {host: view for host, view in self._get_views().items() if view.myself.is_primary}
        views = {host: view for host, view in views.items() if host not in self._faults.paused}
        if not views:
            return False
        self._faults.involved = [host := random.choice(self._faults.prefer_focus(list(views), random))]
        own, others = views[host], [other for other in views if other is not host]

        def is_known(view: ClusterMachine) -> bool:
            return all(other.current_epoch >= view.myself.config_epoch for other in views.values())

        if others and own.myself.config_epoch == own.current_epoch:  # The command leaves the highest epoch as it is.
            self.send(other := random.choice(others), "CLUSTER", "BUMPEPOCH")
            self._world.actors.poll(lambda: is_known(views[other]), self._world.node_timeout_s / 2)
        is_sent = self.send(host, "CLUSTER", "BUMPEPOCH")
        self._world.actors.poll(lambda: is_known(own), self._world.node_timeout_s / 2)
        return is_sent

    def bump_restarted_primaries(self) -> None:
        """As a client, send BUMPEPOCH to each primary that restarts, for each epoch that it sees until it serves."""
        world, get_view = self._world, self._platform.get_cluster_view
        views = {host: get_view(host) for host in world.hosts}
        for _ in world.take_turns(0.02):
            for host in world.list_members():
                if views[host] is not get_view(host):
                    views[host] = get_view(host)
                    world.actors.spawn(self._bump_while_rejoining, host, views[host])

    def _bump_while_rejoining(self, host: Host, view: ClusterMachine) -> None:
        world, seen_epoch, end_s = self._world, view.current_epoch, self._world.now_s + 1
        with suppress(ConnectionLost), closing(world.connect(host, "admin", timeout_s=REPLY_TIMEOUT_S)) as connection:
            while view.myself.is_primary and not view.ok and world.now_s < end_s:
                if view.current_epoch > seen_epoch:
                    world.note(f"{host.name} answered BUMPEPOCH with {connection.call_many([('CLUSTER', 'BUMPEPOCH')])[0]}")
                    seen_epoch = view.current_epoch
                world.actors.sleep(0.0002)  # An election can be over in a millisecond.

    def forget_replica(self, random: Random) -> bool:
        """Remove a replica from the cluster, perhaps reset it, and add it again."""
        if self.forgotten or not (pair := self.choose_replica(random)):
            return False
        world, self.forgotten = self._world, pair[:1]
        with self._faults.record_outage():
            if self._platform.get_cluster_view(pair[0]).myself.is_replica and random.random() < 0.5:
                self.send(pair[0], "CLUSTER", "RESET", "SOFT")
            for host in world.list_members():
                if not self._platform.get_cluster_view(pair[0]).myself.owns_slots and random.random() < 0.7:
                    self.send(host, "CLUSTER", "FORGET", pair[0].node_id)
            self.add_forgotten_hosts()
        return True

    def add_forgotten_hosts(self) -> None:
        """Wait until the `forgotten` hosts are no longer banned, and add them to their shards again."""
        self._world.actors.sleep(BAN_S + self._world.node_timeout_s)
        for host in self.forgotten:
            if not self._world.actors.poll(partial(self._add_again, host), _REJOIN_S, 1):
                raise Finding("no recovery", f"{host.name} cannot be added again")
        self.forgotten = ()

    def _add_again(self, host: Host) -> bool:
        """Take the next step to make `host` a member of its shard again. Return whether it is one."""
        views, own = self._get_views(), self._platform.get_cluster_view(host)
        known = [other for other in self._world.hosts if other is host or other not in self.forgotten]
        strangers = [other for other in known if other.node_id not in own.members]
        strangers += [other for other in known if other in views and host.node_id not in views[other].members]
        if strangers:
            self.send(host, "CLUSTER", "MEET", strangers[0].ip, strangers[0].port)
        elif own.myself.owns_slots or own.myself.primary is not None or (primary := self._find_primary(host)) is host:
            return len(views) == len(self._world.hosts)
        elif primary in views:
            self.send(host, "FLUSHALL")  # A crash just after RESET brings back the keys of the last fsync or snapshot.
            self.send(host, "CLUSTER", "REPLICATE", primary.node_id)
        return False

    def _find_primary(self, host: Host) -> Host:
        """Return the host that leads the shard of `host`, or that should if the shard has neither slots nor replicas."""

        def rank(candidate: Host) -> tuple[bool, ...]:
            myself = self._platform.get_cluster_view(candidate).myself
            return myself.owns_slots, myself.is_primary, bool(myself.replicas)

        return max(self._faults.list_shard(host), key=rank)

    # Slots ------------------------------------------------------------------------------------------------------------

    def _choose_key(self, random: Random) -> str:
        return random.choice(KEYS[: self._world.features.moving_keys])

    def get_open_bits(self) -> int:
        """Return the slots that a step is moving, or that a node has marked as migrating or importing."""
        slotmaps = [self._platform.get_cluster_view(host).slotmap for host in self._world.hosts]
        slots = self._busy_slots.union(*(each.migrating for each in slotmaps), *(each.importing for each in slotmaps))
        return sum(1 << slot for slot in slots)

    def _choose_move(self, slot: int, random: Random, preferred: Host | None = None) -> Sequence[Host]:
        """Return a running host that claims `slot` and one that claims only other slots, or nothing if the slot is open."""
        views = self._get_views()
        sources = [host for host, view in views.items() if view.slot_owner(slot) is view.myself]
        targets = [host for host, view in views.items() if view.myself.owns_slots and host not in sources]
        if self.get_open_bits() >> slot & 1 or not (sources and targets):
            return ()
        target = preferred if preferred in targets else random.choice(self._faults.prefer_focus(targets, random))
        self._faults.involved = random.choice(sources), target
        return self._faults.involved

    def _move_atomically(self, slot: int, source: Host, target: Host) -> bool:
        return self.move_bits(1 << slot, source, target)

    def move_bits(self, bits: int, source: Host, target: Host) -> bool:
        """Start an atomic migration of the slots in `bits`."""
        ends = [end for slots in bits_to_ranges(bits) for end in slots]
        return self.send(source, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", *ends, "NODE", target.node_id)

    def cancel_atomic_migration(self, random: Random) -> bool:
        """Start an atomic migration, and cancel it at any stage."""
        slot = key_slot(self._choose_key(random).encode())
        if not (move := self._choose_move(slot, random)) or not self._move_atomically(slot, *move):
            return False
        self._world.actors.sleep(random.random() * random.choice((0.002, 0.01, 0.05, 0.3)))
        return self.send(move[0], "CLUSTER", "CANCELSLOTMIGRATIONS")

    def start_atomic_migration(self, random: Random) -> bool:
        """Move the slot of a key, or slot 0, whose owner changes the indexes."""
        slot = 0 if random.random() < 0.15 else key_slot(self._choose_key(random).encode())
        return bool(move := self._choose_move(slot, random)) and self._move_atomically(slot, *move)

    def interrupt_atomic_migration(self, random: Random) -> bool:
        """Start an atomic migration, and crash, pause or partition one side right after any one of its steps."""
        slot, faults = key_slot(self._choose_key(random).encode()), self._faults
        if not (move := self._choose_move(slot, random)):
            return False
        victim, fault = random.choice(move), random.choice(_MIGRATION_FAULTS)
        with self._watch_migrations(move, random.randint(1, _MIGRATION_STEPS)) as reached:
            self._world.actors.spawn(self._move_atomically, slot, *move)
            self._world.actors.wait(reached, 2)
        return reached.done() and victim.is_running and getattr(faults, fault)(random, [victim])

    @contextmanager
    def _watch_migrations(self, hosts: Sequence[Host], count: int) -> Iterator[Future[None]]:
        """Return a future that is done when the migrations of `hosts` have sent `count` messages or taken such actions."""
        reached, steps = self._platform.loop.create_future(), itertools.count(1)

        def apply_effect(migrations: SlotMigrations, job: MigrationJob, effect: Effect) -> None:
            SlotMigrations._apply_effect(migrations, job, effect)
            if not isinstance(effect, JobLog) and next(steps) == count:
                reached.set_result(None)

        watched = [self._platform.get_migrations(host) for host in hosts]
        for migrations in watched:
            migrations._apply_effect = partial(apply_effect, migrations)
        yield reached
        for migrations in watched:
            vars(migrations).pop("_apply_effect", None)

    def _wait_for_promotion(self, replica: Host) -> None:
        get_view = self._platform.get_cluster_view
        self._world.actors.poll(lambda: get_view(replica).myself.is_primary, 6 * self._world.node_timeout_s + 2)

    @contextmanager
    def _withhold_deletions(self, source: Host, replica: Host) -> Iterator[None]:
        """Separate `replica` from `source` before that deletes the keys of a slot.

        A synchronous source is separated at the last moment. It would otherwise remove the replica from its in-sync set
        before the handover, and the replica could not be elected.
        """
        cleaner, separation = self._platform.get_migrations(source).cleaner, self._faults.separate([source], [replica])
        with ExitStack() as stack:

            def discard_slots(slots: Sequence[int], cause: DiscardCause) -> None:
                del cleaner.discard_slots
                stack.enter_context(separation)
                cleaner.discard_slots(slots, cause)

            if self._platform.get_cluster_view(source).settings.sync_eligible:
                cleaner.discard_slots = discard_slots
                stack.callback(vars(cleaner).pop, "discard_slots", None)
            else:
                stack.enter_context(separation)
            yield

    def fail_over_after_export(self, random: Random) -> bool:
        """Replace a source by a replica that has the record of an atomic migration, but not the deletion of its keys."""
        world, faults, get_view = self._world, self._faults, self._platform.get_cluster_view
        slot = key_slot(self._choose_key(random).encode())
        if not (move := self._choose_move(slot, random)):
            return False
        source, target = move
        if not (replicas := [host for host in faults.list_shard(source) if host is not source]):
            return False
        replica = random.choice(replicas)
        with faults.end_by_itself(), self._withhold_deletions(source, replica):
            self._move_atomically(slot, source, target)
            world.actors.poll(lambda: get_view(replica).slotmap.owner_of(slot) == target.node_id, 3)
            with faults.separate([source]):
                self._wait_for_promotion(replica)
        return True

    def fail_over_after_import(self, random: Random) -> bool:
        """Replace a target by a replica that has the keys of an atomic migration, but has not heard of it on the bus.

        The voters that elect the replica have not heard of it either, so this takes five shards.
        """
        world, faults, get_view = self._world, self._faults, self._platform.get_cluster_view
        slot = key_slot(self._choose_key(random).encode())
        if not (move := self._choose_move(slot, random)):
            return False
        source, target = move
        if not (replicas := [host for host in faults.list_shard(target) if host is not target]):
            return False
        replica, informed = random.choice(replicas), [*faults.list_shard(source), target]
        uninformed = [host for host in world.hosts if host not in informed and host is not replica]
        with faults.end_by_itself(), faults.separate(informed, uninformed):
            self.send(replica, "DEBUG", "DROP-CLUSTER-PACKET-FILTER", _ALL_PACKETS)
            self._move_atomically(slot, source, target)
            world.actors.poll(lambda: get_view(target).served_slots[slot], world.node_timeout_s / 2)
            world.actors.sleep(random.choice((0.01, 0.05)))
            with faults.separate(informed, [replica]):
                end_filter = partial(self.send, replica, "DEBUG", "DROP-CLUSTER-PACKET-FILTER", _NO_PACKETS)
                world.actors.poll(lambda: not replica.is_running or end_filter(), _REJOIN_S, 1)  # A crash ends it too.
                self._wait_for_promotion(replica)
        return True

    def _move_key_by_key(self, key: str, source: Host, target: Host, random: Random, commands: int = 5) -> bool:
        """Move the slot of `key`, and return whether it has moved.

        It is left open at the first error, as the tools do, or after the first `commands` of the five.
        """
        world, slot = self._world, key_slot(key.encode())
        migration = KeyMigration([self._record.shards[host.name] for host in (source, target)], world.now_s)
        self._record.key_migrations.setdefault(key, []).append(migration)
        setslot, login = ("CLUSTER", "SETSLOT", slot), ("AUTH2", "admin", PASSWORD) * world.features.acl
        gaps_s = random.choice(((0,), (0, 0.02, 0.3)))
        self._busy_slots.add(slot)
        for number, (host, *request) in enumerate(
            (
                (target, *setslot, "IMPORTING", source.node_id),
                (source, *setslot, "MIGRATING", target.node_id),
                (source, "MIGRATE", target.ip, target.port, key, 0, 1000, *login),
                (target, *setslot, "NODE", target.node_id),
                (source, *setslot, "NODE", target.node_id),
            )
        ):
            world.actors.sleep(random.choice(gaps_s) * bool(number))
            if number == commands or not self.send(host, *request):
                self._busy_slots.remove(slot)
                return False
        migration.end_s = world.now_s
        self._busy_slots.remove(slot)
        for host, view in self._get_views().items():
            if view.myself.is_primary and host not in (source, target) and random.random() < 0.5:
                self.send(host, *setslot, "NODE", target.node_id)
        return True

    def start_key_migration(self, random: Random) -> bool:
        key = self._choose_key(random)
        if move := self._choose_move(key_slot(key.encode()), random):
            self._move_key_by_key(key, *move, random)
        return bool(move)

    def abandon_key_migration(self, random: Random) -> bool:
        """Begin to move a slot with a tool that is then killed."""
        key = self._choose_key(random)
        if move := self._choose_move(key_slot(key.encode()), random):
            self._move_key_by_key(key, *move, random, commands=random.choice((2, 3, 3, 4)))
        return bool(move)

    def move_slot_back_and_forth(self, random: Random) -> bool:
        """Move up to four slots at the same time, each on its own path."""
        actors, keys, results = self._world.actors, KEYS[: self._world.features.moving_keys], []
        movers = [
            actors.spawn(lambda *args: results.append(self._move_repeatedly(*args)), key, Random(random.random()))
            for key in random.sample(keys, min(len(keys), random.choice((1, 4, 4))))
        ]
        actors.poll(lambda: all(mover.dead for mover in movers), _REJOIN_S)
        return any(results)

    def _move_repeatedly(self, key: str, random: Random) -> bool:
        """Move a slot several times in quick succession, mostly back to where it came from and by the other method."""
        slot, previous, is_atomic = key_slot(key.encode()), None, random.random() < 0.5
        for count in range(random.choice((2, 2, 2, 3, 4))):
            if not (move := self._choose_move(slot, random, previous if random.random() < 0.85 else None)):
                return count > 0
            previous, target = move
            is_atomic ^= random.random() < 0.75
            if not is_atomic:
                self._move_key_by_key(key, *move, random)
            elif self._move_atomically(slot, *move):
                self._world.actors.poll(lambda to=target: self._platform.get_cluster_view(to).served_slots[slot], 2)
            self._world.actors.sleep(random.choice((0, 0.01, 0.2)))
        return True

    def send_misleading_setslot(self, random: Random) -> bool:
        """Give a primary a wrong owner for a slot of another shard, as a tool with an outdated view does."""
        slot = key_slot(self._choose_key(random).encode())
        if not (move := self._choose_move(slot, random)):
            return False
        involved = {self._record.shards[host.name] for host in move}
        views = self._get_views()
        others = [host for host in views if self._record.shards[host.name] not in involved and views[host].myself.owns_slots]
        self._busy_slots.add(slot)
        is_sent = bool(others) and self.send(random.choice(others), "CLUSTER", "SETSLOT", slot, "NODE", move[1].node_id)
        self._busy_slots.remove(slot)
        return is_sent

    def open_and_close_spare_slot(self, random: Random) -> bool:
        """Begin a move and cancel it, which nodes.conf may forget."""
        slot = key_slot(SPARE_KEY.encode())
        if not (move := self._choose_move(slot, random)):
            return False
        source, target = move
        self._busy_slots.add(slot)
        self.send(target, "CLUSTER", "SETSLOT", slot, "IMPORTING", source.node_id)
        is_closed = self.send(target, "CLUSTER", "SETSLOT", slot, "STABLE")
        self._busy_slots.remove(slot)
        return is_closed

    def override_owner(self, random: Random) -> bool:
        """Let primaries take a slot without keys from each other, without a migration."""
        slot, previous = key_slot(SPARE_KEY.encode()), None
        for count in range(random.randint(1, 3)):
            if not (move := self._choose_move(slot, random, previous)):
                return count > 0
            previous, taker = move
            if random.random() < 0.5:
                self.send(taker, "CLUSTER", "SETSLOT", slot, "NODE", taker.node_id)
            elif self.send(taker, "CLUSTER", "DELSLOTS", slot):
                self.send(taker, "CLUSTER", "ADDSLOTS", slot)
            if random.random() < 0.7:
                self.send(taker, "CLUSTER", "BUMPEPOCH")
            self._world.actors.sleep(random.choice((0, 0.01, 0.3)))
        return True
