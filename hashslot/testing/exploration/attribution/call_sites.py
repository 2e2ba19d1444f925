"""Finds the line of the application that has sent a request, and its client's settings, for redis-py and valkey-py.

Their methods are wrapped only while a block is traced, and only to observe. The wrappers are plain functions, so for asyncio
they see the stack on which the coroutine is created, even if another task runs it.
"""

import functools
import os
import re
import sys
import traceback
from bisect import bisect_right
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from types import FrameType
from typing import Any

from hashslot.node.net.clock import ticks_ns
from hashslot.node.rehearse.recent_requests import RecentRequests, shorten_request
from hashslot.node.rehearse.trace import Arrived, CommandRan
from hashslot.testing.exploration.attribution.helper_functions import count_helpers
from hashslot.testing.exploration.attribution.origins import CallOrigin, find_origin
from hashslot.testing.exploration.attribution.syntax import CodeLine
from hashslot.testing.exploration.clients.client_patches import CLIENT_PACKAGES, Method, list_classes, wrap_methods
from hashslot.testing.exploration.clients.client_settings import read_retries, read_timeout_s

LIBRARY_SEPARATOR = ", through "
"""In `Call.site`, between the line of the application and that of a library."""
_TRANSPARENT_PACKAGES = frozenset((*CLIENT_PACKAGES, "hashslot", "opentelemetry", "wrapt"))
"""Their lines say nothing about the origin of a request."""
CLIENT_MODULES = ("client", "cluster", "asyncio.client", "asyncio.cluster")
_METHOD = "execute_command"
_RUNNER_PACKAGES = frozenset(("_pytest", "pluggy", "pytest_asyncio"))
_TEST_FILE = re.compile(r"(tests?(_.*)?|.*_tests?|conftest)\.py")
_TEST_DIRECTORIES = frozenset(("test", "tests"))
_pinned_directories: list[str] = []
_StackDescription = tuple[str, int, tuple[str, ...], tuple[CodeLine, ...]]
"""The attributes `site`, `stack_id`, `test_lines` and `application_lines` of a `Call`."""


@dataclass(slots=True)
class Call:
    """One call of a client's command.

    Attributes:
        site: The application's file and line, with those of a library between it and the client; "" if unknown.
        stack_id: Equal for the calls that one line makes in a loop.
        test_lines: The lines of test code on its stack.
        application_lines: The lines of the project on its stack, innermost first and without test code.
        timeout_s: The client's timeout; infinite if it has none, and None if unknown, as for an asyncio client without one.
        retries: How often the client repeats the command after a connection error; None if unknown.
        bypasses_pipeline: Whether a cluster's pipeline has passed the command directly to its strategy, as it does with DEL.
    """

    time_ns: int
    site: str
    stack_id: int
    test_lines: tuple[str, ...] = ()
    application_lines: tuple[CodeLine, ...] = ()
    timeout_s: float | None = None
    retries: int | None = None
    bypasses_pipeline: bool = False
    origin: CallOrigin = field(default_factory=find_origin)

    @property
    def operation(self) -> tuple[int, tuple[str, ...]]:
        """A value that is equal for the calls that one line of a test causes in one thread."""
        return self.origin.thread_id, self.test_lines

    @property
    def caller(self) -> str:
        """The location of the application's line that has chosen the request, if `site` is in a helper. Otherwise ""."""
        count = count_helpers(self.application_lines)
        if not 0 < count < len(self.application_lines):
            return ""
        line = self.application_lines[count]
        return format_location(line.path, line.number)

    @property
    def is_in_destructor(self) -> bool:
        """Whether a `__del__` method of the application has made this call, and so cannot pass an error on."""
        return any(line.code.co_name == "__del__" for line in self.application_lines)


def build_call_key(args: Sequence[bytes]) -> tuple[bytes, ...]:
    """Return the value by which a request with the arguments `args` is matched with its call."""
    name, *rest = shorten_request(list(args))
    return name.upper(), *rest


class CallLog:
    """The calls of all clients in this process."""

    def __init__(self, on_call: Callable[[tuple[bytes, ...], Call], None] | None = None) -> None:
        """Create an empty log of the application's calls to Redis clients. `on_call` gets each before it sends anything."""
        self._on_call = on_call
        self._calls: dict[tuple[bytes, ...], list[Call]] = {}
        self._stacks: dict[int, _StackDescription] = {}
        """By their IDs. Describing a stack takes longer than a request, and a loop repeats it thousands of times."""

    def find(self, request: Arrived | CommandRan) -> Call | None:
        """Return the client call that sent `request`: the latest earlier one with the same arguments, or None."""
        calls = self._calls.get(build_call_key(request.args), [])
        index = bisect_right(calls, request.time_ns, key=lambda call: call.time_ns)
        return calls[index - 1] if index else None

    def clear(self) -> None:
        """Discard all client calls that have been logged."""
        self._calls.clear()

    @contextmanager
    def observe(self) -> Iterator[None]:
        """Patch the Redis client libraries inside the context, to log each command with the source line that sends it."""
        is_active = True

        def wrap(owner: type, original: Method) -> Method:
            """Wrap `original`, the `execute_command` of the client class `owner`, so that each call is logged."""

            def log_and_call(client: object, /, *args: Any, **kwargs: Any) -> Any:
                """Log the command while `observe` is active, and call the client's original `execute_command`.

                An object may keep this wrapper after the context has ended.
                """
                if is_active and not _is_strategy(owner):
                    self._on_command(owner, client, args, kwargs)
                elif is_active and sys._getframe(1).f_code.co_name != _METHOD:
                    # A cluster's pipeline passes commands such as DEL to its strategy without its own `execute_command`.
                    self._on_command(owner, getattr(client, "_pipe", client), args, kwargs)
                return original(client, *args, **kwargs)

            return log_and_call

        try:
            with wrap_methods(list_classes(*CLIENT_MODULES), _METHOD, wrap):
                yield
        finally:
            is_active = False

    def _on_command(self, owner: type, client: object, args: Sequence[object], options: Mapping[str, object]) -> None:
        """Record that `client` is sending the command `args`, with the call's source location, timeout and retries.

        `owner` is the class whose `execute_command` was called.
        """
        encoded = [_encode_argument(arg) for arg in args[: RecentRequests.arguments_kept]]
        if not encoded or not (name := encoded[0].split()):
            return
        key = build_call_key([*name, *encoded[1:]])
        calls = self._calls.setdefault(key, [])
        if calls and owner.__name__ == "ClusterNode":
            return  # It passes on the call of a cluster client, which has the settings.
        settings = read_timeout_s(client, owner.__module__), read_retries(client, owner.__module__, options)
        calls.append(Call(ticks_ns(), *self._describe_current_stack(), *settings, bypasses_pipeline=_is_strategy(owner)))
        if self._on_call is not None:
            self._on_call(key, calls[-1])

    def _describe_current_stack(self) -> _StackDescription:
        """Return the description of the calling thread's stack, up to the runner of its test or task."""
        frames = []
        frame: FrameType | None = sys._getframe(2)  # This frame would refer to itself through the list.
        while frame is not None and not _is_runner(frame):
            frames.append(frame)
            frame = frame.f_back
        stack_id = hash(tuple([(each.f_code.co_filename, each.f_lineno, each.f_lasti) for each in frames]))
        if stack_id not in self._stacks:
            self._stacks[stack_id] = _describe_stack(frames, stack_id)
        return self._stacks[stack_id]


def _is_strategy(owner: type) -> bool:
    """Return whether `owner` is a class to which a cluster's pipeline passes its commands."""
    return owner.__name__.endswith("Strategy")


def _encode_argument(arg: object) -> bytes:
    """Return at least the beginning of `arg` as redis-py sends it by default."""
    if isinstance(arg, bytes | bytearray | memoryview):
        return bytes(arg[: RecentRequests.argument_bytes_kept])
    text = arg if isinstance(arg, str) else repr(arg) if isinstance(arg, int | float) else ""
    return text[: RecentRequests.argument_bytes_kept].encode(errors="replace")


def _describe_stack(frames: Sequence[FrameType], stack_id: int) -> _StackDescription:
    """Describe the stack `frames`, which starts with the innermost frame.

    A subclass's `execute_command` is the same line for all requests, so it is used as the location only if the stack has
    no other application or library code.
    """
    own = library = override = ""
    test_lines = []
    application_lines = []
    for frame in frames:
        path = frame.f_code.co_filename
        if own and is_test_code(path):
            test_lines.append(_format_frame(frame))
        if not own and _get_package(frame) not in _TRANSPARENT_PACKAGES:
            if frame.f_code.co_name == _METHOD:
                override = _format_frame(frame)
            elif is_application_file(path):
                own = _format_frame(frame)
            elif not library and _is_installed(path):
                library = _format_frame(frame)
        if own and is_application_file(path) and not is_test_code(path) and _get_package(frame) not in _TRANSPARENT_PACKAGES:
            application_lines.append(CodeLine(path, frame.f_lineno, frame.f_code))
    if not test_lines and is_test_code(own.rpartition(":")[0]):
        test_lines.append(own)
    site = LIBRARY_SEPARATOR.join(filter(None, (own, library))) or override
    return site, stack_id, tuple(test_lines), tuple(application_lines)


def is_called_by_application() -> bool:
    """Return whether the project's innermost line on the current stack is outside its test code."""
    for frame, _ in traceback.walk_stack(sys._getframe()):
        if _is_runner(frame):
            break
        if _get_package(frame) not in _TRANSPARENT_PACKAGES and is_application_file(frame.f_code.co_filename):
            return not is_test_code(frame.f_code.co_filename)
    return False


def _get_package(frame: FrameType) -> str:
    """Return the name of the top-level package to which the code of `frame` belongs."""
    return str(frame.f_globals.get("__name__")).partition(".")[0]


def _is_runner(frame: FrameType) -> bool:
    """Return whether `frame` runs a test or an asyncio task, so that its callers say nothing about a request."""
    package = _get_package(frame)
    return package in _RUNNER_PACKAGES or (package == "asyncio" and frame.f_code.co_name == "_run")


def _format_frame(frame: FrameType) -> str:
    """Return the file and line of `frame`. The path of an installed file starts at its package."""
    path = frame.f_code.co_filename
    return format_location(path.rpartition("-packages" + os.sep)[2] if _is_installed(path) else path, frame.f_lineno)


def _is_installed(path: str) -> bool:
    """Return whether the file at `path` belongs to an installed package."""
    return f"site-packages{os.sep}" in path or f"dist-packages{os.sep}" in path


@functools.cache
def is_application_file(path: str) -> bool:
    """Return whether the file at `path` belongs neither to an installed package nor to Python."""
    return not _is_installed(path) and not path.startswith((os.path.dirname(os.__file__), "<frozen"))


@functools.cache
def is_test_file(path: str) -> bool:
    """Return whether the file at `path` has the usual name of a file with tests or fixtures."""
    return _TEST_FILE.fullmatch(os.path.basename(path)) is not None


def is_test_code(path: str) -> bool:
    """Return whether the file at `path` is one of the project's test files, or a helper in a directory of tests."""
    if not is_application_file(path):
        return False
    relative = _shorten_path(path)
    return is_test_file(path) or (not os.path.isabs(relative) and not _TEST_DIRECTORIES.isdisjoint(relative.split(os.sep)))


def find_error_location(error: BaseException) -> str:
    """Return the innermost file and line of the application in the traceback of `error`, or ""."""
    for frame, line in reversed(list(traceback.walk_tb(error.__traceback__))):
        path = frame.f_code.co_filename
        if is_application_file(path) and not str(frame.f_globals.get("__name__")).startswith("hashslot."):
            return format_location(path, line)
    return ""


@contextmanager
def pin_directory() -> Iterator[None]:
    """Keep locations relative to the current directory inside the context, even if a test changes to another."""
    _pinned_directories.append(os.getcwd())
    try:
        yield
    finally:
        _pinned_directories.pop()


def format_location(path: str, line: int | None) -> str:
    """Return `path:line`, relative to the pinned or current directory if the file is below it."""
    return f"{_shorten_path(path)}:{line}"


def _shorten_path(path: str) -> str:
    """Return `path` without the pinned or current directory."""
    with suppress(OSError):
        directory = _pinned_directories[-1] if _pinned_directories else os.getcwd()
        path = path.removeprefix(directory + os.sep)
    return path
