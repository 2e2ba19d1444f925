"""The nodes of a fault run. They can crash between any two effects of a step, and can lose their disks.

Clients are served through the same guard as real connections (`node/replies/gate.py`). The replication log holds the
clients' values, each of which encodes its slot (`slot_of`), and negative markers where a whole slot was dropped.
"""

from collections import deque
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from random import Random
from typing import TYPE_CHECKING

from hashslot.cluster import events
from hashslot.cluster.machine import ClusterMachine
from hashslot.cluster.ownership.setslot import SetSlotRequest, SlotAction
from hashslot.cluster.settings import MachineSettings
from hashslot.cluster.startup.nodes_conf import format_nodes_conf
from hashslot.cluster.startup.saved_state import SavedState
from hashslot.gossip.ids import NodeId
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.simulation.nodes import SimNode
from hashslot.simulation.numbered_writes import get_history, set_history
from hashslot.simulation.serving import ServingNode
from tests.support.fakes.setslot import apply_replicated_setslot, propagate_setslot

if TYPE_CHECKING:
    from tests.system.simulation.fault_run import FaultRun


SLOTS = tuple(range(500, SLOT_COUNT, 1024))
"""The slots that clients write to."""
_SOCKET_ENTRIES = 8000
"""The most log entries that can wait in a socket."""


def slot_of(value: int) -> int:
    """Return the slot of a client's `value`."""
    return SLOTS[value % len(SLOTS)]


def drop_mark(slot: int) -> int:
    """Return the log entry that marks the deletion of all keys in `slot`."""
    return -1 - SLOTS.index(slot)


def contents(log: Iterable[int]) -> dict[int, set[int]]:
    """Replay `log` and return the values that each slot then holds."""
    held: dict[int, set[int]] = {slot: set() for slot in SLOTS}
    for value in log:
        if value < 0:
            held[SLOTS[-1 - value]].clear()
        else:
            held[slot_of(value)].add(value)
    return held


@dataclass(slots=True)
class ScheduledCrash:
    """A crash that happens after `effects` more effects.

    With `in_write`, it waits for a write of nodes.conf and interrupts it.
    """

    effects: int
    in_write: bool = False


@dataclass
class BufferedStream:
    """The writes of one process of a primary that wait in the socket of a replica that is too busy to read."""

    primary: FaultRunNode
    incarnation: int
    unread: list[int] = field(default_factory=list)
    reads: bool = False


class FaultRunNode(ServingNode):
    """A node of a fault run.

    Attributes:
        rate: How many log entries it applies per tick as a replica, or None for no limit.
        disk: Leftover files beside nodes.conf, which must never be read.
        offsets: Its replication offset at recent ticks.
        data_shard: The shard whose data it holds, or "" for none.
        stream: Its replication link, if input can wait in its socket.
    """

    def __init__(self, world: FaultRun, name: str, ip: str, settings: MachineSettings) -> None:
        super().__init__(world, name, ip, settings)
        self.fault_run = world
        self.rate: int | None = None
        self.scheduled_crash: ScheduledCrash | None = None
        self.disk: dict[str, bytes] = {}
        self.offsets: deque[tuple[int, int]] = deque()
        self.replica_of: NodeId | None = None
        self.born_ms = 0
        self.data_shard = ""
        self.stream: BufferedStream | None = None
        self.written_numbers: dict[int, int] = {}
        """Write -> the handover number of its slot when this node executed it."""
        self._replayed: list[int] = []
        """The prefix of the log whose result `_values` caches for each slot."""
        self._values: list[dict[int, None]] = [{} for _ in SLOTS]

    # Lifecycle --------------------------------------------------------------------------------------------------------

    def start(self, saved: SavedState | None = None) -> None:
        super().start(saved)
        self.cluster.is_slot_idle = lambda slot: not (slot in SLOTS and self.values(slot))
        self.replica_of = None
        is_intact_member = bool(self.cluster.sync.held) and not self.has_lost_data  # Its shard may have no writes yet.
        if not self.writes and not is_intact_member:
            self.data_shard = ""
        if self.saved is None:
            self.fault_run.forget(self)
        self.born_ms = self.fault_run.now_ms
        self.delete_strays()

    def kill(self, *, silent: bool = False) -> None:
        """Kill the process. With `silent`, as in a power failure, its peers do not see the connections close."""
        self.scheduled_crash = None
        self.durable = self.durable or self.fault_run.is_last_copy(self)
        self._close_stream()
        self.queued, self.held = [], []
        self.offsets.clear()
        self.fault_run.forget_unsent(self)
        if silent:
            self.saved = self.synced
            for _, end in self.ends.values():
                end.open = False
            self.ends.clear()
        super().kill()

    def lose_disk(self) -> None:
        """Erase this host's disk, so that it restarts as a new node."""
        assert not self.running
        self.saved = self.synced = None
        self.writes = []
        self.following = (None, "")
        self.cluster = ClusterMachine(self.settings, self.random, now_ms=self.now_ms)
        self.fault_run.forget_host(self)

    def resume(self) -> None:
        waiting, self.paused_events = self.paused_events or [], None
        queued, self.queued = self.queued, []
        clients_first = self.fault_run.random.random() < 0.5
        if clients_first:
            self.retry_writes(queued)
        for event in waiting:
            self.step(event)
        if not clients_first:
            self.retry_writes(queued)

    def apply_effects(self, effects: Sequence[events.Effect], cause: events.Event | None = None) -> None:
        incarnation = self.incarnation
        for effect in effects:
            if self.scheduled_crash is not None and self.crash_if_due(effect, self.scheduled_crash):
                return
            self._apply_effect(effect)
            if not self.running or self.incarnation != incarnation:
                return
        self.fault_run.check(self)
        self.refresh_guard()
        for slot in [slot for effect in effects if isinstance(effect, events.SlotsClosed) for slot in effect.slots]:
            if self.running and self.incarnation == incarnation:
                propagate_setslot(self, SetSlotRequest(slot, SlotAction.STABLE))

    def crash_if_due(self, effect: object, crash: ScheduledCrash) -> bool:
        """Count `effect` towards the scheduled `crash`, and crash the host if it is due. Return whether the host crashed.

        The host crashes instead of applying the effect or, for a write of nodes.conf, in the middle of it.
        """
        crash.effects -= 1
        is_write = isinstance(effect, events.Persist)
        if crash.effects > 0 or (crash.in_write and not is_write):
            return False
        random = self.fault_run.random
        if is_write and random.random() < 0.5:
            self._apply_effect(events.Persist())  # The new file has been renamed into place, and nothing else has happened.
        elif is_write:
            text = format_nodes_conf(self.cluster.saved_state())
            self.disk[f"nodes.conf.{len(self.disk)}.tmp"] = text[: random.randrange(len(text))]
        self.kill(silent=random.random() < 0.5)
        self.fault_run.on_crash(self)
        return True

    def _persist(self, durable: bool) -> None:
        before = self.saved
        super()._persist(durable)
        assert self.saved is not None
        self.fault_run.check_disk(self, before, self.saved)

    # Data ---------------------------------------------------------------------------------------------------------

    def get_slot(self, value: int) -> int:
        return slot_of(value)

    def on_write_logged(self, slot: int, value: int) -> None:
        self.written_numbers[value] = self.cluster.handovers.table.get_number(slot)
        self.fault_run.on_write_logged(self)

    def reply_to_client(self, value: int, kept: bool) -> None:
        if kept:
            self.fault_run.on_write_acknowledged(self, value)
        else:
            self.fault_run.counts.unanswered += 1

    def replicate(self) -> bool:
        is_connected = self._copy_writes()
        primary = self.fault_run.find_host(self.following[1]) if is_connected and self.running else None
        if primary is not None and (primary.cluster.slotmap.migrating or primary.cluster.slotmap.importing):
            self._mirror_open_slots(primary)
        return is_connected and self.running

    def _mirror_open_slots(self, primary: SimNode) -> None:
        """Apply the SETSLOTs with which `primary` announces its open slots again after a sync."""
        own, theirs = self.cluster.slotmap, primary.cluster.slotmap
        for action, marks, known in (
            (SlotAction.MIGRATING, theirs.migrating, own.migrating),
            (SlotAction.IMPORTING, theirs.importing, own.importing),
        ):
            for slot in sorted(marks.keys() - known.keys()) if primary.cluster.myself.is_primary else ():
                apply_replicated_setslot(self, SetSlotRequest(slot, action, marks.get(slot, "")))

    def _copy_writes(self) -> bool:
        """Copy the primary's new writes, and return whether the link is up."""
        node, ip = self.following
        if (stream := self.stream) is not None:
            if stream.primary.id == node and stream.primary.running and stream.primary.incarnation == stream.incarnation:
                applied = len(self.writes)
                stream.unread += stream.primary.writes[applied + len(stream.unread) : applied + _SOCKET_ENTRIES]
                if stream.reads and stream.unread:
                    self.writes, stream.unread = self.writes + stream.unread, []
                return True
            self._close_stream()
        primary = self.fault_run.find_host(ip)
        if primary is None or primary.id != node or not primary.running or primary.paused_events is not None:
            return False
        if not self.fault_run.network.can_connect(self.name, primary.name):
            return False
        own_count, theirs = len(self.writes), primary.writes
        if theirs[:own_count] == self.writes:
            if self.is_refused_by(primary):
                return False
            if not self.connect_to_primary(primary, is_full=False):
                return False
            until = len(theirs) if self.rate is None else min(len(theirs), own_count + self.rate)
            if until > own_count:
                self.writes = self.writes + theirs[own_count:until]
            if until == len(theirs):
                set_history(self.writes, get_history(theirs))
            self.data_shard = primary.cluster.shard_name
            return True
        if not super().replicate():
            return False
        self.data_shard = primary.cluster.shard_name
        if self.cluster.slotmap.migrating or self.cluster.slotmap.importing:
            self.apply_effects(self.cluster.operations.close_open_slots(self.now_ms))
        return True

    def change_role(self, effect: events.RoleChanged) -> None:
        self._close_stream()
        super().change_role(effect)

    def _close_stream(self) -> None:
        """Close the buffered link. A real node applies the rest too (`tests/node/net/peers/test_unread.py`)."""
        stream, self.stream = self.stream, None
        if stream is not None:
            self.writes = self.writes + stream.unread

    def drop_silent_link(self, since_ms: int) -> None:
        if self.stream is None:  # A buffered link stays open, and would never report a new connection.
            super().drop_silent_link(since_ms)

    def on_primary_write(self) -> None:
        """Replicate the primary's new write at once instead of at the next tick, unless this replica is slowed or paused."""
        is_reading = self.running and self.paused_events is None and self.rate is None and self.link_heard_ms is not None
        if is_reading and self.replicate():
            self.send_sync_ack()

    def drop_slots(self) -> None:
        """Drop the keys of the slots that have moved to another node."""
        lost, self.lost_slots = self.lost_slots, set()
        self.writes = self.writes + [drop_mark(slot) for slot in SLOTS if slot in lost]

    def delete_slot(self, slot: int) -> None:
        """Delete the keys of `slot`."""
        if self.values(slot):
            self.lost_slots.add(slot)
        self.drop_slots()

    def delete_strays(self) -> None:
        """On a primary, delete the keys of the slots that it neither owns nor imports."""
        kept = self.cluster.slotmap.owned_or_importing_bits(self.id)
        for slot in SLOTS if self.cluster.myself.is_primary else ():
            if not kept >> slot & 1:
                self.delete_slot(slot)

    def values(self, slot: int) -> list[int]:
        """Return the client values that `slot` currently holds, in the order in which they were written."""
        done = len(self._replayed)
        if self.writes[:done] != self._replayed:
            done, self._replayed, self._values = 0, [], [{} for _ in SLOTS]
        for value in self.writes[done:]:
            self._replayed.append(value)
            if value < 0:
                self._values[-1 - value].clear()
            else:
                self._values[value % len(SLOTS)][value] = None
        return list(self._values[SLOTS.index(slot)])

    def _tick(self) -> None:
        now_ms = self.fault_run.now_ms
        self.offsets.append((now_ms, len(self.writes)))
        while now_ms - self.offsets[0][0] > 2 * self.fault_run.timeout_ms:
            self.offsets.popleft()
        if self.cluster.myself.is_primary:
            self.data_shard = self.cluster.shard_name
        super()._tick()

    def get_past_offset(self, ago_ms: int) -> int:
        """Return the lowest offset that this node has had in the last `ago_ms`, or 0 if that is unknown."""
        then = self.fault_run.now_ms - ago_ms
        if not self.offsets or self.offsets[0][0] > then:
            return 0
        return min(count for at_ms, count in self.offsets if at_ms >= then - 150)


def new_random(seed: int, purpose: str) -> Random:
    """Return a separate random generator for the purpose `what`, so that an extra draw in one does not affect the others."""
    return Random(f"{seed} {purpose}")
