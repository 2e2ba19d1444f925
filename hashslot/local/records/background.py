"""Runs a `hashslot` command in a session of its own. Performs I/O: processes and the standard streams."""

import os
import signal
import subprocess
import sys
import threading
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from typing import IO

from hashslot.local.errors import describe_failed_start
from hashslot.node.base.subprocesses import build_hashslot_command

_OWN_DESCRIPTORS = "/proc/self/fd"


class ForkedCommand:
    """A child process, with the methods of `subprocess.Popen` that its parent needs."""

    def __init__(self, pid: int) -> None:
        """Represent the running child `pid`."""
        self._pid = pid
        self._status: int | None = None

    def poll(self) -> int | None:
        """Return the exit status, or None if the process is running."""
        return self._reap(os.WNOHANG)

    def wait(self) -> None:
        """Wait until the process has exited."""
        self._reap(0)

    def terminate(self) -> None:
        """Send SIGTERM unless the process has exited."""
        if self.poll() is None:
            os.kill(self._pid, signal.SIGTERM)

    def _reap(self, options: int) -> int | None:
        """Return the exit status, calling `waitpid` with `options` unless it is known."""
        if self._status is None:
            try:
                pid, status = os.waitpid(self._pid, options)
                self._status = os.waitstatus_to_exitcode(status) if pid else None
            except ChildProcessError:  # SIGCHLD is ignored, so the kernel has discarded the status.
                self._status = 0
        return self._status


def start_in_background(
    args: Sequence[str],
    run: Callable[[], None],
    variables: Mapping[str, str],
    stdout: IO[bytes],
    stderr: IO[bytes],
    kept_fd: int,
) -> subprocess.Popen[bytes] | ForkedCommand:
    """Start `hashslot` with `args` as a background process in its own session, and return the process.

    `variables` are added to its environment. Apart from `stdout` and `stderr`, it inherits only the descriptor `kept_fd`.
    Where forking is safe, the child calls the equivalent function `run`, which avoids starting a new interpreter.
    """
    if not _can_fork():
        command, environment = build_hashslot_command(args)
        return subprocess.Popen(
            command, env={**environment, **variables}, stdin=subprocess.DEVNULL, stdout=stdout, stderr=stderr,
            pass_fds=[kept_fd], start_new_session=True,
        )  # fmt: skip
    sys.stdout.flush()
    if pid := os.fork():
        return ForkedCommand(pid)
    status = 1
    try:
        os.setsid()
        os.environ.update(variables)
        _replace_files(stdout, stderr, kept_fd)
        run()
        status = 0
    except Exception as error:
        if problem := describe_failed_start(error):
            print(problem, file=sys.stderr)
        else:
            sys.excepthook(*sys.exc_info())
    finally:
        os._exit(status)  # The callers' cleanup belongs to the parent.


def _can_fork() -> bool:
    """Return whether this is a Linux process with one thread and its original standard streams, unlike an embedded one."""
    streams = [sys.stdin, sys.stdout, sys.stderr]
    has_own_streams = all(streams) and streams == [sys.__stdin__, sys.__stdout__, sys.__stderr__]
    return has_own_streams and threading.active_count() == 1 and os.path.isdir(_OWN_DESCRIPTORS)


def _replace_files(stdout: IO[bytes], stderr: IO[bytes], kept_fd: int) -> None:
    """Redirect the standard streams, and close all other files except `kept_fd`. A caller may wait for its pipe to close."""
    for stream, source in enumerate((os.open(os.devnull, os.O_RDONLY), stdout.fileno(), stderr.fileno())):
        os.dup2(source, stream)
    os.set_inheritable(kept_fd, True)
    for descriptor in set(map(int, os.listdir(_OWN_DESCRIPTORS))) - {0, 1, 2, kept_fd}:
        with suppress(OSError):  # One was that of the listing itself.
            os.close(descriptor)
