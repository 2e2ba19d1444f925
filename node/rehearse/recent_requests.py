"""The last requests of a test server's clients, with their replies, for the report of a failed test. No I/O.

Both engines record only the beginning of each request and reply, and nothing is parsed before a report asks for it.
"""

import re
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress

from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.registry import Args, CommandTable
from hashslot.node.state.client import Client
from hashslot.node.text.quoting import quote_bytes

_ARGUMENTS_MAX = 12
_ARGUMENT_BYTES_MAX = 48
_REPLY_BYTES_MAX = 2048
"""The limit for the replies of one batch together."""
_BATCHES_MAX = 32
_PIPELINE_MAX = 20
"""The number of requests that are kept from the end of a pipeline on the slow path."""
_ERROR_BYTES_MAX = 200
_ELEMENTS_MAX = 8
_PLAIN_TOKEN = re.compile(rb'[^\x00-\x20"\\\x7f-\xff]+')
"""Text without a space, in which `quote_bytes` would escape nothing."""
_SETUP_COMMANDS = (b"auth", b"hello", b"command", b"readonly", b"cluster slots", b"cluster shards")
"""Client libraries send these by themselves. They are listed only if they fail."""
_OPTIONAL_COMMANDS = (b"client setinfo", b"client maint_notifications")
"""Client libraries send these by themselves, and ignore an error."""


class RecentRequests:
    """A ring of the latest batches of requests. It records nothing until `restart` is called."""

    arguments_kept = _ARGUMENTS_MAX + 1
    argument_bytes_kept = _ARGUMENT_BYTES_MAX + 1
    """One more than is shown, which reveals that there was more."""
    reply_bytes_kept = _REPLY_BYTES_MAX

    def __init__(self, commands: CommandTable, redact: Callable[[Args], Args], on_first: Callable[[], None]) -> None:
        """Create the history of recent requests that a failed test's report shows. It is disabled until `restart`.

        `redact` removes the passwords from a request. `on_first` is called for the first request after each `restart`,
        before its reply is sent.
        """
        self._commands = commands
        self._redact = redact
        self._on_first = on_first
        self.is_enabled = False
        self._batches: deque[tuple[int, int, Sequence[Args], bytes]] = deque(maxlen=_BATCHES_MAX)
        """The client's ID, the time, the requests and their replies."""

    def restart(self) -> None:
        """Clear the history of recent requests that a failed test's report shows, and turn recording on."""
        self.is_enabled = True
        self._batches.clear()

    def add(self, client: Client, time_ns: int, requests: Sequence[Args], replies: Sequence[bytes]) -> None:
        """Record the recent `requests` of `client` and their encoded `replies`, shortened, for a test report.

        `replies` is shorter than `requests` if the last requests are still waiting.
        """
        first = max(0, len(requests) - _PIPELINE_MAX)
        for index, args in enumerate(requests[first:], first):
            shortened = shorten_request(args)
            self.add_shortened(
                client, time_ns + index, [shortened], replies[index][:_REPLY_BYTES_MAX] if index < len(replies) else b""
            )

    def add_shortened(self, client: Client, time_ns: int, requests: Sequence[Args], replies: bytes) -> None:
        """Add `requests` and their concatenated `replies` to the history that a failed test's report shows.

        The caller must already have truncated both to the size limits. Only an application's clients are recorded.
        """
        if client.is_application:
            if not self._batches:
                self._on_first()
            self._batches.append((client.id, time_ns, requests, replies))

    def describe(self) -> Iterator[tuple[int, bytes, bytes]]:
        """Yield the time, the request and the reply of each request, as one line of text each, without passwords.

        The times of a batch differ by a nanosecond each, so that sorting keeps their order. The handshakes of other nodes
        are left out.
        """
        nodes = {batch[0] for batch in self._batches if any(args[0].lower() == b"replconf" for args in batch[2])}
        for client_id, time_ns, requests, replies in self._batches:
            if client_id in nodes:
                continue
            position: int | None = 0
            for offset, args in enumerate(requests):
                reply = b"..."
                is_error = False
                if position is not None:
                    reply, is_error, position = summarize_reply(replies, position, shows_elements=self._returns_data(args))
                names = args[0].lower(), b" ".join(args[:2]).lower()
                if names[1] in _OPTIONAL_COMMANDS or (not is_error and any(name in _SETUP_COMMANDS for name in names)):
                    continue
                redacted = self._redact_renamed(args)
                if redacted != args and is_error:
                    reply = reply.partition(b" ")[0]  # The text may quote an argument.
                yield time_ns + offset, format_request(redacted), reply

    def _returns_data(self, args: Args) -> bool:
        """Return whether the request `args` has keys or is EXEC. The elements of its reply then count as data.

        The replies to other commands may contain passwords.
        """
        with suppress(CommandError):
            command = self._commands.find(self._commands.restore_original_name(args)[0])
            return command is not None and (bool(command.key_index) or command.name == "exec")
        return False

    def _redact_renamed(self, args: Args) -> Args:
        """Return `args` without passwords, also if `rename-command` has given the command another name."""
        original = args
        with suppress(CommandError):
            original = self._commands.restore_original_name(args)
        return [args[0], *self._redact(original)[1:]]


def shorten_request(args: Args) -> Args:
    """Return the first few arguments of the request `args`, each truncated, for display in a test report."""
    return [arg[: RecentRequests.argument_bytes_kept] for arg in args[: RecentRequests.arguments_kept]]


def format_request(args: Args) -> bytes:
    """Return the shortened request `args` as it would be typed into redis-cli, with dots for what is missing."""
    shown = [_format_text(arg) for arg in args[:_ARGUMENTS_MAX]]
    return b" ".join([*shown, b"..."] if len(args) > _ARGUMENTS_MAX else shown)


def _format_text(text: bytes) -> bytes:
    """Return the beginning of `text`, in quotes unless it is one printable token."""
    start = text[:_ARGUMENT_BYTES_MAX]
    shown = start if _PLAIN_TOKEN.fullmatch(start) else quote_bytes(start)
    return shown + b"..." if len(text) > _ARGUMENT_BYTES_MAX else shown


def summarize_reply(data: bytes, position: int, *, shows_elements: bool = False) -> tuple[bytes, bool, int | None]:
    """Describe the RESP reply at `position` in `data`, which may be cut off.

    Returns the text, whether the reply is an error, and the position of the next reply, or None if that is not in `data`.
    Of an aggregate, only the size and the first error are shown, because the elements may be passwords. With
    `shows_elements`, the first elements of the outermost one are shown instead, unless it contains an error.
    """
    summary, is_error, after = _summarize_without_elements(data, position)
    if shows_elements and not is_error:
        is_aggregate = data[position : position + 1] in b"*~%" and summary.endswith((b"element)", b"elements)"))
        if is_aggregate:
            summary = _list_elements(data, position)
    return summary, is_error, after


def _summarize_without_elements(data: bytes, position: int) -> tuple[bytes, bool, int | None]:
    """Walk the reply at `position` to its end, and describe its first value and first error. See `summarize_reply`."""
    summary = b""
    is_error = False
    missing = 1  # The values that have yet to be read, at any depth.
    while missing:
        end = data.find(b"\r\n", position)
        if end < 0:
            is_truncated = position < len(data) or position >= _REPLY_BYTES_MAX
            return summary or (b"..." if is_truncated else b"(waiting)"), False, None
        kind = data[position : position + 1]
        text = data[position + 1 : end]
        position = end + 2
        size = int(text) if text.isdigit() else -1
        missing -= 1
        if not summary:
            summary = _describe_value(kind, text, data, position)
            is_error = is_error or kind == b"-"
        elif kind == b"-" and b", with " not in summary:
            summary += b", with " + _describe_value(kind, text, data, position)
        if kind in b"$=" and size >= 0:
            position += size + 2
        elif kind in b"*~>%" and size >= 0:
            missing += 2 * size if kind == b"%" else size
    return summary, is_error, position


def _describe_value(kind: bytes, text: bytes, data: bytes, body: int) -> bytes:
    """Describe the RESP value whose first line is `kind` and `text`. The content of a string starts at `data[body]`."""
    if kind == b"-":
        return quote_bytes(text[:_ERROR_BYTES_MAX])[1:-1]
    size = int(text) if text.isdigit() else -1
    if kind in b"$=" and size >= 0:
        is_short = size <= _ARGUMENT_BYTES_MAX and body + size <= len(data)
        return quote_bytes(data[body : body + size]) if is_short else b"(%d bytes)" % size
    if kind in b"*~>%" and size >= 0:
        return b"(%d element%b)" % (size, b"" if size == 1 else b"s")
    return b"(nil)" if kind in b"$*_" else _format_text(text)


def _list_elements(data: bytes, start: int) -> bytes:
    """Format the first elements of the RESP array, map or set at index `start` of `data`, as in `[a, b, 3 more]`.

    `data` may be truncated anywhere after the aggregate's header.
    """
    end = data.index(b"\r\n", start)
    count = int(data[start + 1 : end]) * (2 if data.startswith(b"%", start) else 1)
    shown: list[bytes] = []
    position: int | None = end + 2
    while position is not None and len(shown) < min(count, _ELEMENTS_MAX):
        element, _, position = summarize_reply(data, position)
        shown.append(element)
    return b"[%b]" % b", ".join([*shown, b"%d more" % (count - len(shown))] if count > len(shown) else shown)
