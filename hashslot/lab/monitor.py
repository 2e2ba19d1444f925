"""Polls all nodes of a cluster and publishes frames. Performs I/O: sockets.

Each node is observed five times per second while the cluster is changing. When it is idle, that happens once per second,
with PINGs in between. Rates are computed once per second, and slot statistics, a large reply, are polled every few
seconds. Atomic slot migrations do not appear in CLUSTER NODES, so they are polled separately.
"""

import asyncio
import time
from collections import deque
from collections.abc import Awaitable, Callable, Collection, Iterable
from contextlib import suppress

from msgspec import to_builtins

from hashslot.client.asynchronous import AsyncConnectionPool, NoReplyError
from hashslot.client.replies import AUTH_HINT, Address, NodeReplyError, explain_password_error
from hashslot.formats.host_port import HostPort
from hashslot.formats.quantities import choose_form
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.health.observed import OBSERVATION_REQUESTS, ObservedNode, observe_node
from hashslot.health.verdict import list_obstacles
from hashslot.lab.load import LoadGenerator
from hashslot.lab.lost_writes import LostWriteCounter
from hashslot.lab.metrics import Frame, LabMetrics
from hashslot.lab.samples import MIGRATION_QUERIES, ClusterSample, build_sample, fill_in_host, parse_slot_migrations
from hashslot.lab.timeline import LabEvent, RedirectTracker, WaitTracker, detect_events, explain_missing_majority

_SAMPLE_INTERVAL_S = 0.2
_SAMPLES_PER_STATS_POLL = 5
"""Rates are computed once per this many samples."""
_IDLE_AFTER_S = 5.0
"""The cluster counts as idle after this long without events."""
_REQUEST_TIMEOUT_S = 1.0
_SILENT_WAIT_S = 0.25
"""How long a sample waits for a node that did not reply last time. A longer wait would add to the length of an outage."""
_SLOT_STATS_INTERVAL_RANGE_S = (5.0, 30.0)
"""The minimum and maximum interval between polls of the slot statistics."""
_MIGRATION_INTERVAL_RANGE_S = (0.2, 5.0)
"""The minimum and maximum interval between polls of atomic migrations. Replies include finished ones and can be long."""
_MAX_POLL_TIME_FRACTION = 0.05
"""These two polls are spaced so that the slowest node spends at most this fraction of its time on each."""
MAX_EVENTS = 200


class ClusterNotFoundError(Exception):
    """The address does not respond or is not a cluster node. The message is one line with a remedy."""

    def __init__(self, entry: Address, cause: str) -> None:
        """Describe why the node at `entry` cannot be used. A `cause` that concerns the password has its own remedy."""
        name = HostPort(*entry)
        self.has_own_remedy = AUTH_HINT in cause
        if self.has_own_remedy:
            self.problem = f"Cannot use {name}: {cause.removeprefix(f'{entry[0]}:{entry[1]}: ')}."
            super().__init__(self.problem)
        else:
            self.problem = f"{name} is not responding or is not a cluster node ({cause})."
            super().__init__(f"{self.problem} Run `hashslot lab` without an address to start a cluster.")


class ClusterMonitor:
    """Keeps an up-to-date sample of the cluster that `entry` belongs to, and passes each new frame to `on_frame`."""

    def __init__(
        self,
        entry: Address,
        connections: AsyncConnectionPool,
        load_generator: LoadGenerator,
        writes: LostWriteCounter,
        on_frame: Callable[[Frame], None],
    ) -> None:
        """Set up the polling of the cluster that the node at `entry` belongs to; `connect` and `run` start it.

        After each poll, `on_frame` receives a dict of the cluster's state and metrics, which include those of
        `load_generator` and `writes`.
        """
        self._entry = entry
        self._connections = connections
        self._load_generator = load_generator
        self._writes = writes
        self._lost_count = 0
        self._on_frame = on_frame
        self._started_at = time.monotonic()
        self._metrics = LabMetrics()
        self._waits = WaitTracker()
        self._has_new_slot_stats = False
        """True if the slot statistics have been refreshed since the last frame."""
        self._new_events: list[LabEvent] = []
        self._events: deque[LabEvent] = deque(maxlen=MAX_EVENTS)
        self._load_stats: dict[str, float | None] = {}
        self._redirects = RedirectTracker()
        self._last_event_s = 0.0
        """The time of the most recent event."""
        self._views: dict[Address, tuple[float, ObservedNode]] = {}
        """The latest state of each node that has replied, with its time."""
        self._view_polls: dict[Address, asyncio.Task[None]] = {}
        """The latest poll of each node. That of a silent node outlasts its sample, so that a slow reply still counts."""
        self._migrations: dict[str, dict[int, tuple[str, str]]] = {}
        """Atomic migrations by reporting node: the source and target IDs of each slot."""
        self._migration_query_index: dict[Address, int] = {}
        """For each node, the index of the first of `MIGRATION_QUERIES` that it has not rejected."""
        self.errors: dict[Address, str] = {}
        """Why the latest poll of each silent node has failed."""
        self._heat_request = asyncio.Event()
        self._sampling = asyncio.Lock()
        self.sample = ClusterSample(0.0)
        self.frame: Frame = {}
        """The latest frame."""
        self.field_sources: list[Callable[[], Frame]] = []
        """Each returns additional fields for every frame."""

    @property
    def now_s(self) -> float:
        """Seconds since the lab started."""
        return time.monotonic() - self._started_at

    @property
    def evicting(self) -> Collection[str]:
        """The IDs of the nodes that are evicting keys. While there are any, lost writes cannot be counted."""
        return self._metrics.cache.evicting

    def add_event(self, kind: str, text: str) -> None:
        """Add the line `text` to the lab's event timeline, stamped with the current time. `kind` selects its color."""
        self._record_events([LabEvent(round(self.now_s, 2), kind, text)])

    def _record_events(self, events: Iterable[LabEvent]) -> None:
        """Append `events` to the timeline's history, and queue them for the next update that viewers receive."""
        for event in events:
            if event.kind == "votes" and self._events and self._events[-1].text == event.text:
                continue  # A replica that cannot be elected repeats its request every second.
            self._new_events.append(event)
            self._events.append(event)
            self._last_event_s = self.now_s

    def refresh_heat(self) -> None:
        """Poll the slot statistics now instead of in a few seconds."""
        self._heat_request.set()

    def get_address(self, node: str) -> Address:
        """Return the client address of the node with ID `node`."""
        entry = self.sample.nodes[node].entry
        return entry.host, entry.port

    def find_obstacle(self, is_synchronous: bool) -> str:
        """Return why the latest replies do not show a healthy cluster in the given replication mode, or "" if they do."""
        sync_states = ("active",) if is_synchronous else ("", "off")
        for node in self.frame["nodes"]:
            if node["in_sync"] is False or (node["slots"] and node["sync"] not in sync_states):
                return "a shard is not yet in its replication mode, or a replica is outside its in-sync set"
        obstacles = list_obstacles(self.sample.observed)
        return obstacles[0].text if obstacles else ""

    def build_full_frame(self) -> Frame:
        """Return a dict of the cluster's state with the event history and slot heat map, for a newly connected viewer."""
        return self._build_frame(self._events, True)

    def _build_frame(self, events: Iterable[LabEvent], with_heat: bool) -> Frame:
        """Return the JSON-ready dict that viewers display: the latest cluster state, `events` and the load statistics.

        `with_heat` adds the heat map of how busy each slot is.
        """
        frame, generator = self._metrics.build_frame(self.sample, events, with_heat), self._load_generator
        for describe in self.field_sources:
            frame |= describe()
        return frame | {
            "load": to_builtins(generator.load) | {"text": str(generator.load)},
            "log": None if generator.replay is None else generator.replay.describe(),
            "client": self._load_stats,
            "writes": {
                "acknowledged": self._writes.acknowledged.total(),
                "lost": self._lost_count,
                "paused": bool(self.evicting),
            },
        }

    # Polling ----------------------------------------------------------------------------------------------------------

    async def connect(self) -> None:
        """Discover the cluster through the node given at construction, and poll all its nodes for the first time.

        Also gives the load generator the nodes' addresses and the slot map.

        Raises: ClusterNotFoundError if that node does not respond or is not a cluster node.
        """
        for _ in range(2):  # The first pass polls only the entry node, which lists the others.
            self.sample = await self._take_sample(waits_for_all=True)
        if not self.sample.nodes:
            raise ClusterNotFoundError(self._entry, self.errors.get(self._entry) or "; ".join(self.errors.values()))
        await self._record_stats()
        self._update_members()
        self._load_generator.set_slot_owners(
            {(start, end): self.get_address(owner) for start, end, owner in self.sample.ranges if owner}
        )
        if problem := explain_missing_majority(self.sample):
            self.add_event("error", problem)
        self.frame = self._build_frame([], False)

    def _update_members(self) -> None:
        """Give the lab's clients the addresses of the current nodes."""
        addresses = {self.get_address(node) for node in self.sample.nodes}
        self._load_generator.set_members(addresses)
        self._writes.set_members(addresses)

    async def poll(self) -> None:
        """Poll all nodes once, with their statistics, and publish a frame. It may be called with or without `run`."""
        await self._refresh(briefly=False)
        await self._record_stats()
        self._publish_frame()

    async def publish_lost_writes(self) -> None:
        """Publish a frame with the current number of lost writes, for a caller that has just checked them."""
        self._lost_count = await self._count_lost_writes()
        self._publish_frame()

    def _publish_frame(self) -> None:
        """Build a frame with the events since the previous one, and pass it to the `on_frame` callback."""
        self.frame = self._build_frame(self._new_events, self._has_new_slot_stats)
        self._new_events = []
        self._has_new_slot_stats = False
        self._on_frame(self.frame)

    async def run(self, *, with_heat: bool = True) -> None:
        """Poll the cluster five times a second and pass its state to the `on_frame` callback, until cancelled.

        Without `with_heat`, the slot statistics are not polled. Their large replies delay the load.
        """
        watchers = [self._watch_migrations(), self._watch_clients()]
        if with_heat:
            watchers.append(self._watch_slot_stats())
        pollers = [asyncio.create_task(watcher) for watcher in watchers]
        try:
            count, due = 0, time.monotonic()
            while True:
                count += 1
                are_stats_due = count % _SAMPLES_PER_STATS_POLL == 0
                is_idle = self.now_s - self._last_event_s > _IDLE_AFTER_S and not self.sample.moving
                await self._refresh(briefly=is_idle and not are_stats_due)
                if are_stats_due:
                    await self._record_stats()
                self._publish_frame()
                due = max(due + _SAMPLE_INTERVAL_S, time.monotonic())
                await asyncio.sleep(due - time.monotonic())
        finally:
            for task in pollers:
                task.cancel()

    async def _refresh(self, briefly: bool) -> None:
        """Poll all nodes, replace `self.sample` with the result, and add what has changed to the event timeline.

        With `briefly`, a node only gets a PING if its previous state can be reused.
        """
        async with self._sampling:
            before, self.sample = self.sample, await self._take_sample(briefly=briefly)
            if before.nodes.keys() != self.sample.nodes.keys():
                self.sample = await self._take_sample(waits_for_all=True)  # A new node has not been polled yet.
                self._update_members()
            self._record_events(detect_events(before, self.sample))
            self._record_events(self._metrics.on_sample(before, self.sample))

    async def _take_sample(self, *, waits_for_all: bool = False, briefly: bool = False) -> ClusterSample:
        """Observe all known nodes concurrently, and return the merged cluster state.

        The nodes that did not respond last time get only a short wait, unless `waits_for_all` is true. With `briefly`, a
        node that answers a PING is assumed to have the same replies as before.
        """
        for node, item in self.sample.nodes.items():
            self._connections.access.add_announced_name(self.get_address(node), item.entry.hostname)
        polls = {}
        for address in [self.get_address(node) for node in self.sample.nodes] or [self._entry]:
            poll = self._view_polls.get(address)
            polls[address] = asyncio.create_task(self._poll_view(address, briefly)) if poll is None or poll.done() else poll
        self._view_polls = polls
        responding = set(self._views)
        await asyncio.wait(polls.values(), timeout=_SILENT_WAIT_S)
        for address, poll in polls.items():
            if waits_for_all or address in responding or poll.done():
                await asyncio.shield(poll)  # The next sample may share it.
        nodes = [self._views[address][1] for address in polls if address in self._views]
        moving = {slot: route for migrations in self._migrations.values() for slot, route in migrations.items()}
        return build_sample(self.now_s, nodes, self.sample, moving)

    async def _poll_view(self, address: Address, briefly: bool) -> None:
        """Store the state of the node at `address`, or drop it on an error or a timeout.

        The node's previous state is kept if it answers a PING and `briefly` is true. It is also kept if it is late
        but has served a client in the second half of the timeout, as happens on a busy machine.
        """
        began_s = time.monotonic()
        try:
            connection = self._connections.get_connection(address)
            if briefly and address in self._views:
                await connection.execute_all([("PING",)], _REQUEST_TIMEOUT_S)  # An error reply also shows that it is alive.
                return
            node = observe_node(HostPort(*address), await connection.execute_all(OBSERVATION_REQUESTS, _REQUEST_TIMEOUT_S))
        except NoReplyError as no_reply:
            error = str(no_reply)
        else:
            error = explain_password_error(node.refusal) or node.error
            if node.is_clustered:
                self._views[address] = self.now_s, fill_in_host(node)
                self.errors.pop(address, None)
                return
        if "certificate" in error and error != self.errors.get(address):  # The node would only seem dead.
            self._record_events([LabEvent(self.now_s, "error", error)])
        self.errors[address] = error
        served_s = max(self._load_generator.served_s.get(address, 0.0), self._writes.get_served_s(address))
        if served_s <= began_s + _REQUEST_TIMEOUT_S / 2:
            self._views.pop(address, None)

    async def _record_stats(self) -> None:
        """Update the metrics with the counters in the latest state of each responding node."""
        observations = [self._views[address] for address in self._view_polls if address in self._views]
        for at_s, node in observations:
            self._metrics.on_node_stats(at_s, node.id, node)
            self._record_events(self._waits.on_node_stats(self.now_s, self.sample, node.id, node))
        replicas = [node for _, node in observations if self._metrics.is_synchronous(node.entry.primary)]
        await asyncio.gather(*(self._poll_eligibility(node) for node in replicas if not node.may_hold_replies))

    async def _poll_eligibility(self, replica: ObservedNode) -> None:
        """Note whether `replica` may join an in-sync set, which INFO does not show. Failures are ignored."""
        with suppress(NoReplyError):
            connection = self._connections.get_connection(replica.host)
            (setting,) = await connection.execute_all([("CONFIG", "GET", "sync-eligible")], _REQUEST_TIMEOUT_S)
            if setting == [b"sync-eligible", b"no"]:
                self._metrics.ineligible.add(replica.id)
            else:
                self._metrics.ineligible.discard(replica.id)

    async def _watch_clients(self) -> None:
        """Collect the results of the lab's clients once per second, however long the nodes take to reply."""
        generator = self._load_generator
        generator.finish_interval()
        logged_count = 0
        while True:
            await asyncio.sleep(1.0)
            self._load_stats = generator.finish_interval() | {"t": round(self.now_s, 2)}
            self._record_events(self._redirects.on_counts(self.now_s, generator.moved_count, generator.ask_count))
            previous_count, self._lost_count = self._lost_count, await self._count_lost_writes()
            if self._lost_count == previous_count:  # The writers find one loss at different times.
                lost, logged_count = previous_count - logged_count, previous_count
                if lost > 0:
                    self.add_event("lost", f"{lost:,} acknowledged {choose_form(lost, 'write was', 'writes were')} lost")

    async def _count_lost_writes(self) -> int:
        """Return the total of lost writes, without those that an eviction may explain."""
        lost = self._writes.lost
        if lost > self._lost_count and self._metrics.cache.can_evict:
            await self._refresh(briefly=False)  # The first eviction may have come after the last poll.
            await self._record_stats()
        if self.evicting:
            self._writes.abandon_lists(lost := self._lost_count)
        return lost

    async def _watch_slot_stats(self) -> None:
        """Keep the slot heat map current by polling CLUSTER SLOT-STATS on all primaries, until cancelled."""
        await self.poll_heat()  # The first rates need two polls.
        pause_s = 1.0
        while True:
            with suppress(TimeoutError):
                async with asyncio.timeout(pause_s):
                    await self._heat_request.wait()
            pause_s = await self.poll_heat()
            self._heat_request.clear()

    async def poll_heat(self) -> float:
        """Poll the slot statistics once, for the next frame. Return the seconds to wait before repeating that."""
        pause_s = await self._poll_primaries(self._poll_slot_stats, *_SLOT_STATS_INTERVAL_RANGE_S)
        self._has_new_slot_stats = True
        return pause_s

    async def _watch_migrations(self) -> None:
        """Keep the list of running atomic slot migrations current by polling all primaries, until cancelled."""
        while True:
            await asyncio.sleep(await self._poll_primaries(self._poll_migrations, *_MIGRATION_INTERVAL_RANGE_S))

    async def _poll_primaries(self, poll: Callable[[str], Awaitable[bool]], shortest_s: float, longest_s: float) -> float:
        """Await `poll(node_id)` for each responding primary that owns slots. Return the seconds to wait before repeating.

        `poll` returns whether the node replied. The wait is proportional to the slowest reply time, and lies between
        `shortest_s` and `longest_s`.
        """
        slowest_s = 0.0
        for node in list(self.sample.slot_counts):
            node_sample = self.sample.nodes.get(node)
            if node_sample is not None and node_sample.is_reachable:
                started_at = time.monotonic()
                if await poll(node):
                    slowest_s = max(slowest_s, time.monotonic() - started_at)
        return min(longest_s, max(shortest_s, slowest_s / _MAX_POLL_TIME_FRACTION))

    async def _poll_slot_stats(self, node: str) -> bool:
        """Poll CLUSTER SLOT-STATS on the node with ID `node` and update the heat map. Return whether it replied."""
        request = ("CLUSTER", "SLOT-STATS", "SLOTSRANGE", 0, SLOT_COUNT - 1)
        try:
            reply = await self._connections.get_connection(self.get_address(node)).execute([request], 2 * _REQUEST_TIMEOUT_S)
        except NoReplyError, NodeReplyError:  # Not supported before Redis 8.2 and Valkey 8.
            return False
        at_s = self.now_s
        for slot, pairs in reply:
            stats = dict(zip(pairs[::2], pairs[1::2], strict=True))
            self._metrics.on_slot_stats(at_s, slot, stats.get(b"key-count", 0), stats.get(b"network-bytes-in"), node)
        return True

    async def _poll_migrations(self, node: str) -> bool:
        """Fetch and store the running atomic slot migrations of the node with ID `node`. Return whether that succeeded.

        Valkey and Redis list migrations with different commands. If the node rejects one, the next call tries the other
        (see `MIGRATION_QUERIES`).
        """
        address = self.get_address(node)
        index = self._migration_query_index.get(address, 0)
        if index == len(MIGRATION_QUERIES):
            return False
        try:
            reply = await self._connections.get_connection(address).execute([MIGRATION_QUERIES[index]], _REQUEST_TIMEOUT_S)
        except NoReplyError:
            return False
        except NodeReplyError:
            self._migration_query_index[address] = index + 1
            return False
        self._migrations[node] = parse_slot_migrations(reply)
        return True
