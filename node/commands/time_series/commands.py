"""The commands on one time series, and on compaction rules."""

from hashslot.node.binary.errors import PayloadError
from hashslot.node.commands.query_runner import run_query
from hashslot.node.commands.time_series import rules
from hashslot.node.commands.time_series.defaults import add_default_options, find_default_policy
from hashslot.node.commands.time_series.options import (
    MIRRORED_AGGREGATION,
    Options,
    apply_series_options,
    build_error,
    parse_aggregation,
    parse_bounds,
    parse_integer,
    parse_range_query,
    parse_timestamp,
    parse_value,
)
from hashslot.node.commands.time_series.ranges import (
    SeriesRange,
    check_spanned_buckets,
    encode_at_once,
    encode_sample,
    encode_samples,
)
from hashslot.node.engine.emulation import get_client_version
from hashslot.node.keyspace.value_size import estimate_value_size
from hashslot.node.persistence.payload import restore
from hashslot.node.protocol.errors import WRONG_TYPE, CommandError, arity_error
from hashslot.node.protocol.registry import (
    KEY_ACCESS_UPDATE,
    KEY_DELETE,
    KEY_INSERT,
    KEY_READ,
    KEY_UPDATE,
    Args,
    CommandGroup,
    Flag,
    KeySpec,
)
from hashslot.node.protocol.resp import OK, NamedPairs, Reply
from hashslot.node.state.context import Context
from hashslot.node.types.series.sample_buckets import Sample
from hashslot.node.types.series.sample_chunks import HEADER, TIMESTAMP_MAX, summarize_chunk
from hashslot.node.types.series.time_series import KEEP_LAST, NO_POLICY, DuplicatePolicy, Rule, TimeSeries, find_sample

group = CommandGroup("module")

ACL = ("timeseries",)
RANGE_SYNTAX = (
    "fromTimestamp toTimestamp [LATEST] [FILTER_BY_TS timestamp [timestamp ...]] [FILTER_BY_VALUE min max] [COUNT count] "
    "[ALIGN align] [AGGREGATION aggregator bucketDuration [BUCKETTIMESTAMP bucketTimestamp] [EMPTY]]"
)
_WRITE = Flag.WRITE | Flag.DENYOOM
_ALTER_SYNTAX = (
    "[RETENTION retentionPeriod] [CHUNK_SIZE size] [DUPLICATE_POLICY policy] [IGNORE maxTimeDiff maxValDiff] "
    "[LABELS label value [label value ...]]"
)
_CREATE_SYNTAX = f"[ENCODING encoding] {_ALTER_SYNTAX}"
_RULE_KEYS = (KeySpec("RW access update"), KeySpec("RW update", begin=2))
_NOT_A_SERIES = "the key is not a TSDB key"


def _require_series(value: object) -> TimeSeries:
    """Return `value`, a key's value or None, after checking that it is a time series.

    Raises: CommandError if the key is missing or has another type.
    """
    if isinstance(value, TimeSeries):
        return value
    raise build_error("the key does not exist") if value is None else CommandError(f"ERR {WRONG_TYPE}")


def _create_series(ctx: Context, key: bytes, options: Options) -> TimeSeries:
    """Store and return an empty series at `key`, which does not exist. Raises: CommandError if an option is invalid."""
    series = TimeSeries(key)
    apply_series_options(series, options, is_new=True)
    ctx.set(key, series)
    return series


def _add_sample(ctx: Context, series: TimeSeries, sample: Sample, policy: DuplicatePolicy, event: str) -> int:
    """Add `sample` to `series`, apply the compaction rules, send the keyspace `event`, and return the timestamp.

    If IGNORE drops the sample, the timestamp of the series' last sample is returned. `policy` overrides the series'
    duplicate policy, unless it is UNSET.

    Raises: CommandError if the sample is too old, or a duplicate that the policy refuses.
    """
    (timestamp, value), last = sample, series.last
    policy = policy or series.duplicate_policy
    if (
        last is not None
        and policy is KEEP_LAST
        and series.source is None
        and 0 <= timestamp - last[0] <= series.ignored_interval_ms
        and abs(value - last[1]) <= series.ignored_difference
    ):
        return last[0]
    if last is None or timestamp > last[0]:
        series.append(timestamp, value)
        if series.rules:
            rules.compact_appended(ctx, series, sample)
    elif timestamp < series.retained_since:
        raise build_error("Timestamp is older than retention")
    elif series.put(timestamp, value, policy):
        rules.compact_changed(ctx, series, timestamp, timestamp)
    else:
        raise build_error("Error at upsert, update is not supported when DUPLICATE_POLICY is set to BLOCK mode")
    ctx.modified(event, series.key)
    return timestamp


@group.command(
    f"TS.CREATE key {_CREATE_SYNTAX}",
    arity=-2,
    flags=_WRITE,
    keys=KEY_INSERT,
    acl=ACL,
    since="1.0.0",
    summary="Creates an empty time series.",
)
def ts_create(ctx: Context, args: Args) -> Reply:
    """Handle TS.CREATE: create an empty time series. Fails if the key exists."""
    if ctx.peek(args[1]) is not None:
        raise build_error("key already exists")
    args = add_default_options(ctx, args, 2)
    _create_series(ctx, args[1], Options(args[2:]))
    ctx.propagate(*args)
    ctx.modified("ts.create", args[1])
    return OK


@group.command(
    f"TS.ALTER key {_ALTER_SYNTAX}",
    arity=-2,
    flags=_WRITE,
    keys=KEY_UPDATE,
    acl=ACL,
    since="1.0.0",
    summary="Changes the options or replaces the labels of a time series.",
)
def ts_alter(ctx: Context, args: Args) -> Reply:
    """Handle TS.ALTER: change the options that are given, and keep the others."""
    apply_series_options(_require_series(ctx.write(args[1])), Options(args[2:]), is_new=False)
    ctx.modified("ts.alter", args[1])
    return OK


@group.command(
    f"TS.ADD key timestamp value [ON_DUPLICATE override] {_CREATE_SYNTAX}",
    arity=-4,
    flags=_WRITE,
    keys=KEY_UPDATE,
    acl=ACL,
    since="1.0.0",
    summary="Adds a sample to a time series, which is created if it does not exist.",
    complexity="O(M) for M compaction rules.",
)
def ts_add(ctx: Context, args: Args) -> Reply:
    """Handle TS.ADD: add a sample, and reply with its timestamp. Only ON_DUPLICATE applies to an existing series."""
    key, value = args[1], parse_value(args[3])
    timestamp = parse_timestamp(args[2], ctx.now_ms)
    series = ctx.write(key)
    if series is not None and not isinstance(series, TimeSeries):
        raise build_error(_NOT_A_SERIES)
    policy = Options(args[4:]).get_policy(b"ON_DUPLICATE") if len(args) > 4 else NO_POLICY
    if series is None:
        args = add_default_options(ctx, args, 4)
        series = _create_series(ctx, key, Options(args[4:]))
    elif not policy and (policy := find_default_policy(ctx, series, timestamp)):
        args = [*args[:4], b"ON_DUPLICATE", policy.name.encode()]
    rules.check_rule_keys(ctx, series)
    added = _add_sample(ctx, series, (timestamp, value), policy, "ts.add")
    if args[2] == b"*":
        args = [b"TS.ADD", key, b"%d" % timestamp, *args[3:]]
    if ctx.dirty:
        ctx.propagate(*args)
    return added


@group.command(
    "TS.MADD key timestamp value [key timestamp value ...]",
    arity=-4,
    flags=_WRITE,
    keys=(KeySpec("RW update", last=-1, step=3),),
    acl=ACL,
    since="1.0.0",
    summary="Adds samples to existing time series.",
    complexity="O(N*M) for N samples and M compaction rules.",
)
def ts_madd(ctx: Context, args: Args) -> Reply:
    """Handle TS.MADD: add each sample, and reply with its timestamp or its error."""
    if len(args) % 3 != 1:
        raise arity_error("ts.madd")
    found = list(map(ctx.write, args[1::3]))
    for series in found:
        if isinstance(series, TimeSeries):
            rules.check_rule_keys(ctx, series)
    replies: list[int | CommandError] = []
    added: list[tuple[list[bytes], DuplicatePolicy]] = []
    for series, timestamp_text, value_text in zip(found, args[2::3], args[3::3], strict=True):
        try:
            value, timestamp = parse_value(value_text), parse_timestamp(timestamp_text, ctx.now_ms)
            if not isinstance(series, TimeSeries):
                raise build_error(_NOT_A_SERIES)
            policy = find_default_policy(ctx, series, timestamp)
            replies.append(_add_sample(ctx, series, (timestamp, value), policy, "ts.add"))
            added.append(([series.key, b"%d" % timestamp, value_text], policy))
        except CommandError as error:
            replies.append(CommandError(error.text))
    if ctx.dirty and ctx.is_propagating:
        _propagate_samples(ctx, args, added)
    return replies


def _propagate_samples(ctx: Context, args: Args, added: list[tuple[list[bytes], DuplicatePolicy]]) -> None:
    """Propagate the samples that the TS.MADD request `args` has actually added.

    `added` pairs each [key, timestamp, value] with the server's default duplicate policy, if that applied to it. If it
    applied to any, each sample is propagated as a TS.ADD, which can name the policy.
    """
    if any(policy for _, policy in added):
        for sample, policy in added:
            ctx.propagate(b"TS.ADD", *sample, *((b"ON_DUPLICATE", policy.name.encode()) if policy else ()))
    elif (samples := [arg for sample, _ in added for arg in sample]) != args[1:]:
        ctx.propagate(b"TS.MADD", *samples)


def _increment(ctx: Context, args: Args, sign: int, event: str) -> int:
    """Add a sample whose value is the last one plus `sign` times the argument, and return its timestamp.

    Raises: CommandError if an argument is invalid, or the timestamp is before the last.
    """
    key, options = args[1], Options(args[3:])
    series = ctx.write(key)
    if series is not None:
        rules.check_rule_keys(ctx, _require_series(series))
    increment = sign * parse_value(args[2], "invalid increase/decrease value")
    is_given = (
        b"TIMESTAMP" in options.keywords[: options.keywords.index(b"LABELS") if b"LABELS" in options.keywords else None]
    )
    text = options.get(b"TIMESTAMP", 1, "invalid timestamp")[0] if is_given else b"*"
    timestamp = parse_timestamp(text, ctx.now_ms)
    if series is None:
        args = add_default_options(ctx, args, 3)
        series = _create_series(ctx, key, Options(args[3:]))
    last_timestamp, last_value = series.last or (0, 0.0)
    if timestamp < last_timestamp:
        raise CommandError("TSDB: timestamp must be equal to or higher than the maximum existing timestamp")
    added = _add_sample(ctx, series, (timestamp, last_value + increment), KEEP_LAST, event)
    if text == b"*":  # The first TIMESTAMP is the one that counts.
        args = [event.upper().encode(), key, args[2], b"TIMESTAMP", b"%d" % timestamp, *args[3:]]
    if ctx.dirty:
        ctx.propagate(*args)
    return added


@group.command(
    f"TS.INCRBY key addend [TIMESTAMP timestamp] {_CREATE_SYNTAX}",
    arity=-3,
    flags=_WRITE,
    keys=KEY_ACCESS_UPDATE,
    acl=ACL,
    since="1.0.0",
    summary="Adds a sample whose value is that of the last sample plus a number.",
    complexity="O(M) for M compaction rules.",
)
def ts_incrby(ctx: Context, args: Args) -> Reply:
    """Handle TS.INCRBY: add a sample with an increased value, or increase the last, and reply with its timestamp."""
    return _increment(ctx, args, 1, "ts.incrby")


@group.command(
    f"TS.DECRBY key subtrahend [TIMESTAMP timestamp] {_CREATE_SYNTAX}",
    arity=-3,
    flags=_WRITE,
    keys=KEY_ACCESS_UPDATE,
    acl=ACL,
    since="1.0.0",
    summary="Adds a sample whose value is that of the last sample minus a number.",
    complexity="O(M) for M compaction rules.",
)
def ts_decrby(ctx: Context, args: Args) -> Reply:
    """Handle TS.DECRBY: add a sample with a decreased value, or decrease the last, and reply with its timestamp."""
    return _increment(ctx, args, -1, "ts.decrby")


@group.command(
    "TS.DEL key fromTimestamp toTimestamp",
    arity=4,
    flags=Flag.WRITE,
    keys=KEY_DELETE,
    acl=ACL,
    since="1.6.0",
    summary="Deletes the samples between two timestamps.",
    complexity="O(N) for N chunks in the range.",
)
def ts_del(ctx: Context, args: Args) -> Reply:
    """Handle TS.DEL: delete a range of samples, correct the buckets that held them, and reply with their number."""
    start, end = parse_bounds(args[2], args[3])
    series = _require_series(ctx.write(args[1]))
    rules.check_rule_keys(ctx, series)
    if any(max(rule.find_bucket(start), 0) < series.retained_since for rule in rules.list_rules(ctx, series)):
        raise build_error(
            "When a series has compactions, deleting samples or compaction buckets beyond the series retention period is "
            "not possible"
        )
    first = find_sample(series.chunks, max(start, series.retained_since), end)
    last = find_sample(series.chunks, start, end, is_last=True)
    count = 0
    if first is not None and last is not None:
        count = series.delete(start, end)
        rules.compact_changed(ctx, series, first[0], last[0])
    ctx.modified("ts.del", args[1])
    return count


@group.command(
    "TS.CREATERULE sourceKey destKey AGGREGATION aggregator bucketDuration [alignTimestamp]",
    arity=-6,
    flags=_WRITE,
    keys=_RULE_KEYS,
    acl=ACL,
    since="1.0.0",
    summary="Creates a compaction rule, which aggregates new samples into another time series.",
)
def ts_createrule(ctx: Context, args: Args) -> Reply:
    """Handle TS.CREATERULE: link two existing series. A destination has one source, and cannot be a source itself."""
    if len(args) > 7 or args[3].upper() != b"AGGREGATION":
        raise arity_error("ts.createrule")
    aggregator, duration = parse_aggregation(Options(args[3:]))
    alignment = parse_integer(args[6], "Couldn't parse alignTimestamp", 0) if len(args) == 7 else 0
    if args[1] == args[2]:
        raise build_error("the source key and destination key should be different")
    source, destination = _require_series(ctx.write(args[1])), _require_series(ctx.write(args[2]))
    rules.check_rule_keys(ctx, source, has_source=True)
    rules.check_rule_keys(ctx, destination, has_source=True)
    if rules.get_source_key(ctx, source) is not None:
        raise build_error("the source key already has a source rule")
    if rules.list_rules(ctx, destination):
        raise build_error("the destination key already has a dst rule")
    if rules.get_source_key(ctx, destination) is not None:
        raise build_error("the destination key already has a src rule")
    source.rules = (*rules.list_rules(ctx, source), Rule(args[2], aggregator, duration, alignment))
    source.source, destination.source, destination.rules = None, args[1], ()
    ctx.modified("ts.createrule:src", args[1])
    ctx.modified("ts.createrule:dest", args[2])
    return OK


@group.command(
    "TS.DELETERULE sourceKey destKey",
    arity=3,
    flags=Flag.WRITE,
    keys=_RULE_KEYS,
    acl=ACL,
    since="1.0.0",
    summary="Deletes a compaction rule, and keeps the samples that it has produced.",
)
def ts_deleterule(ctx: Context, args: Args) -> Reply:
    """Handle TS.DELETERULE: delete the rule between two series."""
    source, destination = _require_series(ctx.write(args[1])), ctx.write(args[2])
    if destination is None or not rules.is_source_of(source, destination):
        raise build_error("compaction rule does not exist")
    source.rules = tuple([rule for rule in source.rules if rule.destination != args[2]])
    destination.source = None
    ctx.modified("ts.deleterule:src", args[1])
    ctx.modified("ts.deleterule:dest", args[2])
    return OK


@group.command(
    "TS._INSERTCHUNKS key payload",
    arity=3,
    flags=_WRITE | Flag.ADMIN | Flag.NOSCRIPT,
    keys=KEY_UPDATE,
    since="0.2.0",
    is_always_accepted=True,
    summary="Internal: adds earlier samples to a time series whose slot is being imported.",
    complexity="O(N) for N samples in the payload.",
)
def ts_insertchunks(ctx: Context, args: Args) -> Reply:
    """Handle TS._INSERTCHUNKS, with which a slot migration adds chunks of samples to an existing time series.

    The chunks come as the DUMP payload of a series, and must not overlap the existing ones. No compaction rule is applied.
    """
    series = _require_series(ctx.write(args[1]))
    try:
        carrier = restore(args[2])
    except PayloadError as error:
        raise build_error(str(error)) from None
    if not (isinstance(carrier, TimeSeries) and carrier.chunks and series.insert_chunks(carrier.snapshot_chunks())):
        raise build_error("the payload has no samples that fit between two chunks")
    ctx.modified("ts.add", args[1])
    return OK


@group.command(
    "TS.GET key [LATEST]",
    arity=-2,
    flags=Flag.READONLY,
    keys=KEY_READ,
    acl=ACL,
    since="1.0.0",
    summary="Returns the last sample of a time series.",
)
def ts_get(ctx: Context, args: Args) -> Reply:
    """Handle TS.GET: reply with the last sample, or an empty array. With LATEST, the open bucket of a rule counts."""
    if len(args) > 3:
        raise arity_error("ts.get")
    series, latest = _require_series(ctx.read(args[1])), None
    if len(args) == 3:
        if args[2].upper() != b"LATEST":
            raise build_error("wrong 3rd argument")
        latest = rules.find_latest(ctx.node.core, ctx.database, series, ctx.expired_until_ms)
    return encode_sample(latest or series.last, ctx.client.resp)


def _reply_with_range(ctx: Context, args: Args, *, is_reverse: bool) -> Reply:
    """Return the reply of TS.RANGE or TS.REVRANGE. A long one is computed between other requests, from a snapshot."""
    series = _require_series(ctx.read(args[1]))
    query = parse_range_query(args[2], args[3], Options(args[4:]), get_client_version(ctx), is_reverse=is_reverse)
    latest = rules.find_latest(ctx.node.core, ctx.database, series, ctx.expired_until_ms) if query.has_latest else None
    result = SeriesRange(series, query, latest)
    if result.is_quick:
        return encode_at_once(result, ctx.client.resp)
    check_spanned_buckets(result.count_spanned_buckets())
    return run_query(ctx, encode_samples(result, ctx.client.resp))


@group.command(
    f"TS.RANGE key {RANGE_SYNTAX}",
    arity=-4,
    flags=Flag.READONLY,
    keys=KEY_READ,
    acl=ACL,
    since="1.0.0",
    summary="Returns a range of samples, or their aggregates by time bucket.",
    complexity="O(N) for N samples in the range.",
)
def ts_range(ctx: Context, args: Args) -> Reply:
    """Handle TS.RANGE: reply with samples or buckets, oldest first."""
    return _reply_with_range(ctx, args, is_reverse=False)


@group.command(
    f"TS.REVRANGE key {RANGE_SYNTAX}",
    arity=-4,
    flags=Flag.READONLY,
    keys=KEY_READ,
    acl=ACL,
    since="1.4.0",
    summary="Returns a range of samples, or their aggregates by time bucket, newest first.",
    complexity="O(N) for N samples in the range.",
    changes=(MIRRORED_AGGREGATION,),
)
def ts_revrange(ctx: Context, args: Args) -> Reply:
    """Handle TS.REVRANGE: reply with samples or buckets, newest first."""
    return _reply_with_range(ctx, args, is_reverse=True)


@group.command(
    "TS.INFO key [DEBUG]",
    arity=-2,
    flags=Flag.READONLY,
    keys=KEY_READ,
    acl=ACL,
    since="1.0.0",
    summary="Reports the options, labels, rules and size of a time series.",
)
def ts_info(ctx: Context, args: Args) -> Reply:
    """Handle TS.INFO: reply with the metadata of a series, and with DEBUG that of each chunk."""
    if len(args) > 3:
        raise arity_error("ts.info")
    series = _require_series(ctx.read(args[1]))
    first = find_sample(series.chunks, series.retained_since, TIMESTAMP_MAX)
    by_key = {
        rule.destination: [rule.duration, rule.aggregator.text, rule.alignment] for rule in rules.list_rules(ctx, series)
    }
    info: dict[str, Reply] = {
        "totalSamples": series.count_retained(),
        "memoryUsage": estimate_value_size(series),
        "firstTimestamp": first[0] if first else 0,
        "lastTimestamp": (series.last or (0,))[0],
        "retentionTime": series.retention_ms,
        "chunkCount": len(series.chunks) or 1,
        "chunkSize": series.chunk_bytes,
        "chunkType": "compressed" if series.is_compressed else "uncompressed",
        "duplicatePolicy": series.duplicate_policy.name.lower() if series.duplicate_policy else None,
        "labels": NamedPairs(series.labels),
        "sourceKey": rules.get_source_key(ctx, series),
        "rules": by_key if ctx.client.resp == 3 else [[key, *rule] for key, rule in by_key.items()],
        "ignoreMaxTimeDiff": series.ignored_interval_ms,
        "ignoreMaxValDiff": series.ignored_difference,
    }
    if len(args) == 3 and args[2].upper() == b"DEBUG":
        info |= {"keySelfName": series.key, "Chunks": _describe_chunks(series)}
    return info


def _describe_chunks(series: TimeSeries) -> list[dict[str, float]]:
    """Return the range and capacity of each chunk. An empty series reports one empty chunk, as in RedisTimeSeries."""
    described = []
    for chunk in series.chunks or [bytes(HEADER.size)]:
        first, last, _, count = summarize_chunk(chunk)
        size = max(series.chunk_bytes, len(chunk) - HEADER.size if series.is_compressed else 0)
        bounds = {"startTimestamp": first, "endTimestamp": last}
        described.append({**bounds, "samples": count, "size": size, "bytesPerSample": size / count if count else 0.0})
    return described
