"""SLOWLOG and COMMANDLOG: logs of slow requests, large requests and large replies. No I/O.

Both engines check the thresholds themselves, so a request that is not logged costs one comparison per log. Reading a
log costs only as much as it returns, and each entry is truncated to a few kilobytes when it is created.
"""

from collections import deque
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import NamedTuple, Protocol

from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.registry import Args, Command, CommandTable, Flag
from hashslot.node.settings.config import Config
from hashslot.node.state.client import Client
from hashslot.node.state.context import Context
from hashslot.node.stats.latency import LatencyMonitor
from hashslot.node.stats.slot_stats import compute_request_size
from hashslot.node.text.numbers import LLONG_MAX

_ARGS_MAX = 32
_ARG_MAX = 128
_NS_PER_USEC = 1000
_NS_PER_MS = 1_000_000
_TIMING_BATCH_SIZE = 8


class CommandLogEntry(NamedTuple):
    """One logged request. `value` is its duration in microseconds, or a size in bytes."""

    entry_id: int
    time_s: int
    value: int
    args: Args
    address: str
    name: bytes


class ThresholdLog:
    """The latest requests whose duration or size reached `limit`, newest first. -1 disables the log.

    Entry IDs survive a reset.
    """

    def __init__(self, limit: int, length: int) -> None:
        """Create an empty log, like SLOWLOG, for requests whose duration or size is at least `limit`.

        It keeps the latest `length` entries. A `limit` of -1 disables it.
        """
        self.limit = limit
        self.entries: deque[CommandLogEntry] = deque()
        self.count = self.total = self.worst = 0
        """The number, sum and maximum of all values logged."""
        self._length = length
        self._next_id = 0

    @property
    def threshold(self) -> int:
        """The smallest duration or size at which a request is logged; `LLONG_MAX` if the log is disabled."""
        return LLONG_MAX if self.limit < 0 or not self._length else self.limit

    def reset_stats(self) -> None:
        """Reset the count, sum and maximum of the logged values (CONFIG RESETSTAT). The log's entries stay."""
        self.count = self.total = self.worst = 0

    def set_length(self, length: int) -> None:
        """Set the maximum number of entries. It takes effect when the next entry is added."""
        self._length = length

    def add(self, time_s: int, value: int, args: Args, client: Client) -> None:
        """Log the request `args` of `client`, and drop the oldest entries beyond the maximum length.

        `time_s` is the Unix time, and `value` the request's duration in microseconds or a size in bytes. The caller
        checks the threshold.
        """
        self.entries.appendleft(
            CommandLogEntry(self._next_id, time_s, value, truncate_request(args), client.address, client.name)
        )
        self._next_id += 1
        self.count, self.total, self.worst = self.count + 1, self.total + value, max(self.worst, value)
        while len(self.entries) > self._length:
            self.entries.pop()


def truncate_request(args: Args) -> Args:
    """Return `args` limited to 32 arguments of 128 bytes each, with notes on how much was omitted, as in Redis's SLOWLOG."""
    included = args if len(args) <= _ARGS_MAX else args[: _ARGS_MAX - 1]
    truncated = [_truncate_argument(arg) if len(arg) > _ARG_MAX else arg for arg in included]
    if len(args) > len(included):
        truncated.append(b"... (%d more arguments)" % (len(args) - len(included)))
    return truncated


def _truncate_argument(arg: bytes) -> bytes:
    """Cut `arg` to 128 bytes, and append the number of bytes omitted."""
    return b"%b... (%d more bytes)" % (arg[:_ARG_MAX], len(arg) - _ARG_MAX)


class NativeCommandLog(Protocol):
    """The native engine, which checks the thresholds itself and reports the requests that reach them."""

    def set_log_thresholds(
        self, slow_ns: int, request_bytes: int, reply_bytes: int, counts_spans: bool, together: int
    ) -> None:
        """Set the duration and sizes at which the native engine reports a request for SLOWLOG or COMMANDLOG.

        `counts_spans` turns on the per-command latency histograms. `together` is the most consecutive fast requests
        that the engine may time with one clock reading.
        """


class CommandLog:
    """The slow, large-request and large-reply logs.

    The executors compare each request with `slow_ns`, `request_bytes` and `reply_bytes`, and call `record` if it
    reaches one. The constructor takes a function that redacts passwords in a request.
    """

    def __init__(
        self,
        config: Config,
        context: Context,
        commands: CommandTable,
        latency: LatencyMonitor,
        redact: Callable[[Args], Args],
    ) -> None:
        """Create the node's slow, large-request and large-reply logs, which follow their settings from now on.

        `redact` removes the passwords from a request before it is logged.
        """
        self._redact = redact
        self._config, self._context, self._commands, self._latency = config, context, commands, latency
        self.slow = ThresholdLog(config.slowlog_log_slower_than, config.slowlog_max_len)
        self.requests = ThresholdLog(config.commandlog_request_larger_than, config.commandlog_large_request_max_len)
        self.replies = ThresholdLog(config.commandlog_reply_larger_than, config.commandlog_large_reply_max_len)
        self.slow_ns = self.request_bytes = self.reply_bytes = LLONG_MAX
        self.tracks_latency = True
        self.timing_batch_size = 1
        """How many consecutive fast requests may share one clock reading. It is 1 while the slow threshold is below 1 ms."""
        self._native: NativeCommandLog | None = None
        for name in (
            "slowlog-log-slower-than", "commandlog-request-larger-than", "commandlog-reply-larger-than", "slowlog-max-len",
            "commandlog-large-request-max-len", "commandlog-large-reply-max-len", "latency-monitor-threshold",
            "latency-tracking",
        ):  # fmt: skip
            config.on_change(name, self._on_setting_changed)
        self._on_setting_changed(None)

    def attach_native(self, native: NativeCommandLog) -> None:
        """Pass the logging thresholds to the native engine `native`, now and whenever their settings change."""
        self._native = native
        self._on_setting_changed(None)

    def _on_setting_changed(self, _value: object) -> None:
        """Recompute the thresholds and log lengths from the settings, and pass them to the native engine."""
        config, slow, requests, replies = self._config, self.slow, self.requests, self.replies
        slow.limit, requests.limit = config.slowlog_log_slower_than, config.commandlog_request_larger_than
        replies.limit = config.commandlog_reply_larger_than
        slow.set_length(config.slowlog_max_len)
        requests.set_length(config.commandlog_large_request_max_len)
        replies.set_length(config.commandlog_large_reply_max_len)
        spike_ns = config.latency_monitor_threshold * _NS_PER_MS or LLONG_MAX
        self.slow_ns = min(slow.threshold * _NS_PER_USEC, spike_ns, LLONG_MAX)
        self.request_bytes, self.reply_bytes = requests.threshold, replies.threshold
        self.tracks_latency = config.latency_tracking
        self.timing_batch_size = 1 if self.slow_ns < _NS_PER_MS else _TIMING_BATCH_SIZE
        if self._native is not None:
            self._native.set_log_thresholds(
                self.slow_ns, self.request_bytes, self.reply_bytes, self.tracks_latency, self.timing_batch_size
            )

    def record(self, client: Client, command: Command, args: Args, ns: int, size: int = -1, replied: int = -1) -> None:
        """Add the request `args` to each of the slow, large-request and large-reply logs whose threshold it reaches.

        `ns` is the request's duration, `size` its size in bytes, and `replied` the reply's size in bytes; -1 skips that
        log. A slow request is also reported to the latency monitor.
        """
        if ns >= self.slow_ns:
            self._latency.record("fast-command" if command.flags & Flag.FAST else "command", ns // _NS_PER_MS)
        if command.flags & Flag.SKIP_SLOWLOG:
            return
        for log, value in ((self.slow, ns // _NS_PER_USEC), (self.requests, size), (self.replies, replied)):
            if value >= log.threshold:
                log.add(self._context.now_ms // 1000, value, self._redact(args), client)

    def record_large_requests(self, client: Client, requests: Sequence[Args]) -> None:
        """Add to COMMANDLOG's large-request log those of `requests` that reach `commandlog-request-larger-than` bytes."""
        for args in requests:
            self._record_if_large(client, args, size=compute_request_size(args))

    def record_large_replies(self, client: Client, requests: Sequence[Args], replies: Sequence[bytes]) -> None:
        """Add to COMMANDLOG's large-reply log each request whose reply reaches `commandlog-reply-larger-than` bytes.

        `requests` and `replies` are paired from the end, so earlier requests without a reply are skipped.
        """
        for args, reply in zip(reversed(requests), reversed(replies), strict=False):
            self._record_if_large(client, args, replied=len(reply))

    def _record_if_large(self, client: Client, args: Args, size: int = -1, replied: int = -1) -> None:
        """Add the request `args` to COMMANDLOG if its `size` or its reply's size (`replied`) reaches that log's threshold.

        Both are in bytes, and -1 skips that check. Unknown commands are not logged.
        """
        if size >= self.request_bytes or replied >= self.reply_bytes:
            with suppress(CommandError):  # Unknown commands are not logged.
                self.record(client, self._commands.resolve(args), args, -1, size, replied)
