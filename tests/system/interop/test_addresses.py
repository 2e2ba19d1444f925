"""Node addresses: announced addresses, the endpoints given to clients, and address changes across restarts.

The tests record how redis-py, ioredis and redis-cli handle each endpoint type; they behave the same on valkey-server
9.1. Nodes listen on 127.0.0.x, all of which are loopback addresses on Linux.
"""

import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import redis
from redis.cluster import RedisCluster
from redis.crc import key_slot

from hashslot.cluster.startup.nodes_conf import parse_nodes_conf
from hashslot.gossip.ids import ClientAddress
from tests.support.processes.cluster import SLOT_RANGES, ProcessCluster
from tests.support.processes.nodejs import run_script
from tests.support.processes.polling import until
from tests.support.processes.servers import ServerProcess
from tests.support.processes.six_nodes import RUN
from tests.support.tools import require_tool

pytestmark = [
    pytest.mark.real,
    pytest.mark.skipif(sys.platform != "linux", reason="elsewhere 127.0.0.2 is no address of this machine"),
]


def create_cluster(directory: Path, kinds: list[str], ips: list[str], **options: Any) -> ProcessCluster:
    """Return a cluster of primaries whose clients speak RESP2."""
    options = {"primaries": len(kinds), "timeout_ms": 1000, "client_options": {"protocol": 2}, **options}
    return ProcessCluster(directory, kinds, ips=ips, **options)


def is_usable(cluster: ProcessCluster) -> bool:
    for node in cluster.servers:
        info = node.execute("CLUSTER", "INFO").decode()
        assert "cluster_state:ok" in info and "cluster_known_nodes:3" in info, f"{node.host}: {info}"
    return True


def all_nodes_know(cluster: ProcessCluster, ips: list[str]) -> bool:
    """Return whether every node lists every node under its current address in `ips`."""
    for node in cluster.servers:
        # Valkey lists its own old address until it is met at the new one, but does not gossip it.
        lines = [args for args in node.read_cluster_nodes() if node.kind == "hashslot" or "myself" not in args[2]]
        seen = {args[1].partition("@")[0] for args in lines}
        wanted = {f"{ip}:{other.port}" for ip, other in zip(ips, cluster.servers, strict=True)}
        assert seen <= wanted and len(seen) == len(lines), f"{node.host} knows {seen}"
    return is_usable(cluster)


def move(cluster: ProcessCluster, ips: dict[int, str]) -> None:
    """Kill the nodes that `ips` names, and start them on those addresses."""
    for key, ip in ips.items():
        cluster.addresses[key] = ip, cluster.nodes[key].port
    cluster.restart(*ips)


def execute_on_all(cluster: ProcessCluster, *args: object) -> None:
    for node in cluster.servers:
        node.execute(*args)


def run_redis_cli(*arguments: object) -> str:
    """Run redis-cli and return its stripped output."""
    command = [require_tool("redis-cli", "redis-tools"), *map(str, arguments)]
    return subprocess.run(command, capture_output=True, text=True, timeout=60).stdout.strip()


def find_key_on_node(index: int) -> str:
    """Return a key that the node with this `index` serves."""
    begin, end = SLOT_RANGES[index]
    return next(key for key in map(str, range(1000)) if begin <= key_slot(key.encode()) <= end)


# Endpoints given to clients -------------------------------------------------------------------------------------------


@pytest.fixture(scope="module")
def local(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ProcessCluster]:
    """Three hashslot primaries on 127.0.0.1."""
    with create_cluster(tmp_path_factory.mktemp("local"), ["hashslot"] * 3, ["127.0.0.1"] * 3) as cluster:
        yield cluster


@pytest.fixture
def configured(local: ProcessCluster, request: pytest.FixtureRequest) -> Iterator[ProcessCluster]:
    """The three local nodes with the parametrized settings applied, and restored afterwards."""
    settings: dict[str, str] = request.param
    before = {name: local.nodes[0].execute("CONFIG", "GET", name)[1] for name in settings}
    for name, value in settings.items():
        execute_on_all(local, "CONFIG", "SET", name, value)
    announced = [value for name, value in settings.items() if "announce" in name]
    if announced:  # The other nodes learn the value through gossip.
        until(lambda: all(count_in_cluster_slots(node, announced[0]) >= 3 for node in local.servers), "announced")
    yield local
    for name, value in before.items():
        execute_on_all(local, "CONFIG", "SET", name, value)
    if announced and announced[0] != "127.0.0.1":
        until(lambda: not any(count_in_cluster_slots(node, announced[0]) for node in local.servers), "no longer announced")


def count_in_cluster_slots(node: ServerProcess, text: str) -> int:
    """Return how often `text` occurs in the node's CLUSTER SLOTS reply."""
    return str(node.execute("CLUSTER", "SLOTS")).count(text)


def write_with_redis_py(cluster: ProcessCluster) -> list[str]:
    """Write to every node with redis-py, and return the hosts that the client knows."""
    with RedisCluster(host="127.0.0.1", port=cluster.nodes[0].port, decode_responses=True) as client:
        for index in range(3):
            client.set(f"{{{find_key_on_node(index)}}}:{RUN}", index)
            assert client.get(f"{{{find_key_on_node(index)}}}:{RUN}") == str(index)
        return sorted({str(node.host) for node in client.get_nodes()})


def write_with_redis_cli(cluster: ProcessCluster) -> list[str]:
    """Write to every node with `redis-cli -c` through the first one, and return the replies."""
    return [
        run_redis_cli("-c", "-h", "127.0.0.1", "-p", cluster.nodes[0].port, "SET", find_key_on_node(index), "x")
        for index in range(3)
    ]


def write_with_ioredis(cluster: ProcessCluster) -> list[str]:
    return run_script("address.mjs", "127.0.0.1", str(cluster.nodes[0].port), RUN)


IP, HOSTNAME, UNKNOWN = ({"cluster-preferred-endpoint-type": kind} for kind in ("ip", "hostname", "unknown-endpoint"))
REFUSED = ["failed: None of startup nodes is available"]


@pytest.mark.parametrize("configured", [IP], indirect=True)
def test_all_clients_work_with_ip_endpoints(configured: ProcessCluster) -> None:
    assert write_with_redis_py(configured) == write_with_ioredis(configured) == ["127.0.0.1"]
    assert write_with_redis_cli(configured) == ["OK"] * 3


@pytest.mark.parametrize("configured", [HOSTNAME | {"cluster-announce-hostname": "localhost"}], indirect=True)
def test_all_clients_work_with_hostname_endpoints(configured: ProcessCluster) -> None:
    entry = configured.nodes[0].execute("CLUSTER", "SLOTS")[1]
    assert entry[2][0] == b"localhost" and entry[2][3] == [b"ip", b"127.0.0.1"]
    assert write_with_redis_py(configured) == ["127.0.0.1"], "redis-py resolves localhost to 127.0.0.1"
    assert write_with_ioredis(configured) == ["localhost"]
    assert write_with_redis_cli(configured) == ["OK"] * 3


@pytest.mark.parametrize("configured", [HOSTNAME], indirect=True)
def test_hostname_endpoints_without_an_announced_hostname_are_unusable(configured: ProcessCluster) -> None:
    """The endpoint is `?`, which is deliberately not a valid host name."""
    assert configured.nodes[0].execute("CLUSTER", "SLOTS")[1][2][0] == b"?"
    with pytest.raises(redis.exceptions.RedisClusterException, match=r"Redis Cluster cannot be connected"):
        write_with_redis_py(configured)
    assert write_with_ioredis(configured) == REFUSED
    assert write_with_redis_cli(configured) == ["OK", "", ""]


@pytest.mark.parametrize("configured", [UNKNOWN], indirect=True)
def test_only_redis_py_supports_unknown_endpoints(configured: ProcessCluster) -> None:
    """A null host means "the host you connected to". ioredis and redis-cli 7.0 do not support it."""
    assert configured.nodes[0].execute("CLUSTER", "SLOTS")[1][2][0] is None
    with pytest.raises(
        redis.ResponseError, match=rf"^{key_slot(find_key_on_node(1).encode())} :{configured.nodes[1].port}$"
    ):
        configured.nodes[0].execute("SET", find_key_on_node(1), "x")
    assert write_with_redis_py(configured) == ["127.0.0.1"]
    assert write_with_ioredis(configured) == REFUSED
    assert write_with_redis_cli(configured) == ["OK", "", ""]


@pytest.mark.parametrize("configured", [{"cluster-announce-client-ipv4": "127.0.0.7"}], indirect=True)
def test_announced_client_address_is_used_for_clients_but_not_for_the_bus(configured: ProcessCluster) -> None:
    assert [entry[2][0] for entry in configured.nodes[0].execute("CLUSTER", "SLOTS")] == [b"127.0.0.7"] * 3
    with pytest.raises(redis.ResponseError, match=rf" 127\.0\.0\.7:{configured.nodes[1].port}$"):
        configured.nodes[0].execute("SET", find_key_on_node(1), "x")
    assert all(args[7] == "connected" for args in configured.nodes[0].read_cluster_nodes())
    assert is_usable(configured), "the bus keeps its own addresses"


def test_announced_client_ports_are_exchanged_with_valkey(tmp_path: Path) -> None:
    """Each node reports the ports that its peers announce, and stores them in its nodes.conf."""
    with create_cluster(tmp_path, ["hashslot", "valkey", "hashslot"], ["127.0.0.1"] * 3) as cluster:
        for index, node in enumerate(cluster.servers):
            node.execute("CONFIG", "SET", "cluster-announce-client-tls-port", 9200 + index)
            node.execute("CONFIG", "SET", "cluster-announce-client-port", 9100 + index)  # Set last: the test waits for it.
        for node in cluster.servers:
            until(
                lambda node=node: [entry[2][1] for entry in node.execute("CLUSTER", "SLOTS")] == [9100, 9101, 9102],
                "announced",
            )
            assert all(args[7] == "connected" for args in node.read_cluster_nodes()), "nodes keep their own ports"
            node.execute("CLUSTER", "SAVECONFIG")
            saved = parse_nodes_conf((node.directory / "nodes.conf").read_bytes()).nodes
            assert {node.client_address for node in saved} == {
                ClientAddress(port=9100 + index, tls_port=9200 + index) for index in range(3)
            }
        with pytest.raises(redis.ResponseError, match=r" 127\.0\.0\.1:9101$"):
            cluster.nodes[0].execute("SET", find_key_on_node(1), "x")


def test_announced_addresses_are_reported_as_by_valkey(tmp_path: Path) -> None:
    """With the same settings, hashslot and Valkey describe themselves identically."""
    settings = {
        "cluster-announce-ip": "192.0.2.7", "cluster-announce-port": "7777", "cluster-announce-bus-port": "7878",
        "cluster-announce-hostname": "a.example", "cluster-announce-human-nodename": "Anna",
        "cluster-announce-client-ipv4": "198.51.100.9", "cluster-announce-client-ipv6": "2001:db8::9",
        "cluster-announce-client-port": "8888", "cluster-announce-client-tls-port": "8889",
    }  # fmt: skip
    views_by_kind: dict[str, list[Any]] = {}
    for kind in ("hashslot", "valkey"):
        (tmp_path / kind).mkdir()
        with create_cluster(tmp_path / kind, [kind], ["127.0.0.1"], formed_by=None) as cluster:
            node = cluster.nodes[0]
            node.execute("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
            views = views_by_kind[kind] = []
            own = node.execute("CLUSTER", "MYID")
            for name, value in settings.items():
                node.execute("CONFIG", "SET", name, value)
                for kind_of_endpoint in ("ip", "hostname", "unknown-endpoint"):
                    node.execute("CONFIG", "SET", "cluster-preferred-endpoint-type", kind_of_endpoint)
                    views.append((name, kind_of_endpoint, read_announced_addresses(node, own)))
            # These values would make nodes.conf unreadable. Valkey rejects them since 9.1.2.
            for value in ("a" * 46, "a b", "a,b", "a@b") if kind == "hashslot" else ():
                with pytest.raises(redis.ResponseError, match="cluster-announce-ip"):
                    node.execute("CONFIG", "SET", "cluster-announce-ip", value)
    for ours, theirs in zip(views_by_kind["hashslot"], views_by_kind["valkey"], strict=True):
        assert ours == theirs


def read_announced_addresses(node: ServerProcess, own: bytes) -> list[Any]:
    """Return the address fields of CLUSTER SLOTS, NODES and SHARDS, with node-specific values masked."""

    def cleaned(value: Any) -> Any:
        if isinstance(value, list):
            return [cleaned(item) for item in value]
        if value == node.port:
            return "port"
        if isinstance(value, bytes):
            for part, name in ((own, b"ID"), (b"%d" % (node.port + 10000), b"bus"), (b"%d" % node.port, b"port")):
                value = value.replace(part, name)
        return value

    (line,) = node.read_cluster_nodes()
    where = line[1].split(",")
    ((_, found),) = [node.execute("CLUSTER", "SHARDS")[0][2:4]]
    entry = dict(zip(found[0][::2], found[0][1::2], strict=True))
    fields = {name: entry.get(name) for name in (b"port", b"ip", b"endpoint", b"hostname")}
    slots = node.execute("CLUSTER", "SLOTS")
    pairs = slots[0][2][3]
    slots[0][2][3] = sorted(zip(pairs[::2], pairs[1::2], strict=True))
    return cleaned([slots, where[0].encode(), where[1:2], [list(pair) for pair in fields.items()]])


def test_clients_are_redirected_between_ipv6_only_nodes(tmp_path: Path) -> None:
    with create_cluster(tmp_path, ["hashslot", "valkey", "hashslot"], ["::1"] * 3) as cluster:
        assert all_nodes_know(cluster, ["::1"] * 3)
        with pytest.raises(redis.ResponseError, match=rf" ::1:{cluster.nodes[1].port}$"):
            cluster.nodes[0].execute("SET", find_key_on_node(1), "x")
        with RedisCluster(host="::1", port=cluster.nodes[0].port) as client:
            for index in range(3):
                assert client.set(find_key_on_node(index), "x")
        for index in range(3):
            assert run_redis_cli("-c", "-h", "::1", "-p", cluster.nodes[0].port, "SET", find_key_on_node(index), "x") == "OK"


# Address changes ------------------------------------------------------------------------------------------------------


@pytest.fixture(scope="module")
def moving(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ProcessCluster]:
    ips = ["127.0.0.11", "127.0.0.12", "127.0.0.13"]
    with create_cluster(tmp_path_factory.mktemp("moving"), ["hashslot", "valkey", "hashslot"], ips) as cluster:
        yield cluster


def test_peers_follow_a_node_that_restarts_on_a_new_address(moving: ProcessCluster) -> None:
    """The restarted node finds its peers through its nodes.conf, and they update its address."""
    for number, (index, ip) in enumerate([(2, "127.0.0.23"), (1, "127.0.0.22"), (0, "127.0.0.21")]):
        move(moving, {index: ip})
        ips = [node.host for node in moving.servers]
        assert len({*ips} - {"127.0.0.11", "127.0.0.12", "127.0.0.13"}) == number + 1
        until(lambda ips=ips: all_nodes_know(moving, ips), f"known by {ips}", 30)


def test_cluster_meet_reunites_nodes_that_all_restarted_on_new_addresses(moving: ProcessCluster) -> None:
    """No stored address is valid. One CLUSTER MEET per node, sent to any node, is enough; gossip does the rest."""
    move(moving, {0: "127.0.0.31", 1: "127.0.0.32", 2: "127.0.0.33"})
    first = moving.nodes[0]
    for node in moving.servers[1:]:
        first.execute("CLUSTER", "MEET", node.host, node.port)
    until(lambda: all_nodes_know(moving, [node.host for node in moving.servers]), "all found again", 40)
    with RedisCluster(host=first.host, port=first.port) as cluster:
        for index in range(3):
            assert cluster.set(find_key_on_node(index), "x")
