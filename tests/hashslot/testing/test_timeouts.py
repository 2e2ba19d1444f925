"""Faults that make clients time out, on each kind of server and connection. `system/faults` compares them with real ones."""

import socket
from contextlib import closing

import pytest
import redis

from hashslot import Cluster, SentinelGroup, Server
from tests.hashslot.testing.checks import ONCE
from tests.support.processes.polling import until

pytestmark = pytest.mark.real

SETUPS = {
    "tls": lambda: Server(tls=True, password="secret"),
    "unix": lambda: Server(unixsocket=True),
    "sentinel": lambda: SentinelGroup(replicas=1, sentinels=1),
    "python-tls-cluster": lambda: Cluster(nodes=2, replicas=1, tls=True),
}
FAULTS = {
    "delay": lambda servers: servers.delay("n", 0.1),
    "slow": lambda servers: servers.slow("n", 3600),
    "pause": lambda servers: servers.pause("n", failover=False),
    "partition": lambda servers: servers.partition("n", failover=False),
}


@pytest.fixture(scope="module", params=SETUPS)
def servers(request):
    """Servers that each test heals, which is quicker than a reset."""
    with pytest.MonkeyPatch.context() as patch:
        if request.param.startswith("python"):
            patch.setenv("HASHSLOT_NATIVE", "0")
        running = SETUPS[request.param]().start()
    with running:
        yield running


def connect(servers):
    options = {"single_connection_client": True, "socket_timeout": 20, "protocol": 2, **ONCE}
    return servers.get_client(**options) if isinstance(servers, Server) else servers.connect(redis.Redis, **options)


def send_and_disconnect(client, *requests):
    client.connection.send_packed_command(client.connection.pack_commands(requests))
    client.connection.disconnect()


@pytest.mark.parametrize("fault", FAULTS)
def test_requests_of_a_client_that_has_given_up_run_until_one_blocks(servers, fault):
    with connect(servers) as hasty, connect(servers) as client:
        client.delete("n", "{n}q")
        hasty_id = hasty.client_id()
        FAULTS[fault](servers)
        send_and_disconnect(hasty, *[("INCR", "n")] * 300, ("BRPOP", "{n}q", 0), ("INCR", "n"))
        servers.heal()
        assert fault == "delay" or client.exists("n")
        until(lambda: not client.client_list(client_id=[str(hasty_id)]), "rid of the client")
        assert client.get("n") == b"300" and client.rpush("{n}q", 1) == client.llen("{n}q") == 1


def test_partitioned_node_sends_nothing_until_heal(servers):
    with connect(servers) as blocked, connect(servers) as subscriber, connect(servers) as killed:
        node, killed_id = servers.node("n"), killed.client_id()
        subscriber.execute_command("SUBSCRIBE", "news")
        blocked.connection.send_command("BRPOP", "empty", 100)
        until(lambda: servers._parts.group.fetch_info(node, "clients")["blocked_clients"] == "1", "blocked")
        servers.partition(node, failover=False)
        servers.advance(101)
        servers._parts.group.execute([node], ["PUBLISH", "news", "late"], ["CLIENT", "KILL", "ID", killed_id])
        assert not any(client.connection.can_read(0.02) for client in (blocked, subscriber, killed))
        servers.heal()
        assert blocked.connection.read_response() is None
        assert subscriber.connection.read_response() == [b"message", b"news", b"late"]
        with pytest.raises(redis.ConnectionError):
            killed.connection.read_response()


def test_connecting_to_a_vanished_host_times_out(servers):
    node = servers.node("n")
    for recover in (servers.heal, lambda: servers.restart(node), servers.reset):
        servers.partition(node, vanish=True)
        with pytest.raises(TimeoutError):
            socket.create_connection(node.address, 0.05)
        recover()
        with closing(redis.Redis(*node.address, **servers._access_options, **ONCE)) as client:
            assert client.ping()
    with pytest.raises(ValueError, match="vanish"):
        servers.partition(node, vanish=True, clients=False)


def test_reset_drops_the_delayed_request_of_a_client_that_has_given_up(server):
    with connect(server) as hasty, connect(server) as client:
        hasty_id, fault = [str(hasty.client_id())], server.delay("n", 3600)
        send_and_disconnect(hasty, ("INCR", "n"))
        until(lambda: fault.fired and client.client_list(client_id=hasty_id)[0]["fd"] == "-1", "disconnected")
        server.reset()
        assert not client.client_list(client_id=hasty_id) and not client.exists("n")
