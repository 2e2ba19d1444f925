"""A cluster client that behaves like an application's: it caches the slot map and retries. Performs I/O: sockets.

Requests are queued per node and sent in pipelines, so a dead shard delays only its own share. A write may run twice around
a failover, which is why `verify` has a client of its own.
"""

import asyncio
import random
import time
from abc import ABC, abstractmethod
from collections import defaultdict, deque
from collections.abc import Callable, Coroutine, Iterable, Mapping, Sequence
from typing import Any

from msgspec import Struct, field

from hashslot.client.asynchronous import AsyncConnectionPool, NoReplyError
from hashslot.client.replies import Address, NodeReplyError, Redirection, Request
from hashslot.gossip.messages import SLOT_COUNT

_MAX_BATCH = 500
"""The most units in a pipeline. The others then wait without their timeout running."""
_REDIRECTS_BEFORE_DELAY = 5
"""After this many redirects a unit waits for the next retry, because the nodes do not agree on the owner yet."""
_REFRESH_AFTER_FAILURE_S = 0.02
"""The slot map is fetched this often while requests fail, because a stale map adds to the outage that a client sees."""


class RequestUnit(Struct, gc=False):
    """`requests` that go to one node together, and the progress of sending them. Times are monotonic.

    Attributes:
        slot: The slot of the first key, or None if any node can serve them.
        setup: Requests that a node must have received once before, which load scripts.
        began_s: When the unit was due. Its latency counts from here, even if it was first sent later, at `sent_s`.
        is_read: Whether a replica could serve it. `replica` is the one that the current attempt goes to, if any.
        retry_until_s: When the unit is given up. The default is one timeout after its first failure.
    """

    slot: int | None
    requests: list[Request]
    setup: Sequence[tuple[bytes, ...]] = ()
    began_s: float = 0.0
    retry_until_s: float | None = None
    has_failed: bool = False
    redirects: int = 0
    ask_target: Address | None = None
    sent_s: float = 0.0
    is_read: bool = False
    replica: Address | None = None


class _Lane[UnitT: RequestUnit](Struct):
    """The units that wait for one node, the setup requests that it has received, and whether a task is sending to it."""

    queue: deque[UnitT] = field(default_factory=deque)
    loaded: set[tuple[bytes, ...]] = set()
    is_draining: bool = False


class RetryingClient[UnitT: RequestUnit](ABC):
    """Sends units to the owners of their slots. A subclass produces the units, and judges and counts their replies."""

    def __init__(self, pool: AsyncConnectionPool, *, timeout_s: float, retry_interval_s: float) -> None:
        """Create a cluster client that sends over `pool`, with one pipeline in flight to each node, to keep the order.

        A failed request is retried every `retry_interval_s` for up to `timeout_s`.
        """
        self._pool = pool
        self._timeout_s, self._retry_interval_s = timeout_s, retry_interval_s
        self._owners: list[Address | None] = [None] * SLOT_COUNT
        self._lanes: dict[Address, _Lane[UnitT]] = defaultdict(_Lane)
        self._retries: list[UnitT] = []
        self._next_refresh_s = 0.0
        self._asked_for_map: set[Address] = set()
        self._replicas: dict[Address, list[Address]] = {}
        self.replica_share = 0.0
        """The fraction of the reads whose first attempt goes to a replica."""
        self.error_codes: set[str] = set()
        """The first word of each error reply that has made an attempt fail."""
        self.on_finished: Callable[[RequestUnit, Address | None, Any], None] | None = None
        """Receives each unit that has ended, with the node that served it and its first reply, or with None twice."""

    @abstractmethod
    def _spawn(self, coroutine: Coroutine[Any, Any, None]) -> object:
        """Run `coroutine` as a task that does not outlive this client."""

    @abstractmethod
    def _handle_replies(self, unit: UnitT, replies: Sequence[Any], sender: Address) -> None:
        """Process the `replies` of the node `sender` to the group of requests `unit`.

        A subclass must either finish `unit`, or pass it to `_follow_redirect` or `_handle_failure`.
        """

    @abstractmethod
    def _give_up(self, unit: UnitT) -> None:
        """Stop retrying the requests in `unit`, which no node has served in time. Subclasses implement this."""

    def set_slot_owners(self, owners: Mapping[tuple[int, int], Address]) -> None:
        """Update the cached slot map from `owners`, which maps inclusive slot ranges to node addresses."""
        for (start, end), address in owners.items():
            self._owners[start : end + 1] = [address] * (end - start + 1)
            self._pool.get_connection(address)  # From now on, it may be asked for the map too.

    def _send(self, units: Iterable[UnitT]) -> None:
        """Queue each group of requests in `units` for the node that owns its slot.

        A group without a slot goes to the owner of a random slot.
        """
        for unit in units:
            slot = random.randrange(SLOT_COUNT) if unit.slot is None else unit.slot
            address = unit.ask_target or self._owners[slot] or self._pool.get_random_connection().address
            unit.replica = self._choose_replica(unit, address)
            address = unit.replica or address
            lane = self._lanes[address]
            if not lane.is_draining:
                lane.is_draining = True
                self._spawn(self._drain_lane(lane, address))
            elif lane.queue and unit.sent_s - lane.queue[0].sent_s > self._retry_interval_s:
                self._request_slot_map()  # The node hangs, and may be replaced before the next timeout.
            lane.queue.append(unit)

    def _choose_replica(self, unit: UnitT, primary: Address) -> Address | None:
        """Return the replica of `primary` that is to serve `unit`, or None. A retry always goes to the primary."""
        if not unit.is_read or unit.has_failed or unit.redirects or random.random() >= self.replica_share:
            return None
        replicas = self._replicas.get(primary)
        return random.choice(replicas) if replicas else None

    async def _drain_lane(self, lane: _Lane[UnitT], address: Address) -> None:
        """Send the requests queued in `lane` to the node at `address`, one pipeline at a time, until the queue is empty."""
        while lane.queue:
            batch = [lane.queue.popleft() for _ in range(min(len(lane.queue), _MAX_BATCH))]
            is_for_replica = any(unit.replica for unit in batch)
            pipeline: list[Request] = [("READONLY",)] if is_for_replica else []
            ends = []
            for unit in batch:
                if unit.setup:
                    pipeline += [request for request in unit.setup if request not in lane.loaded]
                    lane.loaded.update(unit.setup)
                pipeline += [("ASKING",), *unit.requests] if unit.ask_target else unit.requests
                ends.append(len(pipeline))
            if is_for_replica:
                pipeline.append(("READWRITE",))  # Roles change, and later reads may be meant for a primary.
            try:
                replies = await self._pool.get_connection(address).execute_all(pipeline, self._timeout_s)
            except NoReplyError:
                for unit in [*batch, *lane.queue]:
                    self._handle_failure(unit, address)
                lane.queue.clear()
            else:
                for unit, end in zip(batch, ends, strict=True):
                    own_replies = replies[end - len(unit.requests) : end]
                    self._handle_replies(unit, own_replies, address)
                    if unit.has_failed:
                        self._note_errors(own_replies)
        lane.is_draining = False

    def _note_errors(self, replies: Iterable[Any]) -> None:
        """Add the errors among `replies` to `error_codes`, apart from redirects."""
        codes = {str(reply).partition(" ")[0] for reply in replies if isinstance(reply, NodeReplyError)}
        self.error_codes |= codes - {"MOVED", "ASK"}

    def _follow_redirect(self, unit: UnitT, redirection: Redirection, sender: Address) -> None:
        """Resend the requests in `unit` to the target of a MOVED or ASK `redirection` from the node `sender`.

        MOVED also updates the slot map. If the nodes keep redirecting `unit`, it is retried after a delay.
        """
        self._lanes[sender].loaded.clear()  # A replica may have refused the setup too.
        unit.redirects += 1
        unit.ask_target = redirection.target if redirection.is_ask else None
        if not redirection.is_ask and unit.slot is not None:
            self._owners[unit.slot] = redirection.target
            self._request_slot_map(redirection.target)
        if unit.redirects % _REDIRECTS_BEFORE_DELAY:
            self._send([unit])
        else:
            self._retry_later(unit)

    def _handle_failure(self, unit: UnitT, address: Address) -> None:
        """Schedule a retry of the requests in `unit`, which the node at `address` has not answered or cannot serve now."""
        self._lanes[address].loaded.clear()
        unit.has_failed = True
        self._retry_later(unit)

    def _retry_later(self, unit: UnitT) -> None:
        """Schedule a retry of the requests in `unit`, or give up if they have failed for too long.

        Also refreshes the slot map.
        """
        now_s = time.monotonic()
        unit.retry_until_s, unit.ask_target = unit.retry_until_s or now_s + self._timeout_s, None
        self._request_slot_map()
        if now_s >= unit.retry_until_s:
            self._give_up(unit)
            return
        if not self._retries:
            self._spawn(self._send_retries())
        self._retries.append(unit)

    async def _send_retries(self) -> None:
        """Sleep for the retry interval, and then resend all requests that are waiting for a retry."""
        await asyncio.sleep(self._retry_interval_s)
        retries, self._retries = self._retries, []
        self._send(retries)

    def _request_slot_map(self, address: Address | None = None) -> None:
        """Start refreshing the slot map in the background, unless a refresh has just begun.

        `address` is the target of a MOVED reply, or None to ask any node.
        """
        if (now_s := time.monotonic()) >= self._next_refresh_s:
            self._next_refresh_s = now_s + (self._retry_interval_s / 2 if address else _REFRESH_AFTER_FAILURE_S)
            self._spawn(self._refresh_slot_map(address))

    async def _refresh_slot_map(self, address: Address | None = None) -> None:
        """Update the slot map with CLUSTER SLOTS from the node at `address`, or from any node. Errors are ignored.

        A node gets one such request at a time, so that one that hangs leaves the pool's other connections free.
        """
        connection = self._pool.get_connection(address or self._pool.get_random_connection().address)
        if connection.is_busy or connection.address in self._asked_for_map:
            return
        self._asked_for_map.add(connection.address)
        try:
            ranges = await connection.execute([("CLUSTER", "SLOTS")], self._timeout_s)
        except NoReplyError, NodeReplyError:
            return
        finally:
            self._asked_for_map.remove(connection.address)
        for start, end, *nodes in ranges:
            primary, *replicas = (_parse_node_address(node, connection.address) for node in nodes)
            self.set_slot_owners({(start, end): primary})
            self._replicas[primary] = replicas


def _parse_node_address(node: Sequence[Any], sender: Address) -> Address:
    """Return the address of a `node` in the CLUSTER SLOTS of `sender`, whose host stands in for an unknown one."""
    host = (node[0] or b"").decode()
    return sender[0] if host in ("", "?") else host, node[1]
