"""Runs the gate on cells, in as few pytest sessions as their servers and packages allow."""

import json
import os
import subprocess
import sys
from collections import defaultdict
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor, wait
from pathlib import Path
from typing import Any

from tests.bench.verdicts.cells import Cell
from tests.bench.verdicts.clients import CLIENTS, OLD_REDIS_PY
from tests.bench.verdicts.generation import write_project
from tests.bench.verdicts.hosts import HOSTS
from tests.bench.verdicts.judging import Judgement, judge_cell
from tests.bench.verdicts.recorder import RECORDS_FILE
from tests.support.processes.environments import ensure_python_environment
from tests.support.tools import ROOT

GATE = ("--hashslot-explore", "--hashslot-explore-retry", "--hashslot-explore-strict")
_PROGRESS_INTERVAL_S = 5


def _split_into_sessions(cells: Sequence[Cell], jobs: int) -> list[list[Cell]]:
    """Group `cells` by server and version of redis-py, and halve the largest group until each job has one."""
    groups = defaultdict(list)
    for cell in cells:
        kind = CLIENTS[cell.client]
        groups[kind.is_cluster, kind.is_old].append(cell)
    sessions = list(groups.values())
    while len(sessions) < min(jobs, len(cells)):
        largest = max(sessions, key=len)
        sessions.remove(largest)
        sessions += [largest[::2], largest[1::2]]
    return sessions


def _build_environment(cells: Sequence[Cell], checkout: Path) -> dict[str, str]:
    """Return the variables with which pytest imports `checkout`, and the packages that `cells` need."""
    requirements = {HOSTS[cell.host].packages for cell in cells} - {()}
    if CLIENTS[cells[0].client].is_old:
        requirements.add((OLD_REDIS_PY,))
    paths = [checkout]
    for packages in sorted(requirements):
        paths += ensure_python_environment(packages).parents[1].glob("lib/*/site-packages")
    environment = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST_")}
    return environment | {"PYTHONPATH": os.pathsep.join(map(str, paths)), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}


def _run_session(project: Path, cells: Sequence[Cell], checkout: Path, gate: Sequence[str]) -> None:
    """Write the project of `cells` and run the gate in it. pytest's output goes to `pytest.log` there."""
    write_project(project, cells)
    plugins = ["-p", "hashslot", "-p", "asyncio"]
    command = [sys.executable, "-m", "pytest", "-v", "--continue-on-collection-errors", *plugins, *gate]
    environment = _build_environment(cells, checkout)
    with (project / "pytest.log").open("w") as log:
        subprocess.run(command, cwd=project, env=environment, stdout=log, stderr=subprocess.STDOUT)


def _read_records(directory: Path) -> dict[str, dict[str, Any]]:
    """Return the fields that the sessions in `directory` have recorded so far, by the name of their cell."""
    records = defaultdict(dict)
    for path in directory.glob(f"*/{RECORDS_FILE}"):
        *complete_lines, _ = path.read_text(encoding="utf-8").split("\n")
        for record in map(json.loads, complete_lines):
            records[record["cell"]] |= record
    return records


def measure_cells(
    cells: Sequence[Cell], directory: Path, *, checkout: Path = ROOT, gate: Sequence[str] = GATE, jobs: int = 1
) -> dict[Cell, Judgement]:
    """Judge the `gate` of `checkout` on each of `cells`. The projects and logs go to the empty `directory`."""
    with ThreadPoolExecutor(jobs) as pool:
        pending = [
            pool.submit(_run_session, directory / f"session-{number}", session, checkout, gate)
            for number, session in enumerate(_split_into_sessions(cells, jobs), 1)
        ]
        shown = None
        try:
            while pending:
                done, pending = wait(pending, _PROGRESS_INTERVAL_S)
                for future in done:
                    future.result()
                ended = sum("has_ended" in record for record in _read_records(directory).values())
                if ended != shown:
                    print(f"{ended} of {len(cells)} cells have run.", file=sys.stderr)
                    shown = ended
        finally:
            pool.shutdown(cancel_futures=True)
    records = _read_records(directory)
    return {cell: judge_cell(cell, records.get(cell.name, {})) for cell in cells}
