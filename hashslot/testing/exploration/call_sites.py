"""Finds the line of the application that has sent a request, and its client's timeout, for redis-py and valkey-py.

Their methods are wrapped only while a block is traced, and only to observe. The wrappers are plain functions, so for asyncio
they see the stack on which the coroutine is created, even if another task runs it.
"""

from __future__ import annotations

import functools
import os
import sys
import threading
from bisect import bisect_right
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from importlib import import_module
from math import inf
from types import FrameType
from typing import Any

from hashslot.node.net.clock import ticks_ns
from hashslot.node.rehearse.recent_requests import RecentRequests, shorten_request
from hashslot.node.rehearse.trace import Arrived, CommandRan

_CLIENT_PACKAGES = ("redis", "valkey")
_MODULES = ("client", "cluster", "connection", "asyncio.client", "asyncio.cluster", "asyncio.connection")
_RUNNER_PACKAGES = frozenset(("_pytest", "pluggy", "pytest_asyncio"))


@dataclass(slots=True)
class Call:
    """One call of a client's command.

    Attributes:
        site: The application's file and line, with those of a library between it and the client; "" if unknown.
        stack_id: Equal for the calls that one line makes in a loop.
        timeout_s: The connection's timeout; infinite if it has none, and None if unknown.
    """

    time_ns: int
    site: str
    stack_id: int
    timeout_s: float | None = None


class CallLog:
    """The calls of all clients in this process."""

    def __init__(self) -> None:
        """Start without calls."""
        self._calls: dict[tuple[bytes, ...], list[Call]] = {}
        self._unsent: dict[int, list[Call]] = {}
        """The calls of each thread since it has last sent something."""

    def find(self, request: Arrived | CommandRan) -> Call | None:
        """Return the last call before `request` that has its arguments."""
        name, *args = shorten_request(request.args)
        calls = self._calls.get((name.upper(), *args), [])
        index = bisect_right(calls, request.time_ns, key=lambda call: call.time_ns)
        return calls[index - 1] if index else None

    def clear(self) -> None:
        """Forget the calls so far."""
        self._calls.clear()

    @contextmanager
    def observe(self) -> Iterator[None]:
        """Log the calls inside the context."""
        observers = {"execute_command": self._on_command, "send_packed_command": self._on_send}
        with ExitStack() as patches:
            for owner in _list_client_classes():
                for name in observers.keys() & vars(owner).keys():
                    patches.enter_context(_observe_method(owner, name, observers[name]))
            yield

    def _on_command(self, client: object, args: Sequence[object]) -> None:
        """Log a call of `execute_command`."""
        encoded = [_encode_argument(arg) for arg in args[: RecentRequests.arguments_kept]]
        if encoded and (name := encoded[0].split()):
            call = Call(ticks_ns(), *_describe_stack(sys._getframe()))
            self._calls.setdefault(tuple(shorten_request([name[0].upper(), *name[1:], *encoded[1:]])), []).append(call)
            self._unsent.setdefault(threading.get_ident(), []).append(call)

    def _on_send(self, connection: object, args: Sequence[object]) -> None:
        """Give this thread's latest calls the timeout of the `connection` that is about to send."""
        for call in self._unsent.pop(threading.get_ident(), ()):
            call.timeout_s = getattr(connection, "socket_timeout", None) or inf


@functools.cache
def _list_client_classes() -> set[type]:
    """Return the classes that the installed client libraries define."""
    classes = set()
    for name in (f"{package}.{module}" for package in _CLIENT_PACKAGES for module in _MODULES):
        with suppress(ImportError):
            members = vars(import_module(name)).values()
            classes |= {member for member in members if isinstance(member, type) and member.__module__ == name}
    return classes


@contextmanager
def _observe_method(owner: type, name: str, observer: Callable[[object, Sequence[object]], None]) -> Iterator[None]:
    """Pass the instance and the arguments of each call of the method `name` to `observer`, inside the context."""
    original, is_active = vars(owner)[name], True

    @functools.wraps(original)
    def observe_and_call(instance: object, *args: Any, **kwargs: Any) -> Any:
        """Call the method. An object may keep this wrapper after the context has ended."""
        if is_active:
            observer(instance, args)
        return original(instance, *args, **kwargs)

    if isinstance(original, type(observe_and_call)):  # A test may have put a mock there.
        setattr(owner, name, observe_and_call)
    try:
        yield
    finally:
        is_active = False
        if vars(owner).get(name) is observe_and_call:
            setattr(owner, name, original)


def _encode_argument(arg: object) -> bytes:
    """Return at least the beginning of `arg` as redis-py sends it by default."""
    if isinstance(arg, bytes | bytearray | memoryview):
        return bytes(arg[: RecentRequests.argument_bytes_kept])
    text = arg if isinstance(arg, str) else repr(arg) if isinstance(arg, int | float) else ""
    return text[: RecentRequests.argument_bytes_kept].encode(errors="replace")


def _describe_stack(frame: FrameType | None) -> tuple[str, int]:
    """Return `Call.site` and `Call.stack_id` for the stack that ends in `frame`."""
    positions, own, library = [], "", ""
    while frame is not None:
        package = str(frame.f_globals.get("__name__")).partition(".")[0]
        if package in _RUNNER_PACKAGES or (package == "asyncio" and frame.f_code.co_name == "_run"):
            break
        path = frame.f_code.co_filename
        positions.append((path, frame.f_lineno, frame.f_lasti))
        if not own and package not in (*_CLIENT_PACKAGES, "hashslot"):
            if is_application_file(path):
                own = format_location(path, frame.f_lineno)
            elif not library and _is_installed(path):
                library = f"{path.rpartition('-packages' + os.sep)[2]}:{frame.f_lineno}"
        frame = frame.f_back
    return ", through ".join(filter(None, (own, library))), hash(tuple(positions))


def _is_installed(path: str) -> bool:
    """Return whether the file at `path` belongs to an installed package."""
    return f"site-packages{os.sep}" in path or f"dist-packages{os.sep}" in path


def is_application_file(path: str) -> bool:
    """Return whether the file at `path` belongs neither to an installed package nor to Python."""
    return not _is_installed(path) and not path.startswith((os.path.dirname(os.__file__), "<frozen"))


def format_location(path: str, line: int | None) -> str:
    """Return `path:line`, relative to the current directory if the file is below it."""
    with suppress(OSError):
        path = path.removeprefix(os.getcwd() + os.sep)
    return f"{path}:{line}"
