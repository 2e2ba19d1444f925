"""A fault has one name in the fixtures, the lab, `hashslot verify` and the simulator."""

from __future__ import annotations

import re

import pytest

from hashslot import Cluster
from hashslot.lab.actions import ACTIONS
from hashslot.lab.web import PAGE_DIR
from hashslot.simulation.cluster import SimulatedCluster
from hashslot.simulation.scenario import FAULT_KEYS
from hashslot.verify.fault_names import FAULTS

SHARED = {"kill", "pause", "partition", "lag", "slow", "failover", "restart", "move-slot", "heal"}
LAB_EXTRAS = {"start", "slow-link", "cut-link", "add", "add-shard", "remove", "rebalance"}
BUTTONS = re.findall(r'data-action="([^"]+)"', (PAGE_DIR / "index.html").read_text(encoding="utf-8"))

TOOLS = {
    "lab": (ACTIONS, set(), LAB_EXTRAS | {"sync", "full-coverage", "balance", "load"}),
    "lab's buttons": (BUTTONS, {"move-slot"}, LAB_EXTRAS),  # A form moves slots.
    "verify": (FAULTS, {"lag", "slow", "restart", "heal"}, {"kill-all", "lagging-replica", "stale-restart"}),
    "simulator": (FAULT_KEYS, {"move-slot"}, {"power-off", "lose"}),
}
"""Each tool's names, the shared faults that it lacks, and its other names. None of those is a synonym of a shared fault."""


@pytest.mark.parametrize("tool", TOOLS)
def test_tool_uses_the_shared_names(tool: str) -> None:
    names, missing, extras = TOOLS[tool]
    assert {name.replace("_", "-") for name in names} == SHARED - missing | extras


def test_fixtures_and_simulator_have_a_method_for_each_name() -> None:
    assert [name for name in sorted(SHARED) if not hasattr(Cluster, name.replace("-", "_"))] == []
    assert [name for name in FAULT_KEYS if not hasattr(SimulatedCluster, name)] == []
