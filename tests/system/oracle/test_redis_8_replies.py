"""Requests that Redis 7.0 or Valkey answers differently from Redis 8.8, and for which a node follows Redis 8.8."""

import pytest

from tests.support.harness import Harness
from tests.support.oracle.oracle import Oracle
from tests.system.oracle.propagation import PropagationRecorder
from tests.system.oracle.reference_servers import ReferenceServers

_TABLES = {
    "timeouts": """
        WAIT 0 9223372036854775807
        WAIT 0 9223372036854775
        WAIT 0 -1
        WAITAOF 0 0 9223372036854775807
        CLIENT PAUSE 9223372036854775807 WRITE
        XREAD BLOCK 9223372036854775807 STREAMS s 0
    """,
    "errors of MSETEX": """
        MSETEX 0 a b
        MSETEX x a b
        MSETEX -1 a b
        MSETEX 2147483648 a b
        MSETEX 2 a b
    """,
    "entries read": """
        XADD s 1-1 f v
        XGROUP CREATE s g 0 ENTRIESREAD 10
        XINFO GROUPS s
        XGROUP SETID s g $ ENTRIESREAD 20
        XINFO GROUPS s
        XGROUP CREATE new g $ MKSTREAM ENTRIESREAD 5
        XINFO GROUPS new
        DEL s new
    """,
    "expiry time in the past": """
        SET a 1 EXAT 5
        DBSIZE
        SET a 1
        SET a 2 NX PXAT 5
        DBSIZE
        SET a 2 PXAT 5 GET
        DBSIZE
        RPUSH a x
        SET a 2 PXAT 5 GET
        SET a 2 XX PXAT 5
        DBSIZE
    """,
}
"""Private, so that `compatibility_page` does not send them to Redis 7.0, which blocks on the timeouts."""


@pytest.mark.parametrize("name", _TABLES)
def test_replies_match(servers: ReferenceServers, name: str) -> None:
    Oracle(servers.get_server("redis8"), servers.get_connection("redis8", 2), 2).check_table(_TABLES[name])


def test_outcome_is_propagated_instead_of_the_request() -> None:
    redis = Harness(settings={"lazyfree-lazy-expire": "no"})
    recorder = PropagationRecorder(redis)
    redis.run("SET", "a", 1)
    redis.run("XADD", "s", "1-1", "f", "v")
    recorder.capture(b"PING")
    assert recorder.capture(*b"SET a 2 PXAT 5".split()) == [[b"DEL", b"a"]]
    assert recorder.capture(*b"SET a 2 PXAT 5".split()) == []
    propagated = recorder.capture(*b"XGROUP CREATE s g 0 ENTRIESREAD 10".split())
    assert propagated == [b"XGROUP CREATE s g 0 MKSTREAM ENTRIESREAD 1".split()]


def test_vector_sets_send_no_keyspace_events(servers: ReferenceServers) -> None:
    """Not even `del` when VREM removes the last element."""
    requests = ("VADD v VALUES 2 1 2 a", "VREM v a", "SET last 1")
    client = servers.get_server("redis8").client
    client.config_set("notify-keyspace-events", "EA")
    with client.pubsub(ignore_subscribe_messages=False) as theirs:
        theirs.psubscribe("__keyevent*")
        theirs.get_message(timeout=20)
        for request in requests:
            client.execute_command(*request.split())
        assert theirs.get_message(timeout=20)["data"] == b"last"
    client.config_set("notify-keyspace-events", "")
    redis, received = Harness(settings={"notify-keyspace-events": "EA"}), []
    subscriber = redis.connect()
    subscriber.send = received.append
    redis.node.executor.execute(subscriber, [b"PSUBSCRIBE", b"__keyevent*"])
    for request in requests:
        redis.run(*request.split())
    assert b"".join(received).count(b"pmessage") == 1 and b"last" in b"".join(received)
