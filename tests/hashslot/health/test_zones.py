"""Replica placement and warnings for clusters with availability zones."""

from itertools import permutations

import pytest

from hashslot.health.zones import ZoneRisk, choose_zones_for_shard, find_zone_risks, rank_shard_for_replica


@pytest.mark.parametrize(
    ("shards", "expected"),
    [
        (["ab", "bc", "ca"], []),
        (["aa", "bc", "cb"], [ZoneRisk("a", (0,), ())]),
        (["ab", "ba", "ab"], [ZoneRisk("a", (), (0, 2))]),
        (["ab", "ac", "bc", "ca"], [ZoneRisk("a", (), (0, 1))]),  # Half of the primaries are no majority.
        (["a", "a", "b"], [ZoneRisk("a", (0, 1), (0, 1)), ZoneRisk("b", (2,), ())]),
        ([["", ""], ["", ""], ["a", ""]], []),
    ],
)
def test_zone_is_a_risk_if_it_holds_a_whole_shard_or_half_of_the_primaries(shards, expected) -> None:
    assert find_zone_risks(shards) == expected


@pytest.mark.parametrize("replicas", [1, 2])
def test_replicas_that_are_added_in_any_order_end_in_other_zones(replicas: int) -> None:
    for order in permutations("abc"):
        shards = [["a"], ["b"], ["c"]]
        for zone in order * replicas:
            min(shards, key=lambda shard, zone=zone: rank_shard_for_replica(shard, zone, "abc")).append(zone)
        assert [len(set(shard)) for shard in shards] == [replicas + 1] * 3


def test_shard_in_one_zone_gets_a_replica_before_a_smaller_one_and_only_size_counts_without_zones() -> None:
    assert rank_shard_for_replica("bbb", "a", "abc") < rank_shard_for_replica("bc", "a", "abc")
    assert rank_shard_for_replica("bbb", "", "abc") > rank_shard_for_replica("bc", "", "abc")


def test_new_shard_has_its_primary_in_the_zone_with_the_fewest_and_its_replicas_elsewhere() -> None:
    assert choose_zones_for_shard(["ab", "bc", "ca", "ab"], 4) == ["c", "a", "b", "c"]
    assert choose_zones_for_shard([["", ""]], 2) == ["", ""]
