"""`hashslot up --detach` and `hashslot down`: clusters that run in the background. Performs I/O: files and processes.

Each has a directory in the user's run directory:

    cluster.json    the standard output of its `hashslot up --json`
    up.log          its standard error
    lock            locked for as long as the launcher or any node lives

The lock shows whether the recorded process ID still belongs to the cluster, so `down` never signals another process.
"""

from __future__ import annotations

import json
import os
import shutil
import signal
import subprocess
import tempfile
import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from hashslot.local.supervisor import STOP_TIMEOUT_S
from hashslot.node.base.files import LockHeldError, acquire_lock
from hashslot.node.base.subprocesses import build_hashslot_command

RUN_DIRECTORY_VARIABLE = "HASHSLOT_RUN_DIR"
_POLL_INTERVAL_S = 0.01


class DetachError(Exception):
    """A background cluster cannot be started, found or stopped. The message gives the reason and a remedy."""


class DetachedCluster:
    """The files of one background cluster."""

    def __init__(self, directory: Path) -> None:
        """Use the files in `directory`."""
        self._directory = directory
        self.log_path = directory / "up.log"

    def read_description(self) -> dict[str, Any]:
        """Return the output of `hashslot up --json`, or {} if the cluster is not ready yet."""
        try:
            description: dict[str, Any] = json.loads((self._directory / "cluster.json").read_bytes())
        except (OSError, ValueError):
            return {}
        return description

    def is_running(self) -> bool:
        """Return whether the launcher or any node is alive."""
        try:
            acquire_lock(self._directory / "lock").close()
        except LockHeldError:
            return True
        except FileNotFoundError:
            pass
        return False

    def start(self, arguments: Sequence[str]) -> None:
        """Run `hashslot up` with `arguments` in a session of its own, and wait until the cluster is ready.

        Raises: DetachError with the launcher's output if it fails.
        """
        command, environment = build_hashslot_command(["up", "--json", *arguments])
        with (
            acquire_lock(self._directory / "lock") as lock,
            open(self._directory / "cluster.json", "wb") as output,
            open(self.log_path, "wb") as log,
        ):
            process = subprocess.Popen(
                command, env=environment, stdin=subprocess.DEVNULL, stdout=output, stderr=log,
                pass_fds=[lock.fileno()], start_new_session=True,
            )  # fmt: skip
        try:
            while not self.read_description():
                if process.poll() is not None:
                    raise DetachError(self.log_path.read_text(errors="replace").strip().removeprefix("hashslot up: "))
                time.sleep(_POLL_INTERVAL_S)
        except BaseException:
            process.terminate()
            process.wait()
            self.remove()
            raise

    def stop(self) -> None:
        """Stop the cluster gracefully, wait until all its processes have exited, and remove these files.

        Raises: DetachError if they do not exit.
        """
        pid = self.read_description()["pid"]
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGTERM)
        deadline = time.monotonic() + 2 * STOP_TIMEOUT_S
        while self.is_running():
            if time.monotonic() > deadline:
                raise DetachError(f"The cluster's processes (launcher {pid}) have not exited. See {self.log_path}.")
            time.sleep(_POLL_INTERVAL_S)
        self.remove()

    def remove(self) -> None:
        """Delete these files."""
        shutil.rmtree(self._directory, ignore_errors=True)


def start_detached(arguments: Sequence[str]) -> DetachedCluster:
    """Start `hashslot up` with `arguments` in the background, and return it once it is ready.

    Raises: DetachError if it cannot be started.
    """
    cluster = DetachedCluster(Path(tempfile.mkdtemp(dir=_open_run_directory())))
    cluster.start(arguments)
    return cluster


def find_detached(port: int | None, directory: Path | None) -> list[DetachedCluster]:
    """Return this user's running background clusters: those with a node on `port` and with `directory`, if given.

    The files of clusters that have ended are removed.
    """
    found = []
    for cluster in map(DetachedCluster, sorted(_open_run_directory().iterdir())):
        description = cluster.read_description()
        if not description:  # It is starting.
            continue
        if not cluster.is_running():
            cluster.remove()
        elif port in (None, *(node["port"] for node in description["nodes"])) and (
            directory is None or directory.resolve() == Path(description["directory"]).resolve()
        ):
            found.append(cluster)
    return found


def _open_run_directory() -> Path:
    """Return the directory with this user's background clusters, creating it if necessary.

    Raises: DetachError if it is unusable or others can write to it, or the system has no sessions.
    """
    if not hasattr(os, "setsid"):
        raise DetachError("This system cannot run a cluster in the background. Run `hashslot up` in another terminal.")
    path = Path(os.environ.get(RUN_DIRECTORY_VARIABLE) or Path(tempfile.gettempdir(), f"hashslot.run.{os.getuid()}"))
    remedy = f"Set {RUN_DIRECTORY_VARIABLE} to a private directory."
    try:
        path.mkdir(0o700, parents=True, exist_ok=True)
        status = path.lstat()
    except OSError as error:
        raise DetachError(f"Cannot create {path}: {error.strerror}. {remedy}") from None
    if status.st_uid != os.getuid() or status.st_mode & 0o022:
        raise DetachError(f"Other users can write to {path}. {remedy}")
    return path
