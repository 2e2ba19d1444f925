"""What TLS costs: the same requests over plain and over encrypted connections, on the same servers."""

from __future__ import annotations

import statistics
import tempfile
from collections.abc import Callable, Sequence
from pathlib import Path

from hashslot.cli.certificates import AUTHORITY, CERTIFICATE, KEY, provide
from tests.bench.load import run
from tests.bench.requests import REQUESTS, prepared
from tests.bench.servers import Kind, free_ports, started
from tests.bench.tables import Table, figure

ASKED = ("GET", "SET")
PIPELINES = (1, 16)

Costs = dict[tuple[str, str, int, bool], float]
"""Microseconds of CPU by server, request, how many at a time, and whether they were encrypted."""


def measure(kinds: Sequence[Kind], rounds: int, tell: Callable[[str], None]) -> Costs:
    """Medians of some rounds, the servers in turn."""
    found: dict[tuple[str, str, int, bool], list[float]] = {}
    with tempfile.TemporaryDirectory(prefix="hashslot-bench-") as folder, started(kinds) as servers:
        place = Path(folder)
        provide(place, ["127.0.0.1"])
        options: dict[str, list[str]] = {}
        for server in servers:
            port = free_ports()
            files = {"tls-cert-file": CERTIFICATE, "tls-key-file": KEY, "tls-ca-cert-file": AUTHORITY}
            words = [word for name, file in files.items() for word in (name, str(place / file))]
            server.ask("CONFIG", "SET", *words, "tls-auth-clients", "no", "tls-port", port)
            options[server.kind.name] = ["-p", str(port), "--tls", "--cacert", str(place / AUTHORITY)]
            with server.client() as client:
                client.stream(prepared())
        for number in range(rounds):
            for name in ASKED:
                for pipeline in PIPELINES:
                    for server in servers:
                        tell(f"round {number + 1}/{rounds}: {name} -P {pipeline} on {server.kind.name}")
                        for encrypted in (False, True):
                            more = options[server.kind.name] if encrypted else []
                            cost = run(server, REQUESTS[name], pipeline, 1.0, more)[1]
                            found.setdefault((server.kind.name, name, pipeline, encrypted), []).append(cost)
    return {case: statistics.median(costs) for case, costs in found.items()}


def table(costs: Costs) -> Table:
    """A row a request: for each server without TLS, and with it."""
    names = list(dict.fromkeys(case[0] for case in costs))
    headings = [heading for name in names for heading in (name, f"{name}, TLS")]
    found = Table("CPU microseconds a request", ["request, how many at a time", *headings])
    for request in ASKED:
        for pipeline in PIPELINES:
            cells = [figure(costs[name, request, pipeline, way]) for name in names for way in (False, True)]
            found.rows.append([f"{request}, {pipeline}", *cells])
    return found


def as_json(costs: Costs) -> Sequence[dict[str, object]]:
    """Each figure."""
    names = ("server", "request", "pipeline", "tls")
    return [{**dict(zip(names, case, strict=True)), "cpu_us": cost} for case, cost in costs.items()]
