"""The benchmark report never mixes the figures of different versions or platforms."""

from itertools import count

import pytest

from hashslot.node.base.version import HASHSLOT_VERSION
from tests.bench import quiet_machine, report
from tests.bench.errors import BenchError
from tests.bench.report_sections import REPORT, SECTIONS, Section
from tests.bench.tables import ResultTable

TABLE = ResultTable("Time", ["", "µs"], [["GET", "1"]])


def fail(plan):
    raise BenchError("no reply")


def rewrite(*names):
    return report.rewrite(names, [], print)


@pytest.fixture
def page(tmp_path, monkeypatch):
    """An old report, whose first section cannot be measured on this quiet machine."""
    page = tmp_path / "report.md"
    sections = {"broken": Section(fail, page=page), "working": Section(lambda plan: [TABLE], page=page)}
    blocks = [f"<!-- tables of tests.bench report: {name} -->\nold\n{report.END_MARKER}" for name in ("caption", *sections)]
    page.write_text("The method.\n".join(blocks))
    monkeypatch.delenv("PYTHONDONTWRITEBYTECODE", raising=False)
    monkeypatch.setattr(report, "REPORT", page)
    monkeypatch.setattr(report, "SECTIONS", sections)
    monkeypatch.setattr(report, "describe_conditions", lambda kinds: "new")
    monkeypatch.setattr(quiet_machine.psutil, "cpu_percent", lambda interval, percpu: [1, 1])
    monkeypatch.setattr(quiet_machine, "read_other_programs", dict)
    return page


def test_failed_section_loses_its_old_figures_and_the_next_is_still_measured(page):
    assert rewrite() == ["broken"]
    texts = [report.split_page(page, name)[1] for name in ("caption", "broken", "working")]
    assert texts == ["new", report.NOT_MEASURED, TABLE.to_markdown().strip()]
    assert page.read_text().count("The method.") == 2


def test_single_section_is_measured_only_under_the_conditions_of_the_others(page):
    with pytest.raises(BenchError, match="another version or platform"):
        rewrite("working")
    report.write_section(page, "caption", "new")
    assert rewrite("working") == []
    assert [report.split_page(page, name)[1] for name in ("broken", "working")] == ["old", TABLE.to_markdown().strip()]


def test_repeated_name_is_measured_once(page):
    report.write_section(page, "caption", "new")
    assert rewrite("broken", "broken") == ["broken"]


def test_interrupted_run_names_every_section_without_figures(page):
    def interrupt(plan):
        raise KeyboardInterrupt

    report.SECTIONS["broken"] = Section(interrupt, page=page)
    assert rewrite() == ["broken", "working"]
    assert report.split_page(page, "working")[1] == report.NOT_MEASURED


def test_busy_machine_leaves_the_report_unchanged(page, monkeypatch):
    monkeypatch.setattr(quiet_machine.psutil, "cpu_percent", lambda interval, percpu: [100, 0])
    before = page.read_text()
    with pytest.raises(BenchError, match="busy"):
        rewrite()
    assert page.read_text() == before


def test_light_work_of_another_program_is_refused_by_name(page, monkeypatch):
    times_s = count(0, 0.1)
    monkeypatch.setattr(quiet_machine, "read_other_programs", lambda: {"shell": 900, "redis-server": next(times_s)})
    with pytest.raises(BenchError, match="such as redis-server"):
        rewrite()


def test_failed_section_loses_its_old_chart(page):
    chart = page.with_suffix(".svg")
    chart.write_text("old")
    report.SECTIONS["broken"] = Section(fail, page=page, chart=chart)
    rewrite()
    assert not chart.exists()


def test_missing_end_marker_does_not_cost_the_text_up_to_the_next_one(page):
    page.write_text(page.read_text().replace(report.END_MARKER, "", 1))
    with pytest.raises(BenchError, match="needs the line"):
        report.write_section(page, "caption", "new")


def test_published_report_is_complete_and_of_this_release():
    release = HASHSLOT_VERSION.rpartition(".")[0]
    assert f"hashslot {release}." in report.split_page(REPORT, report.CAPTION)[1], "Run: python -m tests.bench report"
    assert [name for name, section in SECTIONS.items() if "|---|" not in report.split_page(section.page, name)[1]] == []
