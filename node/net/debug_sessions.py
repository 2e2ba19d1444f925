"""Clients that debug a script: their sockets past the event loop, and the processes in which such scripts run. I/O.

Such a process is a copy of this one that only runs the script. It has the client's socket and the log. Whatever else was
open leads nowhere there, so that nothing it does to files, replicas and other clients gets out.
"""

from __future__ import annotations

import gc
import logging
import os
import select
import signal
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING

from hashslot.node.engine.client import Client
from hashslot.node.engine.errors import CommandError
from hashslot.node.engine.gate import Deferred
from hashslot.node.net.clock import ticks_ns
from hashslot.node.net.connection import Connection
from hashslot.node.net.encryption import TlsSession
from hashslot.node.scripts.debug_mode import DebugSession

if TYPE_CHECKING:
    from hashslot.node.runtime.node import Node

log = logging.getLogger("hashslot")

_READ_BYTES = 1 << 16
_POLL_INTERVAL_MS = 1000
"""So often a session looks for the node that it belongs to, and the node for sessions that have ended."""
_SEND_TIMEOUT_MS = 5000
"""So long a client may take none of what it is sent."""


class BlockingClientSocket:
    """A client's socket for one who can wait. Implements `debugger.Wire`.

    node: the process with which the session ends; 0 for this one. While that waits, a signal ends the session.
    """

    def __init__(self, descriptor: int, tls: TlsSession | None, node: int = 0) -> None:
        self._descriptor = descriptor
        self._tls = tls
        self._parent_pid = node
        self._signal_reader, self._signal_writer = os.pipe()
        os.set_blocking(self._signal_writer, False)
        self._previous_wakeup_fd = signal.set_wakeup_fd(self._signal_writer, warn_on_full_buffer=False)

    def receive(self) -> bytes:
        """What has come; b"" when nothing more will."""
        poll = select.poll()
        poll.register(self._descriptor, select.POLLIN)
        poll.register(self._signal_reader, select.POLLIN)
        while True:
            ready = poll.poll(_POLL_INTERVAL_MS)
            if any(descriptor == self._signal_reader for descriptor, _ in ready) or (
                self._parent_pid and os.getppid() != self._parent_pid
            ):
                return b""
            if not ready:
                continue
            try:
                data = os.read(self._descriptor, _READ_BYTES)
            except BlockingIOError:
                continue
            except OSError:
                return b""
            if not data or self._tls is None:
                return data
            plain = self._tls.decrypt(data)
            if plain or self._tls.ended or self._tls.error is not None:
                return plain

    def send(self, data: bytes) -> None:
        """Send all of it. A client that is gone shows when it is asked for more."""
        poll = select.poll()
        poll.register(self._descriptor, select.POLLOUT)
        rest = memoryview(data if self._tls is None else self._tls.encrypt(data))
        with suppress(OSError):
            while rest and poll.poll(_SEND_TIMEOUT_MS):
                with suppress(BlockingIOError):
                    rest = rest[os.write(self._descriptor, rest) :]

    def close(self) -> None:
        """Signals are for the event loop again: those that came meanwhile, too."""
        signal.set_wakeup_fd(self._previous_wakeup_fd)
        os.set_blocking(self._signal_reader, False)
        with suppress(OSError):
            os.write(self._previous_wakeup_fd, os.read(self._signal_reader, _READ_BYTES))
        os.close(self._signal_reader)
        os.close(self._signal_writer)


class DebugSessions:
    """Implements `debugging.Sessions`. connections: of clients, by the client's id."""

    def __init__(self, node: Node, connections: dict[int, Connection]) -> None:
        self._node = node
        self._connections = connections
        self._child_pids: set[int] = set()
        """Processes of sessions."""
        node.script_debugging.sessions = self

    def start_session(self, client: Client, session: DebugSession, reply: Deferred, *, forked: bool) -> None:
        """See `debugging.Sessions`."""
        self._node.io.call_later(1, partial(self._run_session, client, session, reply, forked))

    def _run_session(self, client: Client, session: DebugSession, reply: Deferred, apart: bool) -> None:
        connection = self._connections.get(client.id)
        if connection is None or client.closing:
            return
        if connection.transport.get_write_buffer_size():
            self.start_session(client, session, reply, forked=apart)
            return
        tls = connection.transport.get_extra_info("encryption")
        if apart:
            self._fork_session(connection, session, tls, reply)
            return
        log.warning("Client %s debugs a script: everybody else waits until it ends.", client.address)
        line = BlockingClientSocket(client.fd, tls)
        try:
            last = session(line)
        finally:
            line.close()
        log.warning("The script that was debugged has ended.")
        client.closing = True
        reply.resolve(last)

    def _fork_session(self, connection: Connection, session: DebugSession, tls: TlsSession | None, reply: Deferred) -> None:
        client, node, stats, began_ns = connection.client, os.getpid(), self._node.stats, ticks_ns()
        try:
            process = os.fork()
        except OSError as error:
            reply.resolve(CommandError(f"ERR Fork() failed: can't run EVAL in debugging mode: {error.strerror}"))
            return
        if not process:
            try:
                _isolate_child(client.fd)
                line = BlockingClientSocket(client.fd, tls, node)
                line.send(client.encode(session(line)))
            except Exception:
                log.exception("Internal error while a script was debugged")
            finally:
                os._exit(0)
        stats.total_forks += 1
        stats.latest_fork_usec = (ticks_ns() - began_ns) // 1000
        log.warning("Client %s debugs a script in process %d.", client.address, process)
        if not self._child_pids:
            self._node.io.call_later(_POLL_INTERVAL_MS, self._reap_children)
        self._child_pids.add(process)
        client.closing = True
        if tls is not None:
            tls.detach()
        connection.transport.abort()

    def _reap_children(self) -> None:
        """Which sessions have ended?"""
        self._child_pids = {process for process in self._child_pids if not _has_exited(process, os.WNOHANG)}
        if self._child_pids:
            self._node.io.call_later(_POLL_INTERVAL_MS, self._reap_children)

    def close(self) -> None:
        """The node ends, and the sessions with it."""
        for process in self._child_pids:
            with suppress(ProcessLookupError):
                os.kill(process, signal.SIGKILL)
            _has_exited(process, 0)
        self._child_pids.clear()


def _has_exited(process: int, options: int) -> bool:
    try:
        return os.waitpid(process, options)[0] != 0
    except ChildProcessError:  # Somebody else has asked.
        return True


def _isolate_child(client: int) -> None:
    """In the new process: be deaf to what the node is told, and let nothing out but to this socket and the log."""
    signal.set_wakeup_fd(-1)
    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, signal.SIG_IGN)
    gc.disable()
    kept = {0, 1, 2, client}
    kept |= {one.stream.fileno() for one in log.handlers if isinstance(one, logging.StreamHandler)}
    nowhere, opened = os.open(os.devnull, os.O_RDWR), set(map(int, os.listdir("/dev/fd")))
    if client not in opened:
        raise OSError("/dev/fd does not tell what is open")
    for descriptor in opened:
        if descriptor not in kept:
            os.dup2(nowhere, descriptor)
