"""Apply compaction rules, which make a write to one time series change others in its slot. No I/O.

A rule holds while its source lists it and its destination names the source. So deleting, expiring or overwriting either key
ends the rule without touching the other. While a slot moves key by key, a missing end may be on the other node instead.
Commands that need it then reply TRYAGAIN.
"""

from hashslot.node.keyspace.database import Database
from hashslot.node.protocol.errors import CommandError
from hashslot.node.state.context import Context
from hashslot.node.state.core import NodeCore
from hashslot.node.types.series.sample_buckets import Aggregator, Sample
from hashslot.node.types.series.sample_chunks import TIMESTAMP_MAX
from hashslot.node.types.series.time_series import DuplicatePolicy, Rule, TimeSeries, find_sample

_SEPARATED = "TRYAGAIN The other key of a compaction rule is being migrated to another node"


def _is_moving(core: NodeCore, slot: int) -> bool:
    """Return whether `slot` is being moved to or from this node key by key."""
    return core.cluster is not None and (slot in core.cluster.slotmap.migrating or slot in core.cluster.slotmap.importing)


def check_rule_keys(ctx: Context, series: TimeSeries, *, has_source: bool = False) -> None:
    """Raise CommandError (TRYAGAIN) if a migration may have put a compaction destination of `series` on another node.

    With `has_source`, the series whose rule writes to `series` is checked too.
    """
    if not series.rules and not has_source:
        return
    keys = [rule.destination for rule in series.rules]
    if has_source and series.source is not None:
        keys.append(series.source)
    if keys and not ctx.client.is_primary:
        is_moving, is_being_sent = _is_moving(ctx.node.core, ctx.slot), ctx.node.key_transit.is_in_transit
        if any((is_moving and key not in ctx.keys) or is_being_sent(key) for key in keys):
            raise CommandError(_SEPARATED)


def is_source_of(source: object, destination: object) -> bool:
    """Return whether the two values are time series, and a rule leads from the first to the second."""
    return (
        isinstance(source, TimeSeries)
        and isinstance(destination, TimeSeries)
        and destination.source == source.key
        and source.find_rule(destination.key) is not None
    )


def list_rules(ctx: Context, series: TimeSeries) -> list[Rule]:
    """Return the compaction rules of `series` whose destination still refers back to it.

    During a key-by-key migration, a rule with a missing destination is kept too, because that key may be on the other node.
    """
    is_moving = _is_moving(ctx.node.core, ctx.slot)
    return [
        rule
        for rule in series.rules
        if is_source_of(series, ctx.peek(rule.destination)) or (is_moving and rule.destination not in ctx.keys)
    ]


def get_source_key(ctx: Context, series: TimeSeries) -> bytes | None:
    """Return the key of the series whose compaction rule writes to `series`, or None if there is no longer such a rule.

    While the slot migrates key by key, a missing source key is returned too, because it may be on the other node.
    """
    key = series.source
    if key is None or is_source_of(ctx.peek(key), series):
        return key
    return key if _is_moving(ctx.node.core, ctx.slot) and key not in ctx.keys else None


def find_latest(core: NodeCore, database: Database, series: TimeSeries, expired_until_ms: int) -> Sample | None:
    """Return the sample for LATEST: the aggregate of the unfinished bucket of the rule that writes to `series`, or None.

    As in RedisTimeSeries, there is none outside database 0.

    Raises: CommandError (TRYAGAIN) if the source may be on another node.
    """
    if series.source is None or database.index:
        return None
    slot = database.get_slot(series.key)
    source = database.slots[slot].get(series.source)
    if source is None and _is_moving(core, slot):
        raise CommandError(_SEPARATED)
    if source is None or not is_source_of(source, series) or database.is_expired(series.source, expired_until_ms):
        return None
    latest: Sample | None = source.find_rule(series.key).compute()
    last = series.last
    return latest if latest is not None and (last is None or latest[0] > last[0]) else None


def _open_destination(ctx: Context, series: TimeSeries, rule: Rule) -> TimeSeries | None:
    """Return the destination series of the compaction `rule`, for modification.

    If that key no longer holds a series whose source is `series`, remove the rule from `series` and return None.
    """
    destination: TimeSeries | None = ctx.write(rule.destination)
    if is_source_of(series, destination):
        return destination
    series.rules = tuple([other for other in series.rules if other is not rule])
    return None


def _store_bucket(ctx: Context, destination: TimeSeries, sample: Sample) -> None:
    """Store `sample`, the aggregate of a finished compaction bucket, in `destination`, and send the keyspace notification.

    The write is not propagated, because replicas apply the compaction rule themselves.
    """
    destination.put(*sample, DuplicatePolicy.LAST)
    ctx.notify("ts.add:dest", destination.key)


def compact_appended(ctx: Context, series: TimeSeries, sample: Sample) -> None:
    """Feed the newly appended `sample` to the compaction rules of `series`, and store each bucket that it completes."""
    for rule in series.rules:
        closed = rule.add(sample)
        if closed is not None and (destination := _open_destination(ctx, series, rule)) is not None:
            _store_bucket(ctx, destination, closed)


def compact_changed(ctx: Context, series: TimeSeries, start: int, end: int) -> None:
    """Update the destinations of the compaction rules of `series`, after some of its samples have changed.

    Either the sample at the timestamp `start` was written, or the samples from `start` to `end` were deleted.
    """
    last = series.last
    for rule in series.rules:
        destination = _open_destination(ctx, series, rule)
        if destination is None:
            continue
        first_bucket, last_bucket = rule.find_bucket(start), rule.find_bucket(end)
        buckets = {first_bucket, last_bucket}
        if rule.aggregator is Aggregator.TWA:  # The lines to the nearest samples on both sides have changed too.
            nearest = find_sample(series.chunks, 0, start - 1, True), find_sample(series.chunks, end + 1, TIMESTAMP_MAX)
            buckets.update([rule.find_bucket(sample[0]) for sample in nearest if sample is not None])
        open_bucket = first_bucket if last is None else rule.find_bucket(last[0])
        deleted = destination.delete(max(first_bucket, 0) + 1, last_bucket - 1) if first_bucket < last_bucket else 0
        if max(buckets) >= open_bucket:
            rule.reopen(series.chunks, open_bucket)
            deleted += destination.delete(max(open_bucket, 0), max(*buckets, 0)) if last is None or end > last[0] else 0
        for bucket in sorted(buckets):
            if bucket >= open_bucket:
                break
            if (sample := rule.recompute(series.chunks, bucket)) is not None:
                _store_bucket(ctx, destination, sample)
            else:
                deleted += destination.delete(max(bucket, 0), max(bucket, 0))
        if deleted:
            ctx.notify("ts.del", destination.key)


def rename_series(ctx: Context, series: TimeSeries, key: bytes) -> None:
    """Record that `series` is being renamed to `key`, in the series itself and in those linked to it by compaction rules.

    The current value at `key` is about to be replaced, so rules that write to it are removed from `series` and its source.
    """
    source = None if series.source in (None, key) else ctx.write(series.source or b"")
    if source is not None and is_source_of(source, series):
        source.rules = tuple([rule for rule in source.rules if rule.destination != key])
        source.find_rule(series.key).destination = key
    for rule in series.rules:
        if (destination := _open_destination(ctx, series, rule)) is not None:
            destination.source = key
    series.rules = tuple([rule for rule in series.rules if rule.destination != key])
    series.key = key
