"""How far a node has come from its start to being ready, by the fields of its INFO and CLUSTER INFO. No I/O.

The image's health check runs this every few seconds in a new interpreter, so the module imports next to nothing, not even
`enum`. All other tools get the result as `ObservedNode.phase`.
"""

from collections.abc import Mapping

SILENT = "silent"
LOADING = "loading"
DOWN = "down"
"""It replies with CLUSTERDOWN."""
UNCONFIRMED = "unconfirmed"
"""A synchronous primary that waits for a majority."""
UNLINKED = "unlinked"
"""A replica whose link to its primary is not up yet. From this phase on, a node serves."""
READY = "ready"


def find_phase(fields: Mapping[str, str], *, is_replica: bool) -> str:
    """Return the phase of a node or standalone server that has answered with `fields`.

    `is_replica` comes from CLUSTER NODES, because INFO shows a replica as a primary until it knows its primary's address.
    """
    if fields.get("loading") == "1":
        return LOADING
    if fields.get("cluster_state", "ok") != "ok":
        return DOWN
    if fields.get("sync_state") == "pending":
        return UNCONFIRMED
    return UNLINKED if is_replica and fields.get("master_link_status") != "up" else READY


class DataProgress:
    """Tells whether nodes are getting their data, which takes as long as the dataset requires and so extends any wait."""

    def __init__(self) -> None:
        """Start with nothing received."""
        self._most_synced_bytes = 0

    def advances(self, *, is_loading: bool, synced_bytes: int) -> bool:
        """Return whether a node `is_loading`, or the full syncs have come further than ever. One that repeats has not."""
        has_grown = synced_bytes > self._most_synced_bytes
        self._most_synced_bytes = max(self._most_synced_bytes, synced_bytes)
        return is_loading or has_grown
