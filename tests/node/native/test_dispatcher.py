"""Transactions, blocked clients, pub/sub and tracking give the same bytes natively as in Python, and stay on the fast path.

A scenario has one step per line. "a: GET k; PING" makes client a send two requests in one chunk, and "+50" advances the
clock by 50 ms. Each scenario names the commands that Python may complete.
"""

import gc
import itertools
import re
import sys
from typing import Any

import pytest

from hashslot.node.protocol.resp import encode_request
from tests.support.engines.connections import ClientConnection, ServedNode, core

_COUNTERS = ("keyspace_hits", "keyspace_misses", "expired_keys", "total_error_replies", "net_output_bytes", "errors")
_LONG_TRANSACTION = "; ".join(["MULTI", *["INCR n"] * 300, "EXEC"])

TRANSACTIONS = {
    "in one chunk": ("", "a: MULTI; INCR n; EXPIRE n 60; GET n; TIME; ECHO x; UNWATCH; EXEC; MULTI; EXEC; GET n"),
    "one at a time": ("", "a: MULTI\na: SET k 1\nb: GET k\na: INCR k\na: EXEC\na: MULTI\na: DEL k\na: DISCARD; GET k"),
    "longer than a batch": ("", f"a: {_LONG_TRANSACTION}\na: " + "; ".join(["MULTI; INCR n; INCR m; EXEC"] * 30)),
    "one command that Python runs": ("sort", "a: MULTI; RPUSH l b a; SORT l BY a BY b STORE d; LPOP d; EXEC; LLEN d"),
    "a command that fails": ("incr", "a: MULTI; SET k x; INCR k; SET j 1; EXEC"),
    "a request that is not queued": ("exec", "a: MULTI; SET k 1; GET; EXEC; GET k\na: MULTI; NOSUCH; EXEC"),
    "misplaced commands": ("multi exec discard watch", "a: EXEC; DISCARD; MULTI; MULTI; WATCH k; PING; EXEC"),
    "another database": ("exec select set", "a: MULTI; SET k 1; SELECT 1; SET k 2; EXEC; GET k; SELECT 1"),
    "reset": ("reset", "a: WATCH k; MULTI; SET k 1; RESET; GET k\nb: SET k 2\na: MULTI; GET k; EXEC"),
    "blocking commands": ("", "a: MULTI; BLPOP l 0; BLMOVE l m LEFT LEFT 0; RPUSH l x; BLPOP l 0; EXEC"),
    "watched key unchanged": ("", "a: WATCH k j k\nb: SET other 1; DEL k\na: MULTI; SET k 1; EXEC"),
    "watched key changed": ("", "a: WATCH k\nb: WATCH k; MULTI; MSET j 1 k 2; EXEC\na: MULTI\na: SET k 1\na: EXEC; GET k"),
    "unwatch": ("", "a: WATCH k\nb: SET k 1\na: UNWATCH; MULTI; GET k; EXEC"),
    "watched key expires": ("", "a: SET k 1 PX 10; WATCH k\n+20\na: MULTI; PING; EXEC"),
    "watched key had expired": ("", "a: SET k 1 PX 10\n+20\na: WATCH k\nb: GET k\na: MULTI; PING; EXEC"),
    "watched key changed by Python": ("flushall", "a: SET k 1; WATCH k\nb: FLUSHALL\na: MULTI; PING; EXEC"),
    "expiry on access": ("", "a: SET k 1 PX 10; SET j 1 PX 10\n+20\na: INCR k; MULTI; GET j; SET j 2; EXEC"),
    "paused at EXEC": ("client|pause client|unpause exec set",
        "a: MULTI; SET k 1\nb: CLIENT PAUSE 9999 WRITE\na: EXEC\nb: CLIENT UNPAUSE"),
    "out of memory at EXEC": ("config|set", "a: MULTI; SET k 1\nb: CONFIG SET maxmemory 1\na: EXEC"),
    "restricted user": (
        "acl|setuser auth exec",
        "a: ACL SETUSER u on nopass ~k* +@all; AUTH u x\na: MULTI; RPUSH k1 x; LMOVE k1 k2 LEFT LEFT; EXEC\n"
        "a: MULTI; LMOVE k2 j LEFT LEFT; EXEC",
    ),
    "permission lost before EXEC": (
        "acl|setuser auth exec",
        "a: ACL SETUSER u on nopass ~* +@all; AUTH u x\na: MULTI; SET k 1\nb: ACL SETUSER u -set\na: EXEC",
    ),
}  # fmt: skip

BLOCKING = {
    "first come, first served": ("", "a: BRPOP q r 0\nb: BLPOP r 5\nc: RPUSH r 1; LLEN r\na: BRPOP r 0\nc: RPUSH r 2 3 4"),
    "woken after the transaction": ("", "a: BLPOP q 0\nb: MULTI; RPUSH q 1; DEL q; EXEC\nb: MULTI; RPUSH q 2; LLEN q; EXEC"),
    "a chain of moves": ("", "a: BLMOVE q r LEFT LEFT 0\nb: BRPOPLPUSH r s 0\nc: BLPOP s 0\nd: RPUSH q x; EXISTS q r s"),
    "sorted set": ("", "a: BZPOPMIN z 0.5\nb: ZADD z 2 b 1 a; ZCARD z"),
    "stream": ("", "c: XADD x 1-1 a 1\na: XREAD BLOCK 0 STREAMS x $\nb: XREAD BLOCK 0 STREAMS x 5-0\n"
        "c: XADD x 2-1 a 2\nc: XADD x 6-1 a 3"),
    "consumer group": ("xgroup|create xgroup|createconsumer",
        "c: XGROUP CREATE x g $ MKSTREAM; XGROUP CREATECONSUMER x g a; XGROUP CREATECONSUMER x g b\n"
        "a: XREADGROUP GROUP g a BLOCK 0 STREAMS x >\n"
        "b: XREADGROUP GROUP g b BLOCK 0 STREAMS x >\nc: XADD x 1-1 a 1\nc: XADD x 2-1 a 2"),
    "a value of another type": ("", "a: BLPOP q 0\nb: SET q 1\nb: DEL q; RPUSH q x"),
    "timeout": ("blmove", "a: BLMOVE q r LEFT LEFT 0.1\nb: BLPOP q 1\n+200\na: BRPOP j 0\nc: RPUSH j 1; RPUSH q 2"),
    "requests behind the blocked one": ("",
        "a: BLPOP q 0; GET k\na: BLPOP q 0; BLPOP q 0\nb: SET k 1; RPUSH q x y\nb: RPUSH q z"),
    "requests behind one that times out": ("blpop", "a: BLPOP q 0.1; INCR n; BLPOP q 0.1; INCR n\n+150\n+150"),
    "much input behind the blocked one": ("blpop set", f"a: BLPOP q 0\na: SET k {'x' * 70_000}\nb: RPUSH q x"),
    "a tracked key changed by a woken client": ("client|tracking", "a: BRPOPLPUSH q r 0\n"
        "b: HELLO 3; CLIENT TRACKING ON NOLOOP; LLEN r; RPUSH q x; PING"),
    "woken by Python": ("blpop sort", "a: BLPOP q 0\nb: RPUSH l x; SORT l BY a BY b STORE q\na: PING"),
    "woken by Python inside EXEC": ("sort", "a: BLPOP q 0\nb: MULTI; RPUSH l x; SORT l BY a BY b STORE q; EXEC"),
    "unblocked": ("blpop client|unblock", "a: BLPOP q 0\nb: CLIENT UNBLOCK 2 ERROR; RPUSH q x\na: LLEN q"),
}  # fmt: skip

PUSH_MESSAGES = {
    "channels": ("", "a: SUBSCRIBE c d\nb: SUBSCRIBE c\nc: PUBLISH c 1; MULTI; SET k 1; PUBLISH d 2; EXEC\n"
        "a: UNSUBSCRIBE c x\nc: PUBLISH c 3\na: UNSUBSCRIBE d; GET k"),
    "patterns and shards": ("psubscribe ssubscribe", "a: PSUBSCRIBE c* [a-c]1; SSUBSCRIBE c1\n"
        "b: PUBLISH c1 x; SPUBLISH c1 y"),
    "a long pattern": ("psubscribe", f"a: PSUBSCRIBE c{'*' * 300}\nb: PUBLISH c1 x; PUBLISH d y"),
    "subscribed in RESP2": ("ping", "a: SUBSCRIBE c; GET k; PING; UNSUBSCRIBE c; GET k"),
    "own messages": ("", "a: HELLO 3; SUBSCRIBE c; PUBLISH c 1; MULTI; PUBLISH c 2; GET k; EXEC; PING"),
    "keyspace notifications": (
        "config|set psubscribe sort",
        "a: CONFIG SET notify-keyspace-events KEA; PSUBSCRIBE __key*\nc: BLPOP l 0\nb: SET k 1 PX 5; RPUSH l x\n+9\n"
        "b: GET k; MULTI; RPUSH l y; SORT l BY a BY b STORE m; DEL l m; EXEC",
    ),
    "new, overwritten and missing keys": ("config|set get incr lmove mget mset rename rpush set ttl",
        "a: CONFIG SET notify-keyspace-events EAnocm; PSUBSCRIBE __key*\n"
        "b: SET k 1; SET k 2; RPUSH l x y; MSET l 1 j 1 j 2; GET none; MGET k none; SET e 1 PX 1\n+2\n"
        "b: INCR e; RPUSH s x; LMOVE s d LEFT LEFT; RENAME d k; MULTI; SET m 1; TTL none; EXEC"),
    "notifications of fields": ("config|set hset", "a: CONFIG SET notify-keyspace-events KAS; PSUBSCRIBE __*\n"
        "b: SET k 1; HSET h f 1; HGET h f; DEL h"),
    "patterns and shard channels": ("", "a: pSubscribe c* d; SSUBSCRIBE s\nb: PUBLISH c1 x; SPUBLISH s y\n"
        "a: PUNSUBSCRIBE d; sunsubscribe s; PUNSUBSCRIBE c*; GET k"),
    "refused requests": ("", "a: SET k 1; GET; NOSUCH a b; EVALSHA 0000 0; GET k"),
    "tracking": ("client|tracking", "a: HELLO 3; CLIENT TRACKING ON; MGET k j\nb: MSET k 1 i 2\nb: SET k 2\n"
        "a: SET j 1; GET k; MULTI; SET k 3; GET k; EXEC\nb: DEL k"),
    "tracking by two clients": ("client|tracking", "a: HELLO 3; CLIENT TRACKING ON NOLOOP; GET k\n"
        "b: HELLO 3; CLIENT TRACKING ON; GET k; GET j\na: GET j; SET k 1; GET k\nc: MSET k 2 j 2"),
    "tracking on request": ("client|tracking", "a: HELLO 3; CLIENT TRACKING ON OPTIN; GET i; CLIENT CACHING YES; "
        "MULTI; PTTL k; GET j; EXEC; GET h\nb: MSET h 1 i 1 j 1 k 1"),
    "a full tracking table": ("client|tracking config|set", "a: CONFIG SET tracking-table-max-keys 2; HELLO 3; "
        "CLIENT TRACKING ON; GET i; GET j; GET k; PING"),
}  # fmt: skip

CONNECTIONS = {
    "handshake": ("client|maint_notifications",
        "a: HELLO 3; CLIENT MAINT_NOTIFICATIONS ON moving-endpoint-type none; CLIENT SETINFO LIB-NAME x\n"
        "b: HELLO 3; CLIENT SETINFO lib-ver 1; CLIENT SETNAME web; GET k; HELLO 2; GET k; SELECT 0"),
    "databases": ("", "a: SET k 0; SELECT 1; SET k 1; GET k; SELECT 2; SELECT 2; INCR k; SELECT 0; GET k\n"
        "b: SELECT 1; WATCH k; BLPOP q 0\na: RPUSH q 0; SELECT 1; RPUSH q 1; DEL k\nb: MULTI; EXEC"),
    "reset": ("reset client|capa auth", "a: HELLO 3; SELECT 1; SET k 1; WATCH k; RESET; GET k; SET k 2\n"
        "b: SELECT 1; DEL k\na: CLIENT CAPA redirect; GET k; AUTH default x; MULTI; GET k; EXEC"),
    "replies off": ("client|reply get client|no-touch", "a: HELLO 3; CLIENT REPLY SKIP; GET k; GET j; CLIENT REPLY ON\n"
        "a: CLIENT REPLY OFF; GET k; CLIENT REPLY ON; GET j\nb: CLIENT NO-TOUCH ON; GET k; CLIENT NO-TOUCH OFF; GET k"),
    "another user": ("acl|setuser auth reset set",
        "a: ACL SETUSER u on >p +get ~k\na: AUTH u p; GET k; SET k 1; RESET; SET k 1"),
    "invalid databases": ("select readonly", "a: SELECT 16; SELECT -1; SELECT x; READONLY\na: GET k"),
    "invalid handshake": ("hello client|setinfo client|setname client|maint_notifications",
        "a: HELLO 4; CLIENT SETINFO LIB-NAME \x01; CLIENT SETINFO x y; CLIENT SETNAME \x01\n"
        "a: CLIENT MAINT_NOTIFICATIONS ON moving-endpoint-type none"),
}  # fmt: skip

LOGINS = {
    "AUTH": ("auth", "a: AUTH secret; SET k 1; GET k\nb: AUTH default secret\nb: GET k"),
    "HELLO": ("hello", "a: HELLO 3 AUTH default secret SETNAME x; GET k\na: GET k"),
    "a wrong password": ("auth hello get", "a: AUTH x; GET k; HELLO 3\na: AUTH secret; GET k\nb: HELLO 3 AUTH a b; GET k"),
    "no password": ("hello get", "a: HELLO 3; GET k\nb: HELLO 3 SETNAME x; GET k\nc: GET k"),
    "too many arguments": ("auth", "a: AUTH " + "x " * 10 + "\nb: AUTH x; MGET " + "k " * 10),
    "a long password": ("auth", "a: AUTH " + "x" * 20000),
}  # fmt: skip

CLUSTER = {
    "read-only mode": (
        "select ping readonly readwrite",
        "a: READONLY; GET k\na: READONLY; READWRITE; SELECT 1\na: PING\na: READONLY; SET k 1",
    ),
    "one slot": ("", "a: WATCH {t}a; MULTI; SET {t}a 1; PING; MGET {t}a {t}b; EXEC"),
    "several slots": ("exec", "a: MULTI; SET a 1; SET b 1; EXEC; GET a\na: MULTI; MGET a b; EXEC"),
    "blocking": ("", "a: BLPOP {t}a {t}b 0\nb: RPUSH {t}b x"),
    "tracking": ("client|tracking", "a: HELLO 3; CLIENT TRACKING ON; GET k\nb: SET k 1\nb: SET k 2"),
}


def play(scenario: str, **options: Any) -> tuple[list[object], set[str]]:
    """Play a scenario on a new node. Return all that can be observed, and the commands that Python has completed."""
    served = ServedNode(**options)
    node, clients, seen = served.node, dict[str, ClientConnection](), list[object]()
    node.commands.reset_stats()
    node.replication.open_backlog()
    for step in scenario.splitlines():
        name, _, requests = step.partition(": ")
        if requests:
            clients[name] = clients.get(name) or served.connect()
            seen.append(clients[name].execute(*requests.split("; ")))
        else:
            served.now_ms += int(step)
            node.set_time(served.now_ms)
            node.blocking.tick()
        if "UNPAUSE" in requests:
            for client in clients.values():
                client.connection.resume()
        served.run_pending()
        seen.append({name: client.take() for name, client in clients.items()})
        seen.append(
            [re.sub(r" (l?addr|fd|tot-net-\w+)=\S*", "", node.describe_client(one)) for one in node.clients.values()]
        )
    commands = list(node.commands.iter_with_subcommands())
    seen.append({one.name: (one.calls, one.rejected, one.failed) for one in commands if one.calls or one.rejected})
    seen.append([getattr(node.stats, name) for name in _COUNTERS])
    seen.append(
        (
            node.rdb_saver.unsaved_changes,
            node.replication.backlog.read_from(1),
            [one.write_offset > 0 for one in node.clients.values()],
        )
    )
    seen.append(
        (len(node.observers), list(node.tracking.keys.readers), node.tracking.keys.slots, node.tracking.keys.pair_count)
    )
    for client in clients.values():
        client.close()
    return seen, {one.name for one in commands if one.calls > one.native_calls}


def check(in_python: str, scenario: str, **options: Any) -> None:
    expected, _ = play(scenario, native=False, **options)
    for kind in ({"native": True}, {"native": False, "front": True}):
        seen, slow = play(scenario, **kind, **options)
        assert seen == expected
        assert slow <= {"hello", *in_python.split()}


@pytest.mark.parametrize("name", TRANSACTIONS)
def test_transaction(name: str) -> None:
    check(*TRANSACTIONS[name])


@pytest.mark.parametrize("name", BLOCKING)
def test_blocking(name: str) -> None:
    check(*BLOCKING[name])


@pytest.mark.parametrize("name", PUSH_MESSAGES)
def test_push_messages(name: str) -> None:
    check(*PUSH_MESSAGES[name])


@pytest.mark.parametrize("name", CONNECTIONS)
def test_connection(name: str) -> None:
    check(*CONNECTIONS[name])


@pytest.mark.parametrize("name", LOGINS)
def test_login(name: str) -> None:
    check(*LOGINS[name], settings={"requirepass": "secret"})


@pytest.mark.parametrize("name", CLUSTER)
def test_cluster(name: str) -> None:
    check(*CLUSTER[name], clustered=True)


def test_info_slowpath_counts_only_calls_that_python_completed() -> None:
    client = ServedNode(native=True).connect()
    client.execute("CONFIG RESETSTAT", "SET k x", "INCR k", "INCR n", "MULTI", "OBJECT IDLETIME k", "GET k", "EXEC")
    lines = client.execute("INFO slowpath").decode().split()
    assert sorted(lines[3:]) == [
        "python_entries:request=1,stream=0,aof=0,replies=0,acknowledgement=0,primary=0,bus=0,timer=0",
        "slowpath_config|resetstat:calls=1",
        "slowpath_object|idletime:calls=1,request=1",
    ]
    assert b"slowpath" not in client.execute("INFO")


def test_slow_log_lists_the_commands_of_a_native_transaction() -> None:
    served = ServedNode(native=True, settings={"slowlog-log-slower-than": "0"})
    served.connect().execute("MULTI", "SET k 1", "GET k", "EXEC")
    assert [entry.args[0] for entry in served.node.command_log.slow.entries] == [b"GET", b"SET", b"MULTI"]


def test_inline_request_can_be_queued() -> None:
    client = ServedNode(native=True).connect()
    client.execute("MULTI")
    client.send(b"SET k 'a b'\r\n")
    assert client.execute("EXEC", "GET k") == b"+QUEUED\r\n*1\r\n+OK\r\n$3\r\na b\r\n"


def test_blocked_requests_share_one_timer() -> None:
    served = ServedNode(native=True)
    worker, producer = served.connect(), served.connect()
    for _ in range(20):
        worker.execute("BRPOP q 1")
        producer.execute("LPUSH q x")
    assert [call for call in served.harness.io.calls if call[0] == "call_later"] == [("call_later", 1001)]
    assert worker.execute("BRPOP q 2").endswith(b"x\r\n")
    served.harness.advance(1001)
    assert served.harness.io.calls[-1] == ("call_later", 1000)
    served.harness.advance(1000)
    served.run_pending()
    assert worker.take() == b"*-1\r\n"


def test_closed_connection_is_freed_without_the_cyclic_collector() -> None:
    served = ServedNode(native=True)
    wire = served.connect()
    wire.execute("WATCH k", "BLPOP q 0")
    client, unshared = wire.connection.client, object()
    gc.disable()
    try:
        wire.close()
        served.run_pending()
        del wire
        assert sys.getrefcount(client) == sys.getrefcount(unshared) + (served.node.context.client is client)
    finally:
        gc.enable()


def encode(*requests: str) -> bytes:
    return b"".join(encode_request(request.encode().split()) for request in requests)


def test_replica_leaves_the_start_of_an_incomplete_transaction_to_python() -> None:
    served = ServedNode(native=True)
    primary, apply = served.node.new_client(), core.ReplicationApplier(served.service)
    primary.mark_as_primary()
    whole = encode("SET s x", "MULTI", "INCR n", "INCR s", "INCR n", "EXEC")  # Python reports the error of INCR s.
    assert apply(primary, whole + encode("MULTI", "INCR n"), 0) == len(whole)
    assert served.connect().execute("GET n") == b"$1\r\n2\r\n" and primary.transaction is None


@pytest.mark.parametrize("in_one_chunk", [True, False])
def test_transaction_continues_after_its_scripts_were_busy(in_one_chunk: bool) -> None:
    served = ServedNode(native=True, settings={"busy-reply-threshold": "1"})
    node, client, other, waiter = served.node, served.connect(), served.connect(), served.connect()
    node.replication.open_backlog()
    served.harness.io.ticks_ns = itertools.count(step=10**9).__next__  # Every time slice of a script is over at once.
    script = ["EVAL", "redis.call('INCR', 'n') for i = 1, 2e6 do end return redis.call('INCR', 'n')", "0"]
    requests = ["MULTI", "RPUSH q x", script, "LLEN q", script, "INCR n", "EXEC"]
    waiter.execute("BLPOP q 0")
    replies = client.execute(*requests) if in_one_chunk else b"".join(map(client.execute, requests))
    assert replies == b"+OK\r\n" + b"+QUEUED\r\n" * 5
    while node.script_runner.busy.is_suspended:
        assert other.execute("GET n").startswith(b"-BUSY") and waiter.take() == b"" and node.replication.offset == 0
        served.harness.io.pending_callbacks.pop(0)()
    served.run_pending()
    assert client.execute("GET n") == b"*5\r\n:1\r\n:2\r\n:1\r\n:4\r\n:5\r\n$1\r\n5\r\n"
    assert waiter.take() == b"*2\r\n$1\r\nq\r\n$1\r\nx\r\n"
    assert node.replication.backlog.read_from(1) == encode(
        "SELECT 0", "MULTI", "RPUSH q x", *["INCR n"] * 5, "EXEC", "LPOP q"
    )


def test_sort_converts_a_packed_sorted_set_as_redis_does() -> None:
    client = ServedNode(native=True).connect()
    assert client.execute("ZADD z 1 a", "MEMORY USAGE z", "SORT_RO z ALPHA", "OBJECT ENCODING z").endswith(b"skiplist\r\n")
