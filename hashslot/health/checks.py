"""Find the problems of an observed cluster, each with advice on how to fix it.

An error affects clients or the next failover. A warning usually resolves itself, or may be intentional.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from enum import Enum

from msgspec import Struct

from hashslot.cluster.outage_advice import Reason, explain_outage
from hashslot.cluster.slots import SlotRange, format_range, slots_to_ranges
from hashslot.formats.quantities import choose_form
from hashslot.gossip.ids import NodeId
from hashslot.health.observed import ObservedCluster, ObservedNode
from hashslot.health.zones import ShardZones, find_zone_risks, list_shard_zones

KeyCounts = Mapping[NodeId, Mapping[int, int]]
"""Node -> slot -> number of keys, for the reachable primaries and the slots that were queried. Counts of 0 are omitted."""

MAX_RANGES_SHOWN = 8
SHORT_UNDO_WINDOW = "undo-window"
AOF_ERROR = "cannot write its append-only file, so its shard refuses writes or lacks a durable copy"
"""Follows the name of a node."""
_WRITE_ERROR_ADVICE = {
    "CLUSTERDOWN": "it cannot commit an earlier write: check its connections to its replicas and to the other primaries",
    "MISCONF": "it cannot write its files: see its log for the cause, such as a full disk",
    "NOREPLICAS": "start or add replicas, or lower min-sync-replicas or min-replicas-to-write with CONFIG SET on each node",
    "OOM": "it is out of memory: delete keys, raise maxmemory, or move slots to other primaries",
}


class Severity(Enum):
    """The severity of a problem. Only an ERROR makes `check` fail."""

    ERROR = "error"
    WARNING = "warning"


class Problem(Struct, frozen=True):
    """One problem found in the cluster."""

    kind: str
    """A stable identifier for programs."""
    text: str
    advice: str = ""
    """The recommended action. Empty if the problem only needs time."""
    severity: Severity = Severity.ERROR
    slots: tuple[SlotRange, ...] = ()
    nodes: tuple[NodeId, ...] = ()


def format_slots(slots: Iterable[int]) -> str:
    """Format `slots` for a message, as "slot 5" or "slots 0-9, 12 (11 in all)". Long lists of ranges are truncated."""
    ranges = slots_to_ranges(slots)
    count = sum(end - start + 1 for start, end in ranges)
    if count == 1:
        return f"slot {ranges[0][0]}"
    text = ", ".join(format_range(slot_range) for slot_range in ranges[:MAX_RANGES_SHOWN])
    more = ", ..." if len(ranges) > MAX_RANGES_SHOWN else ""
    return f"slots {text}{more} ({count:,} in all)" if len(ranges) > 1 else f"slots {text}"


def find_problems(observed: ObservedCluster, keys: KeyCounts | None = None) -> list[Problem]:
    """Return all problems of the cluster, errors first.

    To also find keys stored outside their slot's owner, pass the key counts of all slots as `keys`.
    """
    found = [
        *_check_unreachable_nodes(observed),
        *_check_failure_flags(observed),
        *_check_bus_logins(observed),
        *_check_bus_refusals(observed),
        *_check_outsiders(observed),
        *_check_mutual_membership(observed),
        *_check_slot_coverage(observed),
        *_check_conflicting_claims(observed),
        *_check_owner_agreement(observed),
        *_check_open_slots(observed),
        *_check_cluster_state(observed),
        *_check_storage(observed),
        *_check_undo_windows(observed),
        *_check_refused_writes(observed),
        *_check_epochs(observed),
        *_check_replicas(observed),
        *_check_waiting_shards(observed),
        *_check_outages(observed),
        *_check_in_sync_sets(observed),
        *_check_zones(observed),
        *(_check_stray_keys(observed, keys) if keys is not None else ()),
    ]
    return sort_problems(found)


def sort_problems(problems: Iterable[Problem]) -> list[Problem]:
    """Return `problems` with the errors first, and otherwise in their order."""
    return sorted(problems, key=lambda problem: problem.severity is not Severity.ERROR)


_BLOCKING_KINDS = {"uncovered", "two-owners", "disagreement", "open", "strangers", "failed", "down"}


def find_blocking_problems(observed: ObservedCluster) -> list[Problem]:
    """Return the problems that must be fixed before slots or nodes can be moved.

    These are slots with no owner or a disputed one, migrating or importing slots, nodes that do not know each other,
    nodes flagged as failing or in `cluster_state:fail`, and unreachable slot owners. An unreachable replica does not
    block anything.
    """
    return [
        problem
        for problem in find_problems(observed)
        if problem.kind in _BLOCKING_KINDS
        or (problem.kind == "unreachable" and any(observed.slots.get(node) for node in problem.nodes))
    ]


def has_errors(problems: Iterable[Problem]) -> bool:
    """Return whether any of the `problems` is an error and not just a warning."""
    return any(problem.severity is Severity.ERROR for problem in problems)


# Nodes --------------------------------------------------------------------------------------------------------------


def _check_unreachable_nodes(observed: ObservedCluster) -> Iterator[Problem]:
    """Yield a problem for each node that could not be queried."""
    for member in observed.members.values():
        if not member.is_reachable:
            owned = len(observed.slots.get(member.id, ()))
            has_live_replica = any(replica.is_reachable for replica in observed.replicas_of(member.id))
            if member.has_certificate_error:
                advice = "it is running: correct its certificate, or this command's TLS options"
            elif member.error.startswith("LOADING"):  # Redis before 7.2 refuses CLUSTER meanwhile.
                advice = "wait until it has loaded its data"
            elif not observed.is_reported_down(member.id):
                advice = "no other node reports it as failing: it has just died, or is unreachable only from here"
            elif not owned:
                advice = "restart it, or run `forget` if it is gone for good"
            elif has_live_replica:
                advice = (
                    f"it owns {owned:,} slots: restart it with its files. If they are gone and no replica takes over, run "
                    "CLUSTER FAILOVER TAKEOVER on one, which gives up the writes that the replica lacks"
                )
            else:
                advice = (
                    f"it owns {owned:,} slots and has no reachable replica: restart it, or abandon its keys with "
                    "`fix --fix-with-unreachable-primaries`"
                )
            yield Problem("unreachable", f"{member.name} {member.id[:8]}: {member.error}", advice, nodes=(member.id,))


def _check_failure_flags(observed: ObservedCluster) -> Iterator[Problem]:
    """Yield a problem for each node that answers this tool but that other nodes flag as failing."""
    for member in observed.members.values():
        flags = observed.reported_flags(member.id) & {"fail", "fail?"}
        if flags and member.is_reachable:
            state = "failed" if "fail" in flags else "possibly failed"
            text = f"{member.name} answers clients, but other nodes flag it as {state}"
            if member.is_loading:
                yield Problem("failed", f"{text} until it has loaded its data", "", Severity.WARNING, nodes=(member.id,))
            else:
                advice = f"check that the other nodes can reach its bus port {member.entry.bus_port}"
                yield Problem("failed", text, advice, nodes=(member.id,))


def _check_bus_logins(observed: ObservedCluster) -> Iterator[Problem]:
    """Yield a warning if the present password does not protect the bus of some nodes, with the cause."""
    logins = {member.id: member.bus_login for member in observed.reachable_nodes if member.bus_login is not None}
    open_nodes = [node for node, login in logins.items() if login.is_open]
    awaited = {node for login in logins.values() if login.is_open or login.is_required for node in login.waiting_for}
    if not open_nodes and not awaited:
        return
    if open_nodes:
        names = ", ".join(sorted(map(observed.display_name, open_nodes)))
        text = f"the bus of {names} is open: whatever reaches that port can join without the password"
    else:
        text = "some bus links still use a password that has been revoked"
    if awaited:
        names = ", ".join(sorted(map(observed.display_name, awaited)))
        advice = (
            f"this ends when {names} can log in like the others: give them the same password, upgrade them, or remove "
            "them. With Redis or Valkey as members, only tls-cluster protects the bus"
        )
    else:
        advice = "set cluster-bus-port-protected-mode auto, once no member is Redis or Valkey, or set tls-cluster yes"
    yield Problem("bus-open", text, advice, Severity.WARNING, nodes=tuple(open_nodes))


def _check_bus_refusals(observed: ObservedCluster) -> Iterator[Problem]:
    """Yield a warning for each reason for which nodes have just refused a bus link."""
    groups: dict[str, list[ObservedNode]] = defaultdict(list)
    for member in observed.reachable_nodes:
        if member.bus_login is not None and member.bus_login.refusal:
            groups[member.bus_login.refusal].append(member)
    for refusal, members in sorted(groups.items()):
        cause, _, advice = refusal.partition(". ")
        text = f"{', '.join(sorted(member.name for member in members))} refused a bus link: {cause}"
        yield Problem("bus-refusal", text, advice, Severity.WARNING, nodes=tuple(member.id for member in members))


def _check_outsiders(observed: ObservedCluster) -> Iterator[Problem]:
    """Yield a problem for each node that takes itself for a member, although the others do not know it."""
    advice = "stop it. To make it a member, start it as a new, empty node, and run `add-node`"
    listed = {f"{member.own_address.name}:{member.own_address.port}" for member in observed.members.values()}
    for member in observed.reachable_nodes:
        if observed.is_outsider(member):
            text = f"no other node knows {member.name}"
            yield Problem("outsider", text, f"if it has been removed or was never added, {advice}", nodes=(member.id,))
        for address in member.unknown_replicas:
            if address not in listed:
                text = f"{address} replicates {member.name}, but is no member, and cannot take over"
                yield Problem("outsider", text, advice, nodes=(member.id,))


def _check_mutual_membership(observed: ObservedCluster) -> Iterator[Problem]:
    """Yield a problem for each reachable node that does not know all other reachable nodes."""
    reachable = observed.reachable_nodes
    for member in reachable:
        assert member.view is not None
        missing = [other for other in reachable if other.id not in member.view.nodes]
        if missing:
            names = ", ".join(other.name for other in missing)
            nodes = (member.id, *(other.id for other in missing))
            yield Problem("strangers", f"{member.name} does not know {names}", "run `fix` to introduce them", nodes=nodes)


def _check_cluster_state(observed: ObservedCluster) -> Iterator[Problem]:
    """Yield one problem that lists the nodes reporting `cluster_state:fail`, if there are any."""
    down = sorted((member for member in observed.reachable_nodes if member.state == "fail"), key=lambda member: member.name)
    if down:
        names = ", ".join(member.name for member in down)
        yield Problem(
            "down",
            f"cluster_state:fail at {names}",
            "these nodes reply with CLUSTERDOWN until the cause is fixed",
            nodes=tuple(member.id for member in down),
        )


def _check_storage(observed: ObservedCluster) -> Iterator[Problem]:
    """Yield a problem for each node that cannot write its files, is still loading them, or has set old ones aside."""
    advice = "see its log for the cause. If its disk is full, make room: the node then recovers by itself"
    for member in observed.reachable_nodes:
        if member.is_directory_deleted:
            text = f"{member.name} has its data only in memory, because its directory has been deleted"
            yield Problem("no-directory", text, "once another node has its data, stop it and replace it", nodes=(member.id,))
        elif member.has_aof_error:
            yield Problem("aof-error", f"{member.name} {AOF_ERROR}", advice, nodes=(member.id,))
        elif member.has_snapshot_error:
            text = f"{member.name} could not save its last snapshot"
            advice_to_save = "see its log for the cause, such as a full disk. Remove that, and run BGSAVE"
            yield Problem("snapshot-error", text, advice_to_save, Severity.WARNING, nodes=(member.id,))
        if member.is_loading:
            text = f"{member.name} is loading its data ({member.loaded_percent} %)"
            yield Problem("loading", text, "", Severity.WARNING, nodes=(member.id,))
        if member.has_files_set_aside and not member.has_lost_writes_set_aside:
            text = f"{member.name} keeps old data files in discarded/, which may have writes that its shard has given up"
            advice_to_read = "to read them, start a standalone node on a copy; then delete the RDB files and AOFs there"
            yield Problem("set-aside", text, advice_to_read, Severity.WARNING, nodes=(member.id,))


def _check_undo_windows(observed: ObservedCluster) -> Iterator[Problem]:
    """Yield a warning for each node that has deleted retained AOFs before `aof-retention` had passed."""
    for member in observed.reachable_nodes:
        if (window_s := member.short_undo_window_s) is not None:
            text = f"{member.name} has deleted retained AOFs early, so `restore --until` reaches back only {window_s:,} s"
            advice = "make room on its disk, raise aof-retention-max-size if that is set, or lower aof-retention"
            yield Problem(SHORT_UNDO_WINDOW, text, advice, Severity.WARNING, nodes=(member.id,))


def _check_refused_writes(observed: ObservedCluster) -> Iterator[Problem]:
    """Yield a problem for each primary that refuses writes to its slots, unless its AOF error already says so."""
    for member in observed.reachable_nodes:
        if member.write_error and not member.has_aof_error:
            text = f"{member.name} refuses writes with {member.write_error}"
            advice = _WRITE_ERROR_ADVICE.get(member.write_error, "see its log")
            yield Problem("writes-refused", text, advice, nodes=(member.id,))


def _check_epochs(observed: ObservedCluster) -> Iterator[Problem]:
    """Yield warnings for primaries that share a config epoch, and for nodes whose current epochs differ."""
    by_epoch: dict[int, list[ObservedNode]] = defaultdict(list)
    for member in observed.reachable_nodes:
        if member.is_primary and member.entry.slots:
            by_epoch[member.entry.config_epoch].append(member)
    for epoch, members in sorted(by_epoch.items()):
        if len(members) > 1:
            names = ", ".join(member.name for member in members)
            yield Problem(
                "epochs",
                f"{names} have the same config epoch {epoch}",
                "they resolve this as soon as they exchange pings",
                Severity.WARNING,
                nodes=tuple(member.id for member in members),
            )
    epochs = {member.current_epoch for member in observed.reachable_nodes}
    if len(epochs) > 1:
        text = f"the nodes' current epochs differ: {', '.join(map(str, sorted(epochs)))}"
        yield Problem("epochs", text, "if this persists, check the bus connections of the node that lags", Severity.WARNING)


def _check_replicas(observed: ObservedCluster) -> Iterator[Problem]:
    """Yield a problem for each replica whose primary is unknown or itself a replica, or whose link is not up.

    Also yields a warning for each primary that owns slots and has no replica while other primaries do.
    """
    followed = {member.entry.primary for member in observed.members.values() if not member.is_primary}
    for member in observed.members.values():
        if member.is_primary:
            if followed and member.entry.slots and member.id not in followed and member.is_reachable:
                text, advice = (
                    f"{member.name} has no replica, but other primaries do",
                    "add one with `add-node --replica-of`",
                )
                yield Problem("no-replica", text, advice, Severity.WARNING, nodes=(member.id,))
            continue
        primary = observed.members.get(member.entry.primary) if member.entry.primary else None
        if primary is None:
            text = f"{member.name} is a replica of {observed.display_name(member.entry.primary)}"
            yield Problem(
                "orphan",
                text,
                "run CLUSTER REPLICATE on it with another primary, or remove it with `del-node`",
                nodes=(member.id,),
            )
        elif not primary.is_primary:
            text = f"{member.name} replicates {primary.name}, which is itself a replica"
            yield Problem("chained", text, "", Severity.WARNING, nodes=(member.id,))
        elif member.link_status == "syncing":
            text = f"{member.name} is still syncing with {primary.name}"
            yield Problem("link", text, "", Severity.WARNING, nodes=(member.id,))
        elif member.link_status == "down" and (member.is_loading or primary.is_loading):
            text = f"{member.name} connects to its primary {primary.name} once both have loaded their data"
            yield Problem("link", text, "", Severity.WARNING, nodes=(member.id,))
        elif member.link_status == "down":
            text = f"{member.name} has no link to its primary {primary.name}"
            advice = "see its log; common causes are a wrong masterauth or an unreachable address"
            yield Problem("link", text, advice, nodes=(member.id,))


def _check_outages(observed: ObservedCluster) -> Iterator[Problem]:
    """Yield one problem for the nodes that give the same reason for not serving, except those of `_check_waiting_shards`."""
    groups: dict[tuple[Reason, tuple[NodeId, ...]], list[ObservedNode]] = defaultdict(list)
    for member in observed.reachable_nodes:
        if member.down_reason and member.down_reason is not Reason.LOADING and not _waits_synchronously(member):
            groups[member.down_reason, tuple(sorted(member.awaited))].append(member)
    for reason, awaited in sorted(groups, key=lambda key: list(Reason).index(key[0])):
        members = groups[reason, awaited]
        cause, advice = explain_outage(reason, sorted(map(observed.display_name, awaited)))
        names = ", ".join(sorted(member.name for member in members))
        subject = f"each of {names}" if len(members) > 1 else names
        yield Problem("not-serving", f"{subject} {cause}", advice, nodes=tuple(member.id for member in members))


def _waits_synchronously(member: ObservedNode) -> bool:
    """Return whether the rules of synchronous replication keep `member` waiting."""
    return member.sync_state == "fenced" or bool(member.sync_waiting_for)


def _check_waiting_shards(observed: ObservedCluster) -> Iterator[Problem]:
    """Yield a problem for each node that waits for others under the rules of synchronous replication."""
    for member in observed.reachable_nodes:
        if member.wait_reason and _waits_synchronously(member):
            cause, advice = explain_outage(member.wait_reason, list(map(observed.display_name, member.awaited)))
            kind = "fenced" if member.sync_state == "fenced" else "waiting"
            yield Problem(kind, f"{member.name} {cause}", advice, nodes=(member.id,))
        elif member.sync_state == "pending":
            text = f"{member.name} has not been confirmed as a synchronous primary yet"
            yield Problem("unconfirmed", text, "", Severity.WARNING, nodes=(member.id,))


def _check_in_sync_sets(observed: ObservedCluster) -> Iterator[Problem]:
    """Yield a warning for each synchronous primary that owns slots, is not fenced and has no replica in sync.

    Also warns if a voter lacks synchronous replication, because acknowledged writes could then be lost.
    """
    primaries = [member for member in observed.members.values() if member.is_primary and member.sync_state]
    for primary in primaries:
        if primary.sync_state != "fenced" and "one-copy" in primary.sync_warnings and primary.entry.slots:
            text = f"{primary.name} has no replica in sync, so its latest writes have one copy"
            advice = "start its replica, or add one with `sync-eligible yes`"
            yield Problem("one-copy", text, advice, Severity.WARNING, nodes=(primary.id,))
    if any("foreign-voters" in primary.sync_warnings for primary in primaries):
        text = "synchronous replication guarantees nothing while Redis or Valkey nodes own slots"
        yield Problem("foreign-voters", text, "move their slots to current hashslot nodes", Severity.WARNING)


def _check_zones(observed: ObservedCluster) -> list[Problem]:
    """Return a warning for each way in which the loss of one availability zone would stop the cluster."""
    primaries = [observed.members[node] for node, slots in observed.slots.items() if slots]
    return find_zone_problems(primaries, [list_shard_zones(observed, primary) for primary in primaries])


def find_zone_problems(primaries: Sequence[ObservedNode], shards: Sequence[ShardZones]) -> list[Problem]:
    """Return a warning for each zone that holds a whole shard, and for each that the majority of primaries depends on.

    `primaries` are the primaries that own slots. `shards[i]` has the zones of the nodes in the shard of `primaries[i]`.
    """
    problems = []
    for risk in find_zone_risks(shards):
        if lost := [primaries[index] for index in risk.lost_shards]:
            names = ", ".join(primary.name for primary in lost)
            text = f"losing the zone {risk.zone} would lose the {choose_form(len(lost), 'shard')} of {names}"
            advice = "add a replica in another zone with `add-node --replica-of`"
            problems.append(Problem("zone-shard", text, advice, Severity.WARNING, nodes=tuple(node.id for node in lost)))
        if lost := [primaries[index] for index in risk.lost_primaries]:
            text = (
                f"losing the zone {risk.zone} would lose {len(lost)} of {len(primaries)} primaries, "
                "which leaves no majority to elect replicas"
            )
            advice = "spread the primaries over three or more zones; `failover` promotes a replica in another zone"
            problems.append(Problem("zone-majority", text, advice, Severity.WARNING, nodes=tuple(node.id for node in lost)))
    return problems


# Slots --------------------------------------------------------------------------------------------------------------


def find_uncovered_slots(observed: ObservedCluster) -> list[int]:
    """Return the slots that no node claims."""
    return [slot for slot, owner in enumerate(observed.owners) if owner is None]


def _check_slot_coverage(observed: ObservedCluster) -> Iterator[Problem]:
    """Yield one problem that lists the slots without an owner, if there are any."""
    if slots := find_uncovered_slots(observed):
        text = f"no node owns {format_slots(slots)}"
        yield Problem(
            "uncovered",
            text,
            "run `fix` to assign them to the nodes that hold their keys",
            slots=tuple(slots_to_ranges(slots)),
        )


def find_conflicting_claims(observed: ObservedCluster) -> dict[tuple[NodeId, ...], list[int]]:
    """Return the slots that several reachable primaries claim, keyed by the tuple of those primaries."""
    found: dict[tuple[NodeId, ...], list[int]] = defaultdict(list)
    for slot, claims in enumerate(observed.claims):
        if len(claims) > 1:
            claimants = tuple(node for node in claims if observed.members[node].is_reachable)
            if len(claimants) > 1:
                found[claimants].append(slot)
    return found


def _check_conflicting_claims(observed: ObservedCluster) -> Iterator[Problem]:
    """Yield a problem for each group of primaries that claim the same slots."""
    for nodes, slots in find_conflicting_claims(observed).items():
        names = " and ".join(observed.display_name(node) for node in nodes)
        text = f"{names} both claim {format_slots(slots)}"
        advice = "wait a few seconds for the higher config epoch to win; if this persists, run `fix`"
        yield Problem("two-owners", text, advice, slots=tuple(slots_to_ranges(slots)), nodes=nodes)


def find_owner_disagreements(observed: ObservedCluster) -> dict[tuple[NodeId, NodeId | None, NodeId], list[int]]:
    """Return the slots for which a node's CLUSTER NODES reply names the wrong owner.

    The keys are (that node, the owner that it reports, the actual owner). The actual owner is the primary that claims
    the slot itself with the highest config epoch. Slots that the node claims for itself are not included; see
    `find_conflicting_claims`.
    """
    found: dict[tuple[NodeId, NodeId | None, NodeId], list[int]] = defaultdict(list)
    owners = observed.owners
    for member in observed.reachable_nodes:
        assert member.view is not None
        reported_owners = member.view.slot_owners()
        if reported_owners == owners:
            continue
        for slot, (reported, owner) in enumerate(zip(reported_owners, owners, strict=True)):
            if reported != owner and reported != member.id and owner is not None:
                found[member.id, reported, owner].append(slot)
    return found


def _check_owner_agreement(observed: ObservedCluster) -> Iterator[Problem]:
    """Yield a problem for each case in which a node's CLUSTER NODES reply names the wrong owner for some slots."""
    for (node, reported, owner), slots in find_owner_disagreements(observed).items():
        belief = f"{observed.display_name(reported)} owns" if reported else "no node owns"
        text = (
            f"{observed.display_name(node)} reports that {belief} {format_slots(slots)}, "
            f"but the owner is {observed.display_name(owner)}"
        )
        advice = "gossip normally resolves this within seconds; if it persists, run `fix`"
        yield Problem("disagreement", text, advice, slots=tuple(slots_to_ranges(slots)), nodes=(node, owner))


def _check_open_slots(observed: ObservedCluster) -> Iterator[Problem]:
    """Yield a problem for each group of slots that a primary has marked as migrating to, or importing from, one node."""
    for member in observed.reachable_nodes:
        assert member.view is not None
        if not member.is_primary:
            continue
        for open_slots, direction in ((member.view.migrating, "migrating to"), (member.view.importing, "importing from")):
            by_peer: dict[NodeId, list[int]] = defaultdict(list)
            for slot, peer in open_slots.items():
                by_peer[peer].append(slot)
            for peer, slots in by_peer.items():
                text = f"{member.name} has {format_slots(slots)} open, {direction} {observed.display_name(peer)}"
                advice = "unless a reshard is running, run `fix` to complete or roll back the migration"
                yield Problem("open", text, advice, slots=tuple(slots_to_ranges(slots)), nodes=(member.id, peer))


def _check_stray_keys(observed: ObservedCluster, keys: KeyCounts) -> Iterator[Problem]:
    """Yield a problem for each primary that holds keys in slots owned by another node."""
    for node, counts in keys.items():
        slots = [slot for slot in counts if observed.owners[slot] not in (node, None)]
        if slots:
            count = sum(counts[slot] for slot in slots)
            text = f"{observed.display_name(node)} holds {count:,} keys of {format_slots(slots)}, owned by other nodes"
            advice = (
                "run `fix --search-multiple-owners` to move them to their owner, "
                "or delete them with TRIMSLOTS if they are left over from a completed migration"
            )
            yield Problem("stray-keys", text, advice, slots=tuple(slots_to_ranges(slots)), nodes=(node,))
