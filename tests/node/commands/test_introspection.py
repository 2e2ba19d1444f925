"""COMMAND in process: all command declarations are consistent, and COMMAND reports them."""

import pytest

from hashslot.node.assembly.node import COMMANDS, warm_command_reply
from hashslot.node.commands.server import introspection
from hashslot.node.protocol.registry import Command
from hashslot.node.text.command_syntax import Argument, parse_syntax
from tests.support.harness import Harness, decode_reply

LOOSE = {"hotkeys|start": -2, "cluster|migrateslots": -4}
"""Valkey's arities that are lower than the syntax requires. The handler reports missing arguments with its own error."""
EVERY = [item for parent in COMMANDS for item in (parent, *parent.subcommands.values())]


@pytest.mark.parametrize("command", EVERY, ids=lambda command: command.name)
def test_every_declaration_is_consistent(command: Command) -> None:
    """The syntax line parses, starts with the command's name and fits the arity, and the metadata is complete."""
    words = 2 if "|" in command.name else 1
    arguments = parse_syntax(command.syntax, words)
    assert command.syntax.lower().split()[:words] == command.name.split("|")
    needed = words + sum(_count_min_arguments(argument) for argument in arguments)
    if command.name in LOOSE:
        assert command.arity == LOOSE[command.name] and needed > abs(command.arity)
    elif not command.subcommands:
        assert needed <= abs(command.arity), command.syntax
        if command.arity > 0:
            assert needed == command.arity, command.syntax
    assert command.summary.endswith(".") and command.since and command.group and command.complexity


def _count_min_arguments(argument: Argument) -> int:
    """Return the minimum number of request arguments that `argument` takes."""
    if argument.optional:
        return 0
    if argument.type == "pure-token":
        return 1
    own = 1 if argument.token else 0
    if argument.type == "oneof":
        return own + min(_count_min_arguments(item) for item in argument.arguments)
    if argument.type == "block":
        return own + sum(_count_min_arguments(item) for item in argument.arguments)
    return own + 1


def test_every_command_is_listed_described_and_documented() -> None:
    redis = Harness()
    names = [command.name.encode() for command in COMMANDS]
    assert redis.run("COMMAND", "COUNT") == len(names)
    assert [info[0] for info in decode_reply(redis.run("COMMAND"))] == names
    assert decode_reply(redis.run("COMMAND", "DOCS"))[::2] == names
    assert len(redis.run("COMMAND", "LIST")) == len(EVERY)
    for protocol in (2, 3):
        for request in (("COMMAND",), ("COMMAND", "DOCS"), ("COMMAND", "INFO")):
            assert redis.wire(*request, protocol=protocol)[:1] in b"*%"


def test_subcommands_are_looked_up_by_full_name() -> None:
    redis = Harness()
    (info,) = redis.run("COMMAND", "INFO", "config|get")
    assert info[0] == b"config|get" and info[1] == -3
    assert list(redis.run("COMMAND", "DOCS", "client|list", "nosuch")) == [b"client|list"]


def test_list_filters() -> None:
    redis = Harness()
    assert redis.run("COMMAND", "LIST", "FILTERBY", "PATTERN", "PEXPIRE*") == [b"pexpire", b"pexpireat", b"pexpiretime"]
    assert b"get" in redis.run("COMMAND", "LIST", "FILTERBY", "ACLCAT", "read")
    assert redis.run("COMMAND", "LIST", "FILTERBY", "MODULE", "any") == []


def test_getkeys() -> None:
    redis = Harness()
    assert redis.run("COMMAND", "GETKEYS", "MSET", "a", 1, "b", 2) == [b"a", b"b"]
    assert redis.error("COMMAND", "GETKEYS", "MGET") == "ERR Invalid number of arguments specified for command"
    assert redis.run("COMMAND", "GETKEYSANDFLAGS", "SET", "a", 1, "GET") == [[b"a", ["RW", "access", "update"]]]


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("X key", [("key", "", "", [])]),
        ("X key [key ...]", [("key", "", "multiple", [])]),
        ("X [NX | XX]", [("oneof", "", "optional", ["pure-token", "pure-token"])]),
        ("X [MATCH pattern]", [("pattern", "MATCH", "optional", [])]),
        ("X key value [key value ...]", [("block", "", "multiple", ["key", "string"])]),
        ("X [LIMIT offset count]", [("block", "LIMIT", "optional", ["integer", "integer"])]),
        ("X [GET pattern [GET pattern ...]]", [("pattern", "GET", "optional multiple multiple_token", [])]),
        ("X <a | B count>", [("oneof", "", "", ["string", "integer"])]),
        ("X [NOW] [FORCE]", [("pure-token", "NOW", "optional", []), ("pure-token", "FORCE", "optional", [])]),
    ],
)
def test_syntax_lines_parse_to_argument_trees(line: str, expected: list[tuple[str, str, str, list[str]]]) -> None:
    found = [
        (item.type, item.token, " ".join(item.flags), [part.type for part in item.arguments]) for item in parse_syntax(line)
    ]
    assert found == expected


@pytest.mark.parametrize("line", ["X [key", "X <a | b", "X key [key ..."])
def test_unclosed_brackets_in_syntax_are_rejected(line: str) -> None:
    with pytest.raises(ValueError, match="X"):
        parse_syntax(line)


@pytest.mark.parametrize("protocol", [2, 3])
def test_cached_replies_equal_those_for_named_commands_also_in_multi(protocol: int) -> None:
    redis = Harness()
    redis.run("HELLO", protocol)
    names = [command.name for command in COMMANDS]
    info, docs = (redis.wire("COMMAND", subcommand, *names, protocol=protocol) for subcommand in ("INFO", "DOCS"))
    for request in (["MULTI"], ["COMMAND"], ["COMMAND", "INFO"], ["COMMAND", "DOCS"]):
        redis.run(*request)
    assert redis.wire("EXEC", protocol=protocol) == b"*3\r\n" + info + info + docs


def test_a_script_gets_the_cached_reply_in_its_own_protocol() -> None:
    redis = Harness()
    redis.run("HELLO", 3)
    assert redis.run("EVAL", "return #redis.call('COMMAND', 'DOCS')", 0) == 2 * len(COMMANDS.by_name)
    assert redis.run("EVAL", "redis.setresp(3) return redis.call('COMMAND', 'DOCS').map.get.map.since", 0) == b"1.0.0"


def test_a_new_node_describes_no_command_after_the_reply_has_been_warmed(monkeypatch: pytest.MonkeyPatch) -> None:
    settings = {"enable-rehearse-command": "yes"}
    warm_command_reply(Harness(settings=settings).node.config)
    monkeypatch.delattr(introspection, "describe_command")
    assert b"rehearse" in Harness(settings=settings).wire("COMMAND")
