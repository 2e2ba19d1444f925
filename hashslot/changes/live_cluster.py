"""A cluster that `hashslot up` runs, as the commands that change it see it. Performs I/O: files, sockets, the launcher.

Those commands keep no record of their progress. They derive the remaining steps from the nodes, the launcher and
cluster.json, and each step leaves a cluster that serves. That is why repeating an interrupted command completes it.
"""

import copy
import os
import shutil
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from msgspec.structs import replace

from hashslot.admin.remote.connection import AdminError
from hashslot.admin.remote.remote_cluster import RemoteCluster
from hashslot.admin.reporter import Reporter
from hashslot.client.options import ConnectOptions
from hashslot.formats.host_port import HostPort
from hashslot.gossip.ids import BUS_PORT_OFFSET, Address, NodeId
from hashslot.health.checks import find_problems
from hashslot.health.observed import ObservedCluster, ObservedNode
from hashslot.health.verdict import list_obstacles
from hashslot.local import ports
from hashslot.local.errors import LaunchError, describe_refused_process
from hashslot.local.launching import cluster_dir
from hashslot.local.launching.children import ChildNode, build_node_program, format_node_command
from hashslot.local.launching.cluster_setup import ClusterSetup
from hashslot.local.launching.launch_options import LaunchOptions
from hashslot.local.launching.readiness import require_admission
from hashslot.local.launching.start_lock import lock_starts
from hashslot.local.launching.startup import ClusterStartup, wait_for_node_id
from hashslot.local.launching.tls_setup import build_client_options
from hashslot.local.records.description import build_cluster_record, describe_cluster
from hashslot.local.records.detached import find_detached
from hashslot.local.records.run_directory import has_launcher, read_own_record, update_record
from hashslot.local.remote_control.launcher_client import LauncherClient
from hashslot.local.remote_control.messages import LauncherAction, LauncherCommand, LauncherReply
from hashslot.local.spec.options import NodeOptions
from hashslot.node.aof.retained_files import REMOVED_NODE_PREFIX, RETAINED_DIRECTORY, read_roles
from hashslot.node.replication.discarded import DIRECTORY_NAME as DISCARDED_DIRECTORY
from hashslot.node.settings.config import Config
from hashslot.node.text.terminal import format_command

_PORT_ATTEMPTS = 100


@contextmanager
def open_live_cluster(directory: Path, reporter: Reporter) -> Iterator[LiveCluster]:
    """Yield the running cluster in `directory`, and keep other commands from starting its nodes meanwhile.

    Raises: LaunchError if the cluster cannot be changed, or another command is changing it.
    """
    record = read_own_record(directory)
    if not record and has_launcher(directory):
        raise LaunchError(
            f"The `hashslot up` that runs {directory} is still starting, belongs to another user, or is version 0.6 or "
            "earlier. Such a version must be stopped once, and the cluster started with this version's `hashslot up`."
        )
    if not record:
        command = format_command("hashslot", "up", "--dir", directory)
        raise LaunchError(f"The `hashslot up` that started {directory} has exited. Run `{command}`.")
    if record["control"]:
        raise LaunchError("This cluster was started with --rehearse, and its control port manages its nodes. Use that port.")
    if directory.stat().st_uid != os.geteuid():
        raise LaunchError(f"{directory} belongs to another user. Run the command as that user.")
    with lock_starts(directory):
        setup = ClusterSetup(LaunchOptions(directory=directory))
        setup.load_running()
        yield LiveCluster(setup, HostPort(record["host"], record["port"]), reporter)


class LiveCluster:
    """The files, the launcher and the nodes of one running cluster.

    Attributes:
        printed_address: The address that `hashslot up` has given the user for clients.
        reporter: Receives the plan, the questions and the progress of the command.
        launcher_pid: The launcher's process ID, after the first request.
        is_changing: Whether the command has begun to run its plan.
    """

    def __init__(
        self,
        setup: ClusterSetup,
        printed_address: HostPort,
        reporter: Reporter | None = None,
        *,
        sends_programs: bool = True,
    ) -> None:
        """Create the object for the cluster that `setup` has loaded. The caller holds the lock of `lock_starts`.

        Unless it `sends_programs`, nodes start as the launcher has started them before.
        """
        self.setup = setup
        self.printed_address = printed_address
        self.reporter = reporter or Reporter()
        self._launcher = LauncherClient.connect(setup.directory)
        self._sends_programs = sends_programs
        self.launcher_pid = 0
        self.is_changing = False

    @property
    def connect_options(self) -> ConnectOptions:
        """The login and TLS options that follow from the setup's present options."""
        return ConnectOptions(*self.setup.credentials, tls=build_client_options(self.setup.settings))

    def connect(self) -> RemoteCluster:
        """Return a new client for all nodes. A client cannot be used across the restart of a node.

        Raises: AdminError if the first node does not answer.
        """
        addresses = {NodeId(child.id): get_host_port(child) for child in self.setup.children}
        return RemoteCluster(get_host_port(self.setup.children[0]), self.connect_options, own_addresses=addresses)

    def parse_options(self, options: NodeOptions) -> Config:
        """Return the settings that the nodes would share with `options`. Raises: LaunchError if those are invalid."""
        setup = copy.copy(self.setup)
        setup.set_node_options(options)
        return setup.settings

    def confirm(self) -> bool:
        """Return whether to run the plan that `reporter` has been given, and note that in `is_changing`."""
        self.is_changing = self.reporter.confirm()
        return self.is_changing

    def start_missing_nodes(self) -> bool:
        """Start the members that do not run, after asking the user. Return False if a dry run has prevented that.

        Raises: LaunchError if one does not start, or a running one rejects the stored login.
        """
        self.fetch_pids()
        missing = [child for child in self.setup.children if not child.pid or child.is_lost]
        if not missing:
            if any(map(self._is_starting, self.setup.children)):  # An interrupted restart has just stopped it.
                self.wait_until_ready(self.reporter.report)
            return True
        names = ", ".join(child.name for child in missing)
        self.reporter.report(f"These nodes are not running, and are started before the rest is planned: {names}.")
        if not self.reporter.confirm():
            return False
        self.complete(self.reporter.report)
        return True

    def _is_starting(self, child: ChildNode) -> bool:
        """Return whether the running `child` does not answer yet, or is loading its data."""
        node = self.setup.observe(child.address)
        return not node.is_clustered or node.is_loading

    def store_options(self) -> None:
        """Write the present options to cluster.json, and have the launcher use them for any node that it starts again."""
        self.setup.save_manifest()
        for child in self.setup.children:
            self.send_order("ready", child)

    # Requests to the launcher -----------------------------------------------------------------------------------------

    def send_order(self, action: LauncherAction, child: ChildNode | None = None) -> dict[str, int]:
        """Have the launcher apply `action` to `child`, which starts with the setup's present options from then on.

        Returns the process ID of each node that the launcher has, by name. That of a stopped node is 0.

        Raises: LaunchError if the launcher fails or does not answer.
        """
        request = LauncherCommand(action, "" if child is None else child.name)
        if child is not None and self._sends_programs and action != "remove":
            arguments = self.setup.build_node_arguments(child)
            command = format_node_command(arguments)
            request = replace(request, program=build_node_program(arguments), log=child.log_path, command=command)
        reply = self._launcher.execute(request, LauncherReply)
        self.launcher_pid = reply.pid
        return reply.pids

    def fetch_pids(self) -> dict[str, int]:
        """Update the process IDs of the setup's nodes, and return those of all the launcher's, as `send_order` does."""
        pids = self.send_order("status")
        for child in self.setup.children:
            child.pid = pids.get(child.name, 0)
        return pids

    def start_node(self, child: ChildNode) -> None:
        """Have the launcher start `child` unless it runs, and set its `pid`. Raises: LaunchError if it does not."""
        if not child.pid:
            self.setup.share_changed_logins(child)
        child.pid = self.send_order("start", child).get(child.name, 0)
        if not child.pid:  # A launcher of version 0.8 gives no reason.
            raise LaunchError(describe_refused_process(f"node {child.name}", "the launcher has not created its process"))

    def wait_until_ready(self, report: Callable[[str], None]) -> dict[str, ObservedNode]:
        """Wait until all nodes are ready, and return their states by name. See `ClusterStartup.complete`."""
        return ClusterStartup(self.setup, self.start_node, lambda: False, report).complete()

    def complete(self, report: Callable[[str], None]) -> dict[str, ObservedNode]:
        """Start or replace the nodes that do not run, and wait as `wait_until_ready` does.

        Raises: LaunchError if that fails. The nodes that run are left running.
        """
        setup = self.setup
        if any(child.is_lost for child in setup.children) and setup.directory.stat().st_uid != os.geteuid():
            raise LaunchError(f"{setup.directory} belongs to another user. Run the command as that user.")
        self.fetch_pids()
        for child in setup.children:
            if child.pid:  # A node that starts with an outdated password would accept it again, and could not replicate.
                require_admission(setup.observe(child.address))
            if child.is_lost and child.pid:
                raise LaunchError(
                    f"{child.name} is running, but {child.directory} is missing. Put that directory back, or stop the "
                    f"node with `kill -9 {child.pid}` once another node has its data, and run this command again."
                )
        for line in setup.check_files():
            report(line)
        missing = [child for child in setup.children if not child.pid]
        try:
            for child in missing:
                if not child.is_lost and not cluster_dir.is_in_use(child.directory):
                    report(f"Starting {child.name}.")
                    self.start_node(child)
            return self.wait_until_ready(report)
        finally:  # The launcher would otherwise outlive its nodes.
            for child in missing if self._sends_programs else ():
                self.send_order("ready", child)

    # Adding and removing processes ------------------------------------------------------------------------------------

    def choose_addresses(self, count: int) -> list[Address]:
        """Return free addresses for `count` new nodes. Their ports are higher than the first node's, which stays the first.

        Raises: LaunchError if there are too few.
        """
        first = self.setup.children[0].address
        candidates = self._list_candidate_addresses(first, count)
        chosen: list[Address] = []
        while len(chosen) < count:
            address = next(candidates, None)
            if address is None:
                raise LaunchError(f"There are too few free ports above {first.port} for {count} more nodes.")
            is_unused = not (self.setup.directory / str(address.port)).exists()  # A removed node may have left its files.
            if address.port > first.port and is_unused and not ports.find_bind_problem(address):
                chosen.append(address)
        return chosen

    def _list_candidate_addresses(self, first: Address, count: int) -> Iterator[Address]:
        """Yield the addresses that follow `first` or, after `up --port 0`, preferably `count` that the system chooses."""
        if self.setup.manifest.port:
            for port in range(first.port + 1, 65_536 - BUS_PORT_OFFSET):
                yield Address(first.ip, port, port + BUS_PORT_OFFSET)
        else:
            for _ in range(count + _PORT_ATTEMPTS):
                yield from self.setup.allocate_addresses(0, 1)
            # `first` may be at the top of the system's range. Linux gives out none of the highest ports by default.
            for port in range(65_534, first.port, -2):
                yield Address(first.ip, port, port + 1)

    def start_new_node(self, address: Address, zone: str) -> HostPort:
        """Start an empty node at `address` in the availability `zone`, and list it in cluster.json. It has yet to join.

        Raises: LaunchError if it does not start.
        """
        setup = self.setup
        child = ChildNode(address, setup.directory / str(address.port))
        child.directory.mkdir()
        if zone:
            setup.manifest = replace(setup.manifest, node_zones=setup.manifest.node_zones | {address.port: zone})
        try:
            self.start_node(child)
            child.id = wait_for_node_id(setup, child)
        except LaunchError:
            self.remove_node(child, keeps_files=True)  # Its log explains the failure.
            raise
        self.send_order("ready", child)
        setup.children.append(child)
        setup.children.sort(key=lambda each: each.address.port)
        setup.save_manifest()
        return get_host_port(child)

    def _keep_discarded_files(self, child: ChildNode) -> None:
        """Move what `child` has set aside out of its directory, because that may be the only copy of some writes."""
        discarded = child.directory / DISCARDED_DIRECTORY
        if discarded.is_dir() and any(discarded.iterdir()):
            kept = discarded.rename(self.setup.directory / f"{DISCARDED_DIRECTORY}-{child.address.port}-{child.id[:8]}")
            self.reporter.report(f"The files that {child.name} has set aside are kept in {kept}.")

    def _keep_past(self, child: ChildNode) -> None:
        """Move the AOF of `child`, which has the past of its former slots, to a node that deletes it in due time."""
        pattern = f"*/{RETAINED_DIRECTORY}"
        heirs = [path for other in self.setup.children if other is not child for path in other.directory.glob(pattern)]
        for retained in child.directory.glob(pattern) if heirs else ():
            with suppress(OSError):
                if any(record.shard for record in read_roles(retained.parent)):
                    retained.parent.touch()  # Its age counts from now.
                    retained.parent.rename(heirs[0] / f"{REMOVED_NODE_PREFIX}{child.id}")

    def remove_node(self, child: ChildNode, *, keeps_files: bool = False) -> None:
        """Stop the node `child`, which is not a member of the cluster, and delete its files unless it `keeps_files`."""
        setup = self.setup
        port = child.address.port
        self.send_order("remove", child)
        if not keeps_files:
            self._keep_discarded_files(child)
            self._keep_past(child)
            shutil.rmtree(child.directory, ignore_errors=True)
        setup.children[:] = [other for other in setup.children if other.name != child.name]
        setup.manifest = replace(
            setup.manifest,
            members=tuple(member for member in setup.manifest.members if member["port"] != port),
            node_zones={other: zone for other, zone in setup.manifest.node_zones.items() if other != port},
        )
        setup.save_manifest()

    def publish_nodes(self) -> None:
        """Update the nodes and TLS files that `hashslot status`, `logs` and a repeated `up --detach` use."""
        self.fetch_pids()
        statuses = {child.name: self.setup.observe(child.address) for child in self.setup.children}
        description = describe_cluster(self.setup, statuses, None)
        record = build_cluster_record(self.setup, description)
        update_record(self.setup.directory, {"nodes": record["nodes"], "tls": record["tls"]})
        for cluster, described in find_detached().items():
            if described["pid"] == self.launcher_pid:
                cluster.update_description({"nodes": description["nodes"], "tls": description["tls"]})


def get_host_port(child: ChildNode) -> HostPort:
    """Return the address at which clients reach `child`."""
    return HostPort(child.address.ip, child.address.port)


def wait_until_healthy(remote: RemoteCluster) -> None:
    """Wait until `list_obstacles` finds nothing in the cluster. There is no limit during a sync.

    Raises: AdminError that names the first remaining problem.
    """
    with suppress(AdminError):
        remote.wait_until(
            lambda observed: not list_obstacles(observed),
            "a healthy cluster",
            is_progressing=lambda observed: any(member.is_receiving_data for member in observed.reachable_nodes),
        )
        return
    obstacles = list_obstacles(remote.refresh())
    problem = obstacles[0].text if obstacles else "its nodes do not agree"
    raise AdminError(f"the cluster is not healthy: {problem}. See `hashslot cluster check {remote.seed}`")


def warn_of_refused_writes(observed: ObservedCluster, reporter: Reporter) -> bool:
    """Report a warning for each primary of the `observed` cluster that refuses writes. Return whether there is one."""
    problems = [problem for problem in find_problems(observed) if problem.kind == "writes-refused"]
    for problem in problems:
        reporter.report(f"Warning: {problem.text}: {problem.advice}.")
    return bool(problems)
