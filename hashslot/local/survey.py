"""Queries all members of a local cluster for its verdict, also those that run elsewhere. Performs I/O: sockets."""

from collections.abc import Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from typing import TYPE_CHECKING

from hashslot.health.checks import Problem
from hashslot.health.discarded import DiscardedListing, StoredSet
from hashslot.health.node_status import StatusFields
from hashslot.health.restore_marker import MARKER_KEY, UNFINISHED_RESTORE, find_marker_owner
from hashslot.health.summary import HealthSummary, build_observed_cluster, summarize_health
from hashslot.local.probe import StatusProbe

if TYPE_CHECKING:
    import ssl

_MAX_PROBES = 32
"""The number of nodes that are queried at once. Each that hangs takes a second or two."""


def survey_health(
    addresses: Iterable[tuple[str, int]], logins: Sequence[Sequence[str]], tls: ssl.SSLContext | None
) -> HealthSummary:
    """Query the nodes at `addresses` and the other members that they know, and return the result of `summarize_health`.

    Each of `logins` holds arguments of AUTH. A node is queried with the first that it accepts.
    """
    statuses: dict[tuple[str, int], StatusFields] = {address: {} for address in addresses}
    sets: list[StoredSet] = []
    problems: list[Problem] = []

    def query(address: tuple[str, int]) -> None:
        """Record the status and the discarded sets of the node at `address`, and whether it shows an unfinished restore."""
        for login in logins:
            with closing(StatusProbe(*address, login, tls)) as probe:
                status = statuses[address] = probe.fetch_status()
                own_view = build_observed_cluster({address: status})
                for member in own_view.reachable_nodes:
                    if not member.may_hold_replies:
                        sets.extend(StoredSet(member.id, record) for record in probe.fetch_discarded_sets() or ())
                    if member.id == find_marker_owner(own_view) and probe.has_key(MARKER_KEY):
                        problems.append(UNFINISHED_RESTORE)
            if "refusal" not in status:
                return

    with ThreadPoolExecutor(_MAX_PROBES) as pool:
        list(pool.map(query, list(statuses)))
        members = build_observed_cluster(statuses).members.values()
        missing = {(member.host.name, member.host.port) for member in members if not member.is_reachable}
        list(pool.map(query, [(host, port) for host, port in missing - statuses.keys() if host and port]))
    return summarize_health(statuses, DiscardedListing(sets, {}), problems)
