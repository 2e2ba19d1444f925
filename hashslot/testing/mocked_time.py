"""Detects the time that freezegun or time-machine has set in this process, and reports each change of it.

Neither library has a hook for this, so while there are listeners, the methods that change the time are wrapped. The
time is read from the libraries' objects, because calling `time.time()` can make their clocks tick. The application's own
code must see the same times as without this module.
"""

import calendar
import copy
import functools
import os
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from enum import Enum, auto
from importlib import import_module
from typing import Any, NamedTuple

from hashslot.testing.client_timers import use_real_client_timers
from hashslot.testing.private_interfaces import require_attributes

_listeners: list[Callable[[], None]] = []
_patches = ExitStack()


class Motion(Enum):
    """How a mocked clock moves by itself."""

    FROZEN = auto()
    TICKING = auto()
    WAITING = auto()
    """It starts to tick when the time is first read, as time-machine's does."""


class MockedTime(NamedTuple):
    """The Unix time in ms that a library has set, and how it moves."""

    time_ms: int
    motion: Motion


def read_mocked_time() -> MockedTime | None:
    """Return the time that freezegun or time-machine has set, or None if neither is active."""
    if factories := getattr(_import_optional("freezegun.api"), "freeze_factories", None):
        factory = factories[-1]
        is_ticking = type(factory).__name__ == "TickingDateTimeFactory"
        moment = factory() if is_ticking else factory.time_to_freeze
        time_ms = calendar.timegm(moment.timetuple()) * 1000 + moment.microsecond // 1000
        return MockedTime(time_ms, Motion.TICKING if is_ticking else Motion.FROZEN)
    if travellers := _get_travellers():
        traveller = copy.copy(travellers[-1])
        require_attributes(traveller, "_tick", "_requested", library="time-machine", feature="follow_time")
        motion = Motion.FROZEN if not traveller._tick else Motion.TICKING if traveller._requested else Motion.WAITING
        traveller._tick = motion is Motion.TICKING  # Otherwise this would be a first reading.
        return MockedTime(traveller.time_ns() // 1_000_000, motion)
    return None


def list_mocking_libraries() -> list[str]:
    """Return which of "freezegun" and "time-machine" are installed."""
    return [name for name in ("freezegun", "time-machine") if _is_installed(name.replace("-", "_"))]


def _get_travellers() -> Any:
    """Return time-machine's stack of active travels, which version 3 has renamed, or None."""
    module = _import_optional("time_machine")
    return getattr(module, "traveller_stack", None) or getattr(module, "coordinates_stack", None)


@contextmanager
def listen_to_mocked_time(listener: Callable[[], None]) -> Iterator[None]:
    """Inside the context, call `listener` whenever freezegun or time-machine starts, moves or stops mocking the time.

    It is called only in this process, and not in a forked child.
    """
    pid = os.getpid()

    def listen() -> None:
        """Notify `listener` that the mocked time has changed, unless this is a forked child process.

        A child must not react, because it shares its parent's connections.
        """
        if os.getpid() == pid:
            listener()

    if not _listeners:
        _check_libraries()
        _install_patches()
    _listeners.append(listen)
    try:
        yield
    finally:
        _listeners.remove(listen)
        if not _listeners:
            _patches.close()


def _import_optional(name: str) -> Any:
    """Return the module `name`, or None if it is not installed. It is not cached, because pytester reloads modules."""
    return import_module(name) if _is_installed(name.partition(".")[0]) else None


@functools.cache
def _is_installed(package: str) -> bool:
    """Return whether `package` can be imported."""
    try:
        return bool(import_module(package))
    except ImportError:
        return False


def _check_libraries() -> None:
    """Check that the installed libraries have the internals that this module uses. Raises: RuntimeError if not."""
    if freezegun := _import_optional("freezegun.api"):
        require_attributes(freezegun, "_freeze_time", "freeze_factories", library="freezegun", feature="follow_time")
    time_machine = _import_optional("time_machine")
    if time_machine and not hasattr(time_machine, "coordinates_stack"):
        require_attributes(time_machine, "traveller_stack", library="time-machine", feature="follow_time")


def _install_patches() -> None:
    """Wrap every method of the installed libraries that changes the time."""
    if freezegun := _import_optional("freezegun.api"):
        _patches.enter_context(use_real_client_timers(freezegun))
        _wrap_method(freezegun._freeze_time, "start")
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
        _wrap_method(traveller, "time_ns", only_if=lambda instance: instance._tick and not instance._requested)


def _wrap_method(owner: type, name: str, only_if: Callable[[Any], bool] = lambda instance: True) -> None:
    """Patch the method `name` of the class `owner`, if it exists, to notify the listeners after each call.

    They are notified only if `only_if(instance)` was true before the call.
    """
    original = vars(owner).get(name)
    if original is None:
        return

    @functools.wraps(original)
    def call_and_notify(instance: Any, *args: Any, **kwargs: Any) -> Any:
        """Call the original freezegun or time-machine method, and notify the listeners if it changes the time."""
        changes_time = only_if(instance)
        result = original(instance, *args, **kwargs)
        for listener in list(_listeners) if changes_time else ():
            listener()
        return result

    setattr(owner, name, call_and_notify)
    _patches.callback(setattr, owner, name, original)
