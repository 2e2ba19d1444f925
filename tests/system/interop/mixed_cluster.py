"""A cluster of hashslot, Redis and Valkey, and the views that its nodes must agree on."""

import itertools
from pathlib import Path
from typing import Any

from redis.backoff import NoBackoff
from redis.cluster import ClusterNode, RedisCluster
from redis.retry import Retry

from tests.support.processes.cluster import SLOT_RANGES, ProcessCluster
from tests.support.processes.polling import until

NODE_TIMEOUT_S = 1.0
KINDS = ["hashslot", "valkey", "redis"]
SLOTS = dict(zip(KINDS, SLOT_RANGES, strict=True))
FOLLOWS = {"hashslot-of-valkey": "valkey", "hashslot-of-redis": "redis", "valkey-of-hashslot": "hashslot"}
FOLLOWS["redis-of-hashslot"] = "hashslot"


class MixedCluster(ProcessCluster):
    """The cluster. A primary is named after its server kind, and a replica is named like "hashslot-of-valkey"."""

    def __init__(self, directory: Path) -> None:
        super().__init__(
            directory,
            {name: name.partition("-")[0] for name in [*KINDS, *FOLLOWS]},
            primary_keys=list(FOLLOWS.values()),
            formed_by=None,
            timeout_ms=int(NODE_TIMEOUT_S * 1000),
            settings={"cluster-replica-no-failover": "yes"},
            client_options={"protocol": 2, "retry": Retry(NoBackoff(), 0)},
        )

    def clients(self) -> dict[str, Any]:
        return {name: node.client for name, node in self.nodes.items()}

    def form(self) -> None:
        """Introduce the nodes in a chain, so that most meet through gossip, and leave it to them to find distinct epochs."""
        self.assign_slots()
        self.meet(list(itertools.pairwise(self.all)))
        self.attach_replicas()
        self.until_healthy()
        until(
            lambda: all(sum(1 + len(entry[3]) for entry in slots_view(client)) == 7 for client in self.clients().values()),
            "shown to clients",
        )

    def until_healthy(self, timeout_s: float = 40.0) -> None:
        """Also wait until all views are equal."""
        super().until_healthy(timeout_s)
        until(self._have_equal_views, "agreed", timeout_s)

    def _have_equal_views(self) -> bool:
        (first_name, first), *others = [(name, members(client)) for name, client in self.clients().items()]
        for name, view in others:
            assert view == first, f"{first_name} sees {first}\n{name} sees {view}"
        return all(map(self.is_healthy, self.nodes))


def nodes_lines(client: Any) -> list[list[str]]:
    """Return the CLUSTER NODES reply as a list of fields per line."""
    return [line.split() for line in client.execute_command("CLUSTER", "NODES").decode().splitlines()]


def cluster_info(client: Any) -> dict[str, str]:
    """Return the fields of CLUSTER INFO."""
    lines = client.execute_command("CLUSTER", "INFO").decode().splitlines()
    return {name: value for name, _, value in (line.partition(":") for line in lines)}


def members(client: Any) -> dict[str, tuple[str, ...]]:
    """Return node ID -> what all nodes must agree on: address, flags without `myself`, primary, config epoch and slots."""
    seen = {}
    for fields in nodes_lines(client):
        flags = ",".join(flag for flag in fields[2].split(",") if flag not in ("myself", "nofailover"))
        seen[fields[0]] = (fields[1].split(",")[0], flags, fields[3], fields[6], *fields[8:])
    return seen


def slots_view(client: Any) -> list[Any]:
    """Return CLUSTER SLOTS as (first slot, last slot, primary, sorted replicas) tuples."""
    view = []
    for first, last, primary, *replicas in client.execute_command("CLUSTER", "SLOTS"):
        view.append((first, last, tuple(primary[:3]), sorted(tuple(replica[:3]) for replica in replicas)))
    return sorted(view)


def client_of(mixed: MixedCluster, start_at: str, **options: Any) -> Any:
    nodes = [ClusterNode("127.0.0.1", mixed.nodes[start_at].port)]
    return RedisCluster(startup_nodes=nodes, **options)


def owner_everywhere(mixed: MixedCluster, slot: int, port: int) -> bool:
    """Assert that every node reports the node on `port` as the owner of `slot`, and return True."""
    for name, client in mixed.clients().items():
        owner = next(entry[2][1] for entry in slots_view(client) if entry[0] <= slot <= entry[1])
        assert owner == port, f"{name} says {owner}"
    return True
