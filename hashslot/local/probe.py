"""Queries a node's status for the launcher's readiness check. Performs I/O: sockets."""

import re
from collections.abc import Sequence
from contextlib import suppress
from typing import TYPE_CHECKING

import msgspec

from hashslot.client.blocking import BlockingConnection
from hashslot.client.replies import NodeReplyError, parse_info_fields
from hashslot.cluster.discarded_keys import DiscardedSet
from hashslot.health.node_status import STATUS_REQUESTS, TLS_REFUSAL, StatusFields, parse_status

if TYPE_CHECKING:
    import ssl


def describe_tls_rejection(error: OSError) -> str:
    """Return why either side has rejected a TLS handshake with `error`, or "" if the connection has failed otherwise."""
    reason = getattr(error, "reason", None) or ""
    if reason == "CERTIFICATE_VERIFY_FAILED":
        return str(getattr(error, "verify_message", reason))
    return reason.replace("_", " ").lower() if "_ALERT_" in reason else ""


class StatusProbe:
    """A lazily opened connection to a node that may not be listening yet."""

    def __init__(self, host: str, port: int, login: Sequence[str] = (), tls: ssl.SSLContext | None = None) -> None:
        """Set up a status query of the node at `host`:`port`. It connects on first use, with TLS if `tls` is given.

        `login` holds the arguments of AUTH: empty, a password, or a user and a password.
        """
        self._address = (host, port)
        self._login, self._tls = login, tls
        self._connection: BlockingConnection | None = None

    def fetch_status(self) -> StatusFields:
        """Return the node's status, or {} if it does not respond. A rejected TLS handshake is a "refusal"."""
        try:
            return parse_status(self._ensure_connected().execute_all(STATUS_REQUESTS))
        except OSError as error:
            self.close()
            cause = describe_tls_rejection(error)
            return {"refusal": TLS_REFUSAL + cause} if cause else {}

    def fetch_server_info(self) -> dict[str, str]:
        """Return the fields of INFO server, or {} if the node does not reveal them."""
        try:
            (info,) = self._ensure_connected().execute_all([["INFO", "server"]])
        except OSError:
            self.close()
            return {}
        return parse_info_fields(info) if isinstance(info, bytes) else {}

    def fetch_key_count(self) -> int | None:
        """Return the number of keys in all databases of the node, or None if it does not reveal them."""
        try:
            (info,) = self._ensure_connected().execute_all([["INFO", "keyspace"]])
        except OSError:
            self.close()
            return None
        return sum(map(int, re.findall(rb":keys=(\d+)", info))) if isinstance(info, bytes) else None

    def fetch_sync_target(self) -> int | None:
        """Return the node's `target-sync-replicas`, 0 if it is not `sync-eligible`, or None if the query fails."""
        requests = [["CONFIG", "GET", "sync-eligible"], ["CONFIG", "GET", "target-sync-replicas"]]
        try:
            replies = self._ensure_connected().execute_all(requests)
        except OSError:
            self.close()
            return None
        match replies:
            case [[_, eligible], [_, target]]:
                return int(target) if eligible == b"yes" else 0
        return None

    def fetch_discarded_sets(self) -> list[DiscardedSet] | None:
        """Return the sets of keys that the node has dropped, saved or not (DISCARDED LIST), or None if the query fails."""
        try:
            (reply,) = self._ensure_connected().execute_all([["DISCARDED", "LIST"]])
            return [msgspec.json.decode(text, type=DiscardedSet) for text in reply] if isinstance(reply, list) else None
        except OSError, msgspec.DecodeError:
            self.close()
            return None

    def has_key(self, key: bytes) -> bool:
        """Return whether the node replies that it has `key`."""
        try:
            return self._ensure_connected().execute_all([[b"EXISTS", key]]) == [1]
        except OSError:
            self.close()
            return False

    def fail_over(self, option: str) -> None:
        """Send CLUSTER FAILOVER with `option` on the connection of the last query. The next status shows the outcome."""
        try:
            self._ensure_connected().execute_all([["CLUSTER", "FAILOVER", option]])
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
