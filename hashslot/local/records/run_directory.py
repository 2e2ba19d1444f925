"""The user's run directory, where `hashslot up` and `hashslot node` record that they run. Performs I/O: files.

A process keeps its record locked, so a record without a lock is stale, however the process has ended. Records have no
passwords. `hashslot node` imports this module at its start, so it must import little.

The directory is in the user's home, because macOS deletes temporary files after three days, and shells differ in TMPDIR.
"""

import json
import os
import sys
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any

from hashslot.formats.host_port import HostPort

if TYPE_CHECKING:
    from hashslot.node.settings.config import Config

RUN_DIRECTORY_VARIABLE = "HASHSLOT_RUN_DIR"
CLUSTER_LOCK_FILE = "cluster.lock"
"""The file in a cluster's directory that its launcher keeps locked. It has a copy of the launcher's record, because the
run directory may be deleted, or be another one for a later command.
"""
_SUFFIX = ".running"
_LOOPBACK_FOR_WILDCARD = {"*": "127.0.0.1", "0.0.0.0": "127.0.0.1", "::": "::1", "::*": "::1"}


class LocalServerError(Exception):
    """A local cluster or server cannot be started, found or stopped. The message gives the reason and a remedy."""


def open_run_directory() -> Path:
    """Return the directory in which this user's running clusters and servers are recorded, creating it if necessary.

    Raises: LocalServerError if it is unusable or others can write to it, or the system lacks `os.setsid`.
    """
    if not hasattr(os, "setsid"):
        raise LocalServerError(
            "This system cannot run or find a cluster in the background. Run `hashslot up` in another terminal."
        )
    if chosen := os.environ.get(RUN_DIRECTORY_VARIABLE):
        return _open_private_directory(Path(chosen))
    # A process that was given another HOME, as by a sandbox, must write to neither.
    if (state := _find_state_directory()) is not None and Path(os.environ.get("HOME", "")) == _find_home():
        with suppress(LocalServerError):
            return _open_private_directory(state)
    return _open_private_directory(_name_temporary_run_directory(_find_temporary_directory()))


def list_run_files() -> list[Path]:
    """Return the files in the run directory, where this user's running clusters and servers are recorded.

    Includes the run directories that another environment has used.

    Raises: LocalServerError if there is no usable run directory.
    """
    directories = {open_run_directory().resolve()}
    others = [_find_state_directory(), *map(_name_temporary_run_directory, (_find_temporary_directory(), "/tmp"))]
    for other in () if os.environ.get(RUN_DIRECTORY_VARIABLE) else others:
        with suppress(LocalServerError, OSError):
            if other is not None and other.is_dir():
                directories.add(_open_private_directory(other).resolve())
    return sorted(path for directory in directories for path in directory.iterdir())


def _find_home() -> Path | None:
    """Return the home of this user's account, or None if that is missing or another user's. It does not depend on HOME.

    A service account, which cannot log in, counts as having none: in the container image its home is the data volume.
    """
    import pwd  # Every system with a run directory has it.

    with suppress(KeyError, OSError):
        account = pwd.getpwuid(os.getuid())
        home, can_log_in = Path(account.pw_dir), not account.pw_shell.endswith(("/nologin", "/false"))
        if can_log_in and home.is_absolute() and home.stat().st_uid == os.getuid():
            return home
    return None


def _find_state_directory() -> Path | None:
    """Return the run directory in the user's home, or None without a home. It is the same in every environment.

    Except on macOS, whose host name follows the network, it is named after the machine, because machines may share a home.
    """
    name = "run" if sys.platform == "darwin" else f"run-{os.uname().nodename}"
    return None if (home := _find_home()) is None else home / ".local" / "state" / "hashslot" / name


def _name_temporary_run_directory(parent: str) -> Path:
    """Return the path of this user's run directory in the temporary directory `parent`."""
    return Path(parent, f"hashslot.run.{os.getuid()}")


def _open_private_directory(path: Path) -> Path:
    """Return the absolute `path` of a directory that only this user can write to, creating it if necessary.

    Raises: LocalServerError if it is unusable or others can write to it.
    """
    remedy = f"Set {RUN_DIRECTORY_VARIABLE} to a private directory."
    try:
        path.mkdir(0o700, parents=True, exist_ok=True)
        status = path.lstat()
    except OSError as error:
        raise LocalServerError(f"Cannot create {path}: {error.strerror}. {remedy}") from None
    if status.st_uid != os.getuid() or status.st_mode & 0o022:
        raise LocalServerError(f"Other users can write to {path}. {remedy}")
    if not os.access(path, os.W_OK):
        raise LocalServerError(f"Cannot write to {path}. {remedy}")
    return path.absolute()


def _find_temporary_directory() -> str:
    """Return the system's temporary directory. Importing `tempfile` for it would delay the start of a node."""
    candidates = [*map(os.environ.get, ("TMPDIR", "TEMP", "TMP")), "/tmp", "/var/tmp"]
    return next((path for path in candidates if path and os.access(path, os.W_OK | os.X_OK)), "/tmp")


@contextmanager
def record_running(record: Mapping[str, Any], *, survives_exec: bool = False) -> Iterator[None]:
    """List this process as a running cluster or server for the duration of the `with` block.

    `record`, the fields of a `RunningServer`, is kept in a file in the user's run directory. If that directory is unusable,
    as in a read-only container, the block runs without being listed.
    """
    from hashslot.node.base.files import acquire_lock  # It imports logging, which would delay `hashslot cli`.

    with ExitStack() as stack:
        with suppress(LocalServerError, OSError):
            read_records()  # Keeps stale ones from piling up.
            draft = open_run_directory() / os.urandom(8).hex()
            stack.callback(_remove_file, draft)
            lock = stack.enter_context(acquire_lock(draft))
            os.set_inheritable(lock.fileno(), survives_exec)
            os.write(lock.fileno(), json.dumps(record).encode())
            stack.callback(_remove_file, draft.rename(draft.with_suffix(_SUFFIX)))
        yield


def _remove_file(path: Path) -> None:
    """Delete the file at `path`, if possible."""
    with suppress(OSError):
        path.unlink()


def read_records() -> list[dict[str, Any]]:
    """Return the records that describe this user's running clusters and servers. Delete those of exited processes.

    Raises: LocalServerError if there is no usable run directory.
    """
    return list(_read_record_files().values())


def _read_record_files() -> dict[Path, dict[str, Any]]:
    """Return the result of `read_records` by the path of each record."""
    paths = [path for path in list_run_files() if path.suffix == _SUFFIX]
    records = {}
    for path in paths:
        with suppress(OSError, ValueError):
            if is_locked(path):
                records[path] = json.loads(path.read_bytes())
            else:
                path.unlink()
    return records


def _is_launcher_of(record: Mapping[str, Any], directory: Path) -> bool:
    """Return whether `record` is that of a `hashslot up` with `directory`."""
    return bool(record["command"] == "up" and os.path.realpath(record["directory"]) == os.path.realpath(directory))


def read_own_record(directory: Path) -> dict[str, Any]:
    """Return the record in the cluster's own `directory`, or {} unless its launcher is this user's and runs here."""
    path = directory / CLUSTER_LOCK_FILE
    with suppress(OSError, ValueError):
        if has_launcher(directory) and path.stat().st_uid == os.geteuid():
            record: dict[str, Any] = json.loads(path.read_bytes())
            if record and _has_file_open(record["pid"], path):
                return record
    return {}


def _has_file_open(pid: int, path: Path) -> bool:
    """Return whether the process `pid` has the file at `path` open. Always true without /proc.

    A launcher in a container, whose volume is also mounted here, has recorded an ID that means another process here.
    """
    if not os.path.isdir("/proc/self"):
        return True
    return any(os.path.realpath(link) == os.path.realpath(path) for link in Path(f"/proc/{pid}/fd").iterdir())


def write_own_record(directory: Path, record: Mapping[str, Any]) -> None:
    """Put the launcher's `record` into the cluster's own `directory`, if the disk has room."""
    with suppress(OSError):
        _overwrite_record(directory / CLUSTER_LOCK_FILE, record)


def update_record(directory: Path, fields: Mapping[str, Any]) -> None:
    """Change `fields` in both records of the cluster in `directory`. Raises: OSError."""
    if record := read_own_record(directory):
        write_own_record(directory, {**record, **fields})
    with suppress(LocalServerError):
        for path, record in _read_record_files().items():
            if _is_launcher_of(record, directory):
                _overwrite_record(path, {**record, **fields})


def _overwrite_record(path: Path, record: Mapping[str, Any]) -> None:
    """Replace the content of the locked file at `path` with `record`. Raises: OSError."""
    # A new file would lack the lock. One write that covers the old content leaves no mixture of both.
    with open(path, "r+b", buffering=0) as file:
        file.write(json.dumps(record).encode().ljust(path.stat().st_size))


def is_locked(path: Path) -> bool:
    """Return whether a process holds the file at `path` with `acquire_lock`."""
    import fcntl  # Every system with a run directory has it.

    with suppress(FileNotFoundError), open(path, "rb") as file:
        try:  # The lock is shared, so that another caller is not taken for the file's owner.
            fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except OSError as error:
            return isinstance(error, BlockingIOError)
    return False


def has_launcher(directory: Path) -> bool:
    """Return whether a launcher runs the cluster in `directory`."""
    try:
        return os.name == "posix" and is_locked(directory / CLUSTER_LOCK_FILE)
    except OSError:  # An attempt to start the cluster reports what is wrong with the directory.
        return False


def format_url(host: str, port: int, uses_tls: bool) -> str:
    """Return the URL with which clients connect to `host` and `port`."""
    return f"{'rediss' if uses_tls else 'redis'}://{HostPort(host, port)}"


def resolve_log_path(directory: Path, logfile: str) -> str | None:
    """Return the path of the `logfile` of a node that runs in `directory`, or None if it logs to a stream."""
    is_stream = not logfile or logfile.startswith(("/dev/std", "/dev/fd/", "/dev/null", "/proc/"))
    return None if is_stream else str(directory / logfile)


def build_node_record(config: Config) -> dict[str, Any]:
    """Return the URL, directory, PID and other details under which this process is listed as a running node.

    `config` is the configuration of the node that the process is about to run.
    """
    directory = Path(config.dir)
    with suppress(OSError):  # The working directory may have been deleted.
        directory = directory.absolute()
    bind = next(iter(config.bind), "*").removeprefix("-")
    host, port = _LOOPBACK_FOR_WILDCARD.get(bind, bind), config.port or config.tls_port
    files = {
        "cacert": config.tls_ca_cert_file, "cacertdir": config.tls_ca_cert_dir,
        "cert": config.tls_cert_file, "key": config.tls_key_file,
    }  # fmt: skip
    return {
        "url": format_url(host, port, not config.port) if port else f"unix://{directory / config.unixsocket}",
        "kind": "cluster node" if config.cluster_enabled else "server",
        "command": "node",
        "nodes": [{"host": host, "port": port, "log": resolve_log_path(directory, config.logfile)}],
        "directory": str(directory),
        "pid": None if config.daemonize else os.getpid(),
        "tls": None if config.port else {name: str(directory / path) for name, path in files.items() if path},
    }
