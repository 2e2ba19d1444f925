"""kill -9 at random moments, under load and while the file is rewritten: the next start has what was acknowledged.

`HASHSLOT_KILLS=200 pytest -s tests/aof/test_kills.py` for as many rounds of each policy; each prints what it came to.
"""

from __future__ import annotations

import os
import random
import socket
import threading
import time
from pathlib import Path

import pytest

from hashslot.node.engine import resp
from tests.servers import ServerProcess, start

ROUNDS = int(os.environ.get("HASHSLOT_KILLS", "4"))
WRITERS = 6
_SEED = int(os.environ.get("HASHSLOT_FUZZ_SEED", "7"))

pytestmark = pytest.mark.timeout(60 + 5 * ROUNDS)


class CounterWriter(threading.Thread):
    """Counts a key up, with some requests on their way at a time, until the connection breaks."""

    def __init__(self, port: int, number: int, value: int) -> None:
        super().__init__()
        self.key = b"writer:%d" % number
        self.depth = 1 if number % 2 else 20
        self.sent = self.acknowledged = value
        self.at: dict[int, float] = {}
        """When the last values were acknowledged."""
        self._socket = socket.create_connection(("127.0.0.1", port), 10)

    def run(self) -> None:
        try:
            while True:
                batch = range(self.sent + 1, self.sent + 1 + self.depth)
                self.sent = batch[-1]
                self._socket.sendall(b"".join(resp.encode_request([b"SET", self.key, b"%d" % value]) for value in batch))
                waits = self.depth
                while waits:
                    answer = self._socket.recv(4096)
                    if not answer:
                        return
                    assert set(answer) <= set(b"+OK\r\n"), answer
                    waits -= answer.count(b"\n")
                    self.acknowledged = self.sent - waits
                    self.at[self.acknowledged] = time.monotonic()
        except OSError:
            return
        finally:
            self._socket.close()


def write_and_kill(server: ServerProcess, source: random.Random, values: list[int]) -> list[CounterWriter]:
    """Write, and kill the server in the middle of it."""
    writers = [CounterWriter(server.port, number, value) for number, value in enumerate(values)]
    for writer in writers:
        writer.start()
    time.sleep(source.uniform(0.05, 0.4))
    if source.random() < 0.5:
        server.client.bgrewriteaof()
        time.sleep(source.uniform(0, 0.05))
    server.kill()
    for writer in writers:
        writer.join()
    return writers


@pytest.mark.real
@pytest.mark.parametrize("policy", ["always", "everysec"])
def test_kill(policy: str, tmp_path: Path) -> None:
    """With either policy nothing is lost: replies wait at least for the file, and that outlives the process."""
    source = random.Random(_SEED)
    values = [0] * WRITERS
    options = ("--appendonly", "yes", "--appendfsync", policy)
    acknowledged = lost = 0
    for number in range(ROUNDS):
        with start("hashslot", tmp_path, *options, in_place=True) as server:
            found = [int(value or 0) for value in server.client.mget([f"writer:{at}" for at in range(WRITERS)])]
            assert number == 0 or found == values, "a second start has other data than the first"
            writers = write_and_kill(server, source, values)
        with start("hashslot", tmp_path, *options, in_place=True) as server:
            found = [int(value or 0) for value in server.client.mget([writer.key for writer in writers])]
            server.kill()
        lost += sum(max(0, writer.acknowledged - value) for writer, value in zip(writers, found, strict=True))
        acknowledged += sum(writer.acknowledged - before for writer, before in zip(writers, values, strict=True))
        assert all(value <= writer.sent for writer, value in zip(writers, found, strict=True))
        values = found
    print(f"\n{policy}: {ROUNDS} rounds, {acknowledged:,} writes acknowledged, {lost} lost (seed {_SEED})")
    assert lost == 0 and acknowledged > 0
