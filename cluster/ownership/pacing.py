"""Combine the announcements and saves of a key-by-key reshard, which moves hundreds of slots per second.

The nodes that take part in a handover notify each other at once. The rest of the
cluster needs the news only soon, as if the bus had been a little slower:

- A node announces a move at once if it has a new config epoch, or has announced none for `PERIOD_MS`. Later ones share
  an announcement. One with a Redis or Valkey replica announces every move, because that may not receive SETSLOT.
- A node saves a change at once only if no other node could repeat it after a crash, or another relies on that save.
  It saves the others within `SAVE_PERIOD_MS`. A move that adds or removes a voter is saved at once.

For one slot, these saves cannot wait:

- The source's migrating mark, without which the moved keys would seem missing, and its record, which is the commit.
- The pending handover on the source's replica, which must not serve the slot if it restarts and is elected. The source
  saves it too if it offers it, or did not begin it on its target's request.
- With the AOF or in synchronous mode, the marks on the target and on both replicas, because a restart discards keys in
  foreign slots that have no mark. A target without a working replica always saves its mark.
- The record on any of these nodes that has no mark or pending handover to account for the slot.
"""

from hashslot.cluster.core import ClusterCore
from hashslot.cluster.slotmap import ALL_SLOTS, slots_to_bits
from hashslot.gossip.members import Member

PERIOD_MS = 200
SAVE_PERIOD_MS = 1000


def save_later(core: ClusterCore, now_ms: int) -> None:
    """Have nodes.conf saved within `SAVE_PERIOD_MS`, for a change that this node may forget in a crash."""
    news = core.slotmap.news
    if not news.unsaved_since_ms:
        news.unsaved_since_ms = now_ms


def _list_owners(core: ClusterCore, bits: int) -> list[Member]:
    """Return the nodes that own any of the slots `bits`."""
    return [owner for owner in core.list_owners() if core.slotmap.bits(owner.id) & bits]


def _keeps_voters(core: ClusterCore, bits: int, new_owner: Member) -> bool:
    """Return whether the same primaries would own slots, and so vote, after the slots `bits` have moved to `new_owner`."""
    owners = _list_owners(core, bits)
    if not owners or not new_owner.slot_count:
        return False
    return all(owner is new_owner or core.slotmap.bits(owner.id) & ~bits for owner in owners)


def is_foreign_move(core: ClusterCore, bits: int, new_owner: Member) -> bool:
    """Return whether moving the slots in the bitmask `bits` to `new_owner` involves only other shards.

    Also false if the move would add or remove a voter, by giving a primary its first slot or taking its last.
    """
    slotmap = core.slotmap
    if bits & slots_to_bits((*slotmap.migrating, *slotmap.importing)):
        return False
    shards = {core.get_shard_name(member) for member in (new_owner, *_list_owners(core, bits))}
    return core.shard_name not in shards and _keeps_voters(core, bits, new_owner)


def record_foreign_move(core: ClusterCore, bits: int, new_owner: Member, now_ms: int) -> None:
    """Record that the slots in the bitmask `bits` have moved between two other shards, to `new_owner`.

    The save of nodes.conf is delayed. The caller must have checked with `is_foreign_move` that this is safe.
    """
    core.set_slot_owners(bits, new_owner)
    save_later(core, now_ms)


def is_expected_move(core: ClusterCore, bits: int, new_owner: Member) -> bool:
    """Return whether this node may delay saving nodes.conf after its shard has given or received the slots `bits`.

    It may if it expects the key-by-key handover to `new_owner` (`_get_expected_bits`), the voters stay the same, and it has
    no atomic import. After a crash, the source's primary would send the record again. Until then, a restarted target keeps
    its keys because of its importing mark, and the source's replica has the pending handover. A replica deletes no keys by
    itself.
    """
    if core.slotmap.imports or bits & ~_get_expected_bits(core, new_owner):
        return False
    return _keeps_voters(core, bits, new_owner)


def _get_expected_bits(core: ClusterCore, new_owner: Member) -> int:
    """Return the bitmask of the slots whose move to `new_owner` this node could safely forget in a crash.

    In the target's shard, these are the importing slots, or all slots on a replica that stores no writes. On a replica of
    the source, they are the slots with a pending handover.
    """
    myself = core.myself
    if new_owner is not core.shard_primary(myself):
        return core.handovers.pending_bits if myself.is_replica else 0
    if myself.is_replica and not _stores_writes(core):
        return ALL_SLOTS
    return slots_to_bits(core.slotmap.importing)


def _stores_writes(core: ClusterCore) -> bool:
    """Return whether writes made since the last save of nodes.conf may survive a restart.

    They may with an AOF or synchronous replication. Snapshots do not count, because nodes.conf is saved before each.
    """
    return core.settings.has_aof or core.sync.is_in_use


def record_expected_move(core: ClusterCore, bits: int, new_owner: Member, now_ms: int) -> None:
    """Assign the slots in the bitmask `bits` to `new_owner`, and delay the save of nodes.conf.

    The caller must have checked with `is_expected_move` that the delay is safe.
    """
    core.set_slot_owners(bits, new_owner)
    core.close_moved_slots(bits, new_owner)
    core.outbox.needs_state_update = True
    save_later(core, now_ms)


def may_save_mark_later(core: ClusterCore, *, is_migrating: bool) -> bool:
    """Return whether this node may delay saving a slot's changed migrating or importing mark to nodes.conf.

    A node that stores its writes may not, because after a crash it would have the writes without the mark. Otherwise a
    replica may, since its primary has the mark. A primary may only for an importing mark, and if it has a working replica.
    It saves a migrating mark at once, because that mark leads clients to keys that have already moved.
    """
    myself = core.myself
    if _stores_writes(core):
        return False
    if myself.is_replica:
        return True
    return not is_migrating and any(not replica.is_failed for replica in myself.replicas)


def announce_if_due(core: ClusterCore, now_ms: int) -> None:
    """Send this node's handover status to the nodes that are waiting for it (`SlotNews.receivers`).

    If an announcement of this node's slot moves is due, send the status to all other nodes too.
    """
    news = core.slotmap.news
    if not (news.receivers or news.is_unannounced):
        return
    for node in sorted(news.receivers):
        if (member := core.members.get(node)) is not None:
            core.gossip.notify(member, now_ms)
    news.receivers.clear()
    if news.is_unannounced and _is_announcement_due(core, now_ms):
        news.is_unannounced = False
        news.announced_epoch = core.myself.config_epoch
        news.announced_ms = now_ms
        for member in core.gossip.members.others():
            core.gossip.notify(member, now_ms)


def _is_announcement_due(core: ClusterCore, now_ms: int) -> bool:
    """Return whether this node must announce its slot moves to the cluster now, instead of batching them."""
    news = core.slotmap.news
    if core.myself.config_epoch != news.announced_epoch or now_ms - news.announced_ms >= PERIOD_MS:
        return True
    return any(replica.lacks_numbers for replica in core.myself.replicas)


def save_if_due(core: ClusterCore, now_ms: int) -> None:
    """Request a save of nodes.conf if a change has been left unsaved for `SAVE_PERIOD_MS`. Called on every tick."""
    news = core.slotmap.news
    if news.unsaved_since_ms and now_ms - news.unsaved_since_ms >= SAVE_PERIOD_MS:
        news.unsaved_since_ms = 0
        core.outbox.mark_changed(update_state=False)
