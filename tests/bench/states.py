"""The cost of requests while other clients watch keys, block or subscribe, or while special settings are on."""

from __future__ import annotations

import shlex
import statistics
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from tests.bench.load import run
from tests.bench.requests import REQUESTS, generate_setup_requests
from tests.bench.servers import start_servers
from tests.bench.tables import ResultTable, format_number
from tests.support.processes.client import encode
from tests.support.processes.servers import ServerProgram

MEASURED_REQUESTS = ("GET", "SET")
PIPELINE = 16


@dataclass(frozen=True)
class NodeCondition:
    """A condition to measure under.

    `requests` (separated by "|") are sent by a client that stays connected. Another client sends `begin` before and
    `end` after.
    """

    name: str
    requests: str = "PING"
    begin: str = "PING"
    end: str = "PING"


def _create_setting_condition(name: str, setting: str, value: str, default: str) -> NodeCondition:
    """Return a condition in which `setting` has the value `value`, and is reset to `default` afterwards."""
    return NodeCondition(name, begin=f"CONFIG SET {setting} {value}", end=f"CONFIG SET {setting} {default}")


STATES = [
    NodeCondition("default"),
    NodeCondition("a client watches a key (WATCH)", requests="WATCH other"),
    NodeCondition("a client waits for a list (BLPOP)", requests="BLPOP other 0"),
    NodeCondition("a client caches a key (CLIENT TRACKING)", requests="CLIENT TRACKING ON|GET other"),
    NodeCondition("a client tracks a prefix (BCAST)", requests="CLIENT TRACKING ON BCAST PREFIX other"),
    NodeCondition("the user has restricted ACLs", begin="ACL SETUSER default -flushall", end="ACL SETUSER default +@all"),
    _create_setting_condition("keyspace events are on", "notify-keyspace-events", "KEA", "''"),
    _create_setting_condition("slot statistics are on", "cluster-slot-stats-enabled", "yes", "no"),
    _create_setting_condition("latency tracking is off", "latency-tracking", "no", "yes"),
    _create_setting_condition("SLOWLOG records all requests", "slowlog-log-slower-than", "0", "10000"),
]

Costs = dict[tuple[str, str], float]
"""CPU microseconds by (condition, request)."""


def measure(kind: ServerProgram, rounds: int, show_status: Callable[[str], None]) -> Costs:
    """Return the median cost under each condition over `rounds` rounds, on one server."""
    result: dict[tuple[str, str], list[float]] = {}
    with start_servers([kind]) as (server,), server.connect() as other:
        other.execute_all(generate_setup_requests())
        for number in range(rounds):
            for state in STATES:
                show_status(f"round {number + 1}/{rounds}: {state.name}")
                other.execute(*shlex.split(state.begin))
                with server.connect() as client:
                    client.send_without_waiting(
                        [encode(*request.split()) for request in ("HELLO 3|" + state.requests).split("|")]
                    )
                    for name in MEASURED_REQUESTS:
                        cost = run(server, REQUESTS[name], PIPELINE, 1.0)[1]
                        result.setdefault((state.name, name), []).append(cost)
                other.execute(*shlex.split(state.end))
    return {case: statistics.median(costs) for case, costs in result.items()}


def build_table(costs: Costs) -> ResultTable:
    """Return a table with one row per condition."""
    result = ResultTable(f"CPU time per request at pipeline depth {PIPELINE} by server state, µs", ["", *MEASURED_REQUESTS])
    for state in STATES:
        result.rows.append([state.name, *[format_number(costs[state.name, name]) for name in MEASURED_REQUESTS]])
    return result


def as_json(costs: Costs) -> Sequence[dict[str, object]]:
    """Return one JSON record per measurement."""
    return [{"state": state, "request": name, "cpu_us": cost} for (state, name), cost in costs.items()]
