"""The metrics, the verdicts about limits, and the report of runs with known contents."""

import csv
import pickle
from xml.etree import ElementTree

import pytest
from click.testing import CliRunner

from hashslot import experiment, simulate
from hashslot.experiments import cli, sweep
from hashslot.experiments.catalog import load_experiment
from hashslot.experiments.limits import choose_node_cpu, find_limit, warn_of_shared_cores
from hashslot.experiments.metrics import CpuTimeline, find_stale_reads
from hashslot.experiments.phases import TimeSpan
from hashslot.verify.history import Action, Operation, Outcome
from tests.hashslot.experiments.observations import make_load, request, summarize, use_cpu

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
    ("changes", "node_cpu", "is_paced", "limit"),
    [
        ({}, 0, True, ""),
        ({"send_delay_ms": 10, "p99_ms": 1000}, 0, True, ""),
        ({"send_delay_ms": 10, "p99_ms": 12}, 0, True, "machine"),
        ({"send_delay_ms": 100, "p99_ms": 1000}, 0, True, "machine"),
        ({"machine_cpu_percent": 90}, 0, True, "machine"),
        ({"send_delay_ms": 240, "skipped": 9, "generator_cpu_percent": 95}, 0, True, "generator"),
        ({"skipped": 9}, 0, True, "backlog"),
        ({"node_cpu_percent": 95}, 0, True, "node"),
        ({}, 0.05, False, "node"),
        ({"generator_cpu_percent": 95}, 0.1, False, "generator"),
        ({}, 0.1, False, "connections"),
        ({"errors": 3}, 0.1, False, ""),
    ],
)
def test_limit_of_a_span_is_named(changes, node_cpu, is_paced, limit):
    calm = {"send_delay_ms": 0.8, "p99_ms": 1, "skipped": 0, "errors": 0, "outage_ms": 0}
    calm |= {"node_cpu_percent": 5, "generator_cpu_percent": 20, "machine_cpu_percent": 30}
    assert find_limit(calm | changes, node_cpu, is_paced=is_paced) == limit


def test_chosen_share_of_a_core_shrinks_with_more_nodes_and_fewer_cores():
    assert [choose_node_cpu(*each) for each in ((1, 2), (6, 2), (6, 64), (6, 1), (50, 2))] == [0.1, 0.04, 0.04, 0.02, 0.02]


def test_cpu_time_is_interpolated_and_survives_a_restart():
    timeline = CpuTimeline()
    for time_s, counter in ((0, 50), (2, 51), (4, 0.5)):
        timeline.add(time_s, counter)
    assert [timeline.measure_rate(TimeSpan(*each)) for each in ((0, 1), (1, 3), (4, 6))] == [0.5, 0.375, 0]


def test_record_of_a_pipeline_counts_for_all_its_requests():
    records = [
        request(1, 0.001, is_read=True, is_hit=True, count=998),
        request(2, 0.5, slot=1, is_read=True, is_hit=False, count=2),
    ]
    expected = {"throughput": 100, "p99_ms": 1, "p999_ms": 500, "hit_percent": 99.8, "busiest_percent": 99.8}
    assert expected.items() <= summarize(records).figures.items()


@pytest.mark.parametrize(("share", "has_note"), [(0.01, True), (0.045, False), (0, False)])
def test_note_says_that_a_node_has_exceeded_its_share(share, has_note):
    run = summarize(make_load(), parameters={"node_cpu": share}, cpu=use_cpu(0.1, 0.048))
    assert ("exceeded its share, and used 4.8%" in run.figures["notes"]) == has_note


def test_note_says_that_the_generator_was_busier_than_the_nodes():
    assert "more CPU time than the busiest node" in summarize(make_load(), cpu=use_cpu(0.9, 0.1)).figures["notes"]


def find_row(runs, label, name="steady"):
    return next(row for row in experiment.Report(load_experiment(name), runs).table()[1] if row[0] == label)


def test_only_the_percentiles_that_abandoned_requests_cut_off_are_marked():
    runs = [summarize(make_load(dead=(3, 5)))]
    assert (find_row(runs, "p50 latency, ms")[1], find_row(runs, "p99 latency, ms")[1]) == ("1", ">1000")
    assert find_row(runs, "requests abandoned")[1] == "200" and find_row(runs, "limit")[1] == "rate"
    assert "> A lower bound" in str(experiment.Report(load_experiment("steady"), runs))


@pytest.mark.parametrize(("shift_s", "cell"), [(0.1, "400 (200 to 600) ~"), (0.5, "400 (200 to 600)")])
def test_difference_within_the_spread_of_the_repeats_is_marked(shift_s, cell):
    runs = [
        summarize(make_load(paused=(3, 3 + 0.2 * seed + size * shift_s)), seed=seed, parameters={"size": size})
        for seed in (1, 2, 3)
        for size in (0, 1)
    ]
    assert find_row(runs, "longest outage, ms")[2] == cell


def test_chart_of_the_capacity_has_one_ideal_line_and_names_the_fixed_parameters():
    runs = [
        summarize(
            [request(1, count=1000 * shards)], parameters={"shards": shards, "skew": skew, "rate": "max", "node_cpu": 0.05}
        )
        for shards in (2, 6)
        for skew in (0, 1.2)
    ]
    report = experiment.Report(load_experiment("capacity"), runs)
    (line,) = report._list_reference_lines("throughput", "shards", 1)
    assert [point[:2] for point in line.points] == [(2, 200), (6, 600)]
    assert ">ideal<" in report.svg() and "node-cpu=5% rate=max" in report.svg()
    assert report.svg().count("stroke-dasharray") == 1 and "l5 5l-5 5" not in report.svg()  # No third shape of marker.


@pytest.mark.parametrize("figure", ["throughput", "throughput_over_time"])
def test_axis_of_a_throughput_starts_at_zero_however_much_it_varies(figure):
    runs = [
        summarize([request(step / 10, count=depth) for step in range(101)], parameters={"depth": depth}) for depth in (1, 64)
    ]
    assert 'text-anchor="end">0<' in experiment.Report(load_experiment("capacity"), runs).svg(figure)


def test_chart_over_time_chooses_its_unit_by_the_peak():
    report = experiment.Report(load_experiment("steady"), [summarize([request(1, count=50_000)])])
    assert "per second, thousands" in report.svg("throughput_over_time")


def test_comparison_of_more_shards_than_cores_gets_a_warning():
    assert "more shards add no throughput here" in warn_of_shared_cores([3, 4], 4)
    assert warn_of_shared_cores([3, 4], 16) == warn_of_shared_cores([3, 3], 2) == ""


@pytest.fixture(scope="module")
def report():
    runs = [
        summarize(make_load(paused=(3, 3 + seed * length_s)), [PAUSE], seed, {"method": method}, cpu=use_cpu(seed / 3))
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
    assert {label, "<classic>"} <= set(texts)
    assert "Valkey 9.1.0 on 2 cores, seeds 1 to 3; limited by the generator" in texts


def test_csv_has_no_cell_that_a_spreadsheet_would_evaluate():
    run = summarize(make_load(), parameters={"keys": "=1+1.csv", "limit_setting": "-1"})
    (row,) = csv.DictReader(experiment.Report(load_experiment("steady"), [run]).csv().splitlines())
    assert (row["keys"], row["limit_setting"]) == ("'=1+1.csv", "-1")


def test_run_without_steps_lists_its_outages():
    assert summarize(make_load(paused=(1, 1.5), dead=(8, 99))).notes == [
        "Outage of 500 ms for slots of p1, at 1.0 s (00:00:01 UTC).",
        "Outage of at least 2,990 ms for slots of p1, at 8.0 s (00:00:08 UTC).",
    ]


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


def test_only_the_turns_count_and_their_range_shows_in_the_table_and_the_chart():
    def measure(shards):
        records = [request(start_s + tick / 100, count=count * shards) for start_s, count in work for tick in range(99)]
        turns = [TimeSpan(1, 2), TimeSpan(8, 9)]
        return summarize(records, parameters={"shards": shards}, turns=turns, cpu=use_cpu(0.1, 0.5))

    work = [(1, 10), (4, 1000), (8, 30)]
    report = experiment.Report(load_experiment("capacity"), [measure(1), measure(2)])
    row = report.rows()[0]
    assert [row[name] for name in ("length_s", "throughput", "throughput_min", "throughput_max")] == [2, 1980, 990, 2970]
    assert row["node_cpu_percent"] == 50 and {each["start_s"] // 1 for each in report.intervals()} == {1, 8}
    assert "1980 (990 to 2970)" in str(report) and "3960 (1980 to 5940)" in str(report)
    chart = report.svg()
    for run in report.runs:
        run.figures["throughput_min"] = run.figures["throughput"]
    assert "slowest to fastest turn" in chart and report.svg() != chart
