"""Simulator scenarios that were written for earlier versions still run, and their reports can be pickled.

`of_0_2_0_dev1/scenarios` holds unchanged copies of that version's built-in scenarios, as `hashslot simulate NAME --show`
printed them, and the two examples from its docs/simulation.md. The later versions have copies of built-in scenarios too.
"""

from __future__ import annotations

import pickle
import sys
from pathlib import Path
from typing import Any

import pytest

from hashslot import simulate
from tests.support.tools import ROOT

SCENARIOS = Path(__file__).with_name("of_0_2_0_dev1") / "scenarios"
SHOP = str(ROOT / "docs" / "simulation" / "shop.json")

SMALL_RUNS: dict[str, dict[str, Any]] = {
    "failover": {"node_timeout": "300ms"},
    "gossip": {"nodes": [6, 32], "node_timeout": "500ms"},
    "hot-key": {"skew": 1, "keys": 200, "cure": ["none", "client caching", "split key"]},
    "lost-writes": {"fault": "cut", "wait": 0, "node_timeout": "300ms"},
    "placement": {"keys": "tagged", "count": 300, "nodes": 3},
    "what-if": {"of": SHOP, "plan": ["as it is", "rebalance", "new node"]},
}
"""Parameters that keep each built-in scenario short. The released what-if has its own planner for an even load."""


def run_built_in(name: str, **parameters: Any) -> list[dict[str, Any]]:
    """Return the rows of a built-in scenario, without the fields that it has gained since the copies were made."""
    added = ("replicas", "primaries") if name == "hot-key" else ()
    rows = simulate.run(name, jobs=1, **parameters).rows()
    return [{field: value for field, value in row.items() if field not in added} for row in rows]


@pytest.mark.parametrize("name", SMALL_RUNS)
def test_released_copy_gives_the_same_results_as_the_built_in_scenario(name: str) -> None:
    path_before = list(sys.path)
    released = simulate.run(SCENARIOS / f"{name.replace('-', '_')}.py", jobs=1, **SMALL_RUNS[name])
    assert released.figures
    assert released.rows() == run_built_in(name, **SMALL_RUNS[name])
    assert sys.path == path_before
    assert not {"node", "cluster", "gossip"} & sys.modules.keys()


@pytest.mark.parametrize(
    ("name", "parameters"),
    [*SMALL_RUNS.items(), ("what-if", {"of": SHOP, "shards": [2, 4]}), ("what-if", {"of": SHOP, "by": "keys"})],
)
def test_copy_from_0_5_0_gives_the_same_results_as_the_built_in_scenario(name: str, parameters: dict[str, Any]) -> None:
    copy = Path(__file__).with_name("of_0_5_0") / "scenarios" / f"{name.replace('-', '_')}.py"
    released = simulate.run(copy, jobs=1, **parameters)
    assert released.rows() == run_built_in(name, **parameters)
    assert released.timeline() == simulate.run(name, jobs=1, **parameters).timeline()


def test_replica_reads_of_a_released_copy_are_those_of_twice_the_nodes() -> None:
    parameters = {"skew": 1, "keys": 200, "cure": "replica reads"}
    (released,) = simulate.run(SCENARIOS / "hot_key.py", nodes=6, **parameters).rows()
    assert [{**released, "nodes": 12}] == run_built_in("hot-key", nodes=12, **parameters)


def test_faults_take_their_former_keyword() -> None:
    cluster: Any = simulate.Cluster(node_timeout="300ms")
    cluster.kill(who="p1")
    cluster.cut(who="p2")
    assert not cluster.find_hosts(who="p1")[0].running
    assert not cluster.network.can_reach("p2", "p3")


def test_built_in_what_if_evens_the_load_at_least_as_well_as_the_released_copy() -> None:
    parameters = {"of": SHOP, "plan": ["even load", "new node with even load"]}
    released = simulate.run(SCENARIOS / "what_if.py", **parameters).rows()
    for old, new in zip(released, simulate.run("what-if", **parameters).rows(), strict=True):
        assert new["busiest_percent"] <= old["busiest_percent"] < 40


def test_copy_of_what_if_that_imports_the_planners_from_the_cluster_package_still_runs() -> None:
    copy = Path(__file__).with_name("of_0_4_0") / "scenarios" / "what_if.py"
    parameters = {"of": SHOP, "plan": ["rebalance", "even load"], "jobs": 1}
    assert simulate.run(copy, **parameters).rows() == simulate.run("what-if", **parameters).rows()


def test_released_copy_runs_in_worker_processes() -> None:
    parameters = SMALL_RUNS["hot-key"]
    assert simulate.run(SCENARIOS / "hot_key.py", jobs=2, **parameters).rows() == run_built_in("hot-key", **parameters)


@pytest.mark.parametrize("name", ["two_faults.toml", "two_kills.py"])
def test_released_documentation_example_runs(name: str) -> None:
    (row,) = simulate.run(SCENARIOS / name, node_timeout="500ms").rows()
    assert row["without_owner_ms"] > 500


def test_old_modules_support_every_form_of_import(tmp_path: Path) -> None:
    path = tmp_path / "forms.py"
    path.write_text(
        "import cluster.slots\n"
        "import node.simulation.keys as keys\n"
        "from node.simulation import values\n"
        "def scenario():\n"
        "    from node.simulation.network import below\n"
        "    return {'slot': cluster.slots.key_slot(b'foo'), 'share': keys.zipf(1, 1)[0], 'ms': values.milliseconds('2s')}\n"
    )
    assert simulate.run(path).rows() == [{"seed": 1, "slot": 12182, "share": 1.0, "ms": 2000}]


def test_function_file_can_import_old_modules(tmp_path: Path) -> None:
    path = tmp_path / "scheme.py"
    path.write_text("from cluster.slots import key_slot\ndef pick(key, nodes):\n    return nodes[key_slot(key) % 2]\n")
    (row,) = simulate.run("placement", scheme=f"{path}:pick", keys="uniform", count=100, nodes=4).rows()
    assert row["largest_over_mean"] >= 2


def test_scenario_can_import_a_users_module_called_cluster(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "cluster.py").write_text("SIZE = 7\n")
    (tmp_path / "mine.py").write_text("from cluster import SIZE\ndef scenario():\n    return {'size': SIZE}\n")
    monkeypatch.syspath_prepend(tmp_path)
    try:
        assert simulate.run(tmp_path / "mine.py").rows() == [{"seed": 1, "size": 7}]
    finally:
        sys.modules.pop("cluster", None)


def test_old_member_names_still_work() -> None:
    def scenario(cluster: Any) -> dict[str, int]:
        (host,) = cluster.named("p1")
        cluster.clock.after(100, lambda: cluster.kill("p1", lasts=100))
        cluster.run("1s")
        return {"life": host.life, "running": len(cluster.running()), "cut": len(cluster.network.cut)}

    report: Any = simulate.run(scenario, node_timeout="300ms")
    assert {"life": 2, "running": 6, "cut": 0}.items() <= report.rows()[0].items()
    assert report.time_line() == report.timeline() and report.runs[0].tale.moments


@pytest.mark.parametrize(
    "scenario",
    [
        "failover",
        SCENARIOS / "failover.py",
        SCENARIOS / "two_faults.toml",
        lambda cluster, hook=lambda: None: cluster.run("200ms"),
    ],
    ids=["built-in", "python", "toml", "function"],
)
def test_report_survives_pickling(scenario: Any) -> None:
    report = simulate.run(scenario, node_timeout="300ms")
    restored = pickle.loads(pickle.dumps(report))
    assert restored.runs == report.runs
    assert (restored.svg(), restored.json_lines(), restored.table()) == (report.svg(), report.json_lines(), report.table())


def test_report_that_0_6_0_has_pickled_loads() -> None:
    report = pickle.loads((Path(__file__).with_name("of_0_6_0") / "report.pickle").read_bytes())
    assert ["longest write outage, ms", "400"] in report.table()[1]
    assert report.svg().startswith("<svg")
