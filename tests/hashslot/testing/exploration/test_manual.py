"""Runs the examples of the pages on exploration and of the README, and compares their reports."""

import os
import re
import shlex
import subprocess

import pytest

from tests.support.manual import blocks, read_page
from tests.support.processes.nodejs import SCRIPTS_DIR
from tests.support.processes.up import COMMAND
from tests.support.tools import ROOT, require_tool

pytestmark = pytest.mark.real
pytest_plugins = ["pytester"]

PAGE = "\n".join(read_page(f"docs/{name}.md") for name in ("exploring", "test-other-languages"))
RUNS_PAGE = "docs/reference/exploration.md"


def list_blocks(name, page=PAGE):
    """Return the code block that is marked as the file `name`, and those after it."""
    return re.findall(r"^```\w+\n(.*?)^```$", page.partition(f"<!-- file: {name} -->")[2], re.DOTALL | re.MULTILINE)


@pytest.fixture(autouse=True)
def use_short_assertion_messages(monkeypatch):
    monkeypatch.delenv("CI", raising=False)


def test_each_example_fails_with_its_report_and_passes_with_its_fix(run):
    reports = []
    for name in ("test_checkout", "test_counter", "test_lock", "test_queue"):
        code, report, fix, *_ = list_blocks(f"{name}.py")
        run.makepyfile(**{name: code, f"{name}_fixed": code + fix})
        reports.append(report)
    result = run.runpytest_subprocess()
    result.assert_outcomes(passed=4, failed=4)
    assert [report for report in reports if report not in result.stdout.str()] == []


def test_readme_example_gives_its_report_and_can_be_replayed(run):
    code, report, *_ = list_blocks("test_shop.py", (ROOT / "README.md").read_text(encoding="utf-8"))
    run.makepyfile(test_shop=code)
    assert report in run.runpytest_subprocess().stdout.str()
    replayed = run.runpytest_inprocess(*shlex.split(report.partition("Replay:  pytest")[2]))
    replayed.stdout.fnmatch_lines(["E *assert b'40' == b'70'", "*DECRBY balance 30 -> 40"])


def test_script_passes(capsys):
    script, summary, *_ = list_blocks("script.py")
    exec(script, {})
    assert capsys.readouterr().err == summary


def test_each_example_has_the_number_of_runs_that_its_page_shows(run):
    examples, summaries = list(blocks(RUNS_PAGE, "python")), blocks(RUNS_PAGE, "text")
    run.makepyfile(test_runs="\n".join(examples))
    run.makeconftest("def pytest_runtest_call(item):\n    with open('calls', 'a') as file: print(item.name, file=file)")
    output = run.runpytest_subprocess().stdout.str()
    for example, summary in zip(examples, summaries, strict=True):
        name = re.search(r"def (test_\w+)", example)[1]
        assert summary.strip() in re.search(rf"::{name}: .*(\n    .*)*", output)[0]
    assert (run.path / "calls").read_text().split().count("test_one_write") == 9


@pytest.mark.parametrize("library", ["ioredis", "redis"])
def test_nodejs_example_passes_and_fails_with_a_swallowed_error_a_lost_ttl_or_a_double_write(tmp_path, library):
    require_tool("node", "nodejs")
    script, *clients = list_blocks("explore.test.mjs")
    (tmp_path / "clients.mjs").write_text(next(code for code in clients if f'from "{library}"' in code))
    (tmp_path / "safe.mjs").write_text(script)
    write = 'await redis.set("visit:v1", "ann")'
    for name, fault, code in (
        ("swallowed", "downtime", write + ".catch(() => {})"),
        ("ttl", "downtime", write + '; await redis.expire("visit:v1", 60)'),
        ("double", "lost-reply", 'await redis.incr("n").catch(() => redis.incr("n")); ' + write),
    ):
        unsafe = script.replace(write, code).replace('"ALSO", "downtime"', f'"FAULTS", "{fault}"')
        (tmp_path / f"{name}.mjs").write_text(unsafe)
    (tmp_path / "node_modules").symlink_to(SCRIPTS_DIR / "node_modules")
    shell = f"""trap "{shlex.join(COMMAND)} down --all" EXIT
        {shlex.join(COMMAND)} up --rehearse --detach --json --port 0 > cluster.json && node safe.mjs &&
        ! node swallowed.mjs && ! node ttl.mjs && ! node double.mjs"""
    environment = {**os.environ, "HASHSLOT_RUN_DIR": str(tmp_path / "run"), "PYTHONPATH": str(ROOT)}
    done = subprocess.run(["bash", "-c", shell], cwd=tmp_path, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    assert "6 runs with faults at 1 request: " in done.stdout and "late-reply was not tried" in done.stdout
    assert "REHEARSE EXPLORE START REPLAY lost-reply/incr/n/1w" in done.stdout
    assert "AssertionError" in done.stdout and "REPLAY downtime/set/visit:v1/1" in done.stdout
    assert "was left without the TTL" in done.stdout
