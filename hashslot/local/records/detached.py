"""`hashslot up --detach` and `hashslot down`: clusters that run in the background. Performs I/O: files and processes.

Each has a directory in the user's run directory:

    cluster.json    the standard output of its `hashslot up --json`
    up.log          its standard error
    arguments       a digest of its arguments, by which a second `up` recognizes it
    lock            locked for as long as the launcher or any node lives
    hashslot-*      on macOS, the nodes' files unless it has a --dir

The lock shows whether the recorded process ID still belongs to the cluster, so `down` never signals another process.
"""

import json
import os
import shutil
import signal
import sys
import tempfile
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from hashlib import sha256
from itertools import pairwise
from pathlib import Path
from typing import Any

from hashslot.client.waiting import wait_until
from hashslot.local.errors import describe_refused_process
from hashslot.local.records.background import start_in_background
from hashslot.local.records.run_directory import (
    LocalServerError,
    has_launcher,
    is_locked,
    list_run_files,
    open_run_directory,
)
from hashslot.local.supervisor import STOP_TIMEOUT_S, STOPPED_LINE, is_process_running
from hashslot.node.base.files import Durability, acquire_lock, write_atomically

_POLL_INTERVAL_S = 0.005


class DetachedCluster:
    """The files of one background cluster."""

    def __init__(self, directory: Path) -> None:
        """Create a handle for the background cluster whose log and lock files are in `directory`."""
        self._directory = directory
        self.log_path, self.lock_path = directory / "up.log", directory / "lock"

    def read_description(self) -> dict[str, Any]:
        """Return the output of `hashslot up --json`, or {} if the cluster is not ready yet."""
        try:
            description: dict[str, Any] = json.loads((self._directory / "cluster.json").read_bytes())
        except OSError, ValueError:
            return {}
        return description

    def update_description(self, fields: Mapping[str, Any]) -> None:
        """Change `fields` in the result of `read_description`. Raises: OSError."""
        text = json.dumps({**self.read_description(), **fields})
        write_atomically(self._directory / "cluster.json", text.encode(), durability=Durability.NONE)

    def is_running(self) -> bool:
        """Return whether the launcher or any node is alive."""
        return is_locked(self.lock_path)

    def has_arguments(self, arguments: Sequence[str]) -> bool:
        """Return whether the cluster was started with `arguments`."""
        try:
            return (self._directory / "arguments").read_bytes() == _digest_arguments(arguments)
        except OSError:
            return False

    def start(self, arguments: Sequence[str], run_up: Callable[[], None]) -> None:
        """Run `hashslot up` with `arguments` in a session of its own, and wait until the cluster is ready.

        `run_up` is a function that does the work of `hashslot up --json`. Where forking is safe, the child process calls it
        instead of starting a new interpreter.

        Raises: LocalServerError with the launcher's output if it fails.
        """
        with (
            acquire_lock(self.lock_path) as lock,
            open(self._directory / "cluster.json", "wb") as output,
            open(self.log_path, "wb") as log,
        ):
            variables: dict[str, str] = {}
            if sys.platform == "darwin":  # It would delete the nodes' files from the temporary directory after three days.
                variables["TMPDIR"] = str(self._directory)
            try:
                process = start_in_background(["up", "--json", *arguments], run_up, variables, output, log, lock.fileno())
            except OSError as error:
                raise LocalServerError(describe_refused_process("the cluster", error.strerror)) from error
        try:
            wait_until(lambda: self.read_description() or process.poll() is not None, interval_s=_POLL_INTERVAL_S)
            if not self.read_description():
                raise LocalServerError(self.log_path.read_text(errors="replace").strip().removeprefix("hashslot up: "))
            (self._directory / "arguments").write_bytes(_digest_arguments(arguments))
        except BaseException:
            process.terminate()
            process.wait()
            self.remove()
            raise

    def stop(self, pid: int, cluster_directory: Path) -> str:
        """Stop the launcher `pid` of the cluster in `cluster_directory`, wait for all processes, and remove these files.

        Returns "" if the launcher has confirmed a clean shutdown, and otherwise what is known instead.

        Raises: LocalServerError if the processes do not exit.
        """

        def has_ended() -> bool:
            """Return whether all locks are free. They are released one by one, and the next `up` needs the directory's."""
            return not self.is_running() and not (has_launcher(cluster_directory) and is_process_running(pid))

        # The run directory may have been deleted. Linux still has the launcher's output then.
        log_path = next(filter(os.path.exists, (str(self.log_path), f"/proc/{pid}/fd/2", os.devnull)))
        with open(log_path, errors="replace") as log:  # Once the cluster has ended, any command may delete the file.
            earlier_output = log.read()
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGTERM)
            if not wait_until(has_ended, 2 * STOP_TIMEOUT_S, _POLL_INTERVAL_S):
                raise LocalServerError(f"The cluster's processes (launcher {pid}) have not exited. See {self.log_path}.")
            output = log.read()
        self.remove()
        if STOPPED_LINE in earlier_output + output:
            return ""
        return output.strip() or "Its launcher has not confirmed that the nodes have shut down cleanly. See their logs."

    def remove(self) -> None:
        """Delete the directory that holds this background cluster's log and lock files."""
        shutil.rmtree(self._directory, ignore_errors=True)


def start_detached(arguments: Sequence[str], run_up: Callable[[], None]) -> DetachedCluster:
    """Start `hashslot up` with `arguments` in the background, and return it once it is ready. See `DetachedCluster.start`.

    Raises: LocalServerError if it cannot be started.
    """
    cluster = DetachedCluster(Path(tempfile.mkdtemp(dir=open_run_directory())))
    cluster.start(arguments, run_up)
    return cluster


def find_detached() -> dict[DetachedCluster, dict[str, Any]]:
    """Return this user's running background clusters with their descriptions, and remove the files of the others."""
    found = {}
    for cluster in map(DetachedCluster, list_run_files()):
        description = cluster.read_description()
        # It may be starting, or be the user's own directory: a --dir has a cluster.json too.
        if not description or not cluster.log_path.exists() or "pid" not in description:
            continue
        if cluster.is_running():
            found[cluster] = description
        elif cluster.lock_path.exists():  # If it has been deleted, the cluster may still run.
            cluster.remove()
    return found


def find_started_with(arguments: Sequence[str]) -> dict[str, Any]:
    """Return the description of the background cluster that was started with `arguments`, or {} if none is running."""
    return next((description for cluster, description in find_detached().items() if cluster.has_arguments(arguments)), {})


def _digest_arguments(arguments: Sequence[str]) -> bytes:
    """Return the SHA-256 of the command-line `arguments` and of the contents of any --include files.

    A digest is stored because the arguments may contain a password. Paths are resolved first, so that two spellings of one
    path give the same result.
    """
    resolved = [os.path.realpath(argument) if os.path.exists(argument) else argument for argument in arguments]
    digest = sha256(json.dumps(resolved).encode())
    for flag, value in pairwise(resolved):
        if flag.lower() == "--include" and os.path.isfile(value):
            with suppress(OSError):
                digest.update(Path(value).read_bytes())
    return digest.digest()
