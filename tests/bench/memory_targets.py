"""`python -m tests.bench maxmemory`: measure the keys held under a limit, the growth of the process, and JSON."""

import json
from collections.abc import Iterable, Iterator

import click

from tests.bench.servers import BenchServer, find_real_server, prepare_hashslot, start_empty_server
from tests.bench.tables import ResultTable
from tests.support.generators.value_shapes import SHAPES
from tests.support.processes.client import encode
from tests.support.processes.eviction_run import read_private_bytes, run_eviction
from tests.support.processes.servers import ServerProgram

MIB = 1 << 20
_COST_REQUESTS = 300_000
_COST_KEYS = 10_000


def print_table(headings: list[str], rows: Iterator[list[str]]) -> None:
    """Print a Markdown table, each row as soon as it is measured."""
    click.echo(f"| {' | '.join(headings)} |\n| --- |{' ---: |' * (len(headings) - 1)}")
    for row in rows:
        click.echo(f"| {' | '.join(row)} |")


@click.group()
def main() -> None:
    """Measure memory limits and JSON documents. Set HASHSLOT_NATIVE=0 for the Python engine."""


def _count_keys_held(kind: ServerProgram, maxmemory: int) -> int:
    """Return how many values of 1,000 bytes a server holds after a third more than could fit were written."""
    with start_empty_server(kind, cluster=False) as server, server.connect() as client:
        client.execute("CONFIG", "SET", "maxmemory", maxmemory, "maxmemory-policy", "allkeys-lru")
        client.execute_all((encode("SET", b"key:%d" % number, b"v" * 1000) for number in range(maxmemory // 750)), 20)
        return int(client.execute("DBSIZE"))


def measure_keys_held(limits_mb: Iterable[int]) -> ResultTable:
    """Return how many keys hashslot and Redis 7.0 hold under each limit."""
    kinds = prepare_hashslot(), find_real_server("redis")
    table = ResultTable("Keys held", ["`maxmemory`", *[kind.name for kind in kinds], "share"])
    for limit in limits_mb:
        ours, theirs = (_count_keys_held(kind, limit * MIB) for kind in kinds)
        table.rows.append([f"{limit}mb", f"{ours:,}", f"{theirs:,}", f"{100 * ours / theirs:.0f} %"])
    return table


@main.command()
@click.option("--limits", default="2,10,32,100", show_default=True, help="The values of maxmemory, in MB.")
def keys(limits: str) -> None:
    """Keys of 1 kB held under maxmemory. Target: at least 90 % of what Redis holds."""
    click.echo(measure_keys_held(map(int, limits.split(","))).to_markdown())


@main.command()
@click.option("--maxmemory", default=60, show_default=True, help="In MB.")
@click.option("--rounds", default=3, show_default=True, help="How often all keys are replaced.")
def growth(maxmemory: int, rounds: int) -> None:
    """Growth of the process under steady eviction, for every type. Target: at most 1.25 times maxmemory, and level."""
    program = prepare_hashslot()

    def measure(name: str) -> list[str]:
        with start_empty_server(program, cluster=False) as server:
            results = run_eviction(server.port, server.process.pid, SHAPES[name], maxmemory * MIB, rounds)
        return [name, f"{results[-1].keys:,}", *(f"{result.grown_bytes / maxmemory / MIB:.2f}" for result in results)]

    print_table(["value", "keys held", *(f"round {number + 1}" for number in range(rounds))], map(measure, SHAPES))


def _make_document(number: int) -> bytes:
    """Return a document of 100 bytes."""
    fields = {"id": 1_000_000 + number, "name": f"user{number:07}", "score": 12.5, "tags": ["red", "new"], "ok": True}
    return json.dumps({**fields, "city": "Saint-Denis"}, separators=(",", ":")).encode()


def _measure_cost_ns(server: BenchServer, requests: list[bytes]) -> float:
    """Return the server's CPU time per request at pipeline depth 16: the least of three runs."""
    costs = []
    with server.connect() as client:
        for _ in range(3):
            before = server.read_cpu_s()
            client.execute_all(requests * (_COST_REQUESTS // 3 // len(requests)), 16)
            costs.append((server.read_cpu_s() - before) * 3e9 / _COST_REQUESTS)
    return min(costs)


@main.command("json")
@click.option("--documents", default=2_000_000, show_default=True)
def json_documents(documents: int) -> None:
    """Memory and CPU time of JSON documents of 100 bytes. Targets: 2.5 times the text, and twice the cost of a string."""
    with start_empty_server(prepare_hashslot(), cluster=False) as server, server.connect() as client:
        empty, size = read_private_bytes(server.process.pid), len(_make_document(0))
        client.execute_all(
            encode("JSON.SET", b"doc:%d" % number, "$", _make_document(number)) for number in range(documents)
        )
        each = (read_private_bytes(server.process.pid) - empty) / documents
        click.echo(f"{documents:,} documents of {size} bytes: {each:.0f} bytes each, {each / size:.2f} times the text\n")
        numbers = range(min(documents, _COST_KEYS))
        pairs = {
            "JSON.SET key $": (
                [encode("JSON.SET", b"doc:%d" % number, "$", _make_document(number)) for number in numbers],
                [encode("SET", b"str:%d" % number, _make_document(number)) for number in numbers],
            ),
            "JSON.GET key": (
                [encode("JSON.GET", b"doc:%d" % number) for number in numbers],
                [encode("GET", b"str:%d" % number) for number in numbers],
            ),
        }

        def measure(name: str) -> list[str]:
            document, string = (_measure_cost_ns(server, requests) for requests in pairs[name])
            return [name, f"{document:.0f}", f"{string:.0f}", f"{document / string:.2f}"]

        print_table(["request", "ns", "ns for a string", "ratio"], map(measure, pairs))


if __name__ == "__main__":
    main()
