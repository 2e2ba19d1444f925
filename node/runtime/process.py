"""Starts a node process from its configuration. Performs I/O: files, signals and the process environment.

Behaves like redis-server in its log lines, its exit status 1 on startup errors, `daemonize`, `pidfile` and the
nodes.conf lock.
"""

import asyncio
import gc
import locale
import os
import random
import signal
import subprocess
import sys
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from threading import Thread
from typing import IO

from hashslot.cluster.machine import ClusterMachine
from hashslot.cluster.startup.nodes_conf import NodesConfError, is_complete, parse_nodes_conf
from hashslot.gossip.ids import random_id
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.node.access import login_changes
from hashslot.node.access.file import AclFileError
from hashslot.node.aof.directory import AofDirectory
from hashslot.node.aof.locking import is_aof_locked, lock_aof
from hashslot.node.aof.room import make_room_for_start
from hashslot.node.base import logs
from hashslot.node.base.cpu_affinity import set_cpu_affinity
from hashslot.node.base.files import LockHeldError, acquire_lock
from hashslot.node.base.logs import NOTICE, log
from hashslot.node.base.subprocesses import build_node_command
from hashslot.node.base.version import HASHSLOT_VERSION
from hashslot.node.commands.server.rehearse_state import record_startup_config
from hashslot.node.memory.accounting import exclude_imports
from hashslot.node.memory.collector import CollectorPolicy
from hashslot.node.native.choice import ENGINE
from hashslot.node.net import clock
from hashslot.node.net.clock import monotonic_ms
from hashslot.node.net.cluster_bus.bus_protection import validate_bus_protection
from hashslot.node.net.cluster_bus.cluster_settings import build_cluster_settings
from hashslot.node.net.server import NodeServer, new_event_loop
from hashslot.node.net.supervision import detect_supervisor
from hashslot.node.net.transport.sockets import RESERVED_FDS, ClientSockets, ListenError, raise_open_files_limit
from hashslot.node.net.transport.transports import get_bus_port
from hashslot.node.runtime import kept_logins, kept_settings
from hashslot.node.runtime.configuration import STDIN
from hashslot.node.runtime.daemon import LOADING_WAIT_S, WaitingParent, daemonize
from hashslot.node.runtime.early_ports import open_missing_ports
from hashslot.node.settings.config import Config, describe_ineffective_settings
from hashslot.node.settings.config_file import split_options
from hashslot.node.settings.process import ProcessIdentity

EXIT_ON_STDIN_EOF_VARIABLE = "HASHSLOT_ENDS_WITH_INPUT"
"""Set by a launcher that does not fork. It makes the node shut down when its standard input is closed."""


class StartError(Exception):
    """The node cannot start. The message is written to the log and to stderr."""


def run_node(
    config: Config,
    arguments: Sequence[str] = (),
    parent_alive: int | None = None,
    early_sockets: ClientSockets | None = None,
) -> int:
    """Run one node until it shuts down, and return the process exit status.

    `arguments` is the node's command line, which DEBUG RESTART reuses. `parent_alive` is the read end of a pipe whose
    write end the launcher holds; the node shuts down when that pipe is closed. `early_sockets` are the result of
    `open_ports_early`.
    """
    if hasattr(signal, "SIGHUP"):  # As in Redis, neither a closed terminal nor a log rotation script stops the node.
        signal.signal(signal.SIGHUP, signal.SIG_IGN)
    # Python adopts the user's character classes, and Redis does not. Lua's string.lower and %s would then treat single bytes
    # of UTF-8 as letters and spaces. The default encoding of text files becomes ASCII, so other text needs an explicit one.
    locale.setlocale(locale.LC_ALL, "C")
    is_daemon = config.daemonize and not detect_supervisor(config.supervised)
    waiting_parent = daemonize(arguments, STDIN.last_read) if is_daemon else None
    start_directory = os.getcwd()
    server: NodeServer | None = None

    def role() -> str:
        """Return the role letter for log lines: "S" for a replica, otherwise "M"."""
        return "S" if server and server.node.replication.replica_side else "M"

    # Before opening any file: as in Redis, relative paths in settings start at `dir`, also after CONFIG SET has changed it.
    if problem := _change_directory(config.dir) or _set_up_logging(config, role):
        print(problem, file=sys.stderr)
        return 1
    config.on_change("dir", _change_directory)
    pidfile = _get_pidfile_path(config)
    exclude_imports()
    try:
        server = _create_server(config, arguments, early_sockets)
        if config.aclfile:
            server.node.users.load()
        if config.keep_changes:
            _keep_logins(config, server)
    except (StartError, ListenError, AclFileError, OSError) as error:
        log.warning("%s", error)
        print(f"hashslot: {error}", file=sys.stderr)
        return 1
    if server.node.fault_injection.directory is not None:
        record_startup_config(server.node)
    # Only once the ports are open, so that starting a server twice leaves the PID file of the running one alone.
    server.on_listening = partial(_write_pidfile, pidfile)
    gc.freeze()  # Everything allocated so far is long-lived, so exclude it from garbage collection.
    try:
        server.loop.run_until_complete(_serve(server, parent_alive, waiting_parent, early_sockets))
    except (ListenError, OSError) as error:
        log.warning("%s", error)
        print(f"hashslot: {error}", file=sys.stderr)
        return 1
    finally:
        _remove_pidfile(pidfile)
        server.loop.close()
    if server.load_error and (config.logfile or is_daemon):
        print(f"hashslot: {server.load_error}", file=sys.stderr)
    if server.restart:
        _restart(_pin_dir_option(arguments, config.dir), start_directory, parent_alive)
    return server.exit_status


def _set_up_logging(config: Config, role: Callable[[], str]) -> str | None:
    """Open the log and make it follow its settings. Return an error message on failure, else None.

    `role` returns the role letter for log lines.
    """
    try:
        syslog = (config.syslog_ident, config.syslog_facility) if config.syslog_enabled else None
        logs.set_up(config.logfile, config.loglevel, role, syslog)
        logs.set_format(config.log_format, config.log_timestamp_format)
        logs.set_crash_logging(config.crash_log_enabled)
    except OSError as error:
        return f"Can't open the log file: {error.strerror}"
    config.on_change("crash-log-enabled", logs.set_crash_logging)
    config.on_change("loglevel", logs.set_level)
    for name in ("log-format", "log-timestamp-format"):
        config.on_change(name, lambda _value: logs.set_format(config.log_format, config.log_timestamp_format))
    return None


def _pin_dir_option(arguments: Sequence[str], directory: str) -> list[str]:
    """Return the command line `arguments` with the absolute path `directory` as the value of each `--dir`.

    A relative `--dir` would start at the `dir` that DEBUG RESTART has just written to the configuration file.
    """
    pinned: list[str] = []
    for option in split_options(arguments):
        pinned += ["--dir", directory] if option[0].lower().partition(" ")[0] == "--dir" else option
    return pinned


def _restart(arguments: Sequence[str], start_directory: str, parent_alive: int | None) -> None:
    """Replace this process with a new `hashslot node` that has the command line `arguments` (DEBUG RESTART).

    It starts in `start_directory`, as this one did, so that relative paths keep their meaning. It also watches the
    launcher's pipe `parent_alive`, if there is one. The exec releases this process's locks and sockets.
    """
    command, environment = build_node_command(arguments)
    _change_directory(start_directory)
    if parent_alive is not None:
        os.dup2(parent_alive, 0)
        os.set_blocking(0, True)
        environment[EXIT_ON_STDIN_EOF_VARIABLE] = "1"
    if sys.platform == "win32":  # Its exec also starts a new process, but does not quote the arguments.
        subprocess.Popen(command, env=environment)
    else:
        os.execve(command[0], command, environment)


def _change_directory(directory: str) -> str | None:
    """Change the working directory to `directory`. Return an error message on failure, else None."""
    try:
        os.chdir(directory)
    except OSError as error:
        return f"Can't chdir to '{directory}': {error.strerror}"
    return None


def _create_server(config: Config, arguments: Sequence[str], early_sockets: ClientSockets | None) -> NodeServer:
    """Create and return the node's server, and complete `early_sockets`. `arguments` is the node's command line.

    This also locks the AOF and nodes.conf for as long as `config` lives, raises the open-file limit and loads nodes.conf.

    Raises: StartError if the node cannot start with this configuration. ListenError if a port is unavailable.
    """
    log.log(NOTICE, "oO0OoO0OoO0Oo hashslot is starting oO0OoO0OoO0Oo")
    release = config.redis_release
    log.log(NOTICE, "hashslot version=%s, redis commands=%s, pid=%d", HASHSLOT_VERSION, release, os.getpid())
    log.log(NOTICE, "Engine: %s", ENGINE)
    if warning := describe_ineffective_settings(config):
        log.warning("%s", warning)
    _log_target(config)
    if config.cluster_enabled and (notice := make_room_for_start([Path(config.dir)])):
        log.warning("%s", notice)
    if config.keep_changes:
        try:
            kept_settings.keep_memory_settings(config)
        except ValueError as error:
            raise StartError(f"{Path(kept_settings.FILE_NAME).absolute()} is damaged ({error}). Delete it.") from None
    set_cpu_affinity(config.server_cpulist)
    _check_unused_aof(config)
    # Ports come before locks. Of two servers that start together, one could otherwise get each, and both would exit.
    if early_sockets is not None:
        open_missing_ports(config, early_sockets)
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
        return NodeServer(config, loop, seeded, identity=identity)
    if get_bus_port(config) > 65_535:
        raise StartError("Redis port number too high for cluster mode: port + 10000 must be below 65536. Set cluster-port.")
    if problem := validate_bus_protection(config):
        raise StartError(problem)
    _warn_about_sync_without_aof(config)
    for name in ("sync-eligible", "appendonly"):
        config.on_change(name, lambda _: _warn_about_sync_without_aof(config))
    path = Path(config.cluster_config_file)
    _hold_lock(config, ("dir",), lambda: Path(config.dir, path), _lock_nodes_conf)
    cluster = _load_cluster(config, path, seeded)
    return NodeServer(config, loop, seeded, cluster=cluster, identity=identity, nodes_conf=path)


def _keep_logins(config: Config, server: NodeServer) -> None:
    """Apply the changes of logins that the node has kept, and keep further ones. Raises: StartError if they are damaged."""
    try:
        kept = kept_logins.KeptLogins(config, server.node.users, lambda: clock.wall_ns() // 1_000_000)
    except ValueError as error:
        path = Path(login_changes.FILE_NAME).absolute()
        raise StartError(f"{path} is damaged ({error}). Delete it, and check the node's users.") from None
    if server.bus is not None:
        server.bus.logins.share_users(kept)


def _log_target(config: Config) -> None:
    """Log which managed Redis service (`target`) this node imitates, if any.

    Also warn if that service accepts only TLS, but the node has a plain port.
    """
    if (target := config.loaded_target) is not None:
        log.log(NOTICE, "Target: the restrictions in %s apply to clients", target.path)
        if target.tls and config.port:
            log.warning("%s accepts only TLS, unlike port %d. `hashslot up --tls` sets TLS up.", target.name, config.port)


def _warn_about_sync_without_aof(config: Config) -> None:
    """Log a warning if `sync-eligible` is on without `appendonly`.

    After a crash, such a node no longer counts as an in-sync copy for synchronous replication.
    """
    if config.sync_eligible and not config.appendonly:
        log.warning(
            "sync-eligible is yes but appendonly is no: if all nodes of a shard crash, the shard waits for an operator. "
            "Set appendonly yes."
        )


def _check_unused_aof(config: Config) -> None:
    """Log a warning if AOF files exist while `appendonly` is off, because they may hold newer data than the RDB file.

    Raises: StartError if they may be newer, and `appendonly` is off only by default. Redis starts without their keys, but
        this node's next snapshot would also make later starts ignore them (`AofDirectory.mark_as_outdated`). A test's
        server starts as Redis does, because the test may be about that loss.
    """
    directory = AofDirectory(config)
    is_forgotten = not config.appendonly and "appendonly" not in config.given_names and not config.rehearse_dir
    if is_forgotten and directory.has_unsaved_writes() and not is_aof_locked(directory.path, config.appendfilename):
        raise StartError(
            f"The append-only file in {Path(config.dir).absolute()} may have writes that {config.dbfilename} lacks, but "
            "appendonly is not set. Pass --appendonly yes to load it, or --appendonly no to start without those writes."
        )
    for name in () if config.appendonly else (config.appenddirname, config.appendfilename):
        if Path(name).exists():
            text = (
                "%s is not loaded because appendonly is off, and may hold newer data than %s. Set appendonly yes to load it."
            )
            log.warning(text, Path(name).absolute(), config.dbfilename)


def _hold_lock(
    config: Config, names: Sequence[str], find_path: Callable[[], Path | None], lock: Callable[[Path], IO[str]]
) -> None:
    """Hold `lock` on the path that `find_path` returns, if any, and move it when CONFIG SET of one of `names` changes that.

    CONFIG SET fails if the new path cannot be locked. Call this before registering other listeners of those settings.

    Raises: StartError if the first path cannot be locked.
    """
    held: dict[Path, IO[str]] = {}

    def move_lock(_value: object = None) -> str | None:
        """Lock the current path, and release the previous one. Return an error message on failure, else None."""
        if (path := find_path()) is None or path.resolve() in held:
            return None
        try:
            new_lock = lock(path)
        except StartError as error:
            return str(error)
        except OSError as error:
            return f"{error.filename or path} cannot be written: {error.strerror}"
        while held:
            held.popitem()[1].close()
        held[path.resolve()] = new_lock
        return None

    for name in names:
        config.on_change(name, move_lock)
    if problem := move_lock():
        raise StartError(problem[0].upper() + problem[1:])


def _lock_aof(config: Config) -> None:
    """Lock the AOF, once `appendonly` is on, so that no second server can append to it and corrupt it.

    Raises: StartError if `appendonly` is on and another server holds the lock, or the lock file cannot be opened.
    """

    def lock(path: Path) -> IO[str]:
        """Lock the AOF in the directory `path`. Raises: StartError if another server holds the lock; OSError."""
        try:
            return lock_aof(path, config.appendfilename)
        except LockHeldError:
            raise StartError(
                f"another server is writing the append-only file in {path.parent}; choose another dir for this server"
            ) from None

    directory = AofDirectory(config)
    _hold_lock(config, ("appendonly", "dir"), lambda: directory.path.absolute() if config.appendonly else None, lock)


def _fit_maxclients_to_file_limit(config: Config) -> None:
    """Raise the open-file limit to fit `maxclients`, and lower `maxclients` if the limit cannot be raised far enough.

    Raises: StartError if the limit leaves no file descriptors for clients.
    """
    wanted = config.maxclients
    possible = raise_open_files_limit(wanted)
    if possible < 1:
        raise StartError(
            f"The open file limit ('ulimit -n') is {possible + RESERVED_FDS}, and the node itself needs {RESERVED_FDS}. "
            f"Raise it to {wanted + RESERVED_FDS} to allow maxclients {wanted}."
        )
    if possible < wanted:
        log.warning("maxclients %d requires an open file limit ('ulimit -n') of %d.", wanted, wanted + RESERVED_FDS)
        log.warning("maxclients has been reduced to %d. Raise the open file limit to allow more clients.", possible)
        config.load("maxclients", [str(possible)])


def _lock_nodes_conf(path: Path) -> IO[str]:
    """Lock the nodes.conf at `path`, until the result is closed.

    Raises: StartError if another node holds the lock; OSError.
    """
    try:
        return acquire_lock(path.with_name(path.name + ".lock"))
    except LockHeldError:
        raise StartError(
            f"Sorry, the cluster configuration file {path.absolute()} is already used by a different node. Please make "
            "sure that different nodes use different directories (dir) or cluster configuration files."
        ) from None


def _load_cluster(config: Config, path: Path, source: random.Random) -> ClusterMachine:
    """Return the cluster state stored at `path`, or a new single-node cluster if that file is missing or empty.

    Raises: StartError if the file is corrupt.
    """
    now_ms = monotonic_ms()
    settings = build_cluster_settings(config)
    data = path.read_bytes() if path.exists() else b""
    if not data:
        cluster = ClusterMachine(settings, source, now_ms=now_ms)
        if config.starts_with_all_slots:
            cluster.operations.add_slots(range(SLOT_COUNT), now_ms)
        log.log(NOTICE, "No cluster configuration found, I'm %s", cluster.myself.id)
        return cluster
    try:
        state = parse_nodes_conf(data)
    except NodesConfError as error:
        raise StartError(f"Unrecoverable error: corrupted cluster config file {path.absolute()}: {error}") from error
    if not is_complete(data):
        log.warning(
            "%s does not end with a vars line and may be truncated. Missing nodes and slots will be learned from the "
            "other nodes. This node will not vote in any epoch that it already knows.",
            path.absolute(),
        )
    cluster = ClusterMachine.from_saved(state, settings, source, now_ms=now_ms)
    log.log(NOTICE, "Node configuration loaded, I'm %s", cluster.myself.id)
    return cluster


async def _serve(
    server: NodeServer, parent_alive: int | None, waiting_parent: WaitingParent | None, early_sockets: ClientSockets | None
) -> None:
    """Install signal handlers, start `server`, and run it until it shuts down.

    `parent_alive`, if given, is the read end of a pipe from the launching process; the server shuts down when that pipe
    closes. `waiting_parent` is given for a daemon, and is released once the server has started.
    """
    exits_on_stdin_eof = bool(os.environ.get(EXIT_ON_STDIN_EOF_VARIABLE))
    server.install_signal_handlers(("SIGTERM",) if parent_alive is not None or exits_on_stdin_eof else ("SIGTERM", "SIGINT"))
    if exits_on_stdin_eof:
        signal.signal(signal.SIGINT, signal.SIG_IGN)  # The launcher handles Ctrl-C and stops its nodes.
    CollectorPolicy().install()
    if waiting_parent is not None:
        server.on_ready = waiting_parent.release
    await server.start(early_sockets)
    if waiting_parent is not None and not server.load_error:
        server.loop.call_later(LOADING_WAIT_S, waiting_parent.release)
    if parent_alive is not None:
        server.loop.add_reader(parent_alive, _on_launcher_exit, server, parent_alive)
    if exits_on_stdin_eof:
        Thread(target=_shut_down_on_stdin_eof, args=(server,), daemon=True).start()
    await server.run()
    await _cancel_other_tasks()


async def _cancel_other_tasks() -> None:
    """Cancel the loop's other tasks and let them finish. A connection attempt that outlived the loop would log an error."""
    while tasks := asyncio.all_tasks() - {asyncio.current_task()}:
        for task in tasks:
            task.cancel()
        if (await asyncio.wait(tasks, timeout=1))[1]:
            return


def _shut_down_on_stdin_eof(server: NodeServer) -> None:
    """Block until stdin is closed, which means that the launcher has exited, then shut down. Runs in a thread."""
    while os.read(0, 4096):
        pass
    with suppress(RuntimeError):  # The node has already shut down.
        server.loop.call_soon_threadsafe(server.request_shutdown)


def _on_launcher_exit(server: NodeServer, parent_alive: int) -> None:
    """Shut down gracefully because the launcher's end of the `parent_alive` pipe has been closed."""
    server.loop.remove_reader(parent_alive)
    server.request_shutdown()


def _get_pidfile_path(config: Config) -> str:
    """Return the absolute path of `pidfile`, Redis's default path if the node is daemonized, or "" for none."""
    return os.path.join(config.dir, config.pidfile) if config.pidfile else "/var/run/redis.pid" if config.daemonize else ""


def _write_pidfile(pidfile: str) -> None:
    """Write the PID file, if any. As in Redis, a failure is only logged: the default path is writable only by root."""
    if pidfile:
        try:
            Path(pidfile).write_text(f"{os.getpid()}\n")
        except OSError as error:
            log.warning("Failed to write PID file %s: %s", pidfile, error.strerror)


def _remove_pidfile(pidfile: str) -> None:
    """Delete the PID file, if any, unless it contains the PID of another process."""
    with suppress(OSError):
        if pidfile and Path(pidfile).read_text().strip() == str(os.getpid()):
            Path(pidfile).unlink()
