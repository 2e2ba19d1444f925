"""The requests that apply faults, and bring a node up to date with them."""

import pytest

from hashslot.local.remote_control.faults import FaultReport, InjectedFaults, NodeConditions


def list_cuts(faults):
    return [" ".join(faults.build_cut(node, "abcd")[2:]) for node in "abcd"]


def test_both_sides_of_a_partition_and_of_a_link_are_cut():
    faults = InjectedFaults()
    faults.partition("ab", clients=True)
    faults.cut_links([("c", "d")])
    assert list_cuts(faults) == ["CLIENTS c d", "CLIENTS c d", "BUS a b d", "BUS a b c"]


def test_reconnected_node_leaves_the_rest_of_its_group_partitioned():
    faults = InjectedFaults()
    faults.partition("ab", clients=True)
    faults.reconnect("a")
    assert list_cuts(faults) == ["BUS b", "CLIENTS a c d", "BUS b", "BUS b"]


def update(faults, node):
    with faults.track_requests(node, faults.build_requests(node, "ab")) as missing:
        return [" ".join(request[1:]) for request in missing]


def test_node_is_sent_only_what_has_changed():
    faults = InjectedFaults()
    assert update(faults, "a") == []
    faults.slow("a", 20, clients=False)
    faults.cut_links([("a", "b")])
    assert update(faults, "a") == ["CUT BUS b", "SLOW 20 PEERS"]
    faults.lag("a")
    assert update(faults, "a") == ["LAG 1"]
    faults.lag("a", 200)
    assert update(faults, "a") == ["LAG 1 200"]
    faults.heal()
    assert update(faults, "a") == ["CUT BUS", "LAG 0", "SLOW 0"] and not faults.has_conditions


def test_new_process_is_sent_all_active_faults():
    faults = InjectedFaults()
    faults.partition("a", clients=True)
    faults.slow("a", 20, clients=True)
    sent = update(faults, "a")
    faults.forget_requests("a")
    assert update(faults, "a") == sent == ["CUT CLIENTS b", "SLOW 20"]


def test_everything_is_sent_again_after_a_failed_update():
    faults = InjectedFaults()
    faults.lag("a")
    with pytest.raises(ConnectionError), faults.track_requests("a", faults.build_requests("a", "ab")):
        raise ConnectionError
    faults.heal()
    assert update(faults, "a") == ["CUT BUS", "LAG 0", "SLOW 0", "DROP 0"]


def test_healing_one_node_leaves_the_faults_of_the_others():
    faults = InjectedFaults()
    faults.lag("ab")
    faults.partition("a", clients=False)
    faults.heal("a")
    assert [faults.describe_node(node) for node in "ab"] == ["up", "lagging"]


def adopt(faults, **unreachable):
    faults.adopt({node: FaultReport("BUS", list(others), NodeConditions()) for node, others in unreachable.items()}, "abcde")
    described = faults.describe("abcde")
    return "".join(described["partitioned"]), described["cut_links"]


def test_partitions_and_cut_links_are_recognized_from_either_side():
    faults = InjectedFaults()
    assert adopt(faults, a="bcde", b="", c="d") == ("a", [["c", "d"]])
    assert adopt(faults, a="cde", b="cde", c="") == ("ab", [])
    assert adopt(faults, a="", b="") == ("", [])


def test_reports_that_agree_with_the_record_keep_a_partitioned_majority():
    faults = InjectedFaults()
    faults.partition("abc", clients=False)
    assert adopt(faults, d="abc", e="abc") == ("abc", [])


def test_reported_faults_are_healed():
    faults = InjectedFaults()
    reply = [b"scope", b"HOST", b"unreachable", [b"b"], b"lag_ms", None, b"delay_ms", 0, b"delays_clients", 0]
    faults.adopt({"a": FaultReport.parse(reply)}, "ab")
    assert update(faults, "a") == [] and not faults.is_serving_clients("a")
    faults.heal()
    assert update(faults, "a") == ["CUT BUS", "LAG 0"] and faults.is_serving_clients("a")
