"""kill -9 at random moments, under load and during rewrites: a restart finds every acknowledged write.

`HASHSLOT_KILLS=200 pytest -s --timeout 0 tests/node/aof/test_kills.py` runs that many rounds per policy, and prints results.
"""

import os
import random
import socket
import threading
import time
from pathlib import Path

import pytest

from hashslot.node.protocol import resp
from tests.support.processes.servers import ServerProcess, start

ROUNDS = int(os.environ.get("HASHSLOT_KILLS", "4"))
WRITERS = 6
_SEED = int(os.environ.get("HASHSLOT_FUZZ_SEED", "7"))


class CounterWriter(threading.Thread):
    """Writes increasing values to one key, in pipelines, until the connection breaks."""

    def __init__(self, port: int, number: int, value: int) -> None:
        super().__init__()
        self.key = b"writer:%d" % number
        self.depth = 1 if number % 2 else 20
        self.sent = self.acknowledged = value
        self.at: dict[int, float] = {}
        """When the most recent values were acknowledged."""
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


def write_and_kill(server: ServerProcess, rng: random.Random, values: list[int]) -> list[CounterWriter]:
    """Start the writers, kill the server while they run, and return them."""
    writers = [CounterWriter(server.port, number, value) for number, value in enumerate(values)]
    for writer in writers:
        writer.start()
    time.sleep(rng.uniform(0.05, 0.4))
    if rng.random() < 0.5:
        server.client.bgrewriteaof()
        time.sleep(rng.uniform(0, 0.05))
    server.kill()
    for writer in writers:
        writer.join()
    return writers


@pytest.mark.real
@pytest.mark.parametrize("policy", ["always", "everysec"])
def test_acknowledged_writes_survive_kill_9(policy: str, tmp_path: Path) -> None:
    """With either policy, replies wait at least for the write to the file, which outlives the process."""
    rng = random.Random(_SEED)
    values = [0] * WRITERS
    options = ("--appendonly", "yes", "--appendfsync", policy)
    acknowledged = lost = 0
    for number in range(ROUNDS):
        with start("hashslot", tmp_path, *options, in_place=True) as server:
            found = [int(value or 0) for value in server.client.mget([f"writer:{at}" for at in range(WRITERS)])]
            assert number == 0 or found == values, "a second restart loaded different data than the first"
            writers = write_and_kill(server, rng, values)
        with start("hashslot", tmp_path, *options, in_place=True) as server:
            found = [int(value or 0) for value in server.client.mget([writer.key for writer in writers])]
            server.kill()
        lost += sum(max(0, writer.acknowledged - value) for writer, value in zip(writers, found, strict=True))
        acknowledged += sum(writer.acknowledged - before for writer, before in zip(writers, values, strict=True))
        assert all(value <= writer.sent for writer, value in zip(writers, found, strict=True))
        values = found
    print(f"\n{policy}: {ROUNDS} rounds, {acknowledged:,} writes acknowledged, {lost} lost (seed {_SEED})")
    assert lost == 0 and acknowledged > 0
