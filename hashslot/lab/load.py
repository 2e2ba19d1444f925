"""A load generator that behaves like an application, and measures redirects, errors and latency. Performs I/O: sockets.

A paced load follows each request from its due time. An unpaced one has no due times, so it accounts for a whole pipeline at
once unless a request in it needs more, as after a redirect.
"""

import asyncio
import random
import time
from collections import OrderedDict, deque
from collections.abc import Collection, Coroutine, Iterable, Sequence
from itertools import count
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from hashslot.client.asynchronous import AsyncConnectionPool
from hashslot.client.options import ConnectOptions
from hashslot.client.replies import Address, NodeReplyError, encode_requests, parse_redirection
from hashslot.client.retrying import RequestUnit, RetryingClient
from hashslot.client.waiting import wait_until_async
from hashslot.lab.cache_stats import compute_hit_rate
from hashslot.lab.load_spec import LoadSpec
from hashslot.lab.pipelines import LaneKind, LaneOptions, PipelineLane
from hashslot.lab.request_log import RequestLog, RequestRecord, read_version, stamp_version
from hashslot.lab.sampler import FanOut, GeneratedUnit, KeyNaming, RequestSampler, build_unit
from hashslot.lab.user_load import AddEvent, LabReplay, read_key_weights

_TICK_S = 0.01
"""Requests become due in groups, this often. Each group is sent as one pipeline per node, unless that is too deep."""
_MAX_CATCH_UP_S = 0.25
"""Requests that are overdue by more than this are skipped."""
_MAX_MEAN_DELAY_S = 0.05
_MAX_SKIPPED_FRACTION = 0.1
"""The generator is behind if its ticks are later than `_MAX_MEAN_DELAY_S`, or if it skips more than this."""
_MAX_PENDING_REQUESTS = 20_000
_MAX_PENDING_BYTES = 32_000_000
_UNPACED_DEPTH = 16
_MAX_UNPACED_BYTES = 8_000_000
"""An unpaced load uses fewer connections rather than have more in flight to a node, where it would time out."""
_BACKLOG_PIPELINES = 256
"""An unpaced load draws requests until this many pipelines wait for one node. The others stay busy while that one stalls."""
_DRAW_INTERVAL_S = 0.002
_DRAW_SIZE = 256
_MAX_DRAWS_PER_TURN = 32
REQUEST_TIMEOUT_S = 1.0
"""The timeout of one attempt, and the age at which a request is no longer retried."""
_REPLICA_REFRESH_S = 1.0
"""A load that reads from replicas fetches their list this often, because no redirect announces a new one."""
_LATENCY_WINDOW_S = 10
"""Latency percentiles cover this many seconds."""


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


class LoadGenerator(RetryingClient[GeneratedUnit]):
    """Sends a load the way many independent cluster clients do.

    Paced requests are sent on schedule whether or not earlier ones were answered, so a dead shard affects only its own
    share. An unpaced load keeps its mix of keys, so the slowest shard sets the pace for all. The generator caches the slot
    map, follows redirects, and retries a failed request until its timeout. It leaves the requests of a log to a `LabReplay`,
    whose results it reports as its own.
    """

    def __init__(
        self, connections: AsyncConnectionPool, load: LoadSpec, source: random.Random, access: ConnectOptions | None = None,
        *, naming: KeyNaming | None = None, timeout_s: float = REQUEST_TIMEOUT_S,
    ) -> None:  # fmt: skip
        """Set up a client that sends the requests that `load` describes, once `set_load` is called.

        It fetches the slot map over `connections`, and opens its own for the load, with the login `access`. `source`
        supplies the randomness, and `naming` the names of the keys.
        """
        super().__init__(connections, timeout_s=timeout_s, retry_interval_s=0.2)
        self._access = access or ConnectOptions()
        self._naming = naming
        self._lane_options = LaneOptions(
            self._access, timeout_s, self._spawn, self._handle_pipeline, self._handle_unanswered, load.connections
        )
        self._lanes_by_kind: list[dict[Address, PipelineLane]] = [{} for _ in LaneKind]
        self._is_flush_due = False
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
        record.has_latency = is_served or unit.has_failed  # A refusal is quick because it does no work.
        if is_served and request[0].upper() in ("GET", b"GET"):
            record.is_hit = reply is not None
        if isinstance(unit, GeneratedUnit) and self.load.is_paced:
            record.has_latency &= unit.has_latency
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
        for lane in self._list_lanes():
            if lane.address not in addresses:
                self._lanes_by_kind[lane.kind].pop(lane.address).close()

    def set_load(self, load: LoadSpec, add_event: AddEvent = lambda kind, text: None) -> None:
        """Start sending `load` instead of the previous load. A replay reports to `add_event`.

        A running replay continues from where it is if only its speed changes.

        Raises: InvalidLoadError if a file of `load` cannot be read. The previous load then continues.
        """
        spec, previous = load.replay, self.load.replay
        is_running = self._scheduler is not None and not self._scheduler.done()
        if self.replay and is_running and spec and previous and replace(previous, speed=spec.speed) == spec:
            self.load, self.replay.log.speed = load, spec.speed
            self.replay.log.is_paced = load.is_paced
            self.replay.log.replica_share = load.replica_reads
            self._restart_replica_finder()
            return
        sampler = self.create_sampler(load) if load.rate and spec is None else None
        self.replay = None if spec is None else LabReplay(spec, self._addresses, self._access, add_event, self._timeout_s)
        self.load, self._replayed = load, IntervalStats(0.0)
        for unit in self._retries:
            self._give_up(unit)
        self._retries = []
        self._cached.clear()
        self._configure_lanes()
        self.replica_share = load.replica_reads
        if self._scheduler is not None:
            self._scheduler.cancel()
        self._sampler = sampler
        if self.replay is not None:
            self.replay.log.replica_share = load.replica_reads
            self.replay.log.is_paced = load.is_paced
            self.replay.log.on_finished = self.on_finished
            self._scheduler = self._spawn(self.replay.run())
        elif sampler is not None:
            send = self._send_on_schedule if load.is_paced else self._send_unpaced
            self._scheduler = self._spawn(send(sampler))
        self._restart_replica_finder()

    def create_sampler(self, load: LoadSpec) -> RequestSampler:
        """Return a sampler with the keys that this generator uses for `load`. Raises: InvalidLoadError."""
        key_weights = read_key_weights(load.key_source) if load.key_source else None
        return RequestSampler(load, self._source, key_weights, self._naming)

    def _configure_lanes(self) -> None:
        """Give the lanes the connections and the depth of the load, and drop what an unpaced load has drawn in advance."""
        options = self._lane_options
        options.connections = self.load.connections
        options.depth = self.load.depth if self.load.is_paced else self.load.depth or _UNPACED_DEPTH
        options.min_depth = 1 if self.load.is_paced else options.depth
        if not self.load.is_paced:
            fitting_count = _MAX_UNPACED_BYTES // (options.depth * (self.load.size + 1))
            options.connections = max(1, min(options.connections, fitting_count))
        for lane in self._list_lanes():
            due = [unit for unit in lane.queue if unit.began_s]
            self._pending_count -= len(lane.queue) - len(due)
            lane.queue = deque(due)
        self._flush_lanes()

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
        for lane in self._list_lanes():
            lane.close()
        while self._tasks:
            for task in self._tasks:
                task.cancel()
            await asyncio.gather(*self._tasks, return_exceptions=True)
            await asyncio.sleep(0)  # Lets finished tasks remove themselves.
            for lane in self._list_lanes():  # A task may have sent more before it was cancelled.
                lane.close()
        self._retries = []
        self._pending_count = 0

    def may_await_reply(self, due_by_s: float) -> bool:
        """Return whether a request that was due by the time `due_by_s` may not have ended yet."""
        units = [*self._retries, *(unit for lane in self._list_lanes() for unit in lane.queue)]
        is_queued = any(0 < unit.began_s <= due_by_s for unit in units)
        return self.replay is not None or is_queued or any(lane.has_in_flight(due_by_s) for lane in self._list_lanes())

    async def wait_until_idle(self) -> None:
        """Wait until every request has been served or abandoned. The load must have been set to none."""
        await wait_until_async(lambda: not self._pending_count, interval_s=_DRAW_INTERVAL_S)

    def _spawn(self, coroutine: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        """Run `coroutine` as a task that `close` cancels."""
        task = asyncio.create_task(coroutine)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    # Producing requests -----------------------------------------------------------------------------------------------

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
        self._submit(sampler.draw(sent_count), due_s)

    def send_requests(self, requests: Iterable[Sequence[Any]]) -> None:
        """Start sending `requests`, each of which has its key as its second argument. Their latency counts from now."""
        self._submit(list(map(build_unit, requests)), time.monotonic())

    async def execute(self, requests: Iterable[Sequence[Any]]) -> list[Sequence[Any]]:
        """Send `requests` instead of a load and without logging them, and return those that no node has served."""
        unserved = []
        on_finished = self.on_finished
        self.on_finished = lambda unit, node, _: None if node else unserved.append(unit.requests[0])
        try:
            self.send_requests(requests)
            await self.wait_until_idle()
        finally:
            self.on_finished = on_finished
        return unserved

    def _submit(self, units: list[GeneratedUnit], due_s: float) -> None:
        """Start sending `units`, whose latency counts from `due_s`."""
        now_s = time.monotonic()
        load = self.load
        self._pending_count += len(units)
        units = [self._start_clock(unit, due_s, now_s) for unit in units]
        if self._log is not None and load.is_paced:
            for unit in units:
                if unit.requests[0][0] == "SET":
                    self._stamp_write(unit)
        if load.fanout > 1:
            for start in range(0, len(units), load.fanout):
                members = units[start : start + load.fanout]
                fan_out = FanOut(len(members), is_whole=len(members) == load.fanout)
                for unit in members:
                    unit.fan_out = fan_out
        if load.local_cache:
            units, cached, values = self._look_up_cache(units)
            for unit, value in zip(cached, values, strict=True):
                self._intervals[-1].requests += 1
                self._finish(unit, None, value)
            self._count_reads(len(cached), 0)
        self._send(units)

    def _start_clock(self, unit: GeneratedUnit, due_s: float, sent_s: float) -> GeneratedUnit:
        """Return a copy of the shared `unit` whose latency counts from `due_s`, and its timeout from `sent_s`."""
        return replace(unit, began_s=due_s, sent_s=sent_s, retry_until_s=sent_s + self._timeout_s)

    def _stamp_write(self, unit: GeneratedUnit) -> None:
        """Give the value of the SET in `unit` the next version, by which a stale read is recognized."""
        command, key, value, *options = unit.requests[0]
        unit.requests = [(command, key, stamp_version(value, next(self._versions)), *options)]
        unit.data = encode_requests(unit.requests)

    async def _send_unpaced(self, sampler: RequestSampler) -> None:
        """Keep the lanes supplied with the requests of `sampler`, until cancelled."""
        options = self._lane_options
        in_flight = options.connections * options.depth
        # A request that has waited for long would miss the copy that the client's cache has got meanwhile.
        backlog = in_flight if self.load.local_cache else max(in_flight, _BACKLOG_PIPELINES * options.depth)
        backlog = max(options.depth, min(backlog, _MAX_PENDING_BYTES // (self.load.size + 1)))
        while True:
            pause_s = 0.0
            for _ in range(_MAX_DRAWS_PER_TURN):
                if len(self._retries) >= in_flight or any(len(lane.queue) >= backlog for lane in self._list_lanes()):
                    pause_s = _DRAW_INTERVAL_S
                    if self._retries or any(map(self._is_hanging, self._list_lanes())):
                        self._queue_unpaced(sampler.draw(1))  # Otherwise an outage would last until a retry or a timeout.
                    break
                self._queue_unpaced(sampler.draw(min(_DRAW_SIZE, backlog)))
            self._flush_lanes(options.depth)
            await asyncio.sleep(pause_s)

    def _queue_unpaced(self, units: list[GeneratedUnit]) -> None:
        """Queue those of `units` that the client's own cache cannot answer. Their latency begins when they are sent."""
        self._pending_count += len(units)
        if self.load.local_cache:
            units, cached, values = self._look_up_cache(units)
            if cached:
                self._finish_together(None, cached, values, time.monotonic())
        if self.replica_share:
            for unit in units:
                self._find_lane(unit).queue.append(unit)
            return
        owners: Any = self._owners
        lanes = self._lanes_by_kind[LaneKind.PRIMARY]
        for unit in units:
            (lanes.get(owners[unit.slot]) or self._find_lane(unit)).queue.append(unit)

    def _look_up_cache(self, units: list[GeneratedUnit]) -> tuple[list[GeneratedUnit], list[GeneratedUnit], list[bytes]]:
        """Return the `units` that need a node, the reads that the client's own cache can answer, and their values."""
        now_s = time.monotonic()
        uncached = []
        cached = []
        values = []
        for unit in units:
            expiry_s, value = self._cached.get(unit.requests[0][1], (0.0, b""))
            if unit.is_read and expiry_s > now_s:
                cached.append(unit)
                values.append(value)
            else:
                uncached.append(unit)
        return uncached, cached, values

    def _cache_value(self, key: Any, value: bytes) -> None:
        """Keep the `value` that was read for `key` in the client's own cache, and drop the expired copies."""
        now_s = time.monotonic()
        self._cached[key] = now_s + self.load.local_cache / 1000, value
        self._cached.move_to_end(key)
        while next(iter(self._cached.values()))[0] <= now_s:
            self._cached.popitem(last=False)

    # Sending ----------------------------------------------------------------------------------------------------------

    def _list_lanes(self) -> list[PipelineLane]:
        """Return the lanes to all nodes."""
        return [lane for lanes in self._lanes_by_kind for lane in lanes.values()]

    def _find_lane(self, unit: GeneratedUnit) -> PipelineLane:
        """Return the lane for the next attempt of `unit`, and create it if necessary."""
        assert unit.slot is not None
        address = unit.ask_target or self._owners[unit.slot] or self._pool.get_random_connection().address
        kind = LaneKind.ASKING if unit.ask_target else LaneKind.PRIMARY
        if self.replica_share and (replica := self._choose_replica(unit, address)):
            address = replica
            kind = LaneKind.REPLICA
        lanes = self._lanes_by_kind[kind]
        if address not in lanes:
            lanes[address] = PipelineLane(address, kind, self._lane_options)
        return lanes[address]

    def _send(self, units: Iterable[GeneratedUnit]) -> None:
        """Queue `units`, which are due, and send them with any others that become due in this turn of the event loop."""
        add = deque.append if self.load.is_paced else deque.appendleft  # They go before those drawn in advance.
        for unit in units:
            add(self._find_lane(unit).queue, unit)
        if not self._is_flush_due:
            self._is_flush_due = True
            asyncio.get_running_loop().call_soon(self._flush_lanes)

    def _flush_lanes(self, min_depth: int = 1) -> None:
        """Send the waiting requests in pipelines of at least `min_depth`, or of any depth in a lane that has gone quiet."""
        self._is_flush_due = False
        now_s = time.monotonic()
        for lane in self._list_lanes():
            lane.flush(1 if now_s - lane.sent_s > _TICK_S else min_depth)
            if self._is_hanging(lane):
                self._request_slot_map()  # The node may be replaced before the next timeout.

    def _is_hanging(self, lane: PipelineLane) -> bool:
        """Return whether requests wait in `lane`, which has not been able to send any for a retry interval."""
        return bool(lane.queue) and time.monotonic() - lane.sent_s > self._retry_interval_s

    # Replies ----------------------------------------------------------------------------------------------------------

    def _handle_pipeline(self, sender: Address, units: list[GeneratedUnit], replies: list[Any], sent_s: float) -> None:
        """Account for the `replies` of `sender` to `units`, which were sent at `sent_s`."""
        needs_each_reply = self.load.local_cache or (self.load.fill and None in replies)
        # Requests with a due time are at the front of their lane.
        if not (units[0].began_s or needs_each_reply or NodeReplyError in map(type, replies)):
            self.served_s[sender] = time.monotonic()
            self._finish_together(sender, units, replies, sent_s)
            return
        for unit, reply in zip(units, replies, strict=True):
            self._handle_replies(unit if unit.began_s else self._start_clock(unit, sent_s, sent_s), (reply,), sender)

    def _finish_together(self, node: Address | None, units: list[GeneratedUnit], replies: list[Any], sent_s: float) -> None:
        """Count `units` as served by `node` at their first attempt. In the log, the first of them stands for all."""
        now_s = time.monotonic()
        stats = self._intervals[-1]
        stats.requests += len(units)
        stats.latencies.append((now_s - sent_s) * 1000)
        self._pending_count -= len(units)
        misses = replies.count(None)
        self._count_reads(len(units) - replies.count(b"OK") - misses, misses)
        if self._log is not None:
            first = units[0]
            is_hit = replies[0] is not None if first.is_read else None
            self._log.records.append(
                RequestRecord(first.slot, first.is_read, sent_s, sent_s, now_s, node=node, is_hit=is_hit, count=len(units))
            )

    def _handle_unanswered(self, address: Address, units: list[GeneratedUnit], sent_s: float) -> None:
        """Retry `units`, which the node at `address` has not answered. `sent_s` is 0 if they were never sent."""
        for unit in units:
            if unit.began_s:
                self._handle_failure(unit, address)
            elif sent_s:
                self._handle_failure(self._start_clock(unit, sent_s, sent_s), address)
            else:
                self._pending_count -= 1  # It was only drawn in advance.

    def _handle_replies(self, unit: GeneratedUnit, replies: Sequence[Any], sender: Address) -> None:
        """Count the request in `unit` as served, redirected or failed, according to the `replies` of `sender`.

        A redirect is followed, and the request is retried after any other error.
        """
        stats = self._intervals[-1]
        if not isinstance(replies[0], NodeReplyError):
            self.served_s[sender] = time.monotonic()
            stats.requests += not unit.has_failed
            self._finish(unit, sender, replies[0])
            if unit.is_read:
                self._handle_value(unit.requests[0][1], replies[0])
        elif redirection := parse_redirection(replies[0], sender):
            self._count(moved=not redirection.is_ask, ask=redirection.is_ask)
            self._follow_redirect(unit, redirection, sender)
        else:
            self._note_errors(replies)
            self._handle_failure(unit, sender)

    def _handle_value(self, key: Any, value: bytes | None) -> None:
        """Count the GET of `key` that has returned `value`. After a miss, SET the key if the load has the `fill` option."""
        if value is not None:
            self._count_reads(1, 0)
            if self.load.local_cache:
                self._cache_value(key, value)
            return
        self._count_reads(0, 1)
        if self.load.fill and self._sampler is not None:
            self.send_requests([self._sampler.build_write(key)])

    def _count_reads(self, hits: int, misses: int) -> None:
        """Add served GETs to the current interval and to the totals."""
        stats = self._intervals[-1]
        stats.hits += hits
        stats.misses += misses
        self.hit_count += hits
        self.miss_count += misses

    def _handle_failure(self, unit: GeneratedUnit, address: Address) -> None:
        """Retry the request in `unit`, which has failed on the node at `address`. Only its first failure is counted."""
        self._count(errors=not unit.has_failed)
        super()._handle_failure(unit, address)

    def _give_up(self, unit: GeneratedUnit) -> None:
        """Stop retrying the requests in `unit`, and count one error unless it has already failed."""
        self._count(errors=not unit.has_failed)
        self._finish(unit)

    def _finish(self, unit: GeneratedUnit, node: Address | None = None, reply: Any = None) -> None:
        """Mark the request in `unit` as served by `node` with `reply`, or else as abandoned, and record its latency."""
        self._pending_count -= 1
        if unit.fan_out is not None:
            unit.fan_out.pending_count -= 1
        if unit.has_latency:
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
