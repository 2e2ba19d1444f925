"""Experiments on a running cluster, whose own keys must stay as they are."""

import csv
import shlex
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis
from click.testing import CliRunner

from hashslot import experiment
from hashslot.experiments import cli
from hashslot.experiments.existing import KEY_PREFIX
from tests.support.processes.cluster import ProcessCluster
from tests.support.processes.polling import until
from tests.support.processes.ports import free_port

pytestmark = pytest.mark.real
PASSWORD = "s3cret"
SHORT = {"warmup": 200, "after": 500, "keys": 500, "rate": 500}
OWN_KEYS = {b"lab:0": b"mine", **{b"user:%d" % number: b"%d" % number for number in range(100)}}


class Staging:
    """Three shards with replicas, a password and keys of their own."""

    def __init__(self, cluster):
        self.nodes = [redis.Redis(*cluster.addresses[key], password=PASSWORD) for key in cluster.all]
        for key in cluster.all:
            cluster.execute(key, "CONFIG", "SET", "masterauth", PASSWORD, "requirepass", PASSWORD)
        host, port = cluster.addresses[0]
        self.address = f"{host}:{port}"
        self.url = f"redis://:{PASSWORD}@{self.address}"
        with redis.RedisCluster.from_url(self.url) as client:
            client.mset_nonatomic(OWN_KEYS)

    def list_keys(self):
        return {key for node in self.nodes if node.role()[0] == b"master" for key in node.scan_iter(count=1000)}

    def assert_untouched(self):
        assert self.list_keys() == OWN_KEYS.keys()
        with redis.RedisCluster.from_url(self.url) as client:
            assert {key: (client.get(key), client.ttl(key)) for key in OWN_KEYS} == {k: (v, -1) for k, v in OWN_KEYS.items()}


@pytest.fixture(scope="module", params=["hashslot", "valkey"])
def staging(request, tmp_path_factory):
    with ProcessCluster(tmp_path_factory.mktemp("staging"), [request.param] * 6, timeout_ms=5000) as cluster:
        yield Staging(cluster)


def invoke(line, answer=""):
    result = CliRunner().invoke(cli.experiment, shlex.split(line), input=answer)
    print(result.output)
    assert PASSWORD not in result.output
    return result


def test_nothing_is_written_without_consent(staging):
    result = invoke(f"failover fault=planned cluster={staging.url}", "n\n")
    assert result.exit_code == 1 and f"p1 is {staging.address}, r1 is" in result.output and "failover r1" in result.output
    with pytest.raises(experiment.ScenarioError, match="yes=True"):
        experiment.run("steady", cluster=staging.url)
    staging.assert_untouched()


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("failover", "the only steps are"),
        ("add-shard", "the only steps are"),
        ("remove-shard", "the only steps are"),
        ("steady shards=3", "shards does not apply to cluster="),
        ("capacity node-cpu=5%", "node-cpu does not apply to cluster="),
        ("steady appendfsync=always", "appendfsync does not apply to cluster="),
        ("steady log=a.log", "would overwrite keys"),
    ],
)
def test_what_needs_a_new_cluster_is_refused_before_any_write(staging, line, message):
    result = invoke(f"{line} cluster={staging.url} --yes")
    assert result.exit_code == 2 and message in result.output
    staging.assert_untouched()


def test_wrong_login_and_missing_cluster_are_named(staging):
    assert "requires a password" in invoke(f"steady cluster={staging.address}").output
    assert "Check the address" in invoke(f"steady cluster=127.0.0.1:{free_port()}").output


@pytest.mark.parametrize("rules", ["~user:* +@all", "~* +@all -del"])
def test_login_that_could_not_write_or_remove_the_keys_is_refused(staging, rules):
    for node in staging.nodes:
        node.execute_command("ACL", "SETUSER", "app", "reset", "on", f">{PASSWORD}", *rules.split())
    result = invoke(f"steady cluster={staging.address} --user app -a {PASSWORD} --yes")
    assert result.exit_code == 2 and f"DEL the keys {KEY_PREFIX}*" in result.output and "may remain" not in result.output
    staging.assert_untouched()


@pytest.mark.parametrize(
    ("denied", "line", "remedy"),
    [
        ("rpush", "steady", "writes=0"),
        ("expire", "steady", "writes=0"),
        ("lrange", "steady", "writes=0"),
        ("wait", "steady wait=1", "leave out wait"),
        ("readonly", "replica-reads", "leave out replica-reads"),
        ("cluster|failover", "failover fault=planned", "The step failover"),
        ("cluster|migrateslots", "move.toml", "The step move-slot"),
        ("migrate", "move.toml method=classic", "The step move-slot"),
    ],
)
def test_missing_permission_is_named_before_the_keys_are_written(staging, tmp_path, monkeypatch, denied, line, remedy):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "move.toml").write_text('[[steps]]\nmove-slot = "0"\nto = "p2"')
    for node in staging.nodes:
        node.execute_command("ACL", "SETUSER", "app", "reset", "on", f">{PASSWORD}", "~*", "+@all", f"-{denied}")
    result = invoke(f"{line} cluster={staging.address} --user app -a {PASSWORD} --yes")
    assert result.exit_code == 2 and f"'{denied}'" in result.output and remedy in result.output
    assert "writing keys" not in result.output
    staging.assert_untouched()


def test_login_that_the_manual_lists_can_count_lost_writes(staging):
    rules = f"~{KEY_PREFIX}* +ping +info +cluster +get +set +del +rpush +expire +lrange"
    for node in staging.nodes:
        node.execute_command("ACL", "SETUSER", "app", "reset", "on", f">{PASSWORD}", *rules.split())
    (row,) = experiment.run("steady", cluster=staging.url.replace("//:", "//app:"), yes=True, lasts=500, **SHORT).rows()
    assert row["acknowledged"] > 0 and row["lost"] == 0
    staging.assert_untouched()


def test_load_that_could_cause_evictions_is_refused(staging):
    staging.nodes[1].execute_command("CONFIG", "SET", "maxmemory", "100mb")
    try:
        assert "below maxmemory" in invoke(f"steady keys=100000 size=2kb cluster={staging.url} --yes").output
    finally:
        staging.nodes[1].execute_command("CONFIG", "SET", "maxmemory", "0")


def test_full_load_leaves_no_key_and_no_password(staging, tmp_path):
    path = tmp_path / "runs.csv"
    assert invoke(f"capacity lasts=500 warmup=200 cluster={staging.address} -a {PASSWORD} -o {path}", "y\n").exit_code == 0
    (row,) = csv.DictReader(path.read_text().splitlines())
    assert (row["shards"], row["errors"], row["hit_percent"]) == ("3", "0", "100.0") and PASSWORD not in path.read_text()
    assert invoke(f"{row['command'].split(maxsplit=2)[2]} -a {PASSWORD} --show").exit_code == 0
    staging.assert_untouched()


def test_keys_of_a_file_do_not_overwrite_their_namesakes(staging, tmp_path):
    (tmp_path / "keys.txt").write_bytes(b"\n".join(OWN_KEYS))
    experiment.run("steady", cluster=staging.url, yes=True, **SHORT | {"keys": tmp_path / "keys.txt"}, lasts=500, fill=1)
    staging.assert_untouched()


@pytest.mark.parametrize("stage", ["writing keys", "measuring", "deleting keys"])
def test_ctrl_c_removes_the_keys(staging, stage):
    arguments = ["capacity", "keys=50000", "writes=50", "warmup=100", "lasts=1s", f"cluster={staging.url}", "--yes"]
    with subprocess.Popen([sys.executable, "-m", "hashslot", "experiment", *arguments], stderr=subprocess.PIPE) as process:
        assert any(stage.encode() in line for line in process.stderr)
        process.send_signal(signal.SIGINT)
        errors = process.stderr.read()
    assert process.returncode == 130 and b"Traceback" not in errors and b"Warning" not in errors, errors
    staging.assert_untouched()


def test_outage_that_the_user_causes_is_reported(staging):
    with ThreadPoolExecutor(1) as pool:
        future = pool.submit(experiment.run, "steady", cluster=staging.url, yes=True, lasts="4s", **SHORT)
        until(
            lambda: any(key.startswith(KEY_PREFIX.encode()) and b"check" in key for key in staging.list_keys()), "the load"
        )
        staging.nodes[1].execute_command("CLIENT", "PAUSE", 600)
        report = future.result()
    assert report.rows()[0]["outage_ms"] >= 400 and any("Outage of" in note and "p2" in note for note in report.notes)
    staging.assert_untouched()


def test_ctrl_c_ends_a_watch_with_a_report_of_its_outages(staging):
    arguments = ["steady", "lasts=10min", "keys=500", "rate=500", "warmup=100", f"cluster={staging.url}", "--yes"]
    command = [sys.executable, "-m", "hashslot", "experiment", *arguments]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as process:
        assert any("measuring" in line for line in process.stderr)
        staging.nodes[1].execute_command("CLIENT", "PAUSE", 600)
        staging.nodes[1].ping()  # It is answered when the pause ends.
        process.send_signal(signal.SIGINT)
        output, errors = process.communicate()
    assert process.returncode == 130 and "Traceback" not in errors and "Warning" not in errors, errors
    assert "Outage of" in output and "interrupted after" in output
    staging.assert_untouched()


def test_slots_move_and_a_replica_is_promoted(staging):
    steps = [{"at": 200, "move-slot": "100-199", "to": "p2"}, {"at": "3s", "failover": "r3"}]
    (row,) = experiment.run(steps, cluster=staging.url, yes=True, **SHORT).rows()
    assert (row["slots_moved"], row["method_used"], row["lost"]) == (100, "atomic", 0)
    assert staging.nodes[5].role()[0] == b"master"
    staging.assert_untouched()
