"""The stored plans that have found faults, and the files that hold them."""

from pathlib import Path

import pytest

from hashslot.node.native.choice import NATIVE
from tests.system.generated.plan import generate_fixture_plan, generate_overlapping_plan, generate_plan
from tests.system.generated.runner import Runner, require_success
from tests.system.generated.stored_plans import REGRESSIONS, format_plan, load_plan

_ESSENTIAL_STEPS = {
    "replica-that-leaves-a-synchronous-shard-answers": "detach_replica",
    "node-joins-an-only-member-with-a-new-address": "add_used_primary",
    "forwarded-index-change-succeeds-while-its-maker-steps-down": "fail_over_all_shards",
    "ban-of-a-forgotten-node-ends-although-it-keeps-meeting": "forget_replica",
    "abandoned-history-loses-to-the-successors-aof": "restart_with_abandoned_history",
    "primary-without-a-majority-keeps-waiting-for-its-replica": "start_primary_long_before_its_voters",
    "former-primary-with-the-newest-snapshot-takes-over": "restart_successor_with_older_snapshot",
}
"""A step does nothing on a cluster that it does not suit. These plans check nothing unless the given one has run."""


@pytest.mark.parametrize("name", sorted({path.stem for path in REGRESSIONS.iterdir()} | _ESSENTIAL_STEPS.keys()))
def test_plan_that_has_found_a_fault_passes(runner: Runner, name: str) -> None:
    counts = require_success(runner, load_plan(REGRESSIONS / f"{name}.json")).counts
    assert name not in _ESSENTIAL_STEPS or counts[_ESSENTIAL_STEPS[name]]


@pytest.mark.parametrize("generate", [generate_plan, generate_overlapping_plan, generate_fixture_plan])
def test_stored_plan_equals_the_original(tmp_path: Path, generate) -> None:
    for seed in range(20):
        plan = generate(seed, native=NATIVE)
        (tmp_path / "plan.json").write_text(format_plan(plan))
        assert load_plan(tmp_path / "plan.json") == plan
