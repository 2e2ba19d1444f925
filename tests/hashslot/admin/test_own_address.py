"""`hashslot cluster` works through published ports, which the nodes themselves must not use."""

import socket
import socketserver
import threading
from contextlib import ExitStack, suppress

import pytest
from redis import RedisCluster

from hashslot.admin.remote.own_address import find_internal_address
from hashslot.admin.remote.remote_cluster import RemoteCluster
from hashslot.client.options import ConnectOptions
from hashslot.formats.host_port import HostPort
from hashslot.health.observed import NodeEntry
from tests.support.admin_tool import run
from tests.support.faults.admin_faults import execute
from tests.support.processes.polling import until

pytestmark = pytest.mark.real
PUBLISHED_IP = "127.0.14.7"
DATA = {f"key:{number}": b"%d" % number for number in range(200)}


class PublishedPort(socketserver.ThreadingTCPServer):
    """Forwards clients to the node on `port`, and hangs up on a node that sends keys."""

    daemon_threads = True

    def __init__(self, port):
        super().__init__((PUBLISHED_IP, 0), socketserver.BaseRequestHandler)
        self.port = port

    def finish_request(self, request, client_address):
        with socket.create_connection(("127.0.0.1", self.port)) as node:
            threading.Thread(target=forward, args=(node, request), daemon=True).start()
            forward(request, node)


def forward(source, target):
    with suppress(OSError):
        while (data := source.recv(65_536)) and b"RESTORE-ASKING" not in data:
            target.sendall(data)
    with suppress(OSError):
        target.shutdown(socket.SHUT_RDWR)


@pytest.fixture
def publish():
    """A function that publishes the node on a port, and returns the address that it now announces to clients."""
    with ExitStack() as held:

        def publish_port(port):
            server = held.enter_context(PublishedPort(port))
            threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
            held.callback(server.shutdown)
            address = HostPort(*server.server_address)
            execute(port, "CONFIG", "SET", "cluster-announce-client-ipv4", address.name)
            execute(port, "CONFIG", "SET", "cluster-announce-client-port", address.port)
            return address

        yield publish_port


@pytest.mark.parametrize(
    ("kind", "options"),
    [("hashslot", ()), ("hashslot", ("--cluster-announce-ip", "127.0.0.1", "--redis-version", "7.2")), ("valkey", ())],
    ids=["learned-address", "announced-address", "valkey"],
)
def test_cluster_is_changed_through_published_ports(start_nodes, publish, kind, options):
    ports = list(start_nodes(5, "--bind", "127.0.0.1", *options, kind=kind))
    first, second, primary, replica, spare = map(publish, ports)
    run("create", first, second, "--allow-few", "--yes")
    until(lambda: "127.0.0.1" not in str(execute(ports[0], "CLUSTER", "SLOTS")), "the announcements")
    with RedisCluster(*first) as client:
        client.mset_nonatomic(DATA)
        classic = ("--method", "classic", "--yes")
        run("reshard", first, "--from", first, "--to", second, "--slots", 300, *classic)

        client.mset({"{a}:moved": 1, "{a}:left": 1})
        slot = client.keyslot("a")
        source_id, target_id = (execute(port, "CLUSTER", "MYID") for port in (ports[1], ports[0]))
        execute(ports[0], "CLUSTER", "SETSLOT", slot, "IMPORTING", source_id)
        execute(ports[1], "CLUSTER", "SETSLOT", slot, "MIGRATING", target_id)
        execute(ports[1], "MIGRATE", "127.0.0.1", ports[0], "{a}:moved", 0, 5000)
        run("fix", first, "--yes")
        assert client.delete("{a}:moved", "{a}:left") == 2

        run("add-shard", first, primary, replica, "--slots", 600, *classic)
        assert execute(ports[2], "DBSIZE")
        run("add-node", spare, first, "--replica-of", second, "--yes")
        run("del-shard", first, primary, replica, *classic)
        run("check", first)
    assert execute(ports[0], "DBSIZE") + execute(ports[1], "DBSIZE") == len(DATA)


def test_caller_on_the_nodes_network_reaches_them_at_their_own_addresses(start_nodes):
    ports = list(start_nodes(2, "--bind", "127.0.0.1"))
    run("create", *ports, "--allow-few", "--yes")
    for port in ports:
        execute(port, "CONFIG", "SET", "cluster-announce-client-ipv4", PUBLISHED_IP)
    own = {execute(port, "CLUSTER", "MYID").decode(): HostPort("127.0.0.1", port) for port in ports}
    with RemoteCluster(HostPort("127.0.0.1", ports[0]), ConnectOptions(), own_addresses=own) as cluster:
        cluster.wait_until(lambda observed: {node.host for node in observed.seed.view.nodes.values()} == {PUBLISHED_IP}, "")
        assert {node.id: node.own_address for node in cluster.observed.reachable_nodes} == own


class ForwardedConnection:
    """Answers CLIENT INFO for a connection that has arrived at `arrival`."""

    def __init__(self, arrival, uses_tls):
        self.arrival = arrival
        self.uses_tls = uses_tls

    def execute_many(self, requests):
        return [f"id=7 addr=10.0.0.1:5 laddr={self.arrival} fd=9".encode()]


@pytest.mark.parametrize(
    ("arrival", "uses_tls", "settings", "expected"),
    [
        ("10.0.0.2:6379", False, {}, None),
        ("10.0.0.2:6379", False, {"client-ipv4": "192.0.2.8"}, None),
        ("10.0.0.2:6379", False, {"client-ipv4": "192.0.2.7"}, ("10.0.0.2", 8000)),
        ("127.0.0.1:6379", False, {"client-ipv4": "192.0.2.7"}, ("192.0.2.7", 8000)),
        ("127.0.0.1:6379", False, {"client-ipv4": "192.0.2.7", "ip": "10.0.0.3"}, ("10.0.0.3", 8000)),
        ("10.0.0.2:6379", False, {"client-port": "8000", "port": "0"}, ("192.0.2.7", 6379)),
        ("10.0.0.2:6379", True, {"client-tls-port": "8000", "port": "1", "tls-port": "2"}, ("192.0.2.7", 2)),
    ],
)
def test_only_what_is_announced_to_clients_is_replaced(arrival, uses_tls, settings, expected):
    entry = NodeEntry("a" * 40, "192.0.2.7", 8000, 16379, frozenset())
    announced = {f"cluster-announce-{name}": value for name, value in settings.items()}
    assert find_internal_address(ForwardedConnection(arrival, uses_tls), entry, announced) == expected
