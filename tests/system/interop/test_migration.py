"""Atomic slot migration between hashslot processes, and with valkey-server 9.1 over its own protocol.

Migrated slots must keep every type, every TTL and every write acknowledged during the move. Keys of an unfinished
migration must not be visible on the target. The tests run in real time and poll with a deadline.
"""

import contextlib
import re
import signal
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import redis
from redis.cluster import RedisCluster
from redis.crc import key_slot

from tests.support.processes.cluster import SLOT_RANGES
from tests.support.processes.migrating_keys import count_wrong_keys, fill, find_migrating_keys, group_by_slot
from tests.support.processes.polling import until
from tests.system.interop.three_primaries import MOVED, TAG, ThreePrimaries

pytestmark = pytest.mark.real


@pytest.fixture(scope="module")
def shared(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ThreePrimaries]:
    """Three hashslot nodes, shared by the tests that kill no process."""
    with ThreePrimaries(tmp_path_factory.mktemp("migration"), ["hashslot", "hashslot", "hashslot"]) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def mixed(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ThreePrimaries]:
    """Three primaries: hashslot, Valkey and hashslot."""
    with ThreePrimaries(tmp_path_factory.mktemp("mixed"), ["hashslot", "valkey", "hashslot"]) as cluster:
        yield cluster


@pytest.fixture
def ours(shared: ThreePrimaries) -> Iterator[ThreePrimaries]:
    """The shared cluster, reset after the test to its initial slots and no keys."""
    yield shared
    shared.reset_to_owner(0)


MIGRATESLOTS_ARGS = [
    "",
    "SLOTSRANGE",
    "FOO 1 2",
    "SLOTSRANGE {a}",
    "SLOTSRANGE {a} {b}",
    "SLOTSRANGE x 2 NODE {other}",
    "SLOTSRANGE {b} {a} NODE {other}",
    "SLOTSRANGE {a} 20000 NODE {other}",
    "SLOTSRANGE {last} {behind} NODE {other}",
    "SLOTSRANGE {theirs} {theirs} NODE {other}",
    "SLOTSRANGE {a} {a} NODE {own}",
    "SLOTSRANGE {a} {a} NODE x",
    "SLOTSRANGE {a} {a} NODE " + "x" * 40,
    "SLOTSRANGE {a} {a} FOO {other}",
    "SLOTSRANGE {a} {a} {a} {b} NODE {other}",
    "SLOTSRANGE {a} {a} NODE {other} SLOTSRANGE {a} {a} NODE {other}",
    "SLOTSRANGE {a} {b} {c} NODE {other}",
]
_NAME = "NAME " + "a" * 40
SYNCSLOTS_ARGS = [
    "",
    "FOO",
    "PAUSED",
    "ACK",
    "SNAPSHOT-EOF",
    "REQUEST-PAUSE",
    "ESTABLISH",
    "ESTABLISH NAME x SLOTSRANGE {a} {a}",
    "FINISH",
    f"ESTABLISH SOURCE {{own}} {_NAME} SLOTSRANGE {{theirs}} {{theirs}}",
    f"ESTABLISH SOURCE {{other}} {_NAME} SLOTSRANGE {{a}} {{a}}",
    "ESTABLISH SOURCE {other} SLOTSRANGE {theirs} {theirs}",
    f"ESTABLISH SOURCE {'b' * 40} {_NAME} SLOTSRANGE {{theirs}} {{theirs}}",
]
"""FINISH of an unknown job is omitted: Valkey 9.1 gives two replies to it, +OK and the error that hashslot returns."""


def test_errors_match_valkey(mixed: ThreePrimaries) -> None:
    """This must run before any job exists, because the job lists are compared too."""
    ids = [mixed.ids[number] for number in range(3)]

    def reply_of(number: int, *args: str) -> str:
        first, last = SLOT_RANGES[number]
        names = {"own": ids[number], "other": ids[1 - number], "theirs": str(SLOT_RANGES[1 - number][0])}
        names |= {"a": str(first + 1), "b": str(first + 2), "c": str(first + 3)}
        names |= {"last": str(last), "behind": str(last + 1)}
        asked = [one.format(**names) for one in args]
        try:
            reply = repr(mixed.nodes[number].client.execute_command("CLUSTER", *asked))
        except redis.ResponseError as error:
            reply = str(error)
        return re.sub(r"\b\d+\b", lambda found: str(int(found[0]) - first), reply)

    asked = [("MIGRATESLOTS", *one.split()) for one in MIGRATESLOTS_ARGS] + [
        ("SYNCSLOTS", *one.split()) for one in SYNCSLOTS_ARGS
    ]
    for args in [*asked, ("CANCELSLOTMIGRATIONS",), ("GETSLOTMIGRATIONS",), ("GETSLOTMIGRATIONS", "x")]:
        ours, theirs = reply_of(0, *args), reply_of(1, *args)
        assert ours == theirs, args


def write_every_type(client: Any) -> dict[bytes, Any]:
    """Write a key of every type under `TAG`, with and without TTLs, and return what must be read back."""
    client.set(TAG + b"string", "text", px=1_000_000)
    client.set(TAG + b"number", 12)
    client.rpush(TAG + b"list", *range(700))
    client.sadd(TAG + b"ints", *range(20))
    client.sadd(TAG + b"set", "a", "b", "c" * 100)
    client.zadd(TAG + b"zset", {"a": 1.5, "b": -2, "c": float("inf"), "d": 0.1})
    client.hset(TAG + b"hash", mapping={"f": "v", "g": "w", "h": "x"})
    client.execute_command("HPEXPIRE", TAG + b"hash", 2_000_000, "FIELDS", 2, "f", "g")
    client.pexpire(TAG + b"zset", 3_000_000)
    for number in range(1, 5):
        client.xadd(TAG + b"stream", {"f": number}, id=f"{number}-1")
    client.xdel(TAG + b"stream", "4-1")
    client.xgroup_create(TAG + b"stream", "group", id="0")
    client.xreadgroup("group", "consumer", {TAG + b"stream": ">"}, count=2)
    client.pfadd(TAG + b"log", *range(100))
    return read_every_type(client)


def read_every_type(client: Any) -> dict[bytes, Any]:
    """Read the keys written by `write_every_type`, with their expiry times."""
    stream = TAG + b"stream"
    expiry_times = {
        key: client.execute_command("PEXPIRETIME", TAG + key) for key in (b"string", b"number", b"list", b"zset", b"hash")
    }
    return {
        b"deadlines": expiry_times,
        b"strings": client.mget(TAG + b"string", TAG + b"number", TAG + b"log"),
        b"list": client.lrange(TAG + b"list", 0, -1),
        b"sets": (client.smembers(TAG + b"ints"), client.smembers(TAG + b"set")),
        b"zset": client.zrange(TAG + b"zset", 0, -1, withscores=True),
        b"hash": client.hgetall(TAG + b"hash"),
        b"fields": client.execute_command("HPEXPIRETIME", TAG + b"hash", "FIELDS", 3, "f", "g", "h"),
        b"stream": client.xrange(stream),
        b"pending": client.xpending_range(stream, "group", "-", "+", 10)[0]["message_id"],
        b"info": {name: client.xinfo_stream(stream)[name] for name in ("last-generated-id", "entries-added", "length")},
    }


@pytest.mark.parametrize(("cluster", "source", "target"), [("ours", 0, 1), ("mixed", 0, 1), ("mixed", 1, 0)],
                         ids=["hashslot-hashslot", "hashslot-valkey", "valkey-hashslot"])  # fmt: skip
def test_slots_move_with_everything_in_them_under_load(
    cluster: str, source: int, target: int, request: pytest.FixtureRequest
) -> None:
    nodes: ThreePrimaries = request.getfixturevalue(cluster)
    nodes.reset_to_owner(source)
    move_under_load(nodes, source, target, 20_000 if cluster == "ours" else 3000)


def test_keys_that_are_renewed_during_a_migration_outlive_their_first_ttl(ours: ThreePrimaries) -> None:
    source, target = ours.servers[:2]
    for batch in range(10):
        source.client.eval(
            "for n = 1, 15000 do redis.call('SET', KEYS[1] .. n, ARGV[1]) end", 1, TAG + b"%d:" % batch, "x" * 100
        )
    received = target.info("stats")["total_net_input_bytes"]
    ours.migrate(0, 1)
    until(lambda: target.info("stats")["total_net_input_bytes"] > received + 100_000, "receiving keys")
    target.kill(signal.SIGSTOP)
    try:
        with source.client.pipeline(transaction=False) as renewals:
            renewals.set(TAG + b"lock", "v").pexpire(TAG + b"lock", 200).expire(TAG + b"lock", 1000)
            renewals.hset(TAG + b"session", "f", "v").pexpire(TAG + b"session", 200).hset(TAG + b"session", "g", "v")
            renewals.persist(TAG + b"session").set(TAG + b"short", "v", px=200).execute()
        until(lambda: not source.client.exists(TAG + b"short"), "past the first TTL")
    finally:
        target.kill(signal.SIGCONT)
    ours.until_state(0, b"success")
    ours.until_healthy()
    assert target.client.get(TAG + b"lock") == b"v"
    assert target.client.hgetall(TAG + b"session") == {b"f": b"v", b"g": b"v"}
    assert not target.client.exists(TAG + b"short")


def move_under_load(cluster: ThreePrimaries, source: int, target: int, count_of_keys: int) -> None:
    """Migrate slots that hold keys of every type while a client keeps writing, and check the result."""
    first, second = cluster.nodes[source], cluster.nodes[target]
    slots = group_by_slot(find_migrating_keys(count_of_keys))
    fill(first, slots)
    expected = write_every_type(first.client)
    count = first.client.dbsize()
    stop = threading.Event()
    errors: list[str] = []
    acknowledged: dict[bytes, int] = {}
    writer: Any = RedisCluster(host="127.0.0.1", port=cluster.nodes[2].port)

    def write() -> None:
        while not stop.is_set():
            for number in range(50):
                key = TAG + b"counter%d" % number
                try:
                    acknowledged[key] = writer.incr(key)
                except redis.RedisError as error:
                    errors.append(repr(error))

    thread = threading.Thread(target=write)
    thread.start()
    try:
        until(lambda: len(acknowledged) == 50, "load")
        cluster.migrate(source, target)
        cluster.until_state(target, b"success")
        job = cluster.until_state(source, b"success")
        behind = acknowledged[TAG + b"counter0"]
        until(lambda: acknowledged[TAG + b"counter0"] > behind, "writes to the new owner")
    finally:
        stop.set()
        thread.join(20)
    assert not errors, errors[:5]
    assert job[b"slot_ranges"] == b"0-2730" and job[b"operation"] == b"EXPORT" and job[b"message"] == b""
    assert count_wrong_keys(second.client, slots) == 0
    assert read_every_type(second.client) == expected
    assert {key: int(second.client.get(key)) for key in acknowledged} == acknowledged
    assert second.client.dbsize() == count + len(acknowledged)
    until(lambda: first.client.dbsize() == 0, "empty")
    with pytest.raises(redis.ResponseError, match=r"MOVED|\d+ 127.0.0.1:"):
        first.client.get(TAG + b"string")


def test_large_keys_stay_hidden_on_the_target_until_it_owns_them(ours: ThreePrimaries) -> None:
    """Keys of 100,000 elements are sent in chunks. The migration is cancelled once and then repeated."""
    first, second = ours.servers[:2]
    pipe = first.client.pipeline(transaction=False)
    for at in range(0, 100_000, 5000):
        pipe.hset(TAG + b"big", mapping={f"field{number}": number for number in range(at, at + 5000)})
        pipe.zadd(TAG + b"scores", {f"member{number}": number for number in range(at, at + 5000)})
    pipe.execute()
    ours.migrate(0, 1)
    until(lambda: ours.jobs(1) and ours.jobs(1)[0][b"state"] == b"receiving-snapshot", "begun", interval_s=0)
    seen = {second.client.dbsize(), len(second.client.keys("*")), len(second.client.scan(0)[1])}
    assert seen == {0} and second.client.randomkey() is None
    with pytest.raises(redis.ResponseError, match="Slot export in progress"):
        first.client.execute_command("CLUSTER", "SETSLOT", MOVED[0], "MIGRATING", ours.ids[1])
    assert first.client.execute_command("CLUSTER", "CANCELSLOTMIGRATIONS") == b"OK"
    ours.until_state(0, b"cancelled")
    ours.until_state(1, b"failed")
    assert second.client.dbsize() == 0 and first.client.hlen(TAG + b"big") == 100_000
    first.client.hset(TAG + b"big", "one", "more")
    ours.migrate(0, 1)
    ours.until_state(0, b"success")
    assert second.client.hlen(TAG + b"big") == 100_001
    assert second.client.zscore(TAG + b"scores", "member99999") == 99999
    assert second.client.zcard(TAG + b"scores") == 100_000


def test_flushall_ends_a_migration(ours: ThreePrimaries) -> None:
    fill(ours.nodes[0], group_by_slot(find_migrating_keys(40_000)))
    ours.migrate(0, 1)
    until(lambda: ours.jobs(0)[0][b"state"] == b"snapshotting", "snapshotting", interval_s=0)
    ours.nodes[0].client.flushall()
    assert ours.until_state(0, b"failed")[b"message"] == b"Data was flushed"
    ours.until_state(1, b"failed")
    assert ours.nodes[0].client.dbsize() == ours.nodes[1].client.dbsize() == 0


def test_cluster_migration_import_works_as_in_redis(ours: ThreePrimaries) -> None:
    first, second = ours.servers[:2]
    slots = group_by_slot(find_migrating_keys(2000))
    fill(first, slots)
    task = second.client.execute_command("CLUSTER", "MIGRATION", "IMPORT", *MOVED)
    assert len(task) == 40

    def status() -> dict[bytes, Any]:
        (found,) = second.client.execute_command("CLUSTER", "MIGRATION", "STATUS", "ID", task)
        return found if isinstance(found, dict) else dict(zip(found[::2], found[1::2], strict=True))

    until(lambda: status()[b"state"] == b"completed", "completed")
    reported = status()
    assert (reported[b"id"], reported[b"slots"], reported[b"operation"], reported[b"last_error"]) == (
        task,
        b"0-2730",
        b"import",
        b"",
    )
    assert count_wrong_keys(second.client, slots) == 0
    assert second.client.execute_command("CLUSTER", "MIGRATION", "CANCEL", "ALL") == 0


def test_either_side_dies_in_the_middle(tmp_path: Path) -> None:
    with ThreePrimaries(tmp_path, ["hashslot", "hashslot", "hashslot"]) as cluster:
        first, second, third = cluster.servers
        first.client.config_set("cluster-require-full-coverage", "no")  # One node will be down for the whole test.
        slots = group_by_slot(find_migrating_keys(40_000))
        fill(first, slots)
        cluster.migrate(0, 1)
        until(lambda: cluster.jobs(0)[0][b"state"] == b"snapshotting", "snapshotting", interval_s=0)
        second.kill()
        cluster.until_state(0, b"failed")
        assert count_wrong_keys(first.client, slots) == 0
        assert first.client.set(next(iter(slots.values()))[0], "new")
        cluster.migrate(0, 2)
        until(lambda: cluster.jobs(0)[0][b"state"] == b"snapshotting", "snapshotting", interval_s=0)
        first.kill()
        until(lambda: cluster.jobs(2)[0][b"state"] == b"failed", "cleaned up")
        assert b"Connection lost to source" in cluster.jobs(2)[0][b"message"]
        assert third.client.dbsize() == 0


def test_replicas_follow_both_sides(tmp_path: Path) -> None:
    """The target's hashslot and Valkey replicas get the keys, one of them by a full sync midway.

    The source's replica drops them.
    """
    names = find_migrating_keys(4000)
    with ThreePrimaries(tmp_path, ["hashslot", "hashslot", "hashslot"]) as cluster:
        leaving, *replicas = map(cluster.join, ["hashslot", "hashslot", "valkey", "hashslot"])
        *early, late = replicas
        for replica, primary in ((leaving, 0), *((one, 1) for one in early)):
            replica.client.execute_command("CLUSTER", "REPLICATE", cluster.ids[primary])
        for replica in (leaving, *early):
            replica.until_in_sync()
        slots = group_by_slot(names)
        fill(cluster.nodes[0], slots)
        until(lambda: leaving.client.dbsize() == len(names), "in the replica of the source")
        target = cluster.ids[1]
        cluster.migrate(0, 1)
        late.client.execute_command("CLUSTER", "REPLICATE", target)
        cluster.until_state(0, b"success")
        for replica in replicas:
            until(lambda replica=replica: replica.client.dbsize() == len(names), "in a replica")  # type: ignore[misc]
            with replica.connect(single_connection_client=True) as reader:
                reader.execute_command("READONLY")
                until(lambda reader=reader: count_wrong_keys(reader, slots) == 0, "readable there")  # type: ignore[misc]
        until(lambda: leaving.client.dbsize() == 0, "gone from the replica of the source")


def test_migration_to_valkey_fails_safely_for_types_that_it_lacks(mixed: ThreePrimaries) -> None:
    """This covers both existing keys and keys written during the move. Nothing is lost, and the job reports the reason."""
    mixed.reset_to_owner(0)
    ours, valkey = mixed.servers[:2]
    slots = group_by_slot(find_migrating_keys(5000))
    fill(ours, slots)
    ours.client.json().set(TAG + b"doc", "$", {})
    mixed.migrate(0, 1)
    why = b"The target was sent module values, such as '%bdoc', and needs the modules for them." % TAG
    assert mixed.until_state(0, b"failed")[b"message"].endswith(why)
    assert ours.client.delete(TAG + b"doc") == 1
    first, count = min(slots), 0
    early = next(b"{%d}doc" % number for number in range(300_000) if key_slot(b"%d" % number) == first)
    mixed.migrate(0, 1)
    while mixed.jobs(0)[0][b"state"] not in (b"failed", b"success"):
        with contextlib.suppress(redis.ResponseError):
            ours.client.json().set(early, "$", count)
            count += 1
    assert mixed.until_state(0, b"failed")[b"message"].endswith(why.replace(TAG + b"doc", early))
    assert count and ours.client.json().get(early) == count - 1
    assert count_wrong_keys(ours.client, slots) == 0 and valkey.client.dbsize() == 0
    assert ours.client.delete(early) == 1
    mixed.migrate(0, 1)
    mixed.until_state(0, b"success")
    assert count_wrong_keys(valkey.client, slots) == 0
