"""Execute slot moves: atomically if both nodes support it, and otherwise with SETSLOT and MIGRATE. Performs I/O.

A move can be cut short at any point by Ctrl-C or a node's death. A classic move then leaves at most a few slots open,
which `fix` completes. An atomic move leaves nothing behind, because the nodes roll it back themselves.
"""

import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field

from hashslot.admin.interrupt import Interrupted, InterruptHandler
from hashslot.admin.moves.classic_move import ClassicMove
from hashslot.admin.moves.key_mover import MigrateOptions
from hashslot.admin.remote.connection import AdminError, CommandArg, ErrorReply
from hashslot.admin.remote.memory_usage import MAKE_ROOM
from hashslot.admin.remote.remote_cluster import RemoteCluster, reply_to_dict
from hashslot.admin.remote.results import require_working
from hashslot.admin.reporter import Reporter
from hashslot.client.replies import reply_to_text
from hashslot.client.waiting import Deadline, poll
from hashslot.gossip.ids import NodeId
from hashslot.health.checks import format_slots
from hashslot.health.observed import parse_nodes_reply
from hashslot.placement.moves import Move

BY_SOURCE, BY_TARGET, CLASSIC = "atomic (MIGRATESLOTS)", "atomic (MIGRATION IMPORT)", "classic"
"""The migration protocols: Valkey 9's, Redis 8.4's, and the one that every server supports."""

_TAKE_OVER_TIMEOUT_S = 20.0
_STALL_S = 30.0
_FAILOVER_RISK = ", which loses the keys if the target fails before its replicas have them"
_FAILED_STATES = ("failed", "cancelled", "canceled")


@dataclass(frozen=True, slots=True)
class MoveOptions:
    """How to move slots. `method` is "auto", "atomic" or "classic". With `allows_eviction`, a target may evict keys."""

    method: str = "auto"
    transfer: MigrateOptions = field(default_factory=MigrateOptions)
    allows_eviction: bool = False


class _StallDetector:
    """Detects an atomic move that makes no progress."""

    def __init__(self) -> None:
        """Start the timer that measures how long an atomic slot migration's status stays unchanged."""
        self._last: object = None
        self._since = time.monotonic()

    def is_stalled(self, status: object) -> bool:
        """Record the move's latest `status`, and return whether it has been unchanged for more than `_STALL_S` seconds."""
        if status != self._last:
            self._last, self._since = status, time.monotonic()
        return time.monotonic() - self._since > _STALL_S


class _AtomicMoveFailed(Exception):
    """An atomic move was refused or failed, and nothing has changed."""


def find_atomic_protocol(cluster: RemoteCluster, move: Move) -> str | None:
    """Return BY_SOURCE (CLUSTER MIGRATESLOTS) or BY_TARGET (CLUSTER MIGRATION IMPORT) if both nodes of `move` support it."""
    nodes = move.source, move.target
    if all(cluster.supports_subcommand(node, "migrateslots") for node in nodes):
        return BY_SOURCE
    if all(cluster.supports_subcommand(node, "migration") for node in nodes):
        # hashslot has the commands of Redis, but speaks Valkey's protocol with the other node.
        source_is_ours, target_is_ours = (cluster.observed.members[node].server.startswith("hashslot") for node in nodes)
        return BY_TARGET if source_is_ours == target_is_ours else None
    return None


def has_running_migration(cluster: RemoteCluster, node: NodeId) -> bool:
    """Return whether CLUSTER GETSLOTMIGRATIONS lists an unfinished migration on `node`. False if it refuses the command."""
    (jobs,) = cluster.connection_to(node).execute_many([("CLUSTER", "GETSLOTMIGRATIONS")])
    if isinstance(jobs, ErrorReply):
        return False
    return any(reply_to_dict(job).get("state") not in ("success", *_FAILED_STATES) for job in jobs)


def choose_protocol(cluster: RemoteCluster, move: Move, method: str) -> str:
    """Return the protocol with which to migrate the slots of `move`: BY_SOURCE, BY_TARGET or CLASSIC.

    CLASSIC (SETSLOT with MIGRATE) is only for nodes that share no atomic protocol, or if `method` is "classic".

    Raises: AdminError if the nodes share no atomic protocol, and `method` is "atomic" or one of them is synchronous.
    """
    if method == "classic":
        return CLASSIC
    if (protocol := find_atomic_protocol(cluster, move)) is not None:
        return protocol
    # The promise of synchronous mode does not cover a MIGRATE that fails, or a failover that interrupts the move.
    if method == "auto" and not _is_synchronous(cluster, move):
        return CLASSIC
    source, target = (cluster.observed.members[node] for node in (move.source, move.target))
    raise AdminError(
        f"{source.name} ({source.server}) and {target.name} ({target.server}) share no atomic migration protocol: "
        f"use --method classic{_describe_classic_risk(cluster, move)}"
    )


def _is_synchronous(cluster: RemoteCluster, move: Move) -> bool:
    """Return whether the source or the target of `move` replicates synchronously."""
    return any(cluster.observed.members[node].sync_state for node in (move.source, move.target))


def _describe_classic_risk(cluster: RemoteCluster, move: Move) -> str:
    """Return a clause warning that a key-by-key `move` can lose synchronous writes, or "" if both ends are asynchronous."""
    return ", which can lose synchronous writes if it is interrupted" if _is_synchronous(cluster, move) else ""


class SlotMover:
    """Executes slot moves one after another, checking `interrupt` between steps."""

    def __init__(
        self,
        cluster: RemoteCluster,
        options: MoveOptions,
        progress: Reporter,
        interrupt: InterruptHandler,
        key_counts: Mapping[NodeId, Mapping[int, int]] | None = None,
    ) -> None:
        """Prepare to move slots between the nodes of `cluster` as `options` specify; nothing is sent until `run`.

        `progress` is told of finished slots and keys, and `interrupt` is polled for Ctrl-C between steps. The servers do
        not count the keys of an atomic move, so it reports those of `key_counts`, by source and slot.
        """
        self._key_counts = key_counts or {}
        self._cluster = cluster
        self._options = options
        self._progress = progress
        self._interrupt = interrupt
        self.methods: set[str] = set()
        """How slots have moved: "atomic", "classic" or both."""

    def run(self, moves: Sequence[Move]) -> None:
        """Migrate the slots of each of `moves`, in order, from its source node to its target node.

        An atomic migration that fails is not repeated key by key. It may have failed to protect the keys, as when a
        replica of the target lacks them.

        Raises: AdminError if a move fails, or Interrupted on Ctrl-C.
        """
        for move in moves:
            self._stop_if_requested()
            protocol = choose_protocol(self._cluster, move, self._options.method)
            self.methods.add("classic" if protocol == CLASSIC else "atomic")
            if protocol == CLASSIC:
                self._move_key_by_key(move)
                continue
            try:
                (self._move_with_migrateslots if protocol == BY_SOURCE else self._move_with_migration_import)(move)
            except _AtomicMoveFailed as error:
                if self._interrupt.stop_requested:
                    raise Interrupted("cancelled: the slots of this step were not moved") from None
                if "OOM" in str(error):
                    raise AdminError(f"{error}; no slots were moved by it. {MAKE_ROOM}") from None
                require_working(self._cluster.refresh(), [move.target], "was to receive slots")
                is_login_refused = "NOAUTH" in str(error) or "WRONGPASS" in str(error)
                remedy = "Set masterauth and masteruser on the source" if is_login_refused else "Remove that cause"
                raise AdminError(
                    f"{str(error).rstrip()}; no slots were moved by it. {remedy}, and try again. `--method classic` moves "
                    f"key by key instead{_describe_classic_risk(self._cluster, move) or _FAILOVER_RISK}"
                ) from None

    def _stop_if_requested(self) -> None:
        """Raise Interrupted if the user has pressed Ctrl-C."""
        if self._interrupt.stop_requested:
            raise Interrupted("stopped between two steps with no slot open")

    def _move_key_by_key(self, move: Move) -> None:
        """Migrate the slots of `move` from its source to its target key by key, with CLUSTER SETSLOT and MIGRATE.

        Raises: AdminError if the move fails, or Interrupted on Ctrl-C.
        """
        options = self._options
        classic_move = ClassicMove(
            self._cluster, move, options.transfer, self._progress, self._interrupt, allows_eviction=options.allows_eviction
        )
        if not classic_move.run():
            self._stop_if_requested()

    # Valkey's atomic protocol -----------------------------------------------------------------------------------------

    def _move_with_migrateslots(self, move: Move) -> None:
        """Execute `move` with CLUSTER MIGRATESLOTS on the source (Valkey 9), and wait for it to finish.

        Raises: _AtomicMoveFailed if it is refused, fails or stalls.
        """
        old_names = {job["name"] for job in self._list_migrations(move.source)}
        bounds = [end for slots in move.ranges for end in slots]
        try:
            self._cluster.execute(move.source, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", *bounds, "NODE", move.target)
        except ErrorReply as error:
            raise _AtomicMoveFailed(str(error)) from None
        stall_detector = _StallDetector()
        for _ in self._poll_migration(move.source, "CANCELSLOTMIGRATIONS"):
            new_jobs = [
                job
                for job in self._list_migrations(move.source)
                if job["name"] not in old_names and job.get("target_node") == move.target
            ]
            state = new_jobs[0].get("state", "") if new_jobs else ""
            if state in _FAILED_STATES:
                self._wait_for_end_of_import(move.target, new_jobs[0]["name"])
                raise _AtomicMoveFailed(self._describe_failure(move, state, self._find_cause(move, new_jobs[0])))
            if state == "success":
                break
            if stall_detector.is_stalled(new_jobs):
                self._cluster.execute(move.source, "CLUSTER", "CANCELSLOTMIGRATIONS")
                for job in new_jobs:
                    self._wait_for_end_of_import(move.target, job["name"])
                raise _AtomicMoveFailed(
                    self._describe_failure(move, f"stalled for {_STALL_S:g} s in state {state or 'unknown'!r}", "")
                )
        self._wait_for_new_owner(move)
        self._wait_for_end_of_import(move.target, new_jobs[0]["name"])

    def _wait_for_end_of_import(self, target: NodeId, name: str) -> None:
        """Wait until `target` has finished its side of the migration `name`. Until then it refuses to move the slots again.

        The outcome is known, so neither a timeout nor an unreachable target is an error.
        """
        with suppress(AdminError):
            for _ in poll(_TAKE_OVER_TIMEOUT_S):
                states = {job["name"]: job.get("state") for job in self._list_migrations(target)}
                if states.get(name) in (None, "success", *_FAILED_STATES) or self._interrupt.stop_requested:
                    return

    def _find_cause(self, move: Move, export: dict[str, str]) -> str:
        """Return the error message of a failed atomic migration, given the source's status of it, `export`.

        If the target ended the migration, the source reports only a lost connection, so the target is asked for the cause.
        """
        cause = export.get("message", "")
        with suppress(AdminError):
            for job in self._list_migrations(move.target) if "Connection lost" in cause else ():
                if job["name"] == export["name"]:
                    return job.get("message") or cause
        return cause

    def _list_migrations(self, node: NodeId) -> list[dict[str, str]]:
        """Return the jobs that CLUSTER GETSLOTMIGRATIONS reports on `node`."""
        return [reply_to_dict(job) for job in self._cluster.execute(node, "CLUSTER", "GETSLOTMIGRATIONS")]

    # Redis's atomic protocol ------------------------------------------------------------------------------------------

    def _move_with_migration_import(self, move: Move) -> None:
        """Execute `move` with CLUSTER MIGRATION IMPORT on the target (Redis 8.4), and wait for it to finish.

        Raises: _AtomicMoveFailed if it is refused, fails or stalls.
        """
        bounds = [end for slots in move.ranges for end in slots]
        try:
            task = reply_to_text(self._cluster.execute(move.target, "CLUSTER", "MIGRATION", "IMPORT", *bounds))
        except ErrorReply as error:
            raise _AtomicMoveFailed(str(error)) from None
        stall_detector = _StallDetector()
        for _ in self._poll_migration(move.target, "MIGRATION", "CANCEL", "ID", task):
            found = self._cluster.execute(move.target, "CLUSTER", "MIGRATION", "STATUS", "ID", task)
            status = reply_to_dict(found[0]) if found else {}
            state = status.get("state", "")
            if state == "canceled":
                # The target will not take the slots, but the source may have paused its writes until a timeout.
                with suppress(AdminError):
                    self._cluster.execute(move.source, "CLUSTER", "MIGRATION", "CANCEL", "ID", task)
            if state in _FAILED_STATES:
                # Redis retries a failed task until it is cancelled, and blocks any other migration of its slots
                # meanwhile.
                self._cluster.execute(move.target, "CLUSTER", "MIGRATION", "CANCEL", "ID", task)
                raise _AtomicMoveFailed(self._describe_failure(move, state, status.get("last_error", "")))
            if state == "completed":
                break
            if stall_detector.is_stalled(status):
                self._cluster.execute(move.target, "CLUSTER", "MIGRATION", "CANCEL", "ID", task)
                raise _AtomicMoveFailed(
                    self._describe_failure(move, f"stalled for {_STALL_S:g} s in state {state or 'unknown'!r}", "")
                )
        self._wait_for_new_owner(move)

    def _describe_failure(self, move: Move, state: str, message: str) -> str:
        """Return the error text for an atomic `move` that ended in `state`, with the server's `message` if there is one."""
        name = self._cluster.observed.display_name
        detail = f": {message}" if message else ""
        return f"the atomic move from {name(move.source)} to {name(move.target)} {state}{detail}"

    def _poll_migration(self, node: NodeId, *cancel: CommandArg) -> Iterator[None]:
        """Yield regularly, forever, so that the caller can poll a running slot migration.

        After Ctrl-C, ask `node` to cancel it with `CLUSTER <cancel>`, and go on. The migration may have ended, or be too
        advanced to be cancelled, so only its final state says whether the slots have moved.
        """
        rounds = poll()
        while True:
            try:
                next(rounds)
            finally:  # A second Ctrl-C ends the polling, but must cancel too.
                if self._interrupt.stop_requested:
                    with suppress(ErrorReply):
                        self._cluster.execute(node, "CLUSTER", *cancel)
            yield None

    def _wait_for_new_owner(self, move: Move) -> None:
        """Wait until both the source and the target of `move` report the target as the owner of its slots.

        Raises: AdminError on timeout.
        """
        deadline = Deadline(_TAKE_OVER_TIMEOUT_S)
        for node in (move.target, move.source):
            for _ in poll(deadline):
                owners = self._query_slot_owners(node)
                if all(owners[slot] == move.target for slot in move.slots):
                    break
            else:
                name = self._cluster.observed.display_name
                raise AdminError(
                    f"{name(node)} still does not report {name(move.target)} as the owner of {format_slots(move.slots)}: "
                    f"see `hashslot cluster check {self._cluster.seed}`"
                )
        counts = self._key_counts.get(move.source, {})
        self._progress.advance(len(move.slots), sum(counts.get(slot, 0) for slot in move.slots))

    def _query_slot_owners(self, node: NodeId) -> list[NodeId | None]:
        """Return the owner of each slot according to the CLUSTER NODES reply of `node`, indexed by slot."""
        return parse_nodes_reply(reply_to_text(self._cluster.execute(node, "CLUSTER", "NODES"))).slot_owners()
