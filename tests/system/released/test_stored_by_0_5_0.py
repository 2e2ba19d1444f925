"""A synchronous cluster's directory, Compose volumes, a backup and a target file of version 0.5.0 still open.

That version ran two clusters on the Python engine. Each received `contents.LIBRARY` and `EVERY_TYPE`, and rewrote its AOFs.
Then the slot of {b} moved to the second shard, the fourth node replaced the first with `cluster failover`, and
`AFTER_REWRITE` followed. `contents.json` is what `read_contents` returned for both. Logs and locks were left out.

| Directory | Origin |
|---|---|
| cluster | `hashslot up --sync --cluster-node-timeout 3000 --port 19389 --dir cluster`. All processes got SIGKILL at once. |
| backup | `hashslot cluster backup` of that cluster. |
| compose | The entry point, with the Compose file's command and variables, but other ports. All nodes got SIGTERM. |
| target | `service.conf` has every directive. `replies.json` is from `hashslot node --target service.conf`. |

The members of `compose` were plain processes, which were given their host names and the addresses 127.0.5.1 to 127.0.5.6.
`tests/deploy/containers/test_compose_volumes.py` opens older volumes in real containers.
"""

import json
import os
import shutil
import signal
import socket
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from deploy import entrypoint
from deploy.image import network
from deploy.image.variables import Variables
from hashslot.cluster.startup.nodes_conf import parse_nodes_conf
from hashslot.node.settings.target_file import load_target
from tests.support.admin_tool import run
from tests.support.processes.forked import fork
from tests.support.processes.polling import until
from tests.support.processes.ports import free_port
from tests.support.processes.up import UpProcess
from tests.system.released.replies import connect, read_contents, send_all

pytestmark = pytest.mark.real

STORED = Path(__file__).with_name("of_0_5_0")
CONTENTS = json.loads((STORED / "contents.json").read_text(encoding="utf-8"))
WITH_NEW_KEY = CONTENTS | {repr(b"{b}new"): repr(("string", -1, [b"upgraded"]))}
SYNC_PORTS = range(19389, 19395)
COMPOSE_PORTS = range(19395, 19401)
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


def find_second_shard(ports):
    """Return the ports of the primary and the replica to which {b} has moved."""
    (primary,) = select_role(ports[1::3], b"master")
    (replica,) = select_role(ports[1::3], b"slave")
    return primary, replica


def write_new_key(port):
    until(lambda: call(port, "SET", "{b}new", "upgraded"), "writable", 40)


def read_nodes_conf(directory):
    return parse_nodes_conf((directory / "nodes.conf").read_bytes())


def is_synchronous(cluster):
    for port in cluster.ports:
        with cluster.connect(port) as client:
            info = client.info("replication")
        assert info["sync_state"] in ("active", "in-sync"), info
        assert (info["sync_replicas"], info["sync_voters"]) == (1, 3), info
    return True


def test_synchronous_cluster_keeps_its_data_and_its_voters_elect_a_replica(tmp_path):
    directory = shutil.copytree(STORED / "cluster", tmp_path / "cluster")
    voters = read_nodes_conf(directory / str(SYNC_PORTS[0])).sync.voters
    assert len(voters.shards) == 3
    with UpProcess("--dir", str(directory), port=SYNC_PORTS[0]) as cluster:
        check_cluster(SYNC_PORTS, CONTENTS)
        until(lambda: is_synchronous(cluster), "in sync", 30)
        primary, replica = find_second_shard(SYNC_PORTS)
        pid = cluster.pid_of(primary)
        os.kill(pid, signal.SIGSTOP)
        try:
            write_new_key(replica)
        finally:
            os.kill(pid, signal.SIGCONT)
        until(lambda: is_synchronous(cluster), "in sync again", 30)

    # The second start reads what this version has made of the files.
    with UpProcess("--dir", str(directory), port=SYNC_PORTS[0]) as cluster:
        check_cluster(SYNC_PORTS, WITH_NEW_KEY)
        until(lambda: is_synchronous(cluster), "in sync", 30)
    assert [read_nodes_conf(directory / str(port)).sync.voters for port in SYNC_PORTS] == [voters] * 6


@contextmanager
def start_node(arguments, log):
    process = fork(arguments, log)
    try:
        yield process
    finally:
        process.kill()
        process.wait(20)
        print(log.read_text(errors="replace"))


def start_member(volumes, port):
    """Return a context that runs the node which the entry point prepares, as a plain process on 127.0.0.1."""
    hosts = {each: f"node-{index}" for index, each in enumerate(COMPOSE_PORTS)}
    environment = {
        "HASHSLOT_MEMBERS": " ".join(f"{host}:{each}" for each, host in hosts.items()),
        "HASHSLOT_REPLICAS": "1",
        "HASHSLOT_ADDRESS": "127.0.0.1",
        "HASHSLOT_PORT": str(port),
        "HASHSLOT_DIR": str(volumes / hosts[port]),
        "SKIP_DROP_PRIVS": "1",
    }
    options = [*COMPOSE_COMMAND, "--shutdown-on-sigterm", "failover", "--bind", "127.0.0.1"]
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(socket, "gethostname", lambda: hosts[port])
        patch.setattr(entrypoint, "write_target", lambda target: None)
        patch.setattr(network, "resolve_hosts", lambda names, wait_s: dict.fromkeys(names, "127.0.0.1"))
        patch.setattr(network, "list_dns_addresses", lambda host: set())
        patch.setattr(network, "read_routes", lambda: "")
        _, *arguments = entrypoint.prepare_command(options, Variables(environment))
    return start_node(arguments, volumes / f"{port}.log")


def test_compose_volumes_keep_their_nodes_and_data_at_new_addresses(tmp_path):
    volumes = shutil.copytree(STORED / "compose", tmp_path / "compose")
    ids = {node.address.port: node.id for node in read_nodes_conf(volumes / "node-0").nodes}
    with ExitStack() as stack:
        processes = {port: stack.enter_context(start_member(volumes, port)) for port in COMPOSE_PORTS}
        check_cluster(COMPOSE_PORTS, CONTENTS)
        assert {port: call(port, "CLUSTER", "MYID").decode() for port in COMPOSE_PORTS} == ids
        primary, replica = find_second_shard(COMPOSE_PORTS)
        processes[primary].terminate()
        assert processes[primary].wait(60) == 0
        write_new_key(replica)
        stack.enter_context(start_member(volumes, primary))
        check_cluster(COMPOSE_PORTS, WITH_NEW_KEY)


def test_backup_is_restored_into_another_number_of_shards():
    with UpProcess("--replicas", "1", nodes=4) as cluster:
        run("restore", f"127.0.0.1:{cluster.port}", STORED / "backup", "--yes")
        check_cluster(cluster.ports, CONTENTS)


def test_target_file_refuses_and_allows_the_same_requests(tmp_path):
    path = STORED / "target" / "service.conf"
    target = load_target(path)
    assert (target.shards, target.tls) == (2, True)  # A single node applies neither.
    expected = json.loads(path.with_name("replies.json").read_text(encoding="utf-8"))
    port = free_port()
    arguments = ["node", "--port", str(port), "--dir", str(tmp_path), "--target", str(path)]
    with start_node(arguments, tmp_path / "log"), connect(port) as client:
        until(lambda: client.get("a") is None, "serving")
        assert send_all(client, [request for request, _ in expected]) == expected
