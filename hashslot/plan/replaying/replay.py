"""Replay a log on a cluster, at its own pace or faster. Performs I/O: files and sockets.

    replay = LogReplay("shop.log", [("127.0.0.1", 7000)], speed=10, rdb="dump.rdb", tags=["user:{*}:*"])
    await replay.run()  # Cancel the task to stop.
    replay.stats.rejected  # Counter({"cross-slot": 12})

Requests are sent on schedule whether or not earlier ones were answered, so a dead shard delays only its own share. Like a
cluster client, the replay follows redirects and retries for a while, so a write may run twice around a failover.
"""

import asyncio
import math
import os
import time
from collections import Counter, deque
from collections.abc import Callable, Collection, Coroutine, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import accumulate, islice, repeat
from random import Random
from typing import Any

from msgspec.structs import replace

from hashslot.client.asynchronous import AsyncConnectionPool
from hashslot.client.options import ConnectOptions
from hashslot.client.replies import Address, parse_redirection
from hashslot.client.retrying import RetryingClient
from hashslot.cluster.slots import key_slot
from hashslot.formats.input_file import is_stream
from hashslot.node.persistence.options import RDB_VERSION_OLDEST_WRITTEN, SaveOptions
from hashslot.node.persistence.payload import dump
from hashslot.node.persistence.records import FunctionRecord
from hashslot.plan.operations import LoggedOperation, group_operations
from hashslot.plan.problems import DATABASE, uses_other_database
from hashslot.plan.reading.sources import AOF, WorkloadSource
from hashslot.plan.records import KeyCount, LoggedRequest, PlanError, SourceRecord, StoredKey, TracedRequest
from hashslot.plan.replaying.replay_requests import REDIRECT, RETRY, ReplayUnit, RequestBuilder, classify_replies
from hashslot.plan.tagging.tags import compile_tags

UNTIMED_RATE = 1000
"""The requests per second, at speed 1, of a source without times: a key list, a trace or an AOF."""
_TICK_S = 0.01
_UNITS_PER_TURN = 100
"""The event loop gets a turn after this many operations."""
_MAX_PENDING = 20_000
_UNPACED_DEPTH = 16
"""A replay that is not paced has this many operations pending for each node, like the load generator's pipelines."""
_MAX_KEPT_UNITS = 200_000
"""A replay that is not paced keeps a log of up to this many operations in memory, because parsing would be its limit."""
_MAX_PENDING_KEYS = 200
"""Fewer are pending while an RDB file is loaded, because values can be large."""
_MAX_LAG_S = 1.0
"""A replay that is further behind than this does not catch up, but continues from where it is."""
_RETRY_INTERVAL_S = 0.1
_MAX_LATENCIES = 100_000
_MAX_SHUFFLED_KEYS = 100_000
_MAX_TRACED_VALUE_BYTES = 16 << 20
_DUMP_OPTIONS = SaveOptions(version=RDB_VERSION_OLDEST_WRITTEN)
"""Redis 7.0 cannot restore the sets and streams of later versions."""
_PreparedOperation = tuple[LoggedOperation, ReplayUnit | None]
"""An operation of the log with the requests that replay it, or with None if it is not sent."""


@dataclass(slots=True)
class ReplayStats:
    """The totals of a replay so far. Requests are counted as in the log, where MULTI and EXEC are requests too.

    Attributes:
        served: Requests that a node has run.
        errors: Requests that no node served within the timeout.
        skipped: Requests that were not sent: administrative commands, and those that set up a connection or subscribe.
        rejected: Operations that the cluster has rejected, by kind of problem. A transaction counts once.
        first_rejected: The first such operation of each kind, as it is in the log.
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
    first_rejected: dict[str, LoggedOperation] = field(default_factory=dict)
    error_replies: Counter[str] = field(default_factory=Counter)
    by_node: Counter[Address] = field(default_factory=Counter)
    moved: int = 0
    ask: int = 0
    keys_loaded: int = 0
    passes: int = 0
    lag_s: float = 0.0


class LogReplay(RetryingClient[ReplayUnit]):
    """Sends the requests of a MONITOR log, an AOF or a key list to a cluster. A key list is sent as GETs.

    `speed`, `repeat` and `is_paced` may be changed while it runs. Unless it `is_paced`, it sends all that the cluster takes.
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
        self.is_paced = True
        self.stats = ReplayStats()
        self._tags = compile_tags(tags)
        self._builder = RequestBuilder(self._tags)
        self._on_rejected = on_rejected
        pool = AsyncConnectionPool(access or ConnectOptions(), 2)  # The second is for the slot map.
        super().__init__(pool, timeout_s=timeout_s, retry_interval_s=_RETRY_INTERVAL_S)
        self.set_members(addresses)
        self._pending = 0
        self._has_finished_unit = asyncio.Event()
        self._may_send = asyncio.Event()
        self._may_send.set()
        self._kept: list[_PreparedOperation] = []
        self._latencies: deque[float] = deque(maxlen=_MAX_LATENCIES)
        self._random = Random(0)
        self._tasks = asyncio.TaskGroup()

    def set_members(self, addresses: Collection[Address]) -> None:
        """Ask the nodes at `addresses` for the slot map from now on, in place of those that were given before."""
        if addresses:  # A connection that is in use stays, because its requests would otherwise be sent twice.
            self._pool.set_addresses({*addresses, *(address for address, lane in self._lanes.items() if lane.is_draining)})

    def take_latencies(self) -> list[float]:
        """Return the latencies in ms, including retries, of the operations that have ended since the last call."""
        latencies = list(self._latencies)
        self._latencies.clear()
        return latencies

    async def pause(self) -> None:
        """Send no more of the log until `resume`, and wait until every request has ended."""
        self._may_send.clear()
        await self._wait_until_pending(0)

    def resume(self) -> None:
        """Continue after `pause`, without making up for its time."""
        self._may_send.set()

    async def run(self) -> ReplayStats:
        """Load the RDB file, replay the log, and return the totals once every request has ended. Call it only once.

        Raises: PlanError if a later part of a file is not understood.
        """
        try:
            async with self._tasks:
                await self._refresh_slot_map()
                if self._rdb:
                    await self._load_keys(self._rdb)
                while not self.stats.passes or self.repeat:
                    await self._send_log()
                    self.stats.passes += 1
                    await asyncio.sleep(_TICK_S if self.is_paced or not self._pending else 0)
                await self._wait_until_pending(0)
        except* PlanError as errors:
            raise errors.exceptions[0] from None
        finally:
            self._pool.close()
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
                self._submit(ReplayUnit(key_slot(key), [(b"RESTORE", key, ttl_ms, payload, b"REPLACE")]))
            if not number % _UNITS_PER_TURN:
                await self._wait_until_pending(_MAX_PENDING_KEYS)
        await self._wait_until_pending(0)

    async def _send_log(self) -> None:
        """Send each operation of the log when it is due."""
        due_s, latest_s = time.monotonic(), None
        for number, (operation, unit) in enumerate(self._prepare_operations()):
            time_s = operation.request.time_s
            if time_s is None or not math.isfinite(time_s):
                gap_s = operation.request_count / UNTIMED_RATE
            else:
                gap_s = 0.0 if latest_s is None else max(0.0, time_s - latest_s)
                latest_s = time_s if latest_s is None else max(latest_s, time_s)
            if self.is_paced:
                due_s = await self._wait_until_due(due_s, gap_s)
            elif self._pending >= (limit := _UNPACED_DEPTH * max(1, len(self._lanes))):
                await self._wait_until_pending(limit - 1)
            if not number % _UNITS_PER_TURN:
                await self._wait_until_pending(_MAX_PENDING)
            if not self._may_send.is_set():
                await self._may_send.wait()
                due_s = time.monotonic()
            if unit is not None:
                has_due_time = self.is_paced and self.speed < math.inf
                self._submit(replace(unit), _round_up_to_tick(due_s) if has_due_time else None)
            elif _needs_other_database(operation):
                self._reject(operation, DATABASE)
            else:
                self.stats.skipped += operation.request_count

    def _prepare_operations(self) -> Iterator[_PreparedOperation]:
        """Yield each operation of the log with its requests, from memory if an earlier pass has kept them."""
        if self._kept:
            yield from self._kept
            return
        kept: list[_PreparedOperation] | None = None if self.is_paced else []
        for operation in self._read_operations():
            prepared = operation, None if _needs_other_database(operation) else self._builder.build(operation)
            if kept is not None and len(kept) < _MAX_KEPT_UNITS:
                kept.append(prepared)
            else:
                kept = None
            yield prepared
        self._kept = kept or []

    def _read_operations(self) -> Iterator[LoggedOperation]:
        """Yield the operations of the log."""
        try:
            for item in group_operations(_convert_to_requests(self._log.read(), self._random)):
                if isinstance(item, LoggedOperation):
                    yield item
        except PlanError as error:
            raise self._log.locate_error(error) from None

    async def _wait_until_due(self, previous_s: float, gap_s: float) -> float:
        """Sleep until the next logged request is due, and return its due time on the monotonic clock.

        The previous request was due at `previous_s`. `gap_s` is their distance in the log, which is divided by the replay's
        speed. If the replay is far behind, a later time is returned, to limit the backlog.
        """
        while (wait_s := _round_up_to_tick(previous_s + gap_s / self.speed) - time.monotonic()) > 0:
            await asyncio.sleep(min(wait_s, _RETRY_INTERVAL_S))  # The speed may change meanwhile.
        self.stats.lag_s = min(-wait_s, _MAX_LAG_S) if self.speed < math.inf else 0.0
        return time.monotonic() - self.stats.lag_s if -wait_s > _MAX_LAG_S else previous_s + gap_s / self.speed

    async def _wait_until_pending(self, limit: int) -> None:
        """Yield to the event loop, and then wait until at most `limit` groups of requests are unfinished."""
        await asyncio.sleep(0)
        while self._pending > limit:
            self._has_finished_unit.clear()
            await self._has_finished_unit.wait()

    # Sending ----------------------------------------------------------------------------------------------------------

    def _submit(self, unit: ReplayUnit, due_s: float | None = None) -> None:
        """Send the logged requests in `unit` to the cluster. Their latency counts from `due_s`, or else from now."""
        unit.sent_s = time.monotonic()
        unit.began_s = unit.sent_s if due_s is None else due_s
        self._pending += 1
        self._send([unit])

    def _spawn(self, coroutine: Coroutine[Any, Any, None]) -> None:
        """Start `coroutine` as a task in the replay's task group, so that it ends with the replay."""
        self._tasks.create_task(coroutine)

    def _handle_replies(self, unit: ReplayUnit, replies: Sequence[Any], sender: Address) -> None:
        """Handle the `replies` of the node at `sender` to the replayed requests in `unit`.

        The unit is retried, redirected, or counted as served or rejected.
        """
        meaning, error = classify_replies(unit, replies)
        if meaning == RETRY:
            self._handle_failure(unit, sender)
            return
        if meaning == REDIRECT and error and (redirection := parse_redirection(error, sender)):
            self.stats.ask += redirection.is_ask
            self.stats.moved += not redirection.is_ask
            self._follow_redirect(unit, redirection, sender)
            return
        if meaning and unit.operation is not None:
            self._reject(unit.operation, meaning)
        else:
            self.stats.served += unit.count
            self.stats.keys_loaded += not unit.count and error is None
            if error is not None:
                self.stats.error_replies[str(error).partition(" ")[0]] += 1
        if unit.slot is not None:
            self.stats.by_node[sender] += unit.count
        if error is None:
            self._finish(unit, sender, replies[0])
        else:
            self._finish(unit)

    def _give_up(self, unit: ReplayUnit) -> None:
        """Stop retrying the replayed requests in `unit`, and count them as errors."""
        self.stats.errors += unit.count or 1
        self._finish(unit)

    def _reject(self, operation: LoggedOperation, kind: str) -> None:
        """Count `operation` as rejected for the problem `kind`."""
        self.stats.rejected[kind] += 1
        self.stats.first_rejected.setdefault(kind, operation)
        if self._on_rejected is not None:
            self._on_rejected(operation.request.line, kind)

    def _finish(self, unit: ReplayUnit, node: Address | None = None, reply: Any = None) -> None:
        """Mark the requests in `unit` as finished. Record their latency, unless they only load the initial data.

        `node` has served them without an error, and `reply` is its first reply.
        """
        self._pending -= 1
        self._has_finished_unit.set()
        if unit.count:
            self._latencies.append((time.monotonic() - unit.began_s) * 1000)
            if self.on_finished is not None:
                self.on_finished(unit, node, reply)


def _needs_other_database(operation: LoggedOperation) -> bool:
    """Return whether `operation` uses a database that no client of a cluster could have selected."""
    return any(map(uses_other_database, operation.flatten()))


def _round_up_to_tick(time_s: float) -> float:
    """Return the first tick at or after `time_s`. The requests of one tick are due together, and share a pipeline."""
    return math.ceil(time_s / _TICK_S) * _TICK_S


def _open_file(name: str | os.PathLike[str], expected: tuple[type, ...], problem: str) -> WorkloadSource:
    """Return the `WorkloadSource` for the file `name`, after checking that it can be replayed.

    It must be an AOF, or its first record must have one of the `expected` types.

    Raises: PlanError if it is not a readable file, or with the message `problem` if it has other records.
    """
    source = WorkloadSource(name)
    if source.is_server or is_stream(source.name):
        raise PlanError(f"{source.name}: only a file can be replayed. Record one with `hashslot cli monitor > FILE`.")
    if not isinstance(next(source.read(), None), expected) and source.format != AOF:
        raise PlanError(f"{source.name}: {problem}")
    return source


def _convert_to_requests(records: Iterator[SourceRecord], random: Random) -> Iterator[SourceRecord]:
    """Yield `records` for a replay, turning each key's request count into about that many GET requests.

    The keys are drawn at random in proportion to their counts. If every count is 1, they keep their order, as the
    requests of a trace do.
    """
    for record in records:
        if isinstance(record, TracedRequest):
            yield from repeat(_build_traced_request(record), record.requests)
            continue
        if not isinstance(record, KeyCount):
            yield record
            continue
        counts = [record, *(each for each in islice(records, _MAX_SHUFFLED_KEYS) if isinstance(each, KeyCount))]
        sums = list(accumulate(count.requests for count in counts))
        is_log = all(count.requests == 1 for count in counts)
        for count in counts if is_log else (random.choices(counts, cum_weights=sums)[0] for _ in range(sums[-1])):
            yield LoggedRequest(0, None, 0, b"", [b"GET", count.key])


def _build_traced_request(traced: TracedRequest) -> LoggedRequest:
    """Return the request that stands for a row of a trace. Raises: PlanError if its value is too large to be sent."""
    args = [traced.command, traced.key]
    if traced.command == b"SET":
        if traced.size > _MAX_TRACED_VALUE_BYTES:
            raise PlanError(
                f"it writes a value of {traced.size:,} bytes. Remove the rows above {_MAX_TRACED_VALUE_BYTES:,}."
            )
        args.append(b"x" * traced.size)
    return LoggedRequest(0, None, 0, b"", args)
