"""The server's CPU time for a new client: it connects, sends its handshake and one GET without pipelining, and closes."""

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial

import redis

from tests.bench.comparison import BenchPlan, Comparison, require
from tests.bench.servers import BenchServer, start_servers
from tests.bench.tables import ResultTable
from tests.support.processes.client import PipeliningClient, encode

CPU = "CPU time"
NAME = "handshakes"
"""The name for --only."""
_KEY, _VALUE, _PASSWORD = "user:1", b"value", "secret"


@dataclass(frozen=True)
class NewClient:
    """A kind of client. `visit` connects to a port and returns the reply to GET; a round calls it `count` times."""

    visit: Callable[[int], object]
    count: int
    target: float = 1.1
    is_cluster: bool = False
    password: str = ""
    database: int = 0


def _send_handshake(requests: str, port: int) -> object:
    """Send `requests`, which are separated by commas, and then the GET. Redis 7.0 may reject CLIENT SETINFO."""
    with PipeliningClient(port) as client:
        for request in requests.split(","):
            client.execute_batch([encode(*request.split())], allow_errors="SETINFO" in request)
        return client.execute("GET", _KEY)


def _visit_with_library(create_client: Callable[..., redis.Redis | redis.RedisCluster], port: int) -> object:
    with create_client(host="127.0.0.1", port=port) as client:
        return client.get(_KEY)


CLIENTS = {
    "HELLO, CLIENT SETNAME": NewClient(partial(_send_handshake, "HELLO 3, CLIENT SETNAME web"), 1000),
    "AUTH, CLIENT SETINFO twice, SELECT": NewClient(
        partial(_send_handshake, f"AUTH {_PASSWORD}, CLIENT SETINFO LIB-NAME a, CLIENT SETINFO LIB-VER 1, SELECT 1"),
        1000,
        password=_PASSWORD,
        database=1,
    ),
    "redis-py's Redis": NewClient(partial(_visit_with_library, redis.Redis), 200),
    "redis-py's RedisCluster": NewClient(partial(_visit_with_library, redis.RedisCluster), 30, 1.0, is_cluster=True),
}


def _run_round(server: BenchServer, client: NewClient, count: int) -> float:
    """Let `count` clients visit `server` one after another, and return its CPU microseconds per client."""
    with server.connect() as admin:
        admin.execute("CONFIG", "SET", "requirepass", client.password, "cluster-announce-ip", "127.0.0.1")
        admin.execute_batch([encode("SELECT", client.database), encode("SET", _KEY, _VALUE)])
        client.visit(server.port)
        began_s = server.read_cpu_s()
        replies = {client.visit(server.port) for _ in range(count)}
        cpu_s = server.read_cpu_s() - began_s
        admin.execute("CONFIG", "SET", "requirepass", "")
    require(replies == {_VALUE}, f"{server.kind.name} answered GET with {replies}")
    return cpu_s / count * 1e6


def measure(plan: BenchPlan) -> Comparison:
    """Return the CPU microseconds per client, by its kind."""
    results = Comparison()
    for is_cluster in (False, True) if plan.select([NAME]) else ():
        with start_servers(plan.kinds, cluster=is_cluster) as servers:
            for name, client in CLIENTS.items():
                if client.is_cluster == is_cluster:
                    plan.show_status(name)
                    for server in plan.take_turns(servers):
                        results.add(name, CPU, server.kind.name, _run_round(server, client, plan.scale(client.count)))
    return results


def build_tables(results: Comparison) -> list[ResultTable]:
    table = ResultTable("Server CPU time for a new client and its first GET, µs", ["", *results.list_servers(), "ratio"])
    for name in results.samples:
        table.rows.append([name, *results.format_medians(name, CPU), results.format_ratio(name, CPU, CLIENTS[name].target)])
    table.note = f"redis-py {redis.__version__} with its default settings. The cluster has one node."
    return [table]
