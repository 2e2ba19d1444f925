"""No write reaches a slot whose handover is pending, and the node that inherits the handover completes it."""

import pytest

from hashslot.cluster.ownership import handovers
from hashslot.cluster.resharding.migration import Stage
from hashslot.cluster.slots import key_slot
from tests.support.fakes.machines import ME, B, C, D
from tests.support.simulated.shards import PORTS, Shards

SLOT = key_slot(b"b")
MOVED = f"-MOVED {SLOT} 127.0.0.1:{PORTS[B]}"
HAND_OVER = f"CLUSTER SETSLOT {SLOT} NODE {B}"
EXPORT = f"CLUSTER MIGRATESLOTS SLOTSRANGE {SLOT} {SLOT} NODE {B}"
both_modes = pytest.mark.parametrize("is_synchronous", ["no", "yes"])


@pytest.fixture
def no_commits(monkeypatch):
    """Handovers stay pending until the test calls `undo`."""
    monkeypatch.setattr(handovers, "commit_if_ready", lambda core, now_ms: None)
    return monkeypatch


def start_shards(**settings):
    world = Shards(repl_diskless_sync_delay="0", **settings)
    world.advance(3500)
    return world


def begin(world, request):
    """Send ME `request`, and stop as soon as its replica has the pending handover."""
    world.send(ME, request)
    world.until(lambda: world.nodes[D].node.cluster.handovers.pending, 2000)


def fail_over(world):
    world.nodes[ME].loop.close()
    world.until(lambda: world.nodes[D].node.cluster.myself.is_primary and world.nodes[D].node.cluster.ok, 20_000)


def test_writes_wait_and_are_then_redirected(no_commits):
    world = start_shards()
    blocked, elsewhere = world.send(ME, "BLPOP b 0"), world.send(ME, "BLPOP {f} 0")
    begin(world, HAND_OVER)
    pipelines = [["SET b 1"], ["MULTI", "SET b 1", "EXEC"], ["""EVAL 'return redis.call("SET", KEYS[1], 1)' 1 b"""]]
    writers = [world.send(ME, *requests) for requests in pipelines]
    assert world.pipeline(ME, """EVAL 'return redis.call("SET", "b", 1)' 0""")[0].startswith("-TRYAGAIN")
    assert world.pipeline(ME, "GET b", "SET {f}x 1") == [None, b"OK"]
    assert [len(client.replies) for client in (blocked, *writers)] == [0, 0, 2, 0]
    no_commits.undo()
    world.advance(300)
    assert [client.replies[-1] for client in (blocked, *writers)] == [MOVED] * 4 and not elsewhere.replies


def test_blocked_client_waits_while_its_slot_migrates_and_then_gets_moved():
    world = start_shards()
    blocked = world.send(ME, "BLPOP b 0")
    world.advance(20)
    world.pipeline(ME, f"CLUSTER SETSLOT {SLOT} MIGRATING {B}")
    assert not blocked.replies
    world.pipeline(ME, HAND_OVER)
    world.advance(20)
    assert blocked.replies == [MOVED]


@pytest.mark.parametrize("write", ["SET b 1", """EVAL 'return redis.call("SET", KEYS[1], 1)' 1 b"""], ids=["SET", "EVAL"])
def test_transaction_cannot_write_to_the_slot_that_it_has_handed_over(write, caplog):
    world = start_shards()
    handed_over, refusal, read = world.pipeline(ME, "MULTI", HAND_OVER, write, "GET b", "EXEC")[-1]
    assert handed_over == b"OK" and refusal.startswith("-TRYAGAIN") and read is None
    world.advance(500)
    assert world.pipeline(ME, "GET b") == [MOVED] and "Discarding" not in caplog.text


def test_keys_of_a_pending_slot_neither_expire_nor_are_evicted(no_commits):
    world = start_shards(maxmemory_policy="allkeys-random")
    world.pipeline(ME, "SET b 1 PX 500", "HSET {b}h f 1", "HPEXPIRE {b}h 500 FIELDS 1 f", "SET {b}2 1")
    begin(world, EXPORT)
    world.query(ME, "CONFIG", "SET", "maxmemory", 1)
    world.advance(1000)
    assert world.pipeline(ME, "GET b", "HGET {b}h f", f"CLUSTER COUNTKEYSINSLOT {SLOT}") == [None, None, 3]


def test_handover_of_an_empty_slot_stops_neither_expiry_nor_eviction(no_commits):
    world = start_shards(maxmemory_policy="allkeys-random")
    world.pipeline(ME, "SET {f}1 1 PX 200", "SET {f}2 1")
    begin(world, HAND_OVER)
    world.advance(500)
    assert list(world.nodes[ME].content()) == [(0, b"{f}2")]
    world.pipeline(ME, "CONFIG SET maxmemory 1", "GET {f}3")
    world.advance(200)
    assert not world.nodes[ME].content()


@pytest.mark.parametrize("request_", [HAND_OVER, EXPORT], ids=["key by key", "atomic"])
def test_waiting_write_fails_when_the_cluster_goes_down(request_, no_commits):
    world = start_shards()
    begin(world, request_)
    writer = world.send(ME, "SET b 1")
    world.nodes[C].loop.close()
    world.until(lambda: writer.replies, 6000)
    assert writer.replies[0].startswith("-CLUSTERDOWN") and world.nodes[ME].node.migrations.pauses.slots


@both_modes
def test_promoted_replica_holds_reads_and_writes_until_it_has_committed(is_synchronous, no_commits):
    world = start_shards(sync_eligible=is_synchronous)
    world.pipeline(ME, "SET b 1")
    begin(world, EXPORT)
    fail_over(world)
    clients = [world.send(D, *requests) for requests in (["SET b 2"], ["GET b"], ["MULTI", "GET b", "EXEC"])]
    assert world.pipeline(D, """EVAL 'return redis.call("GET", "b")' 0""")[0].startswith("-TRYAGAIN")
    assert world.pipeline(D, "SET {f} 1") == [b"OK"] and [len(client.replies) for client in clients] == [0, 0, 2]
    no_commits.undo()
    world.advance(500)
    assert [client.replies[-1] for client in clients] == [MOVED] * 3


@both_modes
@pytest.mark.parametrize("is_restarted", [False, True], ids=["failover", "restart"])
def test_grant_that_was_pending_when_the_source_died_is_completed(is_restarted, is_synchronous, caplog):
    world = start_shards(sync_eligible=is_synchronous, appendonly="yes", appendfsync="always")
    world.pipeline(ME, "SET b 1")
    begin(world, EXPORT)
    if is_restarted:
        world.nodes[ME] = world.node(PORTS[ME], **world.nodes[ME].settings)
    else:
        fail_over(world)
    world.advance(6000)
    assert world.query(B, "GET", "b") == b"1" and not world.nodes[D].content()
    assert "Discarding" not in caplog.text


@both_modes
def test_slot_stays_with_a_target_that_dies_after_its_grant(is_synchronous):
    world = start_shards(sync_eligible=is_synchronous, appendonly="yes", appendfsync="always")
    world.pipeline(ME, "SET b 1")
    begin(world, EXPORT)
    world.nodes[B].loop.close()
    world.advance(6000)
    assert world.nodes[ME].node.cluster.slotmap.owner_of(SLOT) == B and not world.nodes[ME].node.migrations.pauses.slots
    world.nodes[B] = world.node(PORTS[B], **world.nodes[B].settings)
    world.advance(8000)
    assert world.query(B, "GET", "b") == b"1"


@both_modes
@pytest.mark.parametrize("is_inherited", [False, True], ids=["source", "successor"])
def test_source_keeps_slot_and_keys_if_the_target_of_its_grant_is_forgotten(is_inherited, is_synchronous, no_commits):
    world = start_shards(sync_eligible=is_synchronous)
    world.pipeline(ME, "SET b 1")
    begin(world, EXPORT)
    source = D if is_inherited else ME
    if is_inherited:
        fail_over(world)
    world.nodes[B].loop.close()
    for node_id in {source, C, D}:
        assert world.query(node_id, "CLUSTER", "FORGET", B) == b"OK"
    no_commits.undo()
    world.advance(3000)
    node = world.nodes[source].node
    assert node.cluster.slotmap.owner_of(SLOT) == source and not node.migrations.pauses.slots
    assert list(world.nodes[source].content()) == [(0, b"b")]


@pytest.mark.parametrize("pause_ms", [200, 1500], ids=["committed", "offered"])
def test_export_to_a_forgotten_target_fails(pause_ms):
    world = start_shards(cluster_require_full_coverage="no")
    world.pipeline(ME, "SET b 1")
    world.send(ME, EXPORT)
    world.scheduler.run_until(lambda: world.nodes[ME].node.cluster.handovers.pending)
    (job,) = world.nodes[ME].node.migrations.jobs
    world.nodes[D].loop.suspend()
    world.nodes[B].loop.close()
    for node_id in (ME, C):
        world.query(node_id, "CLUSTER", "FORGET", B)
    world.advance(pause_ms)
    world.nodes[D].loop.resume()
    world.advance(3000)
    assert job.stage is Stage.FAILED


def test_override_by_redis_cli_leaves_time_to_protect_the_keys_on_the_source():
    """`redis-cli --cluster fix` sends the source DELSLOTS and IMPORTING only after the new owner has taken the slot."""
    world = start_shards(cluster_node_timeout="60000")
    world.pipeline(ME, "SET b 1")
    world.pipeline(B, "MULTI", f"CLUSTER DELSLOTS {SLOT}", f"CLUSTER ADDSLOTS {SLOT}", "CLUSTER BUMPEPOCH", "EXEC")
    world.advance(30)
    assert world.pipeline(ME, "GET b") == [b"1"]
