"""Keeps what one run of a pytest test leaves behind, such as garbage, warnings and threads, from affecting the session.

An exception keeps a run's objects alive until the garbage collector finds them. A destructor that deletes a key would then
do so in the middle of another run.
"""

import gc
import sys
import threading
import warnings
from collections.abc import Iterator
from contextlib import contextmanager

import pytest


def collect_garbage(*, is_first: bool) -> None:
    """Garbage-collect the objects of the previous run, ignoring the warnings and errors of their destructors.

    If `is_first` is true, the surviving objects are frozen (`gc.freeze`), which speeds up later collections.
    """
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
    """Keep the threads and non-fatal warnings of the runs inside the context from affecting the pytest session.

    On exit, this also undoes the `gc.freeze` of `collect_garbage`.
    """
    try:
        with warnings.catch_warnings(record=True), _detach_threads():
            yield
    finally:
        gc.unfreeze()


@contextmanager
def _detach_threads() -> Iterator[None]:
    """Keep Python from waiting at exit for the threads that start inside the context.

    A fault can end a test before it has stopped its threads, and pytest would then never exit.
    """
    start = threading.Thread.start

    def start_detached(thread: threading.Thread) -> None:
        """Start `thread` as a daemon, without changing what its attribute `daemon` says afterwards."""
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(thread, "_daemonic", True, raising=False)
            start(thread)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(threading.Thread, "start", start_detached)
        yield
