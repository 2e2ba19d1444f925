"""The durations of an exploration, from the command line, the ini file and markers."""

import pytest

from hashslot.testing.exploration.faults import build_options
from hashslot.testing.exploration.pytest_plugin.pytest_options import read_options, read_suite_options

pytest_plugins = ["pytester"]

DURATIONS = [("500ms", 0.5), ("30s", 30), ("2min", 120), ("2m", 120), ("1H", 3600), ("1.5", 1.5), (".5 s", 0.5), ("5.s", 5)]


@pytest.mark.parametrize(("text", "seconds"), DURATIONS)
def test_every_duration_takes_a_unit(run, text, seconds):
    flags = [f"--hashslot-explore-{name}={text}" for name in ("budget", "timeout", "run-timeout")]
    config = run.parseconfig("--hashslot-explore", *flags)
    options = read_options(config)
    assert read_suite_options(config).budget_s == seconds
    assert options.run_timeout_s == seconds
    assert options.body.timeout_s == seconds
    assert build_options(timeout=text).timeout_s == seconds


def test_duration_of_a_marker_overrides_that_of_the_ini_file(run):
    run.makeini("[pytest]\nhashslot_explore_timeout = 500ms\nhashslot_explore_run_timeout = 30s")
    source = "import pytest\n@pytest.mark.hashslot_explore(run_timeout='2min')\ndef test_func(): pass"
    options = read_options(run.parseconfig("--hashslot-explore"), run.getitem(source))
    assert options.run_timeout_s == 120
    assert options.body.timeout_s == 0.5


@pytest.mark.parametrize("text", ["soon", "5%", "-1s", "0ms", "nan", "inf"])
def test_time_that_is_not_a_positive_duration_is_refused(run, text):
    with pytest.raises(ValueError, match="above 0"):
        build_options(timeout=text)
    with pytest.raises(pytest.UsageError, match="not a time above 0"):
        read_suite_options(run.parseconfig("--hashslot-explore", f"--hashslot-explore-budget={text}"))
