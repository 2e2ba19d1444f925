"""Output counts as activity for `timeout`, and timeouts follow the monotonic clock."""

import socket
from collections.abc import Iterator

import pytest

from tests.support.engines.connections import ClientConnection, ServedNode, TransportClient
from tests.support.harness import START_MS

HOUR_MS = 3_600_000
MORE_THAN_BUFFERED = 5_000_000
"""More bytes than the kernel holds for a connection with a small receive buffer. To read them, the node must write."""
ENGINES = {"python": {"native": False}, "adapter": {"native": False, "front": True}, "sockets": {"native": True}}


@pytest.fixture(params=ENGINES)
def client(request: pytest.FixtureRequest) -> Iterator[ClientConnection]:
    served = ServedNode(**ENGINES[request.param], settings={"timeout": "2"})
    served.harness.io.clock = lambda: START_MS
    client = served.connect()
    yield client
    client.close()


def pass_time(client: ClientConnection, ms: int, *, wall_jump_ms: int = 0) -> None:
    """Let `ms` pass, and run the periodic tasks every 100 ms."""
    served = client.served
    served.now_ms += wall_jump_ms
    for _ in range(ms // 100):
        monotonic_ms = served.harness.io.clock() + 100
        served.harness.io.clock = lambda now_ms=monotonic_ms: now_ms
        served.now_ms += 100
        served.node.set_time(served.now_ms)
        served.node.pause.end_expired_pauses(monotonic_ms)
        served.node.blocking.tick()
        served.checker.tick(monotonic_ms)
        served.run_pending()


def assert_closed_after_two_more_seconds(client: ClientConnection) -> None:
    pass_time(client, 2000)
    assert not client.connection.client.closing
    pass_time(client, 500)
    assert client.connection.client.closing


def test_reply_is_not_cut_while_it_is_being_read(client: ClientConnection) -> None:
    client.served.harness.run("SETRANGE", "k", 12 * MORE_THAN_BUFFERED, "v")
    if not isinstance(client, TransportClient):
        client.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 200_000)
    client.execute("GET k")
    for unread in range(4, 0, -1):
        pass_time(client, 1000)
        if isinstance(client, TransportClient):
            client.transport.unread = unread
        else:
            assert client.read_at_least(MORE_THAN_BUFFERED)
    assert_closed_after_two_more_seconds(client)


def test_monitor_stays_connected_while_it_gets_lines(client: ClientConnection) -> None:
    client.execute("MONITOR")
    for _ in range(5):
        pass_time(client, 1000)
        client.served.harness.run("SET", "k", "v")
    assert_closed_after_two_more_seconds(client)


def test_client_is_idle_only_from_the_reply_to_its_blocking_command(client: ClientConnection) -> None:
    client.execute("BLPOP job 0")
    pass_time(client, 4000)
    client.served.harness.run("RPUSH", "job", "a")
    assert_closed_after_two_more_seconds(client)


@pytest.mark.parametrize("jump_ms", [0, HOUR_MS, -HOUR_MS])
@pytest.mark.parametrize("line", ["BLPOP q 4", "XREAD BLOCK 4000 STREAMS s $"])
def test_blocking_command_times_out_on_time_if_the_wall_clock_jumps(
    client: ClientConnection, line: str, jump_ms: int
) -> None:
    client.execute(line)
    pass_time(client, 3900, wall_jump_ms=jump_ms)
    assert client.take() == b""
    pass_time(client, 100)
    assert client.take() == b"*-1\r\n"
    client.served.now_ms += jump_ms
    assert_closed_after_two_more_seconds(client)


@pytest.mark.parametrize("jump_ms", [HOUR_MS, -HOUR_MS])
def test_client_pause_ends_on_time_if_the_wall_clock_jumps(client: ClientConnection, jump_ms: int) -> None:
    client.execute("CLIENT PAUSE 2000 WRITE")
    pass_time(client, 1900, wall_jump_ms=jump_ms)
    assert client.served.node.pause.is_active
    pass_time(client, 100)
    assert not client.served.node.pause.is_active
