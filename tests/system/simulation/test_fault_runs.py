"""Fault runs with fixed seeds for every kind of fault, and deliberately broken rules that the runs must detect.

`python -m tests.system.simulation --seeds 1000` runs many more. The seeds with which it has found bugs are listed below.
"""

import re
from contextlib import nullcontext

import pytest

from hashslot.cluster.slotmap import bits_to_slots
from tests.support.checked_world import CheckedWorld
from tests.system.simulation.broken_rules import RULES, break_rule
from tests.system.simulation.fault_nodes import SLOTS, slot_of
from tests.system.simulation.fault_run import FaultRun
from tests.system.simulation.fault_schedule import run
from tests.system.simulation.faults import DEFAULT_KINDS, KINDS, UNREALISTIC_KINDS

SEEDS = range(8)
MAX_RUNS_TO_DETECT = 25
"""A broken rule must be detected within this many runs."""
ORIGINAL_KINDS = tuple(kind for kind in DEFAULT_KINDS if kind not in ("busy", "join", "unread"))
"""The kinds of fault that existed when the regression seeds below were found."""


@pytest.mark.parametrize("seed", SEEDS)
def test_invariants_hold_under_all_kinds_of_fault(seed: int) -> None:
    outcome = run(seed)
    assert not outcome.error, f"{outcome.error}: {outcome.rerun_command}"
    assert not outcome.counts.lost_late and outcome.counts.acknowledged


@pytest.mark.parametrize("kind", KINDS)
def test_invariants_hold_under_one_kind_of_fault(kind: str) -> None:
    outcome = run(500, "3x2", [kind])
    assert not outcome.error, f"{outcome.error}: {outcome.rerun_command}"
    assert outcome.counts.faults.keys() == {kind}
    assert kind in UNREALISTIC_KINDS or not outcome.counts.lost_late
    if kind in ("slow", "stranger", "clog", "reshard"):
        assert not outcome.counts.lost, "no acknowledged write is lost"


@pytest.mark.parametrize(
    ("seed", "shape", "kinds"),
    [
        pytest.param(6, "3x2", ("cut",), id="reports-add-up-against-a-primary-that-a-voter-still-answers"),
        pytest.param(22, "3x3", ORIGINAL_KINDS, id="a-primary-without-its-disk-is-never-failed"),
        pytest.param(31, "3x3", ORIGINAL_KINDS, id="replicas-never-learn-that-a-primary-lost-its-disk"),
        pytest.param(301, "5x1", ("reshard",), id="slot-returns-to-a-source-with-a-higher-epoch"),
        pytest.param(210_219, "3x2", ORIGINAL_KINDS, id="challenger-of-a-serving-primary-waits-for-its-lease"),
        pytest.param(310_125, "3x2", ORIGINAL_KINDS, id="voters-successor-does-not-know-the-leases-it-renewed"),
        pytest.param(300, "5x1", ("reshard", "pause"), id="update-advertises-unclaimed-slots"),
        pytest.param(300, "5x1", ("reshard", "crash"), id="unclaimed-slot-has-no-owner-after-a-restart"),
        pytest.param(100, "3x2", ("reshard", "cut"), id="promoted-replica-keeps-importing-a-slot-of-its-former-primary"),
        pytest.param(50_002, "3x3", ("reshard",), id="node-that-grants-a-slot-back-does-not-bump-its-epoch"),
        pytest.param(210_244, "3x3", ORIGINAL_KINDS, id="replicas-that-recorded-a-move-defer-to-a-primary-that-died-first"),
        pytest.param(210_071, "5x1", ORIGINAL_KINDS, id="epoch-recorded-only-on-a-lost-disk-is-reused"),
        pytest.param(500_187, "3x2", DEFAULT_KINDS, id="replica-follows-to-another-shard-with-data-of-the-old-one"),
        pytest.param(801_004, "3x3", DEFAULT_KINDS, id="a-manual-failover-waits-for-the-primarys-stream-after-a-restart"),
        pytest.param(830_543, "5x1", DEFAULT_KINDS, id="message-about-an-abandoned-claim-arrives-late"),
        pytest.param(862, "3x3", DEFAULT_KINDS, id="two-replicas-compete-to-replace-a-restarted-primary"),
        pytest.param(5131, "3x3", DEFAULT_KINDS, id="a-vote-is-about-the-primary-that-the-request-names"),
        pytest.param(9475, "3x3", DEFAULT_KINDS, id="run-ends-during-a-slot-handover"),
        pytest.param(990_496, "3x3", DEFAULT_KINDS, id="slot-is-reclaimed-when-its-target-fails-over-unnoticed"),
        pytest.param(970_915, "3x3", DEFAULT_KINDS, id="possibly-replaced-primary-is-given-no-slot"),
        pytest.param(
            960_241, "3x3", DEFAULT_KINDS, id="a-primary-that-died-before-it-agreed-to-a-failover-may-have-a-lease"
        ),
        pytest.param(950_533, "3x3", DEFAULT_KINDS, id="replaced-primary-keeps-no-slot-that-only-it-assigns-to-itself"),
        pytest.param(940_761, "3x2", DEFAULT_KINDS, id="just-imported-slot-moves-again-even-if-the-disk-is-lost"),
        pytest.param(930_013, "3x3", DEFAULT_KINDS, id="possibly-replaced-primary-has-no-vote"),
        pytest.param(921_595, "3x3", DEFAULT_KINDS, id="an-unowned-slot-can-be-claimed-while-it-is-imported"),
        pytest.param(900_879, "3x2", DEFAULT_KINDS, id="source-takes-no-other-slots-while-its-grant-is-open"),
        pytest.param(901_195, "3x3", DEFAULT_KINDS, id="loaded-data-belongs-to-the-shard-that-wrote-it"),
        pytest.param(
            881_826,
            "3x2",
            DEFAULT_KINDS,
            id="old-slots-of-a-primary-are-not-claimed-in-the-epoch-that-its-replica-advertises",
        ),
        pytest.param(860_050, "3x3", DEFAULT_KINDS, id="primary-paused-for-a-replica-has-not-voted-for-it-yet"),
        pytest.param(851_206, "3x3", DEFAULT_KINDS, id="a-primary-leads-another-shard-when-its-replica-learns-of-it"),
        pytest.param(851_367, "3x2", DEFAULT_KINDS, id="primary-that-agreed-to-a-failover-takes-no-epoch"),
        pytest.param(851_644, "3x3", DEFAULT_KINDS, id="paused-primary-takes-no-epoch-before-a-majority-confirms-it"),
        pytest.param(
            851_736, "3x2", DEFAULT_KINDS, id="slots-of-a-former-primary-are-not-claimed-in-the-epoch-of-its-new-one"
        ),
        pytest.param(840_027, "3x2", DEFAULT_KINDS, id="a-voters-successor-is-bound-by-its-votes"),
        pytest.param(830_734, "3x3", DEFAULT_KINDS, id="source-learns-that-its-target-became-a-replica"),
        pytest.param(
            820_302, "3x2", DEFAULT_KINDS, id="replica-that-joins-a-failed-primary-from-another-shard-is-no-candidate"
        ),
        pytest.param(1257, "3x2", DEFAULT_KINDS, id="new-node-is-sent-a-record-that-names-the-wrong-shard"),
        pytest.param(810_289, "3x3", DEFAULT_KINDS, id="held-reply-is-sent-when-its-slot-has-moved-and-is-down"),
    ],
)
def test_seeds_that_found_bugs_pass(seed: int, shape: str, kinds: tuple[str, ...]) -> None:
    outcome = run(seed, shape, kinds)
    assert not outcome.error, f"{outcome.error}: {outcome.rerun_command}"


def test_old_primary_accepts_a_successor_that_has_just_migrated_from_another_shard() -> None:
    """n1 migrates to n2's shard and is elected while partitioned from n2. n2 must accept what the voters report about n1."""
    outcome = run(7)
    assert not outcome.error, f"{outcome.error}: {outcome.rerun_command}"


@pytest.mark.parametrize("epoch_known", [True, False], ids=["known", "unknown"])
def test_epoch_on_a_lost_disk_counts_only_if_another_node_knew_it(epoch_known: bool) -> None:
    """A node takes an epoch and loses its disk.

    Another node owning its slots in that epoch is an error only if it could know.
    """
    fault_run = FaultRun(1)
    CheckedWorld.instances.remove(fault_run)
    fault_run.start_planned_cluster(3, 0)
    first, second, _ = fault_run.hosts
    fault_run.run_until(fault_run.has_converged, 2000)
    slots = bits_to_slots(first.cluster.slotmap.bits(first.id))
    value = next(value for value in range(len(SLOTS)) if slot_of(value) in slots)
    if not epoch_known:
        fault_run.network.partition(["n0"], ["n1", "n2"])
    effects = first.cluster.operations.bump_epoch(first.now_ms)
    epoch = first.cluster.myself.config_epoch
    first.apply_effects(effects)
    fault_run.on_write_acknowledged(first, value)
    fault_run.run(1000)
    assert (second.cluster.current_epoch >= epoch) == epoch_known
    first.kill()
    first.lose_disk()

    fault_run.overridden.update(slots)
    second.apply_effects(second.cluster.operations.del_slots(slots, second.now_ms))
    second.apply_effects(second.cluster.operations.add_slots(slots, second.now_ms))
    fault_run.overridden.clear()
    second.cluster.myself.config_epoch = epoch - 1
    with pytest.raises(AssertionError, match="n1 acknowledges a write") if epoch_known else nullcontext():
        fault_run.on_write_acknowledged(second, value)
    second.cluster.myself.config_epoch = epoch
    with pytest.raises(AssertionError, match=r"n1 and n0 until [0-9]+ ms have owned") if epoch_known else nullcontext():
        fault_run.check(second)


def test_fault_run_is_deterministic() -> None:
    first, second = run(8), run(8)
    assert first == second


@pytest.mark.parametrize("name", RULES)
def test_broken_rule_is_detected(name: str) -> None:
    """Safety rule: see `test_promises_survive_a_restart`.

    Safety rule: Only verified messages are trusted (`gossip/link_rules.py`, `gossip/verification.py`). Otherwise a
    stranger takes slots.

    Safety rule: Epochs taken without an election come from a sequence per node (`epochs.py`). Otherwise two nodes own a
    slot in one epoch.
    """
    with break_rule(name) as rule:
        for seed in range(rule.first_seed, rule.first_seed + MAX_RUNS_TO_DETECT):
            outcome = run(seed, rule.shape, rule.faults)
            if outcome.error:
                print(f"detected by seed {seed}: {outcome.error}")
                assert re.search(rule.expected_error, outcome.error), outcome.error
                return
    pytest.fail(f"{MAX_RUNS_TO_DETECT} fault runs did not detect the broken rule {name!r}")
