"""The process whose instructions are counted: python -m tests.support.processes.command_work DIRECTORY SIZE ...

For each size, it creates a node with that many keys and one value of each type with that many elements, and sends it
the requests from `typical_requests.py`. It prints their replies as JSON, and saves their costs in the same order.

valgrind slows even the set-up down ten times, so `write_setup` prepares it in DIRECTORY before this process starts.
"""

from __future__ import annotations

import gc
import json
import marshal
import os
import sys
from collections.abc import Iterable, Iterator
from itertools import islice
from pathlib import Path

from hashslot.node.commands.hyperloglog import debugging as hyperloglog
from hashslot.node.net import clock
from hashslot.node.protocol import resp
from tests.support.engines.socketless import ClientTransport, SocketlessServer
from tests.support.generators.typical_requests import build_requests
from tests.support.processes.instruction_counts import InstructionCounter

_AT_A_TIME = 500
_WARM_UP_SIZE = 100


def setup_requests(size: int) -> Iterator[list[bytes]]:
    """Yield the requests that create the data."""
    numbers = [b"%d" % number for number in range(size)]
    yield [b"CONFIG", b"SET", b"slowlog-log-slower-than", b"1000000000"]  # An entry would add to a random request.
    yield [b"SET", b"number", b"1"]
    yield [b"SET", b"fresh", b"x"]
    for name in b"string", b"bitmap":
        yield [b"SETRANGE", name, b"%d" % (size - 1), b"x"]
    yield [b"BF.RESERVE", b"bf", b"0.01", b"%d" % size]
    yield [b"CF.RESERVE", b"cf", b"%d" % size]
    yield [b"CMS.INITBYDIM", b"cms", b"%d" % size, b"5"]
    yield [b"TOPK.RESERVE", b"topk", b"50", b"%d" % size, b"5", b"0.9"]
    yield [b"TDIGEST.CREATE", b"tdigest"]
    yield [b"TS.CREATE", b"ts", b"CHUNK_SIZE", b"48", b"LABELS", b"a", b"b"]
    yield [b"JSON.SET", b"json", b"$", b'[0,1,2,{"a":1},"text",5%b]' % (b",7" * size)]
    for number in numbers[:20]:  # Adding more to the graph one by one would take too long.
        yield [b"VADD", b"vectors", b"VALUES", b"2", number, b"50", b"m" + number]
    for at in range(0, size, _AT_A_TIME):
        some = numbers[at : at + _AT_A_TIME]
        names = [b"m" + number for number in some]
        pairs = [argument for number in some for argument in (b"key:" + number, b"value")]
        yield [b"MSETEX", b"%d" % len(some), *pairs, b"EX", b"9999"]
        yield [b"RPUSH", b"list", *names]
        yield [b"ARINSERT", b"array", *names]
        yield [b"TS.MADD", *(word for number in some for word in (b"ts", number, number))]
        for name in b"set", b"others":
            yield [b"SADD", name, *names]
        yield [b"ZADD", b"sorted-set", *(word for pair in zip(some, names, strict=True) for word in pair)]
        yield [b"ZADD", b"flat", *(word for name in names for word in (b"0", name))]
        yield [b"HSET", b"hash", *(word for pair in zip(names, some, strict=True) for word in pair)]
        yield from ([b"XADD", b"stream", number + b"-1", b"f", b"v"] for number in some)
    few = [b"m%d" % number for number in range(100)]
    for command in b"PFADD hyperloglog", b"BF.MADD bf", b"TOPK.ADD topk", b"CF.INSERT cf ITEMS":
        yield [*command.split(), *few]
    yield [b"TDIGEST.ADD", b"tdigest", *numbers[:5000]]
    yield [b"XINFO", b"STREAM", b"stream"]  # The node statistics are computed once.
    yield [b"ZLEXCOUNT", b"flat", b"[m3", b"[m5"]  # So are the order of equal scores and the rank of each block.
    yield [b"JSON.ARRAPPEND", b"json", b"$", b"7"]  # The first append grows the capacity.
    yield [b"APPEND", b"string", b"x"]  # That of a string too, which copies it unless the memory after it is free.
    yield [b"RANDOMKEY"]  # The Python engine builds a list of the keys.
    yield [b"XGROUP", b"CREATE", b"stream", b"g", b"0"]
    yield [b"XREADGROUP", b"GROUP", b"g", b"c", b"COUNT", b"%d" % (size // 2), b"STREAMS", b"stream", b">"]


def _restore_in_bulk(requests: Iterable[list[bytes]], key: bytes, commands: tuple[bytes, ...]) -> list[list[bytes]]:
    """Return `requests`, with one RESTORE in place of the `commands` that fill `key`, which take several times as long."""
    builder, others = PopulatedNode([]), []
    for request in requests:
        if request[0] in commands:
            builder.execute(resp.encode_request(request))
        else:
            others.append(request)
    payload = builder.execute(resp.encode_request([b"DUMP", key])).partition(b"\r\n")[2].removesuffix(b"\r\n")
    return [[b"RESTORE", key, b"0", payload], *others]


def write_setup(directory: Path, sizes: list[int]) -> None:
    """Write the encoded requests that create the data of each of `sizes` to `directory`, for `main`."""
    for size in _WARM_UP_SIZE, *sizes:
        setup = _restore_in_bulk(setup_requests(size), b"ts", (b"TS.CREATE", b"TS.MADD"))
        requests = map(resp.encode_request, _restore_in_bulk(setup, b"stream", (b"XADD",)))
        chunks = list(iter(lambda requests=requests: b"".join(islice(requests, 100)), b""))
        (directory / f"setup-{size}").write_bytes(marshal.dumps(chunks))


class PopulatedNode:
    """A node without sockets that has executed `setup`, a list of chunks of requests."""

    def __init__(self, setup: list[bytes]) -> None:
        self._stage = SocketlessServer(None, 1_000)
        self._client = ClientTransport(self._stage)
        for chunk in setup:
            self.execute(chunk)

    def execute(self, chunk: bytes) -> bytes:
        """Send a chunk of requests that must succeed, and return the replies."""
        self.send(chunk)
        reply = self.take_reply()
        assert b"-ERR" not in reply, reply[:200]
        return reply

    def send(self, chunk: bytes) -> None:
        """Send a chunk. This is the measured operation."""
        self._client.protocol.data_received(chunk)

    def take_reply(self) -> bytes:
        """Finish any pending work and return the reply."""
        self._stage.fake_loop.run_pending()
        return self._client.take()


def main(directory: Path, sizes: list[int]) -> None:
    def populate(size: int) -> PopulatedNode:
        return PopulatedNode(marshal.loads((directory / f"setup-{size}").read_bytes()))

    gc.disable()
    clock.work_ns = int  # Otherwise a query may be suspended at the end of a time slice, and be counted only in part.
    hyperloglog.SELF_TEST_ELEMENTS = 10  # Its fixed cost would hide any growth, and exceed that of all other requests.
    by_name = build_requests()
    first = populate(_WARM_UP_SIZE)
    for request in by_name.values():  # One-time initialization must not be counted.
        first.send(resp.encode_request(request))
        first.take_reply()
    nodes = [populate(size) for size in sizes]
    chunks = {name: resp.encode_request(request) for name, request in by_name.items()}
    counter = InstructionCounter()
    replies: dict[str, list[str]] = {name: [] for name in chunks}
    for name, chunk in chunks.items():
        for node in nodes:
            counter.count(lambda node=node, chunk=chunk: node.send(chunk))  # type: ignore[misc]
            replies[name].append(node.take_reply()[:200].decode("latin-1"))
    print(json.dumps(replies), flush=True)
    os._exit(0)  # Freeing the data under valgrind would take seconds.


if __name__ == "__main__":
    main(Path(sys.argv[1]), [int(size) for size in sys.argv[2:]])
