"""The faults and actions of an operator plan. Each starts on the cluster as it is, and leaves it as it has made it.

A step that does not apply, or that the tool refuses, returns False. Steps look inside the nodes to choose their targets.
"""

import signal
from random import Random

from hashslot.cluster.slots import key_slot
from hashslot.verify.history import Action
from tests.support.simulated.actors import Finding
from tests.support.simulated.hosts import Host
from tests.system.generated.administration import Operator
from tests.system.generated.advice import PROGRESS_TIMEOUTS
from tests.system.generated.deployment import Deployment
from tests.system.generated.promises import FaultRecord
from tests.system.generated.recorded_clients import KEYS, RecordedClient
from tests.system.generated.world import World

_DEFAULT_SETTINGS = {"sync-eligible": "no", "appendonly": "no", "appendfsync": "everysec"}
_NEW_NODE_SETTINGS = (
    {},
    _DEFAULT_SETTINGS,
    _DEFAULT_SETTINGS,
    {"sync-eligible": "no"},
    {"target-sync-replicas": "0"},
    {"appendonly": "no"},
    {"appendfsync": "no"},
    {"cluster-node-timeout": "500"},
)
_HARMLESS_STEPS = ("require_failover", "raise_and_lower_timeouts", "wait_for_failover")
"""After these, a shard that has not failed yet must still fail over by itself."""


class OperatorSteps:
    """The steps, by the names that plans use. Most steps of a round affect the shard of one key."""

    def __init__(
        self, world: World, operator: Operator, deployment: Deployment, client: RecordedClient, record: FaultRecord
    ) -> None:
        self._world = world
        self._get_view = world.platform.get_cluster_view
        self._operator = operator
        self._deployment = deployment
        self._client = client
        self._record = record
        self._random = Random(0)
        self._taken: list[str] = []
        self._focus_key = KEYS[0]
        self._shards: list[list[Host]] = []
        self._focus: list[Host] = []

    def begin_round(self, random: Random) -> None:
        self._taken.clear()
        self._focus_key = random.choice(KEYS)
        self._record_shards()

    def take(self, name: str, random: Random) -> None:
        self._random = random
        self._world.counts[name] += getattr(self, name)()
        self._taken.append(name)
        self._world.actors.sleep(random.choice((0.01, 0.3, 1)) * self._world.node_timeout_s)

    def _record_shards(self) -> None:
        """Record the hosts of each shard with slots, while the nodes know them."""
        members = [host for host in self._world.hosts if host.is_member]
        self._shards = []
        for owner in self._list_owners():
            view = self._get_view(owner)
            replicas = {replica.id for replica in view.myself.replicas}
            self._shards.append([owner, *(host for host in members if host.node_id in replicas)])
            if view.served_slots[key_slot(self._focus_key.encode())]:
                self._focus = self._shards[-1]

    def _list_owners(self) -> list[Host]:
        return [host for host in self._deployment.list_reachable() if self._get_view(host).myself.owns_slots]

    def _choose(self, hosts: list[Host]) -> list[Host]:
        """Return one of `hosts`, usually from the round's shard, or none if there are none."""
        preferred = [host for host in hosts if host in self._focus]
        if preferred and self._random.random() < 0.9:
            hosts = preferred
        return [self._random.choice(hosts)] if hosts else []

    def _try_tool(self, command: str, *args: object) -> bool:
        """Run `hashslot cluster COMMAND CLUSTER ARGS` through any node, and return whether it has succeeded."""
        entries = self._deployment.list_reachable()
        return bool(entries) and not self._operator.try_tool(command, self._random.choice(entries), *args).exit_code

    # Outages ----------------------------------------------------------------------------------------------------------

    def _stop(self, hosts: list[Host], number: int = signal.SIGKILL) -> bool:
        self._deployment.stop(hosts, number)
        return bool(hosts)

    def kill_primary(self) -> bool:
        return self._stop(self._choose(self._list_owners()))

    def kill_replica(self) -> bool:
        owners = self._list_owners()
        return self._stop(self._choose([host for host in self._deployment.list_reachable() if host not in owners]))

    def kill_shard(self) -> bool:
        return self._stop(self._focus)

    def kill_all_nodes(self) -> bool:
        return self._stop(self._world.list_members())

    def shut_down_all_nodes(self) -> bool:
        return self._stop(self._world.list_members(), signal.SIGTERM)

    def partition_primary(self) -> bool:
        hosts = self._choose(self._list_owners())
        for host in hosts:
            if self._random.random() < 0.7:  # Its reads would wait behind a write that it cannot commit.
                self._record.closed_to_writers.append(host.name)
                self._world.actors.sleep(0.1)
            self._deployment.partition(host)
        return bool(hosts)

    def heal_partitions(self) -> bool:
        hosts = list(self._world.hidden_from_tool)
        self._deployment.heal_partitions()
        self._read_from(hosts)
        return bool(hosts)

    def _read_from(self, hosts: list[Host]) -> None:
        """Keep reading from `hosts`, which have just returned, for longer than they wait before they serve."""
        world = self._world
        end_s = world.now_s + 2 + 2 * world.node_timeout_s
        while hosts and world.now_s < end_s:
            self._client.attempt(Action.READ_LIST, self._focus_key, host=self._random.choice(hosts))
            world.actors.sleep(0.1)

    def _wait_for_service(self, key: str, hosts: list[Host], timeouts: float) -> bool:
        """Return whether a write of `key` through one of `hosts` succeeds within that many node `timeouts`."""
        return self._world.actors.poll(
            lambda: any(self._client.attempt(Action.APPEND, key, host=host) for host in hosts),
            timeouts * self._world.node_timeout_s,
            0.3,
        )

    def wait_for_failover(self) -> bool:
        self._world.actors.sleep(2 * self._world.node_timeout_s)
        return self._wait_for_service(self._focus_key, self._list_owners(), 2)

    def require_failover(self) -> bool:
        """Kill the primary of a complete shard. Unless other steps have interfered, a replica must take over unaided."""
        complete = [shard for shard in self._shards if len(shard) > 1 and all(host.is_running for host in shard)]
        if not complete:
            return False
        primary, *replicas = self._random.choice(complete)
        keys = [key for key in KEYS if self._get_view(primary).served_slots[key_slot(key.encode())]]
        if not keys:
            return False
        self._stop([primary])
        is_due = len(self._shards) >= 3 and set(self._taken) <= set(_HARMLESS_STEPS)
        if is_due and not self._wait_for_service(keys[0], replicas, PROGRESS_TIMEOUTS):
            raise Finding("no failover", f"no replica has replaced {primary.name}")
        self._world.actors.sleep(self._world.node_timeout_s)
        return is_due

    # Losses -----------------------------------------------------------------------------------------------------------

    def _list_intact(self) -> list[Host]:
        return [host for host in self._world.hosts if host.is_member and host not in self._deployment.damaged]

    def _choose_victim(self) -> list[Host]:
        """Return a host, preferably a stopped one. The cluster always keeps one that is intact."""
        intact = self._list_intact()
        if len(intact) < 2:
            return []
        return self._choose([host for host in intact if not host.is_running] or intact)

    def wipe_directory(self) -> bool:
        hosts = self._choose_victim()
        for host in hosts:
            self._deployment.wipe_directory(host)
        return bool(hosts)

    def repair_aof(self) -> bool:
        return any(self._deployment.damage_and_repair_aof(host, self._random) for host in self._choose_victim())

    def lose_node(self) -> bool:
        hosts = self._choose_victim()
        for host in hosts:
            self._deployment.lose(host)
        return bool(hosts)

    def lose_shards(self) -> bool:
        shards = [shard for shard in self._shards if not set(shard).isdisjoint(self._list_intact())]
        if len(shards) < 2:
            return False
        for shard in self._random.sample(shards, self._random.randrange(1, len(shards))):
            for host in shard:
                self._deployment.lose(host)
        return True

    def repair_aof_of_successor(self) -> bool:
        """Kill the replica that has replaced the primary of the round's shard, and shorten its AOF."""
        successors = [host for host in self._focus[1:] if host in self._list_owners() and len(self._list_intact()) > 1]
        return any(self._deployment.damage_and_repair_aof(host, self._random) for host in successors)

    def copy_and_promote_replica(self) -> bool:
        """Copy the directory of a replica, and then let it take over."""
        for host in self._choose([host for host in self._focus[1:] if host in self._deployment.list_reachable()]):
            copy = self._deployment.copy_directory(host)
            if self._try_tool("failover", host) and self._wait_for_service(self._focus_key, [host], 2):
                self._deployment.old_copies[host] = copy
                return True
        return False

    def copy_primary_and_add_replica(self) -> bool:
        """Copy the directory of the primary of the round's shard, and then give it another replica."""
        primary = self._focus[0]
        if primary not in self._list_owners():
            return False
        copy = self._deployment.copy_directory(primary)
        if self._add_node({}, "--replica-of", primary) is None:
            return False
        self._deployment.old_copies[primary] = copy
        self._record_shards()
        return True

    def copy_primary_and_write(self) -> bool:
        return self._copy_and_write(self._focus[0])

    def copy_replica_and_write(self) -> bool:
        return any(map(self._copy_and_write, self._choose(self._focus[1:])))

    def _copy_and_write(self, host: Host) -> bool:
        """Copy the directory of `host` in a healthy cluster, write to its shard, and usually let heartbeats follow."""
        if self._taken:
            return False
        self._deployment.old_copies[host] = self._deployment.copy_directory(host)
        if self._wait_for_service(self._focus_key, self._focus[:1], 1) and self._random.random() < 0.8:
            self._world.actors.sleep(self._world.node_timeout_s)
            witnesses = [other.name for shard in self._shards if shard is not self._focus for other in shard]
            self._deployment.promises.on_copy_outdated(host.name, witnesses)
        return True

    def restore_directories(self) -> bool:
        return self._deployment.restore_directories()

    # Starts -----------------------------------------------------------------------------------------------------------

    def _start(self, hosts: list[Host]) -> bool:
        self._deployment.start_in_any_order(hosts, self._random)
        self._read_from([host for host in hosts if host in self._focus])
        return bool(hosts)

    def start_all_nodes(self) -> bool:
        return self._start(self._deployment.list_stopped())

    def start_all_nodes_slowly(self) -> bool:
        """Start the stopped nodes. Those that have their files need several node timeouts to load them."""
        for host in self._deployment.list_stopped():
            if host not in self._deployment.damaged:
                self._world.platform.load_delays_s[host] = self._random.choice((1, 4, 4)) * self._world.node_timeout_s
        return self.start_all_nodes()

    def start_all_but_one_node(self) -> bool:
        """Start the stopped nodes, except for one that has its files."""
        stopped = self._deployment.list_stopped()
        late = self._choose([host for host in stopped if host not in self._deployment.damaged])
        return self._start([host for host in stopped if host not in late])

    # Members ----------------------------------------------------------------------------------------------------------

    def _add_node(self, settings: dict[str, str], *options: object) -> Host | None:
        """Start a node with its own `settings`, and run `add-node`. Return its host, unless that has failed."""
        world = self._world
        entries = self._deployment.list_reachable()
        if not entries or world.hidden_from_tool:
            return None
        host = self._deployment.start_new_host(settings)
        result = self._operator.try_tool("add-node", host, self._random.choice(entries), *options)
        host.is_member = any(host.node_id in self._get_view(entry).members for entry in entries)
        if not host.is_member:
            self._deployment.retire(host)
        if result.exit_code and not settings and not self._taken:
            raise Finding("add-node failed", result.output)
        return None if result.exit_code else host

    def _add_any_node(self, *options: object) -> Host | None:
        """Add a node with random settings or, if the tool refuses that, with those of the cluster."""
        return self._add_node(self._random.choice(_NEW_NODE_SETTINGS), *options) or self._add_node({}, *options)

    def add_primary(self) -> bool:
        """Add a primary, and move the round's key to it."""
        host = self._add_any_node()
        if host is None or not self._try_tool("reshard", "--to", host, "--ranges", key_slot(self._focus_key.encode())):
            return False
        self._record_shards()
        return True

    def add_replica(self) -> bool:
        if not any(self._add_any_node("--replica-of", primary) for primary in self._choose(self._list_owners())):
            return False
        self._record_shards()
        return True

    def add_whole_shard(self) -> bool:
        """Add a primary and a replica with `add-shard`, and give them a few slots."""
        entries = self._deployment.list_reachable()
        if not entries or self._world.hidden_from_tool:
            return False
        hosts = [self._deployment.start_new_host({}) for _ in range(2)]
        result = self._operator.try_tool("add-shard", self._random.choice(entries), *hosts, "--slots", 10)
        for host in hosts:
            host.is_member = any(host.node_id in self._get_view(entry).members for entry in entries)
            if not host.is_member:
                self._deployment.retire(host)
        if result.exit_code and not self._taken:
            raise Finding("add-shard failed", result.output)
        self._record_shards()
        return not result.exit_code

    def remove_whole_shard(self) -> bool:
        """Remove a primary and its replicas with `del-shard`."""
        self._record_shards()
        if len(self._shards) < 2:
            return False
        shard = self._random.choice(self._shards)
        if not self._try_tool("del-shard", *shard):
            return False
        for host in shard:
            self._deployment.retire(host)
        self._record_shards()
        return True

    def _remove(self, host: Host, *options: str) -> bool:
        if not self._try_tool("del-node", host, *options):
            return False
        self._deployment.retire(host)
        self._record_shards()
        return True

    def replace_primaries(self) -> bool:
        """Replace one primary, or all of them, with `add-node`, `failover` and `del-node`."""
        owners = self._list_owners()
        for primary in self._choose(owners) if self._random.random() < 0.3 else owners:
            successor = self._add_node({}, "--replica-of", primary)
            if successor is None or not self._try_tool("failover", successor) or not self._remove(primary):
                return False
        return bool(owners)

    def remove_shard(self) -> bool:
        owners = self._list_owners()
        return len(owners) > 1 and self._remove(self._choose(owners)[0], "--evacuate")

    def forget_absent_nodes(self) -> bool:
        """Forget the nodes that do not answer, although they will return."""
        deployment = self._deployment
        absent = [host for host in self._list_intact() if host not in deployment.list_reachable()]
        for host in absent:
            if len(self._list_intact()) > 1 and self._try_tool("forget", host.node_id):
                deployment.on_forgotten(host)
        return any(host in deployment.forgotten for host in absent)

    # Settings ---------------------------------------------------------------------------------------------------------

    def _configure(self, settings: dict[str, str]) -> None:
        """Change the configuration of all hosts, and send CONFIG SET to the running ones in any order."""
        world = self._world
        world.note(f"configure {settings}")
        world.settings |= settings
        for own in self._deployment.own_settings.values():
            for name in settings:
                own.pop(name, None)
        running = [host for host in world.hosts if host.is_running]
        pause_s = self._random.choice((0, 0.3))
        for host in self._random.sample(running, len(running)):
            self._operator.set_settings(host, settings)
            world.actors.sleep(pause_s)

    def turn_mode_off(self) -> bool:
        if not self._world.is_synchronous:
            return False
        self._deployment.promises.is_synchronous = False
        self._configure({"sync-eligible": "no"} if self._random.random() < 0.75 else {"target-sync-replicas": "0"})
        return True

    def turn_mode_on(self) -> bool:
        if self._world.is_synchronous or not self._world.features.appendfsync:
            return False
        self._configure({"appendonly": "yes", "sync-eligible": "yes", "target-sync-replicas": "-1"})
        return True

    def switch_mode(self) -> bool:
        return self.turn_mode_off() or self.turn_mode_on()

    def raise_and_lower_timeouts(self) -> bool:
        """Run `set-timeout` twice, as around maintenance. It reports the nodes that are down, and changes the others."""
        world = self._world
        for timeout_s in (self._random.choice((60, 600)), world.node_timeout_s):
            self._try_tool("set-timeout", f"{timeout_s:g}s")
            world.actors.sleep(self._random.uniform(2, 4) * world.node_timeout_s)
        return bool(self._deployment.list_reachable())
