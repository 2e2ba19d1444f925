"""The admin tool's connection to one node, and its one-line errors. Performs I/O.

Replies are returned as raw RESP2 values.
"""

import re
import socket
import time
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from functools import partial
from operator import itemgetter
from typing import Any

from hashslot.client.blocking import BlockingConnection
from hashslot.client.options import ConnectOptions, TlsOptions, explain_tls_error
from hashslot.client.replies import (
    NodeReplyError,
    RequestEncoder,
    encode_requests,
    explain_password_error,
    is_connection_refusal,
    parse_info_fields,
)
from hashslot.client.waiting import poll
from hashslot.formats.addresses import ServerAddress, parse_address
from hashslot.formats.host_port import HostPort

_USUAL_OPTIONS = re.compile("HASHSLOT_AUTH|--(tls|cacert|cert|insecure)")
_MAX_PIPELINE = 1024
"""The most requests in flight to one node. More could fill the socket buffers on both sides."""
_IDLE_S = 0.9
"""Just below the shortest `timeout` after which a server closes an idle connection."""

CommandArg = str | bytes | int


class AdminError(Exception):
    """An admin command failed. The message is one line that gives the reason and what to do."""


class NodeUnreachable(AdminError):
    """The node at `host` does not answer, or does not answer like a cluster node."""

    def __init__(self, host: HostPort, reason: str, *, may_be_starting: bool = False) -> None:
        """Create the error for the node at `host`, with the message "host:port: `reason`"."""
        super().__init__(f"{host}: {reason}")
        self.host = host
        self.reason = reason
        self.may_be_starting = may_be_starting
        """Whether the connection was refused or closed, or the name is unknown, as for a container that is starting."""


class ErrorReply(AdminError):
    """A node returned an error reply. `text` is its message, including Redis's error code unless that is ERR."""

    def __init__(self, host: HostPort, args: Sequence[CommandArg], text: str) -> None:
        """Create the error for the node at `host`, which answered the command `args` with the error message `text`."""
        command = " ".join(_format_argument(arg) for arg in args[:6])
        super().__init__(f"{host} refused {command}: {text}")
        self.text = text


def raise_first_error(replies: Iterable[object]) -> None:
    """Raise the first `ErrorReply` among `replies`, if there is one."""
    for reply in replies:
        if isinstance(reply, ErrorReply):
            raise reply


def is_unknown_command(reply: object) -> bool:
    """Return whether `reply` says that the server lacks the command."""
    return isinstance(reply, ErrorReply) and reply.text.startswith("unknown command")


def _format_argument(arg: CommandArg) -> str:
    """Return the command argument `arg` as text for an error message. Bytes are decoded, and an empty one gives `""`."""
    text = arg.decode("utf-8", "replace") if isinstance(arg, bytes) else str(arg)
    return text if text else '""'


def parse_host_port(text: str) -> HostPort:
    """Return the host and port of the address `text`. Raises: ValueError if it is invalid."""
    address = parse_address(text)
    return HostPort(address.host, address.port)


def resolve_address(text: str, options: ConnectOptions) -> tuple[HostPort, ConnectOptions]:
    """Return the server that the HOST:PORT or URL `text` names, and `options` with the URL's login and TLS.

    Warns about the URL's unused parts. Raises: ValueError if it is invalid.
    """
    from hashslot.formats.option_types import warn_about_unused_parts

    address = parse_address(text)
    warn_about_unused_parts(address)
    return parse_host_port(text), apply_url_options(address, options)


def apply_url_options(address: ServerAddress, options: ConnectOptions) -> ConnectOptions:
    """Return `options` with the user, password and TLS of `address`, where it has them. TLS options keep their values."""
    tls = options.tls or (TlsOptions() if address.tls else None)
    if tls is not None and address.tls_files:
        tls = replace(tls, files={**dict(address.tls_files), **tls.files})
    if tls is not None and address.insecure and tls.files.keys().isdisjoint(("cacert", "cacertdir")):
        tls = replace(tls, verifies="nothing")
    return replace(options, user=address.user or options.user, password=address.password or options.password, tls=tls)


def open_connection(host: HostPort, options: ConnectOptions) -> BlockingConnection:
    """Connect to `host` with the TLS options and the timeout in `options`, without logging in. Raises: OSError."""
    connect = partial(BlockingConnection, host.name, host.port, timeout_s=options.timeout_s)
    if (tls := options.tls) is None:
        return connect()
    first, *others = tls.list_server_names(host)
    try:
        return connect(tls=tls.context, server_name=first)
    except OSError as error:
        if not others or not tls.demote_server_name(host, first, error):
            raise
    return connect(tls=tls.context, server_name=others[0])


class AdminConnection:
    """A connection to the node at `host`. It connects on the first request, and reconnects on the next
    one after a failure. A connection that the server has closed for being idle is replaced without an error.
    """

    def __init__(self, host: HostPort, connect_options: ConnectOptions, *, has_answered: bool = False) -> None:
        """Store the node's address and the credentials, TLS and timeout options. The first request opens the connection."""
        self.host = host
        self.has_answered = has_answered
        """Whether the node has ever replied with these options, which shows that the choice of TLS is right."""
        self._connect_options = connect_options
        self._connection: BlockingConnection | None = None
        self._database = 0
        self.run_id: str | None = None
        """The ID of the server's process, once it has been connected to, if it reveals that."""
        self.sent: Counter[Any] = Counter()
        """How often each command has been sent, by the first token of its requests."""
        self._last_use_s = 0.0

    @property
    def uses_tls(self) -> bool:
        """Whether the connection is made with TLS, so that the node reports TLS ports on it."""
        return self._connect_options.tls is not None

    def execute(self, *args: CommandArg, database: int = 0) -> Any:
        """Run one command in `database` and return its reply.

        LOADING errors are retried until the timeout: a node that just lost its last slot may be syncing with the new
        owner.

        Raises: ErrorReply if the node returns an error, or NodeUnreachable if it does not answer.
        """
        for _ in poll(self._connect_options.timeout_s):
            (reply,) = self.execute_many([args], database)
            if not isinstance(reply, ErrorReply):
                return reply
            if not reply.text.startswith("LOADING"):
                break
        raise reply

    def execute_if_known(self, *args: CommandArg) -> Any:
        """Do as `execute`, but return None if the node lacks the command."""
        try:
            return self.execute(*args)
        except ErrorReply as error:
            if is_unknown_command(error):
                return None
            raise

    def execute_many(
        self, requests: Iterable[Sequence[CommandArg]], database: int = 0, encode: RequestEncoder = encode_requests
    ) -> list[Any]:
        """Run `requests` in `database`, in pipelines, and return their replies.

        An error is returned as an `ErrorReply` in the list, not raised.

        Raises: NodeUnreachable if the connection fails, or ErrorReply if the node refuses to select `database`.
        """
        self.select(database)
        pending = list(requests)
        replies: list[Any] = []
        for start in range(0, len(pending), _MAX_PIPELINE):
            replies += self._execute_pipeline(pending[start : start + _MAX_PIPELINE], encode)
        return replies

    def select(self, database: int) -> None:
        """Select `database`, in a round trip of its own: after a refusal, requests would run in the previous one.

        Raises: ErrorReply if the node refuses, or NodeUnreachable if it does not answer.
        """
        if database != self._database:
            raise_first_error(self._execute_pipeline([("SELECT", database)]))
            self._database = database

    def stream(self, *args: CommandArg) -> Iterator[bytes]:
        """Send one command, and yield all bytes that follow, unparsed. The caller must close the connection afterwards.

        Raises: NodeUnreachable if the connection fails or ends.
        """
        try:
            connection = self._ensure_connected()
            connection.send([args])
            while True:
                yield connection.receive_bytes()
        except OSError as error:
            raise NodeUnreachable(self.host, self._explain_connection_error(error)) from None

    def poll_stream(self, requests: Sequence[Sequence[CommandArg]], timeout_s: float) -> bytes:
        """After `stream`, send `requests` that get no reply, and return the next bytes that arrive within `timeout_s`.

        Raises: NodeUnreachable if the connection fails or ends.
        """
        assert self._connection is not None
        try:
            self._connection.send(requests)
            return self._connection.poll_bytes(timeout_s)
        except OSError as error:
            raise NodeUnreachable(self.host, self._explain_connection_error(error)) from None

    def _execute_pipeline(self, requests: list[Sequence[CommandArg]], encode: RequestEncoder = encode_requests) -> list[Any]:
        """Send `requests` as one pipeline and return their replies. Closes the connection on any failure.

        Raises: NodeUnreachable if the connection or authentication fails.
        """
        try:
            connection = self._ensure_connected()
            self.sent.update(map(itemgetter(0), requests))
            replies = connection.execute_all(requests, encode)
            self.has_answered = True
            if NodeReplyError not in map(type, replies):
                return replies
            for reply in replies:
                if is_connection_refusal(reply):
                    raise reply
        except (OSError, UnicodeError) as error:  # UnicodeError: an invalid host name, such as `a..b`.
            self.close()
            is_absent = isinstance(error, ConnectionError | socket.gaierror) or "EOF" in str(error)  # EOF: closed under TLS.
            raise NodeUnreachable(self.host, self._explain_connection_error(error), may_be_starting=is_absent) from None
        except BaseException:
            self.close()  # Otherwise the reply to an interrupted request would be read as the next one's.
            raise
        return [
            ErrorReply(self.host, args, str(reply).removeprefix("ERR ")) if isinstance(reply, NodeReplyError) else reply
            for args, reply in zip(requests, replies, strict=True)
        ]

    def _ensure_connected(self) -> BlockingConnection:
        """Return the connection, connecting and logging in first if necessary."""
        if self._connection is None:
            self._connect()
        elif time.monotonic() > self._last_use_s + _IDLE_S:
            self._reconnect_if_closed(self._connection)
        self._last_use_s = time.monotonic()
        assert self._connection is not None
        return self._connection

    def _connect(self) -> None:
        """Open a connection, log in, select the current database, and note the server's run ID if it reveals that."""
        options = self._connect_options.for_address(self.host)
        self._connection = open_connection(self.host, options)
        self._connection.log_in(options.credentials)
        self._connection.take_admin_name()
        if self._database:
            self._connection.send([("SELECT", self._database)])
            self._connection.receive(1)
        (reply,) = self._connection.execute_all([("INFO", "server")])
        self.run_id = parse_info_fields(reply).get("run_id") if isinstance(reply, bytes) else None

    def _reconnect_if_closed(self, connection: BlockingConnection) -> None:
        """Try the idle `connection` with a harmless request, and replace it if the server has closed it.

        Raises: OSError unless the same process answers, because a restart may have undone the caller's earlier steps.
        """
        try:
            connection.take_admin_name()
        except TimeoutError:
            raise
        except OSError:
            connection.close()
            run_id = self.run_id
            self._connect()
            if run_id is None or run_id != self.run_id:
                raise

    def _explain_connection_error(self, error: Exception) -> str:
        """Return `_describe_error`, without naming options that are for another server."""
        text, advice = self._describe_error(error), self._connect_options.own_advice
        if advice and _USUAL_OPTIONS.search(text):
            return f"{re.sub(r' [(].*|(?<!TLS): [^:]*$', '', text)}: {advice}"
        return text

    def _describe_error(self, error: Exception) -> str:
        """Return a short explanation of a connection `error`, with a hint at the likely cause."""
        text, uses_tls = str(error), self.uses_tls
        if isinstance(error, NodeReplyError):
            return explain_password_error(text) or text.removeprefix("ERR ")
        if isinstance(error, TimeoutError):
            hint = ": does this port use TLS?" if uses_tls and not self.has_answered else ""
            return f"no answer within {self._connect_options.timeout_s:g} s{hint}"
        if isinstance(error, ConnectionRefusedError):
            return "connection refused: is a node running there?"
        if isinstance(error, socket.gaierror):
            return f"its host name cannot be resolved: {error.strerror}"
        if cause := explain_tls_error(error):
            return cause
        if not uses_tls and isinstance(error, ConnectionResetError | BrokenPipeError):
            if self.has_answered:
                return "the connection was closed: has the node stopped?"
            return "the connection was closed: is the node still starting, or does this port require --tls?"
        return text.rstrip(".") or type(error).__name__

    def resolve_ip(self) -> str:
        """Resolve the node's host name to an IP address, which CLUSTER MEET requires.

        Raises: NodeUnreachable if the name cannot be resolved.
        """
        try:
            addresses = socket.getaddrinfo(self.host.name, self.host.port, type=socket.SOCK_STREAM)
        except OSError as error:
            raise NodeUnreachable(self.host, f"its host name cannot be resolved: {error.strerror or error}") from None
        # Prefer IPv4, which nodes bind by default.
        addresses.sort(key=lambda info: info[0] != socket.AF_INET)
        return str(addresses[0][4][0])

    def close(self) -> None:
        """Close the connection. The next request reopens it."""
        self._database = 0
        if self._connection is not None:
            self._connection.close()
            self._connection = None
