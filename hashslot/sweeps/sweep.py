"""Run a scenario for every combination of parameter values and seeds, in parallel. Performs I/O: worker processes.

The order and results of the runs do not depend on the number of workers or on which finishes first.
"""

import gc
import itertools
import pickle
import subprocess
import sys
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from queue import SimpleQueue
from typing import Any

from hashslot.local.interrupts import block_interrupts, unblock_interrupts
from hashslot.node.base.cpu_affinity import count_usable_cpus
from hashslot.node.base.subprocesses import build_python_command
from hashslot.simulation.values import ScenarioError
from hashslot.sweeps.labels import label_values
from hashslot.sweeps.scenario import Scenario, ScenarioRun, load_scenario

_MAX_IN_PROCESS_RUNS = 3
"""Up to this many runs finish sooner than worker processes would start."""


def run_sweep(
    scenario: Scenario,
    given: Mapping[str, Any],
    seeds: range,
    jobs: int = 0,
    on_progress: Callable[[int, int], None] | None = None,
) -> list[ScenarioRun]:
    """Run `scenario` for every combination of the `given` parameter values and `seeds`, and return the results in order.

    `jobs` is the number of worker processes, or 0 for one per CPU. `on_progress` is called with the numbers of finished
    and total runs. A timeline is recorded only if there is a single run.

    Raises: ScenarioError if a parameter is invalid or the scenario fails.
    """
    choices = scenario.resolve_parameters(given)
    planned = [(combination, seed) for combination in combine_values(choices) for seed in seeds]
    labelled = combine_values({name: label_values(values) for name, values in choices.items()})
    jobs = min(jobs or count_usable_cpus(), len(planned))
    results = list[ScenarioRun]()
    if on_progress is not None:
        on_progress(0, len(planned))
    for run in (
        _run_in_workers(scenario, planned, jobs)
        if _should_use_workers(scenario, planned, jobs)
        else _run_in_process(scenario, planned)
    ):
        results.append(replace(run, parameters=dict(labelled[len(results) // len(seeds)])))
        if on_progress is not None:
            on_progress(len(results), len(planned))
    return results


def combine_values(choices: Mapping[str, list[Any]]) -> list[dict[str, Any]]:
    """Return every combination of one value for each parameter in `choices`."""
    return [dict(zip(choices, values, strict=True)) for values in itertools.product(*choices.values())]


def _should_use_workers(scenario: Scenario, planned: list[tuple[dict[str, Any], int]], jobs: int) -> bool:
    """Return whether the `planned` runs can be sent to worker processes, and are numerous enough to benefit."""
    if scenario.in_process or not scenario.source or jobs < 2 or len(planned) <= _MAX_IN_PROCESS_RUNS:
        return False
    return not any(callable(value) for parameters, _ in planned for value in parameters.values())


def _run_in_process(scenario: Scenario, planned: list[tuple[dict[str, Any], int]]) -> Iterator[ScenarioRun]:
    """Yield the result of each planned (parameters, seed) run, executed in this process."""
    for parameters, seed in planned:
        yield scenario.run_once(parameters, seed, record_timeline=len(planned) == 1)


def _run_in_workers(scenario: Scenario, planned: list[tuple[dict[str, Any], int]], jobs: int) -> Iterator[ScenarioRun]:
    """Yield the result of each planned (parameters, seed) run in order, executed by `jobs` worker processes."""
    workers = [SweepWorker() for _ in range(jobs)]
    idle = SimpleQueue[SweepWorker]()
    for worker in workers:
        idle.put(worker)

    def run_on_idle_worker(planned_run: tuple[dict[str, Any], int]) -> ScenarioRun:
        """Execute the (parameters, seed) pair `planned_run` on the next free worker process, and return its result."""
        worker = idle.get()
        try:
            return worker.run_once(scenario.source, *planned_run)
        finally:
            idle.put(worker)

    with ThreadPoolExecutor(jobs) as pool:
        try:
            yield from pool.map(run_on_idle_worker, planned)
        finally:
            pool.shutdown(wait=False, cancel_futures=True)
            for worker in workers:
                worker.terminate()


class SweepWorker:
    """A subprocess that executes scenario runs one at a time.

    `multiprocessing` is avoided because it imports the user's main program, which may be a notebook or may start runs
    itself.
    """

    def __init__(self) -> None:
        """Start a Python subprocess that runs the simulation scenarios that `run_once` sends it over a pipe."""
        # A scenario may import modules from the working directory. It comes last, so that it hides no other module.
        program = "import sys; from hashslot.sweeps.sweep import serve_requests; sys.path.append(''); serve_requests()"
        command, environment = build_python_command(["-c", program])
        with block_interrupts():
            self._process = subprocess.Popen(command, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE)

    def run_once(self, source: str, parameters: dict[str, Any], seed: int) -> ScenarioRun:
        """Have the worker process run a scenario once with `parameters` and `seed`, and return the result.

        `source` is the scenario's built-in name or file path.

        Raises: ScenarioError if the scenario fails or the worker dies.
        """
        requests, answers = self._process.stdin, self._process.stdout
        assert requests is not None and answers is not None
        pickle.dump((source, parameters, seed), requests)
        requests.flush()
        try:
            answer = pickle.load(answers)
        except EOFError:
            raise ScenarioError("A worker process died during a run, perhaps for lack of memory. Try --jobs 1.") from None
        if isinstance(answer, BaseException):
            raise answer
        assert isinstance(answer, ScenarioRun)
        return answer

    def terminate(self) -> None:
        """Kill the worker process, even during a run, and wait for it to exit."""
        self._process.kill()
        self._process.communicate()


def serve_requests() -> None:
    """Run a worker's main loop: read run requests from standard input and write the results to standard output."""
    gc.set_threshold(200_000, 20, 100)  # A run creates little garbage before it ends, so collect rarely.
    requests, answers = sys.stdin.buffer, sys.stdout.buffer
    sys.stdout = sys.stderr  # Keep a scenario's prints out of the result stream.
    scenarios: dict[str, Scenario] = {}
    while True:
        try:
            unblock_interrupts()  # A Ctrl-C during the imports is raised here.
            source, parameters, seed = pickle.load(requests)
        except EOFError, KeyboardInterrupt:
            return
        try:
            scenario = scenarios.get(source) or scenarios.setdefault(source, load_scenario(source))
            answer: ScenarioRun | BaseException = scenario.run_once(parameters, seed)
        except (Exception, KeyboardInterrupt) as error:
            answer = error if isinstance(error, ScenarioError) else ScenarioError(f"{source}, seed {seed}: {error!r}")
        pickle.dump(answer, answers)
        answers.flush()
