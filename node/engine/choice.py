"""Which engine this process runs: the native one, or plain Python where there is none. I/O.

Both give the same replies, and every command is defined in Python. `HASHSLOT_NATIVE=0` asks for plain Python,
`HASHSLOT_NATIVE=1` for the native engine or nothing; without it the native engine runs where it was built.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Mapping
from importlib import import_module
from pathlib import Path

_MODULE = "hashslot.node.engine.native.core"
_NATIVE_DIRECTORY = Path(__file__).with_name("native")
NOT_BUILT = "not_built.txt"
"""The file in the native engine's folder in which an installation without it says why."""


def find_fallback_reason(environ: Mapping[str, str], directory: Path = _NATIVE_DIRECTORY, module: str = _MODULE) -> str:
    """The reason why plain Python runs; "" when the native engine does. ImportError when it was asked for and is not there.

    environ: where HASHSLOT_NATIVE may be. folder: where the engine would lie. module: its name.
    """
    asked = environ.get("HASHSLOT_NATIVE", "")
    if asked == "0":
        return "HASHSLOT_NATIVE=0 is set"
    try:
        import_module(module)
        return ""
    except ImportError as error:
        reason = _explain_import_failure(directory, error)
    if asked == "1":
        raise ImportError(
            f"HASHSLOT_NATIVE=1 is set, but there is no native engine: {reason}. Install again with HASHSLOT_NATIVE=1, "
            "which tells what fails, or unset it to run in plain Python",
            name=module,
        )
    return reason


def _explain_import_failure(folder: Path, error: ImportError) -> str:
    if not isinstance(error, ModuleNotFoundError):
        return f"it can not be loaded: {error}"
    if (told := folder / NOT_BUILT).exists():
        return told.read_text(encoding="utf-8").strip()
    if others := sorted(one.name for one in folder.glob("core.*") if one.suffix in (".so", ".pyd")):
        return f"it was built for another Python than {sys.implementation.cache_tag}: {', '.join(others)}"
    return "it has not been built: CONTRIBUTING.md has the command"


FALLBACK_REASON = find_fallback_reason(os.environ)
"""Why plain Python runs; "" when the native engine does."""

NATIVE = not FALLBACK_REASON
"""Whether the native engine runs."""

ENGINE = "native" if NATIVE else f"python ({FALLBACK_REASON})"
"""What runs, for people: `native`, or `python` with the reason."""
