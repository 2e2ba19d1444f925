"""Combine the announcements and saves of a key-by-key reshard, which moves hundreds of slots per second.

The source and the target, with their replicas, save each step before they go on. The rest of the cluster needs the news
only soon, as if the bus had been a little slower:

- The target announces an import at once if it has a new config epoch, or has announced none for `PERIOD_MS`. Later ones
  share an announcement. Until the source has released a slot, `claims.py` defends it as usual. A target with
  a Redis or Valkey replica announces every import, because its replicas may not receive SETSLOT.
- A shard that is not involved saves a SETSLOT NODE within `PERIOD_MS`. If it crashes before, the target's next ping
  repeats the news. A move that adds or removes a voter is saved at once.
"""

from __future__ import annotations

from hashslot.cluster.core import ClusterCore
from hashslot.gossip.members import Member

PERIOD_MS = 200


def is_foreign_move(core: ClusterCore, slot: int, new_owner: Member) -> bool:
    """Return whether assigning `slot` to `new_owner` concerns only other shards, and leaves the voters as they are."""
    slotmap, owner = core.slotmap, core.slot_owner(slot)
    if owner is None or owner.slot_count < 2 or not new_owner.slot_count:
        return False
    is_open = (
        slot in slotmap.migrating or slot in slotmap.importing or slotmap.recent_exports.get(new_owner.id, 0) >> slot & 1
    )
    return not is_open and core.shard_name not in (core.get_shard_name(owner), core.get_shard_name(new_owner))


def record_foreign_move(core: ClusterCore, slot: int, new_owner: Member, now_ms: int) -> None:
    """Assign `slot` to `new_owner`, for which `is_foreign_move` holds, and save that later."""
    core.set_slot_owners(1 << slot, new_owner)
    core.slotmap.news.unsaved_since_ms = core.slotmap.news.unsaved_since_ms or now_ms


def announce_if_due(core: ClusterCore, now_ms: int) -> None:
    """Announce the slots that this node has imported since the last time, unless they can wait for more."""
    news, epoch = core.slotmap.news, core.myself.config_epoch
    is_due = epoch != news.announced_epoch or now_ms - news.announced_ms >= PERIOD_MS
    if news.has_imports and (is_due or not all(replica.is_hashslot for replica in core.myself.replicas)):
        news.has_imports, news.announced_epoch, news.announced_ms = False, epoch, now_ms
        core.gossip.broadcast_pong(now_ms)


def tick(core: ClusterCore, now_ms: int) -> None:
    """Make the announcement and the save that have waited for `PERIOD_MS`."""
    announce_if_due(core, now_ms)
    news = core.slotmap.news
    if news.unsaved_since_ms and now_ms - news.unsaved_since_ms >= PERIOD_MS:
        news.unsaved_since_ms = 0
        core.outbox.mark_changed(update_state=False)
