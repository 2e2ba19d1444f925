"""The usual requests stay on the fast path: their handlers do not use `ctx.node`."""

import pytest

from hashslot.node.engine.direct_calls import DirectCall, choose_direct_call
from tests.support.engines.connections import ServedNode, attach_replica
from tests.support.generators.command_rows import CORE_ROWS, MODULE_ROWS
from tests.support.generators.row_format import RowRun

NEED_THE_NODE = {
    *("ft.sugget", "move", "object|idletime"),
    *("ts.createrule", "ts.del", "ts.info", "ts.mget", "ts.mrange", "ts.mrevrange", "ts.queryindex"),
}
"""The data commands whose usual request leaves the fast path."""


def list_slow_commands(served: ServedNode) -> set[str]:
    commands = served.node.commands.iter_with_subcommands()
    return {one.name for one in commands if one.native_calls != one.calls and choose_direct_call(one) is DirectCall.DATA}


def test_data_commands_stay_on_the_fast_path_of_a_primary() -> None:
    served = ServedNode(native=False, front=True)
    served.node.replication.open_backlog()
    replica, slow = attach_replica(served), set()
    for row in (CORE_ROWS | MODULE_ROWS).values():
        if not row.fails and "EVAL" not in row.text and "<sha>" not in row.text and "<dump>" not in row.text:
            client = served.connect()
            client.execute("FLUSHALL", *RowRun(row).list_setup(), "BF.ADD filter shows-that-the-replica-has-modules")
            served.node.commands.reset_stats()
            client.execute(*RowRun(row).list_requests())
            slow |= list_slow_commands(served)
            replica.take()
            client.close()
    assert slow == NEED_THE_NODE


_SESSIONS = {
    "an expiry time in the past": "SET a 1 | EXPIRE a -1 | SET a 1 | GETEX a PXAT 1 | EXISTS a",
    "expired keys": "SET a 1 PX 5 | HSET h f LONG | PEXPIRE h 5 | +10 | INCR a | HLEN h",
    "freeing small objects": "HSET h f LONG | SET h 1 | SADD s LONG | DEL s | RPUSH l \0 | ZADD z 1 LONG | RENAME z l",
    "fields expire on time": """
        HSETEX h PX 50 FIELDS 2 a 1 b 2 | HSETEX h FXX PX 20 FIELDS 1 b 3 | HSETEX h KEEPTTL FIELDS 1 a LONG
        | HSET g a 1 | HPEXPIRE g 10 FIELDS 1 a | +10 | DBSIZE | +10 | HLEN h | HPTTL h FIELDS 2 a b | +30 | DBSIZE
    """,
}
"""Requests whose handlers need a node. `+N` advances the time by N ms."""


@pytest.mark.parametrize("session", _SESSIONS)
def test_requests_that_involve_the_node_stay_on_the_fast_path(session: str) -> None:
    replies = {}
    for native in (False, True):
        served = ServedNode(native=native)
        client, replies[native] = served.connect(), []
        served.node.commands.reset_stats()
        for line in _SESSIONS[session].replace("LONG", "x" * 100).split("|"):
            if line.strip().startswith("+"):
                served.now_ms += int(line)
            else:
                replies[native].append(client.execute(line))
        client.close()
    assert replies[True] == replies[False]
    commands = [command for command in served.node.commands.iter_with_subcommands() if command.calls]
    assert sum(command.calls for command in commands) == len(replies[True])
    assert [command.name for command in commands if command.native_calls != command.calls] == []


def test_large_destination_is_freed_incrementally() -> None:
    client = ServedNode(native=True).connect()
    client.execute("CONFIG RESETSTAT", "ZADD z " + " ".join(map(str, range(2400))), "ZUNIONSTORE out 1 z")
    assert client.execute("ZUNIONSTORE out 2 z out", "ZSCORE out 3", "ZDIFFSTORE out 2 z z") == b":1200\r\n$1\r\n4\r\n:0\r\n"
    assert b"lazyfreed_objects:2\r" in client.execute("INFO memory")


def test_access_times_and_frequencies_are_those_of_the_python_engine() -> None:
    replies = []
    for native in (False, True):
        served = ServedNode(native=native)
        client, seen = served.connect(), []
        for requests in (
            ["SET k 1", "OBJECT IDLETIME k", "GET k"],
            ["DUMP k", "OBJECT ENCODING k", "OBJECT IDLETIME k", "OBJECT FREQ k", "OBJECT IDLETIME missing"],
            ["CONFIG SET maxmemory-policy allkeys-lfu lfu-log-factor 0", "SET n 1", "OBJECT IDLETIME n"],
            ["CONFIG SET lfu-decay-time 0", "OBJECT FREQ n"],
            ["CONFIG SET lfu-decay-time 1", "OBJECT FREQ n"],
            ["CONFIG SET maxmemory-policy noeviction", "OBJECT FREQ n"],
        ):
            seen.append(client.execute(*requests))
            served.now_ms += 60_000
        replies.append(seen)
    assert replies[0] == replies[1]


def test_old_go_redis_gets_only_the_stream_fields_that_it_knows() -> None:
    client = ServedNode(native=True).connect()
    assert b"idmp-duration" in client.execute("XADD x * a b", "XINFO STREAM x")
    client.execute("CLIENT SETINFO LIB-NAME go-redis(,go1.22)", "CLIENT SETINFO LIB-VER 9.7.0")
    assert b"idmp-duration" not in client.execute("XINFO STREAM x")


def test_memory_usage_of_a_small_collection_does_not_depend_on_when_it_was_written() -> None:
    client = ServedNode(native=True).connect()
    client.execute("RPUSH l a b c")
    recent = client.execute("MEMORY USAGE l")
    client.execute(*(f"RPUSH other{number} a" for number in range(200)))
    assert client.execute("MEMORY USAGE l") == recent
