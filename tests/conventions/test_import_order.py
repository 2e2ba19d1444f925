"""The subpackages of `node/` are ranked: a module imports only from its own rank or lower ones, even for type checking.

Code that two of them need is in the lower one. The one exception is the type `Node`: see `test_ownership.py`.
"""

from __future__ import annotations

import ast
from collections.abc import Iterator

import pytest

from tests.support.sources import sources_in, walk

IMPORT_ORDER = (
    "runtime",  # process startup
    "net",
    "runtime.node runtime.shutdown",  # the node, composed of everything below
    "commands",
    "stats.info scripts clients.fault_injection",
    "engine.executor engine.admission engine.metering engine.reply_budget engine.suspended_request",
    "queries search.aggregation search.deletion search.late_loading search.reports search.search search.selection",
    "migration",
    "aof",
    "persistence.rdb_loader",
    "replication",
    "dataset persistence.rdb_saver",
    "memory",
    "search",
    "stats",
    "persistence",
    "access",
    "clients",
    "engine",
    "settings",
    "types",
    "text",
    # Modules without dependencies, which any subpackage may use.
    "persistence.errors persistence.files persistence.listpack persistence.lzf persistence.primitives",
    "engine.choice engine.compiled_modules engine.native runtime.logs runtime.version",
)
"""Highest rank first. A module has the rank of the longest prefix of its name."""

RANKS = {f"hashslot.node.{name}": -index for index, row in enumerate(IMPORT_ORDER) for name in row.split()}


def rank_of(name: str) -> int | None:
    """Return the rank of a module or of a name in it, or None if it is outside the ranked subpackages."""
    while name and name not in RANKS:
        name = name.rpartition(".")[0]
    return RANKS.get(name)


def list_node_type_imports(tree: ast.Module) -> list[ast.stmt]:
    """Return the statements that import `Node` or `Executor` and nothing else, for type checking only."""
    blocks = [block for block in tree.body if isinstance(block, ast.If) and ast.unparse(block.test) == "TYPE_CHECKING"]
    return [
        line for block in blocks for line in block.body if ast.unparse(line).endswith(("import Node", "import Executor"))
    ]


def find_upward_imports(name: str, tree: ast.Module) -> Iterator[str]:
    """Yield each import from a higher rank, as "line: imported name"."""
    own, allowed = rank_of(name), list_node_type_imports(tree)
    for node in walk(tree):
        if isinstance(node, ast.Import | ast.ImportFrom) and node not in allowed:
            package = f"{node.module}." if isinstance(node, ast.ImportFrom) else ""
            for imported_name in (package + alias.name for alias in node.names):
                found = rank_of(imported_name)
                if own is not None and found is not None and found > own:
                    yield f"{node.lineno}: {imported_name}"


def test_every_node_module_has_a_rank() -> None:
    assert [source.name for source in sources_in("node") if rank_of(source.name) is None] == ["hashslot.node"]


def test_subpackages_import_only_from_lower_ranks() -> None:
    wrong = [
        f"{source.path}:{finding}"
        for source in sources_in("node")
        for finding in find_upward_imports(source.name, source.tree)
    ]
    assert not wrong, "\n".join(wrong)


@pytest.mark.parametrize(
    ("name", "text", "found"),
    [
        (
            "hashslot.node.engine.context",
            "from hashslot.node.runtime.node import Node",
            ["1: hashslot.node.runtime.node.Node"],
        ),
        (
            "hashslot.node.engine.context",
            "if TYPE_CHECKING:\n    import hashslot.node.clients.pubsub",
            ["2: hashslot.node.clients.pubsub"],
        ),
        ("hashslot.node.engine.context", "if TYPE_CHECKING:\n    from hashslot.node.runtime.node import Node", []),
        ("hashslot.node.engine.context", "from hashslot.node.clients import pubsub", ["1: hashslot.node.clients.pubsub"]),
        (
            "hashslot.node.engine.context",
            "from hashslot.node.engine.client import Client\nfrom hashslot.node.types import hash",
            [],
        ),
        ("hashslot.node.net.server", "from hashslot.node.runtime.node import Node", []),
        ("hashslot.node.net.server", "from hashslot.node.runtime import process", ["1: hashslot.node.runtime.process"]),
        (
            "hashslot.node.types.stream",
            "from hashslot.node.persistence import listpack, rdb",
            ["1: hashslot.node.persistence.rdb"],
        ),
    ],
)
def test_upward_imports_are_detected(name: str, text: str, found: list[str]) -> None:
    assert list(find_upward_imports(name, ast.parse(text))) == found
