"""Passwords reach a process, but do not stay in the process list."""

import sys

import psutil
import pytest

from hashslot.node.base.hidden_passwords import mask_passwords, restore_hidden_arguments
from hashslot.node.base.subprocesses import build_node_command
from tests.support.processes.up import UpProcess


@pytest.mark.parametrize(
    "arguments",
    [
        ["--requirepass", "top secret"],
        ["--REQUIREPASS secret"],
        ["--primaryauth", "secret", "--masterauth", "--secret"],
        ["--tls-key-file-pass", "secret", "--tls-client-key-file-pass", "secret\udcff"],
        ["--user", "app on >secret ~*"],
        ["--user", "app", "on", ">secret"],
        ["valkey://:secret@host", "valkeys://app:secret@host"],
        ["--password=secret", "-a", "secret"],
        ["-asecret", "-ya", "secret", "-nasecret"],
        ["redis://secret@host", "redis://a/secret@host", "redis://host:1?db=0&Password=a@secret&secret"],
        ["AUTH", "app", "secret", "hello", "3", "auth", "app", "secret"],
        ["CONFIG", "SET", "masterauth", "secret", "ACL", "SETUSER", "app", "<secret"],
    ],
)
def test_subprocess_gets_passwords_through_its_environment(arguments: list[str], monkeypatch: pytest.MonkeyPatch) -> None:
    command, environment = build_node_command([*arguments, "--port", "7000"])
    assert "secret" not in " ".join(command[1:]) and command[-2:] == ["--port", "7000"]
    monkeypatch.setattr("os.environ", environment)
    monkeypatch.setattr("sys.argv", command[command.index("hashslot") :])
    restore_hidden_arguments()
    assert sys.argv == ["hashslot", "node", *arguments, "--port", "7000"]
    assert not any("secret" in value for name, value in environment.items() if name.startswith("HASHSLOT"))


def test_other_arguments_are_not_masked() -> None:
    arguments = ["node", "--appendonly", "yes", "--masteruser", "app", "--requirepass"]
    assert mask_passwords(arguments) == arguments


@pytest.mark.real
def test_no_process_of_up_shows_the_password_that_was_typed() -> None:
    with UpProcess("--requirepass", "top-secret", nodes=1, interpreter=True) as up:
        assert up.connect(password="top-secret").ping() and up.node_pids
        for pid in (up.process.pid, *up.node_pids):
            assert "top-secret" not in " ".join(psutil.Process(pid).cmdline())
