"""One connection of an administrator's tool to a node, and errors that tell in one line what to do. I/O.

redis-py speaks; it is imported only here, when the first connection is made. Its replies are taken raw, as RESP2.
"""

from __future__ import annotations

import re
import socket
import time
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from typing import Any

from hashslot.cluster.admin.observed import HostPort

DEFAULT_PORT = 6379
AUTH_HINT = "give the cluster's password with -a, or in HASHSLOT_AUTH or REDISCLI_AUTH"
_MAX_PIPELINE = 1024
"""Requests on their way to one node: more would fill both sides' buffers."""
_POLL_S = 0.05

_HOST_AND_PORT = re.compile(r"(?:\[(?P<bracketed>[^\]]+)\]|(?P<name>[^\[\]]*?)):(?P<port>[0-9]{1,5})")

CommandArg = str | bytes | int

_TLS_HINTS = {
    "WRONG_VERSION_NUMBER": "this port does not talk it: leave out --tls, or name another port",
    "CERTIFICATE_REQUIRED": "it wants a certificate: --cert and --key",
    "is not valid for": "its certificate names other hosts: use one of those, or --insecure",
    "has expired": "its certificate has expired: it needs a new one (--insecure takes it even so)",
    "CERTIFICATE_VERIFY_FAILED": "nobody here knows who signed its certificate: name that with --cacert (or --insecure)",
}
"""By a part of what OpenSSL says, the first that fits."""


class AdminError(Exception):
    """Something can not be done. The text is one line: why, and what to do about it."""


class NodeUnreachable(AdminError):
    """A node does not answer, or not as a node does. host: which."""

    def __init__(self, host: HostPort, reason: str) -> None:
        super().__init__(f"{host}: {reason}")
        self.host = host
        self.reason = reason


class ErrorReply(AdminError):
    """A node answered with an error. text: its words, with Redis's code in front where it has one of its own."""

    def __init__(self, host: HostPort, words: Sequence[CommandArg], text: str) -> None:
        shown = " ".join(_format_argument(word) for word in words[:6])
        super().__init__(f"{host} refused {shown}: {text}")
        self.text = text


def raise_first_error(replies: Iterable[object]) -> None:
    """Raise the first refusal among these replies, if there is one."""
    for reply in replies:
        if isinstance(reply, ErrorReply):
            raise reply


def _format_argument(word: CommandArg) -> str:
    text = word.decode("utf-8", "replace") if isinstance(word, bytes) else str(word)
    return text if text else '""'


def parse_host_port(text: str) -> HostPort:
    """HOST:PORT, [IPv6]:PORT, an IPv6 address and port without brackets, :PORT or PORT. ValueError for anything else."""
    whole = text.strip()
    if whole.isdecimal():
        whole = f":{whole}"
    match = _HOST_AND_PORT.fullmatch(whole)
    if not match:
        raise ValueError(f"{text!r} is not HOST:PORT")
    port = int(match["port"])
    if not 0 < port < 65_536:
        raise ValueError(f"{port} is no port")
    return HostPort(match["bracketed"] or match["name"] or "127.0.0.1", port)


@dataclass(frozen=True, slots=True)
class ConnectOptions:
    """How to get in. timeout_s: for a connection and for a reply. tls: redis-py's ssl_... arguments, None for plain TCP."""

    user: str = ""
    password: str = field(default="", repr=False)
    timeout_s: float = 10.0
    tls: dict[str, Any] | None = None


class AdminConnection:
    """A connection to the node at `host`, made by the first request and again after it was lost."""

    def __init__(self, host: HostPort, access: ConnectOptions) -> None:
        self.host = host
        self._access = access
        self._connection: Any = None

    def execute(self, *words: CommandArg) -> Any:
        """One request's reply. Refusal when it is an error, Unreachable when there is none.

        A node that loads is asked again for as long as one waits for a reply: one that was emptied a moment ago may just
        have begun to follow who took its last slot.
        """
        deadline = time.monotonic() + self._access.timeout_s
        while isinstance(reply := self.execute_many([words])[0], ErrorReply):
            if not reply.text.startswith("LOADING") or time.monotonic() > deadline:
                raise reply
            time.sleep(_POLL_S)
        return reply

    def execute_many(self, requests: Iterable[Sequence[CommandArg]]) -> list[Any]:
        """The replies to many requests, sent together; an error is a Refusal in its place. Unreachable when one is lost."""
        waiting = list(requests)
        replies: list[Any] = []
        for start in range(0, len(waiting), _MAX_PIPELINE):
            replies += self._execute_pipeline(waiting[start : start + _MAX_PIPELINE])
        return replies

    def _execute_pipeline(self, requests: list[Sequence[CommandArg]]) -> list[Any]:
        import redis

        try:
            connection = self._ensure_connected()
            connection.send_packed_command(connection.pack_commands(requests))
            return [self._read_reply(connection, words) for words in requests]
        except redis.AuthenticationError as error:
            self.close()
            raise NodeUnreachable(self.host, _explain_auth_error(str(error))) from None
        except (redis.RedisError, OSError) as error:
            self.close()
            raise NodeUnreachable(self.host, self._explain_connection_error(error)) from None
        except BaseException:
            self.close()  # An interrupted request's reply would else be taken for the next one's.
            raise

    def _read_reply(self, connection: Any, words: Sequence[CommandArg]) -> Any:
        import redis

        try:
            return connection.read_response(disconnect_on_error=False)
        except redis.AuthenticationError:
            raise
        except redis.exceptions.BusyLoadingError as error:  # To redis-py it is a matter of the connection.
            return ErrorReply(self.host, words, f"LOADING {error}")
        except redis.ResponseError as error:
            return ErrorReply(self.host, words, _restore_error_code(error))

    def _ensure_connected(self) -> Any:
        if self._connection is None:
            from redis.backoff import NoBackoff
            from redis.connection import Connection, SSLConnection
            from redis.retry import Retry

            access = self._access
            options: dict[str, Any] = {
                "host": self.host.name,
                "port": self.host.port,
                "protocol": 2,
                "retry": Retry(NoBackoff(), 0),
                "socket_timeout": access.timeout_s,
                "socket_connect_timeout": access.timeout_s,
                "username": access.user or None,
                "password": access.password or None,
            }
            kind = Connection if access.tls is None else SSLConnection
            self._connection = kind(**options, **(access.tls or {}))
            self._connection.connect()
        return self._connection

    def _explain_connection_error(self, error: Exception) -> str:
        import redis

        text = str(error)
        if isinstance(error, redis.TimeoutError | TimeoutError):
            hint = "" if self._access.tls is None else ": does this port talk TLS?"
            return f"no answer within {self._access.timeout_s:g} s{hint}"
        if "refused" in text:
            return "connection refused: does a node run there?"
        if "certificate" in text.lower() or "SSL" in text:
            return next((f"TLS: {hint}" for part, hint in _TLS_HINTS.items() if part in text), f"TLS: {text}")
        if self._access.tls is None and ("closed by server" in text or "reset by peer" in text):
            return "the connection was closed: does this port want --tls?"
        if isinstance(error, redis.ResponseError):
            return text
        return text.rstrip(".") or type(error).__name__

    def resolve_ip(self) -> str:
        """The IP address of the node, which CLUSTER MEET wants instead of a host's name. Unreachable."""
        try:
            found = socket.getaddrinfo(self.host.name, self.host.port, type=socket.SOCK_STREAM)
        except OSError as error:
            raise NodeUnreachable(self.host, f"its address is not known: {error.strerror or error}") from None
        # IPv4 first, as the nodes bind it by default.
        found.sort(key=lambda one: one[0] != socket.AF_INET)
        return str(found[0][4][0])

    def close(self) -> None:
        """Let go of the connection."""
        if self._connection is not None:
            self._connection.disconnect()
            self._connection = None


def _explain_auth_error(text: str) -> str:
    if "without any password" in text:
        return "it has no password set, but one was given (-a, HASHSLOT_AUTH or REDISCLI_AUTH): leave it out"
    if "required" in text.lower() or "NOAUTH" in text:
        return f"it wants a password: {AUTH_HINT}"
    return f"it does not take this password: {AUTH_HINT}"


def _restore_error_code(error: Exception) -> str:
    # redis-py takes the codes that it knows off the text, and makes classes of them instead.
    import redis

    codes = {
        redis.exceptions.MovedError: "MOVED",
        redis.exceptions.AskError: "ASK",
        redis.exceptions.TryAgainError: "TRYAGAIN",
        redis.exceptions.ClusterDownError: "CLUSTERDOWN",
        redis.exceptions.ReadOnlyError: "READONLY",
    }
    code = codes.get(type(error), "")
    return str(error) if not code or str(error).startswith(code) else f"{code} {error}"
