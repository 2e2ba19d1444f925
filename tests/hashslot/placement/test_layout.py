"""Layouts for clusters with availability zones."""

from collections import Counter
from itertools import product

from hypothesis import given
from hypothesis import strategies as st

from hashslot.formats.host_port import HostPort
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
