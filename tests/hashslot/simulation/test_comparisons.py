"""The simulator compares like with like, shows what varies by chance, and takes the values that a notebook has."""

import json
import os
import re
import signal
from functools import partial
from statistics import mean, median
from xml.etree import ElementTree

import numpy
import pandas
import pytest
from click.testing import CliRunner

from hashslot import simulate
from hashslot.sweeps import cli
from hashslot.sweeps.sweep import SweepWorker

FEW_KEYS = {"keys": "uniform", "count": 400, "nodes": 4}


def spread(key, nodes, used):
    return nodes[int(key.rpartition(b":")[2]) % min(used, len(nodes))]


def make_scheme(used):
    def place(key, nodes):
        return spread(key, nodes, used)

    return place


@pytest.mark.parametrize(
    ("schemes", "labels"),
    [
        ([lambda key, nodes: spread(key, nodes, 4), lambda key, nodes: nodes[0]], ["<lambda> #1", "<lambda> #2"]),
        ([make_scheme(4), make_scheme(1)], ["place(used=4)", "place(used=1)"]),
        ([partial(spread, used=4), partial(spread, used=1)], ["spread(used=4)", "spread(used=1)"]),
    ],
)
def test_functions_with_one_name_get_their_own_rows(schemes, labels):
    report = simulate.run("placement", scheme=schemes, seeds=2, **FEW_KEYS)
    assert [row[:2] for row in report.table()[1]] == [[labels[0], "1"], [labels[1], "4"]]


def test_scheme_that_returns_an_index_is_refused():
    with pytest.raises(simulate.ScenarioError, match="returned 0"):
        simulate.run("placement", scheme=lambda key, nodes: 0, **FEW_KEYS)


def test_seeds_draw_rings_that_match_the_theory():
    """With one point each, the largest of four random arcs averages 1 + 1/2 + 1/3 + 1/4 times the mean."""
    rows = simulate.run("placement", scheme="ring", vnodes=1, seeds=300, jobs=1, **FEW_KEYS).rows()
    assert mean(row["largest_over_mean"] for row in rows) == pytest.approx(25 / 12, rel=0.05)
    assert mean(row["moved_by_new_node_percent"] for row in rows) == pytest.approx(20, abs=3)


@pytest.mark.parametrize(("skew", "nodes"), [(0, 4), (0.8, 10), (1.1, 4)])
def test_range_of_chance_matches_random_placements_of_all_tags(skew, nodes):
    weights = [(rank + 1) ** -skew for rank in range(2000)]
    draws = numpy.random.default_rng(1).integers(nodes, size=(2000, len(weights)))
    ratios = [numpy.bincount(draw, weights).max() * nodes / sum(weights) for draw in draws]
    keys = {b"{%d}%d" % (rank, part): weight / 2 for rank, weight in enumerate(weights) for part in range(2)}
    assert simulate.measure_chance_imbalance(keys, nodes) == pytest.approx(numpy.percentile(ratios, [5, 95]), rel=0.04)


@pytest.mark.parametrize(("nodes", "mark"), [(4, 'fill="#8885"'), ([4, 5], "by chance, from")])
def test_default_chart_of_placement_shows_the_range_of_chance_and_the_keys_that_move(nodes, mark):
    chart = simulate.run("placement", keys="zipf", count=400, nodes=nodes, scheme=["slots", "ring"], jobs=1).svg()
    texts = {element.text for element in ElementTree.fromstring(chart).iter()}
    assert {"load of the busiest node / mean load", "keys moved by adding a node, %"} <= texts and mark in chart


def test_more_virtual_nodes_even_out_the_ring():
    rows = simulate.run("placement", scheme="ring", vnodes=[4, 160], nodes=4, count=5000, seeds=7, jobs=1).rows()
    few, many = (median(row["largest_over_mean"] for row in rows if row["vnodes"] == count) for count in (4, 160))
    assert many < 1.15 < few


@pytest.mark.parametrize("nodes", [1, 3, 5, 6])
def test_replica_reads_get_no_more_machines(nodes):
    (row,) = simulate.run("hot-key", cure="replica reads", skew=0, nodes=nodes).rows()
    assert row["busiest_percent"] >= 100 / nodes
    assert row["primaries"] == max(1, nodes // 2)


def test_replica_reads_divide_the_load_if_the_replicas_exist_anyway():
    idle, used = simulate.run("hot-key", cure=["none", "replica reads"], skew=1, shards=3, replicas=2, written=0).rows()
    assert (idle["nodes"], idle["primaries"], used["primaries"]) == (9, 3, 3)
    assert used["busiest_percent"] == pytest.approx(idle["busiest_percent"] / 3, abs=0.01)


@pytest.mark.parametrize(
    ("fault", "needless"),
    [
        (lambda cluster: cluster.pause("p1", lasts="2s"), 1),
        (lambda cluster: cluster.slow("p1", "1s", lasts="2s"), 1),
        (lambda cluster: cluster.pause("p1", lasts="200ms"), 0),
        (lambda cluster: cluster.pause("p1"), 0),
        (lambda cluster: cluster.kill("p1", lasts="2s"), 0),
        (lambda cluster: cluster.restart("p1"), 0),
        (lambda cluster: cluster.partition("p1", lasts="2s"), 0),
        (lambda cluster: cluster.failover("r1"), 0),
    ],
)
@pytest.mark.parametrize("sync", [0, 1])
def test_failover_is_needless_only_if_the_primary_was_merely_slow(fault, needless, sync):
    cluster = simulate.Cluster(node_timeout="500ms", sync=sync)
    cluster.run("1s")
    fault(cluster)
    cluster.run("4s")
    assert cluster.figures()["needless_failovers"] == needless


def test_numpy_values_work_as_parameters_and_metrics():
    def scenario(share=0.5, size=1):
        return {"product": numpy.int64(share * size)}

    report = simulate.run(scenario, share=numpy.linspace(0, 1, 3), size=numpy.int64(4), seeds=numpy.int64(1))
    assert [json.loads(line)["product"] for line in report.json_lines().splitlines()] == [0, 2, 4]
    assert simulate.run(scenario, share=pandas.Series([0, 0.5, 1]), size=[numpy.int32(4)]).rows() == report.rows()


@pytest.mark.parametrize("keys", [["u:0"], [b"a", b"\xff"], numpy.array([f"user:{n}" for n in range(1000, 1100)])])
@pytest.mark.parametrize(("name", "metric"), [("placement", "largest_over_mean"), ("hot-key", "busiest_percent")])
def test_list_of_keys_is_one_set_of_keys(name, metric, keys):
    from_list, from_function = (pandas.DataFrame(simulate.run(name, keys=each).rows()) for each in (keys, lambda: keys))
    assert list(from_list[metric]) == list(from_function[metric])


def test_lists_of_keys_are_compared():
    rows = simulate.run("placement", keys=[["a", "b"], ["{t}a", "{t}b"]], scheme="slots", nodes=2).rows()
    assert [(row["keys"], row["largest_over_mean"]) for row in rows] == [("list of 2 #1", 1), ("list of 2 #2", 2)]


@pytest.mark.parametrize("keys", [["uniform", "zipff"], ["missing.log"]])
def test_misspelled_source_is_not_taken_for_a_key(keys):
    with pytest.raises(simulate.ScenarioError, match=keys[-1]):
        simulate.run("placement", keys=keys)


@pytest.mark.parametrize("arguments", ["placement --help", "--help placement", "--seeds 2 placement nodes=3 --help"])
def test_help_of_a_scenario_lists_its_parameters(arguments):
    result = CliRunner().invoke(cli.simulate, arguments)
    assert result.exit_code == 0 and "vnodes" in result.output and "uniform,zipf,tagged" in result.output


def test_help_without_a_scenario_lists_the_options():
    assert "--seeds" in CliRunner().invoke(cli.simulate, "--help").output
    assert "Did you mean 'placement'" in CliRunner().invoke(cli.simulate, "placment --help").output


def test_shards_stay_the_same_while_the_replicas_vary():
    def scenario(nodes=6, replicas=1):
        return {"size": nodes}

    report = simulate.run(scenario, shards=[3, 4], replicas=[0, 2])
    assert report.table()[1] == [["3", "0", "3"], ["3", "2", "9"], ["4", "0", "4"], ["4", "2", "12"]]


def test_shards_of_a_file_hold_for_any_replicas_unless_a_size_is_given(tmp_path):
    path = tmp_path / "a.toml"
    path.write_text("shards = 2\nreplicas = [0, 1]\nlasts = 100")
    assert [row["shards"] for row in simulate.run(path).rows()] == [2, 2]
    assert [row["nodes"] for row in simulate.run(path, replicas=3).rows()] == [8]
    assert [row["nodes"] for row in simulate.run(path, nodes=4).rows()] == [4, 4]


def test_rare_outcome_is_counted():
    assert simulate.run(lambda seed: {"down": seed == 2}, seeds=5).table()[1] == [["1 of 5"]]


def test_dict_gives_keys_their_weights():
    keys = [{"a": numpy.int64(900), "b": 100}, {"a": 1, "b": 1}]
    report = simulate.run("placement", keys=keys, scheme="slots", nodes=2)
    assert [row["largest_over_mean"] for row in report.rows()] == [1.8, 1]


@pytest.mark.parametrize("keys", [{}, {"a": "text"}, {"a": 0}, {"a": -1}, {"a": float("nan")}])
def test_dict_without_weights_is_refused(keys):
    with pytest.raises(simulate.ScenarioError, match="its weight"):
        simulate.run("hot-key", keys=keys)


@pytest.mark.parametrize(
    ("text", "advice"),
    [(r'log = "C:\Users\a.log"', "single quotes"), ("lasts = 2s", "in quotes"), ("[[steps]]\nzones = 3", "at the top")],
)
def test_usual_mistake_in_a_file_gets_advice(tmp_path, text, advice):
    path = tmp_path / "a.toml"
    path.write_text(text)
    with pytest.raises(simulate.ScenarioError, match=advice):
        simulate.run(path)


@pytest.mark.parametrize(("given", "counts"), [({}, [4]), ({"shards": [1, 2]}, [1, 2]), ({"nodes": 4}, [2])])
def test_argument_shards_of_a_scenario_sizes_its_cluster(given, counts):
    def scenario(cluster, shards=4):
        cluster.kill(f"p{shards}")
        return {"received": shards}

    rows = simulate.run(scenario, **given).rows()
    assert [(row["received"], row["nodes"]) for row in rows] == [(count, 2 * count) for count in counts]


def test_printed_report_is_the_commands_table():
    report = simulate.run("placement", **FEW_KEYS)
    assert str(report).startswith(report.scenario.question) and "| busiest / mean |" in str(report)


def test_chart_shows_how_often_a_rare_outcome_occurs():
    chart = simulate.run(lambda seed: {"down": seed == 3}, seeds=8).svg()
    assert ">down, % of runs<" in chart and ">12.5<" in chart


def test_error_bar_reaches_from_the_minimum_to_the_maximum():
    chart = simulate.run(lambda seed: {"gap": (0, 1, 10)[seed - 1]}, seeds=3).svg()
    bottom, *_, top = re.findall(r'class="g" d="M\d+ (\d+)H', chart)
    assert f" {bottom}h6m-3 0V{top}m" in chart


@pytest.mark.skipif(os.name != "posix", reason="needs a signal mask")
def test_worker_exits_quietly_after_ctrl_c_before_its_imports(capfd):
    with SweepWorker()._process as process:
        process.send_signal(signal.SIGINT)
    assert (process.returncode, capfd.readouterr().err) == (0, "")
