"""A primary that restarts with less data than its replicas have must not overwrite them: one of them takes over first.

Redis's primary would start empty, serve after two seconds, and its replicas would copy the emptiness. Here both sides
prevent that, and each can do so alone, since the other may be a real server:

- The primary, when it has just been started, waits until its replicas have told their offsets. If one has a greater
  offset, the primary waits for it to take over: it stays not ok, gives its replicas no full sync, and says so on the bus
  (the flag WAITS, which only hashslot understands). When no replica has taken over after a moment, the primary stops
  answering pings, so that replicas that know only Redis's rules see it fail. It still listens, votes and accepts a
  successor.
- A replica refuses a full sync from the very primary whose stream it has, when the offered history is another one and
  shorter than its own. It then asks for votes with the flag that needs no failed primary (as CLUSTER FAILOVER FORCE
  does). It does the same when its link to the primary is down while the primary's pings keep telling a smaller offset: a
  healthy primary's offset never goes back. A replica does this only when it has followed that stream itself.
- A replica that was restarted together with its primary has only a file, which says of which shard it is and up to which
  offset. The file may be old, so this replica never refuses a full sync. But it asks for its primary's place when the
  primary says that it waits and has less than the file. While such a replica loads its file it says so (WAITS again), and
  the primary goes on waiting.

A primary that does not hear of such a replica does not wait, and serves; it may then hold a lease that other primaries'
answers have given it (`lease.py`). So a replica that asks for the place of a restarted primary tells the voters (WAITS in
the request, once more). From its vote on, each voter gives the old primary no more answers. The replica that wins serves
no client until the old primary has told that it is replaced, which takes a round trip in health, or until a node timeout
has passed: then the old lease has ended.

All of this is bounded: after `longest_wait_ms` the primary serves what it has and the replica copies it, so that a
cluster in which no replica can win does not stay down for ever. Replicas that must never fail over
(cluster-replica-no-failover) are not waited for, and do not refuse.
"""

from __future__ import annotations

from hashslot.cluster.core import Core
from hashslot.cluster.events import Level
from hashslot.gossip.members import FAIL, NOFAILOVER, PFAIL, Member
from hashslot.gossip.messages import Header, MessageFlag

_DOWN = PFAIL | FAIL

WAIT_TIMEOUTS = 4
WAIT_EXTRA_MS = 5000
SILENT_AFTER_MS = 1500
LESS_CONFIRMED_MS = 300
"""A primary's pings must tell a smaller offset for this long: older ones may be on their way when the link breaks."""


def longest_wait_ms(timeout_ms: int) -> int:
    """After this long the primary serves what it has, and its replicas copy that."""
    return WAIT_TIMEOUTS * timeout_ms + WAIT_EXTRA_MS


# The primary ----------------------------------------------------------------------------------------------------------


def _able(core: Core) -> list[Member]:
    """The replicas of this node that may take over."""
    return [one for one in core.myself.replicas if not one.flags & NOFAILOVER]


def _ahead(core: Core) -> Member | None:
    """A replica of this node that may take over and has told a greater offset since this node started."""
    ahead = [one for one in _able(core) if one.offset > core.offset]
    return next((one for one in ahead if not one.flags & _DOWN), ahead[0] if ahead else None)


def _loads(member: Member) -> bool:
    """Whether this replica can be reached and says that it is still loading its file."""
    return member.heard is not None and bool(member.heard.message_flags & MessageFlag.WAITS) and not member.flags & _DOWN


def waits(core: Core, now_ms: int) -> bool:
    """Whether this primary, which is not ok yet, waits for a replica with more data to take over."""
    comeback, myself = core.comeback, core.myself
    if comeback.over or not myself.slot_count or (comeback.since_ms is None and not core.rejoining):
        return False
    if core.loading:
        return True
    ahead = _ahead(core) if core.comparable else None
    if ahead is None:
        if comeback.since_ms is not None:
            _go_on(core, now_ms)
        return core.comparable and any(not one.answered and not one.flags & _DOWN for one in _able(core))
    if comeback.since_ms is None:
        comeback.since_ms = now_ms
        core.out.log(
            Level.WARNING,
            f"Replica {ahead.called} has more data than this node (offset {ahead.offset} > {core.offset}): "
            "waiting for it to take over",
        )
    elif _loads(ahead):
        comeback.since_ms = now_ms
    waited_ms = now_ms - comeback.since_ms
    if waited_ms > longest_wait_ms(core.settings.node_timeout_ms):
        core.out.log(Level.WARNING, "No replica with more data has taken over: going on with less")
        _go_on(core, now_ms)
        return False
    core.gossip.mute = waited_ms > SILENT_AFTER_MS and not comeback.succeeded
    return True


def hear_claim(core: Core, header: Header, now_ms: int) -> None:
    """Another node claims this primary's slots. Answer pings again: only the others' answers can show if that is true."""
    overtaken = header.config_epoch > core.myself.config_epoch
    if core.gossip.mute and overtaken and int.from_bytes(header.slots, "little") & core.slotmap.bits(core.myself.id):
        core.comeback.succeeded = True
        core.gossip.unmute(now_ms)


def _go_on(core: Core, now_ms: int) -> None:
    core.comeback.over = True
    core.comeback.since_ms = None
    core.gossip.unmute(now_ms)


def defers_sync(core: Core, offset: int) -> bool:
    """Whether this primary refuses a full sync to a replica with data up to `offset`, because that one may take over."""
    comeback, myself = core.comeback, core.myself
    undecided = core.rejoining or comeback.since_ms is not None
    serves = myself.is_primary and myself.slot_count > 0
    less = core.loading or (core.comparable and offset > core.offset)
    return serves and undecided and less and not comeback.over


# The replica ----------------------------------------------------------------------------------------------------------


def _may_ask(core: Core) -> bool:
    """Whether this replica has data with which it may still ask for its primary's place."""
    may = core.has_shard_data and not core.settings.replica_no_failover and not core.comeback.over
    return may and core.offset > 0 and not core.loading


def has_all_of(core: Core, primary: Member) -> bool:
    """Whether this replica's data is that primary's stream, and it may still ask for that primary's place."""
    return _may_ask(core) and core.comeback.synced_with == primary.id


def loaded(core: Core, shard: str) -> None:
    """This node's data comes from a file, which says to which shard it belongs."""
    is_its_own = shard == core.shard
    core.comeback.loaded = core.myself.is_replica and is_its_own
    core.is_foreign = core.myself.is_replica and not is_its_own
    core.followed_in = core.shard_head(core.myself).shard_id if is_its_own else None


def hear(core: Core, sender: Member, header: Header, now_ms: int) -> None:
    """A message of this replica's primary came: does the primary have less data than before?"""
    comeback = core.comeback
    if sender is not core.myself.primary or core.data_link.connected:
        return
    waits = bool(header.message_flags & MessageFlag.WAITS)
    if comeback.loaded and comeback.asks_since_ms is not None and not waits and header.cluster_ok:
        _give_up(core)  # It has gone on.
        return
    has_less = header.primary is None and header.offset < core.offset
    if comeback.loaded and has_less and waits and _may_ask(core):
        _ask(core, sender, now_ms)
        return
    if not has_all_of(core, sender):
        return
    if not has_less:
        comeback.less_since_ms = None
    elif comeback.less_since_ms is None:
        comeback.less_since_ms = now_ms
    elif now_ms - comeback.less_since_ms >= LESS_CONFIRMED_MS:
        _ask(core, sender, now_ms)


def accepts_history(core: Core, offset: int) -> bool:
    """Whether this replica may take a full sync of another history than its own that ends at `offset`."""
    primary = core.myself.primary
    return primary is None or not has_all_of(core, primary) or offset >= core.offset


def refused(core: Core, now_ms: int) -> None:
    """This replica has refused its primary's history: it asks for the primary's place."""
    primary = core.myself.primary
    if primary is not None and has_all_of(core, primary):
        _ask(core, primary, now_ms)


def _ask(core: Core, primary: Member, now_ms: int) -> None:
    """The primary has lost data that this replica still has: ask for the primary's place."""
    comeback = core.comeback
    if comeback.asks_since_ms is not None:
        return
    comeback.asks_since_ms = now_ms
    core.out.log(
        Level.WARNING,
        f"Primary {primary.called} came back with less data than this replica has (offset {core.offset}): asking for "
        "its place",
    )


def tick(core: Core, now_ms: int) -> None:
    """End the attempt to replace the primary when it has taken too long."""
    comeback = core.comeback
    if comeback.asks_since_ms is None:
        return
    if now_ms - comeback.asks_since_ms > longest_wait_ms(core.settings.node_timeout_ms):
        _give_up(core)


def _give_up(core: Core) -> None:
    core.out.log(Level.WARNING, "This replica could not take over: following its primary, which has less data")
    core.comeback.over = True
    core.comeback.asks_since_ms = core.comeback.less_since_ms = None


def won(core: Core, former: Member, now_ms: int) -> None:
    """This replica was elected in the place of a restarted primary, which may go on serving until it hears of that."""
    core.comeback.former = former.id
    core.comeback.serves_ms = now_ms + core.settings.node_timeout_ms


def holds_back(core: Core, now_ms: int) -> bool:
    """Whether this node has won but serves no client yet, because its predecessor may still acknowledge writes."""
    comeback = core.comeback
    if comeback.former is None:
        return False
    former = core.members.get(comeback.former)
    if now_ms > comeback.serves_ms or (former is not None and _has_given_in(core, former)):
        comeback.former = None
    return comeback.former is not None


def _has_given_in(core: Core, former: Member) -> bool:
    if former.is_replica:
        return True
    mine = core.slotmap.bits(core.myself.id)
    return former.heard is not None and not int.from_bytes(former.heard.slots, "little") & mine


def linked(core: Core) -> None:
    """This replica follows its primary's stream: from now on it has what the primary has."""
    comeback, primary = core.comeback, core.myself.primary
    if primary is not None:
        core.is_foreign, core.shared_to, core.followed_in = False, None, primary.shard_id
        comeback.synced_with = primary.id
        comeback.loaded = False
        comeback.less_since_ms = comeback.asks_since_ms = None
        comeback.over = False
