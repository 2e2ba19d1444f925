"""How admission combines with routing in a cluster, and requests that repeat a pending SHUTDOWN."""

import pytest

from hashslot.cluster.slots import key_slot
from hashslot.gossip.sync_status import SyncStage
from hashslot.node.assembly.node import COMMANDS
from hashslot.node.engine.executor import Postponed
from hashslot.node.state.client import SlowPathFlags
from tests.support.fakes.cluster_members import HERE, OTHER, THERE, make_half_owner, make_replica
from tests.support.harness import Harness

DELETE = "return redis.call('del', KEYS[1])"


@pytest.fixture
def replica() -> Harness:
    redis = make_replica()
    redis.node.flags.set(SlowPathFlags.REPLICA, True)
    redis.run("READONLY")
    return redis


def test_replica_redirects_a_script_that_may_write(replica):
    library = f"#!lua name=l\nredis.register_function('f', function(KEYS) {DELETE} end)"
    replica.node.libraries.load(library.encode(), replace=False)
    name = replica.run("SCRIPT", "LOAD", f"#!lua\n{DELETE}")
    for request in (("EVAL", f"#!lua\n{DELETE}"), ("EVALSHA", name.upper()), ("FCALL", "F")):
        assert replica.error(*request, 1, HERE) == f"MOVED {key_slot(HERE.encode())} 127.0.0.1:7001"
        assert replica.error(*request, 0).startswith("READONLY")


def test_replica_runs_a_script_that_only_reads(replica):
    for shebang in ("", "#!lua flags=no-writes\n"):
        assert replica.run("EVAL", f"{shebang}return redis.call('exists', KEYS[1])", 1, HERE) == 0


@pytest.mark.parametrize(
    "state", [SlowPathFlags.NONE, SlowPathFlags.PAUSED, SlowPathFlags.LOADING, SlowPathFlags.TOO_FEW_REPLICAS]
)
@pytest.mark.parametrize("keys", [[THERE], [THERE, HERE]], ids=["moved", "cross-slot"])
def test_routing_error_is_immediate_and_counted_once(state, keys):
    redis, command = make_half_owner(), COMMANDS.by_name[b"del"]
    redis.node.flags.set(state, True)
    if state is SlowPathFlags.PAUSED:
        redis.run("CLIENT", "PAUSE", 1000)
        with pytest.raises(Postponed):
            redis.run("DEL", HERE)
    before = command.rejected
    assert redis.error("DEL", *keys).startswith(("MOVED", "CROSSSLOT"))
    assert command.rejected == before + 1


def test_redirect_of_a_blocked_client_is_counted_once():
    redis, command = make_half_owner(), COMMANDS.by_name[b"blpop"]
    waiting = redis.node.run(redis.connect(), [b"BLPOP", HERE.encode(), b"0"])
    before = command.rejected, command.failed
    redis.run("CLUSTER", "SETSLOT", key_slot(HERE.encode()), "NODE", OTHER)
    redis.node.on_slots_changed()
    assert waiting.value.code == "MOVED" and (command.rejected, command.failed) == (before[0], before[1] + 1)


def test_asking_lasts_for_one_request_or_one_transaction():
    redis = make_half_owner()
    redis.run("CLUSTER", "SETSLOT", key_slot(THERE.encode()), "IMPORTING", OTHER)
    replies = [redis.run(*request.split()) for request in ("ASKING", "MULTI", f"INCR {THERE}", f"INCR {THERE}", "EXEC")]
    assert replies[-1] == [1, 2] and redis.error("GET", THERE).startswith("MOVED")
    redis.run("ASKING")
    assert redis.error("GET").startswith("ERR wrong number") and redis.error("GET", THERE).startswith("MOVED")


@pytest.mark.parametrize(
    ("first", "second", "is_saved"),
    [("", "NOSAVE", False), ("SAVE", "NOSAVE", False), ("NOSAVE", "SAVE", True), ("SAVE", "", True)],
)
@pytest.mark.parametrize("now", ["", "NOW"])
def test_second_shutdown_replaces_the_options_of_a_pending_one(tmp_path, first, second, is_saved, now):
    redis = Harness(settings={"dir": str(tmp_path), "save": ""})
    if not first:
        redis.node.config.load("save", ["3600", "1"])
    redis.node.replication.offset = 100
    redis.node.reply_gate.acknowledge(7, 50)
    assert not redis.run("SHUTDOWN", *first.split()).ready
    redis.node.run(redis.connect(), f"SHUTDOWN {second} {now}".encode().split())
    assert redis.node.flags.is_exiting == bool(now)
    redis.node.shutdown.tick(redis.node.now_ms + 60_000)
    assert redis.node.flags.is_exiting and (tmp_path / "dump.rdb").exists() == is_saved


@pytest.mark.parametrize("stage", [SyncStage.PENDING, SyncStage.FENCED])
def test_primary_that_may_lack_data_refuses_every_command_that_uses_data(stage):
    redis = Harness(clustered=True)
    redis.run("SET", "k", "v")
    redis.node.cluster.sync.enter_stage(stage)
    redis.node.on_slots_changed()
    for request in (
        "GET k", "FLUSHALL", "DBSIZE", "KEYS *", "SCAN 0", "RANDOMKEY", "EVAL return(1) 0", "FUNCTION LOAD x",
        "FUNCTION LIST", "FUNCTION FLUSH", "CLUSTER COUNTKEYSINSLOT 1",
    ):  # fmt: skip
        assert redis.error(*request.split()) == "CLUSTERDOWN The cluster is down", request
    assert redis.run("PING") == "PONG" and redis.run("PUBLISH", "news", "x") == 0 and redis.run("CLUSTER", "MYID")
    redis.node.cluster.sync.enter_stage(SyncStage.OFF)
    redis.node.on_slots_changed()
    assert redis.run("DBSIZE") == 1
