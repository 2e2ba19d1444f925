"""Fixed seeds of the generated test, and checks of the test itself. `python -m tests.system.generated` plays new seeds."""

import pytest
from msgspec.structs import replace

from hashslot.node.assembly.node import COMMANDS
from hashslot.node.native.choice import NATIVE
from hashslot.node.protocol.registry import Flag
from tests.support.harness import Harness
from tests.system.generated.clients import BLOCKING_COMMANDS
from tests.system.generated.inner_plan import INNER_FAULTS, generate_inner_plan
from tests.system.generated.operator_plan import CHANGES, LOSSES, OUTAGES, ROUNDS, STARTS, generate_operator_plan
from tests.system.generated.plan import (
    FAULTS,
    INTERRUPTED_OPERATIONS,
    LISTENERS,
    OCCASIONAL_OPERATIONS,
    OVERLAPPING_FAULTS,
    PLANNED_OPERATIONS,
    RESTART_SEQUENCES,
    ROUND_OPENINGS,
    SEARCHERS,
    Features,
    Plan,
    Result,
    Step,
    generate_fixture_plan,
    generate_overlapping_plan,
    generate_plan,
)
from tests.system.generated.requests import TEMPLATES
from tests.system.generated.runner import Runner, reduce_plan, require_success
from tests.system.generated.searches import CATALOG_CHANGES

SEEDS = (1, 2, 3, 4, 5, 7, 9, 13, 18, 29, 44, 45, 73, 112, 127)
PROCESS_SEEDS = (7,)
OVERLAPPING_SEEDS = (0, 4, 5, 126, 161)
INNER_SEEDS = (0, 1, 2)
OPERATOR_SEEDS = (0, 1, 3, 6, 7, 27, 32, 59, 70)
FIXTURE_SEEDS = (32342, 436)  # A multiple of four runs with a target.

_WITHOUT_TEMPLATE = {
    "clients._copy_through_dump": ("RESTORE", "BF.LOADCHUNK", "CF.LOADCHUNK"),
    "Operations.migrate_key_by_key": ("MIGRATE", "RESTORE-ASKING"),
    "Operations.import_atomically": ("TRIMSLOTS", "TS._INSERTCHUNKS", "RESTORE-CHUNK"),
    "Operations.delete_all_keys": ("FLUSHALL", "FLUSHDB", "CLUSTER FLUSHSLOT"),
    "searches.search_documents": ("FT._SETCATALOG 1 x", *(change.format(name="x") for change in CATALOG_CHANGES)),
    "Operations.replace_functions": ("FUNCTION LOAD", "FUNCTION DELETE", "FUNCTION FLUSH", "FUNCTION RESTORE"),
}
"""The write commands that a function generates, by that function."""
_NOT_IN_CLUSTERS = ("MOVE k 1", "SWAPDB 0 1")
_OVERLAPPING_FEATURES = (
    "node_timeout_ms", "moving_keys", "is_focused", "spare_shards", "unequal_timeouts", "replica_migration",
    "partial_coverage",
)  # fmt: skip
"""These vary only in overlapping plans."""
_DIRECTED_RESTARTS = RESTART_SEQUENCES.keys() - {"restart_repeatedly"}
"""Each of these has a stored plan, and so needs no fixed seed."""


@pytest.mark.parametrize("seed", SEEDS)
def test_operations_are_invisible_to_clients(runner: Runner, seed: int) -> None:
    require_success(runner, generate_plan(seed, native=NATIVE))


@pytest.mark.real
@pytest.mark.parametrize("seed", PROCESS_SEEDS)
def test_operations_are_invisible_to_the_clients_of_real_processes(runner: Runner, seed: int) -> None:
    require_success(runner, generate_plan(seed, native=NATIVE, processes=True))


@pytest.mark.parametrize("seed", OVERLAPPING_SEEDS)
def test_overlapping_faults_lose_only_what_the_manual_allows(runner: Runner, seed: int) -> None:
    require_success(runner, generate_overlapping_plan(seed, native=NATIVE))


@pytest.mark.parametrize("seed", INNER_SEEDS)
def test_faults_inside_commands_and_scripts_lose_nothing(runner: Runner, seed: int) -> None:
    assert require_success(runner, generate_inner_plan(seed, native=NATIVE)).counts["comparisons of copies"]


@pytest.mark.parametrize("native", sorted({False, NATIVE}))
@pytest.mark.parametrize("fault", INNER_FAULTS)
def test_script_and_write_are_one_step_under_each_inner_fault(runner: Runner, fault: str, native: bool) -> None:
    """Safety rule: While a script is suspended, its node changes neither its role nor its slots, and sends none of the
    script's messages (`node/scripts/busy.py`). Otherwise a former primary acknowledges offsets whose data it lacks.
    """
    plan = generate_inner_plan(0)
    features = replace(plan.features, native=native, shards=3, replicas=1, node_timeout_ms=1000, small_thresholds=True)
    steps = tuple(Step(name, seed) for seed in range(4) for name in (fault, "wait_for_recovery"))
    assert require_success(runner, replace(plan, features=features, operations=steps)).counts[fault]


@pytest.mark.parametrize("seed", OPERATOR_SEEDS)
def test_operator_who_follows_the_advice_loses_nothing_needlessly(runner: Runner, seed: int) -> None:
    require_success(runner, generate_operator_plan(seed, native=NATIVE))


def test_operator_plan_replays_exactly(runner: Runner) -> None:
    features = Features(native=NATIVE, shards=1, appendfsync="always", sync=True, node_timeout_ms=1000, deployment="compose")
    steps = (Step("repair_aof", 1), Step("wipe_directory", 1))
    plan = Plan(3, features, (Step("append_and_read", 1),), steps, has_operator=True)
    assert require_success(runner, plan) == require_success(runner, plan)


@pytest.mark.real
@pytest.mark.parametrize("seed", FIXTURE_SEEDS)
def test_resharding_a_fixture_keeps_every_write(runner: Runner, seed: int) -> None:
    counts = require_success(runner, generate_fixture_plan(seed, native=NATIVE)).counts
    assert all(counts[name] for name in ("start_move", "finish_move", "undo_move", "add_shard", "remove_shard"))


@pytest.mark.real
def test_faults_that_clients_meet_keep_every_write_of_a_fixture(runner: Runner) -> None:
    counts = require_success(runner, generate_fixture_plan(7532, native=NATIVE)).counts
    faults = "change_addresses drop_connections trickle unassign_slot fail_one_node delay_replication"
    assert all(counts[name] for name in faults.split())


@pytest.mark.parametrize("sync", [False, True])
def test_atomic_migration_survives_a_fault_at_any_step(runner: Runner, sync: bool) -> None:
    features = Features(native=NATIVE, appendfsync="always", sync=sync, node_timeout_ms=500, moving_keys=1)
    names = ("interrupt_atomic_migration", "wait_for_recovery")
    steps = tuple(Step(name, 100 * sync + seed) for seed in range(40) for name in names)
    plan = Plan(1, features, (Step("append_and_read", 1),), steps, is_overlapping=True)
    assert require_success(runner, plan).counts["interrupt_atomic_migration"] >= 35


def test_plan_with_power_losses_replays_exactly(runner: Runner) -> None:
    plan = generate_overlapping_plan(0, native=NATIVE)
    plan = replace(plan, operations=(Step("start_rewrite", 1), Step("power_off_all_hosts", 1)))
    assert require_success(runner, plan) == require_success(runner, plan)


def test_write_may_be_uncommitted_while_one_of_two_synchronous_primaries_restarts(runner: Runner) -> None:
    """The other primary loses its majority, and with it the right to acknowledge the writes that are in flight."""
    features = Features(native=NATIVE, shards=2, appendfsync="always", sync=True)
    clients = tuple(Step("renew_ttls", seed) for seed in range(8))
    plans = (Plan(seed, features, clients, (Step("restart_primary", 5),)) for seed in range(2, 12))  # It depends on timing.
    assert any(require_success(runner, plan).counts.get("UNCOMMITTED") for plan in plans)


def test_keys_keep_their_options_when_an_aof_is_loaded_under_other_defaults(runner: Runner) -> None:
    features = Features(native=NATIVE, shards=2, replicas=0, appendfsync="everysec", module_defaults=True)
    clients = tuple(Step("write_under_other_defaults", seed) for seed in range(8))
    require_success(runner, Plan(1, features, clients, (Step("migrate_atomically", 1), Step("restart_all_nodes", 1))))


@pytest.mark.parametrize("seed", range(4))
def test_shutdown_hands_over_although_a_replica_has_stalled(runner: Runner, seed: int) -> None:
    features = Features(native=NATIVE, shards=1, replicas=2, sync=seed > 1, node_timeout_ms=15_000)
    clients = tuple(Step("run_commands", number) for number in range(3))
    plan = Plan(seed, features, clients, (Step("hand_over_past_stalled_replica", seed),))
    assert require_success(runner, plan).counts["hand_over_past_stalled_replica"]


def test_plan_replays_exactly(runner: Runner) -> None:
    plan = generate_plan(1, native=NATIVE)
    plan = replace(plan, operations=(Step("fail_over", 1), Step("restart_all_nodes", 1)))
    with Runner() as other:
        assert require_success(runner, plan) == require_success(other, plan)


def test_every_write_command_has_a_generator() -> None:
    requests = [template for templates in TEMPLATES.values() for template in templates if isinstance(template[0], bytes)]
    lines = [*(blocking for blocking, _ in BLOCKING_COMMANDS), *sum(_WITHOUT_TEMPLATE.values(), ()), *_NOT_IN_CLUSTERS]
    requests += [line.encode().split() for line in lines]
    generated = {COMMANDS.resolve(request).name for request in requests}
    writes = {command.name for command in COMMANDS.iter_with_subcommands() if command.flags & Flag.WRITE}
    assert len(writes) > 150
    assert writes - generated == set()


@pytest.mark.parametrize("line", _NOT_IN_CLUSTERS)
def test_write_command_without_a_generator_is_refused_in_a_cluster(line: str) -> None:
    assert "not allowed in cluster mode" in Harness(clustered=True).error(*line.split())


def test_fixed_seeds_include_every_client_operation_and_feature() -> None:
    plans = [generate_plan(seed) for seed in SEEDS]
    steps = {step.name for plan in plans for step in (*plan.clients, *plan.operations)}
    assert steps >= {*SEARCHERS, *OCCASIONAL_OPERATIONS, "watch_keyspace", "process_stream", "write_under_other_defaults"}
    assert {*LISTENERS, *PLANNED_OPERATIONS, *FAULTS, "partition_nodes", "change_addresses", "delay_input"} - steps == set()
    features = plans[0].features.__struct_fields__
    constant = [name for name in features if len({getattr(plan.features, name) for plan in plans}) == 1]
    assert constant == ["processes", "upgrade_from", *_OVERLAPPING_FEATURES, "deployment"]


def test_fixed_seeds_include_every_overlapping_fault_and_feature() -> None:
    plans = [generate_overlapping_plan(seed) for seed in OVERLAPPING_SEEDS]
    steps = {step.name for plan in plans for step in plan.operations}
    openings = {name for names in ROUND_OPENINGS.values() for name in names}
    others = {"restart_repeatedly", "check_progress", "wait_for_recovery", "fill_disks", "leave_one_complete_copy"}
    assert steps - _DIRECTED_RESTARTS == {*OVERLAPPING_FAULTS, *INTERRUPTED_OPERATIONS, *openings, *others}
    for name in (*_OVERLAPPING_FEATURES, "sync"):
        assert len({getattr(plan.features, name) for plan in plans}) > 1, name
    assert any(plan.features.shards == 5 for plan in plans)


def test_fixed_seeds_include_every_step_of_an_operator_and_both_modes_of_every_deployment() -> None:
    plans = [generate_operator_plan(seed) for seed in OPERATOR_SEEDS]
    outlined = {entry for outline in ROUNDS.values() for entry in outline if isinstance(entry, str)}
    steps = {step.name for plan in plans for step in plan.operations}
    others = {"restart_repeatedly", "copy_primary_and_add_replica", "copy_primary_and_write", "copy_replica_and_write"}
    assert steps - _DIRECTED_RESTARTS == {*OUTAGES, *LOSSES, *STARTS, *CHANGES, *outlined, *others}
    assert {bool(plan.features.appendfsync) for plan in plans} == {False, True}
    assert len({(plan.features.deployment, plan.features.sync) for plan in plans}) == 6


def test_reduction_keeps_only_what_the_failure_needs() -> None:
    plan = next(plan for plan in map(generate_plan, range(99)) if plan.features.tls and len(plan.operations) > 5)
    operations, client = plan.operations[1::3], plan.clients[2]

    def play(candidate: Plan) -> Result:
        fails = candidate.features.tls and client in candidate.clients and set(operations) <= set(candidate.operations)
        return Result("failure" if fails else "", "", {}, 0, [])

    reduced, result = reduce_plan(plan, play(plan), play)
    assert (result.kind, reduced.clients, reduced.operations) == ("failure", (client,), operations)
    assert reduced.features.tls and not (reduced.features.sync or reduced.features.native or reduced.features.acl)
