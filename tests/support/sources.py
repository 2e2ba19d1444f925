"""The source files of the package, read and parsed once."""

import ast
import os
import re
from dataclasses import dataclass
from functools import cache, cached_property
from pathlib import Path

from tests.support.tools import ROOT

LAYERS = ("gossip", "cluster", "node")


@dataclass(frozen=True)
class Source:
    """One Python module of the package."""

    path: Path

    @property
    def name(self) -> str:
        """The import name, such as "hashslot.node.engine.executor"."""
        parts = self.path.relative_to(ROOT).with_suffix("").parts
        return ".".join(parts if parts[0] == "hashslot" else ("hashslot", *parts)).removesuffix(".__init__")

    @property
    def layer(self) -> str:
        """The top-level directory: one of `LAYERS`, or "hashslot"."""
        return self.path.relative_to(ROOT).parts[0]

    @cached_property
    def text(self) -> str:
        return self.path.read_text(encoding="utf-8")

    @cached_property
    def tree(self) -> ast.Module:
        return ast.parse(self.text, self.name)

    @property
    def docstring(self) -> str:
        return ast.get_docstring(self.tree) or ""

    @property
    def does_io(self) -> bool:
        """Whether the module's docstring declares I/O."""
        return says_io(self.docstring)

    def functions(self) -> list[ast.FunctionDef | ast.AsyncFunctionDef]:
        return [node for node in walk(self.tree) if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)]


@cache
def walk(tree: ast.AST) -> list[ast.AST]:
    """Return all nodes of a module's syntax tree. Many checks visit the same trees."""
    return list(ast.walk(tree))


def says_io(docstring: str) -> bool:
    """Return whether a docstring mentions I/O other than to deny it."""
    return re.search(r"(?<!no )(?<!without )\bI/O\b", docstring, re.IGNORECASE) is not None


@cache
def sources() -> tuple[Source, ...]:
    """Return every module of the package. `os.walk` does not follow the links in `hashslot/`, so each appears once."""
    directories = [entry for top in (*LAYERS, "hashslot") for entry in os.walk(ROOT / top)]
    paths = [Path(directory, name) for directory, _, names in directories for name in names if name.endswith(".py")]
    return tuple(Source(path) for path in sorted(paths))


def sources_in(layer: str) -> list[Source]:
    return [source for source in sources() if source.layer == layer]


def is_stub(body: list[ast.stmt]) -> bool:
    """Whether a function's body does nothing: a docstring at most, `pass` or `...`."""
    rest = [
        statement
        for statement in body
        if not (isinstance(statement, ast.Expr) and isinstance(statement.value, ast.Constant))
    ]
    return all(isinstance(statement, ast.Pass) for statement in rest)
