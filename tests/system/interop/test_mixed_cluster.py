"""One cluster of hashslot, redis-server 7.0 and valkey-server 9.1 processes, with three primaries and four replicas.

The nodes meet, agree on slots, redirect to each other, replicate across servers, and detect each other's failure and
return. The tests run in real time, and poll with a deadline instead of sleeping for a fixed time.
"""

import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import redis
from redis.cluster import LoadBalancingStrategy
from redis.crc import key_slot

from tests.support.processes.cluster import ProcessCluster
from tests.support.processes.polling import until
from tests.support.processes.servers import ServerProcess
from tests.system.interop.mixed_cluster import (
    FOLLOWS,
    KINDS,
    NODE_TIMEOUT_S,
    SLOTS,
    MixedCluster,
    client_of,
    cluster_info,
    members,
    nodes_lines,
    owner_everywhere,
    slots_view,
)

pytestmark = pytest.mark.real


def shards_view(client: Any) -> list[Any]:
    """Return CLUSTER SHARDS as each shard's slots and its members' ID, role, port and health."""
    view = []
    for shard in client.execute_command("CLUSTER", "SHARDS"):
        fields = as_dict(shard)
        nodes = [as_dict(node) for node in fields[b"nodes"]]
        facts = sorted((node[b"id"], node[b"role"], node[b"port"], node[b"health"]) for node in nodes)
        view.append((tuple(fields[b"slots"]), facts))
    return sorted(view)


def as_dict(reply: Any) -> dict[bytes, Any]:
    """Convert a RESP3 map or a flat RESP2 array to a dict."""
    return dict(reply) if isinstance(reply, dict) else dict(zip(reply[::2], reply[1::2], strict=True))


@pytest.fixture
def mixed(all_kinds: MixedCluster) -> MixedCluster:
    return all_kinds


# Agreement ------------------------------------------------------------------------------------------------------------


def test_all_views_are_equal(mixed: MixedCluster) -> None:
    clients = mixed.clients()
    expected = members(clients["hashslot"])
    assert len(expected) == 7
    for name, (first, last) in SLOTS.items():
        assert expected[mixed.ids[name]][4:] == (f"{first}-{last}",)
    for replica, primary in FOLLOWS.items():
        assert expected[mixed.ids[replica]][1:3] == ("slave", mixed.ids[primary])
    until(lambda: all_equal({name: slots_view(client) for name, client in clients.items()}), "same CLUSTER SLOTS")
    until(lambda: all_equal({name: shards_view(client) for name, client in clients.items()}), "same CLUSTER SHARDS")
    for client in clients.values():
        info = cluster_info(client)
        assert (info["cluster_known_nodes"], info["cluster_size"], info["cluster_slots_ok"]) == ("7", "3", "16384")
    epochs = {cluster_info(client)["cluster_current_epoch"] for client in clients.values()}
    assert len(epochs) == 1
    own_epochs = {expected[mixed.ids[kind]][3] for kind in KINDS}
    assert len(own_epochs) == 3, "primaries' config epochs collide"


def all_equal(views: dict[str, Any]) -> bool:
    """Assert that all `views` are equal, naming any that differ, and return True."""
    first_name, first = next(iter(views.items()))
    for name, view in views.items():
        assert view == first, f"{first_name}: {first}\n{name}: {view}"
    return True


def test_every_node_redirects_to_the_owner(mixed: MixedCluster) -> None:
    owners = {kind: mixed.nodes[kind].port for kind in KINDS}
    keys = {}
    for number in range(1000):
        key = b"key:%d" % number
        keys.setdefault(next(kind for kind, (first, last) in SLOTS.items() if first <= key_slot(key) <= last), key)
    for name, client in mixed.clients().items():
        for kind, key in keys.items():
            if name == kind:
                assert client.execute_command("GET", key) is None
                continue
            with pytest.raises(redis.exceptions.MovedError) as moved:
                client.execute_command("GET", key)
            reported = moved.value
            assert (reported.slot_id, reported.host, reported.port) == (key_slot(key), "127.0.0.1", owners[kind])


@pytest.mark.parametrize("start_at", [*KINDS, "redis-of-hashslot"])
def test_redis_py_over_all_kinds(mixed: MixedCluster, start_at: str) -> None:
    with client_of(mixed, start_at) as cluster:
        assert len(cluster.get_nodes()) == 7
        names = [f"{start_at}:{number}" for number in range(200)]
        with cluster.pipeline() as pipe:
            for name in names:
                pipe.set(name, name)
                pipe.hset(f"{name}:hash", mapping={"a": 1, "b": name})
            pipe.execute()
        assert [cluster.get(name) for name in names] == [name.encode() for name in names]
        found = set(cluster.scan_iter(match=f"{start_at}:*", count=500))
        assert found == {name.encode() + tail for name in names for tail in (b"", b":hash")}


# Replication ----------------------------------------------------------------------------------------------------------


def test_replicas_of_another_kind_follow(mixed: MixedCluster) -> None:
    with client_of(mixed, "hashslot") as cluster, cluster.pipeline() as pipe:
        for number in range(200):
            pipe.set(f"followed:{number}", "x" * number)
            pipe.hincrby(f"followed:{number}:hash", "n", number)
            pipe.set(f"followed:{number}:short", "x", ex=1000)
        pipe.execute()
    for replica, primary in FOLLOWS.items():
        leader, follower = mixed.nodes[primary], mixed.nodes[replica]
        follower.until_caught_up(leader)
        assert follower.client.dbsize() == leader.client.dbsize() > 0
        keys = sorted(leader.client.execute_command("KEYS", "followed:*"))
        assert len(keys) > 100 and dict(read_keys(follower, keys)) == dict(read_keys(leader, keys))


def read_keys(node: ServerProcess, keys: list[bytes]) -> Iterator[tuple[bytes, Any]]:
    """Yield each key with its value and expiry time on `node`, which may be a replica."""
    requests = [request for key in keys for request in (
        ("HGETALL" if key.endswith(b":hash") else "GET", key), ("PEXPIRETIME", key)
    )]  # fmt: skip
    with node.connect(protocol=2, single_connection_client=True) as client:
        connection = client.connection
        connection.send_packed_command(connection.pack_commands([("READONLY",), *requests]))
        replies = [connection.read_response() for _ in range(1 + len(requests))]
    yield from zip(keys, zip(replies[1::2], replies[2::2], strict=True), strict=True)


def test_reads_from_replicas_of_another_kind(mixed: MixedCluster) -> None:
    with client_of(mixed, "valkey", load_balancing_strategy=LoadBalancingStrategy.RANDOM_REPLICA) as cluster:
        for number in range(60):
            cluster.set(f"spread:{number}", number)
            until(lambda number=number: cluster.get(f"spread:{number}") == b"%d" % number, "replicated")


def test_replica_changes_its_primary(mixed: MixedCluster) -> None:
    """A hashslot replica switches between primaries of each server kind, and returns to the first."""
    moving = mixed.nodes["hashslot-of-valkey"]
    for primary in ("redis", "hashslot", "valkey"):
        moving.client.execute_command("CLUSTER", "REPLICATE", mixed.ids[primary])
        leader = mixed.nodes[primary]
        until(lambda leader=leader: moving.info()["master_port"] == leader.port, "following")
        moving.until_caught_up(leader)
        assert moving.client.dbsize() == leader.client.dbsize()
        until(lambda: all_equal({name: members(client) for name, client in mixed.clients().items()}), "agreed")


# Moving one slot manually ---------------------------------------------------------------------------------------------


@pytest.mark.parametrize(("giver", "taker"), [("hashslot", "valkey"), ("valkey", "hashslot"), ("redis", "hashslot")])
def test_slot_moves_between_servers_with_setslot(mixed: MixedCluster, giver: str, taker: str) -> None:
    """Clients get ASK during the move and MOVED afterward, and all views agree. The slot then moves back."""
    give, take = mixed.nodes[giver], mixed.nodes[taker]
    count = ("CLUSTER", "COUNTKEYSINSLOT")
    slot = next(one for one in range(*SLOTS[giver]) if not give.client.execute_command(*count, one))
    key = next(b"{%d}" % number for number in range(300_000) if key_slot(b"%d" % number) == slot)
    take.client.execute_command("CLUSTER", "SETSLOT", slot, "IMPORTING", mixed.ids[giver])
    give.client.execute_command("CLUSTER", "SETSLOT", slot, "MIGRATING", mixed.ids[taker])
    with pytest.raises(redis.exceptions.AskError) as asked:
        give.client.execute_command("GET", key)
    assert (asked.value.slot_id, asked.value.port) == (slot, take.port)
    with client_of(mixed, giver) as cluster:
        assert cluster.set(key, "written through ASK")
    for node in (take, give):
        node.client.execute_command("CLUSTER", "SETSLOT", slot, "NODE", mixed.ids[taker])
    until(lambda: owner_everywhere(mixed, slot, take.port), "owned by the taker in all views")
    assert take.client.execute_command("GET", key) == b"written through ASK"
    assert take.client.execute_command("DEL", key) == 1
    take.client.execute_command("CLUSTER", "SETSLOT", slot, "MIGRATING", mixed.ids[giver])
    give.client.execute_command("CLUSTER", "SETSLOT", slot, "IMPORTING", mixed.ids[taker])
    for node in (give, take):
        node.client.execute_command("CLUSTER", "SETSLOT", slot, "NODE", mixed.ids[giver])
    until(lambda: owner_everywhere(mixed, slot, give.port), "owned by the giver again")
    mixed.until_healthy()


# Failures -------------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("victims", [*([kind] for kind in KINDS), ["hashslot-of-redis", "redis-of-hashslot"]], ids=" ".join)
def test_killed_nodes_are_seen_by_all_and_come_back(mixed: MixedCluster, victims: list[str]) -> None:
    ids = {name: mixed.ids[name] for name in victims}
    before = members(mixed.nodes["valkey-of-hashslot"].client)
    killed = time.monotonic()
    for name in victims:
        mixed.remove(name)
    survivors = mixed.clients()
    try:
        # A failure is suspected after the node timeout. Agreement takes one more round of gossip.
        for name in victims:
            until(
                lambda name=name: all_report_flag(survivors, ids[name], "fail"),
                f"{name} seen as failed",
                2 * NODE_TIMEOUT_S + 8,
            )
        took = time.monotonic() - killed
        assert took > NODE_TIMEOUT_S * 0.9, f"declared dead after {took:.1f} s, before the timeout"
        if victims[0] in KINDS:
            until(lambda: all_states(survivors) == {"fail"}, "down, for want of slots")
            assert members(survivors["hashslot-of-valkey"])[ids[victims[0]]][2] == before[ids[victims[0]]][2]
            down = next(iter(survivors.values()))
            with pytest.raises(redis.RedisError, match="cluster is down"):
                down.execute_command("GET", "x")
        else:
            assert all_states(survivors) == {"ok"}
    finally:
        mixed.restart(*victims)
    mixed.until_healthy()
    assert {name: mixed.ids[name] for name in victims} == ids
    with client_of(mixed, victims[0]) as cluster:
        for number in range(50):
            assert cluster.set(f"after:{number}", number)


def all_report_flag(clients: dict[str, Any], node_id: str, flag: str) -> bool:
    """Assert that all `clients` report `flag` for the node `node_id`, and return True."""
    for name, client in clients.items():
        flags = next(fields[2] for fields in nodes_lines(client) if fields[0] == node_id).split(",")
        assert flag in flags, f"{name} says {flags}"
    return True


def all_states(clients: dict[str, Any]) -> set[str]:
    return {cluster_info(client)["cluster_state"] for client in clients.values()}


# Adding and removing nodes --------------------------------------------------------------------------------------------


def test_newcomers_are_met_and_forgotten(mixed: MixedCluster) -> None:
    """A new node of each kind meets one node of another kind and becomes known to all. After FORGET, none comes back."""
    names = {kind: f"{kind}-newcomer" for kind in KINDS}
    ids: dict[str, str] = {}
    try:
        for kind, host in zip(KINDS, [*KINDS[1:], KINDS[0]], strict=True):
            newcomer = mixed.add(kind, names[kind])
            mixed.nodes[host].client.execute_command("CLUSTER", "MEET", "127.0.0.1", newcomer.port)
        until(mixed.all_know_all, "known to all", 30)
        ids = {name: mixed.ids[name] for name in names.values()}
    finally:
        for name in names.values():
            mixed.remove(name)
    for client in mixed.clients().values():
        for node_id in ids.values():
            client.execute_command("CLUSTER", "FORGET", node_id)
    for known_by, client in mixed.clients().items():
        assert members(client).keys().isdisjoint(ids.values()), f"{known_by} still knows one"
    mixed.until_healthy()


@pytest.mark.parametrize("command", ["FORGET", "RESET"])
@pytest.mark.parametrize("kind", ["redis", "redis8"])
def test_redis_node_that_removes_a_newcomer_is_not_met_again(tmp_path: Path, kind: str, command: str) -> None:
    with ProcessCluster(tmp_path, [kind, "hashslot"], primaries=2, formed_by=None, timeout_ms=500) as pair:
        peer, newcomer = pair.nodes[0], pair.nodes[1]
        newcomer.client.execute_command("CLUSTER", "MEET", "127.0.0.1", peer.port)
        until(lambda: pair.ids[1] in members(peer.client), "joined")
        peer.client.execute_command("CLUSTER", command, *[pair.ids[1]] * (command == "FORGET"))

        def count_pings() -> int:
            return int(peer.client.execute_command("CLUSTER INFO").get("cluster_stats_messages_ping_received", 0))

        goal = count_pings() + 30  # At eight pings per node timeout, this outlasts a handshake timeout.
        until(lambda: count_pings() >= goal, "pinged")
        assert list(members(peer.client)) == [pair.ids[0]]
