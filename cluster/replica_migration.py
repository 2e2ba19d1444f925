"""A replica moves from a primary that has several replicas to a primary that has none left (cluster-migration-barrier).

Redis's `clusterHandleSlaveMigration`: among the replicas of the primaries with the most working replicas, the one with
the smallest id moves, once the other primary has been without a replica for five seconds.
"""

from __future__ import annotations

from hashslot.cluster import roles
from hashslot.cluster.core import ClusterCore
from hashslot.cluster.events import Level
from hashslot.gossip.members import FAIL, MIGRATE_TO, PFAIL, Member

DELAY_MS = 5000


def _count_working_replicas(primary: Member) -> int:
    """How many of the primary's replicas have not failed."""
    return sum(not one.is_failed for one in primary.replicas)


def migrate_if_needed(core: ClusterCore, now_ms: int) -> None:
    """Ten times a second, on every replica."""
    mine = core.myself.primary
    if mine is None or not core.ok or not core.settings.allow_replica_migration:
        core.orphaned_since_ms.clear()
        return
    primaries = [one for one in core.members.values() if one.is_primary and not one.is_failed]
    orphans = [one for one in primaries if one.flags & MIGRATE_TO and one.slot_count and not _count_working_replicas(one)]
    ids = {one.id for one in orphans}
    for node in [node for node in core.orphaned_since_ms if node not in ids]:
        del core.orphaned_since_ms[node]
    for node in ids:
        core.orphaned_since_ms.setdefault(node, now_ms)
    if not orphans or mine.is_failed or _count_working_replicas(mine) <= core.settings.migration_barrier:
        return
    most = max(_count_working_replicas(one) for one in primaries)
    donors = [one for one in primaries if _count_working_replicas(one) == most]
    ready = [one for one in orphans if now_ms - core.orphaned_since_ms[one.id] > DELAY_MS and not one.flags & PFAIL]
    if most < 2 or mine not in donors or not ready:
        return
    candidates = [one for donor in donors for one in donor.replicas if not one.flags & FAIL]
    if min(candidates, key=lambda one: one.id) is core.myself:
        target = min(ready, key=lambda one: one.id)
        core.outbox.log(Level.NOTICE, f"Migrating to orphaned master {target.id}")
        core.orphaned_since_ms.clear()
        roles.replicate(core, target)
