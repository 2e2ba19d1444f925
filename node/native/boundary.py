"""Declare the attributes and constants that C code shares with Python.

A class or a constant is marked where it is defined. deploy/build_native.py finds the marks and generates the C headers
`layouts.h` and `constants.h` from them, so their arguments must be literals, or arithmetic on literals. At import, each mark
is compared with its class and with what the engine was compiled for. The attributes that the engine uses on every
wake-up are members of C structures instead, which shared_fields.py declares.
"""

from collections.abc import Callable
from types import MemberDescriptorType

_declared: dict[str, str] = {}
"""A name in C -> its definition, for the modules imported so far."""
_compiled: dict[str, str] = {}
"""The same for the whole engine, as it was built. Empty on the Python engine."""


def shared_slots[Class: type](prefix: str, slots: str) -> Callable[[Class], Class]:
    """Return a class decorator that lets C code read and write the `__slots__` attributes named in `slots`.

    The names are separated by spaces. In C, the class is called `PREFIX_CLASS`, and the attribute `name` or `_name` is
    called `PREFIX_NAME`.

    The decorator raises ImportError if `slots` disagrees with the class, or with what the native engine was built for.
    """

    def check(cls: Class) -> Class:
        """Return `cls` after checking that it has the `__slots__` attributes that C code uses. Raises ImportError if not."""
        existing = {
            name for base in cls.__mro__ for name, value in vars(base).items() if type(value) is MemberDescriptorType
        }
        if missing := [name for name in slots.split() if name not in existing]:
            raise ImportError(
                f"C uses the slot {cls.__name__}.{missing[0]}, which does not exist. Rename it in both places."
            )
        _declare(f"{prefix}_CLASS", " ".join([cls.__module__, cls.__name__, *slots.split()]))
        return cls

    return check


def shared_constant(name: str, value: int) -> int:
    """Return `value`, which C knows as `name`.

    Raises: ImportError if the engine was built with another value.
    """
    _declare(name, str(value))
    return value


def check_shared_fields(declared: type, compiled: type) -> None:
    """Raise ImportError unless the native class `compiled` has exactly the attributes in `declared.__slots__`."""
    members = {name for name in vars(compiled) if not name.startswith("_")}
    if differing := members.symmetric_difference(vars(declared)["__slots__"]):
        raise ImportError(
            f"Python and the native engine disagree about {declared.__name__}.{min(differing)}. Declare it in both "
            "shared_fields.py and units/shared_fields.pxd, and rebuild with: python deploy/build_native.py"
        )


def bind_engine(definitions: str) -> None:
    """Check that the classes and constants that Python shares with C are the ones that the native engine was built for.

    `definitions` comes from the engine, with one "name=definition" per line. Modules that are imported later are checked
    against it too.

    Raises: ImportError if a definition differs.
    """
    for line in definitions.splitlines():
        name, definition = line.split("=")
        _compiled[name] = definition
    for name, definition in _declared.items():
        _check_compiled(name, definition)


def _declare(name: str, definition: str) -> None:
    """Record Python's `definition` of a class or constant that C code knows as `name`.

    Raises: ImportError if the native engine was built with another definition.
    """
    _declared[name] = definition
    _check_compiled(name, definition)


def _check_compiled(name: str, definition: str) -> None:
    """Raise ImportError if the native engine is in use, and was not built with this `definition` of `name`."""
    if _compiled and _compiled.get(name) != definition:
        raise ImportError(
            f"{name} is now {definition!r}, but the native engine was built with {_compiled.get(name)!r}. "
            "Rebuild it with: python deploy/build_native.py"
        )
