"""The tests of a module are at its path, and tests share code only through `tests/support`."""

import re

from tests.support.tools import ROOT

TESTS = ROOT / "tests"
NOT_MIRRORS = ("bench", "conventions", "support", "system", "deploy/containers")
MODULES = [path for path in TESTS.rglob("*.py") if (path.parent / "__init__.py").exists()]
_IMPORT = re.compile(r"^\s*(?:from|import) (tests[\w.]*)(?: import (\w+))?", re.MULTILINE)


def find_forbidden_imports(package, text):
    """Return the modules that `text`, a module of `package`, must not import from the tests."""
    forbidden = []
    for module, name in _IMPORT.findall(text):
        parent, _, leaf = (f"{module}.{name}" if module == package else module).rpartition(".")
        is_own_helper = parent == package and not leaf.startswith(("test_", "conftest"))
        if not (is_own_helper or f"{module}.".startswith("tests.support.")):
            forbidden.append(f"{parent}.{leaf}")
    return forbidden


def test_every_test_directory_mirrors_a_source_directory():
    directories = {path.parent.relative_to(TESTS) for path in MODULES}
    mirrors = [directory for directory in directories if not directory.as_posix().startswith(NOT_MIRRORS)]
    assert len(mirrors) > 20
    assert [directory for directory in mirrors if not (ROOT / directory).is_dir()] == []


def test_tests_import_only_shared_code_and_the_helpers_beside_them():
    packages = {path: ".".join(path.parent.relative_to(ROOT).parts) for path in MODULES}
    found = {path: find_forbidden_imports(package, path.read_text(encoding="utf-8")) for path, package in packages.items()}
    assert {path: modules for path, modules in found.items() if modules} == {}


def test_forbidden_imports_are_detected():
    allowed = ["tests.support.harness import Harness", "tests.support import tools", "tests.a.model import run"]
    forbidden = ["tests.a.test_b import x", "tests.a import test_b", "tests.a.conftest import x", "tests.b.model import run"]
    found = find_forbidden_imports("tests.a", "\n".join(f"from {line}" for line in allowed + forbidden))
    assert found == ["tests.a.test_b", "tests.a.test_b", "tests.a.conftest", "tests.b.model"]
