"""Plays generated plans until one of the limits is reached, and reports those that fail."""

import argparse
import itertools
import secrets
import sys
import time
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

from msgspec import DecodeError
from msgspec.structs import replace

from hashslot.node.native.choice import NATIVE
from tests.system.generated.inner_plan import generate_inner_plan
from tests.system.generated.operator_plan import generate_operator_plan
from tests.system.generated.plan import Plan, generate_fixture_plan, generate_overlapping_plan, generate_plan
from tests.system.generated.runner import Runner, reduce_plan, report_failure
from tests.system.generated.safeguards import REMOVALS
from tests.system.generated.stored_plans import load_plan


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m tests.system.generated", description=__doc__)
    parser.add_argument("--first", type=int, default=secrets.randbelow(10**9), help="the first seed; by default a new one")
    parser.add_argument("--seeds", type=int, help="how many seeds to play")
    parser.add_argument("--minutes", type=float, default=5, help="how long to go on without --seeds")
    parser.add_argument("--overlapping", action="store_true", help="play plans whose faults overlap and include power loss")
    parser.add_argument("--inner", action="store_true", help="like --overlapping, with faults inside commands and scripts")
    parser.add_argument("--operator", action="store_true", help="play plans in which an operator acts between the faults")
    parser.add_argument("--fixture", action="store_true", help="play plans that call the methods of hashslot.Cluster")
    parser.add_argument("--without", default="", choices=REMOVALS, help="take out a safeguard, so that seeds should fail")
    parser.add_argument("--processes", action="store_true", help="run the nodes as real processes")
    parser.add_argument("--upgrade-from", default="", metavar="DIR", help="start on this built checkout, as processes")
    parser.add_argument("--no-reduce", action="store_true", help="report a failing plan as it was generated")
    parser.add_argument("--log", action="store_true", help="also print what the nodes of a failing plan have logged")
    parser.add_argument("--plan", type=Path, metavar="FILE", help="play this stored plan instead of seeds")
    options = parser.parse_args()
    options.overlapping |= options.inner
    options.processes |= bool(options.upgrade_from)
    if options.processes and (options.overlapping or options.without):
        parser.error("--overlapping and --without need simulated nodes. Leave out --processes and --upgrade-from.")
    if options.fixture and (options.processes or options.overlapping or options.without):
        parser.error(
            "--fixture starts nodes of its own. Leave out --overlapping, --without, --processes and --upgrade-from."
        )
    if options.plan and (options.processes or options.overlapping or options.fixture):
        parser.error("A stored plan has its own kind. Leave out --overlapping, --fixture, --processes and --upgrade-from.")
    if options.operator and (options.processes or options.overlapping or options.fixture or options.plan):
        parser.error("--operator cannot be combined with --overlapping, --fixture, --processes, --upgrade-from or --plan.")
    try:
        options.plan = options.plan and load_plan(options.plan)
    except (OSError, DecodeError) as error:
        parser.error(f"Cannot read a plan from {options.plan}: {error}")
    return options


def generate_plans(options: argparse.Namespace) -> Iterator[Plan]:
    """Yield the plans of consecutive seeds, until the number of seeds or of minutes is reached."""
    deadline_s = time.monotonic() + options.minutes * 60
    for seed in itertools.islice(itertools.count(options.first), options.seeds):
        if options.seeds is None and time.monotonic() > deadline_s:
            break
        if options.fixture:
            yield generate_fixture_plan(seed, native=NATIVE)
        elif options.operator:
            yield generate_operator_plan(seed, native=NATIVE)
        elif options.inner:
            yield generate_inner_plan(seed, native=NATIVE)
        elif options.overlapping:
            yield generate_overlapping_plan(seed, native=NATIVE)
        else:
            yield generate_plan(seed, native=NATIVE, processes=options.processes, upgrade_from=options.upgrade_from)


def main() -> int:
    options = parse_options()
    totals: Counter[str] = Counter()
    with Runner() as runner:
        for plan in [options.plan] if options.plan else generate_plans(options):
            plan = replace(plan, removed_safeguard=options.without or plan.removed_safeguard)
            result = runner.play(plan)
            totals.update(result.counts, seeds=1, failed=bool(result.kind))
            print(f"seed {plan.seed}: {result.kind or 'passed'}", flush=True)
            if result.kind:
                if not options.no_reduce and not options.plan:
                    plan, result = reduce_plan(plan, result, runner.play)
                print(*result.log * options.log, report_failure(plan, result), sep="\n", flush=True)
    if not totals["seeds"]:
        sys.exit("No plan was played. Give --seeds or --minutes a value above 0.")
    print(", ".join(f"{name}: {count:,}" for name, count in sorted(totals.items())))
    return bool(totals["failed"])


sys.exit(main())
