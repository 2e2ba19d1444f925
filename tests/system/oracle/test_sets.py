"""Compare the set commands with the real servers. Each line of a table is one request."""

import pytest

from tests.support.oracle.oracle import KnownDifference, Oracle, split_arguments
from tests.system.oracle.set_orders import ORDERS

TABLES = {
    "add and remove": """
        SADD s a
        SADD s a
        SADD s a b c b
        SMEMBERS s
        SCARD s
        SCARD nothing
        SISMEMBER s a
        SISMEMBER s x
        SISMEMBER nothing x
        SMISMEMBER s a x b a
        SMISMEMBER nothing a b
        SMEMBERS nothing
        SREM s x
        SREM s a a x
        SREM nothing a
        SREM s b c
        EXISTS s
        SADD n 5 3 1 -2 300000 99999999999
        SMEMBERS n
        SISMEMBER n 3
        SISMEMBER n 03
        SISMEMBER n +3
        SISMEMBER n x
        SISMEMBER n ''
        SREM n 5 x 03 99999999999
        SMEMBERS n
        SADD n 9223372036854775807 -9223372036854775808
        SADD n 9223372036854775808
        SMEMBERS n
        SADD b '' "\\x00" "a\\x00b" a b "\\r\\n" 007
        SMEMBERS b
        SISMEMBER b "\\x00"
        SISMEMBER b ''
        SISMEMBER b "b\\x00"
        SADD p a b c
        SISMEMBER p "a\\x00b"
        SREM p "a\\x00b"
        SMISMEMBER p "" "a" "\\x00"
        SADD p ''
        SISMEMBER p ''
        SREM p ''
        SMEMBERS p
        EXPIRE p 100
        SADD p d
        SREM p a b c d
        SADD p 1
        sadd P x
    """,
    "wrong type": """
        SET s v
        SADD s a
        SREM s a
        SCARD s
        SISMEMBER s a
        SMISMEMBER s a
        SMEMBERS s
        SMOVE s t a
        SADD t a
        SMOVE t s a
        SMOVE t s x
        SMOVE nothing s a
        SMOVE s nothing a
        SPOP s
        SPOP s 1
        SPOP s 0
        SPOP s x
        SRANDMEMBER s
        SRANDMEMBER s 1
        SRANDMEMBER s 0
        SRANDMEMBER s x
        SSCAN s 0
        SSCAN s x
        SSCAN s 0 BOGUS
        SINTER s
        SINTER nothing s
        SINTER t s
        SUNION t s
        SDIFF t s
        SDIFF nothing s
        SINTERSTORE d t s
        SINTERSTORE d nothing s
        SUNIONSTORE d t s
        SDIFFSTORE d t s
        SINTERCARD 1 s
        SINTERCARD 2 nothing s
        EXISTS d
        SUNIONSTORE s t
        SET s v
        SINTERSTORE s nothing
        EXISTS s
        LPUSH t a
        GET t
    """,
    "arity": """
        SADD s
        SREM s
        SCARD
        SISMEMBER s
        SISMEMBER s a b
        SMISMEMBER s
        SMEMBERS
        SMOVE a b
        SPOP
        SPOP s 1 2
        SPOP s x 2
        SRANDMEMBER
        SRANDMEMBER s 1 2
        SSCAN s
        SINTER
        SUNION
        SDIFF
        SINTERSTORE d
        SUNIONSTORE d
        SDIFFSTORE d
        SINTERCARD 1
        SINTERCARD
    """,
    "move": """
        SADD a 1 2 x
        SADD b y
        SMOVE a b 1
        SMOVE a b 1
        SMOVE a b nothing
        SMOVE a new 2
        SMOVE a a x
        SMOVE a a y
        SMOVE nothing a x
        SMEMBERS a
        SMEMBERS b
        SMEMBERS new
        SMOVE a b x
        EXISTS a
        SADD a x
        SMOVE a b x
        EXISTS a
        SMOVE b new y
        SMEMBERS new
    """,
    "pop and random members": """
        SPOP nothing
        SPOP nothing 0
        SPOP nothing 5
        SRANDMEMBER nothing
        SRANDMEMBER nothing 5
        SRANDMEMBER nothing -5
        SADD s a
        SRANDMEMBER s
        SRANDMEMBER s 5
        SRANDMEMBER s -3
        SRANDMEMBER s 0
        SPOP s 0
        SPOP s -1
        SPOP s x
        SPOP s 9223372036854775808
        SRANDMEMBER s x
        SRANDMEMBER s 1.5
        SRANDMEMBER s -9223372036854775808
        SRANDMEMBER s 9223372036854775808
        SRANDMEMBER s 9223372036854775807
        SPOP s
        EXISTS s
        SADD s a
        SPOP s 1
        EXISTS s
        SADD s 1 2 3
        SPOP s 3
        EXISTS s
        SADD s 1 2 3 x
        SRANDMEMBER s 4
        SRANDMEMBER s 9
        SPOP s 9223372036854775807
        EXISTS s
    """,
    "sscan": """
        SSCAN nothing 0
        SSCAN nothing 0 BOGUS
        SSCAN nothing x
        SADD s a b c aa ''
        SSCAN s 0
        SSCAN s 0 COUNT 100
        SSCAN s 1x
        SSCAN s x
        SSCAN s 18446744073709551616
        SSCAN s 0 MATCH a* COUNT 100
        SSCAN s 0 MATCH * COUNT 100
        SSCAN s 0 MATCH '' COUNT 100
        SSCAN s 0 match [bc] count 100
        SSCAN s 0 COUNT 0
        SSCAN s 0 COUNT -1
        SSCAN s 0 COUNT x
        SSCAN s 0 COUNT
        SSCAN s 0 MATCH
        SSCAN s 0 BOGUS
        SADD n 5 1 3
        SSCAN n 0
        SSCAN n 0 COUNT 1
        SSCAN n 7
        SSCAN n 0 MATCH 1
    """,
    "algebra": """
        SADD a 1 2 3 4 x
        SADD b 3 4 5 x y
        SADD c 4 x
        SADD i 1 2 3
        SADD j 3 2 9
        SINTER a b
        SINTER a b c
        SINTER a
        SINTER a a
        SINTER a nothing
        SINTER nothing
        SINTER i j
        SUNION a b c
        SUNION a
        SUNION nothing a
        SUNION nothing
        SUNION i j
        SUNION a a
        SDIFF a b
        SDIFF a b c
        SDIFF a
        SDIFF a a
        SDIFF a b a
        SDIFF a nothing
        SDIFF nothing a
        SDIFF i j
        SDIFF j i a
        SINTERSTORE d1 a b
        SINTERSTORE d2 a
        SINTERSTORE d3 i j
        SINTERSTORE d4 i a
        SINTERSTORE d5 a nothing
        SINTERSTORE a1 a b c
        SUNIONSTORE d6 a b
        SUNIONSTORE d7 i j
        SUNIONSTORE d8 nothing
        SUNIONSTORE d8 nothing i
        SDIFFSTORE d9 a b
        SDIFFSTORE d10 b a
        SDIFFSTORE d11 i j
        SDIFFSTORE d12 a a
        SDIFFSTORE d13 a c
        SINTERSTORE d6 a nothing
        EXISTS d6
        SINTERSTORE nothing nothing
        SUNIONSTORE a a b
        SMEMBERS a
        SDIFFSTORE a a b
        SMEMBERS a
        EXPIRE i 100
        SUNIONSTORE i i j
        TTL i
        SET str v
        SUNIONSTORE str i
        TYPE str
        SDIFFSTORE str i i
        EXISTS str
    """,
    "sintercard": """
        SADD a 1 2 3 4 x
        SADD b 3 4 5 x y
        SINTERCARD 2 a b
        SINTERCARD 1 a
        SINTERCARD 2 a a
        SINTERCARD 2 a nothing
        SINTERCARD 2 a b LIMIT 0
        SINTERCARD 2 a b LIMIT 1
        SINTERCARD 2 a b limit 2
        SINTERCARD 2 a b LIMIT 100
        SINTERCARD 1 a LIMIT 2
        SINTERCARD 2 a a LIMIT 2
        SINTERCARD 2 a b LIMIT 1 LIMIT 2
        SINTERCARD 2 a b LIMIT -1
        SINTERCARD 2 a b LIMIT x
        SINTERCARD 2 a b LIMIT
        SINTERCARD 2 a b WHAT
        SINTERCARD 2 a b 1
        SINTERCARD 0 a
        SINTERCARD -1 a
        SINTERCARD x a
        SINTERCARD 3 a b
        SINTERCARD 3 a b LIMIT
        SINTERCARD 9223372036854775808 a
    """,
    "encodings": """
        SADD i 1 2 3
        SADD i x
        SADD l a b c
        SADD l 1
        SADD long "x"*65
        SADD short "x"*64
        SADD short "y"*65
        SREM short "y"*65
        SADD mixed 1 2 3
        SADD mixed "x"*65
        SADD wide 1 70000 5000000000
        SREM wide 70000 5000000000
        SADD wide 2
        SADD z "a\\x00b" c
        SADD z d
        SREM z "a\\x00b"
        SREM i x
        COPY i i2
        SADD i2 5
        COPY l l2
        SADD l2 e
        COPY long long2
        SADD long2 e
    """,
}


@pytest.mark.parametrize("name", TABLES)
def test_replies_match(oracle: Oracle, name: str) -> None:
    for line in TABLES[name].splitlines():
        request = split_arguments(line)
        if request:
            oracle.check(*request, normalize=ORDERS.get(request[0].decode()))
    oracle.check_same_state()


def test_small_sets_return_members_in_the_same_order(oracle: Oracle) -> None:
    oracle.check("SADD", "n", 5, 3, -7, 100000, 4)
    oracle.check("SMEMBERS", "n")
    oracle.check("SADD", "m", 9, 4, 5, 3)
    for command in ("SUNION", "SDIFF", "SINTER"):
        oracle.check(command, "n", "m")
    if oracle.kind == "valkey":  # 7.0 has no listpack encoding for sets
        oracle.check("SADD", "l", "c", "a", "b", 5, "x")
        oracle.check("SREM", "l", "a")
        oracle.check("SADD", "l", "a")
        oracle.check("SMEMBERS", "l")
        oracle.check("SADD", "n", "text")
        oracle.check("SMEMBERS", "n")
        oracle.check("SSCAN", "n", 0, "COUNT", 1)


def test_intsets_are_converted_at_the_same_limits(oracle: Oracle) -> None:
    if oracle.kind == "redis":  # 7.0 has no listpack encoding for sets
        oracle.reset(set_max_intset_entries="4")
    else:
        oracle.reset(set_max_intset_entries="4", set_max_listpack_entries="3", set_max_listpack_value="5")
    requests = """
        SADD a 1 2 3 4
        SADD a 4
        SADD b 1 2 3 4 5
        SADD c 1 2 3
        SADD c 4
        SADD c 5
        SREM c 1 2 3 4
        SADD d 1 2 3
        SADD d x
        SADD e 1 2 3 4
        SADD e x
        SADD f 123456 1
        SADD f x
        SADD f2 -12345 1
        SADD f2 x
        SADD f3 12345 1
        SADD f3 x
        SADD g a b c
        SADD g c
        SADD g2 a b c d
        SADD g3 a b
        SADD g3 a b a b
        SADD h abcdef
        SADD h2 abcde
        SADD h2 123456
        SADD k 1 2
        SADD k 1 2 1 2 1
        SMOVE a m 1
        SMOVE g m a
        SUNIONSTORE u a b
        SUNIONSTORE u2 c g
        SUNIONSTORE u3 m h2
        SINTERSTORE s a b
        SINTERSTORE s2 b a
        SINTERSTORE s3 b b
        SINTERSTORE s4 g g2
        SDIFFSTORE t b a
        SDIFFSTORE t2 b g
        SDIFFSTORE t3 b c d
        SDIFFSTORE t4 g2 a b c d e
    """
    for line in requests.splitlines():
        request = split_arguments(line)
        if request:
            oracle.check(*request)
            if oracle.kind == "valkey":  # 7.0 converts by different rules
                oracle.check_same_state()


@pytest.mark.parametrize("size", [127, 128, 129, 511, 512, 513])
def test_state_matches_around_the_encoding_limits(oracle: Oracle, size: int) -> None:
    for start in (0, 100000):
        oracle.check("SADD", f"once{start}", *range(start, start + size))
        oracle.check("SADD", f"text{start}", *[f"m{i}" for i in range(start, start + size)])
        for i in range(start, start + size):
            oracle.check("SADD", f"each{start}", i)
        oracle.check("SUNIONSTORE", f"u{start}", f"once{start}", f"text{start}")
        oracle.check("SINTERSTORE", f"i{start}", f"once{start}", f"u{start}")
        oracle.check("SDIFFSTORE", f"d{start}", f"u{start}", f"once{start}")
    oracle.check_same_state(None if oracle.kind == "valkey" else ["once0", "once100000", "each0", "each100000"])


@pytest.mark.parametrize("size", [3, 100, 700])
@pytest.mark.parametrize("kind", ["", "text"])
def test_random_member_commands_return_as_many_members(oracle: Oracle, size: int, kind: str) -> None:
    every = {f"{kind}{i}".encode() for i in range(size)}
    oracle.check("SADD", "s", *every)
    for count in (1, 2, size // 2, size - 1, size, size + 1, -1, -5, -2 * size):
        theirs, ours = oracle.send_to_both("SRANDMEMBER", "s", count)
        assert (theirs.kind, len(theirs.value)) == (ours.kind, len(ours.value))
        drawn = [item.value for item in ours.value]
        assert set(drawn) <= every
        assert count < 0 or len(set(drawn)) == len(drawn)
    left = set(every)
    for count in (1, size // 3, 1, size):
        theirs, ours = oracle.send_to_both("SPOP", "s", count)
        assert (theirs.kind, len(theirs.value)) == (ours.kind, len(ours.value))
        taken = {item.value for item in ours.value}
        assert len(taken) == len(ours.value)
        assert taken <= left
        left -= taken
        assert oracle.ours.run("SCARD", "s") == len(left)
        assert set(oracle.ours.run("SMEMBERS", "s")) == left


@pytest.mark.parametrize("size", [5, 300, 3000])
def test_sscan_returns_the_whole_set(oracle: Oracle, size: int) -> None:
    oracle.check("SADD", "s", *[f"member:{i}" for i in range(size)])
    for options in ((), ("COUNT", 100), ("MATCH", "member:?*")):
        found: list[set[bytes]] = []
        for side in (0, 1):
            cursor, members = b"0", set()
            while True:
                reply = oracle.send_to_both("SSCAN", "s", cursor, *options)[side]
                cursor = reply.value[0].value
                members |= {item.value for item in reply.value[1].value}
                if cursor == b"0":
                    break
            found.append(members)
        assert found[0] == found[1]
        assert len(found[1]) == size


def test_sscan_rejects_novalues(oracle: Oracle) -> None:
    oracle.check("SADD", "s", "a")
    error_of_7_4 = b"-ERR NOVALUES option can only be used in HSCAN\r\n"
    oracle.check(
        "SSCAN",
        "s",
        0,
        "NOVALUES",
        known_difference=KnownDifference("redis", "7.0 does not support NOVALUES", ours=error_of_7_4),
    )
