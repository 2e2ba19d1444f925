"""Requests that Valkey 9 or Redis 8.10 have added, and tokens that end at a NUL byte, on real processes."""

import signal

import pytest
import redis

from tests.support.admin_tool import run
from tests.support.processes.cluster import ProcessCluster
from tests.support.processes.polling import until
from tests.support.processes.servers import start

pytestmark = pytest.mark.real

LIBRARY = "#!lua name=lib\nredis.register_function('one', function() return 1 end)"
TERMINATED = (
    "SET k v NX~", "SET k NX~ XX~junk EX~ 100", "GET k", "SET k v XY~", "EXPIRE k 200 GT~", "TTL k", "ZADD z CH~ 1 NX~ 2 b",
    "ZRANGE z 0 -1 REV~ WITHSCORES~", "RPUSH l LEFT~ b", "LMOVE l m LEFT~ RIGHT~", "LINSERT m BEFORE~ LEFT~ c",
    "SORT m ALPHA~", "XADD x MAXLEN~ 5 1 MAXLEN~ v", "XREAD COUNT~ 1 STREAMS x 0", "SCAN 0 MATCH~ z COUNT~ 100",
    "CLIENT NO-EVICT ON~", "GET~ k",
)  # fmt: skip


def ask(node, *request):
    """Return the RESP2 reply to `request`, or the first word of its error."""
    with node.connect(protocol=2) as client:
        client.response_callbacks.clear()
        try:
            return client.execute_command(*request)
        except redis.ResponseError as error:
            return str(error).split()[0]


def count_published(node):
    """Return the number of PUBLISH messages that `node` has received on the bus."""
    return int(node.client.cluster("INFO").get("cluster_stats_messages_publish_received", 0))


def test_token_ends_at_a_nul_byte_and_values_keep_theirs(tmp_path):
    with (
        start("hashslot", tmp_path, "--appendonly", "yes", "--appendfsync", "always") as ours,
        start("valkey", tmp_path) as theirs,
    ):
        for text in TERMINATED:
            request = [arg.replace("~", "\0").encode() for arg in text.split()]
            assert ask(ours, *request) == ask(theirs, *request), text
        logged = b"".join(path.read_bytes() for path in ours.directory.glob("appendonlydir/*.incr.aof"))
        assert b"CH\r\n" in logged and b"CH\0" not in logged
        assert ask(ours, "SORT", "m", "ALPHA", "STORE\0", "unchecked") == "syntax"


def test_redis_7_replica_follows_the_moves_of_redis_8_10(tmp_path):
    with start("hashslot", tmp_path) as primary, start("redis", tmp_path) as replica:
        replica.client.replicaof("127.0.0.1", primary.port)
        replica.until_in_sync()
        with primary.connect() as client:
            blocked = client.connection_pool.get_connection()
            blocked.send_command(*["BLMOVEM", "a", "b", "LEFT", "LEFT", "0", "EXACTLY", "3", "BULK"])
            for element in "1234":
                until(lambda: element == "4" or primary.client.info("clients")["blocked_clients"], "blocked")  # noqa: B023
                primary.client.rpush("a", element)
            assert blocked.read_response() == [b"1", b"2", b"3"]
        assert primary.client.lmovem("b", "b", "RIGHT", "RIGHT", count=9, mode="COUNT", ordering="OBO") == [b"3", b"2", b"1"]
        for key in "xy":
            primary.client.xadd(key, {"f": "v"})
        assert len(primary.client.xread({"x": 0, "y": 0}, max_count=1)) == 1
        replica.until_caught_up(primary)
        assert [replica.client.lrange(key, 0, -1) for key in "ab"] == [[b"4"], [b"3", b"2", b"1"]]


@pytest.fixture(params=["hashslot", "valkey"])
def trio(request, tmp_path):
    """Return a primary with all slots, an empty primary, and the replica of the latter."""
    kinds, settings = [request.param] * 3, {"repl-diskless-sync-delay": 0, "enable-debug-command": "yes"}
    with ProcessCluster(tmp_path, kinds, formed_by=None, settings=settings) as cluster:
        owner, empty, replica = cluster.servers
        ask(owner, "CLUSTER", "ADDSLOTSRANGE", 0, 16383)
        cluster.meet([(1, 0), (2, 0), (2, 1)])
        assert ask(replica, "CLUSTER", "REPLICATE", ask(empty, "CLUSTER", "MYID")) == b"OK"
        replica.until_in_sync()
        until(lambda: all(b"state:ok" in ask(node, "CLUSTER", "INFO") for node in cluster.servers), "ok")
        yield owner, empty, replica


def test_shard_without_slots_fails_over_and_its_replica_leaves_it_during_an_import(trio):
    owner, replica, target = trio
    until(lambda: b"slave" in ask(owner, "CLUSTER", "NODES"), "the role is known")
    assert ask(target, "CLUSTER", "FAILOVER") == b"OK"
    until(lambda: ask(replica, "ROLE")[0] == b"slave", "it has stepped down")
    replica.until_in_sync()
    ask(target, "FUNCTION", "LOAD", LIBRARY)

    ask(owner, "SET", "foo", 1)
    request = [
        "SYNCSLOTS",
        "ESTABLISH",
        "SOURCE",
        ask(owner, "CLUSTER", "MYID"),
        "NAME",
        "a" * 40,
        "SLOTSRANGE",
        12182,
        12182,
    ]
    with target.connect(protocol=2, single_connection_client=True) as source:
        source.execute_command("CLUSTER", *request)
        source.connection.send_command("SET", "foo", 1)
        until(lambda: ask(replica, "CLUSTER", "GETSLOTMIGRATIONS"), "the import is mirrored")
        assert b" flags=i " in ask(target, "CLIENT", "LIST")
        assert ask(replica, "CLUSTER", "REPLICATE", "NO", "ONE") == b"OK"
        assert ask(replica, "ROLE")[0] == b"master" and ask(replica, "FUNCTION", "LIST") == []
        assert ask(replica, "CLUSTER", "COUNTKEYSINSLOT", 12182) == 0
        assert b"failed" in ask(replica, "CLUSTER", "GETSLOTMIGRATIONS")[0]
    shard = ask(replica, "CLUSTER", "MYSHARDID")
    until(lambda: [len(each[3]) for each in ask(owner, "CLUSTER", "SHARDS") if each[5] == shard] == [1], "it has a shard")
    assert ask(owner, "CLUSTER", "REPLICATE", "NO", "ONE") == b"OK" and ask(owner, "GET", "foo") == b"1"


def test_status_and_debug_commands_of_a_cluster(trio):
    owner, empty, replica = trio
    ask(owner, "MSET", "{foo}1", 1, "{foo}2", 2)
    cursor, _ = ask(owner, "CLUSTERSCAN", 0, "MATCH", "{foo}*")
    cursor, keys = ask(owner, "CLUSTERSCAN", cursor, "MATCH", "{foo}*")
    assert (cursor, sorted(keys)) == (b"0", [b"{foo}1", b"{foo}2"])
    assert ask(owner, "CLUSTERSCAN", 0, "MATCH", "{foo}*", "SLOT", 1) == [b"0", []]
    for pattern in ("*{foo}", "{f?o}", "{}{foo}*", "\\{foo}*"):
        assert ask(owner, "CLUSTER", "KEYSLOT", ask(owner, "CLUSTERSCAN", 0, "MATCH", pattern)[0]) == 0

    ask(replica, "DEBUG", "DROP-CLUSTER-PACKET-FILTER", 6)
    until(lambda: b"slave" in ask(owner, "CLUSTER", "NODES"), "the role is known")
    ask(replica, "CLUSTER", "FAILOVER", "FORCE")
    until(lambda: b"auth-ack_sent" in ask(owner, "CLUSTER", "INFO"), "the vote is sent")
    ask(owner, "PUBLISH", "after", "the vote")
    until(lambda: b"publish_received" in ask(replica, "CLUSTER", "INFO"), "later messages have arrived")
    assert ask(replica, "ROLE")[0] == b"slave"

    target = ask(empty, "CLUSTER", "MYID")
    empty.kill(signal.SIGSTOP)
    assert (
        ask(owner, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE\0", 1, 2, "NODE\0", target, "SLOTSRANGE\0", 5, 5, "NODE", target)
        == b"OK"
    )
    until(lambda: ask(owner, "CLIENT", "LIST").count(b" flags=E ") == 2, "the exports are listed")
    assert ask(owner, "CLIENT", "KILL", "FLAGS", "E") == 2
    until(lambda: all(b"failed" in job for job in ask(owner, "CLUSTER", "GETSLOTMIGRATIONS")), "the exports have failed")
    assert ask(owner, "CLIENT", "LIST", "FLAGS", "E") == b""

    with owner.connect(protocol=2) as client:
        client.response_callbacks.clear()
        transaction = client.pipeline().config_set("cluster-announce-port", 1234).execute_command("CLUSTER", "SLOTS")
        assert transaction.execute()[1][0][2][1] == 1234


def test_packet_filter_minus_2_drops_every_message(trio):
    owner, empty, _ = trio
    with empty.connect() as client, client.pubsub() as subscriber:
        subscriber.subscribe("news")
        assert subscriber.get_message(timeout=5)["type"] == "subscribe"
        for packet_filter, text in ((-1, "before"), (-2, "dropped"), (-1, "after")):
            ask(empty, "DEBUG", "DROP-CLUSTER-PACKET-FILTER", packet_filter)
            count = count_published(empty)
            ask(owner, "PUBLISH", "news", text)
            until(lambda: count_published(empty) > count, "it has arrived")  # noqa: B023
        assert [subscriber.get_message(timeout=5)["data"] for _ in range(2)] == [b"before", b"after"]


def test_add_node_copies_functions_to_an_older_server_and_keeps_redis_8_from_valkey(tmp_path):
    with ProcessCluster(tmp_path, ["valkey", "redis", "redis8"], formed_by=None) as cluster:
        valkey, redis7, redis8 = cluster.servers
        assert "cannot share" in run("create", valkey.address, redis8.address, "--allow-few", "--yes", status=1).stderr
        ask(valkey, "CLUSTER", "ADDSLOTSRANGE", 0, 16383), ask(valkey, "FUNCTION", "LOAD", LIBRARY)
        assert "cannot share" in run("add-node", redis8.address, valkey.address, "--yes", status=1).stderr
        run("add-node", redis7.address, valkey.address, "--yes")
        assert b"lib" in ask(redis7, "FUNCTION", "LIST")[0]
