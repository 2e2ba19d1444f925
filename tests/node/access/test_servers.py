"""ACLs on real processes: revoking permissions, restarts, and a cluster whose default user is disabled."""

import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
import redis

from tests.support.processes.polling import until
from tests.support.processes.servers import start
from tests.support.processes.up import UpProcess
from tests.support.tools import ROOT

USERS = ["--user", "default off", "--user", "admin on >adm1n ~* &* +@all"]
USERS += ["--user", "node on >n0de +psync +replconf +ping +cluster +info"]
USERS += ["--user", "shop on >pa55 ~shop:* ~{shop}* +@read +@write +cluster +command"]


def run_hashslot(*args: str) -> subprocess.CompletedProcess[str]:
    """Run the `hashslot` command with `args`."""
    command = [sys.executable, "-m", "hashslot", *args]
    return subprocess.run(command, capture_output=True, text=True, cwd=ROOT, timeout=100, check=False)


@pytest.mark.real
def test_revoked_permissions_apply_immediately_to_natively_served_clients(tmp_path: Path) -> None:
    with start("hashslot", tmp_path) as server:
        admin, plain = server.connect(), server.connect()
        admin.execute_command("ACL", "SETUSER", "admin", "on", "nopass", "~*", "+@all")
        admin = server.connect(username="admin", password="x")
        with plain.pipeline(transaction=False) as many:
            for number in range(100):
                many.set(f"k{number}", number)
            assert many.execute() == [True] * 100
        admin.execute_command("ACL", "SETUSER", "default", "resetkeys", "%R~k1*")
        assert plain.get("k1") == b"1"
        for request in (("GET", "k2"), ("SET", "k1", "2"), ("EVAL", "return redis.call('GET', 'k2')", 0)):
            with pytest.raises(redis.ResponseError, match="No permissions to access a key"):
                plain.execute_command(*request)
        admin.execute_command("ACL", "SETUSER", "default", "allkeys")
        assert plain.get("k2") == b"2"


@pytest.mark.real
def test_users_survive_a_restart(tmp_path: Path) -> None:
    file = tmp_path / "node.conf"
    file.write_text("# of the shop\nuser shop on >pa55 ~shop:* +@read\nrequirepass secret\n")
    with start("hashslot", tmp_path, file=file, password="secret") as server:
        assert server.connect(username="shop", password="pa55").get("shop:1") is None
        server.client.execute_command("ACL", "SETUSER", "shop", "+set")
        server.client.config_rewrite()
        before = server.client.acl_list()
    written = file.read_text()
    assert ">pa55" not in written and "user shop on sanitize-payload #" in written
    with start("hashslot", tmp_path, file=file, password="secret") as server:
        assert server.client.acl_list() == before
        assert server.connect(username="shop", password="pa55").set("shop:1", 1)


@pytest.mark.real
def test_invalid_acl_file_prevents_startup(tmp_path: Path) -> None:
    (tmp_path / "users.acl").write_text("user ann on\nuser bob +@nothing\n")
    done = run_hashslot("node", "--port", "0", "--dir", str(tmp_path), "--aclfile", "users.acl")
    assert done.returncode == 1
    assert "users.acl:2: Error in applying operation '+@nothing': Unknown command or category name in ACL" in done.stderr


@pytest.mark.real
def test_relative_aclfile_path_is_resolved_from_the_working_directory(tmp_path: Path) -> None:
    (tmp_path / "users.acl").write_text("user ann on >pa55 ~a* +@all\n")
    with UpProcess("--aclfile", os.path.relpath(tmp_path / "users.acl", ROOT), nodes=2) as cluster:
        for at in range(2):
            assert redis.Redis(port=cluster.port + at, username="ann", password="pa55").ping()


@pytest.mark.real
@pytest.mark.parametrize(("first", "second"), [("hashslot", "redis"), ("valkey", "hashslot")])
def test_replication_with_real_servers_authenticates_as_an_acl_user(first: str, second: str, tmp_path: Path) -> None:
    with start(first, tmp_path) as primary, start(second, tmp_path) as replica:
        admin = primary.connect(username="admin", password="x")
        primary.client.execute_command("ACL", "SETUSER", "admin", "on", "nopass", "~*", "+@all")
        primary.client.execute_command("ACL", "SETUSER", "copy", "on", ">c0py", "+psync", "+replconf", "+ping")
        admin.execute_command("ACL", "SETUSER", "default", "off")
        admin.set("k", "v")
        replica.client.config_set("masteruser", "copy")
        replica.client.config_set("masterauth", "c0py")
        replica.client.replicaof("127.0.0.1", primary.port)
        replica.until_in_sync()
        assert replica.client.get("k") == b"v"


@pytest.fixture(scope="module")
def cluster() -> Iterator[UpProcess]:
    """Three primaries with one replica each, which authenticate to each other as a dedicated user."""
    with UpProcess(*USERS, "--masteruser", "node", "--masterauth", "n0de", "--cluster-node-timeout", "2000") as cluster:
        yield cluster


def run_cluster_tool(cluster: UpProcess, *args: str) -> str:
    """Run `hashslot cluster` against `cluster` as the admin user, and return its output."""
    entry = f"127.0.0.1:{cluster.port}"
    done = run_hashslot("cluster", args[0], entry, *args[1:], "--user", "admin", "-a", "adm1n")
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.mark.real
def test_cluster_works_with_the_default_user_disabled(cluster: UpProcess) -> None:
    """Covers full sync, atomic and key-by-key slot migration, and a failover."""
    with pytest.raises(redis.AuthenticationError):
        redis.Redis(port=cluster.port).ping()
    shop = redis.RedisCluster(host="127.0.0.1", port=cluster.port, username="shop", password="pa55")
    for number in range(500):
        assert shop.set(f"shop:{number}", number)
    with pytest.raises(redis.exceptions.NoPermissionError):
        shop.get("other")
    run_cluster_tool(cluster, "rebalance", "--weight", f"127.0.0.1:{cluster.port}=3", "--yes")
    run_cluster_tool(
        cluster, "reshard", "--to", f"127.0.0.1:{cluster.port + 1}", "--slots", "20", "--yes", "--method", "classic"
    )
    run_cluster_tool(cluster, "check")
    nodes = [redis.Redis(port=cluster.port + at, username="admin", password="adm1n") for at in range(cluster.nodes)]
    replica = next(node for node in nodes if node.info("replication")["role"] == "slave")
    replica.execute_command("CLUSTER", "FAILOVER")
    until(lambda: replica.info("replication")["role"] == "master", "the replica a primary")
    until(lambda: all(node.info("replication").get("master_link_status", "up") == "up" for node in nodes), "all in sync")
    assert [shop.get(f"shop:{number}") for number in range(500)] == [b"%d" % number for number in range(500)]
