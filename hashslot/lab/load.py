"""A load generator that behaves like an application, and measures redirects, errors and latency.

A load is described by one line of text:

    zipf:1.1                            Zipf-distributed keys with this exponent; 0 is uniform
    zipf:1.1,keys=100000,rate=2000      with this many keys and requests per second
    zipf:1.4,split=8                    the hottest key is split into eight keys
    none                                no load

`LoadSpec` and `RequestSampler` are pure. `LoadGenerator` performs I/O: sockets.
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

from hashslot.admin.async_connections import (
    Address,
    AsyncConnection,
    AsyncConnectionPool,
    NodeReplyError,
    NoReplyError,
    parse_redirect_target,
)
from hashslot.cluster.slots import key_slot
from hashslot.gossip.messages import SLOT_COUNT

PREFIX = "lab:"
_KEY_TTL_S = 3600
"""Generated keys expire, so that they do not stay forever in a cluster that the lab does not own."""
_LIMITS = {"keys": 10_000_000, "size": 1_000_000, "rate": 100_000, "split": 1000}
WORKERS = 32
"""The maximum number of requests in flight."""
_REQUEST_TIMEOUT_S = 1.0
_RETRY_DELAY_S = 0.02
_LATENCY_WINDOW_S = 10
"""Latency percentiles cover this many seconds."""
_REDIRECTS_BEFORE_DELAY = 5
"""After this many redirects a request waits briefly, because the nodes do not agree on the owner yet."""


class InvalidLoadError(ValueError):
    """The load description is invalid. The message says why and shows the expected form."""


class LoadSpec(Struct, frozen=True):
    """The parameters of a load.

    Attributes:
        skew: The Zipf exponent of key popularity.
        keys: The number of distinct keys.
        tags: The fraction of keys that use one of ten hash tags.
        size: The value size in bytes.
        reads: The fraction of requests that are reads.
        rate: Requests per second.
        split: The number of keys that the hottest key is split into.
    """

    skew: float = 1.1
    keys: int = 10_000
    tags: float = 0.0
    size: int = 100
    reads: float = 0.8
    rate: int = 500
    split: int = 1

    def __str__(self) -> str:
        """Return the load in `--load` syntax, such as "zipf:1.1,rate=2000", or "none" if the rate is 0."""
        if not self.rate:
            return "none"
        defaults = LoadSpec()
        overrides = [
            f",{name}={getattr(self, name):g}"
            for name in ("keys", "tags", "size", "reads", "rate", "split")
            if getattr(self, name) != getattr(defaults, name)
        ]
        return f"zipf:{self.skew:g}{''.join(overrides)}"


def parse_load(text: str) -> LoadSpec:
    """Parse a load description such as "zipf:1.1,keys=10000,rate=500".

    Raises: InvalidLoadError if a parameter is unknown, malformed or out of range.
    """
    tokens = [token.strip() for token in text.lower().split(",") if token.strip()]
    values: dict[str, float] = {}
    for token in tokens:
        name, _, value = token.replace(":", "=").partition("=")
        if token in ("none", "uniform", "zipf"):
            values |= {"none": {"rate": 0.0}, "uniform": {"skew": 0.0}, "zipf": {}}[token]
            continue
        name = "skew" if name.strip() == "zipf" else name.strip()
        try:
            values[name] = float(value)
        except ValueError:
            raise InvalidLoadError(f"Invalid --load {token!r}. Example: zipf:1.1,keys=10000,rate=500") from None
        if name not in LoadSpec.__struct_fields__:
            raise InvalidLoadError(
                f"Unknown --load parameter {name!r}. Valid parameters: {', '.join(LoadSpec.__struct_fields__)}"
            )
    for name, limit in {**_LIMITS, "skew": 5, "tags": 1, "reads": 1}.items():
        minimum = 1 if name in ("keys", "split") else 0
        if not minimum <= values.get(name, minimum) <= limit:
            raise InvalidLoadError(f"Invalid --load: {name} must be between {minimum} and {limit:,}")
    typed_values = {name: int(value) if name in _LIMITS else value for name, value in values.items()}
    return LoadSpec(**typed_values)  # type: ignore[arg-type]


class RequestSampler:
    """Generates random GET and SET requests with the key distribution of a `LoadSpec`."""

    def __init__(self, load: LoadSpec, source: random.Random) -> None:
        """Prepare to generate GET and SET requests with the key distribution of `load`, using `source` for randomness."""
        self._load = load
        self._source = source
        self._cumulative_weights = list(accumulate((rank + 1) ** -load.skew for rank in range(load.keys)))
        self._value = b"x" * load.size

    def make_key(self, rank: int) -> str:
        """Return the name of the key with popularity `rank`, where 0 is the hottest key."""
        load = self._load
        if not rank and load.split > 1:
            return f"{PREFIX}0#{self._source.randrange(load.split)}"
        # Spread the tagged keys evenly over the ranks, whatever their fraction is.
        if int((rank + 1) * load.tags) > int(rank * load.tags):
            return f"{PREFIX}{{tag {rank % 10}}}:{rank}"
        return f"{PREFIX}{rank}"

    def next_request(self) -> tuple[str | bytes | int, ...]:
        """Return the arguments of one random GET or SET, following the load's key popularity and share of reads."""
        rank = bisect(self._cumulative_weights, self._source.random() * self._cumulative_weights[-1])
        key = self.make_key(min(rank, self._load.keys - 1))
        if self._source.random() < self._load.reads:
            return ("GET", key)
        return ("SET", key, self._value, "EX", _KEY_TTL_S)


class IntervalStats(Struct):
    """The load generator's counts for one second. `latencies` are in ms, measured from each request's scheduled time."""

    requests: int = 0
    errors: int = 0
    moved: int = 0
    ask: int = 0
    latencies: list[float] = []


class LoadGenerator:
    """Sends a load the way a cluster client does.

    It caches the slot map, follows redirects, retries failed requests, and refreshes the slot map after a MOVED.
    """

    def __init__(self, connections: AsyncConnectionPool, load: LoadSpec, source: random.Random) -> None:
        """Set up a client that sends the requests that `load` describes over `connections`, once `set_load` is called.

        `source` supplies the randomness.
        """
        self._connections = connections
        self._source = source
        self._tasks: list[asyncio.Task[None]] = []
        self._refresh_task: asyncio.Task[None] | None = None
        self._owners: list[Address | None] = [None] * SLOT_COUNT
        self._intervals: deque[IntervalStats] = deque([IntervalStats()], _LATENCY_WINDOW_S)
        self.load = load
        self._sampler = RequestSampler(load, source)
        self.moved_count = self.ask_count = self.error_count = 0
        """Totals of MOVED replies, ASK replies and errors since the start."""

    def set_slot_owners(self, owners: Mapping[tuple[int, int], Address]) -> None:
        """Update the cached slot map from `owners`, which maps inclusive slot ranges to node addresses."""
        for (start, end), address in owners.items():
            self._owners[start : end + 1] = [address] * (end - start + 1)

    def set_members(self, addresses: Collection[Address]) -> None:
        """Send load only to the nodes at `addresses`: close the connections to all others, and forget
        which slots they own.
        """
        self._connections.set_addresses(addresses)
        self._owners = [owner if owner in addresses else None for owner in self._owners]

    def set_load(self, load: LoadSpec) -> None:
        """Start generating `load` (its request rate and key distribution), cancelling the tasks of the previous load."""
        self.load = load
        self._sampler = RequestSampler(load, self._source)
        for task in self._tasks:
            task.cancel()
        self._tasks = [asyncio.create_task(self._run_worker(index)) for index in range(WORKERS)] if load.rate else []

    async def close(self) -> None:
        """Stop generating load: cancel the tasks that send requests, and wait for them to finish."""
        tasks = [*self._tasks, *([self._refresh_task] if self._refresh_task is not None else [])]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    async def _run_worker(self, index: int) -> None:
        """Send random GETs and SETs at one worker's share of the request rate, and record their latency, until cancelled.

        The worker's `index` staggers its start. Latency is measured from the time a request was due, so that stalls are
        not hidden (coordinated omission).
        """
        interval_s = WORKERS / self.load.rate
        due = time.monotonic() + interval_s * index / WORKERS
        while True:
            await asyncio.sleep(max(0.0, due - time.monotonic()))
            request = self._sampler.next_request()
            await self._send(request)
            stats = self._intervals[-1]
            stats.requests += 1
            stats.latencies.append((time.monotonic() - due) * 1000)
            due = max(due + interval_s, time.monotonic() - _REQUEST_TIMEOUT_S)

    async def _send(self, request: tuple[str | bytes | int, ...]) -> None:
        """Send `request`, following redirects and retrying after errors until it succeeds."""
        slot = key_slot(str(request[1]).encode())
        target, asking, hops = self._owners[slot], False, 0
        while True:
            connection = (
                self._connections.get_connection(target) if target is not None else self._connections.get_random_connection()
            )
            try:
                await connection.execute([("ASKING",), request] if asking else [request], _REQUEST_TIMEOUT_S)
                return
            except NodeReplyError as error:
                asking = False
                kind, _, rest = str(error).partition(" ")
                if kind in ("MOVED", "ASK"):
                    target, asking = self._record_redirect(kind, rest, connection)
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
                target = None  # Try any other node: it may know the new owner.
            self._intervals[-1].errors += 1
            self.error_count += 1
            await asyncio.sleep(_RETRY_DELAY_S)

    def _record_redirect(self, kind: str, rest: str, connection: AsyncConnection) -> tuple[Address, bool]:
        """Count a redirect of `kind` ("MOVED" or "ASK"). Return its target address and whether ASKING must be sent first.

        `rest` is the remainder of the error reply, "slot host:port". If the host there is empty or "?", the host of
        `connection`, on which the reply arrived, is used.
        """
        stats = self._intervals[-1]
        if kind == "MOVED":
            self.moved_count += 1
            stats.moved += 1
        else:
            self.ask_count += 1
            stats.ask += 1
        return parse_redirect_target(rest, connection.address), kind == "ASK"

    async def _refresh_slot_owners(self, address: Address) -> None:
        """Update the cached slot map with CLUSTER SLOTS from the node at `address`. Errors are ignored."""
        try:
            reply = await self._connections.get_connection(address).execute([("CLUSTER", "SLOTS")], _REQUEST_TIMEOUT_S)
        except (NoReplyError, NodeReplyError):
            return
        for start, end, (host, port, *_), *_ in reply:
            name = (host or b"").decode()
            self.set_slot_owners({(start, end): (address[0] if name in ("", "?") else name, port)})

    def finish_interval(self) -> dict[str, float | None]:
        """Return the load generator's statistics for the past second, and start counting the next second.

        The dict has that second's request, error, MOVED and ASK counts, the redirect and error totals since the start,
        and latency percentiles in ms over the last ten seconds.
        """
        current = self._intervals[-1]
        latencies = sorted(latency for interval in self._intervals for latency in interval.latencies)

        def quantile(fraction: float) -> float | None:
            """Return the quantile `fraction` (0.99 for p99) of the recent request latencies in ms, or None if there are
            none.
            """
            return round(latencies[min(len(latencies) - 1, int(len(latencies) * fraction))], 2) if latencies else None

        self._intervals.append(IntervalStats())
        return {
            "requests": current.requests,
            "errors": current.errors,
            "moved": current.moved,
            "ask": current.ask,
            "p50": quantile(0.5),
            "p99": quantile(0.99),
            "p999": quantile(0.999),
            "redirects_in_all": self.moved_count + self.ask_count,
            "errors_in_all": self.error_count,
        }
