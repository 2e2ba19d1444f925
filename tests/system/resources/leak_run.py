"""Repeats the cycles of the leak test on one kind of node, on a fake clock, and prints the result as JSON.

    PYTHONMALLOC=malloc python -m tests.system.resources.leak_run KIND [SUBJECT]

It writes files to the working directory. The memory is that of the whole process, so it includes Lua's and the replica's.
"""

from tests.support.engines.fake_time import CLOCK

if __name__ == "__main__":
    CLOCK.install()

import ctypes
import gc
import json
import logging
import re
import sys
from collections.abc import Callable, Iterator
from itertools import chain, count
from pathlib import Path
from random import Random

from hashslot.node.assembly.node import COMMANDS
from hashslot.node.native.choice import prefer_native
from hashslot.node.protocol.registry import Args, Flag
from hashslot.node.protocol.resp import encode_request
from hashslot.node.settings.config import Config
from hashslot.node.text import numbers
from tests.support.engines.socketless import ClientTransport, ReplicaTransport, SocketlessServer, two_node_cluster
from tests.support.generators.keyless_requests import CLUSTER_SESSIONS, SLOW_SESSIONS, STANDALONE_SESSIONS
from tests.support.seeds import FUZZ_SEED
from tests.system.resources.leak_cycles import (
    NUMBER,
    PARITY,
    Cycle,
    generate_context_cycles,
    generate_form_cycles,
    generate_key_cycles,
    generate_random_cycles,
    generate_replica_cycles,
    generate_session_cycles,
    list_keyed_commands,
)

WINDOWS = (80, 160, 320, 640, 1280, 2560, 5120)
"""A cycle leaks if memory grows by a byte or more per repetition in each of these numbers of repetitions, in a row.

Whatever is bounded, such as a cache, a log or the timers of timeouts, is full before the last.
"""
_NOISE_BYTES = 512
"""The periodic tasks alone change the memory by less."""
_WARM_UP = 8
_PIPELINED = 8
_LOG_NOTHING_AS_SLOW = b"CONFIG SET slowlog-log-slower-than 1000000000\r\n"
"""Commands are timed on the real clock. On a busy machine, the slow log would fill gradually, which looks like a leak."""

_SETTINGS = {
    "save": "",
    "repl-backlog-size": "16kb",
    "repl-diskless-sync-delay": "0",
    "enable-debug-command": "yes",
    "aclfile": "users.acl",
}
_OBSERVERS = [
    (
        "main",
        "CONFIG SET notify-keyspace-events AKEnm tracking-table-max-keys 16 maxmemory 1gb maxmemory-policy allkeys-lru",
    ),
    ("main", "FT.CREATE hashes SCHEMA a TEXT b NUMERIC"),
    ("main", "FT.CREATE documents ON JSON SCHEMA $[1] AS n NUMERIC"),
    ("main", "HELLO 3"),
    ("main", "CLIENT TRACKING ON"),
    ("listener", "HELLO 3"),
    ("listener", "CLIENT TRACKING ON BCAST"),
    ("listener", "PSUBSCRIBE __keyevent@0__:*"),
]
"""The requests that turn on what watches the data."""


class _MallocInfo(ctypes.Structure):
    _fields_ = [(name, ctypes.c_size_t) for name in "arena _1 _2 _3 hblkhd _5 _6 uordblks _8 _9".split()]  # noqa: SIM905


_mallinfo2 = ctypes.CDLL(None).mallinfo2
_mallinfo2.restype = _MallocInfo
_count_native_bytes = prefer_native("allocated_bytes", int)


class _Server(SocketlessServer):
    """A server without threads."""

    def run_in_thread(self, work: Callable[[], None], then: Callable[[], None]) -> None:
        work()
        self.call_soon(then)


class Stage:
    """A node with its clients, and a replica if `has_replica`."""

    def __init__(self, *, clustered: bool, has_replica: bool) -> None:
        Path("users.acl").touch()
        config = Config()
        config.file = "node.conf"
        for name, value in _SETTINGS.items():
            config.load(name, [value])
        self._server = _Server(two_node_cluster() if clustered else None, 1, config=config)
        self._servers = [self._server]
        self._clients = {name: ClientTransport(self._server) for name in ("main", "other", "listener")}
        if has_replica:
            replica = self._clients["replica"] = ReplicaTransport(self._server)
            self._servers.append(replica.stage)
            self._clients["reader"] = ClientTransport(replica.stage)
            replica.stage.config.load("repl-backlog-size", ["16kb"])
            self.advance(100)
        self._numbers = count(10 ** (len(NUMBER) - 1))
        self.succeeded: set[str] = set()
        self.called: set[str] = set()

    def send(self, client: str, data: bytes) -> bytes:
        """Send `data` as `client`, and return what that has received. The other clients' output is dropped."""
        if client not in self._clients:
            self._clients[client] = ClientTransport(self._server)
        transport = self._clients[client]
        if data and not transport.ended:
            transport.protocol.data_received(data)
        self._server.fake_loop.run_pending()
        reply = transport.take()
        for other in self._clients.values():
            other.take()
        return reply

    def advance(self, ms: int) -> None:
        """Let `ms` pass, and run the periodic tasks."""
        CLOCK.now_ms += ms
        for server in self._servers:
            server.advance_clock(0)
            server._run_periodic_tasks()
        self._server.fake_loop.run_pending()

    def measure(self) -> int:
        """Return the bytes that are in use after the background work has ended, and all garbage has been collected."""
        self.advance(100)
        self.advance(100)  # A JSON document is closed if it has been idle for one round.
        while any(server.is_freeing() for server in self._servers):
            self.advance(1)
        self.send("other", encode_request([b"EVAL", b"collectgarbage()", b"0"]))
        sys._clear_internal_caches()
        numbers._format_digits.cache_clear()  # MEMORY STATS would fill it slowly, with ever other ratios.
        gc.collect()
        gc.freeze()  # Makes the next collection quick. A node freezes its survivors too.
        info = _mallinfo2()
        return info.uordblks + info.hblkhd + _count_native_bytes()

    def _run_steps(self, cycle: Cycle, *, records: bool = False) -> None:
        """Run `cycle` once, a step at a time. With `records`, note which commands it calls, and which succeed."""
        number, last_integer = next(self._numbers), b"0"
        for step in cycle.steps:
            if isinstance(step, int):
                self.advance(step)
                continue
            client, request = step
            request = [last_integer if arg == b"<reply>" else arg for arg in request]
            reply = self.send(client, _fill_in(encode_request(request), number))
            last_integer = [last_integer, *re.findall(rb":(\d+)\r\n", reply[-30:])][-1]
            if records:
                self._record(request, reply)
        if new_client := self._clients.pop("new", None):
            new_client.close()
            self._server.fake_loop.run_pending()

    def _record(self, request: Args, reply: bytes) -> None:
        command = COMMANDS.find_by_full_name(b"|".join(request[:2])) or COMMANDS.find(request[0])
        if command is not None:
            self.called.add(command.name)
            if not reply.startswith((b"-", b"+QUEUED")):
                self.succeeded.add(command.name)

    def _repeat(self, cycle: Cycle, times: int) -> None:
        """Run `cycle` that many `times`, in pipelines if it has only one client."""
        if all(isinstance(step, tuple) and step[0] == "main" and b"<reply>" not in step[1] for step in cycle.steps):
            data = b"".join(encode_request(request) for _, request in cycle.steps)
            for _ in range(times // _PIPELINED):
                self.send("main", b"".join([_fill_in(data, next(self._numbers)) for _ in range(_PIPELINED)]))
        else:
            for _ in range(times):
                self._run_steps(cycle)

    def measure_leak(self, cycle: Cycle) -> int:
        """Return the bytes that each repetition of `cycle` leaks, or 0."""
        for client in self._clients.keys() & {"other", "reader"}:
            self.send(client, _LOG_NOTHING_AS_SLOW)
        self.send("main", b"".join(map(encode_request, cycle.setup)))
        self.advance(100)
        self._run_steps(cycle, records=True)
        is_slow = cycle.subject in SLOW_SESSIONS
        self._repeat(cycle, 0 if is_slow else _WARM_UP)
        after = self.measure()
        for times in (_PIPELINED, *WINDOWS) if is_slow else WINDOWS:
            for done in range(0, times, WINDOWS[0]):
                if done:
                    self.advance(100)  # At a steady rate, so that what waits for a periodic task stays bounded.
                self._repeat(cycle, min(times, WINDOWS[0]))
            before, after = after, self.measure()
            leak = max(0, after - before - _NOISE_BYTES) // times
            if not leak:
                break
        self.send("main", encode_request([b"DEL", b"{b}0", b"{b}1", b"{b}2"]))
        assert self.send("main", b"DBSIZE\r\n").endswith(b":0\r\n"), f"keys are left, or the client is stuck, {cycle}"
        return leak

    def assert_replica_is_in_sync(self) -> None:
        assert len({server.node.replication.offset for server in self._servers}) == 1
        assert len(self._servers) == 1 or self._server.node.stats.sync_full == 1


def _fill_in(data: bytes, number: int) -> bytes:
    return data.replace(NUMBER, b"%d" % number).replace(PARITY, b"%*d" % (len(PARITY), number % 2))


def prepare(kind: str) -> tuple[Stage, list[Iterator[Cycle]]]:
    """Return the stage for this `kind` of node, and its groups of cycles."""
    stage = Stage(clustered=kind == "cluster", has_replica=kind == "replica")
    commands = list_keyed_commands()
    writes = [command for command in commands if command.flags & Flag.WRITE]
    if kind == "standalone":
        groups = [generate(commands) for generate in (generate_key_cycles, generate_form_cycles, generate_context_cycles)]
        return stage, [*groups, generate_random_cycles(Random(FUZZ_SEED)), generate_session_cycles(STANDALONE_SESSIONS)]
    if kind == "cluster":
        stage.send("main", b"CONFIG SET cluster-slot-stats-enabled yes\r\n")
        return stage, [generate_key_cycles(writes), generate_session_cycles(CLUSTER_SESSIONS)]
    for client, request in _OBSERVERS:
        assert not stage.send(client, request.encode() + b"\r\n").startswith(b"-"), request
    return stage, [generate_form_cycles(writes), generate_context_cycles(writes), generate_replica_cycles(commands)]


class _ErrorCollector(logging.Handler):
    def __init__(self) -> None:
        super().__init__(logging.ERROR)
        self.errors: set[str] = set()

    def emit(self, record: logging.LogRecord) -> None:
        if record.exc_info:
            self.errors.add(self.format(record))


def main(kind: str, subject: str = "") -> None:
    collector = _ErrorCollector()
    logging.root.addHandler(collector)
    stage, groups = prepare(kind)
    leaks = []
    for cycle in chain(*groups):
        if subject in cycle.subject and (size := stage.measure_leak(cycle)):
            leaks.append(f"{size} bytes each time, {cycle}")
    stage.assert_replica_is_in_sync()
    result = {"leaks": leaks, "errors": collector.errors, "called": stage.called, "succeeded": stage.succeeded}
    print(json.dumps(result, default=sorted))


if __name__ == "__main__":
    main(*sys.argv[1:])
