"""Measures what the pytest fixtures cost: the plugin's import, whole tests, startup, resets and failures. Not a test.

    python -m tests.bench.fixtures [ROUNDS]

The fastest round is reported, because other load on the machine only makes rounds slower.
"""

import re
import resource
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

import redis.cluster  # noqa: F401  As applications do, whose tests these are.
from rich.console import Console

from hashslot import Cluster
from tests.bench.comparison import require
from tests.bench.tables import Cell, ResultTable, rate_against_target

_IMPORT = "import pytest, time; began = time.perf_counter(); import hashslot.plugin; print(time.perf_counter() - began)"
_SET_AND_GET = "client.set('a', 1); {fault}assert client.get('a') == b'1'"
_TESTS = {
    "fakeredis": ("", "client = __import__('fakeredis').FakeRedis(); " + _SET_AND_GET.format(fault=""), 300, 0),
    "redis_node": ("redis_node", "client = redis_node; " + _SET_AND_GET.format(fault=""), 300, 0),
    "redis_cluster": ("redis_cluster", "client = redis_cluster; " + _SET_AND_GET.format(fault=""), 300, 0),
    "redis_cluster and a kill": (
        "redis_cluster, redis_cluster_proc",
        "client = redis_cluster; " + _SET_AND_GET.format(fault="redis_cluster_proc.kill('a'); "),
        20,
        200,
    ),
}
"""For each kind of test: its fixtures, its body, how often it runs, and the target for its CPU time in ms."""
_COUNTER_TESTS = """
import pytest

@pytest.fixture
def fake():
    import fakeredis
    return fakeredis.FakeRedis(server=fakeredis.FakeServer())

@pytest.mark.parametrize("n", range({count}))
def test(n, {fixture}):
    assert [{fixture}.incr(f"k{{number}}") for number in range(5)] == [1] * 5
"""
_FURTHER_TESTS = 300


def measure_session_ms(fixture: str, count: int) -> float:
    """Return the wall-clock time of a pytest session in which `count` tests increment five keys through `fixture`."""
    with tempfile.TemporaryDirectory() as directory:
        (Path(directory) / "test_cost.py").write_text(_COUNTER_TESTS.format(fixture=fixture, count=count))
        command = [sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", "-p", "no:asyncio"]
        command += ["-p", "no:hashslot"] if fixture == "fake" else []
        return measure_best_ms(lambda: subprocess.run(command, cwd=directory, check=True, stdout=subprocess.DEVNULL), 1)


def compare_with_fakeredis(rounds: int) -> Iterator[list[Cell]]:
    """Yield the wall-clock time of the first and of each further `redis_cluster` test, relative to fakeredis."""
    sessions = [(fixture, count) for count in (1, 1 + _FURTHER_TESTS) for fixture in ("fake", "redis_cluster")]
    times = [[measure_session_ms(*session) for session in sessions] for _ in range(rounds)]
    fake_one, one, fake_many, many = map(min, zip(*times, strict=True))
    for what, took_ms, fake_ms in (
        ("pytest with one redis_cluster test", one, fake_one),
        ("each further redis_cluster test", (many - one) / _FURTHER_TESTS, (fake_many - fake_one) / _FURTHER_TESTS),
    ):
        require(min(took_ms, fake_ms) > 0, "the machine is too busy to time a test: stop its other work")
        yield [what, f"{fake_ms:.1f}", f"{took_ms:.1f}", f"{took_ms / fake_ms:.2f}"]


def measure_session_cpu_ms(fixtures: str, body: str, count: int) -> float:
    """Return the CPU time of a pytest session with `count` tests, including that of the launcher and all nodes."""
    with tempfile.TemporaryDirectory() as directory:
        source = f"import pytest\n@pytest.mark.parametrize('n', range({count}))\ndef test(n, {fixtures}):\n    {body}\n"
        (Path(directory) / "test_cost.py").write_text(source)
        before = resource.getrusage(resource.RUSAGE_CHILDREN)
        command = [sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", "-p", "no:asyncio"]
        subprocess.run(command, cwd=directory, check=True, stdout=subprocess.DEVNULL)
        after = resource.getrusage(resource.RUSAGE_CHILDREN)
    return (after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime) * 1000


def measure_test_cpu_ms(fixtures: str, body: str, count: int, rounds: int) -> float:
    """Return the CPU time that one more test adds to a session, with the reset that it needs."""
    short, long = (min(measure_session_cpu_ms(fixtures, body, tests) for _ in range(rounds)) for tests in (1, count + 1))
    return (long - short) / count


def measure_best_ms(action: Callable[[], object], rounds: int, before: Callable[[], object] = lambda: None) -> float:
    """Return the fastest of `rounds` runs of `action`, in ms. `before` runs untimed before each."""
    times = []
    for _ in range(rounds):
        before()
        began = time.perf_counter()
        action()
        times.append(time.perf_counter() - began)
    return min(times) * 1000


def build_row(label: str, took_ms: float, target_ms: float = 0) -> list[Cell]:
    """Return the row for one time, rated against `target_ms` unless that is 0."""
    form = ".1f" if took_ms < 100 else ",.0f"
    return [label, rate_against_target(took_ms, target_ms, form) if target_ms else format(took_ms, form)]


def measure_start_ms() -> float:
    """Return the time until six nodes are ready, in ms."""
    began = time.perf_counter()
    with Cluster():
        return (time.perf_counter() - began) * 1000


def measure_exploration_ms(fixture: str) -> float:
    """Return the time of a test that explores ten writes, with a client that has no timeout."""
    writes = "".join(f"        client.set('key{number}', 1)\n" for number in range(10))
    with tempfile.TemporaryDirectory() as directory:
        (Path(directory) / "test_cost.py").write_text(
            f"from hashslot import factories\nclient = factories.{fixture}(socket_timeout=None)\n"
            f"def test(client, {fixture}_proc):\n    with {fixture}_proc.explore():\n{writes}"
        )
        command = [sys.executable, "-m", "pytest", "-p", "no:cacheprovider", "-p", "no:asyncio", "--durations=0"]
        output = subprocess.check_output(command, cwd=directory, text=True)
    assert "at 10 requests" in output and " 1 passed in " in output, output
    return float(re.findall(r"([\d.]+)s call", output)[0]) * 1000


def measure_operations(rounds: int) -> Iterator[list[Cell]]:
    """Yield the wall-clock times of the import, explorations, startup, resets and faults."""
    command = [sys.executable, "-c", _IMPORT]
    yield build_row("import of the plugin", min(float(subprocess.check_output(command)) for _ in range(rounds)) * 1000)
    for fixture, target_ms in (("redis_node", 3000), ("redis_cluster", 15000)):
        yield build_row(f"exploring ten writes on {fixture}", measure_exploration_ms(fixture), target_ms)
    yield build_row("starting six nodes", min(measure_start_ms() for _ in range(rounds)))
    with Cluster() as cluster:
        client = cluster.get_client()

        def write(keys: int) -> Callable[[], None]:
            return lambda: [client.set(f"new{number}", 1) for number in range(keys)] and None

        def fill(data: Any) -> None:
            for number in range(500):
                data.set(f"string{number}", number)
                data.hset(f"hash{number}", mapping={"name": number, "price": number})

        yield build_row("reset after a test that wrote one key", measure_best_ms(cluster.reset, 40 * rounds, write(1)), 2)
        yield build_row("reset after a test that wrote 20 keys", measure_best_ms(cluster.reset, 40 * rounds, write(20)), 2)
        cluster.load(fill)
        yield build_row("reset to 1,000 seed keys after one write", measure_best_ms(cluster.reset, 40 * rounds, write(1)), 5)
        yield build_row(
            "reset to 1,000 seed keys after 20 writes", measure_best_ms(cluster.reset, 40 * rounds, write(20)), 5
        )
        for name in ("kill", "pause", "partition", "failover"):
            fail = getattr(cluster, name)
            yield build_row(f"{name}, until every node knows", measure_best_ms(partial(fail, "a"), rounds, cluster.reset))
        yield build_row("reset after a kill", measure_best_ms(cluster.reset, rounds, lambda: cluster.kill("a")))


def measure(rounds: int) -> list[ResultTable]:
    """Return the tables for whole tests and for single operations."""
    sessions = list(compare_with_fakeredis(rounds))
    costs = [
        build_row(name, measure_test_cpu_ms(fixtures, body, count, min(rounds, 3)), target_ms)
        for name, (fixtures, body, count, target_ms) in _TESTS.items()
    ]
    return [
        ResultTable("Elapsed time of tests, ms", ["", "with fakeredis instead", "hashslot", "ratio"], sessions),
        ResultTable("CPU time of one test, in pytest and all nodes together", ["test with", "ms"], costs),
        ResultTable("Elapsed time of single operations", ["", "ms"], list(measure_operations(rounds))),
    ]


if __name__ == "__main__":
    with Console(stderr=True).status("measuring the fixtures"):
        tables = measure(int(sys.argv[1]) if len(sys.argv) > 1 else 5)
    Console().print(*[table.to_rich_table() for table in tables])
