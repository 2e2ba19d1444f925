"""`hashslot verify` on real processes: its own cluster with faults, and existing servers."""

import json
import signal
import subprocess
import sys

import pytest
from click.testing import CliRunner

from hashslot import Cluster
from hashslot.cli.main import main
from tests.support.patience import scale_timeout
from tests.support.processes.polling import until
from tests.support.processes.servers import start
from tests.support.tools import ROOT

pytestmark = pytest.mark.real

FAST_FAILOVER = ("--setting", "cluster-node-timeout=500")


def launch(*arguments):
    command = [sys.executable, "-m", "hashslot", "verify", "--seed", "1", *map(str, arguments)]
    return subprocess.Popen(command, cwd=ROOT, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)


def finish(process):
    """Return the exit status, stdout and stderr of `process`."""
    output, errors = process.communicate(timeout=scale_timeout(110))
    assert "Traceback" not in errors, errors
    return process.returncode, output, errors


def test_lagging_replica_loses_writes_and_the_report_shows_when():
    status, output, _ = finish(launch("--faults", "lagging-replica", "--duration", 2))
    assert status == 1, output
    timeline, example, *_, verdict = output.split("\n\n")
    assert "lagging-replica  partition" in timeline and "=> " in timeline
    assert example.startswith("Lost: ") and "RPUSH" in example and "LRANGE" in example
    assert "FAILED: " in verdict and " lost" in verdict


def test_manual_failover_and_migration_lose_nothing():
    status, output, _ = finish(launch("--faults", "Failover, move_slot", "--duration", 4, "--json"))
    report = json.loads(output)
    assert (status, report["ok"], report["examples"]) == (0, True, [])
    assert {event["name"] for event in report["timeline"]} == {"failover", "move-slot", ""}
    assert report["operations"]["ok"] > 100


@pytest.mark.parametrize("fault", ["kill", "pause", "partition", "kill-all", "stale-restart"])
def test_fault_is_injected_and_undone(fault):
    status, output, _ = finish(launch("--faults", fault, "--duration", 2, *FAST_FAILOVER, "--json"))
    report = json.loads(output)
    assert status == (not report["ok"]) and report["unverified_keys"] == []
    assert (report["timeline"][0]["name"], report["timeline"][-1]["text"]) == (fault, "the cluster has recovered")
    assert report["violations"]["duplicated"] == report["violations"]["unexpected"] == 0


@pytest.mark.parametrize("kind", ["hashslot", "redis", "valkey"])
def test_existing_server_passes_with_a_restricted_user_and_keeps_only_its_own_keys(kind, tmp_path):
    rules = ["on", ">secret", "~hashslot-verify:*", "+rpush", "+lrange", "+set", "+get", "+del"]
    with start(kind, tmp_path) as server:
        server.client.set("mine", 1)
        server.client.execute_command("ACL", "SETUSER", "checker", *rules)
        status, output, _ = finish(launch(f"127.0.0.1:{server.port}", "--duration", 1, "--user", "checker", "-a", "secret"))
        assert status == 0 and "OK: " in output and " 0 refused" in output and "Timeline" not in output
        assert server.client.keys() == [b"mine"]


def test_flushing_an_existing_cluster_is_found_when_the_run_is_interrupted():
    with Cluster(nodes=3) as cluster, cluster.get_client() as client:
        process = launch(f"{cluster.host}:{cluster.port}", "--duration", 1000, "--rate", 500, "--json")
        until(lambda: client.dbsize(target_nodes=client.PRIMARIES) >= 32, "written to")
        client.flushall()
        process.send_signal(signal.SIGINT)
        status, output, errors = finish(process)
        report = json.loads(output)
        assert status == 1 and report["violations"]["lost"] >= 16
        assert report["duration_s"] < 1000, "the signal has not ended the run"
        assert report["examples"][0]["operations"][0]["command"] == "RPUSH" and "Ctrl-C again" in errors
        assert client.dbsize(target_nodes=client.PRIMARIES) == 0


def test_run_ends_without_waiting_for_the_next_operation_of_a_slow_client():
    """At this rate each client waits 256 s between operations, which is longer than `finish` allows."""
    status, output, _ = finish(launch("--nodes", 1, "--faults", "none", "--clients", 256, "--rate", 1, "--duration", 1))
    assert status == 0 and "OK: " in output


def test_server_that_acknowledges_no_write_is_an_error_not_a_pass(tmp_path):
    with start("hashslot", tmp_path) as server:
        server.client.config_set("min-replicas-to-write", 1)
        status, output, errors = finish(launch(f"127.0.0.1:{server.port}", "--duration", 1))
    assert (status, output) == (2, "") and "No write was acknowledged: NOREPLICAS" in errors


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ("127.0.0.1:1", "Cannot use 127.0.0.1:1"),
        ("127.0.0.1:1 --faults kill", "--faults applies only to a cluster that verify starts"),
        ("127.0.0.1:1 --replicas 0", "--replicas applies only to a cluster that verify starts"),
        ("--faults kill,crash", "Unknown fault 'crash'"),
        ("--duration 100000", "at most 20,000,000 operations"),
        ("--setting appendfsync", "Use NAME=VALUE"),
        ("--setting appendfsync=never", "appendfsync"),
        ("--nodes 2 --replicas 2", "too few"),
    ],
)
def test_invalid_arguments_exit_with_status_2_and_the_cause(arguments, message):
    result = CliRunner().invoke(main, ["verify", *arguments.split()])
    assert result.exit_code == 2 and message in result.stderr, result.output
