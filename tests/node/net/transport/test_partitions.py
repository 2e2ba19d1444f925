"""No connection crosses an injected partition, whether it is new, pooled or in use, and all are as usual after it."""

import asyncio

import pytest

from hashslot.cluster.resharding.migration import Stage
from hashslot.cluster.slots import key_slot
from hashslot.node.protocol.errors import CommandError
from hashslot.node.state.node_io import PeerFailure
from tests.support.fakes.machines import ME, B, D
from tests.support.simulated.shards import PORTS, Shards

SLOT = key_slot(b"b")


@pytest.fixture
def cluster():
    cluster = Shards(enable_rehearse_command="yes")
    cluster.network.names["target"] = "127.0.0.1"
    cluster.until(lambda: all(member.node.cluster.ok for member in cluster.nodes.values()))
    cluster.settle()
    cluster.query(ME, "MSET", "b", 1, "{b}2", 2)
    return cluster


def list_ports_reached_by(cluster, node_id):
    return {link.up.remote[1] for link in cluster.links if link.up.loop is cluster.nodes[node_id].loop}


@pytest.mark.parametrize("host", ["127.0.0.1", "target"])
@pytest.mark.parametrize("is_pooled", [False, True])
def test_migrate_fails_and_keeps_the_key_until_the_partition_ends(cluster, host, is_pooled):
    cluster.query(B, "CLUSTER", "SETSLOT", SLOT, "IMPORTING", ME)
    if is_pooled:
        assert cluster.query(ME, "MIGRATE", host, PORTS[B], "{b}2", 0, 5000) == b"OK"
    cluster.query(ME, "REHEARSE", "CUT", "BUS", B)
    with pytest.raises(CommandError, match=r"^IOERR"):
        cluster.query(ME, "MIGRATE", host, PORTS[B], "b", 0, 5000)
    assert cluster.query(ME, "EXISTS", "b") and cluster.query(B, "DBSIZE") == is_pooled
    cluster.query(ME, "REHEARSE", "CUT", "BUS")
    assert cluster.query(ME, "MIGRATE", host, PORTS[B], "b", 0, 5000) == b"OK"


@pytest.mark.parametrize("delay_ms", [0, 5], ids=["connecting", "open"])
def test_slot_migration_fails_and_keeps_the_slot(cluster, delay_ms):
    cluster.query(ME, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", SLOT, SLOT, "NODE", B)
    cluster.advance(delay_ms)
    assert (PORTS[B] in list_ports_reached_by(cluster, ME)) == bool(delay_ms)
    cluster.query(ME, "REHEARSE", "CUT", "BUS", B)
    cluster.advance(50)
    assert cluster.nodes[ME].node.migrations.jobs[0].stage is Stage.FAILED
    assert cluster.query(ME, "GET", "b") == b"1" and cluster.query(B, "DBSIZE") == 0


def test_requests_to_a_peer_fail_and_say_whether_they_may_have_run(cluster):
    send, replies = cluster.nodes[ME].io.send_to_peer, {}
    send(B, [b"BLPOP", b"c", b"0"], lambda reply: replies.update(during=reply))
    send(B, [b"PING"], lambda reply: replies.update(before=reply))
    cluster.advance(20)
    cluster.query(ME, "REHEARSE", "CUT", "BUS", B)
    send(B, [b"PING"], lambda reply: replies.update(after=reply))
    cluster.advance(20)
    assert replies == {"before": b"PONG", "during": PeerFailure.NO_REPLY, "after": PeerFailure.NOT_SENT}


def test_replication_and_bus_links_stay_down_until_the_partition_ends(cluster):
    before = list_ports_reached_by(cluster, D)
    cluster.query(D, "REHEARSE", "CUT", "BUS", ME)
    cluster.advance(1200)
    assert before - list_ports_reached_by(cluster, D) == {PORTS[ME], PORTS[ME] + 10_000}
    cluster.query(D, "REHEARSE", "CUT", "BUS")
    cluster.until(lambda: list_ports_reached_by(cluster, D) == before, 2000)


def send_across_partition(cluster, requests):
    """Send `requests` while B is partitioned from its clients, and heal it. Return the socket and B's connection."""
    member, loop = cluster.nodes[B], cluster.nodes[ME].loop
    member.run("REHEARSE", "CUT", "CLIENTS")
    connecting = loop.create_task(loop.create_connection(asyncio.Protocol, "127.0.0.1", PORTS[B]))
    cluster.until(connecting.done)
    transport, _ = connecting.result()
    transport.write(requests)
    cluster.advance(20)
    connection = transport.peer.get_protocol()
    assert connection.client.postponed
    member.run("REHEARSE", "CUT", "BUS")
    cluster.advance(20)
    return transport, connection


def test_replica_whose_psync_was_held_by_a_partition_is_fed_through_its_socket(cluster):
    transport, connection = send_across_partition(cluster, b"PSYNC ? -1\r\n")
    assert cluster.nodes[B].node.replication.primary_side.replicas[connection.client.id].link is transport.peer


def test_client_that_has_caught_up_after_a_partition_is_removed_when_it_disconnects(cluster):
    transport, connection = send_across_partition(cluster, b"PING\r\n")
    transport.write(b"WAIT 1 0\r\nSET c 1\r\n")
    cluster.advance(20)
    transport.close()
    cluster.advance(20)
    assert connection.client.id not in cluster.nodes[B].node.clients
