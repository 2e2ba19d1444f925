"""The guarantees of `Connection` also hold for requests that take the native fast path."""

import socket
from contextlib import suppress
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest

from hashslot.cluster.slots import key_slot
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.node.net.clients.connection import Connection
from hashslot.node.protocol.resp import encode_request
from hashslot.node.replication.connected_replica import ReplicaPhase
from hashslot.node.replies.gate import FOREVER_NS
from hashslot.node.settings.compound_types import BufferLimit
from hashslot.node.state.client import SlowPathFlags
from tests.support.engines.connections import (
    ClientConnection,
    ServedNode,
    SocketClient,
    TransportClient,
    attach_replica,
    core,
)
from tests.support.fakes.connection_fakes import FakeLeaseCluster


@pytest.fixture(params=["native", "front", "plain"])
def served(request: pytest.FixtureRequest) -> ServedNode:
    kind = request.param
    return ServedNode(native=kind == "native", front=kind == "front", settings={"enable-debug-command": "yes"})


def native(**options: Any) -> tuple[ServedNode, SocketClient]:
    served = ServedNode(native=True, **options)
    wire = served.connect()
    assert isinstance(wire, SocketClient)
    return served, wire


def bulk(text: str) -> bytes:
    return b"$%d\r\n%b\r\n" % (len(text), text.encode())


# Counters are flushed before they are read ----------------------------------------------------------------------------


def calls(served: ServedNode, name: bytes) -> int:
    return served.node.commands.by_name[name].calls


def test_info_includes_earlier_requests_of_the_same_pipeline(served: ServedNode) -> None:
    wire, stats = served.connect(), served.node.stats
    before = calls(served, b"get")
    answer = wire.execute("SET k 1", "GET k", "GET none", "INFO commandstats", "INFO stats", "GET k")
    assert b"cmdstat_get:calls=%d," % (before + 2) in answer
    assert b"keyspace_hits:1\r\nkeyspace_misses:1\r\n" in answer
    assert (stats.keyspace_hits, calls(served, b"get"), served.node.rdb_saver.unsaved_changes) == (2, before + 3, 1)
    assert stats.net_output_bytes == len(answer) and stats.total_reads_processed == 1


def test_time_is_counted_for_each_command() -> None:
    served, wire = native()
    before = served.node.commands.by_name[b"mset"].nsec
    wire.execute("GET a", ["MSET", *(f"{number}" for number in range(3000))])
    assert 20_000 < served.node.commands.by_name[b"mset"].nsec - before < 1_000_000_000


def test_client_list_shows_last_command_and_idle_time(served: ServedNode) -> None:
    wire, other = served.connect(), served.connect()
    wire.execute("GET a", "SET a 1")
    served.now_ms += 5000
    listed = other.execute("CLIENT LIST").split(b"\n")
    assert [b" idle=5 " in line and b" cmd=set " in line for line in listed[2:4]] == [True, False]


def test_lrm_policy_counts_only_changes_as_accesses(served: ServedNode) -> None:
    wire = served.connect()
    wire.execute("CONFIG SET maxmemory-policy allkeys-lrm")
    keys = {"got": "GET got", "set": "SET set 2", "same": "SADD same a", "other": "SADD other b", "two": "MSET one 1 two 2"}
    wire.execute("SET got 1", "SET set 1", "SADD same a", "SADD other a", "SET two 1")
    served.now_ms += 3000
    served.node.set_time(served.now_ms)
    served.node.key_access.tick()
    wire.execute(*keys.values())
    idle = wire.execute(*(f"OBJECT IDLETIME {key}" for key in keys))
    assert idle == b":3\r\n:0\r\n:3\r\n:0\r\n:0\r\n"


# Observers of changes -------------------------------------------------------------------------------------------------


def test_a_watched_key_that_changes_fails_exec(served: ServedNode) -> None:
    wire, other = served.connect(), served.connect()
    wire.execute("WATCH k")
    other.execute("SET k 1")
    assert wire.execute("MULTI", "GET k", "EXEC") == b"+OK\r\n+QUEUED\r\n*-1\r\n"
    assert wire.execute("MULTI", "GET k", "EXEC") == b"+OK\r\n+QUEUED\r\n*1\r\n$1\r\n1\r\n"


def test_blocked_client_gets_the_pushed_element(served: ServedNode) -> None:
    wire, other = served.connect(), served.connect()
    assert wire.execute("BLPOP l 0", "GET k") == b""
    assert other.execute("SET k 1", "RPUSH l a b", "LLEN l") == b"+OK\r\n:2\r\n:1\r\n"
    assert wire.take() == b"*2\r\n$1\r\nl\r\n$1\r\na\r\n$1\r\n1\r\n"


def test_observed_and_unobserved_keys_stay_on_the_fast_path() -> None:
    served, wire = native()
    other = served.connect()
    other.execute("WATCH w", "BLPOP l 0")
    with patch.object(Connection, "serve", autospec=True, side_effect=Connection.serve) as in_python:
        assert wire.execute("SET k 1", "MSET a 1 b 2", "RPUSH m x", "DEL a b") == b"+OK\r\n+OK\r\n:1\r\n:2\r\n"
        assert wire.execute("MSET a 1 w 2", "DEL a") == b"+OK\r\n:1\r\n"
        assert not in_python.called


def test_keyspace_notifications_are_published(served: ServedNode) -> None:
    wire, other = served.connect(), served.connect()
    wire.execute("CONFIG SET notify-keyspace-events KA", "SUBSCRIBE __keyspace@0__:k")
    wire.take()
    other.execute("SET k 1", "GET k")
    assert wire.take() == b"*3\r\n" + bulk("message") + bulk("__keyspace@0__:k") + bulk("set")


def test_publish_is_delivered_natively() -> None:
    served, wire = native()
    listeners = [served.connect(), served.connect()]
    listeners[0].execute("SUBSCRIBE c")
    listeners[1].execute("HELLO 3", "SUBSCRIBE c other")
    message = bulk("message") + bulk("c") + bulk("hi")
    with patch.object(Connection, "serve", autospec=True, side_effect=Connection.serve) as in_python:
        assert wire.execute("PUBLISH c hi", "PUBLISH nobody hi", "GET k") == b":2\r\n:0\r\n$-1\r\n"
        assert not in_python.called
    assert [one.take() for one in listeners] == [b"*3\r\n" + message, b">3\r\n" + message]
    listeners[0].execute("PSUBSCRIBE c*")
    assert wire.execute("PUBLISH c hi") == b":3\r\n"
    assert listeners[0].take() == b"*3\r\n" + message + b"*4\r\n" + bulk("pmessage") + bulk("c*") + bulk("c") + bulk("hi")


def test_monitors_see_every_request(served: ServedNode) -> None:
    wire, other = served.connect(), served.connect()
    wire.execute("MONITOR")
    other.execute("SET k 1", "GET k")
    assert [line.rpartition(b"] ")[2] for line in wire.take().splitlines()] == [b'"SET" "k" "1"', b'"GET" "k"']


def test_slot_stats_are_the_same_on_both_engines() -> None:
    asked = ("SET {k}1 v", "GET {k}1", "get {k}2", "HSET {k}h f v", "HGETALL {k}h", "GETRANGE {k}1 0 0", "PING")
    asked += ("MULTI", "INCR {k}n", "PING", "LPOP {k}1", "OBJECT ENCODING {k}h", "EXEC", "SPUBLISH {k} text", "RPUSH {k}l x")
    asked += ("EVAL return(redis.call('incr',KEYS[1])) 1 {k}n", "EVAL return(redis.call('incr','other')) 1 {k}n")
    found = []
    for is_native in (True, False):
        served = ServedNode(native=is_native, clustered=True, settings={"cluster-slot-stats-enabled": "yes"})
        wire, worker, subscriber = served.connect(), served.connect(), served.connect()
        subscriber.execute("SSUBSCRIBE {k}")
        for chunks in ([asked], [[request] for request in asked]):
            worker.execute("BLPOP {k}l 0")
            answer = b"".join(wire.execute(*chunk) for chunk in chunks)
        metrics = served.node.slot_stats.get_metrics([key_slot(b"k")])
        assert metrics.pop(b"cpu-usec") >= [0] and len(answer) > 50
        found.append(metrics)
        with patch.object(Connection, "serve", autospec=True, side_effect=Connection.serve) as in_python:
            wire.execute(*asked)
            assert in_python.call_count == 0
    assert found[0] == found[1]


def test_hotkeys_sees_every_request() -> None:
    """HOTKEYS needs per-key counts, which the native engine does not keep."""
    served, wire = native(clustered=True, settings={"cluster-slot-stats-enabled": "yes"})
    wire.execute("HOTKEYS START METRICS 1 CPU")
    wire.execute("SET k 1", "GET k")
    assert served.node.slot_stats.counters is None
    size = len(encode_request([b"SET", b"k", b"1"]) + encode_request([b"GET", b"k"]))
    assert served.node.slot_stats.get_metrics([key_slot(b"k")])[b"network-bytes-in"] == [size]
    wire.execute("HOTKEYS STOP")
    assert served.node.slot_stats.counters is not None


def test_limits_of_small_collections_follow_the_configuration() -> None:
    _, wire = native()
    assert wire.execute("HSET h a 1", "OBJECT ENCODING h") == b":1\r\n" + bulk("listpack")
    assert wire.execute("CONFIG SET hash-max-listpack-entries 1", "HSET h b 1", "OBJECT ENCODING h").endswith(
        bulk("hashtable")
    )


def test_client_reply_skip_omits_one_reply(served: ServedNode) -> None:
    wire = served.connect()
    for _ in range(2):  # The second pass finds the commands in the name cache.
        assert wire.execute("CLIENT REPLY SKIP", "geT a", "eCho b", "geT c") == bulk("b") + b"$-1\r\n"


def test_replica_serves_readonly_clients_natively() -> None:
    served, wire = native(clustered=True)
    wire.execute("SET k 1")
    assert served.node.cluster is not None
    served.node.cluster.served_slots[:], served.node.cluster.readable_slots[:] = bytes(SLOT_COUNT), b"\1" * SLOT_COUNT
    served.node.flags.set(SlowPathFlags.REPLICA, True)
    with patch.object(Connection, "serve", autospec=True, side_effect=Connection.serve) as in_python:
        wire.execute("GET k")
        assert in_python.call_count == 1
        assert wire.execute("READONLY") == b"+OK\r\n"
        assert in_python.call_count == 1
        assert wire.execute("GET k", "PING") == bulk("1") + b"+PONG\r\n"
        assert in_python.call_count == 1
        wire.execute("SET k 2")
        assert in_python.call_count == 2


# Replication stream ---------------------------------------------------------------------------------------------------


def test_replies_are_sent_after_the_stream_they_depend_on() -> None:
    served, wire = native()
    served.node.replication.open_backlog()
    seen: list[tuple[int, bytes]] = []
    replication = served.node.replication
    served.before_stream = lambda: seen.append((replication.offset, wire.take()))
    wire.send(encode_request([b"set", b"k", b"1"]) + encode_request([b"GET", b"k"]))
    assert seen[0] == (replication.offset, b""), "the stream is sent before any reply"
    assert wire.take() == b"+OK\r\n$1\r\n1\r\n"
    assert replication.backlog is not None
    assert replication.backlog.read_from(1) == encode_request([b"SELECT", b"0"]) + encode_request([b"set", b"k", b"1"])
    assert wire.connection.client.write_offset == replication.offset


@pytest.mark.parametrize("size", [1, 50, 1000, 1 << 20])
def test_stream_is_the_same_whichever_engine_sends_it(size: int) -> None:
    """Replicas and the backlog get the same bytes from native sends, from Python, and from both in one iteration."""
    served, wire = native(settings={"slowlog-log-slower-than": "-1"})  # Logging a slow request passes the stream to Python.
    replication, stats = served.node.replication, served.node.stats
    served.node.config.repl_backlog_size = size
    served.service.time_slice_factor = 10_000  # On a busy machine, a chunk must still be served in one iteration.
    replication.open_backlog()
    replica, asked = attach_replica(served), []
    served.before_stream = lambda: asked.append(replication.offset)
    expected, got = encode_request([b"SELECT", b"0"]), b""
    for number in range(60):
        requests = [["SET", f"k{number}", "v" * (number * 7 % 90)], ["GET", "k1"], ["LPUSH", "list", "1"]][: 1 + number % 3]
        if number % 4 == 3:
            requests.append(["COPY", "k0", f"served by Python {number}", "DB", "0"])
        wire.execute(*requests)
        got += replica.take()
        expected += b"".join(encode_request([word.encode() for word in one]) for one in requests if one[0] != "GET")
        assert got == expected, "the stream has been sent when the writer gets its reply"
    backlog = replication.backlog
    assert backlog is not None and replication.offset == backlog.end_offset == len(expected)
    assert backlog.read_from(backlog.first_offset) == expected[-size:]
    assert wire.connection.client.write_offset == replication.offset == stats.net_repl_output_bytes
    assert len(asked) == 16, "Python sends only the first write and those that it executed"


def test_replies_wait_for_a_replica_that_does_not_read() -> None:
    lease = FakeLeaseCluster()
    served, wire = native(guard=lease.guard)
    served.node.replication.open_backlog()
    replica = attach_replica(served)
    assert wire.execute("SET k 1") == b"+OK\r\n" and replica.take()
    value, answers, rounds = "v" * 5000, 10, 0
    while answers == 10:
        answers = wire.execute(*[f"SET k {value}"] * 10).count(b"+OK")
        rounds += 1
        assert rounds < 1000
    assert wire.execute("GET none") == b"", "a held client is not read from"
    assert isinstance(replica, SocketClient) and len(replica.read_at_least(rounds * 50_000)) > rounds * 50_000
    served.node.replication.held_replies.set_stream_sent(sent=True)
    served.run_pending()
    assert wire.take() == b"+OK\r\n" * (10 - answers) + b"$-1\r\n"


def test_non_canonical_request_is_propagated_in_canonical_form() -> None:
    served, wire = native()
    served.node.replication.open_backlog()
    wire.send(b"*3\r\n$3\r\nSET\r\n$1\r\nk__$2\r\nab__")
    backlog = served.node.replication.backlog
    assert backlog is not None and backlog.read_from(1).endswith(encode_request([b"SET", b"k", b"ab"]))


def test_replies_wait_for_the_disk(served: ServedNode, tmp_path: Path) -> None:
    """With `appendfsync always`, this holds for write replies and for reads that reveal those writes."""
    node, io = served.node, served.harness.io
    for name, value in (("dir", str(tmp_path)), ("appendonly", "yes"), ("appendfsync", "always")):
        node.config.load(name, [value])
    node.aof.writer.slow_fsync_ms = 0  # As on a slow disk, fsyncs run in a thread.
    node.aof.start()

    def sync() -> None:
        """Run the work of the sync threads and deliver its results."""
        ended, io.pending_callbacks = io.pending_callbacks, []
        for then in ended:
            then()
        served.run_pending()

    while io.pending_callbacks:
        sync()
    wire, other = served.connect(), served.connect()
    assert wire.execute("SET k 1", "GET k") == b""
    assert other.execute("GET k") == b"", "no client sees a write that may still be lost"
    reads = not isinstance(wire, TransportClient) or wire.transport.reading
    assert not reads or wire.execute("SET k 2") == b""
    sync()
    assert other.take() == b"$1\r\n1\r\n"
    first = wire.take()
    assert first in (b"", b"+OK\r\n$1\r\n1\r\n"), "the second one is not on disk"
    assert reads or wire.execute("SET k 2") == b""
    while io.pending_callbacks:
        sync()
    assert first + wire.take() == b"+OK\r\n$1\r\n1\r\n+OK\r\n"
    assert wire.execute("GET k") == b"$1\r\n2\r\n", "there is nothing to wait for"


# Lease ----------------------------------------------------------------------------------------------------------------


def test_nothing_is_executed_after_the_lease_ends() -> None:
    lease = FakeLeaseCluster()
    served, wire = native(guard=lease.guard)
    assert wire.execute("SET k 1") == b"+OK\r\n"
    lease.expire_lease()
    assert wire.execute("SET k 2") == b"" and served.harness.run("GET", "k") == b"1"
    lease.renew_lease(owned=1)
    served.run_pending()
    assert wire.take() == b"+OK\r\n" and served.harness.run("GET", "k") == b"2"
    assert wire.execute("GET k") == b"$1\r\n2\r\n"


@pytest.mark.parametrize("replaced", [False, True])
def test_unconfirmed_write_replies_are_held(replaced: bool) -> None:
    lease = FakeLeaseCluster()
    served, wire = native(guard=lease.guard)
    served.node.replication.open_backlog()
    lease.lose_confirmation()
    assert wire.execute("GET k") == b"$-1\r\n", "reads are served"
    assert wire.execute("SET k 1", "GET k") == b""
    wire.socket.sendall(encode_request([b"GET", b"k"]))
    served.run_pending()
    assert wire.take() == b"", "a held client is not read from"
    lease.reply_deadline_ms, lease.myself.is_primary = None, not replaced
    lease.guard.refresh()
    assert lease.guard.reply_until_ns == FOREVER_NS
    served.run_pending()
    served_natively = wire.connection.client.get_native_totals()[2]
    assert wire.take() == (b"" if replaced else b"+OK\r\n$1\r\n1\r\n$1\r\n1\r\n") and wire.ended is replaced
    assert served_natively == (3 if replaced else 4), "a held client stays on the fast path"


def test_client_that_disconnects_while_its_reply_is_held_is_dropped() -> None:
    lease = FakeLeaseCluster()
    served, wire = native(guard=lease.guard)
    served.node.replication.open_backlog()
    lease.lose_confirmation()
    other = served.connect()
    assert wire.execute("SET k 1") == other.execute("SET k 2") == b""
    wire.connection.abort()
    served.run_pending()
    lease.reply_deadline_ms = None
    lease.guard.refresh()
    served.run_pending()
    assert other.take() == b"+OK\r\n" and other.execute("GET k") == b"$1\r\n2\r\n"


# Fairness, limits and disconnects -------------------------------------------------------------------------------------


def test_long_pipeline_does_not_starve_other_clients() -> None:
    served, greedy = native()
    other = served.connect()
    assert isinstance(other, SocketClient)
    data = encode_request([b"SET", b"k", b"v"]) * 100_000
    greedy.socket.setblocking(True)
    greedy.socket.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, len(data))
    greedy.socket.settimeout(0.2)
    with suppress(TimeoutError):
        greedy.socket.sendall(data)
    before = calls(served, b"set")
    other.socket.sendall(encode_request([b"PING"]))
    served.poller.poll()
    assert other.take() == b"+PONG\r\n" and 0 < calls(served, b"set") - before < 20_000


def test_all_clients_that_are_ready_at_once_are_served() -> None:
    """Some clients are read before earlier ones are served. Their input is neither lost nor mixed up."""
    served, first = native()
    wires = [first, *(served.connect() for _ in range(39))]
    expected = []
    for number, wire in enumerate(wires):
        assert isinstance(wire, SocketClient)
        value = str(number) * (1 if number % 5 else 3000)
        data = encode_request([b"SET", b"k%d" % number, value.encode()]) + encode_request([b"GET", b"k%d" % number])
        wire.socket.sendall(data if number % 7 else data + encode_request([b"ECHO", b"a"]) + b"*1\r\n$4\r\nPI")
        expected.append(b"+OK\r\n" + bulk(value) + (b"" if number % 7 else bulk("a")))
    served.run_pending()
    assert [wire.take() for wire in wires] == expected
    assert first.execute("PING")  # This completes a partial request with an error, which affects no other client.
    assert wires[1].execute("GET k39") == bulk("39")


def test_client_killed_in_the_same_iteration_is_not_served() -> None:
    served, wire = native()
    other, third = served.connect(), served.connect()
    assert isinstance(other, SocketClient) and isinstance(third, SocketClient)
    wire.socket.sendall(encode_request([b"CLIENT", b"KILL", b"ID", b"%d" % other.connection.client.id]))
    other.socket.sendall(encode_request([b"SET", b"k", b"1"]))
    third.socket.sendall(encode_request([b"GET", b"k"]))
    served.run_pending()
    assert (wire.take(), other.take(), third.take()) == (b":1\r\n", b"", b"$-1\r\n") and other.ended


def test_client_paused_in_the_same_iteration_loses_no_input() -> None:
    served, wire = native()
    other = served.connect()
    assert isinstance(other, SocketClient)
    wire.socket.sendall(encode_request([b"CLIENT", b"PAUSE", b"10000"]))
    other.socket.sendall(encode_request([b"SET", b"k", b"1"]))
    served.run_pending()
    assert wire.take() == b"+OK\r\n" and other.take() == b""
    served.node.pause.unpause_clients()
    other.connection.resume()
    served.run_pending()
    assert other.take() == b"+OK\r\n"


def test_client_that_does_not_read_is_disconnected_at_its_output_limit() -> None:
    served, wire = native()
    served.limit = BufferLimit(1_000_000, 0, 0)
    wire.execute(["SET", "k", "v" * 60_000])
    for _ in range(500):
        wire.send(encode_request([b"GET", b"k"]) * 4)
        if not served.connections:
            break
    assert not served.connections and served.node.stats.output_buffer_limit_disconnections == 1


def test_long_pipeline_buffers_little_more_than_the_output_limit() -> None:
    served, wire = native()
    served.limit = BufferLimit(5_000_000, 0, 0)
    wire.execute(["SET", "k", "v" * 900_000])
    held: list[int] = []

    def record_held(connection: Connection) -> None:
        held.append(connection.transport.get_write_buffer_size())
        check(connection)

    check = Connection.enforce_output_limit
    with patch.object(Connection, "enforce_output_limit", record_held):
        for _ in range(20):
            if served.connections:
                wire.send(encode_request([b"GET", b"k"]) * 100)
    assert not served.connections and 5_000_000 < max(held) < 7_000_000


def test_large_output_arrives_complete_and_in_order() -> None:
    _, wire = native()
    wire.execute(["SET", "k", "v" * 60_000])
    wire.send(encode_request([b"GET", b"k"]) * 300 + encode_request([b"PING"]))
    expected = bulk("v" * 60_000) * 300 + b"+PONG\r\n"
    assert wire.read_at_least(len(expected)) == expected


def test_a_long_argument_is_served_natively(served: ServedNode) -> None:
    wire, value = served.connect(), "v" * 3_000_000
    data = encode_request([b"GET", b"k"]) + encode_request([b"SET", b"k", value.encode()]) + encode_request([b"GET", b"k"])
    with patch.object(Connection, "serve", autospec=True, side_effect=Connection.serve) as in_python:
        for start in range(0, len(data), 999_999):
            wire.send(data[start : start + 999_999])
        assert not in_python.called
    expected = b"$-1\r\n+OK\r\n" + bulk(value)
    assert (wire.read_at_least(len(expected)) if isinstance(wire, SocketClient) else wire.take()) == expected


@pytest.mark.parametrize(
    ("setting", "answer"),
    [("proto-max-bulk-len", b"-ERR Protocol error: invalid bulk length\r\n"), ("client-query-buffer-limit", b"")],
)
def test_an_argument_beyond_the_limits_ends_the_connection(setting: str, answer: bytes) -> None:
    served, wire = native(settings={setting: "1048576"})
    wire.send(b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$5000000\r\n" + b"v" * 100_000)
    for _ in range(12):
        wire.send(b"v" * 100_000)
    assert wire.take() == answer and wire.ended and not served.connections


@pytest.mark.parametrize("late", ["CLIENT KILL ID 3", "CLIENT KILL TYPE normal SKIPME yes", "SHUTDOWN NOSAVE"])
def test_client_may_be_disconnected_at_any_time(late: str) -> None:
    served, wire = native()
    other = served.connect()
    other.send(encode_request([b"SET", b"k", b"1"])[:9])
    wire.socket.sendall(encode_request([b"GET", b"k"]))
    wire.execute("SET k 1", late, "GET k")
    wire.close()
    served.run_pending()
    other.close()
    served.run_pending()
    assert not served.connections


def test_quit_ends_a_pipeline(served: ServedNode) -> None:
    wire = served.connect()
    assert wire.execute("SET k 1", "QUIT", "SET k 2") == b"+OK\r\n+OK\r\n"
    assert is_closed(wire) and served.harness.run("GET", "k") == b"1"


def is_closed(wire: ClientConnection) -> bool:
    wire.take()
    return wire.ended


def test_half_closed_client_still_gets_its_reply() -> None:
    served, wire = native()
    wire.socket.sendall(encode_request([b"PING"]))
    wire.socket.shutdown(socket.SHUT_WR)
    served.run_pending()
    assert wire.take() == b"+PONG\r\n" and is_closed(wire) and not served.connections


# Applying a primary's stream ------------------------------------------------------------------------------------------


def test_a_replica_applies_its_primarys_stream_natively() -> None:
    served, wire = native()
    node = served.node
    node.replication.open_backlog()
    client = served.harness.connect()
    client.is_primary, client.slow_path_flags = True, int(SlowPathFlags.FROM_PRIMARY)
    node.flags.set(SlowPathFlags.REPLICA, True)
    requests = [encode_request([b"SET", b"k", b"%d" % number]) for number in range(100)]
    data = (
        encode_request([b"PING"])
        + b"".join(requests)
        + encode_request([b"SELECT", b"1"])
        + encode_request([b"SET", b"k", b"x"])
    )
    assert node.replication.native_apply is None
    applies = core.ReplicationApplier(served.service)
    end = applies(client, b"behind" + data + data[:9], 6)
    assert data[end - 6 :].startswith(encode_request([b"SELECT", b"1"])), "SELECT has no fast path"
    assert applies(client, data, end - 6) == end - 6
    assert wire.execute("GET k") == bulk("99") and node.replication.offset == 0, "applied commands are not propagated again"
    node.flags.set(SlowPathFlags.MONITORED, True)
    assert applies(client, data, 0) == 0


def test_native_engine_reports_only_its_next_write() -> None:
    served, calls = ServedNode(native=True), []
    client = served.connect()
    served.service.call_after_next_write(lambda: calls.append(served.node.rdb_saver.unsaved_changes))
    client.execute("GET k")
    assert not calls
    for _ in range(2):
        client.execute("SET k 1")
    assert calls == [1]


# Becoming a replica ---------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("request_line", ["BLPOP jobs 0", "XREAD BLOCK 0 STREAMS s $", "WAIT 1 0"])
def test_blocked_client_is_unblocked_and_closed_when_the_node_follows_a_primary(
    served: ServedNode, request_line: str
) -> None:
    wire = served.connect()
    assert wire.execute(request_line, "PING") == b""
    served.connect().execute("REPLICAOF 127.0.0.1 1")
    served.run_pending()
    (reply,) = wire.take().splitlines()
    assert reply.startswith(b"-UNBLOCKED force unblock") and wire.ended


@pytest.mark.parametrize("write", ["JSON.SET k $ 1", "BF.ADD k a"])
def test_native_module_writes_reach_no_replica_that_lacks_modules(write: str) -> None:
    served, wire = native()
    replication, command = served.node.replication, served.node.commands.by_name[write.split()[0].lower().encode()]
    replication.open_backlog()
    served.node.commands.reset_stats()
    wire.execute(write.replace(" k ", " first "))
    offset = replication.offset + 1
    wire.execute(write)
    wire.execute("FLUSHALL")
    assert (command.calls, command.native_calls) == (2, 1), "Python checks the replicas once"
    redis_replica = served.connect()
    redis_replica.execute("REPLCONF listening-port 7009")
    client, side = redis_replica.connection.client, replication.primary_side
    side.request_sync(client, (replication.id.encode(), offset))
    assert side._has_unsupported_commands(side.replicas[client.id], offset), "it cannot continue from before the write"
    side.replicas[client.id].phase = ReplicaPhase.ONLINE
    wire.execute(write)
    assert not side.replicas and command.native_calls == 1


@pytest.mark.parametrize(
    "request_", ["SET a 2 PX 5", "SET a longer PX 5", "PSETEX a 5 2", "PEXPIRE a 5", "GETEX a PX 5", "RENAME soon a"]
)
def test_active_expiry_finds_a_key_whose_ttl_was_shortened(request_) -> None:
    served = ServedNode(native=True)
    wire, node = served.connect(), served.node
    keyspace = node.databases[0].data
    wire.execute("SET a 1 PX 9000", "SET b 1 PX 8000", *["SET soon 1 PX 5"] * ("soon" in request_), request_)
    later_ms = served.now_ms + 8000
    assert keyspace.next_expiry_ms == served.now_ms + 5
    served.now_ms += 10
    node.set_time(served.now_ms)
    assert sum(node.expiry.expire_keys(100) for _ in range(2)) == 1
    assert keyspace.next_expiry_ms == later_ms


def test_active_expiry_deletes_propagates_and_notifies_as_on_the_python_engine() -> None:
    found = []
    for is_native in (True, False):
        served = ServedNode(native=is_native)
        wire, subscriber, node = served.connect(), served.connect(), served.node
        wire.execute(
            "SET a 1 PX 5", "RPUSH big " + "x " * 2000, "PEXPIRE big 5", "HSET h f v", "PEXPIRE h 5", "SET kept 1 PX 99"
        )
        subscriber.execute("CONFIG SET notify-keyspace-events Ex", "SUBSCRIBE __keyevent@0__:expired")
        node.replication.open_backlog()
        served.now_ms += 10
        node.set_time(served.now_ms)
        assert node.expiry.expire_keys(100) == node.stats.expired_keys == node.stats.expired_keys_active == 3
        served.run_pending()
        found.append((sorted(subscriber.take().split(b"*3")), node.replication.offset, wire.execute("KEYS *")))
    assert found[0] == found[1] and len(found[0][0]) == 4


@pytest.mark.parametrize("last", ["DEL q q", "SELECT 1", "SORT q ALPHA BY no:* STORE s", "NOSUCH"])
def test_large_transaction_replies_and_propagates_as_on_the_python_engine(last: str) -> None:
    found = []
    for is_native in (True, False):
        served = ServedNode(native=is_native)
        served.node.replication.open_backlog()
        wire = served.connect()
        pushes = [" ".join([name, "q", *[f"{n:0{n % 40}}" for n in range(900)]]) for name in ("LPUSH", "RPUSH")] * 8
        replies = [wire.execute(request) for request in ["MULTI", *pushes, "LRANGE q 7000 7400", last]]
        replies += wire.connection.client.transaction.queued_bytes, wire.execute("EXEC")
        found.append((replies, served.node.replication.backlog.read_from(1), served.node.stats.lazyfreed_objects))
    assert found[0] == found[1]
