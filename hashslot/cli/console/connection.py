"""The client's connection to one server. Performs I/O: sockets."""

import os
import selectors
import socket
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING

from hashslot.cli.console.arguments import ConsoleError, ConsoleOptions
from hashslot.cli.console.streams import warn_once
from hashslot.cli.console.typed_replies import TypedReply, TypedReplyParser, encode_command

if TYPE_CHECKING:
    from hashslot.client.options import TlsOptions

Endpoint = tuple[str, int]
"""A host and port, or the path of a Unix socket and 0."""

POLL_S = 0.25
"""The longest single wait for a socket. On Windows, Ctrl-C does not interrupt one."""
_CHUNK_BYTES = 1 << 18


class ServerUnavailable(ConsoleError):
    """A connection cannot be opened, or has failed."""


def format_endpoint(endpoint: Endpoint) -> str:
    """Return `endpoint` as HOST:PORT or as a path."""
    return f"{endpoint[0]}:{endpoint[1]}" if endpoint[1] else endpoint[0]


def build_tls_options(options: ConsoleOptions) -> TlsOptions:
    """Return the TLS settings of `options`, with the files loaded. redis-cli does not check host names.

    Raises: ConsoleError if a file cannot be loaded.
    """
    from hashslot.client.options import TLS_FILE_OPTIONS, TlsOptions

    files = {name: path for name in TLS_FILE_OPTIONS if (path := getattr(options, name))}
    checks_host = not (options.is_redis_cli or options.is_local_tls)
    is_insecure = options.insecure or (options.is_url_insecure and not (options.cacert or options.cacertdir))
    tls = TlsOptions(files, "nothing" if is_insecure else "host" if checks_host else "authority")
    if not options.is_redis_cli and (problem := tls.explain_unused_file()):
        warn_once(problem)
    try:
        _ = tls.context
    except OSError as error:
        raise ConsoleError(f"Cannot load {', '.join(files.values())}: {_describe(error)}") from None
    return tls


def _describe(error: Exception) -> str:
    """Return the message of `error` without its number."""
    return getattr(error, "strerror", None) or str(error)


def _connect_tcp(host: str, port: int, timeout_s: float | None, ip_version: int) -> socket.socket:
    """Connect to `host`, at an address of `ip_version` if it has one that accepts. 0 prefers neither. Raises: OSError."""
    # As text, even an IP address would load the IDNA codec, which takes longer than a local connection.
    name = host.encode() if host.isascii() else host
    if ip_version:
        family = socket.AF_INET if ip_version == 4 else socket.AF_INET6
        with suppress(socket.gaierror, ConnectionRefusedError):
            address = socket.getaddrinfo(name, port, family, socket.SOCK_STREAM)[0][4]
            return socket.create_connection((str(address[0]), port), timeout_s)
    return socket.create_connection((name, port), timeout_s)  # type: ignore[arg-type]


def _open_socket(endpoint: Endpoint, timeout_s: float | None, ip_version: int) -> socket.socket:
    """Return a socket that is connected to `endpoint`. Raises: OSError or, for an invalid host name, UnicodeError."""
    host, port = endpoint
    if port:
        opened = _connect_tcp(host, port, timeout_s, ip_version)
        opened.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        opened.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        return opened
    if not hasattr(socket, "AF_UNIX"):
        raise OSError("This system has no Unix sockets. Use -h and -p")
    opened = socket.socket(socket.AF_UNIX)
    try:
        opened.settimeout(timeout_s)
        opened.connect(os.fsencode(host))
    except OSError:
        opened.close()
        raise
    return opened


class ConsoleConnection:
    """A connection whose methods raise `ServerUnavailable` if it fails. Received replies wait in `parser.replies`."""

    def __init__(
        self, endpoint: Endpoint, options: ConsoleOptions, answered: set[Endpoint], default_timeout_s: float = 0
    ) -> None:
        """Connect to `endpoint` with the TLS settings and timeouts of `options`.

        `default_timeout_s` applies if `options` has no timeout. `answered` is the shared set of endpoints that have replied
        on any connection, and `endpoint` is added to it once it replies.
        """
        self._answered = answered
        self.endpoint, self.parser = endpoint, TypedReplyParser()
        self._timeout_s = options.timeout_s or default_timeout_s
        self._may_need_tls = bool(endpoint[1]) and not (options.tls or options.is_redis_cli)
        self._not_ready: tuple[type[OSError], ...] = (BlockingIOError,)
        tls = build_tls_options(options).context if options.tls else None
        try:
            self._socket = _open_socket(endpoint, options.connect_timeout_s or self._timeout_s or None, options.ip_version)
            if tls is not None:
                import ssl

                self._not_ready += (ssl.SSLWantReadError, ssl.SSLWantWriteError)
                name = options.sni or (endpoint[0] if endpoint[1] else "localhost")
                self._socket = tls.wrap_socket(self._socket, server_hostname=name)
        except (OSError, UnicodeError) as error:
            reason = "Connection timed out" if isinstance(error, TimeoutError) else _describe(error)
            raise ServerUnavailable(f"Could not connect to Redis at {format_endpoint(endpoint)}: {reason}") from None
        self._socket.setblocking(False)
        self._selector = selectors.DefaultSelector()
        self._selector.register(self._socket, selectors.EVENT_READ)

    def execute(self, *command: bytes) -> TypedReply:
        """Send `command` and return the next reply."""
        self.send_command(command)
        return self.receive()

    def send_command(self, command: Sequence[bytes]) -> None:
        """Send `command` without waiting for its reply."""
        self.send(encode_command(command))

    def send(self, data: bytes) -> None:
        """Send `data`. Replies are read meanwhile, because a server may stop reading until they are."""
        unsent = memoryview(data)
        while unsent:
            with self._report_failure():
                try:
                    unsent = unsent[self._socket.send(unsent[:_CHUNK_BYTES]) :]
                    continue
                except self._not_ready:
                    self._wait(self._timeout_s, selectors.EVENT_READ | selectors.EVENT_WRITE)
            self.poll()

    def receive(self, timeout_s: float | None = None) -> TypedReply:
        """Return the next reply, waiting up to `timeout_s`, which is 0 for no limit and None for that of the options."""
        while not self.parser.replies:
            data = self.receive_bytes(timeout_s)
            with self._report_failure():
                self.parser.feed(data)
        return self.parser.replies.popleft()

    def receive_bytes(self, timeout_s: float | None = None) -> bytes:
        """Return the next bytes without parsing them, waiting as `receive` does."""
        with self._report_failure():
            while not (data := self._read()):
                self._wait(self._timeout_s if timeout_s is None else timeout_s, selectors.EVENT_READ)
        return data

    def poll(self) -> bool:
        """Read once from the socket without waiting, and parse the data. Return whether there was any."""
        with self._report_failure():
            self.parser.feed(data := self._read())
        return bool(data)

    def poll_all(self) -> None:
        """Parse all that has arrived, without waiting, which shows whether the server has closed the connection."""
        while self.poll():
            continue

    def _read(self) -> bytes:
        """Return the bytes that have arrived, if any. Raises: OSError if the connection has failed or been closed."""
        try:
            data = self._socket.recv(_CHUNK_BYTES)
        except self._not_ready:
            return b""
        if not data:
            raise ConnectionError("Server closed the connection")
        self._answered.add(self.endpoint)
        return data

    def _wait(self, timeout_s: float, events: int) -> None:
        """Wait for one of the socket's `events`. Raises: TimeoutError after `timeout_s`, unless that is 0."""
        self._selector.modify(self._socket, events)
        end = time.monotonic() + (timeout_s or float("inf"))
        while not self._selector.select(min(POLL_S, end - time.monotonic())):
            if time.monotonic() >= end:
                raise TimeoutError(f"No reply from {format_endpoint(self.endpoint)} within {timeout_s:g} s")

    @contextmanager
    def _report_failure(self) -> Iterator[None]:
        """Re-raise an OSError from the `with` block as `ServerUnavailable`, with the OSError as its cause."""
        try:
            yield
        except OSError as error:
            may_need_tls = self._may_need_tls and self.endpoint not in self._answered
            hint = " (does this port require --tls?)" if may_need_tls and isinstance(error, ConnectionError) else ""
            raise ServerUnavailable(f"Error: {_describe(error)}{hint}") from error

    def fileno(self) -> int:
        """Return the socket's descriptor."""
        return self._socket.fileno()

    def close(self) -> None:
        """Close the connection."""
        self._selector.close()
        self._socket.close()
