"""Mixed clusters with Redis 8.8 or Valkey 9.1 and TLS on all connections: creation, resharding and failover.

Redis 8 and Valkey cannot share a cluster: Valkey mistakes the secret in Redis 8's pings for an address, and redirects
clients to it.
"""

import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import redis

from tests.support.admin_tool import run
from tests.support.certificates import CertificateSet
from tests.support.processes.polling import until
from tests.support.processes.ports import free_port
from tests.support.processes.servers import ServerProcess, start
from tests.support.tools import ROOT

pytestmark = pytest.mark.real


class TlsMember:
    """A cluster member and its TLS port."""

    def __init__(self, kind: str, directory: Path, good: CertificateSet) -> None:
        self.tls_port = free_port()
        options = [
            *good.build_server_options(self.tls_port, auth_clients="optional", cluster=True),
            "--cluster-enabled",
            "yes",
        ]
        self.server = start(kind, directory, *options, "--cluster-node-timeout", "3000", "--repl-diskless-sync-delay", "0")
        self.kind = kind

    @property
    def name(self) -> str:
        return f"127.0.0.1:{self.tls_port}"

    @property
    def is_running(self) -> bool:
        return self.server.process.poll() is None

    def is_ok(self) -> bool:
        return b"cluster_state:ok" in self.server.client.execute_command("CLUSTER", "INFO")


@pytest.fixture(scope="module", params=["redis8", "valkey"])
def nodes(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory, good: CertificateSet
) -> Iterator[list[TlsMember]]:
    """Three primaries and three replicas."""
    other = request.param
    directory = tmp_path_factory.mktemp("cluster")
    with ExitStack() as held:
        made = []
        for kind in "hashslot", other, other, other, "hashslot", "hashslot":
            made.append(TlsMember(kind, directory, good))
            held.callback(made[-1].server.stop)
        run_cluster_tool(good, "create", *(member.name for member in made), "--replicas", "1", "--yes")
        yield made


def run_cluster_tool(good: CertificateSet, *args: str) -> str:
    """Run `hashslot cluster` over TLS, and return its output."""
    command = [sys.executable, "-m", "hashslot", "cluster", args[0], "--tls", "--cacert", good.authority]
    done = subprocess.run([*command, *args[1:]], capture_output=True, text=True, cwd=ROOT, timeout=100, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def connect(nodes: list[TlsMember], good: CertificateSet) -> Any:
    return redis.RedisCluster(host="127.0.0.1", port=nodes[0].tls_port, socket_timeout=20, **good.build_client_options())


def test_plain_and_tls_clients_are_given_matching_ports(nodes: list[TlsMember], good: CertificateSet) -> None:
    plain_ports, tls_ports = {member.server.port for member in nodes}, {member.tls_port for member in nodes}
    for member in nodes:
        server = member.server
        with server.connect(port=member.tls_port, **good.build_client_options()) as encrypted:
            for client, ports in ((server.client, plain_ports), (encrypted, tls_ports)):
                shown = client.execute_command("CLUSTER", "SLOTS")
                assert {node[1] for entry in shown for node in entry[2:]} <= ports
                lines = client.execute_command("CLUSTER", "NODES").decode().splitlines()
                assert {int(line.split()[1].partition("@")[0].rpartition(":")[2]) for line in lines} == ports
                moved = [get_redirect_target(client, f"k{number}") for number in range(20)]
                assert {int(text.rpartition(":")[2]) for text in moved if text} <= ports
            shards = server.client.execute_command("CLUSTER", "SHARDS")
            facts = [node for shard in shards for node in shard[b"nodes"]]
            assert {node[b"port"] for node in facts} == plain_ports and {node[b"tls-port"] for node in facts} == tls_ports


def get_redirect_target(client: Any, key: str) -> str:
    """Return the address that a GET of `key` is redirected to, or "" if it is served."""
    try:
        client.get(key)
    except redis.exceptions.MovedError as error:
        return f"{error.host}:{error.port}"
    return ""


def test_resharding_and_failover_work_over_tls(nodes: list[TlsMember], good: CertificateSet) -> None:
    with connect(nodes, good) as client:
        for number in range(2000):
            client.set(f"key:{number}", number)
        primaries = [member for member in nodes if member.server.info()["role"] == "master"]
        assert {member.kind for member in primaries} == {member.kind for member in nodes}
        ours = next(member for member in primaries if member.kind == "hashslot")
        theirs = next(member for member in primaries if member.kind != "hashslot")
        for source, target in ((ours, theirs), (theirs, ours)):
            words = ("--from", source.name, "--to", target.name, "--slots", "100", "--yes")
            run_cluster_tool(good, "reshard", nodes[0].name, *words)
        assert [int(client.get(f"key:{number}")) for number in range(2000)] == list(range(2000))
        for dying in (ours, theirs):
            replica = find_replica(nodes, dying.server)
            dying.server.kill()
            replica.until(partial(is_primary, replica), "a primary")
    survivors = [member for member in nodes if member.is_running]
    until(lambda: all(member.is_ok() for member in survivors), "that all is well")
    with connect(survivors, good) as client:
        assert [int(client.get(f"key:{number}")) for number in range(2000)] == list(range(2000))


def is_primary(server: ServerProcess) -> bool:
    return bool(server.info()["role"] == "master")


def find_replica(nodes: list[TlsMember], primary: ServerProcess) -> ServerProcess:
    """Return the only replica of `primary`."""
    own = primary.client.execute_command("CLUSTER", "MYID")
    found = [
        member.server
        for member in nodes
        if member.is_running and member.server is not primary and own in read_own_node_line(member.server)
    ]
    assert len(found) == 1
    return found[0]


def read_own_node_line(server: ServerProcess) -> bytes:
    """Return the part of the server's own CLUSTER NODES line that follows "myself"."""
    lines: list[bytes] = server.client.execute_command("CLUSTER", "NODES").splitlines()
    return next(line for line in lines if b"myself,slave" in line or b"myself,master" in line).partition(b"myself")[2]


@pytest.mark.parametrize("tls_cluster", [True, False])
@pytest.mark.parametrize("kind", ["hashslot", "redis8", "valkey"])
def test_keys_move_through_the_port_that_suits_the_source(
    kind: str, tls_cluster: bool, tmp_path: Path, good: CertificateSet
) -> None:
    """The tool uses the other kind of port."""
    with ExitStack() as held:
        servers, names = [], []
        for tls_port in (free_port(), free_port()):
            options = good.build_server_options(tls_port, auth_clients="optional", cluster=tls_cluster)
            servers.append(held.enter_context(start(kind, tmp_path, *options, "--cluster-enabled", "yes")))
            names.append(servers[-1].address if tls_cluster else f"127.0.0.1:{tls_port}")
        run_tool = run if tls_cluster else partial(run_cluster_tool, good)
        run_tool("create", *names, "--allow-few", "--yes")
        servers[0].client.set("b", 1)
        run_tool("reshard", names[0], "--to", names[1], "--ranges", "3300", "--method", "classic", "--yes")
        assert servers[1].client.get("b") == b"1"
