"""Start and check the clusters that versions 0.5.0 to 0.8.0 have stored. All of them have the same contents."""

import json
import os
import shutil
import signal
import socket
from contextlib import ExitStack, contextmanager

import pytest
from redis.cluster import RedisCluster

from deploy import entrypoint
from deploy.image import network
from deploy.image.variables import Variables
from hashslot.cluster.startup.nodes_conf import parse_nodes_conf
from hashslot.node.persistence.storage import get_written_aof_storage
from tests.support.admin_tool import run
from tests.support.processes.forked import fork
from tests.support.processes.polling import until
from tests.support.processes.up import is_alive
from tests.system.released.replies import connect, read_contents
from tests.system.released.versions import get_directory

CONTENTS = json.loads((get_directory("0.5.0") / "contents.json").read_text(encoding="utf-8"))
WITH_NEW_KEY = CONTENTS | {repr(b"{b}new"): repr(("string", -1, [b"upgraded"]))}
COMPOSE_COMMAND = ["--cluster-node-timeout", "5000", "--sync-eligible", "no", "--appendonly", "yes"]


def call(port, *args):
    with connect(port) as client:
        return client.execute_command(*args)


def select_role(ports, role):
    return [port for port in ports if call(port, "ROLE")[0] == role]


def read_role(ports, role):
    with ExitStack() as stack:
        return read_contents([stack.enter_context(connect(port)) for port in select_role(ports, role)])


def check_cluster(ports, expected):
    """Assert that the cluster becomes healthy, and that its primaries and its replicas each have exactly `expected`."""

    def has_copy():
        assert read_role(ports, b"slave") == expected
        return True

    until(lambda: run("check", f"127.0.0.1:{ports[0]}"), "healthy", 40, interval_s=0.2)
    assert until(lambda: read_role(ports, b"master"), "serving", 30) == expected
    until(has_copy, "replicated", 30)


def check_synchronous(ports, expected):
    def count_states():
        infos = [call(port, "INFO", "replication") for port in ports]
        return [sum(b"sync_state:%s" % state in info for info in infos) for state in (b"active", b"in-sync")]

    until(lambda: count_states() == [3, 3], "synchronous", 40)
    assert {call(port, "CONFIG", "GET", "appendfsync")[1] for port in ports} == {b"always"}
    check_cluster(ports, expected)


def write_and_lose_power(ports, directory):
    """Write a key, kill all nodes, and make their files in `directory` stem from an earlier boot of the machine."""
    with RedisCluster("127.0.0.1", ports[0]) as client:
        client.set("{b}new", "upgraded")
        pids = [info["process_id"] for info in client.info("server", target_nodes=client.ALL_NODES).values()]
    for pid in pids:
        os.kill(pid, signal.SIGKILL)
    until(lambda: not any(map(is_alive, pids)), "killed")
    for path in directory.glob("*/nodes.conf"):
        path.write_text(path.read_text().replace(get_written_aof_storage(), "aof-earlier-boot"))


def find_second_shard(ports):
    """Return the ports of the primary and the replica to which {b} has moved."""
    (primary,) = select_role(ports[1::3], b"master")
    (replica,) = select_role(ports[1::3], b"slave")
    return primary, replica


def write_new_key(port):
    until(lambda: call(port, "SET", "{b}new", "upgraded"), "writable", 40)


def read_nodes_conf(directory):
    return parse_nodes_conf((directory / "nodes.conf").read_bytes())


@contextmanager
def start_node(arguments, log):
    process = fork(arguments, log)
    try:
        yield process
    finally:
        process.kill()
        process.wait(20)
        print(log.read_text(errors="replace"))


def start_member(volumes, ports, port, command=COMPOSE_COMMAND):
    """Return a context that runs the node which the entry point prepares, as a plain process on 127.0.0.1."""
    hosts = {each: f"node-{index}" for index, each in enumerate(ports)}
    environment = {
        "HASHSLOT_MEMBERS": " ".join(f"{host}:{each}" for each, host in hosts.items()),
        "HASHSLOT_REPLICAS": "1",
        "HASHSLOT_ADDRESS": "127.0.0.1",
        "HASHSLOT_PORT": str(port),
        "HASHSLOT_DIR": str(volumes / hosts[port]),
        "SKIP_DROP_PRIVS": "1",
    }
    if not (volumes / hosts[port] / "protection.json").exists():  # The upgrade step for a volume of 0.7 or earlier.
        environment["HASHSLOT_NO_PASSWORD"] = "yes"
    options = [*command, "--shutdown-on-sigterm", "failover", "--bind", "127.0.0.1"]
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(socket, "gethostname", lambda: hosts[port])
        patch.setattr(entrypoint, "write_target", lambda target: None)
        patch.setattr(network, "resolve_hosts", lambda names, wait_s: dict.fromkeys(names, "127.0.0.1"))
        patch.setattr(network, "list_dns_addresses", lambda host: set())
        patch.setattr(network, "read_routes", lambda: "")
        _, *arguments = entrypoint.prepare_command(options, Variables(environment))
    return start_node(arguments, volumes / f"{port}.log")


def check_compose_volumes(stored, ports, tmp_path):
    """Assert that a copy of the volumes in `stored` keeps its nodes and data, also over a primary's restart."""
    volumes = shutil.copytree(stored, tmp_path / "compose")
    ids = {node.address.port: node.id for node in read_nodes_conf(volumes / "node-0").nodes}
    with ExitStack() as stack:
        processes = {port: stack.enter_context(start_member(volumes, ports, port)) for port in ports}
        check_cluster(ports, CONTENTS)
        assert {port: call(port, "CLUSTER", "MYID").decode() for port in ports} == ids
        primary, replica = find_second_shard(ports)
        processes[primary].terminate()
        assert processes[primary].wait(60) == 0
        write_new_key(replica)
        stack.enter_context(start_member(volumes, ports, primary))
        check_cluster(ports, WITH_NEW_KEY)
