"""Check that we propagate the same commands as redis-server 7.0 sends to its own replicas."""

import time
from collections.abc import Iterator

import pytest

from tests.support.harness import Harness
from tests.support.oracle.oracle import PropagationRecorder, ReplicationStreamReader, split_arguments
from tests.support.processes.servers import ServerProcess

TABLES = {
    "set": """
        SET k v
        SET k v NX
        SET k v nx get
        SET n v nx Get
        SET k w XX GET
        SET k w GET EX 100
        SET k w EX 100
        SET k w PX 100000 XX
        SET k w EXAT 99999999999
        set k w pxat 99999999999999
        SET k w pxat 99999999999999 GET
        SET k w KEEPTTL
        SET k w keepttl get
        SET k 5 GET
        SET z v PX 100000 NX
        SETNX k v
        SETNX y v
        SETEX k 100 v
        PSETEX k 100000 v
        GETSET k w
        GETSET q w
        MSET a 1 b 2
        MSETNX a 1 b 2
        MSETNX c 1 d 2
    """,
    "get": """
        SET k v
        GETEX k
        GETEX k PERSIST
        GETEX k EX 100
        GETEX k PX 100000
        GETEX k EXAT 99999999999
        GETEX k PXAT 99999999999999
        GETEX k PERSIST
        GETEX k EXAT 1
        GETEX k EX 10
        SET k v
        GETEX k PXAT 1
        SET k v
        GETDEL k
        GETDEL k
    """,
    "past": """
        SET k v PXAT 1
        GET k
        SET k v EXAT 1
        EXISTS k
        SET k v PXAT 1
        SET k w
        SET k v PXAT 1
        APPEND k w
        SET k v PXAT 1
        SETNX k w
        SET k v PXAT 1
        INCR k
        SET k v PXAT 1
        SET k w KEEPTTL
    """,
    "parts and numbers": """
        APPEND k v
        APPEND k ''
        SETRANGE k 3 x
        SETRANGE k 3 ''
        SETRANGE j 3 ''
        INCR n
        INCRBY n 5
        DECR n
        DECRBY n 5
        INCRBY n x
        INCRBYFLOAT n 1.5
        INCRBYFLOAT n 0.5
        incrbyfloat m 3
    """,
    "hashes": """
        HSET h a 1 b 2
        HSET h a 1
        HMSET h a 1
        HSETNX h a 1
        HSETNX h c 1
        HINCRBY h a 5
        HINCRBYFLOAT h a 1.5
        HINCRBYFLOAT h d 3
        HDEL h x
        HDEL h a x
        HDEL h b c d
        HGETALL h
    """,
}

_SLACK_MS = 1500


@pytest.fixture(scope="module")
def stream(request: pytest.FixtureRequest) -> Iterator[ReplicationStreamReader]:
    server: ServerProcess = request.getfixturevalue("servers").get_server("redis")
    stream = ReplicationStreamReader(server)
    stream.capture(b"DEBUG", b"SET-ACTIVE-EXPIRE", b"0")  # Otherwise a key's DEL may come before the command that reads it.
    yield stream
    stream.capture(b"DEBUG", b"SET-ACTIVE-EXPIRE", b"1")
    stream.close()


def _is_same_argument(theirs: bytes, ours: bytes) -> bool:
    """Return whether two arguments are equal, or are timestamps within `_SLACK_MS` of each other."""
    if theirs == ours:
        return True
    both_numbers = theirs.isdigit() and ours.isdigit() and len(theirs) == len(ours) == 13
    return both_numbers and abs(int(theirs) - int(ours)) <= _SLACK_MS


@pytest.mark.parametrize("name", TABLES)
def test_propagation_matches(stream: ReplicationStreamReader, name: str) -> None:
    stream.capture(b"FLUSHALL")
    redis = Harness()
    recorder = PropagationRecorder(redis)
    for line in TABLES[name].splitlines():
        request = split_arguments(line)
        if not request:
            continue
        # Redis 7.0 stores a key whose expiry time has passed. A node does that only if its clock is before that time.
        stores_expired_key = name == "past" and request[-2:-1] in ([b"PXAT"], [b"EXAT"])
        redis.node.set_time(0 if stores_expired_key else time.time_ns() // 1_000_000)
        theirs, ours = stream.capture(*request), recorder.capture(*request)
        assert len(theirs) == len(ours), f"{line.strip()}\ntheirs: {theirs}\nours:   {ours}"
        for theirs_command, ours_command in zip(theirs, ours, strict=True):
            equal = len(theirs_command) == len(ours_command) and all(
                map(_is_same_argument, theirs_command, ours_command, strict=False)
            )
            assert equal, f"{line.strip()}\ntheirs: {theirs}\nours:   {ours}"
