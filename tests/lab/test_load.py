"""The load generator: parsing load descriptions, sampling requests and following redirects."""

from __future__ import annotations

import asyncio
import random
from collections import Counter
from typing import Any

import pytest

from hashslot.admin.async_connections import Address, NodeReplyError
from hashslot.cluster.slots import key_slot
from hashslot.lab.load import InvalidLoadError, LoadGenerator, LoadSpec, RequestSampler, parse_load


@pytest.mark.parametrize(
    ("text", "load"),
    [
        ("zipf:1.4", LoadSpec(skew=1.4)),
        ("Zipf:1.4 , rate=2000,", LoadSpec(skew=1.4, rate=2000)),
        ("uniform,keys=50,size=0", LoadSpec(skew=0.0, keys=50, size=0)),
        ("skew=0.9,reads=1,tags=0.5,split=8", LoadSpec(skew=0.9, reads=1.0, tags=0.5, split=8)),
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
        ("speed=3", "Unknown --load parameter 'speed'"),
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


def test_hot_key_is_split_and_keys_get_hash_tags() -> None:
    sampler = RequestSampler(LoadSpec(split=3, tags=0.5), random.Random(1))
    assert {sampler.make_key(0) for _ in range(50)} == {"lab:0#0", "lab:0#1", "lab:0#2"}
    tagged = [rank for rank in range(1, 101) if "{" in sampler.make_key(rank)]
    assert len(tagged) == 50


class FakeConnectionPool:
    """Replaces `AsyncConnectionPool` with two nodes: the second owns all slots, and the first redirects to it."""

    OWNER = ("127.0.0.1", 2)

    def __init__(self) -> None:
        self.address: Address = ("127.0.0.1", 1)
        self.requests_seen: list[tuple[int, str]] = []

    def get_connection(self, address: Address) -> FakeConnectionPool:
        self.address = address
        return self

    async def execute(self, requests: Any, timeout_s: float) -> Any:
        address, args = self.address, requests[-1]
        self.requests_seen.append((address[1], str(args[0])))
        await asyncio.sleep(0)
        if args[0] == "CLUSTER":
            return [[0, 16_383, [b"", 2, b"id"], [b"127.0.0.1", 1, b"other", []]]]
        if address != self.OWNER:
            raise NodeReplyError(f"MOVED {key_slot(str(args[1]).encode())} :2")
        return b"OK"


def test_moved_reply_refreshes_the_slot_map() -> None:
    nodes = FakeConnectionPool()

    async def run() -> LoadGenerator:
        client = LoadGenerator(nodes, LoadSpec(), random.Random(1))  # type: ignore[arg-type]
        client.set_slot_owners({(0, 16_383): ("127.0.0.1", 1)})
        for key in ("a", "b", "c"):
            await client._send(("GET", key))
            await asyncio.sleep(0.001)
        return client

    client = asyncio.run(run())
    assert (client.moved_count, client.ask_count, client.error_count) == (1, 0, 0)
    assert sorted(nodes.requests_seen) == [(1, "GET"), (2, "CLUSTER"), (2, "GET"), (2, "GET"), (2, "GET")]
