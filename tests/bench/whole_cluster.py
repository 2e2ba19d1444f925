"""The CPU time of all nodes of a cluster together, for workloads from idle to a reshard."""

from __future__ import annotations

import contextlib
import statistics
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from functools import partial

import psutil
import redis

from hashslot.cluster.slots import key_slot
from tests.bench.client import BenchClient, encode
from tests.bench.comparison import BenchPlan, Comparison, require
from tests.bench.idle import QuietCluster
from tests.bench.servers import NAMES, BenchServer, ServerProgram
from tests.bench.tables import ResultTable

CPU, ELAPSED = "CPU time", "elapsed"
_SETTLE_S = 8.0
_MIX = (
    "GET page:{}", "SET page:{} 0123456789 EX 600", "GET page:{}", "HINCRBY cart:{} items 1",
    "HGETALL cart:{}", "ZADD scores:{} 1 ann", "GET page:{}", "INCR visits:{}",
)  # fmt: skip
_MONITORING = ("INFO ALL", "CLUSTER INFO", "CLUSTER NODES", "CLUSTER SHARDS", "SLOWLOG GET 1", "CLIENT LIST", "PING")


class Workloads:
    """A cluster in which each primary has one replica, with the workloads as methods."""

    def __init__(self, plan: BenchPlan, kind: ServerProgram, size: int, stack: contextlib.ExitStack) -> None:
        self._plan, self.cluster = plan, QuietCluster(kind, size, stack)
        self.cluster.attach_replicas()
        self._clients = {node.port: stack.enter_context(node.connect()) for node in self.cluster.nodes}
        self._owners: dict[int, BenchClient] = {}
        self.cluster.wait_until_formed()
        time.sleep(_SETTLE_S * plan.share)

    def read_cpu_s(self) -> float:
        """Return the CPU time of all nodes, with that of the children that Redis and Valkey fork for a migration."""
        times = [psutil.Process(node.process.pid).cpu_times() for node in self.cluster.nodes]
        return self.cluster.read_cpu_s() + sum(each.children_user + each.children_system for each in times)

    def read_slots(self) -> None:
        for first, last, primary, *_ in self.cluster.clients[0].execute("CLUSTER", "SLOTS"):
            self._owners |= dict.fromkeys(range(first, last + 1), self._clients[primary[1]])

    def _find_owner(self, key: str) -> BenchClient:
        return self._owners[key_slot(key.encode())]

    def _pace(self, per_s: int, duration_s: int) -> Iterator[int]:
        began = time.monotonic()
        for number in range(self._plan.scale(per_s * duration_s)):
            time.sleep(max(0, began + number / per_s - time.monotonic()))
            yield number

    def idle(self) -> None:
        time.sleep(8 * self._plan.share)

    def write_at(self, per_s: int) -> None:
        for number in self._pace(per_s, 6):
            self._find_owner(f"page:{number}").execute("SET", f"page:{number}", number)

    def send_mix(self) -> None:
        for number in self._pace(2000, 5):
            args = _MIX[number % len(_MIX)].format(number * 7 % 1000).split()
            self._find_owner(args[1]).execute(*args)

    def _write_and_wait(self, key: str, requests: list[bytes]) -> None:
        replies = self._find_owner(key).execute_batch([*requests, encode("WAIT", 1, 20_000)])
        require(replies[-1] == 1, f"a replica of {self.cluster.name} did not acknowledge")

    def set_and_wait(self) -> None:
        for number in range(self._plan.scale(3000)):
            self._write_and_wait(f"page:{number}", [encode("SET", f"page:{number}", number)])

    def publish(self) -> None:
        with contextlib.ExitStack() as stack:
            subscribers = [stack.enter_context(node.connect()) for node in self.cluster.nodes[:3]]
            for subscriber in subscribers:
                subscriber.execute("SUBSCRIBE", "news")
            for number in range(self._plan.scale(3000)):
                self.cluster.clients[0].execute("PUBLISH", "news", number)
                require(all(each.read_replies(1)[0][2] == b"%d" % number for each in subscribers), "a message is missing")

    def connect_clients(self) -> None:
        for _ in range(self._plan.scale(60)):
            with redis.RedisCluster("127.0.0.1", self.cluster.nodes[0].port, protocol=2) as client:
                for number in range(10):
                    client.get(f"page:{number}")

    def get_redirects(self) -> None:
        client = self._owners[0]
        requests = [encode("GET", f"page:{n}") for n in range(400) if self._find_owner(f"page:{n}") is not client][:100]
        for _ in range(self._plan.scale(1000)):
            replies = client.execute_batch(requests, allow_errors=True)
            require(all(str(reply).startswith("MOVED") for reply in replies), "a request was not redirected")

    def monitor(self) -> None:
        for client in [*self._clients.values()] * self._plan.scale(100):
            for request in _MONITORING:
                client.execute(*request.split())

    def load(self) -> None:
        keys: dict[BenchClient, list[str]] = {}
        for number in range(self._plan.scale(300_000)):
            keys.setdefault(self._find_owner(f"user:{number}"), []).append(f"user:{number}")
        for client, own in keys.items():
            client.execute_all((encode("SET", key, "v" * 100) for key in own), 100)
            self._write_and_wait(own[0], [])

    def _run_tool(self, *command: object) -> None:
        done = subprocess.run(list(map(str, command)), capture_output=True, text=True, timeout=600, check=False)
        require(done.returncode == 0, f"{command[0]} failed on {self.cluster.name}: {done.stdout[-500:]}{done.stderr}")

    def reshard_with_redis_cli(self) -> None:
        source, target = (client.execute("CLUSTER", "MYID").decode() for client in self.cluster.clients[:2])
        options = "--cluster-from", source, "--cluster-to", target, "--cluster-slots", self._plan.scale(300), "--cluster-yes"
        self._run_tool("redis-cli", "--cluster", "reshard", f"127.0.0.1:{self.cluster.nodes[0].port}", *options)

    def reshard_with_hashslot(self) -> None:
        source, target = (f"127.0.0.1:{node.port}" for node in self.cluster.nodes[1:3])
        options = "--from", source, "--to", target, "--slots", self._plan.scale(3000), "--yes"
        self._run_tool(sys.executable, "-m", "hashslot", "cluster", "reshard", source, *options)

    def send_large_transactions(self) -> None:
        pushes = [encode("LPUSH", "big", *["v" * 18] * 1000)] * 200
        for _ in range(self._plan.scale(5)):
            self._write_and_wait("big", [encode("MULTI"), *pushes, encode("DEL", "big"), encode("EXEC")])

    def fail_over(self) -> None:
        for replica in self.cluster.nodes[-3:]:
            replica.execute("CLUSTER", "FAILOVER")
            replica.wait_until("promoted", partial(_is_primary, replica))
            time.sleep(2 * self._plan.share)


def _is_primary(node: BenchServer) -> bool:
    return bool(node.execute("ROLE")[0] == b"master")


WORKLOADS: dict[str, tuple[Callable[[Workloads], None], float]] = {
    "idle": (Workloads.idle, 2),
    "10-writes": (partial(Workloads.write_at, per_s=10), 2),
    "100-writes": (partial(Workloads.write_at, per_s=100), 2),
    "mixed": (Workloads.send_mix, 0.9),
    "set-and-wait": (Workloads.set_and_wait, 0.9),
    "messages": (Workloads.publish, 2),
    "new-clients": (Workloads.connect_clients, 2),
    "redirects": (Workloads.get_redirects, 0.9),
    "monitoring": (Workloads.monitor, 2),
    "bulk-load": (Workloads.load, 2),
    "redis-cli-reshard": (Workloads.reshard_with_redis_cli, 2),
    "hashslot-reshard": (Workloads.reshard_with_hashslot, 2),
    "large-transactions": (Workloads.send_large_transactions, 0.9),
    "failovers": (Workloads.fail_over, 2),
}
"""Each with the target for its ratio. They run in this order: the reshards move the bulk load's keys."""
_LARGE_TARGET = 1.5
ROWS: dict[int, dict[str, str]] = {
    6: {name: name for name in WORKLOADS},
    24: {f"{name}-24": name for name in ("idle", "100-writes", "bulk-load", "redis-cli-reshard")},
    60: {"100-writes-60": "100-writes"},
}
"""For each number of nodes, the names of its rows with their workloads."""
ROW_NAMES = [row for rows in ROWS.values() for row in rows]


def measure(plan: BenchPlan) -> Comparison:
    """Run the selected workloads on a new cluster for each size, server and round."""
    results, kinds = Comparison(), [kind for kind in plan.kinds if kind.name != NAMES["redis"]]
    for size, rows in ROWS.items():
        names = plan.select(list(rows))
        for kind in plan.take_turns(kinds) if names and kinds else ():
            with contextlib.ExitStack() as stack:
                plan.show_status(f"forming a cluster of {size} nodes of {kind.name}")
                workloads = Workloads(plan, kind, size, stack)
                for name in names:
                    plan.show_status(f"{name}, {kind.name}")
                    workloads.read_slots()
                    cpu_s, began = workloads.read_cpu_s(), time.monotonic()
                    WORKLOADS[rows[name]][0](workloads)
                    results.add(name, ELAPSED, kind.name, time.monotonic() - began)
                    results.add(name, CPU, kind.name, (workloads.read_cpu_s() - cpu_s) * 1000)
                    time.sleep(1)
    return results


def build_tables(results: Comparison) -> list[ResultTable]:
    servers, tables = results.list_servers(), []
    for size, rows in ROWS.items():
        table = ResultTable(f"CPU time of {size} nodes together, ms", ["", *servers, "ratio", "ratio of elapsed time"])
        names = [name for name in rows if name in results.samples]
        for name in names:
            target = WORKLOADS[name][1] if name in WORKLOADS else _LARGE_TARGET
            ratios = results.format_ratio(name, CPU, target), results.format_ratio(name, ELAPSED)
            table.rows.append([name, *results.format_medians(name, CPU), *ratios])
        if len(known := [ratio for name in names if (ratio := results.compute_ratio(name, CPU))]) > 1:
            table.rows.append(["geometric mean", *[""] * len(servers), f"{statistics.geometric_mean(known):.2f}", ""])
        if names:
            tables.append(table)
    return tables
