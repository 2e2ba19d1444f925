"""The order of saves, messages and redirects on whole nodes during CLUSTER FAILOVER."""

import pytest

from hashslot.cluster.events import Persist, SendMessage
from hashslot.cluster.startup.nodes_conf import parse_nodes_conf
from tests.support.fakes.machines import ME, D
from tests.support.simulated.shards import PORTS, Shards, WireClient, connect_wire_client


def pause_primary(world: Shards, *requests: str) -> list[WireClient]:
    """Start a failover from ME to D, and send each of `requests` from its own client once writes are paused."""
    assert world.pipeline(ME, "SET b old", "WAIT 1 0") == [b"OK", 1]
    clients = [connect_wire_client(world, PORTS[ME]) for _ in requests]
    world.query(D, "CLUSTER", "FAILOVER")
    world.scheduler.run_until(lambda: world.nodes[ME].node.pause.is_active)
    for client, request in zip(clients, requests, strict=True):
        client.send(request)
    return clients


def start_cluster() -> Shards:
    world = Shards()
    world.until(lambda: all(each.node.cluster.ok for each in world.nodes.values()))
    return world


def test_replaced_primary_redirects_paused_clients_before_it_saves_and_sends_nothing_until_then(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Liveness rule: In an asynchronous shard, the replaced primary redirects its paused clients before it saves its new
    role. Its bus messages wait for that save (`node/net/cluster_bus/bus.py`). Otherwise the clients wait for that save,
    and for the successor's next one.
    """
    world = start_cluster()
    writer, flusher = pause_primary(world, "SET b new", "FLUSHALL")
    node, bus = world.nodes[ME].node, world.nodes[ME].io.bus
    applied: list[tuple[type, int]] = []  # Each effect after the demotion, and how many clients were still paused.
    for kind in (Persist, SendMessage):

        def record(effect, apply=bus._handlers[kind]) -> None:
            if node.cluster.myself.is_replica:
                applied.append((type(effect), sum(client.postponed for client in node.clients.values())))
            apply(effect)

        monkeypatch.setitem(bus._handlers, kind, record)
    world.until(lambda: writer.replies and flusher.replies)
    assert applied[0] == (Persist, 1), "only FLUSHALL, which has no key, waits for the save"
    assert writer.replies[0].startswith("-MOVED") and writer.replies[0].endswith(str(PORTS[D]))
    assert flusher.replies[0].startswith("-READONLY")
    assert world.pipeline(D, "GET b") == [b"old"]


def test_primary_that_stops_while_it_redirects_saves_its_new_role() -> None:
    world = start_cluster()
    pause_primary(world)
    bus = world.nodes[ME].io.bus
    world.scheduler.run_until(lambda: bool(bus._postponed_effects))
    bus.close()
    (own,) = [each for each in parse_nodes_conf(bus._nodes_conf.read_bytes()).nodes if each.id == ME]
    assert own.primary == D
