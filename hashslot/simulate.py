"""The cluster simulator, for programs and notebooks. docs/reference/simulation.md describes its scenarios and metrics.

Example:
    from hashslot import simulate

    report = simulate.run("failover", node_timeout=["1s", "2s", "5s"], seeds=10)  # a notebook displays the chart
    report.rows()

    cluster = simulate.Cluster(seed=1, shards=3)  # or step by step
    cluster.kill("p1")
    cluster.run("5s")
    cluster.figures()
"""

from collections.abc import Callable
from pathlib import Path
from typing import Any

from hashslot.cluster.slots import key_slot
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.simulation.bus_traffic import measure_bus_traffic
from hashslot.simulation.cluster import SimulatedCluster as Cluster
from hashslot.simulation.key_lists import wrap_key_lists
from hashslot.simulation.keys import KeySource, load_key_weights, wrap_key_source
from hashslot.simulation.placement import measure_chance_imbalance, place_keys
from hashslot.simulation.slot_layout import SlotLayout
from hashslot.simulation.values import ScenarioError, resolve_name
from hashslot.sweeps.report import Report
from hashslot.sweeps.scenario import READY, load_scenario
from hashslot.sweeps.sweep import run_sweep


def run(
    scenario: str | Path | Callable[..., Any], *, seed: int = 1, seeds: int = 1, jobs: int = 0, **parameters: Any
) -> Report:
    """Run a scenario for every combination of parameter values and seeds, and return the results.

    Args:
        scenario: The name of a built-in scenario (one of `READY`), the path of a .toml or .py file, or a function. A
            function whose first parameter is called `cluster` receives a `Cluster`, and may return metrics as a dict.
        seed: The first random seed. The same seed gives the same results.
        seeds: The number of consecutive seeds to run for each combination.
        jobs: The number of worker processes, or 0 for one per CPU. Functions always run in the calling process.
        **parameters: Values for the scenario's parameters, such as `shards=6`. A list or a NumPy array is swept value
            by value. `keys` of a built-in scenario can also be a list of keys, or a list of such lists.

    Raises: ScenarioError if the scenario or a parameter is invalid.

    Example:
        report = simulate.run("failover", node_timeout=["1s", "2s"], seeds=10)
        worst_ms = max(row["without_owner_ms"] for row in report.rows())
    """
    loaded = load_scenario(scenario)
    if loaded.source in READY and "keys" in parameters:
        parameters["keys"] = wrap_key_lists(parameters["keys"])
    return Report(loaded, run_sweep(loaded, parameters, range(seed, seed + seeds), jobs))


__all__ = [
    "READY",
    "Cluster",
    "Report",
    "ScenarioError",
    "run",
    "SLOT_COUNT",
    "KeySource",
    "SlotLayout",
    "key_slot",
    "load_key_weights",
    "measure_bus_traffic",
    "measure_chance_imbalance",
    "place_keys",
    "resolve_name",
    "wrap_key_source",
]
