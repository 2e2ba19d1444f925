"""A process that plays scripts of requests to a node and says what came back: no sockets, and a clock that it turns itself.

Big hashes and sets are in tables of the native engine on both, so that they have the same order.

It reads scripts (`drawn.py`) from its input. For each step it writes a digest of every byte that clients and replicas got;
at the end come what the node counted, and the data that was left.
"""

from __future__ import annotations

import sys

from tests.engine.fake_time import CLOCK, START_MS

if __name__ == "__main__":
    CLOCK.install()

import ctypes
import gc
import inspect
import logging
import pickle
import traceback
from collections.abc import Callable
from hashlib import blake2b
from typing import Any, cast

import hiredis

from hashslot.node.commands.common import build_save_options
from hashslot.node.engine import resp
from hashslot.node.engine.native import core
from hashslot.node.persistence import payload
from hashslot.node.runtime.node import COMMANDS, Node
from hashslot.node.types import field_tables, get_encoding
from hashslot.node.types.stream import Stream
from tests.engine.random_scripts import Script
from tests.engine.socketless import ClientTransport, ReplicaTransport, SocketlessServer, two_node_cluster
from tests.oracle.oracle import value_to_python

_NOT_COMPARED = ("total_writes_processed", "event_loop_cycles", "event_loop_ns")
"""How many writes replies take, and turns of the loop, is each engine's own affair."""
_TRACE = 1500
_MALLINFO = "arena ordblks smblks hblks hblkhd usmblks fsmblks uordblks fordblks keepcost"


class _MallInfo(ctypes.Structure):
    _fields_ = [(name, ctypes.c_size_t) for name in _MALLINFO.split()]


class ScriptPlayer:
    """Some clients of one node, from its start to its end. Each step is a method; `_everybody` is what came of it."""

    def __init__(self) -> None:
        CLOCK.now_ms = START_MS
        self.clients: dict[object, ClientTransport] = {}
        for command in COMMANDS.by_name.values():  # They are the process's, which plays many nodes.
            command.calls = command.rejected = command.failed = 0

    def run(self, step: str, number: int, data: list[bytes]) -> object:
        return getattr(self, step)(number, data)

    def alone(self, number: int, data: list[bytes]) -> None:
        """A node without a cluster. number: its patience with clients that send much, as its native engine has it."""
        self.stage = SocketlessServer(None, number)

    def cluster(self, number: int, data: list[bytes]) -> None:
        self.stage = SocketlessServer(two_node_cluster(), number)

    def replica(self, number: int, data: list[bytes]) -> object:
        """Another node follows this one. There is no data yet: what it gets from here on are the bytes of the stream."""
        self.clients["replica"] = ReplicaTransport(self.stage)
        return self._collect_output()

    def listener(self, number: int, data: list[bytes]) -> object:
        """Somebody who is told of all changes."""
        self._send("listener", [b"CONFIG", b"SET", b"notify-keyspace-events", b"AKE"], [b"PSUBSCRIBE", b"*"])
        return self._collect_output()

    def send(self, number: int, data: list[bytes]) -> object:
        """A client sends a chunk; one whose connection has ended makes another."""
        if chunk := b"".join(data):
            self._get_client(number).protocol.data_received(chunk)
        return self._collect_output()

    def look(self, number: int, data: list[bytes]) -> object:
        """The names of all keys. Their order means nothing, nor do cursors, which are not counted either."""
        stats = self.stage.node.stats
        counted = stats.net_input_bytes, stats.net_output_bytes, stats.total_reads_processed
        found: set[bytes] = set()
        cursor = b"0"
        while True:
            self._send("looker", [b"SCAN", cursor, b"COUNT", b"20"])
            reader = hiredis.Reader()
            reader.feed(self.clients["looker"].take())
            reply = reader.gets()
            if not reply:  # All clients are paused: its answer would come later, among what is compared.
                self.clients.pop("looker").close()
            cursor, names = reply or (b"0", [])
            found.update(names)
            if cursor == b"0":
                stats.net_input_bytes, stats.net_output_bytes, stats.total_reads_processed = counted
                return sorted(found), self._collect_sorted_output()

    def end(self, number: int, data: list[bytes]) -> object:
        """What was counted, and what is left here and on the replica."""
        node = self.stage.node
        counted = self._collect_counters()
        replica = self.clients.get("replica")
        if isinstance(replica, ReplicaTransport) and not replica.ended:
            here, there = _dump_keyspace(node, _visible_value), _dump_keyspace(replica.stage.node, _visible_value)
            assert here == there, [one for one in (*here, *there) if (one in here) != (one in there)]
        options = build_save_options(node)
        return counted, _dump_keyspace(node, lambda value: (get_encoding(value, node.config), payload.dump(value, options)))

    def memory(self, number: int, data: list[bytes]) -> object:
        """How many pieces of memory Python has given out, and how many bytes the C library. All plays before are over."""
        gc.collect()
        library = ctypes.CDLL(None)
        if not hasattr(library, "mallinfo2"):
            return sys.getallocatedblocks(), 0
        library.mallinfo2.restype = _MallInfo
        return sys.getallocatedblocks(), library.mallinfo2().uordblks

    def left(self, number: int, data: list[bytes]) -> object:
        """What is left of all plays before, which are over: whether LeakSanitizer, if it is there, finds memory that nothing
        points to; bytes in native tables; and the collector's objects, to which something always points."""
        while gc.collect():
            pass
        check = getattr(ctypes.CDLL(None), "__lsan_do_recoverable_leak_check", None)
        # It does not see Python's stack, and takes what only that holds for lost: such as the objects of running frames.
        self.frames = list(traceback.walk_stack(inspect.currentframe()))
        leaks = check and check()
        return {"leaks": leaks, "bytes": core.heap_usage()[0], "objects": len(gc.get_objects())}

    def lose(self, number: int, data: list[bytes]) -> None:
        """So many references to new lists and bytes are lost on purpose."""
        for size in range(number):
            for lost in [], bytes(size):
                ctypes.pythonapi.Py_IncRef(ctypes.py_object(lost))

    def _get_client(self, name: object) -> ClientTransport:
        if name not in self.clients or self.clients[name].ended:
            self.clients[name] = ClientTransport(self.stage)
        return self.clients[name]

    def _send(self, name: str, *requests: list[bytes]) -> None:
        self._get_client(name).protocol.data_received(b"".join(map(resp.encode_request, requests)))
        self.stage.fake_loop.run_pending()

    def _collect_output(self) -> dict[object, bytes]:
        """What each client got since the last time."""
        self.stage.fake_loop.run_pending()
        return {name: got for name, client in self.clients.items() if (got := client.take())}

    def _collect_sorted_output(self) -> dict[object, list[bytes]]:
        """The same where keys have expired, in an order that means nothing: lines, sorted."""
        return {name: sorted(got.split(b"\r\n")) for name, got in self._collect_output().items()}

    def _collect_counters(self) -> object:
        node = self.stage.node
        stats = node.stats
        names = [name for name in stats.__slots__ if isinstance(getattr(stats, name), int) and name not in _NOT_COMPARED]
        counted: dict[str, Any] = {name: getattr(stats, name) for name in names}
        counted |= {"errors": stats.errors, "dirty": node.dirty, "offset": node.replication.offset}
        for name, command in node.commands.by_name.items():
            if name == b"scan":  # How many it takes to see all keys depends on their order.
                continue
            if command.calls or command.rejected or command.failed:
                counted[name.decode()] = command.calls, command.rejected, command.failed
        return counted


def _visible_value(value: Any) -> object:
    """A value as clients see it. How a stream's entries lie in memory is for each node's settings to say, and that somebody
    has looked for some, a replica need not know."""
    shown = value_to_python(value)
    return {**shown, "nodes": [], "groups": list(shown["groups"])} if isinstance(value, Stream) else shown


def _dump_keyspace(node: Node, shown: Callable[[Any], object]) -> list[list[object]]:
    """All keys that have not expired, with their values as `shown` has them."""
    found = []
    for database in node.databases:
        for keys in database.slots:
            for key, value in keys.items():
                deadline = database.expires.get(key)
                if deadline is None or deadline > CLOCK.now_ms:
                    found.append([database.index, key, deadline, shown(value)])
    return sorted(found, key=lambda one: one[:2])


def _advance_time(self: ScriptPlayer, number: int, data: list[bytes]) -> object:
    """So many ms, with some turns of the node's timer."""
    for _ in range(min(number // 100, 5)):
        self.stage.advance_clock(number // 5)
        self.stage._run_periodic_tasks()
        self.stage.fake_loop.run_pending()
        if isinstance(replica := self.clients.get("replica"), ReplicaTransport):
            replica.stage._run_periodic_tasks()
    self.stage.advance_clock(number % 100)
    return self._collect_sorted_output()


setattr(ScriptPlayer, "pass", _advance_time)


class ErrorCollector(logging.Handler):
    """Keeps what the node says of mistakes of its own."""

    def __init__(self) -> None:
        super().__init__(logging.ERROR)
        self.texts: list[str] = []

    def emit(self, record: logging.LogRecord) -> None:
        if record.exc_info:
            self.texts.append("".join(traceback.format_exception(*record.exc_info))[-_TRACE:])


def main() -> None:
    errors = ErrorCollector()
    logging.getLogger("hashslot").addHandler(errors)
    logging.getLogger("hashslot").propagate = False
    field_tables.set_table_class(core.FieldTable)
    gc.freeze()
    while True:
        try:
            script, told = pickle.load(sys.stdin.buffer)
        except EOFError:
            return
        play, came = ScriptPlayer(), []
        try:
            for step in cast(Script, script):
                came.append(repr(play.run(*step)))
        except Exception:
            errors.texts.append(traceback.format_exc()[-_TRACE:])
        if not told:
            came = [blake2b(one.encode(), digest_size=6).hexdigest() for one in came]
        pickle.dump((came, errors.texts), sys.stdout.buffer)
        sys.stdout.buffer.flush()
        errors.texts.clear()


if __name__ == "__main__":
    main()
