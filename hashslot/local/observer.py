"""Observes the nodes of a local cluster, which may be starting, hanging or gone. Performs I/O: sockets."""

from collections.abc import Iterable, Sequence
from contextlib import closing, suppress
from typing import TYPE_CHECKING, Any

import msgspec

from hashslot.client.blocking import BlockingConnection
from hashslot.client.replies import Address, Request, build_login, find_login_refusal
from hashslot.formats.host_port import HostPort
from hashslot.health.observed import OBSERVATION_REQUESTS, UNKNOWN_ENTRY, ObservedNode, merge_observed_nodes, observe_node
from hashslot.health.readiness import TLS_REFUSAL

if TYPE_CHECKING:
    import ssl

    from hashslot.health.discarded import StoredSet
    from hashslot.health.summary import HealthSummary

_TIMEOUT_S = 1.0
_MAX_THREADS = 32
"""The number of nodes that are queried at once. Each that hangs takes a second or two."""


def describe_tls_rejection(error: OSError) -> str:
    """Return why either side has rejected a TLS handshake with `error`, or "" if the connection has failed otherwise."""
    reason = getattr(error, "reason", None) or ""
    if reason == "CERTIFICATE_VERIFY_FAILED":
        return str(getattr(error, "verify_message", reason))
    return reason.replace("_", " ").lower() if "_ALERT_" in reason else ""


class LocalObserver:
    """Queries nodes, each time on a new connection, so that a restart of theirs needs no care."""

    def __init__(self, logins: Sequence[Sequence[str]] = ((),), tls: ssl.SSLContext | None = None) -> None:
        """Store how to connect. Each of `logins` holds the arguments of AUTH, if any. The first that is accepted applies."""
        self._logins, self._tls = logins, tls

    def observe(self, address: Address) -> ObservedNode:
        """Return the state of the node at `address`, also if it does not answer or rejects the TLS handshake."""
        host = HostPort(*address)
        try:
            return observe_node(host, self._exchange(address, OBSERVATION_REQUESTS))
        except OSError as error:
            cause = describe_tls_rejection(error)
            return ObservedNode(UNKNOWN_ENTRY, host, error="no answer", refusal=TLS_REFUSAL + cause if cause else "")

    def execute(self, address: Address, *request: Any) -> Any:
        """Return the reply to `request` from the node at `address`. It may be an error, and is None if there is none."""
        try:
            return self._exchange(address, [request])[0]
        except OSError:
            return None

    def _exchange(self, address: Address, requests: Sequence[Request]) -> list[Any]:
        """Return the replies to `requests`. Raises: OSError if the connection fails."""
        with closing(BlockingConnection(*address, tls=self._tls, timeout_s=_TIMEOUT_S)) as connection:
            for login in self._logins:
                auth = [build_login(login)] if login else []
                replies = connection.execute_all([*auth, *requests])[len(auth) :]  # These show whether AUTH was needed.
                if not find_login_refusal(replies):
                    break
        return replies

    def check_health(self, addresses: Iterable[Address]) -> HealthSummary:
        """Return the verdict on the nodes at `addresses` and the other members that they know."""
        # Imported late, because a new cluster starts without them.
        from concurrent.futures import ThreadPoolExecutor

        from hashslot.health.discarded import DiscardedListing
        from hashslot.health.restore_marker import MARKER_KEY, UNFINISHED_RESTORE, find_marker_owner
        from hashslot.health.summary import summarize_health

        with ThreadPoolExecutor(_MAX_THREADS) as pool:
            nodes = list(pool.map(self.observe, addresses))
            silent = {member.host for member in merge_observed_nodes(nodes).members.values() if not member.is_reachable}
            nodes += pool.map(self.observe, filter(all, silent - {node.host for node in nodes}))
            observed = merge_observed_nodes(nodes)
            sets = [each for found in pool.map(self._fetch_discarded_sets, observed.reachable_nodes) for each in found]
        owner = find_marker_owner(observed)
        is_restoring = owner is not None and self.execute(observed.members[owner].host, "EXISTS", MARKER_KEY) == 1
        return summarize_health(nodes, DiscardedListing(sets, {}), [UNFINISHED_RESTORE] if is_restoring else [])

    def _fetch_discarded_sets(self, node: ObservedNode) -> list[StoredSet]:
        """Return the sets of keys that `node` has dropped, saved or not, if it reveals them at once."""
        from hashslot.health.discarded import parse_sets

        if not node.may_hold_replies and isinstance(reply := self.execute(node.host, "DISCARDED", "LIST"), list):
            with suppress(msgspec.DecodeError):
                return parse_sets(node.id, reply)
        return []
