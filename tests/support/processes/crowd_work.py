"""The process whose instructions are counted: python -m tests.support.processes.crowd_work MODE SIZE ...

For each size, it creates a node with that many of everything in `CROWDS`, and then takes each of `STEPS`, which concerns
at most a few of them. It prints the steps' last replies as JSON, and saves their costs in the same order.
"""

# ruff: noqa: E402
from tests.support.engines.fake_time import CLOCK

CLOCK.install()

import gc
import json
import os
import shlex
import sys
from collections.abc import Callable
from functools import cache, partial

from hashslot.node.protocol.resp import encode_request
from hashslot.node.search.changes import INDEXES_MAX
from tests.support.engines.socketless import ClientTransport, SocketlessServer
from tests.support.harness import make_single_node_cluster
from tests.support.processes.instruction_counts import InstructionCounter

MODES = {
    "standalone": "CONFIG SET timeout 0",
    "cluster": "CONFIG SET maxmemory 100gb maxmemory-clients 100gb timeout 9999 notify-keyspace-events KEA",
}
"""The cluster node also has the settings that add periodic work or messages."""

SETUP = "XGROUP CREATE tasks g $ MKSTREAM; XADD feed 1 f v; XADD history 1 f v; ACL SETUSER guest on nopass"

OBJECTS = [
    "ACL SETUSER user% on nopass ~* &* +@all",
    "SCRIPT LOAD 'return %'",
    """FUNCTION LOAD "#!lua name=lib%\nredis.register_function('f%', function() return 1 end)" """,
    "XGROUP CREATE history g% 0; XGROUP CREATECONSUMER history g0 c%",
    "TS.CREATE {s%}raw LABELS id %; TS.CREATE {s%}sum; TS.CREATERULE {s%}raw {s%}sum AGGREGATION sum 10",
]
"""Requests that one client sends for each member of the crowd. `%` stands for the member's number."""

CROWDS = [
    "AUTH user% x; WATCH watched%; MULTI; INCR watched%",
    "BRPOP jobs 0",
    "BZPOPMIN jobs 9000",
    "BLMOVE {l%}from {l%}to LEFT RIGHT 9%",
    "XREADGROUP GROUP g c% COUNT 1 BLOCK 9000% STREAMS tasks >",
    "XREAD BLOCK 0 STREAMS feed $",
    "SUBSCRIBE channel%; SSUBSCRIBE shard%; PSUBSCRIBE user:%:* *:mail:% __keyspace@*__:item:%:*",
    "HELLO 3; CLIENT TRACKING ON BCAST PREFIX cache:%:; WAIT 1 9000%",
    "CLIENT TRACKING ON REDIRECT 1; GET cached%; WAITAOF 0 1 0",
]
"""The requests of each kind of client."""

STEPS = {
    "INFO clients": "INFO clients",
    "INFO memory": "INFO memory",
    "INFO": "INFO",
    "write": "SET key value",
    "transaction": "WATCH own; MULTI; INCR own; EXEC",
    "job for a list": "LPUSH jobs job",
    "job for a group": "XADD tasks * f v",
    "new consumer": "XREADGROUP GROUP g new% STREAMS tasks >",
    "change that serves no XREAD": "XGROUP CREATE feed g% $",
    "stream with many groups": "XADD history * f v; XREADGROUP GROUP g0 c1 STREAMS history >; XACK history g0 1",
    "timeout": "BLPOP empty 0.001",
    "timeout of WAIT": "WAIT 1 1",
    "message": "PUBLISH channel7 x; SPUBLISH shard7 x",
    "message for a pattern's prefix": "PUBLISH user:7:news x",
    "message for a pattern's suffix": "PUBLISH news:mail:7 x",
    "key with a pattern's inner part": "SET item:7:x value",
    "subscription": "SUBSCRIBE a; PSUBSCRIBE a*; PUNSUBSCRIBE a*; UNSUBSCRIBE a",
    "counts of subscriptions": "PUBSUB NUMSUB channel7; PUBSUB NUMPAT",
    "invalidation": "SET cache:7:x value; SET cached% value",
    "BCAST": "CLIENT TRACKING ON BCAST PREFIX own:; CLIENT TRACKING OFF",
    "CLIENT LIST ID": "CLIENT LIST ID 5",
    "CLIENT KILL ID": "CLIENT KILL ID 99999999",
    "CLIENT KILL USER": "CLIENT KILL USER guest",
    "CLIENT UNBLOCK": "CLIENT UNBLOCK 1%",
    "pause": "CLIENT PAUSE 10 WRITE; CLIENT UNPAUSE",
    "ACL user": "ACL SETUSER new on; ACL DELUSER new",
    "script": "EVAL 'return 7' 0; FCALL f7 0",
    "time series": "TS.ADD {s7}raw % 1; TS.QUERYINDEX id=7",
    "indexed key": "HSET doc:1:x n %; FT.SEARCH index1 * NOCONTENT",
}
"""`%` stands for the number of the repetition."""

REPETITIONS = 3
"""Only the last is counted, so that one-time initialization is not."""


@cache
def _split(text: str) -> list[list[bytes]]:
    return [[arg.encode() for arg in shlex.split(request)] for request in text.split(";")]


def _encode(text: str, number: int) -> bytes:
    """Encode the requests in `text`, which are separated by semicolons, with `number` in place of `%`."""
    return b"".join([encode_request([arg.replace(b"%", b"%d" % number) for arg in request]) for request in _split(text)])


class CrowdedNode:
    """A node with `size` members in each crowd, all of whom have been quiet for a while."""

    def __init__(self, mode: str, size: int) -> None:
        self._server = SocketlessServer(make_single_node_cluster() if mode == "cluster" else None, 1_000)
        self._server.config.maxclients = 1_000_000
        self._admin = ClientTransport(self._server)
        self._execute(_encode(f"CONFIG SET slowlog-log-slower-than 1000000000; {SETUP}", 0))
        for text in OBJECTS:
            self._execute(b"".join([_encode(text, number) for number in range(size)]))
        for number in range(min(size // 10, INDEXES_MAX)):  # Each new index costs as much as all earlier ones.
            self._execute(_encode("FT.CREATE index% PREFIX 1 doc:%: SKIPINITIALSCAN SCHEMA n NUMERIC", number))
        for text in CROWDS:
            for number in range(size):
                client = ClientTransport(self._server)
                client.protocol.data_received(_encode(text, number))
                self._server.fake_loop.run_pending()
                assert not client.received.startswith(b"-") and b"\r\n-" not in client.received, client.received
        self._execute(_encode(MODES[mode], 0))
        for _ in range(3):
            self.tick()

    def _execute(self, chunk: bytes) -> None:
        self.send(chunk)
        reply = self.take_reply()
        assert reply and not reply.startswith("-") and "\r\n-" not in reply, reply[:200]

    def send(self, chunk: bytes) -> None:
        """Send requests, and let enough time pass for the shortest timeouts."""
        self._admin.protocol.data_received(chunk)
        self._pass_time(3)

    def _pass_time(self, ms: int) -> None:
        self._server.fake_loop.run_pending()
        self._server.advance_clock(ms)
        self._server.fake_loop.run_pending()

    def take_reply(self) -> str:
        return self._admin.take().decode("latin-1")

    def tick(self) -> None:
        """Run all the periodic tasks, a second later."""
        self._pass_time(1000)
        self._server._run_periodic_tasks()
        self._pass_time(0)

    def visit(self, chunk: bytes) -> None:
        """Connect, send `chunk` and disconnect."""
        client = ClientTransport(self._server)
        client.protocol.data_received(chunk)
        self._server.fake_loop.run_pending()
        client.close()
        self._server.fake_loop.run_pending()

    def report_progress(self) -> None:
        """Report an acknowledgement of a replica and an fsync, which end no wait."""
        gate = self._server.node.reply_gate
        gate.acknowledge(0, -1, -1)
        gate.on_fsync(0)
        gate.remove_replica(0)

    def list_steps(self, repetition: int) -> dict[str, Callable[[], None]]:
        steps = {name: partial(self.send, _encode(text, repetition + 1)) for name, text in STEPS.items()}
        visits = "PING", "AUTH user7 x; WATCH a", "BLPOP jobs 5", "WAIT 1 0", "PSUBSCRIBE own*"
        steps |= {f"connection with {text}": partial(self.visit, _encode(text, 0)) for text in visits}
        if self._server.node.clustered:
            steps["change of the slot map"] = self._server.node.blocking.on_slots_changed
        return {**steps, "acknowledgement": self.report_progress, "periodic tasks": self.tick}


def main(mode: str, sizes: list[int]) -> None:
    gc.disable()
    nodes = [CrowdedNode(mode, size) for size in sizes]
    for node in nodes:
        for repetition in range(REPETITIONS - 1):
            for step in node.list_steps(repetition).values():
                step()
        node.send(_encode("INFO", 0))  # The Python engine measures the changed values.
        node.take_reply()
    counter = InstructionCounter()
    replies: dict[str, list[str]] = {}
    for node in nodes:
        for name, step in node.list_steps(REPETITIONS).items():
            counter.count(step)
            replies.setdefault(name, []).append(node.take_reply())
    print(json.dumps(replies), flush=True)
    os._exit(0)  # Freeing the crowds under valgrind would take seconds.


if __name__ == "__main__":
    main(sys.argv[1], [int(size) for size in sys.argv[2:]])
