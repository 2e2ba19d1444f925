"""Plans as files. Unlike a seed, a stored plan keeps its features and steps when the generator changes."""

import json
from pathlib import Path

import msgspec
from msgspec.structs import replace

from hashslot.node.native.choice import NATIVE
from tests.support.tools import ROOT
from tests.system.generated.plan import Plan

REGRESSIONS = Path(__file__).with_name("regressions")
"""The plans that have found a fault, each named after what it checks. CI plays them all."""
FAILED_PLANS = ROOT / "build" / "failed-plans"


def format_plan(plan: Plan) -> str:
    """Return `plan` as JSON, with a line for each field that is not a default, and for each step."""
    fields = []
    for name, value in msgspec.to_builtins(plan).items():
        if name in ("clients", "operations") and value:
            steps = ",\n".join(f"    {json.dumps(step)}" for step in value)
            fields.append(f'  "{name}": [\n{steps}\n  ]')
        else:
            fields.append(f'  "{name}": {json.dumps(value)}')
    return "{\n" + ",\n".join(fields) + "\n}\n"


def store_failed_plan(plan: Plan) -> Path:
    """Write `plan` to a file in `FAILED_PLANS`, and return the file's path."""
    FAILED_PLANS.mkdir(parents=True, exist_ok=True)
    path = FAILED_PLANS / f"{plan.kind}-{plan.seed}.json"
    path.write_text(format_plan(plan), encoding="utf-8")
    return path


def load_plan(path: Path) -> Plan:
    """Return the plan in the file `path`, for the Python engine if the native one is not available.

    Raises: OSError if the file cannot be read; msgspec.DecodeError if it is not a plan.
    """
    plan = msgspec.json.decode(path.read_bytes(), type=Plan)
    return replace(plan, features=replace(plan.features, native=plan.features.native and NATIVE))
