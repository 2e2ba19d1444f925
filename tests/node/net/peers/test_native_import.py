"""The native engine applies an import that arrives in any pieces, and passes it on to the replicas."""

from types import SimpleNamespace

import pytest

from hashslot.cluster.resharding.migration import Stage
from hashslot.cluster.slots import key_slot
from hashslot.node.net.peers.migration_link import _ImportLink
from hashslot.node.protocol.resp import encode_request
from tests.support.engines.connections import ServedNode, core
from tests.support.engines.socketless import OTHER, two_node_cluster

NativeImport = pytest.importorskip("hashslot.node.net.peers.native_import").NativeImport
SLOT = key_slot(b"foo")
REQUESTS = [
    *[f"MSET {{foo}}a{number} 1 {{foo}}b {'v' * number}x" for number in range(200)],
    "SET {foo}ttl 1 PXAT 99999999999999", "SET {foo}expired 1 PXAT 5", "APPEND {foo}expired 2", "SELECT 0",
    "MULTI", "RPUSH {foo}q a", "RPUSH {foo}q b", "EXEC", "SET {foo}long " + "v" * 300_000, "INCR {foo}a1",
]  # fmt: skip


def run_import(requests, piece_bytes, *, native):
    served = ServedNode(native=False, front=True, cluster=two_node_cluster())
    node, source = served.node, served.connect()
    node.replication.open_backlog()
    node.commands.reset_stats()
    node.migrations.start_import(source.connection.client, "a" * 40, OTHER, [(SLOT, SLOT)])
    fast_path = NativeImport(node.core, core.ReplicationApplier(served.service), node.replication.flush) if native else None
    scheduler = SimpleNamespace(start_now=lambda job: list(iter(job, None)))
    link = _ImportLink(source.connection, scheduler, node.migrations, bool, fast_path)
    stream = b"".join(encode_request(request.encode().split()) for request in requests)
    for start in range(0, len(stream), piece_bytes):
        with served.frozen_time():
            link.data_received(stream[start : start + piece_bytes])
        served.run_pending()
    return node


@pytest.mark.parametrize("piece_bytes", [101, 5000, 1 << 20])
def test_keys_and_stream_equal_those_of_python(piece_bytes):
    plain, native = (run_import(REQUESTS, piece_bytes, native=is_native) for is_native in (False, True))
    assert native.commands.find(b"mset").native_calls == 200
    assert native.replication.backlog.read_from(1) == plain.replication.backlog.read_from(1)
    assert sorted(native.databases[0].slots[SLOT]) == sorted(plain.databases[0].slots[SLOT])
    assert len(native.databases[0].slots[SLOT]) == 205 and native.migrations.jobs[0].in_progress


@pytest.mark.parametrize("wrong", ["LPUSH foo x", "INCR foo"])
def test_failed_command_fails_the_import(wrong):
    assert run_import(["SET foo text", wrong], 100, native=True).migrations.jobs[0].stage is Stage.FAILED
