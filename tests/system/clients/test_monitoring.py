"""Monitoring tools: the commands that they send, taken from their source code, are answered as by a real server."""

import re
import shutil
import signal
import subprocess
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from hashslot.node.base import logs
from tests.support.processes.polling import until
from tests.support.processes.ports import free_port
from tests.support.processes.servers import ServerProcess, start
from tests.support.tools import skip_or_fail

pytestmark = pytest.mark.real

REDIS_INSIGHT = """
INFO | INFO server | CLUSTER INFO | SENTINEL MASTERS | MODULE LIST | CONFIG GET databases | ACL WHOAMI | DBSIZE
CLIENT LIST | SLOWLOG GET 50 | SLOWLOG LEN | CONFIG GET slowlog* | INFO keyspace | SCAN 0 MATCH * COUNT 500 | TYPE k
TTL k | MEMORY USAGE k SAMPLES 0 | MEMORY USAGE l | STRLEN k | GETRANGE k 0 5 | OBJECT ENCODING l | LRANGE l 0 10 | MONITOR
"""
"""Commands from RedisInsight's database overview, key browser, slow log page and profiler."""
VALKEY_ADMIN = """
INFO | INFO server | INFO CPU | CLUSTER SLOTS | CONFIG GET databases | CONFIG GET maxmemory-policy | MEMORY STATS | DBSIZE
CONFIG GET cluster-slot-stats-enabled | COMMANDLOG GET 50 slow | COMMANDLOG GET 50 large-reply | TYPE k | TTL k
COMMANDLOG GET 50 large-request | SCAN 0 COUNT 100 | MEMORY USAGE k SAMPLES 5 | OBJECT FREQ k | GETRANGE k 0 15
CLUSTER SLOT-STATS ORDERBY CPU-USEC LIMIT 50 | CLIENT INFO | PING | MONITOR
"""
"""The corresponding commands from Valkey Admin, plus those that its collector sends to each node."""


def start_with_data(kind: str, directory: Path, *options: str) -> ServerProcess:
    server = start(kind, directory, "--slowlog-log-slower-than", "0", *options)
    server.client.set("k", "some value", ex=1000)
    server.client.rpush("l", *range(5))
    return server


def describe_shape(reply: Any) -> Any:
    """Return the type of `reply`, including the element type of a list of lists."""
    if isinstance(reply, list):
        return ["list", describe_shape(reply[0])] if reply and isinstance(reply[0], list) else "list"
    return type(reply).__name__


@pytest.mark.parametrize(("requests", "real"), [(REDIS_INSIGHT, "redis8"), (VALKEY_ADMIN, "valkey")])
def test_gui_tool_commands_get_the_same_reply_types_as_on_a_real_server(requests: str, real: str, tmp_path: Path) -> None:
    def collect_shapes(kind: str) -> dict[str, Any]:
        seen = {}
        with start_with_data(kind, tmp_path) as server, server.connect(protocol=2, single_connection_client=True) as client:
            for line in requests.replace("\n", "|").split("|"):
                if args := line.split():
                    client.connection.send_command(*args)
                    try:
                        seen[line.strip()] = describe_shape(client.connection.read_response())
                    except Exception as error:
                        seen[line.strip()] = str(error).split("'")[0]
        return seen

    assert collect_shapes("hashslot") == collect_shapes(real)


def test_gui_tools_can_detect_json_and_probabilistic_types(tmp_path: Path) -> None:
    with start("hashslot", tmp_path) as server:
        ask = server.client.execute_command
        assert {module[b"name"] for module in ask("MODULE", "LIST")} >= {b"ReJSON", b"bf"}
        found = ask("COMMAND INFO", "JSON.TYPE", "bf.add", "ft.search", "ts.add", "graph.query")
        assert [one is not None for one in found] == [True, True, True, True, False]


def test_info_has_the_fields_that_datadog_reads(tmp_path: Path) -> None:
    with start_with_data("hashslot", tmp_path) as server:
        client = server.client
        info, longest = client.info(), int(client.config_get("slowlog-max-len")["slowlog-max-len"])
        fields = "used_cpu_sys used_cpu_user keyspace_hits keyspace_misses total_commands_processed used_memory maxmemory"
        fields += " mem_fragmentation_ratio used_memory_peak used_memory_rss connected_clients instantaneous_ops_per_sec"
        assert all(isinstance(info[name], int | float) for name in fields.split())
        assert info["db0"]["keys"] == 2 and info["db0"]["expires"] == 1 and info["role"] == "master"
        assert client.config_get("maxclients") and {one["name"] for one in client.client_list()} == {""}
        slow = client.slowlog_get(longest)
        assert {entry["command"].split()[0] for entry in slow} >= {b"SET", b"RPUSH"}
        assert all(entry["duration"] >= 0 and entry["start_time"] > 0 for entry in slow)
        assert client.info("commandstats")["cmdstat_set"]["usec_per_call"] > 0


@contextmanager
def exporter(server: ServerProcess) -> Iterator[str]:
    """Run redis_exporter against `server`, and yield its metrics page."""
    program = shutil.which("prometheus-redis-exporter")
    if program is None:
        skip_or_fail("redis_exporter is missing: apt-get install prometheus-redis-exporter")
    port = free_port()
    options = ["-redis.addr", f"redis://127.0.0.1:{server.port}", "-web.listen-address", f"127.0.0.1:{port}"]
    options += ["-include-system-metrics", "-export-client-list", "-check-keys", "k*"]
    running = subprocess.Popen([program, *options], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    found: list[str] = []

    def scraped() -> bool:
        with urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics", timeout=10) as page:
            found.append(page.read().decode())
        return True

    try:
        until(scraped, "scraped")
        yield found[-1]
    finally:
        running.kill()
        running.wait()


def test_redis_exporter_reports_the_same_metrics_as_for_redis_server(tmp_path: Path) -> None:
    def metrics(kind: str) -> tuple[set[str], str]:
        with start_with_data(kind, tmp_path) as server, exporter(server) as page:
            return set(re.findall(r"^redis_\w+", page, re.MULTILINE)), page

    (ours, page), (theirs, _) = metrics("hashslot"), metrics("redis")
    assert len(theirs) > 100 and theirs - ours <= {"redis_errors_total"}  # No errors occurred.
    assert "\nredis_up 1\n" in page and '\nredis_exporter_last_scrape_error{err=""} 0\n' in page


def test_crash_writes_a_stack_trace_to_the_log(tmp_path: Path) -> None:
    with start("hashslot", tmp_path, "--logfile", "log") as server:
        server.kill(signal.SIGSEGV)
        server.process.wait(20)
        text = (server.directory / "log").read_text()
    assert "Segmentation fault" in text and "process.py" in text


def test_syslog_receives_the_log_lines(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    import logging
    import socket

    path = tmp_path / "syslog"
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as system:
        system.bind(str(path))
        system.settimeout(10)
        monkeypatch.setattr(logs, "SYSTEM_LOGS", (str(path),))
        monkeypatch.setattr(logging.getLogger("hashslot"), "handlers", [])
        monkeypatch.setattr(logging.getLogger("hashslot"), "propagate", True)
        logs.set_up(str(tmp_path / "log"), "notice", lambda: "M", ("node-7", "local3"))
        logging.getLogger("hashslot").warning("the disk is full")
        line = system.recv(1000).rstrip(b"\0")
        for handler in list(logging.getLogger("hashslot").handlers):
            handler.close()
    warning, local3 = 4, 19
    assert line.startswith(b"<%d>node-7[" % (local3 * 8 + warning)) and line.endswith(b"]: the disk is full")


def test_dropped_bus_packets_are_counted_as_received(tmp_path: Path) -> None:
    options = ("--cluster-enabled", "yes", "--cluster-node-timeout", "1000", "--enable-debug-command", "yes")
    with start("hashslot", tmp_path, *options) as one, start("hashslot", tmp_path, *options) as other:

        def pings() -> int:
            return int(one.client.cluster("info").get("cluster_stats_messages_ping_received", 0))

        other.client.cluster("meet", "127.0.0.1", one.port)
        until(lambda: pings() > 0, "pings come")
        one.client.execute_command("DEBUG", "DROP-CLUSTER-PACKET-FILTER", 0)
        before = pings()
        until(lambda: pings() > before, "pings are counted")
