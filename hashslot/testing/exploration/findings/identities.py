"""Gives each finding an identity that is the same in every test and session. Performs I/O: reads source files.

A line number changes with each edit above it, and a key may be random. So a finding is identified by the function and the
text of the statement that has sent its request. Another statement of the same function is another finding.
If the statement is unknown, as for a request of another process, the masked key takes its place.

A failure also depends on the handler that has caught the client's error, so it includes a digest of that. If the handler
itself crashes, the request does not matter, and the crashing statement takes its place.
"""

import ast
import linecache
import re
from collections import Counter
from collections.abc import Container, Iterator
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple, get_args

from hashslot.testing.exploration.attribution.call_sites import LIBRARY_SEPARATOR, is_test_file
from hashslot.testing.exploration.attribution.syntax import parse_source
from hashslot.testing.exploration.containment.time_limit import has_hung
from hashslot.testing.exploration.faults import DEFAULT_FAULTS, FAILED_REQUEST_FAULTS, REPLY_FAULTS, ExploreOptions, Fault
from hashslot.testing.exploration.findings.handler_digests import digest_handler
from hashslot.testing.exploration.findings.key_masks import mask_key
from hashslot.testing.exploration.judging.effects import SideEffect
from hashslot.testing.exploration.judging.paired_writes import Damage
from hashslot.testing.exploration.judging.recoveries import Mistake
from hashslot.testing.exploration.points import KeyGeneralizer
from hashslot.testing.exploration.recording import Request, RunError, RunResult

SEPARATOR = " | "
_UNKNOWN_FUNCTION = "unknown"
_FAULTS_OF_WARNINGS = {
    "double write": Fault.LOST_REPLY,
    "missing TTL": Fault.DOWNTIME,
    **dict.fromkeys((*get_args(Damage), *get_args(Mistake)), Fault.FAILED_REQUEST),
}
_KEY_TEXT = re.compile(r"key (?P<prefix>[A-Za-z_.-]+:)?\S*")
"""The text of an unknown statement. No Python statement has this form, and neither has an entry of version 0.5."""
_SETTER_SEPARATOR = " from "
_QUALIFIERS = re.compile(
    r"(?P<caller> # for [^#']+::[\w.<>]+)?(?P<catcher> # caught in [^#']+::[\w.<>]+)?( # handler \w+)?$"
)
"""After a statement, the functions that have called its helper and caught its error, and the digest of that handler."""
_CRASH_SUFFIX = " in an error handler"
_ANY_COMMAND = "*"


class HandlerError(RunError):
    """An exception that a mistake has caused while a client's error was being handled."""


class Statement(NamedTuple):
    """A statement of the source. `function` is like `shop/cart.py::Cart.add`, and `text` is unique in that function."""

    function: str
    text: str

    def widen(self) -> Statement:
        """Return this statement with only the prefix of its key, such as `shop:*`. A known statement is unchanged."""
        return Statement(self.function, _widen_text(self.text))


class FindingId(NamedTuple):
    """The identity of a finding: what goes wrong, at which command of which statement."""

    function: str
    problem: str
    command: str
    text: str

    def __str__(self) -> str:
        """Format this finding as a line for the file of accepted findings."""
        return SEPARATOR.join(self)

    @property
    def statement(self) -> Statement:
        """The statement that sends the request, or that crashes."""
        return Statement(self.function, _QUALIFIERS.sub("", self.text))

    @property
    def is_handler_crash(self) -> bool:
        """Whether the statement has crashed while an error was being handled, whichever request has caused that error."""
        return self.command == _ANY_COMMAND

    def list_wider_entries(self) -> set[FindingId]:
        """Return the entries that released versions wrote for this finding.

        Version 0.6 wrote no digest, and named the catching function only for some faults. Version 0.5 wrote no callers
        either, and only the prefixes of keys.
        """
        kind, separator, setter = self.problem.partition(_SETTER_SEPARATOR)
        return {
            self._replace(text=_QUALIFIERS.sub(r"\g<caller>\g<catcher>", self.text)),
            self._replace(text=_QUALIFIERS.sub(r"\g<caller>", self.text)),
            self._replace(problem=kind + separator + _widen_text(setter), text=self.statement.widen().text),
        }

    def is_tested_by(self, options: ExploreOptions) -> bool:
        """Return whether an exploration with `options` injects the faults that show this problem."""
        if self.is_handler_crash:
            return set(DEFAULT_FAULTS) <= set(options.faults)
        for kind, fault in _FAULTS_OF_WARNINGS.items():
            if self.problem.startswith(kind):
                return fault in options.faults
        names = self.problem.rpartition(" after ")[2].split("+")
        return set(names) <= {fault.value for fault in options.faults} and (len(names) == 1 or options.pairs)


def _widen_text(text: str) -> str:
    """Return `shop:*` for the `text` of an unknown statement such as `key shop:views`, and any other text unchanged."""
    found = _KEY_TEXT.fullmatch(text)
    return f"{found['prefix'] or ''}*" if found else text


def _compare_keys(request: Request, other: Request) -> bytes:
    """Return the glob pattern for the key of `request`, given the request `other` for the same key in another run."""
    return KeyGeneralizer([other.arrived.key or b""]).choose(request.arrived.key)


def _name_by_key(request: Request, pattern: bytes = b"") -> Statement:
    """Return the placeholder for an unknown statement that has sent `request`. `pattern` is as for `mask_key`."""
    return Statement(_UNKNOWN_FUNCTION, f"key {mask_key(request.arrived.key or b'', pattern)}")


def find_released_statement(request: Request, pattern: bytes = b"") -> Statement | None:
    """Return the placeholder for the statement of `request` if it is known now, but was unknown to version 0.5."""
    return _name_by_key(request, pattern) if request.call is not None and request.call.bypasses_pipeline else None


def classify_fault(fault: Fault, request: Request) -> Fault:
    """Return the simplest fault that has the same effect on the data as injecting `fault` at `request`.

    For example, a late reply to a write counts as a lost reply.
    """
    if fault in FAILED_REQUEST_FAULTS:
        return Fault.DOWNTIME
    if fault in REPLY_FAULTS and request.has_effect:
        return Fault.LOST_REPLY
    return Fault.CLOSED if fault in REPLY_FAULTS or fault is Fault.CRASH_BEFORE else fault


def has_wrong_result(run: RunResult) -> bool:
    """Return whether `run` has failed a check of the test, as opposed to hanging or crashing in the application.

    Any AssertionError counts, and so does any other exception whose location is a test file or is unknown.
    """
    if run.error is None or has_hung(run):
        return False
    name = Path(run.error.location.rpartition(":")[0]).name
    return run.error.kind == "AssertionError" or not name or is_test_file(name)


def has_handler_crashed(run: RunResult) -> bool:
    """Return whether `run` has failed by a mistake that the application has made while it handled the injected error."""
    return isinstance(run.error, HandlerError) and not has_wrong_result(run)


def name_problem(run: RunResult) -> str:
    """Return the problem of the failed `run` as an accepted finding names it, such as "KeyError after downtime"."""
    assert run.error is not None
    # One test notices a lost message by an assertion, and another by waiting for ever.
    problem = "failure" if has_hung(run) or has_wrong_result(run) else run.error.kind
    faults = "+".join(classify_fault(each.fault, each.request).value for each in run.recording.fired)
    return f"{problem} after {faults}"


class SourceIndex:
    """The statements of a project's files."""

    def __init__(self, root: Path | None = None, kept: Container[FindingId] = frozenset()) -> None:
        """Create an empty cache of the statements in source files, for finding the one that sent a request.

        Files are named relative to `root`, by default the current directory. A finding that is in `kept` with the
        identity that a released version gave it keeps that identity.
        """
        self._kept = kept
        self._directory = Path.cwd()
        self._root = root or self._directory
        self._files: dict[str, dict[int, Statement]] = {}
        self._sources: dict[str, str] = {}

    def identify_effect(self, effect: SideEffect) -> FindingId:
        """Return an ID, stable across tests, for the warning about `effect`.

        If a later request is missing, such as the one that sets a TTL, the ID also names its statement.
        """
        request, other = effect.request, effect.other
        if not effect.lacks_request:
            return self._identify(effect.kind, request, effect.run.plan.injections[0].breakpoint.pattern, effect.handler)
        is_one_key = effect.kind in ("missing TTL", "leaked lock")
        missing = self.find_statement(other, _compare_keys(other, request) if is_one_key else b"")
        problem = effect.kind + _SETTER_SEPARATOR + missing.text.replace("|", "/")
        return self._identify(problem, request, _compare_keys(request, other) if is_one_key else b"")

    def identify_failure(self, run: RunResult) -> FindingId | None:
        """Return an ID for the failure in `run` that is stable across tests, made of its error, faults and statement.

        Returns None if the run passed, had no fault, or merely raised the injected error.
        """
        fired = run.recording.fired
        if run.error is None or run.has_raised_injected_error or not fired:
            return None
        pattern = run.plan.injections[len(fired) - 1].breakpoint.pattern
        identity = self._identify(name_problem(run), fired[-1].request, pattern, run.recording.handler)
        if has_handler_crashed(run) and (statement := self._look_up(run.error.location)):
            crash = FindingId(statement.function, run.error.kind + _CRASH_SUFFIX, _ANY_COMMAND, statement.text)
            return identity if identity in self._kept and crash not in self._kept else crash
        if self._look_up(run.recording.last_handler):
            path, _, line = run.recording.last_handler.rpartition(":")
            if digest := digest_handler(self._sources[path], int(line)):
                return identity._replace(text=f"{identity.text} # handler {digest}")
        return identity

    def _identify(self, problem: str, request: Request, pattern: bytes, handler: str = "") -> FindingId:
        """Build the `FindingId` for `problem` from the command of `request` and the source statement that sent it.

        It also names the functions of a helper's caller and of the location `handler`, if they are other ones.
        """
        command = request.arrived.command.upper().replace("|", " ")
        if released := find_released_statement(request, pattern):
            identity = FindingId(released.function, problem, command, released.text)
            if identity in self._kept:
                return identity
        function, text = self.find_statement(request, pattern)
        named = {function}
        for role, location in (("for", request.call.caller if request.call else ""), ("caught in", handler)):
            if (other := self._look_up(location)) and other.function not in named:
                named.add(other.function)
                text += f" # {role} {other.function}"
        return FindingId(function, problem, command, text)

    def _look_up(self, location: str) -> Statement | None:
        """Return the statement at `location`, which is a file and a line, or None."""
        path, _, line = location.rpartition(":")
        return self._index_file(path).get(int(line)) if line.isdecimal() else None

    def find_statement(self, request: Request, pattern: bytes = b"") -> Statement:
        """Return the statement in the application's source code that sent `request`.

        If that is unknown, return a placeholder named after the request's key. `pattern` is as for `mask_key`.
        """
        if request.call is not None and (statement := self._look_up(request.call.site.partition(LIBRARY_SEPARATOR)[0])):
            return statement
        return _name_by_key(request, pattern)

    def is_removed(self, statement: Statement) -> bool:
        """Return whether `statement`, which a finding refers to, is no longer in its Python source file."""
        path = statement.function.partition("::")[0]
        if (self._root / path).is_file():
            path = str(self._root / path)
        return statement.function != _UNKNOWN_FUNCTION and statement not in self._index_file(path).values()

    def _index_file(self, path: str) -> dict[int, Statement]:
        """Parse the Python file `path`, and return its statements by line number, or {} if it is unreadable.

        `path` has the form used in `Call.site`. The result is cached.
        """
        if path not in self._files:
            self._files[path] = {}
            own = self._directory / path
            name = own.relative_to(self._root) if own.is_file() and own.is_relative_to(self._root) else Path(path)
            # linecache finds an installed file on the import path.
            source = "".join(linecache.updatecache(str(own) if own.is_file() else path))
            self._sources[path] = source
            with suppress(SyntaxError, ValueError):
                self._files[path] = index_statements(name.as_posix(), source)
        return self._files[path]


def index_statements(name: str, source: str) -> dict[int, Statement]:
    """Return the innermost statement at each line of `source`, the content of the file `name`.

    Statements that begin on one line are joined, because any of them may have sent a request from that line.
    """
    statements, counts = {}, Counter[tuple[str, str]]()
    texts_by_line: dict[int, list[str]] = {}
    for scope, node in _walk_statements(parse_source(source), ()):
        function = f"{name}::{'.'.join(scope) or '<module>'}"
        text = ast.unparse(node).partition("\n")[0].replace('"', "'").strip()  # The quotes depend on Python's version.
        texts_by_line.setdefault(node.lineno, []).append(text)
        text = " ".join(texts_by_line[node.lineno])
        counts[function, text] += 1
        if (number := counts[function, text]) > 1:
            text += f" #{number}"
        for line in range(node.lineno, (node.end_lineno or node.lineno) + 1):
            statements[line] = Statement(function, text)
    return statements


def _walk_statements(parent: ast.AST, scope: tuple[str, ...]) -> Iterator[tuple[tuple[str, ...], ast.stmt]]:
    """Yield the statements below `parent`, outer ones first, each with the names of its classes and functions."""
    for node in ast.iter_child_nodes(parent):
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef):
            yield from _walk_statements(node, (*scope, node.name))
        elif not isinstance(node, ast.expr):
            if isinstance(node, ast.stmt):
                yield scope, node
            yield from _walk_statements(node, scope)
