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
from hashslot.lab.connections import Address, Lost, Refused, Wire, Wires

PREFIX = "lab:"
_KEPT_S = 3600
"""Values of a load go by themselves after that, also in a cluster that is not ours."""
_LIMITS = {"keys": 10_000_000, "size": 1_000_000, "rate": 100_000, "split": 1000}
WORKERS = 32
"""So many requests are under way at most."""
_PATIENCE_S = 1.0
_PAUSE_S = 0.02
_SECONDS = 10
"""Latency is told of so many."""
_HOPS = 5
"""A request that was sent on so often waits a little: the nodes have yet to agree."""


class BadLoad(ValueError):
    """The text is no load; the message says what is wrong, and how one looks."""


class Load(Struct, frozen=True):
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
        usual = Load()
        rest = [
            f",{name}={getattr(self, name):g}"
            for name in ("keys", "tags", "size", "reads", "rate", "split")
            if getattr(self, name) != getattr(usual, name)
        ]
        return f"zipf:{self.skew:g}{''.join(rest)}"


def parse_load(text: str) -> Load:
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
            raise BadLoad(f"{word!r} is no part of a load: zipf:1.1,keys=10000,rate=500 is one") from None
        if name not in Load.__struct_fields__:
            raise BadLoad(f"a load has no {name!r}: it has {', '.join(Load.__struct_fields__)}")
    for name, limit in {**_LIMITS, "skew": 5, "tags": 1, "reads": 1}.items():
        least = 1 if name in ("keys", "split") else 0
        if not least <= found.get(name, least) <= limit:
            raise BadLoad(f"{name} of a load is between {least} and {limit:,}")
    whole = {name: int(value) if name in _LIMITS else value for name, value in found.items()}
    return Load(**whole)  # type: ignore[arg-type]


class Drawer:
    """The requests of a load, drawn one by one."""

    def __init__(self, load: Load, source: random.Random) -> None:
        self._load = load
        self._source = source
        self._heights = list(accumulate((rank + 1) ** -load.skew for rank in range(load.keys)))
        self._value = b"x" * load.size

    def key(self, rank: int) -> str:
        """The name of the key that is asked for as the rank-th most often, counted from 0."""
        load = self._load
        if not rank and load.split > 1:
            return f"{PREFIX}0#{self._source.randrange(load.split)}"
        # Spread over the ranks evenly, whatever part of them it is.
        if int((rank + 1) * load.tags) > int(rank * load.tags):
            return f"{PREFIX}{{tag {rank % 10}}}:{rank}"
        return f"{PREFIX}{rank}"

    def draw(self) -> tuple[str | bytes | int, ...]:
        """One request."""
        rank = bisect(self._heights, self._source.random() * self._heights[-1])
        key = self.key(min(rank, self._load.keys - 1))
        if self._source.random() < self._load.reads:
            return ("GET", key)
        return ("SET", key, self._value, "EX", _KEPT_S)


class Second(Struct):
    """What the load met within one second. latencies: ms from when a request was due."""

    requests: int = 0
    errors: int = 0
    moved: int = 0
    ask: int = 0
    latencies: list[float] = []


class Client:
    """Sends a load as a cluster's client does: it knows the slots, follows redirects, and asks again what failed. After a
    MOVED it asks who has which slots now."""

    def __init__(self, wires: Wires, load: Load, source: random.Random) -> None:
        self._wires = wires
        self._source = source
        self._tasks: list[asyncio.Task[None]] = []
        self._asking: asyncio.Task[None] | None = None
        self._owners: list[Address | None] = [None] * SLOT_COUNT
        self._seconds: deque[Second] = deque([Second()], _SECONDS)
        self.load = load
        self._drawer = Drawer(load, source)
        self.moved = self.asked = self.errors = 0
        """How often nodes have answered so since the start."""

    def know(self, owners: Mapping[tuple[int, int], Address]) -> None:
        """What a client asks for at its start: who has which slots."""
        for (start, end), address in owners.items():
            self._owners[start : end + 1] = [address] * (end - start + 1)

    def meet(self, addresses: Collection[Address]) -> None:
        """Who is in the cluster now: nobody else is asked any more."""
        self._wires.keep(addresses)
        self._owners = [one if one in addresses else None for one in self._owners]

    def change(self, load: Load) -> None:
        """Go on with another load."""
        self.load = load
        self._drawer = Drawer(load, self._source)
        for task in self._tasks:
            task.cancel()
        self._tasks = [asyncio.create_task(self._work(place)) for place in range(WORKERS)] if load.rate else []

    async def close(self) -> None:
        """Stop."""
        tasks = [*self._tasks, *([self._asking] if self._asking is not None else [])]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    async def _work(self, place: int) -> None:
        """One of the workers, each with its part of the rate. A request that is late counts from when it was due."""
        every_s = WORKERS / self.load.rate
        due = time.monotonic() + every_s * place / WORKERS
        while True:
            await asyncio.sleep(max(0.0, due - time.monotonic()))
            request = self._drawer.draw()
            await self._send(request)
            second = self._seconds[-1]
            second.requests += 1
            second.latencies.append((time.monotonic() - due) * 1000)
            due = max(due + every_s, time.monotonic() - _PATIENCE_S)

    async def _send(self, request: tuple[str | bytes | int, ...]) -> None:
        """Until it is done."""
        slot = key_slot(str(request[1]).encode())
        target, asking, hops = self._owners[slot], False, 0
        while True:
            wire = self._wires.to(target) if target is not None else self._wires.any()
            try:
                await wire.ask([("ASKING",), request] if asking else [request], _PATIENCE_S)
                return
            except Refused as refusal:
                asking = False
                kind, _, rest = str(refusal).partition(" ")
                if kind in ("MOVED", "ASK"):
                    target, asking = self._redirected(kind, rest, wire)
                    if kind == "MOVED":
                        self._owners[slot] = target
                        if self._asking is None or self._asking.done():
                            self._asking = asyncio.create_task(self._ask_owners(target))
                    hops += 1
                    if hops % _HOPS == 0:
                        await asyncio.sleep(_PAUSE_S)
                    continue
            except Lost:
                asking = False
                target = None  # Another node knows who has taken the place.
            self._seconds[-1].errors += 1
            self.errors += 1
            await asyncio.sleep(_PAUSE_S)

    def _redirected(self, kind: str, rest: str, wire: Wire) -> tuple[Address, bool]:
        second = self._seconds[-1]
        if kind == "MOVED":
            self.moved += 1
            second.moved += 1
        else:
            self.asked += 1
            second.ask += 1
        host, _, port = rest.split()[1].rpartition(":")
        return (wire.address[0] if host in ("", "?") else host, int(port)), kind == "ASK"

    async def _ask_owners(self, address: Address) -> None:
        """Learn from this node who has which slots."""
        try:
            reply = await self._wires.to(address).ask([("CLUSTER", "SLOTS")], _PATIENCE_S)
        except (Lost, Refused):
            return
        for start, end, (host, port, *_), *_ in reply:
            name = (host or b"").decode()
            self.know({(start, end): (address[0] if name in ("", "?") else name, port)})

    def next_second(self) -> dict[str, float | None]:
        """What the last second has brought, to be called once in each; latency of the last ten."""
        second = self._seconds[-1]
        latencies = sorted(one for past in self._seconds for one in past.latencies)

        def quantile(part: float) -> float | None:
            return round(latencies[min(len(latencies) - 1, int(len(latencies) * part))], 2) if latencies else None

        self._seconds.append(Second())
        return {
            "requests": second.requests, "errors": second.errors, "moved": second.moved, "ask": second.ask,
            "p50": quantile(0.5), "p99": quantile(0.99), "p999": quantile(0.999),
            "redirects_in_all": self.moved + self.asked, "errors_in_all": self.errors,
        }
