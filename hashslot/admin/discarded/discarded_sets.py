"""List, read and delete the discarded sets of a running cluster, through the nodes' DISCARDED command. Performs I/O."""

from collections.abc import Iterator, Sequence
from typing import Any

import msgspec

from hashslot.admin.remote.connection import AdminError, ErrorReply, NodeUnreachable
from hashslot.admin.remote.remote_cluster import RemoteCluster
from hashslot.health.discarded import DiscardedListing, StoredSet, parse_sets, sort_for_restore


def list_sets(cluster: RemoteCluster) -> DiscardedListing:
    """Run DISCARDED LIST on all nodes, and return their sets of discarded keys, newest data first.

    The result also names the nodes that could not be asked. Servers that lack the command count as having no sets.
    """
    members = cluster.observed.members.values()
    unlisted = {member.id: member.error for member in members if not member.is_reachable}
    for member in members:
        if member.may_hold_replies:
            unlisted[member.id] = "it waits for other nodes" if member.sync_waiting_for else "it waits for its disk"
    sets: list[StoredSet] = []
    asked = [member.id for member in members if member.id not in unlisted]
    for node, [reply] in cluster.execute_on_each(asked, [("DISCARDED", "LIST")]).items():
        if isinstance(reply, NodeUnreachable):
            unlisted[node] = reply.reason
        elif isinstance(reply, ErrorReply):
            if not reply.text.startswith("unknown command"):
                unlisted[node] = reply.text
        else:
            try:
                sets += parse_sets(node, reply)
            except msgspec.DecodeError as error:
                unlisted[node] = f"its list needs a newer version of this tool ({error})"
    return DiscardedListing(sort_for_restore(sets), unlisted)


def select_sets(listing: DiscardedListing, names: Sequence[str]) -> list[StoredSet]:
    """Return the sets of discarded keys in `listing` that have these `names`, or all sets if `names` is empty.

    Raises: AdminError if a name is unknown.
    """
    if unknown := set(names) - {each.record.name for each in listing.sets}:
        raise AdminError(f"no node that answers has the set {min(unknown)}: see `list-discarded`")
    return [each for each in listing.sets if not names or each.record.name in names]


def read_file(cluster: RemoteCluster, stored: StoredSet, size: int) -> Iterator[bytes]:
    """Download the first `size` bytes of the file of discarded keys `stored` from its node, and yield them in pieces.

    Stops early if the file is shorter. Raises: AdminError if a request fails.
    """
    offset = 0
    while offset < size and (data := cluster.execute(stored.node, "DISCARDED", "READ", stored.record.name, offset)):
        yield data[: size - offset]
        offset += len(data)


def listing_to_json(listing: DiscardedListing) -> list[dict[str, Any]]:
    """Return a dict for each set of discarded keys in `listing`, with its fields and its node's ID, for `--json`."""
    return [{"node": each.node, **msgspec.to_builtins(each.record)} for each in listing.sets]
