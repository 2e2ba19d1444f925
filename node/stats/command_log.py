"""SLOWLOG and COMMANDLOG: requests that took long, were large, or got a large reply. No I/O.

What a request has to take to get here is kept where requests are run, in both engines: one comparison each is all that the
others pay. A look at a log costs what it shows, and an entry is cut to a few kilobytes when it is made.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, NamedTuple, Protocol

from hashslot.node.engine.client import Client
from hashslot.node.engine.errors import CommandError
from hashslot.node.engine.registry import Args, Command, Flag
from hashslot.node.stats.slot_stats import compute_request_size
from hashslot.node.text.numbers import LLONG_MAX

if TYPE_CHECKING:
    from hashslot.node.stats.interfaces import Node

_ARGS_MAX = 32
_ARG_MAX = 128
_NS_PER_USEC = 1000
_NS_PER_MS = 1_000_000
_TIMING_BATCH_SIZE = 8


class CommandLogEntry(NamedTuple):
    """One request. value: microseconds, or bytes."""

    entry_id: int
    time_s: int
    value: int
    args: Args
    address: str
    name: bytes


class ThresholdLog:
    """The last requests that were at least so much of something. limit: -1 for none. numbers go on over a reset."""

    def __init__(self, limit: int, length: int) -> None:
        self.limit = limit
        self.entries: deque[CommandLogEntry] = deque()
        self.count = self.total = self.worst = 0
        """Of all that were noted: how many, their values together, and the greatest."""
        self._length = length
        self._next_id = 0

    @property
    def threshold(self) -> int:
        """From which value on a request is wanted."""
        return LLONG_MAX if self.limit < 0 or not self._length else self.limit

    def reset_stats(self) -> None:
        """CONFIG RESETSTAT: the entries stay."""
        self.count = self.total = self.worst = 0

    def set_length(self, length: int) -> None:
        """Keep no more entries than this, from the next one on."""
        self._length = length

    def add(self, time_s: int, value: int, args: Args, client: Client) -> None:
        """Note a request, and drop the oldest ones that are too many."""
        self.entries.appendleft(
            CommandLogEntry(self._next_id, time_s, value, truncate_request(args), client.address, client.name)
        )
        self._next_id += 1
        self.count, self.total, self.worst = self.count + 1, self.total + value, max(self.worst, value)
        while len(self.entries) > self._length:
            self.entries.pop()


def truncate_request(args: Args) -> Args:
    """A request as logs keep it: the last of 32 arguments, or what is behind 128 bytes of one, says how much is left out."""
    kept = args if len(args) <= _ARGS_MAX else args[: _ARGS_MAX - 1]
    shown = [_truncate_argument(arg) if len(arg) > _ARG_MAX else arg for arg in kept]
    if len(args) > len(kept):
        shown.append(b"... (%d more arguments)" % (len(args) - len(kept)))
    return shown


def _truncate_argument(arg: bytes) -> bytes:
    return b"%b... (%d more bytes)" % (arg[:_ARG_MAX], len(arg) - _ARG_MAX)


class NativeCommandLog(Protocol):
    """The native engine, which tells of notable requests and compares for itself."""

    def set_log_thresholds(
        self, slow_ns: int, request_bytes: int, reply_bytes: int, counts_spans: bool, together: int
    ) -> None: ...


class CommandLog:
    """All that is noted of single requests. Whoever runs them compares them with `slow_ns` and its kin, and calls `note`.

    without_passwords: makes a request fit to be seen.
    """

    def __init__(self, node: Node, without_passwords: Callable[[Args], Args]) -> None:
        config = node.config
        self._node, self._without_passwords = node, without_passwords
        self.slow = ThresholdLog(config.slowlog_log_slower_than, config.slowlog_max_len)
        self.requests = ThresholdLog(config.commandlog_request_larger_than, config.commandlog_large_request_max_len)
        self.replies = ThresholdLog(config.commandlog_reply_larger_than, config.commandlog_large_reply_max_len)
        self.slow_ns = self.request_bytes = self.reply_bytes = LLONG_MAX
        self.tracks_latency = True
        self.timing_batch_size = 1
        """So many quick requests in a row may share a reading of the clock: only one while short times are asked for."""
        self._native: NativeCommandLog | None = None
        for name in (
            "slowlog-log-slower-than", "commandlog-request-larger-than", "commandlog-reply-larger-than", "slowlog-max-len",
            "commandlog-large-request-max-len", "commandlog-large-reply-max-len", "latency-monitor-threshold",
            "latency-tracking",
        ):  # fmt: skip
            config.on_change(name, self._on_setting_changed)
        self._on_setting_changed(None)

    def attach_native(self, native: NativeCommandLog) -> None:
        """Requests are run by the native engine, too."""
        self._native = native
        self._on_setting_changed(None)

    def _on_setting_changed(self, _value: object) -> None:
        """A setting is another one: say anew what is notable."""
        config, slow, requests, replies = self._node.config, self.slow, self.requests, self.replies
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
        """A request was notable for one of these at least: time, its bytes, those of its reply. -1: told another time."""
        if ns >= self.slow_ns:
            self._node.latency.record("fast-command" if command.flags & Flag.FAST else "command", ns // _NS_PER_MS)
        if command.flags & Flag.SKIP_SLOWLOG:
            return
        for log, value in ((self.slow, ns // _NS_PER_USEC), (self.requests, size), (self.replies, replied)):
            if value >= log.threshold:
                log.add(self._node.now_ms // 1000, value, self._without_passwords(args), client)

    def record_large_requests(self, client: Client, requests: Sequence[Args]) -> None:
        """Some of these requests may be large."""
        for args in requests:
            self._record_if_large(client, args, size=compute_request_size(args))

    def record_large_replies(self, client: Client, requests: Sequence[Args], replies: Sequence[bytes]) -> None:
        """Some of these replies may be large. They are those of the last requests."""
        for args, reply in zip(reversed(requests), reversed(replies), strict=False):
            self._record_if_large(client, args, replied=len(reply))

    def _record_if_large(self, client: Client, args: Args, size: int = -1, replied: int = -1) -> None:
        if size >= self.request_bytes or replied >= self.reply_bytes:
            with suppress(CommandError):  # Nothing is logged of what is no command.
                self.record(client, self._node.commands.resolve(args), args, -1, size, replied)
