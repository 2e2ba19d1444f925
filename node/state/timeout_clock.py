"""The clock of clients' timeouts. It is compiled, because the native engine reads it whenever it blocks a client."""

from collections.abc import Callable


class TimeoutClock:
    """The clock of blocking commands, CLIENT PAUSE, `timeout` and the soft limit of output buffers.

    It is monotonic, so a change of the system's time affects no timeout. But a test can stop it and advance it.
    """

    def __init__(self, read_monotonic_ms: Callable[[], int]) -> None:
        """Create a running clock that shows the same time as `read_monotonic_ms`."""
        self._read_monotonic_ms = read_monotonic_ms
        self._offset_ms = 0
        self._stopped_at_ms: int | None = None

    def use_source(self, read_monotonic_ms: Callable[[], int]) -> None:
        """Read the same monotonic clock through the function `read_monotonic_ms` from now on."""
        self._read_monotonic_ms = read_monotonic_ms

    def read_ms(self) -> int:
        """Return the time in ms since an arbitrary point."""
        return self._offset_ms + (self._read_monotonic_ms() if self._stopped_at_ms is None else self._stopped_at_ms)

    def advance(self, delta_ms: int) -> None:
        """Move the clock forward by `delta_ms`."""
        self._offset_ms += delta_ms

    def set_running(self, is_running: bool) -> None:
        """Stop the clock, or let it continue from the time that it shows."""
        if self._stopped_at_ms is None and not is_running:
            self._stopped_at_ms = self._read_monotonic_ms()
        elif self._stopped_at_ms is not None and is_running:
            self._offset_ms -= self._read_monotonic_ms() - self._stopped_at_ms
            self._stopped_at_ms = None
