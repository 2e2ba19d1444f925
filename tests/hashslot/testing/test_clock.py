"""The adjustable clock of `Cluster` and `Server`, moved by their methods and by freezegun and time-machine."""

import time
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta

import pytest

from hashslot import Cluster, Server
from tests.support.processes.polling import until
from tests.support.tools import require_library

pytestmark = pytest.mark.real

NEW_YEAR = datetime(2024, 1, 1, tzinfo=UTC)
NEW_YEAR_S = int(NEW_YEAR.timestamp())


def read_all_clocks(servers):
    return {
        tuple(map(int, reply)) for (reply,) in servers._parts.group.execute(servers._parts.group.reachable_nodes, ["TIME"])
    }


def start_blpop(pool, servers, client, timeout):
    blocked = pool.submit(client.blpop, "queue", timeout)
    until(lambda: servers._parts.group.fetch_info(servers.node("queue"), "clients")["blocked_clients"] == "1", "blocked")
    return blocked


def test_advance_expires_keys_and_fields_at_once(servers):
    with servers.get_client() as client:
        client.mset({f"{{a}}{number}": 1 for number in range(700)})
        pipeline = client.pipeline(transaction=False)
        for number in range(700):
            pipeline.expire(f"{{a}}{number}", 3600)
        pipeline.execute()
        client.hset("{a}hash", mapping={"short": 1, "long": 2})
        client.hexpire("{a}hash", 3600, "short")
        servers.advance(timedelta(minutes=30))
        assert 1700 < client.ttl("{a}0") <= 1800
        servers.advance(1801)
        assert servers._parts.group.execute([servers.node("a")], ["DBSIZE"]) == [[1]]
        assert client.hkeys("{a}hash") == [b"long"]


def test_advance_expires_any_number_of_keys(server):
    with server.get_client() as client:
        client.eval("for n = 1, 100000 do redis.call('SET', n, 1, 'EX', 60) end", 0)
        server.advance(61)
        assert client.dbsize() == 0


def test_frozen_clock_gives_exact_times_on_all_nodes(servers):
    servers.freeze(NEW_YEAR)
    with servers.get_client() as client:
        client.set("a", 1, exat=NEW_YEAR_S + 60)
        client.set("idle", 1)
        client.object("idletime", "idle")
        servers.advance(10.5)
        assert client.pttl("a") == 49_500
        assert client.xadd("stream", {"a": 1}) == b"%d-0" % (NEW_YEAR_S * 1000 + 10_500)
        client.xgroup_create("stream", "group", "0")
        client.xreadgroup("group", "consumer", {"stream": ">"})
        servers.advance(30)
        assert client.xpending_range("stream", "group", "-", "+", 1)[0]["time_since_delivered"] == 30_000
        assert client.object("idletime", "idle") in (40, 41)
        assert client.eval("return redis.call('TIME')[1]", 1, "a") == b"%d" % (NEW_YEAR_S + 40)
    assert read_all_clocks(servers) == {(NEW_YEAR_S + 40, 500_000)} and servers.time() == NEW_YEAR_S + 40.5
    servers.set_time("2030-01-01T00:00:00Z")
    assert read_all_clocks(servers) == {(1_893_456_000, 0)}
    servers.unfreeze()
    until(lambda: min(read_all_clocks(servers)) > (1_893_456_000, 0), "running again")
    before = time.time()
    servers.reset()
    assert all(before - 1 <= seconds <= time.time() for seconds, _ in read_all_clocks(servers))


def test_blocked_command_times_out_by_the_servers_clock(servers):
    with servers.get_client(socket_timeout=30) as client, ThreadPoolExecutor(1) as pool:
        blocked = start_blpop(pool, servers, client, 3600)
        servers.freeze(NEW_YEAR)  # Going back does not add years to the timeout.
        servers.advance(3000)
        assert servers._parts.group.fetch_info(servers.node("queue"), "clients")["blocked_clients"] == "1"
        servers.advance(601)
        assert blocked.result(20) is None


def test_clock_survives_failovers_and_restarts(servers):
    servers.freeze(NEW_YEAR)
    with servers.get_client() as client:
        client.set("a", 1, ex=60)
        servers.kill("a")
        servers.advance(10)
        servers.heal()
        servers.pause(servers.nodes[-1], failover=False)
        servers.advance(10)
        servers.heal()
        assert client.ttl("a") == 40
    assert read_all_clocks(servers) == {(NEW_YEAR_S + 20, 0)}


def test_clock_does_not_affect_leases_or_failure_detection():
    with Cluster(nodes=2, replicas=0, cluster_replica_no_failover=False, timeout=60) as cluster:
        for change in (lambda: cluster.advance(10**8), lambda: cluster.freeze(NEW_YEAR)):
            pongs = cluster._parts.group.execute(cluster.nodes[:1], ["CLUSTER", "INFO"])[0][0]
            change()
            cluster._parts.group.execute(cluster.nodes, ["REHEARSE", "TELL"])
            until(
                lambda before=pongs: cluster._parts.group.execute(cluster.nodes[:1], ["CLUSTER", "INFO"])[0][0] != before,
                "gossiping",
            )
            with cluster.get_client() as client:
                assert client.set("a", 1) and client.set("b", 1)
            assert not any(
                b"fail" in view.replace(b"nofailover", b"")
                for (view,) in cluster._parts.group.execute(cluster.nodes, ["CLUSTER", "NODES"])
            )


@pytest.mark.parametrize("call", [lambda s: s.advance(-1), lambda s: s.advance(float("nan")), lambda s: s.set_time(1e15)])
def test_invalid_time_is_refused(server, call):
    with pytest.raises(ValueError):
        call(server)


@pytest.fixture(scope="module")
def follower():
    with Server(follow_time=True) as running:
        yield running


@pytest.mark.parametrize("library", ["freezegun", "time_machine"])
def test_server_follows_a_mocked_clock(follower, library):
    module = require_library(library, library.replace("_", "-"))
    travel = module.freeze_time if library == "freezegun" else module.travel
    follower.reset()
    with follower.get_client(socket_timeout=30) as client:
        with travel(NEW_YEAR, tick=False) as clock:
            client.set("a", 1, exat=int(time.time()) + 60)
            (clock.tick if library == "freezegun" else clock.shift)(59)
            assert client.ttl("a") == 1
            assert client.blpop("queue", 0.05) is None, "timeouts still run in real time, as in fakeredis"
            with travel(NEW_YEAR - timedelta(days=1), tick=True):
                assert 86_400 <= client.ttl("a") <= 86_460
            assert client.ttl("a") == 1
            clock.move_to(NEW_YEAR + timedelta(seconds=61))
            assert client.get("a") is None
            follower.reset()
            assert client.time() == (NEW_YEAR_S + 61, 0)
        assert client.time()[0] >= int(time.time()) - 30


def test_libraries_are_left_unpatched_after_the_last_server(follower):
    api = require_library("freezegun.api", "freezegun")
    assert hasattr(api.FrozenDateTimeFactory.tick, "__wrapped__")
    follower.close()
    assert not hasattr(api.FrozenDateTimeFactory.tick, "__wrapped__")


def test_cluster_client_finds_the_new_primary_if_freezegun_is_told_to_ignore_it():
    freezegun = require_library("freezegun", "freezegun")
    cluster = Cluster(nodes=4, replicas=1)
    with cluster, freezegun.freeze_time(NEW_YEAR, ignore=["redis.cluster"]), cluster.get_client() as client:
        client.set("a", 1)
        cluster.kill("a")
        assert client.get("a") == b"1"
