"""`reshard`, `rebalance`, and the steps of all operations that move slots: check, confirm and run the plan. Performs I/O."""

import math
from collections.abc import Callable, Sequence

from msgspec import Struct

from hashslot.admin.interrupt import Interrupted
from hashslot.admin.members.synchronous import require_synchronous_targets
from hashslot.admin.moves.key_mover import MigrateOptions, OnConflict
from hashslot.admin.moves.readable_keys import require_readable_keys
from hashslot.admin.moves.slot_mover import CLASSIC, MoveOptions, SlotMover, choose_protocol
from hashslot.admin.remote.connection import AdminError
from hashslot.admin.remote.memory_usage import describe_overflows, estimate_move_bytes, predict_overflows, require_room
from hashslot.admin.remote.remote_cluster import RemoteCluster
from hashslot.admin.remote.results import report_evictions, require_moved
from hashslot.admin.reporter import Reporter
from hashslot.client.options import ConnectOptions
from hashslot.cluster.slots import SlotError, format_range, parse_slot, slots_to_ranges
from hashslot.formats.host_port import HostPort
from hashslot.formats.quantities import format_bytes, format_seconds
from hashslot.formats.sentences import end_sentence
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.health.checks import KeyCounts, find_blocking_problems
from hashslot.health.observed import ObservedCluster, ObservedNode
from hashslot.placement.move_list import ATOMIC_SPEED, KEY_BY_KEY_SPEED
from hashslot.placement.moves import Move, MoveError, plan_rebalance, plan_reshard, plan_reshard_of_slots
from hashslot.placement.slot_loads import MEMORY, SlotLoads


class MoveResult(Struct, frozen=True):
    """The number of slots that an operation has moved, with the `methods` "atomic", "classic" or both."""

    slot_count: int = 0
    methods: frozenset[str] = frozenset()


def run_reshard(
    seed: HostPort,
    connect_options: ConnectOptions,
    move_options: MoveOptions,
    reporter: Reporter,
    *,
    target: str,
    slots: int | Sequence[int],
    sources: Sequence[str] = (),
) -> MoveResult:
    """Give the primary `target` the listed `slots`, or that number from the primaries `sources`, by default all others.

    Raises: AdminError if the cluster at `seed` is not healthy or a move fails; NodeLookupError or MoveError.
    """

    def plan(observed: ObservedCluster) -> list[Move]:
        """Return the moves for the `observed` cluster."""
        target_id = find_source_or_target(observed, target).id
        if not isinstance(slots, int):
            return plan_reshard_of_slots(observed.slots, slots, target_id)
        source_ids = [find_source_or_target(observed, name).id for name in sources]
        others = [node for node in observed.slots if node != target_id]
        return plan_reshard(observed.slots, source_ids or others, target_id, slots)

    return _plan_and_move(seed, connect_options, plan, move_options, reporter, is_repeatable=not isinstance(slots, int))


def run_rebalance(
    seed: HostPort,
    connect_options: ConnectOptions,
    move_options: MoveOptions,
    reporter: Reporter,
    *,
    weights: Sequence[tuple[str, float]] = (),
    threshold: float = 0.0,
    use_empty: bool = True,
) -> MoveResult:
    """Even out the slots of the cluster at `seed`, as `plan_rebalance` does. `weights` has the names of primaries.

    Raises: AdminError if the cluster is not healthy or a move fails; NodeLookupError or MoveError.
    """

    def plan(observed: ObservedCluster) -> list[Move]:
        """Return the moves for the `observed` cluster."""
        by_id = {find_primary(observed, name).id: weight for name, weight in weights}
        return plan_rebalance(observed.slots, by_id, threshold=threshold, use_empty=use_empty)

    return _plan_and_move(seed, connect_options, plan, move_options, reporter, is_repeatable=True)


def _plan_and_move(
    seed: HostPort,
    connect_options: ConnectOptions,
    plan: Callable[[ObservedCluster], list[Move]],
    options: MoveOptions,
    reporter: Reporter,
    *,
    is_repeatable: bool,
) -> MoveResult:
    """Check that the cluster at `seed` is healthy, and pass the moves that `plan` returns for it to `confirm_and_move`."""
    with RemoteCluster(seed, connect_options) as cluster:
        require_healthy(cluster)
        if not (moves := plan(cluster.observed)):
            reporter.report("No slots need to move.")
        elif result := confirm_and_move(cluster, moves, options, reporter, is_repeatable=is_repeatable):
            reporter.report("Done: all nodes agree.")
            return result
    return MoveResult()


def build_move_options(
    method: str, pipeline: int, migrate_timeout: float, replace: bool, allow_eviction: bool
) -> MoveOptions:
    """Bundle the command-line values of --method, --pipeline, --migrate-timeout, --replace and --allow-eviction.

    With `replace`, a key that has another value on the target is overwritten; otherwise it stops the move.
    """
    conflict = OnConflict.SOURCE if replace else OnConflict.STOP
    return MoveOptions(method, MigrateOptions(pipeline, migrate_timeout, conflict), allow_eviction)


def require_healthy(cluster: RemoteCluster) -> None:
    """Check that the cluster is healthy enough to move slots or nodes, after giving gossip a moment to settle.

    Raises: AdminError that names the first blocking problem.
    """
    cluster.let_gossip_settle()
    problems = find_blocking_problems(cluster.observed)
    if problems and not any(cluster.observed.slots.values()):  # Here `fix` would turn a new node into a cluster of its own.
        raise AdminError(f"{cluster.seed} knows no owner of slots: name a node of the cluster, or form one with `create`")
    if problems:
        more = f" (and {len(problems) - 1} more)" if len(problems) > 1 else ""
        next_step = f"Run `hashslot cluster check {cluster.seed}` for details, or `fix` to repair it"
        raise AdminError(f"the cluster is not healthy: {problems[0].text}{more}. {next_step}")


def find_primary(observed: ObservedCluster, name: str) -> ObservedNode:
    """Return the primary that `name` refers to: a node ID or ID prefix, HOST:PORT, a port or a hostname.

    Raises: NodeLookupError if no node or several match, or AdminError if the node is a replica.
    """
    member = observed.find_node(name)
    if not member.is_primary:
        primary = observed.display_name(member.entry.primary)
        raise AdminError(f"{member.name} is a replica and owns no slots; its primary is {primary}")
    return member


def find_source_or_target(observed: ObservedCluster, name: str) -> ObservedNode:
    """Return the primary that `name`, such as an ID or address, refers to, as the source or target of a slot move.

    Raises: NodeLookupError if no single node matches; AdminError if it is a replica, or has failed and owns no slots.
    """
    member = find_primary(observed, name)
    if observed.has_failed(member) and not observed.slots.get(member.id):
        raise AdminError(f"{member.name} has failed and owns no slots; name another primary")
    return member


def confirm_and_move(
    cluster: RemoteCluster,
    moves: Sequence[Move],
    options: MoveOptions,
    reporter: Reporter,
    *,
    is_repeatable: bool = True,
    loads: SlotLoads | None = None,
) -> MoveResult | None:
    """Report the slot `moves` and, if `reporter` confirms them, pass them to `run_moves`. Return None otherwise.

    `loads` has the memory of each slot, if that has been measured already.

    Raises: AdminError if `report_moves` refuses the plan, or a move fails; Interrupted on Ctrl-C.
    """
    keys = report_moves(cluster, moves, options, reporter, loads)
    slot_count, key_count = _count_moved(moves, keys)
    if not reporter.confirm(f"Move {slot_count:,} slots with {key_count:,} keys?"):
        return None
    return run_moves(cluster, moves, options, keys, reporter, is_repeatable=is_repeatable)


def check_moves(cluster: RemoteCluster, moves: Sequence[Move], options: MoveOptions) -> list[str]:
    """Check that the target of each of `moves` can hold its keys, apart from their size. Return the protocol of each.

    Raises: AdminError if a target lacks a database of the keys, the settings of a synchronous source or a suitable
        protocol, or cannot read a key that would move key by key.
    """
    require_synchronous_targets(cluster, moves)
    for move in moves:
        cluster.check_transfer(move.source, move.target, move.slots)
    protocols = [choose_protocol(cluster, move, options.method) for move in moves]
    for move, protocol in zip(moves, protocols, strict=True):
        if protocol == CLASSIC:  # An atomic move rolls itself back.
            require_readable_keys(cluster, move, options.transfer.pipeline)
    return protocols


def report_moves(
    cluster: RemoteCluster, moves: Sequence[Move], options: MoveOptions, reporter: Reporter, loads: SlotLoads | None = None
) -> KeyCounts:
    """Check and report the slot `moves`, and return the number of keys in their slots. `loads` may have their memory.

    Raises: AdminError if `check_moves` does or, except in a dry run, if the keys will not fit on a target that may not
        evict others.
    """
    protocols = check_moves(cluster, moves, options)
    keys = cluster.count_keys([slot for move in moves for slot in move.slots])
    reporter.report_moves(cluster.observed, moves, protocols, keys)
    if reporter.is_previewing and moves:
        sizes = [loads.sum_slots(MEMORY, move.slots) for move in moves] if loads else estimate_move_bytes(cluster, moves)
        reporter.report(_describe_effort(moves, protocols, keys, sizes))
    overflows = predict_overflows(cluster, moves)
    reporter.report(*describe_overflows(cluster, overflows))
    if not reporter.dry_run:
        require_room(cluster, overflows, allows_eviction=options.allows_eviction)
    return keys


def _describe_effort(moves: Sequence[Move], protocols: Sequence[str], keys: KeyCounts, sizes: Sequence[float]) -> str:
    """Return a sentence with the total size and the estimated duration of `moves`, from the protocol and size of each."""
    duration_s = 0.0
    for move, protocol, size in zip(moves, protocols, sizes, strict=True):
        speed = KEY_BY_KEY_SPEED if protocol == CLASSIC else ATOMIC_SPEED
        duration_s += speed.estimate_duration_s(1, *_count_moved([move], keys), size)
    data = f"about {format_bytes(sum(sizes))}" if any(sizes) else "these slots"
    return f"Moving {data} takes roughly {format_seconds(duration_s)}, and longer on busy nodes or over a slow network."


def run_moves(
    cluster: RemoteCluster,
    moves: Sequence[Move],
    options: MoveOptions,
    keys: KeyCounts,
    reporter: Reporter,
    *,
    is_repeatable: bool = True,
) -> MoveResult:
    """Run the slot `moves`, and check the result. `keys` is the result of `report_moves`.

    `is_repeatable` is false for `reshard --slots`, which would plan the whole number of slots again. Its errors then
    say how to move only the rest.

    Raises: AdminError if a move fails; Interrupted on Ctrl-C.
    """
    advice = "run the same command again" if is_repeatable else _advise_exact_slots(moves)
    slot_count, key_count = _count_moved(moves, keys)
    mover = SlotMover(cluster, options, reporter, reporter.interrupt, keys)
    try:
        with report_evictions(cluster, {move.target for move in moves}, reporter.report):
            with reporter.track_moves(slot_count, key_count):
                mover.run(moves)
            require_moved(cluster, moves)
    except AdminError as error:
        if is_repeatable:
            raise
        raise AdminError(f"{end_sentence(str(error))} To finish afterwards, {advice}") from None
    except Interrupted as error:
        raise Interrupted(f"{error}. To finish, {advice}") from None
    except KeyboardInterrupt:
        raise Interrupted(f"interrupted. To finish, run `fix` if `check` reports an open slot, and then {advice}") from None
    return MoveResult(slot_count, frozenset(mover.methods))


def _advise_exact_slots(moves: Sequence[Move]) -> str:
    """Return the advice to repeat `reshard` with the slots of `moves`, of which it skips those that have moved."""
    ranges = slots_to_ranges(slot for move in moves for slot in move.slots)
    text = ",".join(map(format_range, ranges))
    return f"run `reshard` with `--ranges {text}` in place of --slots and --from"


def _count_moved(moves: Sequence[Move], keys: KeyCounts) -> tuple[int, int]:
    """Return the number of slots and the number of keys that `moves` transfer."""
    key_count = sum(keys.get(move.source, {}).get(slot, 0) for move in moves for slot in move.slots)
    return sum(len(move.slots) for move in moves), key_count


def parse_slot_list(text: str) -> list[int]:
    """Parse a list of slots and ranges such as "0-99,200" into slot numbers.

    Raises: MoveError if it is malformed.
    """
    slots: list[int] = []
    for part in text.split(","):
        first, _, last = part.strip().partition("-")
        try:
            start, end = parse_slot(first.encode()), parse_slot((last or first).encode())
        except SlotError:
            raise MoveError(f"{part!r} is not a slot or a range of slots between 0 and {SLOT_COUNT - 1}") from None
        if start > end:
            raise MoveError(f"{part!r} is a reversed range: write {end}-{start}")
        slots += range(start, end + 1)
    return slots


def parse_weights(texts: Sequence[str]) -> list[tuple[str, float]]:
    """Parse `NODE=WEIGHT` arguments into (node name, weight) pairs.

    Raises: MoveError if one is malformed or negative.
    """
    weights = []
    for text in texts:
        name, _, number = text.rpartition("=")
        try:
            weight = float(number)
        except ValueError:
            weight = math.nan
        if not name or not math.isfinite(weight) or weight < 0:
            raise MoveError(f"--weight {text}: expected NODE=W, where W is a number of at least 0")
        weights.append((name, weight))
    return weights
