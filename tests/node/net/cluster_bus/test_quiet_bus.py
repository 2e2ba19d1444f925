"""Whole nodes that skip ticks and periodic work still confirm their writes in time, and behave as they would otherwise."""

from unittest.mock import create_autospec

from hashslot.cluster import routine
from hashslot.gossip.messages import MessageType
from hashslot.node.net import housekeeping
from hashslot.node.net.server import NodeServer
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


def record_quiet_cluster() -> list:
    """Return what the nodes of a cluster with a few writes have sent and stored, and their leases, four times a second."""
    world, states = Shards(appendonly="yes"), []
    for step in range(100):
        if step in (20, 22, 24):
            world.pipeline(ME, f"SET {{b}}{step} 1 EX 17")
        world.advance(250)
        for each in world.nodes.values():
            node, guard = each.node, each.io.guard
            limits = guard.lease_end_ns, guard.reply_until_ns, guard.report_writes_at_ns
            data = node.replication.offset, len(node.databases[0].data), node.aof.writer.synced
            offsets = [member.offset for member in node.cluster.members.values()]
            states.append((repr(node.cluster.counters), limits, data, offsets, node.stats.ops.per_second))
    assert world.nodes[ME].node.stats.expired_keys == 3
    return states


def test_routines_and_rests_change_no_message_lease_or_data(monkeypatch):
    rest = create_autospec(NodeServer._run_resting_tasks, side_effect=NodeServer._run_resting_tasks)
    tick = create_autospec(routine.Routine.tick, side_effect=routine.Routine.tick)
    monkeypatch.setattr(NodeServer, "_run_resting_tasks", rest)
    monkeypatch.setattr(routine.Routine, "tick", tick)
    states = record_quiet_cluster()
    assert rest.call_count > 30 and tick.call_count > 300
    monkeypatch.setattr(routine, "can_begin", lambda core: False)
    monkeypatch.setattr(housekeeping, "REST_MS", 0)
    for state, full_state in zip(states, record_quiet_cluster(), strict=True):
        assert state == full_state
