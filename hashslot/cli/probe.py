"""Queries a node's status for the launcher's readiness check. Performs I/O: sockets."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import TYPE_CHECKING

from hashslot.client.blocking import BlockingConnection
from hashslot.client.replies import NodeReplyError, parse_info_fields, reply_to_text

if TYPE_CHECKING:
    import ssl

_QUERIES = ([b"CLUSTER", b"INFO"], [b"INFO", b"replication"], [b"INFO", b"persistence"], [b"CLUSTER", b"NODES"])


class StatusProbe:
    """A lazily opened connection to a node that may not be listening yet."""

    def __init__(self, host: str, port: int, login: Sequence[str] = (), tls: ssl.SSLContext | None = None) -> None:
        """Set up a status query of the node at `host`:`port`. It connects on first use, with TLS if `tls` is given.

        `login` holds the arguments of AUTH: empty, a password, or a user and a password.
        """
        self._address = (host, port)
        self._login, self._tls = login, tls
        self._connection: BlockingConnection | None = None

    def fetch_status(self) -> dict[str, str]:
        """Return the fields of CLUSTER INFO, INFO replication and INFO persistence, or {} if the node does not respond.

        The result also has "id", "slots" (the node's own slot ranges) and "nodes" (the text of CLUSTER NODES). If the
        node replies NOAUTH or NOPERM, the only key is "refusal", with the error text.
        """
        try:
            replies = self._ensure_connected().execute_all(_QUERIES)
        except OSError:
            self.close()
            return {}
        for reply in replies:
            if isinstance(reply, NodeReplyError) and str(reply).startswith(("NOAUTH ", "NOPERM ")):
                return {"refusal": str(reply)}
        *sections, nodes = (reply_to_text(reply) if isinstance(reply, bytes) else "" for reply in replies)
        fields = parse_info_fields("".join(sections))
        own_line = next((line.split() for line in nodes.splitlines() if "myself" in line), [])
        return {**fields, "id": "".join(own_line[:1]), "slots": " ".join(own_line[8:]), "nodes": nodes}

    def take_over(self) -> None:
        """Send CLUSTER FAILOVER TAKEOVER on the connection of the last query. The next status shows the outcome."""
        try:
            self._ensure_connected().execute_all([["CLUSTER", "FAILOVER", "TAKEOVER"]])
        except OSError:
            self.close()

    def _ensure_connected(self) -> BlockingConnection:
        """Return the connection, which has a timeout of one second, opening it if necessary.

        Raises: OSError if connecting fails.
        """
        if self._connection is None:
            self._connection = BlockingConnection(*self._address, tls=self._tls, timeout_s=1.0)
            with suppress(NodeReplyError):  # The queries show whether the node needs a login.
                self._connection.log_in(self._login)
        return self._connection

    def close(self) -> None:
        """Close the connection if it is open. The next query reconnects."""
        if self._connection is not None:
            self._connection.close()
            self._connection = None
