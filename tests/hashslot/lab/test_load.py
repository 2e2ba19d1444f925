"""The load generator: parsing load descriptions, sampling requests and following redirects."""

import asyncio
import random
from collections import Counter
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest
from msgspec.structs import replace

from hashslot.client import retrying
from hashslot.client.options import ConnectOptions
from hashslot.cluster.slots import key_slot
from hashslot.lab import load as load_module
from hashslot.lab.load import LoadGenerator
from hashslot.lab.load_spec import InvalidLoadError, LoadSpec, ReplaySpec, parse_load
from hashslot.lab.sampler import KeyNaming, RequestSampler
from tests.hashslot.lab.fake_nodes import DROP, FIRST, HANG, SECOND, FakeNodes, fail_first, serve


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
        ("rate=MAX,depth=4,connections=2", LoadSpec(is_paced=False, depth=4, connections=2)),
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
        ("rate=max,fanout=4", "fanout needs a fixed rate"),
        ("connections=0", "connections must be between 1 and"),
        ("keys=0", "keys must be between 1 and"),
        ("rate=inf", "rate must be between 0 and"),
        ("reads=nan", "reads must be between"),
    ],
)
def test_invalid_load_description_is_rejected(text: str, cause: str) -> None:
    with pytest.raises(InvalidLoadError, match=cause):
        parse_load(text)


def draw(sampler: RequestSampler, count: int) -> list[Any]:
    return [unit.requests[0] for unit in sampler.draw(count)]


def test_key_frequencies_follow_the_zipf_distribution() -> None:
    sampler = RequestSampler(LoadSpec(skew=1.0, keys=100, reads=0.5), random.Random(1))
    requests = draw(sampler, 20_000)
    keys = Counter(str(request[1]) for request in requests)
    assert 1.8 < keys["lab:0"] / keys["lab:1"] < 2.2 and len(keys) == 100
    assert 0.48 < sum(request[0] == "GET" for request in requests) / len(requests) < 0.52


def test_keys_of_a_file_are_requested_by_their_weights() -> None:
    sampler = RequestSampler(LoadSpec(), random.Random(1), {b"\xff": 3.0, b"b": 1.0})
    keys = Counter(request[1] for request in draw(sampler, 4000))
    assert keys.keys() == {b"\xff", b"b"} and 2900 < keys[b"\xff"] < 3100


def test_hot_key_is_split() -> None:
    sampler = RequestSampler(LoadSpec(split=3, keys=2), random.Random(1))
    assert (
        {request[1] for request in draw(sampler, 200)}
        == {"lab:0#0", "lab:0#1", "lab:0#2", "lab:1"}
        == set(sampler.list_keys())
    )


@pytest.mark.parametrize("tags", [0.1, 0.2, 0.5, 1])
def test_tagged_keys_share_ten_tags_evenly(tags: float) -> None:
    keys = RequestSampler(LoadSpec(keys=1000, tags=tags), random.Random(1)).list_keys()
    assert list(Counter(key_slot(key.encode()) for key in keys if "{" in key).values()) == [100 * tags] * 10


def test_seed_decides_which_popular_keys_share_a_shard() -> None:
    samplers = (RequestSampler(LoadSpec(), random.Random(1), naming=KeyNaming(seed=seed)) for seed in range(400))
    shards = [[key_slot(sampler.make_key(rank).encode()) // 4096 for rank in (0, 1)] for sampler in samplers]
    assert 70 < sum(first == second for first, second in shards) < 130


def test_confined_keys_of_a_file_keep_their_slots() -> None:
    keys = [b"plain", b"user:{7}:cart"]
    sampler = RequestSampler(LoadSpec(), random.Random(1), dict.fromkeys(keys, 1.0), KeyNaming("own:", is_confined=True))
    assert list(sampler.list_keys()) == [b"own:{plain}", b"own:user:{7}:cart"]
    assert list(map(key_slot, sampler.list_keys())) == list(map(key_slot, keys))


def test_hot_spot_gets_its_share_in_its_slots() -> None:
    sampler = RequestSampler(LoadSpec(hot=0.7, hotslot=4000), random.Random(1))
    hot = [key for _, key, *_ in draw(sampler, 5000) if "hot" in key]
    assert 3400 < len(hot) < 3600 and len(set(hot)) == 24
    assert all(4000 <= key_slot(key.encode()) < 6048 for key in hot)


def test_hot_spot_from_the_last_slot_stays_at_the_end() -> None:
    sampler = RequestSampler(LoadSpec(hot=1, hotslot=16_383), random.Random(1))
    assert all(key_slot(key.encode()) >= 14_336 for _, key, *_ in draw(sampler, 200))


def send_one_by_one(nodes: FakeNodes, keys: str) -> LoadGenerator:
    async def run() -> LoadGenerator:
        client = LoadGenerator(nodes.install(), LoadSpec(), random.Random(1))
        client.set_slot_owners({(0, 16_383): FIRST})
        for key in keys:
            client.send_requests([("GET", key)])
            await client.wait_until_idle()
        await client.close()
        return client

    return asyncio.run(run())


def test_moved_reply_refreshes_the_slot_map() -> None:
    nodes = FakeNodes(fail_first("-MOVED 15495 :2"), [[0, 16_383, [b"", 2, b"id"], [b"127.0.0.1", 1, b"other", []]]])
    client = send_one_by_one(nodes, "abc")
    assert (client.moved_count, client.ask_count, client.error_count) == (1, 0, 0)
    assert sorted(nodes.requests_seen) == [(1, "GET"), (2, "CLUSTER"), (2, "GET"), (2, "GET"), (2, "GET")]


def test_ask_reply_redirects_only_one_request() -> None:
    nodes = FakeNodes(fail_first("-ASK 15495 :2"))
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
        client = LoadGenerator(FakeNodes(fail_first(DROP)).install(), LoadSpec(skew=0, fanout=fanout), random.Random(1))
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
        client = LoadGenerator(FakeNodes(fail_first(DROP)).install(), LoadSpec(), random.Random(1))
        for text, is_refreshed in (("file=a", False), ("file=a,replica-reads=1", True)):
            client.set_load(parse_load(text))
            await asyncio.sleep(0)
            assert replay.log._refresh_slot_map.called == is_refreshed
        await client.close()

    asyncio.run(run())


def test_node_that_hangs_is_asked_for_the_slot_map_on_one_connection_only() -> None:
    async def run() -> None:
        reply = asyncio.get_running_loop().create_future()
        connection = SimpleNamespace(address=FIRST, is_busy=False, execute=Mock(return_value=reply))
        client = LoadGenerator(SimpleNamespace(get_connection=lambda _: connection), LoadSpec(), random.Random(1))
        first = asyncio.create_task(client._refresh_slot_map(FIRST))
        await asyncio.sleep(0)
        await client._refresh_slot_map(FIRST)
        assert connection.execute.call_count == 1
        reply.set_result([])
        await first
        await client._refresh_slot_map(FIRST)
        assert connection.execute.call_count == 2

    asyncio.run(run())


def test_writes_after_misses_do_not_dilute_the_latency_of_a_fan_out() -> None:
    async def run() -> list[Any]:
        nodes = FakeNodes(lambda port, request: None).install()
        client = LoadGenerator(nodes, parse_load("fanout=4,fill=yes,reads=1"), random.Random(1))
        client.set_slot_owners({(0, 16_383): FIRST})
        log = client.start_log()
        client.set_load(client.load)
        while all(record.is_read for record in log.records):
            await asyncio.sleep(0)
        await client.close()
        return log.records

    assert {record.is_read for record in asyncio.run(run()) if record.has_latency} == {True}


def run_load(nodes: FakeNodes, text: str, is_done: Any, **options: Any) -> tuple[LoadGenerator, list[Any]]:
    """Send the load `text` to two nodes until `is_done(generator, records)`, and let its requests end."""

    async def run() -> tuple[LoadGenerator, list[Any]]:
        client = LoadGenerator(nodes.install(), parse_load(text), random.Random(1), **options)
        client.set_slot_owners({(0, 8191): FIRST, (8192, 16_383): SECOND})
        log = client.start_log()
        client.set_load(client.load)
        async with asyncio.timeout(60):
            while not is_done(client, log.records):
                await asyncio.sleep(0.001)
            client.set_load(replace(client.load, rate=0))
            await client.wait_until_idle()
        await client.close()
        return client, log.records

    return asyncio.run(run())


@pytest.mark.parametrize("rate", ["20000", "max"])
def test_load_keeps_to_its_connections_and_depth_and_counts_every_reply(rate: str) -> None:
    nodes = FakeNodes(serve)
    client, records = run_load(nodes, f"uniform,rate={rate},connections=3,depth=8", lambda _, records: len(records) > 500)
    assert (nodes.connection_count, max(len(requests) for _, requests in nodes.pipelines)) == (6, 8)
    assert sum(record.count for record in records) == len(nodes.requests_seen)
    assert (client.hit_count, client.miss_count) == (sum(command == "GET" for _, command in nodes.requests_seen), 0)


def test_unpaced_load_does_not_count_a_refused_request_as_served() -> None:
    nodes = FakeNodes(lambda port, request: "-OOM no room" if request[0] == b"SET" else b"value")
    client, records = run_load(nodes, "uniform,rate=max", lambda client, _: client.error_count > 100, timeout_s=0.1)
    served_count = sum(record.count for record in records if record.is_served)
    assert served_count == sum(command == "GET" for _, command in nodes.requests_seen)
    assert client.error_count == sum(not record.is_served for record in records)


def test_hanging_node_holds_back_an_unpaced_load_until_its_requests_are_abandoned() -> None:
    nodes = FakeNodes(fail_first(HANG))
    load = "uniform,rate=max,connections=2,depth=4"
    _, records = run_load(nodes, load, lambda client, _: client.error_count, timeout_s=0.3)
    first_failure = next(index for index, record in enumerate(records) if record.has_failed)
    assert sum(record.count for record in records[:first_failure]) < 2000
    assert records[first_failure].ended_s - records[first_failure].due_s >= 0.3


def test_unpaced_load_finds_the_successor_of_a_hanging_node_before_its_requests_time_out() -> None:
    def find_first_of_hanging_node(_: LoadGenerator | None, records: list[Any]) -> Any:
        return next((record for record in records if record.slot < 8192), None)

    nodes = FakeNodes(fail_first(HANG), [[0, 16_383, [b"", 2]]])
    _, records = run_load(nodes, "uniform,rate=max,connections=2,depth=4", find_first_of_hanging_node, timeout_s=2)
    first = find_first_of_hanging_node(None, records)
    assert (first.node, first.has_failed) == (SECOND, False)


def test_unpaced_load_of_large_values_uses_fewer_connections() -> None:
    nodes = FakeNodes(serve)
    run_load(nodes, "uniform,rate=max,reads=1,size=1mb", lambda _, records: len(records) > 100)
    assert nodes.connection_count == 2  # One for each node.


def test_reads_from_replicas_follow_the_login_and_readonly() -> None:
    nodes = FakeNodes(serve, [[0, 16_383, [b"", 1], [b"", 2]]])
    access = ConnectOptions(password="secret")
    run_load(nodes, "reads=1,replica-reads=1,connections=1", lambda _, records: len(records) > 50, access=access)
    assert (2, [[b"AUTH", b"secret"], [b"READONLY"]]) in nodes.pipelines


def test_refused_login_fails_the_requests_without_sending_them() -> None:
    nodes = FakeNodes(lambda port, request: "-WRONGPASS no")
    _, records = run_load(nodes, "", lambda _, records: records, access=ConnectOptions(password="x"), timeout_s=0.1)
    assert not any(record.is_served for record in records)
    assert {command for _, command in nodes.requests_seen} <= {"AUTH", "CLUSTER"}
