"""The client of a launcher's control channel, which `messages.py` defines. Performs I/O: a subprocess and its pipes."""

import json
import subprocess
import threading
from contextlib import suppress
from typing import Protocol

from msgspec import convert

from hashslot.local.interrupts import block_interrupts
from hashslot.local.launching.launch_options import LaunchOptions
from hashslot.local.remote_control.messages import LauncherCommand, LauncherReply, NotStarted, encode_message
from hashslot.node.base.subprocesses import build_python_command

PYTHON_ARGS = ("-m", "hashslot.local")


class LauncherChannel(Protocol):
    """Controls the processes of a local cluster. `LauncherProcess` documents the methods."""

    def start(self) -> LauncherReply: ...

    def execute(self, request: LauncherCommand) -> LauncherReply: ...

    def close(self) -> None: ...


class LauncherProcess:
    """The launcher, running as a subprocess so that the caller's process is never forked. Threads may share it."""

    def __init__(self, options: LaunchOptions, program: str = "") -> None:
        """Start a launcher subprocess, which will run the nodes that `options` describe once `start` is called.

        `program` is the path of a redis-server or valkey-server to run in place of hashslot.
        """
        self._options = options
        self._lock = threading.Lock()
        args = ("-m", "hashslot.local.remote_control.foreign_launcher", program) if program else PYTHON_ARGS
        command, environment = build_python_command(args)
        with block_interrupts():
            self._process = subprocess.Popen(command, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        assert self._process.stdin is not None and self._process.stdout is not None
        self._requests = self._process.stdin
        self._replies = self._process.stdout

    def start(self) -> LauncherReply:
        """Start the nodes, wait until they are usable, and return the launcher's description of them.

        Raises: NotStarted if the launcher reports an error or has exited.
        """
        return self.execute(self._options)

    def execute(self, request: LaunchOptions | LauncherCommand) -> LauncherReply:
        """Send `request` to the launcher, and return its reply.

        Raises: NotStarted if the launcher reports an error or has exited.
        """
        with self._lock:
            if self._requests.closed:
                raise NotStarted("The nodes have been stopped.")
            with suppress(OSError):  # The launcher has exited. It may have written an error first.
                self._requests.write(encode_message(request).encode() + b"\n")
                self._requests.flush()
            line = self._replies.readline()
        if not line:
            raise NotStarted(f"The launcher process has exited (exit status {self._process.wait()})")
        if "error" in (reply := json.loads(line)):
            raise NotStarted(reply["error"])
        return convert(reply, LauncherReply)

    def close(self) -> None:
        """Stop all nodes, also suspended ones, and wait for the launcher to exit. The launcher removes their files."""
        with suppress(OSError):  # A request to a launcher that had exited is still in the buffer.
            self._requests.close()
        self._process.wait()
        self._replies.close()
