"""Whole synchronous nodes stay available beside slow replicas, crashes and full disks. On simulated time."""

import pytest

from hashslot.cluster.synchronous import in_sync_set
from tests.support.fakes.machines import ME, B, C, D
from tests.support.simulated.shards import E, Shards
from tests.support.simulated.sync_shards import KEY, OTHER_KEY, TIMEOUT_MS, SyncShards


@pytest.fixture
def shards(monkeypatch):
    return SyncShards(monkeypatch)


# Slow replicas --------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("earlier_writes", [0, 10])
def test_write_waits_less_than_a_second_for_a_paused_replica(shards, earlier_writes):
    """Liveness rule: A closed link, or a write that is unacknowledged for 0.7 s, starts a replica's removal. One that
    stalls repeatedly must keep up for longer before it joins again (`replica_lag.py`). Otherwise clients time out, and
    repeat writes that have run.
    """
    for _ in range(earlier_writes):
        shards.pipeline(ME, f"SET {KEY} 1")
        shards.advance(330)
    shards.nodes[D].loop.suspend()
    reply, waited_ms = shards.time_request(ME, f"INCR {KEY}")
    assert reply == 2 and 500 < waited_ms <= 1000
    shards.nodes[D].loop.resume()
    shards.until(lambda: shards.has_member(ME), 1000)


def test_replica_that_is_slow_again_and_again_stays_out_until_it_keeps_up(shards):
    """Liveness rule: see `test_write_waits_less_than_a_second_for_a_paused_replica`."""
    waits_ms = []
    for _ in range(12):
        shards.nodes[D].loop.suspend()
        for pause_ms in (1500, 3000):
            end_ms = shards.now_ms + pause_ms
            while shards.now_ms < end_ms:
                waits_ms.append(shards.time_request(ME, f"INCR {KEY}")[1])
                shards.advance(150)
            shards.nodes[D].loop.resume()
    assert sum(wait_ms > 200 for wait_ms in waits_ms) == 3
    shards.until(lambda: shards.has_member(ME), 30_000)


def test_replica_on_probation_takes_over_once_its_shard_has_been_idle(shards):
    for _ in range(4):
        shards.until(lambda: shards.has_member(ME), 30_000)
        shards.nodes[D].loop.suspend()
        shards.pipeline(ME, f"INCR {KEY}")
        shards.nodes[D].loop.resume()
        shards.advance(100)
    shards.advance(2500)
    shards.kill(ME)
    shards.until(lambda: shards.serves(D), 3 * TIMEOUT_MS)
    assert shards.pipeline(D, f"GET {KEY}") == [b"5"]


def test_idle_primary_runs_no_full_step_for_a_write_or_a_heartbeat(shards):
    before = [shards.nodes[node_id].node.cluster.routine for node_id in (ME, B, C, D)]
    for _ in range(20):
        shards.pipeline(ME, f"INCR {KEY}")
        assert shards.pipeline(D, "READONLY", f"GET {KEY}")[1].isdigit()
        shards.advance(300)
    assert all(before) and before == [shards.nodes[node_id].node.cluster.routine for node_id in (ME, B, C, D)]


# Complete copies ------------------------------------------------------------------------------------------------------


def assert_takes_over(shards, node_id) -> None:
    shards.until(lambda: shards.serves(node_id), 3 * TIMEOUT_MS)
    assert shards.pipeline(node_id, f"INCR {KEY}") == [2]


def test_replica_that_was_paused_without_a_write_takes_over(shards):
    """Liveness rule: A member stays electable until the primary has something to commit without it. That also holds for
    the members of an earlier primary's set (`inheritance.py`). Otherwise the shard stops although a complete copy is
    running.
    """
    shards.nodes[D].loop.suspend()
    shards.advance(2 * TIMEOUT_MS)
    reply, waited_ms = shards.time_request(ME, "DBSIZE")
    assert reply == 2 and waited_ms < 200
    shards.kill(ME)
    shards.nodes[D].loop.resume()
    assert_takes_over(shards, D)


def test_replica_takes_over_from_a_primary_that_crashes_again_as_soon_as_it_serves(shards):
    """Liveness rule: see `test_replica_that_was_paused_without_a_write_takes_over`."""
    shards.kill(ME)
    shards.start_again(ME)
    shards.until(lambda: shards.serves(ME))
    shards.kill(ME)
    assert_takes_over(shards, D)


def test_former_primary_takes_over_from_a_successor_that_dies_as_soon_as_it_serves(shards):
    """Liveness rule: see `test_replica_that_was_paused_without_a_write_takes_over`."""
    shards.pipeline(D, "CLUSTER FAILOVER")
    shards.until(lambda: shards.serves(D))
    shards.kill(D)
    assert_takes_over(shards, ME)


@pytest.mark.parametrize("request_", [f"GET {KEY}", f"SET {OTHER_KEY} 2"])
def test_dead_primary_stays_electable_until_its_successor_has_acknowledged_a_write(shards, request_):
    shards.kill(ME)
    shards.until(lambda: shards.serves(D))
    shards.advance(TIMEOUT_MS)
    reply, waited_ms = shards.time_request(D, request_)
    assert reply in (b"1", b"OK") and waited_ms < 100
    shards.kill(D)
    shards.start_again(ME)
    if request_.startswith("GET"):
        assert_takes_over(shards, ME)
    else:
        shards.advance(4 * TIMEOUT_MS)
        assert not shards.serves(ME)


def test_first_write_after_a_planned_failover_has_two_copies(shards):
    shards.pipeline(D, "CLUSTER FAILOVER")
    shards.until(lambda: shards.serves(D))
    assert shards.pipeline(D, f"SET {OTHER_KEY} 2") == [b"OK"]
    shards.kill(D)
    assert_takes_over(shards, ME)
    assert shards.pipeline(ME, f"GET {OTHER_KEY}") == [b"2"]


# Full disks -----------------------------------------------------------------------------------------------------------


def test_primary_with_a_full_disk_hands_over_and_rejoins_when_there_is_room(shards):
    """Liveness rule: A member of an in-sync set replaces a primary that cannot write its files, if it can, and so can a
    majority (`isolated_primary.py`). Otherwise one full disk stops the shard's writes.
    """
    shards.fill_disks(ME)
    reply, waited_ms = shards.time_request(ME, f"SET {OTHER_KEY} 2")
    assert reply.startswith("-UNCOMMITTED") and waited_ms < 2000
    shards.until(lambda: shards.serves(D), 2000)
    assert shards.pipeline(ME, f"GET {KEY}")[0].startswith("-MOVED")
    assert shards.pipeline(D, f"INCR {KEY}") == [2]
    shards.fill_disks()
    shards.until(lambda: shards.has_member(D), 5000)


def test_cluster_on_one_full_disk_keeps_its_roles_and_recovers_when_there_is_room(shards):
    """Liveness rule: see `test_primary_with_a_full_disk_hands_over_and_rejoins_when_there_is_room`."""
    shards.fill_disks(ME, B, C, D, E)
    assert shards.pipeline(ME, f"SET {OTHER_KEY} 2")[0].startswith("-UNCOMMITTED")
    shards.advance(3 * TIMEOUT_MS)
    assert all(map(shards.serves, (ME, B, C)))
    assert shards.pipeline(ME, f"INCR {KEY}")[0].startswith("-MISCONF")
    shards.fill_disks()
    shards.advance(1500)
    assert shards.pipeline(ME, f"INCR {KEY}") == [2]
    shards.until(lambda: shards.has_member(ME), 5000)


def test_voter_that_cannot_save_serves_reads_and_promises_nothing(shards):
    """Safety rule: A node that cannot save reveals only saved state, and commits nothing (`abstention.py`). Otherwise a
    restarted node votes twice, breaks a promise, or believes an old claim.
    """
    assert shards.pipeline(B, "SET c 1") == [b"OK"]
    shards.fill_disks(B, C)
    shards.kill(D)
    client = shards.send(ME, f"GETSET {KEY} 2")  # Its reply waits for as long as it takes.
    shards.advance(TIMEOUT_MS + 5000)
    assert not client.replies
    read, write, command = shards.pipeline(B, "GET c", "SET c 2", "CLUSTER BUMPEPOCH")
    assert read == b"1" and write.startswith("-MISCONF") and "No space left on device" in command
    shards.fill_disks(B)
    shards.until(lambda: bool(client.replies), 1000)
    assert client.replies == [b"1"]


def test_voter_that_cannot_save_elects_no_replica(shards):
    shards.fill_disks(B)
    shards.kill(ME)
    shards.advance(2 * TIMEOUT_MS)
    assert shards.nodes[D].node.cluster.myself.is_replica
    shards.fill_disks()
    assert_takes_over(shards, D)


def test_node_that_cannot_save_its_promotion_neither_announces_nor_serves_it(shards):
    """Safety rule: see `test_voter_that_cannot_save_serves_reads_and_promises_nothing`."""
    shards.fill_disks(D)
    assert "No space left on device" in shards.pipeline(D, "CLUSTER FAILOVER TAKEOVER")[0]
    shards.advance(3000)
    assert shards.serves(ME) and shards.pipeline(D, f"GET {KEY}")[0].startswith("-CLUSTERDOWN")
    shards.fill_disks()
    shards.advance(1500)
    assert_takes_over(shards, D)


def test_node_that_cannot_record_the_end_of_its_aof_acknowledges_no_write(shards):
    shards.fill_disks(ME, D)
    client = shards.send(ME, f"INCR {KEY}")
    shards.advance(50)
    assert shards.pipeline(ME, "CONFIG SET appendonly no") == [b"OK"]
    assert client.replies[0].startswith("-UNCOMMITTED")
    assert shards.pipeline(ME, f"INCR {KEY}")[0].startswith("-MISCONF")


# The start of the mode ------------------------------------------------------------------------------------------------


def test_primary_warns_until_the_mode_has_started():
    shards = Shards(appendonly="yes")
    shards.advance(5000)
    shards.kill(B, C)
    _, info = shards.pipeline(ME, "CONFIG SET sync-eligible yes", "INFO replication")
    assert b"sync_warnings:not-started" in info
    shards.start_again(B, C)
    shards.until(lambda: in_sync_set.is_synchronous(shards.nodes[ME].node.cluster), 30_000)
    assert b"not-started" not in shards.pipeline(ME, "INFO replication")[0]
