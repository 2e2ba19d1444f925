"""Plays one plan of any kind in this process."""

import zlib
from pathlib import Path
from random import Random

from tests.support.certificates import CertificateSet
from tests.support.simulated.platform import SimulatedPlatform
from tests.system.generated.inner_run import InnerRun
from tests.system.generated.operator_run import OperatorRun
from tests.system.generated.overlapping_run import OverlappingRun
from tests.system.generated.plan import Plan, Result
from tests.system.generated.process_platform import ProcessPlatform
from tests.system.generated.safeguards import REMOVALS
from tests.system.generated.sequential_run import SequentialRun
from tests.system.generated.thresholds import shrink_thresholds
from tests.system.generated.world import World

_RUNS = {"sequential": SequentialRun, "overlapping": OverlappingRun, "operator": OperatorRun, "inner": InnerRun}


def play(plan: Plan, directory: Path, certificates: CertificateSet) -> Result:
    """Play `plan` with its files in `directory`. This patches the process, which cannot play another."""
    if plan.is_on_fixture:
        from tests.system.generated.fixture_run import play_on_fixture  # Other plans need not import redis-py.

        return play_on_fixture(plan)
    platform = ProcessPlatform(directory) if plan.features.processes else SimulatedPlatform(plan.seed)
    if plan.features.small_thresholds:
        shrink_thresholds(Random(plan.seed))
    if plan.removed_safeguard:
        REMOVALS[plan.removed_safeguard]()
    world = World(plan.features, platform, directory, certificates)
    actors = platform.actors
    try:
        actors.spawn(world.keep_clock_moving)
        operator = actors.spawn(_RUNS[plan.kind](plan, world).play)
        platform.run_until(lambda: operator.dead or actors.finding)
    finally:
        platform.close()
    log = [line.replace(str(directory), "") for line in platform.read_log()]
    trace = zlib.crc32(repr((world.events, sorted(world.counts.items()), world.now_s)).encode())
    finding = actors.finding
    if finding is None:
        return Result("", "", world.counts, trace, [])
    details = "\n".join([f"At {world.now_s:.3f} s, {finding}", "The last operations:", *world.events[-40:]])
    return Result(finding.kind, details, world.counts, trace, log)
