"""Let a node whose nodes.conf is only a plan find out whether its cluster is new, before it claims anything.

A container with an empty volume is given the layout in which its cluster was, or will be, founded. If the cluster exists,
that layout may be outdated in every respect, and the node may have led a shard whose data it has lost. A Redis node would
announce its slots and serve them empty, and its replica would copy that.

Such a node first makes an *inquiry*. It serves no client and no replica, and takes no part in the bus, so that the others
see it as down. It only asks each member for its nodes.conf. `rebuilding.py` decides what the answers mean:

- No member has state. The cluster is new, and the plan holds. A node that it gives no role is in no other node's plan,
  and stays outside.
- The cluster lists this node. It takes over the newest nodes.conf, and continues as a restarted node that may lack data
  (`failover/restarts.py`). A single answer may be outdated, so it needs a majority, or a primary that is serving.
- The cluster exists without this node. It becomes an empty node that an operator can add.

All planned members may have left the cluster since. So the node also asks each *caller*: an unknown node that pings it. A
caller may belong to another cluster, so it is waited for only briefly, and only an answer that lists this node counts.

If all planned members are blank, a caller whose shard has slots is a *survivor*: it may have data, so the cluster is not
new. All planned members must reach the same verdict, although not all may have been called. So a node that knows of a
survivor passes its nodes.conf on and founds no cluster. It acts on that file once all the others know of a survivor too,
unless one of them has already founded the cluster.

A nodes.conf that is older than the cluster's record of its node, as in a restored directory, is no better than a plan. Such
a node begins an inquiry as soon as another member shows it that record.
"""

from msgspec.structs import replace

from hashslot.cluster import epochs, roles
from hashslot.cluster.core import ClusterCore
from hashslot.cluster.events import ClusterError, InquiryEnded, Level
from hashslot.cluster.failover import restarts
from hashslot.cluster.failover.failover_state import DataHistory, RestartRecovery
from hashslot.cluster.slotmap import ALL_SLOTS
from hashslot.cluster.startup import rebuilding, restoring, saving
from hashslot.cluster.startup.inquiry_state import InquiryAnswer
from hashslot.cluster.startup.nodes_conf import NodesConfError, format_nodes_conf, parse_nodes_conf
from hashslot.cluster.startup.rebuilding import MemberReport, NodeOrigin
from hashslot.cluster.startup.saved_state import SavedNode, SavedState
from hashslot.cluster.synchronous.sync_state import SyncState
from hashslot.cluster.voters.voter_state import VoterState
from hashslot.gossip.detector import quorum
from hashslot.gossip.ids import Address, NodeId, ShardId, random_id
from hashslot.gossip.inquiry_status import InquiryStatus
from hashslot.gossip.members import FAIL, NOADDR, PFAIL, PRIMARY, Member
from hashslot.gossip.messages import NO_SLOTS, BusHeader, NodeFlag, Update

_CALLERS_MAX = 1000
_LISTEN_MS = 300
"""How long a node listens for callers before it founds a cluster. A survivor reconnects on each of its ticks."""


def require_ended(core: ClusterCore) -> None:
    """Raise ClusterError if this node does not know its role yet, so that no command may change it."""
    if core.is_inquiring:
        raise ClusterError(
            "ERR This node has started without its nodes.conf, and waits for the other members to say what its role is. "
            "Start them, or run `hashslot cluster check`"
        )


def shows_outdated_file(core: ClusterCore, update: Update) -> bool:
    """Return whether a trusted `update` shows that this node has claimed slots in an epoch which its nodes.conf lacks."""
    myself = core.myself
    has_forgotten = update.config_epoch > max(core.restored_epoch, myself.config_epoch)
    return update.node == myself.id and has_forgotten and epochs.is_plausible(core, update.config_epoch)


def begin(core: ClusterCore, now_ms: int) -> None:
    """Stop relying on this node's outdated nodes.conf, and ask the members for its role."""
    core.outbox.log(Level.WARNING, "This node's nodes.conf is older than the cluster's record of it, as after a restore.")
    core.inquiry.data_shard = core.data_shard_name
    if core.myself.is_replica:
        roles.become_primary(core)
    core.must_announce_role = False
    core.history = DataHistory()
    core.recovery = RestartRecovery()
    core.sync = SyncState(is_in_use=core.sync.is_in_use, storage=core.sync.storage)
    core.voters = VoterState()
    core.slotmap.close_all_slots()
    core.slotmap.imports.clear()
    core.ok = core.is_confirmed = False
    core.refresh_slot_tables()
    restoring.draw_inquiry_token(core)
    for link in list(core.gossip.links.values()):
        core.gossip.drop_link(link)
    core.started_ms = now_ms
    core.outbox.mark_changed()


def build_answer(core: ClusterCore, asker: NodeId) -> InquiryStatus:
    """Return this node's answer to the inquiry of the node `asker`."""
    if core.is_inquiring or asker not in core.members:
        return InquiryStatus(core.gossip.inquiry_token, survivor_conf=core.inquiry.survivor_conf)
    nodes_conf = format_nodes_conf(saving.collect_state(core), tls_cluster=core.settings.tls_cluster)
    return InquiryStatus(founders=core.inquiry.founders, nodes_conf=nodes_conf)


def add_caller(core: ClusterCore, node: NodeId, address: Address, now_ms: int) -> None:
    """Get ready to ask the unknown `node`, which has pinged this node from `address`."""
    if len(core.inquiry.callers) < _CALLERS_MAX:
        core.inquiry.callers.add(node)
        core.gossip.members.add(Member(node, address, PRIMARY, now_ms))


def record_answer(core: ClusterCore, sender: Member, header: BusHeader, status: InquiryStatus | None, now_ms: int) -> None:
    """Record the answer of `sender`, and get ready to ask the members that it names. Other servers send no `status`."""
    inquiry = core.inquiry
    is_serving = header.cluster_ok and header.primary is None and header.slots != NO_SLOTS
    is_caller = sender.id in inquiry.callers
    if status is not None and not is_caller and core.gossip.inquiry_token in status.founders:
        inquiry.founders = status.founders
    elif status is not None and (state := _parse_answer(core, status.nodes_conf)) is not None:
        inquiry.answers[sender.id] = InquiryAnswer(MemberReport.LISTS_NODE, is_serving, state=state)
        if not is_caller:
            _add_unknown_members(core, state, now_ms)
        elif header.slots != NO_SLOTS:
            inquiry.survivor_conf = status.nodes_conf
    elif is_caller:
        return
    elif status is None:
        inquiry.answers[sender.id] = InquiryAnswer(MemberReport.LISTS_NODE, is_serving)
    elif not status.nodes_conf:
        is_blank = status.token or header.slots == NO_SLOTS
        report = MemberReport.BLANK if is_blank else MemberReport.LACKS_NODE
        may_found = bool(status.token) and not status.survivor_conf
        inquiry.answers[sender.id] = InquiryAnswer(report, is_serving, status.token, may_found=may_found)
        inquiry.survivor_conf = inquiry.survivor_conf or status.survivor_conf


def _parse_answer(core: ClusterCore, nodes_conf: bytes) -> SavedState | None:
    """Return the state in another member's `nodes_conf`, or None if that is malformed or does not list this node."""
    if not nodes_conf:
        return None
    try:
        state = parse_nodes_conf(nodes_conf)
    except NodesConfError:
        return None
    is_listed = any(node.id == core.myself.id and not node.flags & NodeFlag.HANDSHAKE for node in state.nodes)
    return state if is_listed else None


def _add_unknown_members(core: ClusterCore, state: SavedState, now_ms: int) -> None:
    """Add the nodes of `state` that have joined since the cluster was founded, so that they are asked too."""
    for node in state.nodes:
        core.inquiry.callers.discard(node.id)
        if node.id not in core.members:
            flags = PRIMARY if node.address.ip else PRIMARY | NOADDR
            core.gossip.members.add(Member(node.id, node.address, flags, now_ms, hostname=node.hostname))


def list_silent_members(core: ClusterCore) -> list[Member]:
    """Return the members that have not answered this node's inquiry. Callers are not waited for."""
    settled = core.inquiry.callers.union(core.inquiry.answers)
    return [member for member in core.gossip.members.others() if member.id not in settled]


# The outcome ----------------------------------------------------------------------------------------------------------


def end_if_answered(core: ClusterCore, now_ms: int) -> None:
    """End the inquiry if the answers show what this node is."""
    if core.inquiry.founders:  # Another node has had an answer from every member, including this process.
        end(core, NodeOrigin.FOUNDER, now_ms)
        return
    silent = list_silent_members(core)
    if not silent:
        _end_after_all_answers(core, now_ms)
        return
    reports = [answer.report for answer in core.inquiry.answers.values()]
    origin = rebuilding.judge_origin([*reports, MemberReport.SILENT])
    if origin is not NodeOrigin.UNKNOWN and all(member.is_down for member in silent) and _are_answers_current(core):
        end(core, origin, now_ms)


def _end_after_all_answers(core: ClusterCore, now_ms: int) -> None:
    """End the inquiry, which every member has answered, unless they are all blank and a survivor may change the verdict."""
    inquiry = core.inquiry
    answers = [answer for node, answer in inquiry.answers.items() if node not in inquiry.callers]
    origin = rebuilding.judge_origin([answer.report for answer in answers])
    if origin is not NodeOrigin.FOUNDER:
        _drop_callers(core)  # They may date from before the cluster was founded again.
        end(core, origin, now_ms)
    elif not inquiry.survivor_conf:
        if not _may_find_survivor(core, now_ms):
            end(core, origin, now_ms)
    elif not any(answer.may_found for answer in answers):
        end(core, NodeOrigin.MEMBER if _list_states(core) else NodeOrigin.OUTSIDER, now_ms)


def _may_find_survivor(core: ClusterCore, now_ms: int) -> bool:
    """Return whether a survivor has had no time to call, or a caller has neither answered nor timed out."""
    callers = [member for member in core.gossip.members.others() if member.id in core.inquiry.callers]
    is_asking = any(not caller.pong_received_ms and not caller.is_down for caller in callers)
    return is_asking or now_ms - core.started_ms < _LISTEN_MS


def _drop_callers(core: ClusterCore) -> None:
    """Forget the callers that no member has named, and their answers."""
    for node in sorted(core.inquiry.callers):
        core.inquiry.answers.pop(node, None)
        if node in core.members:
            core.gossip.remove_member(core.members[node])
    core.inquiry.callers.clear()


def _are_answers_current(core: ClusterCore) -> bool:
    """Return whether a majority of the owners has answered, or a primary with a lease. No election bypasses those."""
    answers = core.inquiry.answers
    if any(answer.is_serving for answer in answers.values()):
        return True
    owners = [node.id for node in _find_newest_state(core).nodes if node.slots != NO_SLOTS]
    informed = [node for node in owners if node in answers and answers[node].report is not MemberReport.BLANK]
    return len(informed) + (core.myself.id in owners) >= quorum(len(owners))


def _list_states(core: ClusterCore) -> list[SavedState]:
    """Return the nodes.conf of each member that has sent one. Without any, return a survivor's if it lists this node."""
    states = [answer.state for answer in core.inquiry.answers.values() if answer.state is not None]
    if not states and (state := _parse_answer(core, core.inquiry.survivor_conf)) is not None:
        return [state]
    return states


def _find_newest_state(core: ClusterCore) -> SavedState:
    """Return the answer that knows of the latest failover in this node's shard. Without any, return the plan."""

    def rank(state: SavedState) -> tuple[int, ...]:
        """Return the highest config epoch in this node's shard, followed by the general rank of `state`."""
        shard = _find_own_entry(core, state).shard_id
        return max(node.config_epoch for node in state.nodes if node.shard_id == shard), *rebuilding.rank_state(state)

    return max(_list_states(core) or [saving.collect_state(core)], key=rank)


def _find_own_entry(core: ClusterCore, state: SavedState) -> SavedNode:
    """Return this node's entry in `state`."""
    return next(node for node in state.nodes if node.id == core.myself.id)


def end(core: ClusterCore, origin: NodeOrigin, now_ms: int) -> None:
    """End the inquiry, and give this node the configuration that follows from its `origin`."""
    for link in list(core.gossip.links.values()):
        core.gossip.drop_link(link)  # PINGs on them have gone unanswered, and PONGs are matched to PINGs by their order.
    core.gossip.address_claims.clear()
    core.rejoining = False
    has_planned_role = core.myself.is_replica or core.myself.owns_slots
    if origin is NodeOrigin.FOUNDER and has_planned_role:
        _found_cluster(core, now_ms)
    elif origin is NodeOrigin.MEMBER:
        _take_known_role(core, now_ms)
    else:
        _stay_outside(core)
    core.gossip.inquiry_token = 0
    core.inquiry.answers.clear()
    core.inquiry.callers.clear()
    core.inquiry.survivor_conf = b""
    core.outbox.mark_changed()
    core.outbox.put(InquiryEnded())


def _found_cluster(core: ClusterCore, now_ms: int) -> None:
    """Start with the planned role, as a node of a new cluster."""
    _drop_callers(core)
    inquiry = core.inquiry
    tokens = [answer.token for answer in inquiry.answers.values() if answer.token]
    inquiry.founders = inquiry.founders or (core.gossip.inquiry_token, *tokens)
    core.lease.granted_ms = now_ms
    for member in core.gossip.members.others():
        member.flags &= ~(PFAIL | FAIL)
        member.ping_sent_ms = member.acked_ping_ms = member.prior_silence_ms = 0
    core.outbox.log(Level.NOTICE, "No member has any state, so the cluster is new.")


def _take_known_role(core: ClusterCore, now_ms: int) -> None:
    """Replace the plan with the newest state that the other members have sent."""
    state = rebuilding.rebuild_state(core.myself.id, _find_newest_state(core), _list_states(core))
    state = replace(state, nodes=tuple(_update_address(core, node) for node in state.nodes))
    own = _find_own_entry(core, state)
    storage = core.sync.storage
    _discard_plan(core)
    if own.primary is None:
        core.history = DataHistory()
    core.myself.shard_id = own.shard_id or core.myself.shard_id
    core.started_ms = now_ms
    restoring.restore_state(core, state, own, now_ms)
    if core.inquiry.data_shard not in ("", core.shard_name):
        restarts.on_data_from_other_shard(core)
    core.sync.storage = storage
    core.sync.is_loaded = True  # The node holds no sync epoch that would have to be checked against its files.
    core.outbox.log(Level.WARNING, "This member has lost its nodes.conf, and has taken its role from the other members.")


def _update_address(core: ClusterCore, node: SavedNode) -> SavedNode:
    """Return the entry `node` with the address that this node has for it, which a container has just looked up."""
    member = core.members.get(node.id)
    if member is None or not member.address.ip:
        return node
    return replace(node, address=member.address, flags=node.flags & ~NodeFlag.NOADDR)


def _stay_outside(core: ClusterCore) -> None:
    """Become an empty primary that knows no other node."""
    _discard_plan(core)
    core.history = DataHistory()
    core.myself.shard_id = ShardId(random_id(core.random))
    core.outbox.log(
        Level.WARNING,
        "The cluster exists, and this node is not one of its members. "
        "Add it with `hashslot cluster add-shard` or `hashslot cluster add-node`.",
    )


def _discard_plan(core: ClusterCore) -> None:
    """Forget the planned members, slots and epochs. No other node has been sent them in a message that it trusts."""
    core.set_slot_owners(ALL_SLOTS, None)
    roles.set_primary_role(core, core.myself)
    for member in list(core.gossip.members.others()):
        core.gossip.remove_member(member)
    core.current_epoch = core.myself.config_epoch = 0
