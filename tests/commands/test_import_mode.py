"""Keys that are copied from another server (`import-mode`, CLIENT IMPORT-SOURCE), as valkey-server 9.1 treats them."""

from __future__ import annotations

import pytest

from tests.commands.harness import Harness


@pytest.fixture
def redis() -> Harness:
    """Its client copies; two keys have expired since they came."""
    redis = Harness(settings={"import-mode": "yes"})
    redis.run("CLIENT", "IMPORT-SOURCE", "ON")
    redis.run("SET", "k", "1", "PX", 50)
    redis.run("HSET", "h", "f", "v")
    redis.run("PEXPIRE", "h", 50)
    redis.node.set_time(redis.node.now_ms + 1000)
    redis.node.run_active_expiry(100)
    return redis


def test_who_copies_sees_what_has_expired(redis: Harness) -> None:
    assert redis.run("GET", "k") == b"1" and redis.run("TTL", "k") == 0
    assert redis.run("INCR", "k") == 2 and redis.run("HGET", "h", "f") == b"v"
    assert set(redis.run("KEYS", "*")) == {b"k", b"h"}
    assert redis.run("EXPIRE", "k", -1) == 1 and redis.run("GET", "k") == b"2"
    assert redis.run("SET", "past", "1", "PXAT", 1) == "OK" and redis.run("GET", "past") == b"1"
    assert b"flags=I" in redis.run("CLIENT", "LIST").text


@pytest.mark.parametrize("who", ["is_primary", "is_import_source"])
def test_fields_come_with_their_deadlines_whoever_this_node_is(who: str) -> None:
    """The source of slots, and an append-only file, speak to a primary, too."""
    redis = Harness(settings={"import-mode": "yes" if who == "is_import_source" else "no"})
    redis.run("HSET", "h", "f", "v", "g", "w")
    setattr(redis.client, who, True)
    assert redis.run("HPEXPIREAT", "h", 1000, "FIELDS", 1, "f") == [1]
    assert redis.run("HGET", "h", "f") == b"v"


def test_others_do_not_and_begin_anew(redis: Harness) -> None:
    redis.run("CLIENT", "IMPORT-SOURCE", "OFF")
    assert redis.run("GET", "k") is None and redis.run("KEYS", "*") == [] and redis.run("DBSIZE") == 2
    assert redis.run("INCR", "k") == 1 and redis.run("TTL", "k") == -1
    assert redis.run("EXPIRE", "h", 100) == 0 and redis.run("DBSIZE") == 1


def test_afterwards_all_is_as_ever(redis: Harness) -> None:
    redis.run("CONFIG", "SET", "import-mode", "no")
    assert redis.run("GET", "k") is None and redis.run("DBSIZE") == 1
    assert redis.error("CLIENT", "IMPORT-SOURCE", "ON") == "ERR Server is not in import mode"
    assert redis.run("CLIENT", "IMPORT-SOURCE", "OFF") == "OK"


def test_nothing_is_evicted_meanwhile(redis: Harness) -> None:
    redis.run("CONFIG", "SET", "maxmemory-policy", "allkeys-lru")
    redis.run("CONFIG", "SET", "maxmemory", 1)
    assert redis.error("SET", "more", "1").startswith("OOM ")
    assert redis.run("DBSIZE") == 2
