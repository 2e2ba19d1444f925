"""Each piece of a node's state has one owner, and few classes see the whole node."""

import ast
import re
from collections.abc import Iterator

import pytest

from tests.support.sources import sources, sources_in, walk
from tests.support.tools import ROOT

COORDINATORS = {"Context", "Executor", "Admission"}
"""The classes below `net/` that get the whole `Node`: the handlers' context, and the executor with its checks."""

SHARED_RECORDS = {"baselines", "context", "debug", "stats"}
"""The attributes of `Node` that are plain records: their fields have no invariant that an owner must keep."""


def _takes_node(definition: ast.ClassDef) -> bool:
    constructors = [each for each in definition.body if isinstance(each, ast.FunctionDef) and each.name == "__init__"]
    return any(
        argument.annotation and ast.unparse(argument.annotation) == "Node"
        for each in constructors
        for argument in each.args.args
    )


def test_only_coordinators_get_the_whole_node() -> None:
    found = {
        definition.name
        for source in sources_in("node")
        if not source.name.startswith("hashslot.node.net.")
        for definition in source.tree.body
        if isinstance(definition, ast.ClassDef) and _takes_node(definition)
    }
    assert found == COORDINATORS


MUTATORS = {"add", "append", "clear", "discard", "extend", "insert", "pop", "popitem", "remove", "setdefault", "update"}


def find_changed_container(syntax: ast.AST) -> ast.expr | None:
    """Return the list, set or dict that `syntax` changes, if it assigns or deletes an item or calls a mutating method."""
    if isinstance(syntax, ast.Subscript) and not isinstance(syntax.ctx, ast.Load):
        return syntax.value
    if isinstance(syntax, ast.Call) and isinstance(syntax.func, ast.Attribute) and syntax.func.attr in MUTATORS:
        return syntax.func.value
    return None


def is_in_state_machine(path: list[str]) -> bool:
    return any(re.fullmatch(r"cluster|machine|gossip|require_cluster\(.*", name) for name in path[:-1])


def find_foreign_assignments(function: ast.AST) -> Iterator[str]:
    """Yield each field that `function` assigns through the node, or changes in the cluster state machine.

    Local variables are followed.
    """
    aliases: dict[str, list[str]] = {}

    def resolve(expression: ast.expr) -> list[str]:
        first, *rest = ast.unparse(expression).split(".")
        return [*aliases.get(first, [first]), *rest]

    for statement in ast.walk(function):
        for target in statement.targets if isinstance(statement, ast.Assign) else ():
            is_parallel = isinstance(target, ast.Tuple) and isinstance(statement.value, ast.Tuple)
            for name, value in (
                zip(target.elts, statement.value.elts, strict=False) if is_parallel else [(target, statement.value)]
            ):
                if isinstance(name, ast.Name) and isinstance(value, ast.Attribute):
                    aliases[name.id] = resolve(value)
    for target in ast.walk(function):
        if isinstance(target, ast.Attribute) and isinstance(target.ctx, ast.Store):
            path = [name.lstrip("_") for name in resolve(target)]
            is_in_node = "node" in path[:-1] and path[path.index("node") + 1] not in SHARED_RECORDS
            if is_in_node or is_in_state_machine(path):
                yield ".".join(path)
        elif (container := find_changed_container(target)) is not None:
            path = [name.lstrip("_") for name in resolve(container)]
            if is_in_state_machine(path):
                yield ".".join(path)


def test_no_subsystem_assigns_the_fields_of_another() -> None:
    wrong = [
        f"{source.path}: {target}"
        for source in sources_in("node")
        if not source.name.startswith("hashslot.node.types.")  # A node is a part of a stream there.
        for function in source.functions()
        for target in find_foreign_assignments(function)
    ]
    assert not wrong, "\n".join(wrong)


@pytest.mark.parametrize(
    ("text", "found"),
    [
        ("self._node.replication.offset = 0", ["self.node.replication.offset"]),
        ("saver, count = ctx.node.rdb_saver, 1; saver.saves += count", ["ctx.node.rdb_saver.saves"]),
        ("self._cluster.gossip.wall_ahead_ms = 0", ["self.cluster.gossip.wall_ahead_ms"]),
        ("state = self._cluster.sync; state.acks.pop(link)", ["self.cluster.sync.acks"]),
        ("require_cluster(ctx).slotmap.importing[slot] = peer", ["require_cluster(ctx).slotmap.importing"]),
        ("self._cluster = cluster; self.offset = cluster.offset", []),
        ("self._node = node; node.stats.evicted_keys += 1; self.offset = node.replication.offset", []),
    ],
)
def test_foreign_assignments_are_detected(text: str, found: list[str]) -> None:
    assert list(find_foreign_assignments(ast.parse(text))) == found


def test_cython_uses_no_private_attribute_of_a_python_object() -> None:
    found = {
        f"{path.name}: {use}"
        for path in (ROOT / "node" / "native").rglob("*.pxi")
        for use in re.findall(r"[\w.>)]+\._[a-z]\w*", path.read_text(encoding="utf-8"))
        if not re.fullmatch(r"(self|SocketTransport)\.\w+", use)
    }
    assert not found


def test_only_the_node_and_its_server_test_for_the_engine() -> None:
    found = {source.name for source in sources() for name in walk(source.tree) if getattr(name, "id", "") == "NATIVE"}
    assert found == {"hashslot.node.native.choice", "hashslot.node.assembly.node", "hashslot.node.net.server"}
