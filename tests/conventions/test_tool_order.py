"""The tools in `hashslot/` are ranked: each imports only from lower ranks, even in a function or for type checking."""

import ast
from collections.abc import Iterator

import pytest

from tests.support.sources import LAYERS, sources_in, walk

TOOL_ORDER = (
    "__main__ plugin simulation.ready",  # The built-in scenarios are written like a user's.
    "cli containers experiment factories simulate __init__",  # the command line and the public modules
    "experiments",
    "lab sweeps",
    "testing verify simulation",
    "plan changes",
    "admin local",
    "placement",
    "health",
    "client",
    "formats",
    " ".join(LAYERS),
)
"""Highest rank first. Tools of the same rank do not import each other."""

RANKS = {tool: -index for index, row in enumerate(TOOL_ORDER) for tool in row.split()}


def find_tool(name: str) -> str:
    """Return the tool that a module, or a name in it, belongs to. A name such as `hashslot.Cluster` is in `__init__`."""
    parts = name.split(".")
    return next((tool for tool in (".".join(parts[1:3]), *parts[1:2]) if tool in RANKS), "__init__")


def find_forbidden_imports(module: str, tree: ast.Module) -> Iterator[str]:
    """Yield each name that `module` imports relatively, or from another tool that is not below its own."""
    own = find_tool(module)
    for node in walk(tree):
        if isinstance(node, ast.Import | ast.ImportFrom):
            package = f"{'.' * node.level}{node.module or ''}." if isinstance(node, ast.ImportFrom) else ""
            for name in (package + alias.name for alias in node.names):
                top, tool = name.partition(".")[0], find_tool(name)
                if not top or (top == "hashslot" and tool != own and RANKS[tool] >= RANKS[own]):
                    yield name


def test_every_tool_has_a_rank() -> None:
    assert [source.name for source in sources_in("hashslot") if find_tool(source.name) == "__init__"] == ["hashslot"]


def test_tools_import_only_from_lower_ranks() -> None:
    found = {source.name: list(find_forbidden_imports(source.name, source.tree)) for source in sources_in("hashslot")}
    assert {module: names for module, names in found.items() if names} == {}


@pytest.mark.parametrize(
    ("text", "is_forbidden"),
    [
        ("from hashslot.health.observed import observe_node", False),
        ("from hashslot.testing import state", False),
        ("def f():\n    from hashslot.cli.main import main", True),
        ("if TYPE_CHECKING:\n    import hashslot.lab.load", True),
        ("from hashslot import verify", True),
        ("from hashslot import Cluster", True),
        ("from ..cli import main", True),
    ],
)
def test_forbidden_imports_are_detected(text: str, is_forbidden: bool) -> None:
    assert any(find_forbidden_imports("hashslot.testing.cluster", ast.parse(text))) == is_forbidden
