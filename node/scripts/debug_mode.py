"""SCRIPT DEBUG: runs a client's scripts under the debugger, in a forked process (YES) or blocking the node (SYNC)."""

import os
from collections.abc import Callable
from contextlib import nullcontext
from typing import TYPE_CHECKING, Protocol

from hashslot.node.base.logs import log
from hashslot.node.dataset.rdb_saver import RdbSaver
from hashslot.node.engine.executor import Executor
from hashslot.node.protocol.deferred import Deferred
from hashslot.node.protocol.errors import CommandError, make_internal_error
from hashslot.node.protocol.registry import Args, Command
from hashslot.node.protocol.resp import Reply
from hashslot.node.replication.state import Replication
from hashslot.node.scripts.runner import ScriptRunner
from hashslot.node.scripts.script_cache import NO_SCRIPT
from hashslot.node.state.client import Client, SlowPathFlags
from hashslot.node.state.core import NodeCore

if TYPE_CHECKING:
    from hashslot.node.scripts.debugger import DebuggerConnection


DebugSession = Callable[["DebuggerConnection"], Reply]
"""Runs a script under the debugger on the given connection, and returns the script's reply."""


class DebugSessionHost(Protocol):
    """The I/O side of debugging sessions, implemented in `net/clients/debug_sessions.py`."""

    def start_session(self, client: Client, session: DebugSession, reply: Deferred, *, forked: bool) -> None:
        """Run the Lua debugging `session` on `client`'s connection, and then close the connection.

        The session starts once all earlier replies are sent. With `forked`, it runs in a child process. Otherwise it
        blocks the server, and the script's result resolves `reply`.
        """


class ScriptDebugMode:
    """Implements SCRIPT DEBUG for a node, and runs the scripts of clients that have enabled it."""

    def __init__(
        self, core: NodeCore, runner: ScriptRunner, executor: Executor, replication: Replication, rdb_saver: RdbSaver
    ) -> None:
        """Create a node's handler for SCRIPT DEBUG. The server must call `attach_host` before a script can be debugged."""
        self._core, self._runner, self._executor, self._replication = core, runner, executor, replication
        self._rdb_saver = rdb_saver
        self._sessions: DebugSessionHost

    def attach_host(self, sessions: DebugSessionHost) -> None:
        """Register `sessions`, the server's object that performs the I/O of Lua debugging sessions."""
        self._sessions = sessions

    def set_mode(self, client: Client, arg: bytes) -> None:
        """Set the client's debug mode to `arg`: YES, SYNC or NO.

        Raises: CommandError if the mode is unknown, or the system has no `fork`.
        """
        mode = arg.lower()
        if mode not in (b"yes", b"sync", b"no"):
            raise CommandError("ERR Use SCRIPT DEBUG YES/SYNC/NO")
        if mode != b"no" and not hasattr(os, "fork"):
            raise CommandError("ERR Cannot debug scripts: this system has no fork(). Use Linux or macOS.")
        client.set_slow_path_flag(SlowPathFlags.DEBUGGED, mode != b"no")
        client.debugs_synchronously = mode == b"sync"

    def run(self, client: Client, command: Command, args: Args) -> Deferred:
        """Start a debugging session for an EVAL or EVAL_RO request, and return its deferred reply.

        Raises: CommandError for EVALSHA and inside MULTI, where debugging is not supported.
        """
        if command.name.startswith("evalsha"):
            is_sha = len(args[1]) == 40
            raise CommandError("ERR Please use EVAL instead of EVALSHA for debugging" if is_sha else NO_SCRIPT)
        if client.slow_path_flags & SlowPathFlags.QUEUEING:
            raise CommandError("ERR Cannot debug a script inside MULTI. Send EVAL on its own, or run SCRIPT DEBUG NO first.")
        apart, reply = not client.debugs_synchronously, Deferred(blocks_client=True)
        self._sessions.start_session(
            client, lambda connection: self._run_session(client, command, args, connection, apart), reply, forked=apart
        )
        return reply

    def _run_session(
        self, client: Client, command: Command, args: Args, connection: DebuggerConnection, forked: bool
    ) -> Reply:
        """Run the EVAL request `args` under a debugger that talks over `connection`, and return its reply or error.

        Set `forked` in a child process, so that the script's writes do not reach replicas or the AOF.
        """
        core = self._core
        core.io.clock_ms()
        reply: Reply
        with self._replication.mute() if forked else nullcontext(), self._runner.attach_debugger(args[1], connection):
            try:
                self._executor.bind_context(
                    client, command, args, int(SlowPathFlags.ASKING)
                )  # The request has already passed routing.
                reply = self._executor.call(command, args)
            except CommandError as error:
                core.stats.record_error(error.code)
                reply = error
            except Exception as error:
                log.exception("Internal error while debugging a script")
                reply = make_internal_error(error)
        self._rdb_saver.count_changes(core.context.dirty)
        core.context.discard_effects()
        return reply
