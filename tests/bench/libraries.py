"""The server's CPU time per job or call of real libraries with their default settings. `apps/` has their programs."""

import contextlib
import os
import re
import select
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import IO

from tests.bench.comparison import MODES, BenchPlan, Comparison, require
from tests.bench.errors import BenchError
from tests.bench.servers import OURS, BenchServer, start_servers
from tests.bench.tables import ResultTable
from tests.support.processes.environments import ensure_node_modules, ensure_python_environment

PROGRAMS = Path(__file__).parent / "apps"
PYTHON_PACKAGES = ("celery==5.7.0", "kombu==5.7.0", "dramatiq==2.2.1", "limits==5.8.0", "rq==3.1.0", "redis==7.4.1")
NODE_PACKAGES = ("bullmq@6.9.14", "rate-limiter-flexible@11.10.0", "ioredis@6.2.0")
TARGET = 1.0
_ROUND_TIMEOUT_S = 45


@dataclass(frozen=True)
class Library:
    """A library's `program`, and the jobs or calls in a round of about half a second."""

    program: str
    count: int
    supports_cluster: bool = False


LIBRARIES = {
    "BullMQ": Library("bullmq_jobs.mjs", 600, supports_cluster=True),
    "Celery": Library("celery_jobs.py", 200),
    "Dramatiq": Library("dramatiq_jobs.py", 600),
    "RQ": Library("rq_jobs.py", 30),
    "rate-limiter-flexible": Library("flexible_calls.mjs", 4000, supports_cluster=True),
    "limits": Library("limits_calls.py", 3000, supports_cluster=True),
}


@dataclass(frozen=True)
class RunningApp:
    """A library's program, connected to `server`. `apps/rounds.py` describes the protocol."""

    server: BenchServer
    process: subprocess.Popen[bytes]
    log: IO[bytes]

    def begin_round(self, count: int) -> None:
        assert self.process.stdin is not None
        with contextlib.suppress(BrokenPipeError):  # `finish_round` reports why the program has ended.
            self.process.stdin.write(b"%d\n" % count)

    def finish_round(self) -> None:
        """Wait until the program has completed its round and checked the results.

        Raises: BenchError with the end of the program's log if it fails or takes too long.
        """
        output = self.process.stdout
        assert output is not None
        if not select.select([output], [], [], _ROUND_TIMEOUT_S)[0] or output.readline() != b"done\n":
            self.log.seek(0)
            tail = self.log.read()[-2000:].decode(errors="replace")
            raise BenchError(f"{self.process.args!r} failed on {self.server.kind.name}:\n{tail}")


def _install(library: Library) -> tuple[str, Path]:
    """Install the library unless it is cached, and return its program's interpreter and directory."""
    if library.program.endswith(".py"):
        return str(ensure_python_environment(PYTHON_PACKAGES)), PROGRAMS
    require(shutil.which("npm"), "Node.js is missing: install version 26")
    directory = ensure_node_modules(NODE_PACKAGES)
    for program in PROGRAMS.glob("*.mjs"):  # Node.js resolves modules relative to the importing file.
        shutil.copy(program, directory)
    return "node", directory


@contextlib.contextmanager
def _start_app(library: Library, server: BenchServer, mode: str) -> Iterator[RunningApp]:
    interpreter, directory = _install(library)
    command = [interpreter, library.program, f"redis://127.0.0.1:{server.port}", mode]
    environment = {name: value for name, value in os.environ.items() if not name.startswith(("PYTHON", "VIRTUAL"))}
    pipe = subprocess.PIPE
    with (
        tempfile.TemporaryFile() as log,
        subprocess.Popen(
            command, bufsize=0, cwd=directory, env=environment, stdin=pipe, stdout=pipe, stderr=log, start_new_session=True
        ) as process,
    ):
        try:
            yield RunningApp(server, process, log)
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)  # The group includes its workers.


def _count_failed_calls(server: BenchServer) -> int:
    """Return the errors of known commands. Clients also try CLIENT SETINFO, which Redis 7.0 lacks."""
    return sum(map(int, re.findall(rb"(?:rejected|failed)_calls=(\d+)", server.execute("INFO", "commandstats"))))


def _measure_library(plan: BenchPlan, name: str, mode: str, servers: list[BenchServer], results: Comparison) -> None:
    count = plan.scale(LIBRARIES[name].count)
    with contextlib.ExitStack() as stack:
        for server in servers:
            server.execute("FLUSHALL", "SYNC")
            server.execute("CONFIG", "SET", "cluster-announce-ip", "127.0.0.1")  # A lone node does not know its address.
        apps = [stack.enter_context(_start_app(LIBRARIES[name], server, mode)) for server in servers]
        for app in apps:  # Connecting, loading scripts and starting workers are not measured.
            app.begin_round(count // 2 + 1)
        for app in apps:
            app.finish_round()
        for app in plan.take_turns(apps):
            server = app.server
            errors = _count_failed_calls(server)
            with server.measure_usage() as usage:
                app.begin_round(count)
                app.finish_round()
            require(_count_failed_calls(server) == errors, f"{name} got error replies from {server.kind.name}")
            results.add(name, mode, server.kind.name, usage.cpu_s / count * 1e6)
            if server.kind.name == OURS:
                results.add_slow_path(name, usage.slow_path_calls, count)


def measure(plan: BenchPlan) -> Comparison:
    """Return the CPU microseconds per job or call, by library and mode."""
    results = Comparison()
    for mode in plan.modes:
        names = [name for name in plan.select(list(LIBRARIES)) if LIBRARIES[name].supports_cluster or not MODES[mode]]
        if names:
            with start_servers(plan.kinds, cluster=MODES[mode]) as servers:
                for name in names:
                    plan.show_status(f"{name}, {mode}")
                    _measure_library(plan, name, mode, servers, results)
    return results


def build_tables(results: Comparison) -> list[ResultTable]:
    table = ResultTable("Server CPU time per job or call, µs", ["", *results.list_servers(), "ratio"])
    for name, modes in results.samples.items():
        for mode in modes:
            label = f"{name}, cluster mode" if MODES[mode] else name
            table.rows.append([label, *results.format_medians(name, mode), results.format_ratio(name, mode, TARGET)])
    versions = [package.replace("==", " ").replace("@", " ") for package in (*NODE_PACKAGES, *PYTHON_PACKAGES)]
    table.note = f"Packages: {', '.join(versions)}."
    return [table]
