"""Parameters and schedules are checked before any server starts."""

import re

import pytest
from click.testing import CliRunner

from hashslot import NotStarted, experiment, simulate
from hashslot.experiments import cli, sweep
from hashslot.experiments.catalog import load_experiment
from hashslot.experiments.metrics import METRIC_LABELS
from hashslot.experiments.parameters import DEFAULTS
from hashslot.experiments.provenance import list_caveats
from hashslot.experiments.run_plan import group_plans
from hashslot.experiments.schedule import STEP_OPTIONS
from hashslot.lab.definitions import CACHE_LOAD
from hashslot.local.remote_control.server_programs import HASHSLOT, parse_server_version
from tests.support.manual import read_page

SERVERS = {"hashslot": HASHSLOT, "old": parse_server_version("Redis server v=7.0.15 sha=0", "old")}
SHARED_SCHEDULE = """
Shards = 4
node-timeout = ["300ms", "1s"]
lasts = "2s"
[experiment]
rate = 700
appendonly = true
[simulate]
loss = "1%"
[[steps]]
at = "1s"
pause = "p4"
lasts = "200ms"
"""


@pytest.fixture(autouse=True)
def without_servers(monkeypatch):
    monkeypatch.setattr(sweep, "find_server_program", SERVERS.__getitem__)
    monkeypatch.setattr(sweep, "perform_runs", lambda *_: pytest.fail("A run has begun."))


def plan(source, **parameters):
    return sweep.plan_sweep(load_experiment(source), parameters)


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("add-shard server=hashslot,old method=atomic", "Redis 7.0.15 has no atomic slot migration"),
        ("failover server=hashslot,old fault=partition", "Redis 7.0.15 cannot inject network faults"),
        ("hot-spot server=old", "does not measure the load of slots"),
        ("replica-reads server=old lag=0,10ms", "cannot run with lag"),
        ("steady server=old sync=yes", "cannot run with sync"),
        ("replica-reads replicas=0", "need a replica"),
        ("failover fault=kill-zone", "Set zones"),
        ("remove-shard count=4", "less than the number of shards"),
        ("add-shard count=99", "up to 100 nodes"),
        ("add-shards", "Did you mean 'add-shard'?"),
        ("nothing.toml", "Cannot read nothing.toml"),
        ("steady rat=5", "Did you mean 'rate'?"),
        ("steady --rate 5", "write rate=VALUE"),
        ("steady node-cpu=5", "from 1% to 100%"),
        ("steady node-cpu=some", "from 1% to 100%"),
        ("steady rate=fast", "rate=fast. Give the requests per second, such as 10000, or max"),
        ("capacity fanout=4", "fanout needs a fixed rate"),
        ("steady log=a.log depth=4", "depth does not apply"),
        ("steady --tls", "only to a running cluster"),
        ("steady cluster=nowhere:port", "Invalid cluster"),
        ("steady rate=0", "rate must be at least 1"),
        ("steady rate=100000 lasts=5min", "3,000,000 requests"),
        ("steady reads=80", "reads must be between 0 and 1"),
        ("steady nodes=7", "Give shards instead"),
        ("steady nodes=6 --shards 3", "not both"),
        ("steady loss=1%", "Only `hashslot simulate` has"),
        ("steady wait=2", "too few replicas"),
        ("steady log=a.log rate=5", "rate does not apply"),
        ("steady log=nothing.log", "nothing.log"),
        ("steady speed=2", "speed does not apply"),
        ("steady keys=100k", "keys must be a number"),
        ("steady --record nowhere/run.jsonl", "Cannot write"),
        ("steady --record a.jsonl -o ./a.jsonl", "the same file"),
        ("steady keys=10000000 size=1000000", "need 20,000.0 GB"),
        ("steady rate=10,000", "without commas"),
        ("steady seeds=3", "'--seeds'"),
        ("steady lasts=30", "For seconds, write 5s"),
        ("failover node-timeout=5", "For seconds, write 5s"),
        ("add-shard pipeline=1,10", "Add method=classic"),
        ("steady fanout=0", "fanout must be between 1"),
        ("steady dir=data", "Leave out dir"),
        ("steady masterauth=secret", "Leave out masterauth"),
        ("steady tls-key-file-pass=secret", "Leave out tls-key-file-pass"),
        ("steady --cluster-node-timeout 500", "Use the parameter node-timeout"),
        ("steady --figure p98-ms", "Did you mean 'p99-ms'?"),
        ("steady -o chart.png", "must end in .svg"),
        ("steady -o nowhere/runs.csv", "Cannot write"),
    ],
)
def test_command_is_refused_before_any_run(line, message):
    result = CliRunner().invoke(cli.experiment, line.split())
    assert result.exit_code == 2 and message in result.output, result.output


@pytest.mark.parametrize(
    ("steps", "message"),
    [
        ([{"power-off": "p1"}], "Step 1 (power-off): Only `hashslot simulate` has it"),
        ([{"at": 2, "add-shard": 1}, {"at": 1, "kill": "p4"}], "Step 2 (kill): Unknown host 'p4'"),
        ([{"remove-shard": "p3"}, {"at": 1, "kill": "r3"}], "Unknown host 'r3'"),
        ([{"remove-shard": "all"}], "must remain"),
        ([{"kill": "p1", "by": 3}], "does not accept 'by'"),
        ([{"slow": "p1", "by": "9s"}], "from 1 to 2,000"),
        ([{"move-slot": "0-16384", "to": "p2"}], "slots from 0 to 16383"),
        ([{"move-slot": 5}], "Name the one primary"),
        ([{"load": "pace=3"}], "'pace'"),
        ([{"command": "SET 'a"}], "No closing quotation"),
        ([{"call": "print"}], "needs a function"),
    ],
)
def test_invalid_step_is_refused_before_any_run(steps, message):
    with pytest.raises(experiment.ScenarioError, match=re.escape(message)):
        experiment.run(steps)


@pytest.mark.parametrize(
    ("output", "message"),
    [
        ("Redis server v=6.2.1", "7.0 or later"),
        ("ls 9.1", "is not a"),
        ("Redis server v=7.4.0 build=hashslot", "another name"),
    ],
)
def test_unsuitable_program_is_refused(output, message):
    with pytest.raises(NotStarted, match=message):
        parse_server_version(output, "program")


def test_settings_and_sizes_are_swept():
    plans = plan("steady", size=["1kb", 10], appendfsync=["no", "always"], setting_only_elsewhere=3)
    assert [each.load.size for each in plans] == [1024, 1024, 10, 10]
    assert {"appendonly": "yes", "appendfsync": "always", "only-elsewhere": "3"}.items() <= plans[1].settings.items()


def test_runs_that_are_compared_get_the_same_share_of_a_core(monkeypatch):
    monkeypatch.setattr(sweep, "count_usable_cpus", lambda: 2)
    assert {each.parameters["node_cpu"] for each in plan("capacity")} == {0.04}
    assert plan("capacity", node_cpu="none")[0].parameters["node_cpu"] == plan("steady")[0].parameters["node_cpu"] == 0


def test_size_of_one_megabyte_is_accepted():
    assert plan("steady", size="1mb", keys=10)[0].load.size == 1 << 20


@pytest.mark.parametrize(
    ("source", "parameters", "file_system", "text"),
    [
        ("steady", {"appendfsync": "always"}, "tmpfs", "fsync costs nothing"),
        ("steady", {"appendfsync": "always"}, "ext4", ""),
        ("steady", {}, "tmpfs", ""),
        ("failover", {"fault": "restart"}, "ext4", "came back empty"),
        ("failover", {"fault": "restart", "appendonly": "yes"}, "ext4", ""),
        ("failover", {"node_timeout": 100}, "ext4", "node timeout of 300 ms"),
        ("failover", {"node_timeout": 100, "server": "old"}, "ext4", ""),
    ],
)
def test_condition_that_changes_the_conclusion_gets_a_note(source, parameters, file_system, text):
    notes = list_caveats(plan(source, **parameters)[0], file_system)
    assert [text in note for note in notes] == ([True] if text else [])


def test_timeout_option_is_a_setting_without_a_running_cluster():
    assert 'timeout = "5"' in CliRunner().invoke(cli.experiment, ["steady", "--timeout", "5", "--show"]).output


def test_hosts_have_the_simulators_names_and_zones():
    (planned,) = plan([{"kill": "zone-1"}, {"add-shard": 1}], replicas=2, zones=3)
    assert planned.shards == [["p1", "r1", "r4"], ["p2", "r2", "r5"], ["p3", "r3", "r6"], ["p4", "r7", "r8"]]
    assert planned.steps[0].hosts == ["p1", "r3", "r5"]


def test_arguments_of_a_function_are_swept_and_changes_of_the_load_add_up():
    plans = plan(lambda peak=(10, 20): [{"load": f"rate={peak}"}, {"at": 1, "load": "reads=0"}])
    assert [(each.loads[-1].rate, each.loads[-1].reads) for each in plans] == [(10, 0), (20, 0)]


def test_cache_has_the_load_of_the_labs_button():
    assert plan("cache", rate=CACHE_LOAD.rate)[0].load == CACHE_LOAD


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
def test_one_schedule_serves_both_commands(tmp_path, encoding):
    path = tmp_path / "both.toml"
    path.write_text(SHARED_SCHEDULE, encoding=encoding, newline="\r\n")
    first, _ = plan(path)
    assert (first.shard_counts, first.load.rate, first.settings["appendonly"]) == ([4], 700, "yes")
    assert (first.steps[0].hosts, first.steps[0].lasts_ms) == (["p4"], 200)
    (row,) = simulate.run(path, node_timeout="1s").rows()
    assert (row["nodes"], row["loss"]) == (8, 0.01) and row["without_owner_ms"] >= 200


def test_simulator_refers_to_experiment_for_a_step_that_it_lacks(tmp_path):
    (tmp_path / "a.toml").write_text("[[steps]]\nadd-shard = 1")
    with pytest.raises(simulate.ScenarioError, match=r"no step add-shard\. Run `hashslot experiment"):
        simulate.run(tmp_path / "a.toml")


@pytest.mark.parametrize("name", experiment.READY)
def test_shown_schedule_is_the_built_in_experiment(tmp_path, name):
    (tmp_path / "copy.toml").write_text(CliRunner().invoke(cli.experiment, [name, "--show"]).output)
    (copy,) = plan(tmp_path / "copy.toml")
    original = plan(name)[0]
    assert (copy.steps, copy.load, copy.settings) == (original.steps, original.load, original.settings)
    assert "requests per second" in CliRunner().invoke(cli.experiment, [name, "--help"]).output


def test_manual_names_every_parameter_step_and_metric():
    named = set(re.findall(r"`(\w+)", read_page("docs/experiments.md").replace("-", "_")))
    assert {*DEFAULTS, *STEP_OPTIONS, *METRIC_LABELS} <= named


def test_guides_table_of_questions_has_valid_commands():
    lines = re.findall(r"\? \| `(.+?)` \|", read_page("docs/experiments.md"))
    assert len(lines) == 11
    for line in lines:
        line = re.sub(r" cluster=\S+", "", line)  # It is only a placeholder.
        assert CliRunner().invoke(cli.experiment, [*line.split(), "--show"]).exit_code == 0, line


@pytest.mark.parametrize("option", ["--out", "--record"])
def test_write_protected_directory_is_refused_before_any_run(tmp_path, monkeypatch, option):
    monkeypatch.setattr("os.access", lambda path, mode: path != tmp_path)  # A mode would not stop root.
    result = CliRunner().invoke(cli.experiment, ["steady", option, str(tmp_path / "a.jsonl")])
    assert result.exit_code == 2 and "Permission denied" in result.output


def test_recording_never_overwrites_the_log(tmp_path):
    path = tmp_path / "shop.log"
    path.write_text('1700000000.000000 [0 127.0.0.1:5] "GET" "a"\n')
    with pytest.raises(experiment.ScenarioError, match="would overwrite"):
        experiment.run("steady", log=path, record=path)


def test_function_that_takes_the_seed_is_refused():
    with pytest.raises(experiment.ScenarioError, match="same steps"):
        plan(lambda seed: [])


def test_max_rate_has_one_spelling_by_which_the_report_knows_it():
    assert plan("steady", rate="MAX")[0].parameters["rate"] == "max"


def test_clusters_take_turns_by_default_only_in_capacity_and_as_far_as_they_fit():
    def count(plans, memory_bytes=0):
        return list(map(len, group_plans(plans, memory_bytes)))

    assert count(plan("capacity", skew=[0, 1.2])) == [8]
    assert count(plan("capacity"), memory_bytes=800_000_000) == [3, 1]
    assert count(plan("capacity", shards=[40, 50, 60])) == [2, 1]
    assert count(plan("capacity", shards=1, turns=[0, 2, 3])) == [1, 1, 1]
    assert count(plan("steady", shards=[1, 2])) == [1, 1]
    assert plan("capacity", lasts=300)[0].turns_s == [0.1] * 3
    with pytest.raises(experiment.ScenarioError, match="Leave out turns"):
        plan("failover", turns=2)


def test_log_is_a_full_load_with_the_max_rate_unless_it_has_a_speed(tmp_path):
    path = tmp_path / "shop.log"
    path.write_text('1700000000.000000 [0 127.0.0.1:5] "GET" "a"\n')
    for each in (plan("capacity", log=path)[0], plan("replica-reads", log=path, rate="max")[0]):
        assert not any(load.is_paced for load in each.loads)
    assert plan("capacity", log=path, speed=1)[0].is_paced and plan("steady", log=path)[0].is_paced
    with pytest.raises(experiment.ScenarioError, match="either speed or rate=max"):
        plan("steady", log=path, rate="max", speed=2)
