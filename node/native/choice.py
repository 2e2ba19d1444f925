"""Select the engine for this process: the native engine if it was built, otherwise the Python engine. Performs I/O: files.

Both give the same replies, and every command is defined in Python. `HASHSLOT_NATIVE=0` forces the Python engine.
`HASHSLOT_NATIVE=1` requires the native engine and fails without it.

Only `Node` and `NodeServer`, which put the parts of a node together, test `NATIVE`. Other modules use `prefer_native`.
"""

import os
import sys
import zlib
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from importlib import import_module
from pathlib import Path

from hashslot.node.native.boundary import bind_engine
from hashslot.node.native.compiled_modules import load_compiled_module, use_compiled_modules

_MODULE = "hashslot.node.native.core"
_NATIVE_DIRECTORY = Path(__file__).parent
NOT_BUILT = "not_built.txt"
"""The file in the native engine's directory in which the build records why it produced no extension."""


def find_fallback_reason(environ: Mapping[str, str], directory: Path = _NATIVE_DIRECTORY, module: str = _MODULE) -> str:
    """Try to import the native engine. Return why the Python engine must be used instead, or "" on success.

    HASHSLOT_NATIVE=0 in `environ` selects the Python engine without trying. `directory` and `module` locate the native
    extension.

    Raises: ImportError if HASHSLOT_NATIVE=1 and the native engine is unavailable.
    """
    requested = environ.get("HASHSLOT_NATIVE", "")
    if requested == "0":
        return "HASHSLOT_NATIVE=0 is set"
    try:
        import_module(module)
        return ""
    except ImportError as error:
        reason = _explain_import_failure(directory, error)
    if requested == "1":
        raise ImportError(
            f"HASHSLOT_NATIVE=1 is set, but the native engine is unavailable: {reason}. Install again with "
            "HASHSLOT_NATIVE=1 to see the build error, or unset it to use the Python engine",
            name=module,
        )
    return reason


def _explain_import_failure(directory: Path, error: ImportError) -> str:
    """Return a message that says why the native extension in `directory` failed to import."""
    if not isinstance(error, ModuleNotFoundError):
        return f"it cannot be loaded: {error}"
    if "t" in getattr(sys, "abiflags", ""):  # Whatever the build recorded, installing again would not help.
        return "it does not support free-threaded Python"
    if (reason_file := directory / NOT_BUILT).exists():
        return reason_file.read_text(encoding="utf-8").strip()
    if others := sorted(path.name for path in directory.glob("core.*") if path.suffix in (".so", ".pyd")):
        return f"it was built for another Python than {sys.implementation.cache_tag}: {', '.join(others)}"
    return "it has not been built (see CONTRIBUTING.md for the build command)"


def require_current_build(sources: Iterable[str], root: Path) -> None:
    """Check that the engine's `sources`, each as PATH=CRC32 below `root`, are unchanged.

    In an installed copy, only Python files are read. The others cannot be compiled there, and would delay each start.

    Raises: ImportError if one has changed, because the engine would run its old code.
    """
    is_checkout = (root / "node").is_symlink()
    for source in sources:
        name, _, checksum = source.partition("=")
        if not is_checkout and not name.endswith(".py"):
            continue
        with suppress(FileNotFoundError), open(os.path.join(root, name), "rb", buffering=0) as file:
            if str(zlib.crc32(file.read())) != checksum:
                raise ImportError(
                    f"{name} has changed since the native engine was built. Rebuild it with: python deploy/build_native.py"
                )


FALLBACK_REASON = find_fallback_reason(os.environ)
"""Why the Python engine is in use; "" if the native engine is."""

NATIVE = not FALLBACK_REASON
"""Whether the native engine is in use."""

if NATIVE:
    _core = import_module(_MODULE)
    # A build that does not list its sources is older than this file.
    require_current_build(getattr(_core, "SOURCES", ["node/native/choice.py="]), _NATIVE_DIRECTORY.parents[1])
    bind_engine(_core.BOUNDARY)
    use_compiled_modules(frozenset(_core.COMPILED_MODULES), str(_core.__file__))

ENGINE = "native" if NATIVE else f"python ({FALLBACK_REASON})"
"""The engine's name for display: `native`, or `python` with the reason."""


def prefer_native[T](name: str, fallback: T) -> T:
    """Return the native engine's function or class `name`, or `fallback` on the Python engine."""
    chosen: T = getattr(_core, name) if NATIVE else fallback
    return chosen


def prefer_compiled[Definition: Callable[..., object]](definition: Definition) -> Definition:
    """Return the compiled form of a function or class of `cluster`, or `definition` itself on the Python engine.

    That package knows nothing of the engines, so it may have been imported before one was chosen.
    """
    if not NATIVE:
        return definition
    compiled: Definition = getattr(load_compiled_module(definition.__module__, str(_core.__file__)), definition.__name__)
    return compiled
