"""docker-compose.yml on a real engine: six containers, used by clients on the host and in another container.

Runs with both `docker compose` (v2) and docker-compose 1.29. A missing tool skips the tests with an installation hint,
or fails them in CI.
"""

import json
import os
import re
from collections.abc import Iterator
from pathlib import Path

import pytest
import redis

from hashslot import experiment
from tests.deploy.containers.compose import INSTALL
from tests.support.tools import IN_CI, skip_or_fail

if not IN_CI:
    pytest.importorskip("testcontainers", reason="pip install testcontainers")

from tests.deploy.containers.compose import HOST, PORTS, ComposeCluster, six_nodes
from tests.support.containers.engine import Engine, compose_commands
from tests.support.processes.polling import until

"""The first test waits for the base image and for ours, which compiles the native engine."""
NODE_TIMEOUT_S = 5.0  # cluster-node-timeout in docker-compose.yml

CLIENT = """
import json, redis
cluster = redis.RedisCluster(host="node-0", port=7000, decode_responses=True)
for number in range(200):
    cluster.set(f"inside:{number}", number)
same = all(cluster.get(f"inside:{number}") == str(number) for number in range(200))
outside = [cluster.get(f"outside:{number}") for number in range(200)]
plain = redis.Redis("node-0", 7000)
try:
    moved = plain.set("foo", "1")  # slot 12182: not node-0's
except redis.exceptions.MovedError as error:
    moved = error.host
nodes = sorted([node.host, node.port, node.server_type] for node in cluster.get_nodes())
reached = [redis.Redis(host, port).ping() for host, port, role in nodes]
print(json.dumps({"same": same, "outside": outside, "moved": moved, "nodes": nodes, "reached": reached}))
"""


def connect_from_host() -> redis.RedisCluster[str]:
    """Return a client created as in the README."""
    return redis.RedisCluster(host=HOST, port=7000, decode_responses=True)


def list_announced_ports(nodes: ComposeCluster, index: int) -> list[int]:
    """Return the ports that node `index` lists in CLUSTER SLOTS."""
    with nodes.node(index) as client:
        slots = client.execute_command("CLUSTER SLOTS")
    return sorted({owner[1] for _first, _last, *owners in slots for owner in owners})


def run_in_container(nodes: ComposeCluster, image: str, program: str) -> str:
    """Run the Python `program` in a new container on the cluster's network, and return its output."""
    command = ["/client/bin/python3", "-c", program]
    container = nodes.engine.client.containers.run(image, command, network=nodes.network, detach=True)
    try:
        status = container.wait(timeout=60)["StatusCode"]
        output: str = container.logs().decode()
    finally:
        container.remove(force=True)
    assert status == 0, output.strip().splitlines()[-1]
    return output


@pytest.fixture(scope="module", params=["v2", "v1"])
def nodes(request: pytest.FixtureRequest, engine: Engine, base: str) -> Iterator[ComposeCluster]:
    version: str = request.param
    command = compose_commands().get(version)
    if command is None:
        skip_or_fail(INSTALL[version])
    with six_nodes(engine, command, f"hashslot-test-{version}-{os.getpid()}", waits=version == "v2") as running:
        yield running


def test_rediscluster_on_the_host_writes_and_reads_on_all_six(nodes: ComposeCluster) -> None:
    # A node lists a replica only once it knows its offset, which can take one more ping after the replica is healthy.
    until(
        lambda: all(list_announced_ports(nodes, index) == [*PORTS] for index in range(6)),
        "every node listing six",
        15,
        interval_s=0.1,
    )
    with connect_from_host() as cluster:
        for number in range(200):
            cluster.set(f"host:{number}", number)
        assert [cluster.get(f"host:{number}") for number in range(200)] == [str(number) for number in range(200)]
        assert {(node.host, node.port) for node in cluster.get_nodes()} == {(HOST, port) for port in PORTS}
        assert len(cluster.get_primaries()) == len(cluster.get_replicas()) == 3
        assert cluster.cluster_info(target_nodes=cluster.get_random_node())["cluster_state"] == "ok"


def test_experiment_measures_the_cluster_and_leaves_its_keys_alone(nodes: ComposeCluster) -> None:
    with connect_from_host() as cluster:
        cluster.set("kept", "mine")
        keys = set(cluster.scan_iter())
        (row,) = experiment.run("capacity", cluster=f"{HOST}:7000", yes=True, keys=1000, writes=10, lasts="1s").rows()
        assert row["throughput"] > 0 and (row["shards"], row["lost"]) == (3, 0)
        assert set(cluster.scan_iter()) == keys and cluster.get("kept") == "mine"


def test_another_container_reaches_the_same_cluster(nodes: ComposeCluster, client_image: str) -> None:
    with connect_from_host() as cluster:
        for number in range(200):
            cluster.set(f"outside:{number}", number)
        seen = json.loads(run_in_container(nodes, client_image, CLIENT).splitlines()[-1])
        assert seen["same"]
        assert seen["outside"] == [str(number) for number in range(200)]
        assert sorted(port for _, port, _ in seen["nodes"]) == [*PORTS]
        assert HOST not in {host for host, _, _ in seen["nodes"]}, "containers were given the host's loopback"
        assert len({host for host, _, _ in seen["nodes"]}) == len(PORTS)
        assert seen["moved"] not in (HOST, "")
        assert seen["reached"] == [True] * len(PORTS)
        assert [cluster.get(f"inside:{number}") for number in range(200)] == [str(number) for number in range(200)]


def test_redirects_name_an_address_that_the_host_reaches(nodes: ComposeCluster) -> None:
    with nodes.node(0) as client, pytest.raises(redis.exceptions.MovedError) as moved:
        client.set("foo", "1")  # Slot 12182 belongs to the third primary.
    assert (moved.value.host, moved.value.port) == (HOST, 7002)


def test_the_bus_uses_the_containers_own_addresses(nodes: ComposeCluster) -> None:
    code, text = nodes.container(0).exec_run(["cat", "/data/nodes.conf"])
    members = [line.split() for line in text.decode().splitlines() if not line.startswith("vars")]
    networks = [container.attrs["NetworkSettings"]["Networks"] for container in nodes.containers().values()]
    assert code == 0
    assert {words[1].partition(":")[0] for words in members} == {one[nodes.network]["IPAddress"] for one in networks}


def test_image_runs_the_native_engine_and_has_no_compiler(nodes: ComposeCluster) -> None:
    with nodes.node(0) as client:
        assert client.info("server")["engine"] == "native"
    for program in ("cc", "gcc", "clang", "ld", "as"):
        code, text = nodes.container(0).exec_run(["sh", "-c", f"command -v {program}"])
        assert code != 0, f"the image has {text.decode().strip()}"


def test_tls_profile_serves_tls_clients(nodes: ComposeCluster, tmp_path: Path) -> None:
    nodes.compose.run("--profile", "tls", "up", "-d", "tls")
    container = nodes.containers()["tls"]
    try:

        def healthy() -> bool:
            container.reload()
            return bool(container.attrs["State"]["Health"]["Status"] == "healthy")

        until(healthy, "a cluster that talks TLS", 60, interval_s=0.1)
        authority = tmp_path / "ca.crt"
        authority.write_bytes(container.exec_run(["cat", "/data/tls/ca.crt"])[1])
        with redis.RedisCluster(host=HOST, port=7100, ssl=True, ssl_ca_certs=str(authority)) as cluster:
            for number in range(50):
                assert cluster.set(f"tls:{number}", number)
            assert len(cluster.get_primaries()) == 3
    finally:
        container.remove(force=True)


def test_first_up_pulls_nothing(nodes: ComposeCluster) -> None:
    assert "node-5" in nodes.first_output
    assert not re.search("pulling|pull access", nodes.first_output, re.IGNORECASE), nodes.first_output


@pytest.mark.parametrize("service", ["node-0", "node-1", "node-5"])
def test_admin_tool_uses_the_port_of_its_own_container(nodes: ComposeCluster, service: str) -> None:
    assert "No problem found." in nodes.compose.run("exec", "-T", service, "hashslot", "cluster", "check")


def test_nodes_run_as_pid_1_and_not_as_root(nodes: ComposeCluster) -> None:
    code, text = nodes.container(3).exec_run(["python3", "-c", "print(open('/proc/1/status').read())"])
    status = dict(line.split(":", 1) for line in text.decode().splitlines() if ":" in line)
    assert code == 0
    assert set(status["Uid"].split()) == {"10001"}
    command = nodes.container(3).exec_run(["cat", "/proc/1/cmdline"])[1]
    assert b"entrypoint.py" not in command, "the entry script did not exec the node"


def test_stop_shuts_down_gracefully_and_start_restores_the_same_node(nodes: ComposeCluster) -> None:
    container = nodes.container(4)
    with nodes.node(4) as client:
        before = client.execute_command("CLUSTER MYID")
    container.stop(timeout=20)
    container.reload()
    assert container.attrs["State"]["ExitCode"] == 0, container.logs(tail=20).decode()
    container.start()
    nodes.wait_healthy()
    with nodes.node(4) as client:
        assert client.execute_command("CLUSTER MYID") == before


def test_killed_container_is_marked_failed_and_rejoins(nodes: ComposeCluster) -> None:
    victim, others = 5, [0, 1, 2, 3, 4]
    assert all("fail" not in nodes.flags(index, victim) for index in others)
    nodes.container(victim).kill()
    until(
        lambda: all("fail" in nodes.flags(index, victim) for index in others),
        "the killed node marked fail by all others",
        4 * NODE_TIMEOUT_S,
        interval_s=0.1,
    )
    # The killed node is a replica, so clients are unaffected.
    with connect_from_host() as cluster:
        for number in range(50):
            assert cluster.set(f"after:{number}", number)
    nodes.container(victim).start()
    nodes.wait_healthy()
    until(
        lambda: all(nodes.flags(index, victim).isdisjoint({"fail", "fail?"}) for index in others),
        "the fail flag gone everywhere",
        4 * NODE_TIMEOUT_S,
        interval_s=0.1,
    )


def test_cluster_survives_recreating_containers_with_new_addresses(nodes: ComposeCluster) -> None:
    """After `down` and `up` the volumes remain, but the containers and their addresses are new."""

    before = {port: member["node_id"] for port, member in nodes.members(1).items()}
    nodes.compose.down()
    nodes.compose.start()
    nodes.wait_healthy()
    assert {port: member["node_id"] for port, member in nodes.members(1).items()} == before
    assert sorted(before) == [*PORTS]
    with connect_from_host() as cluster:
        for number in range(50):
            assert cluster.set(f"again:{number}", number)
