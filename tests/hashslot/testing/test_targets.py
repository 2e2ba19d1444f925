"""Real nodes with a target: the restrictions on both engines, and the tools and faults that must keep working."""

import os
import re
import socket
import subprocess
import sys

import pytest
import redis

from hashslot import Cluster, SentinelGroup, Server
from hashslot.client.blocking import BlockingConnection
from hashslot.local.remote_control.messages import NotStarted
from hashslot.node.settings.target_file import load_target
from tests.support.tools import ROOT

pytestmark = pytest.mark.real

SERVERLESS = "elasticache-serverless"


def run_module(*arguments, cwd=None):
    """Run `python -m` with `arguments`, check that it succeeds, and return its output."""
    result = subprocess.run([sys.executable, "-m", *map(str, arguments)], capture_output=True, text=True, cwd=cwd)
    assert result.returncode == 0, result.stdout + result.stderr
    return result.stdout


@pytest.mark.parametrize("engine", ["default", "python"])
def test_restrictions_hold_in_a_pipeline_that_begins_with_the_login(engine, monkeypatch):
    if engine == "python":
        monkeypatch.setitem(os.environ, "HASHSLOT_NATIVE", "0")
    expected = [
        (["AUTH", "secret"], "OK"),
        (["DEL", *["a"] * 4000], "at most 3999"),
        (["CLIENT", "ID"], "unknown subcommand"),
        (["SET", "a", 1], "OK"),
        (["MGET", "a", "b"], "CROSSSLOT"),
        (["SELECT", 1], "cluster mode"),
        (["EVAL", "return 1", 0], "without any input keys"),
        (["EVAL", "return redis.call('GET', 'b')", 1, "a"], "do not hash to the same slot"),
        (["EVAL", "return redis.call('OBJECT', 'ENCODING', KEYS[1])", 1, "a"], "OBJECT is not available"),
        (["MULTI"], "OK"),
        (["KEYS", "*"], "unknown command"),
        (["EXEC"], "EXECABORT"),
    ] * 2
    with Server(target=SERVERLESS, tls=False, password="secret") as server:
        connection = BlockingConnection(server.host, server.port)
        connection.send([expected[0][0], ["CLIENT", "ID"]])
        with pytest.raises(OSError, match="unknown subcommand"):
            connection.receive(2)
        for reply, (_, text) in zip(connection.execute_all([args for args, _ in expected]), expected, strict=True):
            assert text in str(reply)
        connection.close()
        server.kill()
        server.restart()
        with server.get_client() as client:
            assert client.get("a") == b"1"
            server.reset()
            assert client.get("a") is None


def test_serverless_is_one_shard_with_tls_that_survives_faults_and_resets():
    with Cluster(target=SERVERLESS, load=lambda client: client.set("seed", 1)) as cluster:
        assert len(cluster.nodes) == 2 and cluster.url.startswith("rediss://")
        with cluster.get_client() as client:
            client.set("a", 1)
        cluster.kill("a")
        with cluster.get_client() as client:
            assert client.get("a") == b"1"
        cluster.reset()
        with cluster.get_client() as client:
            assert (client.get("a"), client.get("seed")) == (None, b"1")


def test_topology_that_the_service_lacks_is_refused():
    with pytest.raises(ValueError, match="number of shards at 1"):
        Cluster(target=SERVERLESS, nodes=6, replicas=1)
    with pytest.raises(NotStarted, match="no Sentinel"):
        SentinelGroup(target="memorydb").start()


def test_write_to_a_demoted_primary_closes_the_connection():
    with SentinelGroup(target="elasticache", sentinels=1, replicas=1) as group:
        old = group.primary
        group.failover()
        with socket.create_connection(old.address) as connection, connection.makefile("rb") as replies:
            connection.sendall(b"GET a\r\nSET a 1\r\nPING\r\n")
            assert replies.read() == b"$-1\r\n"


def test_migration_queries_and_tools_work_under_a_target_that_refuses_their_commands(tmp_path, monkeypatch):
    commands = "CONFIG MIGRATE PSYNC RESTORE-ASKING CLUSTER|SETSLOT CLUSTER|SYNCSLOTS CLUSTER|FAILOVER CLIENT|SETNAME"
    (tmp_path / "strict.conf").write_text(f"unavailable {commands}\nmax-arguments 6\n", encoding="utf-8")
    monkeypatch.chdir(tmp_path)
    with Cluster(target="strict.conf", nodes=4, replicas=1) as cluster, cluster.get_client() as client:
        for key in "abcd":
            client.hset(key, "n", 1)
        with redis.Redis(*cluster.node("a").address, protocol=2) as direct:
            direct.execute_command("FT.CREATE", "i", "SCHEMA", "n", "NUMERIC")
            assert direct.execute_command("FT._LIST") == [b"i"]
            with pytest.raises(redis.ResponseError, match="CONFIG is not available on strict"):
                direct.config_get("port")
        cluster.move_slot("a", to="b")
        cluster.start_move("c")
        address = f"{cluster.host}:{cluster.port}"
        run_module("hashslot", "cluster", "fix", address, "--yes")
        assert "strict.conf" in run_module("hashslot", "cluster", "call", address, "CONFIG", "GET", "target")
        assert [client.hget(key, "n") for key in "abcd"] == [b"1"] * 4


def test_pytest_option_applies_to_fixtures_and_exploration_still_runs(tmp_path):
    source = """
import pytest, redis

def test_refusal(redis_node):
    with pytest.raises(redis.ResponseError, match="KEYS is not available"):
        redis_node.keys()

def test_exploration(redis_node, redis_node_proc):
    with redis_node_proc.explore():
        redis_node.set("a", 1)

def test_exploration_of_cluster(redis_cluster, redis_cluster_proc):
    with redis_cluster_proc.explore():
        redis_cluster.set("a", 1)
"""
    (tmp_path / "test_shop.py").write_text(source, encoding="utf-8")
    output = run_module("pytest", "--hashslot-target", SERVERLESS, cwd=tmp_path)
    assert "3 passed" in output and "fault exploration" in output


def test_examples_of_the_manual_work(tmp_path):
    page = (ROOT / "docs/targets.md").read_text(encoding="utf-8")
    examples = dict(re.findall(r"^```(\w+)\n(.*?)^```$", page, re.DOTALL | re.MULTILINE))
    (tmp_path / "test_example.py").write_text(examples["python"], encoding="utf-8")
    (tmp_path / "example.conf").write_text(examples["text"], encoding="utf-8")
    assert "1 passed" in run_module("pytest", cwd=tmp_path)
    assert b"client|list" in load_target(tmp_path / "example.conf").unavailable


@pytest.mark.parametrize("workers", ["-n0", "-n1"])
def test_summary_counts_swallowed_refusals_across_resets_and_restarts(tmp_path, workers):
    source = """
import contextlib, pytest, redis

REQUESTS = ["DEL a b", "DEL a b", "KEYS secret", "SELECT 1", "EVAL return 0", "EVAL redis.call('object','freq','a') 1 a"]

@pytest.mark.parametrize("text", [*REQUESTS, "NOSUCH", "GET"], ids=lambda text: text.split()[0])
def test_swallowed(redis_node, text):
    with contextlib.suppress(redis.ResponseError):
        redis_node.execute_command(*text.split())

def test_restart(redis_node_proc):
    redis_node_proc.kill()
    redis_node_proc.renew()
"""
    (tmp_path / "test_shop.py").write_text(source, encoding="utf-8")
    output = run_module("pytest", "--hashslot-target", SERVERLESS, workers, cwd=tmp_path)
    assert "The target refused 6 requests." in output and "secret" not in output, output
    assert "2  DEL: CROSSSLOT" in output and f"1  EVAL: OBJECT is not available on {SERVERLESS}" in output


def test_summary_explains_the_closed_connection_of_a_client_without_tls(tmp_path):
    source = """
import pytest, redis

def test_plain(redis_node_proc):
    with pytest.raises(redis.ConnectionError):
        redis.Redis(redis_node_proc.host, redis_node_proc.port, retry=None).ping()
"""
    (tmp_path / "test_shop.py").write_text(source, encoding="utf-8")
    output = run_module("pytest", "--hashslot-target", SERVERLESS, cwd=tmp_path)
    assert "A client connected without TLS" in output and "The target refused" not in output
