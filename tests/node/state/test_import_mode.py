"""Importing keys from another server (`import-mode`, CLIENT IMPORT-SOURCE), as valkey-server 9.1 does it."""

import pytest

from tests.support.harness import Harness


@pytest.fixture
def redis() -> Harness:
    """Return a node whose client is the import source, with two keys that have expired since they were imported."""
    redis = Harness(settings={"import-mode": "yes"})
    redis.run("CLIENT", "IMPORT-SOURCE", "ON")
    redis.run("SET", "k", "1", "PX", 50)
    redis.run("HSET", "h", "f", "v")
    redis.run("PEXPIRE", "h", 50)
    redis.node.set_time(redis.node.now_ms + 1000)
    redis.node.expiry.expire_keys(100)
    return redis


def test_import_source_sees_expired_keys(redis: Harness) -> None:
    assert redis.run("GET", "k") == b"1" and redis.run("TTL", "k") == 0
    assert redis.run("INCR", "k") == 2 and redis.run("HGET", "h", "f") == b"v"
    assert set(redis.run("KEYS", "*")) == {b"k", b"h"}
    assert redis.run("EXPIRE", "k", -1) == 1 and redis.run("GET", "k") == b"2"
    assert redis.run("SET", "past", "1", "PXAT", 1) == "OK" and redis.run("GET", "past") == b"1"
    assert b"flags=I" in redis.run("CLIENT", "LIST").text


@pytest.mark.parametrize("who", ["is_primary", "is_import_source"])
def test_past_field_expiry_from_a_primary_or_import_source_keeps_the_field(who: str) -> None:
    """A slot migration source and the AOF also send commands to a node that is a primary."""
    redis = Harness(settings={"import-mode": "yes" if who == "is_import_source" else "no"})
    redis.run("HSET", "h", "f", "v", "g", "w")
    setattr(redis.client, who, True)
    assert redis.run("HPEXPIREAT", "h", 1000, "FIELDS", 1, "f") == [1]
    assert redis.run("HGET", "h", "f") == b"v"


def test_other_clients_treat_expired_keys_as_absent(redis: Harness) -> None:
    redis.run("CLIENT", "IMPORT-SOURCE", "OFF")
    assert redis.run("GET", "k") is None and redis.run("KEYS", "*") == [] and redis.run("DBSIZE") == 2
    assert redis.run("INCR", "k") == 1 and redis.run("TTL", "k") == -1
    assert redis.run("EXPIRE", "h", 100) == 0 and redis.run("DBSIZE") == 1


def test_expiry_resumes_when_import_mode_ends(redis: Harness) -> None:
    redis.run("CONFIG", "SET", "import-mode", "no")
    assert redis.run("GET", "k") is None and redis.run("DBSIZE") == 1
    assert redis.error("CLIENT", "IMPORT-SOURCE", "ON") == "ERR Server is not in import mode"
    assert redis.run("CLIENT", "IMPORT-SOURCE", "OFF") == "OK"


def test_nothing_is_evicted_in_import_mode(redis: Harness) -> None:
    redis.run("CONFIG", "SET", "maxmemory-policy", "allkeys-lru")
    redis.run("CONFIG", "SET", "maxmemory", 1)
    assert redis.error("SET", "more", "1").startswith("OOM ")
    assert redis.run("DBSIZE") == 2
