"""Lua debugger sessions: blocking access to the client's socket, and the forked processes that run the scripts.

Performs I/O.

A forked session only runs the script. It keeps the client's socket and the log. All other file descriptors are
redirected to /dev/null, so that it cannot affect files, replicas or other clients.
"""

import gc
import logging
import os
import select
import signal
from contextlib import suppress
from functools import partial

from hashslot.node.assembly.node import Node
from hashslot.node.base.logs import log
from hashslot.node.net import clock
from hashslot.node.net.clients.connection import Connection
from hashslot.node.net.transport.encryption import TlsSession
from hashslot.node.protocol.deferred import Deferred
from hashslot.node.protocol.errors import CommandError
from hashslot.node.scripts.debug_mode import DebugSession
from hashslot.node.state.client import Client

_READ_BYTES = 1 << 16
_POLL_INTERVAL_MS = 1000
"""How often a session checks that its parent is alive, and the node checks for finished sessions."""
_SEND_TIMEOUT_MS = 5000
"""How long to wait for a client that accepts no output."""


class BlockingClientSocket:
    """Blocking access to a client's socket, bypassing the event loop. Implements `DebuggerConnection`.

    The session ends when a signal arrives during a read, or when the process `parent_pid` exits (0 if it is not
    forked).
    """

    def __init__(self, descriptor: int, tls: TlsSession | None, parent_pid: int = 0) -> None:
        """Give the Lua debugger blocking access to the client socket `descriptor`, encrypted with `tls` if given.

        Reading ends when a signal arrives or, in a forked session, when the process `parent_pid` exits. `close` must be
        called to give signal handling back to the event loop.
        """
        self._descriptor = descriptor
        self._tls = tls
        self._parent_pid = parent_pid
        self._signal_reader, self._signal_writer = os.pipe()
        os.set_blocking(self._signal_writer, False)
        self._previous_wakeup_fd = signal.set_wakeup_fd(self._signal_writer, warn_on_full_buffer=False)

    def receive(self) -> bytes:
        """Wait for input and return it. Return b"" if the connection or the session has ended."""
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
            plaintext = self._tls.decrypt(data)
            if plaintext or self._tls.ended or self._tls.error is not None:
                return plaintext

    def send(self, data: bytes) -> None:
        """Send all of `data`, ignoring errors. A disconnected client is detected by the next `receive`."""
        poll = select.poll()
        poll.register(self._descriptor, select.POLLOUT)
        rest = memoryview(data if self._tls is None else self._tls.encrypt(data))
        with suppress(OSError):
            while rest and poll.poll(_SEND_TIMEOUT_MS):
                with suppress(BlockingIOError):
                    rest = rest[os.write(self._descriptor, rest) :]

    def close(self) -> None:
        """Give signal handling back to the event loop, forwarding the signals that arrived during the debugger session.

        The client's socket stays open.
        """
        signal.set_wakeup_fd(self._previous_wakeup_fd)
        os.set_blocking(self._signal_reader, False)
        with suppress(OSError):
            os.write(self._previous_wakeup_fd, os.read(self._signal_reader, _READ_BYTES))
        os.close(self._signal_reader)
        os.close(self._signal_writer)


class DebugSessions:
    """Starts and supervises debugger sessions.

    Implements `DebugSessionHost`. `connections` maps client IDs to connections.
    """

    def __init__(self, node: Node, connections: dict[int, Connection]) -> None:
        """Register this object with `node` as the runner of Lua debugger sessions (SCRIPT DEBUG).

        `connections` maps client IDs to their connections.
        """
        self._node = node
        self._connections = connections
        self._child_pids: set[int] = set()
        """The process IDs of forked sessions."""
        node.script_debugging.attach_host(self)

    def start_session(self, client: Client, session: DebugSession, reply: Deferred, *, forked: bool) -> None:
        """Schedule the Lua debugger `session` to run on `client`'s socket: in a child process if `forked`, else blocking.

        `reply` is the pending reply to the EVAL that is being debugged.
        """
        self._node.io.call_later(1, partial(self._run_session, client, session, reply, forked))

    def _run_session(self, client: Client, session: DebugSession, reply: Deferred, forked: bool) -> None:
        """Run a Lua debugger `session` on the client's socket: in a child process if `forked`, else blocking the node.

        `reply` is the pending reply to EVAL. A blocking session resolves it with the script's result, and a forked
        session answers the client from the child. If the client still has unsent output, this returns at once and the
        session is scheduled again.
        """
        connection = self._connections.get(client.id)
        if connection is None or client.closing:
            return
        if connection.transport.get_write_buffer_size():
            self.start_session(client, session, reply, forked=forked)
            return
        tls = connection.transport.get_extra_info("encryption")
        if forked:
            self._fork_session(connection, session, tls, reply)
            return
        log.warning(
            "Client %s is debugging a script synchronously. All other clients are blocked until it ends.", client.address
        )
        client_socket = BlockingClientSocket(client.fd, tls)
        try:
            result = session(client_socket)
        finally:
            client_socket.close()
        log.warning("The synchronous debugging session has ended.")
        client.closing = True
        reply.resolve(result)

    def _fork_session(self, connection: Connection, session: DebugSession, tls: TlsSession | None, reply: Deferred) -> None:
        """Run the Lua debugger `session` in a child process that takes over the socket of `connection`.

        This process drops the connection. `tls` is the connection's TLS state, if any. If the fork fails, the client
        gets an error through `reply`.
        """
        client, parent_pid, stats, began_ns = connection.client, os.getpid(), self._node.stats, clock.ticks_ns()
        try:
            pid = os.fork()
        except OSError as error:
            reply.resolve(CommandError(f"ERR Fork() failed: can't run EVAL in debugging mode: {error.strerror}"))
            return
        if not pid:
            try:
                _isolate_child(client.fd)
                self._node.rdb_saver.allow_saving(False)  # A FLUSHALL in the script must not empty the real snapshot.
                client_socket = BlockingClientSocket(client.fd, tls, parent_pid)
                client_socket.send(client.encode(session(client_socket)))
            except Exception:
                log.exception("Internal error in a script debugging session")
            finally:
                os._exit(0)
        stats.total_forks += 1
        stats.latest_fork_usec = (clock.ticks_ns() - began_ns) // 1000
        log.warning("Client %s is debugging a script in process %d.", client.address, pid)
        if not self._child_pids:
            self._node.io.call_later(_POLL_INTERVAL_MS, self._reap_children)
        self._child_pids.add(pid)
        client.closing = True
        if tls is not None:
            tls.detach()
        connection.transport.abort()

    def _reap_children(self) -> None:
        """Collect the forked Lua debugger processes that have exited, and check again in a second if any remain."""
        self._child_pids = {pid for pid in self._child_pids if not _has_exited(pid, os.WNOHANG)}
        if self._child_pids:
            self._node.io.call_later(_POLL_INTERVAL_MS, self._reap_children)

    def close(self) -> None:
        """Kill all forked Lua debugger processes and wait for them to exit. Called at shutdown."""
        for pid in self._child_pids:
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
            _has_exited(pid, 0)
        self._child_pids.clear()


def _has_exited(pid: int, options: int) -> bool:
    """Return whether the child process `pid` has exited, reaping it. `options` is passed to `waitpid`."""
    try:
        return os.waitpid(pid, options)[0] != 0
    except ChildProcessError:  # It was already reaped elsewhere.
        return True


def _isolate_child(client_fd: int) -> None:
    """Make a forked Lua debugger ignore SIGTERM and SIGINT, and redirect its inherited descriptors to /dev/null.

    Only stdio, the log and the socket `client_fd` stay usable.
    """
    signal.set_wakeup_fd(-1)
    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, signal.SIG_IGN)
    gc.disable()
    preserved = {0, 1, 2, client_fd}
    preserved |= {handler.stream.fileno() for handler in log.handlers if isinstance(handler, logging.StreamHandler)}
    null_fd, opened = os.open(os.devnull, os.O_RDWR), set(map(int, os.listdir("/dev/fd")))
    if client_fd not in opened:
        raise OSError("/dev/fd does not list the open file descriptors")
    for descriptor in opened:
        if descriptor not in preserved:
            os.dup2(null_fd, descriptor)
