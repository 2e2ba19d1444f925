"""Ends a forked child of an explored test that outlives the test. Performs I/O: stderr, and the exit of the process.

An injected error can skip the child's `os._exit`. The child would then heal its parent's fault, and become a second session.
"""

import os
import traceback
from contextlib import suppress

_STDERR = 2


def exit_if_forked(test_pid: int, error: BaseException | None) -> None:
    """End this process at once, unless it is `test_pid`, in which the test has begun. `error` has ended the test, if any.

    The status is 1, unless the child has chosen another with `sys.exit`.
    """
    if os.getpid() == test_pid:
        return
    if isinstance(error, SystemExit) and isinstance(error.code, int | None):
        os._exit(error.code or 0)
    lines = traceback.format_exception(error) if error is not None else []
    lines.append("hashslot has ended a forked child that outlived its test. Call os._exit in a `finally` clause.\n")
    with suppress(OSError):  # The buffer of `sys.stderr` may hold the parent's output.
        os.write(_STDERR, "".join(lines).encode(errors="replace"))
    os._exit(1)
