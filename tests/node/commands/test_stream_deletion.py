"""Deleting stream entries that groups refer to: XDELEX, XACKDEL, and the KEEPREF, DELREF and ACKED options.

The expected results come from Redis's command reference and its own tests.
"""

import pytest

from hashslot.node.commands.streams import deletion
from hashslot.node.commands.streams.references import TRIM_MARK
from tests.support.harness import Harness
from tests.support.oracle.command_metadata import get_declared_metadata
from tests.support.oracle.streams import stream_to_python
from tests.support.replicating import replicate
from tests.support.streams import (
    add_entries,
    deliver_to_groups,
    get_test_stream,
    list_entry_ids,
    list_pending_ids,
    run_resp3,
)


@pytest.fixture
def redis() -> Harness:
    return Harness()


# XDELEX ---------------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("command", [("XDELEX", "s"), ("XACKDEL", "s", "g")])
def test_bad_arguments(redis: Harness, command: tuple[str, ...]) -> None:
    add_entries(redis, 1)
    deliver_to_groups(redis, "g")
    for count in ("abc", 0, -5, 1 << 64):
        assert redis.error(*command, "IDS", count, "1-1") == "ERR Number of IDs must be a positive integer"
    wrong = "ERR The `numids` parameter must match the number of arguments"
    assert redis.error(*command, "IDS", 3, "1-1", "2-2") == wrong
    assert redis.error(*command, "IDS", 1, "x") == "ERR Invalid stream ID specified as stream command argument"
    for rest in (
        ("IDS", 1, "1-1", "2-2"), ("KEEPREF", "DELREF", "IDS", 1, 1), ("ACKED", "ACKED", "IDS", 1, 1),
        ("BOGUS", "IDS", 1, 1), ("IDS", 1, 1, "IDS", 1, 1), ("IDS", 1, 1, "KEEPREF", "ACKED"),
        ("KEEPREF", "ACKED", "DELREF"),
    ):  # fmt: skip
        assert redis.error(*command, *rest) == "ERR syntax error"
    redis.run("SET", "text", "v")
    assert redis.error(command[0], "text", *command[2:], "IDS", 1, 1).startswith("WRONGTYPE")
    assert redis.error(command[0], "s", "IDS").startswith("ERR wrong number of arguments")
    assert list_entry_ids(redis) == [b"1-0"]


def test_missing_stream_or_group_reports_missing_entries(redis: Harness) -> None:
    assert redis.run("XDELEX", "s", "IDS", 2, 1, 2) == [-1, -1]
    assert redis.run("XACKDEL", "s", "g", "IDS", 2, 1, 2) == [-1, -1]
    add_entries(redis, 1)
    assert redis.run("XACKDEL", "s", "g", "IDS", 1, 1) == [-1]
    assert redis.run("EXISTS", "s") == 1


def test_xdelex_keeps_or_removes_pending_references(redis: Harness) -> None:
    add_entries(redis, 1, 2, 3, 4)
    deliver_to_groups(redis, "a", "b")
    assert redis.run("XDELEX", "s", "IDS", 2, 1, 9) == [1, -1]
    assert redis.run("XDELEX", "s", "keepref", "ids", 1, 2) == [1]
    assert list_pending_ids(redis, "a") == [b"1-0", b"2-0", b"3-0", b"4-0"]
    assert redis.run("XDELEX", "s", "IDS", 2, 1, 3, "DELREF") == [-1, 1], "a reference outlived its entry"
    assert list_pending_ids(redis, "a") == list_pending_ids(redis, "b") == [b"2-0", b"4-0"]
    assert list_entry_ids(redis) == [b"4-0"]
    assert run_resp3(redis, "XINFO", "STREAM", "s")["max-deleted-entry-id"] == "3-0"


def test_xdelex_acked_waits_for_every_group(redis: Harness) -> None:
    add_entries(redis, 1, 2)
    deliver_to_groups(redis, "a", "b")
    redis.run("XGROUP", "CREATE", "s", "late", 0)
    redis.run("XACK", "s", "a", 1, 2)
    assert redis.run("XDELEX", "s", "ACKED", "IDS", 3, 1, 2, 7) == [2, 2, -1]
    redis.run("XACK", "s", "b", 1, 2)
    assert redis.run("XDELEX", "s", "ACKED", "IDS", 1, 1) == [2], "it was not delivered to all"
    redis.run("XREADGROUP", "GROUP", "late", "c", "STREAMS", "s", ">")
    assert redis.run("XDELEX", "s", "ACKED", "IDS", 1, 1) == [2]
    redis.run("XACK", "s", "late", 1)
    assert redis.run("XDELEX", "s", "ACKED", "IDS", 2, 1, 2) == [1, 2]
    redis.run("XGROUP", "DESTROY", "s", "late")
    assert redis.run("XDELEX", "s", "ACKED", "IDS", 1, 2) == [1]


def test_xdelex_acked_checks_groups_even_for_missing_entries(redis: Harness) -> None:
    for number in 1, 2, 3:
        redis.run("XADD", "s", f"{number}-1", "a", "b")
    assert redis.run("XDELEX", "s", "ACKED", "IDS", 1, "9-9") == [-1]
    redis.run("XGROUP", "CREATE", "s", "g", 0)
    redis.run("XGROUP", "CREATE", "s", "h", "2-5")
    redis.run("XREADGROUP", "GROUP", "g", "c", "STREAMS", "s", ">")
    redis.run("XDEL", "s", "1-1")
    assert redis.run("XDELEX", "s", "ACKED", "IDS", 3, "1-1", "2-2", "9-9") == [2, -1, -1]
    assert redis.run("XACKDEL", "s", "g", "ACKED", "IDS", 2, "1-1", "3-1") == [1, 2]


def test_group_does_not_reference_entries_before_its_start(redis: Harness) -> None:
    add_entries(redis, 1, 2, 3)
    redis.run("XGROUP", "CREATE", "s", "a", 1)
    redis.run("XGROUP", "CREATE", "s", "b", 3)
    assert redis.run("XDELEX", "s", "ACKED", "IDS", 2, 1, 2) == [1, 2]
    redis.run("XGROUP", "DESTROY", "s", "a")
    assert redis.run("XDELEX", "s", "ACKED", "IDS", 1, 2) == [1]


# XACKDEL --------------------------------------------------------------------------------------------------------------


def test_xackdel(redis: Harness) -> None:
    add_entries(redis, 1, 2, 3, 4)
    deliver_to_groups(redis, "a", "b")
    assert redis.run("XACKDEL", "s", "a", "IDS", 1, 1) == [1]
    assert list_pending_ids(redis, "b") == [b"1-0", b"2-0", b"3-0", b"4-0"]
    assert redis.run("XACKDEL", "s", "b", "KEEPREF", "IDS", 1, 1) == [1], "it is acknowledged though the entry is gone"
    assert redis.run("XACKDEL", "s", "a", "DELREF", "IDS", 2, 2, 1) == [1, -1]
    assert list_pending_ids(redis, "a") == list_pending_ids(redis, "b") == [b"3-0", b"4-0"]
    assert redis.run("XACKDEL", "s", "b", "DELREF", "IDS", 1, 2) == [-1]
    assert redis.run("XACKDEL", "s", "a", "ACKED", "IDS", 2, 3, 4) == [2, 2]
    assert list_entry_ids(redis) == [b"3-0", b"4-0"]
    assert redis.run("XACKDEL", "s", "b", "ACKED", "IDS", 2, 3, 4) == [1, 1]
    assert list_entry_ids(redis) == list_pending_ids(redis, "a") == list_pending_ids(redis, "b") == []


# XADD and XTRIM -------------------------------------------------------------------------------------------------------


def test_acked_trimming_keeps_unacknowledged_entries(redis: Harness) -> None:
    add_entries(redis, 1, 2, 3, 4, 5)
    redis.run("XGROUP", "CREATE", "s", "g", 0)
    redis.run("XADD", "s", "MAXLEN", "=", 1, "ACKED", 6, "f", "v")
    assert redis.run("XLEN", "s") == 6
    redis.run("XREADGROUP", "GROUP", "g", "c", "COUNT", 1, "STREAMS", "s", ">")
    redis.run("XACK", "s", "g", 1)
    redis.run("XADD", "s", "MAXLEN", "=", 1, "ACKED", 7, "f", "v")
    assert list_entry_ids(redis) == [b"2-0", b"3-0", b"4-0", b"5-0", b"6-0", b"7-0"]
    redis.run("XREADGROUP", "GROUP", "g", "c", "STREAMS", "s", ">")
    redis.run("XACK", "s", "g", *range(2, 8))
    redis.run("XADD", "s", "ACKED", "MAXLEN", 1, "*", "f", "v")
    assert redis.run("XLEN", "s") == 1


def test_acked_trimming_continues_past_a_node_that_is_kept() -> None:
    redis = Harness(settings={"stream-node-max-entries": "2"})
    add_entries(redis, 1, 2, 3, 4, 5)
    deliver_to_groups(redis, "g")
    redis.run("XACK", "s", "g", 1, 2, 4)
    assert redis.run("XTRIM", "s", "MINID", "~", 6, "ACKED") == 3
    assert list_entry_ids(redis) == [b"3-0", b"5-0"]
    assert redis.run("XTRIM", "s", "MAXLEN", 1, "KEEPREF") == 1
    assert list_pending_ids(redis, "g") == [b"3-0", b"5-0"]


def test_delref_trimming_removes_pending_references() -> None:
    redis = Harness(settings={"stream-node-max-entries": "2"})
    add_entries(redis, 1, 2, 3, 4, 5)
    deliver_to_groups(redis, "g")
    assert redis.run("XTRIM", "s", "MINID", "~", 5, "DELREF") == 4
    assert list_pending_ids(redis, "g") == list_entry_ids(redis) == [b"5-0"]
    redis.run("XADD", "s", "DELREF", "MAXLEN", 1, 6, "f", "v")
    assert list_pending_ids(redis, "g") == []
    assert list_entry_ids(redis) == [b"6-0"]


@pytest.mark.parametrize("policy", ["KEEPREF", "DELREF", "ACKED"])
def test_without_groups_no_policy_has_an_effect(redis: Harness, policy: str) -> None:
    other = Harness()
    for one, options in ((redis, (policy,)), (other, ())):
        for number in range(1, 9):
            one.run("XADD", "s", *options, "MAXLEN", 5, number, "f", "v")
        assert one.run("XTRIM", "s", "MAXLEN", 3, *options) == 2
        assert one.run("XADD", "s", *options, 9, "f", "v") == b"9-0"
    assert stream_to_python(get_test_stream(redis)) == stream_to_python(get_test_stream(other))
    assert redis.error("XADD", "s", policy, policy, 10, "f", "v").startswith("ERR Invalid stream ID")
    assert redis.error("XTRIM", "s", "MAXLEN", 1, policy, "ACKED") == "ERR syntax error"


# Propagation ----------------------------------------------------------------------------------------------------------


class ReplicatedPair:
    """A primary, and a replica that applies everything the primary propagates."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, **settings: str) -> None:
        self.primary, self.replica = Harness(settings=settings), Harness(settings=settings)
        self.names: list[str] = []
        self.primary.node.replication.is_feeding = True
        monkeypatch.setattr(self.primary.node.propagator, "propagate", self._propagate)

    def _propagate(self, database: object, args: list[bytes]) -> None:
        self.names.append(args[0].decode().upper())
        self.replica.node.set_time(self.primary.node.now_ms)
        self.replica.run(*args)


def test_deletions_and_claims_are_propagated_as_redis_7_commands(monkeypatch: pytest.MonkeyPatch) -> None:
    """Redis 7 and Valkey know XDEL, XACK and XCLAIM, and applying those gives the same stream."""
    pair = ReplicatedPair(monkeypatch, **{"stream-node-max-entries": "3"})
    redis = pair.primary
    add_entries(redis, *range(1, 21))
    for name in "gh":
        redis.run("XGROUP", "CREATE", "s", name, 0)
        redis.run("XREADGROUP", "GROUP", name, "c1", "COUNT", 15, "STREAMS", "s", ">")
    redis.advance(10)
    for request in (
        "XACK s g 1 2 3 5 7", "XACK s h 1 2 3 6 7", "XDELEX s ACKED IDS 3 1 5 7", "XDELEX s DELREF IDS 2 6 8",
        "XDELEX s KEEPREF IDS 1 9", "XACKDEL s g DELREF IDS 2 10 1", "XACKDEL s h ACKED IDS 1 11",
        "XTRIM s MINID ~ 9 ACKED", "XADD s DELREF MAXLEN ~ 8 21 f v", "XADD s ACKED MAXLEN 2 NOMKSTREAM * f v",
        "XREADGROUP GROUP g c2 CLAIM 5 COUNT 4 STREAMS s >", "XREADGROUP GROUP g c2 CLAIM 0 STREAMS s >",
        "XTRIM s MAXLEN 3 DELREF", "XADD s KEEPREF 99999999999999 f v",
    ):  # fmt: skip
        redis.run(*request.split())
        ours, theirs = stream_to_python(get_test_stream(redis)), stream_to_python(get_test_stream(pair.replica))
        for one in (*ours["groups"].values(), *theirs["groups"].values()):
            one[3].pop(b"c2", None)  # A consumer that received nothing is not propagated.
        assert ours == theirs, request
    assert set(pair.names) == {"XADD", "XGROUP", "XCLAIM", "XACK", "XDEL", "XTRIM"}


def test_command_that_changes_nothing_is_not_propagated(redis: Harness) -> None:
    add_entries(redis, 1)
    deliver_to_groups(redis, "g")
    before = redis.node.rdb_saver.unsaved_changes
    redis.run("XDELEX", "s", "IDS", 1, 5)
    redis.run("XDELEX", "s", "ACKED", "IDS", 1, 1)
    redis.run("XACKDEL", "s", "g", "IDS", 1, 5)
    assert redis.node.rdb_saver.unsaved_changes == before


# Metadata -------------------------------------------------------------------------------------------------------------


def test_xdelex_and_xackdel_metadata() -> None:
    """The expected values are from Redis's command reference."""
    commands = {one.name: get_declared_metadata(one) for one in deletion.group.commands}
    for name, arity, flags in (("xdelex", -5, ["RW", "delete"]), ("xackdel", -6, ["RW", "delete", "update"])):
        metadata = commands[name]
        assert (metadata["arity"], metadata["since"], metadata["group"]) == (arity, "8.2.0", "stream")
        assert metadata["flags"] == ["fast", "write"]
        assert metadata["categories"] == ["@fast", "@stream", "@write"]
        assert metadata["keys"][0][0] == flags
        assert metadata["range"] == (1, 1, 1)


def test_xdelex_arguments_in_command_docs(redis: Harness) -> None:
    docs = run_resp3(redis, "COMMAND", "DOCS", "xdelex")["xdelex"]["arguments"]
    policy, block = docs[1], docs[2]
    assert [one["token"] for one in policy["arguments"]] == ["KEEPREF", "DELREF", "ACKED"]
    assert (policy["type"], policy["flags"]) == ("oneof", ["optional"])
    assert (block["type"], block["token"]) == ("block", "IDS")
    assert [(one["name"], one["type"]) for one in block["arguments"]] == [("numids", "integer"), ("id", "string")]


@pytest.mark.parametrize(("removal", "lag"), [("XTRIM s MAXLEN 2", 2), ("XTRIM s MAXLEN 0", 0), ("XDEL s 1 2 3 4 5", 0)])
def test_lag_leaves_out_entries_that_were_removed_unread(redis: Harness, removal: str, lag: int) -> None:
    add_entries(redis, 1, 2, 3, 4, 5)
    redis.run("XGROUP", "CREATE", "s", "g", 0)
    redis.run("XREADGROUP", "GROUP", "g", "c", "COUNT", 1, "STREAMS", "s", ">")
    redis.run(*removal.split())
    (group,) = run_resp3(redis, "XINFO", "GROUPS", "s")
    assert (group["entries-read"], group["lag"]) == (1, lag)


@pytest.mark.parametrize("trim", ["XTRIM s MAXLEN 0 ACKED", "XADD s ACKED MINID 9 6 f v; XTRIM s ACKED MAXLEN 0"])
def test_trim_with_acked_keeps_the_lag_known_also_on_replicas(trim: str) -> None:
    entries = "".join(f"XADD s {number} f v;" for number in range(1, 6))
    primary, replica = replicate(
        f"{entries} XGROUP CREATE s g 0; XREADGROUP GROUP g c COUNT 3 STREAMS s >; XACK s g 3; {trim}"
    )
    stream = get_test_stream(primary)
    assert (3 << 64 in stream, stream.max_deleted_id) == (False, 0)
    assert stream.compute_lag(stream.groups[b"g"]) == stream.length - 2
    for request in (("XINFO", "STREAM", "s"), ("XINFO", "GROUPS", "s")):
        assert replica.query(*request) == primary.query(*request)


def test_xdel_of_a_client_is_never_taken_for_a_trim() -> None:
    for redis in replicate(f"XADD s 2 f v; XDEL s 2 {TRIM_MARK.decode()}"):
        assert get_test_stream(redis).max_deleted_id == 2 << 64
