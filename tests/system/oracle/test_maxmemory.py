"""Compare behaviour at `maxmemory` with the real servers: which commands are rejected, with which errors, and which
still run.
"""

import pytest

from tests.support.oracle.oracle import Oracle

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
def test_commands_that_may_use_memory_are_rejected_at_maxmemory(oracle: Oracle) -> None:
    oracle.reset(maxmemory="0")
    oracle.check("MSET", "old", "value", "number", 5)
    oracle.check("CONFIG", "SET", "maxmemory", 1)
    oracle.check_table(REFUSED)


@pytest.mark.real
def test_script_replies_match_at_maxmemory(oracle: Oracle) -> None:
    if oracle.kind != "redis":
        pytest.skip("Valkey formats the location of a script error differently")
    oracle.reset(maxmemory="0")
    oracle.check("MSET", "old", "value", "number", 5)
    oracle.check("CONFIG", "SET", "maxmemory", 1)
    oracle.check_table(SCRIPTS)


@pytest.mark.real
def test_exec_matches_if_maxmemory_is_reached_after_queueing(oracle: Oracle) -> None:
    oracle.reset(maxmemory="0")
    for command in (("SET", "k", "v"), ("GET", "k"), ("DEL", "k")):
        oracle.check("CONFIG", "SET", "maxmemory", 0)
        oracle.check("MULTI")
        oracle.check(*command)
        oracle.check("CONFIG", "SET", "maxmemory", 1)
        oracle.check("EXEC")
    oracle.check("CONFIG", "SET", "maxmemory", 0)
    oracle.check_same_state()


@pytest.mark.real
@pytest.mark.parametrize("policy", ["volatile-lru", "volatile-lfu", "volatile-ttl", "volatile-random", "allkeys-lfu"])
def test_eviction_policies_keep_the_same_keys(oracle: Oracle, policy: str) -> None:
    """With no memory available, every key that the policy may evict is evicted."""
    oracle.reset(maxmemory="0", maxmemory_policy=policy, maxmemory_eviction_tenacity="100")
    oracle.check("SET", "stays", 1)
    oracle.check("SET", "goes", 1, "EX", 100)
    oracle.check("SELECT", 3)
    oracle.check("SET", "goes", 1, "EX", 100)
    oracle.check("CONFIG", "SET", "maxmemory", 1)
    oracle.check("SET", "k", "v")
    oracle.check("DBSIZE")
    oracle.check("SELECT", 0)
    oracle.check("DBSIZE")
    oracle.check("EXISTS", "stays", "goes")
