"""Turn the nodes' records (`node/aof/role_log.py`) into the stretches of time that their AOFs are proven to cover. No I/O.

A record covers the time up to its own end. It also covers the time without a primary that follows, if the next primary
began with data that the same file has. Otherwise the file may be an old copy, or a primary between the two may be missing.
"""

import math
from collections.abc import Iterator, Mapping, Sequence
from itertools import pairwise
from pathlib import Path

from msgspec import Struct

from hashslot.node.aof.retained_files import RoleRecord


class Stretch(Struct, frozen=True):
    """A time in which the AOF in `directory` was the data of the slots in `record`.

    Attributes:
        end_ms: Its end. That is infinite for a node's last record of version 0.8, which has none.
        end_offset: The replication offset that the file must reach, to have all writes up to then.
        limit: The offset from which the file's writes belong to later stretches.
    """

    directory: Path
    record: RoleRecord
    end_ms: float
    end_offset: int = 0
    limit: float = math.inf

    @property
    def first_s(self) -> int:
        """The first second that begins in the stretch."""
        return self.record.time_ms // 1000 + 1


def list_stretches(records: Mapping[Path, Sequence[RoleRecord]]) -> list[Stretch]:
    """Return the stretches that the `records` of each AOF directory prove, its last first, whatever the clock showed."""
    successors: dict[int, tuple[int, int]] = {}
    for before, first in (pair for own in records.values() for pair in pairwise(own)):
        if first.end_ms and before.history not in (0, first.history):
            start = first.time_ms, before.offset
            successors[before.history] = min(start, successors.get(before.history, start))
    return [each for directory, own in records.items() for each in _iter_stretches(directory, own, successors)]


def _iter_stretches(
    directory: Path, records: Sequence[RoleRecord], successors: Mapping[int, tuple[int, int]]
) -> Iterator[Stretch]:
    """Yield one node's stretches. `successors` has the time and the offset at which each history was continued."""
    later, goes_on = None, False
    for record in reversed(records):
        goes_on = later is not None and bool(later.shard) and not later.follows_step and (bool(later.end_ms) or goes_on)
        if record.shard and record.end_ms is None:
            yield Stretch(directory, record, later.time_ms if later else math.inf)
        elif record.shard and later and goes_on:
            end_ms, end_offset = max(record.end_ms or 0, later.time_ms), max(record.end_offset, later.offset)
            yield Stretch(directory, record, end_ms, end_offset, later.offset)
        elif record.end_ms and later and later.follows_step:
            yield Stretch(directory, record, record.end_ms, record.end_offset, record.end_offset)
        elif record.end_ms:
            limit = later.offset if later else math.inf
            end_ms, end_offset = successors.get(record.history, (0, 0))
            if end_ms < record.end_ms or end_offset > limit:
                end_ms, end_offset = record.end_ms, record.end_offset
            yield Stretch(directory, record, end_ms, end_offset, limit)
        later = record
