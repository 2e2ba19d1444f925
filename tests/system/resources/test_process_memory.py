"""Memory of a real process: `used_memory` accounts for its growth, and a flush returns memory to the system.

`HASHSLOT_WRITES=1000000 pytest -s tests/system/resources/test_process_memory.py` runs that many writes and deletes, and
prints the results.
"""

import os
import random
import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

import pytest

from hashslot.node.native.choice import NATIVE
from tests.support.processes.servers import start

pytestmark = pytest.mark.real

MIB = 1 << 20
WRITES = int(os.environ.get("HASHSLOT_WRITES", "30000"))


def read_resident_bytes(pid: int) -> int:
    return int(Path(f"/proc/{pid}/statm").read_text().split()[1]) * 4096


@pytest.mark.skipif(not Path("/proc/self/statm").exists(), reason="needs /proc")
def test_used_memory_accounts_for_the_growth_of_the_process(tmp_path: Path) -> None:
    rng = random.Random(6)
    with start("hashslot", tmp_path) as server:
        client = server.client
        pid = int(client.info("server")["process_id"])
        fresh = read_resident_bytes(pid)
        pipe = client.pipeline(transaction=False)
        for _ in range(WRITES // 500):
            for _ in range(500):
                key = f"key:{rng.randrange(10_000)}"
                if rng.random() < 0.6:
                    pipe.set(key, b"x" * rng.choice((rng.randrange(64), rng.randrange(500), rng.randrange(20_000))))
                else:
                    pipe.delete(key)
            pipe.execute()
        for number in range(20):
            client.rpush(f"list:{number}", *range(5000))
            client.zadd(f"zset:{number}", {f"member:{place}": place for place in range(3000)})
        used, held = client.info("memory")["used_memory"], read_resident_bytes(pid)
        assert used > 20 * MIB and 0.9 * used < held - fresh < 1.25 * used + 10 * MIB, (used, held - fresh)
        assert abs(client.info("memory")["used_memory_rss"] - held) < held / 10
        client.flushall()
        server.until(lambda: read_resident_bytes(pid) < fresh + 30 * MIB, "small again", 10)
        left = read_resident_bytes(pid) - fresh
    print(f"\n{WRITES:,} writes and deletes: used_memory {used:,}, held {held:,}; after FLUSHALL {left:,} more than fresh")


def read_status_bytes(process: Path, name: str) -> int:
    """Return the field `name` of the process's /proc status file, in bytes."""
    line = next(line for line in process.joinpath("status").read_text().splitlines() if line.startswith(name))
    return int(line.split()[1]) * 1024


@pytest.mark.skipif(not Path("/proc/self/status").exists(), reason="needs /proc")
def test_clients_sending_large_requests_stay_within_the_memory_limit(tmp_path: Path) -> None:
    """They are disconnected while sending, and their buffers are freed at once."""

    def send(port: int) -> None:
        with suppress(OSError), socket.create_connection(("127.0.0.1", port), 20) as client:
            client.sendall(b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$100000000\r\n" + bytes(3 * MIB))
            client.recv(1)

    with start("hashslot", tmp_path, "--maxmemory-clients", "4mb") as server, ThreadPoolExecutor(60) as pool:
        process = Path("/proc") / str(server.info("server")["process_id"])
        process.joinpath("clear_refs").write_text("5")  # Reset the peak RSS, which a forked process inherits.
        before = read_status_bytes(process, "VmRSS")
        clients = [pool.submit(send, server.port) for _ in range(60)]
        server.until(lambda: server.info("stats")["evicted_clients"] >= 58, "rid of them")
        grown = read_status_bytes(process, "VmHWM") - before
        server.stop()
        assert all(client.result() is None for client in clients)
    # The clients send 180 MB in total. The Python engine buffers more of it at a time.
    assert grown < (60 if NATIVE else 150) * MIB, grown


@pytest.mark.skipif(not Path("/proc/self/statm").exists(), reason="needs /proc")
def test_buffers_of_one_large_write_are_given_back(tmp_path: Path) -> None:
    with start("hashslot", tmp_path, "--appendonly", "yes") as node:
        node.client.eval("return 1", 0)
        before = read_resident_bytes(node.process.pid)
        node.client.set("k", b"x" * 20 * MIB, ex=100)
        node.client.eval("redis.call('set', 'k', ARGV[1]) redis.call('del', 'k')", 0, b"x" * 20 * MIB)
        node.until(lambda: read_resident_bytes(node.process.pid) < before + 12 * MIB, "back at its former size")
