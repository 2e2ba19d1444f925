"""Imports point from node to cluster to gossip, and pure modules use no clock, randomness, socket or file."""

import ast
import re
from collections.abc import Iterator
from graphlib import TopologicalSorter
from textwrap import dedent

import pytest

from tests.support.sources import LAYERS, says_io, sources, sources_in, walk

MAY_IMPORT = {"gossip": ("gossip",), "cluster": ("gossip", "cluster"), "node": LAYERS}
OUR_PACKAGES = {*LAYERS, "tests", "deploy", "hashslot"}

CLOCKS = {"time", "time_ns", "monotonic", "monotonic_ns", "perf_counter", "perf_counter_ns", "sleep"}
RANDOM_FUNCTIONS = {
    "random",
    "randrange",
    "randint",
    "choice",
    "choices",
    "shuffle",
    "sample",
    "uniform",
    "getrandbits",
    "seed",
}
IO_MODULES = {"socket", "ssl", "select", "selectors", "subprocess", "threading", "asyncio", "uvloop", "secrets"}


def find_imports(tree: ast.Module) -> Iterator[tuple[int, str]]:
    """Yield the line and full name of every import in a file, including those only for type checking."""
    for node in walk(tree):
        if isinstance(node, ast.Import):
            yield from ((node.lineno, alias.name) for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            yield node.lineno, "." * node.level + (node.module or "")


def find_impurities(tree: ast.Module) -> Iterator[str]:
    """Yield each use of I/O, a clock or randomness, as "line: description"."""
    for line, name in find_imports(tree):
        if name.partition(".")[0] in IO_MODULES:
            yield f"{line}: import {name}"
    for node in walk(tree):
        if isinstance(node, ast.ImportFrom) and node.module in ("time", "random"):
            banned = CLOCKS if node.module == "time" else RANDOM_FUNCTIONS
            yield from (f"{node.lineno}: {node.module}.{alias.name}" for alias in node.names if alias.name in banned)
        if isinstance(node, ast.Attribute) and isinstance(node.value, ast.Name):
            if node.value.id == "time" and node.attr in CLOCKS:
                yield f"{node.lineno}: time.{node.attr}"
            if (
                node.value.id == "random"
                and node.attr in RANDOM_FUNCTIONS | {"Random", "SystemRandom"}
                and _is_module(tree, "random")
            ):
                yield f"{node.lineno}: random.{node.attr}"
            if (node.value.id, node.attr) in (
                ("os", "urandom"),
                ("uuid", "uuid4"),
                ("datetime", "now"),
                ("date", "today"),
            ):
                yield f"{node.lineno}: {node.value.id}.{node.attr}"
        if isinstance(node, ast.Call) and isinstance(node.func, ast.Name) and node.func.id in ("open", "print", "input"):
            yield f"{node.lineno}: {node.func.id}()"
        if isinstance(node, ast.Call) and isinstance(node.func, ast.Attribute) and node.func.attr in _FILE_METHODS:
            yield f"{node.lineno}: .{node.func.attr}()"


_FILE_METHODS = {"read_text", "read_bytes", "write_text", "write_bytes", "unlink", "mkdir", "fsync"}


def _is_module(tree: ast.Module, name: str) -> bool:
    """Whether `name` is the imported module, not an argument of that name."""
    return any(isinstance(node, ast.Import) and any(alias.name == name for alias in node.names) for node in walk(tree))


@pytest.mark.parametrize("name", LAYERS)
def test_imports_point_down(name: str) -> None:
    allowed = tuple(f"hashslot.{layer}." for layer in MAY_IMPORT[name])
    wrong = [
        f"{source.path}:{line} imports {module}"
        for source in sources_in(name)
        for line, module in find_imports(source.tree)
        if module.partition(".")[0] in {"", *OUR_PACKAGES} and not f"{module}.".startswith(allowed)
    ]
    assert not wrong, "\n".join(wrong)


@pytest.mark.parametrize("name", ["gossip", "cluster", "health", "placement", "cli"])
def test_imports_form_no_cycle_even_for_type_checking(name: str) -> None:
    package = [source for source in sources() if f"{source.name}.".startswith(f"hashslot.{name}.")]
    assert package, f"no module in hashslot.{name}"
    imports: dict[str, set[str]] = {source.name: set() for source in package}
    for source in package:
        for node in walk(source.tree):
            if isinstance(node, ast.ImportFrom):
                submodules = {f"{node.module}.{alias.name}" for alias in node.names} & imports.keys()
                imports[source.name] |= submodules or {node.module} & imports.keys()
    assert imports.keys() == set(TopologicalSorter(imports).static_order())


@pytest.mark.parametrize("name", ["gossip", "cluster"])
def test_gossip_and_cluster_do_no_io(name: str) -> None:
    wrong = [f"{source.path}:{finding}" for source in sources_in(name) for finding in find_impurities(source.tree)]
    assert not wrong, "\n".join(wrong)
    assert sources_in(name), f"no module in {name}/"


def test_health_and_plans_do_no_io_and_import_no_tool() -> None:
    pure = (
        "hashslot.health",
        "hashslot.placement.",
        "hashslot.formats.host_port",
        "hashslot.formats.quantities",
        "hashslot.formats.tables",
    )
    pure += ("hashslot.node.text.terminal", "hashslot.node.settings.durability")
    package = [source for source in sources() if source.name.startswith(pure)]
    allowed = (*pure, "hashslot.placement", "hashslot.client.replies", "hashslot.cluster", "hashslot.gossip")
    imported = {module for source in package for _, module in find_imports(source.tree) if module.startswith("hashslot")}
    assert imported and [module for module in imported if not module.startswith(allowed)] == []
    assert [f"{source.path}:{finding}" for source in package for finding in find_impurities(source.tree)] == []


def test_node_modules_do_io_only_if_their_docstring_says_so() -> None:
    wrong = [
        f"{source.path}:{finding}"
        for source in sources_in("node")
        if not source.does_io
        for finding in find_impurities(source.tree)
    ]
    assert not wrong, "declare `I/O` in the module docstring, or remove these uses:\n" + "\n".join(wrong)


def test_no_module_edits_sys_path_or_sys_modules() -> None:
    suspects = [source for source in sources() if "sys" in source.text]
    assert [source.name for source in suspects if re.search(r"\bsys\.(path|modules)\b", _code_of(source.tree))] == []


def _code_of(tree: ast.Module) -> str:
    """Return a module's attribute accesses as text, without comments, docstrings, and lookups with `get`."""
    accesses = [node for node in walk(tree) if isinstance(node, ast.Attribute)]
    lookups = {part for node in accesses if node.attr == "get" for part in (node, node.value)}
    return " ".join(ast.unparse(node) for node in accesses if node not in lookups)


def test_hot_modules_have_no_coroutines() -> None:
    hot = [
        source
        for source in sources()
        if source.docstring and ("Hot" in source.docstring or "hot" in source.docstring.split("\n")[0])
    ]
    assert len(hot) >= 2
    wrong = [
        f"{source.path}:{node.lineno}"
        for source in hot
        for node in walk(source.tree)
        if isinstance(node, ast.AsyncFunctionDef | ast.Await)
    ]
    assert not wrong, wrong


# Tests of the checks above --------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("text", "found"),
    [
        ("import time\nnow = time.time()", ["2: time.time"]),
        ("from time import monotonic", ["1: time.monotonic"]),
        ("import random\nrandom.choice([1])", ["2: random.choice"]),
        ("import random\nsource = random.SystemRandom()", ["2: random.SystemRandom"]),
        ("def f(random):\n    return random.randrange(3)", []),
        ("import socket", ["1: import socket"]),
        ("import asyncio.events", ["1: import asyncio.events"]),
        ("open('x')", ["1: open()"]),
        ("from pathlib import Path\nPath('x').read_text()", ["2: .read_text()"]),
        ("def f():\n    import ssl", ["2: import ssl"]),
        ("import time\ntime.struct_time", []),
    ],
)
def test_impurities_are_detected(text: str, found: list[str]) -> None:
    assert list(find_impurities(ast.parse(dedent(text)))) == found


@pytest.mark.parametrize(
    ("docstring", "expected"),
    [
        ("Sockets. I/O.", True),
        ("I/O, and hot.", True),
        ("Without I/O.", False),
        ("There is no I/O.", False),
        ("", False),
    ],
)
def test_io_declarations_are_recognized(docstring: str, expected: bool) -> None:
    assert says_io(docstring) is expected
