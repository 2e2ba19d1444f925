"""Compare the commands for whole strings with the real servers. Each line of a table is one request."""

import time

import pytest

from tests.support.oracle.oracle import KnownDifference, Oracle

LONG = "x" * 45

TABLES = {
    "get and set": """
        GET nothing
        SET k v
        GET k
        SET k ''
        GET k
        SET k "with \\r\\n and \\x00 and \\xff"
        GET k
        SET k 12
        GET k
        SET k -9223372036854775808
        GET k
        SET k 9223372036854775808     # one too many for an integer
        GET k
        SET k 007
        GET k
        SET k -0
        GET k
        SET k +1
        SET k 1.5
        SET k " 1"
        SET k x
        set K V
        Get K
    """,
    "encodings": f"""
        SET a 1
        SET b {"x" * 44}
        SET c {LONG}
        SET d 12345678901234567890
        SET e -1
        SET f ''
        SET g 00
        SET h 9223372036854775807
        APPEND i 12
        APPEND j short
        APPEND k {LONG}
        SET l ab
        APPEND l c
        SET m 1
        APPEND m 2
        INCR m
        SET n ab
        APPEND n ''
        SETRANGE o 0 ab
        SETRANGE o 0 ''
        SET p ab
        SETRANGE p 0 ''
        SETRANGE q 0 ''
        SET r 12
        SETRANGE r 0 9
        INCRBYFLOAT s 3
        INCRBYFLOAT s 0.5
        INCRBYFLOAT s 0.5
        INCR s
        GETSET t 5
        GETSET t abc
        MSET u 1 v {LONG} w ab
        SETEX x 100 7
        SETNX y 8
        GETEX y
    """,
    "set conditions": """
        SET k v XX
        SET k v NX
        SET k w NX
        SET k w XX
        SET k w NX NX
        SET k w XX XX
        SET k w NX XX
        SET k w XX NX
        SET k x nx
        SET k x xx
        SET k w BOGUS
        SET k w ''
        SET k w NX EX
        SET k w EX 10 NX
        SET k w XX PX 100000
    """,
    "set get": """
        SET k v GET
        SET k w GET
        SET k x GET GET
        SET k x XX GET
        SET k y GET NX
        SET n y NX GET
        SET n z GET XX KEEPTTL
        SET m y XX GET
        SET n 5 GET EX 1000
        SET n 6 GET
        HSET h f v
        SET h v GET
        SET h v NX GET
        SET h v GET EX 0
        SET h v
        GET h
    """,
    "set expiry": """
        SET k v EX 100
        SET k v EX 100 EX 200
        SET k v PX 100 PX 300000
        SET k v EX 10 PX 20
        SET k v EX 10 EXAT 20
        SET k v PXAT 99999999999999
        SET k v EXAT 99999999999
        SET k v EXAT 99999999999 PXAT 99999999999999
        SET k w KEEPTTL
        SET k w KEEPTTL EX 10
        SET k w EX 10 KEEPTTL
        SET k w KEEPTTL KEEPTTL
        SET k w PERSIST
        SET k w EX
        SET k w EX 0
        SET k w EX -1
        SET k w EX abc
        SET k w EX 1.5
        SET k w EX 9223372036854775807
        SET k w EX 9223372036854775
        SET k w EX 9223372036854776
        SET k w PX 9223372036854775807
        SET k w PX 9223372036854775800
        SET k w EXAT 9223372036854775
        SET k w PXAT 9223372036854775807
        SET k w PX 0
        SET k w PXAT 0
        SET k w EXAT -5
        SET k w EX 10 NX XX
        SET k w EX abc BOGUS
        SET k w
        SETEX k 100 v
        SETEX k 0 v
        SETEX k -1 v
        SETEX k abc v
        SETEX k 9223372036854775807 v
        PSETEX k 100000 v
        PSETEX k 0 v
        PSETEX k 9223372036854775807 v
        PSETEX k '' v
        HSET h f v
        SETEX h 100 v
        SETNX h v
        SETNX new v
        SETNX new w
    """,
    "already past": """
        SET k v EXAT 1
        EXISTS k
        GET k
        SET k v
        SET k w PXAT 1
        GET k
        SET k v
        GETEX k EXAT 1
        EXISTS k
        SET k v
        GETEX k PXAT 1000
        GET k
    """,
    "getex": """
        GETEX nothing
        GETEX nothing EX 0
        GETEX nothing EX abc
        GETEX nothing BOGUS
        SET k v
        GETEX k
        GETEX k EX 100
        GETEX k PX 100000
        GETEX k EXAT 99999999999
        GETEX k PXAT 99999999999999
        GETEX k EX 5 EX 100
        GETEX k EX 5 PX 100
        GETEX k EX
        GETEX k EX 0
        GETEX k EX -1
        GETEX k EX abc
        GETEX k PERSIST EX 10
        GETEX k EX 10 PERSIST
        GETEX k KEEPTTL
        GETEX k NX
        GETEX k GET
        GETEX k PERSIST PERSIST
        GETEX k persist
        GETEX k PX 9223372036854775807
        GETEX k EX 9223372036854775807
        HSET h f v
        GETEX h
        GETEX h EX 0
        GETEX h BOGUS
        SET n 5
        GETEX n EX 1000
    """,
    "getdel getset": """
        GETDEL nothing
        SET k 5
        GETDEL k
        GETDEL k
        HSET h f v
        GETDEL h
        GETSET h v
        GETSET k v
        GETSET k 12
        GETSET k ''
        SET t v EX 100
        GETSET t w
    """,
    "mget mset": """
        MGET nothing
        MSET a 1 b two
        MGET a b nothing a
        HSET h f v
        MGET a h b
        MSET a 1 b
        MSET a
        MSET h now a 5 a 6
        MGET h a
        MSETNX c 1 d 2
        MSETNX d 3 e 4
        EXISTS e
        MSETNX x 1 x 2
        GET x
        MSETNX a
        MSETNX a 1 b
        SET t v EX 100
        MSET t w
        MSET "" empty
        MGET ""
    """,
    "arity": """
        GET
        GET a b
        SET
        SET a
        APPEND a
        APPEND a b c
        DECR
        DECRBY a
        GETDEL
        GETEX
        GETRANGE a 1
        GETSET a
        INCR
        INCR a b
        INCRBY a
        INCRBYFLOAT a
        LCS a
        MGET
        MSET
        MSETNX
        PSETEX a 1
        SETEX a 1
        SETNX a
        SETRANGE a 1
        STRLEN
        STRLEN a b
        SUBSTR a 1
    """,
}


_CHECKED_EARLY = "Valkey 9 validates the expiry before the key, Redis up to 7.2 after it"
KNOWN_DIFFERENCES = {
    "GETEX nothing EX 0": KnownDifference("valkey", _CHECKED_EARLY),
    "GETEX nothing EX abc": KnownDifference("valkey", _CHECKED_EARLY),
    "GETEX h EX 0": KnownDifference("valkey", _CHECKED_EARLY),
}


@pytest.mark.parametrize("name", TABLES)
def test_replies_match(oracle: Oracle, name: str) -> None:
    oracle.check_table(TABLES[name], KNOWN_DIFFERENCES)


def test_replies_match_after_keys_expire(oracle: Oracle) -> None:
    for args in (("SET", "a", "v", "PX", 1), ("PSETEX", "b", 1, "v"), ("SET", "d", 5, "PX", 1)):
        oracle.check(*args)
    oracle.check("SET", "c", "v")
    oracle.check("GETEX", "c", "PX", 1)
    time.sleep(0.003)
    oracle.check_table(
        """
        GET a
        STRLEN b
        GETEX c PERSIST
        SET a x XX
        SET b x NX GET
        INCR d
        """
    )


CONDITIONAL_WRITES = """
    SET k v IFEQ x
    EXISTS k
    SET k v
    SET k w IFEQ v
    SET k x IFEQ v
    SET k x IFEQ w GET
    SET k y IFEQ w GET
    SET k y IFEQ x EX 100
    TTL k
    SET k z IFEQ y KEEPTTL
    TTL k
    SET k z IFEQ z
    TTL k
    SET k z IFEQ z NX
    SET k z NX IFEQ z
    SET k z IFEQ
    SET n 5
    SET n 6 IFEQ 5
    SET n 7 IFEQ 05
    HSET h a 1
    SET h v IFEQ x
    DELIFEQ k x
    DELIFEQ k z
    DELIFEQ k z
    DELIFEQ n 6
    DELIFEQ h a
    DELIFEQ k
    MSETEX 1 a b c
    MSETEX 1 a b NX XX
    MSETEX 1 a b EX 0
    MSETEX 1 a b EX x
    MSETEX 1 a b EX
    MSETEX 1 a b EX 10 KEEPTTL
    MSETEX 1 a b EX 10 PX 10
    MSETEX 1 a b PERSIST
    MSETEX 1 a b GET
    MSETEX 2 a 1 b 2
    MSETEX 2 a 1 c 2 NX
    EXISTS c
    MSETEX 2 a 3 c 2 XX
    MSETEX 2 a 3 b 4 XX EX 100
    MSETEX 2 a 5 b 6 KEEPTTL
    MSETEX 2 a 5 b 6 xx px 100000
    MSETEX 2 h 7 a 8
    MSETEX 2 d 1 e 2 NX EXAT 99999999999
    MSETEX 1 f 1 PXAT 99999999999999
    MSETEX 1 d x
    MSETEX 1 a
    MSETEX
    MGET a b c d e f
"""


def test_conditional_set_delifeq_and_msetex_match_valkey(valkey: Oracle) -> None:
    valkey.check_table(CONDITIONAL_WRITES)
