"""Measure the longest wait of a default RedisCluster client during routine events, beside Valkey.

    python -m tests.bench.disruption [--rounds 5] [--only failover,stop,crash,restart-all,slow-fsync] [--keys 300000]

Each cluster has three primaries with one replica each, the settings of docker-compose.yml, and disks on which an fsync
takes 8 ms (`fsync_delay.c`, which needs Linux and a C compiler). hashslot runs in both modes, and the ratio is that of
the asynchronous one. Every node is a new process, so a restart includes the start of Python and the loading of the AOF.
"""

import contextlib
import itertools
import logging
import signal
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass, replace
from pathlib import Path

import click
import redis
from redis.exceptions import RedisClusterException
from rich.console import Console

from tests.bench.comparison import require, rotate
from tests.bench.servers import HASHSLOT_NAMES, NAMES, OURS, find_real_server, prepare_hashslot
from tests.bench.tables import Cell, ResultTable, format_number, rate_against_target
from tests.support.processes.cluster import NODES, PRIMARIES, WAIT_S, Key, ProcessCluster, key_in_shard
from tests.support.processes.polling import until
from tests.support.processes.servers import ServerProgram, Spawn

KEYS = 300_000
FSYNC_MS = 8
_SLOW_FSYNC_MS = 3000
_SLOW_PERIOD_S = 7.0
_SETTINGS = {"appendonly": "yes", "shutdown-on-sigterm": "failover"}
_SYNCHRONOUS_SETTINGS = _SETTINGS | {"sync-eligible": "yes", "appendfsync": "always"}
_NODE_TIMEOUT_MS = 5000
_KEYS_PER_BATCH = 1000
_REQUEST_INTERVAL_S = 0.002
_RETRY_INTERVAL_S = 0.02
_MARGIN_S = 1.0
"""How long the client runs before an event, and after the cluster has recovered from it."""


class SlowDiskCluster(ProcessCluster):
    """Six nodes of `program`, whose fsyncs are delayed by the compiled `library`."""

    def __init__(self, directory: Path, program: ServerProgram, settings: dict[str, str], library: Path) -> None:
        kind = "hashslot" if program.name in HASHSLOT_NAMES else "valkey"
        super().__init__(directory, [kind] * NODES, formed_by="files", timeout_ms=_NODE_TIMEOUT_MS, settings=settings)
        self.program = program
        self._library = library
        for key in self.all:
            self.set_fsync_ms(key, FSYNC_MS)

    def _choose_spawn(self, key: Key) -> Spawn:
        variables = (f"LD_PRELOAD={self._library}", f"FSYNC_DELAY_FILE={self._get_delay_path(key)}")
        return replace(self.program, command=("env", *variables, *self.program.command)).spawn

    def _get_delay_path(self, key: Key) -> Path:
        return self.directory / f"{key}.fsync-ms"

    def set_fsync_ms(self, key: Key, delay_ms: int) -> None:
        self._get_delay_path(key).write_text(str(delay_ms))

    def fill(self, count: int) -> None:
        """Store `count` strings of 100 bytes, the same number in each shard."""
        for shard in range(PRIMARIES):
            primary = self.nodes[self.primary_of(shard)]
            numbers = range(count // PRIMARIES)
            for first in numbers[::_KEYS_PER_BATCH]:
                batch = numbers[first : first + _KEYS_PER_BATCH]
                primary.client.mset({key_in_shard(shard, number): b"x" * 100 for number in batch})


# Events ---------------------------------------------------------------------------------------------------------------


def _fail_over(cluster: SlowDiskCluster) -> None:
    primary = cluster.primary_of(0)
    (replica,) = set(cluster.nodes_of(0)) - {primary}
    cluster.nodes[replica].execute("CLUSTER", "FAILOVER")
    time.sleep(_MARGIN_S)  # Polling would compete with the failover.
    until(lambda: cluster.primary_of(0) == replica, "replaced by its replica", WAIT_S)


def _restart_primary(cluster: SlowDiskCluster, number: signal.Signals) -> None:
    primary = cluster.primary_of(0)
    cluster.signal(primary, number)
    cluster.start(primary)


def _restart_all(cluster: SlowDiskCluster) -> None:
    for node in cluster.servers:
        node.process.terminate()
    for node in cluster.servers:
        node.process.wait(WAIT_S)
    for key in cluster.all:
        cluster.start(key)


def _slow_down_fsyncs(cluster: SlowDiskCluster) -> None:
    primary = cluster.primary_of(0)
    cluster.set_fsync_ms(primary, _SLOW_FSYNC_MS)
    time.sleep(_SLOW_PERIOD_S)
    cluster.set_fsync_ms(primary, FSYNC_MS)
    time.sleep(_SLOW_FSYNC_MS / 1000)


@dataclass(frozen=True)
class Event:
    """One row of the table. `target` is the highest acceptable ratio to Valkey.

    With `measures_reader`, the row is about a second client, which only reads old keys while the first goes on writing.
    """

    description: str
    cause: Callable[[SlowDiskCluster], None]
    target: float | None = None
    measures_reader: bool = False


EVENTS = {
    "failover": Event("A planned failover", _fail_over, 1.0),
    "stop": Event("A primary stops in order and returns", lambda cluster: _restart_primary(cluster, signal.SIGTERM), 0.25),
    "crash": Event("A primary crashes and restarts at once", lambda cluster: _restart_primary(cluster, signal.SIGKILL), 0.5),
    "restart-all": Event("All nodes stop in order and restart", _restart_all, 0.75),
    "slow-fsync": Event(
        "A primary's fsyncs take 3 s, for a client that only reads", _slow_down_fsyncs, measures_reader=True
    ),
}


# The client -----------------------------------------------------------------------------------------------------------


def _use_key(client: redis.RedisCluster, key: bytes, *, writes: bool) -> float:
    """Write or read `key`, again after each error, and return the seconds until that has succeeded.

    Raises: BenchError if it does not succeed in time.
    """
    began_s = time.monotonic()
    while True:
        try:
            if writes:
                client.set(key, b"new")
            else:
                client.get(key)
            return time.monotonic() - began_s
        except (redis.RedisError, RedisClusterException) as error:
            require(time.monotonic() - began_s < WAIT_S, f"the cluster did not recover: {error}")
            time.sleep(_RETRY_INTERVAL_S)


def _send_requests(client: redis.RedisCluster, is_over: threading.Event, *, is_reader: bool) -> float:
    """Use each shard in turn until `is_over` is set, and return the longest wait in seconds.

    A reader asks for a key that never changes. Any other client alternates SET and GET.
    """
    longest_s = 0.0
    for number in itertools.count():
        key = key_in_shard(number % PRIMARIES, 0 if is_reader else 1)
        longest_s = max(longest_s, _use_key(client, key, writes=not is_reader and number % 2 == 0))
        if is_over.wait(_REQUEST_INTERVAL_S):
            break
    return longest_s


@contextlib.contextmanager
def _run_client(cluster: SlowDiskCluster, *, is_reader: bool) -> Iterator[Future[float]]:
    """Run a client during the block. Yield its longest wait in seconds, which is known after the block."""
    is_over = threading.Event()
    with redis.RedisCluster(*cluster.addresses[0], socket_timeout=1) as client, ThreadPoolExecutor(1) as pool:
        for shard in range(PRIMARIES):  # Its first connections are not part of the event.
            client.get(key_in_shard(shard))
        longest_s = pool.submit(_send_requests, client, is_over, is_reader=is_reader)
        try:
            yield longest_s
        finally:
            is_over.set()
    longest_s.result()


def _wait_until_recovered(cluster: SlowDiskCluster) -> None:
    """Wait until all nodes are healthy. They are asked rarely, so as to leave them the CPU."""
    until(lambda: all(map(cluster.is_healthy, cluster.all)), "healthy", WAIT_S, interval_s=0.25, details=cluster.log_tails)


def measure_event(cluster: SlowDiskCluster, event: Event) -> float:
    """Cause `event`, wait until the cluster has recovered, and return the client's longest wait in ms."""
    with contextlib.ExitStack() as stack:
        longest_s = stack.enter_context(_run_client(cluster, is_reader=False))
        if event.measures_reader:
            longest_s = stack.enter_context(_run_client(cluster, is_reader=True))
        time.sleep(_MARGIN_S)
        event.cause(cluster)
        _wait_until_recovered(cluster)
        time.sleep(_MARGIN_S)
    return longest_s.result() * 1000


# The table ------------------------------------------------------------------------------------------------------------


def compile_fsync_delay(directory: Path) -> Path:
    """Compile the library that delays fsyncs into `directory`, and return its path."""
    library = directory / "fsync_delay.so"
    subprocess.run(["cc", "-shared", "-fPIC", "-o", library, Path(__file__).with_name("fsync_delay.c"), "-ldl"], check=True)
    return library


def measure(
    programs: Sequence[ServerProgram], names: Sequence[str], rounds: int, keys: int, show_status: Callable[[str], None]
) -> ResultTable:
    """Measure the events `names` on clusters of `programs`, which are Valkey and versions of hashslot. They take turns."""
    logging.getLogger("redis").setLevel(logging.ERROR)  # The client warns of every node that is down.
    setups = {program.name: (program, _SETTINGS) for program in programs}
    setups |= {
        f"{program.name}, synchronous": (program, _SYNCHRONOUS_SETTINGS)
        for program in programs
        if program.name in HASHSLOT_NAMES
    }
    waits_ms: dict[tuple[str, str], list[float]] = {}
    with tempfile.TemporaryDirectory(prefix="hashslot-disruption-") as temporary, contextlib.ExitStack() as stack:
        library = compile_fsync_delay(Path(temporary))
        clusters = {}
        for column, (program, settings) in setups.items():
            directory = Path(tempfile.mkdtemp(dir=temporary))
            clusters[column] = stack.enter_context(SlowDiskCluster(directory, program, settings, library))
            clusters[column].fill(keys)
        for name, number in itertools.product(names, range(rounds)):
            for column in rotate(list(clusters), number):
                wait_ms = measure_event(clusters[column], EVENTS[name])
                waits_ms.setdefault((name, column), []).append(wait_ms)
                show_status(f"{name}, round {number + 1}, {column}: {wait_ms:.0f} ms")
    rows = [
        _build_row(EVENTS[name], {column: statistics.median(waits_ms[name, column]) for column in clusters})
        for name in names
    ]
    note = f"Medians of {rounds} rounds, with {keys:,} keys and fsyncs of {FSYNC_MS} ms."
    return ResultTable("The longest wait of a client, in ms", ["Event", *clusters, "ratio"], rows, note)


def _build_row(event: Event, waits_ms: dict[str, float]) -> Sequence[Cell]:
    ratio = waits_ms[OURS] / waits_ms[NAMES["valkey"]]
    rating = f"{ratio:.2f}" if event.target is None else rate_against_target(ratio, event.target)
    return [event.description, *map(format_number, waits_ms.values()), rating]


@click.command(help=__doc__)
@click.option("--rounds", type=click.IntRange(1), default=5, show_default=True)
@click.option("--only", default=",".join(EVENTS), show_default=True, help="The events to measure.")
@click.option("--keys", type=click.IntRange(PRIMARIES), default=KEYS, show_default=True)
def main(rounds: int, only: str, keys: int) -> None:
    names = only.split(",")
    if not set(names) <= set(EVENTS):
        raise click.BadParameter(f"choose from {', '.join(EVENTS)}", param_hint="--only")
    programs = [find_real_server("valkey"), prepare_hashslot()]
    table = measure(programs, names, rounds, keys, lambda line: print(line, file=sys.stderr))
    Console().print(table.to_rich_table())


if __name__ == "__main__":
    main()
