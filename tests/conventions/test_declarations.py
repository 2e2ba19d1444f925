"""Every command declaration has complete, consistent metadata and a real handler."""

import ast
import inspect
import re
import textwrap
from annotationlib import Format
from collections.abc import Iterator

import pytest

from hashslot.node.commands import GROUPS, TEST_ONLY_GROUPS
from hashslot.node.protocol.registry import Command, CommandGroup, Flag
from tests.support.engines.python_source import load_python_source
from tests.support.sources import is_stub, sources_in

REDIS_GROUPS = {
    *("generic", "string", "list", "set", "sorted-set", "hash", "pubsub", "transactions", "connection", "server"),
    *("scripting", "hyperloglog", "cluster", "sentinel", "geo", "stream", "bitmap", "module", "array"),
}
VERSION = re.compile(r"\d+\.\d+\.\d+")


def commands() -> Iterator[Command]:
    for group in [*GROUPS, *TEST_ONLY_GROUPS]:
        for command in group.commands:
            yield command
            yield from command.subcommands.values()


ALL = list(commands())


def test_every_command_module_is_registered() -> None:
    declaring = {
        source.name
        for source in sources_in("node")
        if source.name.startswith("hashslot.node.commands.")
        for statement in source.tree.body
        if isinstance(statement, ast.Assign)
        and isinstance(statement.value, ast.Call)
        and ast.unparse(statement.value.func) == "CommandGroup"
    }
    owners = {command.handler.__module__ for command in ALL}
    assert declaring <= owners, f"modules missing from hashslot.node.commands.GROUPS: {sorted(declaring - owners)}"
    assert all(isinstance(group, CommandGroup) and group.commands for group in GROUPS)


@pytest.mark.parametrize("command", ALL, ids=[command.name for command in ALL])
def test_command_metadata_is_complete(command: Command) -> None:
    assert command.group in REDIS_GROUPS
    assert VERSION.fullmatch(command.since)
    assert command.complexity.startswith(("O(", "Depends", "Unspecified", "N/A")) or "O(" in command.complexity
    assert command.summary.endswith("."), command.summary
    assert command.summary[0].isupper() or command.summary[0].isdigit()
    words = command.name.upper().split("|")
    assert command.syntax.split()[: len(words)] == words
    assert command.arity != 0
    assert abs(command.arity) >= len(words)
    for version, change in command.history:
        assert VERSION.fullmatch(version) and change
    assert bool(command.deprecated_since) >= bool(command.replaced_by)


@pytest.mark.parametrize("command", ALL, ids=[command.name for command in ALL])
def test_flags_and_keys_agree(command: Command) -> None:
    assert not (command.flags & Flag.WRITE and command.flags & Flag.READONLY)
    for spec in command.keys:
        assert spec.flags.split()[0] in ("RO", "RW", "OW", "RM", "not_key"), spec.flags
        if spec.flags.startswith(("RW", "OW", "RM")) and "variable_flags" not in spec.flags:
            # PFCOUNT is a read that caches its result in the value. Whether a script writes is known only after it ran.
            writes = command.flags & (Flag.WRITE | Flag.MAY_REPLICATE)
            assert writes, f"{spec.flags} without WRITE"
    if command.flags & Flag.DENYOOM:
        assert command.flags & Flag.WRITE


def get_python_handler(command: Command):
    handler = inspect.unwrap(command.handler)
    if not inspect.isbuiltin(handler):
        return handler
    module = load_python_source(handler.__module__)
    if hasattr(module, handler.__name__):
        return getattr(module, handler.__name__)
    return next(each.handler for each in module.group.commands if each.name == command.name)  # A function has made it.


@pytest.mark.parametrize("command", ALL, ids=[command.name for command in ALL])
def test_handler_is_not_a_stub(command: Command) -> None:
    source = textwrap.dedent(inspect.getsource(get_python_handler(command)))
    parsed = ast.parse(source[source.find("def ") :])
    function = parsed.body[0]
    assert isinstance(function, ast.FunctionDef)
    assert not is_stub(function.body)


@pytest.mark.parametrize("command", ALL, ids=[command.name for command in ALL])
def test_the_handler_takes_the_context_and_the_request(command: Command) -> None:
    """The handler type does not specify which of the two `Context` classes a handler takes, so check the annotations."""
    context, args = inspect.signature(get_python_handler(command), annotation_format=Format.STRING).parameters.values()
    assert (context.annotation, args.annotation) in (("Context", "Args"), ("object", "Args"))


def test_names_are_declared_once() -> None:
    names = [command.name for command in ALL]
    assert len(names) == len(set(names))
