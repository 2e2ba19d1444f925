"""A load generator that behaves like an application, and measures redirects, errors and latency.

`RequestSampler` is pure. `LoadGenerator` performs I/O: sockets.
"""

from __future__ import annotations

import asyncio
import random
import time
from bisect import bisect
from collections import OrderedDict, deque
from collections.abc import Collection, Coroutine, Iterator, Mapping, Sequence
from functools import lru_cache
from itertools import accumulate, count, islice
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from hashslot.client.asynchronous import AsyncConnectionPool
from hashslot.client.options import ConnectOptions
from hashslot.client.replies import Address, NodeReplyError, parse_redirection
from hashslot.client.retrying import RequestUnit, RetryingClient
from hashslot.cluster.slots import key_slot
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.lab.cache_stats import compute_hit_rate
from hashslot.lab.load_spec import LoadSpec
from hashslot.lab.request_log import RequestLog, RequestRecord, read_version, stamp_version
from hashslot.lab.user_load import AddEvent, LabReplay, read_key_weights

PREFIX = "lab:"
_CACHE_PREFIX = f"{PREFIX}cache:"
"""A load that fills on a miss has keys of its own. It would never replace the values that another load has left."""
KEY_TTL_S = 3600
"""Generated keys expire, so that they do not stay forever in a cluster that the lab does not own."""
HOT_RANGE_SLOTS = 2048
_HOT_KEY_COUNT = 24
CONNECTIONS_PER_NODE = 32
_TICK_S = 0.01
"""Requests become due in groups, this often. Each group is sent as one pipeline per node."""
_MAX_CATCH_UP_S = 0.25
"""Requests that are overdue by more than this are skipped."""
_MAX_MEAN_DELAY_S = 0.05
_MAX_SKIPPED_FRACTION = 0.1
"""The generator is behind if its ticks are later than `_MAX_MEAN_DELAY_S`, or if it skips more than this."""
_MAX_PENDING_REQUESTS = 20_000
_MAX_PENDING_BYTES = 32_000_000
REQUEST_TIMEOUT_S = 1.0
"""The timeout of one attempt, and the age at which a request is no longer retried."""
_REPLICA_REFRESH_S = 1.0
"""A load that reads from replicas fetches their list this often, because no redirect announces a new one."""
_LATENCY_WINDOW_S = 10
"""Latency percentiles cover this many seconds."""


@lru_cache(maxsize=2)
def _sum_zipf_weights(keys: int, skew: float) -> list[float]:
    """Return the cumulative weights of `keys` ranks. They are kept, so that a change of the load does not stall it."""
    return list(accumulate((rank + 1) ** -skew for rank in range(keys)))


class RequestSampler:
    """Generates random GET and SET requests with the key distribution of a `LoadSpec`."""

    def __init__(self, load: LoadSpec, source: random.Random, key_weights: Mapping[bytes, float] | None = None) -> None:
        """Prepare to generate GET and SET requests with the key distribution of `load`, using `source` for randomness.

        `key_weights` replaces the generated keys, and has the relative frequency of each key.
        """
        self._load = load
        self._source = source
        self._own_keys = list(key_weights or ())
        if key_weights:
            self._cumulative_weights = list(accumulate(key_weights.values()))
        else:
            self._cumulative_weights = _sum_zipf_weights(load.keys, load.skew)
        self._value = stamp_version(b"x" * load.size, 0)
        self._prefix = _CACHE_PREFIX if load.fill else PREFIX
        names = (f"{self._prefix}hot:{number}" for number in count())
        hot_keys = (name for name in names if (key_slot(name.encode()) - load.hotslot) % SLOT_COUNT < HOT_RANGE_SLOTS)
        self._hot_keys = list(islice(hot_keys, _HOT_KEY_COUNT))

    def make_key(self, rank: int) -> str:
        """Return the name of the key with popularity `rank`, where 0 is the hottest key."""
        load = self._load
        if not rank and load.split > 1:
            return self._name_part(self._source.randrange(load.split))
        # Spread the tagged keys evenly over the ranks, whatever their fraction is.
        if int((rank + 1) * load.tags) > int(rank * load.tags):
            return f"{self._prefix}{{tag {rank % 10}}}:{rank}"
        return f"{self._prefix}{rank}"

    def _name_part(self, part: int) -> str:
        """Return the name of one of the keys into which the hottest key is split."""
        return f"{self._prefix}0#{part}"

    def list_keys(self) -> Iterator[str | bytes]:
        """Yield every key of the load. The most popular generated keys come last, so that a full cache keeps them."""
        if self._own_keys:
            yield from self._own_keys
        else:
            yield from map(self.make_key, range(self._load.keys - 1, 0, -1))
            yield from map(self._name_part, range(self._load.split)) if self._load.split > 1 else [self.make_key(0)]
        if self._load.hot:
            yield from self._hot_keys

    def next_request(self) -> tuple[str | bytes | int, ...]:
        """Return the arguments of one random GET or SET, following the load's key popularity and share of reads."""
        key: str | bytes
        if self._load.hot and self._source.random() < self._load.hot:
            key = self._source.choice(self._hot_keys)
        else:
            rank = bisect(self._cumulative_weights, self._source.random() * self._cumulative_weights[-1])
            rank = min(rank, len(self._cumulative_weights) - 1)
            key = self._own_keys[rank] if self._own_keys else self.make_key(rank)
        if self._source.random() < self._load.reads:
            return ("GET", key)
        return self.build_write(key)

    def build_write(self, key: str | bytes | int) -> tuple[str | bytes | int, ...]:
        """Return the arguments of the SET that writes `key`."""
        return ("SET", key, self._value, "EX", KEY_TTL_S)


class IntervalStats(Struct):
    """The load generator's counts for about one second, which began at the monotonic time `began_s`.

    Every request counts once: in `requests` if it was served, or in `errors` when it first fails. `latencies` are in ms
    from the due time, with retries. `skipped` requests were never sent. The `ticks` were late by `delay_s` in all.
    `hits` and `misses` are the served GETs that have found a value, and those that have not.
    """

    began_s: float
    requests: int = 0
    errors: int = 0
    moved: int = 0
    ask: int = 0
    skipped: int = 0
    ticks: int = 0
    delay_s: float = 0.0
    hits: int = 0
    misses: int = 0
    latencies: list[float] = []


class _FanOut(Struct, gc=False):
    """Requests that an application waits for together. They have one latency, which ends with the last of them."""

    pending_count: int
    is_whole: bool
    """False if it has fewer requests than the load's `fanout`, like the write after a cache miss."""

    @property
    def has_latency(self) -> bool:
        """Whether all requests have ended, and their latency is comparable with that of the other fan-outs."""
        return self.is_whole and not self.pending_count


class _GeneratedUnit(RequestUnit, kw_only=True, gc=False):
    """A generated request, with the fan-out that it belongs to."""

    fan_out: _FanOut


class LoadGenerator(RetryingClient[_GeneratedUnit]):
    """Sends a load the way many independent cluster clients do.

    Requests are sent on schedule whether or not earlier ones were answered, so a dead shard affects only its own share.
    The generator caches the slot map, follows redirects, and retries a failed request for a second. It leaves
    the requests of a log to a `LabReplay`, whose results it reports as its own.
    """

    def __init__(
        self, connections: AsyncConnectionPool, load: LoadSpec, source: random.Random, access: ConnectOptions | None = None
    ) -> None:
        """Set up a client that sends the requests that `load` describes over `connections`, once `set_load` is called.

        `source` supplies the randomness, and `access` is the login of a replay.
        """
        super().__init__(connections, pipelines=CONNECTIONS_PER_NODE, timeout_s=REQUEST_TIMEOUT_S, retry_interval_s=0.2)
        self._access = access or ConnectOptions()
        self._addresses: Collection[Address] = ()
        self._replayed = IntervalStats(0.0)
        """The replay's totals at the end of the previous interval."""
        self.replay: LabReplay | None = None
        self._source = source
        self._sampler: RequestSampler | None = None
        self._tasks: set[asyncio.Task[None]] = set()
        self._scheduler: asyncio.Task[None] | None = None
        self._replica_finder: asyncio.Task[None] | None = None
        self._intervals = deque([IntervalStats(time.monotonic())], _LATENCY_WINDOW_S)
        self._pending_count = 0
        self.load = load
        self.moved_count = self.ask_count = self.error_count = 0
        """Totals of MOVED replies, ASK replies and failed requests since the start."""
        self.hit_count = self.miss_count = 0
        """Totals of the generated GETs that have found a value, and of those that have not."""
        self.served_s: dict[Address, float] = {}
        """The monotonic time at which each node last served a request."""
        self._log: RequestLog | None = None
        self._versions = count(1)
        self._cached = OrderedDict[Any, tuple[float, bytes]]()
        """The expiry time and the value of each key in the client's own cache, oldest first."""

    def start_log(self) -> RequestLog:
        """Record every request of the loads that are set from now on, and give each write a value of its own."""
        self._log = RequestLog()
        self.on_finished = self._record_request
        return self._log

    def _record_request(self, unit: RequestUnit, node: Address | None, reply: Any) -> None:
        """Add `unit` to the log. A `reply` without a `node` has come from the client's own cache."""
        assert self._log is not None
        request = unit.requests[0]
        is_served = node is not None or reply is not None
        record = RequestRecord(
            unit.slot, unit.is_read, unit.began_s, unit.sent_s, time.monotonic(), is_served, node, unit.has_failed,
            unit.redirects,
        )  # fmt: skip
        if is_served and request[0].upper() in ("GET", b"GET"):
            record.is_hit = reply is not None
        if isinstance(unit, _GeneratedUnit):
            record.has_latency = unit.fan_out.has_latency
            record.key = request[1]
            record.version = read_version(reply if unit.is_read else request[2])
        self._log.records.append(record)

    def set_members(self, addresses: Collection[Address]) -> None:
        """Send load only to the nodes at `addresses`. Close the connections to all others, and forget their slots."""
        self._addresses = addresses
        self._pool.set_addresses(addresses)
        if self.replay is not None:
            self.replay.log.set_members(addresses)
        self._owners = [owner if owner in addresses else None for owner in self._owners]

    def set_load(self, load: LoadSpec, add_event: AddEvent = lambda kind, text: None) -> None:
        """Start sending `load` instead of the previous load. A replay reports to `add_event`.

        A running replay continues from where it is if only its speed changes.

        Raises: InvalidLoadError if a file of `load` cannot be read. The previous load then continues.
        """
        spec, previous = load.replay, self.load.replay
        is_running = self._scheduler is not None and not self._scheduler.done()
        if self.replay and is_running and spec and previous and replace(previous, speed=spec.speed) == spec:
            self.load, self.replay.log.speed = load, spec.speed
            self.replay.log.replica_share = load.replica_reads
            self._restart_replica_finder()
            return
        key_weights = read_key_weights(load.key_source) if load.key_source else None
        self.replay = None if spec is None else LabReplay(spec, self._addresses, self._access, add_event)
        self.load, self._replayed = load, IntervalStats(0.0)
        for unit in self._retries:
            self._give_up(unit)
        self._retries = []
        self._cached.clear()
        self.replica_share = load.replica_reads
        if self._scheduler is not None:
            self._scheduler.cancel()
        self._sampler = None
        if self.replay is not None:
            self.replay.log.replica_share = load.replica_reads
            self.replay.log.on_finished = self.on_finished
            self._scheduler = self._spawn(self.replay.run())
        elif load.rate:
            self._sampler = RequestSampler(load, self._source, key_weights)
            self._scheduler = self._spawn(self._send_on_schedule(self._sampler))
        self._restart_replica_finder()

    def _restart_replica_finder(self) -> None:
        """Keep the list of replicas up to date from now on, if the load reads from them."""
        if self._replica_finder is not None:
            self._replica_finder.cancel()
        self._replica_finder = self._spawn(self._find_replicas()) if self.load.replica_reads else None

    async def _find_replicas(self) -> None:
        """Refresh the slot map of the client that sends the load, at once and then regularly, until the load ends."""
        client: RetryingClient[Any] = self if self.replay is None else self.replay.log
        while self._scheduler is not None and not self._scheduler.done():
            await client._refresh_slot_map()
            await asyncio.sleep(_REPLICA_REFRESH_S)

    async def close(self) -> None:
        """Stop generating load: cancel all requests, and wait until their tasks have finished."""
        while self._tasks:
            for task in self._tasks:
                task.cancel()
            await asyncio.gather(*self._tasks, return_exceptions=True)
            await asyncio.sleep(0)  # Lets finished tasks remove themselves.

    def _spawn(self, coroutine: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        """Run `coroutine` as a task that `close` cancels."""
        task = asyncio.create_task(coroutine)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    async def _send_on_schedule(self, sampler: RequestSampler) -> None:
        """Send the requests of `sampler` at the load's rate, until cancelled."""
        due_s = time.monotonic() + _TICK_S
        remainder = 0.0
        while True:
            await asyncio.sleep(due_s - time.monotonic())
            now_s = time.monotonic()
            self._intervals[-1].ticks += 1
            self._intervals[-1].delay_s += now_s - due_s
            while due_s <= now_s:
                fan_outs, remainder = divmod(remainder + _TICK_S * self.load.rate, self.load.fanout)
                self._send_due_requests(sampler, int(fan_outs) * self.load.fanout, due_s)
                due_s += _TICK_S

    def _send_due_requests(self, sampler: RequestSampler, due_count: int, due_s: float) -> None:
        """Send the `due_count` requests that were due at `due_s`. Skip them if they are long overdue, or too many wait."""
        room = min(_MAX_PENDING_REQUESTS, _MAX_PENDING_BYTES // (self.load.size + 1)) - self._pending_count
        is_overdue = time.monotonic() - due_s > _MAX_CATCH_UP_S
        sent_count = 0 if is_overdue else max(0, min(due_count, room - room % self.load.fanout))
        self._intervals[-1].skipped += due_count - sent_count
        if self._log is not None and sent_count < due_count:
            self._log.skipped.append((due_s, due_count - sent_count))
        self.send_requests([sampler.next_request() for _ in range(sent_count)], due_s)

    def send_requests(self, requests: Sequence[tuple[Any, ...]], due_s: float | None = None) -> None:
        """Start sending `requests`, which are GETs and SETs. Their latency counts from `due_s`, or else from now."""
        now_s = time.monotonic()
        self._pending_count += len(requests)
        units = []
        for index, request in enumerate(requests):
            if not index % self.load.fanout:
                size = min(self.load.fanout, len(requests) - index)
                fan_out = _FanOut(size, is_whole=size == self.load.fanout)
            units.append(self._build_unit(request, fan_out, now_s if due_s is None else due_s, now_s))
        self._send(unit for unit in units if not self._serve_from_cache(unit))

    def _build_unit(self, request: tuple[Any, ...], fan_out: _FanOut, due_s: float, now_s: float) -> _GeneratedUnit:
        """Return the unit that sends `request`. While requests are logged, a SET's value gets the next version."""
        command, key = request[:2]
        if self._log is not None and command == "SET":
            request = (command, key, stamp_version(request[2], next(self._versions)), *request[3:])
        return _GeneratedUnit(
            key_slot(key if isinstance(key, bytes) else str(key).encode()),
            [request],
            began_s=due_s,
            sent_s=now_s,
            retry_until_s=now_s + REQUEST_TIMEOUT_S,
            is_read=command == "GET",
            fan_out=fan_out,
        )

    def _serve_from_cache(self, unit: _GeneratedUnit) -> bool:
        """Answer the read in `unit` from the client's own cache if that has a fresh copy, and return whether it has."""
        key = unit.requests[0][1]
        expiry_s, value = self._cached.get(key, (0.0, b""))
        if not unit.is_read or expiry_s <= unit.sent_s:
            return False
        self._intervals[-1].requests += 1
        self._finish(unit, None, value)
        self._count_read(key, is_hit=True)
        return True

    def _cache_value(self, key: Any, value: bytes | None) -> None:
        """Keep the `value` that was read for `key`, if the load has a local cache, and drop the expired copies."""
        if not self.load.local_cache or value is None:
            return
        now_s = time.monotonic()
        self._cached[key] = now_s + self.load.local_cache / 1000, value
        self._cached.move_to_end(key)
        while next(iter(self._cached.values()))[0] <= now_s:
            self._cached.popitem(last=False)

    def _handle_replies(self, unit: _GeneratedUnit, replies: Sequence[Any], sender: Address) -> None:
        """Count the request in `unit` as served, redirected or failed, according to the `replies` of `sender`.

        A redirect is followed, and the request is retried after any other error.
        """
        stats = self._intervals[-1]
        if not isinstance(replies[0], NodeReplyError):
            self.served_s[sender] = time.monotonic()
            stats.requests += not unit.has_failed
            self._finish(unit, sender, replies[0])
            if unit.is_read:
                self._cache_value(unit.requests[0][1], replies[0])
                self._count_read(unit.requests[0][1], is_hit=replies[0] is not None)
        elif redirection := parse_redirection(replies[0], sender):
            self._count(moved=not redirection.is_ask, ask=redirection.is_ask)
            self._follow_redirect(unit, redirection, sender)
        else:
            if self._log is not None:
                self._log.error_codes.add(str(replies[0]).partition(" ")[0])
            self._handle_failure(unit, sender)

    def _count_read(self, key: Any, *, is_hit: bool) -> None:
        """Count a GET of `key` as a hit or a miss. After a miss, SET the key if the load has the `fill` option."""
        stats = self._intervals[-1]
        stats.hits, stats.misses = stats.hits + is_hit, stats.misses + (not is_hit)
        self.hit_count, self.miss_count = self.hit_count + is_hit, self.miss_count + (not is_hit)
        if not is_hit and self.load.fill and self._sampler is not None:
            self.send_requests([self._sampler.build_write(key)])

    def _handle_failure(self, unit: _GeneratedUnit, address: Address) -> None:
        """Retry the request in `unit`, which has failed on the node at `address`. Only its first failure is counted."""
        self._count(errors=not unit.has_failed)
        super()._handle_failure(unit, address)

    def _give_up(self, unit: _GeneratedUnit) -> None:
        """Stop retrying the requests in `unit`, and count one error unless it has already failed."""
        self._count(errors=not unit.has_failed)
        self._finish(unit)

    def _finish(self, unit: _GeneratedUnit, node: Address | None = None, reply: Any = None) -> None:
        """Mark the request in `unit` as served by `node` with `reply`, or else as abandoned, and record its latency."""
        self._pending_count -= 1
        unit.fan_out.pending_count -= 1
        if unit.fan_out.has_latency:
            self._intervals[-1].latencies.append((time.monotonic() - unit.began_s) * 1000)
        if self.on_finished is not None:
            self.on_finished(unit, node, reply)

    def _count(self, errors: int = 0, moved: int = 0, ask: int = 0) -> None:
        """Add failed requests and redirects to the current interval and to the totals."""
        stats = self._intervals[-1]
        stats.errors, stats.moved, stats.ask = stats.errors + errors, stats.moved + moved, stats.ask + ask
        self.error_count += errors
        self.moved_count += moved
        self.ask_count += ask

    def _count_replayed_requests(self, replay: LabReplay, interval: IntervalStats) -> None:
        """Add to `interval` what `replay` has done since the previous call. A rejected operation is one error."""
        stats, before = replay.log.stats, self._replayed
        errors = stats.errors + stats.rejected.total()
        self._replayed = IntervalStats(0.0, stats.served, errors, stats.moved, stats.ask)
        interval.requests += stats.served - before.requests
        self._count(errors - before.errors, stats.moved - before.moved, stats.ask - before.ask)
        interval.latencies += replay.log.take_latencies()
        interval.ticks += 1
        interval.delay_s += stats.lag_s if stats.served > before.requests and stats.lag_s > _MAX_CATCH_UP_S else 0

    def finish_interval(self) -> dict[str, float | None]:
        """Return the statistics since the previous call, and start a new interval. Call this once per second.

        The dict has the rates per second of served requests, errors, MOVED, ASK, hits and misses, and the totals of
        redirects and errors. The hit rate and the latency percentiles, in ms, cover ten intervals, except "p99_1s". "behind"
        is true if the generator itself could not keep up, so that the results understate what the cluster can do.
        """
        current, now_s = self._intervals[-1], time.monotonic()
        if self.replay is not None:
            self._count_replayed_requests(self.replay, current)
        elapsed_s = max(now_s - current.began_s, _TICK_S)
        latencies = sorted(latency for interval in self._intervals for latency in interval.latencies)
        hits, misses = sum(each.hits for each in self._intervals), sum(each.misses for each in self._intervals)
        self._intervals.append(IntervalStats(now_s))
        return {
            "requests": round(current.requests / elapsed_s),
            "errors": round(current.errors / elapsed_s),
            "moved": round(current.moved / elapsed_s),
            "ask": round(current.ask / elapsed_s),
            "hits": round(current.hits / elapsed_s),
            "misses": round(current.misses / elapsed_s),
            "hit_rate": compute_hit_rate(hits, misses),
            "p50": get_quantile(latencies, 0.5),
            "p99": get_quantile(latencies, 0.99),
            "p999": get_quantile(latencies, 0.999),
            "p99_1s": get_quantile(sorted(current.latencies), 0.99),
            "redirects_in_all": self.moved_count + self.ask_count,
            "errors_in_all": self.error_count,
            "behind": current.skipped > _MAX_SKIPPED_FRACTION * self.load.rate * elapsed_s
            or current.delay_s > _MAX_MEAN_DELAY_S * current.ticks,
        }


def get_quantile(latencies: Sequence[float], fraction: float) -> float | None:
    """Return the quantile `fraction` (0.99 for p99) of the sorted `latencies`, or None if there are none."""
    return round(latencies[min(len(latencies) - 1, int(len(latencies) * fraction))], 2) if latencies else None
