"""What keeps tests with a cluster cheap: clients reuse the command table, and a reset restarts few nodes."""

import asyncio
import os
import signal
from unittest import mock

import pytest
import redis

from hashslot import Cluster
from hashslot.client.replies import NodeReplyError
from hashslot.health.readiness import have_same_roles
from hashslot.node.protocol.errors import make_internal_error
from tests.support.processes.polling import until

pytestmark = pytest.mark.real


def count_command_calls(cluster):
    stats = [
        cluster._parts.group.fetch_info(node, "commandstats").get("cmdstat_command", "calls=0,") for node in cluster.nodes
    ]
    return sum(int(line.partition(",")[0].removeprefix("calls=")) for line in stats)


@pytest.mark.parametrize("options", [{}, {"protocol": 2}, {"protocol": 3, "decode_responses": True}])
def test_later_clients_get_their_own_copy_of_the_command_table(cluster, options):
    with cluster.get_client(**options) as first, cluster.connect(redis.RedisCluster, **options) as plain:
        before = count_command_calls(cluster)
        first.commands_parser.commands["get"]["arity"] = 99
        with cluster.get_client(**options) as second:
            assert count_command_calls(cluster) == before
            assert dict(second.commands_parser.commands) == plain.commands_parser.commands
            assert type(second) is redis.RedisCluster and second.command() == plain.command()
            assert second.zadd("{a}z", {"m": 1}) == second.zunionstore("{a}y", ["{a}z"]) == 1


def test_later_asyncio_clients_reuse_the_command_table(cluster):
    async def use_client():
        async with cluster.get_async_client() as client:
            assert await client.zadd("{a}z", {"m": 1}, ch=True) <= await client.zunionstore("{a}y", ["{a}z"]) == 1
            return dict(client.commands_parser.commands)

    first, before = asyncio.run(use_client()), count_command_calls(cluster)
    assert asyncio.run(use_client()) == first and count_command_calls(cluster) == before


def test_client_sends_command_if_a_fault_may_refuse_it(cluster):
    cluster.get_client().close()
    cluster.answer(what="ERR no", command="COMMAND")
    with pytest.raises(redis.ResponseError, match="no"):
        cluster.get_client()


def test_later_client_discovers_the_topology_like_any_new_client(cluster):
    cluster.get_client().close()
    cluster.reset()
    with cluster.get_client() as client:
        assert cluster._parts.group.list_used_nodes() == [cluster.nodes[0]]
        assert sorted(node.port for node in client.get_nodes()) == sorted(cluster.ports)
        assert client.nodes_manager._last_refresh_at is not None, "redis-py's limit on refreshes applies"
        assert client.set("a", 1)
        cluster.kill("a")
        assert client.get("a") == b"1"


def test_reset_undoes_a_failover_that_a_client_has_started(cluster):
    with redis.Redis(*cluster.nodes[3].address) as replica, redis.Redis(*cluster.nodes[0].address) as primary:
        replica.execute_command("CLUSTER", "FAILOVER")
        until(lambda: primary.role()[0] == b"slave", "failed over")
    with cluster.get_client() as client:
        assert client.get_node_from_key("b").port == cluster.ports[3]
    cluster.reset()
    assert cluster.node("b") == cluster.nodes[0]


def test_reset_warns_if_an_internal_error_forces_a_restart(server):
    seeds = server._parts.seeds
    server.get_client().set("a", 1)
    failure = NodeReplyError(make_internal_error(KeyError()).text)
    failing_once = mock.patch.object(seeds, "restore_data", wraps=seeds.restore_data, side_effect=[failure, mock.DEFAULT])
    with failing_once, pytest.warns(RuntimeWarning, match="(?s)internal error.*SET a"):
        server.reset()
    assert server.get_client().get("a") is None


def test_reset_skips_unused_nodes_but_notices_one_that_has_died(cluster):
    cluster.reset()
    with redis.Redis(*cluster.nodes[4].address) as replica:
        replica.config_set("maxclients", 55)
        assert cluster._parts.group.list_used_nodes() == [cluster.nodes[4]]
        cluster.reset()
        assert cluster._parts.group.list_used_nodes() == [] and replica.config_get("maxclients") != {"maxclients": "55"}
    cluster.reset()
    os.kill(pid := cluster.nodes[1].pid, signal.SIGKILL)
    until(lambda: cluster._parts.group.list_used_nodes() == cluster.nodes, "noticed")
    cluster.reset()
    assert cluster.nodes[1].pid not in (0, pid)


def fill(client):
    for key in "abc":
        client.set(key, "seed", ex=1000)


@pytest.fixture(scope="module")
def seeded():
    with Cluster(load=fill) as cluster:
        with cluster.get_client() as client:
            client.set("{a}layer", 1)
            client.config_set("maxclients", 77, target_nodes="all")
        cluster.keep_changes()
        yield cluster


@pytest.mark.parametrize(
    ("faults", "restarted"),
    [
        (lambda cluster: cluster.kill("a"), [2]),
        (lambda cluster: cluster.kill(3), [0, 3]),
        (lambda cluster: cluster.failover("a"), [2]),
        (lambda cluster: (cluster.restart("a"), cluster.restart("a")), [2, 5]),
        (lambda cluster: (cluster.pause("a"), cluster.partition("b", clients=False)), [0, 2]),
        (lambda cluster: (cluster.lag("a"), cluster.slow("b", 0.01)), []),
        (lambda cluster: (cluster.move_slot("a", "b"), cluster.kill("c")), [0, 1, 2, 3, 4, 5]),
    ],
    ids=["kill", "kill replica", "failover", "restart both", "pause and partition", "lag and slow", "move slot"],
)
def test_reset_after_faults_restores_everything_and_restarts_only_what_it_must(seeded, faults, restarted):
    seeded.reset()
    before, layout = seeded.nodes, seeded._parts.topology.fetch_view(seeded.nodes[0])
    with seeded.get_client() as client:
        client.mset_nonatomic(dict.fromkeys(["a", "b", "c", "{a}new", "{a}layer"], "changed"))
        client.config_set("maxclients", 88, target_nodes="all")
        seeded.advance(500)
    faults(seeded)
    for _ in range(2):  # The second one shows that all nodes have the right state to return to.
        seeded.reset()
        assert [node.number for node in seeded.nodes if node not in before] == restarted
        assert all(have_same_roles(seeded._parts.topology.fetch_view(node), layout) for node in seeded.nodes)
        replies = seeded._parts.group.execute(seeded.nodes, ["KEYS", "*"], ["CONFIG", "GET", "maxclients"])
        assert [sorted(keys) for keys, _ in replies] == [[b"b"], [b"c"], [b"a", b"{a}layer"]] * 2
        assert {setting[1] for _, setting in replies} == {b"77"}
        with seeded.get_client() as client:
            assert client.mget_nonatomic("a", "b", "c") == [b"seed"] * 3 and 900 < client.ttl("a") <= 1000
            client.set("{a}new", 1)
