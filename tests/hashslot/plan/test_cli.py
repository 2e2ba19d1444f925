"""`hashslot plan`: its options, exit statuses, JSON and web page."""

from __future__ import annotations

import json
import subprocess
import sys
from html.parser import HTMLParser
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from hashslot.cli.main import main
from tests.hashslot.plan.logs import format_log, write_log


def run_plan(*arguments: object, stdin: str = "") -> Result:
    return CliRunner().invoke(main, ["plan", *map(str, arguments)], input=stdin)


def test_check_fails_until_a_tag_fixes_the_problem(tmp_path: Path) -> None:
    log = write_log(tmp_path, "MGET user:1:a user:1:b")
    assert [run_plan(log, *options).exit_code for options in ([], ["--check"], ["--check", "--tag", "user:{*}:*"])] == [
        0,
        1,
        0,
    ]


def test_json_is_all_that_standard_output_has(tmp_path: Path) -> None:
    log = format_log("MULTI", "GET a", "GET b", "EXEC", "GET a")
    result = run_plan("-", "--json", "--shards", "2, 7", "-o", tmp_path / "report.html", stdin=log)
    report = json.loads(result.stdout)
    assert (report["requests"], report["distinct_keys"]) == (5, 2)
    assert [(problem["kind"], problem["count"]) for problem in report["problems"]] == [("cross-slot", 1)]
    assert [(layout["shards"], layout["busiest_to_mean"]) for layout in report["layouts"]] == [(2, 2), (7, 7)]


@pytest.mark.parametrize(
    ("options", "message"),
    [
        (["--shards", "0"], "between 1 and 1,000"),
        (["--shards", "three"], "such as 3,5,8"),
        (["--tag", "user:*"], "one part in braces"),
        (["--for", "soon"], "such as 30s"),
        (["-o", "report.pdf"], "must end in .html"),
        (["missing.log"], "no such file"),
        ([], "no requests and no keys"),
    ],
)
def test_invalid_input_exits_with_status_2_and_advice(tmp_path: Path, options: list[str], message: str) -> None:
    result = run_plan(write_log(tmp_path), "--check", *options)
    assert result.exit_code == 2 and message in result.stderr


class PageContents(HTMLParser):
    def __init__(self, html: str) -> None:
        super().__init__()
        self.tags: set[str] = set()
        self.text = ""
        self.feed(html)

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        self.tags |= {tag, *(name for name, _ in attrs)}

    def handle_data(self, data: str) -> None:
        self.text += data


def test_keys_stay_text_and_no_value_or_password_is_shown(tmp_path: Path) -> None:
    markup = "<script src=x></script>"
    secrets = [
        "[1 x:1] AUTH SECRET",
        "HELLO 3 AUTH me SECRET",
        "MIGRATE host 1 '' 0 1 AUTH SECRET KEYS a b",
        "MY.LOGIN SECRET",
    ]
    attacks = [f"MSET '{markup}:a' SECRET '{markup}:b' SECRET", "MGET '\x1b[2J\u202e' '{<img>}'", f"'{markup}' SECRET"]
    log = write_log(tmp_path, *secrets, *attacks, "EVAL SECRET 0 SECRET", "[0 lua] SET k SECRET")
    text, as_json = run_plan(log, "-o", tmp_path / "report.html").stdout, run_plan(log, "--json").stdout
    page = PageContents((tmp_path / "report.html").read_text(encoding="utf-8"))
    assert "svg" in page.tags and not page.tags & {"script", "img", "src", "href", "link"}
    for output in (text, as_json, page.text):
        assert markup in output and "\\x1b[2J" in output and not {"\x1b", "\u202e"} & set(output) and "SECRET" not in output


def test_importing_the_command_loads_no_reader() -> None:
    code = "import sys, hashslot.plan.cli; print([name for name in sys.modules if name.startswith('hashslot.node')])"
    assert subprocess.check_output([sys.executable, "-c", code], text=True) == "[]\n"
