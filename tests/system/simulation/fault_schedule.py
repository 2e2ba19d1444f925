"""Derive a fault run from a seed: the cluster, the faults and their times. The same seed gives exactly the same run."""

import traceback
from collections.abc import Sequence
from dataclasses import dataclass

from tests.support.checked_world import CheckedWorld
from tests.system.simulation.fault_counts import FaultRunCounts
from tests.system.simulation.fault_nodes import new_random
from tests.system.simulation.fault_run import FaultRun
from tests.system.simulation.faults import DEFAULT_KINDS, KINDS, SYNC_KINDS, UNREALISTIC_KINDS
from tests.system.simulation.sync_run import SyncFaultRun

SHAPES = {"3x2": (6, 1), "3x3": (9, 2), "5x1": (5, 0)}
"""Shape name (primaries x copies) -> the number of nodes, and of replicas per primary."""
SYNC_SHAPES = {"sync-3x2": (6, 1), "sync-3x3": (9, 2), "sync-5x2": (10, 1)}
"""The same for runs in synchronous mode."""
SETTLE_MS = 4000
LASTS_MS = (20_000, 90_000)
GAPS_MS = (50, 300, 1000, 2000, 4000, 8000)


@dataclass(slots=True)
class FaultRunOutcome:
    """The result of a fault run. `error` describes the violated invariant, or is "" if all held."""

    seed: int
    shape: str
    kinds: tuple[str, ...]
    counts: FaultRunCounts
    simulated_ms: int
    error: str = ""

    @property
    def rerun_command(self) -> str:
        """The shell command that reproduces this run."""
        kinds = (
            ""
            if self.kinds == (SYNC_KINDS if self.shape in SYNC_SHAPES else DEFAULT_KINDS)
            else f" --faults {','.join(self.kinds)}"
        )
        return f"python -m tests.system.simulation --from {self.seed} --seeds 1 --shape {self.shape}{kinds}"


def default_shape(seed: int, *, sync: bool = False) -> str:
    """Return the cluster shape that `seed` uses unless another is requested."""
    shapes = list(SYNC_SHAPES if sync else SHAPES)
    return shapes[seed % len(shapes)]


def run(seed: int, shape: str = "", kinds: Sequence[str] = DEFAULT_KINDS) -> FaultRunOutcome:
    """Execute the fault run for `seed` with the given `kinds` of fault, until it ends or an invariant is violated."""
    shape = shape or default_shape(seed)
    random = new_random(seed, "faults")
    fault_run = (SyncFaultRun if shape in SYNC_SHAPES else FaultRun)(seed, lenient=bool(UNREALISTIC_KINDS & set(kinds)))
    CheckedWorld.instances.remove(fault_run)
    if random.random() < 0.5:
        fault_run.settings["require_full_coverage"] = False
    outcome = FaultRunOutcome(seed, shape, tuple(kinds), fault_run.counts, 0)
    try:
        fault_run.start_planned_cluster(*(SHAPES | SYNC_SHAPES)[shape])
        fault_run.run_until(fault_run.has_converged, 2000, "agreement from the plan")
        fault_run.run(SETTLE_MS)
        fault_run.begin_writing()
        fault_run.run(1000)
        # Some runs use only a few kinds of fault; runs with all kinds show how they interact.
        chosen = sorted(random.sample(list(kinds), random.randrange(1, len(kinds) + 1)))
        busy = random.choice(GAPS_MS[1:])
        ends_ms = fault_run.now_ms + random.randrange(*LASTS_MS)
        while fault_run.now_ms < ends_ms:
            kind = random.choice(chosen)
            fault_run.counts.faults[kind] = fault_run.counts.faults.get(kind, 0) + 1
            KINDS[kind](fault_run, random)
            fault_run.run(random.choice([gap for gap in GAPS_MS if gap <= busy]))
        fault_run.settle()
    except AssertionError as error:
        outcome.error = str(error).split("\n")[0] or repr(error)
    except Exception as error:  # An exception in a state machine is a finding too.
        raised_at = traceback.extract_tb(error.__traceback__)[-1]
        outcome.error = f"{error!r} in {raised_at.filename}:{raised_at.lineno}, seed {seed}"
    outcome.simulated_ms = fault_run.age_ms
    return outcome
