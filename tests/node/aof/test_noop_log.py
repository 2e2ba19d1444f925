"""When a primary writes the records of its no-ops. On simulated time."""

import os

import pytest

from hashslot.node.aof.noop_log import NoopReader
from hashslot.node.aof.retained_files import read_roles
from hashslot.node.native.choice import NATIVE
from tests.support.fakes.machines import ME
from tests.support.simulated.sync_shards import KEY, SyncShards

NOOPS = [f"DEL {{{KEY}}}{number}" for number in range(20)]


class NativeShards(SyncShards):
    is_native = NATIVE


def find_noop_file(shards):
    retained = shards.nodes[ME].node.aof.directory.retained_path
    return retained / read_roles(retained.parent)[-1].noops


@pytest.mark.parametrize("following", [[], ["SET {key} later"], ["INFO", "SET {key} later"]])
def test_records_are_written_together_before_their_replies_and_any_later_write(monkeypatch, following):
    shards = NativeShards(monkeypatch)
    shards.nodes[ME].node.aof.writer.slow_fsync_ms = 1000  # With this, the native engine appends to the AOF itself.
    for _ in range(3):
        shards.pipeline(ME, f"SET {KEY} earlier")
    path, write, events, clients = find_noop_file(shards), os.write, [], []

    def record_write(descriptor, data):
        if os.path.sameopenfile(descriptor, file.fileno()):
            events.append("no-ops" if not clients or not clients[0].replies else "no-ops after a reply")
        elif b"later" in bytes(data):
            events.append("write")
        return write(descriptor, data)

    requests = [*NOOPS, *(request.format(key=KEY) for request in following)]
    with path.open("rb") as file:
        monkeypatch.setattr(os, "write", record_write)
        clients.append(shards.send(ME, *requests))
        shards.until(lambda: clients[0].replies, 20_000)
        assert len(list(NoopReader(path).read())) == len(NOOPS)
        shards.until(lambda: len(clients[0].replies) == len(requests), 20_000)
        monkeypatch.setattr(os, "write", write)
    count = 1 if NATIVE else len(NOOPS)
    assert events[:count] == ["no-ops"] * count
    assert set(events[count:]) == ({"write"} if "SET {key} later" in following else set())


def test_file_that_cannot_be_written_is_deleted_and_the_requests_succeed(monkeypatch):
    shards = NativeShards(monkeypatch)
    path, write = find_noop_file(shards), os.write
    monkeypatch.setattr(os, "write", lambda descriptor, data: 1 if b"DEL" in bytes(data) else write(descriptor, data))
    assert shards.pipeline(ME, *NOOPS) == [0] * len(NOOPS)
    assert not path.exists()
