"""Plans all runs of an experiment, and performs them. Performs I/O: files, and through the runner."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from itertools import product
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from hashslot.client.options import ConnectOptions
from hashslot.experiments.event_loop import InterruptedWithResult, run_in_thread
from hashslot.experiments.existing import KEY_PREFIX, survey_cluster
from hashslot.experiments.limits import choose_node_cpu, warn_of_shared_cores
from hashslot.experiments.machine import collect_metadata
from hashslot.experiments.parameters import AUTO, resolve_values
from hashslot.experiments.provenance import describe_run, list_caveats
from hashslot.experiments.results import MeasuredRun, summarize_run
from hashslot.experiments.run_plan import ExperimentPlan, check_memory, group_plans, plan_run
from hashslot.experiments.runner import perform_runs
from hashslot.experiments.throttle import CAN_THROTTLE
from hashslot.formats.quantities import format_count
from hashslot.lab.load_spec import InvalidLoadError, LoadSpec
from hashslot.lab.user_load import check_sources
from hashslot.local.remote_control.messages import NotStarted
from hashslot.local.remote_control.server_programs import find_server_program
from hashslot.node.base.cpu_affinity import count_usable_cpus
from hashslot.node.base.hidden_passwords import mask_url
from hashslot.node.memory.process import read_total_memory_bytes
from hashslot.simulation.values import ScenarioError
from hashslot.sweeps.cli import check_writable
from hashslot.sweeps.scenario import Scenario
from hashslot.sweeps.sweep import combine_values

_SEVERAL_GROUPS = (
    "Not all clusters took turns with each other, because they had other turns, or too many nodes or keys to run at once. "
    "A change in the machine's speed may look like a difference between them."
)


def plan_sweep(scenario: Scenario, given: Mapping[str, Any], access: ConnectOptions | None = None) -> list[ExperimentPlan]:
    """Return a plan for each combination of the `given` values. `access` is the login for a running cluster.

    Raises: ScenarioError if any of them cannot be run.
    """
    values = resolve_values(scenario, given)
    for keys in values.get("keys", ()):
        if isinstance(keys, str) and not Path(keys).expanduser().is_file():
            raise ScenarioError(
                f"keys must be a number such as 100000, or a file with keys. There is no file {mask_url(keys)!r:.60}."
            )
    try:
        targets: dict[str, Any] = {name: find_server_program(name) for name in values.get("server", ())}
        for address in values.get("cluster", ()):
            targets[address] = run_in_thread(survey_cluster(address, access or ConnectOptions()))
        plans = [plan_run(scenario, each, targets[each.get("server") or each["cluster"]]) for each in combine_values(values)]
        for load in {load for plan in plans for load in plan.loads}:
            check_sources(load)
    except (NotStarted, InvalidLoadError) as error:
        raise ScenarioError(str(error)) from None
    for plan in plans:
        check_memory(plan, read_total_memory_bytes())
    return _resolve_node_cpu(plans)


def _resolve_node_cpu(plans: list[ExperimentPlan]) -> list[ExperimentPlan]:
    """Return `plans` with a number in place of node-cpu=auto. It is the same for all, so that they can be compared."""
    share = 0.0
    if CAN_THROTTLE and not all(plan.is_paced for plan in plans):
        is_replay = any(plan.load.replay for plan in plans)
        share = choose_node_cpu(max(map(_count_serving_nodes, plans)), count_usable_cpus(), is_replay=is_replay)
    return [
        replace(plan, parameters=plan.parameters | {"node_cpu": share}) if plan.parameters["node_cpu"] == AUTO else plan
        for plan in plans
    ]


def _count_serving_nodes(plan: ExperimentPlan) -> int:
    """Return the most nodes that the load of `plan` sends requests to."""
    uses_replicas = any(load.replica_reads for load in plan.loads)
    return max(plan.shard_counts) * (len(plan.shards[0]) if uses_replicas else 1)


def describe_changes(plans: Sequence[ExperimentPlan], seed_count: int) -> str:
    """Return what `plans`, each with `seed_count` seeds, will do to running clusters, or "" if they start their own."""
    lines = []
    for plan in plans:
        if plan.existing is None:
            return ""
        lines.append(f"The cluster at {plan.existing} runs {plan.server}:")
        for hosts, addresses in zip(plan.shards, plan.existing.shards, strict=True):
            lines.append("  " + ", ".join(f"{host} is {address}" for host, address in zip(hosts, addresses, strict=True)))
    lines.append(f"{format_count(len(plans) * seed_count, 'run')} will load it, which can slow down its other clients:")
    for plan in plans:
        lines += [f"  {_describe_load(load)}" for load in plan.loads]
        lines += [f"  at {step.at_ms / 1000:g} s: {step.text}" for step in plan.steps]
    lines.append(f"The load writes only keys that begin with {KEY_PREFIX}, and deletes them afterwards.")
    if any(step.action != "load" for plan in plans for step in plan.steps):
        lines.append("The steps are not undone.")
    return "\n".join(dict.fromkeys(lines))


def _describe_load(load: LoadSpec) -> str:
    """Return the rate and the keys of `load`, for a user who is asked to allow it."""
    rate = f"{load.rate:,} requests per second" if load.is_paced else "as many requests as it takes"
    keys = f"the keys of {load.key_source}" if load.key_source else format_count(load.keys, "key")
    return f"{rate}, {1 - load.reads:.0%} of them writes, for {keys} of {format_count(load.size, 'byte')}"


def name_recordings(path: Path | None, count: int) -> list[Path]:
    """Return the files for the recordings of `count` runs: `path`, with each run's number if there are several."""
    if path is None:
        return []
    return [path] if count == 1 else [path.with_stem(f"{path.stem}-{index + 1}") for index in range(count)]


def _check_recordings(paths: Sequence[Path], plans: Sequence[ExperimentPlan]) -> None:
    """Raise ScenarioError if one of `paths` cannot be written, or is a file that a load of `plans` reads."""
    sources = {Path(name).expanduser().resolve() for plan in plans for load in plan.loads for name in load.sources}
    for path in paths:
        check_writable(path)
        if path.resolve() in sources:
            raise ScenarioError(f"The recording would overwrite {path}, which the load reads. Choose another name.")


def perform_sweep(
    plans: Sequence[ExperimentPlan], seeds: range, recording: Path | None, on_progress: Callable[[int, int, str], None]
) -> Iterator[MeasuredRun]:
    """Run each of `plans` with each of `seeds`, and yield the results.

    Each seed runs all plans, so that a change in the machine's load affects them alike. `on_progress` receives the numbers
    of finished and of all runs, and the current stage. Runs that take turns count as one.

    Raises: ScenarioError if a run fails.
    """
    recordings = name_recordings(recording, len(plans) * len(seeds))
    _check_recordings(recordings, plans)
    paths = iter(recordings)
    note = warn_of_shared_cores((shards for plan in plans for shards in plan.shard_counts), count_usable_cpus())
    groups = group_plans(plans, read_total_memory_bytes())
    for index, (seed, group) in enumerate(product(seeds, groups)):
        descriptions = [describe_run(plan, seed) for plan in group]
        show = partial(on_progress, index, len(seeds) * len(groups))
        runs = perform_runs(group, seed, [next(paths, None) for _ in group], show)
        is_interrupted = False
        try:
            observations = run_in_thread(runs)
        except InterruptedWithResult as interrupt:
            observations = interrupt.result
            is_interrupted = True
        for plan, description, observed in zip(group, descriptions, observations, strict=True):
            observed.notes += list_caveats(plan, description["file_system"])
            if note and not plan.parameters["node_cpu"] and not plan.existing:
                observed.notes.append(note)
            if plan.turns_s and len(groups) > 1:
                observed.notes.append(_SEVERAL_GROUPS)
            yield summarize_run(observed, plan.parameters, seed, collect_metadata(plan.server) | description)
        if is_interrupted:
            raise KeyboardInterrupt
