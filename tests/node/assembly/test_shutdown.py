"""A node that is shutting down accepts no write that its replicas or its files would lack."""

from random import Random

import pytest

from hashslot.cluster import roles
from hashslot.cluster.machine import ClusterMachine
from hashslot.gossip.members import BusLink
from hashslot.gossip.messages import NodeFlag
from hashslot.node.engine.executor import Postponed
from hashslot.node.protocol.errors import CommandError
from hashslot.node.replication.connected_replica import ConnectedReplica, ReplicaCapabilities
from tests.support.fakes.machines import ME, NOW, SETTINGS, B, C, D, make_saved_state, primary, replica
from tests.support.harness import Harness

REPLICA = 7


def make_primary_with_lagging_replica():
    redis = Harness(settings={"save": ""})
    redis.node.replication.offset = 100
    redis.node.reply_gate.acknowledge(REPLICA, 50)
    return redis


def connect(cluster, node_id):
    member = cluster.members[node_id]
    member.link = BusLink(cluster.new_link_id(), False, NOW, member, opened=True)


def assert_writes_wait(redis):
    with pytest.raises(Postponed):
        redis.run("FLUSHALL")


def test_client_unpause_does_not_end_the_pause_of_a_shutdown():
    redis = make_primary_with_lagging_replica()
    redis.run("SHUTDOWN")
    redis.run("CLIENT", "UNPAUSE")
    assert_writes_wait(redis)
    redis.run("SHUTDOWN", "ABORT")
    assert redis.run("SET", "b", 1) == "OK"


def test_shutdown_abort_does_not_end_client_pause():
    redis = make_primary_with_lagging_replica()
    redis.run("SHUTDOWN")
    redis.run("CLIENT", "PAUSE", 60_000, "WRITE")
    redis.run("SHUTDOWN", "ABORT")
    assert_writes_wait(redis)


def test_nothing_resumes_writes_after_the_final_save():
    redis = make_primary_with_lagging_replica()
    redis.run("SHUTDOWN")
    redis.run("SHUTDOWN", "NOW")
    redis.run("CLIENT", "UNPAUSE")
    assert redis.error("SHUTDOWN", "ABORT") == "ERR No shutdown in progress."
    assert_writes_wait(redis)


@pytest.mark.parametrize("is_refused", [True, False])
def test_shutdown_waits_for_the_writes_made_during_a_failover_that_fails(is_refused):
    cluster = ClusterMachine.from_saved(
        make_saved_state(primary(ME, 1, NodeFlag.MYSELF), replica(D, ME)), SETTINGS, Random(1), now_ms=NOW
    )
    connect(cluster, D)
    redis = Harness(cluster=cluster, settings={"save": ""})
    node = redis.node
    node.reply_gate.acknowledge(REPLICA, 0)
    redis.run("SHUTDOWN", "FAILOVER")
    node.replication.offset = 100
    if is_refused:
        (done,) = [call[3] for call in redis.io.calls if call[:3] == ("send_to_peer", D, [b"CLUSTER", b"FAILOVER"])]
        done(CommandError("ERR refused"))
    else:
        redis.advance(node.config.cluster_manual_failover_timeout)
    node.shutdown.tick(node.io.monotonic_ms())
    redis.io.timers.pop()()
    assert not node.flags.is_exiting
    assert_writes_wait(redis)
    node.reply_gate.acknowledge(REPLICA, 100)
    redis.io.timers.pop()()
    assert node.flags.is_exiting


@pytest.mark.parametrize("is_aborted", [False, True])
def test_loss_of_the_lagging_replica_ends_a_shutdown_without_a_tick_unless_it_was_aborted(is_aborted):
    redis = make_primary_with_lagging_replica()
    redis.run("SHUTDOWN")
    redis.io.timers.pop()()
    assert not redis.io.timers
    redis.node.reply_gate.remove_replica(REPLICA)
    if is_aborted:
        redis.run("SHUTDOWN", "ABORT")
    redis.io.timers.pop()()
    assert redis.node.flags.is_exiting != is_aborted


def start_failover_with_two_replicas():
    """Return a primary that has received SHUTDOWN FAILOVER, and the replication links of its replicas C and D."""
    saved = make_saved_state(primary(ME, 1, NodeFlag.MYSELF), replica(C, ME), replica(D, ME))
    cluster = ClusterMachine.from_saved(saved, SETTINGS, Random(1), now_ms=NOW)
    redis, links = Harness(cluster=cluster, settings={"save": ""}), {}
    for number, node_id in enumerate((C, D), REPLICA):
        member = cluster.members[node_id]
        connect(cluster, node_id)
        capabilities = ReplicaCapabilities(port=member.address.port, ip=member.address.ip)
        links[node_id] = ConnectedReplica(redis.client, capabilities, None, redis.io.monotonic_ms() - 1)
        redis.node.replication.primary_side.replicas[number] = links[node_id]
    redis.node.replication.offset = 100
    for link in links.values():
        link.acked_offset = 100
    redis.run("SHUTDOWN", "FAILOVER")
    return redis, links


def list_failover_requests(redis):
    """Return the function that receives the reply to CLUSTER FAILOVER, by the replica that was asked."""
    return {call[1]: call[3] for call in redis.io.calls if call[0] == "send_to_peer"}


def pass_time(redis, duration_ms):
    redis.advance(duration_ms)
    redis.node.shutdown.tick(redis.io.monotonic_ms())


@pytest.mark.parametrize("working", [C, D])
def test_failover_goes_to_the_first_replica_that_acknowledges_all_writes_anew(working):
    redis, links = start_failover_with_two_replicas()
    redis.io.timers.pop()()
    assert not list_failover_requests(redis)
    links[working].acked_ms = redis.io.monotonic_ms()
    redis.node.reply_gate.acknowledge(REPLICA, 100)
    redis.io.timers.pop()()
    assert list(list_failover_requests(redis)) == [working]


@pytest.mark.parametrize("reply", [CommandError("ERR refused"), None, b"OK"])
def test_each_replica_is_asked_once_before_the_shutdown_goes_on_without_a_failover(reply):
    redis, _ = start_failover_with_two_replicas()
    pass_time(redis, 1000)
    for asked in ([C], [C, D]):
        requests = list_failover_requests(redis)
        assert list(requests) == asked and not redis.node.flags.is_exiting
        requests[asked[-1]](reply)
        pass_time(redis, redis.node.config.cluster_manual_failover_timeout if reply == b"OK" else 0)
    redis.io.timers.pop()()
    assert redis.node.flags.is_exiting


def test_no_replica_is_asked_after_shutdown_abort():
    redis, links = start_failover_with_two_replicas()
    redis.run("SHUTDOWN", "ABORT")
    links[C].acked_ms = redis.io.monotonic_ms()
    redis.io.timers.pop()()
    pass_time(redis, 1000)
    assert not list_failover_requests(redis) and not redis.node.flags.is_exiting


def start_failover_in_three_shards(disconnected=()):
    """Return a primary that has received SHUTDOWN FAILOVER. D is its replica, and B and C are the other voters."""
    saved = make_saved_state(primary(ME, 1, NodeFlag.MYSELF), primary(B, 2), primary(C, 3), replica(D, ME))
    cluster = ClusterMachine.from_saved(saved, SETTINGS, Random(1), now_ms=NOW)
    for node_id in {B, C, D} - set(disconnected):
        connect(cluster, node_id)
    redis = Harness(cluster=cluster, settings={"save": ""})
    redis.run("SHUTDOWN", "FAILOVER")
    return redis, cluster


def test_no_failover_is_started_without_a_connected_majority():
    redis, _ = start_failover_in_three_shards(disconnected=[B, C])
    assert not list_failover_requests(redis) and redis.node.flags.is_exiting


@pytest.mark.parametrize(("exited", "gives_up"), [([D], True), ([B, C], True), ([B], False)])
def test_failover_is_given_up_when_the_replica_or_a_majority_has_exited(exited, gives_up):
    redis, cluster = start_failover_in_three_shards()
    list_failover_requests(redis)[D](b"OK")
    for node_id in exited:
        cluster.members[node_id].link = None
    pass_time(redis, 100)
    for action in list(redis.io.timers):
        action()
    assert redis.node.flags.is_exiting == gives_up


def hand_over(redis, cluster):
    successor = cluster.members[D]
    roles.set_primary_role(cluster, successor)
    cluster.assign_slots(cluster.slotmap.bits(ME), successor)
    roles.replicate(cluster, successor)
    pass_time(redis, 100)


def test_former_primary_redirects_clients_only_while_its_successor_runs():
    redis, cluster = start_failover_in_three_shards()
    hand_over(redis, cluster)
    assert not redis.node.flags.is_exiting
    cluster.members[D].link = None
    pass_time(redis, 100)
    assert redis.node.flags.is_exiting


def test_former_primary_does_not_take_its_shard_back_while_it_shuts_down():
    redis, cluster = start_failover_in_three_shards()
    hand_over(redis, cluster)
    assert "is shutting down" in redis.error("CLUSTER", "FAILOVER")
