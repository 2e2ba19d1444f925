"""A request never runs with the time from before a slow command, on either engine."""

import pytest

from tests.support.processes.polling import until
from tests.support.processes.servers import start

pytestmark = pytest.mark.real

BUSY_LOOP = "local n = 0 for i = 1, ARGV[1] do n = n + i end return n"
SLOW_REQUESTS = {
    "Python command": [("DEBUG", "SLEEP", 0.06)],
    "script": [("EVAL", BUSY_LOOP, 0, 5_000_000)],
    "transaction": [("MULTI",), ("EVAL", BUSY_LOOP, 0, 5_000_000), ("EXEC",)],
    "native command": [("SETRANGE", "large", 200_000_000, "x")],
}


@pytest.fixture(scope="module", params=["tcp", "unix"])
def connect(request, tmp_path_factory):
    """A function that returns a client of one node. The native engine serves Unix sockets through the event loop."""
    directory = tmp_path_factory.mktemp("time")
    with start("hashslot", directory, "--enable-debug-command", "yes", "--unixsocket", str(directory / "s")) as server:
        options = {"unix_socket_path": str(directory / "s")} if request.param == "unix" else {}
        yield lambda: server.connect(protocol=2, **options)


def send(client, *requests):
    """Send `requests` in one chunk on a connection of `client`, and return a function that reads their replies."""
    connection = client.connection_pool.get_connection()
    connection.send_packed_command([b"".join(connection.pack_commands(requests))])
    return lambda: [connection.read_response() for _ in requests]


def find_duration_ms(client):
    """Return how long the last of the `SLOW_REQUESTS` took, in whole ms."""
    entries = [entry for entry in client.slowlog_get(100) if entry["command"].startswith((b"DEBUG", b"EVAL", b"SETRANGE"))]
    return entries[0]["duration"] // 1000


@pytest.fixture
def client(connect):
    with connect() as client:
        client.flushall()
        client.config_set("slowlog-log-slower-than", 2000)
        client.slowlog_reset()
        yield client


@pytest.mark.parametrize("slow", SLOW_REQUESTS)
def test_ttl_that_is_set_after_a_slow_request_counts_from_its_end(client, slow):
    requests = [("SET", "before", "v", "PX", 60_000), *SLOW_REQUESTS[slow], ("SET", "lock", "v", "NX", "PX", 60_000)]
    send(client, *requests)()
    assert client.pexpiretime("lock") - client.pexpiretime("before") >= find_duration_ms(client) - 1


@pytest.mark.parametrize("slow", SLOW_REQUESTS)
def test_ttl_counts_from_the_end_of_a_slow_request_of_another_client(connect, client, slow):
    with connect() as first, connect() as second:
        assert first.ping() and second.ping()
        # Both requests arrive while the node sleeps, so they are ready in the same iteration.
        replies = [send(client, ("DEBUG", "SLEEP", 0.05))]
        replies += [send(first, ("SET", "before", "v", "PX", 60_000), *SLOW_REQUESTS[slow])]
        replies += [send(second, ("SET", "lock", "v", "NX", "PX", 60_000), ("DBSIZE",))]
        *_, (_, key_count) = [read() for read in replies]
    ran_first = key_count == 1
    assert ran_first or client.pexpiretime("lock") - client.pexpiretime("before") >= find_duration_ms(client) - 1


@pytest.mark.parametrize("slow", SLOW_REQUESTS)
def test_key_and_field_that_expire_during_a_slow_request_are_gone_afterwards(client, slow):
    writes = [("SET", "old", "v", "PX", 5), ("HSETEX", "h", "PX", 5, "FIELDS", 1, "f", "v")]
    assert send(client, *writes, *SLOW_REQUESTS[slow], ("GET", "old"), ("EXISTS", "h"))()[-2:] == [None, 0]


def test_blocked_client_does_not_get_a_key_that_expired_during_the_script_that_wrote_it(connect, client):
    with connect() as waiting:
        read_popped = send(waiting, ("BLPOP", "queue", 0))
        until(lambda: client.info("clients")["blocked_clients"] == 1, "blocked")
        push = "redis.call('RPUSH', KEYS[1], 'expired') redis.call('PEXPIRE', KEYS[1], 5) "
        client.eval(push + BUSY_LOOP, 1, "queue", 5_000_000)
        client.rpush("queue", "fresh")
        assert read_popped() == [[b"queue", b"fresh"]]


def test_time_differs_between_scripts_and_stands_still_within_one(client):
    script = "local first = redis.call('time') for i = 1, 1000 do end return {first, redis.call('time')}"
    replies = send(client, *[("EVAL", script, 0)] * 200)()
    assert all(first == last for first, last in replies)
    times = [(int(seconds), int(microseconds)) for (seconds, microseconds), _ in replies]
    assert times == sorted(set(times))
    first, _, last = send(client, ("MULTI",), ("TIME",), ("EVAL", BUSY_LOOP, 0, 1000), ("TIME",), ("EXEC",))()[-1]
    assert first == last
