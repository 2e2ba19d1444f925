"""Compare the commands that Redis added after 7.2, and Valkey does not have, with redis-server 8.8."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator

import pytest

from hashslot.node.commands.cluster import trimslots
from hashslot.node.commands.hashes import field_expiry
from hashslot.node.commands.streams import claims, deletion, idempotency
from hashslot.node.commands.strings import conditional, increx
from tests.commands.harness import Harness
from tests.oracle.command_metadata import fetch_arguments, fetch_metadata, get_declared_arguments, get_declared_metadata
from tests.oracle.conftest import ReferenceServers
from tests.oracle.oracle import Oracle, split_arguments
from tests.oracle.replies import ReplyTree
from tests.oracle.streams import mask_times


@pytest.fixture(params=[2, 3], ids=["resp2", "resp3"])
def redis8(request: pytest.FixtureRequest, servers: ReferenceServers) -> Iterator[Oracle]:
    oracle = Oracle(servers.get_server("redis8"), servers.get_connection("redis8", request.param), request.param)
    yield oracle
    oracle.restore_server()


def check_replies(oracle: Oracle, table: str, normalize: Callable[[ReplyTree], ReplyTree] | None = None) -> None:
    """Check the reply to each line of `table`, without comparing the final state."""
    for line in table.splitlines():
        if request := split_arguments(line):
            oracle.check(*request, normalize=normalize)


GROUPS = (
    conditional.group, increx.group, field_expiry.group, idempotency.group, claims.group,
    deletion.group, trimslots.group,
)  # fmt: skip
COMMANDS = {command.name: command for group in GROUPS for command in group.commands if command.since >= "7.4"}


@pytest.mark.parametrize("name", COMMANDS)
def test_metadata_matches(servers: ReferenceServers, name: str) -> None:
    connection = servers.get_connection("redis8", 3)
    metadata = fetch_metadata(connection, name)
    if metadata is None:
        assert name == "delifeq", "only Valkey has it"
        return
    ours = get_declared_metadata(COMMANDS[name])
    same = metadata.keys() - {"complexity", "history"}
    assert {field: metadata[field] for field in same} == {field: ours[field] for field in same}
    assert get_declared_arguments(name) == fetch_arguments(connection, name)


INCREX = """
    INCREX k
    INCREX k BYINT 5
    INCREX k BYINT x
    INCREX k BYFLOAT 1.5
    INCREX k BYINT 1
    GET k
    SET k 10
    INCREX k BYINT 5 UBOUND 12
    INCREX k BYINT 5 UBOUND 12 SATURATE
    INCREX k BYINT 5 UBOUND 12 SATURATE
    INCREX k BYINT -50 LBOUND 0 SATURATE
    INCREX k BYINT -50 LBOUND 0
    INCREX k BYINT 1 LBOUND 10 UBOUND 5 EX 0
    INCREX k BYINT 1 LBOUND x EX x
    INCREX k BYINT 1 UBOUND 1.5
    INCREX k BYFLOAT 1 UBOUND 1.5
    INCREX k BYFLOAT 1 UBOUND 1.5 SATURATE
    INCREX k BYFLOAT 1 UBOUND nan
    INCREX k BYFLOAT inf
    INCREX k BYFLOAT 1 BYINT 1
    INCREX k SATURATE SATURATE
    INCREX k BYFLOAT 1 UBOUND inf LBOUND inf SATURATE
    INCREX k BYFLOAT 1e17
    INCREX k BYFLOAT 123456789.123456789
    INCREX k BYFLOAT 1e4932
    INCREX k BYFLOAT 1.1e4932
    INCREX k BYFLOAT 1.1e4932 SATURATE
    SET k inf
    INCREX k BYFLOAT 1
    SET k 9223372036854775807
    INCREX k
    INCREX k SATURATE
    INCREX k BYINT -9223372036854775808
    SET k -9223372036854775808
    INCREX k LBOUND 9223372036854775807 SATURATE
    SET k abc
    INCREX k
    INCREX k BYFLOAT 1
    SET k 10
    INCREX k EX 100
    TTL k
    INCREX k EX 200 ENX
    INCREX k
    TTL k
    INCREX k PERSIST
    TTL k
    INCREX k ENX
    INCREX k PERSIST ENX
    INCREX k EX 0
    INCREX k EX x
    INCREX k EX
    INCREX k EX 10 PX 10
    INCREX k EXAT 1 UBOUND 0
    INCREX k EXAT 1
    EXISTS k
    INCREX new EXAT 1
    EXISTS new
    INCREX new BYINT 5 UBOUND 3 EX 100
    EXISTS new
    INCREX new BYINT 5 LBOUND 10 SATURATE
    HSET h a 1
    INCREX h
    INCREX h FOO
"""


def test_increx_replies_match(redis8: Oracle) -> None:
    check_replies(redis8, INCREX)
    redis8.check_same_state(["k", "new"])


COUNTS = """
    ZADD z 1 a 2 b
    ZADD y 5 a 7 c
    SADD s a d
    ZUNION 2 z y AGGREGATE COUNT WITHSCORES
    ZUNION 3 z y s WEIGHTS 2 3 0.5 AGGREGATE COUNT WITHSCORES
    ZUNION 2 z y WEIGHTS inf -inf aggregate count WITHSCORES
    ZINTER 3 z y s WEIGHTS 2 3 0.5 AGGREGATE COUNT WITHSCORES
    ZINTERSTORE d 2 z y AGGREGATE COUNT
    ZUNIONSTORE e 2 z nothing WEIGHTS 5 6 AGGREGATE COUNT
    ZRANGE d 0 -1 WITHSCORES
    ZRANGE e 0 -1 WITHSCORES
"""


def test_aggregate_count_replies_match(redis8: Oracle) -> None:
    check_replies(redis8, COUNTS)


NACKED = """
    XADD s 1-1 a 1
    XADD s 2-1 a 2
    XADD s 3-1 a 3
    XADD s 4-1 a 4
    XADD s 5-1 a 5
    XGROUP CREATE s g 0
    XREADGROUP GROUP g c1 COUNT 4 STREAMS s >
    XNACK s g FOO IDS 1 1-1
    XNACK s g FAIL IDS 1 1-1
    XNACK s g FATAL IDS 2 2-1 3-1
    XNACK s g SILENT IDS 1 1-1
    XPENDING s g
    XPENDING s g - + 10
    XPENDING s g IDLE 100 - + 10
    XPENDING s g - + 10 c1
    XINFO GROUPS s
    XNACK s g SILENT IDS 1 5-1
    XNACK s g FATAL IDS 1 5-1 FORCE
    XNACK s g FAIL IDS 1 9-1 FORCE
    XNACK s g FAIL FORCE RETRYCOUNT 3 IDS 1 1-1
    XNACK s g FAIL IDS 1 1-1 IDS 1 2-1
    XNACK s g FAIL IDS 1 1-1 RETRYCOUNT -1
    XNACK s g FAIL IDS 1 1-1 RETRYCOUNT x
    XNACK s g FAIL IDS 1 1-1 RETRYCOUNT
    XNACK s g FAIL IDS 1 1-1 FOO
    XNACK s g FAIL IDS 0 1-1
    XNACK s g FAIL IDS 2 1-1
    XNACK s g FAIL IDS 1 1-x
    XNACK s g FAIL FORCE RETRYCOUNT 3
    XNACK s nothing FAIL IDS 1 1-1
    XNACK nothing g FOO IDS 1 1-1
    XREADGROUP GROUP g c2 COUNT 3 CLAIM 1000000 STREAMS s >
    XPENDING s g - + 10
    XREADGROUP GROUP g c2 STREAMS s 0
    XDEL s 2-1
    XNACK s g FAIL IDS 1 2-1
    XAUTOCLAIM s g c3 0 0
    XNACK s g FAIL IDS 3 4-1 1-1 3-1
    XCLAIM s g c4 0 4-1 JUSTID
    XACK s g 1-1
    XDELEX s ACKED IDS 1 3-1
    XTRIM s ACKED MAXLEN 0
    XGROUP DELCONSUMER s g c4
    XPENDING s g - + 10
"""


def test_xnack_replies_match(redis8: Oracle) -> None:
    check_replies(redis8, NACKED, mask_times)


PRODUCERS = """
    XADD s IDMP p1 i1 1-1 a 1
    XADD s IDMP p1 i1 * a 1
    XADD s IDMP p1 i1 * a 2
    XADD s IDMP p1 i2 * a 1
    XADD s IDMPAUTO p1 * a 1 bc 23
    XADD s IDMPAUTO p1 * bc 23 a 1
    XADD s IDMPAUTO p2 MAXLEN ~ 100 * a 1 bc 23
    XLEN s
    XCFGSET s
    XCFGSET s IDMP-DURATION 100
    XADD s IDMP p1 i1 * a 1
    XCFGSET s IDMP-MAXSIZE 2 IDMP-DURATION 0
    XCFGSET s IDMP-MAXSIZE 2 IDMP-MAXSIZE 3
    XCFGSET s IDMP-MAXSIZE 10001
    XCFGSET s IDMP-MAXSIZE x
    XCFGSET s IDMP-MAXSIZE
    XCFGSET s FOO 1
    XCFGSET nothing IDMP-MAXSIZE 0
    XCFGSET s IDMP-MAXSIZE 2
    XADD s IDMP p1 i1 * a 1
    XADD s IDMP p1 i2 * a 1
    XADD s IDMP p1 i3 * a 1
    XADD s IDMP p1 i1 * a 1
    XLEN s
    XADD s IDMP p1 * a 1
    XADD s IDMP '' i9 * a 1
    XADD s IDMP p1 '' * a 1
    XADD s IDMPAUTO '' * a 1
    XADD s IDMPAUTO p1 IDMP p1 i1 * a 1
    XADD s IDMP p1 i10 99-* a 1
    XADD nothing NOMKSTREAM IDMP p1 i1 * a 1
    XTRIM s MAXLEN 1 IDMP p1 i1
    XADD s 99999999999999-1 a 1
    XIDMPRECORD s p1 i77 1-1
    XIDMPRECORD s p3 i9 99999999999999-1
    XIDMPRECORD s p3 i9 99999999999999-1
    XIDMPRECORD s p1 i1 99999999999999-1
    XIDMPRECORD s '' i9 99999999999999-1
    XIDMPRECORD s p3 '' 99999999999999-1
    XIDMPRECORD s p3 i9 x
    XIDMPRECORD nothing p3 i9 1-1
    XADD s IDMP p3 i9 * a 1
    XTRIM s MAXLEN 0
    XADD s IDMP p3 i9 * a 1
    COPY s t
    XADD t IDMP p3 i9 * a 1
"""


class _IdNumberer:
    """Replaces entry IDs, which depend on the time, with numbers in order of first appearance."""

    def __init__(self) -> None:
        self._ids: dict[bytes, int] = {}

    def __call__(self, tree: ReplyTree) -> ReplyTree:
        if tree.kind != "$" or tree.value is None or b"-" not in tree.value:
            return tree
        return ReplyTree("$", self._ids.setdefault(tree.value, len(self._ids)))


def test_idempotent_xadd_replies_match(redis8: Oracle) -> None:
    theirs_in_order, ours_in_order = _IdNumberer(), _IdNumberer()
    for line in PRODUCERS.splitlines():
        if request := split_arguments(line):
            theirs, ours = redis8.send_to_both(*request)
            assert theirs_in_order(theirs) == ours_in_order(ours), redis8.format_failure(theirs, ours)
    infos = [mask_times(reply) for reply in redis8.send_to_both("XINFO", "STREAM", "s")]
    assert infos[0] == infos[1]


def test_idmpauto_detects_duplicates_in_a_stream_restored_from_redis(redis8: Oracle) -> None:
    """This requires both servers to derive the same idempotent ID from an entry's fields."""
    sizes = (0, 1, 5, 20, 100, 300)
    messages = [[*("a" * size, "b" * other), "x", str(size)] for size in sizes for other in sizes]
    for message in messages:
        redis8.send_to_both("XADD", "s", "IDMPAUTO", "p", "*", *message)
    theirs, _ = redis8.send_to_both("DUMP", "s")
    ours = Harness()
    ours.node.set_time(time.time_ns() // 1_000_000)
    assert ours.run("RESTORE", "s", 0, theirs.value) == "OK"
    for message in messages:
        ours.run("XADD", "s", "IDMPAUTO", "p", "*", *message)
    assert ours.run("XLEN", "s") == len(messages)
