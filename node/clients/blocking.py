"""Blocking commands (BLPOP and related commands): which clients wait for which keys, and when they are retried. No I/O.

A blocking command is written as if it did not block. If it finds no data, it ends with:

    return ctx.block(args, keys, kind, timeout_ms, reply_at_timeout)

The client is then blocked. When one of the keys holds a value of type `kind`, the command runs again, in the order in
which the clients blocked. It either finds data or calls `ctx.block` again, and the client keeps waiting. Inside MULTI a
client cannot block, so `ctx.block` returns the timeout reply at once. Redis 7.2 works the same way (`blocked.c`).

The requests on a key are queued by what they wait for, so that a change costs nothing for those that it cannot serve.
"""

from collections import OrderedDict, deque
from collections.abc import Callable, Sequence
from functools import partial
from heapq import heapify, heappop, heappush
from typing import TYPE_CHECKING

from msgspec import Struct

from hashslot.cluster.machine import ClusterMachine
from hashslot.cluster.routing import DOWN, UNBOUND
from hashslot.cluster.slotmap import bits_to_slots
from hashslot.cluster.slots import key_slot
from hashslot.node.base.logs import log
from hashslot.node.base.priority_queue import PriorityQueue
from hashslot.node.clients.pubsub import PubSub
from hashslot.node.clients.stream_demands import (
    EVENTS_THAT_KEEP_CONSUMERS,
    EVENTS_THAT_SERVE_NO_READER,
    StreamDemand,
    describe_stream_read,
)
from hashslot.node.keyspace.database import Database
from hashslot.node.keyspace.observers import KeyspaceObservers
from hashslot.node.protocol.deferred import Deferred
from hashslot.node.protocol.errors import CommandError, make_internal_error, make_refusal
from hashslot.node.protocol.output_labels import Reveals
from hashslot.node.protocol.registry import Args, Command
from hashslot.node.protocol.resp import EncodedReply, Reply, append_messages
from hashslot.node.state.client import Client, SlowPathFlags
from hashslot.node.state.context import STILL_BLOCKED, Context
from hashslot.node.state.node_io import NodeIO
from hashslot.node.state.timeout_clock import TimeoutClock
from hashslot.node.text.numbers import LLONG_MAX
from hashslot.node.types.streams.groups import ConsumerGroup
from hashslot.node.types.streams.stream import Stream

if TYPE_CHECKING:
    from hashslot.node.engine.executor import Executor

UNBLOCKED_BY_DELETED_STREAM = "UNBLOCKED the stream key no longer exists"
"""Redis 7.0's error for a consumer whose stream disappeared because its database was flushed or swapped."""

BlockingKey = tuple[int, bytes]
"""(database number, key)"""


class BlockedRequest(Struct, eq=False):
    """The request of one blocked client.

    Attributes:
        args: The request to run again.
        kind: The value type that one of the keys must have to trigger a retry. None retries on any change, which XREADGROUP
            needs because it fails when its stream is deleted.
        number: Its position in the order in which all clients blocked.
        demand: What selects its queue on each key: `kind`, or for a stream more than that.
        consumer: The consumer's name in XREADGROUP.
    """

    client: Client
    command: Command
    args: Args
    keys: tuple[BlockingKey, ...]
    kind: type | None
    deferred: Deferred
    deadline_ms: int | None
    timeout_reply: Reply
    number: int
    demand: StreamDemand | type | None
    consumer: bytes | None
    retry_ms: int | None = None
    """When to retry even if no key has changed."""
    slot: int | None = None
    """The slot of its keys, once `_list_in_foreign_slots` has needed it."""


class WaitQueue:
    """The requests with the same demand on one key, by client, in the order in which they blocked.

    At the Unix time `skipped_ms`, those with numbers up to `skipped_number` were spared a futile retry. In XREADGROUP,
    it would have set the `seen-time` of their consumers in `skipped_groups`.
    """

    def __init__(self) -> None:
        """Create an empty queue."""
        self.requests: OrderedDict[Client, BlockedRequest] = OrderedDict()
        self.skipped_ms = self.skipped_number = 0
        self.skipped_groups: list[ConsumerGroup] = []

    def get_first(self) -> BlockedRequest:
        """Return the request that has waited longest."""
        return self.requests[next(iter(self.requests))]

    def update_seen_time(self, waiter: BlockedRequest) -> None:
        """Give the consumer of the request `waiter` the `seen-time` that its last skipped retry would have set."""
        if waiter.consumer is not None and waiter.number <= self.skipped_number:
            for group in self.skipped_groups:
                if (consumer := group.consumers.get(waiter.consumer)) is not None:
                    consumer.seen_ms = max(consumer.seen_ms, self.skipped_ms)

    def update_seen_times(self) -> None:
        """Call `update_seen_time` for all requests, and forget the skipped retry."""
        if self.skipped_groups:
            for waiter in self.requests.values():
                self.update_seen_time(waiter)
            self.skipped_groups = []


class BlockedClients:
    """The clients that are blocked on keys. Registered as a `KeyspaceObserver` only while there are any."""

    is_notified_natively = True

    def __init__(
        self,
        cluster: ClusterMachine | None,
        context: Context,
        databases: Sequence[Database],
        executor: Executor,
        io: NodeIO,
        observers: KeyspaceObservers,
        pubsub: PubSub,
        clock: TimeoutClock,
    ) -> None:
        """Create the empty registry of the clients that are blocked on keys, as by BLPOP or XREAD."""
        self._cluster, self._context, self._databases, self._executor = cluster, context, databases, executor
        self._io, self._observers, self._pubsub = io, observers, pubsub
        self._clock = clock
        self.observed_keys: dict[BlockingKey, dict[object, WaitQueue]] = {}
        """The queues of each key, by demand. None of them is empty."""
        self._by_client: dict[Client, BlockedRequest] = {}
        self._last_number = 0
        self._by_slot: dict[int, dict[int, BlockedRequest]] = {}
        """The requests that have their `slot` set, by number. `_slot_bits` is a bitmap of these slots."""
        self._slot_bits = 0
        self._timed: dict[int, BlockedRequest] = {}
        """The requests that have a deadline or a retry time, by number. `_due_times` has the earlier of the two."""
        self._due_times = PriorityQueue()
        self._timers_ms: set[int] = set()
        """The times for which a timer is running. Timers cannot be cancelled, so they are reused."""
        self._deletable_keys: dict[BlockingKey, int] = {}
        """The number of requests on each key that its deletion unblocks."""
        self.timeout_count = 0
        """The number of clients blocked with a timeout (INFO clients_in_timeout_table)."""
        self.ready_keys: deque[BlockingKey] = deque()
        """Keys with blocked clients that have changed since the last `serve_ready_keys`."""
        self.replaced_keys: set[BlockingKey] = set()
        """The ready keys whose database was flushed or swapped."""
        self._unsettled_keys: set[BlockingKey] = set()
        """The keys whose blocked requests may have lost their consumers, so that the next retry may skip none of them."""
        self.next_due_ms = LLONG_MAX
        """No request times out or is retried before this time. One timer is set for it, instead of one per request."""

    @property
    def key_count(self) -> int:
        """The number of keys with blocked clients (INFO total_blocking_keys)."""
        return len(self.observed_keys)

    @property
    def deletable_key_count(self) -> int:
        """The number of keys whose deletion unblocks a client, as in XREADGROUP (INFO total_blocking_keys_on_nokey)."""
        return len(self._deletable_keys)

    # Blocking and unblocking ------------------------------------------------------------------------------------------

    def block(
        self,
        client: Client,
        request: tuple[Command, Args],
        keys: Sequence[bytes],
        kind: type | None,
        timeout_ms: int,
        at_timeout: Reply,
        retry_at_ms: int | None = None,
    ) -> Deferred:
        """Block `client` until `request` succeeds on one of `keys`, and return its deferred reply.

        The request is run again when one of the keys changes and holds a value of type `kind` (None: on any change),
        and at the Unix time `retry_at_ms`. After `timeout_ms` (0 waits forever) the reply is `at_timeout`.
        """
        command, args = request
        index, deferred = client.database.index, Deferred(True)
        awaited = tuple({(index, key): None for key in keys})
        deadline_ms = self._clock.read_ms() + timeout_ms if timeout_ms else None
        demand: StreamDemand | type | None = kind
        consumer = None
        if kind is None or kind is Stream:
            demand, consumer = describe_stream_read(client, args, len(keys))
        self._last_number += 1
        waiter = BlockedRequest(
            client, command, args, awaited, kind, deferred, deadline_ms, at_timeout, self._last_number, demand, consumer
        )
        self._by_client[client] = waiter
        client.blocked_key_count, client.arg_bytes = len(awaited), sum(map(len, args))
        for key in awaited:
            self._enqueue(waiter, key)
        if len(self._by_client) == 1:
            self._observers.set_observing(self, True)
        if deadline_ms is not None:
            self.timeout_count += 1
            self._update_due_time(waiter)
            self._schedule_tick(deadline_ms)
        if retry_at_ms is not None:
            self.schedule_retry(client, retry_at_ms)
        return deferred

    def _enqueue(self, waiter: BlockedRequest, key: BlockingKey) -> None:
        """Append the request `waiter` to its queue on `key`."""
        queues = self.observed_keys.setdefault(key, {})
        queue = queues.get(waiter.demand)
        if queue is None:
            queue = queues[waiter.demand] = WaitQueue()
        queue.requests[waiter.client] = waiter
        if waiter.kind is None:
            self._deletable_keys[key] = self._deletable_keys.get(key, 0) + 1

    def _dequeue(self, waiter: BlockedRequest, key: BlockingKey) -> None:
        """Remove the request `waiter` from its queue on `key`."""
        queues = self.observed_keys[key]
        queue = queues[waiter.demand]
        queue.update_seen_time(waiter)
        del queue.requests[waiter.client]
        if not queue.requests:
            del queues[waiter.demand]
            if not queues:
                del self.observed_keys[key]
        if waiter.kind is None:
            self._deletable_keys[key] -= 1
            if not self._deletable_keys[key]:
                del self._deletable_keys[key]
                self._unsettled_keys.discard(key)

    def _update_due_time(self, waiter: BlockedRequest) -> None:
        """Record when `tick` must next look at the request `waiter`, if ever."""
        due_ms = waiter.deadline_ms
        if waiter.retry_ms is not None and (due_ms is None or waiter.retry_ms < due_ms):
            due_ms = waiter.retry_ms
        if due_ms is not None:
            self._timed[waiter.number] = waiter
            self._due_times.put(waiter.number, due_ms)

    def _schedule_tick(self, time_ms: int) -> None:
        """Make sure that `tick` checks the blocked requests at `time_ms`, or earlier."""
        if time_ms >= self.next_due_ms:
            return
        self.next_due_ms = time_ms
        if time_ms not in self._timers_ms:
            self._timers_ms.add(time_ms)
            # One extra ms, because clocks count whole ms.
            self._io.call_later(max(0, time_ms - self._clock.read_ms()) + 1, partial(self._on_timer, time_ms))

    def _on_timer(self, time_ms: int) -> None:
        """Handle the timer that was set for `time_ms`."""
        self._timers_ms.discard(time_ms)
        self.check_timeouts()

    def _schedule_next_tick(self) -> None:
        """Set the timer for the next blocked request that times out, or that asked to run again (XREADGROUP CLAIM)."""
        self.next_due_ms = LLONG_MAX
        if (due_ms := self._due_times.find_lowest()) is not None:
            self._schedule_tick(due_ms)

    def schedule_retry(self, client: Client, unix_ms: int) -> None:
        """Retry the client's blocked request at `unix_ms` even if no key changes. Does nothing if it is not blocked."""
        time_ms = self._clock.read_ms() + unix_ms - self._context.now_ms
        waiter = self._by_client.get(client)
        if waiter is None or (waiter.retry_ms is not None and waiter.retry_ms <= time_ms):
            return
        waiter.retry_ms = time_ms
        self._update_due_time(waiter)
        self._schedule_tick(time_ms)

    def unblock(self, client: Client, reply: Reply) -> bool:
        """Unblock `client` with `reply`. Return False if it is not blocked on keys."""
        waiter = self._by_client.get(client)
        if waiter is None:
            return False
        self._finish_without_retry(waiter, reply)
        return True

    def list_requests(self) -> list[BlockedRequest]:
        """Return the requests that are blocked on keys."""
        return list(self._by_client.values())

    def is_blocked(self, client: Client) -> bool:
        """Return whether `client` is blocked on keys."""
        return client in self._by_client

    def _finish_without_retry(self, waiter: BlockedRequest, reply: Reply) -> None:
        """Unblock the client of the blocked request `waiter` with `reply`, such as a timeout reply or an error.

        The command is not run again, but counts as one call in the command statistics.
        """
        self._executor.record_unblocked(waiter.client, waiter.command, waiter.args, reply)
        self._send_reply(waiter, reply, [], Reveals.READ)

    def _send_reply(self, waiter: BlockedRequest, reply: Reply, messages: list[EncodedReply], reveals: Reveals) -> None:
        """Unblock the client that sent the request `waiter`, and send it `reply` followed by the push `messages`.

        `reveals` is the most that the reply reveals about the data.
        """
        waiter.deferred.reveals = min(reveals, reply.reveals) if isinstance(reply, CommandError) else reveals
        if isinstance(reply, CommandError):
            self._context.stats.record_error(reply.code)
        self.remove_client(waiter.client)
        waiter.deferred.resolve(append_messages(reply, messages))

    def time_out(self, client: Client) -> bool:
        """Unblock `client` with its timeout reply (CLIENT UNBLOCK). Return False if it is not blocked on keys."""
        waiter = self._by_client.get(client)
        return waiter is not None and self.unblock(client, waiter.timeout_reply)

    def remove_client(self, client: Client) -> None:
        """Stop tracking a blocked client, without replying to it."""
        waiter = self._by_client.pop(client, None)
        if waiter is None:
            return
        client.blocked_key_count = client.arg_bytes = 0
        for key in waiter.keys:
            self._dequeue(waiter, key)
        if self._timed.pop(waiter.number, None) is not None:
            self._due_times.discard(waiter.number)
        if waiter.deadline_ms is not None:
            self.timeout_count -= 1
        if waiter.slot is not None:
            del self._by_slot[waiter.slot][waiter.number]
            if not self._by_slot[waiter.slot]:
                del self._by_slot[waiter.slot]
                self._slot_bits ^= 1 << waiter.slot
        if not self._by_client:
            self._observers.set_observing(self, False)

    def check_timeouts(self) -> None:
        """Read the clock, and unblock the clients whose blocking command has timed out."""
        self._io.clock_ms()
        self.tick()

    def tick(self) -> None:
        """Retry the blocked requests whose keys have changed or whose retry time has come, and time out overdue ones."""
        self.serve_ready_keys()
        now_ms = self._clock.read_ms()
        if now_ms < self.next_due_ms:
            return
        for number in self._due_times.pop_up_to(now_ms):
            waiter = self._timed.pop(number, None)
            if waiter is None:
                continue
            if waiter.deadline_ms is not None and waiter.deadline_ms <= now_ms:
                self.unblock(waiter.client, waiter.timeout_reply)
            else:
                waiter.retry_ms = None
                self._update_due_time(waiter)
                self._retry(waiter)
        self._schedule_next_tick()

    def on_clock_changed(self) -> None:
        """Set the timer again after a test has changed the clock. Requests that await a Unix time check it again."""
        for waiter in self._by_client.values():
            if waiter.retry_ms is not None:
                waiter.retry_ms = self._clock.read_ms()
                self._update_due_time(waiter)
        self._timers_ms.clear()
        self._schedule_next_tick()

    def recheck_routing(self, only_lost_slots: bool = False) -> None:
        """Unblock clients with an error if this node can no longer serve their request.

        Call this when the node's role or the cluster state has changed, or with `only_lost_slots` when it has lost slots.
        """
        cluster = self._cluster
        spares_own_slots = only_lost_slots and cluster is not None and cluster.ok
        for waiter in self._list_in_foreign_slots() if spares_own_slots else self.list_requests():
            if cluster is not None and not cluster.ok:  # Even if reads are allowed, no write will wake the client.
                self.unblock(waiter.client, make_refusal(DOWN.text))
            else:
                self._redirect_if_moved(waiter, ("MOVED", "CLUSTERDOWN"))

    def on_slots_changed(self) -> None:
        """Unblock the clients whose keys' slot has a new owner with MOVED, and those whose slot has none."""
        for waiter in self._list_in_foreign_slots():
            self._redirect_if_moved(waiter, ("MOVED", UNBOUND.text))

    def _list_in_foreign_slots(self) -> list[BlockedRequest]:
        """Return the requests whose slot this cluster node does not own, in the order in which they blocked."""
        assert self._cluster is not None
        for waiter in reversed(self._by_client.values()):
            if waiter.slot is not None:
                break
            slot = waiter.slot = key_slot(waiter.keys[0][1])
            self._by_slot.setdefault(slot, {})[waiter.number] = waiter
            self._slot_bits |= 1 << slot
        foreign_bits = self._slot_bits & ~self._cluster.slotmap.bits(self._cluster.myself.id)
        found = [item for slot in bits_to_slots(foreign_bits) for item in self._by_slot[slot].items()]
        return [waiter for _, waiter in sorted(found)]

    def _redirect_if_moved(self, waiter: BlockedRequest, beginnings: tuple[str, ...]) -> None:
        """Unblock the request `waiter` if routing it again gives an error with one of the `beginnings`.

        As in Redis, a client keeps waiting while its slot is migrating, and so does one that got into an importing slot
        with ASKING.
        """
        flags = waiter.client.slow_path_flags | SlowPathFlags.ASKING
        try:
            self._executor.bind_context(waiter.client, waiter.command, waiter.args, flags)
        except CommandError as error:
            if error.text.startswith(beginnings):
                self._finish_without_retry(waiter, make_refusal(error.text))

    # KeyspaceObserver -------------------------------------------------------------------------------------------------

    def on_key_changed(self, database: Database, event: str, key: bytes) -> None:
        """If clients are blocked on the changed `key`, queue their requests to be retried after the current command."""
        changed = (database.index, key)
        if changed in self.observed_keys:
            self.mark_ready(changed, event)

    def mark_ready(self, key: BlockingKey, event: str) -> None:
        """Queue the requests that are blocked on `key` to be retried, after the keyspace `event`."""
        if event in EVENTS_THAT_SERVE_NO_READER:
            return
        if event == "xgroup-delconsumer":  # As in Redis, a blocked consumer is created again by the next change.
            for queue in self.observed_keys[key].values():
                if (first := queue.get_first()).consumer is not None:
                    self._unsettled_keys.update(first.keys)
            return
        self.ready_keys.append(key)
        if key in self._deletable_keys and event not in EVENTS_THAT_KEEP_CONSUMERS:
            self._unsettle(key)
        if event == "expired":  # Expiry can happen without a write command, which would serve the key.
            self._io.call_later(0, self.check_timeouts)

    def _unsettle(self, key: BlockingKey) -> None:
        """Have all requests on the ready `key` retried, because its stream may have been replaced or lost consumers."""
        self._unsettled_keys.add(key)
        self.update_seen_times(key[0], key[1])

    def on_database_replaced(self, database: Database, by: Database | None) -> None:
        """Schedule a retry for clients blocked on keys of `database`, which is being flushed or swapped with `by`.

        `by` is None for a flush. A client is retried only if its key exists in `database` or in `by`: the new contents
        may hold the data that it waits for, and the old contents may hold the stream that it reads.
        """
        changed = [
            (index, key)
            for index, key in self.observed_keys
            if index == database.index
            and (key in database.get_mapping(key) or (by is not None and key in by.get_mapping(key)))
        ]
        self.ready_keys.extend(changed)
        self.replaced_keys.update(changed)
        for key in changed:
            self._unsettle(key)

    # Serving ------------------------------------------------------------------------------------------------------

    def serve_ready_keys(self) -> None:
        """Retry the requests that are blocked on changed keys (`ready_keys`), in the order in which they blocked."""
        if self.ready_keys:
            self._io.clock_ms()  # The command that changed the keys may have been slow, so they may have expired.
            self.visit_ready_waiters(self.serve_waiter)

    def visit_ready_waiters(self, serve: Callable[[BlockedRequest, BlockingKey], object]) -> None:
        """Empty `ready_keys`, calling `serve(request, key)` for the requests that one of them may serve, oldest first."""
        while self.ready_keys:
            ready_key = self.ready_keys.popleft()
            may_skip = ready_key not in self._unsettled_keys
            self._unsettled_keys.discard(ready_key)
            if ready_key in self.observed_keys:
                self._visit_queues(ready_key, serve, may_skip)
            self.replaced_keys.discard(ready_key)

    def _visit_queues(
        self, key: BlockingKey, serve: Callable[[BlockedRequest, BlockingKey], object], may_skip: bool
    ) -> None:
        """Call `serve` for the requests on `key` in the order in which they blocked, until none of the rest can succeed."""
        turns: list[tuple[int, BlockedRequest, WaitQueue | None]] = []  # With its queue, a request stands for all of that.
        for queue in self.observed_keys[key].values():
            waiter = queue.get_first()
            turns.append((waiter.number, waiter, queue))
        heapify(turns)
        while turns:
            _, waiter, rest = heappop(turns)
            if self._by_client.get(waiter.client) is waiter:
                serve(waiter, key)
            if rest is None or not rest.requests:
                continue
            first = rest.get_first()
            if first is not waiter:
                heappush(turns, (first.number, first, rest))
            elif may_skip and isinstance(waiter.demand, StreamDemand):
                rest.skipped_ms = self._context.now_ms
                rest.skipped_number = self._last_number
                rest.skipped_groups = self._list_groups(waiter, waiter.demand.group)
            elif waiter.kind is None or self._has_type(waiter.kind, key[0], key[1]):
                for other in rest.requests.values():  # The first may wait for a reason of its own, such as a migration.
                    if other is not waiter:
                        heappush(turns, (other.number, other, None))

    def _list_groups(self, waiter: BlockedRequest, name: bytes | None) -> list[ConsumerGroup]:
        """Return the consumer groups called `name` of the streams that the request `waiter` reads."""
        groups = []
        for index, key in waiter.keys:
            stream = self._databases[index].get_mapping(key).get(key)
            if type(stream) is Stream and name in stream.groups:
                groups.append(stream.groups[name])
        return groups

    def update_seen_times(self, index: int, key: bytes) -> None:
        """Bring the `seen-time` of the consumers that are blocked on `key` in database `index` up to date, as for XINFO."""
        for queue in self.observed_keys.get((index, key), {}).values():
            first = queue.get_first()
            if first.consumer is not None:
                for awaited in first.keys:  # The retry may have been skipped on any of their keys.
                    self.observed_keys[awaited][first.demand].update_seen_times()

    def serve_waiter(self, waiter: BlockedRequest, ready_key: BlockingKey) -> None:
        """Retry the request `waiter` if `ready_key`, which has changed, now holds what it waits for."""
        if waiter.kind is None and ready_key in self.replaced_keys and not self._has_type(Stream, *ready_key):
            self._finish_without_retry(waiter, CommandError(UNBLOCKED_BY_DELETED_STREAM))
        elif waiter.kind is None or self._has_type(waiter.kind, *ready_key):
            self._retry(waiter)

    def _has_type(self, kind: type, index: int, key: bytes) -> bool:
        """Return whether `key` in database `index` holds an unexpired value of type `kind`."""
        database = self._databases[index]
        return type(database.get_mapping(key).get(key)) is kind and not database.is_expired(
            key, self._context.expired_until_ms
        )

    def retry_all(self) -> None:
        """Run the requests of all blocked clients again, as if their keys had changed.

        Call this when a slot or key migration that had paused writes lets them run again, or when keys have been loaded.
        """
        self.ready_keys.extend(self.observed_keys)
        self._unsettled_keys.update(self._deletable_keys)
        self.serve_ready_keys()

    def _retry(self, waiter: BlockedRequest) -> None:
        """Run a blocked request again, and send its reply unless it is still blocked."""
        with self._pubsub.hold_messages(waiter.client) as messages:
            try:
                reply = self._executor.retry_blocked(waiter.client, waiter.command, waiter.args)
            except CommandError as error:
                reply = error
            except Exception as error:  # It must not fail the request that has woken this client.
                log.exception("Internal error in the blocked command '%s'", waiter.command.name)
                reply = make_internal_error(error)
        if reply is not STILL_BLOCKED:
            self._send_reply(waiter, reply, messages, waiter.command.reveals)
        elif messages:
            waiter.client.send(b"".join(messages))
