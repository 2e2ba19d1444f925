"""The native engine accepts TCP clients itself, and waits for events in place of the event loop while they are active."""

import os
import socket
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path
from typing import Any, cast

import pytest
import redis

from hashslot.node.net.clients.connection import Connection
from hashslot.node.net.transport.sockets import bind_socket, format_address, set_client_options
from tests.support.engines.connections import ServedNode, core
from tests.support.processes.polling import until
from tests.support.processes.ports import find_free_port_range
from tests.support.processes.servers import start

pytestmark = [pytest.mark.real, pytest.mark.skipif(sys.platform != "linux", reason="the engine owns sockets only on Linux")]


def listen(served: ServedNode, host: str) -> socket.socket:
    try:
        listener = bind_socket(host, 0)
    except OSError:
        pytest.skip(f"this machine has no address {host}")
    set_client_options(listener, served.node.config)
    listener.listen(100)
    served.poller.add_listener(listener.fileno(), partial(Connection, cast(Any, served)), pytest.fail)
    return listener


@pytest.mark.parametrize("host", ["127.0.0.1", "127.0.0.2", "::1"])
def test_accepted_clients_have_their_addresses_and_options_and_are_closed(host: str) -> None:
    served = ServedNode(native=True)
    with ExitStack() as stack:
        address = stack.enter_context(listen(served, host)).getsockname()[:2]
        sources = [host] * 40 if ":" in host else [f"127.0.0.{number // 2 + 1}" for number in range(40)]
        peers = [stack.enter_context(socket.create_connection(address, 5, (source, 0))) for source in sources]
        served.run_pending()
        clients = [connection.client for connection in served.connections.values()]
        assert [(client.ip, client.address, client.local_address) for client in clients] == [
            (peer.getsockname()[0], format_address(peer.getsockname()), format_address(address)) for peer in peers
        ]
        accepted = served.connections[clients[0].id].transport.get_extra_info("socket")
        assert accepted.fileno() == clients[0].fd and not accepted.get_inheritable()
        assert accepted.getsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY)
        assert accepted.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE)
        assert accepted.getsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE) == served.node.config.tcp_keepalive
        for peer in peers:
            peer.sendall(b"PING\r\n")
            peer.shutdown(socket.SHUT_WR)
        served.run_pending()
        assert {(peer.recv(100), peer.recv(100)) for peer in peers} == {(b"+PONG\r\n", b"")}
    assert not served.connections and not any(client.id in served.node.clients for client in clients)


def is_waiting_for_loop(pid: int) -> bool:
    """Return whether the newer of the process's two epolls, which is the engine's, watches the other."""
    descriptors = Path(f"/proc/{pid}/fd")
    loop, engine = sorted(int(path.name) for path in descriptors.iterdir() if "eventpoll" in os.readlink(path))
    watched = (descriptors.with_name("fdinfo") / str(engine)).read_text().splitlines()
    return ["tfd:", str(loop)] in [line.split()[:2] for line in watched]


def test_event_loop_keeps_working_while_the_engine_waits_for_it(tmp_path: Path) -> None:
    pytest.importorskip("uvloop")
    path = str(tmp_path / "s")
    with (
        start("hashslot", tmp_path, "--unixsocket", path) as server,
        server.connect() as client,
        socket.socket(socket.AF_UNIX) as local,
    ):
        if server.info("server")["engine"] != "native":
            pytest.skip("the native engine is not in use")

        def is_active() -> bool:
            for _ in range(50):
                client.ping()
            return is_waiting_for_loop(server.process.pid)

        local.settimeout(10)
        local.connect(path)  # The event loop reads and writes this socket.
        local.sendall(b"SUBSCRIBE c\r\n")
        assert local.recv(100).endswith(b":1\r\n")
        until(is_active, "the engine waits")
        assert client.publish("c", "message") == 1 and local.recv(100).endswith(b"message\r\n")
        assert client.blpop("q", 0.01) is None
        for _ in range(100):
            local.sendall(b"PING\r\n")
            assert b"pong" in local.recv(100)
        assert not is_waiting_for_loop(server.process.pid)
        until(is_active, "the engine waits again")
        server.process.terminate()
        assert server.process.wait(10) == 0


def test_node_serves_if_uvloop_does_not_offer_its_libuv_loop(tmp_path: Path) -> None:
    pytest.importorskip("uvloop")
    program = "import uvloop.loop; del uvloop.loop.libuv_get_loop_t_ptr; from hashslot.__main__ import main; main()"
    port = find_free_port_range(1)
    with subprocess.Popen([sys.executable, "-c", program, "node", "--port", str(port), "--dir", tmp_path]) as node:

        def is_listening() -> bool:
            assert node.poll() is None
            with socket.socket() as probe:
                return probe.connect_ex(("127.0.0.1", port)) == 0

        try:
            until(is_listening, "the node listens")
            with redis.Redis("127.0.0.1", port) as client:
                assert all(client.ping() for _ in range(100))
        finally:
            node.terminate()


def test_event_loop_has_the_current_time_after_the_engine_has_waited_for_it() -> None:
    uvloop = pytest.importorskip("uvloop")
    served, lags_s = ServedNode(native=True), list[float]()
    with closing(uvloop.new_event_loop()) as loop:
        poller = core.SocketPoller(core.NativeService(served.node, loop, None, list, bytearray(b"\1"), bytearray(1), 1))
        poller.embed_loop(os.fsencode(uvloop.loop.__file__), uvloop.loop.libuv_get_loop_t_ptr(loop))
        loop.add_reader(poller.fileno(), poller.poll)

        def create_connection() -> Connection:
            lags_s.append(connected_s - loop.time())
            return Connection(cast(Any, served))

        def connect(address: tuple[str, int]) -> None:
            nonlocal connected_s
            for number in range(21):
                time.sleep(0.02 * (number == 20))  # The engine must have blocked for a while.
                connected_s = time.monotonic()
                with socket.create_connection(address, 5) as peer:
                    peer.sendall(b"PING\r\n")
                    peer.recv(100)

        connected_s = 0.0
        with socket.create_server(("127.0.0.1", 0)) as listener, ThreadPoolExecutor(1) as pool:
            listener.setblocking(False)
            poller.add_listener(listener.fileno(), create_connection, pytest.fail)
            try:
                loop.run_until_complete(loop.run_in_executor(pool, connect, listener.getsockname()))
            finally:
                poller.release_loop()
    assert len(lags_s) == 21 and lags_s[-1] < 0.01, "loop.time() is from before the client connected"
