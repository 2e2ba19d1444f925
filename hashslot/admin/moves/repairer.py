"""Execute a repair plan (`placement/repairs.py`): introduce nodes, assign slots and move their keys. Performs I/O.

After every step, a slot is still marked open on all nodes that hold stray keys of it, so an interrupted repair can be
planned again from its current state.
"""

from collections.abc import Callable, Sequence

from hashslot.admin.interrupt import Interrupted, InterruptHandler
from hashslot.admin.members import membership
from hashslot.admin.moves.classic_move import announce_owner, close_empty_imports, send_setslot
from hashslot.admin.moves.key_mover import KeyMover, MigrateOptions, OnConflict
from hashslot.admin.remote.connection import AdminError, CommandArg, raise_first_error
from hashslot.admin.remote.remote_cluster import RemoteCluster
from hashslot.admin.reporter import Reporter
from hashslot.gossip.ids import NodeId
from hashslot.health.checks import format_slots
from hashslot.health.observed import ObservedCluster
from hashslot.placement.repairs import PlannedMeet, SlotRepair

BATCH_SLOTS = 64
"""Slots repaired together: few enough to finish soon after Ctrl-C, and enough to need few round trips."""

_SETTLE_S = 10.0
_ADDSLOTS_BATCH = 1024
"""Slots per ADDSLOTS command. A node saves nodes.conf once per command."""


def introduce_nodes(cluster: RemoteCluster, meetings: Sequence[PlannedMeet]) -> None:
    """Run CLUSTER MEET for each pair of nodes in `meetings`, and wait until the first node knows the second.

    Raises: AdminError if that fails or times out.
    """
    for meeting in meetings:
        send_meet(cluster, meeting.initiator, meeting.target)

    def all_met(observed: ObservedCluster) -> bool:
        """Return whether every node that ran CLUSTER MEET now lists the node it was to meet in CLUSTER NODES."""
        views = {member.id: member.view for member in observed.reachable_nodes}
        return all(
            (view := views.get(meeting.initiator)) is not None and meeting.target in view.nodes for meeting in meetings
        )

    cluster.wait_until(all_met, "the nodes to know each other after CLUSTER MEET")


def send_meet(cluster: RemoteCluster, initiator: NodeId, target: NodeId) -> None:
    """Run CLUSTER MEET on `initiator`, with the address that `target` reports for itself."""
    member = cluster.observed.members[target]
    ip = member.own_address.name or cluster.connection_to(target).resolve_ip()
    membership.send_meet(cluster.connection_to(initiator), ip, member)


class Repairer:
    """Executes slot repairs one after another."""

    def __init__(
        self,
        cluster: RemoteCluster,
        migrate_options: MigrateOptions,
        progress: Reporter,
        interrupt: InterruptHandler,
    ) -> None:
        """Prepare to repair the slots of `cluster` that have no owner, stray keys or an unfinished migration.

        Nothing is sent until `run`. `migrate_options` control how keys are moved, `progress` is notified of finished
        slots and keys, and `interrupt` is polled for Ctrl-C between batches.
        """
        self._cluster = cluster
        self._transfer = migrate_options
        self._progress = progress
        self._interrupt = interrupt

    def run(self, repairs: Sequence[SlotRepair]) -> None:
        """Execute `repairs`: first give ownerless slots an owner, then move stray keys and end half-done migrations.

        Raises: AdminError if a step fails, or Interrupted on Ctrl-C.
        """
        ownerless = [repair for repair in repairs if repair.ownerless]
        for repair in ownerless:
            if _can_use_addslots(repair):
                # Under an older epoch, another node's UPDATE would return the first batches to their former owner.
                self._bump_epoch_if_contested(repair)
                self._run_in_batches(repair, self._assign_with_addslots, _ADDSLOTS_BATCH)
                self._bump_epoch_if_contested(repair)
            else:
                self._run_in_batches(repair, self._assign_with_setslot)
        if ownerless:
            self._cluster.refresh()
            self._cluster.let_gossip_settle(_SETTLE_S)  # Nodes refuse MIGRATE while their cluster state is fail.
        for repair in filter(_can_use_addslots, ownerless):
            announce_owner(self._cluster, repair.slots, repair.new_owner, {repair.new_owner})
        for repair in repairs:
            if repair.key_sources or not repair.ownerless:
                self._run_in_batches(repair, self._move_keys_and_assign)
            if not _can_use_addslots(repair):
                self._bump_epoch_if_contested(repair)

    def _bump_epoch_if_contested(self, repair: SlotRepair) -> None:
        """Run CLUSTER BUMPEPOCH on `repair.new_owner` if another node may claim the same slots, so that
        the new owner wins.
        """
        # A new config epoch overrides any claim that is still in flight.
        if repair.contested:
            self._cluster.execute(repair.new_owner, "CLUSTER", "BUMPEPOCH")

    def _run_in_batches(
        self, repair: SlotRepair, step: Callable[[SlotRepair, Sequence[int]], None], size: int = BATCH_SLOTS
    ) -> None:
        """Split `repair.slots` into batches of `size` slots, and call `step(repair, batch)` for each.

        Raises: Interrupted if Ctrl-C was pressed between batches, or AdminError that names the unfinished slots if
            `step` fails.
        """
        for start in range(0, len(repair.slots), size):
            if self._interrupt.stop_requested:
                raise Interrupted("stopped between two steps; run `fix` again to resume")
            batch = repair.slots[start : start + size]
            try:
                step(repair, batch)
            except (AdminError, KeyboardInterrupt) as error:
                reason = "interrupted" if isinstance(error, KeyboardInterrupt) else str(error)
                remaining = f"Not repaired yet: {format_slots(batch)} and the later steps; run `fix` again"
                raise AdminError(f"{reason}. {remaining}") from None

    def _assign_with_addslots(self, repair: SlotRepair, slots: Sequence[int]) -> None:
        """Give the ownerless `slots` to `repair.new_owner` with CLUSTER ADDSLOTS. Gossip informs the other nodes.

        Only for slots that no node is importing or migrating, and of which no other node holds keys.
        """
        view = self._cluster.observed.members[repair.new_owner].view
        assert view is not None
        owners = view.slot_owners()
        requests: list[list[CommandArg]] = []
        if stale := [slot for slot in slots if owners[slot] not in (None, repair.new_owner)]:
            requests.append(["CLUSTER", "DELSLOTS", *stale])
        if missing := [slot for slot in slots if owners[slot] != repair.new_owner]:
            requests.append(["CLUSTER", "ADDSLOTS", *missing])
        replies = self._cluster.connection_to(repair.new_owner).execute_many(requests)
        raise_first_error(replies)
        self._progress.advance(len(slots), 0)

    def _assign_with_setslot(self, repair: SlotRepair, slots: Sequence[int]) -> None:
        """Give the ownerless `slots` to `repair.new_owner` with CLUSTER SETSLOT NODE on every primary.

        For slots that other nodes are importing or migrating, or hold keys of. Those keys are not moved yet.
        """
        for source in repair.key_sources:
            # With the slots marked importing, the node keeps their keys when it learns of the new owner.
            _, foreign = self._split_by_ownership(source, slots)
            self._setslot(source, foreign, "IMPORTING", repair.new_owner)
        self._finalize_on_new_owner(repair, slots)
        announce_owner(self._cluster, slots, repair.new_owner, {repair.new_owner})
        if not repair.key_sources:
            self._close_on_other_nodes(repair, slots)
            self._progress.advance(len(slots), 0)

    def _move_keys_and_assign(self, repair: SlotRepair, slots: Sequence[int]) -> None:
        """Migrate all keys of `slots` to `repair.new_owner`, and make every primary record it as their owner.

        Then clear the slots' IMPORTING and MIGRATING state on all nodes.
        """
        self._gather_keys(repair, slots)
        self._close_abandoned_imports(repair, slots)
        self._finalize_on_new_owner(repair, slots)
        # NODE must come before STABLE. A source that is only closed would accept writes again, and nothing would move
        # them.
        announce_owner(self._cluster, slots, repair.new_owner, {repair.new_owner})
        self._close_on_other_nodes(repair, slots)
        self._progress.advance(len(slots), 0)

    def _split_by_ownership(self, node: NodeId, slots: Sequence[int]) -> tuple[list[int], list[int]]:
        """Split `slots` into those that `node` believes it owns, and the rest."""
        view = self._cluster.observed.members[node].view
        assert view is not None
        owners = view.slot_owners()
        return [slot for slot in slots if owners[slot] == node], [slot for slot in slots if owners[slot] != node]

    def _setslot(self, node: NodeId, slots: Sequence[int], *args: CommandArg) -> None:
        """Run `CLUSTER SETSLOT <slot> <args>` on `node` for each of `slots`."""
        send_setslot(self._cluster.connection_to(node), slots, *args)

    def _gather_keys(self, repair: SlotRepair, slots: Sequence[int]) -> None:
        """Migrate the keys of `slots` from every node that holds some to `repair.new_owner`.

        The slots are first set to MIGRATING or IMPORTING on these nodes, and are left in that state.
        """
        if not repair.key_sources:
            return
        _, foreign = self._split_by_ownership(repair.new_owner, slots)
        self._setslot(repair.new_owner, foreign, "IMPORTING", repair.key_sources[0])
        # The owner goes last, because a synchronous one closes the slot on its old target when it redirects its migration.
        for source in sorted(repair.key_sources, key=lambda node: node == repair.current_owner):
            # MIGRATE works on a slot that is open in either direction, whether or not the node owns it.
            own, foreign = self._split_by_ownership(source, slots)
            self._setslot(source, own, "MIGRATING", repair.new_owner)
            self._setslot(source, foreign, "IMPORTING", repair.new_owner)
            self._move_keys_from(source, repair, slots)

    def _move_keys_from(self, source: NodeId, repair: SlotRepair, slots: Sequence[int]) -> None:
        """Migrate the keys of `slots` from `source` to the new owner of `repair`."""
        # On a conflict, the current owner's value wins: it has received every write to a key that it still holds.
        policy = OnConflict.SOURCE if source == repair.current_owner else self._transfer.on_conflict
        options = MigrateOptions(self._transfer.pipeline, self._transfer.timeout_s, policy)
        on_keys: Callable[[int], None] = lambda count: self._progress.advance(0, count)  # noqa: E731
        key_mover = KeyMover(self._cluster, options, on_keys)
        try:
            key_mover.move_keys(source, repair.new_owner, slots)
        finally:
            key_mover.close()

    def _close_abandoned_imports(self, repair: SlotRepair, slots: Sequence[int]) -> None:
        """Clear the importing marks of `slots` on the targets of the migrations that `repair` rolls back.

        This must happen before their source, `repair.new_owner`, stops redirecting clients to those targets.

        Raises: AdminError if keys have arrived on a target since the repair was planned.
        """
        view = self._cluster.observed.members[repair.new_owner].view
        assert view is not None
        for target in repair.open_on:
            abandoned = [slot for slot in slots if view.migrating.get(slot) == target]
            closed = close_empty_imports(self._cluster.connection_to(target), abandoned, repair.new_owner)
            if filled := [slot for slot in abandoned if slot not in closed]:
                name = self._cluster.observed.display_name(target)
                raise AdminError(f"keys have just arrived in {format_slots(filled)} on {name}")

    def _finalize_on_new_owner(self, repair: SlotRepair, slots: Sequence[int]) -> None:
        """Make `repair.new_owner` claim `slots` with CLUSTER SETSLOT NODE, and clear their migration state there."""
        new_owner = repair.new_owner
        view = self._cluster.observed.members[new_owner].view
        assert view is not None
        # NODE on an importing slot closes it. Any other open state needs STABLE.
        migrating = [slot for slot in slots if slot in view.migrating]
        self._setslot(new_owner, migrating, "STABLE")
        if repair.ownerless:
            self._take_without_handover(new_owner, [slot for slot in slots if slot in view.importing])
        self._setslot(new_owner, slots, "NODE", new_owner)
        self._setslot(new_owner, slots, "STABLE")

    def _take_without_handover(self, node: NodeId, slots: Sequence[int]) -> None:
        """Make `node` the owner of the ownerless `slots` that it is importing, with DELSLOTS, ADDSLOTS and BUMPEPOCH.

        SETSLOT NODE would ask the last owner for a handover, but that node is unreachable or has given up the slots.
        """
        if slots:
            connection = self._cluster.connection_to(node)
            connection.execute_many([("CLUSTER", "DELSLOTS", slot) for slot in slots])  # An unassigned one is refused.
            connection.execute("CLUSTER", "ADDSLOTS", *slots)
            connection.execute("CLUSTER", "BUMPEPOCH")

    def _close_on_other_nodes(self, repair: SlotRepair, slots: Sequence[int]) -> None:
        """Run CLUSTER SETSLOT STABLE for `slots` on the nodes that were migrating or importing them or held their keys.

        The new owner, `repair.new_owner`, is skipped.
        """
        for node in sorted({*repair.open_on, *repair.key_sources} - {repair.new_owner}):
            # NODE does not clear an importing mark when another node gets the slot.
            self._setslot(node, slots, "STABLE")


def _can_use_addslots(repair: SlotRepair) -> bool:
    """Return whether CLUSTER ADDSLOTS alone is enough to carry out `repair`.

    True if the slots have no owner, no node is importing or migrating them, and no node but the new owner has keys in
    them.
    """
    return repair.ownerless and not repair.key_sources and not repair.open_on
