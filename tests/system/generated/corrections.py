"""The generated commands whose results have been corrected since the last release.

The oracle always runs this version. During a rolling upgrade, it would contradict a node that still gives the former result,
so the clients leave these commands out until the last such node has stopped.
"""

from __future__ import annotations

from collections.abc import Iterable

from tests.support.simulated.hosts import Host

_CORRECTED_REPLIES = frozenset({b"ARLASTITEMS"})
"""In 0.5.0, ARLASTITEMS omits one value for each gap in the array."""
_CORRECTED_EVENTS = frozenset({b"LMOVEM"})
"""In 0.5.0, LMOVEM within one list reports the pop before the push. Its reply is the same."""


def find_omitted_commands(hosts: Iterable[Host], *, compares_events: bool = False) -> frozenset[bytes]:
    """Return the names of the commands that a client must not send now. `compares_events` refers to keyspace events."""
    if not any(host.checkout for host in hosts):
        return frozenset()
    if compares_events:
        return _CORRECTED_REPLIES | _CORRECTED_EVENTS
    return _CORRECTED_REPLIES
