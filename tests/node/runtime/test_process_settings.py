"""Settings that affect the process and its sockets, compared with redis-server."""

import os
import re
import signal
import socket
from pathlib import Path

import pytest
import redis

from hashslot.node.base.cpu_affinity import parse_cpu_list
from tests.support.processes.polling import until
from tests.support.processes.ports import free_port
from tests.support.processes.server_run import ServerRun, client_of
from tests.support.processes.servers import program, start

pytestmark = pytest.mark.real


@pytest.fixture(params=["hashslot", "redis"])
def kind(request: pytest.FixtureRequest) -> str:
    program(request.param)
    return str(request.param)


def responds_to_ping(port: int, host: str = "127.0.0.1") -> bool:
    with socket.socket() as plain:
        plain.settimeout(5)
        if plain.connect_ex((host, port)):
            return False
        plain.sendall(b"PING\r\n")
        return plain.recv(100) == b"+PONG\r\n"


def test_port_can_be_changed_at_runtime(kind: str, tmp_path: Path) -> None:
    """Existing connections stay open. A port in use is rejected, and the node keeps its current one."""
    with start(kind, tmp_path) as server:
        old, new = server.port, free_port()
        server.client.set("x", "1")
        assert server.client.config_set("port", new)
        assert server.client.get("x") == b"1"
        until(lambda: responds_to_ping(new), "listening there")
        assert not responds_to_ping(old)
        with socket.socket() as taken:
            taken.bind(("127.0.0.1", 0))
            taken.listen()
            with pytest.raises(redis.ResponseError, match=r"argument 'port'.*Unable to listen on this port"):
                server.client.config_set("port", taken.getsockname()[1])
        assert server.client.config_get("port") == {"port": str(new)} and responds_to_ping(new)
        with client_of(new) as again:
            assert again.config_set("port", old)
            until(lambda: responds_to_ping(old), "back")


def test_bind_addresses_can_be_changed_at_runtime(kind: str, tmp_path: Path) -> None:
    with start(kind, tmp_path) as server:
        assert not responds_to_ping(server.port, "127.0.0.2")
        assert server.client.config_set("bind", "127.0.0.2 127.0.0.1")
        until(lambda: responds_to_ping(server.port, "127.0.0.2") and responds_to_ping(server.port), "listening on both")
        with pytest.raises(redis.ResponseError, match=r"argument 'bind'.*Failed to bind to specified addresses"):
            server.client.config_set("bind", "999.1.1.1")
        assert server.client.config_get("bind") == {"bind": "127.0.0.2 127.0.0.1"}
        if kind == "hashslot":  # redis-server 7.0 stops listening after the failed change.
            until(lambda: responds_to_ping(server.port), "listening as before")


def test_bind_source_addr_is_used_for_outgoing_connections(tmp_path: Path) -> None:
    with start("hashslot", tmp_path) as primary, start("hashslot", tmp_path) as replica:
        with pytest.raises(redis.ResponseError, match="bind-source-addr"):
            replica.client.config_set("bind-source-addr", "999.1.1.1")
        replica.client.config_set("bind-source-addr", "127.0.0.3")
        replica.client.replicaof("127.0.0.1", primary.port)
        replica.until_in_sync()
        assert primary.info()["slave0"]["ip"] == "127.0.0.3"


def test_startup_fails_without_any_listener(kind: str, tmp_path: Path) -> None:
    with ServerRun(kind, tmp_path, "--port", "0", "--save", "") as run:
        assert run.wait_for_exit() == 1
        assert "Configured to not listen anywhere, exiting" in run.text()


def test_systemd_is_notified(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    path = tmp_path / "notify"
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind(str(path))
        manager.settimeout(20)
        monkeypatch.setenv("NOTIFY_SOCKET", str(path))
        options = ("--port", str(free_port()), "--save", "", "--supervised", "systemd", "--daemonize", "yes")
        with ServerRun("hashslot", tmp_path, *options) as run:
            assert b"READY=1" in manager.recv(1000)
            assert run.process.poll() is None, "what is supervised stays in the foreground"
            assert run.stop() == 0
            assert b"STOPPING=1" in manager.recv(1000)


def test_settings_without_effect_are_logged_at_startup(tmp_path: Path) -> None:
    options = ("--port", str(free_port()), "--io-threads", "4", "--hz", "10", "--lazyfree-lazy-user-flush", "yes")
    with ServerRun("hashslot", tmp_path, *options).wait_until_ready() as run:
        named = [line for line in run.text().splitlines() if "without effect" in line]
        assert len(named) == 1 and named[0].endswith(": io-threads, lazyfree-lazy-user-flush")


_STAMPS = {
    "legacy": r"\d\d \w{3} \d{4} [\d:]{8}\.\d{3}",
    "iso8601": r"[\d-]{10}T[\d:]{8}\.\d{3}[+-]\d\d:\d\d",
    "milliseconds": r"\d{13}",
}


@pytest.mark.parametrize("kind", ["hashslot", "valkey"])
def test_log_formats_can_be_changed_at_runtime(kind: str, tmp_path: Path) -> None:
    with start(kind, tmp_path) as server:
        for stamps, stamp in _STAMPS.items():
            for form in ("logfmt", "json", "legacy"):
                server.client.config_set("log-format", form)
                server.client.config_set("log-timestamp-format", stamps)
                server.client.save()
                line = next(line for line in reversed(server.log_text().splitlines()) if "DB saved on disk" in line)
                pid, text = server.process.pid, "DB saved on disk"
                expected = {
                    "logfmt": f'pid={pid} role=primary timestamp="{stamp}" level=notice message="{text}"',
                    "json": f'{{"pid":{pid},"role":"primary","timestamp":"{stamp}","level":"notice","message":"{text}"}}',
                    "legacy": rf"{pid}:M {stamp} \* {text}",
                }[form]
                assert re.fullmatch(expected, line), line


def test_renamed_commands_work_and_replicate(kind: str, tmp_path: Path) -> None:
    """A primary and a replica with different `rename-command` settings still replicate correctly."""
    (tmp_path / "redis.conf").write_text(
        'rename-command FLUSHALL ""\nrename-command APPEND put\nrename-command STRLEN APPEND\nrename-command CONFIG Admin\n'
    )
    with start(kind, tmp_path, file=tmp_path / "redis.conf") as server, start("hashslot", tmp_path) as replica:
        run = server.client.execute_command
        replica.client.replicaof("127.0.0.1", server.port)
        replica.until_in_sync()
        for gone in (("FLUSHALL",), ("flushall", "ASYNC"), ("STRLEN", "x"), ("CONFIG", "GET", "port"), ("config",)):
            with pytest.raises(redis.ResponseError, match=f"unknown command '{gone[0]}'"):
                run(*gone)
        assert run("Put", "x", "abc") == run("APPEND", "x") == run("append", "x") == 3
        assert run("ADMIN", "GET", "port") == {b"port": str(server.port).encode()}
        assert run("EVAL", "return {redis.call('append', 'x'), redis.pcall('flushall')['err']}", 1, "x")[0] == 3
        assert server.client.get("x") == b"abc", "a script knows no more than its client"
        with server.client.pipeline() as transaction:
            transaction.execute_command("PUT", "y", "de")
            transaction.execute_command("APPEND", "y")
            assert transaction.execute() == [2, 2]
        if kind == "hashslot":  # redis-server propagates the renamed names, which the replica does not know.
            replica.until_caught_up(server)
            assert replica.client.mget("x", "y") == [b"abc", b"de"]
            replica.client.replicaof("NO", "ONE")
            run("REPLICAOF", "127.0.0.1", replica.port)
            server.until(lambda: server.info().get("master_link_status") == "up", "in sync")
            replica.client.flushall()
            replica.client.append("z", "fghi")
            server.until(lambda: run("APPEND", "z") == 4, "replicated")
            assert server.client.get("x") is None


@pytest.mark.parametrize(
    ("lines", "reason"),
    [
        ("rename-command NOSUCH x", "No such command in rename-command"),
        ("rename-command GET SET", "Target command name already exists"),
        ('rename-command GET ""\nrename-command GET x', "No such command in rename-command"),
        ("rename-command GET x\nrename-command SET X", "Target command name already exists"),
    ],
)
def test_invalid_rename_command_stops_startup(kind: str, tmp_path: Path, lines: str, reason: str) -> None:
    (tmp_path / "redis.conf").write_text(lines + "\n")
    with ServerRun(kind, tmp_path, "redis.conf", "--port", str(free_port())) as run:
        assert run.wait_for_exit() == 1
        assert f">>> '{lines.splitlines()[-1]}'\n{reason}" in run.text()


@pytest.mark.parametrize(
    "head", ["POST / HTTP/1.1\r\nHost: here\r\n", "GET / HTTP/1.1\r\nHost: here\r\n", "post x\r\n", "*1\r\n$4\r\nPOST\r\n"]
)
def test_http_requests_cannot_run_commands(kind: str, tmp_path: Path, head: str) -> None:
    """Whether the body arrives with the headers or after them. The attempt is logged."""
    with start(kind, tmp_path) as server:
        server.client.set("x", "1")
        for chunks in ([head + "\r\nFLUSHALL\r\nSET y 1\r\n"], [head, "\r\nFLUSHALL\r\n"]):
            with socket.create_connection(("127.0.0.1", server.port)) as browser:
                browser.settimeout(10)
                try:
                    for chunk in chunks:
                        browser.sendall(chunk.encode())
                    while browser.recv(1000):
                        pass
                except ConnectionError:
                    pass
            assert server.client.get("x") == b"1" and server.client.get("y") is None
        assert server.log_text().count("Possible SECURITY ATTACK detected") == 1


def test_server_cpulist_sets_the_cpu_affinity(tmp_path: Path) -> None:
    assert parse_cpu_list("0,2-7:2, 9-10") == {0, 2, 4, 6, 9, 10}
    for wrong in ("", "x", "1-", "1-5:0"):
        with pytest.raises(ValueError, match="not a CPU number"):
            parse_cpu_list(wrong)
    allowed = sorted(os.sched_getaffinity(0))
    with start("hashslot", tmp_path, "--server_cpulist", str(allowed[-1])) as server:
        assert os.sched_getaffinity(server.process.pid) == {allowed[-1]}
    with start("hashslot", tmp_path, "--server_cpulist", "first") as server:
        assert "server_cpulist first has no effect" in server.log_text()


def test_unix_socket_gets_the_configured_group_and_permissions(tmp_path: Path) -> None:
    path, group = tmp_path / "node.sock", os.getgroups()[0] if os.getgroups() else os.getgid()
    options = ["--port", "0", "--unixsocket", str(path), "--unixsocketperm", "770", "--save", "", "--unixsocketgroup"]
    with ServerRun("hashslot", tmp_path, *options, str(group)).wait_until_ready() as run:
        assert (path.stat().st_gid, path.stat().st_mode & 0o777) == (group, 0o770)
        assert run.stop(signal.SIGTERM) == 0
    with ServerRun("hashslot", tmp_path, *options, "no-such-group") as run:
        assert run.wait_for_exit() == 1 and "no-such-group" in run.text() and "Traceback" not in run.text()
