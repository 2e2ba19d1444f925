"""The promise of synchronous mode while shards join or leave, and under unequal node timeouts, on real processes."""

import time
from contextlib import suppress

import pytest
import redis
from click.testing import CliRunner

from hashslot.cli.main import main
from hashslot.cluster.slots import key_slot
from tests.support.processes.cluster import ProcessCluster, tag_of
from tests.support.processes.polling import until

pytestmark = pytest.mark.real

SYNC = {"sync-eligible": "yes", "appendonly": "yes", "enable-rehearse-command": "yes"}
PARTIAL = {**SYNC, "cluster-require-full-coverage": "no"}
TIMEOUT_MS = 5000
"""Long enough for two moves within a partitioned primary's remaining lease, also on a busy machine."""
KEY = tag_of(0)


def create_cluster(directory, shards, settings):
    """Return a cluster in which node n is a primary, and node n + `shards` its replica."""
    options = {"primaries": shards, "timeout_ms": TIMEOUT_MS, "settings": settings}
    return ProcessCluster(directory, ("hashslot",) * 2 * shards, formed_by="files", **options)


def wait_for_voters(nodes, count, keys=None):
    until(lambda: all(nodes.info(key)["sync_voters"] == count for key in keys or nodes.nodes), f"{count} voters", 30)


def add_primaries(nodes, count):
    keys = [len(nodes.nodes) + index for index in range(count)]
    for _ in keys:
        nodes.add("hashslot")
    nodes.meet([(key, 0) for key in keys])
    until(lambda: all(nodes.info(key)["sync_state"] == "active" for key in keys), "ready to import")
    return keys


def partition(nodes, side, other_side):
    for key in side:
        nodes.execute(key, "REHEARSE", "CUT", "BUS", *(nodes.ids[other] for other in other_side))


def list_slots(nodes, key):
    """Return the ranges of slots that a node believes it owns."""
    slots = nodes.nodes[key].client.execute_command("CLUSTER", "SLOTS")
    return [(first, last) for first, last, owner, *_ in slots if owner[2].decode() == nodes.ids[key]]


def move_slots(nodes, source, target, slots):
    nodes.execute(source, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", *slots, "NODE", nodes.ids[target])
    until(lambda: any(first <= slots[0] <= last for first, last in list_slots(nodes, target)), "moved", 30, interval_s=0.01)


def append_for(nodes, keys, seconds):
    """Send RPUSHes to each of the nodes `keys` in turn, and return the acknowledged values."""
    acknowledged, end_s = [], time.monotonic() + seconds
    while time.monotonic() < end_s:
        for key in keys:
            value = b"%d" % time.monotonic_ns()
            with suppress(redis.RedisError), nodes.client(key) as client:
                client.rpush(KEY, value)
                acknowledged.append(value)
    return acknowledged


def read_list(nodes, node):
    with redis.RedisCluster(*nodes.addresses[node]) as client:
        return client.lrange(KEY, 0, -1)


def run_tool(*args):
    result = CliRunner().invoke(main, ["cluster", *args, "--yes"])
    assert result.exit_code == 0, result.output


def test_growing_from_three_shards_to_five_during_a_partition_loses_no_write(tmp_path):
    with create_cluster(tmp_path, 3, PARTIAL) as nodes:
        new, source, majority = add_primaries(nodes, 2), 2, (0, 1)
        wait_for_voters(nodes, 3)
        partition(nodes, majority, set(nodes.nodes) - set(majority))
        for target, slot in zip(new, (16_000, 16_001), strict=True):
            move_slots(nodes, source, target, (slot, slot))
        acknowledged = append_for(nodes, (0, 3), 3 * TIMEOUT_MS / 1000)
        assert acknowledged and nodes.info(3)["role"] == "slave"
        partition(nodes, majority, ())
        wait_for_voters(nodes, 5)
        assert set(acknowledged) <= set(until(lambda: read_list(nodes, 0), "served"))


def test_shrinking_from_five_shards_to_three_remembers_the_removal_of_a_replica(tmp_path):
    with create_cluster(tmp_path, 5, {**PARTIAL, "cluster-allow-replica-migration": "no"}) as nodes:
        wait_for_voters(nodes, 5)
        owner = next(
            key for key in range(5) if any(first <= key_slot(KEY) <= last for first, last in list_slots(nodes, key))
        )
        replica, others = owner + 5, [key for key in range(5) if key != owner]
        leaving, staying = others[:2], others[2:]
        partition(nodes, [owner], [*staying, *(key + 5 for key in staying)])
        nodes.kill(replica)
        acknowledged = until(lambda: append_for(nodes, [owner], 0.2), "written without the replica")
        nodes.kill(owner)
        for source, target in zip(leaving, staying, strict=True):
            move_slots(nodes, source, target, *list_slots(nodes, source))
        wait_for_voters(nodes, 3, staying)
        nodes.kill(*leaving, *(key + 5 for key in leaving))
        nodes.restart(replica)
        assert not append_for(nodes, [replica], 2 * TIMEOUT_MS / 1000)
        nodes.restart(owner)
        assert set(acknowledged) <= set(until(lambda: nodes.execute(owner, "LRANGE", KEY, 0, -1), "served", 60))


def test_primary_with_a_longer_node_timeout_serves_no_stale_read(tmp_path):
    with create_cluster(tmp_path, 3, SYNC) as nodes:
        until(lambda: nodes.execute(0, "SET", KEY, "old"), "written")
        until(lambda: nodes.info(0)["sync_replicas"] == 1, "in sync")
        nodes.execute(0, "CONFIG", "SET", "cluster-node-timeout", 60_000)
        partition(nodes, [0], range(1, 6))
        until(lambda: nodes.execute(3, "SET", KEY, "new"), "replaced", 30, interval_s=0.01)
        with pytest.raises(redis.RedisError), nodes.client(0) as client:
            client.get(KEY)


def test_tools_turn_one_shard_into_two_and_back(tmp_path):
    with create_cluster(tmp_path, 1, SYNC) as nodes:
        acknowledged = until(lambda: append_for(nodes, [0], 0.1), "written")
        nodes.add("hashslot")
        entry, new = ("{}:{}".format(*nodes.addresses[key]) for key in (0, 2))
        run_tool("add-node", new, entry)
        run_tool("rebalance", entry, "--use-empty-primaries")
        wait_for_voters(nodes, 2)
        run_tool("rebalance", entry, "--weight", f"{nodes.ids[2]}=0")
        run_tool("del-node", entry, nodes.ids[2])
        nodes.remove(2)
        assert nodes.info(0)["sync_voters"] == nodes.info(1)["sync_voters"] == 1
        assert read_list(nodes, 0)[: len(acknowledged)] == acknowledged and append_for(nodes, [0], 0.1)


def test_reset_right_after_the_last_slot_has_moved_waits_until_the_shard_is_unlisted(tmp_path):
    options = {"primaries": 2, "timeout_ms": TIMEOUT_MS, "settings": {**SYNC, "cluster-allow-replica-migration": "no"}}
    with ProcessCluster(tmp_path, ("hashslot",) * 2, formed_by="files", **options) as nodes:
        wait_for_voters(nodes, 2)
        nodes.execute(0, "REHEARSE", "SLOW", 100, "PEERS")
        nodes.execute(1, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", *list_slots(nodes, 1)[0], "NODE", nodes.ids[0])
        until(lambda: not list_slots(nodes, 1), "handed over", 30, interval_s=0.001)
        assert nodes.execute(1, "CLUSTER", "RESET") == b"OK"
        nodes.remove(1)
        assert nodes.info(0)["sync_voters"] == 1
        until(lambda: nodes.execute(0, "SET", KEY, "alone"), "written")
