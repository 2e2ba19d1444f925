"""Limits on file and function length, and checks for missing docstrings, stubs and clashing class names."""

import ast
import io
import re
import tokenize
from collections import Counter

import pytest

from tests.support.sources import Source, is_stub, sources, walk

FILE_LINES_MAX = 800
"""A backstop, not a target: split a file when it holds more than one concept."""
FUNCTION_LINES_MAX = 70

LONGER_FILES: dict[str, str] = {}
"""Modules that may be longer, each with the reason."""

LONGER_FUNCTIONS: dict[str, str] = {}
"""Functions that may be longer ("module:name"), each with the reason."""

EMPTY_BODIES = {
    "hashslot.admin.reporter:report": "The plain reporter shows nothing.",
    "hashslot.admin.reporter:report_moves": "The plain reporter shows nothing.",
    "hashslot.admin.reporter:report_layout": "The plain reporter shows nothing.",
    "hashslot.admin.reporter:report_loads": "The plain reporter shows nothing.",
    "hashslot.admin.reporter:report_repairs": "The plain reporter shows nothing.",
    "hashslot.admin.reporter:report_problems": "The plain reporter shows nothing.",
    "hashslot.admin.byte_progress:ignore_progress": "A short pass over a file shows no progress.",
    "hashslot.node.net.faults.dropped_connections:resume_reading": "A dropped connection has no input.",
    "hashslot.node.net.faults.dropped_connections:write": "A dropped connection loses its output.",
    "hashslot.node.memory.eviction:begin_round": "The Python engine's search for a key to evict has no rounds.",
    "hashslot.node.memory.key_access:tick": "The Python engine's access records have no clock.",
    "hashslot.node.memory.native_memory:forget": "A native access record is part of its key.",
    "hashslot.node.memory.native_memory:swap": "A native access record is part of its key.",
    "hashslot.node.memory.native_memory:recheck_documents": "The native allocator counts each change by itself.",
    "hashslot.node.net.faults.interrupted_transport:pause_reading": "The socket has been closed.",
    "hashslot.node.net.faults.interrupted_transport:set_protocol": "The socket has been closed.",
    "hashslot.node.net.faults.interrupted_transport:set_write_buffer_limits": "The socket has been closed.",
    "hashslot.node.net.faults.interrupted_transport:write": "The socket has been closed.",
}
"""Functions that do nothing, each with the reason."""

UNFINISHED_MARKERS = re.compile(r"\b(TODO|FIXME|XXX|HACK)\b")


def count_lines(function: ast.FunctionDef | ast.AsyncFunctionDef) -> int:
    assert function.end_lineno is not None
    return function.end_lineno - function.lineno + 1


def find_unfinished_work(text: str) -> list[str]:
    """Return markers of unfinished work in comments and strings, and each `raise NotImplementedError`."""
    if not UNFINISHED_MARKERS.search(text) and "NotImplemented" not in text:
        return []
    found = [
        f"{token.start[0]}: {token.string.strip()[:80]}"
        for token in tokenize.generate_tokens(io.StringIO(text).readline)
        if token.type in (tokenize.COMMENT, tokenize.STRING) and UNFINISHED_MARKERS.search(token.string)
    ]
    for node in ast.walk(ast.parse(text)):
        if isinstance(node, ast.Raise) and node.exc is not None and "NotImplemented" in ast.unparse(node.exc):
            found.append(f"{node.lineno}: {ast.unparse(node)}")
    return found


def _find_protocol_nodes(source: Source) -> set[ast.AST]:
    """Return the AST nodes inside Protocol classes, whose methods have no bodies."""
    return {
        inner
        for node in walk(source.tree)
        if isinstance(node, ast.ClassDef) and any("Protocol" in ast.unparse(base) for base in node.bases)
        for inner in ast.walk(node)
    }


def test_source_files_are_found() -> None:
    assert len(sources()) > 40


def test_files_are_short() -> None:
    long = {source.name: source.text.count("\n") for source in sources() if source.text.count("\n") > FILE_LINES_MAX}
    assert long.keys() == LONGER_FILES.keys(), f"longer than {FILE_LINES_MAX} lines: {long}"


def test_functions_are_short() -> None:
    long = {
        f"{source.name}:{function.name}": count_lines(function)
        for source in sources()
        for function in source.functions()
        if count_lines(function) > FUNCTION_LINES_MAX
    }
    assert long.keys() == LONGER_FUNCTIONS.keys(), f"longer than {FUNCTION_LINES_MAX} lines: {long}"


def test_no_two_classes_share_a_name() -> None:
    names = Counter(node.name for source in sources() for node in source.tree.body if isinstance(node, ast.ClassDef))
    assert [name for name, count in names.items() if count > 1] == []


def test_every_module_has_a_docstring() -> None:
    wrong = [source.name for source in sources() if len(source.docstring) < 10]
    assert not wrong, wrong


def test_source_has_no_todo_markers() -> None:
    wrong = [f"{source.path}:{finding}" for source in sources() for finding in find_unfinished_work(source.text)]
    assert not wrong, "\n".join(wrong)


def test_no_function_is_a_stub() -> None:
    empty = set()
    for source in sources():
        protocol_nodes = _find_protocol_nodes(source)
        empty |= {
            f"{source.name}:{function.name}"
            for function in source.functions()
            if function not in protocol_nodes and is_stub(function.body) and not _is_abstract(function)
        }
    assert empty == EMPTY_BODIES.keys()


def _is_abstract(function: ast.FunctionDef | ast.AsyncFunctionDef) -> bool:
    """Whether `function` needs no body: it is abstract, an overload, or a click group."""
    names = [ast.unparse(decorator).partition("(")[0].split(".")[-1] for decorator in function.decorator_list]
    return not {"abstractmethod", "overload", "group"}.isdisjoint(names)


# Tests of the checks above --------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("text", "count"),
    [
        ("# TODO: later\n", 1),
        ("x = 'FIXME'\n", 1),
        ("raise NotImplementedError('x')\n", 1),
        ("raise NotImplementedError\n", 1),
        ("todo = 1\n", 0),
        ("try:\n    f()\nexcept NotImplementedError:\n    g()\n", 0),
    ],
)
def test_unfinished_work_is_detected(text: str, count: int) -> None:
    assert len(find_unfinished_work(text)) == count


@pytest.mark.parametrize(
    ("body", "stub"),
    [
        ("pass", True),
        ("...", True),
        ("'doc'", True),
        ("return None", False),
        ("'doc'\n    return 1", False),
        ("f()", False),
    ],
)
def test_stubs_are_found(body: str, stub: bool) -> None:
    function = ast.parse(f"def f():\n    {body}\n").body[0]
    assert isinstance(function, ast.FunctionDef)
    assert is_stub(function.body) is stub
