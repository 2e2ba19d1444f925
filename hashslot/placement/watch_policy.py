"""Decide when `rebalance --watch` moves slots. The caller supplies the samples and the time, and performs the moves.

Slots move only if all of this holds:

- No node is failing, and the cluster is healthy.
- The busiest node exceeds the best possible placement by more than the threshold, even after noise is discounted.
- The cool-down since the last move or failure has passed.
- The limit on slots per minute has not been reached.

The first plan after a shift rests on few samples. It may be corrected a few times on weaker evidence, so that what it
got wrong is repaired at once and does not cause a move much later.
"""

import math
from collections import deque
from collections.abc import Mapping, Sequence
from enum import Enum

from msgspec import Struct

from hashslot.gossip.ids import NodeId
from hashslot.health.checks import find_blocking_problems
from hashslot.health.observed import ObservedCluster
from hashslot.placement.load_history import MIN_RATE, MIN_SAMPLES, LoadHistory
from hashslot.placement.load_plan import DEFAULT_THRESHOLD, LoadPlan, plan_by_load, select_participants, truncate_plan
from hashslot.placement.moves import SlotsByNode

_HISTORY_LENGTH = 30
_MINUTE_S = 60.0
_STANDARD_ERRORS = 4.0
"""The evidence needed for a move. It is high because the test is repeated for every node after every sample."""
_CORRECTIONS = 3
_CORRECTION_SAMPLES = 10
"""After a move and its cool-down, a correction is possible for this many samples."""


class WatchSettings(Struct, frozen=True):
    """The options of `rebalance --watch`."""

    threshold: float = DEFAULT_THRESHOLD
    """By how many percent the busiest node may exceed the best possible placement."""
    interval_s: float = 2.0
    """The length of one sample."""
    cooldown_s: float = 10.0
    max_slots_per_minute: int = 4096
    use_empty: bool = False
    """Whether primaries without slots get some."""
    weights: Mapping[NodeId, float] = {}


class WatchState(Enum):
    """The outcome of one sample."""

    WAITING = "waiting"
    """The cool-down has not passed, or the samples allow no conclusion yet."""
    IDLE = "idle"
    BALANCED = "balanced"
    LIMITED = "limited"
    """Slots should move, but the limit per minute does not allow it."""
    MOVING = "moving"


class WatchDecision(Struct, frozen=True):
    """What to do after a sample."""

    state: WatchState
    busiest: float = 0.0
    """The busiest node's share of the load."""
    plan: LoadPlan | None = None
    """In the state MOVING, the moves to perform. Its loads are shares of 1."""
    hot_slots: Mapping[int, float] = {}
    """The share of each slot that has become too hot for any move to help. A slot is reported once while it stays hot."""


def find_failing_node(observed: ObservedCluster) -> str:
    """Return a message such as "<node> does not answer" for the first failing node in `observed`, or "" if none fails.

    A failing replica counts too, so automatic balancing is stricter than a command that a user has typed.
    """
    for member in observed.members.values():
        if observed.is_reported_down(member.id):
            return f"{member.name} is flagged as failing"
        if not member.is_reachable:
            return f"{member.name} does not answer"
        if not member.is_primary and member.link_status != "up":
            return f"{member.name} is not in sync with its primary"
    return ""


class WatchPolicy:
    """The state of `rebalance --watch`: recent samples and moves."""

    def __init__(self, settings: WatchSettings, by: str = "requests") -> None:
        """Create the policy. `by` is the metric: "cpu", "requests", "memory" or "keys"."""
        self._settings = settings
        self._by = by
        self._is_rate = by in ("cpu", "requests")
        """Whether samples are noisy rates. Of an amount, such as keys, one sample is enough."""
        self._history = LoadHistory(_HISTORY_LENGTH if self._is_rate else 1)
        self._cool_until_s = -math.inf
        self._recent_moves: deque[tuple[float, int]] = deque()
        """The time and the number of slots of each round of moves in the last minute."""
        self._corrections_left = 0
        self._correction_samples_left = 0
        self._weights = settings.weights
        self._hot_at_s: dict[int, float] = {}
        """When each slot was last found too hot."""

    def check_health(self, observed: ObservedCluster, now_s: float) -> str:
        """Return why balancing must pause in the `observed` cluster, or "" if it can go on."""
        reason = find_failing_node(observed) or next((problem.text for problem in find_blocking_problems(observed)), "")
        if reason:
            self.on_failure(now_s)
        else:
            # A weight belongs to the shard, so after a failover it passes to the new primary.
            primaries = {node: member.entry.primary or node for node, member in observed.members.items()}
            self._weights = {primaries.get(node, node): weight for node, weight in self._weights.items()}
        return reason

    def on_failure(self, now_s: float) -> None:
        """Pause balancing for the cool-down period, because something in the cluster has failed.

        The load samples are dropped too, since clients behave differently during a failure.
        """
        self._history.keep_latest(0)
        self._corrections_left = 0
        self._cool_until_s = now_s + self._settings.cooldown_s

    def on_moved(self, slot_count: int, now_s: float) -> None:
        """Start the cool-down, and count `slot_count` slots against the limit per minute."""
        self._recent_moves.append((now_s, slot_count))
        self._cool_until_s = now_s + self._settings.cooldown_s
        self._correction_samples_left = _CORRECTION_SAMPLES
        if self._by == "cpu":
            # A request costs less on a busier node, whose caches are warm, so the samples no longer apply.
            self._history.keep_latest(0)

    def on_sample(
        self, slots: SlotsByNode, costs: Sequence[float], now_s: float, key_counts: Sequence[float] | None = None
    ) -> WatchDecision:
        """Record one measurement of the load, and return a decision on whether to move slots, and which.

        `costs` has the load of each slot, and `slots` has the slots of each primary. `key_counts` keeps the estimates of
        empty slots from rising to those of the others.

        Raises: MoveError if a primary's weight is 0.
        """
        settings, history = self._settings, self._history
        if sum(costs) < (MIN_RATE if self._is_rate else 1):
            history.keep_latest(0)
            return WatchDecision(WatchState.IDLE)
        weights = select_participants(slots, self._weights, settings.use_empty)
        history.add({node: slots[node] for node in weights}, costs)
        fair_share = 1 / len(weights)
        if history.has_shifted(fair_share * settings.threshold / 100):
            history.keep_latest(MIN_SAMPLES - 1)  # The sample before these may contain the shift itself.
        if now_s < self._cool_until_s or (self._is_rate and len(history) < MIN_SAMPLES):
            return WatchDecision(WatchState.WAITING)
        self._correction_samples_left -= 1
        shares = history.compute_median_shares()
        if all(share <= fair_share * weights[node] * (1 + settings.threshold / 100) for node, share in shares.items()):
            return WatchDecision(WatchState.BALANCED, max(shares.values()))
        estimates = history.estimate_costs(key_counts)
        plan = plan_by_load(slots, estimates, weights, threshold=settings.threshold, use_empty=False)
        state = self._judge(plan, shares)
        if state is WatchState.MOVING:
            plan = truncate_plan(plan, estimates, self._count_allowed_slots(now_s))
            state = state if plan.moves else WatchState.LIMITED
        return WatchDecision(state, max(plan.before.values()), plan, self._find_new_hot_slots(plan, estimates, now_s))

    def _judge(self, plan: LoadPlan, median_shares: Mapping[NodeId, float]) -> WatchState:
        """Decide whether to carry out the rebalancing `plan`.

        Returns BALANCED if it has no moves, MOVING if they should be made now, and WAITING if the imbalance may be brief or
        just noise. `median_shares` has each node's median share of the load in the recent samples.
        """
        if not plan.moves:
            return WatchState.BALANCED
        threshold = self._settings.threshold
        # The mean reacts to the first sample of a shift, and the median only to one that lasts.
        if plan.compute_excess(median_shares) <= threshold:
            return WatchState.WAITING
        if plan.compute_excess(self._history.discount_noise(plan.before, _STANDARD_ERRORS)) > threshold:
            self._corrections_left = _CORRECTIONS
            return WatchState.MOVING
        if self._corrections_left and self._correction_samples_left >= 0:
            self._corrections_left -= 1
            return WatchState.MOVING
        return WatchState.WAITING

    def _count_allowed_slots(self, now_s: float) -> int:
        """Return how many slots may move at `now_s` within the limit per minute."""
        while self._recent_moves and self._recent_moves[0][0] <= now_s - _MINUTE_S:
            self._recent_moves.popleft()
        return max(0, self._settings.max_slots_per_minute - sum(count for _, count in self._recent_moves))

    def _find_new_hot_slots(self, plan: LoadPlan, estimates: Sequence[float], now_s: float) -> dict[int, float]:
        """Return the load share of each newly hot slot: one that exceeds any node's fair share by more than the noise.

        A slot is not new if it has been hot within the last minute, or within the history of samples if that is longer.
        """
        memory_s = max(_MINUTE_S, _HISTORY_LENGTH * self._settings.interval_s)
        self._hot_at_s = {slot: at_s for slot, at_s in self._hot_at_s.items() if at_s > now_s - memory_s}
        noise = -min(self._history.discount_noise(dict.fromkeys(plan.weights, 0.0), _STANDARD_ERRORS).values())
        largest_share = max(plan.weights.values()) / len(plan.weights)
        new = {
            slot: estimates[slot]
            for slot in plan.hot_slots
            if slot not in self._hot_at_s and estimates[slot] - noise > largest_share
        }
        self._hot_at_s |= {slot: now_s for slot in plan.hot_slots if slot in new or slot in self._hot_at_s}
        return new
