"""What must work on every operating system, through the installed package alone.

Name this file to run it: it needs a pytest session of its own, because the fixtures' nodes run until the session ends.
It imports nothing from `tests`, so a copy runs on a machine with only hashslot and pytest. For Windows under Wine:

    micromamba create -p win --platform win-64 -c conda-forge python=3.12
    HASHSLOT_NATIVE=0 uv build --wheel
    uv pip install --target win/Lib/site-packages --python-version 3.12 --python-platform windows dist/*.whl pytest
    cp tests/system/packaging/check_any_system.py win && cd win && wine python.exe -m pytest check_any_system.py
"""

import json
import os
import socket
import subprocess
import sys
import time
from contextlib import contextmanager

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from hashslot import Cluster, Server

pytestmark = pytest.mark.real

LINE_ENDS = b"a\nb\r\nc\x1a"
"""Bytes that Windows changes, or takes for the end, in a file that was opened as text."""


posix_only = pytest.mark.skipif(os.name != "posix", reason="Windows lacks this feature")


@pytest.fixture(autouse=True)
def run_directory(tmp_path, monkeypatch):
    """Give the programs that a test starts a run directory of their own."""
    monkeypatch.setenv("HASHSLOT_RUN_DIR", str(tmp_path / "run"))


def run_module(*args, status=0, **options):
    """Run `python -m ARGS`, which must exit with `status`, and return its output."""
    command = [sys.executable, "-m", *map(str, args)]
    result = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=300, **options)
    assert result.returncode == status, result.stdout + result.stderr
    return result.stdout


def wait_until(holds):
    """Poll `holds` until it is true, for up to a minute."""
    deadline = time.monotonic() + 60
    while not holds():
        assert time.monotonic() < deadline
        time.sleep(0.05)


def is_listening(port):
    """Return whether a node answers on `port`."""
    try:
        with redis.Redis("127.0.0.1", port, retry=None) as client:
            return client.ping()
    except (redis.ConnectionError, redis.TimeoutError):
        return False


@contextmanager
def run_persistent_cluster(directory):
    """Yield a client of `hashslot up --dir`. Afterwards end the launcher, and wait until its nodes have stopped."""
    command = [sys.executable, "-m", "hashslot", "up", "--json", "--dir", str(directory)]
    command += [] if directory.exists() else ["--nodes", "2", "--port", "0"]
    with subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE) as up:
        try:
            ports = [node["port"] for node in json.loads(up.stdout.readline())["nodes"]]
            with redis.RedisCluster("127.0.0.1", ports[0]) as client:
                yield client
        finally:
            up.terminate()
    logs = [directory / str(port) / "node.log" for port in ports]
    wait_until(lambda: all("bye bye" in log.read_text().splitlines()[-1] for log in logs))
    wait_until(lambda: not any(map(is_listening, ports)))


def test_persistent_cluster_restarts_with_its_data(tmp_path):
    with run_persistent_cluster(tmp_path / "cluster") as client:
        client.set("a", LINE_ENDS)
        for node in client.get_primaries():
            server = node.redis_connection
            rewrites = server.info("persistence")["aof_rewrites"]
            assert server.save() and server.bgrewriteaof()
            wait_until(lambda: server.info("persistence")["aof_rewrite_in_progress"] == 0)  # noqa: B023
            status = server.info("persistence")
            assert (status["aof_rewrites"], status["aof_last_bgrewrite_status"]) == (rewrites + 1, "ok")
        client.set("b", LINE_ENDS)
    with run_persistent_cluster(tmp_path / "cluster") as client:
        assert (client.get("a"), client.get("b")) == (LINE_ENDS, LINE_ENDS)


def test_client_follows_redirects_keeps_bytes_and_monitors():
    with Cluster(nodes=2) as cluster:
        command = [sys.executable, "-m", "hashslot", "cli", "-p", str(cluster.port)]

        def run_client(*arguments, stdin=b""):
            return subprocess.run([*command, *arguments], input=stdin, capture_output=True, timeout=60, check=True).stdout

        with subprocess.Popen([*command, "monitor"], stdin=subprocess.DEVNULL, stdout=subprocess.PIPE) as monitor:
            try:
                assert monitor.stdout.readline() == b"OK\n"
                assert run_client("-x", "set", "a", stdin=LINE_ENDS) == run_client("set", "b", "caf\u00e9") == b"OK\n"
                assert run_client(stdin=b"get a\r\nget b\r\n") == LINE_ENDS + b"\ncaf\xc3\xa9\n"
                reads = (line.split()[-1] for line in monitor.stdout if b'"get"' in line)
                assert {next(reads), next(reads)} == {b'"a"', b'"b"'}
            finally:
                monitor.terminate()
        assert sorted(run_client("--scan").split()) == [b"a", b"b"]


def test_maxmemory_bounds_memory():
    with Server(maxmemory="50mb", maxmemory_policy="allkeys-lru") as server, server.get_client() as client:
        empty = client.info("memory")
        for number in range(150):
            client.set(f"key{number}", bytes([number]) * 1_000_000)
        full = client.info("memory")
        assert 30 < client.dbsize() <= 53
        assert 30e6 < full["used_memory_rss"] - empty["used_memory_rss"] < 100e6
        assert full["total_system_memory"] > full["used_memory_rss"]
        client.config_set("maxmemory-policy", "noeviction")
        with pytest.raises(redis.OutOfMemoryError):
            for number in range(10):
                client.set(f"more{number}", b"x" * 1_000_000)


def test_fixtures_fail_over_and_run_scripts(redis_cluster, redis_cluster_proc):
    redis_cluster.rpush("orders", "tea")
    redis_cluster_proc.kill("orders")
    assert redis_cluster.eval("return redis.call('rpush', KEYS[1], 'cake')", 1, "orders") == 2
    assert redis_cluster.lrange("orders", 0, -1) == [b"tea", b"cake"]


def test_fixtures_reset_the_cluster_and_move_its_clock(redis_cluster, redis_cluster_proc):
    assert redis_cluster.dbsize(target_nodes="primaries") == 0
    redis_cluster.set("token", 1, ex=60)
    redis_cluster_proc.advance(61)
    assert redis_cluster.get("token") is None


def test_tls_cluster_generates_its_certificates():
    with Cluster(nodes=1, tls=True) as cluster, cluster.get_client() as client:
        assert client.set("a", 1) and client.get("a") == b"1"


def test_exploration_finds_a_write_that_is_repeated_after_a_lost_reply():
    with Server() as server, pytest.raises(AssertionError, match="closed before its reply"):
        for run in server.explore_runs():
            with run, redis.Redis(server.host, server.port, retry=Retry(NoBackoff(), 1)) as client:
                with server.explore(faults="lost-reply"):
                    client.incr("visits")
                assert client.get("visits") == b"1"


def test_plan_of_a_test_suite_reports_a_request_that_a_cluster_refuses(tmp_path):
    (tmp_path / "test_app.py").write_text("def test_union(redis_node):\n    redis_node.sunion('a', 'b')\n")
    output = run_module("pytest", "--hashslot-plan-check", "test_app.py", status=1, cwd=tmp_path)
    assert "1 passed" in output and "test_app.py:2" in output


@posix_only
def test_connecting_to_a_vanished_server_times_out():
    with Server() as server:
        server.partition(vanish=True)
        with pytest.raises(TimeoutError):
            socket.create_connection((server.host, server.port), 0.5)
        server.heal()
        assert is_listening(server.port)


@posix_only
def test_background_cluster_is_found_and_stopped_from_a_shell_with_another_temporary_directory(tmp_path, monkeypatch):
    monkeypatch.delenv("HASHSLOT_RUN_DIR")
    monkeypatch.delenv("HOME", raising=False)
    monkeypatch.setenv("HOME", os.path.expanduser("~"))  # The account's home, which alone holds a run directory.
    up = json.loads(run_module("hashslot", "up", "--detach", "--nodes", 1, "--port", 0, "--json"))
    try:
        monkeypatch.setenv("TMPDIR", str(tmp_path))
        assert "healthy" in run_module("hashslot", "status", up["url"])
        assert "Ready to accept connections" in run_module("hashslot", "logs", up["url"], "-n", 100)
    finally:
        assert "Stopped" in run_module("hashslot", "down", up["url"])
    assert not is_listening(up["port"]) and not os.path.exists(up["directory"])
