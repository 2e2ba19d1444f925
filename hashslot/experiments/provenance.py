"""Collect the metadata that is needed to understand and repeat a run. Performs I/O: reads /proc and the clock."""

import json
import os
import shlex
import tempfile
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from hashslot.cluster.settings import MIN_NODE_TIMEOUT_MS
from hashslot.experiments.parameters import OWN_CLUSTER, find_setting
from hashslot.experiments.run_plan import ExperimentPlan
from hashslot.experiments.throttle import MAX_STOP_S
from hashslot.node.text.terminal import format_command
from hashslot.simulation.values import format_name

_MEMORY_FILE_SYSTEMS = ("tmpfs", "ramfs")


def describe_run(plan: ExperimentPlan, seed: int) -> dict[str, Any]:
    """Return the fields that identify a run of `plan` with `seed` that starts now."""
    return {
        "experiment": plan.source,
        "steps": json.dumps(
            plan.step_tables, ensure_ascii=False, default=lambda value: getattr(value, "__name__", str(value))
        ),
        "settings": shlex.join(f"{name}={value}" for name, value in plan.settings.items()),
        "file_system": "" if plan.existing else find_file_system(tempfile.gettempdir()),
        "started": datetime.now(UTC).isoformat(timespec="seconds"),
        "command": _format_command(plan, seed) if plan.source else "",
    }


def _format_command(plan: ExperimentPlan, seed: int) -> str:
    """Return the command line that repeats the run of `plan` with `seed`, whatever the defaults are by then."""
    arguments = ["hashslot", "experiment", plan.source]
    for name, value in plan.parameters.items():
        if setting := find_setting(name):
            arguments.append(f"--setting={setting}={value}")
        elif value != "" and not (plan.existing and name in OWN_CLUSTER):
            arguments.append(f"{format_name(name)}={value}")
    return format_command(*arguments, "--seed", seed)


def find_file_system(directory: str) -> str:
    """Return the type of the file system that has `directory`, or "" on a system other than Linux."""
    try:
        lines = Path("/proc/self/mounts").read_text(encoding="utf-8", errors="replace").splitlines()
    except OSError:
        return ""
    types = {Path(point.replace("\\040", " ")): kind for _, point, kind, *_ in map(str.split, lines)}
    path = Path(os.path.realpath(directory))
    return next((types[parent] for parent in (path, *path.parents) if parent in types), "")


def list_caveats(plan: ExperimentPlan, file_system: str) -> list[str]:
    """Return a note on each condition of `plan` that is easy to overlook. The nodes' files are on `file_system`."""
    if plan.existing:
        return []
    notes = []
    if share := plan.parameters["node_cpu"]:
        notes.append(
            f"Each node had {100 * share:g}% of a core (node-cpu). It was stopped for up to {1000 * MAX_STOP_S:g} ms at a "
            "time, which latencies and outages include."
        )
    is_persistent = plan.settings["appendonly"].lower() == "yes" or plan.settings["save"].strip('"')
    if is_persistent and file_system in _MEMORY_FILE_SYSTEMS:
        notes.append(f"The nodes' files were in memory ({file_system}), where fsync costs nothing. Point TMPDIR to a disk.")
    restarts = (
        step.action in ("restart", "start", "heal") or (step.action == "kill" and step.lasts_ms) for step in plan.steps
    )
    if not is_persistent and any(restarts) and any(step.action in ("kill", "restart") for step in plan.steps):
        notes.append(
            "A restarted node came back empty, because the nodes keep no data on disk. To keep it, add appendonly=yes."
        )
    if plan.server.is_hashslot and plan.parameters["node_timeout"] < MIN_NODE_TIMEOUT_MS:
        notes.append(f"hashslot ran with a node timeout of {MIN_NODE_TIMEOUT_MS} ms, which is its minimum.")
    return notes
