"""A synchronous primary that cannot commit starts no write, answers in time, and loses no job. On simulated time."""

import pytest

from hashslot.node.assembly.node import COMMANDS
from tests.support.fakes.machines import ME, B, C, D
from tests.support.harness import Harness
from tests.support.simulated.shards import E
from tests.support.simulated.sync_shards import KEY, TIMEOUT_MS, SyncShards, stall_disk

REDIS_PY_TIMEOUT_MS = 5000
QUEUE = "{b}queue"
REMOVALS = (
    "LPOP l", "RPOP l 2", "BLPOP l 0", "BRPOP l 0", "LMPOP 1 l LEFT", "BLMPOP 0 1 l LEFT",
    "SPOP s", "SPOP s 9", "ZPOPMIN z", "ZPOPMAX z 2", "BZPOPMIN z 0", "BZPOPMAX z 0",
    "ZMPOP 1 z MIN", "BZMPOP 0 1 z MIN", "GETDEL k", "GETSET k 2", "SET k 2 GET",
    "HGETDEL h FIELDS 1 f", "JSON.ARRPOP j", "GETEX k PXAT 1", "HGETEX h PXAT 1 FIELDS 1 f",
    "XREADGROUP GROUP g c NOACK STREAMS x >",
)  # fmt: skip
KEEPING_THE_DATA = {
    "rename", "renamenx", "migrate", "lmove", "blmove", "lmovem", "blmovem", "rpoplpush", "brpoplpush", "smove",
}  # fmt: skip


@pytest.fixture
def shards(monkeypatch):
    return SyncShards(monkeypatch)


def pause(shards, *node_ids):
    for node_id in node_ids:
        shards.nodes[node_id].loop.suspend()


def resume(shards, *node_ids):
    for node_id in node_ids:
        shards.nodes[node_id].loop.resume()


def test_writes_wait_and_then_fail_without_running_while_a_commit_is_late(shards):
    """Safety rule: A primary that cannot commit starts no new write, and answers within 5 s
    (`node/replication/late_commits.py`). Otherwise redis-py repeats a write, and all attempts take effect.
    """
    pause(shards, B, C, D, E)
    first = shards.send(ME, f"INCR {KEY}")
    shards.advance(1500)
    second = shards.send(ME, f"INCR {KEY}")
    shards.advance(REDIS_PY_TIMEOUT_MS - 2000)
    assert first.replies[0].startswith("-UNCOMMITTED") and second.replies[0].startswith("-CLUSTERDOWN")
    assert shards.time_request(ME, f"INCR {KEY}")[0].startswith("-CLUSTERDOWN")
    resume(shards, B, C, D, E)
    shards.advance(300)
    assert shards.pipeline(ME, f"INCR {KEY}") == [3]


def test_writes_that_have_waited_run_once_the_commit_has_come(shards):
    pause(shards, B, C, D, E)
    first = shards.send(ME, f"INCR {KEY}")
    shards.advance(1500)
    second = shards.send(ME, f"INCR {KEY}")
    shards.advance(1500)
    resume(shards, B, C, D, E)
    shards.advance(300)
    assert (first.replies, second.replies) == ([2], [3])


def test_wait_before_a_write_counts_towards_the_time_for_its_answer(shards):
    pause(shards, B, C, E)
    end_stall = stall_disk(shards, ME)
    shards.send(ME, f"INCR {KEY}")
    shards.advance(1300)
    client = shards.send(ME, f"INCR {KEY}")
    shards.advance(2400)
    pause(shards, D)
    end_stall()
    shards.advance(REDIS_PY_TIMEOUT_MS - 2500)
    assert client.replies[0].startswith("-UNCOMMITTED")


def stall_manual_failover(shards):
    shards.send(D, "CLUSTER FAILOVER")
    shards.until(lambda: shards.nodes[ME].node.cluster.manual_failover.replica == D)
    pause(shards, D)
    shards.until(lambda: shards.nodes[ME].node.pause.failover_until_ms > 0)


@pytest.mark.parametrize(
    "request_text", [f"INCR {KEY}", f"SPUBLISH {KEY} news", f"EVAL return(redis.call('incr',KEYS[1])) 1 {KEY}"]
)
def test_request_is_refused_in_time_while_a_manual_failover_stalls(shards, request_text):
    """Safety rule: see `test_writes_wait_and_then_fail_without_running_while_a_commit_is_late`."""
    assert shards.pipeline(ME, f"XGROUP CREATE {QUEUE} g $ MKSTREAM") == [b"OK"]
    worker = shards.send(ME, f"XREADGROUP GROUP g c BLOCK 0 STREAMS {QUEUE} >")
    shards.advance(100)
    stall_manual_failover(shards)
    client = shards.send(ME, request_text)
    shards.advance(REDIS_PY_TIMEOUT_MS - 500)
    assert client.replies[0].startswith("-CLUSTERDOWN A manual failover")
    shards.until(lambda: not shards.nodes[ME].node.pause.is_active, 3000)
    shards.advance(200)
    assert shards.time_request(ME, f"INCR {KEY}")[0] == 2
    assert not worker.replies


def test_pause_of_the_primary_itself_fails_no_write(shards):
    client = shards.send(ME, f"INCR {KEY}")
    shards.until(lambda: bool(shards.nodes[ME].node.replication.held_replies), 100)
    pause(shards, ME)
    shards.advance(8000)
    resume(shards, ME)
    shards.advance(300)
    assert client.replies == [2]


def test_primary_whose_fsync_stalls_is_replaced_and_its_worker_gets_the_job(shards):
    """Liveness rule: An fsync that has not ended after 4 s counts as a disk that cannot be written (`node/aof/writer.py`).
    Otherwise the shard stops for as long as the disk does.
    """
    assert shards.pipeline(ME, f"RPUSH {QUEUE} job") == [1]
    end_stall = stall_disk(shards, ME)
    counter, worker = shards.send(ME, f"INCR {KEY}"), shards.send(ME, f"BRPOP {QUEUE} 0")
    shards.advance(REDIS_PY_TIMEOUT_MS - 100)
    assert counter.replies[0].startswith("-UNCOMMITTED")
    shards.until(lambda: shards.serves(D), 3000)
    assert shards.pipeline(D, f"INCR {KEY}", f"LLEN {QUEUE}") == [3, 0]
    assert not worker.replies
    end_stall()
    shards.until(lambda: bool(worker.replies), TIMEOUT_MS)
    assert worker.replies == [[QUEUE.encode(), b"job"]]


def test_pop_outlasts_a_lost_lease(shards):
    """Safety rule: A reply with the only copy of removed data is kept while it can still become true
    (`node/replies/held_replies.py`). Otherwise an acknowledged job is neither delivered nor queued.
    """
    assert shards.pipeline(ME, f"RPUSH {QUEUE} job") == [1]
    pause(shards, B, C, D, E)
    worker = shards.send(ME, f"RPOP {QUEUE}")
    shards.advance(3 * TIMEOUT_MS)
    assert not worker.replies
    resume(shards, B, C, D, E)
    shards.until(lambda: bool(worker.replies), TIMEOUT_MS)
    assert worker.replies == [b"job"]


@pytest.mark.parametrize(
    ("write", "read", "deletion"),
    [
        ("RPUSH {} job", "LRANGE {} 0 9", "LTRIM {} 10 -1"),
        ("RPUSH {} job", "LINDEX {} 0", "LREM {} 1 job"),
        ("SET {} job", "GET {}", "UNLINK {}"),
        ("HSET {} f job", "HGET {} f", "HDEL {} f"),
        ("SADD {} job", "SMEMBERS {}", "SREM {} job"),
        ("ZADD {} 1 job", "ZRANGE {} 0 9", "ZREMRANGEBYSCORE {} 0 9"),
        ("XADD {} 1 f job", "XRANGE {} - +", "XDEL {} 1"),
    ],
)
def test_transaction_that_reads_and_deletes_a_job_is_kept_like_a_pop(shards, write, read, deletion):
    shards.pipeline(ME, write.format(QUEUE), f"SET {KEY} 1")
    pause(shards, B, C, D, E)
    worker = shards.send(ME, "MULTI", read.format(QUEUE), deletion.format(QUEUE), "EXEC")
    counter = shards.send(ME, "MULTI", f"DEL {KEY}", f"INCR {KEY}", "EXEC")
    shards.advance(REDIS_PY_TIMEOUT_MS)
    assert counter.replies[-1].startswith("-UNCOMMITTED")
    resume(shards, B, C, D, E)
    shards.advance(300)
    assert "job" in str(worker.replies[-1])


def test_earlier_pop_does_not_keep_a_later_reply(shards):
    worker = shards.send(ME, f"RPUSH {QUEUE} job", f"RPOP {QUEUE}")
    shards.advance(100)
    pause(shards, B, C, D, E)
    worker.send(f"INCR {KEY}")
    shards.advance(REDIS_PY_TIMEOUT_MS)
    assert worker.replies[2].startswith("-UNCOMMITTED")


def test_pop_that_the_successor_lacks_fails_and_its_job_stays_queued(shards):
    assert shards.pipeline(ME, f"RPUSH {QUEUE} job") == [1]
    primary = shards.nodes[ME]
    primary.node.replication.primary_side.deliver = lambda data: None
    worker = shards.send(ME, f"RPOP {QUEUE}")
    shards.advance(50)
    pause(shards, ME)
    shards.until(lambda: shards.serves(D), 3 * TIMEOUT_MS)
    assert shards.pipeline(D, f"SET {KEY} {'x' * 200}") == [b"OK"]
    resume(shards, ME)
    shards.until(lambda: bool(worker.replies), TIMEOUT_MS)
    assert worker.replies[0].startswith("-UNCOMMITTED")
    assert shards.pipeline(D, f"RPOP {QUEUE}") == [b"job"]


@pytest.mark.parametrize("request_text", REMOVALS)
def test_reply_with_removed_data_is_marked(request_text):
    redis = Harness()
    for write in ("RPUSH l a b", "SADD s a", "ZADD z 1 a", "SET k 1", "HSET h f v", "JSON.SET j $ [1]"):
        redis.run(*write.split())
    redis.run("XADD", "x", "*", "f", "v")
    redis.run("XGROUP", "CREATE", "x", "g", 0)
    assert not redis.client.has_removed_data
    redis.run(*request_text.split())
    assert redis.client.has_removed_data


def test_every_command_that_reads_and_deletes_is_known_to_hand_out_data_or_not():
    names = {each.name for each in COMMANDS if any({"access", "delete"} <= set(spec.flags.split()) for spec in each.keys)}
    assert names - KEEPING_THE_DATA <= {request.split()[0].lower() for request in REMOVALS}
