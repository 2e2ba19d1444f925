"""Queries a node's status without a client library, for the launcher's readiness check. Performs I/O: sockets."""

from __future__ import annotations

import re
import socket
from collections.abc import Sequence
from typing import TYPE_CHECKING

from hashslot.node.engine import resp

if TYPE_CHECKING:
    import ssl

_AUTH_ERROR = re.compile(r"^-((?:NOAUTH|NOPERM) .*?)\s*$", re.MULTILINE)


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
            text = self._execute([b"CLUSTER", b"INFO"]) + self._execute([b"INFO", b"replication", b"persistence"])
            nodes = self._execute([b"CLUSTER", b"NODES"])
        except OSError:
            self.close()
            return {}
        if refusal := _AUTH_ERROR.search(text + nodes):
            return {"refusal": refusal[1]}
        pairs = (line.partition(":") for line in text.splitlines() if ":" in line)
        fields = {name: value for name, _, value in pairs}
        own_line = next((line.split() for line in nodes.splitlines() if "myself" in line), [])
        return {**fields, "id": "".join(own_line[:1]), "slots": " ".join(own_line[8:]), "nodes": nodes}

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

    def _execute(self, args: list[bytes]) -> str:
        """Send one request and return its reply as text. The reply must be a simple string, an error or a bulk string."""
        assert self._socket is not None
        self._socket.sendall(resp.encode_request(args))
        stream = self._socket.makefile("rb")
        first = stream.readline()
        if not first:
            raise ConnectionResetError("the node closed the connection")
        if first[:1] != b"$":
            return first.decode(errors="replace")
        return stream.read(int(first[1:]) + 2).decode(errors="replace")
