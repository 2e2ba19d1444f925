"""A process that plays scripts of requests against a node and reports the output. It uses no sockets and a fake clock.

Both engines keep large hashes and sets in native tables here, so that their order is the same.

Scripts (`random_scripts.py`) are read from stdin. For each step, the process reports a digest of every byte that clients and
replicas received. The last step reports the node's counters and remaining data.
"""

import sys

from tests.support.engines.fake_time import CLOCK, START_MS

if __name__ == "__main__":
    CLOCK.install()

import ctypes
import gc
import inspect
import logging
import pickle
import traceback
from collections import Counter
from collections.abc import Callable
from functools import partial
from hashlib import blake2b
from importlib import import_module
from typing import Any, cast

import hiredis

from hashslot.node.assembly.node import COMMANDS, Node
from hashslot.node.commands.common import build_save_options
from hashslot.node.kernels.buffers import MAP
from hashslot.node.native import core
from hashslot.node.native.choice import NATIVE
from hashslot.node.persistence import payload
from hashslot.node.persistence.encodings import MODULE_CLASSES
from hashslot.node.persistence.options import SaveOptions
from hashslot.node.protocol import resp
from hashslot.node.types import get_encoding
from hashslot.node.types.documents.json import Json
from hashslot.node.types.streams.stream import Stream
from hashslot.node.types.tables import field_tables
from tests.support.engines.random_scripts import Script
from tests.support.engines.socketless import ClientTransport, ReplicaTransport, SocketlessServer, two_node_cluster
from tests.support.oracle.oracle import value_to_python

_NOT_COMPARED = ("total_writes_processed", "event_loop_cycles", "event_loop_ns")
"""The numbers of writes and of event-loop iterations legitimately differ between the engines."""
_ALL_COMMANDS = list(COMMANDS.iter_with_subcommands())
_CALLS: Counter[str] = Counter()
_NATIVE_CALLS: Counter[str] = Counter()
"""The calls of each command in all scripts so far, and those that the native engine completed."""
_TRACE = 1500
_SHORT_CHUNK = 200
_MALLINFO = "arena ordblks smblks hblks hblkhd usmblks fsmblks uordblks fordblks keepcost"


class _MallInfo(ctypes.Structure):
    _fields_ = [(name, ctypes.c_size_t) for name in _MALLINFO.split()]


class _TableForPythonBuffers(core.FieldTable):
    """A native table that exchanges elements with the Python engine's `ElementBuffer`."""

    def copy(self):
        return type(self)(self)

    def read_into(self, buffer, cursor, count, with_names, with_values):
        cursor, names = self.scan(cursor, count)
        for name in names:
            buffer.extend([name] * with_names + [self[name]] * with_values)
        return cursor

    def add_all(self, buffer):
        elements = buffer.to_list()
        names, values = (elements[::2], elements[1::2]) if buffer.layout == MAP else (elements, [None] * len(elements))
        for name, value in zip(names, values, strict=True):
            self[name] = value


class ScriptPlayer:
    """Plays one script against a new node. Each kind of step is a method, which returns what is to be compared."""

    def __init__(self) -> None:
        CLOCK.now_ms = START_MS
        self.stage: SocketlessServer = None  # type: ignore[assignment]  # The first step sets it.
        self.clients: dict[object, ClientTransport] = {}
        self._held: dict[ClientTransport, list[bytes]] = {}
        for command in _ALL_COMMANDS:  # The commands are shared by all nodes that this process creates.
            command.calls = command.native_calls = command.rejected = command.failed = 0

    def run(self, step: str, number: int, data: list[bytes]) -> object:
        return getattr(self, step)(number, data)

    def close(self) -> None:
        """Add up the calls, and let the node be freed, so that the leak checks see only real leaks."""
        for command in _ALL_COMMANDS:
            if command.calls:
                _CALLS[command.name] += command.calls
                _NATIVE_CALLS[command.name] += command.native_calls
        if self.stage is not None:
            self.stage.node.script_runner.close()
        if isinstance(replica := self.clients.get("replica"), ReplicaTransport):
            replica.stage.node.script_runner.close()

    def standalone(self, number: int, data: list[bytes]) -> None:
        """Start a standalone node. `number` is the native engine's time slice factor."""
        self.stage = SocketlessServer(None, number)

    def cluster(self, number: int, data: list[bytes]) -> None:
        self.stage = SocketlessServer(two_node_cluster(), number)

    def replica(self, number: int, data: list[bytes]) -> object:
        """Attach a replica. There is no data yet, so all that it receives from here on is the replication stream."""
        self.clients["replica"] = ReplicaTransport(self.stage)
        return self._collect_output()

    def listener(self, number: int, data: list[bytes]) -> object:
        """Attach a subscriber to all keyspace notifications: those of class A, and the others too if `number` is 1."""
        self._send(
            "listener",
            [b"CONFIG", b"SET", b"notify-keyspace-events", b"AKEnocm" if number else b"AKE"],
            [b"PSUBSCRIBE", b"*"],
        )
        return self._collect_output()

    def send(self, number: int, data: list[bytes]) -> object:
        """Send a chunk as client `number`, reconnecting if its connection has ended.

        A long chunk for a waiting client is held until it no longer waits. If several clients resumed at once with long
        pipelines, the engines would interleave them differently.
        """
        if chunk := b"".join(data):
            client = self._get_client(number)
            if self._held.get(client) or (len(chunk) > _SHORT_CHUNK and _is_waiting(client)):
                self._held.setdefault(client, []).append(chunk)
            else:
                client.protocol.data_received(chunk)
        return self._collect_output()

    def disconnect(self, number: int, data: list[bytes]) -> object:
        """Drop the connection of client `number`, whatever it is doing."""
        if number in self.clients:
            self.clients[number].close()
        return self._collect_output()

    def advance(self, number: int, data: list[bytes]) -> object:
        """Advance the clock by `number` ms, running the node's periodic tasks a few times."""
        for _ in range(min(number // 100, 5)):
            self.stage.advance_clock(number // 5)
            self.stage._run_periodic_tasks()
            self.stage.fake_loop.run_pending()
            if isinstance(replica := self.clients.get("replica"), ReplicaTransport):
                replica.stage._run_periodic_tasks()
        self.stage.advance_clock(number % 100)
        return self._collect_sorted_output()

    def scan(self, number: int, data: list[bytes]) -> object:
        """Return the key names from SCAN with the options `data`, and the members of sorted sets from ZSCAN.

        Order and cursors differ between the engines, so the traffic is not counted.
        """
        stats = self.stage.node.stats
        counted = stats.net_input_bytes, stats.net_output_bytes, stats.total_reads_processed
        found: set[bytes] = set()
        cursor = b"0"
        while True:
            cursor, names = self._scan_once([b"SCAN", cursor, b"COUNT", b"20", *data])
            found.update(names)
            if cursor == b"0":
                pages = [
                    self._scan_once([b"ZSCAN", key, b"0", b"COUNT", b"9000"])[1] for key in sorted(found) if b"z0" in key
                ]
                members = [sorted(zip(page[::2], page[1::2], strict=True)) for page in pages]
                stats.net_input_bytes, stats.net_output_bytes, stats.total_reads_processed = counted
                return sorted(found), members, self._collect_sorted_output()

    def end(self, number: int, data: list[bytes]) -> object:
        """Return the counters and the data on the node and on its replica."""
        node = self.stage.node
        counted = self._collect_counters()
        replica = self.clients.get("replica")
        options = build_save_options(node.config)
        if isinstance(replica, ReplicaTransport) and not replica.ended:
            here, there = (_dump_keyspace(one, partial(_visible_value, options)) for one in (node, replica.stage.node))
            assert here == there, [one for one in (*here, *there) if (one in here) != (one in there)]
        return counted, _dump_keyspace(node, lambda value: (get_encoding(value, node.config), payload.dump(value, options)))

    def calls(self, number: int, data: list[bytes]) -> object:
        """Return the calls of each command in earlier scripts: all of them, and those that were completed natively."""
        return dict(_CALLS), dict(_NATIVE_CALLS)

    def memory(self, number: int, data: list[bytes]) -> object:
        """Return the blocks allocated by Python and the bytes from the C library and the native heap, after a collection."""
        while gc.collect():
            pass
        library = ctypes.CDLL(None)
        if not hasattr(library, "mallinfo2"):
            return sys.getallocatedblocks(), core.allocated_bytes()
        library.mallinfo2.restype = _MallInfo
        return sys.getallocatedblocks(), library.mallinfo2().uordblks + core.allocated_bytes()

    def leaks(self, number: int, data: list[bytes]) -> object:
        """Return what earlier scripts have leaked.

        That is: whether LeakSanitizer (if loaded) finds unreachable memory, the bytes in native tables, and the number
        of objects that the garbage collector tracks, which are always reachable.
        """
        while gc.collect():
            pass
        check = getattr(ctypes.CDLL(None), "__lsan_do_recoverable_leak_check", None)
        # LeakSanitizer does not scan Python's stack, so it reports objects that only running frames refer to.
        self.frames = list(traceback.walk_stack(inspect.currentframe()))
        leaks = check and check()
        return {"leaks": leaks, "bytes": core.heap_usage()[0], "objects": len(gc.get_objects())}

    def leak(self, number: int, data: list[bytes]) -> None:
        """Deliberately leak references to `number` new lists and bytes objects."""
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

    def _scan_once(self, request: list[bytes]) -> tuple[bytes, list[bytes]]:
        """Send a request of the SCAN family. Return its cursor and elements, or an empty last page if it fails."""
        self._send("scanner", request)
        reader = hiredis.Reader()
        reader.feed(self.clients["scanner"].take())
        reply = reader.gets()
        if not reply:  # Clients are paused: the reply would arrive later, in the compared output.
            self.clients.pop("scanner").close()
        return (reply[0], reply[1]) if isinstance(reply, list) else (b"0", [])

    def _collect_output(self) -> dict[object, bytes]:
        """Return what each client has received since the last call."""
        self.stage.fake_loop.run_pending()
        for client, chunks in self._held.items():
            while chunks and not client.ended and not _is_waiting(client):
                client.protocol.data_received(chunks.pop(0))
                self.stage.fake_loop.run_pending()
        return {name: got for name, client in self.clients.items() if (got := client.take())}

    def _collect_sorted_output(self) -> dict[object, list[bytes]]:
        """Like `_collect_output`, but as sorted lines, because keys expire in an unspecified order."""
        return {name: sorted(got.split(b"\r\n")) for name, got in self._collect_output().items()}

    def _collect_counters(self) -> object:
        node = self.stage.node
        stats = node.stats
        names = [name for name in stats.__slots__ if isinstance(getattr(stats, name), int) and name not in _NOT_COMPARED]
        counted: dict[str, Any] = {name: getattr(stats, name) for name in names}
        if any(command.calls for command in _ALL_COMMANDS if command.name.startswith("json.")):
            del counted["lazyfreed_objects"]  # It counts open documents, and the engines close them at different times.
        counted |= {"errors": stats.errors, "dirty": node.rdb_saver.unsaved_changes, "offset": node.replication.offset}
        for command in _ALL_COMMANDS:
            if command.name == "scan":  # The number of calls needed to see all keys depends on their order.
                continue
            if command.calls or command.rejected or command.failed:
                counted[command.name] = command.calls, command.rejected, command.failed
        return counted


def _is_waiting(transport: ClientTransport) -> bool:
    """Return whether the client of `transport` is blocked or paused."""
    client = getattr(transport.protocol, "connection", transport.protocol).client
    return client.blocked_on is not None or client.postponed


def _visible_value(options: SaveOptions, value: Any) -> object:
    """Return a value as clients see it.

    A stream's node layout depends on each node's settings, and a replica need not know of consumers that have only
    polled.
    """
    if isinstance(value, Json):
        return value.serialize()
    if type(value) in MODULE_CLASSES:
        return payload.dump(value, options)
    visible = value_to_python(value)
    return {**visible, "nodes": [], "groups": list(visible["groups"])} if isinstance(value, Stream) else visible


def _dump_keyspace(node: Node, convert: Callable[[Any], object]) -> list[list[object]]:
    """Return all unexpired keys with their values, converted by `convert`."""
    found = []
    for database in node.databases:
        for keys in database.slots:
            for key, value in keys.items():
                deadline = database.expires.get(key)
                if deadline is None or deadline > CLOCK.now_ms:
                    found.append([database.index, key, deadline, convert(value)])
    return sorted(found, key=lambda one: one[:2])


class ErrorCollector(logging.Handler):
    """Collects the tracebacks of the internal errors that the node logs."""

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
    sys.unraisablehook = lambda event: errors.texts.append(f"ignored in {event.object}: {event.exc_value!r}")
    field_tables.set_table_class(core.FieldTable if NATIVE else _TableForPythonBuffers)
    for name in ("memory.native_memory", "net.clients.native_clients", "net.peers.native_import", "types.native_entries"):
        import_module(f"hashslot.node.{name}")  # Only the native engine loads it. Its functions are no leak.
    gc.freeze()
    while True:
        try:
            script, verbose = pickle.load(sys.stdin.buffer)
        except EOFError:
            return
        player, outputs = ScriptPlayer(), []
        try:
            for step in cast(Script, script):
                outputs.append(repr(player.run(*step)))
        except Exception:
            errors.texts.append(traceback.format_exc()[-_TRACE:])
        if not verbose:
            outputs = [blake2b(one.encode(), digest_size=6).hexdigest() for one in outputs]
        pickle.dump((outputs, errors.texts), sys.stdout.buffer)
        sys.stdout.buffer.flush()
        errors.texts.clear()
        player.close()


if __name__ == "__main__":
    main()
