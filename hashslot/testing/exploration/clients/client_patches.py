"""Wraps methods of redis-py and valkey-py for a while, beside the test's own mocks and instrumentation."""

import functools
import inspect
import sys
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from importlib import import_module
from types import FunctionType, ModuleType
from typing import Any

CLIENT_PACKAGES = ("redis", "valkey")

Method = Callable[..., Any]


@functools.cache
def is_installed(package: str) -> bool:
    """Return whether `package` can be imported."""
    with suppress(ImportError):
        import_module(package)
        return True
    return False


def find_imported_module(name: str) -> ModuleType | None:
    """Return the module `name` if it has been imported, and otherwise None. This imports nothing."""
    return sys.modules.get(name)


def list_classes(*modules: str) -> list[type]:
    """Return the classes that `modules`, such as "asyncio.client", define in each installed client library.

    They are not cached, because a test that restores `sys.modules` makes the next import create new classes.
    """
    classes: list[type] = []
    for path in (f"{package}.{module}" for package in filter(is_installed, CLIENT_PACKAGES) for module in modules):
        with suppress(ImportError):
            members = vars(import_module(path)).values()
            classes += {member for member in members if isinstance(member, type) and member.__module__ == path}
    return classes


@contextmanager
def wrap_methods(owners: Iterable[type], name: str, wrap: Callable[[type, Method], Method]) -> Iterator[None]:
    """Replace the method `name` of each of `owners` that defines it, inside the context. Mocks are left alone.

    `wrap` receives the class and the method, and returns the replacement.
    """
    with ExitStack() as patches:
        for owner in owners:
            holder, attribute, original = _find_function(owner, name)
            if type(original) is FunctionType and not hasattr(original, "mock"):
                wrapper = functools.wraps(original)(wrap(owner, original))
                if inspect.iscoroutinefunction(original):
                    inspect.markcoroutinefunction(wrapper)  # So that `unittest.mock` replaces it with an `AsyncMock`.
                setattr(holder, attribute, wrapper)
                patches.callback(_restore_method, owner, name, wrapper, original)
        yield


def _restore_method(owner: type, name: str, wrapper: Method, original: Method) -> None:
    """Restore the patched method `name` of `owner` to `original`, unless the test has since replaced `wrapper`."""
    holder, attribute, current = _find_function(owner, name)
    if current is wrapper:
        setattr(holder, attribute, original)


def _find_function(owner: type, name: str) -> tuple[object, str, Any]:
    """Return the object and the attribute that hold the method `name` of `owner`, and the function itself.

    Instrumentation such as OpenTelemetry's puts wrapt's proxies around it. They must stay outermost, or they would lose
    their instance, and could not be removed.
    """
    holder: object = owner
    function = vars(owner).get(name)
    while type(function) is not FunctionType and isinstance(function, FunctionType) and hasattr(function, "__wrapped__"):
        holder, name, function = function, "__wrapped__", function.__wrapped__
    return holder, name, function
