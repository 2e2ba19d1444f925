"""REHEARSE: fault injection, and restoring saved data between tests."""

from typing import Any

import pytest

from hashslot.cluster.machine import ClusterMachine
from hashslot.gossip.ids import Address, NodeId
from hashslot.gossip.members import PRIMARY, Member
from hashslot.node.engine.executor import Postponed
from hashslot.node.protocol.errors import CommandError
from hashslot.node.rehearse.baseline import BaselineKey
from tests.support.harness import START_MS, Harness, make_single_node_cluster

ALLOWED = {"enable-rehearse-command": "yes"}
OTHER = NodeId("b" * 40)


@pytest.fixture
def redis() -> Harness:
    return Harness(settings=ALLOWED, clustered=True)


def make_node_with_peer() -> Harness:
    cluster = make_single_node_cluster()
    cluster.gossip.members.add(Member(OTHER, Address("127.0.0.1", 7001, 17001), PRIMARY, START_MS))
    return Harness(settings=ALLOWED, cluster=cluster)


def get_machine(redis: Harness) -> ClusterMachine:
    assert redis.node.cluster is not None
    return redis.node.cluster


def test_command_is_unknown_unless_enabled() -> None:
    redis = Harness()
    assert redis.error("REHEARSE", "RESET").startswith("ERR unknown command 'REHEARSE'")
    assert redis.run("COMMAND", "INFO", "rehearse") == [None]


@pytest.mark.parametrize(
    "request_",
    [
        "RESET now", "NOTHING", "ANSWER k 0 LOSE", "ANSWER k many LOSE", "ANSWER k 1 ERROR", "ANSWER k 1 LOSE text",
        "ANSWER k", "ANSWER k 1 WRONG", "CUT", "CUT SOMEWHERE", "FAILED nobody", "DELAY",
    ],
)  # fmt: skip
def test_invalid_requests_are_rejected(redis: Harness, request_: str) -> None:
    assert redis.error("REHEARSE", *request_.split()).startswith("ERR ")


# Answers --------------------------------------------------------------------------------------------------------------


def test_injected_replies_are_returned_in_order(redis: Harness) -> None:
    redis.run("REHEARSE", "ANSWER", "k", 2, "ERROR", "TRYAGAIN later")
    redis.run("REHEARSE", "ANSWER", "k", 1, "ERROR", "LOADING soon")
    assert redis.run("SET", "other", 1) == "OK"
    assert [redis.error("INCR", "k"), redis.error("MGET", "k"), redis.error("GET", "k")] == [
        "TRYAGAIN later", "TRYAGAIN later", "LOADING soon",
    ]  # fmt: skip
    assert redis.run("INCR", "k") == 1, "none of those was run"
    assert not redis.node.flags.mask, "requests take the fast path again"


def test_injected_error_aborts_a_transaction(redis: Harness) -> None:
    redis.run("REHEARSE", "ANSWER", "k", 1, "ERROR", "TRYAGAIN later")
    redis.run("MULTI")
    assert redis.error("SET", "k", 1) == "TRYAGAIN later"
    assert redis.error("EXEC").startswith("EXECABORT")


@pytest.mark.parametrize(("word", "runs"), [("CLOSE", False), ("LOSE", True)])
def test_connection_is_closed_before_or_after_the_request_runs(redis: Harness, word: str, runs: bool) -> None:
    ended = []
    redis.client.close = lambda: ended.append(True)
    redis.run("REHEARSE", "ANSWER", "k", 1, word)
    redis.io.call_later = lambda delay_ms, action: action()
    redis.node.executor.run(redis.client, iter([[b"SET", b"k", b"1"]]), [])
    assert ended == [True]
    assert redis.run("GET", "k") == (b"1" if runs else None)


def test_delayed_request_runs_after_its_delay(redis: Harness) -> None:
    later: list[Any] = []
    redis.io.call_later = lambda delay_ms, action: later.append((delay_ms, action))  # type: ignore[method-assign]
    redis.run("REHEARSE", "ANSWER", "k", 1, "DELAY", 300)
    for _ in range(2):  # Resuming clients before the delay is over changes nothing.
        with pytest.raises(Postponed):
            redis.run("INCR", "k")
    other = redis.connect()
    assert redis.node.run(other, [b"INCR", b"k"]) == 1, "others do not wait"
    ((delay_ms, over),) = later
    assert delay_ms == 300
    over()
    assert ("resume_clients",) in redis.io.calls
    assert redis.run("INCR", "k") == 2
    assert not redis.node.flags.mask


def test_disconnect_during_a_delay_leaves_no_state(redis: Harness) -> None:
    later: list[Any] = []
    redis.io.call_later = lambda delay_ms, action: later.append(action)  # type: ignore[method-assign]
    redis.run("REHEARSE", "ANSWER", "k", 1, "DELAY", 300)
    with pytest.raises(Postponed):
        redis.run("INCR", "k")
    redis.node.remove_client(redis.client)
    later[0]()
    assert not redis.node.flags.mask


# Partitions and failures ----------------------------------------------------------------------------------------------


def test_partitioned_node_serves_only_the_client_that_partitioned_it() -> None:
    redis = make_node_with_peer()
    redis.run("REHEARSE", "CUT", "CLIENTS", OTHER)
    assert ("apply_network_faults",) in redis.io.calls
    rehearsal = redis.node.fault_injection
    assert rehearsal.is_partitioned_from("127.0.0.1", 7001) and rehearsal.is_partitioned_from("127.0.0.1", 17001)
    assert not rehearsal.is_partitioned_from("127.0.0.1", 7002)
    other = redis.connect()
    with pytest.raises(Postponed):
        redis.node.run(other, [b"PING"])
    assert redis.run("PING") == "PONG"
    redis.run("REHEARSE", "CUT", "BUS")
    assert redis.node.run(other, [b"PING"]) == "PONG"
    assert not rehearsal.is_partitioned_from("127.0.0.1", 7001)


def test_faults_reports_what_was_injected() -> None:
    redis = make_node_with_peer()
    for request in (("CUT", "CLIENTS", OTHER), ("SLOW", 20, "PEERS"), ("LAG", 1)):
        redis.run("REHEARSE", *request)
    assert redis.run("REHEARSE", "FAULTS") == {
        b"scope": b"CLIENTS", b"unreachable": [OTHER.encode()], b"lag_ms": None, b"delay_ms": 20, b"delays_clients": 0,
        b"drop_count": 0,
    }  # fmt: skip


def test_members_can_be_marked_failed_and_recovered() -> None:
    redis = make_node_with_peer()
    redis.run("REHEARSE", "FAILED", OTHER)
    assert get_machine(redis).members[OTHER].is_failed
    redis.run("REHEARSE", "FAILED")
    assert not get_machine(redis).members[OTHER].is_failed
    with pytest.raises(CommandError, match="Unknown node"):
        redis.run("REHEARSE", "FAILED", "c" * 40)


def test_agreed_skips_the_rejoin_delay(redis: Harness) -> None:
    cluster = get_machine(redis)
    cluster.rejoining, cluster.last_minority_ms = True, START_MS
    redis.run("REHEARSE", "AGREED")
    assert (cluster.rejoining, cluster.last_minority_ms) == (False, None)


# Data -----------------------------------------------------------------------------------------------------------------


def snapshot_keys(redis: Harness) -> dict[object, object]:
    """Return the digest and TTL of every key."""
    keys = redis.run("KEYS", "*")
    assert isinstance(keys, list)
    return {key: (redis.run("DEBUG", "DIGEST-VALUE", key), redis.run("PTTL", key)) for key in sorted(keys)}


def fill(redis: Harness) -> None:
    redis.run("SET", "number", 1)
    redis.run("SET", "text", "abc")
    redis.run("SET", "short", "abc", "PX", 5000)
    redis.run("HSET", "hash", "a", 1, "b", 2)
    redis.run("RPUSH", "list", "a", "b")
    redis.run("SADD", "set", "a", "b")
    redis.run("ZADD", "zset", 1, "a")
    redis.run("XADD", "stream", "1-1", "a", "b")


@pytest.mark.parametrize("clustered", [True, False])
def test_reset_restores_the_saved_data(clustered: bool) -> None:
    redis = Harness(settings={**ALLOWED, "enable-debug-command": "yes"}, clustered=clustered)
    fill(redis)
    redis.run("REHEARSE", "KEEP")
    before = snapshot_keys(redis)
    assert len(before) == 8
    for _ in range(2):
        redis.advance(100)
        redis.run("APPEND", "text", "d")
        redis.run("INCR", "number")
        redis.run("EXPIRE", "number", 10)
        redis.run("DEL", "list")
        redis.run("SET", "set", "a string by now")
        redis.run("HSET", "hash", "a", 3)
        redis.run("SET", "new", 1)
        if not clustered:
            redis.run("SELECT", 3)
            redis.run("SET", "new", 1)
            redis.run("REHEARSE", "RESET")
            assert redis.run("DBSIZE") == 0
            redis.run("SELECT", 0)
        redis.run("REHEARSE", "RESET")
        assert snapshot_keys(redis) == before
    redis.run("FLUSHALL")
    redis.run("REHEARSE", "RESET")
    assert snapshot_keys(redis) == before


def test_reset_removes_a_large_number_of_new_keys(redis: Harness) -> None:
    redis.run("SET", "k", 1)
    redis.run("REHEARSE", "KEEP")
    for number in range(2000):
        redis.run("SET", number, number)
    redis.run("REHEARSE", "RESET")
    assert redis.run("KEYS", "*") == [b"k"]


def test_reset_restores_functions_and_settings(redis: Harness) -> None:
    redis.run("REHEARSE", "RESET")
    redis.run("CONFIG", "SET", "notify-keyspace-events", "KEA", "hash-max-listpack-entries", 7)
    redis.run("FUNCTION", "LOAD", "#!lua name=own\nredis.register_function('f', function() return 1 end)")
    redis.run("REHEARSE", "RESET")
    assert redis.run("CONFIG", "GET", "notify-keyspace-events") == {b"notify-keyspace-events": b""}
    assert redis.node.config.hash_max_listpack_entries != 7
    assert redis.run("FUNCTION", "LIST") == []


def test_reset_does_no_work_if_nothing_changed(redis: Harness) -> None:
    fill(redis)
    redis.run("DEL", "short")
    redis.run("REHEARSE", "KEEP")
    redis.run("REHEARSE", "RESET")
    taken: list[BaselineKey] = []
    for keys in redis.node.baselines.data.keys.values():
        taken += keys.values()
        keys.clear()
    redis.run("REHEARSE", "RESET")
    assert redis.run("DBSIZE") == len(taken) == 7


def test_reset_reply_changes_with_the_cluster_configuration(redis: Harness) -> None:
    before = redis.run("REHEARSE", "RESET")
    assert redis.run("REHEARSE", "RESET") == before
    redis.run("CLUSTER", "DELSLOTS", 1)
    assert redis.run("REHEARSE", "RESET") != before


def test_reset_restores_acl_users(redis: Harness) -> None:
    redis.run("ACL", "SETUSER", "ann", "on", "nopass")
    redis.run("REHEARSE", "RESET")
    before = redis.run("ACL", "LIST")
    for arguments in ("SETUSER bob on", "SETUSER ann off +@all", "DELUSER ann", "SETUSER default -get"):
        redis.run("ACL", *arguments.split())
        assert redis.run("ACL", "LIST") != before
        redis.run("REHEARSE", "RESET")
        assert redis.run("ACL", "LIST") == before
    assert redis.run("GET", "a") is None


# Commands for other languages -----------------------------------------------------------------------------------------


def test_help_describes_the_subcommands(redis: Harness) -> None:
    lines = redis.run("REHEARSE", "HELP")
    assert {"RESET", "FIRED name", "HELP"} <= set(lines) and any("LOST" in line for line in lines)
    assert "control port" in redis.error("REHEARSE", "KILL", "a")


def test_named_fault_matches_a_pattern_and_a_command(redis: Harness) -> None:
    redis.run("REHEARSE", "ANSWER", "user:*", 2, "MOVED", "COMMAND", "get", "ID", "mine")
    assert redis.run("SET", "user:1", 1) == "OK" and redis.run("GET", "other") is None
    assert redis.error("GET", "user:1") == "MOVED 10778 127.0.0.1:7000"
    assert redis.run("REHEARSE", "FIRED", "mine") == 1


def test_key_with_glob_characters_matches_itself(redis: Harness) -> None:
    redis.run("REHEARSE", "ANSWER", "list[0]", 1, "LOADING")
    assert redis.error("GET", "list[0]").startswith("LOADING")


def test_error_for_exec_ends_the_transaction(redis: Harness) -> None:
    redis.run("REHEARSE", "ANSWER", "k", 1, "TRYAGAIN", "COMMAND", "EXEC")
    redis.run("MULTI")
    redis.run("SET", "k", 1)
    assert redis.error("EXEC").startswith("TRYAGAIN")
    assert redis.run("GET", "k") is None


def test_node_without_a_controller_moves_its_own_clock(redis: Harness) -> None:
    redis.io.clock = lambda: START_MS
    redis.io.clock_ms = lambda: redis.node.set_time(START_MS) or redis.node.now_ms
    redis.run("SET", "k", 1, "EX", 100)
    assert redis.run("REHEARSE", "CLOCK", "ADVANCE", 101) == START_MS + 101_000
    assert redis.run("DBSIZE") == 0
    redis.run("REHEARSE", "RESET")
    assert redis.run("REHEARSE", "CLOCK") == START_MS
    for wrong in ("ADVANCE", "ADVANCE soon", "SET -1", "SET 1e300", "BACK 1"):
        assert redis.error("REHEARSE", "CLOCK", *wrong.split()).startswith("ERR ")
