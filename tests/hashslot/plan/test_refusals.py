"""`hashslot plan --target` lists what a managed service would refuse."""

import pytest
from click.testing import CliRunner

from hashslot import plan
from hashslot.cli.main import main

SERVERLESS = "elasticache-serverless"


def write_log(directory, *requests):
    """Write a MONITOR log. A request that starts with "lua" is a script's."""
    lines = []
    for request in ("GET k", *requests):
        client = "lua" if request.startswith("lua") else "127.0.0.1:5000"
        lines.append(
            f"1700000000.000001 [0 {client}] " + " ".join(f'"{arg}"' for arg in request.removeprefix("lua").split())
        )
    (directory / "app.log").write_text("\n".join(lines) + "\n")
    return str(directory / "app.log")


@pytest.mark.parametrize(
    ("requests", "expected"),
    [
        (["object encoding k"], ("unavailable", "OBJECT ENCODING", 2)),
        (["EVAL code 1 k", "lua MEMORY USAGE k"], ("unavailable", "MEMORY USAGE", 3)),
        (["FLUSHALL", "MULTI", "FLUSHALL", "EXEC"], ("unavailable-in-multi", "FLUSHALL", 4)),
        (["RPUSH k" + " v" * 3000, "RPUSH k" + " v" * 4000], ("too-many-arguments", "RPUSH", 3)),
        (["EVAL code 0"], ("script-without-keys", "EVAL", 2)),
    ],
)
def test_refused_request_is_a_problem_only_for_its_target(tmp_path, requests, expected):
    log = write_log(tmp_path, *requests)
    report = plan.run(log, target=SERVERLESS, accept="single-node")
    assert [(problem.kind, problem.command, problem.line) for problem in report.problems] == [expected]
    assert expected[1] in report.text() and expected[1] in report.html()
    assert plan.run(log, target="memorydb", accept="single-node").runs_on_cluster


def test_check_fails_for_a_refusal_until_it_is_accepted(tmp_path):
    command = ["plan", write_log(tmp_path, "WAIT 1 0"), "--check", "--target", SERVERLESS]
    assert CliRunner().invoke(main, command).exit_code == 1
    assert CliRunner().invoke(main, [*command, "--accept", "unavailable:WAIT"]).exit_code == 0


def test_misspelled_command_in_a_target_file_is_an_error_with_its_line(tmp_path):
    (tmp_path / "own.conf").write_text("unavailable KEYS\nunavailable CLIENT|LSIT\n")
    with pytest.raises(plan.PlanError, match="line 2"):
        plan.run(write_log(tmp_path), target=tmp_path / "own.conf")


def test_command_that_the_target_lacks_has_one_remedy(tmp_path):
    log = write_log(tmp_path, "KEYS *", "DBSIZE")
    text = plan.run(log, target=SERVERLESS).text()
    assert "Do without KEYS" in text and "Send DBSIZE to every primary" in text and "Not yet." in text
    assert "Send DBSIZE and KEYS to every primary" in plan.run(log).text()


def test_verdict_names_the_target_if_only_it_refuses_requests(tmp_path):
    report = plan.run(write_log(tmp_path, "WAIT 1 0"), target=SERVERLESS)
    assert report.verdict == "no" and "Not on this target." in report.text()
