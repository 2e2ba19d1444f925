"""Replies that depend on the state of a node or a connection. Each test also runs on real servers, which validates it."""

import socket
from contextlib import ExitStack

import pytest
import redis

from hashslot.node.protocol.resp import encode_request
from tests.support.processes.servers import start

pytestmark = pytest.mark.real

LIBRARY = "#!lua name={0}\nredis.register_function('{0}', function() return 1 end)"
WAIT_BY_TIME = """
    local function now() local time = redis.call('TIME') return time[1] + time[2] / 1e6 end
    local start = now()
    while now() - start < 0.1 do end
    return redis.call('EXISTS', 'brief')
"""


@pytest.fixture(params=["hashslot", "redis8", "valkey"])
def server(request, tmp_path):
    with start(request.param, tmp_path, "--enable-debug-command", "yes") as started:
        yield started


def send(server, *lines):
    """Send the inline requests `lines` on a new connection, and return a file with its replies."""
    with socket.create_connection(("127.0.0.1", server.port), 20) as connection:
        connection.sendall("".join(f"{line}\r\n" for line in lines).encode())
        return connection.makefile("rb")


def test_reply_off_silences_a_transaction(server):
    requests = ["CLIENT REPLY OFF", "MULTI", "SET a 1", "SET b 2", "EXEC", "MULTI", "NOTHING", "EXEC", "CLIENT REPLY ON"]
    with send(server, *requests, "GET b", "QUIT") as replies:
        assert replies.read() == b"+OK\r\n$1\r\n2\r\n+OK\r\n"


def test_time_advances_in_a_busy_script_but_nothing_expires(server):
    server.client.config_set("busy-reply-threshold", 20)
    script = "redis.call('SET', 'brief', 1, 'PX', 50)" + WAIT_BY_TIME
    server.client.function_load(f"#!lua name=wait\nredis.register_function('wait', function() {script} end)")
    assert server.client.eval(script, 0) == server.client.eval(script, 0) == server.client.fcall("wait", 0) == 1
    assert server.client.pipeline().eval(script, 0).execute() == [1]


@pytest.mark.parametrize("kind", [["redis"], ["hashslot", "--redis-version", "7.0"]], ids=lambda kind: kind[0])
def test_time_always_advances_in_a_script_of_redis_7_0(kind, tmp_path):
    with start(kind[0], tmp_path, *kind[1:], "--busy-reply-threshold", "3600000") as server:
        assert server.client.eval(WAIT_BY_TIME, 0) == server.client.eval(WAIT_BY_TIME, 0) == 0


def test_failed_save_or_shutdown_does_not_stop_writes(server):
    server.client.config_set("save", "900 1")
    (server.directory / "dump.rdb").mkdir()
    with send(server, "SAVE", "SHUTDOWN", "SET k 1", "PING", "QUIT") as replies:
        assert [line[:4] for line in replies] == [b"-ERR", b"-ERR", b"+OK\r", b"+PON", b"+OK\r"]


def test_pause_of_all_commands_holds_unpause(server):
    with send(server, "CLIENT PAUSE 3600000 ALL") as pausing:
        assert pausing.readline() == b"+OK\r\n"
    with socket.create_connection(("127.0.0.1", server.port), 0.3) as other, pytest.raises(TimeoutError):
        other.sendall(b"CLIENT UNPAUSE\r\n")
        other.recv(10)


@pytest.mark.parametrize("kind", ["hashslot", "redis8"])
def test_renamed_command_runs_after_a_pause(kind, tmp_path):
    with (
        start(kind, tmp_path, "--rename-command", "SET", "PUT") as server,
        send(server, "CLIENT PAUSE 50 WRITE", "PUT k 1", "QUIT") as replies,
    ):
        assert replies.read() == b"+OK\r\n" * 3


def test_reload_restores_the_libraries_of_the_file(server):
    server.client.function_load(LIBRARY.format("saved"))
    server.client.save()
    server.client.function_delete("saved")
    server.client.function_load(LIBRARY.format("later"))
    server.execute("DEBUG", "RELOAD", "NOSAVE")
    assert server.client.fcall("saved", 0) == len(server.client.function_list()) == 1


@pytest.mark.parametrize("request_", ["flush a b", "restore a b c"])
def test_function_names_its_subcommand_as_it_was_sent(server, request_):
    with pytest.raises(redis.ResponseError, match=f"for '{request_.split()[0]}'"):
        server.execute("FUNCTION", *request_.split())


@pytest.mark.parametrize(
    ("existing", "provided", "conflict"),
    [
        ("", "x ab y a abc", "'ab' overlaps with another provided prefix 'a'"),
        ("", "b abc c abd a", "'abc' overlaps with another provided prefix 'a'"),
        ("", "x y x", "'x' overlaps with another provided prefix 'x'"),
        ("kb ka", "x k", "'k' overlaps with an existing prefix 'ka'"),
        ("k", "x xy ka", "'x' overlaps with another provided prefix 'xy'"),
    ],
)
def test_first_overlap_of_tracking_prefixes_is_reported(server, existing, provided, conflict):
    lines = [f"CLIENT TRACKING ON BCAST PREFIX {' PREFIX '.join(each.split())}" for each in (existing, provided) if each]
    with send(server, *lines, "QUIT") as replies:
        assert conflict.encode() in replies.read()


@pytest.mark.parametrize("kind", ["hashslot", "redis8"])
@pytest.mark.parametrize("is_pipelined", [True, False])
def test_slow_subscribers_are_evicted_before_any_key(kind, is_pipelined, tmp_path):
    limits = ["--maxmemory", "12mb", "--maxmemory-policy", "allkeys-lru", "--maxmemory-clients", "3mb"]
    with start(kind, tmp_path, *limits) as server, ExitStack() as stack:
        for number in range(50):
            server.client.set(number, b"x" * 100_000)
        for _ in range(20):
            subscriber = stack.enter_context(socket.socket())
            subscriber.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
            subscriber.connect(("127.0.0.1", server.port))
            subscriber.sendall(encode_request([b"SUBSCRIBE", b"news"]))
            subscriber.recv(100)
        publisher = server.client.pipeline(transaction=False) if is_pipelined else server.client
        for _ in range(100):
            publisher.publish("news", b"x" * 100_000)
        if is_pipelined:
            publisher.execute()
        server.client.set("last", 1)
        stats = server.info("stats")
        assert (server.client.dbsize(), stats["evicted_keys"]) == (51, 0) and stats["evicted_clients"]
