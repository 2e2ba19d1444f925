"""Whatever CONFIG SET accepts for a setting that reaches other nodes can be sent on the bus and kept in nodes.conf."""

from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from hashslot.cluster.startup.nodes_conf import parse_nodes_conf
from hashslot.node.net.cluster_bus.cluster_settings import WATCHED_SETTINGS
from hashslot.node.protocol.errors import CommandError
from hashslot.node.settings.config import BY_NAME
from hashslot.node.settings.setting_types import Text
from tests.support.fakes.machines import ME, B, D
from tests.support.simulated.shards import E, Shards

LISTENING = ("port", "tls-port", "tls-cluster")
"""These also need sockets and certificates."""
TRAVELLING = [
    *(name for name in WATCHED_SETTINGS if name not in LISTENING),
    *("availability-zone", "replica-announce-ip", "replica-announce-port"),
]
TEXTS = [
    *(text.encode() for text in ("münchen-1", "ü" * 128, "a\xa0b\u2028", "a b", "a,b=c", "a\r\nb", "a\0b", "100%s")),
    *(b"a" * size for size in (45, 46, 255, 256, 100_000)),
    *(b"\xff", b"fe80::1%eth0", b"::ffff:10.0.0.1", b"10.0.0.1", b""),
]
OTHERS = [-(2**63), -1, 0, 1, 65_535, 65_536, 2**31 - 1, 2**63 - 1, 2**64 - 1, "yes", "no", "hostname"]


def announce(shards, name, value):
    """Set `name` on a primary and its replica if they accept `value`, and check their pings, files and replies."""
    for node_id in (ME, D):
        try:
            shards.nodes[node_id].run("CONFIG", "SET", name, value)
        except CommandError as error:
            assert error.text.startswith("ERR CONFIG SET failed")
            return
    shards.advance(1500)  # The world raises any error that a node would only log.
    for member in shards.nodes.values():
        for request in ("CLUSTER SAVECONFIG", "CLUSTER NODES", "CLUSTER SHARDS", "INFO"):
            member.run(*request.split())
        saved = parse_nodes_conf(Path(member.settings["dir"], "nodes.conf").read_bytes())
        assert {(node.id, node.hostname, node.human_nodename) for node in saved.nodes} == {
            (node.id, node.hostname, node.human_nodename) for node in member.node.cluster.saved_state().nodes
        }


def start_shards():
    shards = Shards(sync_eligible="yes")
    shards.until(lambda: all(member.node.cluster.ok for member in shards.nodes.values()))
    return shards


@pytest.mark.parametrize("name", TRAVELLING)
def test_extreme_values_are_refused_or_travel(name):
    shards = start_shards()
    for value in TEXTS if isinstance(BY_NAME[name], Text) else OTHERS:
        announce(shards, name, value)


@pytest.mark.parametrize("ttl_s", [-(2**63), -1, 0, 2**63 - 1])
def test_ban_of_any_length_travels(ttl_s):
    shards = start_shards()
    shards.nodes[ME].run("CONFIG", "SET", "cluster-blacklist-ttl", ttl_s)
    shards.nodes[ME].run("CLUSTER", "FORGET", E)
    shards.advance(5000)
    assert all(shards.nodes[node_id].node.cluster.ok for node_id in (ME, B))


@settings(max_examples=10, deadline=None)
@given(st.binary(max_size=300) | st.text(st.characters(min_codepoint=0x80, codec="utf-8"), max_size=300).map(str.encode))
def test_cluster_serves_whatever_a_node_is_called(value):
    shards = start_shards()
    for name in ("cluster-announce-human-nodename", "cluster-announce-hostname", "availability-zone"):
        announce(shards, name, value)
    assert all(member.node.cluster.ok for member in shards.nodes.values())


def test_name_with_an_accent_reaches_the_other_nodes():
    shards = start_shards()
    announce(shards, "cluster-announce-human-nodename", "münchen-1".encode())
    assert shards.nodes[B].node.cluster.members[ME].human_nodename == "münchen-1"
