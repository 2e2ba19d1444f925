"""The simulator for programs and notebooks:

from hashslot import simulate

simulate.run("failover", node_timeout=["1s", "2s", "5s"], seeds=10)     # a notebook shows the chart

cluster = simulate.Cluster(seed=1, nodes=6)                             # or step by step
cluster.kill("p1")
cluster.run("5s")
cluster.figures()
"""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any

from hashslot.simulation.cluster import SimulatedCluster
from hashslot.simulation.report import Report
from hashslot.simulation.scenario import READY, load_scenario
from hashslot.simulation.sweep import run_sweep
from hashslot.simulation.values import ScenarioError


def run(
    scenario: str | Path | Callable[..., Any], *, seed: int = 1, seeds: int = 1, jobs: int = 0, **parameters: Any
) -> Report:
    """Run a scenario on the simulator and return its report.

    Args:
        scenario: The name of a built-in scenario (see `READY`), the path of a scenario file, or a function that
            receives a simulated `Cluster`.
        seed: The first random seed. The same seed always gives the same result.
        seeds: The number of runs per parameter combination, with consecutive seeds starting at `seed`.
        jobs: The number of worker processes. 0 uses one per CPU.
        **parameters: The scenario's parameters. A list of values runs the scenario once for each value.

    Raises: ScenarioError if the scenario is unknown or a parameter is invalid.

    Example:
        report = simulate.run("failover", node_timeout=["1s", "2s", "5s"], seeds=10)
    """
    return Report(found := load_scenario(scenario), run_sweep(found, parameters, range(seed, seed + seeds), jobs))


__all__ = ["READY", "SimulatedCluster", "Report", "ScenarioError", "run"]
