"""Run every fault scenario in asynchronous mode, in synchronous mode and on Valkey, and print the table as Markdown.

python -m tests.bench.durability                    about four minutes; needs root
python -m tests.bench.durability --scenario kill-primary --mode sync --runs 10

The exit status is 1 if a cluster does not recover, or if hashslot loses a write that it must keep. The logs of such a run
are kept.
"""

import argparse
import shutil
import sys
import tempfile
import traceback
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from tests.bench.tables import ResultTable
from tests.support.faults.scenarios import SCENARIOS
from tests.support.faults.trial import MODES, TrialOutcome, run_trial
from tests.support.processes.namespaces import missing_requirement


def is_forbidden_loss(name: str, mode: str, outcome: TrialOutcome) -> bool:
    """Return whether `outcome` of the scenario `name` has lost writes that hashslot must keep in `mode`."""
    return outcome.lost > 0 and (mode == "sync" or (mode == "async" and not SCENARIOS[name].loses_if_asynchronous))


def _run(name: str, mode: str, timeout_ms: int, keep: bool) -> TrialOutcome | None:
    """Run one trial and report it on stderr. Return its outcome, or None if it could not be completed."""
    directory = Path(tempfile.mkdtemp(prefix=f"hashslot-{name}-{mode}-"))
    try:
        outcome = run_trial(SCENARIOS[name], MODES[mode], directory, timeout_ms)
    except Exception as error:
        (directory / "error.txt").write_text(traceback.format_exc())
        print(f"{name}, {mode}: {error!r}; see {directory}", file=sys.stderr)
        return None
    keep = keep or is_forbidden_loss(name, mode, outcome)
    print(f"{name}, {mode}: {outcome}" + f"; see {directory}" * keep, file=sys.stderr)
    if not keep:
        shutil.rmtree(directory)
    return outcome


def _format_cell(runs: Sequence[TrialOutcome | None]) -> str:
    """Return the most writes that one of the `runs` lost, and their longest pause."""
    outcomes = [outcome for outcome in runs if outcome is not None]
    if len(outcomes) < len(runs):
        return "did not recover"
    lost = max(outcome.lost for outcome in outcomes)
    waited = any(outcome.waited for outcome in outcomes)
    pause = "waits" if waited else f"{max(outcome.pause_s for outcome in outcomes):.1f} s"
    return f"**{lost:,}** / {pause}" if lost else f"0 / {pause}"


def measure(
    names: Sequence[str], modes: Sequence[str], runs: int, jobs: int, timeout_ms: int, keep: bool
) -> tuple[ResultTable, bool]:
    """Run the scenarios `names` in each mode. Return the table, and whether a run did not recover or lost too much."""
    cells = [(name, mode) for name in names for mode in modes]
    pool = ThreadPoolExecutor(jobs)
    try:
        futures = {cell: [pool.submit(_run, *cell, timeout_ms, keep) for _ in range(runs)] for cell in cells}
        results = {cell: [future.result() for future in futures[cell]] for cell in cells}
    finally:
        pool.shutdown(cancel_futures=True)
    table = ResultTable(
        f"Acknowledged writes lost / longest pause in writes, with a node timeout of {timeout_ms / 1000:g} s",
        ["Fault", *(MODES[mode].heading for mode in modes)],
        [[SCENARIOS[name].description, *(_format_cell(results[name, mode]) for mode in modes)] for name in names],
    )
    return table, any(run is None or is_forbidden_loss(*cell, run) for cell in cells for run in results[cell])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--scenario", choices=SCENARIOS, action="append", help="all by default")
    parser.add_argument("--mode", choices=MODES, action="append", help="all by default")
    parser.add_argument("--runs", type=int, default=1, help="runs per cell; the table shows the worst")
    parser.add_argument("--jobs", type=int, default=3, help="how many clusters run at the same time")
    parser.add_argument("--node-timeout", type=int, default=2000, help="cluster-node-timeout in ms")
    parser.add_argument("--keep", action="store_true", help="keep the logs and files of every run")
    args = parser.parse_args()
    names, modes = args.scenario or list(SCENARIOS), args.mode or list(MODES)
    if any(SCENARIOS[name].needs_hosts or SCENARIOS[name].needs_disks for name in names) and missing_requirement():
        sys.exit(missing_requirement())
    table, has_failed = measure(names, modes, args.runs, args.jobs, args.node_timeout, args.keep)
    print(table.to_markdown())
    sys.exit(has_failed)


if __name__ == "__main__":
    main()
