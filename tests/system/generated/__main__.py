"""Plays generated plans until one of the limits is reached, and reports those that fail."""

from __future__ import annotations

import argparse
import itertools
import secrets
import sys
import time
from collections import Counter

from msgspec.structs import replace

from hashslot.node.native.choice import NATIVE
from tests.system.generated.plan import generate_fixture_plan, generate_overlapping_plan, generate_plan
from tests.system.generated.runner import Runner, describe_failure, reduce_plan
from tests.system.generated.safeguards import REMOVALS


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.system.generated", description=__doc__)
    parser.add_argument("--first", type=int, default=secrets.randbelow(10**9), help="the first seed; by default a new one")
    parser.add_argument("--seeds", type=int, help="how many seeds to play")
    parser.add_argument("--minutes", type=float, default=5, help="how long to go on without --seeds")
    parser.add_argument("--overlapping", action="store_true", help="play plans whose faults overlap and include power loss")
    parser.add_argument("--fixture", action="store_true", help="play plans that call the methods of hashslot.Cluster")
    parser.add_argument("--without", default="", choices=REMOVALS, help="take out a safeguard, so that seeds should fail")
    parser.add_argument("--processes", action="store_true", help="run the nodes as real processes")
    parser.add_argument("--upgrade-from", default="", metavar="DIR", help="start on this built checkout, as processes")
    parser.add_argument("--no-reduce", action="store_true", help="report a failing plan as it was generated")
    parser.add_argument("--log", action="store_true", help="also print what the nodes of a failing plan have logged")
    options = parser.parse_args()
    processes, deadline_s = options.processes or bool(options.upgrade_from), time.monotonic() + options.minutes * 60
    if processes and (options.overlapping or options.without):
        parser.error("--overlapping and --without need simulated nodes. Leave out --processes and --upgrade-from.")
    if options.fixture and (processes or options.overlapping or options.without):
        parser.error(
            "--fixture starts nodes of its own. Leave out --overlapping, --without, --processes and --upgrade-from."
        )
    totals: Counter[str] = Counter()
    with Runner() as runner:
        for seed in itertools.islice(itertools.count(options.first), options.seeds):
            if options.seeds is None and time.monotonic() > deadline_s:
                break
            if options.fixture:
                plan = generate_fixture_plan(seed, native=NATIVE)
            elif options.overlapping:
                plan = generate_overlapping_plan(seed, native=NATIVE)
            else:
                plan = generate_plan(seed, native=NATIVE, processes=processes, upgrade_from=options.upgrade_from)
            plan = replace(plan, removed_safeguard=options.without)
            result = runner.play(plan)
            totals.update(result.counts, seeds=1, failed=bool(result.kind))
            print(f"seed {seed}: {result.kind or 'passed'}", flush=True)
            if result.kind:
                plan, result = (plan, result) if options.no_reduce else reduce_plan(plan, result, runner.play)
                print(*result.log * options.log, describe_failure(plan, result), sep="\n", flush=True)
    print(", ".join(f"{name}: {count:,}" for name, count in sorted(totals.items())))
    return bool(totals["failed"])


sys.exit(main())
