"""The CPU time of loading data with `redis-cli --pipe`, and of DUMP, RESTORE and COPY of large values."""

import shlex
import subprocess

from tests.bench.comparison import BenchPlan, Comparison, require
from tests.bench.servers import BenchServer, start_servers
from tests.bench.tables import ResultTable
from tests.support.processes.client import encode

COUNT = 200_000
PIPED = "Server CPU time per command from `redis-cli --pipe`, µs"
LARGE = "Server CPU time per element of a large value, ns"
TARGETS = {PIPED: 0.7, LARGE: 3.0}
LINES = {
    "SET": "SET key:# value#",
    "SET of quoted JSON": r'SET key:# "{\"id\": #, \"name\": \"user #\"}"',
    "HSET": "HSET user:# name n# mail m#@example.org age #",
}
"""Each # stands for the number of the line."""
LARGE_VALUES = {
    "hash": "HSET k f# v#",
    "list": "RPUSH k e#",
    "set": "SADD k m#",
    "sorted set": "ZADD k # m#",
    "stream": "XADD k * f #",
}


def _build_input(line: str, count: int, protocol: str) -> bytes:
    """Return `count` numbered copies of `line`, in the `protocol` "inline" or "RESP"."""
    numbers = map(str, range(count))
    if protocol == "inline":
        return "".join(line.replace("#", number) + "\n" for number in numbers).encode()
    args = shlex.split(line)
    return b"".join(encode(*[arg.replace("#", number) for arg in args]) for number in numbers)


def _load(server: BenchServer, data: bytes) -> float:
    """Replace the server's keys by piping `data` to it, and return its CPU seconds."""
    server.execute("FLUSHALL", "SYNC")
    server.wait_until("done freeing its keys", lambda: server.info("memory")["lazyfree_pending_objects"] == "0")
    began_s = server.read_cpu_s()
    subprocess.run(["redis-cli", "-p", str(server.port), "--pipe"], input=data, check=True, capture_output=True)
    return server.read_cpu_s() - began_s


def _transfer_value(server: BenchServer) -> dict[str, float]:
    """Return the server's CPU seconds for DUMP, RESTORE and COPY of the key `k`."""
    seconds = {}
    with server.connect() as client:
        payload = client.execute("DUMP", "k")
        for request in (("DUMP", "k"), ("RESTORE", "restored", 0, payload), ("COPY", "k", "copied")):
            began_s = server.read_cpu_s()
            client.execute(*request)
            client.execute("PING")  # The kernel adds up a process's CPU time when it waits.
            seconds[request[0]] = server.read_cpu_s() - began_s
        require(client.execute("DBSIZE") == 3, f"{server.kind.name}: a copy is missing")
    return seconds


def measure(plan: BenchPlan) -> Comparison:
    """Return the CPU time per piped command, and per element of a large value."""
    results = Comparison()
    count = plan.scale(COUNT)
    with start_servers(plan.kinds, cluster=False) as servers:
        for name, line in LINES.items():
            plan.show_status(name)
            for protocol in ("inline", "RESP"):
                data = _build_input(line, count, protocol)
                for server in plan.take_turns(servers):
                    results.add(f"{name}, {protocol}", PIPED, server.kind.name, _load(server, data) / count * 1e6)
                    require(server.execute("DBSIZE") == count, f"{server.kind.name}: keys are missing")
        for name, line in LARGE_VALUES.items():
            plan.show_status(name)
            data = _build_input(line, count, "RESP")
            for server in plan.take_turns(servers):
                _load(server, data)
                for command, seconds in _transfer_value(server).items():
                    results.add(f"{command}, {name}", LARGE, server.kind.name, seconds / count * 1e9)
    return results


def build_tables(results: Comparison) -> list[ResultTable]:
    tables = {metric: ResultTable(metric, ["", *results.list_servers(), "ratio"]) for metric in TARGETS}
    for name, metrics in results.samples.items():
        for metric in metrics:
            ratio = results.format_ratio(name, metric, TARGETS[metric])
            tables[metric].rows.append([name, *results.format_medians(name, metric), ratio])
    return list(tables.values())
