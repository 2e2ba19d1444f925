"""The server's CPU time per step of each application mix, with and without pipelining. All replies are checked."""

import contextlib
import statistics
from collections import Counter
from collections.abc import Sequence
from typing import Any

from tests.bench.comparison import MODES, BenchPlan, Comparison, require
from tests.bench.servers import OURS, BenchServer, start_servers
from tests.bench.tables import Cell, ResultTable, rate_against_target
from tests.support.generators.mix_definitions import FUNCTIONS, MIXES, SCRIPTS, Mix
from tests.support.processes.client import encode

STEPS = {16: 2400, 1: 600}
"""The steps in a round, by the number of steps in one pipeline."""
MEAN_TARGETS = {16: 0.7, 1: 1.0}
WORST_TARGET = 1.3
"""The highest ratio that any mix may have with pipelining."""

Batch = tuple[int, list[bytes]]
"""The number of steps in one pipeline, and their encoded requests."""


def name_metric(mode: str, depth: int) -> str:
    return f"{mode}, depth {depth}"


def _encode_line(line: str) -> bytes:
    return encode(*line.split())


class MixSession:
    """The connections of one mix to one server, which is emptied first."""

    def __init__(self, mix: Mix, server: BenchServer, setup: list[bytes], stack: contextlib.ExitStack) -> None:
        self.server = server
        self._client, self._peer = stack.enter_context(server.connect()), stack.enter_context(server.connect())
        self._has_peer = bool(mix.peer_setup or mix.peer_step)
        self._peer_requests = [_encode_line(mix.peer_step)] if mix.peer_step else []
        self._client.execute("FLUSHALL", "SYNC")
        self._client.execute("CONFIG", "SET", "notify-keyspace-events", "")
        self._client.execute("FUNCTION", "LOAD", "REPLACE", FUNCTIONS)
        self._client.execute_all([*[encode("SCRIPT", "LOAD", script) for script in SCRIPTS.values()], *setup])
        if mix.peer_setup:
            self._peer.execute(*mix.peer_setup.split())

    def run(self, batches: Sequence[Batch]) -> list[Any]:
        """Send each batch as one pipeline, and return all that both clients have received."""
        replies = []
        for steps, requests in batches:
            if self._peer_requests:
                self._peer.send_without_waiting(self._peer_requests * steps)
            replies += self._client.execute_batch(requests)
            if self._has_peer:
                replies += self._peer.read_replies(steps)
        return replies


def encode_batches(mix: Mix, steps: range, depth: int) -> list[Batch]:
    pipelines = [steps[first : first + depth] for first in range(0, len(steps), depth)]
    return [(len(pipeline), [_encode_line(line) for step in pipeline for line in mix.step(step)]) for pipeline in pipelines]


def _check_replies(name: str, replies: dict[str, list[Any]]) -> None:
    """Check that all servers gave the same `replies`.

    Raises: BenchError with the first difference.
    """
    normalize = MIXES[name].normalize
    (reference, expected), *others = [
        (server, list(map(normalize, received)) if normalize else received) for server, received in replies.items()
    ]
    for server, received in others:
        pair = next((pair for pair in zip(expected, received, strict=True) if pair[0] != pair[1]), None)
        require(pair is None, f"{name}: {reference} and {server} gave different replies: {pair!r:.600}")


def _measure_mix(plan: BenchPlan, name: str, mode: str, servers: list[BenchServer], results: Comparison) -> None:
    mix = MIXES[name]
    with contextlib.ExitStack() as stack:
        setup = list(map(_encode_line, mix.setup()))
        sessions = [MixSession(mix, server, setup, stack) for server in servers]
        steps = range(plan.scale(STEPS[16]))
        warm_up = encode_batches(mix, steps, 16)
        for session in sessions:
            session.run(warm_up)
        errors = [server.count_error_replies() for server in servers]
        for depth, count in STEPS.items():
            replies: dict[str, list[Any]] = {}
            slow_path_calls: Counter[str] = Counter()
            for session in plan.take_turns(sessions):
                if not replies:
                    steps = range(steps.stop, steps.stop + plan.scale(count))
                    batches = encode_batches(mix, steps, depth)
                server = session.server.kind.name
                with session.server.measure_usage() as usage:
                    replies[server] = session.run(batches)
                results.add(name, name_metric(mode, depth), server, usage.cpu_s / len(steps) * 1e6)
                if server == OURS:
                    slow_path_calls += usage.slow_path_calls
                if len(replies) == len(sessions):
                    _check_replies(name, replies)
                    replies = {}
            results.add_slow_path(name, slow_path_calls, len(steps) * plan.rounds)
        # This also finds the errors inside the reply to EXEC.
        require(errors == [server.count_error_replies() for server in servers], f"{name}: there were error replies")


def measure(plan: BenchPlan) -> Comparison:
    """Return the CPU microseconds per step, by mix, mode and pipeline depth."""
    results = Comparison()
    names = plan.select(list(MIXES))
    for mode in plan.modes if names else ():
        with start_servers(plan.kinds, cluster=MODES[mode]) as servers:
            for name in names:
                plan.show_status(f"{name}, {mode}")
                _measure_mix(plan, name, mode, servers, results)
    return results


def compute_mean_ratio(results: Comparison, metric: str) -> float | None:
    """Return the geometric mean of the ratios of all mixes."""
    ratios = [ratio for name in results.samples if (ratio := results.compute_ratio(name, metric))]
    return statistics.geometric_mean(ratios) if ratios else None


def build_tables(results: Comparison) -> list[ResultTable]:
    depths = {name_metric(mode, depth): depth for mode in MODES for depth in STEPS}
    metrics = results.list_metrics()
    headings = ["", "one step", f"µs, {metrics[0]}: best other / {OURS}", *metrics]
    table = ResultTable("Server CPU time per step, relative to the best other server", headings, text_columns=2)
    for name in results.samples:
        ratios = [results.format_ratio(name, metric, WORST_TARGET if depths[metric] > 1 else None) for metric in metrics]
        table.rows.append([name, MIXES[name].summary, results.format_pair(name, metrics[0]), *ratios])
    means: list[Cell] = [
        rate_against_target(mean, MEAN_TARGETS[depths[metric]]) if (mean := compute_mean_ratio(results, metric)) else "-"
        for metric in metrics
    ]
    table.rows.append(["geometric mean", "", "", *means])
    return [table]
