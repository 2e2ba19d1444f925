"""Replica migration: a replica moves from a primary with several replicas to one with none (`cluster-migration-barrier`).

As in Redis's `clusterHandleSlaveMigration`, the replica that moves is the one with the lowest ID among the primaries
with the most working replicas. It moves once the orphaned primary has had no replica for five seconds.
"""

from __future__ import annotations

from hashslot.cluster import in_sync_set, roles
from hashslot.cluster.core import ClusterCore
from hashslot.cluster.events import Level
from hashslot.gossip.members import FAIL, MIGRATE_TO, PFAIL, Member

DELAY_MS = 5000


def _count_working_replicas(primary: Member) -> int:
    """Return the number of replicas of `primary` that are not marked FAIL."""
    return sum(not replica.is_failed for replica in primary.replicas)


def _is_needed_in_sync(core: ClusterCore, primary: Member) -> bool:
    """Return whether `primary` is synchronous and has no other replica in its in-sync set than this one."""
    members = in_sync_set.list_in_sync_replicas(core, primary)
    return members is not None and all(node == core.myself.id for node in members)


def migrate_if_needed(core: ClusterCore, now_ms: int) -> None:
    """Switch this replica to another primary that has had no working replica for five seconds (replica migration).

    Only one replica in the cluster moves: among the replicas of the primaries that have the most, the one with the
    lowest ID. It must leave at least `cluster-migration-barrier` replicas behind. Called on every tick.
    """
    own_primary = core.myself.primary
    if (
        own_primary is None
        or not core.ok
        or not core.settings.allow_replica_migration
        or _is_needed_in_sync(core, own_primary)
    ):
        core.orphaned_since_ms.clear()
        return
    primaries = [member for member in core.members.values() if member.is_primary and not member.is_failed]
    orphans = [
        member
        for member in primaries
        if member.flags & MIGRATE_TO and member.slot_count and not _count_working_replicas(member)
    ]
    ids = {member.id for member in orphans}
    for node in [node for node in core.orphaned_since_ms if node not in ids]:
        del core.orphaned_since_ms[node]
    for node in ids:
        core.orphaned_since_ms.setdefault(node, now_ms)
    if not orphans or own_primary.is_failed or _count_working_replicas(own_primary) <= core.settings.migration_barrier:
        return
    most = max(_count_working_replicas(member) for member in primaries)
    donors = [member for member in primaries if _count_working_replicas(member) == most]
    ready = [
        member for member in orphans if now_ms - core.orphaned_since_ms[member.id] > DELAY_MS and not member.flags & PFAIL
    ]
    if most < 2 or own_primary not in donors or not ready:
        return
    candidates = [member for donor in donors for member in donor.replicas if not member.flags & FAIL]
    if min(candidates, key=lambda member: member.id) is core.myself:
        target = min(ready, key=lambda member: member.id)
        core.outbox.log(Level.NOTICE, f"Migrating to orphaned master {target.id}")
        core.orphaned_since_ms.clear()
        roles.replicate(core, target)
