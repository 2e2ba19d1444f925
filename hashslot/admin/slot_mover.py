"""Carries out moves of slots, atomically where both nodes can, else with SETSLOT and MIGRATE as redis-cli does. I/O.

A move may end anywhere, by Ctrl-C or by a node that dies. A classic one leaves a few slots open at most, which `fix`
completes. Atomic ones leave nothing behind: the nodes themselves undo them.
"""

from __future__ import annotations

import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field

from hashslot.admin.classic_move import ClassicMove, ProgressReporter
from hashslot.admin.connection import AdminError, CommandArg, ErrorReply
from hashslot.admin.interrupt import Interrupted, InterruptHandler
from hashslot.admin.key_mover import MigrateOptions
from hashslot.admin.remote_cluster import RemoteCluster, reply_to_dict, reply_to_text
from hashslot.cluster.admin.checks import format_slots
from hashslot.cluster.admin.moves import Move
from hashslot.cluster.admin.observed import parse_nodes_reply
from hashslot.gossip.ids import NodeId

METHODS = ("auto", "atomic", "classic")
BY_SOURCE, BY_TARGET, CLASSIC = "atomic (MIGRATESLOTS)", "atomic (MIGRATION IMPORT)", "classic"
"""The ways there are: Valkey 9's, Redis 8.4's, and the one that every server knows."""

_POLL_S = 0.05
_TAKE_OVER_TIMEOUT_S = 20.0
_STALL_S = 30.0


@dataclass(frozen=True, slots=True)
class MoveOptions:
    """How slots are moved. method: one of METHODS."""

    method: str = "auto"
    transfer: MigrateOptions = field(default_factory=MigrateOptions)


class _StallDetector:
    """Notices that an atomic move gets nowhere: nothing that its node tells of it has changed for a while."""

    def __init__(self) -> None:
        self._last: object = None
        self._since = time.monotonic()

    def is_stalled(self, told: object) -> bool:
        if told != self._last:
            self._last, self._since = told, time.monotonic()
        return time.monotonic() - self._since > _STALL_S


class _AtomicMoveFailed(Exception):
    """The nodes could not agree on an atomic move; nothing has changed."""


def choose_protocol(cluster: RemoteCluster, move: Move, method: str) -> str:
    """The way that this move will go: BY_SOURCE, BY_TARGET or CLASSIC. AdminError when there is none by this method."""
    if method == "classic":
        return CLASSIC
    for way, subcommand in ((BY_SOURCE, "migrateslots"), (BY_TARGET, "migration")):
        if all(cluster.supports_subcommand(node, subcommand) for node in (move.source, move.target)):
            return way
    if method == "atomic":
        source, target = (cluster.observed.members[node] for node in (move.source, move.target))
        raise AdminError(
            f"{source.name} ({source.server}) and {target.name} ({target.server}) have no atomic way in common: "
            "use --method classic"
        )
    return CLASSIC


class SlotMover:
    """Carries out moves in a cluster, one after the other. interrupt: looked at between steps."""

    def __init__(
        self, cluster: RemoteCluster, moving: MoveOptions, progress: ProgressReporter, interrupt: InterruptHandler
    ) -> None:
        self._cluster = cluster
        self._options = moving
        self._progress = progress
        self._interrupt = interrupt
        self._atomic_failed_pairs: set[tuple[NodeId, NodeId]] = set()

    def run(self, moves: Sequence[Move]) -> None:
        """Return when all slots are where they should be. AdminError, Interrupted."""
        for move in moves:
            self._stop_if_requested()
            way = choose_protocol(self._cluster, move, self._options.method)
            if way == CLASSIC or (move.source, move.target) in self._atomic_failed_pairs:
                self._move_key_by_key(move)
                continue
            try:
                (self._move_with_migrateslots if way == BY_SOURCE else self._move_with_migration_import)(move)
            except _AtomicMoveFailed as error:
                if self._options.method == "atomic":
                    raise AdminError(f"{error}; nothing has changed by that. `--method classic` moves key by key") from None
                self._progress.print_line(f"{error}; going on the classic way")
                self._atomic_failed_pairs.add((move.source, move.target))
                self._move_key_by_key(move)

    def _stop_if_requested(self) -> None:
        if self._interrupt.stop_requested:
            raise Interrupted("stopped between two steps: no slot is open; run the same command again to go on")

    def _move_key_by_key(self, move: Move) -> None:
        moving = ClassicMove(self._cluster, move, self._options.transfer, self._progress, self._interrupt)
        if not moving.run():
            self._stop_if_requested()

    # Atomic, Valkey's way -----------------------------------------------------------------------------------------

    def _move_with_migrateslots(self, move: Move) -> None:
        """The source is asked to move the slots (Valkey 9)."""
        before = {job["name"] for job in self._list_migrations(move.source)}
        ends = [end for slots in move.ranges for end in slots]
        try:
            self._cluster.execute(move.source, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", *ends, "NODE", move.target)
        except ErrorReply as refusal:
            raise _AtomicMoveFailed(str(refusal)) from None
        watch = _StallDetector()
        for _ in self._poll_until_interrupted(move.source, "CANCELSLOTMIGRATIONS"):
            mine = [
                job
                for job in self._list_migrations(move.source)
                if job["name"] not in before and job.get("target_node") == move.target
            ]
            state = mine[0].get("state", "") if mine else ""
            if state in ("failed", "cancelled", "canceled"):
                raise _AtomicMoveFailed(self._describe_failure(move, state, mine[0].get("message", "")))
            if state == "success":
                break
            if watch.is_stalled(mine):
                self._cluster.execute(move.source, "CLUSTER", "CANCELSLOTMIGRATIONS")
                raise _AtomicMoveFailed(
                    self._describe_failure(move, f"stood still for {_STALL_S:g} s in state {state or 'unknown'!r}", "")
                )
        self._wait_for_new_owner(move)

    def _list_migrations(self, node: NodeId) -> list[dict[str, str]]:
        return [reply_to_dict(job) for job in self._cluster.execute(node, "CLUSTER", "GETSLOTMIGRATIONS")]

    # Atomic, Redis's way ------------------------------------------------------------------------------------------

    def _move_with_migration_import(self, move: Move) -> None:
        """The target is asked to import the slots (Redis 8.4)."""
        ends = [end for slots in move.ranges for end in slots]
        try:
            task = reply_to_text(self._cluster.execute(move.target, "CLUSTER", "MIGRATION", "IMPORT", *ends))
        except ErrorReply as refusal:
            raise _AtomicMoveFailed(str(refusal)) from None
        watch = _StallDetector()
        for _ in self._poll_until_interrupted(move.target, "MIGRATION", "CANCEL", "ID", task):
            found = self._cluster.execute(move.target, "CLUSTER", "MIGRATION", "STATUS", "ID", task)
            status = reply_to_dict(found[0]) if found else {}
            state = status.get("state", "")
            if state in ("failed", "canceled", "cancelled"):
                # Redis tries a failed one again until it is told not to, and keeps its slots from every other way meanwhile.
                self._cluster.execute(move.target, "CLUSTER", "MIGRATION", "CANCEL", "ID", task)
                raise _AtomicMoveFailed(self._describe_failure(move, state, status.get("last_error", "")))
            if state == "completed":
                break
            if watch.is_stalled(status):
                self._cluster.execute(move.target, "CLUSTER", "MIGRATION", "CANCEL", "ID", task)
                raise _AtomicMoveFailed(
                    self._describe_failure(move, f"stood still for {_STALL_S:g} s in state {state or 'unknown'!r}", "")
                )
        self._wait_for_new_owner(move)

    def _describe_failure(self, move: Move, state: str, message: str) -> str:
        name = self._cluster.observed.display_name
        because = f": {message}" if message else ""
        return f"the atomic move from {name(move.source)} to {name(move.target)} {state}{because}"

    def _poll_until_interrupted(self, node: NodeId, *cancel: CommandArg) -> Iterator[None]:
        """Until the caller leaves the loop; cancels on Ctrl-C."""
        while True:
            try:
                yield None
                time.sleep(_POLL_S)
                if self._interrupt.stop_requested:
                    raise KeyboardInterrupt
            except KeyboardInterrupt:
                try:
                    self._cluster.execute(node, "CLUSTER", *cancel)
                except AdminError as error:
                    raise AdminError(f"interrupted, and the move could not be cancelled: {error}") from None
                raise Interrupted("cancelled: the slots of this step stay where they were; run it again to go on") from None

    def _wait_for_new_owner(self, move: Move) -> None:
        """Wait until both ends say that the target has the slots."""
        deadline = time.monotonic() + _TAKE_OVER_TIMEOUT_S
        wanted = set(move.slots)
        for node in (move.target, move.source):
            while True:
                owners = self._query_slot_owners(node)
                if all(owners[slot] == move.target for slot in wanted):
                    break
                if time.monotonic() > deadline:
                    name = self._cluster.observed.display_name
                    raise AdminError(
                        f"{name(node)} still does not say that {name(move.target)} has {format_slots(wanted)}: "
                        f"see `hashslot cluster check {self._cluster.seed}`"
                    )
                time.sleep(_POLL_S)
        self._progress.advance(len(move.slots), 0)

    def _query_slot_owners(self, node: NodeId) -> list[NodeId | None]:
        return parse_nodes_reply(reply_to_text(self._cluster.execute(node, "CLUSTER", "NODES"))).slot_owners()
