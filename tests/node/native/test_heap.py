"""The native heap: accounting, defragmentation and native eviction."""

import gc
import os
import random
import subprocess
import sys
from itertools import pairwise

import psutil
import pytest

from hashslot.node.protocol.resp import encode_request
from tests.node.native import compaction_trial
from tests.support.engines.connections import ServedNode, SocketClient, core
from tests.support.harness import Harness
from tests.support.seeds import seeded_random

SIZES = (5, 40, 300, 1000, 1001, 5000, 60_000, 70_000)


def test_defragmentation_frees_memory_and_preserves_values() -> None:
    rng = random.Random(3)
    keys = core.Keyspace(16384)
    fields = core.FieldTable({b"f%d" % number: b"%d" % number * 20 for number in range(20_000)})
    before, _ = core.heap_usage()
    kept: dict[bytes, bytes] = {}
    for number in range(30_000):
        key = b"k%d" % number
        kept[key] = bytes([number % 256]) * rng.choice(SIZES[:5] if number % 100 else SIZES)
        keys.store(key, number % 16384 if number % 3 else 7, kept[key], None if number % 2 else 10**13)
    live, held = core.heap_usage()
    assert live - before > sum(len(value) for value in kept.values() if len(value) < 4096), "longer ones stay Python objects"
    for number in range(30_000):
        if number % 5:
            key = b"k%d" % number
            del kept[key]
            keys.by_slot[number % 16384 if number % 3 else 7].pop(key)
            if number < 20_000:
                del fields[b"f%d" % number]
    core.request_defrag()
    while core.defrag_step(1000):
        pass
    after, gathered = core.heap_usage()
    assert gathered < held and gathered - after < after // 10 + (16 << 20)
    for key, value in kept.items():
        number = int(key[1:])
        assert keys.by_slot[number % 16384 if number % 3 else 7][key] == value
    assert dict(fields.items()) == {b"f%d" % number: b"%d" % number * 20 for number in range(0, 20_000, 5)}
    assert len(keys.expiry_times) == sum(int(key[1:]) % 2 == 0 for key in kept)
    del keys, fields
    assert core.heap_usage()[0] < after


def test_defragmentation_returns_memory_a_few_megabytes_at_a_time() -> None:
    keys = core.Keyspace(1).by_slot[0]
    for number in range(150_000):
        keys[b"%d" % number] = b"v" * 200
    for number in range(0, 150_000, 2):
        del keys[b"%d" % number]
    resident = [core.heap_usage()[1]]
    core.request_defrag()
    while core.defrag_step(10_000):
        resident.append(core.heap_usage()[1])
    assert resident[0] - core.heap_usage()[1] > 10 << 20
    assert max(before - after for before, after in pairwise(resident)) <= 2 << 20


def test_empty_chunks_do_not_pile_up_over_many_defragmentation_passes() -> None:
    """Each pass finds the retained, empty chunks of many size classes, and a request needs those classes meanwhile."""
    keys, mapped = core.Keyspace(1).by_slot[0], []
    for _ in range(12):
        for number in range(8000):
            keys[b"%d" % number] = b"v" * 900
        for number in range(8000):
            if number % 8:
                del keys[b"%d" % number]
        core.request_defrag()
        has_more = core.defrag_step(1)
        for size in range(16, 800, 16):
            keys[b"temporary"] = b"v" * size
            del keys[b"temporary"]
        while has_more:
            has_more = core.defrag_step(10_000)
        mapped.append(psutil.Process().memory_info().vms)
    assert mapped[-1] - mapped[1] < 20 << 20


@pytest.mark.real
def test_compaction_closes_the_gaps_between_values_of_every_type() -> None:
    command = [sys.executable, "-m", compaction_trial.__name__, *compaction_trial.TRIALS]
    # Under the sanitizers, this variable would keep Python's objects out of the heap, so that none would move.
    environment = {name: value for name, value in os.environ.items() if name != "PYTHONMALLOC"}
    result = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=900)
    assert result.returncode == 0, result.stdout + result.stderr


@pytest.mark.parametrize(("setting", "compacts"), [("", True), ("yes", True), ("no", False)])
def test_activedefrag_no_stops_compaction(setting: str, compacts: bool, monkeypatch) -> None:
    harness, steps = Harness(), []
    if setting:
        harness.run("CONFIG", "SET", "activedefrag", setting)
    monkeypatch.setattr(core, "defrag_step", lambda buckets: bool(steps.append(buckets)))
    harness.node.memory.accounting.release_step()
    assert bool(steps) == compacts


def test_values_stay_intact_if_they_change_between_the_steps_of_a_compaction() -> None:
    rng = seeded_random("changes during compaction")
    wire = ServedNode(native=True).connect()
    lists: dict[int, list[str]] = {number: [] for number in range(8)}
    scores: dict[int, set[str]] = {number: set() for number in range(8)}

    def add(number: int) -> None:
        texts = [f"{rng.random():.10f}" * 80 for _ in range(20)]
        wire.execute(f"RPUSH l{number} {' '.join(texts)}", f"ZADD z{number} {' '.join(f'1 {text}' for text in texts)}")
        lists[number] += texts
        scores[number].update(texts)

    for step in range(1600):
        add(step % 8)
    wire.execute("DEL " + " ".join(f"l{number} z{number}" for number in range(2, 8)))
    steps = 0
    core.request_defrag()
    while core.defrag_step(20):
        steps += 1
        if steps < 500:
            number = rng.randrange(2)
            wire.execute(f"LPOP l{number}", f"ZREM z{number} {lists[number][0]}")
            scores[number].remove(lists[number].pop(0))
            if rng.random() < 0.1:
                add(number)

    def read_all(command: str, count: int) -> list[str]:
        pages = [wire.execute(f"{command} {start} {start + 99}") for start in range(0, count + 1, 100)]
        return [text for page in pages for text in page.decode().split()[2::2]]

    for number in range(2):
        assert read_all(f"LRANGE l{number}", len(lists[number])) == lists[number]
        assert read_all(f"ZRANGE z{number}", len(scores[number])) == sorted(scores[number])


def start_nearly_full_node(policy: str) -> tuple[ServedNode, SocketClient, int]:
    """Return a native node with one megabyte left before maxmemory, a client, and the limit."""
    gc.collect()  # Garbage from other tests must not be freed in the middle of this one.
    served = ServedNode(native=True, settings={"maxmemory-policy": policy})
    wire = served.connect()
    assert isinstance(wire, SocketClient)
    memory = served.node.memory
    wire.execute("SET first 1")
    memory.measure()
    limit = memory.used + (1 << 20)
    wire.execute(f"CONFIG SET maxmemory {limit}")
    memory.tick()
    return served, wire, limit


def test_writes_evict_without_calling_python() -> None:
    served, wire, limit = start_nearly_full_node("allkeys-lru")
    calls = []
    served.node.memory.evict_if_needed = lambda: calls.append(1) or True  # type: ignore[method-assign, func-returns-value]
    for number in range(100):
        wire.send(b"".join(encode_request([b"SET", b"k%d:%d" % (number, at), b"v" * 1000]) for at in range(50)))
        assert wire.take() == b"+OK\r\n" * 50
        assert served.node.memory.used <= limit + 2000
    held = len(served.node.databases[0])
    assert not calls and 800 < held < 1100
    assert served.node.stats.evicted_keys == 5001 - held


def test_evicting_a_watched_key_fails_exec() -> None:
    served, wire, _ = start_nearly_full_node("allkeys-lru")
    other = served.connect()
    other.execute("WATCH first")
    served.now_ms += 10_000
    wire.execute("PING x")
    served.node.key_access.tick()
    for number in range(2000):
        wire.send(encode_request([b"SET", b"k%d" % number, b"v" * 1000]))
    assert wire.take() == b"+OK\r\n" * 2000
    assert wire.execute("EXISTS first") == b":0\r\n"
    assert other.execute("MULTI", "GET k", "EXEC").endswith(b"*-1\r\n")


def test_read_evicts_first() -> None:
    _, wire, _ = start_nearly_full_node("volatile-random")
    assert wire.execute("SET k v EX 1000", "SETBIT big 16000000 0", "GET k") == b"+OK\r\n:0\r\n$-1\r\n"


def test_lowering_maxmemory_evicts_nothing_in_the_middle_of_a_transaction() -> None:
    _, wire, _ = start_nearly_full_node("allkeys-lru")
    replies = wire.execute("MULTI", "INCR x", "CONFIG SET maxmemory 1", "INCR x", "EXEC", "GET x")
    assert replies.endswith(b"*3\r\n:1\r\n+OK\r\n:2\r\n$-1\r\n")


def test_full_node_rejects_writes_and_serves_reads() -> None:
    _, wire, _ = start_nearly_full_node("noeviction")
    for number in range(2000):
        wire.send(encode_request([b"SET", b"k%d" % number, b"v" * 1000]))
    got = wire.take()
    assert 800 < got.count(b"+OK") < 1100 and got.endswith(b"'maxmemory'.\r\n")
    assert wire.execute("GET first", "SET a b", "DEL k0", "GET k0").count(b"-OOM") == 1
    wire.execute("DEL " + " ".join(f"k{number}" for number in range(200)))  # The test's own objects count too.
    assert wire.execute("SET a b") == b"+OK\r\n"
