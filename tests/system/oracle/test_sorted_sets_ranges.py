"""Compare sorted set ranges and set operations with the real servers. Each line of a table is one request."""

import pytest

from tests.support.oracle.oracle import KnownDifference, Oracle, check_replies
from tests.system.oracle.doubles import check_table_with_doubles

TABLES = {
    "zrange": """
        ZADD z 1 a 2 b 3 c 4 d 5 e
        ZRANGE z 0 -1
        ZRANGE z 1 3
        ZRANGE z -3 -2 WITHSCORES
        ZRANGE z -100 100
        ZRANGE z 3 1
        ZRANGE z 5 9
        ZRANGE z -1 -2
        ZRANGE z 0 -100
        ZRANGE z 0 1 REV
        ZRANGE z -2 -1 REV WITHSCORES
        ZRANGE z 0 -1 REV
        ZREVRANGE z 0 1
        ZREVRANGE z -2 10 WITHSCORES
        ZREVRANGE z 3 2
        ZRANGE nothing 0 -1
        ZRANGE z x 1
        ZRANGE z 0 x
        ZRANGE z 0 1.5
        ZRANGE z 0 9223372036854775808
        ZRANGE z 0 9223372036854775807
        ZRANGE z -9223372036854775808 9223372036854775807
        ZRANGE z 0 1 LIMIT 0 -1
        ZRANGE z 0 1 LIMIT 0 1
        ZRANGE z 0 1 LIMIT 0
        ZRANGE z 0 1 LIMIT
        ZRANGE z 0 1 LIMIT x 1
        ZRANGE z 0 1 LIMIT 0 x
        ZRANGE z 0 1 BOGUS
        ZRANGE z 0 1 BYSCORE BYLEX
        ZRANGE z 0 1 BYSCORE BYSCORE
        ZRANGE z 0 1 REV REV
        ZRANGE z 0 1 WITHSCORES WITHSCORES
        ZRANGE z - + BYLEX WITHSCORES
        ZRANGE nothing x 1
        ZRANGE nothing 0 1 BOGUS
        ZREVRANGE z 0 1 REV
        ZREVRANGE z 0 1 BYSCORE
        ZREVRANGE z 0 1 LIMIT 0 1
    """,
    "by score": """
        ZADD z 1 a 2 b 2 bb 3 c 4 d 5 e inf i -inf n
        ZRANGE z 2 4 BYSCORE
        ZRANGE z (2 4 BYSCORE WITHSCORES
        ZRANGE z (2 (4 BYSCORE
        ZRANGE z -inf +inf BYSCORE
        ZRANGE z (-inf (inf BYSCORE WITHSCORES
        ZRANGE z 4 2 BYSCORE
        ZRANGE z 4 2 BYSCORE REV
        ZRANGE z (4 (2 REV BYSCORE WITHSCORES
        ZRANGE z 2 2 BYSCORE
        ZRANGE z (2 2 BYSCORE
        ZRANGE z 2 (2 BYSCORE
        ZRANGE z -inf inf BYSCORE LIMIT 1 2
        ZRANGE z inf -inf BYSCORE REV LIMIT 1 2
        ZRANGE z -inf inf BYSCORE LIMIT 2 -1
        ZRANGE z -inf inf BYSCORE LIMIT 2 -7
        ZRANGE z -inf inf BYSCORE LIMIT 0 0
        ZRANGE z -inf inf BYSCORE LIMIT 100 1
        ZRANGE z -inf inf BYSCORE LIMIT -1 1
        ZRANGE z inf -inf BYSCORE REV LIMIT -1 -1
        ZRANGE z -inf inf BYSCORE LIMIT 0 9223372036854775807
        ZRANGEBYSCORE z 2 4
        ZRANGEBYSCORE z (2 4 WITHSCORES LIMIT 1 1
        ZRANGEBYSCORE z -inf +inf LIMIT 0 3 WITHSCORES
        ZRANGEBYSCORE z 1 2 REV
        ZRANGEBYSCORE z 1 2 BYSCORE
        ZREVRANGEBYSCORE z 4 2
        ZREVRANGEBYSCORE z 2 4
        ZREVRANGEBYSCORE z (4 2 WITHSCORES
        ZREVRANGEBYSCORE z +inf -inf LIMIT 1 2
        ZRANGEBYSCORE nothing 1 2
        ZRANGEBYSCORE z x 2
        ZRANGEBYSCORE z 1 x
        ZRANGEBYSCORE nothing x 2
        ZRANGEBYSCORE z nan 2
        ZRANGEBYSCORE z (( 2
        ZRANGEBYSCORE z [1 2
        ZRANGEBYSCORE z 1 2 LIMIT 0
        ZRANGEBYSCORE z 1 2 LIMIT x 1
        ZCOUNT z 2 4
        ZCOUNT z (2 (4
        ZCOUNT z -inf +inf
        ZCOUNT z (-inf (+inf
        ZCOUNT z 4 2
        ZCOUNT z 2 2
        ZCOUNT z (2 2
        ZCOUNT nothing 1 2
        ZCOUNT nothing x 2
        ZCOUNT z '' ''
        ZCOUNT z ( 3
        ZCOUNT z 1e400 2
        ZCOUNT z -1e400 2
        ZCOUNT z 1e-400 2
        ZCOUNT z 1x 2
        ZCOUNT z "1 " 2
        ZCOUNT z " 1" 2
        ZCOUNT z 0x1 2
    """,
    "by lex": """
        ZADD z 0 a 0 b 0 c 0 d 0 e 0 '' 0 aa 0 "\\xff"
        ZRANGE z - + BYLEX
        ZRANGE z + - BYLEX REV
        ZRANGE z [b [d BYLEX
        ZRANGE z (b (d BYLEX
        ZRANGE z [d [b BYLEX REV
        ZRANGE z [d [b BYLEX
        ZRANGE z [b [b BYLEX
        ZRANGE z (b [b BYLEX
        ZRANGE z [b (b BYLEX
        ZRANGE z [ [z BYLEX
        ZRANGE z ( [z BYLEX
        ZRANGE z + - BYLEX
        ZRANGE z - - BYLEX
        ZRANGE z + + BYLEX
        ZRANGE z - [b BYLEX
        ZRANGE z (b + BYLEX
        ZRANGE z [x [y BYLEX
        ZRANGE z [bb (c BYLEX
        ZRANGE z - + BYLEX LIMIT 1 2
        ZRANGE z + - BYLEX REV LIMIT 1 2
        ZRANGE z - + BYLEX LIMIT -1 2
        ZRANGE z - + BYLEX LIMIT 0 0
        ZRANGEBYLEX z [a (c
        ZRANGEBYLEX z - + LIMIT 2 -1
        ZRANGEBYLEX z - + WITHSCORES
        ZRANGEBYLEX z - + REV
        ZREVRANGEBYLEX z + -
        ZREVRANGEBYLEX z (c [a
        ZREVRANGEBYLEX z [a (c
        ZREVRANGEBYLEX z + - LIMIT 1 3
        ZLEXCOUNT z - +
        ZLEXCOUNT z [b (e
        ZLEXCOUNT z [e [b
        ZLEXCOUNT nothing - +
        ZLEXCOUNT nothing x +
        ZLEXCOUNT z x +
        ZLEXCOUNT z - x
        ZLEXCOUNT z '' +
        ZLEXCOUNT z +x +
        ZLEXCOUNT z -- +
        ZRANGEBYLEX z a c
        ZRANGEBYLEX nothing - +
        ZADD mixed 1 z 2 a 3 m
        ZRANGE mixed [a [n BYLEX
        ZRANGE mixed - [m BYLEX
        ZLEXCOUNT mixed [b +
        ZREMRANGEBYLEX z [aa (c
        ZREMRANGEBYLEX z [aa (c
        ZREMRANGEBYLEX z x y
        ZREMRANGEBYLEX nothing - +
        ZREMRANGEBYLEX z - +
        EXISTS z
    """,
    "zremrange": """
        ZADD z 1 a 2 b 3 c 4 d 5 e 6 f 7 g 8 h
        ZREMRANGEBYRANK z 0 0
        ZREMRANGEBYRANK z -1 -1
        ZREMRANGEBYRANK z 5 3
        ZREMRANGEBYRANK z 100 200
        ZREMRANGEBYRANK nothing 0 -1
        ZREMRANGEBYRANK z x 1
        ZREMRANGEBYRANK z 1 x
        ZREMRANGEBYSCORE z (2 3
        ZREMRANGEBYSCORE z 3 2
        ZREMRANGEBYSCORE z -inf (4
        ZREMRANGEBYSCORE z x 1
        ZREMRANGEBYSCORE nothing 1 2
        ZRANGE z 0 -1
        ZREMRANGEBYSCORE z -inf +inf
        EXISTS z
        ZADD z 1 a 2 b
        ZREMRANGEBYRANK z 0 -1
        EXISTS z
    """,
    "zrangestore": """
        ZADD z 1 a 2 b 3 c 4 d
        ZRANGESTORE d z 0 1
        ZRANGE d 0 -1 WITHSCORES
        SET d v EX 100
        ZRANGESTORE d z 2 +inf BYSCORE LIMIT 1 1
        TTL d
        ZRANGE d 0 -1 WITHSCORES
        ZRANGESTORE d z [d [b BYLEX REV
        ZRANGE d 0 -1 WITHSCORES
        ZRANGESTORE d z 10 20
        EXISTS d
        ZRANGESTORE d z 10 20
        ZRANGESTORE d nothing 0 -1
        ZRANGESTORE z z 0 1 REV
        ZRANGE z 0 -1
        ZRANGESTORE d z 0 1 WITHSCORES
        ZRANGESTORE d z 0 1 LIMIT 0 1
        ZRANGESTORE d z x 1
        ZRANGESTORE d z x 1 BYSCORE
        ZRANGESTORE d z x 1 BYLEX
        ZRANGESTORE d z 0 1 BOGUS
        SET s v
        ZRANGESTORE d s 0 1
        ZRANGESTORE s z 0 1
        TYPE s
    """,
    "algebra": """
        ZADD x 1 a 2 b 3 c
        ZADD y 10 b 20 c 30 d
        SADD s b c e
        ZUNION 2 x y
        ZUNION 2 x y WITHSCORES
        ZUNION 3 x y s WITHSCORES
        ZUNION 1 s WITHSCORES
        ZUNION 2 x x WITHSCORES
        ZUNION 2 x y WEIGHTS 2 0.5 WITHSCORES
        ZUNION 2 x y WEIGHTS -1 inf WITHSCORES
        ZUNION 2 x y AGGREGATE MIN WITHSCORES
        ZUNION 2 x y AGGREGATE max WITHSCORES
        ZUNION 2 x y AGGREGATE SUM WITHSCORES
        ZUNION 2 x y WITHSCORES WEIGHTS 1 2 AGGREGATE MIN
        ZUNION 2 x y WEIGHTS 1 2 WEIGHTS 3 4 WITHSCORES
        ZUNION 2 nothing x WITHSCORES
        ZUNION 2 nothing nothing
        ZINTER 2 x y
        ZINTER 2 x y WITHSCORES
        ZINTER 3 x y s WITHSCORES
        ZINTER 2 x x WITHSCORES
        ZINTER 2 x y WEIGHTS 2 3 WITHSCORES
        ZINTER 2 x y AGGREGATE MAX WITHSCORES
        ZINTER 2 x nothing WITHSCORES
        ZINTER 1 s WITHSCORES
        ZDIFF 2 x y
        ZDIFF 2 x y WITHSCORES
        ZDIFF 2 x s WITHSCORES
        ZDIFF 2 s x WITHSCORES
        ZDIFF 2 x x
        ZDIFF 2 nothing x
        ZDIFF 2 x nothing WITHSCORES
        ZDIFF 1 x WITHSCORES
        ZINTERCARD 2 x y
        ZINTERCARD 2 x y LIMIT 1
        ZINTERCARD 2 x y LIMIT 0
        ZINTERCARD 3 x y s
        ZINTERCARD 2 x nothing
        ZINTERCARD 1 x LIMIT 2
        ZUNIONSTORE d 2 x y
        ZRANGE d 0 -1 WITHSCORES
        ZUNIONSTORE d 3 x y s WEIGHTS 1 2 3 AGGREGATE MAX
        ZRANGE d 0 -1 WITHSCORES
        ZINTERSTORE d 2 x y AGGREGATE MIN
        ZRANGE d 0 -1 WITHSCORES
        ZDIFFSTORE d 2 x y
        ZRANGE d 0 -1 WITHSCORES
        ZINTERSTORE d 2 x nothing
        EXISTS d
        ZINTERSTORE d 2 x nothing
        ZUNIONSTORE x 2 x y
        ZRANGE x 0 -1 WITHSCORES
        SET d v EX 100
        ZUNIONSTORE d 1 s
        TTL d
        ZADD i inf a -inf b 0 c
        ZADD j -inf a inf b 0 c
        ZUNION 2 i j WITHSCORES
        ZINTER 2 i j WITHSCORES
        ZUNION 2 i j WEIGHTS 0 0 WITHSCORES
        ZINTER 2 i j WEIGHTS 0 1 WITHSCORES
        ZINTER 2 i j WEIGHTS 1 0 AGGREGATE MAX WITHSCORES
        ZINTER 2 i j WEIGHTS 1 0 AGGREGATE MIN WITHSCORES
        ZUNION 2 i j WEIGHTS inf inf WITHSCORES
    """,
    "algebra errors": """
        ZADD x 1 a
        SET str v
        ZUNION 0 x
        ZUNION -1 x
        ZUNION x x
        ZUNION 2 x
        ZUNION 1 x BOGUS
        ZUNION 1 x WEIGHTS
        ZUNION 1 x WEIGHTS x
        ZUNION 1 x WEIGHTS nan
        ZUNION 2 x x WEIGHTS 1
        ZUNION 1 x WEIGHTS 1 2
        ZUNION 1 x AGGREGATE
        ZUNION 1 x AGGREGATE AVG
        ZUNION 1 str
        ZUNION 2 nothing str
        ZUNION 1 str BOGUS
        ZUNION 99999999999999999999 x
        ZUNION 9223372036854775807 x
        ZUNIONSTORE d 0 x
        ZUNIONSTORE d x x
        ZUNIONSTORE d 1 x WITHSCORES
        ZUNIONSTORE d 2 x
        ZUNIONSTORE d 1 str
        ZINTER 0 x
        ZINTER 1 x LIMIT 1
        ZINTERSTORE d 0 x
        zinterstore d 1 x WITHSCORES
        ZINTERCARD 0 x
        ZINTERCARD x x
        ZINTERCARD 1 x LIMIT
        ZINTERCARD 1 x LIMIT -1
        ZINTERCARD 1 x LIMIT x
        ZINTERCARD 1 x WITHSCORES
        ZINTERCARD 1 x WEIGHTS 1
        ZINTERCARD 1 x LIMIT 1 LIMIT 2
        ZINTERCARD 1 str
        ZDIFF 0 x
        ZDIFF 1 x WEIGHTS 1
        ZDIFF 1 x AGGREGATE SUM
        ZDIFF 1 str
        ZDIFFSTORE d 0 x
        ZDIFFSTORE d 1 x WITHSCORES
        ZDIFFSTORE d 1 str
    """,
}

_STRICT = "Valkey 9 reads bounds of scores more strictly than strtod"
_FROM_END = "in a skiplist Valkey 9 (and Redis 7.4) counts a negative offset from the end"
KNOWN_DIFFERENCES = {
    'ZCOUNT z " 1" 2': KnownDifference("valkey", _STRICT),
    "ZCOUNT z 0x1 2": KnownDifference("valkey", _STRICT),
}
SKIPLIST_DIFFERENCES = KNOWN_DIFFERENCES | {
    line: KnownDifference("valkey", _FROM_END)
    for line in (
        "ZRANGE z -inf inf BYSCORE LIMIT -1 1",
        "ZRANGE z inf -inf BYSCORE REV LIMIT -1 -1",
        "ZRANGE z - + BYLEX LIMIT -1 2",
    )
}


@pytest.mark.parametrize("name", TABLES)
def test_replies_match(oracle: Oracle, name: str) -> None:
    check_table_with_doubles(oracle, TABLES[name], KNOWN_DIFFERENCES)


@pytest.mark.parametrize("name", ["zrange", "by score", "by lex", "zremrange", "zrangestore", "algebra"])
def test_replies_match_with_skiplist_encoding(oracle: Oracle, name: str) -> None:
    oracle.reset(zset_max_listpack_entries="0")
    lines = [line for line in TABLES[name].splitlines() if " mixed " not in line]
    check_table_with_doubles(oracle, "\n".join(lines), SKIPLIST_DIFFERENCES)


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
