"""A MIGRATE whose requests take several steps of the scheduler."""

from random import Random

import pytest

from hashslot.cluster.slots import key_slot
from hashslot.node.migration.key_migration import WRONG_FOOTER, MigrateBatch
from hashslot.node.net.peers import migrate_pool
from tests.support.fakes.machines import ME, B
from tests.support.simulated.shards import PORTS, Shards

KEYS = [f"{{b}}{number}" for number in range(20)]


@pytest.fixture
def cluster(monkeypatch):
    monkeypatch.setattr(migrate_pool, "_WRITE_BYTES", 1000)
    cluster = Shards()
    cluster.until(lambda: all(member.node.cluster.ok for member in cluster.nodes.values()))
    for key in KEYS:
        cluster.query(ME, "SADD", key, *[Random(seed).randbytes(25).hex() for seed in range(4)])
    cluster.query(B, "CLUSTER", "SETSLOT", key_slot(b"b"), "IMPORTING", ME)
    return cluster


def assert_all_keys_migrate(cluster):
    assert cluster.query(ME, "MIGRATE", "127.0.0.1", PORTS[B], "", 0, 100, "REPLACE", "KEYS", *KEYS) == b"OK"
    assert (cluster.query(ME, "DBSIZE"), cluster.query(B, "DBSIZE")) == (0, len(KEYS))


def test_all_rejected_payloads_are_sent_again_in_an_older_version(cluster, monkeypatch):
    on_reply, rejection = MigrateBatch.on_reply, f"-ERR {WRONG_FOOTER}".encode()
    replies = iter([b"+OK", *[rejection] * len(KEYS)])  # The first is for SELECT.
    monkeypatch.setattr(MigrateBatch, "on_reply", lambda batch, line: on_reply(batch, next(replies, line)))
    assert_all_keys_migrate(cluster)


def test_waiting_for_the_scheduler_does_not_count_towards_the_timeout(cluster, monkeypatch):
    io = cluster.nodes[ME].io
    monkeypatch.setattr(io.scheduler, "_call_later", lambda _, action: io.call_later(300, action))
    assert_all_keys_migrate(cluster)
