"""A fault has one name in the fixtures, the lab, `hashslot verify` and the simulator.

The spellings that the manual uses also mean the same in `hashslot.Cluster` and `simulate.Cluster`.
"""

import inspect
import re
from annotationlib import Format
from collections.abc import Callable, Iterator
from typing import Any

import pytest

from hashslot import Cluster
from hashslot.experiments.schedule import STEP_OPTIONS
from hashslot.lab.actions import ACTIONS
from hashslot.lab.web import PAGE_DIR
from hashslot.simulation.cluster import SimulatedCluster, get_world
from hashslot.sweeps.schedule_file import FAULT_KEYS
from hashslot.verify.fault_names import FAULTS

SHARED = {"kill", "pause", "partition", "lag", "slow", "failover", "restart", "move-slot", "heal"}
LAB_EXTRAS = {"start", "slow-link", "cut-link", "add", "add-shard", "remove", "rebalance"}
BUTTONS = re.findall(r'data-action="([^"]+)"', (PAGE_DIR / "index.html").read_text(encoding="utf-8"))

TOOLS = {
    "lab": (ACTIONS, set(), LAB_EXTRAS | {"sync", "full-coverage", "balance", "load"}),
    "lab's buttons": (BUTTONS, {"move-slot"}, LAB_EXTRAS),  # A form moves slots.
    "verify": (FAULTS, {"lag", "slow", "restart", "heal"}, {"kill-all", "lagging-replica", "stale-restart"}),
    "experiment": (STEP_OPTIONS, set(), {"start", "add-shard", "remove-shard", "balance", "load", "command", "call"}),
    "simulator": (FAULT_KEYS, {"move-slot"}, {"start", "power-off", "lose"}),
}
"""Each tool's names, the shared faults that it lacks, and its other names. None of those is a synonym of a shared fault."""


@pytest.mark.parametrize("tool", TOOLS)
def test_tool_uses_the_shared_names(tool: str) -> None:
    names, missing, extras = TOOLS[tool]
    assert {name.replace("_", "-") for name in names} == SHARED - missing | extras


def test_fixtures_and_simulator_have_a_method_for_each_name() -> None:
    assert [name for name in sorted(SHARED) if not hasattr(Cluster, name.replace("-", "_"))] == []
    assert [name for name in FAULT_KEYS if not hasattr(SimulatedCluster, name)] == []


@pytest.mark.parametrize("name", sorted(SHARED - {"move-slot", "heal"}))
def test_fault_takes_its_nodes_first_and_as_which_in_both_classes(name: str) -> None:
    for kind in Cluster, SimulatedCluster:
        _, first, *_ = inspect.signature(getattr(kind, name), annotation_format=Format.STRING).parameters.values()
        assert (first.name, first.kind) == ("which", first.POSITIONAL_OR_KEYWORD), kind


def test_only_the_documented_parameter_has_different_defaults() -> None:
    different = []
    for name in sorted(SHARED - {"move-slot"}):
        real, simulated = (
            inspect.signature(getattr(kind, name), annotation_format=Format.STRING).parameters
            for kind in (Cluster, SimulatedCluster)
        )
        for parameter in real.keys() & simulated.keys() - {"which"}:
            if real[parameter].default != simulated[parameter].default:
                different.append((name, parameter))
    assert different == [("partition", "clients")]


@pytest.fixture(scope="module")
def running_cluster() -> Iterator[Cluster]:
    with Cluster(shards=3) as cluster:
        yield cluster


def describe_real_node(cluster: Cluster, node: Any) -> str:
    group = cluster._parts.group
    state = group.describe_state(node)
    if state == "slow":
        return f"slow by {group.faults.get_conditions(node.id).delay_ms} ms"
    if node.id in group.faults.without_clients and state == "partitioned":
        return "partitioned with clients"
    return state


def describe_simulated_node(cluster: SimulatedCluster, name: str) -> str:
    world = get_world(cluster)
    (host,) = world.find_hosts(name)
    if not host.running:
        return "killed"
    if host.paused_events is not None:
        return "paused"
    if not world.network.can_reach(name, "p1"):
        return "partitioned with clients" if any(name in names for names in world.client_partitions) else "partitioned"
    return f"slow by {world.slow_ms[name]} ms" if name in world.slow_ms else "up"


CALLS: dict[str, tuple[Callable[[Any, Any, Any], None], list[str]]] = {
    "slow in ms": (lambda cluster, a, b: cluster.slow(a, "200ms"), ["slow by 200 ms", "up"]),
    "slow in s": (lambda cluster, a, b: cluster.slow([a, b], "0.05s"), ["slow by 50 ms"] * 2),
    "partition": (lambda cluster, a, b: cluster.partition([a, b], clients=False), ["partitioned"] * 2),
    "with clients": (lambda cluster, a, b: cluster.partition(which=[a, b], clients=True), ["partitioned with clients"] * 2),
    "kill": (lambda cluster, a, b: cluster.kill(which=b), ["up", "killed"]),
    "pause": (lambda cluster, a, b: cluster.pause(which=a), ["paused", "up"]),
}
"""Calls for two replicas, and the state in which each call leaves them."""


@pytest.mark.real
@pytest.mark.parametrize("name", CALLS)
def test_call_has_the_same_effect_in_both_classes(running_cluster: Cluster, name: str) -> None:
    call, expected = CALLS[name]
    simulated = SimulatedCluster(shards=3, node_timeout="300ms")
    call(simulated, "r1", "r2")
    assert [describe_simulated_node(simulated, replica) for replica in ("r1", "r2")] == expected

    running_cluster.reset()
    replicas = [running_cluster.replicas_of(key)[0] for key in ("a", "b")]
    call(running_cluster, *replicas)
    assert [describe_real_node(running_cluster, replica) for replica in replicas] == expected
    assert len(running_cluster.nodes) == len(get_world(simulated).hosts)
