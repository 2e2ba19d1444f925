"""Describe the discarded sets that the nodes of a cluster keep, report them as problems, and order them for a restore."""

from collections.abc import Iterable, Iterator, Mapping, Sequence

from msgspec import Struct, json

from hashslot.cluster.discarded_keys import DiscardCause, DiscardedSet, DiscardState
from hashslot.cluster.slots import expand_ranges, slots_to_ranges
from hashslot.formats.quantities import format_count
from hashslot.gossip.ids import NodeId
from hashslot.health.checks import Problem, Severity, format_slots
from hashslot.health.observed import ObservedCluster

_CAUSES = {
    DiscardCause.CLAIM: "another node claimed them",
    DiscardCause.STARTUP: "found at startup",
    DiscardCause.PROMOTION: "found after a failover",
    DiscardCause.REPLICA: "a replica's copy",
    DiscardCause.STRAY: "stray keys before an import",
    DiscardCause.IMPORT: "the copy of an interrupted import",
    DiscardCause.UNKNOWN: "its record is missing",
}
_LIKELY_COPIES = frozenset((DiscardCause.REPLICA, DiscardCause.STRAY, DiscardCause.IMPORT))
"""The causes after which the keys usually exist elsewhere too, so that a set is only a warning."""


class StoredSet(Struct, frozen=True):
    """A discarded set, and the node that keeps it."""

    node: NodeId
    record: DiscardedSet


class DiscardedListing(Struct, frozen=True):
    """The sets of all nodes that listed theirs. `unlisted` has the reason for each node that did not."""

    sets: Sequence[StoredSet]
    unlisted: Mapping[NodeId, str]


def sort_for_restore(sets: Sequence[StoredSet]) -> list[StoredSet]:
    """Return `sets` with the newest data first, because a restore takes each key from the first set that has it.

    The shard with the most recent set comes first. The sets of one shard are ordered by replication offset and not by time,
    because a restarted node may save the oldest data last.
    """
    latest_ms: dict[str, int] = {}
    for record in (each.record for each in sets):
        latest_ms[record.shard] = max(latest_ms.get(record.shard, 0), record.time_ms)

    def rank(stored: StoredSet) -> tuple[int, int, int]:
        """Return a sort key for the set of discarded keys `stored`. The key is greater if the set has newer data."""
        record = stored.record
        return latest_ms[record.shard], record.offset, record.time_ms

    return sorted(sets, key=rank, reverse=True)


def describe_set(observed: ObservedCluster, stored: StoredSet) -> str:
    """Return one line that describes `stored`, a set of keys that a node has dropped.

    The line has the set's name, node, keys, slots and cause, the slots' owners at the time, and how much of it is saved.
    """
    record = stored.record
    head = f"{record.name} on {observed.display_name(stored.node)}"
    if record.cause is DiscardCause.UNKNOWN:
        return f"{head}: {record.size:,} bytes ({_CAUSES[record.cause]})"
    outcome = {
        DiscardState.SAVING: "being saved",
        DiscardState.SAVED: f"saved in {record.size:,} bytes",
        DiscardState.PARTIAL: f"only {record.saved_count:,} saved, because {record.error}",
        DiscardState.UNSAVED: f"not saved, because {record.error}",
    }[record.state]
    keys = f"{format_count(record.key_count, 'key')} of {format_slots(expand_ranges(record.slots))}"
    return f"{head}: {keys} ({_CAUSES[record.cause]}; owner then: {_name_claimants(observed, [record])}), {outcome}"


def find_discard_problems(observed: ObservedCluster, listing: DiscardedListing) -> Iterator[Problem]:
    """Yield a problem for each node with discarded keys or lost writes, and a warning for each that did not list keys."""
    for member in observed.reachable_nodes:
        if member.has_lost_writes_set_aside:
            text = f"{member.name} keeps files in discarded/ with writes that its shard lacks, and may have acknowledged"
            advice = (
                "to read them, start a standalone node on a copy, and write back what you need; "
                "then move the RDB files and AOFs out of discarded/, or delete them"
            )
            yield Problem("lost-writes", text, advice, nodes=(member.id,))
        if records := [each.record for each in listing.sets if each.node == member.id]:
            yield _build_problem(observed, member.id, records)
        elif member.id in listing.unlisted and not member.may_hold_replies:
            text = f"{member.name} was not checked for discarded keys: {listing.unlisted[member.id]}"
            advice = "this needs the permission +discarded|list"
            yield Problem("discarded-unchecked", text, advice, Severity.WARNING, nodes=(member.id,))


def _build_problem(observed: ObservedCluster, node: NodeId, records: Sequence[DiscardedSet]) -> Problem:
    """Build the `Problem` reporting that `node` has discarded keys. Each of `records` describes one set of such keys."""
    slots = {slot for record in records for slot in expand_ranges(record.slots)}
    keys = "keys"
    if slots:
        count = format_count(sum(record.key_count for record in records), "key")
        keys = f"{count} of {format_slots(slots)}, claimed by {_name_claimants(observed, records)}"
    text = f"{observed.display_name(node)} has discarded {keys}"
    if failed := [record for record in records if record.error]:
        lost = sum(record.key_count - record.saved_count for record in failed)
        text += f"; {lost:,} of them could not be saved, because {failed[-1].error}"
    can_restore = any(record.state is not DiscardState.UNSAVED for record in records)
    advice = "see `list-discarded`, bring them back with `restore-discarded`, then" if can_restore else "to clear this,"
    severity = Severity.WARNING if all(record.cause in _LIKELY_COPIES for record in records) else Severity.ERROR
    return Problem("discarded", text, f"{advice} run `dismiss-discarded`", severity, tuple(slots_to_ranges(slots)), (node,))


def _name_claimants(observed: ObservedCluster, records: Sequence[DiscardedSet]) -> str:
    """Return the names of the nodes that owned the keys' slots when the sets of keys in `records` were discarded."""
    claimants = sorted({NodeId(claimant) for record in records for claimant in record.claimants})
    return ", ".join(map(observed.display_name, claimants)) or "no other node"


def parse_sets(node: NodeId, reply: Iterable[bytes]) -> list[StoredSet]:
    """Return the sets in the `reply` of `node` to DISCARDED LIST. Raises: DecodeError if a later version has made one."""
    return [StoredSet(node, json.decode(text, type=DiscardedSet)) for text in reply]
