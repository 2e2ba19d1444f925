"""The entrance to the cluster state machine, which real and simulated nodes share.

The machine's decisions depend on the node's data, above all on the replication offset. The driver passes that state on
before each transition, so that no caller has to remember it. It also decides which ticks the machine needs.
"""

from collections.abc import Callable, Sequence
from typing import Protocol

from hashslot.cluster import idle
from hashslot.cluster.events import Effect, Event
from hashslot.cluster.failover.failover_state import ReplicationLinkState
from hashslot.cluster.failover.lease import SUSPEND_THRESHOLD_MS
from hashslot.cluster.machine import ClusterMachine
from hashslot.cluster.synchronous import positions

Transition = Callable[[int], Sequence[Effect]]
"""A call of a method of the state machine or of its `operations`. It takes the time, and returns the effects."""


class HostState(Protocol):
    """What the state machine must know about the node that runs it."""

    def get_offset(self) -> int:
        """Return the replication offset."""

    def get_data_end(self) -> int:
        """Return the replication offset, without the commands at the end of the stream that change no data."""

    def is_holding_replies(self) -> bool:
        """Return whether a reply is waiting until its data is safe."""

    def get_history(self) -> int:
        """Return the number of the history that the data belongs to, or 0 if it has none."""

    def get_stored_offset(self) -> int:
        """Return the offset up to which the node's files are as durable as its settings require. It may exceed the end."""

    def is_offset_comparable(self) -> bool:
        """Return whether the replication offset reflects how much data the node has."""

    def is_loading(self) -> bool:
        """Return whether the dataset is being loaded."""

    def get_replication_link(self) -> ReplicationLinkState | None:
        """Return the state of the connection to the primary, or None if the node follows none."""

    def get_wall_ahead_ms(self) -> int:
        """Return the wall clock minus the monotonic clock."""


class ClusterDriver:
    """Feeds one node's events, commands and ticks to its state machine. The caller applies the returned effects in order."""

    def __init__(self, machine: ClusterMachine, host: HostState) -> None:
        """Create the driver of `machine`, which runs on the node that `host` describes."""
        self._machine = machine
        self._host = host
        self._watched_offset = 0
        """The replication offset at the last call of `get_idle_ms`."""

    def step(self, event: Event, now_ms: int) -> list[Effect]:
        """Process a message, a change of a link or a tick."""
        machine = self._machine
        is_storing = machine.sync.stored_offset < machine.stream_end
        if machine.routine is None or is_storing or machine.stream_end != self._host.get_offset():
            self._pass_offset()
        return machine.step(event, now_ms)

    def run(self, transition: Transition, now_ms: int) -> Sequence[Effect]:
        """Run any other `transition`, such as an operator's command."""
        self._pass_offset()
        return transition(now_ms)

    def _pass_offset(self) -> None:
        """Give the state machine the current replication offset, and its history."""
        machine = self._machine
        machine.stream_end = self._host.get_offset()
        history = self._host.get_history()
        if history != machine.data_history:
            machine.data_history = history
            machine.routine = None  # Its heartbeats have the earlier number.
        if machine.offset:  # The change from no data to some data has effects, so it waits for `report_state`.
            machine.offset = machine.stream_end
        machine.data_end = self._host.get_data_end()
        if machine.sync.is_in_use:
            machine.is_holding_replies = self._host.is_holding_replies()
            machine.sync.stored_offset = self._host.get_stored_offset()
            positions.advance_own_offset(machine)

    # Ticks ------------------------------------------------------------------------------------------------------------

    def is_tick_due(self, now_ms: int) -> bool:
        """Return whether the state machine needs this tick: first `report_state`, and then a step with a `Tick`.

        It does if its idle period is over, the host may have been suspended, or it has yet to learn of a relevant change in
        replication.
        """
        machine = self._machine
        if now_ms >= machine.idle_until_ms:
            return True
        if self._host.get_wall_ahead_ms() - machine.gossip.wall_ahead_ms > SUSPEND_THRESHOLD_MS:
            return True
        link = self._host.get_replication_link()
        if link is not None:
            return link.connected != machine.replication_link.connected or not machine.offset
        offset = self._host.get_offset()
        return (offset > 0 and not machine.offset) or idle.awaits_replica(machine, offset)

    def get_idle_ms(self, now_ms: int) -> int:
        """Return for how long `is_tick_due` need not be asked. Call this only after any tick that was due has run.

        The result holds until a step resets `idle_until_ms`, the link to the primary is lost or, if `watches_writes`, a
        client writes.
        """
        machine = self._machine
        if self.watches_writes:
            watched_offset, self._watched_offset = self._watched_offset, self._host.get_offset()
            if watched_offset != self._watched_offset or idle.awaits_replica(machine, watched_offset):
                return 0
        is_reported = machine.routine is not None and machine.offset
        if not is_reported and self.is_tick_due(now_ms):
            return 0
        return max(0, machine.idle_until_ms - now_ms)

    @property
    def watches_writes(self) -> bool:
        """Whether this synchronous primary must notice within a tick if a replica does not acknowledge a write."""
        return bool(self._machine.sync.acks)

    def report_state(self, now_ms: int) -> list[Effect]:
        """Give the state machine the whole state of its host."""
        machine = self._machine
        host = self._host
        machine.gossip.wall_ahead_ms = host.get_wall_ahead_ms()
        machine.loading = host.is_loading()
        machine.offset_is_comparable = host.is_offset_comparable()
        self._pass_offset()
        return machine.set_offset(machine.stream_end, now_ms, host.get_replication_link())

    # Replication ------------------------------------------------------------------------------------------------------

    def on_stream_started(self, now_ms: int) -> list[Effect]:
        """Record that this replica has synced. That cannot wait for a tick, because the primary might restart first."""
        self._machine.routine = None  # The machine may not have seen the link go down.
        return self.report_state(now_ms)

    def on_getack_sent(self) -> None:
        """Record that the effect `RequestReplicaAcks` has been applied."""
        self._pass_offset()
        self._machine.on_getack_sent()

    def can_accept_full_sync(self, offset: int) -> bool:
        """Return whether this replica may discard its data for a full sync from a primary at the replication `offset`."""
        self._machine.offset = self._host.get_offset()
        return self._machine.can_accept_full_sync(offset)
