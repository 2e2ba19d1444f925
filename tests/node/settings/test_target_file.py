"""Target files: the built-in ones, edited ones, errors, and how their defaults combine with the user's settings."""

import pytest

from hashslot.node.assembly.node import COMMANDS
from hashslot.node.runtime.configuration import read_config
from hashslot.node.settings.config import list_ineffective_settings
from hashslot.node.settings.config_file import ConfigFileError
from hashslot.node.settings.target_file import TargetError, list_built_in_targets, load_target


@pytest.mark.parametrize("name", list_built_in_targets())
def test_built_in_target_has_a_source_for_each_entry_and_only_effective_settings(name):
    config = read_config(["--target", name.upper()])
    with open(config.loaded_target.path, encoding="utf-8") as file:
        assert next(line for line in file if line[0].isalpha()).startswith("source vendor ")
    assert list_ineffective_settings(config) == []


def test_serverless_lacks_all_that_elasticache_lacks():
    assert load_target("elasticache").unavailable.keys() < load_target("elasticache-serverless").unavailable.keys()


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
@pytest.mark.parametrize("newline", ["\n", "\r\n"])
def test_file_gives_the_same_target_with_a_byte_order_mark_and_cr_lf(tmp_path, encoding, newline):
    lines = ["# Ours", "source users 2026-05-01 our wiki", "\tUNAVAILABLE keys Client|List ", "Max-Arguments 10", "TLS Yes"]
    (tmp_path / "ours.conf").write_bytes(newline.join(lines).encode(encoding))
    target = load_target(tmp_path / "ours.conf")
    assert (target.name, list(target.unavailable), target.max_arguments) == ("ours", [b"keys", b"client|list"], 10)
    assert target.tls
    assert str(target.unavailable[b"keys"].source) == "our wiki, read on 2026-05-01, reported by users"


@pytest.mark.parametrize(
    ("line", "reason"),
    [
        ("unavailible KEYS", "unknown directive"),
        ("unavailable", "needs a value"),
        ("unavailable KEYS, WAIT", "no command 'KEYS,'"),
        ("unavailable KYES", "no command 'KYES'"),
        ("unavailable CLIENT INFO", "Write CLIENT.INFO"),
        ("unavailable\u00a0KEYS", "no-break space"),
        ('unavailable "KEYS', "unbalanced"),
        ("max-arguments 3,999", "positive number"),
        ("tls maybe", "yes or no"),
        ("setting maxmemry 1", "unknown setting"),
        ("setting maxmemory much", "memory value"),
        ("setting port 1", "cannot set port"),
        ("source vendor yesterday wiki", "not a date"),
    ],
)
def test_invalid_line_is_reported_with_its_number(tmp_path, line, reason):
    (tmp_path / "ours.conf").write_text(f"shards 1\n\n{line}\n", encoding="utf-8")
    with pytest.raises(TargetError, match=f"ours.conf, line 3: .*{reason}"):
        load_target(tmp_path / "ours.conf", COMMANDS.find_by_full_name)


def test_unknown_name_is_reported_with_the_built_in_ones():
    with pytest.raises(ConfigFileError, match="Choose elasticache, elasticache-serverless, memorydb, or the path"):
        read_config(["--target", "elasticcache"])


def test_given_settings_override_the_targets_defaults_in_any_order():
    config = read_config(["--maxmemory-samples", "5", "--target", "elasticache", "--close-on-replica-write", "no"])
    assert (config.maxmemory_samples, config.close_on_replica_write, config.maxmemory_policy) == (5, False, "volatile-lru")


def test_repeated_settings_combine_as_in_redis_conf(tmp_path):
    limits = ["client-output-buffer-limit normal 1mb 0 0", "client-output-buffer-limit pubsub 2mb 0 0"]
    lines = [*limits, "save 60 1", "save 10 100", "maxclients 10", "maxclients 20"]
    (tmp_path / "redis.conf").write_text("\n".join(lines), encoding="utf-8")
    (tmp_path / "ours.conf").write_text("\n".join(f"setting {line}" for line in lines), encoding="utf-8")
    expected, config = read_config([str(tmp_path / "redis.conf")]), read_config(["--target", str(tmp_path / "ours.conf")])
    for name in ("client_output_buffer_limit", "save", "maxclients"):
        assert getattr(config, name) == getattr(expected, name)


def test_node_takes_all_slots_only_if_the_target_has_turned_cluster_mode_on():
    assert read_config(["--target", "memorydb"]).starts_with_all_slots
    assert not read_config(["--target", "memorydb", "--cluster-enabled", "yes"]).starts_with_all_slots
    with pytest.raises(ConfigFileError, match="only cluster mode"):
        read_config(["--target", "memorydb", "--cluster-enabled", "no"])
