"""Compare vector sets with redis-server 8.8: replies, filter expressions, and DUMP payloads in both directions."""

import random
from array import array

import pytest

from hashslot.node.commands.vector_sets import commands as vectors
from hashslot.node.native.choice import NATIVE
from hashslot.node.persistence.payload import restore
from hashslot.node.types.vector_set import VectorSet
from tests.support.oracle.command_metadata import fetch_metadata
from tests.support.oracle.oracle import SEED, Oracle, check_replies
from tests.support.oracle.replies import ReplyTree
from tests.system.oracle.reference_servers import ReferenceServers


@pytest.mark.parametrize("name", [command.name for command in vectors.group.commands])
def test_arity_and_version_match(servers: ReferenceServers, name: str) -> None:
    """Redis reports less metadata for a module's commands than for its own, so only these fields are compared."""
    metadata, ours = (
        fetch_metadata(servers.get_connection("redis8", 3), name.upper()),
        next(item for item in vectors.group.commands if item.name == name),
    )
    assert metadata is not None
    assert (metadata["arity"], metadata["since"]) == (ours.arity, ours.since)


ALL = r"""
    VADD k VALUES 3 1 2 3 a b
    VADD k VALUES 3 1 2 x a
    VADD k VALUES 3 1 2 nan a
    VADD k VALUES 0 1 2 a
    VADD k FP32 abc a
    VADD k FOO abc a
    VADD k VALUES 3 1 2 3 a EF 0
    VADD k VALUES 3 1 2 3 a EF
    VADD k VALUES 3 1 2 3 a M 3
    VADD k VALUES 3 1 2 3 a M 4097
    VADD k REDUCE 4 VALUES 3 1 2 3 a
    VADD k REDUCE 0 VALUES 3 1 2 3 a
    VADD k VALUES 3 1 2 3 a NOQUANT BIN
    VADD k VALUES 3 1 2 3 a Q8 Q8
    VEMB k a
    DEL k
    VADD k VALUES 3 0 0 0 a
    VEMB k a
    VEMB k a RAW
    VSIM k ELE a WITHSCORES
    VADD k VALUES 3 1 0 0 b
    VSIM k ELE b WITHSCORES
    VADD k VALUES 3 1 0 0 b
    VADD k VALUES 3 1 0 0 b SETATTR {"a":1}
    VADD k VALUES 3 1 0 1 b
    VGETATTR k b
    VADD k VALUES 3 1 0 1 b SETATTR ""
    VGETATTR k b
    VADD k VALUES 2 1 0 b
    VADD k VALUES 3 1 0 0 b BIN
    VADD k VALUES 3 1 0 0 b M 8
    VADD k REDUCE 3 VALUES 3 1 0 0 b
    VADD k REDUCE 2 VALUES 3 1 0 0 b
    VADD b VALUES 10 1 -1 2 -2 0 3 4 -5 6 7 a BIN
    VADD b VALUES 10 1 1 2 -2 0 3 4 -5 6 7 b BIN M 16
    VADD b VALUES 10 -1 1 -2 2 1 -3 -4 5 -6 -7 c BIN
    VEMB b a
    VEMB b a RAW
    VSIM b ELE a WITHSCORES
    VADD f VALUES 3 1 2 3 a NOQUANT
    VADD f VALUES 3 2 2 3 b NOQUANT CAS
    VADD f VALUES 3 -2 -2 -3 c NOQUANT SETATTR x
    VEMB f a
    VEMB f a RAW
    VSIM f ELE a WITHSCORES
    VSIM f ELE a WITHATTRIBS
    VSIM f ELE a WITHSCORES WITHATTRIBS
    VSIM f VALUES 3 1 2 3 WITHSCORES EPSILON 0.1
    VSIM f VALUES 3 1 2 3 WITHSCORES EPSILON 0.01
    VSIM f VALUES 3 1 2 3 COUNT 1
    VSIM f VALUES 3 1 2 3 COUNT 0
    VSIM f VALUES 3 1 2 3 EF 0
    VSIM f VALUES 3 1 2 3 EPSILON 0
    VSIM f VALUES 3 1 2 3 EPSILON x
    VSIM f VALUES 3 1 2 3 FILTER-EF 0
    VSIM f VALUES 3 1 2 3 FOO
    VSIM f VALUES 3 1 2 3 COUNT
    VSIM f VALUES 2 1 2
    VSIM f ELE zz
    VSIM f ELE a TRUTH NOTHREAD COUNT 2
    VSIM f FOO a
    VSIM f VALUES 3 1
    VSIM nokey FOO a
    VADD r REDUCE 2 VALUES 4 1 2 3 4 a
    VADD r REDUCE 2 VALUES 4 1 2 3 5 b
    VADD r REDUCE 2 VALUES 5 1 2 3 5 6 b
    VADD r REDUCE 3 VALUES 5 1 2 3 5 6 b
    VADD r VALUES 4 1 2 3 5 b
    VEMB r a
    VEMB r a RAW
    VDIM r
    VSIM r VALUES 4 1 2 3 4 WITHSCORES
    VSIM r VALUES 2 1 2 WITHSCORES
    VSIM r VALUES 3 1 2 3 WITHSCORES
    SET s 1
    VADD s VALUES 3 1 2 3 a
    VADD s VALUES 3 1 2 3 a FOO
    VCARD s
    VCARD nokey
    VDIM s
    VDIM nokey
    VREM s a
    VREM nokey a
    VREM f zz
    VREM f b
    VCARD f
    VLINKS f zz
    VLINKS nokey zz
    VLINKS s zz
    VEMB f zz
    VEMB nokey zz
    VEMB s zz
    VEMB f a FOO
    VEMB f a RAW RAW
    VINFO nokey
    VINFO s
    VSETATTR f a {"x":1}
    VSETATTR f zz {"x":1}
    VSETATTR nokey zz {"x":1}
    VSETATTR s zz {"x":1}
    VGETATTR f a
    VGETATTR f zz
    VSETATTR f a ""
    VGETATTR f a
    VISMEMBER f a
    VISMEMBER f zz
    VISMEMBER nokey zz
    VISMEMBER s zz
    VRANDMEMBER nokey
    VRANDMEMBER nokey 1
    VRANDMEMBER nokey x
    VRANDMEMBER s 0
    VRANDMEMBER s
    VRANGE f - +
    VRANGE f [a (c
    VRANGE f (a +
    VRANGE f (a [c 1
    VRANGE f (a [c 0
    VRANGE f (a [c -1
    VRANGE f (a [c x
    VRANGE f + -
    VRANGE f - -
    VRANGE f a +
    VRANGE f - a
    VRANGE f [ +
    VRANGE nokey - +
    VRANGE s - +
    VREM f a
    VREM f c
    EXISTS f
    TYPE r
    OBJECT ENCODING r
"""


@pytest.mark.skipif(not NATIVE, reason="scores differ in their last digit")
def test_replies_match(redis8: Oracle) -> None:
    redis8.ours.client.protocol = redis8.protocol
    check_replies(redis8, ALL)


ATTRIBUTES = (
    r"{\"n\":1950,\"s\":\"abc\",\"t\":true,\"f\":false,\"z\":null,\"l\":[1,\"x\"],\"o\":{\"n\":1},\"d\":\"12\",\"e\":\"\"}"
)
FILTERS = r"""
    .n > 1949 | .n > 1950 | .s == 'abc' | .t | .f | !.f | not .f | .z == null | .z != null | .n == null | null | !null
    1 in .l | 'x' in .l | 2 in .l | .o | .o.n == 1 | .missing | !.missing | .missing or 1 | 1 or .missing | .d == 12
    .d > 11 | .s == 0 | .e == 0 | .e | 'a' < 'b' | 'abc' in 'xabcx' | 'ab' in .s | 2 ** 3 ** 2 == 512 | -2 ** 2 == 4
    1 -1 == 0 | 1-1 == 0 | (1)-1 == 0 | - 1 == 0 | -.n == 0 | 7 % 4 == 3 && 1/0 > 5 | 0/0 == 0/0 | 0/0 | 7 % 0 | 1 2
    foo > 1 | 1 > foo | 1 > @x | (1 > 2 | 1 > 2) | 1 > | > 1 | 'abc | 1.2.3 > 4 | [1,2 | 1 in [1, 2] | 1 in [1, 2,]
    1 in [x, 2] | 1 in [] | [] | 1 in [1 2] | -1 in [-1] | 'it\\'s' == 'it\\'s' | !1 == 0 | !(1 == 0) | 1 ! 1
    1 and 0 or 1 | 1 or 0 and 0 | 1 < 2 < 3 | 3 > 2 > 1 | 1andnot 0 | 1 && !0 | 1&&!0 | 1 >-1 | .n-1 == 1949
    .n -1 == 1949 | .n - 1 == 1949 | 5e2 == 500 | 5e+2 == 500 | . > 1 | .5 > 0 | () | (1)(2) | 1 in 2 | true
    .t == true | 1 = 1 | .s ** 2 == 0 | .l == .l | .l == 0 | .l | 2 ** 2 * 3 == 12 | 2 * 2 ** 3 == 16 | !2 ** 0 | 1 2 +
    1 in '1' | '' in 'a' | .n in [1950] | .s in ['abc'] | -8 ** 0.5 | 0 ** -1 > 5 | 10 ** 400 > 1 | -7 % 4 == -3
"""


def test_filter_expressions_match(redis8: Oracle) -> None:
    check_replies(redis8, f'VADD k VALUES 2 1 0 a SETATTR "{ATTRIBUTES}"')
    for condition in (item.strip() for line in FILTERS.splitlines() for item in line.split(" | ") if item.strip()):
        redis8.check("VSIM", "k", "ELE", "a", "FILTER", condition.replace("\\\\", "\\"))


@pytest.mark.parametrize("kind", ["Q8", "NOQUANT", "BIN"])
def test_dump_payloads_restore_in_both_directions(servers: ReferenceServers, redis8: Oracle, kind: str) -> None:
    """A set dumped by either side gives the same search results on the other."""
    if redis8.protocol == 3:
        pytest.skip("payloads do not depend on the protocol")
    rng = random.Random(SEED)
    connection = servers.get_connection("redis8", 2)
    ours = redis8.ours
    for at in range(300):
        floats = array("f", [rng.uniform(-1, 1) for _ in range(24)]).tobytes()
        more = [b"SETATTR", b'{"at":%d}' % at] if at % 3 else []
        connection.call(b"VADD", b"theirs", b"FP32", floats, b"m%d" % at, kind.encode(), *more)
        ours.run("VADD", "ours", "FP32", floats, f"m{at}", kind, *more)
    for at in range(0, 300, 7):
        connection.call(b"VREM", b"theirs", b"m%d" % at)
        ours.run("VREM", "ours", f"m{at}")
    payload = connection.call(b"DUMP", b"theirs").value
    assert isinstance(restore(payload), VectorSet)
    ours.run("RESTORE", "theirs", 0, payload)
    assert connection.call(b"RESTORE", b"ours", b"0", ours.run("DUMP", "ours")) == ReplyTree("+", b"OK")
    for key in ("theirs", "ours"):
        for at in range(1, 300, 50):
            for more in ([], ["FILTER", ".at > 100"]):
                request = ["VSIM", key, "ELE", f"m{at}", "COUNT", 5, *more]
                theirs = [item.value for item in connection.call(*[str(word).encode() for word in request]).value]
                here = ours.run(*request)
                assert theirs == here if kind != "BIN" else len(theirs) == len(here)  # BIN has many ties.
