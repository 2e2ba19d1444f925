"""The server's CPU time for one step, while a small and then a large crowd of clients takes almost no part in it."""

import contextlib
import resource
from dataclasses import dataclass

from tests.bench.comparison import BenchPlan, Comparison, require
from tests.bench.servers import OURS, BenchServer, start_servers
from tests.bench.tables import ResultTable
from tests.support.processes.client import encode

SMALL, LARGE = 100, 4000


@dataclass(frozen=True)
class Crowd:
    """Each member sends `request`, and another client repeats `step`. In both, `#` stands for a member's number.

    If `is_served`, each step wakes the member that has waited longest, which then sends its request again.
    """

    request: str
    step: str
    target: float | None = None
    is_served: bool = False
    step_count: int = 500


CROWDS = {
    "list-workers": Crowd("BRPOP jobs 0", "LPUSH jobs job", 1.0, is_served=True),
    "group-workers": Crowd(
        "XREADGROUP GROUP g c# BLOCK 0 NOACK STREAMS tasks >", "XADD tasks * f v", is_served=True, step_count=50
    ),
    "timeouts": Crowd("BLPOP list# 600", "BLPOP empty 0.001", 1.5, step_count=100),
    "channels": Crowd("SUBSCRIBE channel#", "PUBLISH channel# news"),
    "patterns": Crowd("PSUBSCRIBE user:#:*", "PUBLISH user:#:mail news", 0.25),
    "bcast": Crowd("CLIENT TRACKING ON BCAST PREFIX user:#:", "SET other value"),
    "info": Crowd("WATCH key#", "INFO clients", 2.0),
}


def _encode_for(text: str, number: int) -> bytes:
    return encode(*text.replace("#", str(number)).split())


def _measure_steps(server: BenchServer, crowd: Crowd, size: int, step_count: int) -> float:
    """Return the server's CPU microseconds per step, beside `size` members of `crowd`."""
    with contextlib.ExitStack() as stack:
        admin = stack.enter_context(server.connect())
        admin.execute("CONFIG", "SET", "hz", 100)  # Otherwise a real server ends a short timeout after 100 ms.
        admin.execute("DEL", "tasks")
        admin.execute("XGROUP", "CREATE", "tasks", "g", "$", "MKSTREAM")
        members = []
        for number in range(size):
            members.append(stack.enter_context(server.connect()))
            members[-1].send_without_waiting([_encode_for(crowd.request, number)])
            admin.execute("PING")  # Now the member's request has run, so the members wait in the order of their numbers.
        require(int(server.info("clients")["connected_clients"]) > size, f"{server.kind.name} lost clients")
        began_s = server.read_cpu_s()
        for number in range(step_count):
            admin.execute_batch([_encode_for(crowd.step, number % size)])
            if crowd.is_served:
                require(members[number % size].read_replies(1)[0], f"{server.kind.name} served no job")
                members[number % size].send_without_waiting([_encode_for(crowd.request, number % size)])
        admin.execute("PING")
        cpu_s = server.read_cpu_s() - began_s
    server.wait_until("rid of the crowd", lambda: int(server.info("clients")["connected_clients"]) < 5)
    return cpu_s / step_count * 1e6


def measure(plan: BenchPlan) -> Comparison:
    """Return the CPU microseconds per step, by crowd and size."""
    results = Comparison()
    needed, (limit, hard_limit) = LARGE + 1000, resource.getrlimit(resource.RLIMIT_NOFILE)
    for name in plan.select(list(CROWDS)):
        require(hard_limit == resource.RLIM_INFINITY or hard_limit >= needed, f"too few descriptors: ulimit -n {needed}")
        resource.setrlimit(resource.RLIMIT_NOFILE, (max(limit, needed), hard_limit))
        plan.show_status(name)
        with start_servers(plan.kinds, cluster=False) as servers:
            for server in plan.take_turns(servers):
                for size in SMALL, LARGE:
                    cost_us = _measure_steps(server, CROWDS[name], size, plan.scale(CROWDS[name].step_count))
                    results.add(name, str(size), server.kind.name, cost_us)
    return results


def build_tables(results: Comparison) -> list[ResultTable]:
    columns = ["", *results.list_servers(), "ratio", "growth"]
    table = ResultTable(f"Server CPU time for one step beside {LARGE:,} clients, µs", columns)
    for name in results.samples:
        small, large = (results.get_medians(name, str(size)).get(OURS) for size in (SMALL, LARGE))
        growth = f"{large / small:.1f}" if small and large else "-"
        ratio = results.format_ratio(name, str(LARGE), CROWDS[name].target)
        table.rows.append([name, *results.format_medians(name, str(LARGE)), ratio, growth])
    table.note = f"`growth` is hashslot's time divided by its time beside {SMALL} clients."
    return [table]
