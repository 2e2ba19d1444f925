"""`hashslot up`: runs a whole cluster on this machine from one parent process. Performs I/O: files and processes.

The parent writes the topology into each node's nodes.conf, so that the nodes know each other from the start. It then
forks one child per node (all code is already imported, and memory pages stay shared), waits until the cluster is
usable, and supervises the nodes. Each child watches a pipe and exits when the parent does, however the parent dies.
On macOS and Windows each child is a new interpreter instead, and that pipe is its standard input.
"""

from __future__ import annotations

import gc
import os
import random
import shutil
import signal
import ssl
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from pathlib import Path
from typing import IO

from msgspec.structs import replace

from hashslot.cluster.nodes_conf import format_nodes_conf
from hashslot.cluster.topology import PlannedNode, TopologyError, build_saved_state, plan_topology, plan_zones
from hashslot.gossip.ids import BUS_PORT_OFFSET, Address, ClientAddress, NodeId
from hashslot.local import cluster_dir, ports, tls_setup
from hashslot.local.certificates import CertificateError
from hashslot.local.children import LOG_FILE, SECRET_FILE, ChildNode, format_node_command
from hashslot.local.cluster_dir import ClusterManifest, StoredMember
from hashslot.local.health import StatusFields, explain_waiting_shard, find_stranded_shards
from hashslot.local.messages import LaunchOptions
from hashslot.local.node_options import (
    choose_admin_login,
    choose_replication_login,
    format_arguments,
    list_option_names,
    needs_launcher_login,
    override_includes,
    resolve_node_count,
    resolve_replica_count,
    share_includes,
)
from hashslot.local.probe import StatusProbe
from hashslot.local.readiness import ReadinessCheck
from hashslot.local.supervisor import CAN_WATCH_PARENT, MINIMAL_PYTHON_ARGS, NodeSupervisor, SupervisedProcess
from hashslot.node.access.launcher_login import CONTROL_USER
from hashslot.node.assembly.node import preload_commands, warm_command_reply
from hashslot.node.base.files import Durability, LockHeldError, acquire_lock, fsync_directory, write_atomically
from hashslot.node.base.hidden_passwords import mask_passwords
from hashslot.node.base.subprocesses import (
    build_hashslot_command,
    build_node_command,
    build_python_command,
    can_fork_without_exec,
)
from hashslot.node.net.server import preload_engine
from hashslot.node.rehearse.rehearse_dir import DIRECTORY_NAME as REHEARSE_DIR
from hashslot.node.rehearse.rehearse_dir import RehearseDirectory
from hashslot.node.runtime.process import EXIT_ON_STDIN_EOF_VARIABLE, read_config, run_node
from hashslot.node.settings.config import Config, describe_ineffective_settings
from hashslot.node.settings.config_file import ConfigFileError

READY_TIMEOUT_S = 30.0
_EXTRA_NODE_TIMEOUTS = 3
"""Node timeouts added to the startup timeout. A node flagged FAIL is cleared only after two node timeouts."""
_REPORT_WAIT_AFTER_S = 2.0
"""Shorter waits are not reported to the user."""
_SURVEY_PERIOD_S = 1.0
"""How often all nodes are asked whether their shard waits, once the start has become slow."""
_RESTART_PAUSE_S = 1.0
_PER_NODE_OPTIONS = {"cluster-enabled", "cluster-config-file", "cluster-port", "daemonize", "pidfile", "unixsocket"}
_PER_NODE_OPTIONS |= {"replicaof", "slaveof", "tls-port"}
"""Node options that the launcher sets itself, or that cannot be shared by several nodes."""
_SINGLE_NODE_OPTIONS = {"unixsocket"}
"""Those of them that are allowed if there is only one node."""
_SENTINEL_SETTINGS = (
    "enable-rehearse-command", "requirepass", "tls-cluster", "tls-auth-clients", "tls-cert-file", "tls-key-file",
    "tls-key-file-pass", "tls-ca-cert-file", "tls-ca-cert-dir", "redis-version",
)  # fmt: skip
"""The settings that Sentinel endpoints have in common with the data nodes."""


class StartInterrupted(Exception):
    """A stop was requested while the cluster was starting."""


class LaunchError(Exception):
    """The cluster cannot be started. The message is one line with the reason and a remedy."""


class Launcher(NodeSupervisor):
    """Starts, supervises and stops the nodes of one cluster."""

    def __init__(self, requested: LaunchOptions) -> None:
        """Set up a launcher for the local cluster that `requested` describes. Call `prepare` and `start` to run it.

        Creates a temporary directory for the cluster unless `requested.directory` is set.
        """
        self._requested = replace(requested, options=cluster_dir.make_input_paths_absolute(requested.options))
        self._temporary = requested.directory is None
        self.directory = requested.directory or Path(tempfile.mkdtemp(prefix="hashslot-"))
        parent_pid = os.getppid() if requested.with_parent and CAN_WATCH_PARENT else 0
        super().__init__((), str(self.directory) if self._temporary else "", parent_pid)
        self.children: list[ChildNode] = []
        self._alive_reader, self._alive_writer = os.pipe()
        self._lock: IO[str] | None = None
        self._manifest = ClusterManifest(0, 0, 0, "")
        """The stored options merged with the requested ones. Set by `prepare`."""
        self.settings = Config()
        """The node options, parsed. Set by `prepare`."""
        self.secret = ""
        """The password of `CONTROL_USER` on all nodes, or "" if the launcher logs in as the default user."""
        self._tls_context: ssl.SSLContext | None = None
        self._external_members: tuple[StoredMember, ...] = ()
        self._planned: list[PlannedNode] = []
        """The initial topology. Empty for a cluster that was loaded from its directory."""
        self._free_ports: ports.PortReservation | None = None
        self._spare_addresses: list[Address] = []
        """The addresses of added nodes that have been deleted. Using them again keeps the reserved ports few."""
        self.serve_control_port: Callable[[float], None] | None = None
        """Serves the control port for up to the given time, if there is one. The launcher then outlives its nodes."""

    @property
    def manifest(self) -> ClusterManifest:
        """The cluster's size, first port, address and options."""
        return self._manifest

    @property
    def is_persistent(self) -> bool:
        """Whether the cluster's directory outlives it."""
        return not self._temporary

    @property
    def is_clustered(self) -> bool:
        """Whether the nodes run in cluster mode."""
        return self._requested.clustered

    @property
    def nodes(self) -> tuple[SupervisedProcess, ...]:
        """The processes of all nodes that this launcher manages, running or not."""
        return tuple(self.children)

    # Preparation ------------------------------------------------------------------------------------------------------

    def prepare(self) -> list[str]:
        """Create the cluster's files or load the existing ones, without starting any node. Return notices for the user.

        Raises: LaunchError if the options, the directory, the ports or the TLS files are unusable.
        """
        requested = self._requested
        if requested.zones is not None and requested.zones < 1:
            raise LaunchError("The number of zones must be at least 1.")
        stored = self._open_directory()
        requested = self._requested = replace(requested, nodes=self._count_requested_nodes(stored), shards=None)
        if stored is None:
            nodes = 6 if requested.nodes is None else requested.nodes
            replicas = resolve_replica_count(nodes, requested.replicas)
            port = 7000 if requested.port is None else requested.port
            bind = requested.bind or "127.0.0.1"
            self._manifest = ClusterManifest(
                nodes, replicas, port, bind, tuple(requested.options), tls=bool(requested.tls), zones=requested.zones or 0
            )
        else:
            self._manifest = self._merge_manifest(stored)
        self.settings = self._parse_node_options()
        is_durable_and_new = stored is None and not self._temporary and self.settings.sync_eligible
        if is_durable_and_new and "appendfsync" not in list_option_names(requested.options):
            # All nodes are on this machine and lose power together. Only an fsynced AOF then keeps a node in its set.
            self._manifest = replace(self._manifest, options=(*requested.options, "--appendfsync", "always"))
            self.settings = self._parse_node_options()
        notices = self._plan_new_cluster() if stored is None else self._load_existing_cluster()
        self._check_ports()
        notices += filter(None, (ports.warn_of_other_listener(child.address) for child in self.children))
        for child in self.children:
            child.directory.mkdir(exist_ok=True)
        self._set_up_tls()
        if not self._temporary:
            cluster_dir.write_manifest(self.directory, self._manifest)
        if self.settings.enable_rehearse_command:
            shutil.rmtree(self.directory / REHEARSE_DIR, ignore_errors=True)  # The clock of an earlier run must not apply.
            (self.directory / REHEARSE_DIR).mkdir()
            if self._temporary:
                RehearseDirectory(self.directory / REHEARSE_DIR).mark_temporary()
        if needs_launcher_login(self.settings):
            self.secret = os.urandom(20).hex()
            write_atomically(self.directory / SECRET_FILE, self.secret.encode(), 0o600, durability=Durability.NONE)
        if skipped := self.settings.skipped_settings:
            notices.append(
                f"Skipping these included settings, which `hashslot up` chooses for each node: {', '.join(skipped)}."
            )
        if warning := describe_ineffective_settings(self.settings):
            notices.append(warning)
        return notices

    def _count_requested_nodes(self, stored: ClusterManifest | None) -> int | None:
        """Return the number of nodes that was asked for, if any. The shards of a `stored` cluster keep their size.

        Raises: LaunchError if the requested size is invalid.
        """
        requested = self._requested
        try:
            return resolve_node_count(requested.nodes, requested.shards, (stored or requested).replicas)
        except ValueError as error:
            raise LaunchError(str(error)) from None

    def _merge_manifest(self, stored: ClusterManifest) -> ClusterManifest:
        """Return a copy of the `stored` cluster.json contents with this run's node options and TLS setting applied.

        Raises: LaunchError if the requested replicas, port or bind address differ from the stored ones, or fewer nodes
            are requested.
        """
        requested = self._requested
        pairs = ((requested.replicas, stored.replicas), (requested.port, stored.port), (requested.bind, stored.bind))
        if requested.zones not in (None, stored.zones):
            remedy = f"with --zones {stored.zones}" if stored.zones else "without --zones"
            raise LaunchError(
                f"{self.directory} holds a cluster with other zones. Start it {remedy}, or choose another --dir."
            )
        differs = any(new_value is not None and new_value != old_value for new_value, old_value in pairs)
        if differs or (requested.nodes is not None and requested.nodes < stored.nodes):
            stored_flags = f"--nodes {stored.nodes} --replicas {stored.replicas} --port {stored.port} --bind {stored.bind}"
            shrink_hint = "" if differs else " To remove a node, use `hashslot cluster del-node`."
            raise LaunchError(
                f"{self.directory} holds a cluster with different options. "
                f"Start it with {stored_flags}, or choose another --dir.{shrink_hint}"
            )
        overridden = list_option_names(requested.options)
        tls = stored.tls if requested.tls is None else requested.tls
        return replace(
            stored, options=(*cluster_dir.remove_options(stored.options, overridden), *requested.options), tls=tls
        )

    def _parse_node_options(self) -> Config:
        """Parse the node options as a node would, so that errors are reported before anything starts.

        Raises: LaunchError if an option is invalid or cannot be shared by all nodes.
        """
        options = self._manifest.options
        names = list_option_names(options)
        allowed = _SINGLE_NODE_OPTIONS if max(self._manifest.nodes, self._requested.nodes or 0) == 1 else set()
        if rejected := sorted(names & _PER_NODE_OPTIONS - allowed):
            if rejected[0] == "daemonize":
                raise LaunchError("--daemonize is not supported by `hashslot up`. Use --detach to run in the background.")
            reason = "the nodes cannot share this setting"
            raise LaunchError(f"--{rejected[0]} is not supported by `hashslot up`: {reason}. Remove the option.")
        try:
            mode = {"cluster-enabled": "yes"} if self.is_clustered else {}
            return read_config(
                [*format_arguments(mode), *override_includes(share_includes(options), self._get_tls_options())]
            )
        except ConfigFileError as error:
            *context, reason = str(error).strip().splitlines()
            quoted = mask_passwords([line.removeprefix(">>> ") for line in context[-1:] if "include" in names])
            raise LaunchError(f"{reason} (in {' of '.join([*quoted, ' '.join(mask_passwords(options))])})") from error

    def _get_tls_options(self) -> dict[str, str]:
        """Return the TLS settings that all nodes share, or an empty dict without `--tls`."""
        return tls_setup.build_node_options(self.directory) if self._manifest.tls else {}

    def _set_up_tls(self) -> None:
        """Generate certificates if `--tls` is on, and create the TLS context that the launcher probes nodes with.

        Raises: LaunchError if the certificates cannot be created or loaded.
        """
        try:
            if self._manifest.tls:
                tls_setup.ensure_cluster_certificates(self.directory, self._manifest.bind, self.settings)
            self._tls_context = tls_setup.create_client_context(self.settings)
        except CertificateError as error:
            raise LaunchError(str(error)) from error
        except OSError as error:
            remedy = "Check their paths and contents, or use generated ones (--tls, or tls=True in tests)"
            raise LaunchError(f"Cannot load the TLS files ({error}). {remedy}.") from error

    def _open_directory(self) -> ClusterManifest | None:
        """Create and lock the cluster directory, and return its parsed cluster.json, or None if the cluster is new.

        Raises: LaunchError if the directory is locked, inaccessible or corrupt, or holds unrelated files.
        """
        try:
            if not self.directory.is_dir():
                self.directory.mkdir(parents=True, exist_ok=True)
                if not self._temporary:
                    fsync_directory(self.directory.parent)
            self._lock = acquire_lock(self.directory / "cluster.lock")
            manifest = cluster_dir.read_manifest(self.directory)
            unrelated_files = (
                [entry.name for entry in self.directory.iterdir() if entry.name != "cluster.lock"]
                if manifest is None
                else []
            )
        except LockHeldError:
            from hashslot.local.running import explain_conflict

            raise LaunchError(
                explain_conflict(directory=self.directory)
                or f"{self.directory} is in use by another hashslot process. Stop it, or choose another --dir."
            ) from None
        except cluster_dir.CorruptManifestError as error:
            raise LaunchError(
                f"{self.directory / cluster_dir.MANIFEST_FILE} is corrupt ({error}). Restore it, or choose another --dir."
            ) from error
        except OSError as error:
            raise LaunchError(f"{self.directory}: {error.strerror}") from error
        if unrelated_files:
            raise LaunchError(f"{self.directory} contains other files ({unrelated_files[0]}). Choose an empty directory.")
        return manifest

    def _plan_new_cluster(self) -> list[str]:
        """Assign addresses, roles and slots for a new cluster, and write each node's nodes.conf.

        Returns the notices to show to the user, which for a new cluster is always an empty list.

        Raises: LaunchError if the topology is invalid or the ports are unavailable.
        """
        manifest = self._manifest
        try:
            planned = plan_topology(
                self._allocate_addresses(manifest.port, manifest.nodes), manifest.replicas, random.SystemRandom()
            )
        except TopologyError as error:
            raise LaunchError(str(error)) from error
        self.children = [ChildNode(node.address, self.directory / str(node.address.port), node.id) for node in planned]
        self._check_ports()
        self._planned = planned
        self._write_topology(self.children, planned)
        members = tuple(
            {
                "id": node.id, "ip": node.address.ip, "port": node.address.port, "bus_port": node.address.bus_port,
                "shard": node.shard,
            }
            for node in planned
        )  # fmt: skip
        self._manifest = replace(manifest, members=members)
        self._assign_zones(self.children)
        return []

    def _assign_zones(self, children: Sequence[ChildNode]) -> None:
        """Spread the new `children`, whose primaries come first, over the cluster's availability zones, if it has any."""
        manifest = self._manifest
        if manifest.zones:
            zones = plan_zones(len(children), manifest.replicas, manifest.zones)
            assigned = {child.address.port: zone for child, zone in zip(children, zones, strict=True)}
            self._manifest = replace(manifest, node_zones=manifest.node_zones | assigned)

    def get_zone(self, child: ChildNode) -> str:
        """Return the availability zone of `child`, or "" if it has none."""
        return self._manifest.node_zones.get(child.address.port, "")

    def _write_topology(self, children: Sequence[ChildNode], planned: Sequence[PlannedNode]) -> None:
        """Overwrite the nodes.conf of each of `children` with the `planned` roles and slots."""
        settings = self.settings
        client_address = ClientAddress(
            settings.cluster_announce_client_ipv4 or None, settings.cluster_announce_client_ipv6 or None
        )
        for child in children:
            child.directory.mkdir(exist_ok=True)
            text = format_nodes_conf(build_saved_state(planned, NodeId(child.id), client_address))
            durability = Durability.NONE if self._temporary else Durability.NEW
            write_atomically(child.directory / cluster_dir.NODES_CONF, text, durability=durability)

    def _load_existing_cluster(self) -> list[str]:
        """Fill `self.children` with the nodes stored in the cluster directory, plus new ones if `--nodes` has grown.

        Returns notices for the user about nodes that have left the cluster or lost their files. If no node has a
        nodes.conf any more, a new cluster is planned instead.
        """
        manifest = self._manifest
        members = cluster_dir.load_membership(self.directory, manifest)
        if members is None:
            return self._plan_new_cluster()
        self._external_members = members.external
        for member in members.local:
            assert member.directory is not None
            self.children.append(ChildNode(member.address, member.directory, member.id))
        notices = [f"Skipping {node_dir}: its node has left the cluster." for node_dir in members.departed_dirs]
        notices += [f"{node_dir} was missing, so its node starts without data." for node_dir in members.recreated_dirs]
        extra_count = max(0, (self._requested.nodes or 0) - max(manifest.nodes, len(self.children)))
        if extra_count:
            taken = {member.address.port for member in (*members.local, *members.external)}
            first = max(taken, default=manifest.port - 1) + 1 if manifest.port else 0
            self.children += [
                ChildNode(address, self.directory / str(address.port), is_joining=True)
                for address in self._allocate_addresses(first, extra_count)
            ]
            self._assign_zones(self.children[-extra_count:])
        return notices

    def _allocate_addresses(self, first: int, count: int) -> list[Address]:
        """Return `count` addresses on consecutive ports from `first`, or on free ports if `first` is 0.

        Raises: LaunchError if the ports are out of range or the bind address is unusable.
        """
        bind = self._manifest.bind
        ip = "127.0.0.1" if bind in ("0.0.0.0", "*", "::") else bind
        try:
            if first:
                return ports.make_consecutive_addresses(ip, first, count)
            self._free_ports = self._free_ports or ports.PortReservation(ip)
            return self._free_ports.reserve(count)
        except ValueError as error:
            raise LaunchError(str(error)) from error
        except OSError as error:
            raise LaunchError(f"Cannot listen on {ip}: {error.strerror}. Choose another --bind.") from error

    def _check_ports(self) -> None:
        """Raise LaunchError if a node's client port or bus port cannot be bound."""
        for child in self.children:
            if problem := ports.find_bind_problem(child.address, with_bus=self.is_clustered):
                from hashslot.local.running import explain_conflict

                raise LaunchError(explain_conflict(child.address.ip, child.address.port) or problem)

    # Starting nodes ---------------------------------------------------------------------------------------------------

    def start(self) -> None:
        """Start all nodes without waiting for them to become ready."""
        with suppress(ImportError):
            import uvloop  # noqa: F401  Imported once here, for all children.
        preload_engine()
        if can_fork_without_exec():
            preload_commands(self.settings)
        if self.settings.enable_rehearse_command and self.is_clustered and can_fork_without_exec():
            warm_command_reply(self.settings)  # Tests restart nodes often, and each new client asks for it.
        # Keep shared pages from being copied. A child would otherwise write to them when the type cache releases names,
        # and when the garbage collector updates object headers.
        getattr(sys, "_clear_internal_caches" if sys.version_info >= (3, 13) else "_clear_type_cache")()
        gc.freeze()
        for child in self.children:
            if self.stop_requested:
                return
            self._spawn(child)

    def signal_node(self, child: ChildNode, number: signal.Signals) -> None:
        """Send the signal `number` to `child` if it is running."""
        if child.pid:  # PID 0 would signal this whole process group.
            child.send_signal(number)

    def kill_node(self, child: ChildNode) -> None:
        """Kill `child` with SIGKILL if it is running, and wait for it to exit."""
        if child.pid:
            child.kill()
            while child.poll() is None:
                time.sleep(0.001)
            child.pid = 0

    def start_node(self, child: ChildNode, options: Sequence[str] = ()) -> None:
        """Start `child`, with the additional arguments `options`, unless it is already running."""
        if not child.pid:
            self._spawn(child, options)

    def add_node(self, zone: str = "") -> ChildNode:
        """Start and return one more node in the availability `zone`. It responds, but is not yet a member of the cluster.

        Raises: LaunchError if its ports are unavailable, or it does not start.
        """
        port = max(child.address.port for child in self.children) + 1 if self._manifest.port else 0
        address = self._spare_addresses.pop(0) if self._spare_addresses else self._allocate_addresses(port, 1)[0]
        if problem := ports.find_bind_problem(address):
            raise LaunchError(problem)
        child = ChildNode(address, self.directory / str(address.port))
        child.directory.mkdir(exist_ok=True)
        self.children.append(child)
        if zone:
            self._manifest = replace(self._manifest, node_zones=self._manifest.node_zones | {address.port: zone})
        self._spawn(child)
        child.id = self._wait_for_id(child)
        return child

    def _wait_for_id(self, child: ChildNode) -> str:
        """Wait until the new node `child` responds, and return the ID that it has chosen.

        Raises: LaunchError if it exits or does not respond in time. It then counts as removed.
        """
        login, deadline = list(filter(None, self._credentials)), time.monotonic() + READY_TIMEOUT_S
        with closing(StatusProbe(child.address.ip, child.address.port, login, self._tls_context)) as probe:
            while not (node_id := probe.fetch_status().get("id")):
                if (exit_message := child.check_exited()) or time.monotonic() > deadline:
                    self.kill_node(child)
                    child.is_removed = True
                    raise LaunchError(exit_message or f"The new node {child.name} does not respond. See {child.log_path}")
                time.sleep(0.01)
        return node_id

    def restore_initial_members(self) -> None:
        """Kill and delete the nodes that `add_node` has started, and count the removed initial nodes as members again."""
        added = self.children[len(self._planned) :]
        for child in added:
            self.kill_node(child)
            shutil.rmtree(child.directory)
        self._spare_addresses[:0] = [child.address for child in added]
        del self.children[len(self._planned) :]
        for child in self.children:
            child.is_removed = False

    def start_from_initial_topology(self, children: Sequence[ChildNode], epoch: int = 0) -> None:
        """Start the stopped `children` with the roles and slots that they had when the cluster was created.

        Their config epochs are raised by `epoch`. If that is the cluster's current one, they win their slots back from the
        nodes that are still running.
        """
        ids = {child.id for child in children}
        planned = [
            replace(node, config_epoch=node.config_epoch + epoch * (node.id in ids and node.primary is None))
            for node in self._planned
        ]
        self._write_topology(children, planned)
        for child in children:
            self._spawn(child)

    def build_node_arguments(self, child: ChildNode) -> list[str]:
        """Return the `hashslot node` arguments for `child`. `node_options.py` explains their order."""
        port, given = str(child.address.port), self._manifest.options
        options = {
            # With `tls-cluster`, also with the user's own certificates, the node's address is its TLS port.
            **({"port": "0", "tls-port": port} if self._manifest.tls or self.settings.tls_cluster else {"port": port}),
            "bind": self._manifest.bind,
            "dir": str(child.directory),
            "logfile": LOG_FILE,
        }
        if self._requested.clustered:
            options |= {
                "cluster-enabled": "yes",
                "cluster-config-file": cluster_dir.NODES_CONF,
                "cluster-announce-ip": child.address.ip,
            }
        if child.address.bus_port != child.address.port + BUS_PORT_OFFSET:
            options["cluster-port"] = str(child.address.bus_port)
        if self.settings.enable_rehearse_command:
            options["rehearse-dir"] = str(self.directory / REHEARSE_DIR)
        if self.secret:
            options["launcher-secret-file"] = str(self.directory / SECRET_FILE)
        if self._temporary:
            options["save"] = ""  # The directory is deleted on exit, so saving is pointless.
        else:
            options["appendonly"] = "yes"  # All nodes may be killed at once, so replicas alone cannot preserve writes.
        if self.children.index(child) < self._requested.sentinels:
            shared = {name: self.settings.format_value(name) for name in _SENTINEL_SETTINGS}
            return format_arguments(options | shared | {"rehearse-sentinel": "yes"} | self._requested.sentinel_settings)
        needed = self._get_tls_options() | choose_replication_login(self.settings, given, self.secret)
        if self.settings.tls_replication and not self.settings.tls_cluster:
            needed["tls-replication"] = "no"  # The nodes have no TLS port.
        if zone := self.get_zone(child):
            needed["availability-zone"] = zone
        return format_arguments(options) + override_includes(share_includes(given), needed)

    def _spawn(self, child: ChildNode, options: Sequence[str] = ()) -> None:
        """Start the node `child` in a new process and record its PID. Uses fork where that is safe."""
        arguments = [*self.build_node_arguments(child), *options]
        child.command = format_node_command(arguments)
        if not can_fork_without_exec():
            self._spawn_interpreter(child, arguments)
            return
        sys.stdout.flush()
        # Block these signals until the child has installed its handlers and the parent has recorded its PID.
        blocked = {signal.SIGINT, signal.SIGTERM, signal.SIGHUP}
        signal.pthread_sigmask(signal.SIG_BLOCK, blocked)
        pid = os.fork()
        if pid:
            child.pid = pid
            signal.pthread_sigmask(signal.SIG_UNBLOCK, blocked)
            return
        status = 1
        try:
            os.close(self._alive_writer)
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

    def _spawn_interpreter(self, child: ChildNode, arguments: Sequence[str]) -> None:
        """Start the node `child` as a new `hashslot node` with `arguments`, which ends when its standard input is closed."""
        command, environment = build_node_command(arguments)
        environment[EXIT_ON_STDIN_EOF_VARIABLE] = "1"
        # Like a fork, the node holds the cluster's locks, so that they last until the last process has exited.
        inherits_locks = os.name == "posix"
        if inherits_locks and self._lock is not None:
            os.set_inheritable(self._lock.fileno(), True)
        child.process = subprocess.Popen(
            command, env=environment, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, close_fds=not inherits_locks
        )
        child.pid = child.process.pid

    def wait_until_usable(self, report: Callable[[str], None]) -> dict[str, StatusFields]:
        """Wait until every node reports `cluster_state:ok` and every replica is in sync. Return INFO fields by node name.

        After a few seconds, `report` is called with a message about what is still missing. The timeout is suspended
        while waiting for a member that runs outside this launcher, which only the user can start.

        Raises: LaunchError if a node exits, a shard needs an operator's decision or the timeout passes; StartInterrupted
            if a stop is requested.
        """
        started_at = time.monotonic()
        timeout_s = READY_TIMEOUT_S + _EXTRA_NODE_TIMEOUTS * self.settings.cluster_node_timeout / 1000
        members = {child.address: child.pid for child in self.children if not child.is_joining}
        readiness = ReadinessCheck(
            members,
            self._external_members,
            [credential for credential in self._credentials if credential],
            self._tls_context,
            self.settings.target_sync_replicas,
        )
        last_reported = shard_wait = ""
        survey_at = started_at + _REPORT_WAIT_AFTER_S
        stranded: dict[str, str] = {}
        while blocker := readiness.find_blocker():
            if self.should_stop:
                raise StartInterrupted
            if exit_message := next(filter(None, (child.check_exited() for child in self.children)), ""):
                raise LaunchError(exit_message)
            if time.monotonic() >= survey_at:
                statuses = readiness.fetch_unready_statuses()
                before, stranded = stranded, find_stranded_shards(statuses)
                if stranded and stranded == before:  # One survey may catch a node that has yet to get its replica's news.
                    self._resolve_stranded_shards(readiness, stranded, report)
                    stranded = {}
                shard_wait = explain_waiting_shard(statuses)
                survey_at = time.monotonic() + _SURVEY_PERIOD_S
            if not readiness.is_waiting_for_external_node:
                blocker = shard_wait or blocker
            waited_s = time.monotonic() - started_at
            if readiness.is_waiting_for_external_node:
                started_at = time.monotonic() - min(waited_s, _REPORT_WAIT_AFTER_S)
            elif waited_s > timeout_s:
                self._temporary_directory = ""  # Keep the directory, because the logs explain the failure.
                raise LaunchError(
                    f"The cluster is not usable after {waited_s:.0f} s: {blocker}. See {self.directory}/*/node.log"
                )
            if blocker != last_reported and waited_s >= _REPORT_WAIT_AFTER_S:
                last_reported = blocker
                report(f"Waiting: {blocker}.")
            time.sleep(0.01)
        for child in self.children:
            if not child.id and child.name in readiness.statuses:  # A node that has joined chose its own ID.
                child.id = readiness.statuses[child.name]["id"]
        return readiness.statuses

    def _resolve_stranded_shards(
        self, readiness: ReadinessCheck, stranded: dict[str, str], report: Callable[[str], None]
    ) -> None:
        """Make the best node of each shard in `stranded`, a result of `find_stranded_shards`, serve what it has.

        Raises: LaunchError unless the user has accepted that this may lose acknowledged writes.
        """
        if not self._requested.accept_data_loss:
            raise LaunchError(
                f"The synchronous shards of {', '.join(stranded)} wait, because none of their nodes is known to have all "
                "acknowledged writes. That follows a power loss without `appendfsync always`, or a start without the "
                "nodes' latest files. To serve the data as it is, start again with --accept-data-loss."
            )
        for best in stranded.values():
            report(f"{best} serves its shard with the data that it has, which may lack acknowledged writes.")
            readiness.take_over(best)

    @property
    def has_joining_nodes(self) -> bool:
        """Whether some started nodes have not joined the cluster yet."""
        return any(child.is_joining for child in self.children)

    def join_new_nodes(self) -> None:
        """Add the nodes that were started for a larger `--nodes` to the running cluster, and rebalance the slots.

        The new nodes become primaries and replicas in the cluster's existing ratio.

        Raises: LaunchError if a `hashslot cluster` command fails.
        """
        joining = [child for child in self.children if child.is_joining]
        entry = next(child for child in self.children if not child.is_joining)
        primaries = len(joining) // (self._manifest.replicas + 1)
        for index, child in enumerate(joining):
            self._run_admin_command("add-node", child.name, entry.name, *([] if index < primaries else ["--replica"]))
            child.is_joining = False
            if index == primaries - 1:
                self._run_admin_command("rebalance", entry.name, "--use-empty-primaries")
        self._manifest = replace(self._manifest, nodes=len(self.children))
        cluster_dir.write_manifest(self.directory, self._manifest)

    @property
    def _credentials(self) -> tuple[str, str]:
        """The user and password for probing and administering nodes. "" means the default user, or no password."""
        return (CONTROL_USER, self.secret) if self.secret else choose_admin_login(self.settings)

    def _run_admin_command(self, *args: str) -> None:
        """Run `hashslot cluster` with `args`, showing its output.

        It runs as a subprocess, because its imports would otherwise stay in the launcher's memory for as long as the
        cluster runs.

        Raises: LaunchError if the command fails.
        """
        user, password = self._credentials
        files = tls_setup.get_client_files(self.settings)
        access_args = [*(["--user", user] if user else []), *(["--tls", *format_arguments(files)] if files else [])]
        command, environment = build_hashslot_command(["cluster", *args, "--yes", *access_args])
        environment["HASHSLOT_AUTH"] = password
        if subprocess.run(command, env=environment, check=False).returncode:
            raise LaunchError(f"Cannot add the new nodes: `hashslot cluster {' '.join(args)}` failed.")

    # Supervision ------------------------------------------------------------------------------------------------------

    def supervise(self) -> None:
        """Block and watch the nodes until all have exited or a stop is requested, then shut the cluster down.

        Unless it may have to start nodes again, this process first execs a small supervisor program to release memory,
        and the call never returns.
        """
        starts_nodes = self._requested.restart or self.serve_control_port is not None
        if can_fork_without_exec() and not starts_nodes and self._lock is not None:
            port_descriptors = [] if self._free_ports is None else self._free_ports.file_descriptors
            command, environment = build_python_command([*MINIMAL_PYTHON_ARGS, *mask_passwords(sys.argv)])
            self.exec_minimal_supervisor(command, environment, [self._alive_writer, self._lock.fileno(), *port_descriptors])
        super().supervise()

    def wait(self, timeout_s: float) -> None:
        """Pass the time between two checks of the nodes, serving the control port if there is one."""
        (self.serve_control_port or super().wait)(timeout_s)

    def has_live_nodes(self) -> bool:
        """Return whether any node is running or may be restarted."""
        may_restart = self.serve_control_port is not None or any(child.restart_at for child in self.children)
        return may_restart or super().has_live_nodes()

    def poll_nodes(self) -> list[str]:
        """Check once for nodes that have exited, and return messages for the user about exits and restarts.

        With `--restart`, a node is started again by the first call that comes `_RESTART_PAUSE_S` after its exit.
        """
        if not self._requested.restart:
            return super().poll_nodes()
        messages = []
        for child in self.children:
            if line := child.check_exited():
                messages.append(line)
                child.restart_at = time.monotonic() + _RESTART_PAUSE_S
            if child.restart_at and time.monotonic() >= child.restart_at and not self.stop_requested:
                child.restart_at = 0.0
                self.start_node(child)
                messages.append(f"node {child.name} started again (pid {child.pid})")
        return messages

    def shut_down(self) -> None:
        """Stop all nodes, delete the temporary directory if there is one, and release the reserved ports."""
        super().shut_down()
        if self._free_ports is not None:
            self._free_ports.close()
