"""Experiments on hashslot, Redis and Valkey. A busy machine only lengthens times, so none has a ceiling."""

import asyncio
import csv
import json
import os
import shlex
import signal
import subprocess
import sys
from itertools import pairwise

import psutil
import pytest
import redis

from hashslot import experiment
from hashslot.cluster.slots import key_slot
from hashslot.experiments.catalog import load_experiment
from hashslot.experiments.phases import MIN_OUTAGE_S
from hashslot.experiments.runner import perform_runs
from hashslot.experiments.sweep import plan_sweep
from hashslot.lab.recording import read_frames
from hashslot.lab.sampler import KeyNaming
from tests.support.manual import shell_blocks
from tests.support.planted_faults import LOST_WRITES, PAUSE_MS, PlantedPause, lose_writes
from tests.support.processes.polling import until
from tests.support.processes.servers import start
from tests.support.tools import INSTALL, find, skip_or_fail

pytestmark = pytest.mark.real
SHORT = {"warmup": "300ms", "after": "1s", "node_timeout": "15s"}
SMALL = {"rate": 500, "keys": 1000}
HASHSLOT = [sys.executable, "-m", "hashslot"]


def find_server(kind):
    return kind if kind == "hashslot" else find(kind) or skip_or_fail(INSTALL[kind])


def run_once(source, **parameters):
    report = experiment.run(source, **SHORT | ({} if "log" in parameters else SMALL) | parameters)
    print(report)
    assert report.svg().startswith("<svg")
    (row,) = report.rows()
    return row


@pytest.mark.parametrize("kind", ["hashslot", "valkey"])
def test_planted_pause_and_planted_loss_are_reported(kind):
    steps = [{"at": "1s", "call": PlantedPause().pause}, {"at": "3s", "call": lose_writes}]
    row = run_once(steps, server=find_server(kind), shards=1, replicas=0)
    assert row["lost"] == LOST_WRITES
    assert row["during_max_ms"] >= 0.9 * PAUSE_MS
    certain_ms = 0.9 * PAUSE_MS - row["during_send_delay_ms"]  # An outage begins when a request has been sent.
    assert max(row["during_outage_ms"], 1000 * MIN_OUTAGE_S) >= certain_ms
    assert (row["hit_percent"], row["stale_percent"]) == (100, 0)


@pytest.mark.parametrize("kind", ["hashslot", "redis8", "valkey"])
def test_shards_are_added_and_removed_without_loss(kind):
    steps = [{"at": 500, "add-shard": 1}, {"at": 600, "add-shard": 1}, {"at": 700, "remove-shard": "p1"}]
    row = run_once(steps, server=find_server(kind), shards=1, replicas=0, method="atomic")
    assert row["slots_moved"] == pytest.approx(16384 * (1 / 2 + 1 / 3 + 1 / 3), abs=3)
    assert row["before_busiest_percent"] == 100 and 50 <= row["after3_busiest_percent"] < 65
    assert (row["lost"], row["hit_percent"]) == (0, 100) and row["redirects"] > 0


def test_killed_redis_is_replaced_and_the_run_can_be_replayed(tmp_path):
    path = tmp_path / "run.jsonl"
    row = run_once("failover", server=find_server("redis"), node_timeout="2s", before=500, record=path)
    assert row["during_errors"] > 0 and row["outage_ms"] > 0 and "not recovered" not in row["notes"]
    events = "\n".join(event["text"] for frame in read_frames(path) for event in frame["events"])
    assert "experiment: kill" in events and "is promoted" in events
    replayed = subprocess.check_output([*HASHSLOT, "lab", "--replay", path, "--json", "--speed", "1000"])
    assert json.loads(replayed.splitlines()[-1])["writes"]["lost"] == row["lost"]


@pytest.mark.parametrize(("parameters", "loses"), [({}, True), ({"wait": 1}, False), ({"sync": True}, False)])
def test_delayed_replication_loses_writes_unless_they_wait_for_it(parameters, loses):
    row = run_once("failover", lag="400ms", node_timeout="3s", before="2s", **parameters)
    assert row["before_acknowledged"] > 0 and (row["lost"] > 0) == loses


def test_cluster_that_cannot_recover_says_so_and_counts_its_losses():
    row = run_once("failover", shards=1, replicas=0, node_timeout=200, before="1s")
    assert "had not recovered" in row["notes"] and "after_errors" not in row
    assert row["lost"] == row["acknowledged"] > 0


@pytest.mark.parametrize("cure", ["replica-reads", "local-cache"])
def test_cure_relieves_the_primary_at_the_price_of_stale_reads(cure):
    row = run_once("hot-key", cure=cure, shards=1, lag="500ms", ttl="500ms", reads=0.8, before="1s")
    assert (row["before_busiest_percent"], row["before_stale_percent"]) == (100, 0)
    assert row["after_busiest_percent"] < 80 and row["after_stale_percent"] > 5


def test_report_names_the_errors_that_nodes_reply_with():
    row = run_once([{"at": 500, "command": "CONFIG SET maxmemory 1"}], shards=1, replicas=0)
    assert row["errors"] > 0 and "these errors: OOM." in row["notes"]


def test_one_slow_shard_delays_most_fan_outs():
    assert run_once("slow-shard", shards=4, fanout=32, by="200ms", before=200)["during_p50_ms"] >= 200


def test_classic_migration_moves_as_many_keys_at_once_as_the_pipeline_says():
    calls = []

    def count_migrations(hosts):
        with redis.Redis(port=hosts["p1"].port) as client:
            until(lambda: client.execute_command("CLUSTER COUNTKEYSINSLOT", slot) == 0, "the move", timeout_s=120)
            calls.append(client.info("commandstats")["cmdstat_migrate"]["calls"])

    slot = min(key_slot(KeyNaming(seed=1).scatter(f"tag {number}").encode()) for number in range(10))
    steps = [{"move-slot": slot, "to": "p2"}, {"call": count_migrations}]
    row = run_once(steps, shards=2, replicas=0, tags=1, writes=0, method="classic", pipeline=5)
    assert (row["keys_moved"], calls) == (100, [20])
    assert row["method_used"] == "classic"


def test_report_says_that_auto_has_compared_two_methods():
    steps = [{"at": 200, "move-slot": "0-9", "to": "p2"}]
    report = experiment.run(steps, server=["hashslot", find_server("redis")], shards=2, replicas=0, **SHORT | SMALL)
    assert [row["method_used"] for row in report.rows()] == ["atomic", "classic"]
    assert "different methods" in report.notes[0] and "(classic)" in report.svg()


def test_run_fails_with_its_atomic_move_instead_of_measuring_another_method():
    forbid = {"at": 0, "command": "ACL SETUSER default -cluster|migrateslots", "to": "p1"}
    steps = [forbid, {"at": 300, "move-slot": "0-9", "to": "p2"}]
    with pytest.raises(experiment.ScenarioError, match=r"NOPERM.*no slots were moved"):
        run_once(steps, server=find_server("valkey"), shards=2, replicas=0)


@pytest.mark.parametrize("kind", ["hashslot", "valkey"])
def test_full_load_keeps_a_throttled_node_at_its_share(kind):
    row = run_once("capacity", server=find_server(kind), shards=2, rate="max", node_cpu="3%", skew=3, lasts="2s")
    assert (row["errors"], row["hit_percent"]) == (0, 100) and row["busiest_percent"] > 80
    assert row["node_cpu_percent"] < 6 and "3% of a core" in row["notes"]


def test_throttled_nodes_are_not_failed_over_but_a_paused_one_is():
    roles = []

    def read_roles(hosts):
        roles.append([redis.Redis(port=hosts[name].port).role()[0] for name in ("r1", "r2", "r3")])

    steps = [
        {"at": 0, "command": ["EVAL", "for i = 1, 2e7 do end", 0], "to": "p2"},  # Many seconds at this share.
        {"at": "4s", "call": read_roles},
        {"at": "5s", "pause": "p1"},
    ]
    row = run_once(steps, rate="max", node_cpu="2%", node_timeout="2s")
    assert roles == [[b"slave"] * 3] and row["during3_outage_ms"] > 1000 and row["recovered"]


def test_redis_that_protects_its_cluster_bus_is_started(tmp_path):
    """The script is Redis 8.8 with the rule of Redis 8.12. The other tests show that older releases still start."""
    path = tmp_path / "redis-8.12"
    path.write_text(f"""#!/bin/bash
[ "$1" = --version ] && exec echo Redis server v=8.12.2
[[ "$*" = *"--cluster-bus-port-protected-mode no"* ]] || exit 1
for name; do
  [ "$name" = --cluster-bus-port-protected-mode ] && name=--protected-mode
  options+=("$name")
done
exec {find_server("redis8")} "${{options[@]}}"
""")
    path.chmod(0o755)
    assert run_once("steady", server=path, shards=1, replicas=0, lasts="500ms")["errors"] == 0


def test_script_that_does_not_exec_its_server_is_refused_and_leaves_none(tmp_path):
    path = tmp_path / "wrapper"
    path.write_text(f'#!/bin/sh\n{find_server("valkey")} "$@" &\necho $! > {tmp_path}/pid\nwait\n')
    path.chmod(0o755)
    with pytest.raises(experiment.ScenarioError, match="with `exec`"):
        run_once("failover", server=path)
    pid = int((tmp_path / "pid").read_text())
    until(lambda: not psutil.pid_exists(pid) or not is_alive(psutil.Process(pid)), "the end of the server")


def test_refused_requests_of_a_log_are_errors(tmp_path):
    path = tmp_path / "shop.log"
    path.write_text("".join(f'{1700000000 + n / 200:.6f} [0 127.0.0.1:5] "SET" "a" "1"\n' for n in range(100)))
    row = run_once("steady", log=path, shards=1, replicas=0, writes=0, maxmemory=1, lasts="1s")
    assert (row["throughput"], row["p99_ms"]) == (0, None) and row["errors"] > 0 and "these errors: OOM." in row["notes"]


@pytest.mark.parametrize("kind", ["hashslot", "valkey"])
def test_key_that_a_script_splits_in_a_classic_move_is_reported_with_the_metrics(kind, tmp_path):
    """A script that follows its own key to the target creates the undeclared key there, while the source still has it."""
    script = "return redis.call('INCR', KEYS[1] .. 'undeclared')"
    requests = [f'"MSET" "{{b}}{n}" "1" "{{b}}{n}undeclared" "1000"' for n in range(150)]
    for n in range(3000):
        requests += [f'"EVAL" "{script}" "1" "{{b}}{n % 150}"', f'"MGET" "{{b}}{n % 150}" "{{b}}{(n + 7) % 150}"']
    path = tmp_path / "shop.log"
    path.write_text("".join(f"{1700000000 + n / 3000:.6f} [0 127.0.0.1:5] {text}\n" for n, text in enumerate(requests)))
    steps = [{"at": 500, "move-slot": "3300", "to": "p2"}]
    row = run_once(steps, server=find_server(kind), log=path, shards=2, replicas=0, method="classic", pipeline=1)
    assert (row["slots_moved"], row["keys_moved"], row["method_used"]) == (1, 300, "classic") and row["throughput"] > 0
    assert "TRYAGAIN" in row["notes"] and "cluster fix" not in row["notes"]
    assert "different values" in row["notes"] and "a script that writes a key that it has not declared" in row["notes"]


def test_command_in_a_result_repeats_its_run(tmp_path):
    row = run_once("failover", fault="planned", shards=1, before=200, save="", seed=7)
    subprocess.run([sys.executable, "-m", *shlex.split(row["command"]), "-o", tmp_path / "again.jsonl"], check=True)
    again = json.loads((tmp_path / "again.jsonl").read_text().splitlines()[0])
    assert all(again[name] == row[name] for name in ("experiment", "steps", "settings", "seed", "command"))
    assert json.loads(again["steps"]) == [{"at": 200, "failover": "r1"}] and again["intervals"]


def test_faults_with_a_duration_end():
    steps = [
        {"at": 100, "lag": "r1", "by": "50ms", "lasts": 300},
        {"at": 100, "slow": "p2", "by": "50ms", "lasts": 300},
        {"at": 200, "partition": "p3, r3", "clients": True, "lasts": 300},
        {"at": 300, "kill": "r2", "lasts": 300},
        {"at": 1500, "pause": "p1", "lasts": 200},
    ]
    row = run_once(steps)
    assert row["lost"] == 0 and "not recovered" not in row["notes"] and row["after4_throughput"] > 0


def test_log_is_replayed_on_replicas_from_a_running_event_loop(tmp_path):
    requests = ['"SET" "a" "1"', '"MGET" "a" "b"', *['"get" "a"'] * 98]
    path = tmp_path / "shop.log"
    path.write_text("".join(f"{1700000000 + n / 200:.6f} [0 127.0.0.1:5] {text}\n" for n, text in enumerate(requests)))

    async def run_in_notebook():
        return run_once("replica-reads", log=path, shards=1, before="1s")

    row = asyncio.run(run_in_notebook())
    assert row["before_busiest_percent"] == 100 and row["after_busiest_percent"] < 75
    assert row["after_hit_percent"] == 100 and row["errors"] > 0 and "cross-slot" in row["notes"]


@pytest.mark.parametrize("kind", ["hashslot", "valkey"])
def test_refusal_by_a_server_ends_the_run_with_its_reason(kind):
    small = {"server": find_server(kind), "shards": 1, "replicas": 0}
    with pytest.raises(experiment.ScenarioError, match="appendfsync"):
        run_once("steady", appendfsync="sometimes", **small)
    with pytest.raises(experiment.ScenarioError, match="refused NOTHING: ERR unknown command"):
        run_once([{"command": "NOTHING"}], **small)


def test_guides_comparison_runs_as_printed(tmp_path):
    (block,) = (each for each in shell_blocks("docs/experiments.md") if each.marker == "measure")
    subprocess.run([sys.executable, "-m", *block.text.split()], cwd=tmp_path, check=True)
    rows = csv.DictReader((tmp_path / "resharding.csv").read_text().splitlines())
    assert [(row["method"], row["slots_moved"], row["lost"]) for row in rows] == [
        ("atomic", "4096", "0"),
        ("classic", "4096", "0"),
    ]
    assert "p99 latency" in (tmp_path / "resharding.svg").read_text()


def test_readmes_scaling_chart_runs_as_printed(tmp_path):
    (block,) = (each for each in shell_blocks("README.md") if each.marker == "measure")
    subprocess.run([sys.executable, "-m", *block.text.split()], cwd=tmp_path, check=True)
    assert ">ideal<" in (tmp_path / "scaling.svg").read_text()


def is_alive(process):
    try:
        return process.status() != psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return False


@pytest.mark.parametrize(
    ("kind", "send", "number"),
    [("hashslot", os.killpg, signal.SIGINT), ("valkey", os.killpg, signal.SIGINT), ("valkey", os.kill, signal.SIGKILL)],
)
def test_interrupted_run_leaves_no_process_or_file(tmp_path, kind, send, number):
    (tmp_path / "a.toml").write_text("shards = 1\nnode-cpu = '2%'\nrate = 'max'\nlasts = '5min'\n[[steps]]\npause = 'r1'")
    temporary = tmp_path / "tmp"
    temporary.mkdir()
    command = [*HASHSLOT, "experiment", tmp_path / "a.toml", f"server={find_server(kind)}"]
    environment = os.environ | {"TMPDIR": str(temporary)}
    with psutil.Popen(command, env=environment, stderr=subprocess.PIPE, text=True, start_new_session=True) as process:

        def has_paused_node():
            children = {child.pid for child in process.children(recursive=True)}
            stopped = {each.pid for each in psutil.process_iter(["status"]) if each.info["status"] == psutil.STATUS_STOPPED}
            return children & stopped

        try:
            until(has_paused_node, "the pause", timeout_s=120)
            children = process.children(recursive=True)
        finally:
            send(process.pid, number)
        _, errors = process.communicate()
    assert "Traceback" not in errors and process.returncode in (130, -signal.SIGKILL)
    until(lambda: not any(map(is_alive, children)), "the end of all nodes")
    assert list(temporary.rglob("node.log")) == []


def test_throttle_resumes_its_node_when_the_controlling_program_is_killed():
    controller = """if 1:
        import asyncio, sys
        from hashslot.experiments.throttle import CpuThrottle
        throttle = CpuThrottle(0.01, 15)
        asyncio.run(throttle.set_nodes({int(sys.argv[1]): int(sys.argv[2])}))
        sys.stdin.read()
    """
    with start("valkey") as server, redis.Redis(port=server.port) as client:
        node = psutil.Process(client.info()["process_id"])
        with psutil.Popen(
            [sys.executable, "-c", controller, str(node.pid), str(server.port)], stdin=subprocess.PIPE
        ) as process:

            def work_until_stopped():
                client.eval("for i = 1, 1e6 do end", 0)
                return any(node.status() == psutil.STATUS_STOPPED for _ in range(100))

            until(work_until_stopped, "a stop", timeout_s=60)
            (throttle,) = process.children()
            process.kill()
        until(lambda: not is_alive(throttle), "the end of the throttle")
        assert node.status() != psutil.STATUS_STOPPED and client.ping()


@pytest.mark.parametrize("kind", ["hashslot", "valkey"])
def test_ctrl_c_held_down_from_the_launchers_start_prints_one_line(kind):
    command = [*HASHSLOT, "experiment", "steady", "shards=1", f"server={find_server(kind)}"]
    with psutil.Popen(command, stderr=subprocess.PIPE, text=True, start_new_session=True) as process:

        def interrupt():
            os.killpg(process.pid, signal.SIGINT)
            return process.poll() is not None

        assert "starting" in process.stderr.readline()
        until(process.children, "the launcher", timeout_s=120)
        until(interrupt, "the exit", timeout_s=120)
        assert (process.stderr.read(), process.returncode) == ("hashslot experiment: interrupted.\n", 130)


def test_note_says_that_wait_keeps_failing_once_the_only_replica_is_promoted():
    row = run_once("failover", wait=1, node_timeout=1000, before=200, after=2000)
    assert "still failing" in row["notes"]


@pytest.mark.parametrize("uses_log", [False, True])
def test_clusters_take_turns_and_only_one_has_load_at_a_time(tmp_path, uses_log):
    path = tmp_path / "shop.log"
    path.write_text("".join(f'{1700000000 + 60 * n:.6f} [0 127.0.0.1:5] "INCR" "k{n}"\n' for n in range(20)))
    given = {"shards": [1, 2], "turns": 3, "lasts": 900, "writes": 20, "request_timeout": "20s"}
    plans = plan_sweep(load_experiment("capacity"), given | ({"log": path} if uses_log else {}))
    first, second = asyncio.run(perform_runs(plans, 1, [None, None], print))
    rotation = [turn for pair in zip(first.turns, second.turns, strict=True) for turn in pair]
    assert len(rotation) == 6 and all(one.end_s < other.start_s for one, other in pairwise(rotation))
    for own, other in ((first, second), (second, first)):
        assert not any(record.ended_s in turn for record in own.log.records for turn in other.turns)
        assert len(own.log.records) > 20 and own.appends and own.lost == []
