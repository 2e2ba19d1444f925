"""Layouts, replica placement and warnings for clusters with availability zones."""

from __future__ import annotations

from collections import Counter
from itertools import permutations, product

import pytest
from hypothesis import given
from hypothesis import strategies as st

from hashslot.formats.host_port import HostPort
from hashslot.health.zones import ZoneRisk, choose_zones_for_shard, find_zone_risks, rank_shard_for_replica
from hashslot.placement.layout import plan_layout


@given(
    st.lists(st.tuples(st.sampled_from(["a", "b", "c", ""]), st.integers(0, 2)), min_size=3, max_size=12), st.integers(0, 2)
)
def test_layout_separates_zones_and_hosts_and_has_the_best_choice_of_primaries(places, replicas: int) -> None:
    zones = {HostPort(f"{zone}{host}", port): zone for port, (zone, host) in enumerate(places)}
    shards = plan_layout(list(zones), replicas, allow_few=True, zones=zones)
    groups = [(shard.primary, *shard.replicas) for shard in shards]
    assert Counter(node for group in groups for node in group) == Counter(list(zones))
    domains = (zones.get, lambda node: node.name)
    for get_domain in domains:
        for domain, size in Counter(map(get_domain, zones)).items():
            assert sum(domain in map(get_domain, group) for group in groups) == min(size, len(groups))

    def count_busiest(primaries) -> list[int]:
        return [max(Counter(map(get_domain, primaries)).values()) for get_domain in domains]

    assert count_busiest([shard.primary for shard in shards]) == min(map(count_busiest, product(*groups)))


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
