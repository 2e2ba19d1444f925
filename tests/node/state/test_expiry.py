"""When an expiry time deletes a key or a hash field: one rule for every command, client and engine."""

import pytest

from hashslot.cluster.slots import key_slot
from hashslot.node.state.expiry import MAX_FIELD_EXPIRIES_PER_ITERATION
from tests.support.fakes.aof_nodes import close_all_nodes, dataset, start
from tests.support.harness import Harness

DUMPED = object()
"""Stands for the DUMP payload of the string "v"."""

RENEWALS = {
    "EXPIRE": [("SET", "k", "v"), ("PEXPIRE", "k", 200), ("EXPIRE", "k", 1000)],
    "PERSIST": [("SET", "k", "v"), ("PEXPIRE", "k", 200), ("APPEND", "k", "x"), ("PERSIST", "k")],
    "SET": [("SET", "k", "v", "PX", 200), ("PERSIST", "k")],
    "PSETEX": [("PSETEX", "k", 200, "v"), ("PERSIST", "k")],
    "MSETEX": [("MSETEX", 1, "k", "v", "PX", 200), ("PERSIST", "k")],
    "GETEX": [("SET", "k", "v"), ("GETEX", "k", "PX", 200), ("GETEX", "k", "EX", 1000)],
    "INCREX": [("INCREX", "k", "PX", 200), ("INCR", "k"), ("PERSIST", "k")],
    "RESTORE": [("RESTORE", "k", 200, DUMPED), ("PERSIST", "k")],
    "hash": [("HSET", "k", "f", "v"), ("PEXPIRE", "k", 200), ("HSET", "k", "g", "v"), ("EXPIRE", "k", 1000)],
    "RENAME": [("RPUSH", "{k}2", "a"), ("PEXPIRE", "{k}2", 200), ("RENAME", "{k}2", "k"), ("PERSIST", "k")],
    "HPEXPIRE": [("HSET", "k", "f", 1), ("HPEXPIRE", "k", 200, "FIELDS", 1, "f"), ("HPERSIST", "k", "FIELDS", 1, "f")],
    "HSETEX": [
        ("HSETEX", "k", "PX", 200, "FIELDS", 1, "f", 1),
        ("HINCRBY", "k", "f", 1),
        ("HGETEX", "k", "EX", 1000, "FIELDS", 1, "f"),
    ],
}
"""Requests that give the key `k` or its field a TTL of 200 ms, and then extend or remove it."""


def run_renewal(server, name):
    donor = Harness()
    donor.run("SET", "k", "v")
    for request in RENEWALS[name]:
        server.run(*[donor.run("DUMP", "k") if arg is DUMPED else arg for arg in request])


def record_propagation(redis):
    """Return a list that collects the commands that `redis` propagates from now on."""
    commands, replication = [], redis.node.replication
    replication.is_feeding = True
    replication.feed = lambda database, args: commands.append(list(args))
    replication.feed_atomic = lambda batch: commands.extend(args for _, args in batch)
    return commands


def describe(redis, key="k"):
    return redis.run("DUMP", key), redis.run("PEXPIRETIME", key)


def replay_late(commands, *, as_import_source=False):
    """Return a primary that has applied `commands` a second after they first ran, as a slot migration's target does."""
    target = Harness(clustered=True, settings={"import-mode": "yes" if as_import_source else "no"})
    target.advance(1000)
    source = target.connect()
    if as_import_source:
        source.is_import_source = True
    else:
        source.mark_as_primary()
    for command in commands:
        target.node.executor.execute(source, command)
    return target


@pytest.mark.parametrize("as_import_source", [False, True])
@pytest.mark.parametrize("name", RENEWALS)
def test_renewed_key_survives_when_its_history_is_applied_after_the_first_ttl(name, as_import_source):
    source = Harness(clustered=True)
    commands = record_propagation(source)
    run_renewal(source, name)
    source.advance(1000)
    assert source.run("EXISTS", "k") == 1
    assert describe(replay_late(commands, as_import_source=as_import_source)) == describe(source)


@pytest.mark.parametrize("name", RENEWALS)
def test_renewed_key_survives_debug_loadaof_after_the_first_ttl(tmp_path, name):
    server = start(tmp_path, **{"enable-debug-command": "yes"})
    run_renewal(server, name)
    server.world.advance(1000)
    expected = dataset(server)
    assert server.run("DEBUG", "LOADAOF") == "OK"
    assert server.run("EXISTS", "k") == 1 and dataset(server) == expected
    close_all_nodes()


@pytest.mark.parametrize("expiry_ms", [-5, 0, 1])
def test_key_whose_history_ends_with_a_past_expiry_time_is_gone_for_clients(expiry_ms):
    target = replay_late([[b"SET", b"k", b"v"], [b"PEXPIREAT", b"k", b"%d" % expiry_ms]])
    assert target.run("KEYS", "*") == [] and target.run("GET", "k") is None and target.run("DBSIZE") == 0


@pytest.mark.parametrize(
    "requests",
    [
        [("RPUSH", "k", "old"), ("PEXPIRE", "k", 100), ("RPUSH", "k", "new")],
        [("SET", "k", 5, "PX", 100), ("INCR", "k")],
        [("SADD", "{k}2", "old"), ("PEXPIRE", "{k}2", 100), ("SUNIONSTORE", "k", "{k}2")],
        [("HSETEX", "k", "PX", 100, "FIELDS", 1, "f", 5), ("HINCRBY", "k", "f", 1)],
    ],
    ids=lambda requests: requests[-1][0],
)
def test_write_to_an_expired_key_is_replicated_while_a_migration_pauses_another_slot(requests):
    source = Harness(clustered=True)
    commands = record_propagation(source)
    source.node.migrations.pauses.set_writes_paused([key_slot(b"other")], True)
    for request in requests[:-1]:
        source.run(*request)
    source.advance(200)
    source.run(*requests[-1])
    assert describe(replay_late(commands)) == describe(source)


def test_expired_key_of_a_paused_slot_is_hidden_but_not_deleted():
    redis = Harness(clustered=True)
    redis.run("SET", "k", "v", "PX", 100)
    redis.node.migrations.pauses.set_writes_paused([key_slot(b"k")], True)
    redis.advance(200)
    assert redis.run("GET", "k") is None and redis.run("DBSIZE") == 1


@pytest.mark.parametrize(
    ("request_", "reply", "value"),
    [
        (("HINCRBY", "k", "f", 1), 1, b"1"),
        (("HSETNX", "k", "f", "new"), 1, b"new"),
        (("HSET", "k", "f", "new"), 1, b"new"),
        (("HPERSIST", "k", "FIELDS", 1, "f"), [-2], None),
        (("HGETDEL", "k", "FIELDS", 1, "f"), [None], None),
    ],
)
def test_write_does_not_see_an_expired_field_that_is_waiting_to_be_deleted(request_, reply, value):
    redis = Harness()
    fields = range(MAX_FIELD_EXPIRIES_PER_ITERATION + 1)
    redis.run("HSETEX", "earlier", "PX", 50, "FIELDS", len(fields), *[arg for field in fields for arg in (field, "v")])
    redis.run("HSETEX", "k", "PX", 100, "FIELDS", 1, "f", 5)
    redis.advance(200)
    assert redis.run(*request_) == reply
    redis.advance(1)
    assert redis.run("HGET", "k", "f") == value
