"""From a configuration to a running node: the steps of a start, in order, and what goes wrong in each. I/O.

Used as redis-server is: log lines, exit status 1 for what can not start, daemonize, pidfile, lock and nodes.conf.
"""

from __future__ import annotations

import asyncio
import gc
import logging
import os
import random
import signal
import sys
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from threading import Thread
from typing import IO

from hashslot.cluster.machine import ClusterMachine
from hashslot.cluster.nodes_conf import NodesConfError, is_complete, parse_nodes_conf
from hashslot.gossip.ids import random_id
from hashslot.node.access.file import AclFileError
from hashslot.node.access.users import validate_user_directive
from hashslot.node.engine.choice import ENGINE
from hashslot.node.net.bus import build_cluster_settings
from hashslot.node.net.bus_protection import validate_bus_protection
from hashslot.node.net.clock import monotonic_ms
from hashslot.node.net.server import NodeServer, new_event_loop
from hashslot.node.net.sockets import RESERVED_FDS, ListenError, raise_open_files_limit
from hashslot.node.net.supervision import detect_supervisor
from hashslot.node.net.transports import get_bus_port
from hashslot.node.persistence.files import LockHeldError, acquire_lock, lock_file_path
from hashslot.node.runtime import logs
from hashslot.node.runtime.cpu_affinity import set_cpu_affinity
from hashslot.node.runtime.logs import NOTICE
from hashslot.node.runtime.node import COMMANDS
from hashslot.node.runtime.version import HASHSLOT_VERSION, REDIS_VERSION
from hashslot.node.settings.config import Config, list_ineffective_settings
from hashslot.node.settings.config_file import ConfigLoader, load_command_line
from hashslot.node.settings.process import ProcessIdentity
from hashslot.node.text.encodings import normalize_text

log = logging.getLogger("hashslot")

EXIT_ON_STDIN_EOF_VARIABLE = "HASHSLOT_ENDS_WITH_INPUT"
"""The variable that ties a node to its launcher where that can not fork: it ends when its standard input does."""


IMPORT_ROOT = str(Path(__file__).absolute().parents[3])
"""The directory that contains the `hashslot` package. In a checkout, resolving links would give the wrong one."""


class StartError(Exception):
    """The node can not start; the text is for the log and for whoever started it."""


def read_config(arguments: Sequence[str]) -> Config:
    """What a command line (`[FILE] [--option value ...]`) asks for. ConfigFileError when it is wrong."""
    config = Config()
    wrong_user = partial(validate_user_directive, COMMANDS)
    loader = ConfigLoader(
        config, REDIS_VERSION, lambda name: COMMANDS.find_by_full_name(name.encode()) is not None, wrong_user
    )
    load_command_line(arguments, config, loader)
    loader.check_loaded_config()
    return config


def run_node(config: Config, arguments: Sequence[str] = (), parent_alive: int | None = None) -> int:
    """Run one node until it is told to end. Returns the exit status.

    arguments: how it was started, so that DEBUG RESTART can start it again. parent_alive: a pipe's reading end; the
    node ends when its writing end, which the launcher holds, is closed.
    """
    if config.daemonize and not detect_supervisor(config.supervised):
        _daemonize()
    server: NodeServer | None = None

    def role() -> str:
        return "S" if server and server.node.replication.replica_side else "M"

    try:
        _change_directory(
            config.dir
        )  # Before the log: as in Redis, its name is relative to `dir`, wherever the two were set.
    except StartError as error:
        print(f"hashslot: {error}", file=sys.stderr)
        return 1
    try:
        system = (config.syslog_ident, config.syslog_facility) if config.syslog_enabled else None
        logs.set_up(config.logfile, config.loglevel, role, system)
        logs.set_format(config.log_format, config.log_timestamp_format)
        logs.set_crash_logging(config.crash_log_enabled)
        config.on_change("crash-log-enabled", logs.set_crash_logging)
        config.on_change("loglevel", logs.set_level)
        for name in ("log-format", "log-timestamp-format"):
            config.on_change(name, lambda _form: logs.set_format(config.log_format, config.log_timestamp_format))
    except OSError as error:
        print(f"Can't open the log file: {error.strerror}", file=sys.stderr)
        return 1
    try:
        server, _held = _create_server(config, arguments)
        if config.aclfile:
            server.node.users.load()
    except (StartError, AclFileError, OSError) as error:
        log.warning("%s", error)
        print(f"hashslot: {error}", file=sys.stderr)
        return 1
    gc.freeze()  # What was made so far stays: the collector need not walk it while somebody waits.
    try:
        server.loop.run_until_complete(_serve(server, parent_alive))
    except (ListenError, OSError) as error:
        log.warning("%s", error)
        print(f"hashslot: {error}", file=sys.stderr)
        return 1
    finally:
        _remove_pidfile(config)
        server.loop.close()
    if server.load_error and config.logfile:
        print(f"hashslot: {server.load_error}", file=sys.stderr)
    if server.restart:
        _restart(arguments)
    return server.exit_status


def _restart(arguments: Sequence[str]) -> None:
    """Become a new process of the same node (DEBUG RESTART). Its locks and sockets end with this one."""
    command, environment = build_node_command(arguments)
    os.execve(command[0], command, environment)


def build_node_command(arguments: Sequence[str]) -> tuple[list[str], dict[str, str]]:
    """Command line and environment of a new process that runs a node."""
    return build_hashslot_command(["node", *arguments])


def build_hashslot_command(words: Sequence[str]) -> tuple[list[str], dict[str, str]]:
    """Command line and environment of `hashslot` with these words, installed or in a checkout. What the user's own
    PYTHONPATH names is found, too: it may be where the packages are (`pip install --target`)."""
    path = os.pathsep.join([IMPORT_ROOT, *filter(None, [os.environ.get("PYTHONPATH")])])
    return [sys.executable, "-m", "hashslot", *words], {**os.environ, "PYTHONPATH": path}


def _change_directory(folder: str) -> None:
    """Make the working directory of it that all relative names start from. StartError."""
    if folder:
        try:
            os.chdir(folder)
        except OSError as error:
            raise StartError(f"Can't chdir to '{folder}': {error.strerror}") from error


def _create_server(config: Config, arguments: Sequence[str]) -> tuple[NodeServer, IO[str] | None]:
    """Everything up to opening sockets. StartError with the reason."""
    _write_pidfile(config)
    log.log(NOTICE, "oO0OoO0OoO0Oo hashslot is starting oO0OoO0OoO0Oo")
    log.log(NOTICE, "hashslot version=%s, redis commands=%s, pid=%d", HASHSLOT_VERSION, REDIS_VERSION, os.getpid())
    log.log(NOTICE, "Engine: %s", ENGINE)
    if idle := list_ineffective_settings(config):
        log.log(NOTICE, "Set, but without effect here (hashslot node --help-settings says why): %s", ", ".join(idle))
    set_cpu_affinity(config.server_cpulist)
    _warn_about_unused_aof(config)
    _lock_aof(config)
    _fit_maxclients_to_file_limit(config)
    source = random.SystemRandom()
    seeded = random.Random(source.getrandbits(128))
    identity = ProcessIdentity(
        run_id=random_id(source),
        pid=os.getpid(),
        executable=sys.executable,
        config_file=config.file,
        supervisor=detect_supervisor(config.supervised),
        arguments=list(arguments),
    )
    loop = new_event_loop()
    asyncio.set_event_loop(loop)
    if not config.cluster_enabled:
        return NodeServer(config, loop, seeded, identity=identity), None
    if get_bus_port(config) > 65_535:
        raise StartError("Redis port number too high for cluster mode: port + 10000 must be below 65536. Set cluster-port.")
    if why := validate_bus_protection(config):
        raise StartError(why)
    path = Path(config.cluster_config_file)
    held = _lock_nodes_conf(path)
    cluster = _load_cluster(config, path, seeded)
    return NodeServer(config, loop, seeded, cluster=cluster, identity=identity, nodes_conf=path), held


def _warn_about_unused_aof(config: Config) -> None:
    """Whoever brings a server's folder along must not find out later that the newest of its data is missing."""
    for name in () if config.appendonly else (config.appenddirname, config.appendfilename):
        if Path(name).exists():
            text = "%s is not read, and may have data that %s lacks: start with appendonly yes to have it."
            log.warning(text, Path(name).absolute(), config.dbfilename)


def _lock_aof(config: Config) -> None:
    """Take the lock of the append-only file, now or when that is switched on: of what two servers append to one file neither
    finds its data again. To be called before others hear of the setting. StartError."""
    held: list[IO[str]] = []

    def switched(wanted: bool) -> str | None:
        path = lock_file_path(Path(config.dir).absolute(), config.appendfilename)
        try:
            if wanted and not held:
                held.append(acquire_lock(path))
        except LockHeldError:
            return f"another server writes the append-only file in {path.parent}: choose another dir for this one"
        except OSError as error:
            return f"{path} can not be written: {error.strerror}"
        return None

    config.on_change("appendonly", switched)
    if why := switched(config.appendonly):
        raise StartError(why[0].upper() + why[1:])


def _fit_maxclients_to_file_limit(config: Config) -> None:
    """Lower maxclients to what the system has file descriptors for. StartError when there are none for clients."""
    wanted = config.maxclients
    possible = raise_open_files_limit(wanted)
    if possible < 1:
        raise StartError(
            f"The limit of open files ('ulimit -n') is {possible + RESERVED_FDS}, and {RESERVED_FDS} are for the node itself: "
            f"raise it to {wanted + RESERVED_FDS} for the {wanted} clients that maxclients allows"
        )
    if possible < wanted:
        log.warning(
            "maxclients asks for %d clients, which takes %d open files ('ulimit -n').", wanted, wanted + RESERVED_FDS
        )
        log.warning("maxclients has been reduced to %d: raise the limit of open files for more.", possible)
        config.load("maxclients", [str(possible)])


def _lock_nodes_conf(path: Path) -> IO[str]:
    try:
        return acquire_lock(path.with_name(path.name + ".lock"))
    except LockHeldError:
        raise StartError(
            f"Sorry, the cluster configuration file {path.absolute()} is already used by a different node. Please make "
            "sure that different nodes use different directories (dir) or cluster configuration files."
        ) from None


def _load_cluster(config: Config, path: Path, source: random.Random) -> ClusterMachine:
    """The cluster as nodes.conf remembers it, or a new one of this node alone."""
    now_ms = monotonic_ms()
    settings = build_cluster_settings(config)
    data = normalize_text(path.read_bytes()) if path.exists() else b""
    if not data:
        cluster = ClusterMachine(settings, source, now_ms=now_ms)
        log.log(NOTICE, "No cluster configuration found, I'm %s", cluster.myself.id)
        return cluster
    try:
        state = parse_nodes_conf(data)
    except NodesConfError as error:
        raise StartError(f"Unrecoverable error: corrupted cluster config file {path.absolute()}: {error}") from error
    if not is_complete(data):
        log.warning(
            "%s has no end as servers write it (a line with the vars). If it was cut, nodes or slots may be missing: the "
            "other members tell them. This node votes in no epoch that it knows of.",
            path.absolute(),
        )
    cluster = ClusterMachine.from_saved(state, settings, source, now_ms=now_ms)
    log.log(NOTICE, "Node configuration loaded, I'm %s", cluster.myself.id)
    return cluster


async def _serve(server: NodeServer, parent_alive: int | None) -> None:
    with_input = bool(os.environ.get(EXIT_ON_STDIN_EOF_VARIABLE))
    server.install_signal_handlers(("SIGTERM",) if parent_alive is not None or with_input else ("SIGTERM", "SIGINT"))
    await server.start()
    # Requests make no cycles, so the collector has little to find but all data to walk: let it look seldom, and not at
    # what is there from the start.
    gc.freeze()
    gc.set_threshold(50_000, 20, 100)
    if parent_alive is not None:
        server.loop.add_reader(parent_alive, _on_launcher_exit, server, parent_alive)
    if with_input:
        signal.signal(signal.SIGINT, signal.SIG_IGN)  # Ctrl-C is the launcher's, which ends its nodes in order.
        Thread(target=_shut_down_on_stdin_eof, args=(server,), daemon=True).start()
    await server.run()


def _shut_down_on_stdin_eof(server: NodeServer) -> None:
    """Where the launcher can not fork, it is no more when nobody can write to this process."""
    while os.read(0, 4096):
        pass
    server.loop.call_soon_threadsafe(server.request_shutdown)


def _on_launcher_exit(server: NodeServer, parent_alive: int) -> None:
    """The launcher is no more: end in order, once."""
    server.loop.remove_reader(parent_alive)
    server.request_shutdown()


def _get_pidfile_path(config: Config) -> str:
    """Where to write the process id: as set, or Redis's usual place for a daemon; "" for nowhere."""
    return config.pidfile or ("/var/run/redis.pid" if config.daemonize else "")


def _write_pidfile(config: Config) -> None:
    """As in Redis, a node runs without it where it can not be written: the usual place is root's."""
    if pidfile := _get_pidfile_path(config):
        try:
            Path(pidfile).write_text(f"{os.getpid()}\n")
        except OSError as error:
            log.warning("Failed to write PID file %s: %s", pidfile, error.strerror)


def _remove_pidfile(config: Config) -> None:
    """Unless it is another's, who could write it."""
    pidfile = _get_pidfile_path(config)
    with suppress(OSError):
        if pidfile and Path(pidfile).read_text().strip() == str(os.getpid()):
            Path(pidfile).unlink()


def _daemonize() -> None:
    """Go on in the background: fork, new session, standard streams to nowhere."""
    if not hasattr(os, "fork"):
        raise StartError("daemonize needs a system with fork")
    sys.stdout.flush()
    if os.fork():
        os._exit(0)
    os.setsid()
    nowhere = os.open(os.devnull, os.O_RDWR)
    for stream in (0, 1, 2):
        os.dup2(nowhere, stream)
