"""Postpones the requests that must not run while a slot changes its owner. No I/O.

Writes to a slot wait while an export has paused it, and while its handover by SETSLOT NODE is pending
(`cluster/ownership/handovers.py`). The later requests of the client that has sent the SETSLOT NODE wait too.
"""

from collections.abc import Callable, Sequence

from hashslot.cluster.ownership.setslot import SetSlotRequest
from hashslot.cluster.slotmap import bits_to_slots
from hashslot.node.clients.blocking import BlockedClients
from hashslot.node.migration.handover_waits import SETSLOT_TIMEOUT_MS, HandoverWaits
from hashslot.node.migration.key_migration import list_commands_to_run, may_modify_migrating_key
from hashslot.node.protocol.deferred import Deferred
from hashslot.node.protocol.registry import Args, Command
from hashslot.node.state.client import Client
from hashslot.node.state.core import NodeCore


class SlotPauses:
    """The paused slots of a node, and the SETSLOT NODE commands that wait for a handover."""

    def __init__(
        self, core: NodeCore, blocking: BlockedClients, slots: dict[int, int], on_change: Callable[[Sequence[int]], None]
    ) -> None:
        """Create the manager of the slots whose writes are paused during a migration.

        `slots` maps each paused slot to its number of pauses, and is shared with expiry and eviction. `on_change` is called
        with the slots that have been paused or resumed, or with an empty sequence if only `is_active` may have changed.
        """
        self._core, self._blocking, self._on_change = core, blocking, on_change
        self.slots = slots
        """Maps each slot whose writes must wait to the number of reasons for the pause."""
        self._has_postponed_clients = False
        self._handover_waits = HandoverWaits()
        self._pending_bits = 0
        """The bitmask of the slots whose writes are paused for a pending handover."""
        self._inherited_bits = 0 if core.cluster is None else core.cluster.handovers.pending_bits
        """The pending slots whose handover another process has begun. It may have committed it, so reads wait too."""

    @property
    def is_active(self) -> bool:
        """Whether a slot is paused or a SETSLOT NODE is waiting, so that requests must be checked with `must_postpone`."""
        return bool(self.slots or self._handover_waits)

    def must_postpone(self, client: Client, command: Command, args: Args) -> bool:
        """Return whether the request of `client` must wait: it uses a paused slot, or follows a SETSLOT NODE.

        A True result also arranges for the waiting clients to be resumed when a pause ends.
        """
        if not (self.slots or self._handover_waits) or client.is_primary or client.is_replica:
            return False
        slot_of = self._core.databases[0].get_slot
        postponed = may_modify_migrating_key(client, command, args, lambda key: slot_of(key) in self.slots)
        if (unreadable := self._inherited_bits & self._pending_bits) and not postponed:
            requests = list_commands_to_run(client, command, args)
            postponed = any(
                unreadable >> slot_of(key) & 1 for each, argv in requests if each.key_index for key in each.get_keys(argv)
            )
        postponed = postponed or self._handover_waits.must_postpone(client.id, command, args)
        self._has_postponed_clients |= postponed
        return postponed

    def set_writes_paused(self, slots: Sequence[int], paused: bool) -> None:
        """Pause client writes to `slots`, or undo one earlier pause if `paused` is false.

        Pauses are counted per slot, and writes to a slot resume when its count reaches zero. Undoing a pause also
        retries the requests that were waiting.
        """
        pause_counts = self.slots
        for slot in slots:
            count = pause_counts.get(slot, 0) + (1 if paused else -1)
            if count > 0:
                pause_counts[slot] = count
            else:
                pause_counts.pop(slot, None)
        self._on_change(slots)
        if not paused:
            self._resume_clients()

    def _resume_clients(self) -> None:
        """Retry the requests that `must_postpone` has held back."""
        if self._has_postponed_clients:
            self._has_postponed_clients = False
            self._core.io.resume_clients()
            self._blocking.retry_all()

    def pause_pending_slots(self) -> None:
        """On a primary, pause writes to the slots whose handover is pending, and resume those whose handover has ended.

        This includes handovers that began before a restart or failover.
        """
        cluster = self._core.cluster
        assert cluster is not None
        if cluster.handovers.pending or self._pending_bits or self._inherited_bits:
            before, bits = self._pending_bits, cluster.handovers.pending_bits
            self._inherited_bits = bits if cluster.myself.is_replica else bits & self._inherited_bits
            self._pending_bits = bits = bits if cluster.myself.is_primary else 0
            for changed, is_paused in ((bits & ~before, True), (before & ~bits, False)):
                if changed:
                    self.set_writes_paused(bits_to_slots(changed), is_paused)
        if self.slots and not cluster.ok:
            self._resume_clients()  # They get CLUSTERDOWN.

    def wait_for_handover(self, client_id: int, request: SetSlotRequest, timeout_ms: int) -> Deferred:
        """Return a deferred reply to the CLUSTER SETSLOT NODE `request`, resolved when the slot's handover ends.

        The wait times out after `timeout_ms`, or never if that is 0.
        """
        reply = self._handover_waits.add(client_id, request, timeout_ms and self._core.io.monotonic_ms() + timeout_ms)
        self._on_change(())
        return reply

    def answer_handovers(self) -> None:
        """Reply to the waiting CLUSTER SETSLOT NODE commands whose slot handovers have ended.

        Call this after applying the effects of the cluster state machine.
        """
        cluster = self._core.cluster
        if self._handover_waits and cluster and self._handover_waits.answer_ended(cluster, self._core.io.monotonic_ms()):
            self._on_change(())
            self._resume_clients()

    def on_client_closed(self, client: Client) -> None:
        """Give the waiting SETSLOT NODEs of the closed `client` a timeout, so that they cannot wait forever."""
        if self._handover_waits:
            self._handover_waits.limit_waits(client.id, self._core.io.monotonic_ms() + SETSLOT_TIMEOUT_MS)
