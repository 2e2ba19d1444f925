"""`hashslot up`: a whole cluster on this machine, from one preloaded parent. I/O.

The parent writes the topology into each node's nodes.conf, so that the nodes know each other when they start, forks one
child a node (all code is loaded by then, and memory pages stay shared), waits until the cluster is usable, prints how
to use it, and then watches. Each child ends when the parent does, however that ends: it sees a pipe close.
"""

from __future__ import annotations

import gc
import os
import random
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import IO, TYPE_CHECKING

from msgspec import Struct, field
from msgspec.structs import replace

from hashslot.cli import cluster_dir, ports, tls_setup
from hashslot.cli.certificates import CertificateError
from hashslot.cli.children import LOG_FILE, ChildNode, format_node_command
from hashslot.cli.cluster_dir import ClusterManifest, StoredMember
from hashslot.cli.readiness import ReadinessCheck, StatusFields
from hashslot.cli.supervisor import NodeSupervisor, SupervisedProcess
from hashslot.cluster.nodes_conf import format_nodes_conf
from hashslot.cluster.topology import PlannedNode, TopologyError, build_saved_state, plan_topology
from hashslot.gossip.ids import BUS_PORT_OFFSET, Address, NodeId
from hashslot.node.engine.choice import NATIVE
from hashslot.node.persistence.files import LockHeldError, acquire_lock, fsync_directory, write_atomically
from hashslot.node.runtime.process import (
    EXIT_ON_STDIN_EOF_VARIABLE,
    IMPORT_ROOT,
    build_hashslot_command,
    build_node_command,
    read_config,
    run_node,
)
from hashslot.node.settings.config import Config
from hashslot.node.settings.config_file import ConfigFileError

if TYPE_CHECKING:
    import ssl

READY_TIMEOUT_S = 30.0
_EXTRA_NODE_TIMEOUTS = 3
"""A node that was taken for failed is trusted again after two node timeouts."""
_REPORT_WAIT_AFTER_S = 2.0
"""For so long nobody wonders what it waits for."""
_RESTART_PAUSE_S = 1.0
_PER_NODE_OPTIONS = {"cluster-enabled", "cluster-config-file", "cluster-port", "daemonize", "pidfile", "unixsocket"}
_PER_NODE_OPTIONS |= {"replicaof", "slaveof", "tls-port"}
"""Node options that the launcher decides, or that no two nodes can share."""


class StartInterrupted(Exception):
    """Somebody asked to stop while the cluster was starting."""


class LaunchError(Exception):
    """The cluster can not be started; the text is one line that tells what to do."""


class LaunchOptions(Struct):
    """What `hashslot up` was asked for; None where nothing was said. options: node options as on a node's command line."""

    nodes: int | None = None
    replicas: int | None = None
    port: int | None = None
    bind: str | None = None
    directory: Path | None = None
    tls: bool | None = None
    """Everybody talks TLS, with certificates that are made here."""
    restart: bool = False
    with_parent: bool = False
    """End with the process that started this one."""
    clustered: bool = True
    """Else each node is a server of its own."""
    options: list[str] = field(default_factory=list)


class Launcher(NodeSupervisor):
    """Starts, watches and ends the nodes of one cluster."""

    def __init__(self, asked: LaunchOptions) -> None:
        self._requested = replace(asked, options=cluster_dir.make_aclfile_absolute(asked.options))
        self._temporary = asked.directory is None
        self.directory = asked.directory or Path(tempfile.mkdtemp(prefix="hashslot-"))
        super().__init__((), str(self.directory) if self._temporary else "", os.getppid() if asked.with_parent else 0)
        self.children: list[ChildNode] = []
        self._alive_reader, self._alive_writer = os.pipe()
        self._lock: IO[str] | None = None
        self._manifest = ClusterManifest(0, 0, 0, "")
        """What the cluster was asked for, now and before."""
        self.settings = Config()
        """What the options say."""
        self._tls_context: ssl.SSLContext | None = None
        self._external_members: tuple[StoredMember, ...] = ()
        self._planned: list[PlannedNode] = []
        """The layout of a new cluster."""
        self._free_ports: ports.PortReservation | None = None

    @property
    def nodes(self) -> tuple[SupervisedProcess, ...]:
        return tuple(self.children)

    # Preparing ----------------------------------------------------------------------------------------------------

    def prepare(self) -> list[str]:
        """Lay out the cluster on disk, or find the one that is there. Returns what there is to say about it.

        LaunchError when it can not be had; nothing is started then.
        """
        asked = self._requested
        if asked.nodes is not None and asked.nodes < 1:
            raise LaunchError("a cluster has at least one node: --nodes 1")
        known = self._open_directory()
        if known is None:
            nodes = 6 if asked.nodes is None else asked.nodes
            replicas = (1 if nodes >= 6 else 0) if asked.replicas is None else asked.replicas
            port = 7000 if asked.port is None else asked.port
            bind = asked.bind or "127.0.0.1"
            self._manifest = ClusterManifest(nodes, replicas, port, bind, tuple(asked.options), tls=bool(asked.tls))
        else:
            self._manifest = self._merge_manifest(known)
        self.settings = self._parse_node_options()
        told = self._plan_new_cluster() if known is None else self._load_existing_cluster()
        self._check_ports()
        for child in self.children:
            child.directory.mkdir(exist_ok=True)
        self._set_up_tls()
        if not self._temporary:
            cluster_dir.write_manifest(self.directory, self._manifest)
        return told

    def _merge_manifest(self, known: ClusterManifest) -> ClusterManifest:
        """What the cluster in the folder was asked for holds until something else is said."""
        asked = self._requested
        said = ((asked.replicas, known.replicas), (asked.port, known.port), (asked.bind, known.bind))
        differs = any(now is not None and now != before for now, before in said)
        if differs or (asked.nodes is not None and asked.nodes < known.nodes):
            how = f"--nodes {known.nodes} --replicas {known.replicas} --port {known.port} --bind {known.bind}"
            less = "" if differs else "; `hashslot cluster del-node` takes a node out"
            raise LaunchError(f"{self.directory} holds another cluster: start it with {how}, or choose another --dir{less}")
        again = {word[2:].partition(" ")[0].lower() for word in asked.options if word.startswith("--")}
        tls = known.tls if asked.tls is None else asked.tls
        return replace(known, options=(*cluster_dir.remove_options(known.options, again), *asked.options), tls=tls)

    def _parse_node_options(self) -> Config:
        """Wrong node options are told before anything starts, in the words that a node would use."""
        options = self._manifest.options
        names = {word.removeprefix("--").partition(" ")[0].lower() for word in options if word[:2] == "--"}
        if taken := sorted(names & _PER_NODE_OPTIONS):
            raise LaunchError(f"--{taken[0]} can not be the same for all nodes of `hashslot up`: leave it out")
        try:
            return read_config([*_format_options(self._get_tls_options()), *options])
        except ConfigFileError as error:
            raise LaunchError(str(error).strip().splitlines()[-1] + f" (in {' '.join(options)})") from error

    def _get_tls_options(self) -> dict[str, str]:
        return tls_setup.build_node_options(self.directory) if self._manifest.tls else {}

    def _set_up_tls(self) -> None:
        """Have certificates, and see that the launcher can use them."""
        try:
            if self._manifest.tls:
                tls_setup.ensure_cluster_certificates(self.directory, self._manifest.bind, self.settings)
            self._tls_context = tls_setup.create_client_context(self.settings)
        except CertificateError as error:
            raise LaunchError(str(error)) from error
        except OSError as error:
            raise LaunchError(f"TLS: its files can not be used ({error}): name them with their whole path") from error

    def _open_directory(self) -> ClusterManifest | None:
        """Take the folder's lock and read what is kept in it, None when it is new."""
        try:
            if not self.directory.is_dir():
                self.directory.mkdir(parents=True, exist_ok=True)
                if not self._temporary:
                    fsync_directory(self.directory.parent)
            self._lock = acquire_lock(self.directory / "cluster.lock")
            known = cluster_dir.read_manifest(self.directory)
            strangers = [one.name for one in self.directory.iterdir() if one.name != "cluster.lock"] if known is None else []
        except LockHeldError:
            raise LaunchError(f"{self.directory}: another hashslot runs a cluster from this directory") from None
        except cluster_dir.CorruptManifestError as error:
            raise LaunchError(
                f"{self.directory / cluster_dir.MANIFEST_FILE} is damaged ({error}): choose another --dir"
            ) from error
        except OSError as error:
            raise LaunchError(f"{self.directory}: {error.strerror}") from error
        if strangers:
            raise LaunchError(f"{self.directory} holds something else ({strangers[0]}): choose an empty directory")
        return known

    def _plan_new_cluster(self) -> list[str]:
        """A new cluster: each node finds in its nodes.conf who the others are, and who owns what."""
        record = self._manifest
        try:
            planned = plan_topology(
                self._allocate_addresses(record.port, record.nodes), record.replicas, random.SystemRandom()
            )
        except TopologyError as error:
            raise LaunchError(str(error)) from error
        self.children = [ChildNode(one.address, self.directory / str(one.address.port), one.id) for one in planned]
        self._check_ports()
        self._planned = planned
        self._write_topology()
        members = tuple(
            {
                "id": one.id, "ip": one.address.ip, "port": one.address.port, "bus_port": one.address.bus_port,
                "shard": one.shard,
            }
            for one in planned
        )  # fmt: skip
        self._manifest = replace(record, members=members)
        return []

    def _write_topology(self) -> None:
        for child in self.children:
            child.directory.mkdir(exist_ok=True)
            text = format_nodes_conf(build_saved_state(self._planned, NodeId(child.id)))
            write_atomically(child.directory / cluster_dir.NODES_CONF, text, fsync=not self._temporary)

    def _load_existing_cluster(self) -> list[str]:
        """The cluster that is kept in the folder, as it is by now, and what is to be added to it."""
        record = self._manifest
        members = cluster_dir.load_membership(self.directory, record)
        if members is None:
            return self._plan_new_cluster()
        self._external_members = members.external
        for one in members.local:
            assert one.directory is not None
            self.children.append(ChildNode(one.address, one.directory, one.id))
        told = [f"{place} is of a node that has left the cluster: it is not started" for place in members.departed_dirs]
        told += [f"{place} was gone: its node starts without data" for place in members.recreated_dirs]
        more = max(0, (self._requested.nodes or 0) - max(record.nodes, len(self.children)))
        if more:
            taken = {one.address.port for one in (*members.local, *members.external)}
            first = max(taken, default=record.port - 1) + 1 if record.port else 0
            self.children += [
                ChildNode(address, self.directory / str(address.port), is_joining=True)
                for address in self._allocate_addresses(first, more)
            ]
        return told

    def _allocate_addresses(self, first: int, count: int) -> list[Address]:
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
            raise LaunchError(f"no ports can be had on {ip} ({error.strerror}): choose another --bind") from error

    def _check_ports(self) -> None:
        for child in self.children:
            if why := ports.find_bind_problem(child.address):
                raise LaunchError(why)

    # Starting -----------------------------------------------------------------------------------------------------

    def start(self) -> None:
        """Start all nodes."""
        with suppress(ImportError):
            import uvloop  # noqa: F401  Once for all children, which use it.
        if NATIVE:
            import hashslot.node.types.native_entries  # noqa: F401
        # Children would else write to pages that they share: to names, when the cache of methods lets go of them, and to
        # what the collector notes of each object.
        sys._clear_type_cache()
        gc.freeze()
        for child in self.children:
            if self.stop_requested:
                return
            self._spawn(child)

    def signal_node(self, child: ChildNode, number: signal.Signals) -> None:
        """Send a node a signal, if it runs."""
        if child.pid:  # 0 would be this process and all its kin.
            child.send_signal(number)

    def kill_node(self, child: ChildNode) -> None:
        """End a node on the spot, if it runs."""
        if child.pid:
            child.send_signal(getattr(signal, "SIGKILL", signal.SIGTERM))
            while child.poll() is None:
                time.sleep(0.001)
            child.pid = 0

    def start_node(self, child: ChildNode) -> None:
        """Start a node that does not run."""
        if not child.pid:
            self._spawn(child)

    def add_node(self) -> ChildNode:
        """Start one more node, which knows nobody yet. LaunchError."""
        port = max(child.address.port for child in self.children) + 1 if self._manifest.port else 0
        (address,) = self._allocate_addresses(port, 1)
        if why := ports.find_bind_problem(address):
            raise LaunchError(why)
        child = ChildNode(address, self.directory / str(address.port))
        child.directory.mkdir(exist_ok=True)
        self.children.append(child)
        self._spawn(child)
        return child

    def start_from_initial_topology(self) -> None:
        """Start the nodes of a new cluster, none of which runs, as they were laid out."""
        self._write_topology()
        for child in self.children:
            self._spawn(child)

    def build_node_arguments(self, child: ChildNode) -> list[str]:
        """The command line of one node."""
        port = str(child.address.port)
        given = {
            **({"port": port} if not self._manifest.tls else {**self._get_tls_options(), "tls-port": port}),
            "bind": self._manifest.bind,
            "dir": str(child.directory),
            "logfile": LOG_FILE,
        }
        if self._requested.clustered:
            given |= {
                "cluster-enabled": "yes",
                "cluster-config-file": cluster_dir.NODES_CONF,
                "cluster-announce-ip": child.address.ip,
            }
        if child.address.bus_port != child.address.port + BUS_PORT_OFFSET:
            given["cluster-port"] = str(child.address.bus_port)
        if self.settings.requirepass and not self.settings.masterauth:
            given["masterauth"] = self.settings.requirepass  # Replicas need the password as everybody does.
        if self._temporary:
            given["save"] = ""  # The folder goes with the cluster: there is nothing to keep.
        else:
            given["appendonly"] = "yes"  # All nodes may be killed at once, and then no replica has what was acknowledged.
        return _format_options(given) + list(self._manifest.options)

    def _spawn(self, child: ChildNode) -> None:
        arguments = self.build_node_arguments(child)
        child.command = format_node_command(arguments)
        if not hasattr(os, "fork"):
            command, environment = build_node_command(arguments)
            environment[EXIT_ON_STDIN_EOF_VARIABLE] = "1"
            child.process = subprocess.Popen(command, env=environment, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL)
            child.pid = child.process.pid
            return
        sys.stdout.flush()
        # Held back until the child has its own handlers and the parent knows the child.
        held = {signal.SIGINT, signal.SIGTERM, signal.SIGHUP}
        signal.pthread_sigmask(signal.SIG_BLOCK, held)
        pid = os.fork()
        if pid:
            child.pid = pid
            signal.pthread_sigmask(signal.SIG_UNBLOCK, held)
            return
        status = 1
        try:
            os.close(self._alive_writer)
            # Ctrl-C reaches the whole process group, and so does a terminal that goes: the parent ends us in order.
            signal.signal(signal.SIGINT, signal.SIG_IGN)
            signal.signal(signal.SIGHUP, signal.SIG_IGN)
            signal.signal(signal.SIGTERM, signal.SIG_DFL)
            signal.pthread_sigmask(signal.SIG_UNBLOCK, held)
            status = run_node(read_config(arguments), arguments, parent_alive=self._alive_reader)
        except Exception:
            sys.excepthook(*sys.exc_info())  # The launcher knows no more than that the node has ended.
        finally:
            sys.stdout.flush()
            os._exit(status)

    def wait_until_usable(self, tell: Callable[[str], None]) -> dict[str, StatusFields]:
        """Return when every node says `cluster_state:ok` and every replica is in sync; INFO fields by node name.

        tell: hears what it waits for when that takes long. LaunchError when a node ends, or when it takes too long; Stopped
        when it was asked to stop. Nobody else's node is waited for with a limit.
        """
        began = time.monotonic()
        patience_s = READY_TIMEOUT_S + _EXTRA_NODE_TIMEOUTS * self.settings.cluster_node_timeout / 1000
        members = [child.address for child in self.children if not child.is_joining]
        readiness = ReadinessCheck(
            members, self._external_members, [word for word in self._credentials if word], self._tls_context
        )
        said = ""
        while obstacle := readiness.find_blocker():
            if self.should_stop:
                raise StartInterrupted
            if ended := next(filter(None, (child.check_exited() for child in self.children)), ""):
                raise LaunchError(ended)
            waited_s = time.monotonic() - began
            if readiness.is_waiting_for_external_node:
                began = time.monotonic() - min(waited_s, _REPORT_WAIT_AFTER_S)
            elif waited_s > patience_s:
                self._temporary_directory = ""  # The logs tell why.
                raise LaunchError(f"not usable after {waited_s:.0f} s: {obstacle}. The logs are {self.directory}/*/node.log")
            if obstacle != said and waited_s >= _REPORT_WAIT_AFTER_S:
                said = obstacle
                tell(f"Waiting: {obstacle}.")
            time.sleep(0.01)
        return readiness.statuses

    @property
    def has_joining_nodes(self) -> bool:
        """Whether nodes were started that are not in the cluster yet."""
        return any(child.is_joining for child in self.children)

    def join_new_nodes(self) -> None:
        """Let the new nodes join the cluster, which is usable: primaries that get their part of the slots, and replicas as
        there were before. LaunchError."""
        new = [child for child in self.children if child.is_joining]
        entry = next(child for child in self.children if not child.is_joining)
        primaries = len(new) // (self._manifest.replicas + 1)
        for place, child in enumerate(new):
            self._run_admin_command("add-node", child.name, entry.name, *([] if place < primaries else ["--replica"]))
            child.is_joining = False
            if place == primaries - 1:
                self._run_admin_command("rebalance", entry.name, "--use-empty-primaries")
        self._manifest = replace(self._manifest, nodes=len(self.children))
        cluster_dir.write_manifest(self.directory, self._manifest)

    @property
    def _credentials(self) -> tuple[str, str]:
        """As whom the nodes are asked and administered: user and password, "" for the default user and for none."""
        settings = self.settings
        return (settings.masteruser, settings.masterauth) if settings.masteruser else ("", settings.requirepass)

    def _run_admin_command(self, *words: str) -> None:
        """Run a command of `hashslot cluster`, which shows its progress. In a process of its own: what it imports would stay
        in the launcher's memory for as long as the cluster runs."""
        user, password = self._credentials
        files = tls_setup.get_client_files(self.settings)
        more = [*(["--user", user] if user else []), *(["--tls", *_format_options(files)] if files else [])]
        command, environment = build_hashslot_command(["cluster", *words, "--yes", *more])
        environment["HASHSLOT_AUTH"] = password
        if subprocess.run(command, env=environment, check=False).returncode:
            raise LaunchError(f"the new nodes could not join: `hashslot cluster {' '.join(words)}` failed")

    # Watching -----------------------------------------------------------------------------------------------------

    def supervise(self) -> None:
        if hasattr(os, "fork") and not self._requested.restart and self._lock is not None:
            held = [] if self._free_ports is None else self._free_ports.file_descriptors
            self.exec_minimal_supervisor(IMPORT_ROOT, [self._alive_writer, self._lock.fileno(), *held])
        super().supervise()

    def has_live_nodes(self) -> bool:
        return super().has_live_nodes() or any(child.restart_at for child in self.children)

    def poll_nodes(self) -> list[str]:
        """One look at the nodes: lines to tell about those that ended or were started again."""
        if not self._requested.restart:
            return super().poll_nodes()
        told = []
        for child in self.children:
            if line := child.check_exited():
                told.append(line)
                child.restart_at = time.monotonic() + _RESTART_PAUSE_S
            if child.restart_at and time.monotonic() >= child.restart_at and not self.stop_requested:
                child.restart_at = 0.0
                self._spawn(child)
                told.append(f"node {child.name} started again (pid {child.pid})")
        return told

    def shut_down(self) -> None:
        super().shut_down()
        if self._free_ports is not None:
            self._free_ports.close()


def _format_options(options: dict[str, str]) -> list[str]:
    """Options as on a command line."""
    return [word for name, value in options.items() for word in (f"--{name}", value)]
