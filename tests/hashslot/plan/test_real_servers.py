"""`plan` reads the logs and files that real servers write, and running servers and clusters."""

import gzip
import itertools
import json
import subprocess
import sys
import threading
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner

from hashslot import plan
from hashslot.admin.balancing import stored_data
from hashslot.cli.main import main
from hashslot.plan.reading import live
from hashslot.plan.reading.sources import WorkloadSource
from hashslot.plan.records import LoggedRequest, StoredKey
from tests.support.certificates import CertificateSet
from tests.support.processes.cluster import ProcessCluster, key_in_shard
from tests.support.processes.monitor_logs import record_monitor_log
from tests.support.processes.ports import free_port
from tests.support.processes.servers import ServerProcess, program, start

pytestmark = pytest.mark.real
REAL_KINDS = ["redis", "redis8", "valkey"]
BINARY_KEY = bytes(range(256)) + b'\\" "\\x41'


def run_application(server: ServerProcess) -> None:
    server.client.set(BINARY_KEY, "x" * 100_000)
    server.client.pipeline().hset("user:1:cart", "book", 1).rpush("user:1:orders", *range(1000)).execute()
    server.client.eval("redis.call('incr', KEYS[1]); return redis.call('incr', 'undeclared')", 1, "declared")
    server.client.keys("*")
    with server.connect(db=1) as other:
        other.set("elsewhere", 1)


def count_problems(report: Any) -> dict[tuple[str, str], int]:
    return Counter((problem.kind, problem.command) for problem in report.problems for _ in range(problem.count))


@pytest.mark.parametrize("kind", [*REAL_KINDS, "hashslot"])
def test_log_and_rdb_file_give_problems_load_and_memory(kind: str, tmp_path: Path) -> None:
    log = tmp_path / "monitor.log"
    with start(kind, tmp_path, password="secret") as server:
        with record_monitor_log(server, log):
            run_application(server)
        server.execute("SAVE")
        memory = server.client.memory_usage(BINARY_KEY)
    assert log.read_text().startswith("Warning: Using a password")
    assert BINARY_KEY in [arg for request in WorkloadSource(log).read() for arg in request.args]
    (tmp_path / "dump.gz").write_bytes(gzip.compress((server.directory / "dump.rdb").read_bytes()))
    report = plan.run(log, tmp_path / "dump.gz", shards=3)
    assert [source.format for source in report.sources] == ["MONITOR log", "RDB file"]
    assert count_problems(report) == {
        ("cross-slot", "MULTI"): 1,
        ("undeclared-keys", "EVAL"): 1,
        ("single-node", "KEYS"): 1,
        **{("database", command): 1 for command in ("SELECT", "SET", "")},
    }
    assert report.distinct_keys == 6 and report.large_keys[0].memory == pytest.approx(memory, rel=0.2)


@pytest.mark.parametrize("kind", REAL_KINDS)
def test_other_output_of_the_command_line_client_is_refused_by_name(kind: str, tmp_path: Path) -> None:
    names = {f"{form} slowlog get 9": "SLOWLOG GET" for form in ("--raw", "--no-raw", "--csv", "--json")}
    names |= {flag: flag for flag in ("--bigkeys", "--memkeys", "--hotkeys")}
    names |= {command: command for command in ("INFO", "CLIENT LIST", "MEMORY STATS")}
    names |= {"info commandstats": "INFO", "config get *": "CONFIG GET", "--no-raw scan 0": "SCAN"}
    names |= {"--csv keys *": "--csv", "--json keys *": "--json", "latency histogram": "LATENCY"}
    with start(kind, tmp_path, "--slowlog-log-slower-than", "0", "--maxmemory-policy", "allkeys-lfu") as server:
        server.client.mset({"a": 1, "b": 2})
        client = [program(kind)[0].replace("-server", "-cli"), "-p", str(server.port)]
        for arguments, name in names.items():
            (tmp_path / "output").write_bytes(subprocess.check_output([*client, *arguments.split()]))
            with pytest.raises(plan.PlanError, match=f"it is the output of .*{name}.* with `hashslot cli"):
                plan.run(tmp_path / "output")
        (tmp_path / "output").write_bytes(subprocess.check_output([*client, "scan", "0"]))
        assert "SCAN" in plan.run(tmp_path / "output").text()  # It may also be a list of three keys.


def test_memory_of_the_keys_in_an_rdb_file_is_that_of_a_node(tmp_path: Path) -> None:
    members = {f"member:{number}": number for number in range(3000)}
    with start("hashslot", tmp_path) as server:
        server.client.set("string", "x" * 20)
        server.client.pipeline(transaction=False).hset("hash", mapping=members).sadd("set", *members).zadd(
            "zset", members
        ).save().execute()
        expected = {name: server.client.memory_usage(name) for name in ("hash", "set", "zset", "string")}
    # A new process, in which no node has set up the engine.
    command = [sys.executable, "-m", "hashslot", "plan", "--json", "--shards", "1", server.directory / "dump.rdb"]
    report = json.loads(subprocess.run(command, capture_output=True, check=True).stdout)
    assert {key["name"]: key["memory"] for key in report["large_keys"]} == pytest.approx(expected, rel=0.1)


@pytest.mark.parametrize("preamble", ["yes", "no"])
@pytest.mark.parametrize("kind", REAL_KINDS)
def test_aof_gives_its_base_as_keys_and_the_rest_as_requests(kind: str, preamble: str, tmp_path: Path) -> None:
    with start(kind, tmp_path, "--aof-use-rdb-preamble", preamble, "--aof-timestamp-enabled", "yes") as server:
        server.client.set("old", "value")
        server.client.config_set("appendonly", "yes")
        server.until(
            lambda: server.info("persistence")["aof_rewrites"] > server.info("persistence")["aof_rewrite_in_progress"],
            "rewritten",
        )
        server.client.config_set("appendfsync", "always")  # On a busy disk, everysec postpones writes.
        run_application(server)
    first, *requests = WorkloadSource(server.directory / "appendonlydir").read()
    assert isinstance(first, StoredKey) and first.key == b"old"
    assert all(isinstance(request, LoggedRequest) and request.time_s for request in requests)
    assert (requests[0].args[1], requests[-1].database) == (BINARY_KEY, 1)
    files = sorted((server.directory / "appendonlydir").glob("*.[ar][od][fb]"))
    (tmp_path / "single.aof").write_bytes(b"".join(file.read_bytes() for file in files)[:-3])  # As before Redis 7, and cut.
    report = plan.run(tmp_path / "single.aof", shards=1)
    assert count_problems(report) == {("cross-slot", "MULTI"): 2} and report.distinct_keys == 6
    assert "ends in the middle of command" in report.text() and "An AOF has only writes" in report.text()


@contextmanager
def keep_sending(*requests: tuple[Any, tuple[Any, ...]]) -> Iterator[None]:
    """Send each (client, request) again and again inside the block."""
    stop = threading.Event()

    def send() -> None:
        for client, request in itertools.takewhile(lambda _: not stop.wait(0.002), itertools.cycle(requests)):
            client.execute_command(*request)

    thread = threading.Thread(target=send)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()


@pytest.mark.parametrize("kind", ["redis", "valkey", "hashslot"])
def test_running_server_is_monitored_with_a_warning_and_not_changed(kind: str, tmp_path: Path) -> None:
    with start(kind, tmp_path, password="secret") as server:
        run_application(server)
        changes = server.info("persistence")["rdb_changes_since_last_save"]
        with keep_sending((server.client, ("MGET", "declared", "undeclared"))):
            result = CliRunner().invoke(main, ["plan", server.address, "-a", "secret", "--for", "0.5s", "--json"])
        assert server.info("persistence")["rdb_changes_since_last_save"] == changes
        with pytest.raises(plan.PlanError, match="requires a password"):
            plan.run(server.address)
        server.execute("ACL", "SETUSER", "reader", "on", ">pass", "~*", "+@all", "-monitor")
        with pytest.raises(plan.PlanError, match=r"refused MONITOR: NOPERM.*--for 0"):
            plan.run(f"redis://reader:pass@{server.address}", monitor_s=600)
        assert plan.run(f"redis://reader:pass@{server.address}", monitor_s=0, shards=1).distinct_keys == 6
    report = json.loads(result.stdout)
    assert "MONITOR runs for 0.5 s" in result.stderr and report["distinct_keys"] == 6 and report["memory"] > 100_000
    assert {problem["command"]: problem["count"] for problem in report["problems"]} == {"MGET": report["requests"], "": 1}


def test_every_primary_of_a_cluster_is_read_and_unmeasured_keys_are_estimated(tmp_path: Path, monkeypatch: Any) -> None:
    monkeypatch.setattr(stored_data, "_MIN_PART_OF_DATASET", 0)  # So few keys explain little of a node's memory.
    with ProcessCluster(tmp_path, ["redis8"] * 3, formed_by="files") as cluster:
        for shard, node in enumerate(cluster.servers):
            node.client.mset({key_in_shard(shard, number): 1 for number in range(100 * shard + 100)})
        with keep_sending(*((node.client, ("GET", key_in_shard(shard))) for shard, node in enumerate(cluster.servers))):
            full = plan.run(cluster.servers[0].address, monitor_s=0.5, shards=3)
        monkeypatch.setattr(live, "_MIN_SCAN_S", 0)
        partial = plan.run(cluster.servers[0].address, monitor_s=0, shards=3)
    assert all(shard.requests for shard in full.layouts[0].per_shard) and (full.estimated, partial.estimated) == (
        [],
        ["distinct_keys", "large_tags"],
    )
    for report in (full, partial):
        assert [shard.keys for shard in report.layouts[0].per_shard] == [100, 200, 300]
    assert partial.memory == pytest.approx(full.memory, rel=0.1)


def test_unmeasured_keys_of_a_standalone_server_are_estimated(tmp_path: Path, monkeypatch: Any) -> None:
    monkeypatch.setattr(live, "_MIN_SCAN_S", 0)
    with start("redis", tmp_path) as server:
        server.client.mset({f"key:{number}": 1 for number in range(3000)})
        report = plan.run(server.address, monitor_s=0, shards=2)
    assert report.distinct_keys == 3000 and "of 3,000 keys" in report.text() and report.layouts[0].busiest_to_mean < 1.25


def test_server_is_monitored_over_tls(good: CertificateSet, tmp_path: Path) -> None:
    port = free_port()
    with start("redis", tmp_path, *good.build_server_options(port)) as server, keep_sending((server.client, ("GET", "a"))):
        arguments = ["plan", f"127.0.0.1:{port}", "--tls", "--cacert", good.authority, "--for", "500ms", "--json"]
        assert json.loads(CliRunner().invoke(main, arguments).stdout)["hot_keys"][0]["name"] == "a"
