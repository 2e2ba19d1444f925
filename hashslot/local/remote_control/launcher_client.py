"""The client of a launcher, with the protocol of `messages.py`. Performs I/O: a subprocess and its pipes, or a socket."""

import json
import os
import socket
import subprocess
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path

from msgspec import convert, to_builtins

from hashslot.client.waiting import wait_until
from hashslot.local.channels import SOCKET_FILE, Answer
from hashslot.local.errors import LauncherExited
from hashslot.local.interrupts import block_interrupts
from hashslot.local.records.run_directory import has_launcher
from hashslot.local.remote_control.messages import LauncherCommand, LauncherReply, NotStarted
from hashslot.node.base.files import Durability, write_atomically
from hashslot.node.base.subprocesses import build_python_command

PYTHON_ARGS = ("-m", "hashslot.local")
_REPLY_TIMEOUT_S = 10.0
_EXIT_TIMEOUT_S = 2.0
"""How long a launcher may take to exit after it has closed its socket."""


class LauncherClient:
    """Sends requests to one launcher, one at a time."""

    def __init__(self, exchange: Answer, close: Callable[[], None] = lambda: None) -> None:
        """Create a client whose requests `exchange` delivers. `close` ends a launcher that belongs to this client."""
        self._exchange = exchange
        self.close = close

    @classmethod
    def spawn(cls) -> LauncherClient:
        """Start a launcher that awaits the request "launch". It is a subprocess, so that this process is never forked."""
        command, environment = build_python_command(PYTHON_ARGS)
        with block_interrupts():
            process = subprocess.Popen(command, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        return cls(partial(_exchange_on_pipes, process), partial(_end_process, process))

    @classmethod
    def connect(cls, directory: Path) -> LauncherClient:
        """Return a client for the `hashslot up` that runs `directory`. The caller holds `lock_starts` during a request."""
        return cls(partial(_exchange_in_directory, directory))

    def execute[ReplyT: LauncherReply](self, request: LauncherCommand, kind: type[ReplyT]) -> ReplyT:
        """Send `request` to the launcher, and return its reply, which is of that `kind`.

        Raises: LaunchError if the launcher reports an error, does not answer or has exited.
        """
        # Unlike msgspec, `json` can encode a password or path that is not valid UTF-8.
        reply = json.loads(self._exchange(json.dumps(to_builtins(request)).encode() + b"\n"))
        if "error" in reply:
            raise NotStarted(reply["error"])
        return convert(reply, kind)


def _exchange_on_pipes(process: subprocess.Popen[bytes], line: bytes) -> bytes:
    """Send `line` to the launcher `process`, and return its reply. Raises: NotStarted if it has exited."""
    assert process.stdin is not None and process.stdout is not None
    reply = b""
    with suppress(OSError, ValueError):  # The launcher has exited, or another thread has closed its pipes.
        process.stdin.write(line)
        process.stdin.flush()
        reply = process.stdout.readline()
    if not reply:
        raise NotStarted(f"The launcher process has exited (exit status {process.wait()})")
    return reply


def _end_process(process: subprocess.Popen[bytes]) -> None:
    """Have the launcher `process` stop all nodes, also suspended ones, and remove their files. Wait for it to exit."""
    assert process.stdin is not None and process.stdout is not None
    with suppress(OSError):  # A request to a launcher that had exited is still in the buffer.
        process.stdin.close()
    process.wait()
    process.stdout.close()


def _exchange_in_directory(directory: Path, line: bytes) -> bytes:
    """Send `line` to the launcher of the cluster in `directory`, and return its reply.

    Raises: LauncherExited; NotStarted if it does not answer or is another user's; OSError.
    """
    path = (directory / SOCKET_FILE).resolve()
    reply = b""
    try:
        if path.stat().st_uid not in (os.geteuid(), directory.stat().st_uid):  # A request may have passwords.
            raise PermissionError
        with socket.socket(socket.AF_UNIX) as connection, connection.makefile("rb") as replies:
            connection.settimeout(_REPLY_TIMEOUT_S)
            connection.connect(str(path))
            connection.sendall(line)
            reply = replies.readline() and replies.readline()
    except FileNotFoundError, ConnectionRefusedError:
        reply = _exchange_in_files(directory, json.loads(line))
    except PermissionError:
        raise NotStarted(f"Another user's `hashslot up` runs {directory}. Run the command as that user.") from None
    except ConnectionError, TimeoutError:
        pass
    if reply:
        return reply
    if wait_until(lambda: not has_launcher(directory), _EXIT_TIMEOUT_S):
        raise LauncherExited(f"The `hashslot up` that ran {directory} has exited. Run this command again.")
    raise NotStarted(
        f"The `hashslot up` that runs {directory} does not answer. It may be stopping or suspended. "
        "Stop it, and run this command again."
    )


def _exchange_in_files(directory: Path, request: dict[str, object]) -> bytes:
    """Send `request` to a launcher of version 0.7 or 0.8, which has no socket. Return its reply, or b"" if there is none.

    It reads a file with an order in JSON, or with the name of a node to start. Its reply has its process ID, and then a
    line with each node's name and process ID.
    """
    request_path, reply_path = directory / "start.request", directory / "start.reply"
    text, mode = request.get("node", ""), 0o644  # The launcher may be another user's.
    if "program" in request or request["do"] == "remove":
        mode = 0o600
        text = json.dumps({"action": request["do"], "name": text, "log": "", "command": "", "program": [[], {}]} | request)
    reply_path.unlink(missing_ok=True)  # A command that was interrupted may have left it.
    write_atomically(request_path, f"{text}\n".encode(), mode, durability=Durability.NONE)
    try:
        wait_until(lambda: reply_path.exists() or not has_launcher(directory), _REPLY_TIMEOUT_S)
        own_pid, *lines = reply_path.read_text(encoding="utf-8").splitlines()
    except FileNotFoundError:
        return b""
    finally:
        request_path.unlink(missing_ok=True)
    reply_path.unlink()
    return json.dumps({"pid": int(own_pid), "pids": {name: int(pid) for name, pid in map(str.split, lines)}}).encode()
