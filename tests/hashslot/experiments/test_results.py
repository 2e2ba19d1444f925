"""The metrics, the verdicts about limits, and the report of runs with known contents."""

import csv
import pickle
from xml.etree import ElementTree

import pytest
from click.testing import CliRunner

from hashslot import experiment, simulate
from hashslot.experiments import cli, sweep
from hashslot.experiments.catalog import load_experiment
from hashslot.experiments.limits import find_limit, warn_of_shared_cores
from hashslot.experiments.metrics import find_stale_reads
from hashslot.experiments.phases import TimeSpan
from hashslot.verify.history import Action, Operation, Outcome
from tests.hashslot.experiments.observations import make_load, request, summarize

PAUSE = TimeSpan(3, 3.2, "pause p1")


def by_phase(run, metric):
    return [run.figures[f"{phase}_{metric}"] for phase in ("before", "during", "after")]


def test_pause_of_200_ms_shows_only_during_its_event():
    run = summarize(make_load(paused=(3, 3.2)), [PAUSE])
    assert by_phase(run, "outage_ms") == [0, 200, 0]
    assert by_phase(run, "max_ms") == [1, 200, 1]
    assert (run.figures["throughput"], run.figures["errors"], run.figures["limit"]) == (200, 0, "")


def test_abandoned_requests_count_as_errors_and_in_the_latency():
    run = summarize(make_load(dead=(3, 5)), [TimeSpan(3, 3)])
    assert by_phase(run, "errors") == [0, 200, 0]
    assert by_phase(run, "p99_ms") == [1, 1000, 1]
    assert by_phase(run, "throughput") == pytest.approx([200, 112, 200], abs=1)


def test_latency_counts_from_the_due_time_and_a_late_generator_is_no_outage():
    records = make_load()
    for record in records:
        if record.due_s in PAUSE:
            record.sent_s = 3.2
            record.ended_s = 3.201
    figures = summarize(records).figures
    assert (figures["max_ms"], figures["outage_ms"], figures["limit"]) == (201, 0, "machine")


def test_lost_write_belongs_to_the_phase_of_its_acknowledgement_and_unknown_is_not_zero():
    appends = [Operation(Action.APPEND, "k", Outcome.OK, at_s, at_s + 0.001) for at_s in (1, 2, 3.1, 9)]
    assert by_phase(summarize(make_load(), [PAUSE], appends=appends, lost=appends[1:3]), "lost") == [1, 1, 0]
    assert summarize(make_load(), appends=appends).figures["lost"] is None


def test_reads_from_the_local_cache_lower_the_busiest_nodes_share():
    records = [request(1, is_read=True, is_hit=False), *(request(2, is_read=True, is_hit=True, node=None) for _ in range(3))]
    figures = summarize(records).figures
    assert (figures["busiest_percent"], figures["hit_percent"]) == (25, 75)


@pytest.mark.parametrize(
    ("writes", "version", "ages_s"),
    [
        ([request(1, 1, version=1)], 1, []),
        ([request(1, 1, version=1)], 0, [3]),
        ([request(1, 1, version=1), request(3, 1, version=2)], 1, [1]),
        ([request(1, 1, version=1), request(3, 1, version=2)], 0, [3]),
        ([request(4, 2, version=1)], 0, []),
        ([request(1, 2, version=1), request(2, 2, version=2)], 1, []),
        ([request(1, 1, version=1, has_failed=True), request(3, 1, version=2)], 1, []),
        ([request(1, 1, version=1, is_served=False)], 0, []),
        ([request(1, 1, version=1, key="other")], 0, []),
    ],
)
def test_read_is_stale_only_if_its_value_was_certainly_overwritten(writes, version, ages_s):
    assert [age_s for _, age_s in find_stale_reads([*writes, request(5, is_read=True, version=version)])] == ages_s


@pytest.mark.parametrize(
    ("changes", "generator_cores", "busy_share", "limit"),
    [
        ({}, 0.2, 0.3, ""),
        ({"send_delay_ms": 10, "p99_ms": 1000}, 0.2, 0.3, ""),
        ({"send_delay_ms": 10, "p99_ms": 12}, 0.2, 0.3, "machine"),
        ({"send_delay_ms": 100, "p99_ms": 1000}, 0.2, 0.3, "machine"),
        ({}, 0.2, 0.9, "machine"),
        ({"send_delay_ms": 240, "skipped": 9}, 0.95, 0.3, "generator"),
        ({"skipped": 9}, 0.2, 0.3, "backlog"),
    ],
)
def test_limit_of_a_run_is_named(changes, generator_cores, busy_share, limit):
    calm = {"send_delay_ms": 0.8, "p99_ms": 1, "skipped": 0}
    assert find_limit([calm, calm | changes], generator_cores, busy_share) == limit


def test_comparison_of_more_shards_than_cores_gets_a_warning():
    assert "more shards add no throughput here" in warn_of_shared_cores([3, 4], 4)
    assert warn_of_shared_cores([3, 4], 16) == warn_of_shared_cores([3, 3], 2) == ""


@pytest.fixture(scope="module")
def report():
    runs = [
        summarize(make_load(paused=(3, 3 + seed * length_s)), [PAUSE], seed, {"method": method}, generator_cores=seed / 3)
        for seed in (1, 2, 3)
        for method, length_s in (("atomic", 0.2), ("<classic>", 1))
    ]
    return experiment.Report(load_experiment("add-shard"), runs)


def test_table_compares_combinations_with_the_spread_of_their_repeats(report):
    headings, rows = report.table()
    assert headings == ["metric", "method", "before", "during", "after", "whole run"]
    assert ["longest outage, ms", "atomic", "0", "400 (200 to 600)", "0", "400 (200 to 600)"] in rows
    assert ["errors", "all", "0", "0", "0", "0"] in rows
    assert "In 2 of 6 runs: The load generator was the limit" in str(report)


def test_records_carry_parameters_versions_and_the_machine(report):
    first, *_ = csv.DictReader(report.csv().splitlines())
    expected = {"method": "atomic", "during_outage_ms": "200", "server_version": "Valkey 9.1.0", "machine": "a laptop"}
    assert expected.items() <= first.items()
    assert (len(report.rows()), len(report.phases()), len(report.intervals())) == (6, 18, 240)
    assert isinstance(report, simulate.Report)
    assert str(pickle.loads(pickle.dumps(report))) == str(report)


@pytest.mark.parametrize(
    ("figure", "label"),
    [("", "time, s"), ("errors-by-phase", "phase"), ("During-p99-ms", "during: p99 latency, s"), ("outage_ms", "method")],
)
def test_chart_names_its_series_and_its_limit(report, figure, label):
    texts = list(ElementTree.fromstring(report.svg(figure)).itertext())
    assert {label, "<classic>", "Valkey 9.1.0 on 2 cores, seeds 1 to 3; limited by the generator"} <= set(texts)


def test_chart_of_an_unmeasured_metric_is_refused(report):
    with pytest.raises(experiment.ScenarioError, match="No run has measured hit-percent"):
        report.svg("hit-percent")


def test_outage_that_has_not_ended_is_marked_in_the_text_and_the_chart():
    run = summarize(make_load(dead=(3, 99)), [TimeSpan(3, 3)], has_recovered=False)
    report = experiment.Report(load_experiment("failover"), [run])
    assert "lower bound" in str(report) and "1 run ended without recovery" in report.svg()


def test_files_have_the_finished_runs_before_the_next_one_begins(tmp_path, monkeypatch):
    path = tmp_path / "runs.jsonl"
    saved_counts = []

    def perform_sweep(*_):
        for seed in (1, 2):
            yield summarize(make_load(), seed=seed)
            saved_counts.append(len(path.read_text().splitlines()))

    monkeypatch.setattr(sweep, "perform_sweep", perform_sweep)
    assert CliRunner().invoke(cli.experiment, ["steady", "--seeds", "2", "-o", str(path)]).exit_code == 0
    assert saved_counts == [1, 2]


def test_report_of_an_incomplete_sweep_says_how_many_runs_it_has(monkeypatch):
    def perform_sweep(*_):
        yield summarize(make_load())
        raise experiment.ScenarioError("A step has failed.")

    monkeypatch.setattr(sweep, "perform_sweep", perform_sweep)
    result = CliRunner().invoke(cli.experiment, ["steady", "--seeds", "3"])
    assert result.exit_code == 2
    assert "only 1 of 3 runs" in result.output


@pytest.mark.parametrize("error", [experiment.ScenarioError, KeyboardInterrupt])
def test_exception_carries_the_finished_runs(monkeypatch, error):
    def perform_sweep(*_):
        yield summarize(make_load())
        raise error

    monkeypatch.setattr(experiment, "perform_sweep", perform_sweep)
    with pytest.raises(error) as caught:
        experiment.run("steady", seeds=2)
    assert [row["throughput"] for row in caught.value.report.rows()] == [200]


def test_event_after_five_milliseconds_gets_a_note_on_units():
    assert "For seconds" in summarize(make_load(), [TimeSpan(0.005, 0.006)]).figures["notes"]


def test_chart_by_phase_has_error_bars_only_where_the_seeds_differ(report):
    assert report.svg("outage-ms-by-phase").count('stroke="#222"') == 2
