"""`hashslot-server`, started as the tools that expect redis-server start it."""

import contextlib
import os
import re
import signal
import subprocess
import sys
import tomllib

import pytest

from hashslot.cli import server
from hashslot.node.base.version import REDIS_VERSION
from hashslot.node.runtime.configuration import DEFAULT_SETTINGS_VARIABLE
from tests.support.processes.ports import free_port
from tests.support.processes.server_run import READY, client_of
from tests.support.tools import ROOT

SCRIPTS = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))["project"]["scripts"]
MODULE, FUNCTION = SCRIPTS["hashslot-server"].split(":")
COMMAND = [sys.executable, "-c", f"import {MODULE}; {MODULE}.{FUNCTION}()"]


@pytest.fixture(autouse=True)
def environment(monkeypatch):
    monkeypatch.setenv("PYTHONPATH", str(ROOT))
    monkeypatch.setenv(DEFAULT_SETTINGS_VARIABLE, "")
    monkeypatch.delenv(server.VERSION_VARIABLE, raising=False)


def exit_code_of(*arguments):
    with pytest.raises(SystemExit) as ended:
        server.parse_command_line(arguments)
    return ended.value.code


def test_pip_installs_no_program_with_a_name_of_redis():
    assert all(name.startswith("hashslot") for name in SCRIPTS)


@pytest.mark.parametrize(("flag", "version", "release"), [("--version", "", REDIS_VERSION), ("-v", "7.2", "7.2.11")])
def test_version_line_has_the_form_of_redis_and_the_emulated_version(flag, version, release, monkeypatch, capsys):
    """pytest-redis takes the first dotted number, and redis-memory-server the third token."""
    monkeypatch.setenv(server.VERSION_VARIABLE, version)
    assert exit_code_of(flag) == 0
    assert re.fullmatch(rf"Redis server v={release} sha=0+:0 malloc=\w+ bits=\d\d build=\S+\n", capsys.readouterr().out)


def test_requests_that_start_no_server_fail_with_a_message(monkeypatch, capsys):
    assert exit_code_of("--help").startswith("Usage: hashslot-server")
    assert "not supported" in exit_code_of("--test-memory", "1")
    assert exit_code_of("--port", "x") == 1 and "FATAL CONFIG FILE ERROR" in capsys.readouterr().err
    monkeypatch.setenv(server.VERSION_VARIABLE, "5")
    assert "Choose one of 6.2" in exit_code_of("--version")


def test_file_and_options_override_the_defaults(tmp_path, monkeypatch):
    monkeypatch.setenv(server.VERSION_VARIABLE, "7.2")
    config = server.parse_command_line([], ["bind *"])
    assert (config.port, config.format_value("bind"), config.redis_version) == (6379, "*", "7.2.11")
    (tmp_path / "redis.conf").write_text("bind 127.0.0.2\n")
    config = server.parse_command_line([str(tmp_path / "redis.conf"), "--redis-version", "8.8"], ["bind *"])
    assert (config.format_value("bind"), config.redis_version) == ("127.0.0.2", "8.8.0")


@pytest.mark.real
def test_server_reports_readiness_and_a_taken_port_on_standard_output(tmp_path):
    """redis-memory-server reads those two lines, and stops with SIGINT. pytest-redis passes `--save` as one argument."""
    port = free_port()
    command = [*COMMAND, "-", "--save 900 1", "--syslog-enabled", "no", "--port", str(port), "--dir", str(tmp_path)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        try:
            process.stdin.write("databases 8\n")
            process.stdin.close()
            assert any(READY in line for line in process.stdout)
            with client_of(port) as client:
                assert client.config_get("databases", "save") == {"databases": "8", "save": "900 1"}
            second = subprocess.run(command, input="", capture_output=True, text=True, timeout=60)
            assert second.returncode == 1 and "Address already in use" in second.stdout
        finally:
            process.send_signal(signal.SIGINT)
    assert process.returncode == 0


@pytest.mark.real
@pytest.mark.skipif(os.name != "posix", reason="there are no daemons")
def test_daemons_in_one_directory_serve_or_have_failed_when_their_command_returns(tmp_path):
    """Redis's create-cluster script starts its nodes like this, and does not wait for them."""

    def start(name, port):
        options = {"port": port, "cluster-enabled": "yes", "cluster-config-file": f"{port}.conf", "appendonly": "yes"}
        options |= {"appenddirname": name, "pidfile": f"{port}.pid", "daemonize": "yes"}
        arguments = [str(argument) for option, value in options.items() for argument in (f"--{option}", value)]
        return subprocess.run([*COMMAND, *arguments], cwd=tmp_path, capture_output=True, text=True, timeout=60)

    try:
        for name in ("first", "second"):
            started = start(name, port := free_port())
            assert (started.returncode, started.stdout, started.stderr) == (0, "", "")
            with client_of(port) as client:
                assert client.dbsize() == 0
        pid = (tmp_path / f"{port}.pid").read_text()
        assert start("second", port).returncode == 1
        assert (tmp_path / f"{port}.pid").read_text() == pid
        (tmp_path / "corrupt").mkdir()
        (tmp_path / "corrupt" / "appendonly.aof.manifest").write_text("not a manifest\n")
        failed = start("corrupt", free_port())
        assert failed.returncode == 1 and "cannot be parsed" in failed.stderr
    finally:
        for pidfile in tmp_path.glob("*.pid"):
            with contextlib.suppress(ProcessLookupError):
                os.kill(int(pidfile.read_text()), signal.SIGKILL)


def test_valkey_version_comes_from_its_variable_and_excludes_a_redis_version(monkeypatch, capsys):
    monkeypatch.setenv(DEFAULT_SETTINGS_VARIABLE, "")
    monkeypatch.setenv(server.VALKEY_VERSION_VARIABLE, "8")
    assert server.parse_command_line([]).valkey_version == "8.1.0"
    for arguments in (["--version"], ["--redis-version", "7.2"]):
        with pytest.raises(SystemExit):
            server.parse_command_line(arguments)
    printed = capsys.readouterr()
    assert printed.out.startswith("Valkey server v=8.1.0 ") and "are both set" in printed.err
    monkeypatch.setenv(server.VALKEY_VERSION_VARIABLE, "7.4")
    with pytest.raises(SystemExit, match=r"Choose one of 7\.2, 7\.3, 8\.0"):
        server.parse_command_line([])
