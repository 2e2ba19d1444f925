"""A copy of what storms run, compiled by mypyc: the same storms in a fraction of the time, for long series.

Two things are spelled out in the copy, since mypyc can not see through them: constants are marked `Final`, and a msgspec
`Struct` becomes a class with the methods that msgspec would give it. No rule is touched.
"""

from __future__ import annotations

import ast
import hashlib
import shutil
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).parents[2]
COPIED = ("gossip", "cluster", "node", "tests/simulation")
COMPILED = {
    "gossip": "detector events hearsay ids machine members messages outbox pings proof watch",
    "cluster": "claims contact core elections epochs events failover health lease machine manual_failover "
    "left_behind replica_migration restarts roles settings slotmap state voting",
    "node/engine": "gate",
    "node/simulation": "network nodes serving world",
    "tests/simulation": "storm storm_nodes world",
}
"""By folder: the modules in which a storm spends its time."""

_REPLACE = """
from typing import Any

def replace(old: Any, /, **changes: Any) -> Any:
    return type(old)(**{name: getattr(old, name) for name in old.__match_args__} | changes)
"""
_SETUP = """
import sys
from mypyc.build import mypycify
from setuptools import setup

# mypyc leaves out what mypy takes for unreachable, which it is not where a call has changed an attribute.
options = ["--follow-imports=silent", "--warn-unreachable"]
modules = mypycify([*options, *sys.argv[1:]], opt_level="1", debug_level="0", multi_file=True)
setup(ext_modules=modules, packages=[], script_args=["build_ext", "--inplace"])
"""


def _generate_struct_methods(name: str, fields: list[ast.AnnAssign], options: dict[str | None, object]) -> str:
    """What msgspec makes of a Struct's fields."""
    names = tuple(ast.unparse(one.target) for one in fields)
    parameters, lines = ["self"], ["pass"]
    for field, one in zip(names, fields, strict=True):
        kind, value = ast.unparse(one.annotation), field
        match one.value:
            case None:
                parameters.append(f"{field}: {kind}")
            case ast.Call(keywords=[ast.keyword("default_factory", factory)]):
                parameters.append(f"{field}: {kind} | None = None")
                value = f"({ast.unparse(factory)})() if {field} is None else {field}"
            case default:
                parameters.append(f"{field}: {kind} = {ast.unparse(default)}")
        lines.append(f"self.{field}: {kind} = {value}")
    text = f"__match_args__: Final = {names}\ndef __init__({', '.join(parameters)}) -> None: {'; '.join(lines)}\n"
    if options.get("eq", True):
        same = "".join(f" and self.{field} == other.{field}" for field in names)
        text += f"def __eq__(self, other: object) -> bool: return self is other or isinstance(other, {name}){same}\n"
    if options.get("frozen"):
        text += f"def __hash__(self) -> int: return hash(({''.join(f'self.{field}, ' for field in names)}))\n"
    return text


def _prepare_for_mypyc(source: str) -> str:
    """A module as mypyc is to see it."""
    body: list[ast.stmt] = []
    for statement in ast.parse(source).body:
        body.append(statement)
        match statement:
            case ast.ImportFrom(module="__future__"):
                body += ast.parse("from typing import Final").body
            case ast.Assign(targets=[ast.Name(name)]) if name.isupper() and name != "SLOT_COUNT":
                # Of that one mypyc would work out 1 << 16384, and fail to write it down.
                body[-1:] = ast.parse(f"{name}: Final = {ast.unparse(statement.value)}").body
            case ast.ClassDef(bases=[ast.Name("Struct" | "NamedTuple")]):
                fields = [one for one in statement.body if isinstance(one, ast.AnnAssign)]
                options = {one.arg: ast.literal_eval(one.value) for one in statement.keywords}
                methods = ast.parse(_generate_struct_methods(statement.name, fields, options)).body
                statement.body = [one for one in statement.body if one not in fields] + methods
                statement.bases, statement.keywords = [], []
    return ast.unparse(ast.Module(body, []))


def build() -> Path:
    """The folder to import the copy from. It is made when a source has changed, which takes some minutes."""
    paths = [ROOT / "tests/__init__.py", *(path for folder in COPIED for path in (ROOT / folder).rglob("*.py"))]
    sources = {
        path.relative_to(ROOT).as_posix(): path.read_text().replace("from msgspec.structs import", "from structs import")
        for path in paths
    }
    names = [f"{folder}/{module}.py" for folder, modules in COMPILED.items() for module in modules.split()]
    compiled = {name: _prepare_for_mypyc(sources[name]) for name in names}
    copy = ROOT / "build/storms" / sys.implementation.cache_tag
    made = copy / hashlib.sha256(repr(compiled).encode()).hexdigest()
    if not made.exists():
        shutil.rmtree(copy, ignore_errors=True)
    for name, text in (sources | compiled | {"structs.py": _REPLACE, "mypy.ini": "[mypy]"}).items():
        (copy / name).parent.mkdir(parents=True, exist_ok=True)
        (copy / name).write_text(text)
    if not made.exists():
        done = subprocess.run([sys.executable, "-c", _SETUP, *names], cwd=copy, capture_output=True, text=True)
        if done.returncode:
            sys.exit(f"{done.stdout}{done.stderr}\nThe storms can not be compiled; they run without --compiled, too.")
        made.touch()
    return copy
