"""Names whose lookups hang delay no other name."""

import asyncio
import socket
import threading

import pytest

from hashslot.node.net.cluster_bus.hostname_resolver import HostnameResolver
from hashslot.node.net.transport.transports import NodeConnection, TransportFactory
from hashslot.node.settings.config import Config

DEAD_NAMES = [f"dead-{number}.invalid" for number in range(40)]
LIVE_NAME = "live.invalid"
LIVE_IPS = ["127.0.0.2", "127.0.0.1"]


@pytest.fixture
def asked(monkeypatch):
    """The names that have been looked up. All but `LIVE_NAME` hang until the test ends."""
    names = []
    released = threading.Event()

    def getaddrinfo(host, port, *_args, **_options):
        names.append(host)
        if host != LIVE_NAME:
            released.wait(30)
            raise socket.gaierror(socket.EAI_AGAIN, "Temporary failure in name resolution")
        return [(socket.AF_INET, socket.SOCK_STREAM, 0, "", (ip, port or 0)) for ip in LIVE_IPS]

    monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)
    yield names
    released.set()


async def connect(factory, host, port, timeout_s):
    outcome = asyncio.Queue()
    connection = NodeConnection()
    connection.on_open = lambda: outcome.put_nowait("open")
    connection.on_connect_failed = lambda error: outcome.put_nowait(type(error))
    factory.connect(connection, host, port, encrypted=False, timeout_s=timeout_s)
    return await outcome.get()


@pytest.mark.real
def test_reconnections_share_one_lookup_and_a_live_name_connects_to_its_second_address(asked):
    async def reconnect():
        factory = TransportFactory(Config(), asyncio.get_running_loop(), lambda: 1, lambda host, port: False)
        with socket.create_server(("127.0.0.1", 0)) as listener:
            port = listener.getsockname()[1]
            for _ in range(3):
                outcomes = await asyncio.gather(*(connect(factory, name, port, 0.001) for name in DEAD_NAMES))
                assert set(outcomes) == {TimeoutError}
                assert await connect(factory, LIVE_NAME, port, 20) == "open"
            factory.close()

    asyncio.run(reconnect())
    assert sorted(asked) == sorted([*DEAD_NAMES, LIVE_NAME, LIVE_NAME, LIVE_NAME])


def test_new_address_of_a_member_is_found_while_other_lookups_hang(asked):
    async def resolve():
        results = asyncio.Queue()
        resolver = HostnameResolver(asyncio.get_running_loop(), lambda *result: results.put_nowait(result))
        resolver.start_round([*DEAD_NAMES, LIVE_NAME])
        assert await asyncio.wait_for(results.get(), 20) == (LIVE_NAME, LIVE_IPS)
        resolver.close()

    asyncio.run(resolve())
