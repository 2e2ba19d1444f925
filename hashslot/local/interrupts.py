"""Keeps Ctrl-C from a child process until the child is ready for it. Performs I/O: the signal mask.

Ctrl-C reaches the whole process group, and a Python child that is still importing its modules would print a traceback.
Windows has no signal mask, so these functions do nothing there.
"""

import signal
from collections.abc import Iterator
from contextlib import contextmanager


@contextmanager
def block_interrupts() -> Iterator[None]:
    """Block SIGINT in this thread. A child that starts meanwhile has it blocked until it calls `unblock_interrupts`."""
    if not hasattr(signal, "pthread_sigmask"):
        yield
        return
    previous = signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGINT})
    try:
        yield
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, previous)


def unblock_interrupts() -> None:
    """Let SIGINT reach this thread again, including one that has arrived while it was blocked."""
    if hasattr(signal, "pthread_sigmask"):
        signal.pthread_sigmask(signal.SIG_UNBLOCK, {signal.SIGINT})
