"""`hashslot up`: runs a whole cluster on this machine from one parent process. Performs I/O: files and processes.

The parent prepares the nodes' files (`cluster_setup.py`). It then forks one child per node (all code is already imported,
and memory pages stay shared), waits until the cluster is usable (`startup.py`), and supervises the nodes. Each child watches
a pipe and exits when the parent does, however the parent dies. On macOS and Windows each child is a new interpreter
instead, and that pipe is its standard input.
"""

import gc
import os
import shutil
import signal
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import IO, Any

from msgspec.structs import replace

from hashslot.formats.host_port import split_host_port
from hashslot.gossip.ids import BUS_PORT_OFFSET, Address
from hashslot.health.observed import ObservedNode
from hashslot.local import ports
from hashslot.local.channels import PipeChannel, SocketChannel
from hashslot.local.errors import LaunchError, ProcessRefused, describe_refused_process
from hashslot.local.launching import cluster_dir
from hashslot.local.launching.children import ChildNode, build_node_program, format_node_command
from hashslot.local.launching.cluster_setup import ClusterSetup
from hashslot.local.launching.launch_options import LaunchOptions
from hashslot.local.launching.start_lock import lock_starts
from hashslot.local.launching.startup import ClusterStartup, wait_for_node_id
from hashslot.local.supervisor import CAN_WATCH_PARENT, MINIMAL_PYTHON_ARGS, NodeSupervisor, SupervisedProcess
from hashslot.node.assembly.node import preload_commands, preload_search, warm_command_reply
from hashslot.node.base.hidden_passwords import mask_passwords
from hashslot.node.base.subprocesses import (
    build_python_command,
    can_fork_without_exec,
)
from hashslot.node.net.server import preload_engine
from hashslot.node.runtime.configuration import read_config
from hashslot.node.runtime.process import run_node

_RESTART_PAUSE_S = 1.0
_PORT_ATTEMPTS = 10


class Launcher(NodeSupervisor):
    """Starts, supervises and stops the nodes of one cluster."""

    def __init__(self, requested: LaunchOptions) -> None:
        """Set up a launcher for the local cluster that `requested` describes. Call `prepare` and `start` to run it.

        Creates a temporary directory for the cluster unless `requested.directory` is set.
        """
        self.setup = setup = ClusterSetup(requested)
        parent_pid = os.getppid() if requested.with_parent and CAN_WATCH_PARENT else 0
        super().__init__((), str(setup.directory), setup.is_persistent, parent_pid)
        self._alive_reader, self._alive_writer = os.pipe()
        self._start_lock: IO[str] | None = None
        """Keeps a second `hashslot up` from starting nodes until this launcher supervises them."""
        self._spare_addresses: list[Address] = []
        """The addresses of added nodes that have been deleted. Using them again keeps the reserved ports few."""
        self._new_ports: ports.PortReservation | None = None
        """The ports that `assign_new_port` has given out."""
        self.serve_control_port: Callable[[float], None] | None = None
        """Serves the control port for up to the given time, if there is one. The launcher then outlives its nodes."""

    @property
    def children(self) -> list[ChildNode]:
        """All nodes that this launcher manages, running or not."""
        return self.setup.children

    @property
    def nodes(self) -> tuple[SupervisedProcess, ...]:
        """The processes of all nodes that have not been removed, running or not."""
        return tuple(child for child in self.children if not child.is_removed)

    @property
    def is_controlled(self) -> bool:
        """Whether a program has started this launcher for itself. Only that program then reports and restarts nodes."""
        return isinstance(self.channel, PipeChannel)

    def prepare(self) -> list[str]:
        """Create the cluster's files or load the existing ones, without starting any node. Return notices for the user.

        Raises: LaunchError if the options, the directory, the ports or the TLS files are unusable.
        """
        try:
            notices = self.setup.prepare()
            if self.setup.is_persistent:
                self._start_lock = lock_starts(self.setup.directory)
            elif self.setup.is_clustered and not self.setup.settings.enable_rehearse_command:
                self.setup.save_manifest()  # For `hashslot scale` and `restart`.
        except OSError as error:
            raise LaunchError(f"Cannot write to {self.setup.directory}: {error.strerror}.") from error
        if os.name == "posix" and not self.is_controlled:
            try:
                self.channel = SocketChannel.open(str(self.setup.directory))
            except OSError as error:
                notices.append(f"Warning: `scale` and `restart` will not work, because no socket can be created: {error}")
        return notices

    # Starting nodes ---------------------------------------------------------------------------------------------------

    def launch(self) -> None:
        """Prepare and start the cluster, and wait until it is usable. Raises: LaunchError; StartInterrupted."""
        self.prepare()
        self.start()
        self.wait_until_usable(print_progress)

    def start(self) -> None:
        """Start the nodes that have their files and do not run, without waiting for them to become ready."""
        with suppress(ImportError):
            import uvloop  # noqa: F401  Imported once here, for all children.
        preload_engine()
        if can_fork_without_exec():
            preload_commands(self.setup.settings)
            if self.setup.is_clustered:
                preload_search()
        if self.setup.settings.enable_rehearse_command and self.setup.is_clustered and can_fork_without_exec():
            warm_command_reply(self.setup.settings)  # Tests restart nodes often, and each new client asks for it.
        # Keep shared pages from being copied. A child would otherwise write to them when the type cache releases names,
        # and when the garbage collector updates object headers.
        sys._clear_internal_caches()
        gc.freeze()
        for child in self.children:
            if self.stop_requested:
                return
            if not child.is_lost and not child.is_left_running:
                self._spawn(child)

    def start_node(self, child: ChildNode, options: Sequence[str] = ()) -> None:
        """Start `child`, with the additional arguments `options`, unless it is already running."""
        if not child.pid:
            self._spawn(child, options)

    def add_node(self, zone: str = "") -> ChildNode:
        """Start and return one more node in the availability `zone`. It responds, but is not yet a member of the cluster.

        Raises: LaunchError if its ports are unavailable, or it does not start. In the latter case it counts as removed.
        """
        address = self._choose_address()
        child = ChildNode(address, self.setup.directory / str(address.port))
        child.directory.mkdir(exist_ok=True)
        self.children.append(child)
        if zone:
            self.setup.manifest = replace(
                self.setup.manifest, node_zones=self.setup.manifest.node_zones | {address.port: zone}
            )
        try:
            self._spawn(child)
            child.id = wait_for_node_id(self.setup, child)
        except LaunchError:
            child.kill_and_wait()
            child.is_removed = True
            raise
        return child

    def _choose_address(self) -> Address:
        """Return the address for one more node. Fixed ports that are in use, even as a source port, are skipped.

        Raises: LaunchError if several in a row are.
        """
        last_port = max((child.initial_address.port for child in self.children), default=0)
        for offset in range(1, _PORT_ATTEMPTS + 1):
            port = last_port + offset if self.setup.manifest.port else 0
            address = self._spare_addresses.pop(0) if self._spare_addresses else self.setup.allocate_addresses(port, 1)[0]
            if not (problem := ports.find_bind_problem(address)):
                return address
        raise LaunchError(problem)

    def assign_new_port(self, child: ChildNode) -> None:
        """Give the stopped `child` a free client port. It keeps its bus port, on which the others learn of the change."""
        self._new_ports = self._new_ports or ports.PortReservation(child.address.ip)
        (free,) = self._new_ports.reserve(1)
        child.set_address(Address(free.ip, free.port, child.address.bus_port))

    def restore_initial_members(self) -> None:
        """Kill and delete the nodes that `add_node` has started, and restore the initial members and their addresses."""
        for child in self.children:
            child.set_address(child.initial_address)
        if self._new_ports is not None:
            self._new_ports.close()
        added = self.children[len(self.setup.planned) :]
        for child in added:
            child.kill_and_wait()
            shutil.rmtree(child.directory)
        self._spare_addresses[:0] = [child.address for child in added]
        del self.children[len(self.setup.planned) :]
        for child in self.children:
            child.is_removed = False

    def start_from_initial_topology(self, children: Sequence[ChildNode], epoch: int = 0) -> None:
        """Start the stopped `children` with the roles and slots that they had when the cluster was created.

        Their config epochs are raised by `epoch`. If that is the cluster's current one, they win their slots back from the
        nodes that are still running.
        """
        ids = {child.id for child in children}
        planned = []
        for node in self.setup.planned:
            is_restarted_primary = node.id in ids and node.primary is None
            planned.append(replace(node, config_epoch=node.config_epoch + epoch) if is_restarted_primary else node)
        self.setup.write_topology(children, planned)
        for child in children:
            self._spawn(child)

    def format_start_command(self, child: ChildNode, options: Sequence[str] = ()) -> str:
        """Return the shell command that starts `child` with the additional arguments `options`."""
        return format_node_command([*self.setup.build_node_arguments(child), *options])

    def _spawn(self, child: ChildNode, options: Sequence[str] = ()) -> None:
        """Start the node `child` in a new process and record its PID. Uses fork where that is safe.

        Raises: ProcessRefused if the process cannot be created.
        """
        arguments = [*self.setup.build_node_arguments(child), *options]
        if not self.setup.is_persistent and child.program is None:
            child.command = format_node_command(arguments)
        try:
            if child.program is not None:  # An order has given it other settings or another version than this process has.
                child.spawn(child.program)
            elif can_fork_without_exec():
                self._fork_node(child, arguments)
            else:
                child.spawn(build_node_program(arguments))
        except OSError as error:
            raise ProcessRefused(describe_refused_process(f"node {child.name}", error.strerror)) from error

    def _fork_node(self, child: ChildNode, arguments: list[str]) -> None:
        """Run the node `child` with `arguments` in a fork of this process, and record its PID."""
        sys.stdout.flush()
        # Block these signals until the child has installed its handlers and the parent has recorded its PID.
        blocked = {signal.SIGINT, signal.SIGTERM, signal.SIGHUP}
        signal.pthread_sigmask(signal.SIG_BLOCK, blocked)
        try:
            pid = os.fork()
        except OSError:
            signal.pthread_sigmask(signal.SIG_UNBLOCK, blocked)
            raise
        if pid:
            child.pid = pid
            signal.pthread_sigmask(signal.SIG_UNBLOCK, blocked)
            return
        status = 1
        try:
            os.close(self._alive_writer)
            if isinstance(self.channel, SocketChannel):
                os.close(self.channel.descriptor)
            for lock in filter(None, (self.setup.lock, self._start_lock)):
                lock.close()  # A node that outlives the launcher must not keep the next one out.
            # Ctrl-C and a terminal hangup reach the whole process group. Leave them to the parent, which stops the
            # nodes gracefully.
            signal.signal(signal.SIGINT, signal.SIG_IGN)
            signal.signal(signal.SIGHUP, signal.SIG_IGN)
            signal.signal(signal.SIGTERM, signal.SIG_DFL)
            signal.pthread_sigmask(signal.SIG_UNBLOCK, blocked)
            status = run_node(read_config(arguments), arguments, parent_alive=self._alive_reader)
        except Exception:
            sys.excepthook(*sys.exc_info())  # Print the traceback: the launcher sees only the exit status.
        finally:
            sys.stdout.flush()
            os._exit(status)

    def wait_until_usable(self, report: Callable[[str], None]) -> dict[str, ObservedNode]:
        """Start the nodes that `start` has left out, and wait until all are ready. See `ClusterStartup.complete`."""
        startup = ClusterStartup(self.setup, self.start_node, lambda: self.should_stop, report)
        try:
            return startup.complete()
        finally:
            self.keeps_directory |= startup.has_timed_out  # The logs explain the failure.

    def finish_start(self) -> None:
        """Release the start lock, so that a second `hashslot up` can ask this launcher to start nodes."""
        if self._start_lock is not None:
            self._start_lock.close()

    def abandon_start(self) -> None:
        """Shut down after a failed start, but leave the nodes running that were already running before the attempt."""
        for child in self.children:
            if child.is_adopted:
                child.pid = 0
        self.shut_down()

    # Supervision ------------------------------------------------------------------------------------------------------

    def supervise(self) -> None:
        """Block and watch the nodes until all have exited or a stop is requested, then shut the cluster down.

        Unless it may have to start nodes often, this process first execs a small supervisor program to release memory,
        and the call never returns.
        """
        setup = self.setup
        starts_nodes = setup.requested.restart or self.serve_control_port is not None
        if can_fork_without_exec() and not starts_nodes and setup.lock is not None:
            if setup.is_persistent:
                for child in self.children:
                    child.program = build_node_program(setup.build_node_arguments(child))
            port_descriptors = [] if setup.free_ports is None else setup.free_ports.file_descriptors
            command, environment = build_python_command([*MINIMAL_PYTHON_ARGS, *mask_passwords(sys.argv)])
            self.exec_minimal_supervisor(command, environment, [self._alive_writer, setup.lock.fileno(), *port_descriptors])
        super().supervise()

    def add_process(self, name: str, log_path: str) -> SupervisedProcess:
        """Begin to supervise the node `name`, which has not been started yet, and return it."""
        host, port = split_host_port(name)
        self.children.append(ChildNode(Address(host, port, port + BUS_PORT_OFFSET), Path(log_path).parent))
        return self.children[-1]

    def remove_node(self, node: SupervisedProcess) -> None:
        """Stop supervising `node`, which has exited."""
        assert isinstance(node, ChildNode)
        node.is_removed = True

    def start_again(self, node: SupervisedProcess, options: Sequence[str]) -> None:
        """Start the stopped `node` with the additional arguments `options`. Raises: ProcessRefused."""
        assert isinstance(node, ChildNode)
        self.start_node(node, options)
        node.restart_at = 0.0

    def wait(self, timeout_s: float, execute: Callable[[dict[str, Any]], dict[str, Any]]) -> None:
        """Wait for `timeout_s` between two checks of the nodes. If there is a control port, serve it meanwhile."""
        if self.serve_control_port is not None:
            self.serve_control_port(timeout_s)
            timeout_s = 0
        super().wait(timeout_s, execute)

    def has_live_nodes(self) -> bool:
        """Return whether any node is running or may be restarted."""
        is_restart_due = any(child.restart_at and not child.is_removed for child in self.children)
        return self.is_controlled or self.serve_control_port is not None or is_restart_due or super().has_live_nodes()

    def poll_nodes(self) -> list[str]:
        """Check once for nodes that have exited, and return messages for the user about exits and restarts.

        With `--restart`, a node is started again by the first call that comes `_RESTART_PAUSE_S` after its exit.
        """
        if self.is_controlled:
            return []
        if not self.setup.requested.restart:
            return super().poll_nodes()
        messages = []
        for child in self.children:
            if child.is_removed:
                continue
            if not child.is_restarting and (line := child.check_exited()):
                messages.append(line)
                child.restart_at = time.monotonic() + _RESTART_PAUSE_S
            if child.restart_at and time.monotonic() >= child.restart_at and not self.stop_requested:
                child.restart_at = 0.0
                messages.append(self._restart(child))
        return messages

    def _restart(self, child: ChildNode) -> str:
        """Start `child` again unless it has lost its identity, and return a message for the user."""
        if self.setup.is_clustered and not (child.directory / cluster_dir.NODES_CONF).exists():
            return f"node {child.name} is not restarted, because its files are missing. {self.explain_start(child)}"
        try:
            self.start_node(child)
        except ProcessRefused as error:  # The other nodes would end with this process.
            child.restart_at = time.monotonic() + _RESTART_PAUSE_S
            return f"{error} Trying again shortly."
        return f"node {child.name} started again (pid {child.pid})"

    def shut_down(self) -> None:
        """Stop all nodes, delete the temporary directory if there is one, and release the reserved ports."""
        super().shut_down()
        for reservation in filter(None, (self.setup.free_ports, self._new_ports)):
            reservation.close()


def print_progress(text: str) -> None:
    """Print a message about a slow start to stderr."""
    print(text, file=sys.stderr, flush=True)
