"""The requests that apply partitions."""

from hashslot.local.faults import InjectedFaults


def list_cuts(faults):
    return [" ".join(faults.build_cut(node, "abcd")[2:]) for node in "abcd"]


def test_both_sides_of_a_partition_and_of_a_link_are_cut():
    faults = InjectedFaults()
    faults.partition("ab", clients=True)
    faults.cut_link("c", "d")
    assert list_cuts(faults) == ["CLIENTS c d", "CLIENTS c d", "BUS a b d", "BUS a b c"]


def test_reconnected_node_leaves_the_rest_of_its_group_partitioned():
    faults = InjectedFaults()
    faults.partition("ab", clients=True)
    faults.reconnect("a")
    assert list_cuts(faults) == ["BUS b", "CLIENTS a c d", "BUS b", "BUS b"]
