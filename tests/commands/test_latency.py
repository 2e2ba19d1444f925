"""LATENCY: what held the node up, and how long commands take."""

from __future__ import annotations

import random
from pathlib import Path
from typing import Any

import pytest

from hashslot.node.engine.histogram import LatencyHistogram
from tests.commands.harness import START_MS, Harness
from tests.servers import start

MONITORED = {"latency-monitor-threshold": "10"}
NOW_S = START_MS // 1000


def test_events_from_the_threshold_on_one_a_second() -> None:
    redis = Harness(settings=MONITORED)
    for ms in (9, 10, 30, 20):
        redis.node.latency.record("command", ms)
    redis.advance(3000)
    redis.node.latency.record("command", 12)
    redis.node.latency.record("expire-cycle", 15)
    assert redis.run("LATENCY", "HISTORY", "command") == [[NOW_S, 30], [NOW_S + 3, 12]]
    assert redis.run("LATENCY", "LATEST") == [[b"command", NOW_S + 3, 12, 30], [b"expire-cycle", NOW_S + 3, 15, 15]]
    assert redis.run("LATENCY", "HISTORY", "none") == []
    assert redis.run("LATENCY", "RESET", "command", "none") == 1 and redis.run("LATENCY", "RESET") == 1
    assert redis.run("LATENCY", "LATEST") == []


def test_slow_commands_are_events() -> None:
    redis = Harness(settings={"latency-monitor-threshold": "1"})
    redis.io.ticks_ns = iter(range(0, 10**12, 4_000_000)).__next__  # type: ignore[method-assign]
    redis.node.executor._ticks_ns = redis.io.ticks_ns
    redis.run("SET", "k", "v")
    redis.run("GET", "k")
    assert redis.run("LATENCY", "LATEST") == [[b"command", NOW_S, 4, 4], [b"fast-command", NOW_S, 4, 4]]


def test_a_graph_and_a_report() -> None:
    redis = Harness(settings=MONITORED)
    assert redis.error("LATENCY", "GRAPH", "command") == "ERR No samples available for event 'command'"
    assert "10 ms" in redis.run("LATENCY", "DOCTOR").text.decode()
    for ms in (21, 10, 5019):
        redis.node.latency.record("command", ms)
        redis.advance(3000)
    assert redis.run("LATENCY", "GRAPH", "command").text.decode() == (
        "command - high 5019 ms, low 10 ms (all time high 5019 ms)\n" + "-" * 80 + "\n  #\n  |\n  |\n__|\n   \n963\nsss\n"
    )
    report = redis.run("LATENCY", "DOCTOR").text.decode()
    assert "command: 3 times, every 3.0 s; 1683 ms on average, 5019 ms at worst" in report and "SLOWLOG GET" in report
    redis.run("CONFIG", "SET", "latency-monitor-threshold", 0)
    assert "latency-monitor-threshold" in redis.run("LATENCY", "DOCTOR").text.decode()


def test_each_time_is_counted_where_it_belongs() -> None:
    """Beside a sorted list of the same times."""
    draw = random.Random(5)
    spans = LatencyHistogram()
    times = sorted(int(2 ** draw.uniform(0, 38)) for _ in range(3000))
    for ns in times:
        spans.add(ns)
    assert spans.total == len(times)
    for percent in (0, 1, 50, 90, 99, 99.9, 100):
        (told,) = spans.compute_percentiles([percent])
        exact = min(times[max(1, int(percent / 100 * len(times) + 0.5)) - 1], (1 << 36) - 1)
        assert exact <= told <= exact * 1.04 + 1
    levels = spans.compute_cumulative_counts()
    assert list(levels)[:12] == [1, 2, 4, 8, 16, 33, 66, 132, 264, 528, 1056, 2113]
    assert all(count == sum(ns < 1024 << at for ns in times) for at, count in enumerate(list(levels.values())[:25]))
    assert max(levels.values()) == len(times)
    spans.clear()
    assert spans.total == 0 and spans.compute_percentiles([50]) == [] and spans.compute_cumulative_counts() == {}


def test_what_commands_take() -> None:
    redis = Harness()
    redis.run("CONFIG", "RESETSTAT")
    for _ in range(4):
        redis.run("GET", "k")
    redis.run("CLIENT", "ID")
    histogram = redis.run("LATENCY", "HISTOGRAM", "get", "nosuch", "CLIENT", "set")
    assert histogram == {
        b"get": {b"calls": 4, b"histogram_usec": {8: 4}},
        b"client|id": {b"calls": 1, b"histogram_usec": {8: 1}},
    }
    told = redis.run("INFO", "latencystats").text.decode()
    assert "latency_percentiles_usec_get:p50=5.119,p99=5.119,p99.9=5.119\r\n" in told
    redis.run("CONFIG", "SET", "latency-tracking-info-percentiles", "0 99.99")
    assert "_get:p0=5.119,p99.99=5.119\r\n" in redis.run("INFO", "latencystats").text.decode()
    redis.run("CONFIG", "SET", "latency-tracking", "no")
    assert redis.run("INFO", "latencystats").text == b"# Latencystats\r\n"


@pytest.mark.real
def test_beside_redis_server(tmp_path: Path) -> None:
    def found(kind: str) -> Any:
        with start(kind, tmp_path, "--enable-debug-command", "yes") as server, server.connect(protocol=3) as client:
            ask = client.execute_command
            before = [ask("LATENCY", "LATEST"), ask("LATENCY", "HISTOGRAM", "set"), ask("LATENCY", "RESET", "x")]
            client.config_set("latency-monitor-threshold", 50)
            ask("DEBUG", "SLEEP", "0.06")
            ((event, _, last, worst),) = ask("LATENCY", "LATEST")
            times = ask("LATENCY", "HISTOGRAM", "debug")[b"debug"]
            assert 60 <= last <= worst and set(times) == {b"calls", b"histogram_usec"}
            shape = ask("LATENCY", "GRAPH", "command").splitlines()[2:]
            counts = list(times[b"histogram_usec"].values())
            return [before, event, times[b"calls"], counts, shape[:5], ask("LATENCY", "RESET")]

    assert found("hashslot") == found("redis8")
