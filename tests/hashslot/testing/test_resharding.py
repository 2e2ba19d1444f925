"""Half-migrated slots, and adding and removing shards, in the test API."""

import pytest
import redis
from redis.exceptions import AskError, MovedError, TryAgainError

from hashslot import Cluster
from tests.hashslot.testing.checks import ONCE
from tests.support.processes.ports import is_listening

pytestmark = pytest.mark.real
CART = {"{cart}:items": b"2", "{cart}:total": b"30"}
MOVED_KEY, KEPT_KEY = CART
DATA = {f"key:{number}": b"%d" % number for number in range(200)}


def connect(node):
    return redis.Redis(*node.address, single_connection_client=True, **ONCE)


def read_layout(cluster):
    """Return each node's role, slots and open slots, as all nodes see them."""
    layouts = []
    for node in cluster.nodes:
        with connect(node) as client:
            lines = client.execute_command("cluster", "nodes").decode().splitlines()
        layouts.append({fields[0]: (fields[3], *fields[8:]) for fields in map(str.split, lines)})
    assert all(layout == layouts[0] for layout in layouts)
    assert layouts[0].keys() == {node.id for node in cluster.nodes}
    return layouts[0]


def count_slots(cluster):
    with cluster.get_client() as client:
        owners = [nodes[0].port for nodes in client.nodes_manager.slots_cache.values()]
    return sorted(map(owners.count, set(owners)))


def has_data(client):
    return {key: client.get(key) for key in DATA} == DATA


def test_half_migrated_slot_gives_ask_and_tryagain_until_the_move_is_finished(cluster):
    owner = cluster.node(MOVED_KEY)
    with connect(owner) as source, cluster.get_client() as client:
        client.mset(CART)
        importing = cluster.start_move(MOVED_KEY)
        with connect(importing) as target:
            assert source.get(KEPT_KEY) == b"30"
            for key in (MOVED_KEY, "{cart}:new"):
                with pytest.raises(AskError, match=f"127.0.0.1:{importing.port}"):
                    source.get(key)
            with pytest.raises(TryAgainError):
                source.mget(*CART)
            with pytest.raises(MovedError, match=f"127.0.0.1:{owner.port}"):
                target.get(MOVED_KEY)
            assert target.execute_command("ASKING") and target.get(MOVED_KEY) == b"2"
            assert target.execute_command("ASKING")
            with pytest.raises(TryAgainError):
                target.mget(*CART)
            assert (client.incr(MOVED_KEY), client.incr(KEPT_KEY)) == (3, 31)
            with pytest.raises(redis.exceptions.ClusterError, match="TTL exhausted"):
                client.mget(*CART)
            cluster.finish_move(KEPT_KEY)
            assert client.mget(*CART) == target.mget(*CART) == [b"3", b"31"]
            with pytest.raises(MovedError, match=f"127.0.0.1:{importing.port}"):
                source.get(KEPT_KEY)
    assert cluster.node(MOVED_KEY) == importing and "finish the move of slot" in cluster.report()


def test_undo_keeps_the_writes_and_reset_closes_an_open_slot(cluster):
    initial = read_layout(cluster)
    with cluster.get_client() as client:
        client.mset(CART)
        target = cluster.start_move(MOVED_KEY)
        client.incr(MOVED_KEY)
        client.set("{cart}:new", 1, ex=100)
        cluster.undo_move(MOVED_KEY)
        assert read_layout(cluster) == initial
        assert client.mget(*CART, "{cart}:new") == [b"3", b"30", b"1"] and client.ttl("{cart}:new") > 0
        assert cluster.start_move(MOVED_KEY) == cluster.start_move(KEPT_KEY) == target
        assert client.mget(*CART) == [b"3", b"30"]
    cluster.reset()
    assert read_layout(cluster) == initial


def test_slots_move_and_return_while_another_is_half_migrated(cluster):
    first, _, third = owners = [cluster.node(key) for key in "bca"]
    with cluster.get_client() as client:
        client.mset_nonatomic(dict.fromkeys("abc", 1))
        cluster.start_move("c", to=first)
        cluster.start_move("b", to=third)
        cluster.undo_move("b")  # The slot returns to a node that is importing.
        cluster.move_slot("b", to=third)
        cluster.undo_move("c")
        assert [cluster.node(key) for key in "bca"] == [third, *owners[1:]]
        assert [client.get(key) for key in "abc"] == [b"1"] * 3
    read_layout(cluster)


@pytest.mark.parametrize("side", ["source", "target"])
def test_move_can_be_finished_after_a_failover(cluster, side):
    with cluster.get_client() as client:
        client.mset(CART)
    target = cluster.start_move(MOVED_KEY)
    cluster.kill(target if side == "target" else MOVED_KEY)
    with cluster.get_client() as client:
        assert [client.get(key) for key in CART] == list(CART.values())
        cluster.finish_move(MOVED_KEY)
        cluster.heal()
        assert client.mget(*CART) == list(CART.values())
    read_layout(cluster)


def test_invalid_requests_are_refused_with_a_remedy(cluster):
    def refuse(text, method, *args, **options):
        with pytest.raises(ValueError, match=text):
            method(*args, **options)

    refuse("same hash tag", cluster.start_move, "a", "b")
    refuse("other than its owner", cluster.start_move, "a", to="a")
    refuse("only to a running primary", cluster.start_move, "a", to=cluster.replicas_of("b")[0])
    refuse("no move to undo", cluster.undo_move, "a")
    refuse("from 0 to 16384", cluster.add_shard, slots=16_385)
    refuse("from 0 to 16", cluster.add_shard, replicas=-1)
    refuse("not a reachable primary", cluster.move_slot, "a", cluster.replicas_of("b")[0])
    assert not cluster._parts.history.is_disturbed
    refuse("load function cannot move", cluster.load, lambda _: cluster.start_move("a", to="b"))
    refuse("already moving", cluster.start_move, "a", to="c")
    refuse("half migrated", cluster.move_slot, "a", "c")
    refuse("half migrated", cluster.add_shard)
    cluster.kill("b", failover=False)
    refuse("target of slot 15495, node 0, is killed", cluster.finish_move, "a")
    refuse("while node 0 is killed", cluster.remove_shard, "c")
    cluster.pause("c")
    refuse("while node 1 is paused", cluster.finish_move, "a")


def test_shards_come_and_go_with_their_keys_and_reset_undoes_both(cluster):
    initial, ports = read_layout(cluster), cluster.ports
    with cluster.get_client() as client:
        client.mset_nonatomic(DATA)
        primary = cluster.add_shard()
        (replica,) = cluster.replicas_of(primary)
        assert cluster.nodes[6:] == [primary, replica] and count_slots(cluster) == [4096] * 4 and has_data(client)
    first = cluster.nodes[0]
    with cluster.get_client() as client:  # Its slot map names the node that leaves.
        cluster.remove_shard(cluster.replicas_of(first)[0])
        assert [node.number for node in cluster.nodes] == [1, 2, 4, 5, 6, 7] and not is_listening(first.port)
        assert len(read_layout(cluster)) == 6 and count_slots(cluster) == [5461, 5461, 5462] and has_data(client)
    with pytest.raises(ValueError, match="No node has"):
        cluster.kill(first)
    cluster.restart(primary)
    cluster.heal()
    assert cluster.replicas_of(replica) == [cluster.node(primary)] and "replica of node 7" in cluster.report()
    with cluster.get_client() as client:
        assert has_data(client)
    cluster.reset()
    assert (read_layout(cluster), cluster.ports) == (initial, ports) and not is_listening(primary.port)


def test_slow_synchronous_shard_is_stopped_only_once_it_no_longer_votes():
    with Cluster(nodes=2, sync=True) as cluster:
        for node in cluster.nodes:
            cluster.slow(node, 0.05)
        cluster.remove_shard(0)
        with cluster.get_client() as client:
            assert client.set("a", 1)


def test_ask_can_name_a_primary_without_slots(cluster):
    with cluster.get_client() as client:
        client.set("a", 1)
    empty = cluster.add_shard(slots=0)
    assert len(count_slots(cluster)) == 3
    with pytest.raises(ValueError, match="has no slots"):
        cluster.failover(empty)
    cluster.start_move("a", to=empty)
    with connect(cluster.node("a")) as source, pytest.raises(AskError, match=f":{empty.port}"):
        source.get("a")
    cluster.undo_move("a")
    cluster.remove_shard(empty)
    with cluster.get_client() as client:
        assert len(cluster.nodes) == 6 and client.get("a") == b"1"
    cluster.reset()
    assert cluster.add_shard(replicas=0, slots=1).port == empty.port, "reserved ports must not pile up"


@pytest.mark.parametrize(
    "options", [{"sync": True, "zones": 2}, {"tls": True, "password": "secret"}], ids=["sync-zones", "tls-password"]
)
def test_added_shard_gets_the_seeds_and_the_clock_and_can_replace_the_only_one(options):
    def load(client):
        client.mset_nonatomic(DATA)
        client.script_load("return 1")

    with Cluster(nodes=2, replicas=1, load=load, **options) as cluster:
        with pytest.raises(ValueError, match="only shard"):
            cluster.remove_shard(0)
        cluster.freeze(2_000_000_000)
        primary = cluster.add_shard()
        if "zones" in options:
            assert [node.zone for node in cluster.nodes] == ["zone-1", "zone-2", "zone-2", "zone-1"]
        cluster.start_move("key:1")
        cluster.finish_move("key:1")
        cluster.remove_shard(0)
        assert cluster.node() == primary
        cluster.failover()
        with cluster.get_client() as client:
            assert has_data(client) and client.time()[0] == 2_000_000_000
            assert client.evalsha("e0e1f9fabfc9d4800c877a703b823ac0578ff8db", 0) == 1
        cluster.reset()
        with cluster.get_client() as client:
            assert [node.number for node in cluster.nodes] == [0, 1] and has_data(client)


def test_cluster_is_resharded_although_clients_are_given_an_unusable_address():
    announced = "127.0.14.99"

    def list_announced_hosts():
        hosts = set()
        for node in cluster.nodes:
            with connect(node) as client:
                lines = client.execute_command("cluster", "nodes").decode().splitlines()
            hosts |= {line.split()[1].partition(":")[0] for line in lines}
        return hosts

    with Cluster(nodes=6, cluster_announce_client_ipv4=announced) as cluster:
        assert list_announced_hosts() == {announced}
        with cluster.get_client(address_remap=lambda address: ("127.0.0.1", address[1])) as client:
            client.mset_nonatomic(DATA | CART)
            for close_move in (cluster.finish_move, cluster.undo_move):
                cluster.start_move(MOVED_KEY)
                close_move(MOVED_KEY)
            added = cluster.add_shard()
            assert list_announced_hosts() == {announced}
            cluster.remove_shard(added)
            assert {key: client.get(key) for key in DATA | CART} == DATA | CART
        cluster.reset()
        assert list_announced_hosts() == {announced}
