"""Compare hash field expiry with valkey-server 9.1 and redis-server 8.8."""

import pytest

from tests.support.oracle.oracle import Oracle
from tests.system.oracle.reference_servers import ReferenceServers

FIELDS = """
    HSET h a 1 b 2 c 3
    HEXPIRE h 100 FIELDS 2 a x
    HEXPIRE h 50 GT FIELDS 2 a b
    HEXPIRE h 50 LT FIELDS 2 a b
    HEXPIRE h 70 NX FIELDS 3 a b c
    HEXPIRE h 70 XX FIELDS 3 a b x
    HEXPIRE nothing 10 FIELDS 2 a b
    HPEXPIREAT h 9999999999999 FIELDS 1 a
    HPEXPIRETIME h FIELDS 2 a x
    HPEXPIREAT h 9999999999000 FIELDS 1 a
    HEXPIRETIME h FIELDS 1 a
    HEXPIREAT h 9999999999 FIELDS 1 c
    HPEXPIRETIME h FIELDS 1 c
    HTTL nothing FIELDS 2 a b
    HTTL h FIELDS 1 x
    HPTTL nothing FIELDS 1 a
    HPERSIST h FIELDS 3 a x a
    HPERSIST nothing FIELDS 1 a
    HTTL h FIELDS 1 a
    HGETEX h FIELDS 2 a x
    HGETEX nothing FIELDS 2 a x
    HGETEX h PXAT 9999999999999 FIELDS 2 a b
    HPEXPIRETIME h FIELDS 2 a b
    HGETEX h PERSIST FIELDS 2 a x
    HPEXPIRETIME h FIELDS 2 a b
    HINCRBY h b 1
    HINCRBYFLOAT h b 1.5
    HPEXPIRETIME h FIELDS 1 b
    HSET h b 5
    HPEXPIRETIME h FIELDS 1 b
    HSETEX h PXAT 9999999999999 FIELDS 2 d 4 e 5
    HPEXPIRETIME h FIELDS 2 d e
    HSETEX h KEEPTTL FIELDS 1 d 6
    HPEXPIRETIME h FIELDS 1 d
    HSETEX h FIELDS 1 d 7
    HPEXPIRETIME h FIELDS 1 d
    HSETEX h FNX FIELDS 2 d 7 f 8
    HSETEX h FXX FIELDS 2 d 7 f 8
    HSETEX h FXX FIELDS 2 d 8 e 8
    HSETEX new FXX FIELDS 1 d 8
    HSETEX new FNX FIELDS 1 d 8
    HEXISTS h f
    HGETDEL h FIELDS 2 d x
    HGETDEL nothing FIELDS 1 x
    HGETDEL new FIELDS 1 d
    EXISTS new
    HEXPIREAT h 1 FIELDS 2 a b
    HMGET h a b c d e
    HGETEX h PXAT 1 FIELDS 1 c
    HSET twice a 1 b 2
    HGETEX twice PXAT 9999999999999 FIELDS 2 a a
    HGETEX twice PXAT 1 FIELDS 3 a x a
    HKEYS h
    HEXPIRE h 0 FIELDS 1 e
    EXISTS h
    HSETEX h EX x FIELDS 1 a 1
    HEXPIRE h x FIELDS 1 a
    SET s v
    HTTL s FIELDS 1 a
    HGETDEL s FIELDS 1 a
    HPERSIST s FIELDS 1 a
    HTTL h
    HEXPIRE h 10 FIELDS 1
    HSETEX h FIELDS 1 a
    HGETEX h FIELDS
"""


def test_replies_match_valkey(valkey: Oracle) -> None:
    for line in FIELDS.splitlines():
        if line.strip():
            valkey.check(*line.split(), tolerance=2)


@pytest.mark.parametrize("protocol", [2, 3])
def test_replies_match_redis_8(servers: ReferenceServers, protocol: int) -> None:
    oracle = Oracle(servers.get_server("redis8"), servers.get_connection("redis8", protocol), protocol)
    for line in FIELDS.splitlines():
        if line.strip():
            oracle.check(*line.split(), tolerance=2)


def test_valkey_payload_with_field_expiry_is_restored(valkey: Oracle) -> None:
    """Valkey encodes such hashes in its own way, under an RDB type number that Redis once used for something else."""
    for request in (("HSET", "h", "a", 1, "b", 2), ("HPEXPIREAT", "h", 9999999999999, "FIELDS", 1, "b")):
        valkey.check(*request)
    theirs, _ = valkey.send_to_both("DUMP", "h")
    assert theirs.value[0] == 22
    ours = valkey.ours
    assert ours.run("RESTORE", "copy", 0, theirs.value) == "OK"
    assert ours.run("HGETALL", "copy") == {b"a": b"1", b"b": b"2"}
    assert ours.run("HPEXPIRETIME", "copy", "FIELDS", 2, "a", "b") == [-1, 9999999999999]


def test_debug_digest_ignores_field_expiry_times(valkey: Oracle) -> None:
    """This follows Valkey. In Redis 7.4 and later, the digest depends on whether a field has an expiry time."""
    valkey.ours.node.config.load("enable-debug-command", ["yes"])
    valkey.check("HSET", "h", "a", 1, "b", 2)
    before = valkey.check("DEBUG", "DIGEST-VALUE", "h")
    valkey.check("HEXPIRE", "h", 1000, "FIELDS", 1, "a")
    assert valkey.check("DEBUG", "DIGEST-VALUE", "h") == before
