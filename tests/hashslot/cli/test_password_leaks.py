"""No command shows a password in its output, its files or the process list, however the password is spelled."""

import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import click
import psutil
import pytest
from click.testing import CliRunner

from hashslot.cli.main import main
from hashslot.node.base.hidden_passwords import mask_passwords
from tests.support.processes.ports import free_port
from tests.support.processes.up import UpProcess

MARK = "Zq7mark"
URLS = [
    f"redis://:{MARK}@HOST",
    f"valkey://default:{MARK}@HOST/0",
    f"redis://{MARK}@HOST",
    f"redis://HOST?password={MARK}",
    f"redis://:{MARK},000,{MARK}@HOST",
    f"redis://:{MARK}/{MARK}@HOST",
]
OPTIONS = [f"HOST -a {MARK}", f"HOST -a{MARK}", f"HOST --password {MARK}", f"HOST --password={MARK}"]
READING = [
    "cli {} PING",
    "plan {} --for 0.1s --json -o plan.html",
    "simulate what-if of={} plan=rebalance save=loads.json -o runs.csv -o runs.jsonl -o runs.svg",
    "experiment steady cluster={} keys=50 --show",
    "cluster info {}",
    "cluster check {}",
    "cluster call {} PING",
    "cluster fix {} --dry-run",
    "cluster rebalance {} --dry-run",
    "cluster list-discarded {}",
    "cluster backup {} backup",
]
"""The commands that are quick, and leave a cluster as it is."""
OTHERS = [
    "lab {} --json --record lab.jsonl",
    "verify {}",
    "simulate placement keys={}",
    "simulate what-if {}",
    "cluster create {}",
    "cluster add-node 127.0.0.1:PORT {}",
    "cluster add-shard {} 127.0.0.1:PORT",
    "cluster del-shard {} 127.0.0.1:PORT",
    "cluster del-node {} 127.0.0.1:PORT",
    "cluster reshard {} --to 127.0.0.1:PORT --slots 1",
    "cluster failover {} 127.0.0.1:PORT",
    "cluster set-timeout {} 5s",
    "cluster forget {} 127.0.0.1:PORT",
    "cluster restore-discarded {}",
    "cluster dismiss-discarded {}",
    "cluster restore {} .",
    "cluster undo {} . --since 2m --until 1m",
    "status {}",
    "logs {}",
    "down {}",
    "scale {} --shards 2",
    "restart {}",
    # A login in the wrong place.
    "{}",
    "cluster info 127.0.0.1:PORT {}",
    "cluster history {}",
    "rdb check {}",
    "aof {}",
    "help {}",
    "experiment steady keys={}",
    "lab --json --load file={}",
]
SERVERS = {"up", "node"}
"""They connect to no given server. The tests of `hidden_passwords` cover the passwords in their settings."""


@pytest.fixture(autouse=True)
def work_in_empty_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HASHSLOT_RUN_DIR", str(tmp_path / "run"))


@pytest.fixture(scope="module")
def port() -> Iterator[int]:
    with UpProcess("--requirepass", MARK, nodes=1) as up:
        up.connect(password=MARK).set("key", "value")
        yield up.port


def run_without_leak(command: str, spelling: str, port: int) -> int:
    """Run `command` with the login `spelling`, search everything that it leaves, and return its exit status."""
    arguments = command.replace("PORT", str(port)).format(spelling.replace("HOST", f"127.0.0.1:{port}")).split()
    result = CliRunner().invoke(main, arguments, catch_exceptions=False)
    files = [path.read_text("latin-1") for path in Path().rglob("*") if path.is_file()]
    for text in (result.output, *mask_passwords(arguments), *files):
        assert MARK.lower() not in text.lower(), arguments
    return result.exit_code


def test_every_command_is_listed() -> None:
    context = click.Context(main)
    cluster = main.get_command(context, "cluster")
    assert isinstance(cluster, click.Group)
    names = {*main.list_commands(context), *cluster.list_commands(context)}
    assert names <= {name for command in READING + OTHERS for name in command.split()[:2]} | SERVERS


@pytest.mark.real
@pytest.mark.parametrize("command", READING + OTHERS)
def test_command_that_cannot_connect_shows_no_password(command: str) -> None:
    closed_port = free_port()
    for spelling in URLS + OPTIONS:
        run_without_leak(command, spelling, closed_port)


@pytest.mark.real
@pytest.mark.parametrize("command", READING)
def test_command_that_reaches_a_cluster_shows_no_password(command: str, port: int) -> None:
    statuses = [run_without_leak(command, spelling, port) for spelling in URLS + OPTIONS]
    assert statuses[0] == 0


@pytest.mark.real
@pytest.mark.skipif(sys.platform == "win32", reason="a process cannot replace its command line there")
@pytest.mark.parametrize("login", [f"-u redis://{MARK}@127.0.0.1:PORT", f"redis://127.0.0.1:PORT?password={MARK}"])
def test_running_command_has_logged_in_with_a_password_that_the_process_list_lacks(login: str, port: int) -> None:
    command = [
        sys.executable,
        "-m",
        "hashslot",
        "cli",
        *login.replace("PORT", str(port)).split(),
        "-r",
        "-1",
        "-i",
        "1",
        "PING",
    ]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            assert process.stdout is not None and process.stdout.readline() == "PONG\n"
            assert MARK not in " ".join(psutil.Process(process.pid).cmdline())
        finally:
            process.kill()
