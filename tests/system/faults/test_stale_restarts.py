"""Real nodes that restart with an outdated AOF wait for the node with the newer data."""

import contextlib
from pathlib import Path

import pytest
import redis

from hashslot.local.launcher_process import LauncherProcess
from hashslot.local.messages import LauncherCommand, LaunchOptions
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
    with contextlib.closing(LauncherProcess(LaunchOptions(nodes=6, options=options))) as launcher:
        nodes = launcher.start().nodes
        clients = [redis.Redis(port=node.port, socket_timeout=5, retry=None) for node in nodes]
        assert clients[PRIMARY].set(KEY, "old") and clients[PRIMARY].wait(1, 5000) == 1
        log = Path(clients[stale].config_get("dir")["dir"], "node.log")
        until(lambda: not clients[REPLICA].info("persistence")["aof_rewrite_in_progress"], "done with its AOF rewrite")

        launcher.execute(LauncherCommand("kill", stale))
        until(lambda: clients[owner].set(KEY, "new"), "served by the remaining node")
        owner_id = nodes[owner].id
        until(
            lambda: all(fetch_first_slot_owner(clients[voter]) == owner_id for voter in OTHER_PRIMARIES),
            "known as the owner",
        )
        launcher.execute(LauncherCommand("kill", owner))
        launcher.execute(LauncherCommand("start", stale))
        until(lambda: f"has not synced with its primary {owner_id}" in log.read_text(), "waiting for the owner")

        launcher.execute(LauncherCommand("start", owner))
        assert until(lambda: clients[owner].get(KEY), "served by the owner again") == b"new"
        until(lambda: clients[stale].readonly() and clients[stale].get(KEY) == b"new", "copied to the stale node")
