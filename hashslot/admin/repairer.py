"""Carries out repairs (`cluster/admin/repairs.py`): nodes meet, broken slots get one home and their keys. I/O.

Every step leaves the slot marked as open on those that still hold keys of it, so that an interrupted repair is planned
again from where it stands.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from hashslot.admin.classic_move import ProgressReporter, announce_owner, send_setslot
from hashslot.admin.connection import AdminError, CommandArg, raise_first_error
from hashslot.admin.interrupt import Interrupted, InterruptHandler
from hashslot.admin.key_mover import KeyMover, MigrateOptions, OnConflict
from hashslot.admin.remote_cluster import RemoteCluster
from hashslot.cluster.admin.checks import format_slots
from hashslot.cluster.admin.observed import ObservedCluster
from hashslot.cluster.admin.repairs import PlannedMeet, SlotRepair
from hashslot.gossip.ids import NodeId

BATCH_SLOTS = 64
"""Slots that are repaired together: few enough to finish after Ctrl-C, enough to be done in few round trips."""

_SETTLE_S = 10.0
_ADDSLOTS_BATCH = 1024
"""Slots in one ADDSLOTS: a node saves its table once for all of them."""


def introduce_nodes(cluster: RemoteCluster, meetings: Sequence[PlannedMeet]) -> None:
    """Make these nodes meet, and wait until they know each other. AdminError."""
    for meeting in meetings:
        send_meet(cluster, meeting.initiator, meeting.target)

    def met(picture: ObservedCluster) -> bool:
        views = {one.id: one.view for one in picture.reachable_nodes}
        return all(
            (view := views.get(meeting.initiator)) is not None and meeting.target in view.nodes for meeting in meetings
        )

    cluster.wait_until(met, "known to each other, after CLUSTER MEET")


def send_meet(cluster: RemoteCluster, who: NodeId, whom: NodeId) -> None:
    """CLUSTER MEET at `who`, with the address that `whom` tells of itself."""
    seen = cluster.observed.members[whom].entry
    # Who has an unusual bus port has to say so; the argument is left out otherwise, for old servers.
    bus: tuple[CommandArg, ...] = () if seen.bus_port == seen.port + 10000 else (seen.bus_port,)
    host = seen.host or cluster.connection_to(whom).resolve_ip()
    cluster.execute(who, "CLUSTER", "MEET", host, seen.port, *bus)


class Repairer:
    """Carries out repairs of slots, one after the other."""

    def __init__(
        self, cluster: RemoteCluster, transfer: MigrateOptions, progress: ProgressReporter, interrupt: InterruptHandler
    ) -> None:
        self._cluster = cluster
        self._transfer = transfer
        self._progress = progress
        self._interrupt = interrupt

    def run(self, repairs: Sequence[SlotRepair]) -> None:
        """Return when all slots have the home that was planned. AdminError, Interrupted."""
        adopted = [repair for repair in repairs if repair.ownerless]
        for repair in adopted:
            if _can_use_addslots(repair):
                self._run_in_batches(repair, self._assign_with_addslots, _ADDSLOTS_BATCH)
                self._bump_epoch_if_contested(repair)
            else:
                self._run_in_batches(repair, self._assign_with_setslot)
        if adopted:
            self._cluster.refresh()
            self._cluster.let_gossip_settle(_SETTLE_S)  # MIGRATE is refused as long as nodes hold the cluster for down.
        for repair in filter(_can_use_addslots, adopted):
            announce_owner(self._cluster, repair.slots, repair.new_owner, {repair.new_owner})
        for repair in repairs:
            if repair.key_sources or not repair.ownerless:
                self._run_in_batches(repair, self._move_keys_and_assign)
            if not _can_use_addslots(repair):
                self._bump_epoch_if_contested(repair)

    def _bump_epoch_if_contested(self, repair: SlotRepair) -> None:
        # Louder than any claim that is still on its way: a config epoch that nobody has yet.
        if repair.contested:
            self._cluster.execute(repair.new_owner, "CLUSTER", "BUMPEPOCH")

    def _run_in_batches(
        self, repair: SlotRepair, do: Callable[[SlotRepair, Sequence[int]], None], size: int = BATCH_SLOTS
    ) -> None:
        for start in range(0, len(repair.slots), size):
            if self._interrupt.stop_requested:
                raise Interrupted("stopped between two steps; run `fix` again to go on")
            batch = repair.slots[start : start + size]
            try:
                do(repair, batch)
            except (AdminError, KeyboardInterrupt) as error:
                how = "interrupted" if isinstance(error, KeyboardInterrupt) else str(error)
                left = f"Not done yet: {format_slots(batch)} and what came after; run `fix` again"
                raise AdminError(f"{how}. {left}") from None

    def _assign_with_addslots(self, repair: SlotRepair, slots: Sequence[int]) -> None:
        """Give slots that nobody has, and that nobody has open, a home in one go. Gossip tells the others."""
        view = self._cluster.observed.members[repair.new_owner].view
        assert view is not None
        owners = view.slot_owners()
        requests: list[list[CommandArg]] = []
        if lost := [slot for slot in slots if owners[slot] not in (None, repair.new_owner)]:
            requests.append(["CLUSTER", "DELSLOTS", *lost])
        if foreign := [slot for slot in slots if owners[slot] != repair.new_owner]:
            requests.append(["CLUSTER", "ADDSLOTS", *foreign])
        replies = self._cluster.connection_to(repair.new_owner).execute_many(requests)
        raise_first_error(replies)
        self._progress.advance(len(slots), 0)

    def _assign_with_setslot(self, repair: SlotRepair, slots: Sequence[int]) -> None:
        """Give slots that nobody had, and of which others have keys or open ends, a home."""
        for mover in repair.key_sources:
            # Importing, it keeps its keys of slots of which it will hear that somebody else owns them.
            _, foreign = self._split_by_ownership(mover, slots)
            self._setslot(mover, foreign, "IMPORTING", repair.new_owner)
        self._finalize_on_new_owner(repair, slots)
        announce_owner(self._cluster, slots, repair.new_owner, {repair.new_owner})
        if not repair.key_sources:
            self._close_on_other_nodes(repair, slots)
            self._progress.advance(len(slots), 0)

    def _move_keys_and_assign(self, repair: SlotRepair, slots: Sequence[int]) -> None:
        self._gather_keys(repair, slots)
        self._finalize_on_new_owner(repair, slots)
        # NODE before STABLE: a source that is only closed would take writes again that nobody moves.
        announce_owner(self._cluster, slots, repair.new_owner, {repair.new_owner})
        self._close_on_other_nodes(repair, slots)
        self._progress.advance(len(slots), 0)

    def _split_by_ownership(self, node: NodeId, slots: Sequence[int]) -> tuple[list[int], list[int]]:
        """Those of the slots that the node holds for its own, and the others."""
        view = self._cluster.observed.members[node].view
        assert view is not None
        owners = view.slot_owners()
        return [slot for slot in slots if owners[slot] == node], [slot for slot in slots if owners[slot] != node]

    def _setslot(self, node: NodeId, slots: Sequence[int], *words: CommandArg) -> None:
        send_setslot(self._cluster.connection_to(node), slots, *words)

    def _gather_keys(self, repair: SlotRepair, slots: Sequence[int]) -> None:
        if not repair.key_sources:
            return
        _, foreign = self._split_by_ownership(repair.new_owner, slots)
        self._setslot(repair.new_owner, foreign, "IMPORTING", repair.key_sources[0])
        for mover in repair.key_sources:
            # A slot that is open in either way lets MIGRATE read keys, whether the mover holds it for its own or not.
            own, foreign = self._split_by_ownership(mover, slots)
            self._setslot(mover, own, "MIGRATING", repair.new_owner)
            self._setslot(mover, foreign, "IMPORTING", repair.new_owner)
            self._move_keys_from(mover, repair, slots)

    def _move_keys_from(self, mover: NodeId, repair: SlotRepair, slots: Sequence[int]) -> None:
        # The owner of a slot on the move has the last word on each key that it still has: it got all writes to it.
        policy = OnConflict.SOURCE if mover == repair.current_owner else self._transfer.on_conflict
        transfer = MigrateOptions(self._transfer.pipeline, self._transfer.timeout_s, policy)
        told: Callable[[int], None] = lambda count: self._progress.advance(0, count)  # noqa: E731
        keys = KeyMover(self._cluster, transfer, told)
        try:
            keys.move_keys(mover, repair.new_owner, slots)
        finally:
            keys.close()

    def _finalize_on_new_owner(self, repair: SlotRepair, slots: Sequence[int]) -> None:
        home = repair.new_owner
        view = self._cluster.observed.members[home].view
        assert view is not None
        # NODE at an importing home closes the slot and takes a new epoch; what is open in other ways is closed by STABLE.
        migrating = [slot for slot in slots if slot in view.migrating]
        self._setslot(home, migrating, "STABLE")
        self._setslot(home, slots, "NODE", home)
        self._setslot(home, slots, "STABLE")

    def _close_on_other_nodes(self, repair: SlotRepair, slots: Sequence[int]) -> None:
        for node in sorted({*repair.open_on, *repair.key_sources} - {repair.new_owner}):
            # NODE leaves a node's importing mark alone when somebody else gets the slot.
            self._setslot(node, slots, "STABLE")


def _can_use_addslots(repair: SlotRepair) -> bool:
    """Whether slots without an owner can be had for the taking: nobody but their new home has anything of them."""
    return repair.ownerless and not repair.key_sources and not repair.open_on
