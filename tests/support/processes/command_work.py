"""The process that counts the instructions of the command table: python -m tests.support.processes.command_work DIRECTORY

It creates a node for each size, with the keys of all rows. A row that writes runs in a fork, so they stay intact.
The counts are saved by row and then by size, and the length of each row's last reply is printed as JSON.

valgrind slows even the set-up down ten times, so `write_work` prepares it in DIRECTORY before this process starts.
"""

import gc
import json
import marshal
import os
import sys
from collections.abc import Sequence
from functools import partial
from itertools import batched
from pathlib import Path
from typing import Any

import hiredis

from hashslot.node.net import clock
from tests.support.engines.socketless import ClientTransport, SocketlessServer
from tests.support.generators.row_format import Row, RowRun
from tests.support.processes.client import encode
from tests.support.processes.instruction_counts import InstructionCounter, run_forked
from tests.support.processes.row_session import RowSession

type Steps = tuple[bytes, bytes]
"""The requests that come before a count, and those that are counted."""


class SocketlessClient:
    """The only client of a node without sockets."""

    def __init__(self) -> None:
        self._stage = SocketlessServer(None, 1_000)
        self._transport = ClientTransport(self._stage)
        # An entry in the slow log would add to a random request.
        self.execute(encode("CONFIG", "SET", "slowlog-log-slower-than", -1))

    def send(self, chunk: bytes) -> None:
        """Send a chunk of requests. This is the measured operation."""
        self._transport.protocol.data_received(chunk)

    def take_replies(self) -> bytes:
        """Finish any pending work, and return the replies."""
        self._stage.fake_loop.run_pending()
        return self._transport.take()

    def execute(self, chunk: bytes) -> bytes:
        self.send(chunk)
        return self.take_replies()

    def execute_batch(self, requests: Sequence[bytes], *, allow_errors: bool = False) -> list[Any]:
        """Send encoded requests, and return their parsed replies, among them any errors."""
        reader = hiredis.Reader()
        reader.feed(self.execute(b"".join(requests)))
        return [reader.gets() for _ in requests]


def _build_work(rows: list[Row], size: int) -> tuple[list[bytes], list[Steps]]:
    """Return the chunks of requests that create the keys of all `rows`, and the steps of each row.

    A row whose cost must not grow first runs one step uncounted, in which a value may build an index or grow its capacity.
    """
    runs = [RowRun(row, size, 1 if row.growing else 2) for row in rows]
    keys = list(dict.fromkeys(key for run in runs for key in run.keys))
    session = RowSession(SocketlessClient())
    session.create_keys(keys, size)
    setup = [request for key in keys for request in session.list_creating_requests(key, size)]
    all_steps = []
    for run in runs:
        *earlier, counted = map(b"".join, session.encode_steps(run))
        policy = encode("CONFIG", "SET", "maxmemory-policy", run.row.eviction_policy)
        all_steps.append((b"".join([policy, *earlier]), counted))
    return [b"".join(some) for some in batched(setup, 100, strict=False)], all_steps


def write_work(directory: Path, rows: list[Row], sizes: list[int]) -> None:
    """Write the encoded requests for `rows` at each of `sizes` to `directory`, for `main`."""
    work = [_build_work(rows, size) for size in sizes]
    (directory / "work").write_bytes(marshal.dumps(([(row.fails, row.writes) for row in rows], work)))


def _populate(setup: list[bytes]) -> SocketlessClient:
    client = SocketlessClient()
    RowSession(client)
    for chunk in setup:
        assert b"-ERR" not in client.execute(chunk)
    return client


def _count_row(counter: InstructionCounter, work: list[tuple[SocketlessClient, Steps]], fails: bool) -> int:
    """Count a row's step on each node, and return the length of the last reply."""
    for client, (earlier, counted) in work:
        client.execute(earlier)
        counter.count(partial(client.send, counted))
        reply = client.take_replies()
        assert reply and reply.startswith(b"-") == fails, (counted[:200], reply[:200])
    return len(reply)


def main(directory: Path) -> None:
    gc.disable()
    clock.work_ns = int  # Otherwise a query may be suspended at the end of a time slice, and be counted only in part.
    traits, work = marshal.loads((directory / "work").read_bytes())
    nodes = [(_populate(setup), steps) for setup, steps in work]
    first, warm_up_steps = _populate(work[0][0]), work[0][1]
    counter = InstructionCounter()
    for steps in warm_up_steps:  # Otherwise each process would import modules, and valgrind would translate code again.
        first.execute(b"".join(steps))
    reply_sizes = []
    for index, (fails, writes) in enumerate(traits):
        count_row = partial(_count_row, counter, [(client, steps[index]) for client, steps in nodes], fails)
        reply_sizes.append(run_forked(count_row) if writes else count_row())
        counter.renumber_counts(directory)
    print(json.dumps(reply_sizes), flush=True)
    os._exit(0)  # Freeing the data under valgrind would take seconds.


if __name__ == "__main__":
    main(Path(sys.argv[1]))
