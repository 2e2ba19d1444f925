"""Plays plans in worker processes, and reduces those that fail."""

import os
import subprocess
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import Self

import msgspec
import pytest

from tests.support.certificates import create_certificates
from tests.support.tools import ROOT
from tests.system.generated.plan import Plan, Result, list_simpler_plans
from tests.system.generated.stored_plans import REGRESSIONS, store_failed_plan


class Runner:
    """Has a worker for each engine, which starts when it is first needed."""

    def __init__(self) -> None:
        self._directory = tempfile.TemporaryDirectory(prefix="hashslot-certificates-")
        self._workers: dict[bool, subprocess.Popen[bytes]] = {}
        create_certificates(Path(self._directory.name))

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        for worker in self._workers.values():
            worker.communicate()
        self._directory.cleanup()

    def play(self, plan: Plan) -> Result:
        """Play `plan` and return its result."""
        native = plan.features.native
        if native not in self._workers:
            self._workers[native] = subprocess.Popen(
                [sys.executable, "-m", "tests.system.generated.worker", self._directory.name],
                cwd=ROOT,
                env={**os.environ, "HASHSLOT_NATIVE": str(int(native)), "PYTHONHASHSEED": "0"},
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
            )
        worker = self._workers[native]
        worker.stdin.write(msgspec.json.encode(plan) + b"\n")
        worker.stdin.flush()
        try:
            line = worker.stdout.readline()
        except BaseException:  # Such as a test's timeout. The next plan must not get this one's result.
            self._workers.pop(native).kill()
            raise
        assert line, "the worker has exited: see its error output"
        return msgspec.json.decode(line, type=Result)


def reduce_plan(plan: Plan, result: Result, play: Callable[[Plan], Result]) -> tuple[Plan, Result]:
    """Return a part of the failing `plan` that fails in the same way, with its result."""
    index = 0
    while index < len(candidates := list(list_simpler_plans(plan))):
        if (outcome := play(candidates[index])).kind == result.kind:
            plan, result = candidates[index], outcome
        else:
            index += 1
    return plan, result


def report_failure(plan: Plan, result: Result) -> str:
    """Store a failing plan, and return its report with the command that replays it."""
    replay = f"python -m tests.system.generated --plan {store_failed_plan(plan).relative_to(ROOT)} --log"
    advice = f"Once the fault is fixed, keep that file in {REGRESSIONS.relative_to(ROOT)}, named after what it checks."
    return f"Seed {plan.seed} fails. Replay it with: {replay}\n{advice}\n{plan.describe()}\n{result.details}"


def require_success(runner: Runner, plan: Plan) -> Result:
    """Play `plan` and return its result. If it has a finding, fail the test with the reduced plan."""
    result = runner.play(plan)
    if result.kind:
        print(report_failure(plan, result))  # Reducing the plan can take longer than the test's timeout.
        pytest.fail(report_failure(*reduce_plan(plan, result, runner.play)), pytrace=False)
    assert result.counts["requests"] > 100 or not plan.clients
    return result
