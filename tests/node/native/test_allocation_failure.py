"""Whichever allocation of a write fails, the node survives, and its replicas and AOF get the data that it is left with."""

from itertools import count

import pytest

from hashslot.node.protocol.parser import RequestParser
from tests.support.engines.connections import ServedNode, attach_replica
from tests.support.harness import Harness

failing = pytest.importorskip("_testcapi", reason="this Python cannot simulate allocation failures")

_LIMITS = "CONFIG SET list-max-listpack-size 4 hash-max-listpack-entries 4 set-max-listpack-entries 4"
_SETTINGS = {"enable-debug-command": "yes"}
_MANY = " ".join(f"e{number}" for number in range(12))
_SCORED = " ".join(f"{number}.5 e{number}" for number in range(12))
_ENOUGH = 4
"""After this many consecutive successes, the request makes no further allocation that could fail."""
_CASES = """
RPUSH k e1 e2 e3 e4 -> LPUSH k MANY
RPUSH k MANY -> RPUSH k MANY
RPUSH k MANY -> LPOP k 7
RPUSH k MANY -> LTRIM k 5 6
RPUSH k MANY MANY -> LREM k 0 e3
RPUSH k MANY -> LSET k 7 new
RPUSH k MANY; RPUSH other e1 e2 e3 e4 -> LMOVE k other LEFT RIGHT
RPUSH k MANY -> RPOPLPUSH k k
HSET k a b -> HSET k MANY
HSET k a b c d; HEXPIRE k 99 FIELDS 2 a c -> HSET k a 1 MANY
HSET k MANY; HEXPIRE k 99 FIELDS 3 e0 e2 e4 -> HDEL k e0 e2
HSET k e0 1 e2 1 -> HEXPIRE k 99 FIELDS 2 e0 e2
HSET k e0 1 e2 1; HEXPIRE k 99 FIELDS 2 e0 e2 -> HPERSIST k FIELDS 1 e2
HSET k MANY; HEXPIRE k 99 FIELDS 1 e0 -> HGETEX k EX 50 FIELDS 2 e0 e2
SADD k 1 2 -> SADD k MANY
SADD k a\0b -> SADD k new newer
SADD k MANY; SADD other a b c d -> SMOVE k other e1
SADD k MANY; SADD other a -> SUNIONSTORE k k other
ZADD k 1 a; CONFIG SET zset-max-listpack-entries 4 -> ZADD k SCORED
ZADD k SCORED -> ZINCRBY k 3 e1
ZADD k SCORED -> ZPOPMIN k 3
RPUSH k MANY; SET other text -> SORT k ALPHA GET # GET other STORE other
SADD k MANY a\0b; ZADD other 1 a -> ZUNIONSTORE other 2 k other
XADD k 1 a b; XADD k 2 a b -> XADD k MAXLEN 2 3 c d
XGROUP CREATE k g 0 MKSTREAM -> XGROUP CREATE k new $
XADD k 1 a b; XGROUP CREATE k g 0 -> XREADGROUP GROUP g new STREAMS k >
XADD k 1 a b; XGROUP CREATE k g 0; XREADGROUP GROUP g old STREAMS k > -> XACK k g 1
SET k text -> SETBIT k 999 1
SET k text -> SET k 12345678 EX 100
SET k 1 -> MSET k 20000000000000 other 30000000000000
SET k text EX 100 -> RENAME k other
ARSET k 300 MANY -> ARSET k 320 MANY
PFADD k a -> PFADD k MANY
BF.RESERVE k 0.01 5 -> BF.MADD k MANY
CF.RESERVE k 50 -> CF.INSERT k ITEMS MANY
CMS.INITBYDIM k 10 3 -> CMS.INCRBY k a 300 b 1
TDIGEST.CREATE k -> TDIGEST.ADD k 1 -2 3
"""


def expand(line: str) -> str:
    return line.replace("MANY", _MANY).replace("SCORED", _SCORED)


@pytest.mark.parametrize("case", _CASES.strip().splitlines(), ids=repr)
@pytest.mark.usefixtures("no_thread_switches")
def test_copies_stay_equal_whichever_allocation_fails(case: str, monkeypatch: pytest.MonkeyPatch) -> None:
    setup, _, request = expand(case).partition("->")
    served = ServedNode(native=False, front=True, settings=_SETTINGS)
    served.node.replication.open_backlog()
    stream, client, copy = attach_replica(served), served.connect(), Harness(settings=_SETTINGS)
    command = served.node.commands.resolve(request.encode().split())
    handler = command.handler

    def handle_with_failure(ctx, args):
        failing.set_nomemory(number, number + 1)
        try:
            return handler(ctx, args)
        finally:
            failing.remove_mem_hooks()

    client.execute(_LIMITS)
    failures = successes = 0
    for number in count():
        client.execute("FLUSHALL", *setup.split(";"))
        with monkeypatch.context() as patch:
            patch.setattr(command, "handler", handle_with_failure)
            reply = client.execute(request)
        for args in RequestParser().feed(stream.take()):
            copy.run(*args)
        assert copy.run("DEBUG", "DIGEST") == served.harness.run("DEBUG", "DIGEST"), f"allocation {number}: {reply}"
        assert reply.startswith(b"-OOM") or not reply.startswith(b"-"), f"allocation {number}"
        failures, successes = (failures + 1, 0) if reply.startswith(b"-") else (failures, successes + 1)
        if successes == _ENOUGH:
            break
    assert failures
