"""CONFIG in process."""

from pathlib import Path

from hashslot.node.settings.descriptions import UNSUPPORTED
from tests.support.harness import Harness


def test_get_takes_names_and_patterns_together() -> None:
    redis = Harness()
    reply = redis.run("CONFIG", "GET", "port", "maxmemory-*", "nosuch")
    assert reply[b"port"] == b"6379" and b"maxmemory-policy" in reply and b"maxmemory" not in reply


def test_set_is_all_or_nothing() -> None:
    redis = Harness()
    assert redis.error("CONFIG", "SET", "timeout", "7", "hz", "x").startswith("ERR CONFIG SET failed")
    assert redis.run("CONFIG", "GET", "timeout") == {b"timeout": b"0"}
    assert redis.error("CONFIG", "SET", "timeout", "7", "hz") == "ERR syntax error"
    assert redis.run("CONFIG", "SET", "timeout", "7", "hz", "20") == "OK"
    assert redis.run("CONFIG", "GET", "timeout") == {b"timeout": b"7"}


def test_unsupported_feature_cannot_be_enabled(name: str = "key-memory-histograms", value: str = "yes") -> None:
    """A client that depends on the feature gets an error, and nothing else in the same CONFIG SET takes effect."""
    redis = Harness()
    before = redis.run("CONFIG", "GET", name)
    error = redis.error("CONFIG", "SET", "timeout", "7", name, value)
    assert error == f"ERR CONFIG SET failed (possibly related to argument '{name}') - {UNSUPPORTED[name]}"
    assert redis.run("CONFIG", "GET", name) == before and redis.run("CONFIG", "GET", "timeout") == {b"timeout": b"0"}
    assert redis.run("CONFIG", "SET", name, before[name.encode()]) == "OK"


def test_protected_settings_can_be_limited_to_local_clients() -> None:
    redis = Harness(settings={"enable-protected-configs": "local"})
    redis.client.ip = "10.0.0.1"
    assert "protected config" in redis.error("CONFIG", "SET", "dir", "/tmp")
    for ip in ("127.0.0.1", "::1", "::ffff:127.0.0.1"):
        redis.client.ip = ip
        assert redis.run("CONFIG", "SET", "dir", "/tmp") == "OK"


def test_rewrite_updates_the_config_file(tmp_path: Path) -> None:
    redis = Harness()
    assert redis.error("CONFIG", "REWRITE") == "ERR The server is running without a config file"
    path = tmp_path / "redis.conf"
    path.write_text("# mine\nhz 10\n")
    redis.node.identity.config_file = str(path)
    redis.run("CONFIG", "SET", "hz", "33")
    assert redis.run("CONFIG", "REWRITE") == "OK"
    assert path.read_text().startswith("# mine\nhz 33\n")
    redis.node.identity.config_file = str(tmp_path / "none" / "redis.conf")
    assert redis.error("CONFIG", "REWRITE").startswith("ERR Rewriting config file: ")


def test_resetstat_clears_counters_of_commands_and_errors() -> None:
    redis = Harness()
    redis.run("CONFIG", "SET", "slowlog-log-slower-than", 0)
    redis.run("GET", "k")
    redis.wire("nosuch")
    redis.run("CONFIG", "SET", "slowlog-log-slower-than", -1)
    redis.node.rdb_saver.saves = redis.node.aof.rewrites = 2
    redis.run("CONFIG", "RESETSTAT")
    assert redis.run("SLOWLOG", "LEN") == 2
    text = redis.run("INFO", "commandstats", "errorstats", "stats", "persistence").text.decode()
    for name in ("slowlog_commands_count", "rdb_saves", "aof_rewrites", "total_eviction_exceeded_time"):
        assert f"{name}:0\r\n" in text
    assert "cmdstat_get" not in text and "errorstat_" not in text and "keyspace_misses:0" in text
