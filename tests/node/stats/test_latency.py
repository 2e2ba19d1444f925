"""LATENCY: latency events and per-command histograms."""

import random
from pathlib import Path
from typing import Any

import pytest

from hashslot.node.protocol.histogram import LatencyHistogram
from tests.support.harness import START_MS, Harness
from tests.support.processes.servers import start

MONITORED = {"latency-monitor-threshold": "10"}
NOW_S = START_MS // 1000


def test_events_at_or_above_the_threshold_are_sampled_once_per_second() -> None:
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


def test_graph_and_doctor_describe_the_samples() -> None:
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


def test_histogram_counts_each_duration_in_the_right_bucket() -> None:
    """Compared with a sorted list of the same durations."""
    rng = random.Random(5)
    histogram = LatencyHistogram()
    times = sorted(int(2 ** rng.uniform(0, 38)) for _ in range(3000))
    for ns in times:
        histogram.add(ns)
    assert histogram.total == len(times)
    for percent in (0, 1, 50, 90, 99, 99.9, 100):
        (propagated,) = histogram.compute_percentiles([percent])
        exact = min(times[max(1, int(percent / 100 * len(times) + 0.5)) - 1], (1 << 36) - 1)
        assert exact <= propagated <= exact * 1.04 + 1
    levels = histogram.compute_cumulative_counts()
    assert list(levels)[:12] == [1, 2, 4, 8, 16, 33, 66, 132, 264, 528, 1056, 2113]
    assert all(count == sum(ns < 1024 << at for ns in times) for at, count in enumerate(list(levels.values())[:25]))
    assert max(levels.values()) == len(times)
    histogram.clear()
    assert histogram.total == 0 and histogram.compute_percentiles([50]) == [] and histogram.compute_cumulative_counts() == {}


def test_command_latencies_are_reported() -> None:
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
    propagated = redis.run("INFO", "latencystats").text.decode()
    assert "latency_percentiles_usec_get:p50=5.119,p99=5.119,p99.9=5.119\r\n" in propagated
    redis.run("CONFIG", "SET", "latency-tracking-info-percentiles", "0 99.99")
    assert "_get:p0=5.119,p99.99=5.119\r\n" in redis.run("INFO", "latencystats").text.decode()
    redis.run("CONFIG", "SET", "latency-tracking", "no")
    assert redis.run("INFO", "latencystats").text == b"# Latencystats\r\n"


@pytest.mark.real
def test_replies_match_redis_server(tmp_path: Path) -> None:
    def observe(kind: str) -> Any:
        with start(kind, tmp_path, "--enable-debug-command", "yes") as server, server.connect(protocol=3) as client:
            execute = client.execute_command
            before = [execute("LATENCY", "LATEST"), execute("LATENCY", "HISTOGRAM", "set"), execute("LATENCY", "RESET", "x")]
            client.config_set("latency-monitor-threshold", 50)
            execute("DEBUG", "SLEEP", "0.06")
            ((event, _, last, worst),) = execute("LATENCY", "LATEST")
            times = execute("LATENCY", "HISTOGRAM", "debug")[b"debug"]
            assert 60 <= last <= worst and set(times) == {b"calls", b"histogram_usec"}
            shape = execute("LATENCY", "GRAPH", "command").splitlines()[2:]
            counts = list(times[b"histogram_usec"].values())
            return [before, event, times[b"calls"], counts, shape[:5], execute("LATENCY", "RESET")]

    assert observe("hashslot") == observe("redis8")
