"""`Connection` against a fake transport and node: reply order, waiting, errors, limits and closing."""

import socket

import pytest

from hashslot.node.protocol.deferred import Deferred
from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.resp import encode_request
from hashslot.node.replies import held_replies
from tests.support.fakes.connection_fakes import ClientHarness, FakeLeaseCluster, FakeServer, encode_bulks


@pytest.fixture
def wire() -> ClientHarness:
    return ClientHarness()


def connect_unauthenticated() -> ClientHarness:
    """Return a client that has not authenticated."""
    server = FakeServer()
    server.node.password = True
    return ClientHarness(server)


# One chunk in, one write out ------------------------------------------------------------------------------------------


def test_a_chunk_is_answered_in_one_write(wire: ClientHarness) -> None:
    wire.send("ECHO a", "ECHO b", "FAIL", "ECHO c")
    assert wire.transport.writes == [b"$1\r\na\r\n$1\r\nb\r\n-WRONG something\r\n$1\r\nc\r\n"]
    assert wire.node.stats.errors == {"WRONG": 1}
    assert len(wire.node.ran) == 4


def test_long_pipeline_yields_to_other_clients(wire: ClientHarness) -> None:
    words = [f"ECHO {number}" for number in range(1000)]
    wire.send(*words[:100], "BLOCK x", *words[100:])
    assert wire.take_output() == encode_bulks(map(str, range(100))) and not wire.transport.reading
    wire.resolve("x", b"x")
    assert wire.take_output() == encode_bulks(["x", *map(str, range(100, 1000))]) and wire.transport.reading
    wire.send(*words)
    assert 0 < len(wire.take_output()) < len(encode_bulks(map(str, range(500))))
    wire.server.loop.run_pending()
    assert wire.take_output().endswith(encode_bulks(["998", "999"])) and wire.transport.reading


def test_large_replies_are_spread_over_several_iterations(wire: ClientHarness) -> None:
    text = "x" * 100_000
    wire.send(*[f"ECHO {text}"] * 200)
    assert len(wire.take_output()) < 5_000_000
    wire.server.loop.run_pending()
    assert wire.take_output().count(text.encode()) > 100


def test_half_a_request_is_not_answered(wire: ClientHarness) -> None:
    data = encode_request([b"ECHO", b"abc"])
    wire.send(data[:10])
    assert wire.take_output() == b""
    wire.send(data[10:] + data[:3])
    assert wire.take_output() == b"$3\r\nabc\r\n"
    wire.send(data[3:])
    assert wire.take_output() == b"$3\r\nabc\r\n"


@pytest.mark.parametrize("end", ["it has left", "it takes too long"])
def test_write_replies_wait_until_the_stream_is_sent(end: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """If a replica is not reading, unsent data would die with this process, so it must not be acknowledged."""
    lease = FakeLeaseCluster()
    server = FakeServer(lease.guard)
    wire = ClientHarness(server)
    wire.node.replication.is_feeding = wire.node.replication.has_unflushed_data = True
    wire.send("ECHO a")
    server.held_replies.set_stream_sent(sent=False)
    server.end_iteration()
    assert wire.take_output() == b""
    if end == "it has left":
        server.held_replies.set_stream_sent(sent=True)
    else:
        monkeypatch.setattr(held_replies, "UNSENT_STREAM_WAIT_MAX_NS", 0)
        server.held_replies.set_stream_sent(sent=False)
    server.end_iteration()
    assert wire.take_output() == encode_bulks("a")


@pytest.mark.parametrize("replaced", [False, True])
def test_delayed_replies_are_withheld_after_a_suspension(replaced: bool) -> None:
    """After SIGSTOP between a write and the end of its iteration, the write may be lost."""
    lease = FakeLeaseCluster()
    server = FakeServer(lease.guard)
    wire = ClientHarness(server)
    wire.node.replication.is_feeding = wire.node.replication.has_unflushed_data = True
    wire.send("ECHO a", "LATER x", "ECHO b")
    lease.expire_lease()
    server.end_iteration()
    assert wire.take_output() == b"" and not wire.transport.reading
    wire.resolve("x", b"x")
    assert wire.take_output() == b""
    lease.renew_lease(owned=0 if replaced else 1)
    assert wire.ended() == ("aborted" if replaced else "")
    server.end_iteration()
    assert wire.take_output() == (b"" if replaced else encode_bulks("axb"))
    assert wire.transport.reading is not replaced


@pytest.mark.parametrize("replaced", [False, True])
def test_replies_to_unconfirmed_writes_wait_in_order(replaced: bool) -> None:
    lease = FakeLeaseCluster()
    server = FakeServer(lease.guard)
    wire, reader = ClientHarness(server), ClientHarness(server)
    lease.lose_confirmation()
    reader.send("ECHO r")
    assert reader.take_output() == encode_bulks("r"), "reads are served, and cost nothing"
    wire.node.replication.is_feeding = wire.node.replication.has_unflushed_data = True
    wire.send("ECHO a", "LATER x", "ECHO b")
    server.end_iteration()
    wire.send("ECHO c")
    server.end_iteration()
    wire.resolve("x", b"x")
    assert wire.take_output() == b"" and not wire.transport.reading, "and no more is read from who waits"
    wire.connection.client.send(b">message")
    assert len(lease.again) == 1
    lease.again.pop()()
    assert wire.take_output() == b"" and len(lease.again) == 1, "it is looked at again and again"
    lease.reply_deadline_ms = None
    lease.myself.is_primary = not replaced
    lease.guard.refresh()
    server.end_iteration()
    assert wire.take_output() == (b"" if replaced else encode_bulks("axbc") + b">message")
    if not replaced:
        wire.connection.client.send(b">another")
        server.end_iteration()
        assert wire.take_output() == b">another"
    assert wire.ended() == ("aborted" if replaced else "") and wire.transport.reading is not replaced
    lease.again.pop()()
    assert not lease.again


def test_lease_check_can_confirm_writes_or_drop_the_connection() -> None:
    for ok in (True, False):
        lease = FakeLeaseCluster()
        server = FakeServer(lease.guard)
        wire = ClientHarness(server)
        lease.lose_confirmation()
        lease.reply_deadline_ms, lease.ok = None, ok
        wire.node.replication.is_feeding = wire.node.replication.has_unflushed_data = True
        wire.send("ECHO a")
        server.end_iteration()
        assert wire.take_output() == (encode_bulks("a") if ok else b"") and wire.ended() == ("" if ok else "aborted")
        assert not lease.again


def test_replica_receives_the_stream_while_writes_are_unconfirmed() -> None:
    lease = FakeLeaseCluster()
    server = FakeServer(lease.guard)
    replica = ClientHarness(server)
    replica.connection.client.is_replica = True
    lease.lose_confirmation()
    replica.node.replication.is_feeding = replica.node.replication.has_unflushed_data = True
    replica.send("ECHO a")
    replica.connection.client.send(b"stream")
    server.end_iteration()
    assert replica.take_output() == encode_bulks("a") + b"stream"


def test_a_silent_reply_writes_nothing(wire: ClientHarness) -> None:
    wire.send("QUIET")
    assert wire.transport.writes == []
    wire.send("ECHO a", "QUIET", "ECHO b")
    assert wire.take_output() == encode_bulks("ab")


def test_errors_are_not_written_while_replies_are_off(wire: ClientHarness) -> None:
    wire.connection.client.set_reply_mode("off")
    wire.send("FAIL")
    assert wire.transport.writes == []
    assert wire.node.stats.total_error_replies == 1


@pytest.mark.parametrize("name", ["CRASH", "STRANGE"])
def test_internal_error_gets_an_error_reply_and_the_next_request_runs(wire: ClientHarness, name: str) -> None:
    wire.send("ECHO a", name, "ECHO b")
    assert wire.take_output() == b"$1\r\na\r\n-ERR internal error, see the log of this node\r\n$1\r\nb\r\n"
    assert wire.node.ran[-2:] == ["abandoned", "ECHO b"]
    assert not wire.ended()


def test_protocol_may_change_within_a_chunk(wire: ClientHarness) -> None:
    wire.send("NOTHING", "RESP3", "NOTHING")
    assert wire.take_output() == b"$-1\r\n+OK\r\n_\r\n"


def test_replies_are_sent_after_the_replication_stream(wire: ClientHarness) -> None:
    replication = wire.node.replication
    replication.is_feeding = True
    wire.send("ECHO a")
    assert wire.take_output() == b"$1\r\na\r\n"
    replication.has_unflushed_data = True
    wire.send("ECHO a", "ECHO b")
    wire.send("ECHO c")
    wire.connection.client.send(b">message")
    assert wire.take_output() == b"" and wire.server.delayed == [wire.connection]
    wire.server.end_iteration()
    assert wire.take_output() == encode_bulks("abc") + b">message"


def test_replies_before_a_deferred_reply_also_wait_for_the_stream(wire: ClientHarness) -> None:
    """SET and WAIT in one chunk."""
    wire.node.replication.is_feeding = wire.node.replication.has_unflushed_data = True
    wire.send("ECHO a", "BLOCK x", "ECHO b")
    assert wire.take_output() == b""
    wire.server.end_iteration()
    assert wire.take_output() == b"$1\r\na\r\n"
    wire.resolve("x", b"x")
    wire.server.end_iteration()
    assert wire.take_output() == encode_bulks("xb")


def test_unblocked_client_is_answered_after_the_stream_with_its_write(wire: ClientHarness) -> None:
    """When another client's push serves a BLPOP, the pop is part of this iteration's stream."""
    wire.node.replication.is_feeding = True
    wire.send("BLOCK x")
    wire.node.replication.has_unflushed_data = True
    wire.node.deferred["x"].resolve(b"x")
    assert wire.take_output() == b"" and wire.server.delayed == [wire.connection]
    wire.server.end_iteration()
    assert wire.take_output() == b"$1\r\nx\r\n"


@pytest.mark.parametrize("how", ["aborted", "lost"])
def test_delayed_replies_are_dropped_if_the_connection_ends_in_the_same_iteration(wire: ClientHarness, how: str) -> None:
    wire.node.replication.is_feeding = wire.node.replication.has_unflushed_data = True
    wire.send("ECHO a")
    if how == "aborted":
        wire.connection.abort()
    else:
        wire.connection.connection_lost(None)
    wire.server.end_iteration()
    assert wire.take_output() == b""


def test_connection_closes_only_after_the_stream_is_sent(wire: ClientHarness) -> None:
    wire.node.replication.is_feeding = wire.node.replication.has_unflushed_data = True
    wire.send("ECHO a", "QUIT")
    assert not wire.ended()
    wire.server.end_iteration()
    assert wire.take_output() == b"$1\r\na\r\n+OK\r\n" and wire.ended() == "closed"


def test_bytes_are_counted(wire: ClientHarness) -> None:
    data = encode_request([b"ECHO", b"abc"])
    wire.send(data)
    stats = wire.node.stats
    assert stats.net_input_bytes == len(data)
    assert stats.net_output_bytes == len(wire.take_output())


# Deferred replies -----------------------------------------------------------------------------------------------------


def test_replies_keep_their_order_after_a_deferred_reply(wire: ClientHarness) -> None:
    wire.send("ECHO a", "LATER x", "ECHO b")
    wire.send("ECHO c")
    assert wire.take_output() == encode_bulks("a")
    wire.resolve("x", b"x")
    assert wire.take_output() == encode_bulks("xbc")
    wire.send("ECHO d")
    assert wire.take_output() == encode_bulks("d")


def test_deferred_replies_resolved_out_of_order_are_sent_in_order(wire: ClientHarness) -> None:
    wire.send("LATER x", "ECHO a", "LATER y", "ECHO b")
    wire.resolve("y", b"y")
    assert wire.take_output() == b""
    wire.resolve("x", b"x")
    assert wire.take_output() == encode_bulks("xayb")


def test_blocking_request_delays_later_requests(wire: ClientHarness) -> None:
    wire.send("ECHO a", "BLOCK x", "ECHO b")
    wire.send("ECHO c")
    assert wire.node.ran == ["ECHO a", "BLOCK x"]
    assert wire.take_output() == encode_bulks("a")
    wire.resolve("x", b"x")
    assert wire.take_output() == encode_bulks("xbc")
    assert len(wire.node.ran) == 4


def test_consecutive_blocking_requests_are_answered_in_order(wire: ClientHarness) -> None:
    wire.send("BLOCK x", "BLOCK y", "ECHO a")
    wire.resolve("x", b"x")
    assert wire.take_output() == encode_bulks("x")
    wire.resolve("y", b"y")
    assert wire.take_output() == encode_bulks("ya")


def test_blocking_request_waits_for_an_earlier_deferred_reply(wire: ClientHarness) -> None:
    wire.send("LATER x", "BLOCK y", "ECHO a")
    wire.resolve("y", b"y")
    assert wire.take_output() == b""
    wire.resolve("x", b"x")
    assert wire.take_output() == encode_bulks("xya")


def test_already_resolved_deferred_delays_nothing(wire: ClientHarness) -> None:
    wire.send("ECHO a", "READY b", "ECHO c")
    assert wire.take_output() == encode_bulks("abc")


def test_deferred_error_is_sent_as_an_error_reply(wire: ClientHarness) -> None:
    wire.send("BLOCK x")
    wire.resolve("x", CommandError("UNBLOCKED client unblocked"))
    assert wire.take_output() == b"-UNBLOCKED client unblocked\r\n"


def test_second_resolution_of_a_deferred_is_ignored(wire: ClientHarness) -> None:
    wire.send("BLOCK x")
    wire.resolve("x", b"1")
    wire.resolve("x", b"2")
    assert wire.take_output() == encode_bulks("1")


def test_push_messages_bypass_deferred_replies(wire: ClientHarness) -> None:
    wire.send("BLOCK x")
    wire.connection.client.send(b">1\r\n+now\r\n")
    assert wire.take_output() == b">1\r\n+now\r\n"


def test_deferred_resolved_after_disconnect_writes_nothing(wire: ClientHarness) -> None:
    wire.send("BLOCK x", "ECHO a")
    wire.connection.connection_lost(None)
    wire.resolve("x")
    assert wire.transport.writes == []
    assert wire.node.ran == ["BLOCK x", "gone"]
    assert wire.server.connections == {}
    assert wire.node.forgotten == [wire.connection.client]


# Paused ---------------------------------------------------------------------------------------------------------------


def test_paused_requests_run_in_order_when_the_pause_is_over(wire: ClientHarness) -> None:
    wire.node.paused = True
    wire.send("ECHO a", "ECHO b")
    wire.send("ECHO c")
    assert wire.node.ran == [] and wire.take_output() == b""
    wire.connection.resume()
    assert wire.node.ran == [] and wire.connection.client.postponed
    wire.node.paused = False
    wire.connection.resume()
    assert not wire.connection.client.postponed
    assert wire.take_output() == encode_bulks("abc")
    assert len(wire.node.ran) == 3


def test_resume_does_nothing_if_no_request_was_postponed(wire: ClientHarness) -> None:
    wire.connection.resume()
    wire.send("BLOCK x", "ECHO a")
    wire.connection.resume()
    assert wire.node.ran == ["BLOCK x"]


# Protocol errors ------------------------------------------------------------------------------------------------------

_WORDS = b"-ERR Protocol error: invalid multibulk length\r\n"


def test_protocol_error_is_reported_and_closes_the_connection(wire: ClientHarness) -> None:
    wire.send(b"*x\r\n")
    assert wire.take_output() == _WORDS
    assert wire.ended() == "closed"
    assert wire.node.stats.errors == {"ERR": 1}


def test_requests_before_an_error_are_answered_and_none_after_it(wire: ClientHarness) -> None:
    wire.send("ECHO a", b"*x\r\n", "ECHO b")
    assert wire.take_output() == encode_bulks("a") + _WORDS
    assert wire.node.ran == ["ECHO a"]


def test_an_error_waits_for_the_reply_before_it(wire: ClientHarness) -> None:
    wire.send("BLOCK x", b"*x\r\n")
    assert wire.take_output() == b"" and not wire.ended()
    wire.send("ECHO never")
    wire.resolve("x", b"x")
    assert wire.take_output() == encode_bulks("x") + _WORDS
    assert wire.ended() == "closed"
    assert wire.node.ran == ["BLOCK x"]


def test_protocol_error_after_a_deferred_reply_closes_once_that_is_sent(wire: ClientHarness) -> None:
    wire.send("LATER x", b"*x\r\n")
    assert not wire.ended() and not wire.transport.reading
    wire.resolve("x", b"x")
    assert wire.take_output() == encode_bulks("x") + _WORDS
    assert wire.ended() == "closed"


def test_protocol_error_waits_for_paused_requests(wire: ClientHarness) -> None:
    wire.node.paused = True
    wire.send("ECHO a", b"*x\r\n")
    assert wire.take_output() == b"" and not wire.ended()
    wire.node.paused = False
    wire.connection.resume()
    assert wire.take_output() == encode_bulks("a") + _WORDS
    assert wire.ended() == "closed"


def test_quit_suppresses_a_later_protocol_error(wire: ClientHarness) -> None:
    wire.send("QUIT", b"*x\r\n")
    assert wire.take_output() == b"+OK\r\n"
    assert wire.ended() == "closed"


# Not authenticated ----------------------------------------------------------------------------------------------------


def test_requests_after_auth_use_the_authenticated_limits() -> None:
    wire = connect_unauthenticated()
    many = "ECHO " + " ".join("abcdefghijklmnop")
    wire.send("AUTH x", many, "ECHO b", b"*1\r\n$4\r\nQU")
    assert wire.take_output() == b"+OK\r\n" + encode_bulks("ab")
    wire.send(b"IT\r\n")
    assert wire.take_output() == b"+OK\r\n"


def test_unauthenticated_client_has_small_limits() -> None:
    wire = connect_unauthenticated()
    wire.send("ECHO a", "ECHO " + " ".join("abcdefghijklmnop"), "ECHO b")
    assert wire.take_output() == encode_bulks("a") + b"-ERR Protocol error: unauthenticated multibulk length\r\n"
    assert wire.ended() == "closed"


def test_auth_that_was_paused_lets_the_rest_of_its_chunk_run() -> None:
    wire = connect_unauthenticated()
    wire.node.paused = True
    wire.send("AUTH x", "ECHO a", "ECHO b")
    wire.node.paused = False
    wire.connection.resume()
    assert wire.take_output() == b"+OK\r\n" + encode_bulks("ab")
    wire.send("ECHO c")
    assert wire.take_output() == encode_bulks("c")


# Limits and endings ---------------------------------------------------------------------------------------------------


def test_request_over_the_query_buffer_limit_closes_the_connection(wire: ClientHarness) -> None:
    wire.send(b"*2\r\n$4\r\nECHO\r\n$300000000\r\n")
    for _ in range(15):
        wire.send(b"x" * 65_536)
    assert not wire.ended()
    wire.send(b"x" * 65_536 * 2)
    assert wire.ended() == "aborted"
    assert wire.node.stats.query_buffer_limit_disconnections == 1


def test_requests_queued_after_a_blocking_one_count_against_the_query_buffer_limit(wire: ClientHarness) -> None:
    wire.send("BLOCK x")
    big = encode_request([b"ECHO", b"v" * 65_536])
    for _ in range(15):
        wire.send(big)
    assert not wire.ended()
    wire.send(big)
    assert wire.ended() == "aborted"
    assert wire.node.stats.query_buffer_limit_disconnections == 1


def test_queued_requests_stop_counting_once_they_have_run(wire: ClientHarness) -> None:
    big = encode_request([b"ECHO", b"v" * 65_536])
    for _ in range(4):
        wire.send("BLOCK x")
        for _ in range(10):
            wire.send(big)
        wire.resolve("x")
    assert not wire.ended()


def test_output_over_the_hard_limit_closes_the_connection(wire: ClientHarness) -> None:
    wire.server.limit.hard = 1000
    wire.connection.pause_writing()
    wire.transport.unread = 1000
    wire.send("ECHO a")
    assert not wire.ended()
    wire.transport.unread = 1001
    wire.send("ECHO a", "ECHO b")
    assert wire.ended() == "aborted"
    assert wire.node.stats.output_buffer_limit_disconnections == 1


def test_replies_behind_a_withheld_one_count_against_the_output_limit(wire: ClientHarness) -> None:
    wire.server.limit.hard = 1000
    withheld = Deferred()
    withheld.withhold()
    withheld.resolve(b"x" * 400)
    wire.connection.wait_for(withheld)
    for is_over in (False, True):
        wire.send("ECHO " + "x" * 400)
        wire.connection.tick()
        assert bool(wire.ended()) == is_over


def test_output_over_the_soft_limit_for_too_long_closes_the_connection(wire: ClientHarness) -> None:
    wire.server.limit.soft, wire.server.limit.soft_seconds = 100, 10
    wire.connection.pause_writing()
    wire.transport.unread = 101
    start_ms = 1_000_000
    wire.node.set_time(start_ms)
    wire.connection.tick()
    wire.node.set_time(start_ms + 10_000)
    wire.connection.tick()
    assert not wire.ended()
    wire.node.set_time(start_ms + 10_001)
    wire.connection.tick()
    assert wire.ended() == "aborted"


def test_soft_limit_timer_restarts_when_output_falls_below_it(wire: ClientHarness) -> None:
    wire.server.limit.soft, wire.server.limit.soft_seconds = 100, 10
    wire.connection.pause_writing()
    for now_ms, unread in ((1_000, 101), (9_000, 99), (12_000, 101), (21_000, 101)):
        wire.transport.unread = unread
        wire.node.set_time(now_ms)
        wire.connection.tick()
    assert not wire.ended()


def test_idle_clients_are_closed_after_timeout(wire: ClientHarness) -> None:
    wire.node.config.timeout = 10
    wire.connection.tick()
    wire.node.timeout_clock.advance(10_000)
    wire.connection.tick()
    assert not wire.ended()
    wire.node.timeout_clock.advance(1)
    wire.connection.tick()
    assert wire.ended()


@pytest.mark.parametrize("why", ["blocked", "replica", "no timeout"])
def test_exempt_clients_are_not_closed_when_idle(wire: ClientHarness, why: str) -> None:
    wire.node.config.timeout = 0 if why == "no timeout" else 10
    if why == "blocked":
        wire.send("BLOCK x")
    wire.connection.client.is_replica = why == "replica"
    wire.connection.tick()
    wire.node.timeout_clock.advance(10_000_000)
    wire.connection.tick()
    assert not wire.ended()


def test_rejected_connection_receives_the_reason() -> None:
    server = FakeServer()
    server.refuses = "ERR max number of clients reached"
    wire = ClientHarness(server)
    assert wire.take_output() == b"-ERR max number of clients reached\r\n"
    assert wire.ended() == "closed"
    assert server.connections == {}
    assert server.node.stats.rejected_connections == 1


def test_quit_is_answered_and_what_follows_is_not_run(wire: ClientHarness) -> None:
    wire.send("ECHO a", "QUIT", "ECHO b")
    assert wire.take_output() == encode_bulks("a") + b"+OK\r\n"
    assert wire.ended() == "closed"
    assert wire.node.ran == ["ECHO a", "QUIT"]


def test_quit_waits_for_an_earlier_deferred_reply(wire: ClientHarness) -> None:
    wire.send("LATER x", "QUIT")
    assert not wire.ended() and not wire.transport.reading
    wire.resolve("x", b"x")
    assert wire.take_output() == encode_bulks("x") + b"+OK\r\n"
    assert wire.ended() == "closed"


def test_quit_waits_for_an_earlier_blocking_request(wire: ClientHarness) -> None:
    wire.send("BLOCK x", "QUIT", "ECHO a")
    wire.resolve("x", b"x")
    assert wire.take_output() == encode_bulks("x") + b"+OK\r\n"
    assert wire.ended() == "closed"


def test_client_killed_while_blocked_runs_no_more_requests(wire: ClientHarness) -> None:
    wire.send("BLOCK x", "ECHO a")
    wire.connection.client.close()
    assert wire.ended() == "aborted"
    wire.connection.connection_lost(None)
    wire.resolve("x")
    assert wire.node.ran == ["BLOCK x", "gone"]


def test_killed_client_sees_the_disconnect_immediately(wire: ClientHarness) -> None:
    ours, peers = socket.socketpair()
    with ours, peers:
        peers.settimeout(5)
        wire.connection.client.fd = ours.fileno()
        wire.connection.client.close()
        assert peers.recv(1) == b""


def test_shutdown_does_not_wait_for_blocked_clients(wire: ClientHarness) -> None:
    wire.send("BLOCK x")
    wire.connection.close_gracefully()
    assert wire.ended() == "closed"


def test_protocol_error_with_a_non_utf8_byte_can_be_logged(wire: ClientHarness, caplog: pytest.LogCaptureFixture) -> None:
    with caplog.at_level("INFO", "hashslot"):
        wire.send(b"*1\r\n\xff\r\n")
    assert wire.take_output() == b"-ERR Protocol error: expected '$', got '\xff'\r\n"
    caplog.records[-1].getMessage().encode()
