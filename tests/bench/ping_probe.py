"""Measure the pauses of a server as another client sees them."""

import contextlib
import gc
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from tests.bench.servers import BenchServer
from tests.support.processes.client import PipeliningClient
from tests.support.processes.servers import ServerProcess


@contextlib.contextmanager
def record_pings(
    server: BenchServer | ServerProcess, interval_s: float = 0.002, *, uses_cpu_time: bool = False, loading: bool = False
) -> Iterator[list[float]]:
    """Send PINGs from a thread during the block, and yield a list that receives the duration of each in ms.

    With `uses_cpu_time`, a duration is the CPU time that the server's main thread used during the PING, which a busy
    machine distorts less (Linux only). With `loading`, a LOADING error counts as a reply.

    Raises: BenchError or OSError after the block, if a PING failed.
    """
    schedstat = Path(f"/proc/{server.process.pid}/schedstat")
    read_ns = (lambda: int(schedstat.read_bytes().split()[0])) if uses_cpu_time else time.perf_counter_ns
    durations_ms: list[float] = []
    stop = threading.Event()

    def ping_until_stopped(client: PipeliningClient) -> None:
        while True:
            began_ns = read_ns()
            client.execute("PING")
            durations_ms.append((read_ns() - began_ns) / 1e6)
            if stop.wait(interval_s):
                return

    with (
        _suspend_garbage_collection(),
        PipeliningClient(server.port, loading=loading) as client,
        ThreadPoolExecutor(1) as pool,
    ):
        pinging = pool.submit(ping_until_stopped, client)
        try:
            yield durations_ms
        finally:
            stop.set()
        pinging.result()


@contextlib.contextmanager
def _suspend_garbage_collection() -> Iterator[None]:
    """Prevent collections in this process, which would look like pauses of the server."""
    was_enabled = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if was_enabled:
            gc.enable()
