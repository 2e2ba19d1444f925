"""What a client may rely on while its requests are served natively: each of these is the Connection's promise, kept in C."""

from __future__ import annotations

import socket
from contextlib import suppress
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest

from hashslot.cluster.slots import key_slot
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.node.engine.client import Unusual
from hashslot.node.engine.gate import FOREVER_NS
from hashslot.node.engine.resp import request
from hashslot.node.net.connection import Connection
from hashslot.node.replication.connected_replica import Announced, Peer, Phase
from hashslot.node.settings.compound_types import BufferLimit
from tests.engine.connections import NativeWire, PlainWire, Served, Wire, core
from tests.protocol.test_connection import Lease


@pytest.fixture(params=["native", "front", "plain"])
def served(request: pytest.FixtureRequest) -> Served:
    kind = request.param
    return Served(native=kind == "native", front=kind == "front", settings={"enable-debug-command": "yes"})


def native(**options: Any) -> tuple[Served, NativeWire]:
    served = Served(native=True, **options)
    wire = served.connect()
    assert isinstance(wire, NativeWire)
    return served, wire


def bulk(text: str) -> bytes:
    return b"$%d\r\n%b\r\n" % (len(text), text.encode())


# Counted before anybody looks -----------------------------------------------------------------------------------------


def calls(served: Served, name: bytes) -> int:
    return served.node.commands.by_name[name].calls


def test_a_request_sees_what_those_before_it_did(served: Served) -> None:
    wire, stats = served.connect(), served.node.stats
    before = calls(served, b"get")
    answer = wire.ask("SET k 1", "GET k", "GET none", "INFO commandstats", "INFO stats", "GET k")
    assert b"cmdstat_get:calls=%d," % (before + 2) in answer
    assert b"keyspace_hits:1\r\nkeyspace_misses:1\r\n" in answer
    assert (stats.keyspace_hits, calls(served, b"get"), served.node.dirty) == (2, before + 3, 1)
    assert stats.net_output_bytes == len(answer) and stats.total_reads_processed == 1


def test_time_is_counted_for_each_command() -> None:
    served, wire = native()
    before = served.node.commands.by_name[b"mset"].nsec
    wire.ask("GET a", ["MSET", *(f"{number}" for number in range(3000))])
    assert 20_000 < served.node.commands.by_name[b"mset"].nsec - before < 1_000_000_000


def test_clients_are_seen_with_their_last_command_and_when_it_came(served: Served) -> None:
    wire, other = served.connect(), served.connect()
    wire.ask("GET a", "SET a 1")
    served.now_ms += 5000
    listed = other.ask("CLIENT LIST").split(b"\n")
    assert [b" idle=5 " in line and b" cmd=set " in line for line in listed[2:4]] == [True, False]


def test_under_an_lrm_policy_keys_are_used_when_they_change(served: Served) -> None:
    wire = served.connect()
    wire.ask("CONFIG SET maxmemory-policy allkeys-lrm")
    keys = {"got": "GET got", "set": "SET set 2", "same": "SADD same a", "other": "SADD other b", "two": "MSET one 1 two 2"}
    wire.ask("SET got 1", "SET set 1", "SADD same a", "SADD other a", "SET two 1")
    served.now_ms += 3000
    served.node.set_time(served.now_ms)
    served.node.access.tick()
    wire.ask(*keys.values())
    idle = wire.ask(*(f"OBJECT IDLETIME {key}" for key in keys))
    assert idle == b":3\r\n:0\r\n:3\r\n:0\r\n:0\r\n"


# Who wants to hear of changes -----------------------------------------------------------------------------------------


def test_a_watched_key_that_changes_fails_exec(served: Served) -> None:
    wire, other = served.connect(), served.connect()
    wire.ask("WATCH k")
    other.ask("SET k 1")
    assert wire.ask("MULTI", "GET k", "EXEC") == b"+OK\r\n+QUEUED\r\n*-1\r\n"
    assert wire.ask("MULTI", "GET k", "EXEC") == b"+OK\r\n+QUEUED\r\n*1\r\n$1\r\n1\r\n"


def test_who_waits_for_a_key_gets_what_is_pushed(served: Served) -> None:
    wire, other = served.connect(), served.connect()
    assert wire.ask("BLPOP l 0", "GET k") == b""
    assert other.ask("SET k 1", "RPUSH l a b", "LLEN l") == b"+OK\r\n:2\r\n:1\r\n"
    assert wire.take() == b"*2\r\n$1\r\nl\r\n$1\r\na\r\n$1\r\n1\r\n"


def test_other_keys_than_those_awaited_stay_on_the_native_way() -> None:
    served, wire = native()
    other = served.connect()
    other.ask("WATCH w", "BLPOP l 0")
    with patch.object(Connection, "serve", autospec=True, side_effect=Connection.serve) as in_python:
        assert wire.ask("SET k 1", "MSET a 1 b 2", "RPUSH m x", "DEL a b") == b"+OK\r\n+OK\r\n:1\r\n:2\r\n"
        assert not in_python.called
        assert wire.ask("MSET a 1 w 2", "DEL a") == b"+OK\r\n:1\r\n"
        assert in_python.call_count == 1


def test_events_are_published(served: Served) -> None:
    wire, other = served.connect(), served.connect()
    wire.ask("CONFIG SET notify-keyspace-events KA", "SUBSCRIBE __keyspace@0__:k")
    wire.take()
    other.ask("SET k 1", "GET k")
    assert wire.take() == b"*3\r\n" + bulk("message") + bulk("__keyspace@0__:k") + bulk("set")


def test_messages_are_handed_out_natively() -> None:
    served, wire = native()
    listeners = [served.connect(), served.connect()]
    listeners[0].ask("SUBSCRIBE c")
    listeners[1].ask("HELLO 3", "SUBSCRIBE c other")
    message = bulk("message") + bulk("c") + bulk("hi")
    with patch.object(Connection, "serve", autospec=True, side_effect=Connection.serve) as in_python:
        assert wire.ask("PUBLISH c hi", "PUBLISH nobody hi", "GET k") == b":2\r\n:0\r\n$-1\r\n"
        assert not in_python.called
    assert [one.take() for one in listeners] == [b"*3\r\n" + message, b">3\r\n" + message]
    listeners[0].ask("PSUBSCRIBE c*")
    assert wire.ask("PUBLISH c hi") == b":3\r\n"
    assert listeners[0].take() == b"*3\r\n" + message + b"*4\r\n" + bulk("pmessage") + bulk("c*") + bulk("c") + bulk("hi")


def test_monitors_see_every_request(served: Served) -> None:
    wire, other = served.connect(), served.connect()
    wire.ask("MONITOR")
    other.ask("SET k 1", "GET k")
    assert [line.rpartition(b"] ")[2] for line in wire.take().splitlines()] == [b'"SET" "k" "1"', b'"GET" "k"']


def test_slots_are_measured_natively_as_in_python() -> None:
    asked = ("SET {k}1 v", "GET {k}1", "get {k}2", "HSET {k}h f v", "HGETALL {k}h", "GETRANGE {k}1 0 0", "PING")
    found = []
    for is_native in (True, False):
        served = Served(native=is_native, clustered=True, settings={"cluster-slot-stats-enabled": "yes"})
        wire = served.connect()
        for _ in range(2):
            answer = wire.ask(*asked)
        told = served.node.slot_stats.of([key_slot(b"k")])
        assert told.pop(b"cpu-usec") >= [0] and len(answer) > 50
        found.append(told)
        with patch.object(Connection, "serve", autospec=True, side_effect=Connection.serve) as in_python:
            wire.ask("SET {k}1 v")
            assert in_python.call_count == 0
    assert found[0] == found[1]


def test_who_else_measures_has_every_request() -> None:
    """HOTKEYS wants to know of keys, which the native engine does not count."""
    served, wire = native(clustered=True, settings={"cluster-slot-stats-enabled": "yes"})
    wire.ask("HOTKEYS START METRICS 1 CPU")
    wire.ask("SET k 1", "GET k")
    assert served.node.slot_stats.counters is None
    size = len(request([b"SET", b"k", b"1"]) + request([b"GET", b"k"]))
    assert served.node.slot_stats.of([key_slot(b"k")])[b"network-bytes-in"] == [size]
    wire.ask("HOTKEYS STOP")
    assert served.node.slot_stats.counters is not None


def test_limits_of_small_collections_follow_the_configuration() -> None:
    _, wire = native()
    assert wire.ask("HSET h a 1", "OBJECT ENCODING h") == b":1\r\n" + bulk("listpack")
    assert wire.ask("CONFIG SET hash-max-listpack-entries 1", "HSET h b 1", "OBJECT ENCODING h").endswith(bulk("hashtable"))


def test_replies_that_are_skipped(served: Served) -> None:
    wire = served.connect()
    for _ in range(2):  # The second time the commands are known by their spelling.
        assert wire.ask("CLIENT REPLY SKIP", "geT a", "eCho b", "geT c") == bulk("b") + b"$-1\r\n"


def test_a_replica_serves_natively_who_has_said_readonly() -> None:
    served, wire = native(clustered=True)
    wire.ask("SET k 1")
    assert served.node.cluster is not None
    served.node.cluster.served[:], served.node.cluster.readable[:] = bytes(SLOT_COUNT), b"\1" * SLOT_COUNT
    served.node.mark(Unusual.REPLICA, True)
    with patch.object(Connection, "serve", autospec=True, side_effect=Connection.serve) as in_python:
        wire.ask("GET k")
        assert in_python.call_count == 1
        assert wire.ask("READONLY") == b"+OK\r\n"
        assert in_python.call_count == 2
        assert wire.ask("GET k", "PING") == bulk("1") + b"+PONG\r\n"
        assert in_python.call_count == 2
        wire.ask("SET k 2")
        assert in_python.call_count == 3


# The stream -----------------------------------------------------------------------------------------------------------


def test_replies_leave_behind_the_stream_that_they_rest_on() -> None:
    served, wire = native()
    served.node.replication.open_backlog()
    seen: list[tuple[int, bytes]] = []
    replication = served.node.replication
    served.before_stream = lambda: seen.append((replication.offset, wire.take()))
    wire.send(request([b"set", b"k", b"1"]) + request([b"GET", b"k"]))
    assert seen[0] == (replication.offset, b""), "nothing has been answered when replicas are told"
    assert wire.take() == b"+OK\r\n$1\r\n1\r\n"
    assert replication.backlog is not None
    assert replication.backlog.since(1) == request([b"SELECT", b"0"]) + request([b"set", b"k", b"1"])
    assert wire.connection.client.write_offset == replication.offset


def follow(served: Served) -> Wire:
    """A client that gets the stream, as a replica in sync does."""
    wire, replication = served.connect(), served.node.replication
    client = wire.connection.client
    peer = Peer(client, Announced(), None, 0)
    peer.link, peer.phase, peer.streaming, client.is_replica = client.send_at_once(), Phase.ONLINE, True, True
    replication.primary.peers[client.id] = peer
    replication.primary.refresh()
    return wire


@pytest.mark.parametrize("size", [1, 50, 1000, 1 << 20])
def test_the_stream_is_the_same_by_all_ways(size: int) -> None:
    """What the engine sends itself, what Python does, and both in one turn: replicas and the backlog get the same."""
    served, wire = native()
    replication, stats = served.node.replication, served.node.stats
    served.node.config.repl_backlog_size = size
    replication.open_backlog()
    replica, asked = follow(served), []
    served.before_stream = lambda: asked.append(replication.offset)
    expected, got = request([b"SELECT", b"0"]), b""
    for number in range(60):
        requests = [["SET", f"k{number}", "v" * (number * 7 % 90)], ["GET", "k1"], ["LPUSH", "list", "1"]][: 1 + number % 3]
        if number % 4 == 3:
            requests.append(["SETRANGE", "served by Python", "1", "2"])
        wire.ask(*requests)
        got += replica.take()
        expected += b"".join(request([word.encode() for word in one]) for one in requests if one[0] != "GET")
        assert got == expected, "it has left when its writer is answered"
    backlog = replication.backlog
    assert backlog is not None and replication.offset == backlog.end == len(expected)
    assert backlog.since(backlog.first) == expected[-size:]
    assert wire.connection.client.write_offset == replication.offset == stats.net_repl_output_bytes
    assert len(asked) == 16, "the first one, and those in which Python had a part"


def test_replies_wait_for_a_replica_that_does_not_read() -> None:
    lease = Lease()
    served, wire = native(guard=lease.guard)
    served.node.replication.open_backlog()
    replica = follow(served)
    assert wire.ask("SET k 1") == b"+OK\r\n" and replica.take()
    value, answers, rounds = "v" * 5000, 10, 0
    while answers == 10:
        answers = wire.ask(*[f"SET k {value}"] * 10).count(b"+OK")
        rounds += 1
        assert rounds < 1000
    assert wire.ask("GET none") == b"", "no more is read from who waits"
    assert isinstance(replica, NativeWire) and len(replica.until(rounds * 50_000)) > rounds * 50_000
    lease.guard.note_stream(left=True)
    served.turn()
    assert wire.take() == b"+OK\r\n" * (10 - answers) + b"$-1\r\n"


def test_a_request_in_odd_bytes_is_told_in_canonical_ones() -> None:
    served, wire = native()
    served.node.replication.open_backlog()
    wire.send(b"*3\r\n$3\r\nSET\r\n$1\r\nk__$2\r\nab__")
    backlog = served.node.replication.backlog
    assert backlog is not None and backlog.since(1).endswith(request([b"SET", b"k", b"ab"]))


def test_replies_wait_for_the_disk(served: Served, tmp_path: Path) -> None:
    """With `appendfsync always`: those of writes, and those that tell of them."""
    node, io = served.node, served.harness.io
    for name, value in (("dir", str(tmp_path)), ("appendonly", "yes"), ("appendfsync", "always")):
        node.config.load(name, [value])
    node.aof.begin()

    def sync() -> None:
        """What threads have done is heard of."""
        ended, io.soon = io.soon, []
        for then in ended:
            then()
        served.turn()

    while io.soon:
        sync()
    wire, other = served.connect(), served.connect()
    assert wire.ask("SET k 1", "GET k") == b""
    assert other.ask("GET k") == b"", "nobody sees what may still be lost"
    reads = not isinstance(wire, PlainWire) or wire.transport.reading
    assert not reads or wire.ask("SET k 2") == b""
    sync()
    assert other.take() == b"$1\r\n1\r\n"
    first = wire.take()
    assert first in (b"", b"+OK\r\n$1\r\n1\r\n"), "the second one is not on disk"
    assert reads or wire.ask("SET k 2") == b""
    while io.soon:
        sync()
    assert first + wire.take() == b"+OK\r\n$1\r\n1\r\n+OK\r\n"
    assert wire.ask("GET k") == b"$1\r\n2\r\n", "there is nothing to wait for"


# The lease ------------------------------------------------------------------------------------------------------------


def test_nothing_is_run_past_the_lease() -> None:
    lease = Lease()
    served, wire = native(guard=lease.guard)
    assert wire.ask("SET k 1") == b"+OK\r\n"
    lease.end()
    assert wire.ask("SET k 2") == b"" and served.harness.run("GET", "k") == b"1"
    lease.decide(owned=1)
    served.turn()
    assert wire.take() == b"+OK\r\n" and served.harness.run("GET", "k") == b"2"
    assert wire.ask("GET k") == b"$1\r\n2\r\n"


@pytest.mark.parametrize("replaced", [False, True])
def test_replies_of_writes_that_are_not_covered_wait(replaced: bool) -> None:
    lease = Lease()
    served, wire = native(guard=lease.guard)
    served.node.replication.open_backlog()
    lease.doubt()
    assert wire.ask("GET k") == b"$-1\r\n", "reads are served"
    assert wire.ask("SET k 1", "GET k") == b""
    wire.socket.sendall(request([b"GET", b"k"]))
    served.turn()
    assert wire.take() == b"", "no more is read from who waits"
    lease.answers_until_ms, lease.myself.is_primary = None, not replaced
    lease.guard.refresh()
    assert lease.guard.answers_ns == FOREVER_NS
    served.turn()
    served_natively = wire.connection.client.totals()[2]
    assert wire.take() == (b"" if replaced else b"+OK\r\n$1\r\n1\r\n$1\r\n1\r\n") and wire.ended is replaced
    assert served_natively == (3 if replaced else 4), "who waits stays on the native way"


def test_who_ends_while_its_reply_waits_is_forgotten() -> None:
    lease = Lease()
    served, wire = native(guard=lease.guard)
    served.node.replication.open_backlog()
    lease.doubt()
    other = served.connect()
    assert wire.ask("SET k 1") == other.ask("SET k 2") == b""
    wire.connection.abort()
    served.turn()
    lease.answers_until_ms = None
    lease.guard.refresh()
    served.turn()
    assert other.take() == b"+OK\r\n" and other.ask("GET k") == b"$1\r\n2\r\n"


# Fair shares, limits, ends --------------------------------------------------------------------------------------------


def test_who_sends_much_does_not_hold_up_others() -> None:
    served, greedy = native()
    other = served.connect()
    assert isinstance(other, NativeWire)
    data = request([b"SET", b"k", b"v"]) * 100_000
    greedy.socket.setblocking(True)
    greedy.socket.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, len(data))
    greedy.socket.settimeout(0.2)
    with suppress(TimeoutError):
        greedy.socket.sendall(data)
    before = calls(served, b"set")
    other.socket.sendall(request([b"PING"]))
    served.poller.turn()
    assert other.take() == b"+PONG\r\n" and 0 < calls(served, b"set") - before < 20_000


def test_many_who_are_ready_at_once_are_all_served() -> None:
    """Some are read before those in front of them are served: what they have sent is neither lost nor mixed up."""
    served, first = native()
    wires = [first, *(served.connect() for _ in range(39))]
    expected = []
    for number, wire in enumerate(wires):
        assert isinstance(wire, NativeWire)
        value = str(number) * (1 if number % 5 else 3000)
        data = request([b"SET", b"k%d" % number, value.encode()]) + request([b"GET", b"k%d" % number])
        wire.socket.sendall(data if number % 7 else data + request([b"ECHO", b"a"]) + b"*1\r\n$4\r\nPI")
        expected.append(b"+OK\r\n" + bulk(value) + (b"" if number % 7 else bulk("a")))
    served.turn()
    assert [wire.take() for wire in wires] == expected
    assert first.ask("PING")  # The rest of a request that has begun: an error, which ends nobody else.
    assert wires[1].ask("GET k39") == bulk("39")


def test_who_is_cut_off_in_the_turn_in_which_it_has_sent_something_is_not_served() -> None:
    served, wire = native()
    other, third = served.connect(), served.connect()
    assert isinstance(other, NativeWire) and isinstance(third, NativeWire)
    wire.socket.sendall(request([b"CLIENT", b"KILL", b"ID", b"%d" % other.connection.client.id]))
    other.socket.sendall(request([b"SET", b"k", b"1"]))
    third.socket.sendall(request([b"GET", b"k"]))
    served.turn()
    assert (wire.take(), other.take(), third.take()) == (b":1\r\n", b"", b"$-1\r\n") and other.ended


def test_who_must_wait_since_the_turn_in_which_it_has_sent_something_loses_nothing() -> None:
    served, wire = native()
    other = served.connect()
    assert isinstance(other, NativeWire)
    wire.socket.sendall(request([b"CLIENT", b"PAUSE", b"10000"]))
    other.socket.sendall(request([b"SET", b"k", b"1"]))
    served.turn()
    assert wire.take() == b"+OK\r\n" and other.take() == b""
    assert wire.ask("CLIENT UNPAUSE") == b"+OK\r\n"
    other.connection.resume()
    served.turn()
    assert other.take() == b"+OK\r\n"


def test_a_client_that_does_not_read_is_cut_at_its_limit() -> None:
    served, wire = native()
    served.limit = BufferLimit(1_000_000, 0, 0)
    wire.ask(["SET", "k", "v" * 60_000])
    for _ in range(500):
        wire.send(request([b"GET", b"k"]) * 4)
        if not served.connections:
            break
    assert not served.connections and served.node.stats.output_buffer_limit_disconnections == 1


def test_little_more_than_the_limit_is_held_of_a_long_pipeline() -> None:
    served, wire = native()
    served.limit = BufferLimit(5_000_000, 0, 0)
    wire.ask(["SET", "k", "v" * 900_000])
    held: list[int] = []

    def look(connection: Connection) -> None:
        held.append(connection.transport.get_write_buffer_size())
        check(connection)

    check = Connection.check_output
    with patch.object(Connection, "check_output", look):
        for _ in range(20):
            if served.connections:
                wire.send(request([b"GET", b"k"]) * 100)
    assert not served.connections and 5_000_000 < max(held) < 7_000_000


def test_much_output_comes_whole_and_in_order() -> None:
    _, wire = native()
    wire.ask(["SET", "k", "v" * 60_000])
    wire.send(request([b"GET", b"k"]) * 300 + request([b"PING"]))
    expected = bulk("v" * 60_000) * 300 + b"+PONG\r\n"
    assert wire.until(len(expected)) == expected


def test_a_long_argument_is_served_natively(served: Served) -> None:
    wire, value = served.connect(), "v" * 3_000_000
    data = request([b"GET", b"k"]) + request([b"SET", b"k", value.encode()]) + request([b"GET", b"k"])
    with patch.object(Connection, "serve", autospec=True, side_effect=Connection.serve) as in_python:
        for start in range(0, len(data), 999_999):
            wire.send(data[start : start + 999_999])
        assert not in_python.called
    expected = b"$-1\r\n+OK\r\n" + bulk(value)
    assert (wire.until(len(expected)) if isinstance(wire, NativeWire) else wire.take()) == expected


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
def test_a_client_may_go_at_any_time(late: str) -> None:
    served, wire = native()
    other = served.connect()
    other.send(request([b"SET", b"k", b"1"])[:9])
    wire.socket.sendall(request([b"GET", b"k"]))
    wire.ask("SET k 1", late, "GET k")
    wire.close()
    served.turn()
    other.close()
    served.turn()
    assert not served.connections


def test_quit_ends_a_pipeline(served: Served) -> None:
    wire = served.connect()
    assert wire.ask("SET k 1", "QUIT", "SET k 2") == b"+OK\r\n+OK\r\n"
    assert ended(wire) and served.harness.run("GET", "k") == b"1"


def ended(wire: Wire) -> bool:
    wire.take()
    return wire.ended


def test_an_answer_to_one_who_sends_no_more_still_comes() -> None:
    served, wire = native()
    wire.socket.sendall(request([b"PING"]))
    wire.socket.shutdown(socket.SHUT_WR)
    served.turn()
    assert wire.take() == b"+PONG\r\n" and ended(wire) and not served.connections


# Following a primary --------------------------------------------------------------------------------------------------


def test_a_replica_applies_its_primarys_stream_natively() -> None:
    served, wire = native()
    node = served.node
    node.replication.open_backlog()
    client = served.harness.connect()
    client.is_primary, client.unusual = True, int(Unusual.FROM_PRIMARY)
    node.mark(Unusual.REPLICA, True)
    requests = [request([b"SET", b"k", b"%d" % number]) for number in range(100)]
    data = request([b"PING"]) + b"".join(requests) + request([b"SELECT", b"1"]) + request([b"SET", b"k", b"x"])
    assert node.replication.applies is None
    applies = core.Applier(served.service)
    end = applies(client, b"behind" + data + data[:9], 6)
    assert data[end - 6 :].startswith(request([b"SELECT", b"1"])), "which only Python knows"
    assert applies(client, data, end - 6) == end - 6
    assert wire.ask("GET k") == bulk("99") and node.replication.offset == 0, "and it is not told again"
    node.mark(Unusual.MONITORED, True)
    assert applies(client, data, 0) == 0
