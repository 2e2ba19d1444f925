"""Measurements of several servers that take turns, and hashslot's ratio to the best of the others."""

import statistics
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field

from tests.bench.errors import BenchError
from tests.bench.servers import OURS, PREVIOUS
from tests.bench.tables import Cell, format_number, rate_against_target
from tests.support.processes.servers import ServerProgram

THROUGHPUT = "requests per second"
"""The only metric for which more is better."""
MODES = {"standalone": False, "cluster": True}
"""Whether cluster mode is on, by the name that the tables use."""


@dataclass(frozen=True)
class BenchPlan:
    """What to measure. `share` scales the length of each run, and `only` selects workloads by name."""

    kinds: Sequence[ServerProgram]
    rounds: int
    share: float
    only: Sequence[str]
    modes: Sequence[str]
    show_status: Callable[[str], None]

    def select(self, names: Sequence[str]) -> list[str]:
        """Return those of `names` that are to be measured."""
        return [name for name in names if not self.only or name.upper() in self.only]

    def scale(self, count: int) -> int:
        return max(1, round(count * self.share))

    def take_turns[Item](self, items: Sequence[Item]) -> Iterator[Item]:
        """Yield all `items` once per round. A different one goes first in each round."""
        for number in range(self.rounds):
            yield from rotate(items, number)


def rotate[Item](items: Sequence[Item], round_number: int) -> list[Item]:
    """Return `items` in the order in which they take their turns in a round."""
    first = round_number % len(items)
    return [*items[first:], *items[:first]]


@dataclass
class Comparison:
    """The results of one part of the benchmark.

    Attributes:
        samples: The value of each round, by workload, metric and server.
        slow_path: hashslot's calls on the slow path per job or step, by workload and command.
        caption: The servers and the machine.
    """

    samples: dict[str, dict[str, dict[str, list[float]]]] = field(default_factory=dict)
    slow_path: dict[str, dict[str, float]] = field(default_factory=dict)
    caption: str = ""

    def add(self, workload: str, metric: str, server: str, value: float) -> None:
        self.samples.setdefault(workload, {}).setdefault(metric, {}).setdefault(server, []).append(value)

    def add_slow_path(self, workload: str, calls: dict[str, int], steps: int) -> None:
        """Record the `calls` of `steps` jobs or steps. If a workload has several variants, the highest rate counts."""
        rates = self.slow_path.setdefault(workload, {})
        for command, count in calls.items():
            rates[command] = max(rates.get(command, 0), count / steps)

    def list_servers(self) -> list[str]:
        metrics = [servers for metrics in self.samples.values() for servers in metrics.values()]
        return sorted(
            {server for servers in metrics for server in servers}, key=lambda name: (name == OURS, name == PREVIOUS, name)
        )

    def list_metrics(self) -> list[str]:
        return list(dict.fromkeys(metric for metrics in self.samples.values() for metric in metrics))

    def get_medians(self, workload: str, metric: str) -> dict[str, float]:
        """Return each server's median, or nothing if this was not measured."""
        return {server: statistics.median(values) for server, values in self.samples[workload].get(metric, {}).items()}

    def get_best_other(self, workload: str, metric: str) -> float | None:
        """Return the best median among the servers other than hashslot and its previous version."""
        others = [value for server, value in self.get_medians(workload, metric).items() if server not in (OURS, PREVIOUS)]
        return (max if metric == THROUGHPUT else min)(others, default=None)

    def compute_ratio(self, workload: str, metric: str) -> float | None:
        """Return hashslot's median divided by the best other server's, or None if either is missing."""
        ours, best = self.get_medians(workload, metric).get(OURS), self.get_best_other(workload, metric)
        return ours / best if ours is not None and best else None

    def format_medians(self, workload: str, metric: str) -> list[str]:
        """Return one table cell per server of `list_servers`."""
        medians = self.get_medians(workload, metric)
        return [format_number(medians[server]) if server in medians else "-" for server in self.list_servers()]

    def format_pair(self, workload: str, metric: str) -> str:
        """Return a table cell with the best other server's median, and then hashslot's."""
        pair = self.get_best_other(workload, metric), self.get_medians(workload, metric).get(OURS)
        return " / ".join("-" if value is None else format_number(value) for value in pair)

    def format_ratio(self, workload: str, metric: str, target: float | None = None) -> Cell:
        ratio = self.compute_ratio(workload, metric)
        if ratio is None:
            return "-"
        return f"{ratio:.2f}" if target is None else rate_against_target(ratio, target)


def require(condition: object, message: str) -> None:
    """Check a result, so that a wrong reply cannot pass as speed.

    Raises: BenchError with `message` unless `condition` is true.
    """
    if not condition:
        raise BenchError(message)
