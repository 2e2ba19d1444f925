"""Replica migration: a replica moves from a primary with several replicas to one with none (`cluster-migration-barrier`).

As in Redis's `clusterHandleSlaveMigration`, the replica that moves is the one with the lowest ID among the primaries
with the most working replicas. It moves once the orphaned primary has had no replica for five seconds.
"""

from hashslot.cluster import roles
from hashslot.cluster.core import ClusterCore
from hashslot.cluster.events import Level
from hashslot.cluster.failover.failover_state import DataOrigin
from hashslot.cluster.synchronous import in_sync_set
from hashslot.gossip.members import MIGRATE_TO, PFAIL, Member

DELAY_MS = 5000


def _count_working_replicas(primary: Member) -> int:
    """Return the number of replicas of `primary` that are not marked FAIL."""
    return sum(not replica.is_failed for replica in primary.replicas)


def _is_needed_in_sync(core: ClusterCore, primary: Member) -> bool:
    """Return whether this replica may have the last copy of the writes of `primary`, in synchronous mode.

    That is so if the in-sync set has no other replica, or if the link is down, because the set may have failed since.
    """
    members = in_sync_set.list_in_sync_replicas(core, primary)
    own = core.myself.id
    return members is not None and (set(members) <= {own} or (own in members and not core.replication_link.connected))


def _may_have_newest_data(core: ClusterCore) -> bool:
    """Return whether this replica may have more data than its restarted primary, or has a file to compare."""
    has_only_file = core.history.origin is DataOrigin.FILE and (core.loading or core.offset > 0)
    return has_only_file or core.challenge.is_open or _refuses_requests(core.shard_primary(core.myself))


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
        or _may_have_newest_data(core)
    ):
        core.orphaned_since_ms.clear()
        return
    primaries = [member for member in core.members.values() if member.is_primary and not member.is_failed]
    orphans = _track_orphans(core, primaries, now_ms)
    if orphans and _is_chosen_to_move(core, own_primary, primaries):
        target = min(orphans, key=lambda member: member.id)
        core.outbox.log(Level.NOTICE, f"Migrating to orphaned master {target.id}")
        core.orphaned_since_ms.clear()
        roles.replicate(core, target)


def _refuses_requests(primary: Member) -> bool:
    """Return whether `primary` reports that it is down. It may be waiting for its data, and would refuse a new replica."""
    return primary.verified_header is not None and not primary.verified_header.cluster_ok


def _track_orphans(core: ClusterCore, primaries: list[Member], now_ms: int) -> list[Member]:
    """Record since when each of `primaries` has had no working replica, and return those that have waited long enough."""
    orphans = [each for each in primaries if each.flags & MIGRATE_TO and each.slot_count]
    orphans = [each for each in orphans if not _count_working_replicas(each) and not _refuses_requests(each)]
    since_ms = core.orphaned_since_ms = {each.id: core.orphaned_since_ms.get(each.id, now_ms) for each in orphans}
    return [each for each in orphans if now_ms - since_ms[each.id] > DELAY_MS and not each.flags & PFAIL]


def _is_chosen_to_move(core: ClusterCore, own_primary: Member, primaries: list[Member]) -> bool:
    """Return whether this replica is the one that should move to an orphaned primary.

    `own_primary` must have more working replicas than `cluster-migration-barrier`, and at least two. Among the working
    replicas of the `primaries` that have the most, this replica must have the lowest ID.
    """
    count = _count_working_replicas(own_primary)
    if own_primary not in primaries or count <= max(core.settings.migration_barrier, 1):
        return False
    if any(_count_working_replicas(primary) > count for primary in primaries):
        return False
    donors = [primary for primary in primaries if _count_working_replicas(primary) == count]
    return core.myself.id == min(replica.id for donor in donors for replica in donor.replicas if not replica.is_failed)
