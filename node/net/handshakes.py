"""Handshakes of TLS that are under way or have failed: how many there may be, for how long, and what is logged. I/O.

Who connects holds a place until the handshake is over, and may never finish it. So the oldest gives way when all places that
clients have left are taken.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Callable
from typing import Protocol

log = logging.getLogger("hashslot")

HANDSHAKE_TIMEOUT_S = 10.0
_MIN_HANDSHAKES = 16
"""So many may go on whatever clients have taken: nodes have to find each other."""
_LOG_INTERVAL_S = 60.0
"""So long the same is not logged again of the same host: who is refused mostly tries on."""
_LOG_HISTORY_MAX = 1000


class _PendingHandshake(Protocol):
    def abort_handshake(self, why: str) -> None: ...


class HandshakeTracker:
    """Those of connections that come in. places: how many connections there may be besides those of clients."""

    def __init__(self, places: Callable[[], int]) -> None:
        self._count_free_connections = places
        self._timers: dict[_PendingHandshake, asyncio.TimerHandle] = {}
        self._last_logged_s: dict[tuple[str, str], float] = {}

    def add(self, link: _PendingHandshake) -> None:
        """One more."""
        self.abort_excess()
        late = f"the TLS handshake was not over after {HANDSHAKE_TIMEOUT_S:.0f} s"
        self._timers[link] = asyncio.get_running_loop().call_later(HANDSHAKE_TIMEOUT_S, link.abort_handshake, late)

    def remove(self, link: _PendingHandshake) -> None:
        """One is over, well or not."""
        if (timer := self._timers.pop(link, None)) is not None:
            timer.cancel()

    def abort_excess(self) -> None:
        """Give up the oldest until there is a place for another connection."""
        while len(self._timers) >= max(self._count_free_connections(), _MIN_HANDSHAKES):
            next(iter(self._timers)).abort_handshake(
                "its TLS handshake was not over when all places were taken (maxclients)"
            )

    def log_failure(self, what: str, host: str, why: str) -> None:
        """Log what goes wrong with another host, once in a while."""
        now_s = time.monotonic()
        if now_s - self._last_logged_s.get((host, why), -_LOG_INTERVAL_S) < _LOG_INTERVAL_S:
            return
        if len(self._last_logged_s) >= _LOG_HISTORY_MAX:
            self._last_logged_s.clear()
        self._last_logged_s[host, why] = now_s
        log.warning("%s: %s", what, why)


def explain_tls_error(error: BaseException | None) -> str:
    """What went wrong between two sides, in words that say what to do."""
    if error is None:
        return "the other side has closed the connection during the TLS handshake"
    reason = getattr(error, "reason", None) or ""
    verdict = getattr(error, "verify_message", "")
    text = verdict or reason.replace("_", " ").lower() or str(error)
    for part, hint in _HINTS.items():
        if part in reason or part in verdict:
            return f"{text}: {hint}"
    return text


_HINTS = {
    "HTTP_REQUEST": "the other side does not talk TLS here",
    "WRONG_VERSION_NUMBER": "the other side does not talk TLS here",
    "PACKET_LENGTH_TOO_LONG": "the other side does not talk TLS here",
    "UNSUPPORTED_PROTOCOL": "the other side has no version of TLS that tls-protocols allows",
    "NO_PROTOCOLS": "the other side has no version of TLS that tls-protocols allows",
    "ALERT_PROTOCOL_VERSION": "the other side takes no version of TLS that tls-protocols allows",
    "NO_SHARED_CIPHER": "the other side has none of the ciphers that tls-ciphers allows",
    "DID_NOT_RETURN_A_CERTIFICATE": "the other side needs a certificate (clients do not with `tls-auth-clients no`)",
    "certificate has expired": "the other side needs a new certificate",
    "certificate is not yet valid": "compare the clocks of both machines",
    "certificate purpose": "the other side's certificate is not made for this (extendedKeyUsage)",
    "CERTIFICATE_VERIFY_FAILED": "the other side's certificate has to be signed by whom tls-ca-cert-file has",
    "ALERT_UNKNOWN_CA": "the other side has to be told who signed this node's certificate (its CA)",
    "ALERT_CERTIFICATE_EXPIRED": "this node needs a new certificate",
    "ALERT_BAD_CERTIFICATE": "the other side does not take this node's certificate",
    "ALERT_CERTIFICATE_UNKNOWN": "the other side does not take this node's certificate",
    "CERTIFICATE_REQUIRED": "this node has to show a certificate there",
    "ALERT_HANDSHAKE_FAILURE": "both sides have no cipher in common, or the other one misses a certificate",
}
"""By a part of OpenSSL's reason, or of its verdict on a certificate: what it means for those who run the two sides."""
