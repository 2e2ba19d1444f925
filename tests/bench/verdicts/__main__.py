"""Runs the recommended gate on small applications, and prints which bugs it finds and which correct forms it fails.

By default, each bug meets each host and each client, and each host meets each client: a seventh of all combinations.
The exit status is 1 if a cell got no verdict.
"""

import argparse
import os
import shlex
import sys
import tempfile
from pathlib import Path

from tests.bench.verdicts.cells import BUGS, list_all_cells, list_covering_cells, list_sample_cells
from tests.bench.verdicts.clients import CLIENTS
from tests.bench.verdicts.hosts import HOSTS
from tests.bench.verdicts.judging import Verdict, format_table
from tests.bench.verdicts.sessions import GATE, measure_cells
from tests.support.tools import ROOT


def parse_arguments() -> argparse.Namespace:
    """Return the options on the command line."""
    parser = argparse.ArgumentParser(prog="python -m tests.bench.verdicts", description=__doc__)
    for option, names in (("--bugs", BUGS), ("--hosts", HOSTS), ("--clients", CLIENTS)):
        parser.add_argument(option, nargs="+", choices=names, default=list(names), metavar="NAME", help=", ".join(names))
    parser.set_defaults(list_cells=list_covering_cells)
    size = parser.add_mutually_exclusive_group()
    size.add_argument("--all", dest="list_cells", action="store_const", const=list_all_cells, help="run every combination")
    size.add_argument(
        "--sample", dest="list_cells", action="store_const", const=list_sample_cells, help="run each bug and host once"
    )
    parser.add_argument("--checkout", type=Path, default=ROOT, metavar="DIR", help="measure this built checkout")
    parser.add_argument("--gate", type=shlex.split, default=GATE, help=f"pytest's options: --gate='{shlex.join(GATE)}'")
    parser.add_argument("--jobs", type=int, default=1, help="the number of pytest sessions at a time")
    arguments = parser.parse_args()
    arguments.checkout = arguments.checkout.resolve()
    if not (arguments.checkout / "hashslot" / "plugin.py").exists():
        parser.error(f"{arguments.checkout} has no hashslot/plugin.py. Name the root directory of a checkout.")
    if arguments.jobs < 1:
        parser.error("--jobs must be at least 1.")
    return arguments


def main() -> int:
    """Run the benchmark, and return the exit status."""
    arguments = parse_arguments()
    cells = list(dict.fromkeys(arguments.list_cells(arguments.bugs, arguments.hosts, arguments.clients)))
    directory = Path(tempfile.mkdtemp(prefix="hashslot-verdicts-"))
    print(f"The generated projects and their pytest.log stay in {directory}.", file=sys.stderr)
    began = os.times()
    judgements = measure_cells(cells, directory, checkout=arguments.checkout, gate=arguments.gate, jobs=arguments.jobs)
    print("\n".join(format_table(judgements)))
    print(f"Time: {os.times().elapsed - began.elapsed:.0f} s.")
    return int(any(judgement.verdict is Verdict.ERROR for judgement in judgements.values()))


if __name__ == "__main__":
    sys.exit(main())
