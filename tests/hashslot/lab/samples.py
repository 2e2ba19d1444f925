"""Samples of a cluster's state, as the lab's monitor would collect them."""

from msgspec.structs import replace

from hashslot.health.observed import ObservedNode
from hashslot.lab.samples import ClusterSample, build_sample
from tests.support.fakes.observed_node import observe_fields

A, B, C = ("a" * 40, "b" * 40, "c" * 40)
PORTS = {A: 7000, B: 7001, C: 7002}


def format_cluster_nodes(myself: str, lines: dict[str, str]) -> str:
    """Return the CLUSTER NODES text of node `myself`. `lines` gives the fields after the address, by node ID."""
    output = []
    for node, rest in lines.items():
        flags, *others = rest.split(" ")
        output.append(
            f"{node} 127.0.0.1:{PORTS[node]}@{PORTS[node] + 10000} {'myself,' * (node == myself)}{flags} {' '.join(others)}"
        )
    return "\n".join(output)


HEALTHY = {A: "master - 0 0 1 connected 0-9999", B: "master - 0 0 2 connected 10000-16383", C: f"slave {A} 0 0 1 connected"}


def observe_view(text: str, **fields: str) -> ObservedNode:
    """Return the node whose CLUSTER NODES is `text`. It serves, unless its INFO `fields` say otherwise."""
    own = next(line for line in text.splitlines() if "myself" in line)
    port = int(own.split()[1].partition("@")[0].rpartition(":")[2])
    return observe_fields(port, {"nodes": text, "cluster_state": "ok"} | fields, "127.0.0.1")


def make_stats(**changes: object) -> ObservedNode:
    """Return the state of a primary, with the `changes` to its fields."""
    return replace(observe_view(format_cluster_nodes(A, HEALTHY)), **changes)


def make_sample(
    at_s: float, lines: dict[str, str], before: ClusterSample, silent: str = "", **fields: dict[str, str]
) -> ClusterSample:
    """Return the sample in which all nodes but `silent` answer with `lines`. `fields` are by the first letter of the ID."""
    nodes = [observe_view(format_cluster_nodes(node, lines), **fields.get(node[0], {})) for node in lines if node != silent]
    return build_sample(at_s, nodes, before)


FIRST = make_sample(1.0, HEALTHY, ClusterSample(0.0))
