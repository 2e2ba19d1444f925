"""The native engine includes Python.h before any system header, and uses Python's public C API where one exists."""

import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.tools import ROOT

NATIVE = ROOT / "node" / "native"

PRIVATE = re.compile(
    r"\b(_Py\w+|_PY\w+|PyUnstable_\w+|Py_BUILD_CORE\w*|ob_[a-z]+|ma_[a-z]+|d_member|PyObject_VAR_HEAD"
    r"|Py(?:List|Tuple|Dict|Set|Bytes|ByteArray|Float|Long|Unicode|MemberDescr)Object)\b"
)
"""Private functions, and the structures and fields of built-in objects."""
COMMENT = re.compile(r"/\*.*?\*/", re.DOTALL)

WITHOUT_PUBLIC_API = {
    **{
        ("bridge/arguments.c", name): "No function refills a list or a bytes object, or narrows a bytearray."
        for name in ("PyListObject", "ob_item", "PyBytesObject", "ob_sval", "ob_shash", "PyByteArrayObject", "ob_start")
    },
    **{
        ("store/defrag_objects.c", name): "No function reallocates the storage of a list or dict, and a copy may reuse it."
        for name in ("PyListObject", "ob_item", "PyDictObject", "ma_keys", "ma_values")
    },
}


def find_private_uses(text: str) -> set[str]:
    """Return the private names in the source `text`, outside comments."""
    return set(PRIVATE.findall(COMMENT.sub("", text)))


def list_system_headers(path: Path, root: Path, seen: set[Path]) -> Iterator[str]:
    """Yield the system headers that the file at `path` includes, directly or not, in the compiler's order."""
    for bracket, name in re.findall(r'^\s*#\s*include ([<"])([^>"]+)', path.read_text(encoding="utf-8"), re.MULTILINE):
        if bracket == "<" or not (root / name).exists():
            yield name
        elif root / name not in seen:
            seen.add(root / name)
            yield from list_system_headers(root / name, root, seen)


def includes_python_late(path: Path, root: Path) -> bool:
    """Return whether the file at `path` includes Python.h after another system header."""
    headers = list(list_system_headers(path, root, set()))
    return "Python.h" in headers and headers[0] != "Python.h"


def test_python_h_comes_before_system_headers():
    """Python.h defines feature macros, such as _GNU_SOURCE, that change what the system headers declare."""
    sources = sorted(NATIVE.glob("*/*.c"))
    assert len(sources) > 30
    assert [str(path.relative_to(NATIVE)) for path in sources if includes_python_late(path, NATIVE)] == []


def test_private_api_is_used_only_where_no_public_one_exists():
    found = {
        (path.relative_to(NATIVE).as_posix(), name)
        for path in (*NATIVE.glob("*/*.[ch]"), *NATIVE.rglob("*.px[di]"), *NATIVE.glob("*.pyx"))
        for name in find_private_uses(path.read_text(encoding="utf-8"))
    }
    assert found == WITHOUT_PUBLIC_API.keys()


# Tests of the checks above --------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("text", "found"),
    [
        ("return _PyLong_FromByteArray(p);", {"_PyLong_FromByteArray"}),
        ("((PyFloatObject *)x)->ob_fval = 1;", {"PyFloatObject", "ob_fval"}),
        ("PyFloat_AS_DOUBLE(x); glob_match(); /* ob_item */", set()),
    ],
)
def test_private_uses_are_detected(text, found):
    assert find_private_uses(text) == found


@pytest.mark.parametrize(
    ("text", "is_late"),
    [
        ('#include <stdlib.h>\n#include "a.h"\n', True),
        ('#include "a.h"\n#include <stdlib.h>\n', False),
        ("#include <stdlib.h>\n", False),
    ],
)
def test_late_python_h_is_detected(tmp_path, text, is_late):
    (tmp_path / "a.h").write_text("#include <Python.h>\n")
    (tmp_path / "a.c").write_text(text)
    assert includes_python_late(tmp_path / "a.c", tmp_path) is is_late
