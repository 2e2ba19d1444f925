"""`hashslot node` as a drop-in for redis-server: configuration, exit status, signals, files and connection limits.

Tests of shared behavior also run against redis-server if it is installed, which validates the tests.
"""

import contextlib
import os
import re
import signal
import socket
import stat
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import psutil
import pytest
import redis

from tests.support.patience import DeadlineExceeded, scale_timeout
from tests.support.processes.polling import until
from tests.support.processes.ports import free_port
from tests.support.processes.server_run import READY, ServerRun, client_of
from tests.support.processes.servers import program, start
from tests.support.processes.up import is_alive
from tests.support.tools import ROOT

pytestmark = pytest.mark.real


@pytest.fixture(params=["hashslot", "redis"])
def kind(request: pytest.FixtureRequest) -> str:
    program(request.param)
    return str(request.param)


# Configuration --------------------------------------------------------------------------------------------------------


def test_config_file_includes_and_options_apply_in_order(kind: str, tmp_path: Path) -> None:
    port = free_port()
    (tmp_path / "more.conf").write_text("maxclients 111\ntimeout 7\n")
    (tmp_path / "redis.conf").write_text(
        f'# comment\nport 1\nbind 127.0.0.1\nsave ""\ninclude {tmp_path}/more.conf\n'
        'tcp-keepalive 42\nrequirepass "with \\"quotes\\" \\x41"\nmaxclients 222\n'
    )
    with (
        ServerRun(kind, tmp_path, "redis.conf", "--port", str(port), "--timeout", "9").wait_until_ready(),
        client_of(port, password='with "quotes" A') as client,
    ):
        found = client.config_get("*")
        assert {name: found[name] for name in ("port", "maxclients", "timeout", "tcp-keepalive")} == {
            "port": str(port),
            "maxclients": "222",
            "timeout": "9",
            "tcp-keepalive": "42",
        }
        assert client.info("server")["config_file"] == str(tmp_path / "redis.conf")


def test_configuration_is_read_from_stdin(kind: str, tmp_path: Path) -> None:
    port = free_port()
    with ServerRun(kind, tmp_path, "-", text=f"port {port}\nbind 127.0.0.1\nsave ''\nmaxclients 99\n").wait_until_ready():
        assert client_of(port).config_get("maxclients") == {"maxclients": "99"}


@pytest.mark.parametrize(
    ("lines", "number", "reason"),
    [
        ("port 1\nno-such-setting 1", 2, "Bad directive or wrong number of arguments"),
        ("# c\n\nmaxclients many", 3, "argument couldn't be parsed into an integer"),
        ("appendonly perhaps", 1, "argument must be 'yes' or 'no'"),
        ('dir "unbalanced', 1, "Unbalanced quotes in configuration line"),
        ("port 99999", 1, "argument must be between 0 and 65535 inclusive"),
    ],
)
def test_invalid_config_line_is_reported_with_its_number(
    kind: str, tmp_path: Path, lines: str, number: int, reason: str
) -> None:
    (tmp_path / "redis.conf").write_text(lines + "\n")
    with ServerRun(kind, tmp_path, "redis.conf") as run:
        assert run.wait_for_exit() == 1
        output = run.text()
        assert "*** FATAL CONFIG FILE ERROR (Redis" in output
        assert f"Reading the configuration file, at line {number}\n>>> '{lines.splitlines()[-1]}'\n{reason}" in output
        assert "Traceback" not in output


def test_invalid_option_or_missing_config_file_exits_with_status_1(kind: str, tmp_path: Path) -> None:
    with ServerRun(kind, tmp_path, "--port", "many") as run:
        assert run.wait_for_exit() == 1
        assert ">>> 'port \"many\"'" in run.text()
    with ServerRun(kind, tmp_path, "/nowhere/redis.conf") as run:
        assert run.wait_for_exit() == 1
        assert "can't open config file '/nowhere/redis.conf': No such file or directory" in run.text()


def test_loglevel_can_be_changed_at_runtime(kind: str, tmp_path: Path) -> None:
    with start(kind, tmp_path) as server:
        for level, lines in (("warning", 0), ("notice", 1)):
            server.client.config_set("loglevel", level)
            before = server.log_text().count("DB saved on disk")
            server.client.save()
            assert server.log_text().count("DB saved on disk") - before == lines


def test_config_rewrite_then_restart(kind: str, tmp_path: Path) -> None:
    port = free_port()
    path = tmp_path / "redis.conf"
    path.write_text(f'# mine\nport {port}\nbind 127.0.0.1\nsave ""\nmaxclients 111\n')
    with ServerRun(kind, tmp_path, "redis.conf").wait_until_ready() as run, client_of(port) as client:
        assert client.config_set("maxclients", 123) and client.config_set("timeout", 55)
        assert client.config_rewrite()
        text = path.read_text()
        assert text.startswith("# mine\n") and "maxclients 123" in text and "timeout 55" in text
        assert run.stop() == 0
    with ServerRun(kind, tmp_path, "redis.conf").wait_until_ready(), client_of(port) as client:
        assert client.config_get("maxclients", "timeout") == {"maxclients": "123", "timeout": "55"}


def test_version(tmp_path: Path) -> None:
    for option in ("--version", "-v"):
        with ServerRun("hashslot", tmp_path, option) as run:
            assert run.wait_for_exit() == 0
            versions = r"hashslot server v=\d+\.\d+\.\d+ redis_version=7\.\d+\.\d+"
            assert re.match(versions + r" engine=(native|python \()", run.text())


# Startup and shutdown -------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_signal_causes_a_graceful_shutdown(kind: str, tmp_path: Path, number: signal.Signals) -> None:
    port = free_port()
    with (
        ServerRun(kind, tmp_path, "--port", str(port), "--save", "").wait_until_ready() as run,
        socket.create_connection(("127.0.0.1", port)) as client,
    ):
        client.sendall(b"SET x 1\r\n")
        assert client.recv(100) == b"+OK\r\n"
        assert run.stop(number) == 0
        assert client.recv(100) == b""
        assert "bye bye" in run.text()


def test_signal_during_an_endless_script_saves_the_earlier_writes(tmp_path: Path) -> None:
    port = free_port()
    options = ("--port", str(port), "--dir", str(tmp_path), "--save", "3600 1", "--busy-reply-threshold", "10")
    with (
        ServerRun("hashslot", tmp_path, *options).wait_until_ready() as run,
        socket.create_connection(("127.0.0.1", port)) as client,
    ):
        client.sendall(b"SET x 1\r\n")
        assert client.recv(100) == b"+OK\r\n"
        client.sendall(b'EVAL "while true do end" 0\r\n')
        until(lambda: "Slow script detected" in run.text(), "the script to become busy")
        assert run.stop(signal.SIGTERM) == 0
    with ServerRun("hashslot", tmp_path, *options).wait_until_ready(), client_of(port) as reader:
        assert reader.exists("x")


def test_shutdown_command(kind: str, tmp_path: Path) -> None:
    port = free_port()
    with ServerRun(kind, tmp_path, "--port", str(port), "--save", "").wait_until_ready() as run:
        client_of(port).shutdown(nosave=True)
        assert run.wait_for_exit() == 0


def test_startup_takes_little_cpu_time(tmp_path: Path) -> None:
    with ServerRun("hashslot", tmp_path, "--port", str(free_port())).wait_until_ready() as run:
        used = psutil.Process(run.process.pid).cpu_times()
        assert run.stop() == 0
    assert used.user + used.system < 5


def test_daemon(kind: str, tmp_path: Path) -> None:
    port = free_port()
    directory = tmp_path / "there"
    directory.mkdir()
    pidfile, logfile = directory / "node.pid", directory / "node.log"
    # Paths are relative to `dir`, which is itself relative to the initial working directory.
    options = ["--daemonize", "yes", "--pidfile", pidfile.name, "--logfile", logfile.name, "--dir", directory.name]
    with ServerRun(kind, tmp_path, "--port", str(port), "--save", "", *options) as run:
        assert run.wait_for_exit() == 0
        until(lambda: logfile.exists() and READY in logfile.read_text(), "ready")
        pid = int(pidfile.read_text())
        try:
            assert client_of(port).info("server")["process_id"] == pid
            assert os.getsid(pid) != os.getsid(0)
            os.kill(pid, signal.SIGTERM)
            until(lambda: not is_alive(pid), "ended")
            assert not pidfile.exists()
            assert "bye bye" in logfile.read_text()
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)


@pytest.mark.parametrize("daemonize", ["no", "yes"])
def test_unwritable_pidfile_does_not_stop_the_server(kind: str, tmp_path: Path, daemonize: str) -> None:
    """This happens with the default path, which only root can write. hashslot also logs a warning."""
    port = free_port()
    logfile = tmp_path / "node.log"
    options = ["--pidfile", "/nowhere/redis.pid", "--logfile", str(logfile), "--daemonize", daemonize, "--save", ""]
    with ServerRun(kind, tmp_path, "--port", str(port), *options):
        until(lambda: logfile.exists() and READY in logfile.read_text(), "ready")
        assert kind == "redis" or "Failed to write PID file /nowhere/redis.pid" in logfile.read_text()
        with client_of(port) as client:
            assert client.ping()
            client.shutdown(nosave=True)


def test_unused_aof_causes_a_warning(tmp_path: Path) -> None:
    """Like Redis with `appendonly no`, the node starts without reading the AOF."""
    port = free_port()
    (tmp_path / "appendonlydir").mkdir()
    with ServerRun("hashslot", tmp_path, "--port", str(port)).wait_until_ready() as run:
        assert f"{tmp_path / 'appendonlydir'} is not loaded" in run.text()


def test_port_in_use_stops_startup(kind: str, tmp_path: Path) -> None:
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", 0))
        taken.listen()
        port = taken.getsockname()[1]
        with ServerRun(kind, tmp_path, "--port", str(port), "--bind", "127.0.0.1") as run:
            assert run.wait_for_exit() == 1
            assert f"Could not create server TCP listening socket 127.0.0.1:{port}" in run.text()
            assert "Address already in use" in run.text() and "Traceback" not in run.text()


def test_bus_port_in_use_stops_startup(kind: str, tmp_path: Path) -> None:
    port = free_port()
    with socket.create_server(("127.0.0.1", port + 10000)):
        options = ["--port", str(port), "--bind", "127.0.0.1", "--cluster-enabled", "yes"]
        with ServerRun(kind, tmp_path, *options) as run:
            assert run.wait_for_exit() == 1
            assert f"127.0.0.1:{port + 10000}" in run.text() and "Traceback" not in run.text()


def test_port_too_high_for_cluster_mode_stops_startup(kind: str, tmp_path: Path) -> None:
    with ServerRun(kind, tmp_path, "--port", "65000", "--cluster-enabled", "yes") as run:
        assert run.wait_for_exit() == 1
        assert "port number too high" in run.text()


def test_missing_directory_stops_startup(kind: str, tmp_path: Path) -> None:
    with ServerRun(kind, tmp_path, "--dir", "/nowhere/at/all") as run:
        assert run.wait_for_exit() == 1
        assert "No such file or directory" in run.text() and "Traceback" not in run.text()


def test_unwritable_log_file_stops_startup(kind: str, tmp_path: Path) -> None:
    with ServerRun(kind, tmp_path, "--logfile", "/nowhere/at/all.log") as run:
        assert run.wait_for_exit() == 1
        assert "open" in run.text() and "log" in run.text() and "Traceback" not in run.text()


# Locked and corrupt nodes.conf ----------------------------------------------------------------------------------------


def test_second_node_in_the_same_directory_is_rejected(kind: str, tmp_path: Path) -> None:
    options = ["--cluster-enabled", "yes", "--save", "", "--dir", str(tmp_path)]
    with ServerRun(kind, tmp_path, "--port", str(free_port()), *options).wait_until_ready() as first:
        before = (tmp_path / "nodes.conf").read_text()
        with ServerRun(kind, tmp_path, "--port", str(free_port()), *options) as second:
            assert second.wait_for_exit() == 1
            assert "already used by a different" in second.text()
        assert (tmp_path / "nodes.conf").read_text() == before
        first.process.kill()  # The lock is released even if the process is killed.
        first.wait_for_exit()
        with ServerRun(kind, tmp_path, "--port", str(free_port()), *options).wait_until_ready() as third:
            assert third.stop() == 0


def test_corrupt_nodes_conf_stops_startup(tmp_path: Path) -> None:
    """The error gives the line and the reason, and the file is left unchanged."""
    port = free_port()
    options = ["--port", str(port), "--cluster-enabled", "yes"]
    with ServerRun("hashslot", tmp_path, *options).wait_until_ready() as run:
        run.stop()
    path = tmp_path / "nodes.conf"
    whole = path.read_text()
    assert whole.splitlines()[-1].startswith("vars currentEpoch")
    for damaged, line in [
        ("nonsense\n" + whole, "line 1"),
        (whole.replace("myself,master", "myself,mister"), "line 1"),
        (whole.replace("connected", "connected 0-99999"), "line 1"),
        (whole.replace(" 0 connected", " x connected"), "line 1"),
        (whole[: len(whole) // 2], "line"),
    ]:
        assert damaged != whole
        path.write_text(damaged)
        with ServerRun("hashslot", tmp_path, *options) as run:
            assert run.wait_for_exit() == 1, run.text()
            assert "corrupted cluster config file" in run.text() and str(path) in run.text()
            assert line in run.text() and "Traceback" not in run.text(), run.text()
        assert path.read_text() == damaged
    for whole_enough in (whole, whole.rstrip("\n"), whole.splitlines()[0], "\ufeff" + whole.replace("\n", "\r\n")):
        path.write_text(whole_enough)
        with ServerRun("hashslot", tmp_path, *options).wait_until_ready() as run:
            assert client_of(port).execute_command("CLUSTER", "MYID").decode() == whole.split()[0]


# Connections ----------------------------------------------------------------------------------------------------------


@pytest.fixture
def running(kind: str, tmp_path: Path) -> Iterator[tuple[ServerRun, int]]:
    port = free_port()
    with ServerRun(kind, tmp_path, "--port", str(port), "--bind", "127.0.0.1", "--save", "").wait_until_ready() as run:
        yield run, port


def test_unix_socket(kind: str, tmp_path: Path, tmp_path_factory: pytest.TempPathFactory) -> None:
    path = tmp_path_factory.mktemp("s") / "node.sock"  # Redis 7.0 truncates a long path in CLIENT INFO.
    path.write_text("left behind by a crash")
    options = ["--port", "0", "--unixsocket", str(path), "--unixsocketperm", "700", "--save", ""]
    with ServerRun(kind, tmp_path, *options) as run:
        until(lambda: stat.S_ISSOCK(path.stat().st_mode), "a socket")
        with redis.Redis(unix_socket_path=str(path)) as client:
            until(client.ping, "answering")
            assert client.set("x", "1") and client.get("x") == b"1"
            assert client.client_info()["addr"] == f"{path}:0"
        assert stat.S_IMODE(path.stat().st_mode) == 0o700
        assert run.stop() == 0
        assert not path.exists()


def test_maxclients(running: tuple[ServerRun, int]) -> None:
    _, port = running
    with client_of(port) as first:
        assert first.config_set("maxclients", 3)
        with contextlib.ExitStack() as opened:
            kept = [opened.enter_context(socket.create_connection(("127.0.0.1", port))) for _ in range(2)]
            for one in kept:
                one.sendall(b"PING\r\n")
                assert one.recv(100) == b"+PONG\r\n"
            with socket.create_connection(("127.0.0.1", port)) as refused:
                assert refused.makefile("rb").read() == b"-ERR max number of clients reached\r\n"
        assert first.info("stats")["rejected_connections"] == 1
        until(lambda: first.info("clients")["connected_clients"] == 1, "rid of the two")
        with client_of(port) as again:
            assert again.ping()


def test_low_open_file_limit_reduces_maxclients(kind: str, tmp_path: Path) -> None:
    port = free_port()
    command = [*program(kind), "--port", str(port), "--dir", str(tmp_path), "--cluster-enabled", "yes"]
    limited = ["sh", "-c", 'ulimit -n 64 && exec "$@"', "sh", *command]
    with subprocess.Popen(limited, cwd=ROOT, stdout=subprocess.PIPE, text=True) as process:
        try:
            with client_of(port) as first, contextlib.ExitStack() as opened:
                until(first.ping, "answering")
                assert first.config_get("maxclients") == {"maxclients": "32"}
                with pytest.raises(redis.ResponseError, match="try with 32"):
                    first.config_set("maxclients", 33)
                clients = [opened.enter_context(socket.create_connection(("127.0.0.1", port))) for _ in range(40)]
                replies = [one.makefile("rb").readline() for one in clients[31:]]
                assert set(replies) == {b"-ERR max number of clients + cluster connections reached\r\n"}
                assert first.execute_command("CLUSTER ADDSLOTS", 1) and first.save()
        finally:
            process.terminate()
            output = process.communicate()[0]
    assert "maxclients has been reduced to 32" in output


def test_idle_clients_are_closed(running: tuple[ServerRun, int]) -> None:
    _, port = running
    with client_of(port) as busy, socket.create_connection(("127.0.0.1", port)) as idle:
        assert busy.config_set("timeout", 1)
        began = time.monotonic()
        idle.settimeout(0.2)
        while True:
            assert busy.ping(), "a client that is busy stays"
            try:
                assert idle.recv(1) == b""
                break
            except TimeoutError:
                if time.monotonic() - began > scale_timeout(10):
                    raise DeadlineExceeded("the idle client is still connected") from None
        assert time.monotonic() - began > 0.9


def test_tcp_keepalive_is_enabled_on_client_sockets(running: tuple[ServerRun, int]) -> None:
    """/proc/net/tcp shows a timer for a connection that has keepalive enabled."""
    run, port = running
    with client_of(port) as client:
        assert client.config_get("tcp-keepalive") == {"tcp-keepalive": "300"}
        with socket.create_connection(("127.0.0.1", port)) as one:
            own = one.getsockname()[1]
            one.sendall(b"PING\r\n")
            assert one.recv(100) == b"+PONG\r\n"
            assert timer_of(run.process.pid, port, own) == "02", "02 is the keep-alive timer"
        assert client.config_set("tcp-keepalive", 0)
        with socket.create_connection(("127.0.0.1", port)) as one:
            own = one.getsockname()[1]
            one.sendall(b"PING\r\n")
            assert one.recv(100) == b"+PONG\r\n"
            until(lambda: timer_of(run.process.pid, port, own) == "00", "no timer")


def timer_of(pid: int, local: int, remote: int) -> str:
    """Return the `tr` (active timer) column of /proc/net/tcp for the connection between these ports."""
    assert psutil.pid_exists(pid)
    for line in Path(f"/proc/{pid}/net/tcp").read_text().splitlines()[1:]:
        fields = line.split()
        if (int(fields[1].split(":")[1], 16), int(fields[2].split(":")[1], 16)) == (local, remote):
            return fields[5].split(":")[0]
    raise AssertionError("no such connection")


def test_sixteen_databases(running: tuple[ServerRun, int]) -> None:
    _, port = running
    for database in (0, 15):
        with client_of(port, db=database) as client:
            assert client.set("x", database)
    with client_of(port) as client:
        assert client.get("x") == b"0"
        assert {"db0", "db15"} == set(client.info("keyspace"))
        with pytest.raises(redis.ResponseError, match="DB index is out of range"):
            client.execute_command("SELECT", 16)
        with pytest.raises(redis.ResponseError, match="cluster support disabled"):
            client.execute_command("CLUSTER", "INFO")


_CONNECT_BEFORE_SHUTDOWN = """
import asyncio, sys
from hashslot.node.net.server import NodeServer
from hashslot.node.runtime.configuration import read_config
from hashslot.node.runtime.process import run_node

async def run(server):
    server.loop.create_task(server.loop.create_connection(asyncio.Protocol, "127.0.0.1", server.config.port))

NodeServer.run = run
sys.exit(run_node(read_config(sys.argv[1:])))
"""


def test_connection_attempt_at_shutdown_logs_no_error(tmp_path: Path) -> None:
    command = [sys.executable, "-c", _CONNECT_BEFORE_SHUTDOWN, "--port", str(free_port()), "--dir", str(tmp_path)]
    result = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=60, check=True)
    assert READY in result.stdout and result.stderr == "" and "Traceback" not in result.stdout
