"""The subpackages of `node/` import only from lower layers, even in a function or for type checking.

ARCHITECTURE.md states the layers. A handler's `ctx.node` may be annotated as `Node`, and `EXCEPTIONS` lists the rest.
"""

import ast
import re

import pytest

from tests.support.sources import sources_in, walk
from tests.support.tools import ROOT

NODE = "assembly.node.Node"
EXCEPTIONS = {
    ("engine.executor", NODE): "It uses almost every subsystem, and some of them call it.",
    ("engine.admission", NODE): "These are the executor's checks, which ask the scripts that it runs for their flags.",
    ("clients.blocking", "engine.executor.Executor"): "A blocked request is retried by the executor that blocked it.",
}
"""The imports from a higher layer, all for type checking only, with their reasons."""
SEE_THE_NODE = ("assembly.", "commands.", "engine.", "net.", "runtime.", "state.context")

_TABLE = (ROOT / "ARCHITECTURE.md").read_text(encoding="utf-8").partition("| Layer |")[2].partition("\n\n")[0]
ORDER = [name for row in _TABLE.splitlines()[2:] for name in re.findall(r"`(\w+)`", row.split("|")[2])]
"""Highest first."""
MODULES = {source.name.removeprefix("hashslot.node."): source for source in sources_in("node") if source.name.count(".") > 1}


def find_upward_imports(module, tree):
    """Yield each name that `module` imports from a higher subpackage, and whether it does so only for type checking."""
    blocks = [block for block in tree.body if isinstance(block, ast.If) and ast.unparse(block.test) == "TYPE_CHECKING"]
    higher = tuple(f"hashslot.node.{name}." for name in ORDER[: ORDER.index(module.partition(".")[0])])
    for node in walk(tree):
        if isinstance(node, ast.Import | ast.ImportFrom):
            package = f"{node.module}." if isinstance(node, ast.ImportFrom) else ""
            names = [package + alias.name for alias in node.names]
        else:
            names = [node.value] if isinstance(node, ast.Constant) and isinstance(node.value, str) else []
        for name in names:
            if f"{name}.".startswith(higher):
                yield name.removeprefix("hashslot.node."), any(node in block.body for block in blocks)


def test_architecture_lists_every_subpackage_once():
    assert sorted(ORDER) == sorted({module.partition(".")[0] for module in MODULES})


def test_subpackages_import_only_from_lower_layers():
    found = {(module, *each) for module, source in MODULES.items() for each in find_upward_imports(module, source.tree)}
    handlers = {(module, NODE, True) for module in MODULES if module.startswith(("commands.", "state.context"))}
    assert found - handlers == {(*pair, True) for pair in EXCEPTIONS}


def test_no_subsystem_reaches_the_node_through_the_context():
    found = [module for module, source in MODULES.items() if re.search(r"(ctx|context)\.node\b", source.text)]
    assert found and [module for module in found if not module.startswith(SEE_THE_NODE)] == []


@pytest.mark.parametrize(
    ("text", "found"),
    [
        ("from hashslot.node.assembly.node import Node", [(NODE, False)]),
        ("if TYPE_CHECKING:\n    import hashslot.node.clients.pubsub", [("clients.pubsub", True)]),
        ("def f():\n    from hashslot.node import types, clients", [("clients", False)]),
        ("import_module('hashslot.node.net.server')", [("net.server", False)]),
        ("from hashslot.node.state.client import Client\nfrom hashslot.node.types import hash", []),
    ],
)
def test_upward_imports_are_detected(text, found):
    assert list(find_upward_imports("state.context", ast.parse(text))) == found
