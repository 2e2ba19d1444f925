"""The options that the `ts-*` settings add to a request.

They are propagated as part of the command, so that a replica or an AOF gives the same series under other settings.
"""

from hashslot.node.commands.time_series.options import Options
from hashslot.node.protocol.registry import Args
from hashslot.node.settings.modules import TimeSeriesSettings
from hashslot.node.state.context import Context
from hashslot.node.types.series.time_series import NO_POLICY, DuplicatePolicy, TimeSeries


def add_default_options(ctx: Context, args: Args, first: int) -> Args:
    """Return the request `args`, which creates a series, with defaults from the `ts-*` settings for options that it omits.

    The request's options start at `args[first]`. A request from this node's primary is returned unchanged.
    """
    if ctx.client.is_primary:
        return args
    config, options, added = ctx.config, Options(args[first:]), list[bytes]()
    if config.ts_retention_policy and b"RETENTION" not in options:
        added += b"RETENTION", b"%d" % config.ts_retention_policy
    if config.ts_chunk_size_bytes != TimeSeriesSettings.ts_chunk_size_bytes.default and b"CHUNK_SIZE" not in options:
        added += b"CHUNK_SIZE", b"%d" % config.ts_chunk_size_bytes
    if (config.ts_ignore_max_time_diff or config.ts_ignore_max_val_diff) and b"IGNORE" not in options:
        added += b"IGNORE", b"%d" % config.ts_ignore_max_time_diff, b"%r" % config.ts_ignore_max_val_diff
    return [*args[:first], *added, *args[first:]]


def find_default_policy(ctx: Context, series: TimeSeries, timestamp: int) -> DuplicatePolicy:
    """Return the server's default duplicate policy if it applies to a sample at `timestamp`, and otherwise UNSET.

    The default is `ts-duplicate-policy`. The result is UNSET if that setting is BLOCK, or `series` has its own policy.

    Redis Stack propagates a duplicate sample without the policy, so a replica applies its own. A replica never ignores a
    new sample.
    """
    name = ctx.config.ts_duplicate_policy
    if name == "block" or series.duplicate_policy or (last := series.last) is None:
        return NO_POLICY
    reach_ms = 0 if ctx.client.is_primary else series.ignored_interval_ms
    return DuplicatePolicy[name.upper()] if timestamp <= last[0] + reach_ms else NO_POLICY
