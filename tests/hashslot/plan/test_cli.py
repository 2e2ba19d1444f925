"""`hashslot plan`: its options, exit statuses, JSON and web page."""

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


def test_accepted_problems_pass_the_check_and_are_still_counted(tmp_path: Path) -> None:
    log, rules = write_log(tmp_path, "MGET zza zzb", "KEYS *"), ["--accept", "cross-slot:MGET:zz*", "--accept", "watch"]
    assert run_plan(log, "--check", *rules).exit_code == 1
    result = run_plan(log, "--strict", *rules, "--accept", "single-node")
    assert result.exit_code == 0 and "Yes, apart from the accepted problems" in result.stdout
    assert "  Accepted: cross-slot:MGET:zz* (1), single-node (1)\n  Accepted, but not found: watch\n" in result.stdout
    hidden = json.loads(run_plan(log, *rules, "--hide-keys", "--json").stdout)
    assert hidden["accepted"] == [{"rule": "cross-slot:MGET:k1*", "count": 1}, {"rule": "watch", "count": 0}]
    refused = run_plan(log, "--accept", "KEYS")
    assert refused.exit_code == 2 and "such as single-node:KEYS" in refused.stderr


@pytest.mark.real
def test_number_is_a_port_unless_it_names_a_file(redis_node, redis_node_proc, tmp_path: Path, monkeypatch) -> None:
    monkeypatch.chdir(tmp_path)
    redis_node.set("a", 1)
    assert "(running server)" in run_plan(redis_node_proc.port, "--for", "0").stdout
    Path(str(redis_node_proc.port)).write_text(format_log("GET a"))
    assert "(MONITOR log)" in run_plan(redis_node_proc.port).stdout


def format_unix_log(*requests: str) -> str:
    return format_log(*(f"[0 unix:/run/r.sock] {request}" for request in requests))


@pytest.mark.parametrize(
    ("source", "verdict", "reason"),
    [
        (format_unix_log("GET a"), "Yes", "needs a cluster client"),
        ("a\nb\n", "Unknown", "no commands"),
        (format_log("PING"), "Unknown", "no commands with keys"),
        (format_log("GET a", "[0 lua] set a 1", "[0 lua] set b 1"), "Uncertain", "2 commands of scripts"),
        (format_log("GET a", "GRAPH.QUERY g q"), "Uncertain", "the keys of 1 request"),
        (format_log("GET a") + "Error: Server closed the connection\n", "Uncertain", "ended the recording"),
        ("*2\r\n$3\r\nDEL\r\n$1\r\na\r\n", "Uncertain", "Not checked: reads"),
        (format_unix_log("MULTI", "GET page:1", "INCR visits", "EXEC"), "Uncertain", "Unix socket"),
        (format_unix_log("MULTI", "GET a", "EXEC", "MGET a b"), "Not yet", "Unix socket"),
        ("database,key,size_in_bytes\n3,a,100\n", "Not yet", "Databases other than 0"),
    ],
)
def test_verdict_gives_its_limits_and_only_yes_passes_the_check(source: str, verdict: str, reason: str) -> None:
    check, strict = (run_plan("-", "--shards", "1", flag, stdin=source) for flag in ("--check", "--strict"))
    assert f"cluster? {verdict}" in check.stdout and reason in check.stdout
    assert check.exit_code == strict.exit_code == int(verdict != "Yes")


def test_hidden_keys_are_in_no_report(tmp_path: Path) -> None:
    requests = ["RENAME zza:1:zzb zza:1:zzc", "RENAME zzd zze@zzf", "EVAL s 1 {zzg}zzh", "[0 lua] GET {zzg}zzi", "GET +zzj"]
    (tmp_path / "sizes.csv").write_text("db,key,size\n1,zzk,100\n")
    arguments = [
        write_log(tmp_path, *requests),
        tmp_path / "sizes.csv",
        "--tag",
        "{zzl}*",
        "--tag",
        "+{zzm}zzk",
        "--hide-keys",
    ]
    text, as_json = run_plan(*arguments, "-o", tmp_path / "r.html").stdout, run_plan(*arguments, "--json").stdout
    for output in (text, as_json, (tmp_path / "r.html").read_text()):
        assert (
            "zz" not in output.replace(str(tmp_path), "")
            and "k1:*:k2" in output
            and "k1:{*}:*" in output
            and "+{app}*" in output
        )


@pytest.mark.parametrize(
    "source",
    [
        b'1.0 [0 127.0.0.1:5] "GET" "a"\n"GET" "zz"\n',
        b"key,count\na,1\nzz,x\n",
        b"name,zz\n",
        b"zz is no key\n",
        b"zz,1.234\n",
    ],
)
def test_hidden_keys_are_in_no_error(source: bytes) -> None:
    shown, hidden = run_plan("-", stdin=source), run_plan("-", "--hide-keys", stdin=source)
    assert shown.exit_code == hidden.exit_code == 2 and "zz" in shown.stderr and "zz" not in hidden.stderr
    assert shown.stderr.splitlines()[1:] == hidden.stderr.splitlines()[1:] != []


def test_table_below_a_title_is_not_read_as_keys() -> None:
    result = run_plan("-", stdin=b"Memory\nMonday\n\ndatabase,key,size_in_bytes\n3,cart:1,100\n")
    assert result.exit_code == 2 and "line 4 looks like a table's header" in result.stderr


def test_verdict_mentions_scripts_that_ran_in_a_transaction() -> None:
    assert "Scripts were checked" in run_plan("-", "--shards", "1", stdin=format_log("MULTI", "EVAL s 1 a", "EXEC")).stdout


@pytest.mark.parametrize("flags", [[], ["--hide-keys"]])
@pytest.mark.parametrize("key", ["''", "b"])
def test_empty_key_gets_its_own_remedy(key: str, flags: list[str]) -> None:
    result = run_plan("-", "--shards", "1", *flags, stdin=format_log(f"EVAL s 2 a {key}"))
    assert ("The empty key" in result.stdout) == (key == "''")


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
        (["--for", "soon"], "such as 500ms, 30s"),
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
    escaping = ["hashslot.node", "hashslot.node.text", "hashslot.node.text.terminal"]
    assert subprocess.check_output([sys.executable, "-c", code], text=True) == f"{escaping}\n"
