"""Imports point from node to cluster to gossip, and pure modules use no clock, randomness, socket or file."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator
from textwrap import dedent

import pytest

from tests.conventions.sources import LAYERS, says_io, sources, sources_in

MAY_IMPORT = {"gossip": ("gossip",), "cluster": ("gossip", "cluster"), "node": LAYERS}
OUR_PACKAGES = {*LAYERS, "tests", "deploy", "hashslot"}
RELEASED_ALIAS = ("hashslot.cluster", "hashslot")
"""The one upward import, which keeps `from hashslot.cluster import Cluster` working."""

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


def imported(tree: ast.Module) -> Iterator[tuple[int, str]]:
    """Line and full name of every module imported anywhere in a file, for type checking only included."""
    for one in ast.walk(tree):
        if isinstance(one, ast.Import):
            yield from ((one.lineno, alias.name) for alias in one.names)
        elif isinstance(one, ast.ImportFrom):
            yield one.lineno, "." * one.level + (one.module or "")


def impurities(tree: ast.Module) -> Iterator[str]:
    """Yield each use of I/O, a clock or randomness, as "line: what"."""
    for line, name in imported(tree):
        if name.partition(".")[0] in IO_MODULES:
            yield f"{line}: import {name}"
    for one in ast.walk(tree):
        if isinstance(one, ast.ImportFrom) and one.module in ("time", "random"):
            banned = CLOCKS if one.module == "time" else RANDOM_FUNCTIONS
            yield from (f"{one.lineno}: {one.module}.{alias.name}" for alias in one.names if alias.name in banned)
        if isinstance(one, ast.Attribute) and isinstance(one.value, ast.Name):
            if one.value.id == "time" and one.attr in CLOCKS:
                yield f"{one.lineno}: time.{one.attr}"
            if (
                one.value.id == "random"
                and one.attr in RANDOM_FUNCTIONS | {"Random", "SystemRandom"}
                and _is_module(tree, "random")
            ):
                yield f"{one.lineno}: random.{one.attr}"
            if (one.value.id, one.attr) in (
                ("os", "urandom"),
                ("uuid", "uuid4"),
                ("datetime", "now"),
                ("date", "today"),
            ):
                yield f"{one.lineno}: {one.value.id}.{one.attr}"
        if isinstance(one, ast.Call) and isinstance(one.func, ast.Name) and one.func.id in ("open", "print", "input"):
            yield f"{one.lineno}: {one.func.id}()"
        if isinstance(one, ast.Call) and isinstance(one.func, ast.Attribute) and one.func.attr in _FILE_METHODS:
            yield f"{one.lineno}: .{one.func.attr}()"


_FILE_METHODS = {"read_text", "read_bytes", "write_text", "write_bytes", "unlink", "mkdir", "fsync"}


def _is_module(tree: ast.Module, name: str) -> bool:
    """Whether `name` is the imported module, not an argument of that name."""
    return any(isinstance(one, ast.Import) and any(alias.name == name for alias in one.names) for one in ast.walk(tree))


@pytest.mark.parametrize("name", LAYERS)
def test_imports_point_down(name: str) -> None:
    allowed = tuple(f"hashslot.{layer}." for layer in MAY_IMPORT[name])
    wrong = [
        f"{source.path}:{line} imports {module}"
        for source in sources_in(name)
        for line, module in imported(source.tree)
        if module.partition(".")[0] in {"", *OUR_PACKAGES}
        and not f"{module}.".startswith(allowed)
        and (source.name, module) != RELEASED_ALIAS
    ]
    assert not wrong, "\n".join(wrong)


@pytest.mark.parametrize("name", ["gossip", "cluster"])
def test_gossip_and_cluster_do_no_io(name: str) -> None:
    wrong = [f"{source.path}:{what}" for source in sources_in(name) for what in impurities(source.tree)]
    assert not wrong, "\n".join(wrong)
    assert sources_in(name), f"no module in {name}/"


def test_node_modules_do_io_only_if_their_docstring_says_so() -> None:
    wrong = [
        f"{source.path}:{what}" for source in sources_in("node") if not source.does_io for what in impurities(source.tree)
    ]
    assert not wrong, "these need `I/O` in their module's docstring, or another way:\n" + "\n".join(wrong)


def test_no_module_edits_sys_path_or_sys_modules() -> None:
    assert [source.name for source in sources() if re.search(r"\bsys\.(path|modules)\b", _code_of(source.tree))] == []


def _code_of(tree: ast.Module) -> str:
    """Return a module's attribute accesses as text, without its comments and docstrings."""
    return " ".join(ast.unparse(node) for node in ast.walk(tree) if isinstance(node, ast.Attribute))


def test_hot_modules_have_no_coroutines() -> None:
    hot = [one for one in sources() if one.docstring and ("Hot" in one.docstring or "hot" in one.docstring.split("\n")[0])]
    assert len(hot) >= 2
    wrong = [
        f"{source.path}:{one.lineno}"
        for source in hot
        for one in ast.walk(source.tree)
        if isinstance(one, ast.AsyncFunctionDef | ast.Await)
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
    assert list(impurities(ast.parse(dedent(text)))) == found


@pytest.mark.parametrize(
    ("said", "expected"),
    [
        ("Sockets. I/O.", True),
        ("I/O, and hot.", True),
        ("Without I/O.", False),
        ("There is no I/O.", False),
        ("", False),
    ],
)
def test_io_declarations_are_recognized(said: str, expected: bool) -> None:
    assert says_io(said) is expected
