"""A node listens before it has imported its code, exactly where it will serve, and announces readiness only later."""

import signal
import socket
import subprocess
import sys
from contextlib import contextmanager

import psutil
import pytest

from tests.support.processes.polling import until
from tests.support.processes.ports import free_port, is_listening
from tests.support.processes.server_run import READY, ServerRun, client_of

pytestmark = pytest.mark.real

_STOP_AT_HEAVY_IMPORTS = """
import sys

class Gate:
    def find_spec(self, name, *_):
        if name in ("asyncio", "click", "logging", "msgspec", "hashslot.node.native.core"):
            sys.meta_path[0] = sys.meta_path[1]
            print("stopped", flush=True)
            sys.stdin.readline()

sys.meta_path.insert(0, Gate())
from hashslot.__main__ import main, run_server
main() if sys.argv[1] == "node" else run_server()
"""


@contextmanager
def start_until_heavy_imports(directory, *arguments):
    """Yield a node that has printed nothing, and waits before its first heavy import until its input is closed."""
    command = [sys.executable, "-c", _STOP_AT_HEAVY_IMPORTS, *map(str, arguments)]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    with subprocess.Popen(command, cwd=directory, text=True, **pipes) as node:
        try:
            assert node.stdout.readline() == "stopped\n"
            yield node
        finally:
            node.kill()


def list_listening_addresses(node):
    return {tuple(each.laddr) for each in psutil.Process(node.pid).net_connections() if each.status == psutil.CONN_LISTEN}


@pytest.mark.parametrize(("program", "engine"), [(["node"], ""), ([], "0")])
def test_request_sent_before_the_imports_is_answered_after_the_ready_line(tmp_path, monkeypatch, program, engine):
    monkeypatch.setenv("HASHSLOT_NATIVE", engine)
    port, log = free_port(), tmp_path / "log"
    options = ["--port", port, "--cluster-enabled", "yes", "--cluster-port", free_port(), "--logfile", log]
    with (
        start_until_heavy_imports(tmp_path, *program, *options) as node,
        socket.create_connection(("127.0.0.1", port)) as client,
    ):
        client.sendall(b"PING\r\n")
        assert not log.exists()
        node.stdin.close()
        assert client.recv(100) == b"+PONG\r\n"
        assert READY in log.read_text()


def test_early_client_never_sees_a_dataset_that_has_not_been_loaded(tmp_path):
    port = free_port()
    with ServerRun("hashslot", tmp_path, "--port", str(port)).wait_until_ready(), client_of(port) as writer:
        writer.mset({f"key{number}": number for number in range(1000)})
        writer.save()
    with (
        start_until_heavy_imports(tmp_path, "--port", port) as node,
        socket.create_connection(("127.0.0.1", port)) as client,
    ):
        client.sendall(b"DBSIZE\r\n")
        node.stdin.close()
        assert client.recv(100).startswith((b":1000\r\n", b"-LOADING"))


def test_early_ports_follow_the_environment_the_files_and_the_options(tmp_path, monkeypatch):
    tls_port = free_port()
    monkeypatch.setenv("HASHSLOT_DEFAULT_SETTINGS", "bind 127.0.0.1")
    (tmp_path / "redis.conf").write_text(f"port {free_port()}\ninclude tls.conf\n")
    (tmp_path / "tls.conf").write_text(f"tls-port {tls_port}\n")
    with start_until_heavy_imports(tmp_path, "node", "redis.conf", "--port", 0) as node:
        assert list_listening_addresses(node) == {("127.0.0.1", tls_port)}


def test_process_that_starts_a_daemon_opens_no_port(tmp_path):
    with start_until_heavy_imports(tmp_path, "--port", free_port(), "--daemonize", "yes") as node:
        assert not list_listening_addresses(node)


def test_port_in_use_is_reported_in_the_log(tmp_path):
    port = free_port()
    with (
        socket.create_server(("127.0.0.1", port)),
        start_until_heavy_imports(tmp_path, "--port", port, "--logfile", "log") as node,
    ):
        node.stdin.close()
        assert node.wait() == 1
    assert f"127.0.0.1:{port} (TCP): Address already in use" in (tmp_path / "log").read_text()


def test_starting_node_ignores_sighup_and_exits_cleanly_on_sigterm(tmp_path):
    with start_until_heavy_imports(tmp_path, "--port", free_port()) as node:
        node.send_signal(signal.SIGHUP)
        node.terminate()
        node.stdin.close()
        assert node.wait() == 0
    assert not list(tmp_path.iterdir())


def test_server_without_the_port_takes_no_lock_from_the_starting_server_that_has_it(tmp_path):
    options = ["--port", port := free_port(), "--cluster-enabled", "yes", "--appendonly", "yes"]
    with start_until_heavy_imports(tmp_path, *options) as first, start_until_heavy_imports(tmp_path, *options) as second:
        assert "Address already in use" in second.communicate()[0]
        assert second.returncode == 1
        assert not list(tmp_path.iterdir())
        first.stdin.close()
        with client_of(port) as client:
            assert client.info()["process_id"] == first.pid


def test_port_that_is_freed_during_the_imports_is_used(tmp_path):
    port = free_port()
    with socket.create_server(("127.0.0.1", port)) as other, start_until_heavy_imports(tmp_path, "--port", port) as node:
        other.close()
        node.stdin.close()
        assert any(READY in line for line in node.stdout)
        with client_of(port) as client:
            assert client.ping()


def test_node_with_closed_streams_serves_and_exits_cleanly(tmp_path):
    port = free_port()
    command = ["sh", "-c", f'exec "$0" -m hashslot node --port {port} <&- >&- 2>&-', sys.executable]
    with subprocess.Popen(command, cwd=tmp_path) as node:
        try:
            until(lambda: is_listening(port), "listening")
            with client_of(port) as client:
                assert client.ping()
        finally:
            node.terminate()
    assert node.returncode == 0
