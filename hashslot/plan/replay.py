"""Replay a log on a cluster, at its own pace or faster. Performs I/O: files and sockets.

    replay = LogReplay("shop.log", [("127.0.0.1", 7000)], speed=10, rdb="dump.rdb", tags=["user:{*}:*"])
    await replay.run()  # Cancel the task to stop.
    replay.stats.rejected  # Counter({"cross-slot": 12})

Requests are sent on schedule whether or not earlier ones were answered, so a dead shard delays only its own share. Like a
cluster client, the replay follows redirects and retries for a while, so a write may run twice around a failover.
"""

from __future__ import annotations

import asyncio
import math
import os
import time
from collections import Counter, deque
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import accumulate, islice
from random import Random
from typing import Any

from hashslot.cli.input_file import STANDARD_INPUT
from hashslot.client.asynchronous import AsyncConnection, NoReplyError
from hashslot.client.options import ConnectOptions
from hashslot.client.replies import Address, NodeReplyError, Request, parse_redirection
from hashslot.cluster.slots import key_slot
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.node.persistence.options import RDB_VERSION_OLDEST_WRITTEN, SaveOptions
from hashslot.node.persistence.payload import dump
from hashslot.node.persistence.records import FunctionRecord
from hashslot.plan.operations import LoggedOperation, group_operations
from hashslot.plan.problems import DATABASE, uses_other_database
from hashslot.plan.records import KeyCount, LoggedRequest, PlanError, SourceRecord, StoredKey
from hashslot.plan.replay_requests import REDIRECT, RETRY, ReplayUnit, RequestBuilder, classify_replies
from hashslot.plan.sources import AOF, WorkloadSource
from hashslot.plan.tags import TagRules

UNTIMED_RATE = 1000
"""The requests per second, at speed 1, of a source without times: a key list or an AOF."""
_TICK_S = 0.01
_UNITS_PER_TURN = 100
"""The event loop gets a turn after this many operations."""
_MAX_BATCH = 500
_MAX_PENDING = 20_000
_MAX_PENDING_KEYS = 200
"""Fewer are pending while an RDB file is loaded, because values can be large."""
_MAX_LAG_S = 1.0
"""A replay that is further behind than this does not catch up, but continues from where it is."""
_RETRY_INTERVAL_S = 0.1
_REDIRECTS_BEFORE_DELAY = 5
_MAX_LATENCIES = 100_000
_MAX_SHUFFLED_KEYS = 100_000
_DUMP_OPTIONS = SaveOptions(version=RDB_VERSION_OLDEST_WRITTEN)
"""Redis 7.0 cannot restore the sets and streams of later versions."""


@dataclass(slots=True)
class ReplayStats:
    """The totals of a replay so far. Requests are counted as in the log, where MULTI and EXEC are requests too.

    Attributes:
        served: Requests that a node has run.
        errors: Requests that no node served within the timeout.
        skipped: Requests that were not sent: administrative commands, and those that set up a connection or subscribe.
        rejected: Operations that the cluster has rejected, by kind of problem. A transaction counts once.
        error_replies: Served operations that returned an error, such as WRONGTYPE, by its code.
        by_node: The requests with keys that each node has served or rejected.
        keys_loaded: The keys of the RDB file that are in the cluster.
        passes: How often the log has been sent to its end.
        lag_s: How far the replay is behind the log's pace at the moment.
    """

    served: int = 0
    errors: int = 0
    skipped: int = 0
    rejected: Counter[str] = field(default_factory=Counter)
    error_replies: Counter[str] = field(default_factory=Counter)
    by_node: Counter[Address] = field(default_factory=Counter)
    moved: int = 0
    ask: int = 0
    keys_loaded: int = 0
    passes: int = 0
    lag_s: float = 0.0


@dataclass(slots=True)
class _Lane:
    """The connection to one node, the units that wait for it, and the setup requests that the node has received."""

    connection: AsyncConnection
    queue: deque[ReplayUnit] = field(default_factory=deque)
    loaded: set[tuple[bytes, ...]] = field(default_factory=set)
    is_sending: bool = False


class LogReplay:
    """Sends the requests of a MONITOR log, an AOF or a key list to a cluster. A key list is sent as GETs.

    `speed` and `repeat` may be changed while it runs.
    """

    def __init__(
        self,
        log: str | os.PathLike[str],
        addresses: Collection[Address],
        access: ConnectOptions | None = None,
        *,
        speed: float = 1.0,
        repeat: bool = False,
        rdb: str | os.PathLike[str] | None = None,
        tags: Iterable[str] = (),
        timeout_s: float = 1.0,
        on_rejected: Callable[[int, str], None] | None = None,
    ) -> None:
        """Prepare to replay `log` on the cluster that has nodes at `addresses`, and check the start of the files.

        Args:
            speed: A multiple of the log's own pace. `math.inf` is as fast as possible.
            repeat: Start again at the end of the log.
            rdb: An RDB file whose keys of database 0 are restored first.
            tags: Rename keys by these rules, as `hashslot plan --tag` does.
            timeout_s: The timeout of one attempt, and how long a request is retried.
            on_rejected: Receives the line and the kind of problem of each rejected operation.

        Raises: PlanError if a file cannot be replayed, or an argument is invalid.
        """
        if not speed > 0:
            raise PlanError(f"Invalid speed {speed:g}. Use 1 for the log's own pace, or 10 for ten times as fast.")
        self._log = _open_file(log, (LoggedRequest, KeyCount), "it has no requests to replay. Give a MONITOR log.")
        self._rdb = rdb and _open_file(rdb, (StoredKey, FunctionRecord), "it is not an RDB file with keys.")
        self.speed, self.repeat = speed, repeat
        self.stats = ReplayStats()
        self._tags = TagRules(tags)
        self._builder = RequestBuilder(self._tags)
        self._access, self._timeout_s, self._on_rejected = access or ConnectOptions(), timeout_s, on_rejected
        self._addresses = list(addresses)
        self._owners: list[Address | None] = [None] * SLOT_COUNT
        self._lanes: dict[Address, _Lane] = {}
        self._retries: list[ReplayUnit] = []
        self._pending = 0
        self._is_map_stale = False
        self._latencies: deque[float] = deque(maxlen=_MAX_LATENCIES)
        self._random = Random(0)
        self._tasks = asyncio.TaskGroup()

    def set_members(self, addresses: Collection[Address]) -> None:
        """Ask the nodes at `addresses` for the slot map from now on, in place of those that were given before."""
        self._addresses = list(addresses) or self._addresses

    def take_latencies(self) -> list[float]:
        """Return the latencies in ms, including retries, of the operations that have ended since the last call."""
        latencies = list(self._latencies)
        self._latencies.clear()
        return latencies

    async def run(self) -> ReplayStats:
        """Load the RDB file, replay the log, and return the totals once every request has ended. Call it only once.

        Raises: PlanError if a later part of a file is not understood.
        """
        try:
            async with self._tasks:
                await self._refresh_slot_map()
                upkeep = self._tasks.create_task(self._retry_periodically())
                if self._rdb:
                    await self._load_keys(self._rdb)
                while not self.stats.passes or self.repeat:
                    await self._send_log()
                    self.stats.passes += 1
                    await asyncio.sleep(_TICK_S)
                await self._wait_until_pending(0)
                upkeep.cancel()
        except* PlanError as errors:
            raise errors.exceptions[0] from None
        finally:
            for lane in self._lanes.values():
                lane.connection.close()
        return self.stats

    # Reading ----------------------------------------------------------------------------------------------------------

    async def _load_keys(self, source: WorkloadSource) -> None:
        """Restore the keys of database 0 in `source`, with the TTLs that they had, and remember its functions."""
        for number, record in enumerate(source.read()):
            if isinstance(record, FunctionRecord):
                self._builder.add_library(record.code)
            elif isinstance(record, StoredKey) and not record.database and record.value is not None:
                key, ttl_ms = self._tags.rename(record.key), 0 if record.ttl_ms is None else max(1, record.ttl_ms)
                payload = dump(record.value, _DUMP_OPTIONS)
                self._submit(ReplayUnit(0, 0, key_slot(key), [(b"RESTORE", key, ttl_ms, payload, b"REPLACE")]))
            if not number % _UNITS_PER_TURN:
                await self._wait_until_pending(_MAX_PENDING_KEYS)
        await self._wait_until_pending(0)

    async def _send_log(self) -> None:
        """Send each operation of the log when it is due."""
        due_s, latest_s = time.monotonic(), None
        for number, operation in enumerate(self._read_operations()):
            time_s = operation.request.time_s
            if time_s is None or not math.isfinite(time_s):
                gap_s = operation.request_count / UNTIMED_RATE
            else:
                gap_s = 0.0 if latest_s is None else max(0.0, time_s - latest_s)
                latest_s = time_s if latest_s is None else max(latest_s, time_s)
            due_s = await self._wait_until_due(due_s, gap_s)
            if not number % _UNITS_PER_TURN:
                await self._wait_until_pending(_MAX_PENDING)
            if any(map(uses_other_database, operation.flatten())):  # No client could have selected that database.
                self._reject(operation.request.line, DATABASE)
            elif unit := self._builder.build(operation):
                self._submit(unit)
            else:
                self.stats.skipped += operation.request_count

    def _read_operations(self) -> Iterator[LoggedOperation]:
        """Yield the operations of the log."""
        try:
            for item in group_operations(_convert_to_requests(self._log.read(), self._random)):
                if isinstance(item, LoggedOperation):
                    yield item
        except PlanError as error:
            raise self._log.locate_error(error) from None

    async def _wait_until_due(self, previous_s: float, gap_s: float) -> float:
        """Wait until `gap_s` of the log's time have passed since the monotonic time `previous_s`, and return that time."""
        while (wait_s := previous_s + gap_s / self.speed - time.monotonic()) > 0:
            await asyncio.sleep(min(max(wait_s, _TICK_S), _RETRY_INTERVAL_S))  # The speed may change meanwhile.
        self.stats.lag_s = min(-wait_s, _MAX_LAG_S) if self.speed < math.inf else 0.0
        return time.monotonic() - self.stats.lag_s if -wait_s > _MAX_LAG_S else previous_s + gap_s / self.speed

    async def _wait_until_pending(self, limit: int) -> None:
        """Give the event loop a turn, and wait until no more than `limit` units are pending."""
        await asyncio.sleep(0)
        while self._pending > limit:
            await asyncio.sleep(_TICK_S / 5)

    # Sending ----------------------------------------------------------------------------------------------------------

    def _submit(self, unit: ReplayUnit) -> None:
        """Start sending `unit`."""
        unit.began_s = time.monotonic()
        self._pending += 1
        self._enqueue(unit)

    def _enqueue(self, unit: ReplayUnit, target: Address | None = None) -> None:
        """Queue `unit` for `target`, or for the owner of its slot. One without a slot goes to the owner of a random one."""
        slot = self._random.randrange(SLOT_COUNT) if unit.slot is None else unit.slot
        address = target or self._owners[slot] or self._random.choice(self._addresses)
        lane = self._lanes.get(address) or self._lanes.setdefault(address, _Lane(AsyncConnection(address, self._access)))
        lane.queue.append(unit)
        if not lane.is_sending:
            lane.is_sending = True
            self._tasks.create_task(self._drain_lane(lane))

    async def _drain_lane(self, lane: _Lane) -> None:
        """Send the units of `lane` in pipelines, one at a time, until none is left."""
        while lane.queue:
            batch = [lane.queue.popleft() for _ in range(min(len(lane.queue), _MAX_BATCH))]
            pipeline: list[Request] = []
            ends = []
            for unit in batch:
                pipeline += [request for request in unit.setup if request not in lane.loaded]
                lane.loaded.update(unit.setup)
                pipeline += [(b"ASKING",), *unit.requests] if unit.is_asking else unit.requests
                ends.append(len(pipeline))
            try:
                replies = await lane.connection.execute_all(pipeline, self._timeout_s)
            except NoReplyError:
                lane.loaded.clear()
                for unit in [*batch, *lane.queue]:
                    self._retry_later(unit)
                lane.queue.clear()
                continue
            for unit, end in zip(batch, ends, strict=True):
                self._handle_replies(unit, replies[end - len(unit.requests) : end], lane)
        lane.is_sending = False

    def _handle_replies(self, unit: ReplayUnit, replies: Sequence[Any], lane: _Lane) -> None:
        """Count `unit`, or send it again, depending on the `replies` of the node of `lane`."""
        meaning, error = classify_replies(unit, replies)
        address = lane.connection.address
        if meaning in (REDIRECT, RETRY):
            assert error is not None
            lane.loaded.clear()  # A node that is loading, or is a replica, may have refused the setup too.
            self._follow_redirect(unit, error, address) if meaning == REDIRECT else self._retry_later(unit)
            return
        if meaning:
            self._reject(unit.line, meaning)
        else:
            self.stats.served += unit.count
            self.stats.keys_loaded += not unit.count and error is None
            if error is not None:
                self.stats.error_replies[str(error).partition(" ")[0]] += 1
        if unit.slot is not None:
            self.stats.by_node[address] += unit.count
        self._finish(unit)

    def _follow_redirect(self, unit: ReplayUnit, error: NodeReplyError, sender: Address) -> None:
        """Send `unit` to the node that the MOVED or ASK `error` names; later, if the nodes keep redirecting it."""
        redirection = parse_redirection(error, sender)
        assert redirection is not None and unit.slot is not None
        if redirection.is_ask:
            self.stats.ask += 1
        else:
            self.stats.moved += 1
            self._owners[unit.slot], self._is_map_stale = redirection.target, True
        unit.redirects, unit.is_asking = unit.redirects + 1, redirection.is_ask
        if unit.redirects % _REDIRECTS_BEFORE_DELAY:
            self._enqueue(unit, redirection.target)
        else:
            self._retry_later(unit)

    def _retry_later(self, unit: ReplayUnit) -> None:
        """Keep `unit`, which has failed, for the next round of retries, or give it up after the timeout."""
        now_s = time.monotonic()
        unit.failed_s, unit.is_asking, self._is_map_stale = unit.failed_s or now_s, False, True
        if now_s - unit.failed_s < self._timeout_s:
            self._retries.append(unit)
        else:
            self.stats.errors += unit.count or 1
            self._finish(unit)

    def _reject(self, line: int, kind: str) -> None:
        """Count the operation on `line` as rejected for the problem `kind`."""
        self.stats.rejected[kind] += 1
        if self._on_rejected is not None:
            self._on_rejected(line, kind)

    def _finish(self, unit: ReplayUnit) -> None:
        """Record that `unit` is no longer pending, and its latency if it comes from the log."""
        self._pending -= 1
        if unit.count:
            self._latencies.append((time.monotonic() - unit.began_s) * 1000)

    async def _retry_periodically(self) -> None:
        """Refresh the slot map when it is stale, and send failed units again, until cancelled."""
        while True:
            await asyncio.sleep(_RETRY_INTERVAL_S)
            if self._is_map_stale:
                await self._refresh_slot_map()
            retries, self._retries = self._retries, []
            for unit in retries:
                self._enqueue(unit)

    async def _refresh_slot_map(self) -> None:
        """Ask a random node for the owners of the slots. If it does not answer, the map stays stale."""
        self._is_map_stale = True
        address = self._random.choice(sorted({*self._addresses, *filter(None, self._owners)}))
        connection = AsyncConnection(address, self._access)
        try:
            with suppress(NoReplyError, NodeReplyError):
                for start, end, (host, port, *_), *_ in await connection.execute([("CLUSTER", "SLOTS")], self._timeout_s):
                    name = (host or b"").decode()
                    self._owners[start : end + 1] = [(address[0] if name in ("", "?") else name, port)] * (end - start + 1)
                self._is_map_stale = False
        finally:
            connection.close()


def _open_file(name: str | os.PathLike[str], expected: tuple[type, ...], problem: str) -> WorkloadSource:
    """Return the source `name`, if it is a file that starts with one of the `expected` records, or is an AOF.

    Raises: PlanError, with `problem` if it has other records.
    """
    source = WorkloadSource(name)
    if source.is_server or source.name == STANDARD_INPUT:
        raise PlanError(f"{source.name}: only a file can be replayed. Record one with `redis-cli monitor > FILE`.")
    if not isinstance(next(source.read(), None), expected) and source.format != AOF:
        raise PlanError(f"{source.name}: {problem}")
    return source


def _convert_to_requests(records: Iterator[SourceRecord], random: Random) -> Iterator[SourceRecord]:
    """Yield `records`, with GETs in place of key counts. Keys with counts are drawn at random, so that they mix."""
    for record in records:
        if not isinstance(record, KeyCount):
            yield record
            continue
        counts = [record, *(each for each in islice(records, _MAX_SHUFFLED_KEYS) if isinstance(each, KeyCount))]
        sums = list(accumulate(count.requests for count in counts))
        is_log = all(count.requests == 1 for count in counts)
        for count in counts if is_log else (random.choices(counts, cum_weights=sums)[0] for _ in range(sums[-1])):
            yield LoggedRequest(0, None, 0, b"", [b"GET", count.key])
