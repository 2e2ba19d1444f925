"""Measure how long a connection has been idle, for the `timeout` setting. No I/O.

As in Redis, both input and output that reaches the socket count as activity. The counters are sampled by the periodic
tasks, so requests and replies cost nothing extra, and a connection is never taken for idle too early.
"""


class IdleTimer:
    """Remembers when the traffic of one connection was last seen to change."""

    __slots__ = ("_active_ms", "_traffic_bytes")

    def __init__(self) -> None:
        """Create a timer whose first sample counts as activity."""
        self._traffic_bytes: int | None = None
        self._active_ms = 0

    def measure_idle_ms(self, now_ms: int, traffic_bytes: int, *, is_waiting: bool) -> int:
        """Take a sample of the bytes received and sent so far, and return for how long they have not changed.

        A client that `is_waiting` for the node is active, up to and including the next sample.
        """
        if is_waiting or traffic_bytes != self._traffic_bytes:
            self._active_ms = now_ms
        self._traffic_bytes = None if is_waiting else traffic_bytes
        return now_ms - self._active_ms
