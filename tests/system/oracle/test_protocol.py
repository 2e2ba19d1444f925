"""Send the same bytes to redis-server 7.0 and to a hashslot process. The replies and the disconnects must match."""

import contextlib
import socket
import time
from collections.abc import Iterator
from dataclasses import dataclass

import pytest

from hashslot.node.protocol.resp import encode_request
from tests.support.generators.raw_requests import ERRORS, FINE, PING
from tests.support.processes.servers import start

TIMEOUT_S = 10
PASSWORD = "secret"
pytestmark = pytest.mark.real

QUIT = encode_request([b"QUIT"])
AUTH = encode_request([b"AUTH", PASSWORD.encode()])


@dataclass
class RawServer:
    """A running server."""

    name: str
    port: int

    def connect(self) -> socket.socket:
        return socket.create_connection(("127.0.0.1", self.port), timeout=TIMEOUT_S)

    def exchange(self, *chunks: bytes) -> bytes:
        """Send `chunks` on a new connection, and return everything received until the server closes it.

        Raises: TimeoutError if the connection stays open.
        """
        with self.connect() as sock:
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            # A server that closes with unread input resets the connection, possibly while we are still sending.
            with contextlib.suppress(ConnectionError):
                for number, chunk in enumerate(chunks):
                    if number:
                        time.sleep(0.01)
                    sock.sendall(chunk)
            return self.read_until_closed(sock)

    @staticmethod
    def read_until_closed(sock: socket.socket) -> bytes:
        answer = bytearray()
        with contextlib.suppress(ConnectionError):
            while chunk := sock.recv(65_536):
                answer += chunk
        return bytes(answer)


@contextlib.contextmanager
def run_server(kind: str, password: str = "") -> Iterator[RawServer]:
    """Run a server for the duration of the block."""
    with start(kind, password=password) as server:
        yield RawServer(kind, server.port)


@pytest.fixture(scope="module")
def redis70() -> Iterator[RawServer]:
    with run_server("redis") as peer:
        yield peer


@pytest.fixture(scope="module")
def ours() -> Iterator[RawServer]:
    with run_server("hashslot") as peer:
        yield peer


@pytest.fixture(scope="module")
def locked_redis70() -> Iterator[RawServer]:
    with run_server("redis", PASSWORD) as peer:
        yield peer


@pytest.fixture(scope="module")
def locked_ours() -> Iterator[RawServer]:
    with run_server("hashslot", PASSWORD) as peer:
        yield peer


@pytest.mark.parametrize("name", ERRORS)
def test_protocol_errors_match_redis(name: str, ours: RawServer, redis70: RawServer) -> None:
    data = ERRORS[name]
    answer = ours.exchange(data)
    assert answer == redis70.exchange(data)
    assert answer.endswith(b"\r\n") and b"-ERR Protocol error: " in answer


@pytest.mark.parametrize("name", FINE)
def test_replies_to_valid_requests_match_redis(name: str, ours: RawServer, redis70: RawServer) -> None:
    data = FINE[name] + QUIT
    answer = ours.exchange(data)
    assert answer == redis70.exchange(data)
    assert answer.endswith(b"+OK\r\n")


@pytest.mark.parametrize("name", ["pipeline", "inline and arrays", "a request within a value", "all bytes"])
def test_replies_to_fragmented_requests_match_redis(name: str, ours: RawServer, redis70: RawServer) -> None:
    data = FINE[name] + QUIT
    step = max(1, len(data) // 20)
    chunks = [data[at : at + step] for at in range(0, len(data), step)]
    assert ours.exchange(*chunks) == redis70.exchange(data)


LOCKED: dict[str, bytes] = {
    "ten arguments": encode_request([b"DEL", *[b"k"] * 9]) + QUIT,
    "eleven arguments": encode_request([b"DEL", *[b"k"] * 10]),
    "a value at the limit": encode_request([b"ECHO", b"v" * 16_384]) + QUIT,
    "a value above the limit": b"*2\r\n$4\r\nECHO\r\n$16385\r\n",
    "requests and then too many arguments": PING + PING + encode_request([b"DEL", *[b"k"] * 10]),
    "auth and then what only others may send": AUTH + encode_request([b"DEL", *[b"k"] * 20]) + QUIT,
    "auth and then a great value": AUTH + encode_request([b"ECHO", b"v" * 20_000]) + PING + QUIT,
    "the wrong password and then too many arguments": encode_request([b"AUTH", b"no"])
    + encode_request([b"DEL", *[b"k"] * 10]),
    "inline": b"PING\r\nAUTH " + PASSWORD.encode() + b"\r\nPING\r\nQUIT\r\n",
    "auth and then an error": AUTH + PING + b"*x\r\n",
    "no password": PING + encode_request([b"GET", b"k"]) + encode_request([b"NOPE"]) + encode_request([b"ECHO"]) + QUIT,
}


@pytest.mark.parametrize("name", LOCKED)
def test_unauthenticated_limits_match_redis(name: str, locked_ours: RawServer, locked_redis70: RawServer) -> None:
    assert locked_ours.exchange(LOCKED[name]) == locked_redis70.exchange(LOCKED[name])


def test_a_paused_client_is_answered_in_order_after_the_pause(ours: RawServer, redis70: RawServer) -> None:
    data = encode_request([b"CLIENT", b"PAUSE", b"150", b"ALL"]) + PING + encode_request([b"ECHO", b"a"]) + b"*x\r\n"
    answers = []
    for peer in (ours, redis70):
        began = time.monotonic()
        answers.append(peer.exchange(data))
        assert time.monotonic() - began > 0.1, peer.name
    assert answers[0] == answers[1]
    assert answers[0].endswith(b"-ERR Protocol error: invalid multibulk length\r\n")


def test_many_partial_requests_do_not_affect_other_clients(ours: RawServer) -> None:
    halves = [ours.connect() for _ in range(200)]
    for number, sock in enumerate(halves):
        sock.sendall(PING[: number % (len(PING) - 1) + 1])
    assert ours.exchange(PING + QUIT) == b"+PONG\r\n+OK\r\n"
    for sock in halves:
        sock.close()
    assert ours.exchange(PING + QUIT) == b"+PONG\r\n+OK\r\n"
