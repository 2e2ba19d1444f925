"""Samples of a cluster's state, as the lab's monitor would collect them."""

from hashslot.health.observed import parse_nodes_reply
from hashslot.lab.samples import (
    ClusterInfoSample,
    ClusterSample,
    build_sample,
)

A, B, C = ("a" * 40, "b" * 40, "c" * 40)
PORTS = {A: 7000, B: 7001, C: 7002}
OK = ClusterInfoSample(state="ok")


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


def make_sample(
    at_s: float, lines: dict[str, str], before: ClusterSample, silent: str = "", **standings: ClusterInfoSample
) -> ClusterSample:
    answers = [
        (parse_nodes_reply(format_cluster_nodes(node, lines)), standings.get(node[0], OK))
        for node in lines
        if node != silent
    ]
    return build_sample(at_s, answers, before)


FIRST = make_sample(1.0, HEALTHY, ClusterSample(0.0))
