"""In a synchronous shard, a read waits only for uncommitted writes to what it reads."""

import errno
from pathlib import Path
from random import Random
from unittest.mock import patch

import pytest

from hashslot.cluster.slots import key_slot
from hashslot.cluster.synchronous import in_sync_set
from hashslot.node.aof.increment_file import IncrementFile
from hashslot.node.native.choice import NATIVE
from hashslot.node.protocol.output_labels import ANY_SLOT, UNCONFIRMED_READ
from hashslot.node.replication.commit_notices import PROMPT_NOTICES_MS
from hashslot.node.replication.uncommitted import UNINDEXED_BYTES_MAX
from hashslot.node.replies.reply_tracker import UNLIMITED, ReplyPolicy
from tests.support.engines.connections import ServedNode, attach_replica
from tests.support.engines.socketless import OTHER, two_node_cluster
from tests.support.simulated.shards import ME, PORTS, B, C, D, Shards
from tests.support.simulated.world import World

OLD = b"$3\r\nold\r\n"
ROUND_TRIPS_MS = 100
"""Enough for a reply that waits for nothing."""


@pytest.fixture(params=["native", "front", "plain"])
def served(request):
    """A primary with the committed keys `a` and `b`, which are in different slots. It commits nothing more by itself."""
    served = ServedNode(native=request.param == "native", front=request.param == "front", clustered=True)
    served.node.replication.open_backlog()
    served.connect().execute("SET a old", "SET b old")
    commit(served)
    return served


def commit(served, offset=None):
    replication = served.node.replication
    replication.held_replies.set_committed(replication.offset if offset is None else offset)
    served.run_pending()


def write(served, *requests):
    """Run `requests`, whose last reply must wait."""
    served.connect().execute(*requests)
    assert served.node.replication.held_replies


def read(served, *requests):
    return served.connect().execute(*requests)


# One node -------------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "requests",
    [
        ["SET b new"],
        ["MSET b new {b}2 new"],
        ["DEL b"],
        ["ZUNIONSTORE b 20 " + " {b}z" * 20],
        ["RENAME b {b}2"],
        ["PEXPIRE b 100000"],
        ["BITOP NOT b b"],
        ["XGROUP CREATE {b}s g $ MKSTREAM"],
        ["MULTI", "APPEND b 1", "APPEND b 2", "EXEC"],
        ["EVAL redis.call('del','b') 0"],
        ["SET b new", "PING"],
    ],
    ids=lambda requests: requests[0],
)
def test_only_the_reads_of_the_written_slot_wait(served, requests):
    write(served, *requests)
    assert read(served, "GET a") == OLD
    reader = served.connect()
    assert reader.execute("GET b") == b""
    commit(served)
    assert reader.take()


@pytest.mark.parametrize(
    ("requests", "replies"),
    [
        (["MGET a {a}none"], b"*2\r\n" + OLD + b"$-1\r\n"),
        (["OBJECT ENCODING a"], b"$6\r\nembstr\r\n"),
        (["SINTERCARD 1 {a}none"], b":0\r\n"),
        (["LLEN a"], b"-WRONGTYPE Operation against a key holding the wrong kind of value\r\n"),
        (["GET a", "PING", "GET c", "GET a"], OLD + b"+PONG\r\n$-1\r\n" + OLD),
        (["MULTI", "GET a", "PING", "EXEC"], b"+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n" + OLD + b"+PONG\r\n"),
        (["WATCH a", "MULTI", "GET a", "EXEC"], b"+OK\r\n+OK\r\n+QUEUED\r\n*1\r\n" + OLD),
        (["CLIENT TRACKING ON", "GET a"], b"+OK\r\n" + OLD),
    ],
)
def test_reads_of_other_slots_are_answered_at_once(served, requests, replies):
    write(served, "SET b new")
    assert read(served, *requests) == replies
    client = served.connect()
    assert b"".join(client.execute(request) for request in requests) == replies


@pytest.mark.parametrize(
    "requests",
    [
        ["DBSIZE"],
        ["KEYS *"],
        ["SCAN 0"],
        ["RANDOMKEY"],
        ["CLUSTER COUNTKEYSINSLOT 3300"],
        ["EVAL_RO return(redis.call('get','b')) 1 a"],
        ["MULTI", "GET a", "DBSIZE", "EXEC"],
        ["MULTI", "DBSIZE", "GET a", "EXEC"],
        ["GET a", "GET b"],
        ["GET b", "GET a"],
        ["GET a", "GET b", "GET a"],
        ["SETNX b other"],
    ],
    ids=" ".join,
)
def test_request_that_can_see_the_written_slot_waits(served, requests):
    write(served, "SET b new")
    client = served.connect()
    early = client.execute(*requests)
    commit(served)
    assert b"new" not in early and b"*" not in early and client.take()


def test_read_with_an_overlong_key_count_gets_its_error(served):
    write(served, "SET b new")
    client = served.connect()
    early = client.execute("ZUNION " + "9" * 5000 + " a", "PING")
    commit(served)
    assert early + client.take() == b"-ERR value is not an integer or out of range\r\n+PONG\r\n"


def test_clusterscan_waits_for_a_slot_after_that_of_its_cursor(served):
    cursor = read(served, "CLUSTERSCAN 0").split(b"\r\n")[2].decode()
    write(served, "SET b new")
    assert read(served, f"CLUSTERSCAN {cursor} COUNT 100") == b""


def test_transaction_that_an_uncommitted_write_has_aborted_waits(served):
    client = served.connect()
    client.execute("WATCH b", "MULTI", "GET a")
    write(served, "SET b new")
    assert client.execute("EXEC") == b""
    commit(served)
    assert client.take() == b"*-1\r\n"


@pytest.mark.parametrize(
    "request_", ["FLUSHALL", "FLUSHDB ASYNC", "CLUSTER FLUSHSLOT 15495", "EVAL redis.call('flushall') 1 b"]
)
def test_write_without_keys_holds_the_reads_that_it_affects(served, request_):
    write(served, request_)
    assert read(served, "GET a") == b""


def test_script_holds_the_reads_of_each_slot_that_it_writes(served):
    write(served, "EVAL redis.call('del','a')redis.call('del','b') 0")
    assert [read(served, f"GET {key}") for key in "abc"] == [b"", b"", b"$-1\r\n"]


def test_read_waits_for_the_expiry_that_it_causes(served):
    write(served, "PEXPIRE b 10")
    commit(served)
    served.now_ms += 20
    assert [read(served, f"GET {key}") for key in "bba"] == [b"", b"", OLD]


def test_read_waits_for_the_eviction_of_its_key(served):
    write(served, "PEXPIRE b 100000")
    commit(served)
    read(served, "CONFIG SET maxmemory-policy volatile-random maxmemory 1", "SET c 1", "CONFIG SET maxmemory 0")
    assert served.node.stats.evicted_keys == 1
    assert [read(served, f"GET {key}") for key in "ba"] == [b"", OLD]


def test_slot_is_readable_once_its_own_write_is_committed(served):
    write(served, "SET a one")
    offset = served.node.replication.offset
    write(served, "SET b two")
    assert read(served, "GET a") == b""
    commit(served, offset)
    assert [read(served, f"GET {key}") for key in "ab"] == [b"$3\r\none\r\n", b""]


def test_uncommitted_ping_of_the_stream_holds_no_read(served):
    served.node.replication.feed(0, [b"PING"])
    served.node.replication.feed(0, [b"REPLCONF", b"GETACK", b"*"])
    assert read(served, "DBSIZE") == b":2\r\n"


@pytest.mark.parametrize("is_indexed_before", [False, True])
def test_transaction_that_is_only_partly_on_disk_holds_all_its_slots(served, is_indexed_before):
    replication = served.node.replication
    write(served, "EVAL redis.call('del','a')redis.call('del','b') 0")
    if is_indexed_before:
        read(served, "GET c")
    replication.held_replies.set_limit(ReplyPolicy.ON_DISK, replication.offset - len(b"*1\r\n$4\r\nEXEC\r\n"))
    commit(served)
    assert read(served, "GET a") == b""


@pytest.mark.parametrize(("backlog", "count", "size"), [("16kb", 1, 40_000), ("16kb", 8, 5000), ("64mb", 30, 40_000)])
def test_many_or_large_writes_hold_only_their_slots(served, backlog, count, size):
    read(served, f"CONFIG SET repl-backlog-size {backlog}")
    attach_replica(served)
    for number in range(count):
        write(served, f"SET {{b}}{number} {'x' * size}")
    assert [read(served, f"GET {key}") for key in "ab"] == [OLD, b""]


def test_writes_that_the_backlog_has_lost_hold_every_read(served):
    write(served, "SET a new", f"SET b {'x' * 20_000}")
    read(served, "CONFIG SET repl-backlog-size 16384")
    assert read(served, "GET a") == b""


def test_long_backlog_is_not_parsed_for_a_read(served):
    replication = served.node.replication
    read(served, "CONFIG SET repl-backlog-size 64mb")
    commit(served, UNLIMITED)
    start = replication.offset
    replication.feed(0, [b"SET", b"b", bytes(UNINDEXED_BYTES_MAX)])
    replication.flush()
    commit(served, start)
    assert read(served, "GET a") == b""


def test_write_to_a_very_long_key_holds_its_reads(served):
    write(served, f"SET {'k' * 5000} new")
    assert read(served, f"GET {'k' * 5000}") == b""


def test_nothing_is_committed_under_a_new_replication_id(served):
    replication = served.node.replication
    replication.uncommitted.before_commit(replication.offset)
    replication.uncommitted.before_commit(0)
    commit(served, 0)
    assert read(served, "GET a") == OLD
    replication.change_id()
    assert read(served, "GET a") == b""


@pytest.mark.parametrize("native", [True, False])
def test_moved_never_waits_and_ask_waits_for_the_deletion_that_it_reveals(native):
    served = ServedNode(native=native, cluster=two_node_cluster())
    served.node.replication.open_backlog()
    read(served, "SET bar old", f"CLUSTER SETSLOT {key_slot(b'bar')} MIGRATING {OTHER}")
    commit(served)
    write(served, "DEL bar")
    assert read(served, "GET foo").startswith(b"-MOVED")
    client = served.connect()
    assert client.execute("GET bar") == b""
    commit(served)
    assert client.take().startswith(b"-ASK")


def test_dropped_pipeline_gets_an_error_for_each_read(served):
    write(served, "SET b new")
    client = served.connect()
    assert client.execute("GET a", "GET b") == b""
    served.node.replication.held_replies.give_up()
    served.run_pending()
    assert client.take() == UNCONFIRMED_READ * 2


@pytest.mark.parametrize("seed", range(5))
def test_index_agrees_with_a_record_of_the_writes(served, seed):
    random, replication = Random(seed), served.node.replication
    keys, written, ends = "abcdef", {}, [replication.offset]
    for _ in range(200):
        chosen = random.sample(keys, random.randint(1, 3))
        replication.feed_atomic([(0, [b"SET", key.encode(), b"*1\r\n" * random.randrange(2000)]) for key in chosen])
        written |= dict.fromkeys(chosen, replication.offset)
        ends.append(replication.offset)
        if random.random() < 0.5:
            replication.flush()
            del ends[: random.randrange(len(ends))]
            replication.held_replies.set_committed(ends[0])
        if random.random() < 0.3:
            expected = [written.get(key, 0) > ends[0] for key in keys]
            assert [replication.uncommitted.affect(key_slot(key.encode())) for key in keys] == expected
            assert replication.uncommitted.affect(ANY_SLOT) == any(expected)


# Whole shards ---------------------------------------------------------------------------------------------------------


@pytest.fixture(params=["python", "native"] if NATIVE else ["python"])
def world(request, monkeypatch):
    """A synchronous cluster whose first shard has committed {b}old, and knows that on both of its nodes."""
    monkeypatch.setattr(World, "is_native", request.param == "native")
    world = Shards(appendonly="yes", appendfsync="always", sync_eligible="yes", cluster_allow_reads_when_down="yes")
    world.until(lambda: world.nodes[ME].info("sync_replicas") == 1 and world.nodes[D].info("sync_state") == "in-sync")
    world.advance(3000)
    assert world.pipeline(ME, "SET {b}old old") == [b"OK"]
    assert world.pipeline(D, "READONLY", "GET {b}old") == [b"OK", b"old"]
    return world


def ask(world, node_id, request):
    """Return the reply to `request` from a READONLY client, or "waits"."""
    client = world.send(node_id, "READONLY")
    world.until(lambda: bool(client.replies))
    client.send(request)
    world.advance(ROUND_TRIPS_MS)
    return client.replies[1] if len(client.replies) > 1 else "waits"


def find_replication_link(world):
    (link,) = [link for link in world.links if b"PSYNC" in link.up.delivered]
    return link


def write_without_commit(world):
    """Have the replica apply SET {f}new, and keep its acknowledgement from the primary."""
    find_replication_link(world).up.is_stalled = True
    writer = world.send(ME, "SET {f}new new")
    world.until(lambda: len(world.nodes[D].node.databases[0]) == 2)
    return writer


def test_primary_and_replica_serve_other_slots_while_a_write_waits(world):
    writer = write_without_commit(world)
    for node_id in (ME, D):
        assert [ask(world, node_id, f"GET {key}") for key in ("{b}old", "{f}new")] == [b"old", "waits"]
    assert not writer.replies


@pytest.mark.parametrize("waited_ms", [0, 8000], ids=["at once", "while the cluster is down"])
def test_replica_serves_committed_data_after_its_primary_has_died(world, waited_ms):
    world.nodes[D].run("CONFIG", "SET", "cluster-replica-no-failover", "yes")
    write_without_commit(world)
    world.nodes[ME].loop.close()
    world.advance(waited_ms)
    assert world.nodes[D].node.cluster.ok == (not waited_ms)
    assert ask(world, D, "GET {b}old") == b"old"
    assert world.pipeline(D, "READONLY", "GET {f}new")[1].startswith("-TRYAGAIN")


def test_replica_knows_of_a_commit_as_soon_as_it_has_the_next_write(world):
    """It has served no read since, and no heartbeat has come."""
    world.nodes[D].run("CONFIG", "SET", "cluster-replica-no-failover", "yes")
    world.advance(PROMPT_NOTICES_MS)
    with patch.object(in_sync_set, "get_announced_offset", return_value=0):
        assert world.pipeline(ME, "SET {b}old newer") == [b"OK"]
        write_without_commit(world)
        world.nodes[ME].loop.close()
        assert ask(world, D, "GET {b}old") == b"newer"


def test_replica_with_readers_is_notified_of_each_commit_for_a_while(world):
    primary, replica = world.nodes[ME], world.nodes[D]

    def is_commit_announced():
        assert world.pipeline(ME, "SET {b}k v") == [b"OK"]
        world.advance(20)
        return replica.info("sync_committed_offset") == primary.info("master_repl_offset")

    with patch.object(in_sync_set, "get_announced_offset", return_value=0):
        world.advance(PROMPT_NOTICES_MS)
        assert not is_commit_announced()
        assert ask(world, D, "GET {b}k") == b"v"
        assert is_commit_announced()
        world.advance(PROMPT_NOTICES_MS)
        assert not is_commit_announced()
    world.settle()
    files = [path.read_bytes() for path in Path(replica.settings["dir"]).glob("appendonlydir/*.aof")]
    assert files and b"#COMMITTED" not in b"".join(files) + replica.node.replication.backlog.ring


def test_replica_without_the_capability_gets_no_notice(world):
    (connected,) = world.nodes[ME].node.replication.primary_side.replicas.values()
    connected.capabilities.commit_notices = False
    world.advance(20)
    delivered = find_replication_link(world).down.delivered
    delivered.clear()
    for number in range(3):
        assert world.pipeline(ME, f"SET {{b}}k {number}") == [b"OK"]
        assert world.pipeline(D, "READONLY", "GET {b}k") == [b"OK", b"%d" % number]
    assert b"SET" in delivered and b"#" not in delivered


def test_restarted_replica_does_not_show_the_uncommitted_end_of_its_file(world):
    write_without_commit(world)
    world.advance(20)
    world.nodes[ME].loop.close()
    settings = world.nodes[D].settings | {"cluster_replica_no_failover": "yes"}
    world.nodes[D] = world.node(PORTS[D], **settings)
    assert len(world.nodes[D].node.databases[0]) == 2
    for _ in range(20):
        assert ask(world, D, "GET {f}new") != b"new"


@pytest.mark.parametrize("is_alone", [False, True], ids=["with its replica", "alone"])
def test_primary_without_a_majority_serves_committed_data_if_reads_are_allowed(world, is_alone):
    if is_alone:
        world.nodes[D].loop.close()
        assert world.pipeline(ME, "SET {b}old old") == [b"OK"]
    for node_id in (B, C):
        world.nodes[node_id].loop.close()
    if not is_alone:
        write_without_commit(world)
    world.until(lambda: not world.nodes[ME].node.cluster.ok)
    assert ask(world, ME, "GET {b}old") == b"old"
    assert is_alone or world.pipeline(ME, "GET {f}new")[0].startswith("-TRYAGAIN")
    assert world.pipeline(ME, "KEYS *")[0].startswith("-TRYAGAIN")


@pytest.mark.parametrize("failing", ["write", "sync"])
def test_primary_serves_committed_data_while_its_aof_fails(world, failing):
    assert world.pipeline(ME, "SET {b}short lived PX 300") == [b"OK"]
    world.nodes[D].run("CONFIG", "SET", "cluster-replica-no-failover", "yes")
    aof, error = world.nodes[ME].node.aof, OSError(errno.ENOSPC, "No space left on device")
    aof.writer.set_policy("always")  # Ends the native engine's appends, which a patch would not reach.
    fault = {"return_value": (0, error)} if failing == "write" else {"side_effect": error}
    with patch.object(IncrementFile, failing, **fault), patch.object(aof, "_start_rewrite"):
        with patch.object(aof.writer, "allow_direct_appends"):
            writer = world.send(ME, "SET {f}new new")
            world.until(lambda: bool(aof.write_error))
        world.advance(500)
        replies = [ask(world, ME, f"GET {key}") for key in ("{b}short", "{b}old", "{f}new")]
    assert replies == [None, b"old", "waits"] and not writer.replies
