"""The code paths for macOS and Windows, run on Linux by pretending to be those systems.

This shows that the paths work, not that those systems behave as they assume. `.ci/cross_build.py` checks the native
engine against macOS's headers and libraries.
"""

import contextlib
import ctypes
import errno
import os
import signal
import socket
import subprocess
import sys
import time
from types import SimpleNamespace

import click
import pytest
from click.testing import CliRunner

from hashslot.__main__ import run_command_line
from hashslot.cli.main import main
from hashslot.gossip.ids import Address
from hashslot.local import ports, supervisor
from hashslot.local.launching.launch_options import LaunchOptions
from hashslot.local.launching.launcher import Launcher
from hashslot.node.native.choice import NATIVE
from hashslot.node.net.transport.sockets import RESERVED_FDS, raise_open_files_limit, set_client_options, set_nagle
from hashslot.node.persistence import storage
from hashslot.node.runtime.configuration import read_config
from hashslot.node.settings.config_file import ConfigFileError
from tests.support.processes.polling import until
from tests.support.processes.ports import free_port
from tests.support.processes.server_run import client_of
from tests.support.processes.up import COMMAND, READY, is_alive

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="is about other systems than this one")

MACOS = """
import asyncio, os, subprocess, sys, sysconfig

def fork():
    raise AssertionError("fork without exec")

sysconfig.get_config_vars()
sys.platform, os.fork = "darwin", fork
"""


@pytest.fixture
def macos(tmp_path):
    """Return the environment of a Python that reports macOS and fails when it forks."""
    (tmp_path / "site").mkdir()
    (tmp_path / "site" / "sitecustomize.py").write_text(MACOS)
    path = os.pathsep.join([str(tmp_path / "site"), *filter(None, [os.environ.get("PYTHONPATH")])])
    return {**os.environ, "PYTHONPATH": path, "HASHSLOT_RUN_DIR": str(tmp_path / "run")}


@pytest.mark.real
@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGKILL], ids=["Ctrl-C", "launcher killed"])
def test_macos_cluster_serves_without_fork_or_epoll_and_shuts_down_gracefully(macos, tmp_path, number):
    port = free_port()
    command = [*COMMAND, "up", "--nodes", "1", "--port", str(port), "--dir", tmp_path / "cluster"]
    with (
        subprocess.Popen(command, env=macos, stdout=subprocess.PIPE, text=True, start_new_session=True) as up,
        client_of(port) as client,
    ):
        try:
            assert any(READY in line for line in up.stdout)
            assert client.set("a", 1) and client.eval("return redis.call('incr', KEYS[1])", 1, "a") == 2
            server = client.info("server")
            assert server["engine"] == ("native" if NATIVE else "python")
        finally:
            (os.killpg if number == signal.SIGINT else os.kill)(up.pid, number)
    until(lambda: not is_alive(server["process_id"]), "ended")
    assert "bye bye" in (tmp_path / "cluster" / str(port) / "node.log").read_text()


@pytest.mark.real
def test_macos_daemon_is_a_new_process_with_the_same_configuration(macos, tmp_path):
    port, pidfile = free_port(), tmp_path / "n.pid"
    command = [*COMMAND, "node", "-", "--daemonize", "yes", "--dir", tmp_path]
    text = f"port {port}\npidfile n.pid\n"
    subprocess.run(command, env=macos, input=text, text=True, capture_output=True, timeout=60, check=True)
    pid = int(pidfile.read_text())
    try:
        with client_of(port) as client:
            assert client.info("server")["process_id"] == pid == os.getsid(pid)
        second = subprocess.run(command, env=macos, input=f"port {port}", text=True, capture_output=True, timeout=60)
        assert second.returncode == 1 and "Address already in use" in second.stderr
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)


def test_macos_connection_that_was_reset_before_its_options_were_set_is_no_error():
    class ResetSocket(socket.socket):
        def setsockopt(self, *_):
            raise OSError(errno.EINVAL, "Invalid argument")

    with ResetSocket() as sock:
        set_client_options(sock, read_config([]))
        set_nagle(sock, False)


@pytest.mark.real
def test_macos_port_that_can_be_bound_beside_another_program_is_used_with_a_warning(monkeypatch):
    with socket.create_server(("127.0.0.1", 0)) as other:
        port = other.getsockname()[1]
        launcher = Launcher(LaunchOptions(port=port, clustered=False, nodes=1))
        monkeypatch.setattr(ports, "sys", SimpleNamespace(platform="darwin"))
        monkeypatch.setattr(ports, "_AIRPLAY", (port,))
        monkeypatch.setattr(ports, "_bind_socket", lambda ip, port: socket.socket())
        try:
            [warning] = launcher.prepare()
        finally:
            launcher.shut_down()
    assert "AirPlay" in warning and "127.0.0.1 and not to localhost" in warning
    assert not ports.warn_of_other_listener(Address("127.0.0.1", port, 0))


def test_macos_sleep_does_not_look_like_a_reboot(monkeypatch, tmp_path):
    def sysctlbyname(name, value, *_):
        value.value = {b"kern.bootsessionuuid": b"BOOT-1"}[name]
        return 0

    monkeypatch.setattr(sys, "platform", "darwin")
    monkeypatch.setattr(storage, "_BOOT_ID_PATH", tmp_path / "missing")
    monkeypatch.setattr(ctypes, "CDLL", lambda _: SimpleNamespace(sysctlbyname=sysctlbyname))
    monkeypatch.setattr(storage, "time", SimpleNamespace(time=lambda: time.time() + 60, monotonic=time.monotonic))
    assert storage.get_written_aof_storage.__wrapped__() == "aof-BOOT-1"


def test_windows_arguments_are_not_expanded(monkeypatch, capsys):
    monkeypatch.setattr(click.core, "os", SimpleNamespace(**{**vars(os), "name": "nt"}))
    monkeypatch.setattr(sys, "argv", ["hashslot", "$PATH"])
    with pytest.raises(SystemExit):
        run_command_line()
    assert "No such command '$PATH'" in capsys.readouterr().err


def test_open_file_limit_stops_at_a_maximum_that_the_system_does_not_report(monkeypatch):
    import resource

    def set_limit(_kind, limits):
        if limits[0] > 10_240:
            raise ValueError("current limit exceeds maximum limit")

    monkeypatch.setattr(resource, "getrlimit", lambda _kind: (256, 2**63 - 1))
    monkeypatch.setattr(resource, "setrlimit", set_limit)
    assert raise_open_files_limit(10_000) == 10_000
    assert 9_000 < raise_open_files_limit(1_000_000) <= 10_240 - RESERVED_FDS


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("daemonize", "yes"),
        ("unixsocket", "s"),
        ("syslog-enabled", "yes"),
        ("supervised", "systemd"),
        ("server_cpulist", "0"),
    ],
)
def test_windows_refuses_settings_that_cannot_work(monkeypatch, name, value):
    read_config([f"--{name}", value])
    monkeypatch.setattr(sys, "platform", "win32")
    read_config(["--daemonize", "no", "--supervised", "auto"])
    with pytest.raises(ConfigFileError, match=f"{name} is not available on Windows"):
        read_config([f"--{name}", value])


def test_with_parent_is_refused_where_the_parent_cannot_be_watched(monkeypatch):
    monkeypatch.setattr(supervisor, "CAN_WATCH_PARENT", False)
    result = CliRunner().invoke(main, ["up", "--with-parent", "--port", "0"])
    assert result.exit_code == 2 and "--with-parent is not available on Windows" in result.output
