"""Dropped connections, trickling replies, errors of one node, unassigned slots and new addresses."""

import socket
import sys
import time
from contextlib import ExitStack

import pytest
import redis

from hashslot import Cluster, Server
from hashslot.cluster.slots import key_slot
from tests.hashslot.testing.checks import ONCE
from tests.support.processes.polling import until
from tests.support.processes.ports import is_listening

pytestmark = pytest.mark.real

SILENCE_S = 0.2
on_all = pytest.mark.parametrize("servers", ["server", "cluster", "secured"], indirect=True)
on_clusters = pytest.mark.parametrize("servers", ["cluster", "secured"], indirect=True)


@pytest.fixture(scope="module")
def shared_secured():
    with Cluster(tls=True, password="secret", sync=True, zones=3, cluster_require_full_coverage=False) as running:
        yield running


@pytest.fixture
def secured(shared_secured):
    shared_secured.reset()
    return shared_secured


@pytest.fixture
def connect(servers):
    """Opens a connection that never retries, by default to the primary of the key "a"."""

    def open_connection(address=None, **options):
        options |= {"password": servers.password or None, "socket_timeout": 30, "protocol": 2, **servers.tls_options, **ONCE}
        client = stack.enter_context(redis.Redis(*(address or servers.node("a").address), **options))
        return client.connection_pool.get_connection()

    with ExitStack() as stack:
        yield open_connection


def ask(connection, *request):
    connection.send_command(*request)
    return connection.read_response()


# Dropped connections


@on_all
@pytest.mark.parametrize("ending", ["heal", "reset"])
def test_dropped_connections_are_silent_until_they_are_closed(servers, connect, ending):
    dropped = []
    for _ in range(2):
        dropped.append(connect())
        servers.drop_connections()
        dropped[-1].send_command("INCR", "a")
        assert not dropped[-1].can_read(SILENCE_S)
    fresh = connect()
    assert ask(fresh, "GET", "a") is None
    assert "silently drop the connections to node 0" in servers.report()
    getattr(servers, ending)()
    for connection in dropped:
        with pytest.raises(redis.ConnectionError):
            connection.read_response()
    assert ask(fresh if ending == "heal" else connect(), "INCR", "a") == 1


@on_all
def test_node_keeps_dropped_clients_and_closes_them_unnoticed(servers, connect):
    worker, subscriber = connect(), connect()
    worker.send_command("BLPOP", "a", 0)
    until(lambda: b"flags=b" in ask(subscriber, "CLIENT", "LIST"), "blocked")
    ask(subscriber, "SUBSCRIBE", "news")
    servers.drop_connections("a")
    fresh = connect()
    assert ask(fresh, "RPUSH", "a", "job") == 1 and ask(fresh, "LLEN", "a") == 0
    assert ask(fresh, "PUBLISH", "news", "lost") == 1
    assert ask(fresh, "CLIENT", "KILL", "TYPE", "pubsub") == 1
    assert not worker.can_read(SILENCE_S) and not subscriber.can_read(SILENCE_S)


@pytest.mark.skipif(sys.platform != "linux", reason="Only Linux discards the packets.")
@pytest.mark.parametrize("servers", ["server"], indirect=True)
def test_tcp_keepalive_detects_a_dropped_connection(servers):
    with socket.create_connection(servers.node().address, 30) as sock:
        sock.sendall(b"PING\r\n")
        sock.recv(100)
        servers.drop_connections()
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        for option in (socket.TCP_KEEPIDLE, socket.TCP_KEEPINTVL, socket.TCP_KEEPCNT):
            sock.setsockopt(socket.IPPROTO_TCP, option, 1)
        with pytest.raises(TimeoutError, match="Errno"):
            sock.recv(100)


@on_clusters
def test_drop_spares_other_nodes_and_the_connections_between_nodes(servers, connect):
    other = connect(servers.node("b").address)
    ask(other, "FT.CREATE", "index", "SCHEMA", "n", "NUMERIC")
    for count in (1, 2):
        servers.drop_connections(["a", "c"])
        writer = connect()
        assert ask(writer, "HSET", f"{{a}}{count}", "n", 1) and ask(writer, "WAIT", 1, 0) == 1
        assert ask(other, "FT.SEARCH", "index", "*")[0] == count


def test_both_faults_of_connections_work_on_a_unix_socket():
    with Server(unixsocket=True) as server:
        connection = redis.UnixDomainSocketConnection(server.unixsocket, socket_timeout=30)
        server.delay("a", "50ms", trickle=True)
        assert ask(connection, "INCR", "a") == 1
        server.drop_connections()
        connection.send_command("INCR", "a")
        assert not connection.can_read(SILENCE_S)
        server.heal()
        with pytest.raises(redis.ConnectionError):
            connection.read_response()


# Trickling replies


@on_all
def test_later_replies_wait_for_one_that_trickles(servers, connect):
    connection, value = connect(), bytes(range(256)) * 1000
    ask(connection, "SET", "a", value)
    for last_request in ("PING", "QUIT"):
        fault = servers.delay("a", "300ms", trickle=True)
        before = time.monotonic()
        connection.send_command("SET", "a", value, "GET")
        assert connection.can_read(30)
        connection.send_command("STRLEN", "a")
        connection.send_command(last_request)
        assert [connection.read_response() for _ in range(3)][:2] == [value, len(value)]
        assert time.monotonic() - before >= 0.25 and fault.fired == 1
    assert "answer a TRICKLE 300 (fired 1 of 1 times)" in servers.report()


@on_all
def test_request_runs_before_its_reply_has_trickled_and_a_reset_ends_that(servers, connect):
    connection = connect()
    ask(connection, "SET", "a", bytes(1 << 20))
    servers.delay("a", "1h", trickle=True)
    connection.send_command("GETDEL", "a")
    assert connection.can_read(30) and ask(connect(), "EXISTS", "a") == 0
    nodes = servers.nodes
    servers.reset()
    assert servers.password or servers.nodes == nodes  # The synchronous cluster restarts if it has held an election.
    with pytest.raises(redis.ConnectionError):
        connection.read_response()


@pytest.mark.parametrize("servers", ["secured"], indirect=True)
def test_synchronous_reply_begins_to_trickle_only_after_its_commit(servers, connect):
    connection = connect()
    servers.lag("a", delay="400ms")
    servers.delay("a", "10ms", trickle=True)
    for count in (1, 2, 3):
        before = time.monotonic()
        assert ask(connection, "INCR", "a") == count and time.monotonic() - before >= 0.4


@pytest.mark.parametrize("servers", ["server"], indirect=True)
def test_trickling_reply_survives_a_partition(servers, connect):
    connection = connect()
    ask(connection, "SET", "a", bytes(1000))
    servers.delay("a", "300ms", trickle=True)
    connection.send_command("GET", "a")
    assert connection.can_read(30)
    servers.partition()
    connection.send_command("STRLEN", "a")
    servers.heal()
    assert connection.read_response() == bytes(1000) and connection.read_response() == 1000


def test_reply_that_is_never_committed_trickles_as_an_error():
    with Cluster(sync=True, cluster_node_timeout=3000) as cluster, redis.Redis(*cluster.node("a").address, **ONCE) as client:
        connection = client.connection_pool.get_connection()
        fault = cluster.delay("a", "100ms", trickle=True)
        cluster.lag("a")
        cluster.partition("a", clients=False, failover=False)
        connection.send_command("INCR", "a")
        assert connection.can_read(60)
        with pytest.raises(redis.ResponseError) as error:
            connection.read_response()
        assert "UNCOMMITTED" in str(error.value) or not fault.fired  # On a busy machine, the lease may have ended before.
        assert ask(connection, "PING") == b"PONG"


# Errors of one node


@on_clusters
@pytest.mark.parametrize("ending", ["heal", "reset"])
def test_only_the_chosen_node_fails_also_after_restarts(servers, connect, ending):
    def read_from(node, key):
        connection = connect(node.address)
        ask(connection, "READONLY")
        return ask(connection, "GET", key)

    (replica,), (other,) = servers.replicas_of("a"), servers.replicas_of("b")
    fault = servers.answer("*", "LOADING", on=replica, times=None)
    for _ in range(2):
        with pytest.raises(redis.BusyLoadingError):
            read_from(replica, "a")
        assert read_from(servers.node("a"), "a") is None and read_from(other, "b") is None
        servers.restart([replica, other])
    assert f"answer * LOADING on node {replica.number} (fired 2 times)" in servers.report()
    getattr(servers, ending)()
    assert read_from(replica, "a") is None
    servers.restart(replica)
    assert read_from(replica, "a") is None and fault.fired == 2


# Unassigned slots


@on_clusters
@pytest.mark.parametrize("ending", ["heal", "reset"])
def test_unassigned_slot_is_missing_everywhere_and_returns_with_its_keys(servers, connect, ending):
    ask(connect(), "SET", "a", 1)
    for key in "aac":
        servers.unassign_slot(key)
    for node in servers.nodes:
        connection = connect(node.address)
        assert sum(high - low + 1 for low, high, *_ in ask(connection, "CLUSTER", "SLOTS")) == 16_382
        with pytest.raises(redis.exceptions.ClusterDownError, match="not served"):
            ask(connection, "GET", "a")
    if servers.password:  # This cluster does not require full coverage.
        assert ask(connect(servers.node("b").address), "INCR", "b") == 1
    assert f"unassign slot {key_slot(b'a')} of node 2" in servers.report()
    getattr(servers, ending)()
    for _ in range(2):
        assert ask(connect(), "GET", "a") == (b"1" if ending == "heal" else None)
        servers.failover("a")


def test_roles_and_owners_cannot_change_while_a_slot_is_unassigned(cluster):
    cluster.start_move("b")
    with pytest.raises(ValueError, match="half migrated"):
        cluster.unassign_slot("b")
    with pytest.raises(TypeError, match="any key"):
        cluster.unassign_slot(5)
    cluster.unassign_slot("a")
    for name in [
        "kill",
        "pause",
        "partition",
        "restart",
        "lose_writes",
        "failover",
        "start_move",
        "finish_move",
        "remove_shard",
        "change_addresses",
    ]:
        with pytest.raises(ValueError, match=r"has no owner\. Call heal"):
            getattr(cluster, name)("b")


# New addresses


@on_clusters
def test_nodes_keep_their_data_on_new_addresses_until_the_reset(servers, connect):
    initial, endpoint = servers.nodes, servers.endpoint
    for count in (1, 2):
        assert ask(connect(), "INCR", "a") == count
        old_ports = servers.ports
        servers.change_addresses()
        servers.heal()
        assert not any(map(is_listening, old_ports))
        ranges = ask(connect(endpoint), "CLUSTER", "SLOTS")
        assert {node[1] for _, _, *nodes in ranges for node in nodes} == set(servers.ports)
    assert [(node.id, node.zone) for node in servers.nodes] == [(node.id, node.zone) for node in initial]
    assert f"change the address of node 0 (127.0.0.1:{initial[0].port})" in servers.report()
    servers.kill("a")
    with redis.RedisCluster.from_url(servers.endpoint_url) as client:
        assert client.get("a") == b"2"
    servers.reset()
    assert servers.ports == [node.port for node in initial] and ask(connect(endpoint), "PING")


@on_clusters
def test_addresses_can_change_one_by_one(servers, connect):
    for count, node in enumerate([servers.node("a"), *servers.replicas_of("a")], 1):
        old_ports = set(servers.ports)
        servers.change_addresses(node)
        assert old_ports - set(servers.ports) == {node.port}
        assert ask(connect(), "INCR", "a") == count


@pytest.mark.parametrize("servers", ["cluster"], indirect=True)
@pytest.mark.parametrize("fault", ["kill", "pause", "partition", "remove_shard"])
def test_endpoint_leaves_a_node_that_goes_down(servers, connect, fault):
    endpoint = servers.endpoint
    holder = ask(connect(endpoint), "CLUSTER", "MYID")
    getattr(servers, fault)(holder)
    assert ask(connect(endpoint), "CLUSTER", "MYID") != holder
    servers.reset()
    assert ask(connect(endpoint), "PING")


def test_faults_that_need_a_running_node_say_so(cluster):
    cluster.kill(5)
    for inject in (
        cluster.change_addresses,
        lambda: cluster.unassign_slot("a"),
        lambda: cluster.drop_connections(5),
        lambda: cluster.answer("a", "LOADING", on=5),
    ):
        with pytest.raises(ValueError, match="is killed"):
            inject()
