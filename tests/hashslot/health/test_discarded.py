"""The order in which discarded sets are restored."""

from hashslot.cluster.discarded_keys import DiscardedSet
from hashslot.health.discarded import StoredSet, sort_for_restore
from tests.support.fakes.machines import ME


def sort_names(*sets):
    records = [DiscardedSet(name=name, shard=shard, offset=offset, time_ms=time_ms) for name, shard, offset, time_ms in sets]
    return [each.record.name for each in sort_for_restore([StoredSet(ME, record) for record in records])]


def test_later_loss_comes_first_although_the_other_shard_has_a_higher_offset():
    assert sort_names(("earlier", "a", 900, 1), ("later", "b", 5, 2)) == ["later", "earlier"]


def test_replica_comes_before_its_primary_that_restarted_later_from_older_data():
    assert sort_names(("primary", "a", 100, 9), ("replica", "a", 200, 1)) == ["replica", "primary"]
