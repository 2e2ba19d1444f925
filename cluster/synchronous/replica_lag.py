"""Decide which replicas are quick enough for a synchronous primary to wait for.

Clients repeat a request that gets no reply: redis-py after 5 s, or sooner with a `socket_timeout`. A write that waits that
long for a replica then runs twice. So a replica *stalls* once the oldest write that it lacks is `STALL_MS` old, whatever the
node timeout, and however steadily it acknowledges earlier writes.

Ages are counted in ticks instead of time, so that a primary that was suspended does not blame its replicas.
"""

from bisect import bisect_right

from hashslot.cluster.core import ClusterCore
from hashslot.cluster.synchronous.sync_state import LagProbe, Probation
from hashslot.gossip.cron import TICK_MS
from hashslot.gossip.sync_status import SyncStage

STALL_MS = 700
"""With one tick to notice the write, this leaves 200 ms of a second for the round that removes the replica."""
MAX_JOINING_LAG_MS = 500
"""A replica with a longer lag does not join, because it would soon stall."""
FIRST_PROBATION_MS = 2000
MAX_PROBATION_MS = 30_000
_PROBATION_FACTOR = 4
_FORGIVEN_AFTER_MS = 60_000
_DISK_LAG_FACTOR = 2
"""A write waits for at most two fsyncs: the one that is running, and its own."""


def tick(core: ClusterCore, now_ms: int) -> None:
    """Measure the lag of this primary's disk and of its replicas."""
    sync = core.sync
    if sync.stage is not SyncStage.ACTIVE:
        return
    if core.cannot_store:
        sync.recent_offsets.clear()  # No reply is waiting for a replica.
    sync.recent_offsets.append(core.data_end)
    lowest_ack = min(sync.acks.values(), default=core.data_end)
    earlier_disk_lag_ms = sync.disk_lag_ms - TICK_MS // 2 if lowest_ack < core.data_end else 0
    sync.disk_lag_ms = max(earlier_disk_lag_ms, _measure_lag_ms(core, sync.stored_offset))
    _advance_probes(core)
    sync.probations = {link: each for link, each in sync.probations.items() if link in sync.acks}
    for link, probation in sync.probations.items():
        if is_stalled(core, sync.acks[link]):
            probation.until_ms = now_ms + probation.length_ms


def _measure_lag_ms(core: ClusterCore, offset: int) -> int:
    """Return the age of the oldest write beyond `offset`, rounded down to whole ticks."""
    offsets = core.sync.recent_offsets
    ticks_behind = len(offsets) - bisect_right(offsets, offset)
    return max(0, ticks_behind - 1) * TICK_MS


def _get_limit_ms(core: ClusterCore, usual_ms: int) -> int:
    """Return the limit `usual_ms` for a replica's lag, adjusted to a short node timeout and to a slow disk.

    If this primary's own disk is slow, replies wait anyway, and the saves of a removal would take longer than the replica.
    """
    return min(usual_ms, core.settings.node_timeout_ms // 2) + _DISK_LAG_FACTOR * core.sync.disk_lag_ms


def is_stalled(core: ClusterCore, acked: int) -> bool:
    """Return whether a replica that has acknowledged the offset `acked` keeps replies waiting for too long."""
    return _measure_lag_ms(core, acked) >= _get_limit_ms(core, STALL_MS)


def are_all_prompt(core: ClusterCore) -> bool:
    """Return whether every replica has acknowledged the writes before the last tick."""
    sync = core.sync
    return not sync.acks or not sync.recent_offsets or min(sync.acks.values()) >= sync.recent_offsets[-1]


def begin_probation(core: ClusterCore, link: int, now_ms: int) -> None:
    """Record that the replica on `link` has stalled. If it does so repeatedly, it stays out for longer each time.

    Otherwise a replica that is slow now and then would stall the clients again after each return.
    """
    previous = core.sync.probations.get(link)
    length_ms = 0
    if previous is not None and now_ms < previous.until_ms + _FORGIVEN_AFTER_MS:
        length_ms = min(max(FIRST_PROBATION_MS, _PROBATION_FACTOR * previous.length_ms), MAX_PROBATION_MS)
    core.sync.probations[link] = Probation(length_ms, now_ms + length_ms)


def is_on_probation(core: ClusterCore, link: int, now_ms: int) -> bool:
    """Return whether the replica on `link` has stalled too recently to join the in-sync set.

    A shard that has had no write for a while takes it back, because it then delays nobody and may have to take over.
    """
    probation = core.sync.probations.get(link)
    if probation is None or now_ms >= probation.until_ms:
        return False
    idle_ms = core.sync.recent_offsets.count(core.data_end) * TICK_MS
    return idle_ms < FIRST_PROBATION_MS


def _advance_probes(core: ClusterCore) -> None:
    """Advance the lag probe of each replica that is behind and is not waited for, and drop all other probes."""
    sync = core.sync
    counted_links = {replica.link for replica in sync.counted.values()}
    probes = {}
    for link, acked in sync.acks.items():
        if link in counted_links or acked >= core.data_end:
            continue
        probe = sync.lag_probes.get(link) or LagProbe(core.data_end)
        probe.waited_ms += TICK_MS
        if acked >= probe.offset:
            is_steady = 0 < probe.last_lag_ms <= probe.waited_ms
            probe = LagProbe(core.data_end, last_lag_ms=probe.waited_ms, is_steady=is_steady)
        probes[link] = probe
    sync.lag_probes = probes


def has_caught_up(core: ClusterCore, link: int) -> bool:
    """Return whether the replica on `link` is close enough to be waited for.

    It is if it lags by less than a tick. While clients write, a distant replica or one with a slow disk never does, so it is
    also close enough once its lag has stopped shrinking, unless that lag is too long.
    """
    sync = core.sync
    if not sync.recent_offsets or sync.acks[link] >= sync.recent_offsets[-1]:
        return True
    probe = sync.lag_probes.get(link)
    if probe is None or not probe.is_steady:
        return False
    return max(probe.last_lag_ms, probe.waited_ms) <= _get_limit_ms(core, MAX_JOINING_LAG_MS)
