"""Estimate each slot's load, and the error of each node's, from a series of noisy samples.

Moving slots because of noise would never end, so three kinds of it are taken out:

- A spike in a single sample, such as a request whose measured CPU time includes a preemption, is capped.
- Among slots that see only a few requests, those that look busiest were mostly lucky. Their estimates are shrunk
  towards the mean, as far as the variation between samples explains their differences (empirical Bayes).
- The remaining error of a node's load is estimated from how much it varies from one sample to the next.

Samples stay valid when slots move, as far as a slot's load does not depend on its owner.
"""

import math
from array import array
from collections import defaultdict, deque
from collections.abc import Mapping, Sequence
from itertools import pairwise
from statistics import fmean, median

from hashslot.gossip.ids import NodeId
from hashslot.placement.moves import SlotsByNode

MIN_SAMPLES = 3
"""With fewer samples, a spike cannot be told from a lasting load."""
MIN_RATE = 20.0
"""Below this many requests, or microseconds of CPU time, per second, a cluster counts as idle."""
_SMALL_SLOT = 0.01
"""A slot is small if it has less than this part of a node's mean load."""
_SPIKE_ALLOWANCE = 0.03
_MEDIAN_STEP = 0.954
"""The median distance between two draws from a normal distribution, in standard deviations."""
_MIN_RELIABILITY = 0.2
"""If noise explains all but this part of the variance among small slots, they count as equal."""


def cap_spikes(costs: Sequence[float], previous: Sequence[float], node_count: int) -> list[float]:
    """Return the slots' `costs` with sudden increases capped.

    A slot's cap is twice its cost in the `previous` sample, plus `_SPIKE_ALLOWANCE` times the mean load of a node.

    Servers measure a command's CPU time with the wall clock, so one preemption can outweigh all other work in a sample.
    A real increase passes one sample later.
    """
    capped = list(costs)
    for _ in range(3):  # The allowance depends on the total, which is inflated until the spikes are capped.
        allowance = _SPIKE_ALLOWANCE * sum(capped) / node_count
        capped = [
            cost if cost <= allowance else min(cost, 2 * old + allowance) for cost, old in zip(capped, previous, strict=True)
        ]
    return capped


class LoadHistory:
    """The latest `length` samples of each slot's share of the load."""

    def __init__(self, length: int) -> None:
        """Create an empty history that keeps the latest `length` measurements of each slot's load."""
        self._samples: deque[Sequence[float]] = deque(maxlen=length)
        self._node_shares: deque[dict[NodeId, float]] = deque(maxlen=length)
        """For each sample, the share of each node under the placement `_slots`."""
        self._slots: SlotsByNode = {}

    def __len__(self) -> int:
        return len(self._samples)

    def add(self, slots: SlotsByNode, costs: Sequence[float]) -> None:
        """Append one load measurement. `costs` has each slot's load, and `slots` has each node's current slots."""
        total = sum(costs) or 1.0
        self._samples.append(array("d", [cost / total for cost in costs]))
        outdated = [self._samples[-1]]
        if slots != self._slots:
            self._slots, outdated = slots, list(self._samples)
            self._node_shares.clear()
        for sample in outdated:
            self._node_shares.append({node: sum(map(sample.__getitem__, owned)) for node, owned in slots.items()})

    def keep_latest(self, count: int) -> None:
        """Drop all but the latest `count` samples."""
        while len(self._samples) > count:
            self._samples.popleft()
            self._node_shares.popleft()

    def has_shifted(self, min_change: float) -> bool:
        """Return whether the load has shifted between nodes during the last `MIN_SAMPLES` samples.

        For some node, all of these samples must lie above its earlier median share, or all below. The difference must
        exceed both `min_change` and three standard deviations.
        """
        if len(self) <= MIN_SAMPLES:
            return False
        for node, deviation in self._estimate_deviations().items():
            shares = [sample[node] for sample in self._node_shares]
            usual, margin = median(shares[:-MIN_SAMPLES]), max(min_change, 3 * deviation)
            if min(shares[-MIN_SAMPLES:]) > usual + margin or max(shares[-MIN_SAMPLES:]) < usual - margin:
                return True
        return False

    def compute_median_shares(self) -> dict[NodeId, float]:
        """Return each node's median share of the load."""
        return {node: median(sample[node] for sample in self._node_shares) for node in self._slots}

    def discount_noise(self, shares: Mapping[NodeId, float], standard_errors: float) -> dict[NodeId, float]:
        """Return the nodes' `shares` of the load, each lowered by `standard_errors` times the error of its estimate."""
        deviations = self._estimate_deviations()
        return {node: share - standard_errors * deviations[node] / math.sqrt(len(self)) for node, share in shares.items()}

    def _estimate_deviations(self) -> dict[NodeId, float]:
        """Return, for each node, the standard deviation of its share of the load from sample to sample.

        The estimate uses the median difference between successive samples, which a lasting shift of the load does not
        distort. One node's differences may be small by chance, so the median over all loaded nodes is a lower limit.
        """
        steps = {node: [abs(new[node] - old[node]) for old, new in pairwise(self._node_shares)] for node in self._slots}
        pooled = median([step for own in steps.values() if any(own) for step in own] or [0.0])
        return {node: max(pooled, median(own or [0.0])) / _MEDIAN_STEP for node, own in steps.items()}

    def estimate_costs(self, sizes: Sequence[float] | None = None) -> list[float]:
        """Return each slot's estimated share of the load, indexed by slot. The shares add up to 1, unless all are 0.

        With `sizes`, the bytes or keys of each slot, a slot is shrunk only towards slots of a similar size. Without them,
        empty slots get a part of the others' load, and a plan moves them in vain.
        """
        count = len(self)
        if count < MIN_SAMPLES:
            return list(self._samples[-1])
        small = _SMALL_SLOT / len(self._slots)
        costs, noise = [], []
        for values in zip(*self._samples, strict=True):
            if max(values) > small:
                ceiling = 2 * sorted(values)[-2 - count // 10] + small
                values = tuple(min(value, ceiling) for value in values)
            mean = sum(values) / count
            costs.append(mean)
            noise.append((math.hypot(*values) ** 2 / count - mean**2) / (count - 1) if mean else 0.0)
        _shrink_small_slots(self._slots, costs, noise, sizes, small)
        total = sum(costs) or 1.0
        return [cost / total for cost in costs]


def shrink_counts(counts: Sequence[float], slots: SlotsByNode, sizes: Sequence[float]) -> list[float]:
    """Return each slot's expected requests, from its `counts` in one log, whose variance is taken to equal the count.

    A plan from the counts themselves would move the small slots that happened to get a few requests.
    """
    costs = list(counts)
    _shrink_small_slots(slots, costs, counts, sizes, _SMALL_SLOT * sum(counts) / len(slots))
    return costs


def _shrink_small_slots(
    slots: SlotsByNode, costs: list[float], noise: Sequence[float], sizes: Sequence[float] | None, small: float
) -> None:
    """Move the `costs` below `small`, in place, towards those of the slots of the same node that have similar `sizes`."""
    for owned in slots.values():
        by_size: defaultdict[int, list[int]] = defaultdict(list)
        for slot in owned:
            if costs[slot] < small:
                by_size[math.ceil(sizes[slot]).bit_length() if sizes else 0].append(slot)
        for similar in by_size.values():
            _shrink_to_mean(similar, costs, noise)


def _shrink_to_mean(slots: Sequence[int], costs: list[float], noise: Sequence[float]) -> None:
    """Move the `costs` of `slots` towards their mean, in place, to remove differences that are only noise.

    `noise` has the variance of each slot's measurement. The more of the variance between the slots it explains, the closer
    to the mean the costs end up.
    """
    mean = fmean(costs[slot] for slot in slots)
    variance = fmean((costs[slot] - mean) ** 2 for slot in slots)
    if variance:
        reliability = min(1.0, 1 - fmean(noise[slot] for slot in slots) / variance)
        for slot in slots:
            costs[slot] = mean + (reliability * (costs[slot] - mean) if reliability >= _MIN_RELIABILITY else 0.0)
