"""SCRIPT DEBUG: clients whose scripts run under the debugger, each in a process of its own or while everybody waits."""

from __future__ import annotations

import logging
import os
from collections.abc import Callable
from typing import TYPE_CHECKING, Protocol

from hashslot.node.engine.client import Client, SlowPathFlags
from hashslot.node.engine.errors import CommandError
from hashslot.node.engine.gate import Deferred
from hashslot.node.engine.registry import Args, Command
from hashslot.node.engine.resp import Reply
from hashslot.node.scripts.script_cache import NO_SCRIPT

if TYPE_CHECKING:
    from hashslot.node.scripts.debugger import DebuggerConnection
    from hashslot.node.scripts.interfaces import Node

log = logging.getLogger("hashslot")

DebugSession = Callable[["DebuggerConnection"], Reply]
"""Runs a script while a client debugs it. Returns the script's reply."""


class DebugSessionHost(Protocol):
    """`net/debug_sessions.py`."""

    def start_session(self, client: Client, session: DebugSession, reply: Deferred, *, forked: bool) -> None:
        """Let the session have the client's connection, once all earlier replies have left. The connection ends with the
        last reply. apart: in a process of its own; else `reply` gets it."""


class ScriptDebugMode:
    """What debugs the scripts of a node."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self.sessions: DebugSessionHost
        """Of the process around the node."""

    def set_mode(self, client: Client, word: bytes) -> None:
        """SCRIPT DEBUG with YES, SYNC or NO. CommandError where it can not be."""
        mode = word.lower()
        if mode not in (b"yes", b"sync", b"no"):
            raise CommandError("ERR Use SCRIPT DEBUG YES/SYNC/NO")
        if mode != b"no" and not hasattr(os, "fork"):
            raise CommandError("ERR scripts can not be debugged on this system, which has no fork: use Linux or macOS")
        client.set_slow_path_flag(SlowPathFlags.DEBUGGED, mode != b"no")
        client.debugs_synchronously = mode == b"sync"

    def run(self, client: Client, command: Command, args: Args) -> Deferred:
        """EVAL, EVALSHA or their kin, of a client that debugs. CommandError when that can not be."""
        if command.name.startswith("evalsha"):
            known = len(args[1]) == 40
            raise CommandError("ERR Please use EVAL instead of EVALSHA for debugging" if known else NO_SCRIPT)
        if client.slow_path_flags & SlowPathFlags.QUEUEING:
            raise CommandError("ERR a script can not be debugged within MULTI: send EVAL alone, or SCRIPT DEBUG NO first")
        apart, reply = not client.debugs_synchronously, Deferred(blocks_client=True)
        self.sessions.start_session(
            client, lambda wire: self._run_session(client, command, args, wire, apart), reply, forked=apart
        )
        return reply

    def _run_session(self, client: Client, command: Command, args: Args, wire: DebuggerConnection, apart: bool) -> Reply:
        node = self._node
        node.io.clock_ms()
        if apart:
            node.replication.is_feeding = False  # Replicas and the append-only file hear nothing of what is thrown away.
        reply: Reply
        with node.script_runner.attach_debugger(args[1], wire):
            try:
                node.executor.bind_context(
                    client, command, args, int(SlowPathFlags.ASKING)
                )  # Who said so before was let in.
                reply = node.executor.call(command, args)
            except CommandError as error:
                node.stats.record_error(error.code)
                reply = error
            except Exception:
                log.exception("Internal error in a script that is debugged")
                reply = CommandError("ERR internal error, see the log of this node")
        node.dirty += node.context.dirty
        node.context.discard_effects()
        return reply
