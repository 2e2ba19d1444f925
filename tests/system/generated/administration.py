"""The operator's view of the cluster, and the real `hashslot cluster` tool on the test's connections."""

import time
from collections.abc import Callable, Iterable
from concurrent.futures import Executor, Future
from contextlib import nullcontext, suppress
from importlib import import_module
from pkgutil import walk_packages
from typing import Any

from click.testing import CliRunner, Result
from greenlet import getcurrent

import hashslot.admin
from hashslot.admin.cli import cluster as cluster_command
from hashslot.admin.remote import connection as admin_connection
from hashslot.admin.remote.connection import AdminConnection, AdminError, NodeUnreachable
from hashslot.admin.remote.remote_cluster import RemoteCluster
from hashslot.client.options import ConnectOptions
from hashslot.cluster.failover import replica_migration
from hashslot.cluster.slots import key_slot
from hashslot.formats.host_port import HostPort
from hashslot.health.observed import ObservedCluster, ObservedNode
from hashslot.health.readiness import all_nodes_agree
from tests.support.simulated.actors import Finding
from tests.support.simulated.hosts import Host
from tests.system.generated.connection import PATIENCE_S, ConnectionLost, ErrorReply
from tests.system.generated.world import PASSWORD, World

RECOVERY_S = 45.0
_TOOL_MODULES = [
    import_module(module.name)
    for module in walk_packages(hashslot.admin.__path__, "hashslot.admin.")
    if module.name.split(".")[2] in ("members", "moves", "remote")
]


class _InlineExecutor(Executor):
    """Runs the tool's parallel work in turn, because threads would not replay."""

    def __init__(self, max_workers: int = 0) -> None:
        super().__init__()

    def submit(self, fn: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Future[Any]:
        future: Future[Any] = Future()
        future.set_result(fn(*args, **kwargs))
        return future


class Operator:
    """Administers the cluster of `world`. A process can have only one."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.observed = ObservedCluster({})
        """The cluster as of the last `wait_until_healthy`."""
        self._redirect_tool()

    def _redirect_tool(self) -> None:
        """Make the tool wait as an actor, and reach the nodes through the world's connections."""
        world, main, sleep = self.world, getcurrent(), time.sleep

        def execute_pipeline(connection: AdminConnection, requests: list[Any], _encode: object = None) -> list[Any]:
            host = world.find_host(connection.host.name, connection.host.port)
            if host is None or not host.is_running or host in world.hidden_from_tool:
                raise NodeUnreachable(connection.host, "connection refused")
            is_migrate = any(request[0] == "MIGRATE" for request in requests)
            try:
                # MIGRATE sends a TTL, not an expiry time, so the time in transit would be added to it.
                with world.hold_clock() if is_migrate else nullcontext():
                    replies = world.get_admin_connection(host).call_many(requests)
            except ConnectionLost as error:
                raise NodeUnreachable(connection.host, str(error)) from None
            for request, reply in zip(requests, replies, strict=True):
                if request[0] == "MIGRATE" and reply == b"OK":
                    world.key_migrated_s[key_slot(request[-1])] = world.now_s
            return [
                admin_connection.ErrorReply(connection.host, request, str(reply).removeprefix("ERR "))
                if isinstance(reply, ErrorReply)
                else reply
                for request, reply in zip(requests, replies, strict=True)
            ]

        AdminConnection._execute_pipeline = execute_pipeline
        AdminConnection.resolve_ip = lambda connection: world.find_host(connection.host.name, connection.host.port).ip
        time.sleep = lambda seconds: sleep(seconds) if getcurrent() is main else world.actors.sleep(seconds)
        for module in _TOOL_MODULES:
            if hasattr(module, "ThreadPoolExecutor"):
                module.ThreadPoolExecutor = _InlineExecutor

    def run_tool(self, command: str, *args: object) -> None:
        """Run `hashslot cluster COMMAND ARGS`, which must succeed. A host stands for its address."""
        result = self.try_tool(command, *args)
        if result.exit_code:
            raise Finding(f"{command} failed", result.output[-1500:])

    def try_tool(self, command: str, *args: object) -> Result:
        """Like `run_tool`, but return the result even if the command fails."""
        words = [command, *(f"{arg.ip}:{arg.port}" if isinstance(arg, Host) else str(arg) for arg in args)]
        if command != "check":
            self.world.note(f"hashslot cluster {' '.join(words)}")
        if command not in ("check", "set-timeout"):
            words.append("--yes")
        if self.world.features.acl:
            words += ["--user", "admin", "-a", PASSWORD]
        result = CliRunner().invoke(cluster_command, words)
        if result.exception is not None and not isinstance(result.exception, SystemExit):
            raise result.exception
        if result.exit_code and command != "check":
            self.world.note(result.output.splitlines()[-1])
        return result

    def set_settings(self, host: Host, settings: dict[str, str]) -> None:
        """Send CONFIG SET. A synchronous node that waits for others applies it, but may withhold or replace the reply."""
        request = ["CONFIG", "SET", *(argument for setting in settings.items() for argument in setting)]
        with suppress(ConnectionLost):
            (reply,) = self.world.get_admin_connection(host).call_many([request])
            if isinstance(reply, ErrorReply) and reply.code != "TRYAGAIN":
                raise Finding("refused request", f"{host.name} answered {request} with {reply}")

    # Roles, as last observed ------------------------------------------------------------------------------------------

    def _to_hosts(self, nodes: Iterable[ObservedNode]) -> list[Host]:
        ids = {node.id for node in nodes}
        return [host for host in self.world.list_members() if host.node_id in ids]

    def list_primaries(self) -> list[Host]:
        """Return the running primaries that own slots."""
        return self._to_hosts(node for node in self.observed.primaries if self.observed.slots.get(node.id))

    def list_replicas(self, primary: Host) -> list[Host]:
        """Return the running replicas of `primary`."""
        return self._to_hosts(self.observed.replicas_of(primary.node_id))

    def list_owned_slots(self, primary: Host) -> list[int]:
        return self.observed.slots.get(primary.node_id, [])

    # Health -----------------------------------------------------------------------------------------------------------

    def _find_problem(self) -> str:
        """Observe the cluster, and return why its running members are not healthy; "" if they are."""
        members = self.world.list_members()
        try:
            with RemoteCluster(HostPort(members[0].ip, members[0].port), ConnectOptions()) as cluster:
                self.observed = observed = cluster.observed
        except AdminError as error:
            return str(error)
        running = {host.node_id for host in members}
        for host in members:
            node = observed.members.get(host.node_id)
            if node is None or node.view is None:
                return f"{host.name} is not reachable at the address that {members[0].name} knows"
            if node.state != "ok" or node.link_status not in ("", "up"):
                return f"{host.name} has the cluster state {node.state!r} and the link status {node.link_status!r}"
            for entry in node.view.nodes.values():
                if (entry.id in running) == any(flag.startswith("fail") for flag in entry.flags):
                    return f"{host.name} lists {entry.id[:8]} as {sorted(entry.flags)}"
                if entry.id in running and entry.primary != observed.members[entry.id].entry.primary:
                    return f"{host.name} has an outdated role of {entry.id[:8]}"
            expected = ("active" if observed.slots.get(node.id) else node.sync_state) if node.is_primary else "in-sync"
            is_in_empty_shard = not observed.slots.get(node.entry.primary or node.id)
            if self.world.is_synchronous and not is_in_empty_shard and node.sync_state != expected:
                return f"{host.name} has the sync state {node.sync_state!r}"
        if absent := [node for node, slots in observed.slots.items() if slots and node not in running]:
            return f"the stopped node {absent[0][:8]} owns slots"
        return "" if all_nodes_agree(observed) else "the nodes disagree"

    def _describe(self, host: Host) -> str:
        """Return a node's own line of CLUSTER NODES, and its synchronous state."""
        own = next(line for line in self.world.call(host, "CLUSTER", "NODES").decode().splitlines() if "myself" in line)
        info = self.world.read_info(host, "replication")
        return f"{host.name}: {own} {info.get('sync_state', '')} {info.get('sync_waiting_for', '')}"

    def wait_until_healthy(self, timeout_s: float = RECOVERY_S) -> None:
        """Wait until the running members serve all slots, without any intervention."""
        self.world.slowest_links_until_s = min(self.world.slowest_links_until_s, self.world.now_s)
        self.world.platform.delay_data_links(0, only_new=False)
        if not self.world.actors.poll(lambda: not self._find_problem(), timeout_s, 0.4):
            raise Finding("no recovery", "\n".join([self._find_problem(), *map(self._describe, self.world.list_members())]))
        self.world.end_disruption()

    def wait_for_replicas(self, primary: Host) -> None:
        """Wait until the replicas of `primary` have all that it has now."""
        world, replicas = self.world, self.list_replicas(primary)
        offset = int(world.read_info(primary, "replication")["master_repl_offset"])

        def have_caught_up() -> bool:
            return all(int(world.read_info(host, "replication")["master_repl_offset"]) >= offset for host in replicas)

        if not world.actors.poll(have_caught_up, PATIENCE_S, 0.1):
            raise Finding("no recovery", f"a replica of {primary.name} does not catch up")

    def check_replicas(self) -> None:
        """Require all replicas to reach the same data as their primaries. No client may write meanwhile."""
        world = self.world
        for primary in self.list_primaries():
            self.wait_for_replicas(primary)
            shard = (primary, *self.list_replicas(primary))
            if len({world.call(host, "DEBUG", "DIGEST") for host in shard}) > 1:
                raise Finding("different replicas", str({host.name: world.call(host, "KEYS", "*") for host in shard}))

    def wait_for_replica_migrations(self) -> None:
        """Wait until no more replicas move to primaries that have none. The cluster must be healthy."""
        previous = None
        while (counts := [len(self.list_replicas(host)) for host in self.list_primaries()]) != previous:
            if min(counts) > 0 or max(counts) < 2:
                return
            previous = counts
            self.world.actors.sleep(replica_migration.DELAY_MS / 1000 + 1)
            self.wait_until_healthy()
