"""What the clients of a synchronous shard see while a replica does not acknowledge, on real processes."""

import contextlib
import signal
import time
from concurrent.futures import ThreadPoolExecutor

import psutil
import pytest
import redis

from hashslot.node.native.choice import NATIVE
from tests.support.processes.cluster import ProcessCluster
from tests.support.processes.polling import until

pytestmark = pytest.mark.real

PRIMARY, REPLICA, SECOND_REPLICA = 0, 1, 2
TIMEOUT_MS = 60_000
"""So long that a suspended replica stays in the in-sync set, and replies wait for as long as a test needs."""
SETTINGS = {"sync-eligible": "yes", "appendonly": "yes", "notify-keyspace-events": "E$"}


@pytest.fixture(scope="module")
def shard(tmp_path_factory):
    options = {"primaries": 1, "timeout_ms": TIMEOUT_MS, "settings": SETTINGS}
    with ProcessCluster(tmp_path_factory.mktemp("sync"), ["hashslot"] * 3, formed_by="files", **options) as nodes:
        yield nodes


@pytest.fixture
def nodes(shard):
    """The shared shard of three nodes, empty and in sync."""
    shard.execute(PRIMARY, "FLUSHALL")
    yield shard
    for node in shard.all:
        if shard.is_running(node):
            shard.signal(node, signal.SIGCONT)
        else:
            shard.start(node)
        until(lambda node=node: shard.execute(node, "PING"), "answering")
    configure(shard, "min-sync-replicas", 0, "target-sync-replicas", -1, "sync-eligible", "yes")
    shard.until_healthy()


@pytest.fixture
def connect(nodes):
    """A function that opens a connection on which requests can be sent without waiting for their replies."""
    with contextlib.ExitStack() as stack:

        def connect(node=PRIMARY, protocol=2):
            connection = redis.Connection(*nodes.addresses[node], socket_timeout=20, protocol=protocol)
            connection.connect()
            stack.callback(connection.disconnect)
            return connection

        yield connect


def configure(nodes, *settings):
    for node in nodes.all:
        nodes.execute(node, "CONFIG", "SET", *settings)


def count_calls(nodes, command, node=PRIMARY):
    return nodes.info(node, "commandstats").get(f"cmdstat_{command.lower()}", {"calls": 0})["calls"]


def send(nodes, connection, *requests, node=PRIMARY):
    """Send the `requests`, each a line of text, as one pipeline, and wait until `node` has run the last."""
    commands = [request.split()[0] for request in requests]
    wanted = count_calls(nodes, commands[-1], node) + commands.count(commands[-1])
    connection.send_packed_command(connection.pack_commands([request.split() for request in requests]))
    until(lambda: count_calls(nodes, commands[-1], node) >= wanted, f"done with {requests[-1]}")


def is_waiting(nodes, connection, node=PRIMARY):
    """Return whether `connection` has received nothing, although `node` has answered a later request."""
    assert nodes.execute(node, "PING")
    return not connection.can_read(0)


def until_members(nodes, count):
    """Wait until the primary has `count` replicas in its in-sync set, and return them."""
    until(lambda: nodes.info(PRIMARY)["sync_replicas"] == count, f"left with {count} in-sync replicas")
    return fetch_members(nodes, PRIMARY)


def fetch_members(nodes, node):
    """Return the replicas that the INFO of `node` lists as the in-sync set."""
    listed = str(nodes.info(node).get("sync_replica_ids"))
    return [each for each in nodes.all if nodes.ids[each] in listed]


# Waiting for the commit -----------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("line", "reply"),
    [("GET k", b"new"), ("SETNX k other", 0), ("EXISTS k", 1), ("DBSIZE", 1), ("KEYS *", [b"k"]), ("RANDOMKEY", b"k")],
)
def test_write_and_the_reads_that_reveal_it_wait_for_every_replica(nodes, connect, line, reply):
    writer, reader = connect(), connect()
    nodes.signal(REPLICA, signal.SIGSTOP)
    send(nodes, writer, "SET k new")
    send(nodes, reader, line)
    assert is_waiting(nodes, writer) and is_waiting(nodes, reader)
    nodes.signal(REPLICA, signal.SIGCONT)
    assert (writer.read_response(), reader.read_response()) == (b"OK", reply)


@pytest.mark.parametrize("requests", [("PING", "GET k"), ("GET k", "PING")])
def test_read_waits_in_a_pipeline_with_a_command_that_need_not(nodes, connect, requests):
    reader = connect()
    nodes.signal(REPLICA, signal.SIGSTOP)
    send(nodes, connect(), "SET k new")
    send(nodes, reader, *requests)
    assert is_waiting(nodes, reader)
    nodes.signal(REPLICA, signal.SIGCONT)
    assert {reader.read_response() for _ in requests} == {b"PONG", b"new"}


def test_handshakes_info_and_cluster_commands_are_answered_while_a_write_waits(nodes, connect):
    writer = connect()
    nodes.signal(REPLICA, signal.SIGSTOP)
    send(nodes, writer, "SET k new")
    assert nodes.execute(PRIMARY, "PING") and nodes.execute(PRIMARY, "SELECT", 0) and nodes.execute(PRIMARY, "TIME")
    info = nodes.info(PRIMARY)
    assert info["sync_committed_offset"] < info["master_repl_offset"]
    assert all(nodes.execute(PRIMARY, "CLUSTER", name) for name in ("INFO", "NODES", "SLOTS", "SHARDS"))
    assert is_waiting(nodes, writer)
    nodes.signal(REPLICA, signal.SIGCONT)
    assert writer.read_response() == b"OK"
    assert nodes.info(PRIMARY)["sync_committed_offset"] >= info["master_repl_offset"]


@pytest.mark.parametrize("protocol", [2, 3])
@pytest.mark.parametrize(
    ("channel", "requests", "message"),
    [("__keyevent@0__:set", ["SET k new"], b"k"), ("news", ["MULTI", "INCR k", "PUBLISH news hello", "EXEC"], b"hello")],
    ids=["keyspace event", "PUBLISH in MULTI"],
)
def test_messages_about_a_write_wait_for_its_commit(nodes, connect, protocol, channel, requests, message):
    subscriber = connect(protocol=protocol)
    send(nodes, subscriber, f"SUBSCRIBE {channel}")
    assert subscriber.read_response(push_request=True)[0] == b"subscribe"
    nodes.signal(REPLICA, signal.SIGSTOP)
    send(nodes, connect(), *requests)
    assert is_waiting(nodes, subscriber)
    nodes.signal(REPLICA, signal.SIGCONT)
    assert subscriber.read_response(push_request=True) == [b"message", channel.encode(), message]


def test_blocked_client_gets_its_element_only_after_the_commit(nodes, connect):
    blocked = connect()
    blocked.send_command("BLPOP", "queue", 0)
    until(lambda: nodes.info(PRIMARY, "clients")["blocked_clients"], "blocked")
    nodes.signal(REPLICA, signal.SIGSTOP)
    send(nodes, connect(), "RPUSH queue job")
    until(lambda: not nodes.info(PRIMARY, "clients")["blocked_clients"], "woken")
    assert is_waiting(nodes, blocked)
    nodes.signal(REPLICA, signal.SIGCONT)
    assert blocked.read_response() == [b"queue", b"job"]


def test_replica_reveals_a_write_only_after_the_commit(nodes, connect):
    reader = connect(REPLICA)
    send(nodes, reader, "READONLY", node=REPLICA)
    assert reader.read_response() == b"OK"
    nodes.signal(SECOND_REPLICA, signal.SIGSTOP)
    send(nodes, connect(), "SET k new")
    until(lambda: nodes.info(REPLICA, "keyspace"), "applied on the replica")
    send(nodes, reader, "GET k", node=REPLICA)
    assert is_waiting(nodes, reader, REPLICA)
    nodes.signal(SECOND_REPLICA, signal.SIGCONT)
    assert reader.read_response() == b"new"


def test_planned_failover_begins_after_the_held_writes_are_committed(nodes, connect):
    writer = connect()
    nodes.signal(SECOND_REPLICA, signal.SIGSTOP)
    send(nodes, writer, "SET k new")
    nodes.execute(REPLICA, "CLUSTER", "FAILOVER")
    until(lambda: nodes.info(PRIMARY, "clients")["paused_actions"] == "write", "paused")
    for node in (REPLICA, PRIMARY) * 10:  # More round trips than a failover takes.
        assert nodes.info(node)["role"] == ("master" if node == PRIMARY else "slave")
    nodes.signal(SECOND_REPLICA, signal.SIGCONT)
    assert writer.read_response() == b"OK"
    until(lambda: nodes.info(REPLICA).get("sync_replicas") == 2 and nodes.info(PRIMARY)["role"] == "slave", "failed over")
    nodes.until_healthy()
    nodes.execute(PRIMARY, "CLUSTER", "FAILOVER")
    until(lambda: nodes.info(PRIMARY)["role"] == "master", "failed back")


# Errors ---------------------------------------------------------------------------------------------------------------


def test_writes_are_refused_below_min_sync_replicas_while_reads_continue(nodes):
    configure(nodes, "min-sync-replicas", 2)
    assert nodes.execute(PRIMARY, "SET", "k", "old")
    nodes.kill(REPLICA)
    assert until_members(nodes, 1) == [SECOND_REPLICA]
    with pytest.raises(redis.ResponseError, match=r"^NOREPLICAS"):
        nodes.execute(PRIMARY, "SET", "k", "refused")
    assert nodes.execute(PRIMARY, "GET", "k") == b"old"
    nodes.start(REPLICA)
    until_members(nodes, 2)
    assert nodes.execute(PRIMARY, "SET", "k", "new")


def test_each_held_request_gets_an_error_and_the_connection_stays_open(nodes, connect):
    configure(nodes, "min-sync-replicas", 2)
    client, requests = connect(), ["SET k 1", "INCR k", "LRANGE none 0 -1", "HSET h f v", "HGETALL h", "GET k"]
    nodes.signal(REPLICA, signal.SIGSTOP)
    send(nodes, client, *requests)
    nodes.kill(REPLICA)
    for request in requests:
        with pytest.raises(redis.ResponseError) as error:
            client.read_response()
        is_write = request.startswith(("SET", "INCR", "HSET"))
        assert str(error.value).startswith("UNCOMMITTED") if is_write else error.type is redis.exceptions.TryAgainError
    send(nodes, client, "ECHO open")
    assert client.read_response() == b"open"


def test_redis_cluster_client_does_not_repeat_an_uncommitted_write(nodes):
    configure(nodes, "min-sync-replicas", 2)
    with redis.RedisCluster(*nodes.addresses[PRIMARY], socket_timeout=20) as client, ThreadPoolExecutor(1) as pool:
        assert client.incr("k") == 1
        calls = count_calls(nodes, "INCRBY")
        nodes.signal(REPLICA, signal.SIGSTOP)
        reply = pool.submit(client.incr, "k")
        until(lambda: count_calls(nodes, "INCRBY") > calls, "done with the write")
        nodes.kill(REPLICA)
        with pytest.raises(redis.ResponseError, match=r"^UNCOMMITTED"):
            reply.result()
        assert client.get("k") == b"2"


# Settings and monitoring ----------------------------------------------------------------------------------------------


def test_target_of_one_waits_for_one_replica_and_replaces_it_with_the_other(nodes):
    configure(nodes, "target-sync-replicas", 1)
    (member,) = until_members(nodes, 1)
    spare = REPLICA + SECOND_REPLICA - member
    assert nodes.execute(PRIMARY, "SET", "k", "both running")
    nodes.signal(spare, signal.SIGSTOP)
    assert nodes.execute(PRIMARY, "SET", "k", "without the spare")
    nodes.signal(spare, signal.SIGCONT)
    nodes.kill(member)
    until(lambda: until_members(nodes, 1) == [spare], "replaced by the spare")
    assert nodes.execute(PRIMARY, "SET", "k", "with the spare")


@pytest.mark.parametrize(("setting", "off", "on"), [("sync-eligible", "no", "yes"), ("target-sync-replicas", 0, -1)])
def test_config_set_turns_the_mode_off_and_on(nodes, connect, setting, off, on):
    configure(nodes, setting, off)
    until(lambda: nodes.info(PRIMARY).get("sync_state", "off") == "off", "off")
    assert fetch_members(nodes, PRIMARY) == []
    nodes.signal(REPLICA, signal.SIGSTOP)
    assert nodes.execute(PRIMARY, "SET", "k", "asynchronous")
    nodes.signal(REPLICA, signal.SIGCONT)

    configure(nodes, setting, on)
    nodes.until_healthy()
    writer = connect()
    nodes.signal(REPLICA, signal.SIGSTOP)
    send(nodes, writer, "SET k synchronous")
    assert is_waiting(nodes, writer)
    nodes.signal(REPLICA, signal.SIGCONT)
    assert writer.read_response() == b"OK"


def test_info_shows_the_in_sync_set(nodes):
    before = nodes.info(PRIMARY)
    assert (before["sync_state"], before["sync_replicas"], before["sync_warnings"]) == ("active", 2, "")
    assert sorted(before["sync_replica_ids"].split()) == sorted([nodes.ids[1], nodes.ids[2]])
    assert nodes.info(REPLICA)["sync_state"] == "in-sync"

    nodes.kill(SECOND_REPLICA)
    until(lambda: fetch_members(nodes, REPLICA) == [REPLICA], "known to the replica")
    nodes.kill(REPLICA)
    assert nodes.execute(PRIMARY, "SET", "k", "alone")
    after = nodes.info(PRIMARY)
    assert (after["sync_state"], after["sync_replicas"], after["sync_warnings"]) == ("active", 0, "one-copy")
    assert after["sync_epoch"] > before["sync_epoch"]
    assert fetch_members(nodes, PRIMARY) == []
    assert "this shard has one copy" in nodes.read_log(PRIMARY)


def test_pause_of_the_process_does_not_end_a_script_without_loops_halfway(nodes, connect):
    script = "redis.call('decrby', KEYS[1], 30) " + "cjson.decode(redis.call('get', KEYS[3])) " * 6
    script += "return redis.call('incrby', KEYS[2], 30)"
    keys, writer = ["{a}from", "{a}to", "{a}json"], connect()
    count = 1_000_000 if NATIVE else 30_000  # The Python engine's cjson is written in Lua.
    nodes.execute(PRIMARY, "SET", keys[2], str(list(range(count))))
    process = psutil.Process(nodes.info(PRIMARY, "server")["process_id"])
    cpu_s = process.cpu_times().user
    writer.send_command("EVAL", script, 3, *keys)
    until(lambda: process.cpu_times().user > cpu_s + 0.1, "in the script", interval_s=0.002)
    nodes.signal(PRIMARY, signal.SIGSTOP)
    time.sleep(5.2)  # Longer than such a script may compute.
    nodes.signal(PRIMARY, signal.SIGCONT)
    assert writer.read_response() == 30
