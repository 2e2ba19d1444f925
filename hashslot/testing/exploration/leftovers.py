"""Keeps what one run of a pytest test leaves behind, its garbage and its warnings, out of later runs and the report.

An exception keeps a run's objects alive until the garbage collector finds them. A destructor that deletes a key would then
do so in the middle of another run.
"""

from __future__ import annotations

import gc
import sys
import warnings
from collections.abc import Iterator
from contextlib import contextmanager


def collect_garbage(*, is_first: bool) -> None:
    """Destroy the objects of the run that has ended. Their complaints, as about a broken connection, are ignored."""
    hook, sys.unraisablehook = sys.unraisablehook, lambda unraisable: None
    try:
        with warnings.catch_warnings(action="ignore"):
            for name in ("last_type", "last_value", "last_traceback", "last_exc"):  # pytest keeps them for debuggers.
                vars(sys).pop(name, None)
            gc.collect()
    finally:
        sys.unraisablehook = hook
    if is_first:
        gc.freeze()  # A full collection takes longer than most runs, so later ones skip what has survived this one.


@contextmanager
def contain_runs() -> Iterator[None]:
    """Discard the warnings inside the context that are not errors, and undo the freeze of `collect_garbage`."""
    try:
        with warnings.catch_warnings(record=True):
            yield
    finally:
        gc.unfreeze()
