"""The age of a replica's data, which `cluster-replica-validity-factor` limits in an election.

Redis counts from the last contact with the primary. New contact alone proves nothing, however. A primary stops waiting for
a replica whose data is too old, for example to import a slot, and those writes may come last in a long backlog.

So data that is too old stays so until the replica has reached an offset that its primary has reported on the bus. Data from
before this process started has an unknown age, and counts as too old. A full sync ends that too, unless it began too long
ago. The primary, in turn, waits for as long as a replica could count its data as recent (`write_confirmation.py`).
"""

from hashslot.cluster.core import ClusterCore
from hashslot.cluster.failover.failover_state import DataOrigin, ReplicationLinkState

_LONG_AGO_MS = -(2**62)


def is_too_old(core: ClusterCore, now_ms: int) -> bool:
    """Return whether this replica's data is older than `cluster-replica-validity-factor` allows."""
    return _has_expired(core, get_current_until_ms(core), now_ms)


def is_unknown(core: ClusterCore) -> bool:
    """Return whether this replica's data is from before its start, and has not been up to date since."""
    return core.history.origin is DataOrigin.FILE or core.history.current_until_ms == _LONG_AGO_MS


def get_current_until_ms(core: ClusterCore) -> int | None:
    """Return when this replica's data was last known to be up to date, or None if it has never had a link."""
    times = (core.replication_link.last_io_ms, core.history.current_until_ms)
    return min((time_ms for time_ms in times if time_ms is not None), default=None)


def on_link_reported(core: ClusterCore, link: ReplicationLinkState, now_ms: int) -> None:
    """Record the new state of the replication `link`, and let its contact count only if the data is recent enough."""
    history = core.history
    was_streaming = history.synced_with is not None and core.replication_link.connected
    if not was_streaming or _has_expired(core, core.replication_link.last_io_ms, now_ms):
        history.needed_offset = None
    if is_too_old(core, now_ms):
        history.current_until_ms = get_current_until_ms(core)
    core.replication_link = link
    if link.connected and history.origin is DataOrigin.FILE:
        history.current_until_ms = _LONG_AGO_MS
    if link.full_sync_ms is not None and history.current_until_ms is not None:
        history.current_until_ms = max(history.current_until_ms, link.full_sync_ms)
    if link.connected or was_streaming:
        _note_needed_offset(core, now_ms)
    has_caught_up = history.needed_offset is not None and core.offset >= history.needed_offset
    if has_caught_up or (link.connected and not is_too_old(core, now_ms)):
        history.current_until_ms = None
        history.needed_offset = None


def _note_needed_offset(core: ClusterCore, now_ms: int) -> None:
    """Keep the lowest offset that the primary has recently reported, so that a replica with a steady lag catches up too."""
    history = core.history
    primary = core.myself.primary
    if primary is None or now_ms - primary.acked_ping_ms > core.settings.node_timeout_ms:
        return
    if history.needed_offset is None or primary.offset < history.needed_offset:
        history.needed_offset = primary.offset


def _has_expired(core: ClusterCore, contact_ms: int | None, now_ms: int) -> bool:
    """Return whether contact with the primary at `contact_ms` is too long ago for an election."""
    settings = core.settings
    if contact_ms is None or not settings.replica_validity_factor:
        return False
    age_ms = now_ms - contact_ms
    if age_ms > settings.node_timeout_ms:
        age_ms -= settings.node_timeout_ms
    longest_ms = settings.repl_ping_replica_period_s * 1000 + settings.node_timeout_ms * settings.replica_validity_factor
    return age_ms > longest_ms
