"""Compare the array commands with redis-server 8.8."""

import random

import pytest

from hashslot.node.commands.arrays import commands as arrays
from hashslot.node.commands.arrays import ranges
from hashslot.node.persistence.payload import restore
from hashslot.node.types.array import Array
from tests.support.oracle.command_metadata import (
    fetch_arguments,
    fetch_metadata,
    get_declared_arguments,
    get_declared_metadata,
)
from tests.support.oracle.oracle import EXAMPLES, SEED, Oracle, check_replies
from tests.system.oracle.propagation import check_propagation
from tests.system.oracle.reference_servers import ReferenceServers

COMMANDS = {command.name: command for group in (arrays.group, ranges.group) for command in group.commands}


@pytest.mark.parametrize("name", COMMANDS)
def test_metadata_matches(servers: ReferenceServers, name: str) -> None:
    connection = servers.get_connection("redis8", 3)
    metadata, ours = fetch_metadata(connection, name), get_declared_metadata(COMMANDS[name])
    assert metadata is not None
    assert {field: metadata[field] for field in metadata if field != "complexity"} == {
        field: ours[field] for field in ours if field != "complexity"
    }
    if name not in ("argrep", "arop"):  # Redis documents a token and its value as two arguments here.
        assert get_declared_arguments(name) == fetch_arguments(connection, name)


INDEXES = r"""
    ARSET a 0 x y z
    ARSET a 2 q r
    ARLEN a
    ARCOUNT a
    ARGET a 0
    ARGET a 99
    ARGET a -1
    ARGET a 18446744073709551615
    ARGET a 18446744073709551614
    ARGET a 007
    ARGET a +1
    ARGET a -05
    ARGET a " 1"
    ARGET a ""
    ARGET a 1.5
    ARGET nokey x
    ARMGET a 0 1 99
    ARMGET a 0 x
    ARMGET nokey 0 1
    ARMSET a 5 x 7
    ARMSET a 5 x 7 y 5 z
    ARMSET a x y
    ARGETRANGE a 0 8
    ARGETRANGE a 8 0
    ARGETRANGE a 0 1000000
    ARGETRANGE nokey 0 3
    ARSCAN a 0 100
    ARSCAN a 100 0
    ARSCAN a 0 100 LIMIT 2
    ARSCAN a 0 100 LIMIT 0
    ARSCAN a 0 100 LIMIT x
    ARSCAN a 0 100 FOO 1
    ARSCAN a 0 100 LIMIT
    ARSCAN nokey 0 1
    ARNEXT a
    ARNEXT nokey
    ARINSERT a i1 i2
    ARNEXT a
    ARINFO a
    ARINFO a FOO
    ARINFO nokey
    ARINFO a FULL FULL
    ARSEEK a 10
    ARINSERT a i3
    ARLASTITEMS a 3
    ARLASTITEMS a 3 REV
    ARLASTITEMS a 100
    ARLASTITEMS a 0
    ARLASTITEMS a x
    ARLASTITEMS a 3 FOO
    ARLASTITEMS nokey 3
    ARSEEK a 0
    ARLASTITEMS a 3
    ARDEL a 10
    ARLASTITEMS a 3
    ARSEEK a 11
    ARLASTITEMS a 3
    ARDEL a 0 0 99
    ARDEL a x
    ARDELRANGE a 1 3 5 4
    ARDELRANGE a 1
    ARDELRANGE a 1 2 3
    ARSCAN a 0 100
    ARLEN a
    ARDELRANGE a 0 18446744073709551614
    EXISTS a
    ARDEL a 1
    ARDELRANGE a 1 2
    ARSEEK a 4
    ARSEEK a x
"""
HUGE_INDEXES = r"""
    ARSET big 18446744073709551614 x
    ARLEN big
    ARSCAN big 0 18446744073709551614
    ARSET big 18446744073709551614 x y
    ARSET big 18446744073709551613 x y
    ARINFO big
    ARSEEK big 18446744073709551615
    ARNEXT big
    ARINFO big
    ARINSERT big x
    ARSEEK big 18446744073709551614
    ARINSERT big x y
    ARINSERT big x
    ARRING big 5 x
    ARSCAN big 0 18446744073709551614
    ARSET x2 4096 a
    ARINFO x2
    ARSET x2 0 a
    ARSET x2 8192 a
    ARINFO x2
    ARSET x2 8388608 a
    ARINFO x2
    ARDEL x2 8388608
    ARINFO x2
"""
RINGS = r"""
    ARRING r 3 a b c d e
    ARSCAN r 0 10
    ARRING r 5 f
    ARSCAN r 0 10
    ARRING r 2 g
    ARSCAN r 0 10
    ARRING r 2 h i j k l
    ARSCAN r 0 10
    ARSEEK r 0
    ARRING r 5 m
    ARSCAN r 0 10
    ARRING r 0 x
    ARRING r -1 x
    ARRING r x x
    ARSET s 0 a b c d e f g h
    ARRING s 4 x
    ARSCAN s 0 10
    ARSET t 0 a b c d
    ARDEL t 2
    ARRING t 3 z
    ARSCAN t 0 10
"""
SUMS = r"""
    ARSET n 0 1 2.5 -3 abc 1e3 0x10 inf 0.1 0.2
    AROP n 0 10 SUM
    AROP n 0 5 SUM
    AROP n 0 2 SUM
    AROP n 7 8 SUM
    AROP n 0 10 MIN
    AROP n 0 10 MAX
    AROP n 0 5 MAX
    AROP n 0 10 AND
    AROP n 0 10 OR
    AROP n 0 10 XOR
    AROP n 0 10 USED
    AROP n 0 10 MATCH abc
    AROP n 0 10 MATCH 2.5
    AROP n 0 10 MATCH
    AROP n 0 10 SUM x
    AROP n 0 10 FOO
    AROP n 3 3 SUM
    AROP n 3 3 AND
    AROP n 100 200 USED
    AROP nokey 0 1 SUM
    AROP nokey 0 1 USED
    ARSET n 20 9223372036854775807 9223372036854775807 -5 1e300 -inf inf
    AROP n 20 21 SUM
    AROP n 20 21 XOR
    AROP n 20 23 SUM
    AROP n 24 24 MIN
    AROP n 24 25 SUM
    AROP n 20 23 AND
    ARSET n 30 0.000012345 123456789012345678 12345678901234567890 1e-5000 0.5 1e17 123456.789
    AROP n 30 30 SUM
    AROP n 31 31 SUM
    AROP n 32 32 SUM
    AROP n 33 33 SUM
    AROP n 34 36 SUM
    AROP n 35 35 MAX
    AROP n 36 36 MAX
    AROP n 32 32 OR
"""
SEARCHES = r"""
    ARSET n 0 1 2.5 -3 abc 1e3 0x10 inf 0.1 0.2
    HSET h a 1
    ARGET h 0
    ARSET h 0 1
    ARINSERT h 1
    ARRING h 3 1
    ARLEN h
    ARDEL h 0
    ARDELRANGE h 0 1
    ARNEXT h
    ARSEEK h 1
    AROP h 0 1 SUM
    ARINFO h
    ARSCAN h 0 1
    ARGREP h - + EXACT x
    ARGREP n - + EXACT abc
    ARGREP n - + MATCH 1
    ARGREP n + - MATCH 1 LIMIT 2 WITHVALUES
    ARGREP n 0 2 GLOB *
    ARGREP n - + GLOB ?.* MATCH 5 AND
    ARGREP n - + EXACT ABC NOCASE
    ARGREP n - + GLOB A*C NOCASE
    ARGREP n - + MATCH BC NOCASE LIMIT 0
    ARGREP n - + MATCH "" LIMIT 1
    ARGREP n - + AND
    ARGREP n - + NOCASE OR
    ARGREP n - + FOO x
    ARGREP n x + EXACT x
    ARGREP n - + EXACT
    ARGREP n - + EXACT a EXACT
    ARGREP nokey - + EXACT x
    ARGREP nokey - + RE (
"""
EXPRESSIONS = r"""
    ARSET a 0 abc ABC xabcx "a\nb" "" 12 "a.c" aab "tab\there" a+b (a {a a|b ^a
    ARGREP a - + RE abc
    ARGREP a - + RE ^abc$
    ARGREP a - + RE a.b
    ARGREP a - + RE (
    ARGREP a - + RE )
    ARGREP a - + RE a)
    ARGREP a - + RE [a
    ARGREP a - + RE *a
    ARGREP a - + RE a**
    ARGREP a - + RE a{2
    ARGREP a - + RE a{2}
    ARGREP a - + RE a{2,1}
    ARGREP a - + RE a{x}
    ARGREP a - + RE {a
    ARGREP a - + RE a{300}
    ARGREP a - + RE a{65536}
    ARGREP a - + RE "a\\"
    ARGREP a - + RE "(a)\\1"
    ARGREP a - + RE "\\1"
    ARGREP a - + RE "\\d+"
    ARGREP a - + RE "\\bab"
    ARGREP a - + RE "\\<ab"
    ARGREP a - + RE "ab\\>"
    ARGREP a - + RE "\\w\\s"
    ARGREP a - + RE "\\q"
    ARGREP a - + RE "\\x61b"
    ARGREP a - + RE "\\x{61}b"
    ARGREP a - + RE "\\n"
    ARGREP a - + RE "\\t"
    ARGREP a - + RE "\\QA.c\\E"
    ARGREP a - + RE [[:alpha:]]+
    ARGREP a - + RE [[:foo:]]
    ARGREP a - + RE [[.a.]]
    ARGREP a - + RE [[=a=]]
    ARGREP a - + RE [b-a]
    ARGREP a - + RE "[\\]a]"
    ARGREP a - + RE []a]
    ARGREP a - + RE [^a]
    ARGREP a - + RE a|
    ARGREP a - + RE |a
    ARGREP a - + RE a||b
    ARGREP a - + RE ()
    ARGREP a - + RE (|a)
    ARGREP a - + RE (?:ab)
    ARGREP a - + RE (?i)abc
    ARGREP a - + RE (?i:AbC)
    ARGREP a - + RE (?x)abc
    ARGREP a - + RE a*?b
    ARGREP a - + RE a+?
    ARGREP a - + RE a+*
    ARGREP a - + RE a??
    ARGREP a - + RE +a
    ARGREP a - + RE ?a
    ARGREP a - + RE ^*
    ARGREP a - + RE "(abc){~1}"
    ARGREP a - + RE a$b
    ARGREP a - + RE a^b
    ARGREP a - + RE ""
    ARGREP a - + RE ^$
    ARGREP a - + RE "[[:<:]]ab"
    ARGREP a - + RE "\\Aab"
    ARGREP a - + RE "ab\\z"
    ARGREP a - + RE "ab\\Z"
    ARGREP a - + RE "\\Bb"
    ARGREP a - + RE "\\."
    ARGREP a - + RE "\\W"
    ARGREP a - + RE "\\D\\S"
    ARGREP a - + RE "\\e"
    ARGREP a - + RE "[\\d]"
    ARGREP a - + RE "[\\n]"
    ARGREP a - + RE a#b
    ARGREP a - + RE ABC NOCASE
    ARGREP a - + RE [A-C]{3} NOCASE
    ARGREP a - + RE "(?=a)"
    ARGREP a - + RE "(?-i)ABC" NOCASE
    ARGREP a - + RE "(?n)a.b"
    ARGREP a - + RE "(?r)abc"
    ARGREP a - + RE "(?U)abc"
    ARGREP a - + RE a{,2}
    ARGREP a - + RE a{1,}
    ARGREP a - + RE a{}
    ARGREP a - + RE "a{~1"
    ARGREP a - + RE "a{ 1}"
    ARGREP a - + RE "a{1 }"
    ARGREP a - + RE "a{1,2}{3}"
    ARGREP a - + RE "(a*)*"
    ARGREP a - + RE "(a"
    ARGREP a - + RE "a\\Q.*\\Eb"
    ARGREP a - + RE "\\Q("
    ARGREP a - + RE "\\x"
    ARGREP a - + RE "\\x{zz}"
    ARGREP a - + RE "\\xzz"
    ARGREP a - + RE "[[:alpha:]"
    ARGREP a - + RE "[a-]"
    ARGREP a - + RE "[]"
    ARGREP a - + RE "[^]"
    ARGREP a - + RE "[a-b-c]"
    ARGREP a - + RE "[[:alpha:]-z]"
    ARGREP a - + RE "(?"
    ARGREP a - + RE "(?i"
    ARGREP a - + RE "(?z)"
    ARGREP a - + RE "(?#c)a"
    ARGREP a - + RE "(((((((((a)))))))))\\9"
    ARGREP a - + RE "(a\\1)"
    ARGREP a - + RE "(a)\\2"
    ARGREP a - + RE "\\0"
    ARGREP a - + RE "a|*b"
    ARGREP a - + RE "(*a)"
    ARGREP a - + RE "($)"
    ARGREP a - + RE "a*{2}"
    ARGREP a - + RE "a*?*"
    ARGREP a - + RE "a{2}?"
    ARGREP a - + RE "a{2}??"
    ARGREP a - + RE "a+??"
"""


@pytest.mark.parametrize("table", [INDEXES, HUGE_INDEXES, RINGS, SUMS, SEARCHES, EXPRESSIONS])
def test_replies_match(redis8: Oracle, table: str) -> None:
    check_replies(redis8, table)


def test_dump_payloads_match(redis8: Oracle) -> None:
    texts = "1 2 3.5 x 1.0 -0.5 .5 5. 0.1 2305843009213693951 2305843009213693952 -2305843009213693953 1234567 12345678"
    redis8.send_to_both("ARSET", "a", 7, *texts.split(), "", "1.5e3", "-0", "-0.0", "00.5", "0.25", "1e22", "x" * 5)
    redis8.send_to_both("ARSET", "a", 5000, "far away")
    for _ in range(2):
        theirs, ours = redis8.send_to_both("DUMP", "a")
        assert theirs == ours
        assert isinstance(restore(theirs.value), Array)
        redis8.send_to_both("ARINSERT", "a", "behind the cursor")


PROPAGATED = """
    ARSET a 0 x y z
    ARMSET a 5 x 7 y
    ARINSERT a q r
    ARRING a 3 1 2 3
    ARSEEK a 5
    ARSEEK nothing 5
    ARDEL a 0
    ARDEL a 999
    ARDELRANGE a 0 100
    COPY a b
"""


def test_propagation_matches(servers: ReferenceServers) -> None:
    check_propagation(servers, PROPAGATED, "redis8")


def _generate_request(rng: random.Random) -> list[object]:
    index = lambda: rng.choice([rng.randrange(12), rng.randrange(12), rng.randrange(4090, 4100), 9_000_000])  # noqa: E731
    texts = [rng.choice(["1", "2.5", "x", "abc", "-3", "7"]) for _ in range(rng.randint(1, 4))]
    return rng.choice([
        ["ARSET", "a", index(), *texts], ["ARINSERT", "a", *texts], ["ARRING", "a", rng.randint(1, 14), *texts],
        ["ARRING", "a", rng.randint(1, 14), *texts], ["ARDEL", "a", index(), index()], ["ARSEEK", "a", index()],
        ["ARDELRANGE", "a", index(), index()], ["ARSCAN", "a", index(), index()], ["ARSCAN", "a", 0, 10_000_000],
        ["ARLASTITEMS", "a", rng.randrange(20)], ["ARLEN", "a"], ["ARNEXT", "a"], ["ARINFO", "a"],
        ["AROP", "a", index(), index(), rng.choice(["SUM", "MIN", "MAX", "AND", "OR", "XOR", "USED"])],
        ["ARGREP", "a", index(), "+", "MATCH", rng.choice("12x"), "LIMIT", rng.randint(1, 5), "WITHVALUES"],
        ["DEL", "a"] if rng.random() < 0.2 else ["ARCOUNT", "a"],
    ])  # fmt: skip


def test_generated_sequences_match(redis8: Oracle) -> None:
    for example in range(EXAMPLES // 2):
        rng = random.Random(f"{SEED} arrays {example}")
        redis8.reset()
        for _ in range(100):
            redis8.check(*_generate_request(rng))
        theirs, ours = redis8.send_to_both("DUMP", "a")
        assert theirs == ours, redis8.format_failure(theirs, ours)
