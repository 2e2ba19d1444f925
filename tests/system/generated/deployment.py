"""The hosts of an operator plan: their settings and directories, and how their nodes are started."""

import shutil
import signal
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path
from random import Random

from click.testing import CliRunner

from deploy.image import members, network
from hashslot.cli.aof import aof as aof_command
from hashslot.cluster.slots import key_slot
from hashslot.formats.aof_files import list_aof_files
from tests.support.fakes.disk_model import flip_bit, write_files
from tests.support.simulated.actors import Finding
from tests.support.simulated.hosts import Host
from tests.support.simulated.platform import SimulatedPlatform
from tests.system.generated.operator_promises import RoundPromises
from tests.system.generated.recorded_clients import KEYS
from tests.system.generated.world import World

_LOADING_S = 0.05


class Deployment:
    """Starts, stops and damages hosts, and reports each value whose last copy it destroys to `promises`."""

    def __init__(self, world: World, platform: SimulatedPlatform) -> None:
        self._world = world
        self._platform = platform
        self.promises = RoundPromises((), is_synchronous=False)
        self.own_settings: dict[Host, dict[str, str]] = {}
        """The settings in which a host's configuration differs from that of the world."""
        self.forgotten: list[Host] = []
        """The hosts that the operator has declared gone for good in this round. They may still run."""
        self.damaged: list[Host] = []
        """The hosts that have lost any data or their membership in this round."""
        self._without_copy: set[Host] = set()
        self.old_copies: dict[Host, dict[Path, bytes]] = {}
        """The snapshots of directories that an operator will bring back."""
        self._restored: list[Host] = []
        platform.log_listeners.append(self._on_log)
        self._partitions = ExitStack()
        self._founders = [world.create_host() for _ in range(world.features.shards * (1 + world.features.replicas))]
        addresses = platform.network.names
        network.lookup_ipv4 = addresses.get
        network.resolve_hosts = lambda names, wait_s: {name: addresses[name] for name in names}
        network.find_namesakes = lambda name: []
        network.read_routes = lambda: ""

    def begin_round(self, promises: RoundPromises) -> None:
        self.promises = promises
        self.damaged.clear()
        self.old_copies.clear()
        self._restored.clear()
        self._platform.load_delays_s.clear()

    def list_stopped(self) -> list[Host]:
        """Return the members that can be started."""
        return [host for host in self._world.hosts if host.is_member and not host.is_running]

    def list_reachable(self) -> list[Host]:
        """Return the running members that the operator can reach, and has not forgotten."""
        world = self._world
        return [host for host in world.list_members() if host not in (*world.hidden_from_tool, *self.forgotten)]

    # Processes --------------------------------------------------------------------------------------------------------

    def start(self, host: Host) -> None:
        """Start the node of `host`. If it has a new ID, it is no member any more."""
        world = self._world
        settings = self._prepare_container(host) if world.features.deployment else {}
        settings |= self.own_settings.get(host, {})
        world.start(host, *(argument for name, value in settings.items() for argument in (f"--{name}", value)))
        node_id = self._platform.get_cluster_view(host).myself.id
        if node_id != host.node_id:
            host.is_member = False
        host.node_id = node_id
        world.actors.sleep(_LOADING_S)
        self._without_copy.discard(host)

    def start_new_host(self, settings: dict[str, str]) -> Host:
        """Start a node with its own `settings`, and give it time to find out that it is no member."""
        world = self._world
        host = world.create_host()
        world.note(f"{host.name} has the settings {settings}")
        self.own_settings[host] = dict(settings)
        self.start(host)
        world.actors.poll(lambda: not self._platform.get_cluster_view(host).is_inquiring, 4 * world.node_timeout_s)
        return host

    def _prepare_container(self, host: Host) -> dict[str, str]:
        """Prepare the directory of `host` as the image does, and return the resulting settings."""
        is_kubernetes = self._world.features.deployment == "kubernetes"
        listed = self._founders if is_kubernetes else self._world.hosts  # Under Compose, a new node is appended.
        environ = {
            "HASHSLOT_MEMBERS": " ".join(f"{member.name}:{member.port}" for member in listed),
            "HASHSLOT_REPLICAS": str(self._world.features.replicas),
        }
        if is_kubernetes:
            environ["HASHSLOT_HOSTNAME"] = host.name
        with self._platform.edit_files(host):
            return members.prepare_member(members.read_container_config(environ, host.name), host.name, host.directory)

    def start_in_any_order(self, hosts: Sequence[Host], random: Random) -> None:
        """Start `hosts`, either together or with pauses of up to a few node timeouts."""
        pauses = random.choice(((0,), (0, 0, 0, 0.3, 1.5, 4)))
        for host in random.sample(hosts, len(hosts)):
            self.start(host)
            self._world.actors.sleep(random.choice(pauses) * self._world.node_timeout_s)

    def stop(self, hosts: Sequence[Host], number: int = signal.SIGKILL) -> None:
        """End the nodes of those `hosts` that run."""
        running = [host for host in hosts if host.is_running]
        self._world.stop(running, number)
        for host in running:
            if number == signal.SIGKILL:
                self.promises.on_memory_lost(host.name)
            lacks_aof = (self._world.settings | self.own_settings.get(host, {})).get("appendonly") != "yes"
            if lacks_aof and number == signal.SIGKILL and not self.promises.is_synchronous:
                # As in Redis, such a primary serves its last snapshot if no replica answers.
                self.promises.on_last_copy_destroyed(self._read_values(host))
                self.damaged.append(host)

    def retire(self, host: Host) -> None:
        """Stop `host` for good."""
        self.stop([host])
        host.is_member = False

    # The network ------------------------------------------------------------------------------------------------------

    def partition(self, host: Host) -> None:
        """Separate `host` from the other hosts and from the operator, but not from the clients."""
        world = self._world
        world.note(f"partition {host.name}")
        others = [other.ip for other in world.hosts if other is not host]
        self._partitions.enter_context(self._platform.network.partition(host.ip, others))
        world.hidden_from_tool.append(host)

    def heal_partitions(self) -> None:
        if self._world.hidden_from_tool:
            self._world.note("heal all partitions")
        self._partitions.close()
        self._world.hidden_from_tool.clear()

    # Losses -----------------------------------------------------------------------------------------------------------

    def _read_values(self, host: Host) -> set[int]:
        return {int(element) for key in KEYS for element in self._platform.read_list(host, key.encode())}

    def _read_current_values(self, host: Host) -> set[int]:
        """Return the values of `host`, except in slots that have moved while it was stopped. It will delete those."""
        keys = [key for key in KEYS if not self._has_missed_move(host, key_slot(key.encode()))]
        return {int(element) for key in keys for element in self._platform.read_list(host, key.encode())}

    def _has_missed_move(self, host: Host, slot: int) -> bool:
        if host.is_running:
            return False
        members = [other for other in self._world.hosts if other.is_member]
        numbers = {other: self._platform.get_cluster_view(other).handovers.table.get_number(slot) for other in members}
        return numbers[host] < max(numbers.values())

    def _destroy_copy(self, host: Host) -> None:
        self._without_copy.add(host)
        self.promises.on_memory_lost(host.name)
        self.damaged.append(host)
        values = self._read_values(host)
        for other in self._world.hosts:
            if other.is_member and other not in (*self._without_copy, *self.forgotten):
                values -= self._read_current_values(other)
        self.promises.on_last_copy_destroyed(values)

    def on_forgotten(self, host: Host) -> None:
        self._destroy_copy(host)
        self.forgotten.append(host)

    def lose(self, host: Host) -> None:
        """Lose `host` and its files for good."""
        self.retire(host)
        self._world.note(f"{host.name} is lost for good")
        self._destroy_copy(host)

    def wipe_directory(self, host: Host) -> None:
        """Kill the node of `host`, and give it an empty directory."""
        self.stop([host])
        self._world.note(f"wipe the directory of {host.name}")
        self._destroy_copy(host)
        with self._platform.edit_files(host):
            shutil.rmtree(host.directory)
            host.directory.mkdir()

    def copy_directory(self, host: Host) -> dict[Path, bytes]:
        """Return a snapshot of the directory of `host`, as a file system can take it while the node runs."""
        self._world.note(f"copy the directory of {host.name}")
        files = [path for path in host.directory.rglob("*") if path.is_file()]
        return {path.relative_to(host.directory): path.read_bytes() for path in files}

    def restore_directories(self) -> bool:
        """Kill each node that has an old copy of its directory, and bring that back."""
        hosts = [host for host in self.old_copies if host.is_member]
        for host in hosts:
            self.stop([host])
            self._world.note(f"restore the directory of {host.name}")
            self._destroy_copy(host)
            with self._platform.edit_files(host):
                shutil.rmtree(host.directory)
                write_files(host.directory, self.old_copies.pop(host))
        self._restored += hosts
        return bool(hosts)

    def _on_log(self, name: str, line: str) -> None:
        """Allow a restored node to lose the values that only the stopped hosts have without which it begins to serve.

        Unless others know better, it cannot tell its files from those of an ordinary restart, after which it must serve
        without a failed node.
        """
        restored = next((host for host in self._restored if host.name == name), None)
        if restored is None or not self.promises.may_serve_older_files(name):
            return
        is_elected = "Failover election won" in line and self.promises.is_synchronous
        if is_elected or "Serving this node's data without" in line:
            self._restored.remove(restored)
            absent = [host for host in self.list_stopped() if is_elected or host.node_id in line]
            values = set().union(*map(self._read_values, absent))
            self.promises.on_last_copy_destroyed(values.difference(*map(self._read_values, self._world.list_members())))
        elif "Cluster state changed: ok" in line and self._platform.get_cluster_view(restored).myself.is_primary:
            self._restored.remove(restored)

    def damage_and_repair_aof(self, host: Host, random: Random) -> bool:
        """Kill the node of `host`, and damage a request in its AOF. Return False if it has none.

        Run `aof check --fix`, unless the node can repair the file by itself and the seed leaves that to it.
        """
        self.stop([host])
        directory = host.directory / "appendonlydir"
        if not any(directory.glob("*.manifest")):
            return False
        path = list_aof_files(directory)[-1]
        data = path.read_bytes()
        offset = data.find(b"*3\r\n$5\r\nRPUSH", 1 + random.randint(0, len(data.rstrip(b"\0")) // 2))
        if offset < 0:
            return False
        self._world.note(f"damage the AOF of {host.name} at byte {offset} of {len(data)}")
        self._destroy_copy(host)
        myself = self._platform.get_cluster_view(host).myself
        with self._platform.edit_files(host):
            path.write_bytes(flip_bit(data[: offset + 30], random, offset) + data[offset + 30 :])
            if (myself.is_replica or myself.replicas) and random.random() < 0.5:
                return True
            result = CliRunner().invoke(aof_command, ["check", "--fix", str(directory)], catch_exceptions=False)
        if result.exit_code:
            raise Finding("aof check failed", result.output)
        return True
