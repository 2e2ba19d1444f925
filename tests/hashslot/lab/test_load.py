"""The load generator: parsing load descriptions, sampling requests and following redirects."""

from __future__ import annotations

import asyncio
import random
from collections import Counter
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock

import pytest

from hashslot.client import retrying
from hashslot.client.asynchronous import NoReplyError
from hashslot.client.replies import Address, NodeReplyError
from hashslot.cluster.slots import key_slot
from hashslot.lab import load as load_module
from hashslot.lab.load import LoadGenerator, RequestSampler
from hashslot.lab.load_spec import InvalidLoadError, LoadSpec, ReplaySpec, parse_load


@pytest.mark.parametrize(
    ("text", "load"),
    [
        ("zipf:1.4", LoadSpec(skew=1.4)),
        ("Zipf:1.4 , rate=2000,", LoadSpec(skew=1.4, rate=2000)),
        ("uniform,keys=50,size=0", LoadSpec(skew=0.0, keys=50, size=0)),
        ("skew=0.9,reads=1,tags=0.5,split=8", LoadSpec(skew=0.9, reads=1.0, tags=0.5, split=8)),
        ("hot=0.7,hotslot=4000,keys=1234567", LoadSpec(hot=0.7, hotslot=4000, keys=1_234_567)),
        ("Keys=My Keys.txt,rate=9", LoadSpec(key_source="My Keys.txt", rate=9)),
        ("File=C:\\A.log,speed=2.5,rdb=D.rdb", LoadSpec(replay=ReplaySpec("C:\\A.log", 2.5, "D.rdb"))),
        (
            "file=a,tag=U:{*}:*,tag=b:{*},repeat=No",
            LoadSpec(replay=ReplaySpec("a", tags=("U:{*}:*", "b:{*}"), repeat=False)),
        ),
        ("reads=1,Fill=Yes", LoadSpec(reads=1.0, fill=True)),
        ("keys=keys.txt,fill=yes", LoadSpec(key_source="keys.txt", fill=True)),
        ("replica-reads=0.5,local-cache=2s", LoadSpec(replica_reads=0.5, local_cache=2000)),
        ("file=a,replica-reads=1", LoadSpec(replay=ReplaySpec("a"), replica_reads=1.0)),
        ("none", LoadSpec(rate=0)),
        ("", LoadSpec()),
    ],
)
def test_load_descriptions_parse_and_round_trip(text: str, load: LoadSpec) -> None:
    assert parse_load(text) == load
    assert parse_load(str(load)).rate == load.rate
    assert not load.rate or parse_load(str(load)) == load


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("zipf:much", "Invalid --load 'zipf:much'. Example: zipf:1.1"),
        ("pace=3", "Unknown --load parameter 'pace'"),
        ("speed=3", "speed applies only to the replay of a log"),
        ("file=a.log,rate=5", "rate does not apply to file="),
        ("file=a.log,speed=0", "speed must be between 0.01 and 10,000"),
        ("file=a.log,repeat=2", "repeat must be yes or no"),
        ("zipf:1.4,keys=keys.txt", "skew does not apply to the keys of keys.txt"),
        ("keys=redis://:secret@127.0.0.1:1", "the password in HASHSLOT_AUTH"),
        ("fill=1", "fill must be yes or no"),
        ("file=a.log,fill=yes", "fill does not apply to file="),
        ("keys=0", "keys must be between 1 and"),
        ("rate=inf", "rate must be between 0 and"),
        ("reads=nan", "reads must be between"),
    ],
)
def test_invalid_load_description_is_rejected(text: str, cause: str) -> None:
    with pytest.raises(InvalidLoadError, match=cause):
        parse_load(text)


def test_key_frequencies_follow_the_zipf_distribution() -> None:
    sampler = RequestSampler(LoadSpec(skew=1.0, keys=100, reads=0.5), random.Random(1))
    requests = [sampler.next_request() for _ in range(20_000)]
    keys = Counter(str(request[1]) for request in requests)
    assert 1.8 < keys["lab:0"] / keys["lab:1"] < 2.2 and len(keys) == 100
    assert 0.48 < sum(request[0] == "GET" for request in requests) / len(requests) < 0.52


def test_keys_of_a_file_are_requested_by_their_weights() -> None:
    sampler = RequestSampler(LoadSpec(), random.Random(1), {b"\xff": 3.0, b"b": 1.0})
    keys = Counter(sampler.next_request()[1] for _ in range(4000))
    assert keys.keys() == {b"\xff", b"b"} and 2900 < keys[b"\xff"] < 3100


def test_hot_key_is_split_and_keys_get_hash_tags() -> None:
    sampler = RequestSampler(LoadSpec(split=3, tags=0.5), random.Random(1))
    assert {sampler.make_key(0) for _ in range(50)} == {"lab:0#0", "lab:0#1", "lab:0#2"}
    tagged = [rank for rank in range(1, 101) if "{" in sampler.make_key(rank)]
    assert len(tagged) == 50


def test_hot_spot_gets_its_share_in_its_slots() -> None:
    sampler = RequestSampler(LoadSpec(hot=0.7, hotslot=4000), random.Random(1))
    hot = [key for _, key, *_ in (sampler.next_request() for _ in range(5000)) if "hot" in key]
    assert 3400 < len(hot) < 3600 and len(set(hot)) == 24
    assert all(4000 <= key_slot(key.encode()) < 6048 for key in hot)


FIRST, SECOND = ("127.0.0.1", 1), ("127.0.0.1", 2)


class FakeConnectionPool:
    """Replaces `AsyncConnectionPool` with two nodes. The first replies with `error`, or not at all if that is None."""

    def __init__(self, error: str | None, slots: Any = ()) -> None:
        self.error, self.slots = error, slots
        self.requests_seen: list[tuple[int, str]] = []

    def get_random_connection(self) -> Any:
        return self.get_connection(SECOND)

    def get_connection(self, address: Address) -> Any:
        async def execute(requests: Any, timeout_s: float) -> Any:
            self.requests_seen.append((address[1], "CLUSTER"))
            return self.slots

        async def execute_all(requests: Any, timeout_s: float) -> list[Any]:
            self.requests_seen += [(address[1], args[0]) for args in requests]
            if address == FIRST and self.error is None:
                raise NoReplyError("no reply")
            return [NodeReplyError(self.error) if address == FIRST else b"OK" for _ in requests]

        return SimpleNamespace(address=address, is_busy=False, execute=execute, execute_all=execute_all)


def send_one_by_one(nodes: FakeConnectionPool, keys: str) -> LoadGenerator:
    async def run() -> LoadGenerator:
        client = LoadGenerator(nodes, LoadSpec(), random.Random(1))
        client.set_slot_owners({(0, 16_383): FIRST})
        for key in keys:
            client.send_requests([("GET", key)])
            for _ in range(10):
                await asyncio.sleep(0)
        await client.close()
        return client

    return asyncio.run(run())


def test_moved_reply_refreshes_the_slot_map() -> None:
    nodes = FakeConnectionPool("MOVED 15495 :2", [[0, 16_383, [b"", 2, b"id"], [b"127.0.0.1", 1, b"other", []]]])
    client = send_one_by_one(nodes, "abc")
    assert (client.moved_count, client.ask_count, client.error_count) == (1, 0, 0)
    assert sorted(nodes.requests_seen) == [(1, "GET"), (2, "CLUSTER"), (2, "GET"), (2, "GET"), (2, "GET")]


def test_ask_reply_redirects_only_one_request() -> None:
    nodes = FakeConnectionPool("ASK 15495 :2")
    client = send_one_by_one(nodes, "aa")
    assert (client.moved_count, client.ask_count, client.error_count) == (0, 2, 0)
    assert nodes.requests_seen == [(1, "GET"), (2, "ASKING"), (2, "GET")] * 2


def run_on_simulated_time(
    monkeypatch: Any, owners: Any, tick_s: float, duration_s: float, fanout: int = 1
) -> dict[str, Any]:
    """Return the statistics of 500 uniform requests per second, if each of the generator's ticks takes `tick_s`."""
    clock, real_sleep = SimpleNamespace(now_s=0.0), asyncio.sleep

    async def sleep(delay_s: float) -> None:
        due_s = clock.now_s + delay_s
        await real_sleep(0)
        clock.now_s += tick_s if delay_s < 2 * load_module._TICK_S else 0
        while clock.now_s < due_s:
            await real_sleep(0)

    async def run() -> dict[str, Any]:
        client = LoadGenerator(FakeConnectionPool(None), LoadSpec(skew=0, fanout=fanout), random.Random(1))
        client.set_slot_owners(owners)
        client.set_load(client.load)
        while clock.now_s < duration_s:
            await real_sleep(0)
        result = client.finish_interval()
        await client.close()
        return result

    for module in (load_module, retrying):
        monkeypatch.setattr(module, "time", SimpleNamespace(monotonic=lambda: clock.now_s))
    monkeypatch.setattr(asyncio, "sleep", sleep)
    return asyncio.run(run())


def test_dead_shard_costs_only_its_share_however_long_the_interval_is(monkeypatch: Any) -> None:
    result = run_on_simulated_time(monkeypatch, {(0, 4095): FIRST, (4096, 16_383): SECOND}, 0.01, 1.8)
    assert 490 <= result["requests"] + result["errors"] <= 500 and 100 < result["errors"] < 150
    assert result["p99_1s"] >= 1000 and not result["behind"]


def test_starved_generator_says_so_instead_of_blaming_the_cluster(monkeypatch: Any) -> None:
    result = run_on_simulated_time(monkeypatch, {(0, 16_383): SECOND}, 0.5, 10)
    assert result["behind"] and result["requests"] < 300 and result["errors"] == 0


@pytest.mark.parametrize(("fanout", "is_slow"), [(1, False), (16, True)])
def test_fan_out_waits_for_its_slowest_request_at_the_same_rate(monkeypatch: Any, fanout: int, is_slow: bool) -> None:
    result = run_on_simulated_time(monkeypatch, {(0, 4095): FIRST, (4096, 16_383): SECOND}, 0.01, 3, fanout)
    assert 480 <= result["requests"] + result["errors"] <= 500
    assert (result["p50"] >= 1000) == is_slow


def test_running_replay_looks_for_replicas_once_it_is_to_read_from_them(monkeypatch: Any) -> None:
    replay = SimpleNamespace(log=SimpleNamespace(_refresh_slot_map=AsyncMock()), run=asyncio.Event().wait)
    monkeypatch.setattr(load_module, "LabReplay", lambda *_: replay)

    async def run() -> None:
        client = LoadGenerator(FakeConnectionPool(None), LoadSpec(), random.Random(1))
        for text, is_refreshed in (("file=a", False), ("file=a,replica-reads=1", True)):
            client.set_load(parse_load(text))
            await asyncio.sleep(0)
            assert replay.log._refresh_slot_map.called == is_refreshed
        await client.close()

    asyncio.run(run())


def test_writes_after_misses_do_not_dilute_the_latency_of_a_fan_out() -> None:
    async def execute_all(requests: Any, timeout_s: float) -> list[Any]:
        return [None] * len(requests)

    async def run() -> list[Any]:
        nodes: Any = FakeConnectionPool(None)
        nodes.get_connection = lambda address: SimpleNamespace(address=address, is_busy=False, execute_all=execute_all)
        client = LoadGenerator(nodes, parse_load("fanout=4,fill=yes,reads=1"), random.Random(1))
        client.set_slot_owners({(0, 16_383): FIRST})
        log = client.start_log()
        client.set_load(client.load)
        while all(record.is_read for record in log.records):
            await asyncio.sleep(0)
        await client.close()
        return log.records

    assert {record.is_read for record in asyncio.run(run()) if record.has_latency} == {True}
