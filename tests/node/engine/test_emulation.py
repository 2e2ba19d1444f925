"""`redis-version` in process: its spellings, who is exempt, and the replies for go-redis.

`tests/system/oracle/test_versions.py` compares what clients see with real servers.
"""

import pytest

from hashslot.node.assembly.node import COMMANDS
from hashslot.node.protocol.changes import NewOptions
from hashslot.node.settings.setting_types import SettingError
from hashslot.node.text.command_syntax import parse_syntax
from hashslot.node.text.syntax_matching import list_tokens
from hashslot.node.types import VALUE_TYPES
from tests.support.harness import Harness


def emulate(version: str, **settings: str) -> Harness:
    return Harness(settings={"redis-version": version, **settings})


@pytest.mark.parametrize(
    ("text", "release"),
    [
        ("", "7.4.0"), ("6", "6.2.6"), ("7", "7.4.7"), ("7.0", "7.0.15"), ("7.2.4", "7.2.4"), ("v7.2", "7.2.11"),
        ("7.2.x", "7.2.11"), ("7.x", "7.4.7"), ("8", "8.8.0"), ("8.0", "8.0.0"), ("7.2.0", "7.2.0"), ("7.1", "7.1.0"),
    ],
)  # fmt: skip
def test_each_spelling_is_reported_as_a_full_release(text: str, release: str) -> None:
    assert f"redis_version:{release}\r\n".encode() in emulate(text).wire("INFO", "server")


@pytest.mark.parametrize("text", ["5", "6.0", "7.3", "7.20", "9", "72", "latest", "valkey-8", "7.2.4.1", "7,2", "7.2.999"])
def test_an_unknown_version_is_refused_with_the_list_of_versions(text: str) -> None:
    with pytest.raises(SettingError, match=r"can emulate: 6\.2, 7\.0, 7\.1, 7\.2, 7\.4, 8\.0"):
        emulate(text)


def test_every_new_option_is_a_token_of_its_syntax_line() -> None:
    for command in COMMANDS.iter_with_subcommands():
        declared = {token for change in command.changes if isinstance(change, NewOptions) for token in change.tokens.split()}
        assert declared <= set(list_tokens(parse_syntax(command.syntax, 1 + command.name.count("|")))), command.name


def test_a_node_without_a_version_is_unaffected_by_one_with_a_version_in_its_process() -> None:
    old, default = emulate("6.2"), Harness()
    assert old.error("SET", "k", "v", "NX", "GET") == "ERR syntax error"
    assert default.run("SET", "k", "v", "NX", "GET") is None
    assert len(default.wire("COMMAND")) > 3 * len(old.wire("COMMAND"))


@pytest.mark.parametrize("is_primary", [True, False], ids=["primary", "control"])
def test_the_primary_and_the_control_connection_may_send_everything(is_primary: bool) -> None:
    redis = emulate("6.2", **{"enable-rehearse-command": "yes"})
    observer = redis.client
    redis.client = redis.connect()
    if is_primary:
        redis.client.mark_as_primary()
    else:
        redis.client.is_controller = True
    for request in (
        "HSETEX h EX 9 FIELDS 1 f v",
        "EXPIRE h 50 NX",
        "XADD s KEEPREF 1-* a b",
        "XGROUP CREATE s g 0 ENTRIESREAD 1",
    ):
        redis.run(*request.split())
    redis.client = observer
    assert [redis.run("HGET", "h", "f"), redis.run("TTL", "h"), len(redis.run("XINFO", "GROUPS", "s"))] == [b"v", 50, 1]
    assert redis.error("HSETEX", "h").startswith("ERR unknown command `HSETEX`")
    assert redis.error("EXPIRE", "h", 50, "NX") == "ERR wrong number of arguments for 'expire' command"


def test_a_renamed_command_is_still_checked_against_the_version() -> None:
    config = emulate("6.2").node.config
    config.renamed_commands += [("set", "put"), ("lmpop", "take")]
    redis = Harness()
    redis.node = type(redis.node)(config, redis.io, redis.node.random, redis.node.now_ms)
    redis.client = redis.connect()
    assert redis.run("PUT", "k", "v") == "OK"
    assert redis.error("PUT", "k", "v", "IFEQ", "v") == "ERR syntax error"
    assert redis.error("SET", "k").startswith("ERR unknown command `SET`")
    assert redis.error("TAKE", 1, "k", "LEFT").startswith("ERR unknown command")


def test_help_lists_only_the_subcommands_of_the_version() -> None:
    assert [b"SETINFO" in emulate(version).wire("CLIENT", "HELP") for version in ("7.0", "7.2")] == [False, True]


LATER_FIELDS = (b"watch=", b"tot-cmds=", b"idmp-duration", b"nacked-count", b"capa=")


@pytest.mark.parametrize(
    ("name", "release", "known"),
    [
        ("go-redis(,go1.21.0)", "9.5.1", 0),
        ("go-redis(,go1.24.3)", "9.9.0", 1),
        ("go-redis(shop,go1.25.0)", "9.17.2", 1),
        ("go-redis(,go1.25.0)", "9.18.0-beta.2", 3),
        ("go-redis(,go1.26.0)", "9.19.0", 5),
        ("go-redis(,go1.26.0)", "unknown", 5),
        ("redis-py", "5.0.0", 5),
    ],
)
def test_go_redis_gets_only_the_fields_that_its_release_knows(name: str, release: str, known: int) -> None:
    redis = Harness()
    for request in ("XADD s 1 a b", "XGROUP CREATE s g 0", "XREADGROUP GROUP g c STREAMS s >", "XNACK s g FAIL IDS 1 1"):
        redis.run(*request.split())
    redis.error("AUTH", "nobody", "wrong")
    redis.run("CLIENT", "SETINFO", "LIB-NAME", name)
    redis.run("CLIENT", "SETINFO", "LIB-VER", release)
    requests = ("XINFO STREAM s", "XINFO STREAM s FULL", "CLIENT INFO", "ACL LOG")
    replies = b"".join(redis.wire(*request.split()) for request in requests)
    assert tuple(field for field in LATER_FIELDS if field in replies) == LATER_FIELDS[:known]
    assert b"active-time" in replies and b"lib-ver=" in replies


@pytest.mark.parametrize(("version", "is_listed"), [("7.4", False), ("8.0", True)])
def test_internal_search_commands_are_listed_only_with_search(version: str, is_listed: bool) -> None:
    assert (b"ft._" in emulate(version).wire("COMMAND", "LIST")) == is_listed


@pytest.mark.parametrize(
    ("requests", "lacking", "having"),
    [
        (["JSON.SET k $ 1"], {"valkey-version": "8.0"}, {"redis-version": "8.0"}),
        (["TS.ADD k 1 1"], {"redis-version": "7.4"}, {"redis-version": "8.0"}),
        (["ARSET k 0 a"], {"redis-version": "8.6"}, {"redis-version": "8.8"}),
        (["HSET k f v", "HEXPIRE k 100 FIELDS 1 f"], {"valkey-version": "8.1"}, {"valkey-version": "9.0"}),
    ],
)
def test_restore_refuses_a_value_that_the_emulated_server_lacks(
    requests: list[str], lacking: dict[str, str], having: dict[str, str]
) -> None:
    source = Harness()
    for request in requests:
        source.run(*request.split())
    payload = source.run("DUMP", "k")
    assert Harness(settings=having).wire("RESTORE", "k", 0, payload) == b"+OK\r\n"
    redis = Harness(settings=lacking)
    redis.run("SET", "k", "old")
    assert redis.error("RESTORE", "k", 0, payload, "REPLACE").startswith("ERR Bad data format: the emulated version")
    assert redis.run("GET", "k") == b"old"
    assert redis.wire("RESTORE-ASKING", "migrated", 0, payload) == b"+OK\r\n"
    redis.client.is_primary = True
    assert redis.wire("RESTORE", "replicated", 0, payload) == b"+OK\r\n"


def test_every_type_names_an_existing_read_command() -> None:
    for value_type in VALUE_TYPES.values():
        assert COMMANDS.find(value_type.read_command) is not None, value_type.name


@pytest.mark.parametrize(("version", "release", "aborts"), [("7", b"7.2.6", False), ("8", b"8.1.0", True)])
def test_older_valkey_reports_its_release_and_aborts_a_nested_multi_from_8(version, release, aborts):
    redis = Harness(settings={"valkey-version": version})
    assert release in redis.wire("HELLO")
    redis.run("MULTI")
    redis.error("MULTI")
    assert redis.wire("EXEC").startswith(b"-EXECABORT") == aborts
