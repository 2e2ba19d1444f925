"""Debugging scripts on a real node: the effect on other clients, which writes persist, and how a session ends."""

import os
import re
import shutil
import signal
import socket
import ssl
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import pytest

from tests.support.certificates import create_certificates
from tests.support.oracle.replies import RawConnection, ReplyTree
from tests.support.processes.ports import free_port
from tests.support.processes.servers import ServerProcess, start
from tests.support.tools import skip_or_fail

pytestmark = [pytest.mark.real, pytest.mark.skipif(not hasattr(os, "fork"), reason="scripts are debugged in a fork")]

SCRIPT = b"redis.call('set', KEYS[1], ARGV[1])\nredis.call('publish', 'news', 'x')\nreturn redis.call('get', KEYS[1])"
DEBUGGER_INPUT = "s\nprint\nlist\nrestart\ns\nbreak 3\nc\nc\n"
END = [ReplyTree("+", b"<endsession>")]


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ServerProcess]:
    with start("hashslot", tmp_path_factory.mktemp("node"), "--appendonly", "yes") as ours:
        yield ours


def start_debug_session(
    node: ServerProcess, mode: bytes, script: bytes = SCRIPT, wire: RawConnection | None = None
) -> RawConnection:
    """Return the connection of a client whose script has stopped at its first line."""
    wire = wire or RawConnection(node.port)
    assert wire.call(b"SCRIPT", b"DEBUG", mode).value == b"OK"
    assert wire.call(b"EVAL", script, b"1", b"k", b"v").value[0].value.startswith(b"* Stopped at 1")
    return wire


def list_session_pids(node: ServerProcess) -> list[int]:
    """Return the process IDs of all debugging sessions so far, from the node's log."""
    return [int(number) for number in re.findall(r"is debugging a script in process (\d+)", node.log_text())]


def is_process_alive(process: int) -> bool:
    try:
        os.kill(process, 0)
    except ProcessLookupError:
        return False
    return True


def test_forked_session_does_not_affect_other_clients_or_replicas(node: ServerProcess, tmp_path: Path) -> None:
    with start("hashslot", tmp_path, "--replicaof", f"127.0.0.1 {node.port}") as replica, node.client.pubsub() as news:
        replica.until_in_sync()
        news.subscribe("news")
        assert news.get_message(timeout=10)["type"] == "subscribe"
        node.client.set("k", "before")
        offset = node.info()["master_repl_offset"]
        with closing(start_debug_session(node, b"YES")) as wire:
            assert wire.call(b"c").value == END
            assert wire.read().value == b"v"
            with pytest.raises(ConnectionError):
                wire.read()
        assert node.client.get("k") == b"before"
        assert news.get_message() is None
        assert node.info()["master_repl_offset"] == offset
        node.client.set("k", "behind")
        replica.until_caught_up(node)
        assert replica.client.get("k") == b"behind"
        written = b"".join(file.read_bytes() for file in node.directory.glob("appendonlydir/*.incr.aof"))
        assert b"before" in written and b"behind" in written and b"$1\r\nv\r\n" not in written
        assert node.info("stats")["total_forks"] == 1


def test_two_clients_debug_at_the_same_time(node: ServerProcess) -> None:
    with closing(start_debug_session(node, b"YES")) as one, closing(start_debug_session(node, b"YES")) as other:
        for wire in (one, other):
            assert wire.call(b"s").value[:2] == [ReplyTree("+", b"<redis> set k v"), ReplyTree("+", b'<reply> "+OK"')]
            assert wire.call(b"c").value == END


def test_sync_session_blocks_other_clients_and_keeps_its_writes(node: ServerProcess) -> None:
    node.client.set("k", "before")
    with closing(start_debug_session(node, b"SYNC")) as wire, ThreadPoolExecutor(1) as pool:
        waiting = pool.submit(node.client.get, "k")
        assert wire.call(b"s").value[0].value == b"<redis> set k v"
        assert not waiting.done()
        assert wire.call(b"c").value == END
        assert wire.read().value == b"v"
        assert waiting.result(10) == b"v"
        with pytest.raises(ConnectionError):
            wire.read()


def test_earlier_replies_come_first(node: ServerProcess) -> None:
    with closing(RawConnection(node.port)) as wire:
        assert wire.call(b"SCRIPT", b"DEBUG", b"YES").value == b"OK"
        wire.socket.sendall(b"PING\r\nEVAL 'return 1' 0\r\n")
        assert wire.read().value == b"PONG"
        assert wire.read().value[0].value.startswith(b"* Stopped at 1")


@pytest.mark.parametrize("script", [SCRIPT, b"while true do\nend"], ids=["short", "endless"])
def test_disconnect_ends_the_session(node: ServerProcess, script: bytes) -> None:
    node.client.config_set("busy-reply-threshold", 100)
    start_debug_session(node, b"YES", script).close()
    process = list_session_pids(node)[-1]
    node.until(lambda: not is_process_alive(process), "without that process")
    start_debug_session(node, b"SYNC", script).close()
    assert node.client.ping()


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGKILL])
def test_node_exit_ends_its_sessions(tmp_path: Path, number: signal.Signals) -> None:
    with start("hashslot", tmp_path) as ours, closing(start_debug_session(ours, b"YES")) as wire:
        process = list_session_pids(ours)[-1]
        ours.kill(number)
        assert number == signal.SIGTERM or wire.read().value == END
        ours.until(lambda: not is_process_alive(process), "without that process")


def test_signal_ends_a_sync_session(tmp_path: Path) -> None:
    with start("hashslot", tmp_path) as ours, closing(start_debug_session(ours, b"SYNC")) as wire:
        ours.kill(signal.SIGTERM)
        assert wire.read().value == END


@pytest.mark.parametrize("mode", [b"YES", b"SYNC"])
def test_session_works_over_tls(tmp_path: Path, mode: bytes) -> None:
    good, port = create_certificates(tmp_path), free_port()
    context = ssl.create_default_context(cafile=good.authority)
    with start("hashslot", tmp_path, *good.build_server_options(port)) as ours, closing(RawConnection(port)) as wire:
        wire.socket = context.wrap_socket(wire.socket, server_hostname="127.0.0.1")
        start_debug_session(ours, mode, wire=wire)
        assert wire.call(b"s").value[0].value == b"<redis> set k v"
        assert wire.call(b"c").value == END
        assert wire.read().value == b"v"
        assert ours.client.get("k") == (b"v" if mode == b"SYNC" else None)


def test_session_works_over_a_unix_socket(tmp_path: Path) -> None:
    path = str(tmp_path / "socket")
    with start("hashslot", tmp_path, "--unixsocket", path) as ours, closing(RawConnection(ours.port)) as wire:
        wire.socket.close()
        wire.socket = socket.socket(socket.AF_UNIX)
        wire.socket.connect(path)
        start_debug_session(ours, b"YES", wire=wire)
        assert wire.call(b"c").value == END
        assert wire.read().value == b"v"


def test_redis_cli_ldb_can_debug_a_script(node: ServerProcess, tmp_path: Path) -> None:
    program = shutil.which("redis-cli")
    if program is None:
        skip_or_fail("redis-cli is missing: apt-get install redis-tools")
    file = tmp_path / "script.lua"
    file.write_bytes(SCRIPT)
    with start("redis", tmp_path) as real:
        for mode in ("--ldb", "--ldb-sync-mode"):
            outputs = [
                subprocess.run(
                    [program, "-p", str(server.port), mode, "--eval", str(file), "k", ",", "v"],
                    input=DEBUGGER_INPUT, capture_output=True, text=True, check=True, timeout=60,
                ).stdout
                for server in (real, node)
            ]  # fmt: skip
            assert outputs[0] == outputs[1]
            assert "stop reason = break point" in outputs[0]
