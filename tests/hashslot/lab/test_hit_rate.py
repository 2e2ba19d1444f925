"""The lab's hit rate and evictions: counting them, filling on a miss, and not mistaking an eviction for a lost write."""

import asyncio
import random
from typing import Any

import pytest
from msgspec.structs import replace
from rich.console import Console

from hashslot.lab.cache_stats import CacheMeasurement, CacheTracker, judge_new_shard
from hashslot.lab.load import LoadGenerator
from hashslot.lab.load_spec import LoadSpec
from hashslot.lab.terminal import TerminalView
from tests.hashslot.lab.fake_nodes import FIRST, FakeNodes
from tests.hashslot.lab.pages import LabClient, start_lab
from tests.hashslot.lab.samples import make_stats

LIMITED = make_stats(requests=9000, hits=5000, misses=1000, evictions=700, maxmemory=1, maxmemory_policy="allkeys-lru")


def test_only_recent_changes_of_the_counters_count() -> None:
    tracker, later = CacheTracker(), replace(LIMITED, hits=5030, misses=1010, evictions=705)
    tracker.on_node_stats(0, "a", LIMITED, LIMITED)
    assert (tracker.hit_rate, tracker.eviction_count, tracker.evicting) == (None, 0, set())
    tracker.on_node_stats(1, "a", LIMITED, later)
    assert (tracker.hit_rate, tracker.eviction_count, tracker.evicting) == (0.75, 5, {"a"})
    restarted = replace(LIMITED, requests=4, hits=1, misses=3, evictions=0)
    tracker.on_node_stats(11, "a", later, restarted)
    assert (tracker.hit_rate, tracker.eviction_count, tracker.evicting) == (0.25, 5, set())
    tracker.on_node_stats(200, "a", restarted, later)
    assert (tracker.hit_rate, tracker.eviction_count) == (None, 710)


@pytest.mark.parametrize(
    ("before", "after", "answer"),
    [
        ({}, {}, "Yes: +4.6 ± 1.4 points."),
        ({}, {"is_full": False}, "Yes: +4.6 ± 1.4 points, or more."),
        ({}, {"hits": 5900}, "No measurable change: +0.7 ± 1.4 points."),
        ({"hits": 58, "reads": 100}, {"hits": 63, "reads": 100}, "No measurable change: +5.0 ± 13.4 points."),
        ({"hits": 0, "reads": 1}, {"hits": 1, "reads": 2}, "No measurable change"),
        ({}, {"hits": 5000}, "No: -8.3 ± 1.4 points."),
        ({}, {"hits": 5000, "is_full": False}, "Unclear: not every primary"),
        ({"is_full": False}, {}, "Unclear: not every primary"),
        ({"is_overloaded": True}, {}, "Unclear: the machine was overloaded"),
        ({}, {"is_overloaded": True}, "Yes: +4.6 ± 1.4 points, or more."),
        ({}, {"hits": 5900, "is_overloaded": True}, "Unclear: the machine was overloaded"),
    ],
)
def test_new_shard_helps_only_if_neither_chance_nor_warming_up_explains_the_gain(
    before: Any, after: Any, answer: str
) -> None:
    three, four = CacheMeasurement(3, 5830, 10_000, 4181), CacheMeasurement(4, 6290, 10_000, 5316)
    assert judge_new_shard(replace(three, **before), replace(four, **after)).startswith(answer)


@pytest.mark.parametrize(("fill", "commands", "hit_rate"), [(True, "GET SET GET GET GET", 0.75), (False, "GET " * 4, 0)])
def test_miss_is_followed_by_a_write_only_if_the_load_fills(fill: bool, commands: str, hit_rate: float) -> None:
    data = {}

    def answer(port: int, request: list[bytes]) -> Any:
        if request[0] == b"GET":
            return data.get(request[1])
        data[request[1]] = request[2]
        return "+OK"

    nodes = FakeNodes(answer)

    async def run() -> dict[str, Any]:
        generator = LoadGenerator(nodes.install(), LoadSpec(), random.Random(1))
        generator.set_slot_owners({(0, 16_383): FIRST})
        generator.set_load(LoadSpec(size=0, rate=1, fill=fill))  # An empty value is a hit too.
        generator._scheduler.cancel()
        for _ in range(4):
            generator.send_requests([("GET", "a")])
            await generator.wait_until_idle()
        await generator.close()
        return generator.finish_interval()

    assert asyncio.run(run())["hit_rate"] == hit_rate
    assert [command for _, command in nodes.requests_seen] == commands.split()


@pytest.mark.real
def test_full_cache_reports_hits_and_evictions_but_no_lost_writes() -> None:
    """With this policy, the nodes soon evict the lists of the checked writes too."""
    load = "uniform,keys=400,size=20kb,rate=300,reads=1,fill=yes"
    with start_lab("--nodes", "1", "--load", load, "--maxmemory", "2mb", "--maxmemory-policy", "allkeys-random") as url:
        client = LabClient(url)
        frame = client.until(lambda frame: frame["figures"]["evictions_in_all"] > 1000)
        (node,), figures = frame["nodes"], frame["figures"]
        assert 0 < frame["client"]["hit_rate"] < 0.35 and 0 < figures["hit_rate"] < 0.5
        assert node["maxmemory"] == 2 << 20 and node["evictions"] == figures["evictions"] and frame["writes"]["paused"]
        console = Console(width=80, record=True)
        console.print(TerminalView(console).render(frame))
        assert f"hit rate {frame['client']['hit_rate'] * 100:.1f} %   evictions " in console.export_text()
        client.do("load", load="keys=5,size=1,reads=1")
        acknowledged = frame["writes"]["acknowledged"]
        assert client.until(lambda frame: frame["writes"]["acknowledged"] > acknowledged + 50)["writes"]["lost"] == 0
        client.close()
