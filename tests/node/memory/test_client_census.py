"""The census agrees with a pass over all clients, and every connection that has changed is checked."""

import random
from collections import Counter

import pytest

from hashslot.node.memory.clients import CLIENT_BYTES, TLS_BYTES, estimate_client_memory, evict_clients
from tests.support.engines.connections import ServedNode
from tests.support.seeds import FUZZ_SEED

ENGINES = {"python": {"native": False}, "adapter": {"native": False, "front": True}, "sockets": {"native": True}}
REQUESTS = [
    "BLPOP a b 0",
    "BLPOP a 0.01",
    "RPUSH a x",
    "RPUSH b x y",
    "WATCH a b",
    "UNWATCH",
    "MULTI",
    "EXEC",
    "EXEC",
    "SET k v",
    "RESET",
    "SUBSCRIBE c d",
    "UNSUBSCRIBE",
    "PUBLISH c x",
    "WAIT 1 0",
    "CLIENT UNBLOCK I",
    "CLIENT KILL ID I",
    "INFO clients",
    "CLIENT REPLY SKIP",
]


@pytest.mark.parametrize("engine", ENGINES)
def test_totals_agree_with_a_pass_over_all_clients(engine: str) -> None:
    rng, served = random.Random(FUZZ_SEED), ServedNode(**ENGINES[engine])
    node, census = served.node, served.node.census
    wires = [served.connect() for _ in range(10)]
    unsent = dict.fromkeys(wires, b"")
    for _ in range(1500):
        wire = rng.choice(wires)
        if wire.ended:
            wire.close()
            wires[wires.index(wire)] = wire = served.connect()
        text = "".join(f"{request}\r\n" for request in rng.choices(REQUESTS, k=rng.choice([1, 1, 3])))
        data = unsent.get(wire, b"") + text.replace(" I\r", f" {rng.choice(wires).connection.client.id}\r").encode()
        end = len(data) - rng.choice([0, 0, 0, 3])
        wire.send(data[:end])
        unsent[wire] = data[end:]
        served.now_ms += 3
        served.harness.advance(3)
        served.run_pending()
        for each in wires:
            each.take()
        served.checker.check_now()
        sizes = {client: (client.query_bytes, client.output_bytes) for client in node.clients.values()}
        for connection in served.connections.values():
            connection.tick()
        assert sizes == {client: (client.query_bytes, client.output_bytes) for client in sizes}
        census.update()
        clients = list(node.clients.values())
        assert census.total_bytes == sum(map(estimate_client_memory, clients))
        assert census.query_sizes == Counter(client.query_bytes for client in clients if client.query_bytes)
        assert census.blocked_count == sum(client.blocked_on is not None for client in clients)
        assert census.subscribed_count == sum(bool(client.subscriptions) for client in clients)
        assert census.watching_count == sum(bool(client.transaction and client.transaction.watched) for client in clients)
    for wire in wires:
        wire.close()


@pytest.mark.parametrize("engine", ENGINES)
def test_idle_tls_connections_count_as_client_memory_and_are_evicted(engine: str) -> None:
    served = ServedNode(**ENGINES[engine])
    admin, *idle = [served.connect() for _ in range(21)]
    for wire in idle:
        wire.connection.client.tls = True
    expected = len(served.node.clients) * CLIENT_BYTES + 20 * TLS_BYTES
    assert b"mem_clients_normal:%d\r\n" % expected in admin.execute("INFO memory")
    served.node.config.maxmemory_clients = expected - 1
    evict_clients(served.node.core, served.node.census)
    assert served.node.stats.evicted_clients == 1
    for wire in admin, *idle:
        wire.close()
