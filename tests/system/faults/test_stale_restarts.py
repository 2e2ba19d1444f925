"""Real nodes that restart with an outdated file wait for the node with the newer data."""

from pathlib import Path

import pytest
import redis

from tests.support.processes.cluster import ProcessCluster, tag_of
from tests.support.processes.launched import launch
from tests.support.processes.polling import until

pytestmark = pytest.mark.real

PRIMARY, REPLICA, OTHER_PRIMARIES = 0, 3, (1, 2)
KEY = "b"
"""In slot 3300, which the first primary owns."""


def fetch_first_slot_owner(client):
    """Return the ID of the node that owns slot 0, according to the node of `client`."""
    return min(client.execute_command("CLUSTER", "SLOTS"))[2][2].decode()


@pytest.mark.parametrize(("stale", "owner"), [(REPLICA, PRIMARY), (PRIMARY, REPLICA)], ids=["replica", "former primary"])
def test_writes_survive_when_the_node_with_older_data_restarts_first(stale, owner):
    options = ["--cluster-node-timeout", "1000", "--appendonly", "yes"]
    with launch(nodes=6, options=options) as launcher:
        nodes = launcher.nodes
        clients = [redis.Redis(port=node.port, socket_timeout=5, retry=None) for node in nodes]
        assert clients[PRIMARY].set(KEY, "old") and clients[PRIMARY].wait(1, 5000) == 1
        log = Path(clients[stale].config_get("dir")["dir"], "node.log")
        until(lambda: not clients[REPLICA].info("persistence")["aof_rewrite_in_progress"], "done with its AOF rewrite")

        launcher.order("kill", nodes[stale])
        until(lambda: clients[owner].set(KEY, "new"), "served by the remaining node")
        owner_id = nodes[owner].id
        until(
            lambda: all(fetch_first_slot_owner(clients[voter]) == owner_id for voter in OTHER_PRIMARIES),
            "known as the owner",
        )
        launcher.order("kill", nodes[owner])
        launcher.order("start", nodes[stale])
        until(lambda: f"has not synced with its primary {owner_id}" in log.read_text(), "waiting for the owner")

        launcher.order("start", nodes[owner])
        assert until(lambda: clients[owner].mget(KEY), "served by the owner again") == [b"new"]
        until(lambda: clients[stale].readonly() and clients[stale].get(KEY) == b"new", "copied to the stale node")


def test_snapshot_from_a_longer_history_does_not_outrank_the_replica_after_a_restart(tmp_path):
    """Safety rule: Without an AOF, a full sync that lowers a node's offset replaces its RDB file. Otherwise the node
    restarts from a file of another history, seems to be ahead, and overwrites its replicas.

    A node saves at a high offset, joins a shard with a low one, and restarts as its primary.
    """
    mover, primary, key = 3, 1, tag_of(1)
    with ProcessCluster(tmp_path, formed_by="files", timeout_ms=1000) as nodes:
        until(lambda: nodes.execute(0, "SET", tag_of(0), "x" * 100_000), "written")
        nodes.nodes[mover].until_caught_up(nodes.nodes[0])
        nodes.execute(mover, "SAVE")
        nodes.execute(mover, "CLUSTER", "REPLICATE", nodes.ids[primary])
        until(lambda: nodes.info(primary)["connected_slaves"] == 2, "attached")
        nodes.nodes[mover].until_in_sync()
        until(
            lambda: nodes.info(mover)["role"] == "master" or not nodes.execute(mover, "CLUSTER", "FAILOVER"),
            "promoted",
            30,
            interval_s=1,
        )
        until(lambda: nodes.execute(mover, "SET", key, "kept"), "written")
        for replica in (primary, primary + 3):
            until(lambda replica=replica: nodes.execute(replica, "DBSIZE") == 1, "replicated")
        nodes.restart(mover)

        def read():
            with redis.RedisCluster(*nodes.addresses[0]) as client:
                return [client.get(key)]

        assert until(read, "served", 30) == [b"kept"]
