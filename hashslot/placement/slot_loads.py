"""The requests and the bytes of each slot: the one measurement that `plan`, `simulate what-if` and `rebalance --by` read.

A running cluster, a log, an RDB file and a backup all fill it, and none of them sees everything. So a measurement also
says which period its counters cover, and what its source has missed. A metric that would mislead is left out, or
marked as partial.
"""

from collections.abc import Mapping, Sequence

from msgspec import Struct

from hashslot.formats.quantities import format_seconds
from hashslot.gossip.ids import NodeId
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.placement.load_history import shrink_counts
from hashslot.placement.load_plan import DEFAULT_THRESHOLD, LoadPlan, plan_by_load
from hashslot.placement.moves import MoveError, SlotsByNode

REQUESTS, CPU, BYTES, BYTES_OUT, KEYS, MEMORY = "requests", "cpu", "bytes", "bytes-out", "keys", "memory"
COUNTERS = (REQUESTS, CPU, BYTES, BYTES_OUT)
"""The metrics that add up over a period. The others describe one moment."""
DATA_METRICS = (KEYS, MEMORY)
METRIC_NOUNS = {
    REQUESTS: "requests",
    CPU: "CPU time",
    BYTES: "request bytes",
    BYTES_OUT: "reply bytes",
    KEYS: "keys",
    MEMORY: "memory",
}
STATISTICS_NAMES = {
    CPU: "cpu-usec",
    BYTES: "network-bytes-in",
    BYTES_OUT: "network-bytes-out",
    KEYS: "key-count",
    MEMORY: "memory-bytes",
}
"""The metrics that CLUSTER SLOT-STATS has too, with their names there."""
_NO_COSTS = (0,) * SLOT_COUNT


def translate_statistics_name(name: str) -> str:
    """Return the metric that CLUSTER SLOT-STATS calls `name`. Any other name is returned unchanged."""
    return next((metric for metric, theirs in STATISTICS_NAMES.items() if theirs == name), name)


class BlindSpot(Struct, frozen=True):
    """Something that a source cannot see of some `metrics`, as a sentence without its full stop.

    If it `is_partial`, a large part of the load is missing. Otherwise the numbers are only inexact.
    """

    metrics: tuple[str, ...]
    text: str
    is_partial: bool = False


class SlotLoads(Struct, frozen=True):
    """The load of each slot of one cluster.

    Attributes:
        costs: For each metric that is known, its value for each slot. `COUNTERS` are totals over the period.
        slots: The slots of each primary, by its address. Empty if the source does not name their owners.
        period_s: The time that `COUNTERS` cover, or 0 if it is unknown.
    """

    costs: Mapping[str, Sequence[float]] = {}
    slots: SlotsByNode = {}
    period_s: float = 0.0
    blind_spots: tuple[BlindSpot, ...] = ()

    def has_load(self, metric: str) -> bool:
        """Return whether `metric` is known, and above 0 for some slot."""
        return any(self.costs.get(metric, ()))

    def is_partial(self, metric: str) -> bool:
        """Return whether the source has missed a large part of `metric`."""
        return any(spot.is_partial and metric in spot.metrics for spot in self.blind_spots)

    def has_whole_load(self, metric: str) -> bool:
        """Return whether `metric` is above 0 for some slot, and not partial."""
        return self.has_load(metric) and not self.is_partial(metric)

    def is_idle(self, metric: str) -> bool:
        """Return whether the counter `metric` was sampled, but showed too little load."""
        return bool(self.period_s) and metric not in self.costs and not self.is_partial(metric)

    def get_costs(self, metric: str) -> Sequence[float]:
        """Return each slot's value of `metric`, which is 0 if the source does not have it."""
        return self.costs.get(metric, _NO_COSTS)

    def explain_missing(self, metric: str) -> str:
        """Return why `metric` is unknown or partial, with the remedy if the source has given one."""
        spots = sorted((spot for spot in self.blind_spots if metric in spot.metrics), key=lambda spot: not spot.is_partial)
        if spots:
            return spots[0].text
        remedy = "Sample a running cluster, or give a log" if metric in COUNTERS else "Give a running cluster or a backup"
        return f"the source does not show the {METRIC_NOUNS.get(metric, metric)}. {remedy}"

    def sum_slots(self, metric: str, slots: Sequence[int]) -> float:
        """Return the total of `metric` in `slots`."""
        return sum(map(self.get_costs(metric).__getitem__, slots))

    def list_blind_spots(self, *metrics: str) -> list[str]:
        """Return what the source cannot see of any of `metrics`."""
        return list(dict.fromkeys(spot.text for spot in self.blind_spots if set(spot.metrics) & set(metrics)))

    def describe_period(self, metric: str) -> str:
        """Return `metric` with the period that it covers, such as "requests in 10 s"."""
        noun = METRIC_NOUNS.get(metric, metric)
        return f"{noun} in {format_seconds(self.period_s)}" if metric in COUNTERS and self.period_s else noun

    def with_counters(self, other: SlotLoads) -> SlotLoads:
        """Return these keys, memory and owners, with the counters, the period and their blind spots from `other`."""
        costs = {metric: row for metric, row in self.costs.items() if metric in DATA_METRICS}
        costs |= {metric: row for metric, row in other.costs.items() if metric not in DATA_METRICS}
        blind_spots = [spot for spot in other.blind_spots if set(spot.metrics) - set(DATA_METRICS)]
        blind_spots += [spot for spot in self.blind_spots if set(spot.metrics) <= set(DATA_METRICS)]
        return SlotLoads(costs, self.slots, other.period_s, tuple(blind_spots))

    def plan_moves(
        self,
        slots: SlotsByNode,
        metric: str,
        max_bytes: float | None = None,
        *,
        weights: Mapping[NodeId, float] | None = None,
        threshold: float = DEFAULT_THRESHOLD,
        use_empty: bool = True,
    ) -> LoadPlan:
        """Return the plan of `plan_by_load` that evens out `metric`, and moves as few bytes as it can if those are known.

        Raises: MoveError if no plan is known to keep each node within `max_bytes`.
        """
        knows_sizes = self.has_whole_load(MEMORY)
        if max_bytes is not None and not knows_sizes:
            raise MoveError("a limit on memory needs the memory of all slots: give a running cluster or a backup")
        costs = self.get_costs(metric)
        if metric == REQUESTS and knows_sizes and all(cost.is_integer() for cost in costs):  # They come from a log.
            costs = shrink_counts(costs, slots, self.costs[MEMORY])
        return plan_by_load(
            slots,
            costs,
            weights,
            threshold=threshold,
            use_empty=use_empty,
            sizes=self.costs[MEMORY] if knows_sizes else None,
            max_bytes=max_bytes,
        )
