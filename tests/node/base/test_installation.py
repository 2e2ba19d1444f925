"""A running node needs none of its installed files, and leaves little work for first requests."""

import ast
import os
import py_compile
import shutil
import subprocess
import sys
from contextlib import contextmanager
from glob import glob
from importlib.util import find_spec, module_from_spec
from pathlib import Path
from types import ModuleType
from zipfile import ZipFile

import pytest

from hashslot.node.base.installation import LIBRARIES, PACKAGES, PinnedModules
from tests.support.first_requests import FIRST_REQUESTS
from tests.support.processes.ports import free_port
from tests.support.processes.server_run import client_of
from tests.support.tools import ROOT

_LOG_IMPORT_WORK = """
import sys
log = open("work", "a", buffering=1)

def audit(event, args):
    if event == "open" and str(args[0]).endswith((".py", ".pyc", ".lua")):
        print("read", args[0], file=log)
    elif event == "exec" and args[0].co_filename.endswith(".py"):
        print("run", args[0].co_filename, file=log)

sys.addaudithook(audit)
from hashslot.__main__ import main
main()
"""
_MODULES_PER_REQUEST_MAX = 30
"""`python -m tests.bench.time_to_usable` measures how long these requests take."""


@contextmanager
def run_server(directory, *arguments, **variables):
    """Run Python with `arguments` and a port, and yield a client as soon as the server is ready."""
    port = free_port()
    command = [sys.executable, *arguments, "--port", str(port)]
    with subprocess.Popen(command, cwd=directory, env=os.environ | variables, stdout=subprocess.PIPE, text=True) as server:
        try:
            assert any("Ready to accept" in line or "is ready" in line for line in server.stdout)
            with client_of(port) as client:
                client.response_callbacks.clear()
                yield client
        finally:
            server.terminate()
        assert "slow path" not in server.stdout.read()
    assert server.returncode == 0


def copy_installation(directory):
    """Copy hashslot and the libraries that it uses late to `directory`."""
    for name in ("hashslot", *LIBRARIES):
        origin = Path(find_spec(name.partition(".")[0]).origin)
        if origin.name == "__init__.py":
            shutil.copytree(origin.parent, directory / origin.parent.name)
        else:
            shutil.copy(origin, directory)


def replace_files(directory):
    """Put a file that cannot be loaded in place of each file in `directory`."""
    for path in list(filter(Path.is_file, directory.rglob("*"))):
        path.unlink()
        path.write_text("another version")


@pytest.mark.real
@pytest.mark.parametrize(
    ("command", "engine", "change"),
    [("node", "", shutil.rmtree), ("node", "0", replace_files), ("up --standalone --restart", "", replace_files)],
)
def test_node_serves_first_requests_after_its_installation_has_changed(tmp_path, command, engine, change):
    copy_installation(installed := tmp_path / "installed")
    with run_server(
        tmp_path, "-m", "hashslot", *command.split(), PYTHONPATH=str(installed), HASHSLOT_NATIVE=engine
    ) as client:
        change(installed)
        for requests in FIRST_REQUESTS.values():
            for request in requests:
                assert client.execute_command(*request), request


@pytest.mark.real
def test_first_requests_read_no_code_and_run_few_modules(tmp_path):
    counts = []
    with run_server(tmp_path, "-c", _LOG_IMPORT_WORK, "node") as client, open(tmp_path / "work") as log:
        assert "read " in log.read()
        for requests in FIRST_REQUESTS.values():
            for request in requests:
                client.execute_command(*request)
                work = log.readlines()
                assert all(line.startswith("run ") for line in work), work
                counts.append(len(work))
    assert 0 < max(counts) <= _MODULES_PER_REQUEST_MAX


def test_every_library_of_a_node_is_imported_at_startup():
    imported = set()
    for package in PACKAGES:
        for path in (ROOT / package.removeprefix("hashslot.")).rglob("*.py"):
            for statement in ast.walk(ast.parse(path.read_bytes())):
                if isinstance(statement, ast.Import | ast.ImportFrom):
                    imported.add(getattr(statement, "module", statement.names[0].name).partition(".")[0])
    always_imported = {"hashslot", "hiredis", "lzf", "msgspec", "uvloop"}
    assert imported - {*sys.stdlib_module_names, "_typeshed", *always_imported} == {
        name.partition(".")[0] for name in LIBRARIES
    }


@pytest.mark.parametrize("bytecode", ["missing", "outdated", "TIMESTAMP", "CHECKED_HASH"])
def test_module_is_imported_as_it_was_when_it_was_pinned(tmp_path, bytecode):
    source = tmp_path / "__init__.py"
    if bytecode == "outdated":
        source.write_text("def version(): return 'old'")
        py_compile.compile(source)
    source.write_text("def version(): return 'pinned'")
    if mode := py_compile.PycInvalidationMode.__members__.get(bytecode):
        py_compile.compile(source, dfile="/where/it/was/built.py", invalidation_mode=mode)
    finder = PinnedModules()
    finder.add_package("example", str(tmp_path))
    replace_files(tmp_path)
    module = module_from_spec(spec := finder.find_spec("example"))
    spec.loader.exec_module(module)
    assert module.version() == "pinned"
    assert module.__file__ == module.version.__code__.co_filename == str(source)


def test_modules_that_have_been_imported_are_not_pinned(tmp_path):
    for name in ("__init__", "early", "late"):
        (tmp_path / f"{name}.py").touch()
    package = ModuleType("example")
    package.early, package.late = ModuleType("example.early"), ModuleType("another.late")
    finder = PinnedModules()
    finder.add_package("example", str(tmp_path), package)
    assert list(filter(finder.find_spec, ["example", "example.early", "example.late"])) == ["example.late"]


def test_stray_files_are_not_pinned(tmp_path):
    (tmp_path / "__init__.py").touch()
    (tmp_path / "unfinished.py").write_text("def")
    (tmp_path / "removed.py").symlink_to("nowhere")
    finder = PinnedModules()
    finder.add_package("example", str(tmp_path))
    assert list(filter(finder.find_spec, ["example", "example.unfinished", "example.removed"])) == ["example"]


@pytest.mark.real
def test_node_starts_from_a_zip_archive(tmp_path):
    package = Path(find_spec("hashslot").origin).parent
    with ZipFile(archive := tmp_path / "hashslot.zip", "w") as zipped:
        for name in glob("hashslot/**/*.py", root_dir=package.parent, recursive=True):
            zipped.write(package.parent / name, name)
    with run_server(tmp_path, "-m", "hashslot", "node", PYTHONPATH=str(archive), HASHSLOT_NATIVE="0") as client:
        assert client.incr("a") == 1
