"""Plays a plan whose operations follow each other, and compares the cluster with the oracle at its end."""

from random import Random

from hashslot.cluster.slots import key_slot
from tests.support.simulated.actors import Finding
from tests.support.simulated.hosts import Host
from tests.system.generated import clients, keyspace_events, module_defaults, searches, subscribers
from tests.system.generated.clients import Client
from tests.system.generated.connection import PATIENCE_S
from tests.system.generated.operations import Operations
from tests.system.generated.past_moments import PastMoments
from tests.system.generated.plan import Plan
from tests.system.generated.world import World

_IDLE_FIELDS = (
    "blocked_clients", "tracking_clients", "pubsub_clients", "pubsub_channels", "pubsubshard_channels", "pubsub_patterns",
    "tracking_total_keys", "total_watched_keys", "total_blocking_keys", "lazyfree_pending_objects",
)  # fmt: skip
"""Fields of INFO that are 0 on a node without clients and keys."""
_PROCESS_GROWTH_BYTES = {"used_memory": 6 << 20, "used_memory_rss": 20 << 20}
"""The bytes that an emptied node may hold beyond a new one: the backlog, its logs and caches, and imported modules."""
_LEDGER_GROWTH_BYTES = {"used_memory": 1 << 20}
"""The same for the Python engine's own count, which is the only one that nodes in one process do not share."""


class SequentialRun:
    """One run, on either platform."""

    def __init__(self, plan: Plan, world: World) -> None:
        self._plan, self._world, self._operations = plan, world, Operations(world)
        self._clients: list[Client] = []

    def play(self) -> None:
        plan, world, operations, actors = self._plan, self._world, self._operations, self._world.actors
        operations.create_cluster()
        initial_memory = world.read_info(world.hosts[0], "memory")
        self._clients = [Client(world, Random(step.seed)) for step in plan.clients]
        by_name = {**vars(clients), **vars(keyspace_events), **vars(module_defaults), **vars(searches), **vars(subscribers)}
        working = [actors.spawn(by_name[step.name], each) for step, each in zip(plan.clients, self._clients, strict=True)]
        actors.sleep(1.5)
        past = PastMoments(world, Random(plan.seed))
        has_past = world.features.appendfsync and not world.features.processes
        for step in plan.operations:
            operations.random = Random(step.seed)
            world.note(step.name)
            # Until its failover, the past has the unanswered FLUSHALL of `lose_flush`, which the oracle never gets.
            world.on_new_second = past.on_new_second if has_past and step.name != "lose_flush" else None
            world.counts[step.name] += getattr(operations, step.name)()
            operations.wait_until_healthy()
            actors.sleep(operations.random.choice((0.0, 0.3, 1.0)))
        world.note("final checks")
        world.on_new_second = None
        operations.start_stopped_nodes()
        world.is_ending = True
        actors.join(working, PATIENCE_S)
        operations.wait_until_healthy()
        operations.wait_for_replica_migrations()
        operations.run_tool("check", world.list_members()[0])
        if world.features.acl:
            self._check_bus_logins()
        self._check_data()
        self._check_memory(initial_memory)
        actors.sleep(2.0)  # Each primary must record that the last second has begun.
        past.check()

    def _check_bus_logins(self) -> None:
        """Require that no node admits a bus link without a login."""
        world = self._world

        def list_open_nodes() -> list[str]:
            members = world.list_members()
            return [host.name for host in members if world.read_info(host, "cluster")["cluster_bus_requires_login"] != "1"]

        if not world.actors.poll(lambda: not list_open_nodes(), 20, 0.3):
            raise Finding("open bus", f"{list_open_nodes()} do not require the login")

    def _check_data(self) -> None:
        """Require the oracle's keys, and no others, on every primary and replica."""
        world = self._world
        with world.hold_clock():
            stored = sorted(world.call(world.oracle, "KEYS", "*"))
            for primary in self._operations.list_primaries():
                slots = set(self._operations.list_owned_slots(primary))
                expected = [key for key in stored if key_slot(key) in slots]
                replicas = self._operations.list_replicas(primary)
                self._operations.wait_for_replicas(primary)
                for host in (primary, *replicas):
                    actual = sorted(world.call(host, "KEYS", "*"))
                    for client in self._clients:
                        own = {key for key in (*expected, *actual) if key[1:].partition(b"}")[0] in client.tags}
                        client.compare_data(sorted(key for key in own if key_slot(key) in slots), host)
                    if actual != expected:
                        raise Finding(
                            "different keys", f"{host.name} and the oracle differ in {set(actual) ^ set(expected)}"
                        )

    def _check_memory(self, initial: dict[str, str]) -> None:
        """Require that the nodes release everything once the clients and the keys are gone."""
        world, features = self._world, self._world.features
        for client in self._clients:
            client.close()
        for primary in self._operations.list_primaries():
            world.call(primary, "FLUSHALL")
        limits = dict.fromkeys(_IDLE_FIELDS, 0)
        growth = _PROCESS_GROWTH_BYTES if features.processes else {} if features.native else _LEDGER_GROWTH_BYTES
        limits |= {name: int(initial[name]) + size for name, size in growth.items()}
        for host in world.list_members():

            def find_excess(host: Host = host) -> dict[str, str]:
                info = world.read_info(host, "default")
                return {name: info[name] for name, limit in limits.items() if int(info[name]) > limit}

            if not world.actors.poll(lambda: not find_excess(), 20, 0.3):
                raise Finding("memory not released", f"{host.name} has {find_excess()}, above the limits {limits}")
