"""Until when a primary may acknowledge writes: a lease that a majority of the primaries renews by answering its pings.

A primary that is cut off from the majority is replaced no earlier than one node timeout after it sent the last ping that
a majority answered. So that is when it stops. Redis's primary stops when its own suspicions add up, up to another timeout
later, and meanwhile acknowledges writes that nobody will ever see again.

A *proof* is the time at which this primary *sent* a ping that another primary with slots has answered over the link that
this node opened. This primary counts for itself. The lease ends one node timeout after the latest time for which a
majority has given proof. Other primaries are pinged so often that the lease never comes near its end while they answer,
and only as many of them as a majority takes.

A primary that was stopped past the end of its lease (SIGSTOP, a suspended machine) may have been replaced meanwhile, and
the news may still be on its way. (A stopped virtual machine's clock may have stopped too: then the time of day leaps
forwards.) Such a primary serves no client until it is *verified*: a majority has answered two rounds of pings that it
sent after it woke up, its own replicas have answered one round (a successor would be among them), and every node that an
UPDATE named as owner of its slots has answered. In the first round the other nodes learn that this one still claims its
slots, and those that know better say so before or beside their PONG. The second round gives the time for such news to
arrive. When all this takes longer than the node timeout, the cluster is down for this primary, as for any minority.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec import Struct, field

from hashslot.cluster.events import Level
from hashslot.gossip import cron
from hashslot.gossip.detector import quorum
from hashslot.gossip.ids import NodeId
from hashslot.gossip.members import FAIL, PFAIL, Member
from hashslot.gossip.messages import Update

if TYPE_CHECKING:
    from hashslot.cluster.core import ClusterCore

RENEW_DIVISOR = 4
"""A primary whose last proof is older than a quarter of the timeout is pinged again."""
PING_WAIT_DIVISOR = 8
"""A primary that has not answered within an eighth of the timeout is not waited for: another one is asked."""
REPLICA_WAIT_DIVISOR = 4
"""A primary that was stopped waits for its replicas' answers for a quarter of the timeout."""
CONTEST_WAIT_DIVISOR = 2
SUSPEND_THRESHOLD_MS = 300
"""A longer gap between two ticks means that this process was stopped, not just late."""


class Lease(Struct):
    """A primary's lease. Times are unix ms, 0 for never.

    granted_ms: a majority is known to have been there then, by other means than pings. until_ms: when the lease ended as
    of the last look, None while none is needed. needed: whether one was needed when the last event ended, None before the
    first. seen_ms, wall_ahead_ms: when the last look was, and what gossip's wall_ahead_ms was then. verifying_ms: since
    when this primary verifies its slots, 0 when it does not; round_ms: when the present round of pings began; second: it
    is the second round. contested: nodes that were named as owners of this primary's slots -> when.
    """

    granted_ms: int = 0
    until_ms: int | None = None
    needed: bool | None = None
    checked_ms: int = 0
    wall_ahead_ms: int = 0
    revalidating_since_ms: int = 0
    round_started_ms: int = 0
    in_second_round: bool = False
    alleged_owners: dict[NodeId, int] = field(default_factory=dict)


def is_needed(core: ClusterCore) -> bool:
    """Whether other nodes could replace this one without its vote: it is a primary with slots, and no majority by itself."""
    return core.slotmap.owner_count > 1 and core.myself.is_voter


def expiry_ms(core: ClusterCore) -> int:
    """When the lease ends, by the proofs that have come so far."""
    return max(majority_acked_ms(core), core.lease.granted_ms) + core.settings.node_timeout_ms


def majority_acked_ms(core: ClusterCore) -> int:
    """The latest time for which a majority has proof; 0 for never. Not asked of a node that is a majority by itself."""
    # A primary in whose place another may serve by now does not count (`voting.py`).
    proofs = sorted((0 if one.lease_blocked_until_ms else one.acked_ping_ms for one in other_voters(core)), reverse=True)
    others_needed = quorum(core.slotmap.owner_count) - 1
    return proofs[others_needed - 1] if len(proofs) >= others_needed else 0


def has_expired(core: ClusterCore, now_ms: int) -> bool:
    """Whether this primary must acknowledge nothing, and is not verifying its slots either."""
    if now_ms < core.myself.lease_blocked_until_ms:
        return True  # It has voted for its successor, and counts for itself no more than another voter would.
    return not core.lease.revalidating_since_ms and is_needed(core) and now_ms > expiry_ms(core)


def may_have_been_replaced(core: ClusterCore, now_ms: int) -> bool:
    """Whether another node may well have been elected in this primary's place: no majority has answered it for two timeouts.

    On a busy machine leases end for a moment, everywhere at a time. If nobody voted then, no dead primary would be replaced.
    """
    if now_ms < core.myself.lease_blocked_until_ms:
        return True
    return is_needed(core) and now_ms > expiry_ms(core) + core.settings.node_timeout_ms


def serves_until_ms(core: ClusterCore) -> int | None:
    """Until when clients' requests may be executed; None: no limit (slots that are not served say so by themselves)."""
    if not core.ok or not is_needed(core):
        return None
    if core.lease.revalidating_since_ms:
        return 0
    return core.lease.until_ms if core.lease.until_ms is not None else expiry_ms(core)


def other_voters(core: ClusterCore) -> list[Member]:
    """The other primaries that own slots."""
    own = core.myself.id
    return [core.members[node] for node in core.slotmap.owners() if node != own]


def check_and_renew(core: ClusterCore, now_ms: int) -> None:
    """Every tick, and when a request comes past the lease's end: was this process stopped, and must the lease be renewed?"""
    lease = core.lease
    gap_ms = now_ms - lease.checked_ms if lease.checked_ms else 0
    leap_ms = max(0, core.gossip.wall_ahead_ms - lease.wall_ahead_ms) if lease.checked_ms else 0
    lease.checked_ms, lease.wall_ahead_ms = now_ms, core.gossip.wall_ahead_ms
    if not is_needed(core):
        _end_revalidation(lease)
        lease.until_ms = None
        return
    slept_ms = gap_ms + leap_ms
    overslept = slept_ms > SUSPEND_THRESHOLD_MS and lease.until_ms is not None and now_ms + leap_ms > lease.until_ms
    if core.ok and not lease.revalidating_since_ms and overslept:
        _begin_revalidation(core, slept_ms, now_ms)
    elif not lease.revalidating_since_ms:
        if overslept and not core.rejoining:
            core.last_minority_ms = now_ms  # It serves nobody anyhow, and is not to begin on the first answer.
        _renew(core, now_ms)
        lease.until_ms = expiry_ms(core)
        if core.ok and now_ms > lease.until_ms:
            core.outbox.needs_state_update = True
    after_event(core, now_ms)


def _renew(core: ClusterCore, now_ms: int) -> None:
    timeout_ms = core.settings.node_timeout_ms
    renew_ms = min(max(timeout_ms // RENEW_DIVISOR, cron.ping_period_ms(core.gossip)), timeout_ms // 2)
    ping_voters(core, now_ms, acked_since_ms=now_ms - renew_ms, max_wait_ms=timeout_ms // PING_WAIT_DIVISOR)


def ping_voters(core: ClusterCore, now_ms: int, *, acked_since_ms: int, max_wait_ms: int, everyone: bool = False) -> bool:
    """Ping as many primaries as a majority takes, latest proof first; or all. Returns whether any was pinged.

    A primary that has given proof at `proof_by_ms` or later counts as asked, and so does one that has owed an answer for
    no longer than patience_ms.
    """
    wanted = core.slotmap.owner_count if everyone else quorum(core.slotmap.owner_count) - 1
    asked = False
    for voter in sorted(other_voters(core), key=_latest_ack_first):
        link = voter.link
        if wanted == 0:
            break
        if voter.acked_ping_ms >= acked_since_ms:
            wanted -= 1
        elif link is not None and link.opened:
            if not link.pending_pings:
                core.gossip.ping_now(voter, link, now_ms, with_gossip=False)
                asked = True
                wanted -= 1
            elif now_ms - link.pending_pings[0] <= max_wait_ms:
                wanted -= 1
    return asked


def _latest_ack_first(member: Member) -> int:
    return -member.acked_ping_ms


# After sleep ----------------------------------------------------------------------------------------------------------


def _begin_revalidation(core: ClusterCore, slept_ms: int, now_ms: int) -> None:
    lease = core.lease
    cron.adjust_after_suspend(core.gossip, now_ms)
    lease.granted_ms = min(lease.granted_ms, now_ms - 1)
    lease.revalidating_since_ms = now_ms
    lease.in_second_round = False
    lease.alleged_owners.clear()
    core.outbox.log(
        Level.WARNING,
        f"{slept_ms} ms have passed at once: clients wait until a majority has confirmed this node's slots.",
    )
    _start_ping_round(core, now_ms)


def _start_ping_round(core: ClusterCore, now_ms: int) -> None:
    core.lease.round_started_ms = now_ms
    for member in [*other_voters(core), *core.myself.replicas]:
        if member.link is not None and member.link.opened:
            core.gossip.ping_now(member, member.link, now_ms)


def on_alleged_owner(core: ClusterCore, update: Update, now_ms: int) -> None:
    """A node says that another one owns this primary's slots: while it verifies them, it waits for that one's answer."""
    mine = core.slotmap.bits(core.myself.id)
    if core.lease.revalidating_since_ms and int.from_bytes(update.slots, "little") & mine:
        core.lease.alleged_owners[update.node] = now_ms


def after_event(core: ClusterCore, now_ms: int) -> None:
    """After every event: is a lease needed from now on? While verifying: is that done, or hopeless?"""
    lease = core.lease
    needed = is_needed(core)
    if needed and lease.needed is False:
        lease.granted_ms = max(lease.granted_ms, now_ms)  # The node that gave it slots has just been there.
    lease.needed = needed
    if not lease.revalidating_since_ms:
        return
    if not needed:
        _end_revalidation(lease)
        lease.until_ms = None
        return
    timeout_ms = core.settings.node_timeout_ms
    if majority_acked_ms(core) >= lease.round_started_ms:
        if not lease.in_second_round:
            if now_ms > lease.round_started_ms:  # Else proofs of the first round would count as such of the second.
                lease.in_second_round = True
                _start_ping_round(core, now_ms)
        elif not _is_awaiting_replies(core, now_ms):
            core.outbox.log(
                Level.NOTICE, f"A majority has confirmed this node after {now_ms - lease.revalidating_since_ms} ms."
            )
            _end_revalidation(lease)
            lease.until_ms = expiry_ms(core)
            return
    if now_ms - lease.revalidating_since_ms > timeout_ms:
        core.outbox.log(Level.WARNING, "No majority has confirmed this node's slots.")
        _end_revalidation(lease)
        lease.until_ms = lease.granted_ms = 0
        core.outbox.needs_state_update = True


def _is_awaiting_replies(core: ClusterCore, now_ms: int) -> bool:
    """Whether a replica, or a node that was named as owner of this primary's slots, has still to answer."""
    lease, timeout_ms = core.lease, core.settings.node_timeout_ms
    if now_ms - lease.revalidating_since_ms <= timeout_ms // REPLICA_WAIT_DIVISOR:
        for replica in core.myself.replicas:
            if replica.acked_ping_ms < lease.revalidating_since_ms and not replica.flags & (FAIL | PFAIL):
                return True
    for node, since_ms in lease.alleged_owners.items():
        member = core.members.get(node)
        if (
            member is not None
            and member.acked_ping_ms < since_ms
            and now_ms - since_ms <= timeout_ms // CONTEST_WAIT_DIVISOR
        ):
            return True
    return False


def _end_revalidation(lease: Lease) -> None:
    lease.revalidating_since_ms = lease.round_started_ms = 0
    lease.in_second_round = False
    lease.alleged_owners.clear()
