"""`hashslot simulate`: scenarios from every source, reproducible output, and helpful error messages."""

import os
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any
from xml.etree import ElementTree

import pytest
from click.testing import CliRunner, Result

from hashslot.formats.charts import ChartLine, draw_bar_chart, draw_line_chart
from hashslot.formats.units import parse_value
from hashslot.simulation.cluster import SimulatedCluster, get_world
from hashslot.simulation.values import ScenarioError, parse_duration_ms
from hashslot.sweeps.cli import simulate
from hashslot.sweeps.report import Report
from hashslot.sweeps.scenario import READY, Scenario, load_scenario
from hashslot.sweeps.sweep import run_sweep
from tests.support.tools import ROOT

TOML = """
question = "What does a paused primary cost?"
nodes = 6
node-timeout = ["500 ms", "1 s"]
lasts = "6 s"

[[faults]]
at = "1 s"
pause = "p1"
lasts = "3 s"

[[faults]]
at = "4500 ms"
kill = "r2"
"""
PYTHON = '''"""How long is the gap when a primary dies after a pause?"""

from hashslot.simulation.cluster import get_world

def scenario(cluster, pause=0, nodes=9, node_timeout=500):
    cluster.run(1000 + pause)
    cluster.kill("p1")
    cluster.run_until_served()
    return {"epoch": max(host.cluster.current_epoch for host in get_world(cluster).hosts)}
'''


def run_report(source: Any, *, seeds: int = 1, jobs: int = 1, **parameters: Any) -> Report:
    scenario: Scenario = load_scenario(source)
    return Report(scenario, run_sweep(scenario, parameters, range(1, 1 + seeds), jobs))


def invoke_cli(*arguments: str | Path) -> Result:
    return CliRunner().invoke(simulate, [str(argument) for argument in arguments])


# Values ---------------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("2s", 2000),
        ("500 ms", 500),
        ("1.5 S", 1500.0),
        ("1min", 60_000),
        ("1%", 0.01),
        ("6", 6),
        ("0.25", 0.25),
        ("kill", "kill"),
        ("", ""),
        ("p1", "p1"),
        ("-", "-"),
        (7, 7),
        ("1e3", 1000.0),
    ],
)
def test_values_have_units(text: Any, value: Any) -> None:
    assert parse_value(text) == value


def test_durations_are_parsed_and_invalid_ones_rejected() -> None:
    assert parse_duration_ms("2s") == 2000
    for wrong in ("soon", "-1s"):
        with pytest.raises(ScenarioError, match="such as 500ms, 2s or 1min"):
            parse_duration_ms(wrong)


# Results --------------------------------------------------------------------------------------------------------------


def test_a_dead_primary_is_replaced_soon_after_the_node_timeout() -> None:
    report = run_report("failover", node_timeout=["500ms", "2s"], seeds=3)
    for run in report.runs:
        timeout_ms = run.parameters["node_timeout"]
        assert timeout_ms <= run.figures["without_owner_ms"] <= timeout_ms + 200
        assert run.figures["lost"] == 0 and run.figures["acknowledged"] > 100


def test_wait_prevents_lost_writes_on_a_partitioned_primary() -> None:
    report = run_report("lost-writes", fault=["kill", "partition"], node_timeout="1s")
    lost = {(run.parameters["fault"], run.parameters["wait"]): run.figures["lost"] for run in report.runs}
    assert lost["partition", 0] > 0
    assert not lost["kill", 0] and not lost["kill", 1] and not lost["partition", 1]


def test_without_a_replica_everything_is_lost() -> None:
    (run,) = run_report(lambda cluster: (cluster.run("1s"), cluster.kill("p1"), cluster.run("1s"), None)[3], replicas=0).runs
    assert run.figures["lost"] > 20


def test_disk_latency_lengthens_a_failover() -> None:
    gaps = [run.figures["without_owner_ms"] for run in run_report("failover", disk=[0, "50ms"], node_timeout="1s").runs]
    assert gaps[0] + 100 <= gaps[1] <= gaps[0] + 500, "suspicions, decisions and votes are saved first"


def test_function_parameters_are_reported_by_name() -> None:
    report = run_report("placement", keys=lambda: ["a", "b"], scheme="slots", nodes=2)
    assert "<lambda>" in report.csv() and "0x" not in report.json_lines()


def test_packet_loss_changes_the_traffic() -> None:
    def messages(loss: float) -> int:
        cluster = SimulatedCluster(3, nodes=3, replicas=0, loss=loss, writes=0)
        cluster.run("5s")
        return get_world(cluster).network.messages_sent

    assert messages(0.0) != messages(0.2)


def test_the_same_seed_gives_the_same_bytes(tmp_path: Path) -> None:
    """The output does not depend on the process, its string hash seed, or the number of jobs."""
    written = []
    for jobs in ("1", "2"):
        files = [tmp_path / f"a{suffix}" for suffix in (".svg", ".csv", ".jsonl")]
        command = [sys.executable, "-m", "hashslot", "simulate", "failover", "node-timeout=300ms,400ms"]
        command += ["--seeds", "2", "--jobs", jobs, *(argument for path in files for argument in ("-o", str(path)))]
        environment = {**os.environ, "PYTHONHASHSEED": jobs, "PYTHONPATH": str(ROOT)}
        done = subprocess.run(command, env=environment, capture_output=True, check=True)
        written.append([done.stdout, *(path.read_bytes() for path in files)])
    assert written[0] == written[1]


def test_single_run_prints_and_draws_its_timeline(tmp_path: Path) -> None:
    result = invoke_cli("failover", "node-timeout=500ms", "-o", tmp_path / "a.svg", "-o", tmp_path / "a.jsonl")
    assert result.exit_code == 0, result.output
    assert "p1   is killed" in result.output and "seed 1" in result.output and "won" in result.output
    picture = ElementTree.fromstring((tmp_path / "a.svg").read_text())
    assert {"p1 is killed", "r1 is elected", "time, s"} <= {element.text for element in picture.iter() if element.text}
    assert '"event": "is killed"' in (tmp_path / "a.jsonl").read_text()


FAULTS = ROOT / "docs" / "simulation" / "faults.toml"


def test_timeline_has_partitions_silences_and_lost_writes() -> None:
    report = run_report(FAULTS)
    timeline, lost = report.runs[0].timeline, report.runs[0].figures["lost"]
    assert timeline.partitions == {"p2": [(10_000, 16_000)], "r3": [(10_000, 16_000)]}
    assert list(timeline.lost_writes) == ["p2"] and len(timeline.lost_writes["p2"]) == lost > 0
    ((since_ms, until_ms),) = timeline.silences["p2"]
    assert since_ms == timeline.lost_writes["p2"][-1] and 11_000 < until_ms < 12_100
    assert list(timeline.silences) == ["p2"]
    texts = {element.text for element in ElementTree.fromstring(report.svg()).iter()}
    assert {"partitioned", "acknowledges no writes", f"{lost} lost", "p2, r3 are reconnected", "p3 loses power"} <= texts


@pytest.mark.parametrize(("hosts", "expected"), [("p1, p2, r1, r2", "p3 r3"), ("p1, p2, p3", "p1 p2 p3 r1 r2 r3")])
def test_all_but_the_largest_group_count_as_partitioned(hosts: str, expected: str) -> None:
    cluster = SimulatedCluster(node_timeout=300)
    cluster.partition(hosts)
    cluster.run(10)
    cluster.heal()
    cluster.run(10)
    assert get_world(cluster).recorder.finish().partitions == {name: [(0, 10)] for name in expected.split()}


def test_long_log_starts_with_all_faults_and_elections() -> None:
    major, _, others = invoke_cli(FAULTS).output.partition("Other events:")
    assert major.count("election won") == 4 and "loses power" in major and "later lost" in major
    assert "more events" in others


@pytest.mark.parametrize("latency", ["0.5ms", "0.1", "0.0025s"])
def test_fractional_latency_is_the_mean_delay(latency: str) -> None:
    network = get_world(SimulatedCluster(nodes=3, replicas=0, node_timeout=300, latency=latency)).network
    assert sum(network.draw_delay_ms() for _ in range(20_000)) / 20_000 == pytest.approx(parse_value(latency), rel=0.08)
    result = invoke_cli("failover", f"latency={latency}", "disk=0.3ms", "node-timeout=300.5ms")
    assert result.exit_code == 0 and f"latency={parse_value(latency)} " in result.output


def test_only_durations_take_fractions() -> None:
    assert run_report(lambda apart=500: {"value": apart}, apart="0.5ms").rows()[0]["value"] == 0.5
    assert "nodes must be an integer" in invoke_cli("failover", "nodes=6.5ms").output


def test_metric_that_only_later_runs_return_is_reported() -> None:
    report = run_report(lambda size=(1, 2), kind=("a", "b"): {"first": 1, **({"late": 7} if size == 2 else {})})
    assert report.csv().splitlines()[::4] == ["size,kind,seed,first,late", "2,b,1,1,7"]
    assert [row[-1] for row in report.table()[1]] == ["-", "-", "7", "7"]
    assert "late" in report.svg("late")
    assert "late" in run_report(lambda kind=("a", "b"): {"late": 7 if kind == "b" else None}).svg()


def test_accents_are_escaped_on_an_ascii_terminal(tmp_path: Path) -> None:
    (tmp_path / "a.toml").write_text('question = "Caf\u00e9?"\nlasts = "10ms"\nnode-timeout = 300', encoding="utf-8")
    environment = {**os.environ, "LC_ALL": "C", "PYTHONUTF8": "0", "PYTHONCOERCECLOCALE": "0", "PYTHONPATH": str(ROOT)}
    command = [sys.executable, "-m", "hashslot", "simulate", "a.toml", "-o", "a.svg"]
    done = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, check=True)
    assert done.stdout.startswith(b"Caf") and "Caf\u00e9?" in (tmp_path / "a.svg").read_text(encoding="utf-8")


def test_charts_escape_any_text() -> None:
    for chart in (
        draw_line_chart("a <b> & \x1b[1m", "x", "y", [ChartLine("<&>", [(1, 1, 2, 3), (1000, 5, 5, 5)])]),
        draw_bar_chart("0", "", "y", ["<"], {"a": [0.0], "b": [0.0]}),
    ):
        assert ElementTree.fromstring(chart).tag.endswith("svg") and "\x1b" not in chart


# User scenarios -------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("change", [str, lambda text: "\ufeff" + text, lambda text: text.replace("\n", "\r\n")])
def test_toml_scenario_runs(tmp_path: Path, change: Callable[[str], str]) -> None:
    path = tmp_path / "mine.toml"
    path.write_text(change(TOML), encoding="utf-8", newline="")
    report = run_report(path)
    assert report.scenario.question == "What does a paused primary cost?" and report.swept == ["node_timeout"]
    assert [500 < run.figures["without_owner_ms"] < 1500 for run in report.runs] == [True, True]


def test_every_toml_fault_starts_and_ends(tmp_path: Path) -> None:
    path = tmp_path / "all.toml"
    faults = [
        "slow = 'p1'\nby = '300ms'\nlasts = '1s'",
        "lose = '5%'\nlasts = '1s'",
        "failover = 'r2'",
        "power-off = 'p3'",
        "start = 'p3'",
        "cut = 'p1, r1'\nlasts = '1s'",
        "pause = 'r3'\nlasts = '1s'",
        "kill = 'r1'\nlasts = '500ms'",
    ]
    tables = "\n".join(f"[[faults]]\nat = '{at + 1}500ms'\n{fault}" for at, fault in enumerate(faults))
    path.write_text(f"node-timeout = '500ms'\nlasts = '14s'\n{tables}")
    report = run_report(path)
    assert report.scenario.question == "What happens in all.toml?" and report.runs[0].figures["lost"] <= 1
    timeline = report.runs[0].timeline
    assert timeline is not None and timeline.lanes["p2"][-1][1] == "replica", "r2 has taken over"
    assert not {"down", "paused", "cluster down"} & {lane[-1][1] for lane in timeline.lanes.values()}
    expected = {(event.host, event.text) for event in timeline.events}
    assert {
        ("p1", "has 300 ms of extra latency"),
        ("p1", "has normal latency"),
        ("", "packet loss is 5.0%"),
        ("r2", "starts a manual failover"),
        ("p3", "loses power"),
        ("p3", "is started"),
        ("r1", "is reconnected"),
        ("r3", "is paused"),
        ("r3", "is resumed"),
        ("r1", "is killed"),
        ("r1", "is started"),
    } <= expected, sorted(expected)


def test_python_file_and_function_scenarios_run(tmp_path: Path) -> None:
    path = tmp_path / "mine.py"
    path.write_text(PYTHON)
    report = run_report(path, pause=["0", "100ms"], jobs=2, seeds=2)
    assert report.scenario.question.endswith("after a pause?") and len(report.rows()) == 4
    assert all(row["nodes"] == 9 and row["epoch"] > 4 for row in report.rows())
    names: dict[str, Any] = {}
    exec(PYTHON, names)
    assert run_report(names["scenario"]).rows()[0] == report.rows()[0]


@pytest.mark.real
@pytest.mark.parametrize(
    ("words", "expected"),
    [
        (["failovr"], "Did you mean 'failover'?"),
        (["nothing.toml"], "Choose from: failover"),
        (["failover", "node-timeot=1s"], "Did you mean 'node-timeout'?"),
        (["failover", "nodes=many"], "nodes must be a number"),
        (["failover", "nodes"], "Use PARAMETER=VALUE"),
        (["failover", "nodes="], "has no value"),
        (["failover", "nodes=1"], "ask for at least 2 nodes"),
        (["failover", "node-timeout=5"], "too short"),
        (["failover", "loss=100%"], "such as 1% or 0.01"),
        (["failover", "zones=0"], "zones must be at least 1"),
        (["failover", "fault=fire"], "Choose from: kill, power-off, partition, kill-zone"),
        (["failover", "nodes=5000"], "Set nodes from 0 to 1000"),
        (["failover", "writes=-1"], "Set writes from 0"),
        (["failover", "replicas=-1"], "Set replicas from 0"),
        (["failover", "nodes=1e999"], "nodes must be a number"),
        (["failover", "-o", "a.png"], "must end in .svg, .csv or .jsonl"),
        (["failover", "--figure", "gap", "-o", "a.svg", "node-timeout=300ms"], "Unknown metric 'gap'"),
        (["lost-writes", "fault=fire"], "Choose from: kill, power-off"),
        (["placement", "keys=none.txt"], "a file with one key per line"),
        (["placement", "scheme=best"], "Unknown scheme"),
        (["hot-key", "cure=tea"], "Choose from: none, client caching"),
        (["what-if", "of=nobody"], "is not HOST:PORT"),
        (["what-if", "of=127.0.0.1:1"], "is a node running there?"),
    ],
)
def test_invalid_arguments_give_a_helpful_error(words: list[str], expected: str) -> None:
    result = invoke_cli(*words)
    assert result.exit_code == 2 and expected in result.output, result.output
    assert result.output.splitlines()[-1].startswith("hashslot simulate: ")


@pytest.mark.parametrize(("name", "warns"), [("runs.csv", True), ("chart.SVG", False)])
def test_figure_warns_only_without_a_chart(tmp_path, name, warns):
    result = invoke_cli("failover", "node-timeout=300ms", "--figure", "write-p99-ms", "-o", str(tmp_path / name))
    assert result.exit_code == 0, result.output
    assert ("add -o FILE.svg" in result.stderr) == warns


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("nodes = ?", "line 1"),
        (
            "[[steps]]\nisolate = 'p1'",
            "Step 1: Unknown key 'isolate'. Choose from: kill, power-off",
        ),
        ("[[steps]]\npartition = 'p1'\nclients = 'no'", "clients must be true or false"),
        ("[[steps]]\nheal = 'p1'", 'Write heal = "all"'),
        ("[[steps]]\nlag = 'p1'", "Only a running replica can lag"),
        ("[[steps]]\nkill = 'zone-1'", "Set zones, such as zones=3"),
        ("zones = 2\n[[steps]]\nkill = 'zone-3'", "Unknown host 'zone-3'"),
        ("nodez = 3", "Did you mean 'nodes'?"),
        ("[[steps]]\nat = 1", "Step 1 has no actions"),
        ("[[steps]]\nkill = 'p9'", "Unknown host 'p9'"),
        ("[[steps]]\nkill = 'p1'\nby = 3", "does not accept 'by'"),
        ("[[steps]]\nkill = 'p1'\nat = 'soon'", "such as 500ms"),
        ("lasts = '3s'\n[[steps]]\nat = '10s'\nkill = 'p1'", "Step 1 would not run"),
        ("[simulate]\nlasts = '3s'\n[[steps]]\nat = '3s'\nkill = 'p1'", "Raise `lasts`"),
        ("[[steps]]\nkill = []", "is not a host name"),
        ("[[steps]]\nkill = ' , '", "is not a host name"),
        ("[[faults]]\nkill = 'p1'\n[[Faults]]\nkill = 'p2'", "'faults' and 'Faults' are the same name"),
        ("node-timeout = 500\nnode_timeout = 900", "are the same name"),
        ("[simulate]\nnodes = 6\nNodes = 9", "are the same name"),
        ("[[steps]]\nkill = 'p1'\nKill = 'p2'", "Step 1: 'kill' and 'Kill' are the same name"),
        ("[[steps]]\ncut = 'p1'\npartition = 'p2'", "are the same name"),
        ("lasts = \u201c2s\u201d", "left double quotation mark (U+201C). Type plain spaces and straight quotes"),
        ('lasts = "2s\u201d', "right double quotation mark"),
        ("nodes = []", "nodes has no value"),
        ("[[steps]]\nkill = 1", "is not a host name"),
        ("steps = ['kill']", "Write [[steps]]"),
        ("chart = { z = 'lost' }", "Invalid chart. Example"),
        ("chart = 'lost'", "Invalid chart. Example"),
    ],
)
def test_invalid_toml_gives_a_helpful_error(tmp_path: Path, text: str, expected: str) -> None:
    path = tmp_path / "mine.toml"
    path.write_text(text)
    result = invoke_cli(path)
    assert result.exit_code == 2 and expected in result.output, result.output


def test_repeated_parameters_and_shorthand_toml_are_accepted(tmp_path: Path) -> None:
    """Covers a repeated parameter, a single fault as a plain table, and hyphenated names in a chart."""
    path = tmp_path / "mine.toml"
    path.write_text("chart = { y = 'without-owner-ms', x = 'node-timeout' }\nlasts = '2s'\n[faults]\nkill = ['p1', 'p2']\n")
    result = invoke_cli(path, "node-timeout=300ms", "node_timeout=400ms", "-o", tmp_path / "a.svg")
    assert result.exit_code == 0, result.output
    assert (
        "\n300 " in result.output
        and "\n400 " in result.output
        and "longest write outage" in (tmp_path / "a.svg").read_text()
    )


def test_built_in_scenarios_are_listed_and_shown() -> None:
    result = invoke_cli()
    assert all(name in result.output for name in READY) and result.output.count("?") == len(READY)
    assert "def scenario(" in invoke_cli("failover", "--show").output


# In a notebook --------------------------------------------------------------------------------------------------------


def test_program_with_its_own_cluster_module_can_use_the_simulator(tmp_path: Path) -> None:
    """The program's module `cluster` is left alone, and worker processes do not run the program again."""
    (tmp_path / "cluster.py").write_text("MINE = True\n")
    (tmp_path / "program.py").write_text(
        "import sys, cluster\nfrom hashslot import simulate\n"
        "report = simulate.run('failover', node_timeout=['300ms', '400ms'], seeds=2, jobs=2)\n"
        "world = simulate.Cluster(seed=1, node_timeout='300ms'); world.kill('p1'); world.run('1s')\n"
        "print(len(report.rows()), report._repr_svg_()[:4], world.figures()['lost'])\n"
        "import cluster as again\nassert again.MINE and 'gossip' not in sys.modules\n"
    )
    done = subprocess.run([sys.executable, "program.py"], cwd=tmp_path, capture_output=True, text=True, timeout=100)
    assert done.stdout == "4 <svg 0\n", done.stderr
