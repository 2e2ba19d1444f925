"""Migrating slots under concurrent writes: the output recreates the same keys, whatever happens between slices."""

import random
from contextlib import suppress
from types import SimpleNamespace
from typing import Any, cast

import pytest

from hashslot.cluster.resharding.migration import ExportJob
from hashslot.cluster.slots import key_slot
from hashslot.node.keyspace.lazy_free import LazyFreeQueue
from hashslot.node.keyspace.memory_accounts import MemoryAccount
from hashslot.node.migration import sender, value_chunks
from hashslot.node.migration.send_queue import SendQueue
from hashslot.node.migration.sender import ExportSender
from hashslot.node.migration.value_encoder import TargetFeatures
from hashslot.node.native.choice import NATIVE
from hashslot.node.persistence import snapshot_cursors
from hashslot.node.protocol.errors import CommandError
from hashslot.node.replication.stream_parser import StreamParser
from hashslot.node.types import sizes
from tests.support.harness import Harness
from tests.support.seeds import FUZZ_SEED

TAGS = [b"a", b"b", b"c", b"d"]
WANTED = sorted(key_slot(tag) for tag in TAGS[:3])


class FakeExport:
    """A connected export. `ended` is set when all keys have been sent."""

    slots = WANTED
    ended = False

    def step(self, event: object, now_ms: int) -> list[Any]:
        self.ended = True
        return []


def key(rng: random.Random, kind: str) -> bytes:
    return b"{%b}%b%d" % (rng.choice(TAGS), kind.encode(), rng.randrange(40))


def change(node: Harness, rng: random.Random) -> None:
    """Run a random write whose result reveals a key that was sent twice, too early or not at all."""
    one, other = key(rng, "s"), key(rng, "l")
    near = one.partition(b"}")[0] + b"}"
    requests: list[tuple[Any, ...]] = [
        ("SET", near + b"k%d" % rng.randrange(40), rng.randrange(1000)),
        ("INCR", near + b"k%d" % rng.randrange(40)),
        ("SADD", one, *(rng.randrange(60) for _ in range(3))),
        ("SINTERSTORE", near + b"s%d" % rng.randrange(40), one, near + b"s%d" % rng.randrange(40)),
        ("SMOVE", one, near + b"s%d" % rng.randrange(40), rng.randrange(60)),
        ("RPUSH", other, rng.randrange(60)),
        ("LPOP", other),
        ("DEL", rng.choice((one, other))),
        ("RENAME", one, near + b"s%d" % rng.randrange(40)),
        ("PEXPIRE", one, 1_000_000),
        ("COPY", one, near + b"s%d" % rng.randrange(40), "REPLACE"),
    ]
    with suppress(CommandError):  # RENAME and COPY fail if the key is missing or both keys are the same.
        node.run(*rng.choice(requests))


def content(node: Harness) -> dict[bytes, Any]:
    """Return the contents of the migrating slots."""
    database = node.node.databases[0]
    return {
        name: (node.run("TYPE", name), sorted(node.run("SMEMBERS", name)), node.run("PEXPIRETIME", name))
        if node.run("TYPE", name) == "set"
        else (node.run("GET", name) if node.run("TYPE", name) == "string" else node.run("LRANGE", name, 0, -1))
        for slot in WANTED
        for name in list(database.slots[slot])
    }


@pytest.mark.parametrize("plain", [False, True])
def test_sent_commands_recreate_the_same_keys(plain: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    rng = random.Random(FUZZ_SEED)
    print(f"HASHSLOT_FUZZ_SEED={FUZZ_SEED}")
    monkeypatch.setattr(sender, "COST_PER_SLICE", 6)
    monkeypatch.setattr(snapshot_cursors, "_BATCH_MAX", 8)
    monkeypatch.setattr(value_chunks, "CHUNK_BYTES", 16)
    if plain and NATIVE:
        # As if three other snapshots were running.
        monkeypatch.setattr(snapshot_cursors, "_KeyspaceSnapshot", SimpleNamespace(begin=lambda data: None))
    node, remains = Harness(clustered=True), LazyFreeQueue()
    monkeypatch.setattr(node.io, "call_later", lambda delay_ms, action: node.io.pending_callbacks.append(action))
    monkeypatch.setattr(node.io, "free_later", remains.add)
    monkeypatch.setattr(node.node.migrations.pauses, "must_postpone", lambda *request: False)
    for _ in range(40):
        target, sent, job = Harness(clustered=True), bytearray(), FakeExport()
        for _ in range(100):
            change(node, rng)
        migrations = node.node.migrations
        parts = node.node.config, node.node.commands, node.node.databases[0], node.io, migrations
        features = TargetFeatures(accepts_chunks=rng.random() < 0.5)
        monkeypatch.setattr(sizes, "LARGE_ELEMENTS", rng.choice((1, 3, 1024)))
        target.client.mark_as_primary()
        queue = SendQueue(node.io, MemoryAccount(node.node.memory.transfers), sent.extend, lambda: 0, lambda: None)
        one = ExportSender(*parts, cast(ExportJob, job), queue, features)
        migrations._senders[cast(ExportJob, job)] = one
        migrations._update_slow_path_slots(())
        one.start_snapshot()
        left = rng.choice((8, 1 << 30))  # Some are aborted; the next must find all keys again.
        while not job.ended and left:
            left -= 1
            later, node.io.pending_callbacks = node.io.pending_callbacks, []
            for action in later:
                action()
            for _ in range(rng.randrange(4)):
                if not migrations.pauses.slots or rng.random() < 0.2:  # The snapshot must not depend on the pause.
                    change(node, rng)
        for _ in range(rng.randrange(20)):
            change(node, rng)
        one.flush()
        one.close()
        del migrations._senders[cast(ExportJob, job)]
        while remains:
            remains.free(50)
        if not job.ended:
            continue
        parser = StreamParser()
        parser.feed(bytes(sent))
        while (found := parser.next_request()) is not None:
            target.run(*found[0])
        target.client = target.connect()
        assert content(target) == content(node)
