"""Limit the number and duration of pending TLS handshakes, and log failed ones. Performs I/O: timers and clocks.

A peer occupies a connection until its handshake completes, and may never complete it. When pending handshakes use up
the connections that `maxclients` leaves, the oldest one is aborted.
"""

import asyncio
from collections.abc import Callable
from typing import Protocol

from hashslot.node.base.logs import log
from hashslot.node.net import clock

HANDSHAKE_TIMEOUT_S = 10.0
PLAINTEXT_HINT = "the peer is not using TLS on this port"
_MIN_HANDSHAKES = 16
"""This many pending handshakes are allowed even at `maxclients`, so that nodes can still connect."""
_LOG_INTERVAL_S = 60.0
"""The same failure from the same host is logged at most once in this period, since rejected peers usually retry."""
_LOG_HISTORY_MAX = 1000


class _PendingHandshake(Protocol):
    def abort_handshake(self, reason: str) -> None:
        """Close a connection whose TLS handshake has not finished, and log `reason`."""


class HandshakeTracker:
    """Tracks pending inbound TLS handshakes.

    The constructor takes a function that returns how many connections are still free.
    """

    def __init__(self, count_free_connections: Callable[[], int]) -> None:
        """Create a tracker that limits the number and duration of unfinished inbound TLS handshakes.

        `count_free_connections` returns how many more connections `maxclients` allows.
        """
        self._count_free_connections = count_free_connections
        self.pending: dict[_PendingHandshake, asyncio.TimerHandle] = {}
        """The unfinished handshakes, oldest first, each with its timer."""
        self._last_logged_s: dict[tuple[str, str], float] = {}

    def add(self, link: _PendingHandshake) -> None:
        """Start the timeout of the inbound TLS handshake `link`.

        If too many handshakes are pending, the oldest are aborted first.
        """
        self.abort_excess()
        reason = f"the TLS handshake timed out after {HANDSHAKE_TIMEOUT_S:.0f} s"
        self.pending[link] = asyncio.get_running_loop().call_later(HANDSHAKE_TIMEOUT_S, link.abort_handshake, reason)

    def remove(self, link: _PendingHandshake) -> None:
        """Unregister a handshake that has succeeded or failed."""
        if (timer := self.pending.pop(link, None)) is not None:
            timer.cancel()

    def abort_excess(self) -> None:
        """Abort the oldest unfinished TLS handshakes until `maxclients` has room for another connection.

        Fewer than `_MIN_HANDSHAKES` are always tolerated, so that other nodes can still connect.
        """
        while len(self.pending) >= max(self._count_free_connections(), _MIN_HANDSHAKES):
            next(iter(self.pending)).abort_handshake("the TLS handshake was aborted because maxclients was reached")

    def log_failure(self, description: str, host: str, reason: str) -> None:
        """Log "`description`: `reason`" as a warning, at most once a minute for the same host and reason."""
        now_s = clock.awake_s()
        if now_s - self._last_logged_s.get((host, reason), -_LOG_INTERVAL_S) < _LOG_INTERVAL_S:
            return
        if len(self._last_logged_s) >= _LOG_HISTORY_MAX:
            self._last_logged_s.clear()
        self._last_logged_s[host, reason] = now_s
        log.warning("%s: %s", description, reason)


def explain_tls_error(error: BaseException | None) -> str:
    """Describe a TLS failure, with a hint on how to fix it if one is known.

    None means that the peer closed the connection.
    """
    if error is None:
        return "the peer closed the connection during the TLS handshake"
    reason = getattr(error, "reason", None) or ""
    verdict = getattr(error, "verify_message", "")
    text = verdict or reason.replace("_", " ").lower() or str(error)
    for part, hint in _HINTS.items():
        if part in reason or part in verdict:
            return f"{text}: {hint}"
    return text


_HINTS = {
    "HTTP_REQUEST": PLAINTEXT_HINT,
    "WRONG_VERSION_NUMBER": PLAINTEXT_HINT,
    "PACKET_LENGTH_TOO_LONG": PLAINTEXT_HINT,
    "UNSUPPORTED_PROTOCOL": "the peer supports none of the versions in tls-protocols",
    "NO_PROTOCOLS": "the peer supports none of the versions in tls-protocols",
    "ALERT_PROTOCOL_VERSION": "the peer accepts none of the versions in tls-protocols",
    "NO_SHARED_CIPHER": "the peer supports none of the ciphers in tls-ciphers",
    "DID_NOT_RETURN_A_CERTIFICATE": "the peer must present a certificate (`tls-auth-clients no` exempts clients)",
    "certificate has expired": "renew the peer's certificate",
    "certificate is not yet valid": "check the clocks of both machines",
    "certificate purpose": "the peer's certificate does not allow this use (check its extendedKeyUsage)",
    "CERTIFICATE_VERIFY_FAILED": "the peer's certificate must be signed by a CA in tls-ca-cert-file",
    "ALERT_UNKNOWN_CA": "the peer must trust the CA that signed this node's certificate",
    "ALERT_CERTIFICATE_EXPIRED": "renew this node's certificate",
    "ALERT_BAD_CERTIFICATE": "the peer rejected this node's certificate",
    "ALERT_CERTIFICATE_UNKNOWN": "the peer rejected this node's certificate",
    "CERTIFICATE_REQUIRED": "the peer requires a certificate from this node",
    "ALERT_HANDSHAKE_FAILURE": "there is no cipher in common, or the peer requires a certificate",
}
"""Advice for operators, keyed by a substring of OpenSSL's error reason or certificate verification message."""
