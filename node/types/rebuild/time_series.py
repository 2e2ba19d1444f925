"""Encode a long time series as commands of limited size, for a slot migration.

TS.MADD would not do: it would apply the series' rules a second time, and no command sets the open bucket of a rule. So
RESTORE creates the series with its options, its rules and its last chunk, and TS._INSERTCHUNKS adds the earlier chunks.
"""

from hashslot.node.types import sizes
from hashslot.node.types.rebuild import COMMAND_ELEMENTS, Commands, Recipient, rebuild_from_dump
from hashslot.node.types.series.sample_chunks import Chunk, count_samples
from hashslot.node.types.series.time_series import CHUNK_BYTES_MIN, TimeSeries


def rebuild_series(key: bytes, series: TimeSeries, recipient: Recipient) -> Commands:
    """Yield a RESTORE, followed by TS._INSERTCHUNKS commands if `series` is large."""
    if sizes.measure_series(series) <= sizes.LARGE_ELEMENTS:
        yield from rebuild_from_dump(key, series, recipient)
        return
    *earlier, last = series.snapshot_chunks()
    yield from rebuild_from_dump(key, series.copy_with_chunks([last]), recipient)
    batch: list[Chunk] = []
    for number, chunk in enumerate(earlier, 1):
        batch.append(chunk)
        if number == len(earlier) or sizes.measure_samples(count_samples(batch), len(batch)) >= COMMAND_ELEMENTS // 2:
            carrier = TimeSeries(b"")
            carrier.chunk_bytes = CHUNK_BYTES_MIN  # A payload pads the last chunk to this size.
            carrier.extend(batch)
            yield [b"TS._INSERTCHUNKS", key, b"".join(recipient.dump(carrier))]
            batch = []
