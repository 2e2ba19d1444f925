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
    """Play a ready scenario, a file, or a function, which is given a `Cluster`. A list of values is tried one by one.

    seeds: so many runs of each, from `seed` on. jobs: processes at a time, 0 for one a processor. ScenarioError.
    """
    return Report(found := load_scenario(scenario), run_sweep(found, parameters, range(seed, seed + seeds), jobs))


__all__ = ["READY", "SimulatedCluster", "Report", "ScenarioError", "run"]
