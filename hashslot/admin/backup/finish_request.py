"""The user's request to finish `restore --follow`. Performs I/O: standard input and a signal."""

import os
import signal
import sys
import threading
from contextlib import suppress

from hashslot.admin import display
from hashslot.admin.backup.server_copy import StillWritten

_WORD = b"finish"
_SIGNAL: int | None = getattr(signal, "SIGUSR1", None)


class FinishRequest:
    """Notices the line `finish` on standard input, or SIGUSR1. Unless it `is_wanted`, the copy is not followed."""

    def __init__(self, *, is_wanted: bool) -> None:
        self._is_wanted = is_wanted
        self._is_made = self._is_reading = False
        if is_wanted and _SIGNAL is not None and threading.current_thread() is threading.main_thread():
            signal.signal(_SIGNAL, lambda *_: self._make())

    def _make(self) -> None:
        """Record the request."""
        self._is_made = True

    def is_made(self) -> bool:
        """Return whether to finish. The first call says how to ask for that, and starts to read standard input."""
        if not self._is_reading:
            self._is_reading = True
            other_way = "" if _SIGNAL is None else f" or run `kill -USR1 {os.getpid()}`"
            display.print_line(f"To finish, stop the application's writes, and then type `finish`{other_way}.")
            threading.Thread(target=self._read_input, daemon=True).start()
        return self._is_made

    def _read_input(self) -> None:
        """Read standard input until it ends. A buffered read would hold a lock that the exiting interpreter needs."""
        if hasattr(signal, "SIGTTIN"):  # In a background job, the read then fails instead of suspending the process.
            signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTTIN])
        with suppress(OSError, ValueError):
            while data := os.read(sys.stdin.fileno(), 1024):
                if _WORD in data.lower():
                    self._make()

    def refuse(self, reason: StillWritten) -> None:
        """Withdraw the request for `reason`, if a person at a terminal can repeat it. Otherwise, raise that reason."""
        advice = "Stop the application's writes"
        if not (self._is_wanted and sys.stdin.isatty()):
            raise StillWritten(f"{reason}. {advice} first" + ("" if self._is_wanted else ", or see --follow"))
        display.print_line(f"Not finished, because {reason}. {advice}, and type `finish` again.")
        self._is_made = False
