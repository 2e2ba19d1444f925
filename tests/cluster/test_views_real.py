"""CLUSTER replies from hashslot and from Redis or Valkey are equal for the same nodes.conf, apart from runtime fields."""

from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace
from redis.connection import Connection

from hashslot.cluster.slots import bitmap_to_ranges
from hashslot.cluster.startup.nodes_conf import format_nodes_conf
from hashslot.cluster.startup.saved_state import SavedNode, SavedState
from hashslot.cluster.views import (
    BusCounters,
    ClientProfile,
    ClusterView,
    EndpointType,
    NodeView,
    build_replicas_reply,
    build_shards_reply,
    build_slots_reply,
)
from hashslot.gossip.ids import NO_CLIENT_ADDRESS, Address
from tests.support.processes.nodes_conf_servers import ME, PRIMARY, start_on_nodes_conf, state_with_silent_peers
from tests.support.view_replies import format_info_reply, format_nodes_reply

pytestmark = pytest.mark.real


@dataclass
class ReferenceServer:
    """A running Redis or Valkey server, and the view that hashslot would have in its place."""

    name: str
    connection: Any
    view: ClusterView

    def execute(self, *args: str) -> Any:
        """Run a command and return its raw reply."""
        self.connection.send_command(*args)
        return self.connection.read_response()


def view_of(saved: SavedState, port: int) -> ClusterView:
    """Return the view that a node listening on `port` would have after loading `saved`."""

    def node_view(node: SavedNode) -> NodeView:
        address = Address("127.0.0.1", port, port + 10000) if node.id == ME else node.address
        return NodeView(
            id=node.id,
            address=address,
            flags=node.flags,
            primary=node.primary,
            shard_id=node.shard_id,
            hostname=node.hostname,
            client_address=node.client_address,
            config_epoch=node.config_epoch,
            connected=node.id == ME,
            slots=tuple(bitmap_to_ranges(node.slots)),
        )

    return ClusterView(
        tuple(node_view(node) for node in saved.nodes),
        current_epoch=saved.current_epoch,
        migrating=saved.migrating,
        importing=saved.importing,
    )


@pytest.fixture(params=["redis", "valkey"], scope="module")
def reference(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[ReferenceServer]:
    directory: Path = tmp_path_factory.mktemp("nodes")
    saved = state_with_silent_peers()
    if request.param == "redis":  # Redis 7.0 cannot read auxiliary fields.
        saved = replace(saved, nodes=tuple(replace(node, client_address=NO_CLIENT_ADDRESS) for node in saved.nodes))
        lines = format_nodes_conf(saved).decode().splitlines(keepends=True)
        text = "".join(line.replace(line.split()[1], without_aux(line.split()[1])) for line in lines)
    else:
        text = format_nodes_conf(saved).decode()
    (directory / "nodes.conf").write_text(text)
    with start_on_nodes_conf(request.param, directory) as server:
        connection: Any = Connection(port=server.port, protocol=3)  # type: ignore[call-arg]
        connection.connect()
        yield ReferenceServer(request.param, connection, view_of(saved, server.port))
        connection.disconnect()


def without_aux(where: str) -> str:
    """Strip the auxiliary fields from the address field of a CLUSTER NODES line."""
    address, _, names = where.partition(",")
    hostname = names.partition(",")[0]
    return f"{address},{hostname}" if hostname else address


def comparable_lines(text: bytes) -> list[list[str]]:
    """Return the sorted CLUSTER NODES lines as fields, without the ping times and link states."""
    fields = [line.split(" ") for line in text.decode().splitlines() if line]
    return sorted([*line[:4], line[6], *line[8:]] for line in fields)


def test_cluster_nodes_and_replicas_match_a_real_server(reference: ReferenceServer) -> None:
    ours = format_nodes_reply(reference.view, ClientProfile())
    assert comparable_lines(ours) == comparable_lines(reference.execute("CLUSTER", "NODES"))
    for primary in (ME, PRIMARY):
        theirs = b"\n".join(reference.execute("CLUSTER", "REPLICAS", primary))
        assert comparable_lines(
            b"\n".join(build_replicas_reply(reference.view, ClientProfile(), primary))
        ) == comparable_lines(theirs)


@pytest.mark.parametrize("kind", list(EndpointType))
def test_cluster_slots_and_shards_match_a_real_server(reference: ReferenceServer, kind: EndpointType) -> None:
    assert reference.execute("CONFIG", "SET", "cluster-preferred-endpoint-type", kind.value) == b"OK"
    assert build_slots_reply(reference.view, ClientProfile(kind)) == reference.execute("CLUSTER", "SLOTS")
    theirs = reference.execute("CLUSTER", "SHARDS")
    ours = build_shards_reply(reference.view, ClientProfile(kind))
    for shard in () if b"id" in theirs[0] else ours:
        del shard[b"id"]  # Valkey 9 includes the shard ID, and Redis does not.
    # Servers list shards in hash table order. Compare them as text, because field order is visible in RESP2.
    assert sorted(map(repr, ours)) == sorted(map(repr, theirs))


def stable_info_lines(text: bytes) -> list[str]:
    """Return the CLUSTER INFO lines that depend only on nodes.conf and that all servers have."""
    late = ("cluster_state:", "cluster_size:", "cluster_stats_messages_", *VALKEYS_OWN)
    return [line for line in text.decode().splitlines() if not line.startswith(late)]


def test_cluster_info_matches_a_real_server(reference: ReferenceServer) -> None:
    ours = stable_info_lines(format_info_reply(reference.view, BusCounters()))
    assert ours == stable_info_lines(reference.execute("CLUSTER", "INFO"))
    assert len(ours) == 8


VALKEYS_OWN = (
    "cluster_nodes_pfail",
    "cluster_nodes_fail",
    "cluster_voting_nodes_pfail",
    "cluster_voting_nodes_fail",
    "cluster_stats_bytes_",
    "cluster_stats_pubsub_bytes_",
    "cluster_stats_module_bytes_",
)
