"""Replication between hashslot and Redis or Valkey processes, in both directions and in real time."""

import itertools
import random
import shutil
import signal
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import redis

from hashslot.node.persistence.rdb import RdbReader
from hashslot.node.persistence.records import KeyRecord
from tests.support.patience import DeadlineExceeded, scale_timeout
from tests.support.processes.servers import ServerProcess, program, start
from tests.system.interop.replicas import content, fill, follow

pytestmark = pytest.mark.real

REAL = ["redis", "valkey"]
PAIRS = [(one, other) for one, other in itertools.product([*REAL, "hashslot"], repeat=2) if "hashslot" in (one, other)]


def names(pairs: list[tuple[str, str]]) -> list[str]:
    return [f"{replica}-of-{primary}" for primary, replica in pairs]


@pytest.fixture(params=PAIRS, ids=names(PAIRS))
def pair(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[tuple[ServerProcess, ServerProcess]]:
    """A primary and a server that will replicate it. At least one of them is hashslot."""
    primary_kind, replica_kind = request.param
    with (
        start(primary_kind, tmp_path, "--repl-diskless-sync-delay", "0") as primary,
        start(replica_kind, tmp_path) as replica,
    ):
        yield primary, replica


def test_full_sync_and_stream(pair: tuple[ServerProcess, ServerProcess]) -> None:
    primary, replica = pair
    fill(primary.client)
    replica.client.set("own", "gone")
    follow(replica, primary)
    replica.until_in_sync()
    replica.until_caught_up(primary)
    before = content(primary)
    assert len(before) > 4000
    assert content(replica) == before
    with primary.client.pipeline(transaction=False) as pipe:
        for number in range(1000):
            pipe.incr(f"counter:{number % 10}")
            pipe.append("log", f"{number},")
            pipe.hset("hash:1", f"new{number}", number)
        pipe.delete("string:1", "string:2")
        pipe.set("timed", 1, ex=1000)
        pipe.execute()
    assert primary.client.wait(1, 5000) == 1
    replica.until_caught_up(primary)
    assert content(replica) == content(primary)
    assert primary.info()["connected_slaves"] == 1
    assert primary.info()["slave0"]["state"] == "online"
    assert primary.info()["slave0"]["port"] == replica.port
    assert replica.info()["master_replid"] == primary.info()["master_replid"]
    with pytest.raises(redis.ReadOnlyError):
        replica.client.set("k", "v")


def test_writes_during_the_sync(pair: tuple[ServerProcess, ServerProcess]) -> None:
    primary, replica = pair
    fill(primary.client, 20_000)
    follow(replica, primary)
    source = random.Random(5)
    deadline = time.monotonic() + scale_timeout(30)
    rounds = 0
    while replica.info().get("master_link_status") != "up" or rounds < 20:
        if time.monotonic() > deadline:
            raise DeadlineExceeded(replica.log_text()[-2000:])
        with primary.client.pipeline(transaction=False) as pipe:
            for _ in range(50):
                number = source.randrange(20_000)
                pipe.set(f"string:{number}", source.random())
                pipe.delete(f"int:{source.randrange(20_000)}")
                pipe.hset(f"hash:{number % 100}", "during", number)
                pipe.append(f"grown:{number % 100}", "more")
                pipe.hset("bighash", f"field{number % 3000}", "changed")
            pipe.execute()
        rounds += 1
    replica.until_caught_up(primary)
    assert content(replica) == content(primary)


def test_lost_link_resumes_with_a_partial_resync(pair: tuple[ServerProcess, ServerProcess]) -> None:
    """CLIENT KILL of the replica's connection causes no second full sync."""
    primary, replica = pair
    fill(primary.client, 100)
    follow(replica, primary)
    replica.until_in_sync()
    replica.until_caught_up(primary)
    for number in range(3):
        partial = primary.info("stats")["sync_partial_ok"]
        primary.client.set("before", number)
        assert primary.client.execute_command("CLIENT", "KILL", "TYPE", "replica") == 1
        primary.client.set("after", number)
        primary.until(lambda seen=partial: primary.info("stats")["sync_partial_ok"] > seen, "resynced")  # type: ignore[misc]
        replica.until_caught_up(primary)
        assert replica.client.get("after") == b"%d" % number
    assert primary.info("stats")["sync_full"] == 1
    assert content(replica) == content(primary)


def test_promotion_and_return(pair: tuple[ServerProcess, ServerProcess]) -> None:
    """The replica is promoted and the old primary becomes its replica, without a full sync."""
    primary, replica = pair
    fill(primary.client, 100)
    follow(replica, primary)
    replica.until_in_sync()
    replica.until_caught_up(primary)
    old_id = primary.info()["master_replid"]
    assert primary.client.execute_command("CLIENT", "PAUSE", 2000, "WRITE")
    replica.until_caught_up(primary)
    replica.client.replicaof("NO", "ONE")
    assert replica.info()["role"] == "master"
    assert replica.info()["master_replid2"] == old_id
    replica.client.set("promoted", "yes")
    follow(primary, replica)
    primary.until_in_sync()
    primary.until_caught_up(replica)
    assert content(primary) == content(replica)
    assert replica.info("stats")["sync_full"] == 0, replica.log_text()
    assert replica.info("stats")["sync_partial_ok"] == 1
    assert primary.client.role()[0] in (b"slave", "slave")


def test_keys_expire_on_the_replica_only_through_the_primary(pair: tuple[ServerProcess, ServerProcess]) -> None:
    primary, replica = pair
    follow(replica, primary)
    replica.until_in_sync()
    primary.client.set("k", "v")
    assert primary.client.wait(1, 5000) == 1
    primary.client.set("short", "life", px=400)
    replica.until(lambda: replica.client.get("short") == b"life", "written")
    replica.until(lambda: replica.client.get("short") is None, "expired")
    replica.until(lambda: replica.client.dbsize() == 1, "removed")
    assert primary.client.dbsize() == 1


@pytest.mark.parametrize("kinds", PAIRS, ids=names(PAIRS))
def test_sync_with_passwords_and_disk_based_payload(kinds: tuple[str, str], tmp_path: Path) -> None:
    """Uses `requirepass`, `masterauth` and the length-prefixed payload of `repl-diskless-sync no`."""
    primary_kind, replica_kind = kinds
    with start(primary_kind, tmp_path, "--repl-diskless-sync", "no", password="secret") as primary:
        fill(primary.client, 100)
        with start(replica_kind, tmp_path, password="secret") as replica:
            follow(replica, primary)
            replica.until_in_sync()
            replica.until_caught_up(primary)
            assert content(replica) == content(primary)
            replica.client.config_set("masterauth", "wrong")
            primary.client.execute_command("CLIENT", "KILL", "TYPE", "replica")
            replica.until(lambda: replica.info()["master_link_status"] == "down", "refused")
            replica.client.config_set("masterauth", "secret")
            replica.until_in_sync()


CHAINS = [("hashslot", "redis", "hashslot"), ("redis", "hashslot", "redis"), ("valkey", "hashslot", "valkey"),
          ("hashslot", "hashslot", "valkey")]  # fmt: skip


@pytest.mark.parametrize("kinds", CHAINS, ids=["-".join(chain) for chain in CHAINS])
def test_chained_replication(kinds: tuple[str, str, str], tmp_path: Path) -> None:
    """A replica of a replica, with hashslot at each position."""
    options = ("--repl-diskless-sync-delay", "0")
    with (
        start(kinds[0], tmp_path, *options) as first,
        start(kinds[1], tmp_path, *options) as middle,
        start(kinds[2], tmp_path) as last,
    ):
        fill(first.client, 500)
        follow(middle, first)
        middle.until_in_sync()
        first.connect(db=3).set("elsewhere", "again")
        follow(last, middle)
        last.until_in_sync()
        first.connect(db=3).append("elsewhere", "!")
        first.client.set("plain", 1)
        middle.until_caught_up(first)
        last.until_caught_up(middle)
        assert content(last) == content(middle) == content(first)
        assert last.info()["master_replid"] == first.info()["master_replid"]
        assert last.info()["slave_repl_offset"] == middle.info()["slave_repl_offset"]
        assert first.client.wait(1, 3000) == 1


@pytest.mark.parametrize("kind", REAL)
def test_fields_of_info_and_role(kind: str, tmp_path: Path) -> None:
    """INFO replication has the same fields in the same order, and ROLE has the same shape."""
    replies: dict[str, list[Any]] = {}
    for name in (kind, "hashslot"):
        with start(name, tmp_path, "--repl-diskless-sync-delay", "0") as primary, start(name, tmp_path) as replica:
            alone = primary.client.role()
            follow(replica, primary)
            replica.until_in_sync()
            primary.client.set("k", "v")
            assert primary.client.wait(1, 5000) == 1
            replica.until_caught_up(primary)
            texts = [one.client.execute_command("INFO", "replication") for one in (primary, replica)]
            fields = [list(text) for text in texts]
            roles = [primary.client.role(), replica.client.role()]
            shapes = [[type(part).__name__ for part in role] for role in (alone, *roles)]
            slave = primary.info()["slave0"]
            replies[name] = [fields, shapes, len(roles[0][2][0]), sorted(slave), roles[1][3]]
    ours, real = replies["hashslot"], replies[kind]
    newer = {"replicas_waiting_psync", "replicas_repl_buffer_size", "replicas_repl_buffer_peak", "type"}
    for our_fields, real_fields in zip(ours[0], real[0], strict=True):
        assert [one for one in our_fields if one not in newer] == [one for one in real_fields if one not in newer]
    assert ours[1:3] == real[1:3]
    assert set(ours[3]) - newer == set(real[3]) - newer
    assert ours[4] == real[4]


@pytest.mark.parametrize("arguments", [("127.0.0.1", "99999"), ("127.0.0.1", "x"), ("a", "-1")])
def test_errors_of_replicaof(arguments: tuple[str, str], tmp_path: Path) -> None:
    texts = []
    for kind in ("redis", "hashslot"):
        with start(kind, tmp_path) as server, pytest.raises(redis.ResponseError) as raised:
            server.client.execute_command("REPLICAOF", *arguments)
        texts.append(str(raised.value))
    assert texts[0] == texts[1]


@pytest.mark.parametrize("kind", REAL)
def test_the_primary_dies_and_comes_back(kind: str, tmp_path: Path) -> None:
    """The hashslot replica keeps its data while its primary is down, and then syncs with the new process."""
    primary = start(kind, tmp_path, "--repl-diskless-sync-delay", "0")
    with start("hashslot", tmp_path) as replica:
        try:
            primary.client.set("k", "old")
            follow(replica, primary)
            replica.until_in_sync()
            primary.kill(signal.SIGKILL)
            replica.until(lambda: replica.info()["master_link_status"] == "down", "noticed")
            assert replica.client.get("k") == b"old"
            port = primary.port
            primary.stop()
            primary = start(kind, tmp_path, "--repl-diskless-sync-delay", "0", port=port)
            primary.client.set("k", "new")
            replica.until(lambda: replica.client.get("k") == b"new", "following again")
        finally:
            primary.stop()


def test_redis_cli_takes_an_rdb(tmp_path: Path) -> None:
    """`redis-cli --rdb` acts as a replica that only wants the payload."""
    program("redis")
    cli = shutil.which("redis-cli")
    assert cli is not None, "redis-server without redis-cli: apt-get install redis-tools"
    with start("hashslot", tmp_path) as server:
        fill(server.client, 100)
        target = tmp_path / "dump.rdb"
        ended = subprocess.run(
            [cli, "-p", str(server.port), "--rdb", str(target)], capture_output=True, text=True, timeout=60, check=False
        )
        assert ended.returncode == 0, ended.stdout + ended.stderr
        reader = RdbReader()
        keys = [record for record in reader.feed(target.read_bytes()) if isinstance(record, KeyRecord)]
        reader.close()
        assert len(keys) == sum(server.connect(db=number).dbsize() for number in (0, 3))
        server.until(lambda: server.info()["connected_slaves"] == 0, "rid of it")


@pytest.mark.parametrize("kinds", PAIRS, ids=names(PAIRS))
def test_cluster_replicate(kinds: tuple[str, str], tmp_path: Path) -> None:
    """CLUSTER MEET and REPLICATE, then a sync and the stream.

    Only database 0 is selected, and READONLY allows replica reads.
    """
    options = ("--cluster-enabled", "yes", "--cluster-node-timeout", "5000", "--repl-diskless-sync-delay", "0")
    with start(kinds[0], tmp_path, *options) as primary, start(kinds[1], tmp_path, *options) as replica:
        primary.client.execute_command("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
        replica.client.execute_command("CLUSTER", "MEET", "127.0.0.1", primary.port)
        replica.until(lambda: _all_slots_owned(replica), "met")
        primary.until(lambda: _cluster_ok(primary), "ok")
        for number in range(500):
            primary.client.set(f"key:{number}", number)
        primary.client.set("short", "life", px=100_000)
        myid = primary.client.execute_command("CLUSTER", "MYID")
        replica.client.execute_command("CLUSTER", "REPLICATE", myid)
        replica.until_in_sync()
        for number in range(500):
            primary.client.append(f"key:{number}", "+")
        primary.client.delete("key:0", "key:0")
        replica.until_caught_up(primary)
        with replica.connect(single_connection_client=True) as reader:
            reader.execute_command("READONLY")
            assert [reader.get(f"key:{number}") for number in range(1, 500)] == [b"%d+" % n for n in range(1, 500)]
            assert reader.pexpiretime("short") == primary.client.pexpiretime("short")
            assert reader.dbsize() == 500
        with pytest.raises(redis.exceptions.MovedError):
            replica.client.set("key:1", "not here")
        assert primary.client.wait(1, 5000) == 1


def _cluster_ok(server: ServerProcess) -> bool:
    """Return whether `server` reports `cluster_state:ok`. redis-py may return CLUSTER INFO as text or as a dict."""
    info = server.client.execute_command("CLUSTER", "INFO")
    return "cluster_state:ok" in str(info) or (isinstance(info, dict) and info.get("cluster_state") == "ok")


def _all_slots_owned(server: ServerProcess) -> bool:
    """Return whether `server` reports all 16384 slots as ok."""
    info = server.client.execute_command("CLUSTER", "INFO")
    return "cluster_slots_ok:16384" in str(info) or (isinstance(info, dict) and info.get("cluster_slots_ok") == "16384")
