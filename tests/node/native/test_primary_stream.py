"""A replica process applies and acknowledges the stream of a scripted primary, natively where it can."""

import contextlib
import os
import random
import signal
import socket
import ssl
import sys
import time
from pathlib import Path

import hiredis
import pytest

from hashslot.node.native.choice import NATIVE
from hashslot.node.protocol.resp import encode_request
from tests.support.processes.servers import start

pytestmark = [
    pytest.mark.real,
    pytest.mark.skipif(not NATIVE or sys.platform != "linux", reason="the native engine does not own the sockets"),
]
GETACK = "REPLCONF GETACK *"
EMPTY_RDB = b"REDIS0009\xff" + bytes(8)


def encode(*requests):
    return b"".join(encode_request(request.encode().split()) for request in requests)


class ScriptedPrimary:
    def __init__(self, sock):
        self.socket, self._reader, self.offset = sock, hiredis.Reader(), 0
        sock.settimeout(20)
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while (name := self.read()[0]) != b"PSYNC":
            sock.sendall(b"+PONG\r\n" if name == b"PING" else b"+OK\r\n")
        sock.sendall(b"+FULLRESYNC %b 0\r\n$%d\r\n%b" % (b"a" * 40, len(EMPTY_RDB), EMPTY_RDB))
        self.read()
        self.replicate("SELECT 0")

    def read(self):
        while (request := self._reader.gets()) is False:
            self._reader.feed(self.socket.recv(1000) or pytest.fail("the replica has disconnected"))
        return request

    def send(self, data):
        self.socket.sendall(data)
        self.offset += len(data)

    def replicate(self, *requests):
        """Send `requests`, and wait until they are acknowledged."""
        self.send(encode(*requests, GETACK))
        while (acknowledged := int(self.read()[2])) < self.offset - len(encode(GETACK)):
            pass
        assert acknowledged <= self.offset


@pytest.fixture(scope="module")
def replica(tmp_path_factory):
    with start("hashslot", tmp_path_factory.mktemp("replica"), "--enable-rehearse-command", "yes") as server:
        yield server


@pytest.fixture
def primary(replica):
    with socket.create_server(("127.0.0.1", 0)) as listener:
        replica.execute("REPLICAOF", *listener.getsockname())
        with listener.accept()[0] as sock:
            yield ScriptedPrimary(sock)


def test_writes_transactions_and_acknowledgements_need_no_python(primary, replica):
    replica.execute("CONFIG", "RESETSTAT")
    start_offset = primary.offset
    for _ in range(50):
        primary.replicate("INCR n", "MULTI", "RPUSH q x", "PEXPIREAT q 99999999999999", "EXEC", "PING")
    assert (replica.execute("GET", "n"), replica.execute("LLEN", "q")) == (b"50", 50)
    assert not {"slowpath_replconf", "slowpath_incr", "slowpath_exec"} & set(replica.info("slowpath"))
    assert replica.info("stats")["total_net_repl_input_bytes"] == primary.offset - start_offset


def test_batch_that_is_split_inside_its_second_request_needs_no_python(primary, replica):
    request = encode("INCR n")
    replica.execute("CONFIG", "RESETSTAT")
    for cut in range(1, len(request)):
        primary.send(request + request[:cut])
        replica.until(lambda cut=cut: replica.execute("GET", "n") == b"%d" % (2 * cut - 1), "the whole request")
        assert replica.info("replication")["slave_read_repl_offset"] == primary.offset
        primary.send(request[cut:])
        primary.replicate()
    assert replica.execute("GET", "n") == b"%d" % (2 * cut)
    assert replica.info("slowpath")["python_entries"]["primary"] == 0


def test_request_that_is_cut_off_by_a_disconnect_counts_for_no_offset(primary, replica):
    primary.send(encode("INCR n") + encode("INCR n")[:10])
    replica.until(lambda: replica.execute("GET", "n") == b"1", "the whole request")
    primary.socket.close()
    replica.until(lambda: replica.info()["master_link_status"] == "down", "disconnected")
    assert (replica.execute("GET", "n"), replica.info()["slave_repl_offset"]) == (b"1", primary.offset - 10)


def test_writes_to_keys_that_have_expired_here_need_no_python(primary, replica):
    primary.replicate(*(f"SET {key} 1 PX 1" for key in "abc"))
    replica.until(lambda: not replica.execute("EXISTS", "c"), "the expiry")
    replica.execute("CONFIG", "RESETSTAT")
    primary.replicate("DEL a", "INCR b", "PERSIST b", "INCR c")
    assert not {"slowpath_del", "slowpath_incr", "slowpath_persist"} & set(replica.info("slowpath"))
    assert (replica.execute("DBSIZE"), replica.execute("GET", "b"), replica.execute("GET", "c")) == (2, b"2", None)


def test_invalid_tls_record_is_logged_as_the_cause_of_the_disconnect(tmp_path, good):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(good.directory / "node.crt", good.directory / "node.key")
    options = [*good.build_server_options(), "--tls-replication", "yes"]
    with start("hashslot", tmp_path, *options) as replica, socket.create_server(("127.0.0.1", 0)) as listener:
        replica.execute("REPLICAOF", *listener.getsockname())
        with context.wrap_socket(listener.accept()[0], server_side=True) as sock:
            ScriptedPrimary(sock).replicate("INCR n")
            os.write(sock.fileno(), b"\x17\x03\x03\x00\x20" + bytes(32))
            replica.until(lambda: "Connection with master lost" in replica.log_text(), "the disconnect")
        assert "Connection with master lost: [SSL" in replica.log_text()


@pytest.mark.parametrize("seed", range(5))
def test_any_division_of_the_stream_keeps_its_order_and_backlog(primary, replica, seed):
    chance, requests, start_offset = random.Random(seed), [], primary.offset
    for number in range(300):
        push, other = f"RPUSH q {number}", chance.choice([GETACK, "SELECT 0", "PING", "SET k " + "v" * 40_000])
        requests += chance.choice([[push], ["MULTI", push, "EXEC"], [push, other]])
    stream = rest = encode(*requests)
    while rest:
        size = chance.choice([1, 30, rest.find(b"*3", 90) % len(rest) or 1, 50_000])
        primary.send(rest[:size])
        rest = rest[size:]
        replica.execute("PING")
    primary.replicate()
    assert replica.execute("LRANGE", "q", 0, -1) == [b"%d" % number for number in range(300)]
    with socket.create_connection((replica.host, replica.port), 20) as sub_replica, sub_replica.makefile("rb") as received:
        skipped = max(0, len(stream) - 500_000)
        sub_replica.sendall(encode(f"PSYNC {'a' * 40} {start_offset + skipped + 1}"))
        assert received.readline() == b"+CONTINUE\r\n"
        primary.replicate("INCR n")
        expected = stream[skipped:] + encode(GETACK, "INCR n", GETACK)
        assert received.read(len(expected)) == expected


@pytest.mark.parametrize("seed", range(5))
def test_commit_notices_count_for_no_offset_and_stay_out_of_the_backlog(primary, replica, seed):
    chance, start_offset, notice = random.Random(seed), primary.offset, b"#COMMITTED 1\r\n"
    requests = [encode(text) for number in range(100) for text in ("INCR n", "MULTI", f"RPUSH q {number}", "EXEC")]
    rest = b"".join(request + notice * chance.choice([0, 0, 0, 1, 2]) for request in requests)
    while rest:
        size = chance.choice([1, 30, rest.find(b"*2") % len(rest) or 1, rest.find(b"#") % len(rest) or 1, 2000])
        primary.socket.sendall(rest[:size])
        rest = rest[size:]
        replica.execute("PING")
    stream = b"".join(requests)
    primary.offset += len(stream)
    primary.replicate()
    assert replica.info("replication")["slave_repl_offset"] == primary.offset
    assert replica.execute("LRANGE", "q", 0, -1) == [b"%d" % number for number in range(100)]
    with socket.create_connection((replica.host, replica.port), 20) as sub_replica, sub_replica.makefile("rb") as received:
        sub_replica.sendall(encode(f"PSYNC {'a' * 40} {start_offset + 1}"))
        assert received.readline() == b"+CONTINUE\r\n" and received.read(len(stream)) == stream


def test_commit_notices_between_commands_need_no_python(primary, replica):
    replica.execute("CONFIG", "RESETSTAT")
    for _ in range(20):
        primary.socket.sendall(b"#COMMITTED 1\r\n".join([b"", encode("INCR n"), encode("INCR n"), b""]))
        primary.offset += 2 * len(encode("INCR n"))
        primary.replicate()
    assert replica.execute("GET", "n") == b"40" and replica.info("slowpath")["python_entries"]["primary"] == 0


@pytest.mark.parametrize(
    ("begin", "end"), [("CLIENT PAUSE 60000 WRITE", "CLIENT UNPAUSE"), ("REHEARSE LAG 1", "REHEARSE LAG 0")]
)
def test_paused_or_lagging_replica_applies_nothing(primary, replica, begin, end):
    replica.execute(*begin.split())
    primary.send(encode("SET n 1"))
    assert [replica.execute("GET", "n") for _ in range(3)] == [None] * 3
    replica.execute(*end.split())
    primary.replicate("INCR n")
    assert replica.execute("GET", "n") == b"2"


def test_blocked_and_tracking_clients_are_notified(primary, replica):
    with contextlib.ExitStack() as stack:
        blocked, tracking = (stack.enter_context(socket.create_connection((replica.host, replica.port), 20)) for _ in "ab")
        tracking.sendall(encode("HELLO 3", "CLIENT TRACKING ON BCAST"))
        blocked.sendall(encode("XREAD BLOCK 0 STREAMS events 0"))
        replica.until(lambda: all(map(replica.info("clients").get, ("blocked_clients", "tracking_clients"))), "waiting")
        primary.replicate("XADD events 1-1 f v")
        for sock in (blocked, tracking):
            assert b"events\r\n" in stack.enter_context(sock.makefile("rb"))


def test_stalled_replica_reads_the_send_queue_of_a_killed_primary_before_it_acknowledges(primary, replica):
    time.sleep(0.6)  # The replica stops the timer that detects stalls.
    replica.kill(signal.SIGSTOP)
    try:
        for _ in range(50):  # Several times what the replica's socket holds.
            primary.send(encode(GETACK, "RPUSH q " + "v" * 10_000))
        time.sleep(0.6)
        primary.socket.setblocking(False)
        with contextlib.suppress(BlockingIOError):
            primary.socket.recv(10_000)  # Unread input would turn the close into a reset.
        primary.socket.close()
    finally:
        replica.kill(signal.SIGCONT)
    replica.until(lambda: replica.info()["master_link_status"] == "down", "disconnected")
    assert replica.execute("LLEN", "q") == 50


@pytest.mark.parametrize(
    "requests",
    [["SELECT 0"] * 2000 + ["INCR n"] * 20, ["MULTI", "INCR n", "SET k " + "v" * 3500, "EXEC"] * 20],
    ids=["several-slices", "transaction-across-two-reads"],
)
def test_promotion_applies_the_rest_of_the_stream_once_and_leaves_its_pipeline_intact(primary, replica, requests):
    with socket.create_connection((replica.host, replica.port), 20) as client, client.makefile("rb") as replies:
        client.sendall(encode("PING"))
        replies.readline()
        replica.kill(signal.SIGSTOP)
        replica.until(lambda: ") T " in Path(f"/proc/{replica.process.pid}/stat").read_text(), "stopped")
        primary.send(encode(*requests))
        client.sendall(encode("REPLICAOF NO ONE", "GET n", "QUIT"))
        replica.kill(signal.SIGCONT)
        assert [replies.readline() for _ in range(5)] == [b"+OK\r\n", b"$2\r\n", b"20\r\n", b"+OK\r\n", b""]
