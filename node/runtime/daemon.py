"""Runs a node in the background (`daemonize`). Performs I/O: processes and the standard streams.

redis-server returns as soon as it has forked, and start scripts rely on its port opening before their next command runs.
A node starts more slowly, so the command that started it waits for it. That command also gets the daemon's startup errors
and exit status, which Redis writes only to its log.
"""

import os
import subprocess
import sys
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import NoReturn

from hashslot.node.base.subprocesses import build_node_command, can_fork_without_exec

LOADING_WAIT_S = 2.0
"""How long the command waits for the data once the ports are open. As with Redis, a large dataset loads after it returns."""
_IS_DAEMON_VARIABLE = "HASHSLOT_IS_DAEMON"
"""Set for the new process that `daemonize` starts where it does not fork."""


class WaitingParent:
    """The process that has started this daemon. It waits, and shares its standard error, until it is released."""

    def __init__(self, pipe: int) -> None:
        """Represent the daemon's parent process, which waits at the other end of `pipe` until the daemon has started."""
        self._pipe = pipe
        self.is_waiting = True

    def release(self) -> None:
        """Make the parent exit with status 0, unless it has been released already."""
        if self.is_waiting:
            self.is_waiting = False
            _redirect_to_devnull(2)
            with suppress(BrokenPipeError):  # The parent was interrupted.
                os.write(self._pipe, b"\0")
            os.close(self._pipe)


def daemonize(arguments: Sequence[str], standard_input: bytes) -> WaitingParent:
    """Continue in the background, in a new session and with standard input and output redirected to /dev/null.

    Returns only in the background process. That is a fork, or else a new `hashslot node` with the command line `arguments`,
    which reads `standard_input`.
    """
    sys.stdout.flush()
    if can_fork_without_exec():
        reader, writer = os.pipe()
        if pid := os.fork():
            os.close(writer)
            _exit_when_started(reader, lambda: os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]))
        os.close(reader)
        os.setsid()
    elif os.environ.pop(_IS_DAEMON_VARIABLE, ""):
        writer = os.dup(1)
    else:
        command, environment = build_node_command(arguments)
        environment[_IS_DAEMON_VARIABLE] = "1"
        daemon = subprocess.Popen(
            command, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True
        )
        assert daemon.stdin is not None and daemon.stdout is not None
        with suppress(BrokenPipeError), daemon.stdin:
            daemon.stdin.write(standard_input)
        _exit_when_started(daemon.stdout.fileno(), daemon.wait)
    _redirect_to_devnull(0, 1)
    return WaitingParent(writer)


def _exit_when_started(pipe: int, wait_for_daemon: Callable[[], int]) -> NoReturn:
    """Exit with status 0 when the daemon writes to `pipe`, or with status 1 if it fails before that.

    Nothing is cleaned up, because the files that this process has created now belong to the daemon.
    """
    try:
        os._exit(0 if os.read(pipe, 1) or not wait_for_daemon() else 1)
    except KeyboardInterrupt:
        os._exit(130)


def _redirect_to_devnull(*streams: int) -> None:
    """Replace the file descriptors `streams` with /dev/null."""
    devnull = os.open(os.devnull, os.O_RDWR)
    for stream in streams:
        os.dup2(devnull, stream)
    if devnull > 2:
        os.close(devnull)
