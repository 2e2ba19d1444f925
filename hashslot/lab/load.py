"""A load as applications make it, and what it meets: redirects, errors and latency. What is asked for is a line of text:

    zipf:1.1                            keys as unevenly as in Zipf's law with this exponent; 0 is evenly
    zipf:1.1,keys=100000,rate=2000      of so many keys, and so many requests a second
    zipf:1.4,split=8                    requests for the hottest key go to any of eight parts of it
    none                                nothing

`Load` and `Drawer` are pure; `Client` does I/O.
"""

from __future__ import annotations

import asyncio
import random
import time
from bisect import bisect
from collections import deque
from collections.abc import Collection, Mapping
from itertools import accumulate

from msgspec import Struct

from hashslot.cluster.slots import key_slot
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.lab.connections import Address, LabConnection, LabConnectionPool, NodeReplyError, NoReplyError

PREFIX = "lab:"
_KEY_TTL_S = 3600
"""Values of a load go by themselves after that, also in a cluster that is not ours."""
_LIMITS = {"keys": 10_000_000, "size": 1_000_000, "rate": 100_000, "split": 1000}
WORKERS = 32
"""So many requests are under way at most."""
_REQUEST_TIMEOUT_S = 1.0
_RETRY_DELAY_S = 0.02
_LATENCY_WINDOW_S = 10
"""Latency is told of so many."""
_REDIRECTS_BEFORE_DELAY = 5
"""A request that was sent on so often waits a little: the nodes have yet to agree."""


class InvalidLoadError(ValueError):
    """The text is no load; the message says what is wrong, and how one looks."""


class LoadSpec(Struct, frozen=True):
    """keys: how many. skew: exponent of Zipf's law. tags: the part of the keys that shares one of ten hash tags. size: of a
    value, in bytes. reads: the part of requests that reads. rate: requests a second. split: parts of the hottest key."""

    skew: float = 1.1
    keys: int = 10_000
    tags: float = 0.0
    size: int = 100
    reads: float = 0.8
    rate: int = 500
    split: int = 1

    def __str__(self) -> str:
        if not self.rate:
            return "none"
        usual = LoadSpec()
        rest = [
            f",{name}={getattr(self, name):g}"
            for name in ("keys", "tags", "size", "reads", "rate", "split")
            if getattr(self, name) != getattr(usual, name)
        ]
        return f"zipf:{self.skew:g}{''.join(rest)}"


def parse_load(text: str) -> LoadSpec:
    """BadLoad when it is none."""
    words = [word.strip() for word in text.lower().split(",") if word.strip()]
    found: dict[str, float] = {}
    for word in words:
        name, _, value = word.replace(":", "=").partition("=")
        if word in ("none", "uniform", "zipf"):
            found |= {"none": {"rate": 0.0}, "uniform": {"skew": 0.0}, "zipf": {}}[word]
            continue
        name = "skew" if name.strip() == "zipf" else name.strip()
        try:
            found[name] = float(value)
        except ValueError:
            raise InvalidLoadError(f"{word!r} is no part of a load: zipf:1.1,keys=10000,rate=500 is one") from None
        if name not in LoadSpec.__struct_fields__:
            raise InvalidLoadError(f"a load has no {name!r}: it has {', '.join(LoadSpec.__struct_fields__)}")
    for name, limit in {**_LIMITS, "skew": 5, "tags": 1, "reads": 1}.items():
        least = 1 if name in ("keys", "split") else 0
        if not least <= found.get(name, least) <= limit:
            raise InvalidLoadError(f"{name} of a load is between {least} and {limit:,}")
    whole = {name: int(value) if name in _LIMITS else value for name, value in found.items()}
    return LoadSpec(**whole)  # type: ignore[arg-type]


class RequestSampler:
    """The requests of a load, drawn one by one."""

    def __init__(self, load: LoadSpec, source: random.Random) -> None:
        self._load = load
        self._source = source
        self._cumulative_weights = list(accumulate((rank + 1) ** -load.skew for rank in range(load.keys)))
        self._value = b"x" * load.size

    def make_key(self, rank: int) -> str:
        """The name of the key that is asked for as the rank-th most often, counted from 0."""
        load = self._load
        if not rank and load.split > 1:
            return f"{PREFIX}0#{self._source.randrange(load.split)}"
        # Spread over the ranks evenly, whatever part of them it is.
        if int((rank + 1) * load.tags) > int(rank * load.tags):
            return f"{PREFIX}{{tag {rank % 10}}}:{rank}"
        return f"{PREFIX}{rank}"

    def next_request(self) -> tuple[str | bytes | int, ...]:
        """One request."""
        rank = bisect(self._cumulative_weights, self._source.random() * self._cumulative_weights[-1])
        key = self.make_key(min(rank, self._load.keys - 1))
        if self._source.random() < self._load.reads:
            return ("GET", key)
        return ("SET", key, self._value, "EX", _KEY_TTL_S)


class IntervalStats(Struct):
    """What the load met within one second. latencies: ms from when a request was due."""

    requests: int = 0
    errors: int = 0
    moved: int = 0
    ask: int = 0
    latencies: list[float] = []


class LoadGenerator:
    """Sends a load as a cluster's client does: it knows the slots, follows redirects, and asks again what failed. After a
    MOVED it asks who has which slots now."""

    def __init__(self, wires: LabConnectionPool, load: LoadSpec, source: random.Random) -> None:
        self._connections = wires
        self._source = source
        self._tasks: list[asyncio.Task[None]] = []
        self._refresh_task: asyncio.Task[None] | None = None
        self._owners: list[Address | None] = [None] * SLOT_COUNT
        self._intervals: deque[IntervalStats] = deque([IntervalStats()], _LATENCY_WINDOW_S)
        self.load = load
        self._sampler = RequestSampler(load, source)
        self.moved_count = self.ask_count = self.error_count = 0
        """How often nodes have answered so since the start."""

    def set_slot_owners(self, owners: Mapping[tuple[int, int], Address]) -> None:
        """What a client asks for at its start: who has which slots."""
        for (start, end), address in owners.items():
            self._owners[start : end + 1] = [address] * (end - start + 1)

    def set_members(self, addresses: Collection[Address]) -> None:
        """Who is in the cluster now: nobody else is asked any more."""
        self._connections.set_addresses(addresses)
        self._owners = [one if one in addresses else None for one in self._owners]

    def set_load(self, load: LoadSpec) -> None:
        """Go on with another load."""
        self.load = load
        self._sampler = RequestSampler(load, self._source)
        for task in self._tasks:
            task.cancel()
        self._tasks = [asyncio.create_task(self._run_worker(place)) for place in range(WORKERS)] if load.rate else []

    async def close(self) -> None:
        """Stop."""
        tasks = [*self._tasks, *([self._refresh_task] if self._refresh_task is not None else [])]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    async def _run_worker(self, place: int) -> None:
        """One of the workers, each with its part of the rate. A request that is late counts from when it was due."""
        every_s = WORKERS / self.load.rate
        due = time.monotonic() + every_s * place / WORKERS
        while True:
            await asyncio.sleep(max(0.0, due - time.monotonic()))
            request = self._sampler.next_request()
            await self._send(request)
            second = self._intervals[-1]
            second.requests += 1
            second.latencies.append((time.monotonic() - due) * 1000)
            due = max(due + every_s, time.monotonic() - _REQUEST_TIMEOUT_S)

    async def _send(self, request: tuple[str | bytes | int, ...]) -> None:
        """Until it is done."""
        slot = key_slot(str(request[1]).encode())
        target, asking, hops = self._owners[slot], False, 0
        while True:
            wire = (
                self._connections.get_connection(target) if target is not None else self._connections.get_random_connection()
            )
            try:
                await wire.execute([("ASKING",), request] if asking else [request], _REQUEST_TIMEOUT_S)
                return
            except NodeReplyError as refusal:
                asking = False
                kind, _, rest = str(refusal).partition(" ")
                if kind in ("MOVED", "ASK"):
                    target, asking = self._record_redirect(kind, rest, wire)
                    if kind == "MOVED":
                        self._owners[slot] = target
                        if self._refresh_task is None or self._refresh_task.done():
                            self._refresh_task = asyncio.create_task(self._refresh_slot_owners(target))
                    hops += 1
                    if hops % _REDIRECTS_BEFORE_DELAY == 0:
                        await asyncio.sleep(_RETRY_DELAY_S)
                    continue
            except NoReplyError:
                asking = False
                target = None  # Another node knows who has taken the place.
            self._intervals[-1].errors += 1
            self.error_count += 1
            await asyncio.sleep(_RETRY_DELAY_S)

    def _record_redirect(self, kind: str, rest: str, wire: LabConnection) -> tuple[Address, bool]:
        second = self._intervals[-1]
        if kind == "MOVED":
            self.moved_count += 1
            second.moved += 1
        else:
            self.ask_count += 1
            second.ask += 1
        host, _, port = rest.split()[1].rpartition(":")
        return (wire.address[0] if host in ("", "?") else host, int(port)), kind == "ASK"

    async def _refresh_slot_owners(self, address: Address) -> None:
        """Learn from this node who has which slots."""
        try:
            reply = await self._connections.get_connection(address).execute([("CLUSTER", "SLOTS")], _REQUEST_TIMEOUT_S)
        except (NoReplyError, NodeReplyError):
            return
        for start, end, (host, port, *_), *_ in reply:
            name = (host or b"").decode()
            self.set_slot_owners({(start, end): (address[0] if name in ("", "?") else name, port)})

    def finish_interval(self) -> dict[str, float | None]:
        """What the last second has brought, to be called once in each; latency of the last ten."""
        second = self._intervals[-1]
        latencies = sorted(one for past in self._intervals for one in past.latencies)

        def quantile(part: float) -> float | None:
            return round(latencies[min(len(latencies) - 1, int(len(latencies) * part))], 2) if latencies else None

        self._intervals.append(IntervalStats())
        return {
            "requests": second.requests,
            "errors": second.errors,
            "moved": second.moved,
            "ask": second.ask,
            "p50": quantile(0.5),
            "p99": quantile(0.99),
            "p999": quantile(0.999),
            "redirects_in_all": self.moved_count + self.ask_count,
            "errors_in_all": self.error_count,
        }
