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
    from hashslot.cluster.core import Core

RENEW_SHARE = 4
"""A primary whose last proof is older than a quarter of the timeout is pinged again."""
PATIENCE_SHARE = 8
"""A primary that has not answered within an eighth of the timeout is not waited for: another one is asked."""
REPLICA_SHARE = 4
"""A primary that was stopped waits for its replicas' answers for a quarter of the timeout."""
CONTEST_SHARE = 2
SLEEP_MS = 300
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
    seen_ms: int = 0
    wall_ahead_ms: int = 0
    verifying_ms: int = 0
    round_ms: int = 0
    second: bool = False
    contested: dict[NodeId, int] = field(default_factory=dict)


def is_needed(core: Core) -> bool:
    """Whether other nodes could replace this one without its vote: it is a primary with slots, and no majority by itself."""
    return core.slotmap.owner_count > 1 and core.myself.votes


def end_ms(core: Core) -> int:
    """When the lease ends, by the proofs that have come so far."""
    return max(proved_ms(core), core.lease.granted_ms) + core.settings.node_timeout_ms


def proved_ms(core: Core) -> int:
    """The latest time for which a majority has proof; 0 for never. Not asked of a node that is a majority by itself."""
    # A primary in whose place another may serve by now does not count (`voting.py`).
    proofs = sorted((0 if one.no_lease_until_ms else one.proof_ms for one in voters(core)), reverse=True)
    others_needed = quorum(core.slotmap.owner_count) - 1
    return proofs[others_needed - 1] if len(proofs) >= others_needed else 0


def has_lapsed(core: Core, now_ms: int) -> bool:
    """Whether this primary must acknowledge nothing, and is not verifying its slots either."""
    if now_ms < core.myself.no_lease_until_ms:
        return True  # It has voted for its successor, and counts for itself no more than another voter would.
    return not core.lease.verifying_ms and is_needed(core) and now_ms > end_ms(core)


def may_be_replaced(core: Core, now_ms: int) -> bool:
    """Whether another node may well have been elected in this primary's place: no majority has answered it for two timeouts.

    On a busy machine leases end for a moment, everywhere at a time. If nobody voted then, no dead primary would be replaced.
    """
    if now_ms < core.myself.no_lease_until_ms:
        return True
    return is_needed(core) and now_ms > end_ms(core) + core.settings.node_timeout_ms


def serves_until_ms(core: Core) -> int | None:
    """Until when clients' requests may be executed; None: no limit (slots that are not served say so by themselves)."""
    if not core.ok or not is_needed(core):
        return None
    if core.lease.verifying_ms:
        return 0
    return core.lease.until_ms if core.lease.until_ms is not None else end_ms(core)


def voters(core: Core) -> list[Member]:
    """The other primaries that own slots."""
    own = core.myself.id
    return [core.members[node] for node in core.slotmap.owners() if node != own]


def look(core: Core, now_ms: int) -> None:
    """Every tick, and when a request comes past the lease's end: was this process stopped, and must the lease be renewed?"""
    lease = core.lease
    gap_ms = now_ms - lease.seen_ms if lease.seen_ms else 0
    leap_ms = max(0, core.gossip.wall_ahead_ms - lease.wall_ahead_ms) if lease.seen_ms else 0
    lease.seen_ms, lease.wall_ahead_ms = now_ms, core.gossip.wall_ahead_ms
    if not is_needed(core):
        _end_verifying(lease)
        lease.until_ms = None
        return
    slept_ms = gap_ms + leap_ms
    overslept = slept_ms > SLEEP_MS and lease.until_ms is not None and now_ms + leap_ms > lease.until_ms
    if core.ok and not lease.verifying_ms and overslept:
        _begin(core, slept_ms, now_ms)
    elif not lease.verifying_ms:
        if overslept and not core.rejoining:
            core.minority_ms = now_ms  # It serves nobody anyhow, and is not to begin on the first answer.
        _renew(core, now_ms)
        lease.until_ms = end_ms(core)
        if core.ok and now_ms > lease.until_ms:
            core.out.reassess = True
    progress(core, now_ms)


def _renew(core: Core, now_ms: int) -> None:
    timeout_ms = core.settings.node_timeout_ms
    renew_ms = min(max(timeout_ms // RENEW_SHARE, cron.ping_period_ms(core.gossip)), timeout_ms // 2)
    ask_voters(core, now_ms, proof_by_ms=now_ms - renew_ms, patience_ms=timeout_ms // PATIENCE_SHARE)


def ask_voters(core: Core, now_ms: int, *, proof_by_ms: int, patience_ms: int, everyone: bool = False) -> bool:
    """Ping as many primaries as a majority takes, latest proof first; or all. Returns whether any was pinged.

    A primary that has given proof at `proof_by_ms` or later counts as asked, and so does one that has owed an answer for
    no longer than patience_ms.
    """
    wanted = core.slotmap.owner_count if everyone else quorum(core.slotmap.owner_count) - 1
    asked = False
    for voter in sorted(voters(core), key=_latest_first):
        link = voter.link
        if wanted == 0:
            break
        if voter.proof_ms >= proof_by_ms:
            wanted -= 1
        elif link is not None and link.opened:
            if not link.pings:
                core.gossip.ask(voter, link, now_ms, gossips=False)
                asked = True
                wanted -= 1
            elif now_ms - link.pings[0] <= patience_ms:
                wanted -= 1
    return asked


def _latest_first(member: Member) -> int:
    return -member.proof_ms


# After sleep ----------------------------------------------------------------------------------------------------------


def _begin(core: Core, slept_ms: int, now_ms: int) -> None:
    lease = core.lease
    cron.awake(core.gossip, now_ms)
    lease.granted_ms = min(lease.granted_ms, now_ms - 1)
    lease.verifying_ms = now_ms
    lease.second = False
    lease.contested.clear()
    core.out.log(
        Level.WARNING,
        f"{slept_ms} ms have passed at once: clients wait until a majority has confirmed this node's slots.",
    )
    _ask_all(core, now_ms)


def _ask_all(core: Core, now_ms: int) -> None:
    core.lease.round_ms = now_ms
    for member in [*voters(core), *core.myself.replicas]:
        if member.link is not None and member.link.opened:
            core.gossip.ask(member, member.link, now_ms)


def contested(core: Core, update: Update, now_ms: int) -> None:
    """A node says that another one owns this primary's slots: while it verifies them, it waits for that one's answer."""
    mine = core.slotmap.bits(core.myself.id)
    if core.lease.verifying_ms and int.from_bytes(update.slots, "little") & mine:
        core.lease.contested[update.node] = now_ms


def progress(core: Core, now_ms: int) -> None:
    """After every event: is a lease needed from now on? While verifying: is that done, or hopeless?"""
    lease = core.lease
    needed = is_needed(core)
    if needed and lease.needed is False:
        lease.granted_ms = max(lease.granted_ms, now_ms)  # The node that gave it slots has just been there.
    lease.needed = needed
    if not lease.verifying_ms:
        return
    if not needed:
        _end_verifying(lease)
        lease.until_ms = None
        return
    timeout_ms = core.settings.node_timeout_ms
    if proved_ms(core) >= lease.round_ms:
        if not lease.second:
            if now_ms > lease.round_ms:  # Else proofs of the first round would count as such of the second.
                lease.second = True
                _ask_all(core, now_ms)
        elif not _waits_for_word(core, now_ms):
            core.out.log(Level.NOTICE, f"A majority has confirmed this node after {now_ms - lease.verifying_ms} ms.")
            _end_verifying(lease)
            lease.until_ms = end_ms(core)
            return
    if now_ms - lease.verifying_ms > timeout_ms:
        core.out.log(Level.WARNING, "No majority has confirmed this node's slots.")
        _end_verifying(lease)
        lease.until_ms = lease.granted_ms = 0
        core.out.reassess = True


def _waits_for_word(core: Core, now_ms: int) -> bool:
    """Whether a replica, or a node that was named as owner of this primary's slots, has still to answer."""
    lease, timeout_ms = core.lease, core.settings.node_timeout_ms
    if now_ms - lease.verifying_ms <= timeout_ms // REPLICA_SHARE:
        for replica in core.myself.replicas:
            if replica.proof_ms < lease.verifying_ms and not replica.flags & (FAIL | PFAIL):
                return True
    for node, since_ms in lease.contested.items():
        member = core.members.get(node)
        if member is not None and member.proof_ms < since_ms and now_ms - since_ms <= timeout_ms // CONTEST_SHARE:
            return True
    return False


def _end_verifying(lease: Lease) -> None:
    lease.verifying_ms = lease.round_ms = 0
    lease.second = False
    lease.contested.clear()
