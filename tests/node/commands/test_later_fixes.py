"""Bugs that Redis 8.8 has and hashslot does not. Most are listed as fixed in the release notes of Redis 8.10 or 8.12."""

from pathlib import Path

import pytest

from hashslot.node.persistence.payload import dump, restore
from hashslot.node.protocol.resp import Reply
from tests.support.engines.connections import ServedNode, attach_replica
from tests.support.harness import Harness, record_events
from tests.support.replicating import replicate
from tests.support.streams import get_test_stream, list_pending_ids


def run_all(redis: Harness, requests: str) -> Reply:
    """Run the `requests`, which semicolons separate, and return the last reply."""
    return [redis.query(*request.split()) for request in requests.split(";")][-1]


def test_xsetid_lowers_the_entries_that_a_group_has_read() -> None:
    redis = Harness()
    run_all(redis, "XADD s * f v;" * 10 + "XGROUP CREATE s g 0; XREADGROUP GROUP g c STREAMS s >; XTRIM s MAXLEN 2")
    (group,) = run_all(redis, "XSETID s 9999999999999 ENTRIESADDED 2; XINFO GROUPS s")
    assert group[-4:] == [b"entries-read", 2, b"lag", 0]


@pytest.mark.parametrize("node_entries", ["2", "100"])
@pytest.mark.parametrize("min_id", [0, 4])
@pytest.mark.parametrize("keeps_tombstones", [False, True], ids=["written now", "written by other servers"])
def test_stream_with_an_entry_below_a_deleted_one_can_be_loaded(
    node_entries: str, min_id: int, keeps_tombstones: bool
) -> None:
    redis = Harness(settings={"stream-node-max-entries": node_entries})
    run_all(redis, f"XADD s 1 f v; XADD s 5 f v; XDEL s 5; XTRIM s MINID {min_id}; XSETID s 5 MAXDELETEDID 1")
    if keeps_tombstones:
        get_test_stream(redis).last_id = 2 << 64
    else:
        run_all(redis, "XSETID s 2")
    payload = run_all(redis, "XADD s 3 f v; DUMP s")
    loaded = restore(dump(restore(payload)))
    assert [entry_id >> 64 for entry_id, _ in loaded.entries()] == ([3] if min_id else [1, 3])
    assert 3 << 64 in loaded


def test_arlastitems_continues_after_a_gap() -> None:
    requests = "ARINSERT s a b c d e; ARDEL s 2; ARLASTITEMS s 9"
    assert run_all(Harness(), requests) == [b"a", b"b", None, b"d", b"e"]
    assert run_all(Harness(settings={"redis-version": "8.8"}), requests) == [b"b", None, b"d", b"e"]


def test_arlastitems_refuses_a_huge_number_of_gaps() -> None:
    redis = Harness()
    redis.run("ARSET", "s", 2**60, "a")
    assert redis.error("ARLASTITEMS", "s", 2**59) == "ERR range exceeds maximum of 1000000 items"


def test_lmovem_within_one_list_notifies_in_the_order_of_lmove() -> None:
    redis = Harness()
    redis.run("RPUSH", "k", "a", "b")
    events = record_events(redis)
    run_all(redis, "LMOVE k k LEFT RIGHT; LMOVEM k k LEFT RIGHT")
    assert [event for event, _ in events] == ["rpush", "lpop", "rpush", "lpop"]


@pytest.mark.parametrize(
    "query", ["TS.REVRANGE s - + AGGREGATION last 10", "TS.MREVRANGE - + AGGREGATION last 10 FILTER a=b"]
)
@pytest.mark.parametrize(("settings", "expected"), [({}, b"22"), ({"redis-version": "8.8"}, b"11")])
@pytest.mark.parametrize("front", [False, True], ids=["python", "native"])
def test_last_sample_of_a_reverse_range_is_the_newest_unless_emulated(
    query: str, settings: dict[str, str], expected: bytes, front: bool
) -> None:
    client = ServedNode(native=False, front=front, settings=settings).connect()
    client.execute("TS.ADD s 1 11 LABELS a b", "TS.ADD s 2 22")
    assert client.execute(query).endswith(b"+%b\r\n" % expected)


def test_broadcast_invalidations_name_only_readable_keys() -> None:
    redis = Harness()
    run_all(redis, "ACL SETUSER u on nopass +@all ~own %W~secret; HELLO 3 AUTH u x; CLIENT TRACKING on BCAST")
    received: list[bytes] = []
    redis.client.send = received.append
    redis.node.run(redis.connect(), b"MSET secret 1 own 2".split())
    redis.node.tracking.flush_broadcasts()
    assert received == [b">2\r\n$10\r\ninvalidate\r\n*1\r\n$3\r\nown\r\n"]


@pytest.mark.parametrize(
    ("change", "is_closed"), [("DELUSER u", True), ("SETUSER u resetchannels", True), ("SETUSER u resetchannels &c", False)]
)
def test_subscription_is_revoked_with_the_user_that_made_it(change: str, is_closed: bool) -> None:
    redis = Harness()
    run_all(redis, "ACL SETUSER u on nopass +@all &*; HELLO 3 AUTH u x; SUBSCRIBE c; AUTH default x; SUBSCRIBE other")
    closed: list[bool] = []
    redis.client.close = lambda: closed.append(True)
    redis.node.run(redis.connect(), [b"ACL", *change.encode().split()])
    assert bool(closed) is is_closed


EMULATED = [{"redis-version": "8.8"}, {"valkey-version": "9.1"}]


@pytest.mark.parametrize("settings", [{}, *EMULATED], ids=str)
def test_redirected_broadcast_is_filtered_for_the_tracking_user_unless_emulated(settings: dict[str, str]) -> None:
    redis = Harness(settings=settings)
    run_all(redis, "ACL SETUSER u on nopass +@all ~own; ACL SETUSER listener on nopass +@all")
    target = redis.connect()
    redis.node.run(target, b"HELLO 3 AUTH listener x".split())
    received: list[bytes] = []
    target.send = received.append
    run_all(redis, f"AUTH u x; CLIENT TRACKING on BCAST REDIRECT {target.id}")
    redis.node.run(redis.connect(), b"MSET secret 1 own 2".split())
    redis.node.tracking.flush_broadcasts()
    (message,) = received
    assert b"own" in message
    assert (b"secret" in message) is bool(settings)


@pytest.mark.parametrize("settings", EMULATED, ids=str)
@pytest.mark.parametrize(("change", "is_closed"), [("DELUSER u", False), ("SETUSER default resetchannels", True)])
def test_emulated_subscription_belongs_to_the_current_user(settings: dict[str, str], change: str, is_closed: bool) -> None:
    redis = Harness(settings=settings)
    run_all(redis, "ACL SETUSER u on nopass +@all &*; HELLO 3 AUTH u x; SUBSCRIBE c; AUTH default x")
    closed: list[bool] = []
    redis.client.close = lambda: closed.append(True)
    redis.node.run(redis.connect(), [b"ACL", *change.encode().split()])
    assert bool(closed) is is_closed


@pytest.mark.parametrize("front", [False, True], ids=["python", "native"])
def test_swapdb_invalidates_all_cached_keys(front: bool) -> None:
    served = ServedNode(native=False, front=front)
    reader = served.connect()
    reader.execute("HELLO 3", "SET a 1", "CLIENT TRACKING ON", "GET a")
    served.connect().execute("SWAPDB 0 1")
    assert reader.take() == b">2\r\n$10\r\ninvalidate\r\n_\r\n"


DELIVERED = "XADD s 1 f v; XADD s 2 f v; XGROUP CREATE s g 0; XREADGROUP GROUP g c STREAMS s >"


def test_rereading_pending_entries_raises_their_delivery_counts_on_replicas() -> None:
    for redis in replicate(f"{DELIVERED}; XREADGROUP GROUP g c STREAMS s 0; XREADGROUP GROUP g c COUNT 1 STREAMS s 0"):
        assert [row[3] for row in redis.query("XPENDING", "s", "g", "-", "+", 9)] == [3, 2]


@pytest.mark.parametrize("removal", ["XDEL s 1", "XTRIM s MAXLEN 1", "XNACK s g FAIL IDS 1 1; XDEL s 1"])
@pytest.mark.parametrize(("settings", "pending"), [({}, [b"2-0"]), ({"redis-version": "8.8"}, [b"1-0", b"2-0"])])
def test_claim_drops_deleted_entries_unless_emulated(removal: str, settings: dict[str, str], pending: list[bytes]) -> None:
    for redis in replicate(f"{DELIVERED}; {removal}; XREADGROUP GROUP g d CLAIM 0 COUNT 1 STREAMS s >", **settings):
        assert list_pending_ids(redis, "g") == pending
        assert redis.query("XPENDING", "s", "g", "-", "+", 9, "d")[0][0] == b"2-0"


@pytest.mark.parametrize("front", [False, True], ids=["python", "native"])
def test_blocked_claim_drops_deleted_entries_once_they_are_idle(front: bool) -> None:
    served = ServedNode(native=False, front=front)
    served.node.replication.open_backlog()
    client, reader, replica = served.connect(), served.connect(), attach_replica(served)
    client.execute(*DELIVERED.split(";"), "XDEL s 1 2")
    assert reader.execute("XREADGROUP GROUP g c CLAIM 100 BLOCK 0 STREAMS s >") == b""
    assert client.execute("XPENDING s g").startswith(b"*4\r\n:2\r\n")
    served.now_ms += 100
    served.harness.advance(100)
    assert client.execute("XPENDING s g").startswith(b"*4\r\n:0\r\n")
    assert replica.take().count(b"XACK") == 2 and reader.take() == b""


@pytest.mark.parametrize(("settings", "replies"), [({}, [-1, 2, 2]), ({"redis-version": "8.8"}, [2, 2, 2])])
def test_xdelex_acked_does_not_find_a_missing_entry_unless_emulated(settings: dict[str, str], replies: list[int]) -> None:
    assert run_all(Harness(settings=settings), f"{DELIVERED}; XDEL s 1; XDELEX s ACKED IDS 3 5-0 1 2") == replies


@pytest.mark.parametrize(("aggregate", "score"), [("SUM", b"1"), ("MIN", b"0"), ("MAX", b"1")])
def test_zinter_counts_an_infinity_times_zero_as_zero_also_on_replicas(aggregate: str, score: bytes) -> None:
    inputs = f"2 a b WEIGHTS 1 0 AGGREGATE {aggregate}"
    primary, replica = replicate(f"ZADD a 1 m; ZADD b inf m; SET out old EX 9; ZINTERSTORE out {inputs}")
    assert run_all(primary, f"ZINTER {inputs} WITHSCORES") == run_all(primary, f"ZUNION {inputs} WITHSCORES")
    for redis in (primary, replica):
        assert (run_all(redis, "ZRANGE out 0 -1 WITHSCORES"), redis.run("TTL", "out")) == ([b"m", score], -1)


def test_zinterstore_of_an_older_primary_or_aof_keeps_its_result() -> None:
    requests = "ZADD a 1 m; ZADD b inf m; ZINTERSTORE out 2 a b WEIGHTS 1 0"
    for redis in replicate(requests, **{"redis-version": "8.8"}):
        assert redis.query("ZSCORE", "out", "m") == b"0"


@pytest.mark.parametrize("mode", ["ON", "OFF", "SKIP"])
@pytest.mark.parametrize("front", [False, True], ids=["python", "native"])
def test_client_reply_is_refused_in_a_transaction(mode: str, front: bool) -> None:
    client = ServedNode(native=False, front=front).connect()
    replies = client.execute("MULTI", f"CLIENT REPLY {mode}", "SET a 1", "EXEC", "ECHO one")
    assert [line.split()[0] for line in replies.splitlines()] == b"+OK -ERR +QUEUED -EXECABORT $3 one".split()


@pytest.mark.parametrize(
    "request_",
    [
        "GEORADIUS app:g 1 1 1 km STORE app:x STORE other",
        "GEORADIUSBYMEMBER app:g m 1 km STOREDIST app:x STOREDIST other",
        "GEORADIUSBYMEMBER app:none m 1 STORE STORE other",
        "SORT app:l STORE by STORE other",
    ],
)
def test_user_cannot_store_a_result_under_a_forbidden_key(request_: str) -> None:
    redis = Harness()
    run_all(redis, "GEOADD app:g 1 1 m; RPUSH app:l 1; ACL SETUSER app on nopass ~app:* ~by ~STORE +@all; AUTH app x")
    assert redis.error(*request_.split()).startswith("NOPERM")


@pytest.mark.parametrize("subcommand", ["'REPLICATE', 'NO', 'ONE'", "'FAILOVER'", "'SETSLOT', 1, 'STABLE'", "'FLUSHSLOTS'"])
def test_script_cannot_change_the_cluster(subcommand: str) -> None:
    assert "not allowed from script" in Harness(clustered=True).error("EVAL", f"redis.call('CLUSTER', {subcommand})", 0)


@pytest.mark.parametrize("next_login", ["u", "default"])
def test_acl_load_revokes_a_subscription(next_login: str, tmp_path: Path) -> None:
    users = tmp_path / "users.acl"
    users.write_text("user u on nopass +@all &*\n")
    redis = Harness(settings={"aclfile": str(users)})
    run_all(redis, f"ACL LOAD; HELLO 3 AUTH u x; SUBSCRIBE c; AUTH {next_login} x")
    closed: list[bool] = []
    redis.client.close = lambda: closed.append(True)
    users.write_text("user u on nopass +@all &other\n")
    assert redis.node.run(redis.connect(), [b"ACL", b"LOAD"]) == "OK"
    assert closed


@pytest.mark.parametrize("rule", ["resetkeys", "-set"])
@pytest.mark.parametrize("front", [False, True], ids=["python", "native"])
def test_permission_that_is_revoked_before_exec_applies_to_the_queued_commands(rule: str, front: bool) -> None:
    served = ServedNode(native=False, front=front)
    admin, client = served.connect(), served.connect()
    client.execute("ACL SETUSER u on nopass +@all ~*", "AUTH u x")
    client.execute("MULTI", "SET a 1")
    admin.execute(f"ACL SETUSER u {rule}")
    assert b"-NOPERM" in client.execute("EXEC")
    assert admin.execute("EXISTS a") == b":0\r\n"
