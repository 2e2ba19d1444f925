"""Whole nodes that skip ticks still confirm their writes in time, and without a message on the bus."""

from hashslot.gossip.messages import MessageType
from tests.support.simulated.shards import ME, Shards


def test_last_write_of_a_burst_is_confirmed_without_a_tick_or_a_ping():
    world = Shards(cluster_node_timeout="60000")
    cluster = world.nodes[ME].node.cluster
    world.until(lambda: cluster.gossip.is_steady and cluster.idle_until_ms > world.now_ms + 1000)
    world.advance(50)
    before = cluster.gossip.ticks, cluster.outbox.sent[MessageType.PING]
    for _ in range(2):
        world.query(ME, "INCR", "b")
        world.nodes[ME].io.send_stream()
        world.advance(30)
    deadline_ms = cluster.reply_deadline_ms
    assert deadline_ms is not None
    world.advance(deadline_ms - world.now_ms)
    assert cluster.reply_deadline_ms is None
    assert (cluster.gossip.ticks, cluster.outbox.sent[MessageType.PING]) == before
