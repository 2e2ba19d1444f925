"""Queries a node's status without a client library, for the launcher's readiness check. Performs I/O: sockets."""

from __future__ import annotations

import socket
from collections.abc import Sequence
from typing import TYPE_CHECKING

import hiredis

from hashslot.node.engine import resp

if TYPE_CHECKING:
    import ssl

_QUERIES = ([b"CLUSTER", b"INFO"], [b"INFO", b"replication", b"persistence"], [b"CLUSTER", b"NODES"])


class StatusProbe:
    """A lazily opened connection to a node that may not be listening yet."""

    def __init__(self, host: str, port: int, login: Sequence[str] = (), tls: ssl.SSLContext | None = None) -> None:
        """Set up a status query of the node at `host`:`port`. It connects on first use, with TLS if `tls` is given.

        `login` holds the arguments of AUTH: empty, a password, or a user and a password.
        """
        self._address = (host, port)
        self._tls = tls
        self._login = [credential.encode("utf-8", "surrogateescape") for credential in login]
        self._socket: socket.socket | None = None

    def fetch_status(self) -> dict[str, str]:
        """Return the fields of CLUSTER INFO, INFO replication and INFO persistence, or {} if the node does not respond.

        The result also has "id", "slots" (the node's own slot ranges) and "nodes" (the text of CLUSTER NODES). If the
        node replies NOAUTH or NOPERM, the only key is "refusal", with the error text.
        """
        try:
            if self._socket is None:
                self._connect()
                if self._login:
                    self._execute([b"AUTH", *self._login])
            replies = [self._execute(query) for query in _QUERIES]
        except (OSError, hiredis.ProtocolError):
            self.close()
            return {}
        for reply in replies:
            if isinstance(reply, hiredis.ReplyError) and str(reply).startswith(("NOAUTH ", "NOPERM ")):
                return {"refusal": str(reply)}
        cluster_info, info, nodes = (reply if isinstance(reply, str) else "" for reply in replies)
        pairs = (line.partition(":") for line in (cluster_info + info).splitlines() if ":" in line)
        fields = {name: value for name, _, value in pairs}
        own_line = next((line.split() for line in nodes.splitlines() if "myself" in line), [])
        return {**fields, "id": "".join(own_line[:1]), "slots": " ".join(own_line[8:]), "nodes": nodes}

    def take_over(self) -> None:
        """Send CLUSTER FAILOVER TAKEOVER on the connection of the last query. The next status shows the outcome."""
        try:
            self._execute([b"CLUSTER", b"FAILOVER", b"TAKEOVER"])
        except (OSError, hiredis.ProtocolError):
            self.close()

    def _connect(self) -> None:
        """Open the connection to the node, with TLS if configured and a timeout of one second.

        The host must be an IP address: a name lookup on every attempt would take longer than the rest of the probe.

        Raises: OSError if connecting fails.
        """
        self._socket = socket.socket(socket.AF_INET6 if ":" in self._address[0] else socket.AF_INET)
        self._socket.settimeout(1.0)
        self._socket.connect(self._address)
        if self._tls is not None:
            self._socket = self._tls.wrap_socket(self._socket)

    def close(self) -> None:
        """Close the connection if it is open. The next query reconnects."""
        if self._socket is not None:
            self._socket.close()
            self._socket = None

    def _execute(self, args: list[bytes]) -> object:
        """Send one request and return its reply: text, or a `hiredis.ReplyError`.

        Raises: OSError if the connection fails; hiredis.ProtocolError if the reply is not RESP.
        """
        assert self._socket is not None
        self._socket.sendall(resp.encode_request(args))
        reader = hiredis.Reader(encoding="utf-8", errors="replace")
        while (reply := reader.gets()) is False:
            if not (data := self._socket.recv(1 << 16)):
                raise ConnectionResetError("the node closed the connection")
            reader.feed(data)
        return reply
