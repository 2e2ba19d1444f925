"""The overhead of TLS: the same requests over plain and encrypted connections to the same servers."""

import statistics
import tempfile
from collections.abc import Callable, Sequence
from pathlib import Path

from hashslot.local.launching.certificates import ensure_certificates
from tests.bench.load import run
from tests.bench.requests import REQUESTS, generate_setup_requests
from tests.bench.servers import start_servers
from tests.bench.tables import ResultTable, format_number
from tests.support.processes.ports import free_port
from tests.support.processes.servers import ServerProgram

MEASURED_REQUESTS = ("GET", "SET")
PIPELINES = (1, 16)

Costs = dict[tuple[str, str, int, bool], float]
"""CPU microseconds by (server, request, pipeline depth, whether TLS was used)."""


def measure(kinds: Sequence[ServerProgram], rounds: int, show_status: Callable[[str], None]) -> Costs:
    """Return the median cost of each case over `rounds` rounds, alternating between servers."""
    result: dict[tuple[str, str, int, bool], list[float]] = {}
    with tempfile.TemporaryDirectory(prefix="hashslot-bench-") as temporary, start_servers(kinds) as servers:
        directory = Path(temporary)
        ensure_certificates(directory, ["127.0.0.1"])
        options: dict[str, list[str]] = {}
        for server in servers:
            port = free_port()
            files = {"tls-cert-file": "node.crt", "tls-key-file": "node.key", "tls-ca-cert-file": "ca.crt"}
            words = [word for name, file in files.items() for word in (name, str(directory / file))]
            server.execute("CONFIG", "SET", *words, "tls-auth-clients", "no", "tls-port", port)
            options[server.kind.name] = ["-p", str(port), "--tls", "--cacert", str(directory / "ca.crt")]
            with server.connect() as client:
                client.execute_all(generate_setup_requests())
        for number in range(rounds):
            for name in MEASURED_REQUESTS:
                for pipeline in PIPELINES:
                    for server in servers:
                        show_status(f"round {number + 1}/{rounds}: {name} -P {pipeline} on {server.kind.name}")
                        for encrypted in (False, True):
                            more = options[server.kind.name] if encrypted else []
                            cost = run(server, REQUESTS[name], pipeline, 1.0, more)[1]
                            result.setdefault((server.kind.name, name, pipeline, encrypted), []).append(cost)
    return {case: statistics.median(costs) for case, costs in result.items()}


def build_table(costs: Costs) -> ResultTable:
    """Return a table with one row per request, and columns for each server with TLS and without."""
    modes = (False, True)
    names = list(dict.fromkeys(case[0] for case in costs))
    headings = [f"{name}, TLS" if encrypted else name for name in names for encrypted in modes]
    result = ResultTable("CPU time per request, µs", ["Command, pipeline depth", *headings])
    for request in MEASURED_REQUESTS:
        for pipeline in PIPELINES:
            cells = [format_number(costs[name, request, pipeline, encrypted]) for name in names for encrypted in modes]
            result.rows.append([f"{request}, {pipeline}", *cells])
    return result


def as_json(costs: Costs) -> Sequence[dict[str, object]]:
    """Return one JSON record per measurement."""
    names = ("server", "request", "pipeline", "tls")
    return [{**dict(zip(names, case, strict=True)), "cpu_us": cost} for case, cost in costs.items()]
