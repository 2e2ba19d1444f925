"""Combine the announcements and saves of a key-by-key reshard, which moves hundreds of slots per second.

The nodes that take part in a handover notify each other at once. The rest of the
cluster needs the news only soon, as if the bus had been a little slower:

- A node announces a move at once if it has a new config epoch, or has announced none for `PERIOD_MS`. Later ones share
  an announcement. One with a Redis or Valkey replica announces every move, because that may not receive SETSLOT.
- A node saves a change at once only if no other node could repeat it after a crash, or another relies on that save.
  It saves the others within `SAVE_PERIOD_MS`. A move that adds or removes a voter is saved at once.

docs/internals/ownership.md lists each save and message with its reason.
"""

from __future__ import annotations

from hashslot.cluster.core import ClusterCore
from hashslot.cluster.slotmap import slots_to_bits
from hashslot.gossip.members import Member

PERIOD_MS = 200
SAVE_PERIOD_MS = 1000


def save_later(core: ClusterCore, now_ms: int) -> None:
    """Have nodes.conf saved within `SAVE_PERIOD_MS`, for a change that this node may forget in a crash."""
    core.slotmap.news.unsaved_since_ms = core.slotmap.news.unsaved_since_ms or now_ms


def _list_previous_owners(core: ClusterCore, bits: int, new_owner: Member) -> list[Member]:
    """Return the owners of the slots `bits`, or none if assigning those to `new_owner` would add or remove a voter."""
    slotmap = core.slotmap
    owners = [core.members[node] for node in slotmap.owners() if slotmap.bits(node) & bits]
    keep_slots = all(owner is new_owner or slotmap.bits(owner.id) & ~bits for owner in owners)
    return owners if keep_slots and new_owner.slot_count else []


def is_foreign_move(core: ClusterCore, bits: int, new_owner: Member) -> bool:
    """Return whether assigning the slots `bits` to `new_owner` concerns only other shards, and leaves the same voters."""
    slotmap, shard = core.slotmap, core.shard_name
    if core.get_shard_name(new_owner) == shard or bits & slots_to_bits((*slotmap.migrating, *slotmap.importing)):
        return False
    owners = _list_previous_owners(core, bits, new_owner)
    return bool(owners) and shard not in map(core.get_shard_name, owners)


def record_foreign_move(core: ClusterCore, bits: int, new_owner: Member, now_ms: int) -> None:
    """Assign the slots `bits` to `new_owner`, for which `is_foreign_move` holds, and save that later."""
    core.set_slot_owners(bits, new_owner)
    save_later(core, now_ms)


def is_expected_move(core: ClusterCore, bits: int, new_owner: Member) -> bool:
    """Return whether this node may forget that its shard has given or received the slots `bits` by a key-by-key handover.

    The source's primary has saved the record, and repeats it. Until then, a restarted target keeps its keys because of its
    importing mark, and the source's replica has the pending handover. A replica deletes no keys by itself.
    """
    myself = core.myself
    if myself.is_primary:
        expected = slots_to_bits(core.slotmap.importing) if new_owner is myself else 0
    else:
        expected = bits if new_owner is myself.primary else core.handovers.pending_bits
    return not bits & ~expected and not core.slotmap.imports and bool(_list_previous_owners(core, bits, new_owner))


def record_expected_move(core: ClusterCore, bits: int, new_owner: Member, now_ms: int) -> None:
    """Assign the slots `bits` to `new_owner`, for which `is_expected_move` holds, and save that later."""
    core.set_slot_owners(bits, new_owner)
    core.close_moved_slots(bits, new_owner)
    core.outbox.needs_state_update = True
    save_later(core, now_ms)


def may_save_mark_later(core: ClusterCore, *, is_migrating: bool) -> bool:
    """Return whether a change of a migrating or importing mark may wait for `save_later`.

    It may if a crash would also undo the changes of keys that follow it, and another node of the shard has the mark.
    A source's primary saves at once, because its mark leads clients to keys that the target still has.
    """
    myself = core.myself
    if core.settings.has_aof or core.sync.is_in_use:
        return False
    return myself.is_replica or (not is_migrating and any(not replica.is_failed for replica in myself.replicas))


def announce_if_due(core: ClusterCore, now_ms: int) -> None:
    """Notify the nodes that wait for this one, and announce its moves to all others unless they can wait for more."""
    news, epoch = core.slotmap.news, core.myself.config_epoch
    if not (news.receivers or news.is_unannounced):
        return
    for node in sorted(news.receivers):
        if (member := core.members.get(node)) is not None:
            core.gossip.notify(member, now_ms)
    news.receivers.clear()
    is_due = epoch != news.announced_epoch or now_ms - news.announced_ms >= PERIOD_MS
    if news.is_unannounced and (is_due or any(replica.lacks_numbers for replica in core.myself.replicas)):
        news.is_unannounced, news.announced_epoch, news.announced_ms = False, epoch, now_ms
        for member in core.gossip.members.others():
            core.gossip.notify(member, now_ms)


def save_if_due(core: ClusterCore, now_ms: int) -> None:
    """Save the changes that have waited for `SAVE_PERIOD_MS`. Called on every tick."""
    news = core.slotmap.news
    if news.unsaved_since_ms and now_ms - news.unsaved_since_ms >= SAVE_PERIOD_MS:
        news.unsaved_since_ms = 0
        core.outbox.mark_changed(update_state=False)
