"""The order of the rooms in `node/`: a module imports what stands in its own row or below, for type checking too.

What a room needs of the node around it is declared in its `above.py`; a thing that two rooms need lies in the lower one.
"""

from __future__ import annotations

import ast
from collections.abc import Iterator

import pytest

from tests.conventions.sources import floor

HOUSE = (
    "program lab",  # how a process starts; what watches a cluster
    "simulation",
    "net",
    "program.node program.closing",  # the node itself, made of all that is below
    "commands",
    "stats",
    "memory",
    "scripts",
    "migration",
    "aof",
    "replication",
    "persistence",
    "access",
    "clients",
    "engine",
    "settings",
    "types",
    "text admin",
    # What everybody may use, since it uses nobody: bytes and files, the versions, the log's level.
    "persistence.errors persistence.files persistence.listpack persistence.lzf persistence.wire",
    "engine.native program.logs program.version",
)
"""From the roof down. A module stands where the longest part of its name does."""

HEIGHTS = {f"node.{name}": -at for at, row in enumerate(HOUSE) for name in row.split()}


def height(name: str) -> int | None:
    """Of a module, or of something in it; None for what is in no room."""
    while name and name not in HEIGHTS:
        name = name.rpartition(".")[0]
    return HEIGHTS.get(name)


def climbing(name: str, tree: ast.Module) -> Iterator[str]:
    """What a module imports from above itself, as "line: what"."""
    own = height(name)
    for one in ast.walk(tree):
        if isinstance(one, ast.Import | ast.ImportFrom):
            package = f"{one.module}." if isinstance(one, ast.ImportFrom) else ""
            for what in (package + alias.name for alias in one.names):
                found = height(what)
                if own is not None and found is not None and found > own:
                    yield f"{one.lineno}: {what}"


def test_every_module_is_in_a_room() -> None:
    assert [one.name for one in floor("node") if height(one.name) is None] == ["node"]


def test_rooms_import_what_is_below_them() -> None:
    wrong = [f"{source.path}:{what}" for source in floor("node") for what in climbing(source.name, source.tree)]
    assert not wrong, "\n".join(wrong)


@pytest.mark.parametrize(
    ("name", "text", "found"),
    [
        ("node.engine.context", "from node.program.node import Node", ["1: node.program.node.Node"]),
        ("node.engine.context", "if TYPE_CHECKING:\n    import node.clients.pubsub", ["2: node.clients.pubsub"]),
        ("node.engine.context", "from node.clients import pubsub", ["1: node.clients.pubsub"]),
        ("node.engine.context", "from node.engine.executor import Executor\nfrom node.types import hash", []),
        ("node.net.server", "from node.program.node import Node", []),
        ("node.net.server", "from node.program import process", ["1: node.program.process"]),
        ("node.types.stream", "from node.persistence import listpack, rdb", ["1: node.persistence.rdb"]),
    ],
)
def test_the_rule_finds_what_it_is_for(name: str, text: str, found: list[str]) -> None:
    assert list(climbing(name, ast.parse(text))) == found
