"""Writes a pytest project with one package per cell.

The exploration identifies a finding by its source line, or else by its key. Cells share neither, so the runs of one cell
cannot count for another.
"""

import ast
import shutil
from collections.abc import Sequence
from pathlib import Path
from string import Template

from tests.bench.verdicts.cells import Cell
from tests.bench.verdicts.clients import CLIENTS, ClientKind
from tests.bench.verdicts.hosts import HOSTS

_HERE = Path(__file__).parent
_NOT_IN_CLUSTER_PIPELINES = ("eval", "smove")
"""Commands that redis-py's cluster pipelines refuse."""

_CONFTEST = """import os

import pytest

pytest_plugins = ["recorder"]


@pytest.fixture(scope="session", autouse=True)
def configure_application({server}):
    os.environ["REDIS_URL"] = {server}.url
"""

_CLIENT_FIXTURE = """
@pytest.fixture
def client():
    with connect() as client:
        yield client
"""

_ASYNC_CLIENT_FIXTURE = """
@pytest.fixture
async def client():
    async with connect_async() as client:
        yield client
"""


class _ThroughPipelines(ast.NodeTransformer):
    """Sends each command of a function through a pipeline."""

    def __init__(self, kind: ClientKind) -> None:
        self._kind = kind

    def visit_Expr(self, node: ast.Expr) -> ast.Expr:
        """Convert a statement, which needs no reply."""
        value = self.visit(node.value)
        return ast.Expr(value.value if isinstance(value, ast.Subscript) else value)

    def visit_Await(self, node: ast.Await) -> ast.expr:
        """Convert `await client.get(key)` to `(await client.pipeline().get(key).execute())[0]`."""
        command = ast.unparse(node.value).removeprefix("client.")
        if self._kind.is_cluster and command.partition("(")[0] in _NOT_IN_CLUSTER_PIPELINES:
            return node
        return ast.parse(f"(await client.pipeline().{command}.execute())[0]", mode="eval").body


class _WithoutAwait(ast.NodeTransformer):
    """Removes each `await`."""

    def visit_Await(self, node: ast.Await) -> ast.expr:
        """Return the awaited expression."""
        return self.visit(node.value)


def _format_function(function: ast.AsyncFunctionDef, *, is_async: bool) -> str:
    """Return the source of `function`, or that of its synchronous form."""
    if is_async:
        return ast.unparse(function)
    return ast.unparse(_WithoutAwait().visit(function)).removeprefix("async ")


def _join(*parts: str) -> str:
    """Return the text of a module that consists of `parts`."""
    return "\n\n\n".join(part.strip() for part in parts) + "\n"


def _build_files(cell: Cell) -> dict[str, str]:
    """Return the text of each file in the package of `cell`, by name."""
    host = HOSTS[cell.host]
    kind = CLIENTS[cell.client]
    source = (_HERE / "applications" / f"{cell.bug.replace('-', '_')}.py").read_text(encoding="utf-8")
    source = source.replace('"app:', f'"{cell.key_prefix}:')
    header = source.partition("async def ")[0]
    statements = ast.parse(source).body
    functions = {each.name.partition("_")[0]: each for each in statements if isinstance(each, ast.AsyncFunctionDef)}

    function = functions[cell.form]
    function.name = function.name.removeprefix(f"{cell.form}_")
    if kind.uses_pipelines:
        function = _ThroughPipelines(kind).visit(function)

    test = functions["check"]
    test.name = test.name.replace("check_", "test_", 1)
    constants = sorted({node.id for node in ast.walk(test) if isinstance(node, ast.Name) and node.id.isupper()})
    connect = "connect_async" if host.has_async_test else "connect"
    files = {
        "__init__.py": "",
        "application.py": _join(header, _format_function(function, is_async=host.is_async)),
        "connection.py": _join(kind.format_module()),
        "test_application.py": _join(
            f"import pytest\n\nfrom .application import {', '.join(constants)}\nfrom .connection import {connect}",
            Template(host.fixture).substitute(function=function.name),
            _ASYNC_CLIENT_FIXTURE if host.has_async_test else _CLIENT_FIXTURE,
            _format_function(test, is_async=host.has_async_test),
        ),
    }
    if host.module:
        files["host.py"] = _join(Template(host.module).substitute(function=function.name))
    return files


def write_project(directory: Path, cells: Sequence[Cell]) -> None:
    """Create `directory` with the packages of `cells`, which must either all use a cluster or all use one server."""
    directory.mkdir(parents=True)
    server = "redis_cluster_proc" if CLIENTS[cells[0].client].is_cluster else "redis_node_proc"
    (directory / "pytest.ini").write_text("[pytest]\nasyncio_mode = auto\nasyncio_default_fixture_loop_scope = function\n")
    (directory / "conftest.py").write_text(_CONFTEST.format(server=server))
    shutil.copy(_HERE / "recorder.py", directory)
    for cell in cells:
        (directory / cell.name).mkdir()
        for name, text in _build_files(cell).items():
            (directory / cell.name / name).write_text(text, encoding="utf-8")
