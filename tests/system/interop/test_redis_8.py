"""Replication and clustering with redis-server 8.8, which supports hash field expiry but does not announce its version."""

from pathlib import Path

import pytest
from click.testing import CliRunner
from redis.cluster import RedisCluster

from hashslot.cli.main import main
from tests.support.processes.servers import ServerProcess, start, start_all
from tests.system.interop.replicas import content, fill

pytestmark = pytest.mark.real

MS = 4_102_444_800_000


def field_expiry_times(server: ServerProcess) -> list[list[int]]:
    """Return the expiry times of the fields f and g in three hashes."""
    keys = ("small hash", "big hash", "later hash")
    return [server.client.execute_command("HPEXPIRETIME", key, "FIELDS", 2, "f", "g") for key in keys]


@pytest.mark.parametrize(("first", "second"), [("hashslot", "redis8"), ("redis8", "hashslot")])
def test_data_and_field_expiry_times_are_replicated(first: str, second: str, tmp_path: Path) -> None:
    """Both in the full sync and in the stream that follows it."""
    options = ("--repl-diskless-sync-delay", "0")
    with start(first, tmp_path, *options) as primary, start(second, tmp_path) as replica:
        fill(primary.client, 200)
        for key, size in (("small hash", 3), ("big hash", 2000)):
            primary.client.hset(key, mapping={"f": "1", "g": "2", **{f"field {at}": at for at in range(size)}})
            assert primary.client.execute_command("HPEXPIREAT", key, MS, "FIELDS", 1, "f") == [1]
        replica.client.replicaof("127.0.0.1", primary.port)
        replica.until_in_sync()
        primary.client.hset("later hash", mapping={"f": "1", "g": "2"})
        primary.client.execute_command("HPEXPIREAT", "later hash", MS + 1, "FIELDS", 1, "g")
        replica.until_caught_up(primary)
        assert field_expiry_times(primary) == [[MS, -1], [MS, -1], [-1, MS + 1]]
        assert field_expiry_times(replica) == field_expiry_times(primary)
        assert content(replica) == content(primary)


@pytest.mark.parametrize(("kind", "own", "foreign"), [("redis8", "redis", "valkey"), ("valkey", "valkey", "redis")])
def test_fields_that_expire_are_dumped_for_either_server(kind: str, own: str, foreign: str, tmp_path: Path) -> None:
    with start("hashslot", tmp_path) as ours, start(kind, tmp_path) as theirs:
        ours.client.config_set("dump-payload-format", own)
        for key, size in (("small hash", 3), ("big hash", 2000), ("later hash", 0)):
            ours.client.hset(key, mapping={"f": "1", "g": "2", **{f"field {at}": at for at in range(size)}})
            ours.client.execute_command("HPEXPIREAT", key, MS, "FIELDS", 1, "f")
            theirs.client.restore(key, 0, ours.client.dump(key))
        expected = content(ours), [[MS, -1]] * 3
        assert (content(theirs), field_expiry_times(theirs)) == expected
        theirs.client.flushall()
        ours.client.config_set("dump-payload-format", foreign)
        ours.client.migrate("127.0.0.1", theirs.port, ours.client.keys(), 0, 20_000)
        assert (content(theirs), field_expiry_times(theirs)) == expected, "MIGRATE finds the form by itself"


def test_an_rdb_file_of_redis_8(tmp_path: Path) -> None:
    with start("redis8", tmp_path) as real:
        fill(real.client, 200)
        real.client.hset("small hash", mapping={"f": "1", "g": "2"})
        real.client.execute_command("HPEXPIREAT", "small hash", MS, "FIELDS", 1, "f")
        before = content(real)
        run(real, NEWER)
        added = read_8_8_features(real)
        assert real.client.save()
        file = real.directory / "dump.rdb"
        assert file.read_bytes().startswith(b"REDIS0014")
    with start("hashslot", real.directory, in_place=True) as ours:
        assert read_8_8_features(ours) == added
        ours.client.delete("array", "stream")
        assert content(ours) == before
        assert field_expiry_times(ours)[0] == [MS, -1]


NEWER = """
    ARSET array 0 1 2.5 text
    ARSET array 5000000000 far
    ARINSERT array one two
    XADD stream 1-1 a 1
    XADD stream 2-1 a 2
    XADD stream 3-1 a 3
    XGROUP CREATE stream g 0
    XREADGROUP GROUP g c STREAMS stream >
    XNACK stream g FATAL IDS 2 3-1 1-1
    XCFGSET stream IDMP-DURATION 5000
    XADD stream IDMP p m1 * b 1
    XADD stream IDMPAUTO p * c 1 d 2
"""
LATER = """
    XADD stream IDMP p m1 * b 1
    XADD stream IDMP q m1 MAXLEN ~ 1000 * b 2
    XNACK stream g SILENT IDS 1 2-1
    XREADGROUP GROUP g d CLAIM 0 COUNT 1 STREAMS stream >
    ARRING array 3 a b c d
    ARSEEK array 7
    INCREX number BYINT 5 EX 10000
    HSETEX hash EX 10000 FIELDS 1 f v
    MSETEX 2 x 1 y 2 EX 10000
    XCFGSET other IDMP-MAXSIZE 5
"""
SEEN = """
    ARSCAN array 0 18446744073709551614
    ARNEXT array
    XRANGE stream - +
    GET number
    HGETALL hash
    MGET x y
"""


def run(server: ServerProcess, table: str) -> list[object]:
    """Run each line of `table` as a command, and return the replies."""
    return [server.client.execute_command(*line.split()) for line in table.strip().splitlines()]


def read_8_8_features(server: ServerProcess) -> list[object]:
    """Read the data that uses features new in Redis 8.8, omitting consumer idle times."""
    pending = server.client.xpending_range("stream", "g", "-", "+", 9)
    consumers = server.client.xinfo_consumers("stream", "g")
    info = server.client.xinfo_stream("stream")
    return [
        *run(server, SEEN),
        [(one["message_id"], one["consumer"], one["times_delivered"]) for one in pending],
        [(one["name"], one["pending"]) for one in consumers],
        *(info[name] for name in ("idmp-duration", "pids-tracked", "iids-tracked", "iids-added")),
    ]


@pytest.mark.parametrize(("first", "second"), [("hashslot", "hashslot"), ("redis8", "hashslot")])
def test_features_new_in_redis_8_8_are_replicated(first: str, second: str, tmp_path: Path) -> None:
    """In the full sync, in the stream that follows it, and again from the replica's RDB file."""
    options = ("--repl-diskless-sync-delay", "0")
    with start(first, tmp_path, *options) as primary, start(second, tmp_path) as replica:
        primary.client.xadd("other", {"a": 1})
        run(primary, NEWER)
        replica.client.replicaof("127.0.0.1", primary.port)
        replica.until_in_sync()
        before = read_8_8_features(primary)
        assert read_8_8_features(replica) == before
        run(primary, LATER)
        replica.until_caught_up(primary)
        after = read_8_8_features(primary)
        assert read_8_8_features(replica) == after != before
        replica.client.replicaof("NO", "ONE")
        assert replica.client.execute_command("XADD", "stream", "IDMP", "q", "m1", "*", "b", 3) in dict(after[2])  # type: ignore[call-overload]
        assert replica.client.save()
    with start("hashslot", replica.directory, in_place=True) as ours:
        assert read_8_8_features(ours)[:4] == after[:4]


def test_arrays_reach_redis_8(tmp_path: Path) -> None:
    """Redis does not announce support for arrays, so the user must declare it."""
    options = ("--repl-diskless-sync-delay", "0", "--foreign-replicas-have-modules", "yes")
    with start("hashslot", tmp_path, *options) as primary, start("redis8", tmp_path) as replica:
        run(primary, NEWER)
        replica.client.replicaof("127.0.0.1", primary.port)
        replica.until_in_sync()
        run(primary, LATER[: LATER.index("XCFGSET")])
        replica.until_caught_up(primary)
        for command in ("ARSCAN array 0 99", "ARNEXT array", "XRANGE stream - +", "GET number"):
            assert run(replica, command) == run(primary, command)
        sent = primary.client.xrange("stream")[-1][0]
        assert replica.client.execute_command("CONFIG", "SET", "replica-read-only", "no")
        assert replica.client.execute_command("XADD", "stream", "IDMP", "q", "m1", "*", "b", 3) == sent


def test_a_cluster_with_redis_8(tmp_path: Path) -> None:
    """Slots with keys of every type move to Redis 8 and back. It also replaces a hashslot primary, and is replaced again."""
    options = ("--cluster-enabled", "yes", "--cluster-node-timeout", "5000", "--repl-diskless-sync-delay", "0")
    kinds = ("hashslot", "redis8", "hashslot", "redis8")
    nodes = start_all(kinds, tmp_path, *options)
    try:
        ours, real, _, replica = (f"127.0.0.1:{node.port}" for node in nodes)
        run_admin_command("create", ours, real, f"127.0.0.1:{nodes[2].port}")
        run_admin_command("add-node", replica, ours, "--replica-of", ours)
        with RedisCluster(host="127.0.0.1", port=nodes[0].port) as client:
            for number in range(300):
                client.set(f"key {number}", number)
                client.rpush(f"list {number}", *range(number + 1))
                client.hset(f"hash {number}", mapping={"f": "1", "g": "2"})
                assert client.execute_command("HPEXPIREAT", f"hash {number}", MS, "FIELDS", 1, "f") == [1]

            def check() -> None:
                for number in range(300):
                    assert client.get(f"key {number}") == str(number).encode()
                    assert client.llen(f"list {number}") == number + 1
                    assert client.execute_command("HPEXPIRETIME", f"hash {number}", "FIELDS", 2, "f", "g") == [MS, -1]

            for source, target in ((ours, real), (real, ours)):
                run_admin_command("reshard", ours, "--from", source, "--to", target, "--slots", "100")
                check()
            for successor in (replica, ours):
                run_admin_command("failover", real, successor)
                check()
    finally:
        for node in nodes:
            node.stop()


def run_admin_command(*args: str) -> None:
    """Run `hashslot cluster <args> --yes` and assert that it succeeds."""
    done = CliRunner().invoke(main, ["cluster", *args, "--yes"], prog_name="hashslot")
    assert done.exit_code == 0, done.output
