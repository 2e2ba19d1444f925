"""A server whose memory is full, against the real ones: what it refuses, in which words, and what it still does."""

from __future__ import annotations

import pytest

from tests.oracle.oracle import Oracle

REFUSED = """
    SET k v
    GET old
    APPEND old x
    INCR number
    HSET h a 1
    LPUSH l 1
    EXPIRE old 1000
    PERSIST old
    RENAME old new
    RENAME new old
    COPY old other
    GETDEL nothing
    SETRANGE old 1 x
    XADD s * a b
    BITFIELD old GET u8 0
    SORT l STORE m
    PFADD p x
    SET k
    NOSUCH
    MEMORY USAGE
    MULTI
    SET k v
    DISCARD
    DEL old
    DBSIZE
"""

SCRIPTS = r"""
    EVAL "return redis.call('set', KEYS[1], 'v')" 1 k
    EVAL "return redis.pcall('set', KEYS[1], 'v').err" 1 k
    EVAL "return redis.call('get', KEYS[1])" 1 old
    EVAL "redis.call('del', KEYS[1]) return redis.call('set', KEYS[1], 'v')" 1 number
    EVAL "#!lua\nreturn redis.call('get', KEYS[1])" 1 old
    EVAL "#!lua flags=no-writes\nreturn redis.call('get', KEYS[1])" 1 old
    EVAL "#!lua flags=allow-oom\nreturn redis.call('set', KEYS[1], 'v')" 1 k
    EVAL "#!lua flags=allow-oom\nreturn redis.call('get', KEYS[1])" 1 k
    EVAL_RO "#!lua\nreturn redis.call('get', KEYS[1])" 1 old
    DEL old
    DBSIZE
"""


@pytest.mark.real
def test_a_full_server_refuses_what_may_grow(judge: Oracle) -> None:
    judge.reset(maxmemory="0")
    judge.check("MSET", "old", "value", "number", 5)
    judge.check("CONFIG", "SET", "maxmemory", 1)
    judge.check_table(REFUSED)


@pytest.mark.real
def test_scripts_on_a_full_server(judge: Oracle) -> None:
    if judge.kind != "redis":
        pytest.skip("Valkey words the places of errors in another way")
    judge.reset(maxmemory="0")
    judge.check("MSET", "old", "value", "number", 5)
    judge.check("CONFIG", "SET", "maxmemory", 1)
    judge.check_table(SCRIPTS)


@pytest.mark.real
def test_a_transaction_that_was_queued_before_memory_was_full(judge: Oracle) -> None:
    judge.reset(maxmemory="0")
    for command in (("SET", "k", "v"), ("GET", "k"), ("DEL", "k")):
        judge.check("CONFIG", "SET", "maxmemory", 0)
        judge.check("MULTI")
        judge.check(*command)
        judge.check("CONFIG", "SET", "maxmemory", 1)
        judge.check("EXEC")
    judge.check("CONFIG", "SET", "maxmemory", 0)
    judge.check_same_state()


@pytest.mark.real
@pytest.mark.parametrize("policy", ["volatile-lru", "volatile-lfu", "volatile-ttl", "volatile-random", "allkeys-lfu"])
def test_what_a_policy_spares(judge: Oracle, policy: str) -> None:
    """With no room at all everything goes that may."""
    judge.reset(maxmemory="0", maxmemory_policy=policy, maxmemory_eviction_tenacity="100")
    judge.check("SET", "stays", 1)
    judge.check("SET", "goes", 1, "EX", 100)
    judge.check("SELECT", 3)
    judge.check("SET", "goes", 1, "EX", 100)
    judge.check("CONFIG", "SET", "maxmemory", 1)
    judge.check("SET", "k", "v")
    judge.check("DBSIZE")
    judge.check("SELECT", 0)
    judge.check("DBSIZE")
    judge.check("EXISTS", "stays", "goes")
