"""Turn the problems of a cluster into one ordered list of remedies, which a person or a program can follow.

The remedies are alternatives: take the first that is possible, and check again. Starting nodes and waiting come first,
because they lose nothing. The list ends with at most one command, since that changes what the next should be.
"""

from collections.abc import Iterator, Sequence
from enum import StrEnum

from msgspec import Struct

from hashslot.cluster.outage_advice import ADVICE, Override, Reason
from hashslot.cluster.slots import SlotRange, expand_ranges, slots_to_ranges
from hashslot.gossip.detector import quorum
from hashslot.gossip.ids import NodeId
from hashslot.health.checks import Problem, find_uncovered_slots, format_slots
from hashslot.health.observed import ObservedCluster, ObservedNode, choose_best_copy
from hashslot.node.text.terminal import format_command

_FIXABLE_KINDS = frozenset(("uncovered", "two-owners", "disagreement", "open"))
_MANUAL_KINDS = frozenset(
    (
        "aof-error",
        "snapshot-error",
        "writes-refused",
        "no-directory",
        "discarded",
        "lost-writes",
        "stray-keys",
        "outsider",
        "missing-database",
        "unfinished-restore",
    )
)
"""The kinds of problems that need a person's judgement, or work outside the cluster. Each has its own advice."""


class RemedyAction(StrEnum):
    """What a remedy consists of."""

    START = "start"
    WAIT = "wait"
    RUN = "run"


class Remedy(Struct, frozen=True):
    """One way to bring a cluster closer to health."""

    action: RemedyAction
    text: str
    nodes: tuple[NodeId, ...] = ()
    """The nodes to start, or those that the command is about."""
    command: tuple[str, ...] = ()
    """The program and its arguments, without the options for a login or TLS."""
    gives_up_data: bool = False
    slots: tuple[SlotRange, ...] = ()
    """The slots whose data it may give up."""


_WAIT = Remedy(RemedyAction.WAIT, "Wait until this advice has not changed for ten node timeouts, and for at least 10 s.")
_WAIT_FOR_DATA = Remedy(RemedyAction.WAIT, "Wait until the nodes have loaded their data.")


def plan_remedies(observed: ObservedCluster, causes: Sequence[Problem]) -> list[Remedy]:
    """Return the remedies for `causes`, the problems that keep the cluster from being healthy, best first."""
    kinds = {problem.kind for problem in causes}
    if kinds <= _MANUAL_KINDS or observed.is_outsider(observed.seed):
        return []
    if any(member.has_certificate_error for member in observed.members.values()):
        return []  # Such a node is running, and nothing can be advised without its view.
    remedies = []
    if absent := _list_absent(observed):
        names = ", ".join(member.name for member in absent)
        text = f"Start {names} with {'their' if len(absent) > 1 else 'its'} files."
        remedies.append(Remedy(RemedyAction.START, text, tuple(member.id for member in absent)))
    if "loading" in kinds:
        return [*remedies, _WAIT_FOR_DATA]
    # A node that no other suspects may be serving, and be unreachable only from here.
    are_all_down = all(observed.is_reported_down(member.id) for member in absent)
    is_settled = kinds == {"unreachable"} and not any(observed.slots.get(member.id) for member in absent)
    if not (are_all_down and is_settled):
        remedies.append(_WAIT)
    if are_all_down and (command := next(_propose_commands(observed, kinds), None)):
        remedies.append(command)
    return remedies


def format_remedies(remedies: Sequence[Remedy]) -> Iterator[str]:
    """Yield the lines that present `remedies` to a person."""
    if remedies:
        yield "Take the first of these steps that is possible, and then check again:"
    for number, remedy in enumerate(remedies, 1):
        yield f"  {number}. {remedy.text}"
        if remedy.command:
            yield f"     {format_command(*remedy.command)}"


def _list_absent(observed: ObservedCluster) -> list[ObservedNode]:
    """Return the members that do not answer, sorted by name."""
    return sorted((member for member in observed.members.values() if not member.is_reachable), key=lambda node: node.name)


def _propose_commands(observed: ObservedCluster, kinds: set[str]) -> Iterator[Remedy]:
    """Yield the commands for a cluster whose absent nodes are gone for good, in the order in which they must run."""
    owners = [observed.members[node] for node, slots in observed.slots.items() if slots]
    for member in observed.reachable_nodes:
        if member.wait_reason is Reason.INQUIRING:  # Its role and its view are only a plan, on which nothing may be based.
            yield _build_end_of_wait(observed, member, Reason.INQUIRING)
    if "strangers" in kinds:  # They may wait only for each other.
        yield _build_repair(observed)
    yield from _propose_new_owners(observed, owners)
    for primary in observed.primaries:
        if primary.wait_reason and ADVICE[primary.wait_reason].override is Override.TAKEOVER:
            yield _build_end_of_wait(observed, primary, primary.wait_reason)
    if "disagreement" in kinds:  # A handover may be waiting for an absent node, and its source refuses repairs meanwhile.
        yield from _propose_removals(observed, owners)
    if kinds & _FIXABLE_KINDS:
        yield _build_repair(observed)
    yield from _propose_removals(observed, owners)


def _propose_removals(observed: ObservedCluster, owners: Sequence[ObservedNode]) -> Iterator[Remedy]:
    """Yield the commands that forget the absent nodes, after those that give their replicas to one of the `owners`."""
    for replica in observed.reachable_nodes:
        followed = observed.members.get(replica.entry.primary or replica.id)
        if owners and (followed is None or not followed.is_reachable):
            yield _build_adoption(replica, min(owners, key=lambda owner: len(observed.replicas_of(owner.id))))
    for member in _list_absent(observed):
        yield _build_removal(observed, member)


def _propose_new_owners(observed: ObservedCluster, owners: Sequence[ObservedNode]) -> Iterator[Remedy]:
    """Yield the commands for those `owners` of slots that are absent or lack data. Failovers keep more, and come first."""
    has_majority = sum(owner.is_reachable for owner in owners) >= quorum(len(owners))
    for owner in owners:
        needs_successor = not owner.is_reachable or owner.wait_reason is Reason.LACKS_DATA
        if needs_successor and (successor := _choose_successor(observed, owner)):
            yield _build_failover(observed, owner, successor, has_majority=has_majority)
    if lost := [owner for owner in owners if not owner.is_reachable]:
        yield _build_reassignment(observed, lost)


def _choose_successor(observed: ObservedCluster, owner: ObservedNode) -> ObservedNode | None:
    """Return the reachable node with the best data in the shard of `owner`, or None if none is reachable."""
    shard = [member for member in (owner, *observed.replicas_of(owner.id)) if member.is_reachable]
    shard = shard or [member for member in observed.reachable_nodes if _follows_predecessor(observed, member, owner)]
    return choose_best_copy(shard) if shard else None


def _follows_predecessor(observed: ObservedCluster, member: ObservedNode, owner: ObservedNode) -> bool:
    """Return whether `member` has missed a failover, and replicates a node that has lost its slots to `owner`."""
    followed = member.view.nodes.get(member.entry.primary) if member.view and member.entry.primary else None
    if followed is None or observed.slots.get(followed.id):
        return False
    return any(observed.owners[slot] == owner.id for slot in expand_ranges(followed.slots))


def _build_failover(
    observed: ObservedCluster, owner: ObservedNode, successor: ObservedNode, *, has_majority: bool
) -> Remedy:
    """Return the remedy that makes `successor` serve the slots of `owner`, which may be the same node."""
    is_own_replica = successor.entry.primary == owner.id
    can_be_elected = has_majority and is_own_replica and not owner.is_reachable and not successor.sync_state
    text = (
        f"Let {successor.name} serve {format_slots(observed.slots[owner.id])}, as the running node with the most data. "
        "This gives up the writes that it lacks."
    )
    return _build_override(observed, owner, successor, "FORCE" if can_be_elected else "TAKEOVER", text)


def _build_end_of_wait(observed: ObservedCluster, member: ObservedNode, reason: Reason) -> Remedy:
    """Return the remedy that makes `member` stop waiting for `reason`."""
    text = f"Let {member.name} go on without the nodes that it waits for. This gives up {ADVICE[reason].loss}."
    return _build_override(observed, member, member, "TAKEOVER", text)


def _build_override(observed: ObservedCluster, owner: ObservedNode, node: ObservedNode, option: str, text: str) -> Remedy:
    """Return the remedy that sends CLUSTER FAILOVER `option` to `node`, and may give up writes to the slots of `owner`."""
    command = _build_request(node, "CLUSTER", "FAILOVER", option)
    return Remedy(
        RemedyAction.RUN, text, (node.id,), command, gives_up_data=True, slots=tuple(observed.slot_ranges(owner.id))
    )


def _build_repair(observed: ObservedCluster) -> Remedy:
    """Return the remedy that runs `fix`."""
    text = "Unless a reshard is running, let all nodes agree on the members and on the owners of the slots."
    if uncovered := find_uncovered_slots(observed):
        text += f" This gives up any keys of {format_slots(uncovered)} that no running primary has."
    command = _build_tool_command(observed, "fix")
    return Remedy(RemedyAction.RUN, text, (), command, bool(uncovered), tuple(slots_to_ranges(uncovered)))


def _build_reassignment(observed: ObservedCluster, lost: Sequence[ObservedNode]) -> Remedy:
    """Return the remedy that gives the slots of the `lost` primaries to others."""
    slots = [slot for owner in lost for slot in observed.slots[owner.id]]
    return Remedy(
        RemedyAction.RUN,
        f"Assign {format_slots(slots)} to other primaries. This gives up all their keys.",
        tuple(owner.id for owner in lost),
        _build_tool_command(observed, "fix", "--fix-with-unreachable-primaries"),
        gives_up_data=True,
        slots=tuple(slots_to_ranges(slots)),
    )


def _build_adoption(replica: ObservedNode, primary: ObservedNode) -> Remedy:
    """Return the remedy that gives `replica`, whose own primary is gone and owns no slots, another `primary`."""
    text = f"Let {replica.name} replicate {primary.name}. This gives up any keys that only that replica has."
    command = _build_request(replica, "CLUSTER", "REPLICATE", primary.id)
    return Remedy(RemedyAction.RUN, text, (replica.id,), command, gives_up_data=True)


def _build_removal(observed: ObservedCluster, absent: ObservedNode) -> Remedy:
    """Return the remedy that forgets the node `absent`, which may have slots that their former shard still claims."""
    views = [member.view for member in observed.reachable_nodes if member.view and absent.id in member.view.nodes]
    slots = sorted({slot for view in views for slot in expand_ranges(view.nodes[absent.id].slots)})
    text = f"If {absent.name} is gone for good, forget it."
    if slots:
        text += f" This gives up any keys of {format_slots(slots)} that only that node has."
    command = _build_tool_command(observed, "forget", absent.id)
    return Remedy(RemedyAction.RUN, text, (absent.id,), command, bool(slots), tuple(slots_to_ranges(slots)))


def _build_request(node: ObservedNode, *request: str) -> tuple[str, ...]:
    """Return the command line that sends `request` to `node`."""
    return ("hashslot", "cli", "-h", node.host.name, "-p", str(node.host.port), *request)


def _build_tool_command(observed: ObservedCluster, subcommand: str, *arguments: str) -> tuple[str, ...]:
    """Return the command line of a `subcommand` of `hashslot cluster`."""
    return ("hashslot", "cluster", subcommand, str(observed.seed.host), *arguments)
