"""The time from a write to its commit, and its split between the disk and the replicas."""

from random import Random

import pytest

from hashslot.node.aof.writer import SLOW_FSYNC_MS
from hashslot.node.native.choice import NATIVE
from hashslot.node.replies.held_replies import HeldReplies
from hashslot.node.replies.reply_tracker import ReplyPolicy
from tests.support.fakes.machines import ME, D
from tests.support.simulated.sync_shards import KEY, SyncShards, stall_disk


@pytest.mark.parametrize("seed", range(20))
def test_parts_are_the_time_until_the_disk_and_the_rest_whichever_limit_moves_first(seed):
    random, replies, now_ns, offset = Random(seed), HeldReplies(), 0, 0
    replies.timer.clock_ns = lambda: now_ns
    limits = dict.fromkeys((ReplyPolicy.ON_DISK, ReplyPolicy.COMMITTED), 0)
    started, stored, ended = {}, {}, {}
    for policy in limits:
        replies.set_limit(policy, 0)
    for _ in range(2000):
        now_ns += random.randrange(1000)
        if random.random() < 0.5:
            offset += 1
            started[offset] = now_ns
            replies.timer.begin(offset, now_ns, now_ns)
            continue
        policy = random.choice(list(limits))
        limits[policy] = random.randint(limits[policy], offset)
        replies.set_limit(policy, limits[policy])
        for times, limit in ((stored, limits[ReplyPolicy.ON_DISK]), (ended, min(limits.values()))):
            times.update(dict.fromkeys(range(len(times) + 1, limit + 1), now_ns))
    commits = replies.timer.collect_statistics()
    assert commits.count == len(ended) and [each.total for each in commits.histograms] == [len(ended)] * 3
    assert commits.disk_ns == sum(stored[each] - started[each] for each in ended)
    assert commits.replica_ns == sum(ended[each] - stored[each] for each in ended)


def test_stall_keeps_the_oldest_commits_and_a_new_history_forgets_them():
    replies = HeldReplies()
    replies.timer.clock_ns = lambda: 10_000
    replies.set_committed(0)
    for offset in range(1, 1000):
        replies.timer.begin(offset, offset, offset)
    replies.set_committed(1)
    replies.drop_beyond(1)
    replies.set_committed(5000)
    replies.timer.begin(5000, 9990, 10_000)
    commits = replies.timer.collect_statistics()
    assert (commits.count, commits.disk_ns, commits.replica_ns) == (2, 10, 9999)


@pytest.mark.parametrize(("cause", "other"), [("replica", "disk"), ("disk", "replica")])
@pytest.mark.parametrize("is_native", sorted({False, NATIVE}))
def test_wait_is_reported_with_its_cause(monkeypatch, cause, other, is_native):
    monkeypatch.setattr(SyncShards, "is_native", is_native)
    shards = SyncShards(monkeypatch)
    writer = shards.nodes[ME].node.aof.writer
    writer.slow_fsync_ms = 0 if cause == "disk" else SLOW_FSYNC_MS  # Only an fsync in a thread takes simulated time.
    writer.direct = None
    shards.pipeline(ME, "CONFIG SET latency-monitor-threshold 100", f"INCR {KEY}")
    shards.pipeline(ME, "CONFIG RESETSTAT")
    if cause == "disk":
        end_stall = stall_disk(shards, ME)
    else:
        shards.nodes[D].loop.suspend()
        end_stall = shards.nodes[D].loop.resume
    client = shards.send(ME, f"INCR {KEY}")
    shards.advance(300)
    end_stall()
    shards.advance(50)
    assert client.replies == [3]
    events, info = shards.pipeline(ME, "LATENCY LATEST", "INFO latencystats cluster")
    latest_ms = {name: ms for name, _, ms, _ in events if name.startswith(b"commit")}
    assert latest_ms.keys() == {b"commit", b"commit-%b" % cause.encode()}
    assert all(280 <= ms <= 350 for ms in latest_ms.values())
    fields = dict(line.split(":", 1) for line in info.decode().splitlines() if ":" in line)
    assert fields["cluster_commits"] == "1"
    assert int(fields[f"cluster_commit_{other}_usec"]) < 20_000 < 280_000 <= int(fields[f"cluster_commit_{cause}_usec"])
    for name in ("commit", f"commit_{cause}"):
        assert 280_000 <= float(fields[f"{name}_percentiles_usec"].split(",")[0].removeprefix("p50=")) <= 360_000
