"""Combine the announcements and saves of a key-by-key reshard, which moves hundreds of slots per second.

The nodes that take part in a handover notify each other at once, and save each step before they go on. The rest of the
cluster needs the news only soon, as if the bus had been a little slower:

- A node announces a move at once if it has a new config epoch, or has announced none for `PERIOD_MS`. Later ones share
  an announcement. One with a Redis or Valkey replica announces every move, because that may not receive SETSLOT.
- A shard that is not involved saves the move within `PERIOD_MS`. If it crashes before, the next ping repeats the news.
  A move that adds or removes a voter is saved at once.
"""

from __future__ import annotations

from hashslot.cluster.core import ClusterCore
from hashslot.cluster.slotmap import slots_to_bits
from hashslot.gossip.members import Member

PERIOD_MS = 200


def is_foreign_move(core: ClusterCore, bits: int, new_owner: Member) -> bool:
    """Return whether assigning the slots `bits` to `new_owner` concerns only other shards, and leaves the same voters."""
    slotmap, shard = core.slotmap, core.shard_name
    owners = [core.members[node] for node in slotmap.owners() if slotmap.bits(node) & bits]
    if not owners or not new_owner.slot_count or bits & slots_to_bits((*slotmap.migrating, *slotmap.importing)):
        return False
    keep_slots = all(owner is new_owner or slotmap.bits(owner.id) & ~bits for owner in owners)
    return keep_slots and shard not in map(core.get_shard_name, (*owners, new_owner))


def record_foreign_move(core: ClusterCore, bits: int, new_owner: Member, now_ms: int) -> None:
    """Assign the slots `bits` to `new_owner`, for which `is_foreign_move` holds, and save that later."""
    core.set_slot_owners(bits, new_owner)
    core.slotmap.news.unsaved_since_ms = core.slotmap.news.unsaved_since_ms or now_ms


def announce_if_due(core: ClusterCore, now_ms: int) -> None:
    """Notify the nodes that wait for this one, and announce its moves to all others unless they can wait for more."""
    news, epoch = core.slotmap.news, core.myself.config_epoch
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
    """Save the moves of other shards that have waited for `PERIOD_MS`. Called on every tick."""
    news = core.slotmap.news
    if news.unsaved_since_ms and now_ms - news.unsaved_since_ms >= PERIOD_MS:
        news.unsaved_since_ms = 0
        core.outbox.mark_changed(update_state=False)
