"""Detects the time that freezegun or time-machine has set in this process, and reports each change of it.

Neither library has a hook for this, so while there are listeners, the methods that change the time are wrapped. The
time is read from the libraries' objects, because calling `time.time()` can make their clocks tick.
"""

from __future__ import annotations

import calendar
import copy
import functools
import os
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from importlib import import_module
from typing import Any, NamedTuple

_REAL_TIME_MODULES = ("redis.cluster", "redis.asyncio.cluster", "valkey.cluster", "valkey.asyncio.cluster")
"""These space their topology refreshes by `time.monotonic`. If freezegun stops it, they never find a new primary."""

_listeners: list[Callable[[], None]] = []
_patches = ExitStack()


class MockedTime(NamedTuple):
    """The Unix time in ms that a library has set, and whether it stands still."""

    time_ms: int
    is_frozen: bool


def read_mocked_time() -> MockedTime | None:
    """Return the time that freezegun or time-machine has set, or None if neither is active."""
    if factories := getattr(_import_optional("freezegun.api"), "freeze_factories", None):
        factory = factories[-1]
        is_ticking = type(factory).__name__ == "TickingDateTimeFactory"
        moment = factory() if is_ticking else factory.time_to_freeze
        return MockedTime(calendar.timegm(moment.timetuple()) * 1000 + moment.microsecond // 1000, not is_ticking)
    if travellers := _get_travellers():
        return MockedTime(copy.copy(travellers[-1]).time_ns() // 1_000_000, not travellers[-1]._tick)
    return None


def _get_travellers() -> Any:
    """Return time-machine's stack of active travels, which version 3 has renamed, or None."""
    module = _import_optional("time_machine")
    return getattr(module, "traveller_stack", None) or getattr(module, "coordinates_stack", None)


@contextmanager
def listen_to_mocked_time(listener: Callable[[], None]) -> Iterator[None]:
    """Call `listener` in this process whenever either library starts, moves or stops its clock inside the context."""
    pid = os.getpid()

    def listen() -> None:
        """Call the listener, except in a forked child, which shares the parent's connections."""
        if os.getpid() == pid:
            listener()

    if not _listeners:
        _install_patches()
    _listeners.append(listen)
    try:
        yield
    finally:
        _listeners.remove(listen)
        if not _listeners:
            _patches.close()


@functools.cache
def _import_optional(name: str) -> Any:
    """Return the module `name`, or None if it is not installed."""
    try:
        return import_module(name)
    except ImportError:
        return None


def _install_patches() -> None:
    """Wrap every method of the installed libraries that changes the time."""
    if freezegun := _import_optional("freezegun.api"):
        _wrap_method(freezegun._freeze_time, "start", before=_exempt_cluster_clients)
        _wrap_method(freezegun._freeze_time, "stop")
        for factory in (freezegun.FrozenDateTimeFactory, freezegun.TickingDateTimeFactory, freezegun.StepTickTimeFactory):
            _wrap_method(factory, "tick")
            _wrap_method(factory, "move_to")
    if time_machine := _import_optional("time_machine"):
        _wrap_method(time_machine.travel, "start")
        _wrap_method(time_machine.travel, "stop")
        traveller = getattr(time_machine, "Traveller", None) or time_machine.Coordinates
        _wrap_method(traveller, "shift")
        _wrap_method(traveller, "move_to")


def _exempt_cluster_clients(freeze: Any) -> None:
    """Add the modules that need the real time to the `ignore` list of a `freeze_time` that is about to start."""
    freeze.ignore = tuple(dict.fromkeys((*freeze.ignore, *_REAL_TIME_MODULES)))


def _wrap_method(owner: type, name: str, before: Callable[[Any], None] | None = None) -> None:
    """Make the method `name` of `owner`, if it exists, call `before` with its instance first and the listeners last."""
    original = vars(owner).get(name)
    if original is None:
        return

    @functools.wraps(original)
    def call_and_notify(instance: Any, *args: Any, **kwargs: Any) -> Any:
        """Call the library's method, then the listeners."""
        if before is not None:
            before(instance)
        result = original(instance, *args, **kwargs)
        for listener in list(_listeners):
            listener()
        return result

    setattr(owner, name, call_and_notify)
    _patches.callback(setattr, owner, name, original)
