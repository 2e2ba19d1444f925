"""Many runs of a scenario: every combination of its parameters with every seed, on all processors. I/O (processes).

The order of the runs, and what is in each, depends neither on how many run at a time nor on which is ready first.
"""

from __future__ import annotations

import gc
import itertools
import os
import pickle
import subprocess
import sys
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from queue import SimpleQueue
from typing import Any

from hashslot.simulation.scenario import Scenario, ScenarioRun, load_scenario
from hashslot.simulation.values import ScenarioError

_MAX_IN_PROCESS_RUNS = 3
"""So many runs are done before other processes would have started."""


def run_sweep(
    scenario: Scenario,
    given: Mapping[str, Any],
    seeds: range,
    jobs: int = 0,
    on_progress: Callable[[int, int], None] | None = None,
) -> list[ScenarioRun]:
    """All of them. jobs: processes at a time, 0 for one a processor. tell: hears how many of how many are done.

    A single run keeps its time line. ScenarioError.
    """
    choices = scenario.resolve_parameters(given)
    names = list(choices)
    cells = [dict(zip(names, values, strict=True)) for values in itertools.product(*choices.values())]
    planned = [(cell, seed) for cell in cells for seed in seeds]
    jobs = min(jobs or os.cpu_count() or 1, len(planned))
    played = list[ScenarioRun]()
    if on_progress is not None:
        on_progress(0, len(planned))
    for run in (
        _run_in_workers(scenario, planned, jobs)
        if _should_use_workers(scenario, planned, jobs)
        else _run_in_process(scenario, planned)
    ):
        played.append(run)
        if on_progress is not None:
            on_progress(len(played), len(planned))
    return played


def _should_use_workers(scenario: Scenario, planned: list[tuple[dict[str, Any], int]], jobs: int) -> bool:
    if scenario.in_process or not scenario.source or jobs < 2 or len(planned) <= _MAX_IN_PROCESS_RUNS:
        return False
    return not any(callable(value) for parameters, _ in planned for value in parameters.values())


def _run_in_process(scenario: Scenario, planned: list[tuple[dict[str, Any], int]]) -> Iterator[ScenarioRun]:
    for parameters, seed in planned:
        yield scenario.run_once(parameters, seed, record_timeline=len(planned) == 1)


def _run_in_workers(scenario: Scenario, planned: list[tuple[dict[str, Any], int]], jobs: int) -> Iterator[ScenarioRun]:
    workers = [SweepWorker() for _ in range(jobs)]
    idle = SimpleQueue[SweepWorker]()
    for worker in workers:
        idle.put(worker)

    def play(one: tuple[dict[str, Any], int]) -> ScenarioRun:
        worker = idle.get()
        try:
            return worker.run_once(scenario.source, *one)
        finally:
            idle.put(worker)

    with ThreadPoolExecutor(jobs) as pool:
        try:
            yield from pool.map(play, planned)
        finally:
            pool.shutdown(wait=False, cancel_futures=True)
            for worker in workers:
                worker.terminate()


class SweepWorker:
    """A process that plays runs, one after the other.

    multiprocessing would import the user's program into it, which may be a notebook, or begin runs itself.
    """

    def __init__(self) -> None:
        from hashslot.node.runtime.process import build_hashslot_command

        _, environment = build_hashslot_command([])
        command = [sys.executable, "-c", "from hashslot.simulation.sweep import serve_requests; serve_requests()"]
        self._process = subprocess.Popen(command, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE)

    def run_once(self, source: str, parameters: dict[str, Any], seed: int) -> ScenarioRun:
        """One run. What the scenario raises is raised here."""
        requests, answers = self._process.stdin, self._process.stdout
        assert requests is not None and answers is not None
        pickle.dump((source, parameters, seed), requests)
        requests.flush()
        try:
            answer = pickle.load(answers)
        except EOFError:
            raise ScenarioError("a process has ended in the middle of a run: is there enough memory? Try --jobs 1") from None
        if isinstance(answer, BaseException):
            raise answer
        assert isinstance(answer, ScenarioRun)
        return answer

    def terminate(self) -> None:
        """End it, whatever it does."""
        self._process.kill()
        self._process.communicate()


def serve_requests() -> None:
    """The other side of `Worker`, until nobody asks any more."""
    gc.set_threshold(200_000, 20, 100)  # Little of a run is garbage before its end, and to look for it takes time.
    requests, answers = sys.stdin.buffer, sys.stdout.buffer
    sys.stdout = sys.stderr  # What a scenario prints is no answer.
    known_ones: dict[str, Scenario] = {}
    while True:
        try:
            source, parameters, seed = pickle.load(requests)
        except (EOFError, KeyboardInterrupt):
            return
        try:
            scenario = known_ones.get(source) or known_ones.setdefault(source, load_scenario(source))
            answer: ScenarioRun | BaseException = scenario.run_once(parameters, seed)
        except (Exception, KeyboardInterrupt) as error:
            answer = error if isinstance(error, ScenarioError) else ScenarioError(f"{source}, seed {seed}: {error!r}")
        pickle.dump(answer, answers)
        answers.flush()
