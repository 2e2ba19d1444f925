"""Find what restored data would lack, or where it would mislead, although each key arrives. Performs I/O: reads files."""

import os
import re
from collections import Counter
from collections.abc import Iterator
from contextlib import suppress
from itertools import product
from typing import cast

from hashslot.admin import display
from hashslot.admin.backup.copy_origin import CopyRefused
from hashslot.admin.backup.selection import NameSurvey, iter_names
from hashslot.admin.backup.source import AOF_ADVICE, RestoreSource, read_manifest
from hashslot.admin.byte_progress import ignore_progress
from hashslot.admin.remote.connection import AdminError
from hashslot.admin.restoring.payloads import UnsupportedKeyError, decode_value, list_rebuild_requests, read_module_name
from hashslot.admin.restoring.tally import KeyExamples, quote_key
from hashslot.cluster.slots import key_slot
from hashslot.node.persistence.raw_values import RawValue, list_records
from hashslot.node.persistence.records import KeyRecord
from hashslot.node.search.definitions import Definitions
from hashslot.node.search.schema import parse_schema
from hashslot.node.types.series.time_series import TimeSeries

_SAMPLES, _TEXTS_MAX = 300, 200_000
_TEXT = re.compile(rb"""[^\s"',\[\]]{3,200}""")


def list_gaps(source: RestoreSource, search: Definitions, *, is_for_cluster: bool) -> list[str]:
    """Return what `source`, which has been read, would lack with the indexes `search`. Raises: AdminError."""
    gaps = [] if source.selection.patterns else list(source.omissions)
    for file in source.files:
        if not source.is_whole and file.is_aof_base:
            gaps.append(f"{file.path} is the base file of an AOF, and lacks any later writes. {AOF_ADVICE}")
    paths = [file.path for file in source.files]
    with suppress(AdminError, OSError):  # Most files have no manifest beside them.
        shards = {paths[0].with_name(shard.file) for shard in read_manifest(paths[0].parent).shards}
        if paths[0] in shards and (omitted := shards.difference(paths)):
            gaps.append(f"{min(omitted)} is part of the same backup, and is left out. Give the backup's directory")
    is_split = is_for_cluster and not (source.manifest and source.manifest.cluster)
    has_module_values = any(file.has_module_values for file in source.files)
    if has_module_values and (source.selection.renames or is_split) and (keys := _find_broken_rules(source, is_split)).count:
        gaps.append(
            f"compaction rules do not work across slots or with a renamed series, which affects {keys.format_names()}"
        )
    if source.selection.renames and search.indexes:
        gaps += _find_unindexed_keys(source, search)
    return gaps


def require_no_gaps(gaps: list[str], *, allows_incomplete: bool) -> None:
    """Print the `gaps`. Raises: CopyRefused if there are any, unless `allows_incomplete` is set."""
    for gap in gaps:
        display.print_line(f"Warning: {gap}.")
    if gaps and not allows_incomplete:
        raise CopyRefused("the restored data would be incomplete; see above. Pass --allow-incomplete to accept that")


def _find_broken_rules(source: RestoreSource, is_split: bool) -> KeyExamples:
    """Return the time series with a compaction rule for a renamed key or, if the data `is_split`, for another slot."""
    found = KeyExamples()
    for record in (each for batch in source.read_batches(ignore_progress) for each in batch if isinstance(each, KeyRecord)):
        encoded = cast("RawValue", record.value).encoded
        with suppress(UnsupportedKeyError):  # A newer format, which only the target may know.
            if read_module_name(encoded) == "TSDB-TYPE":
                for destination in (rule.destination for rule in cast("TimeSeries", decode_value(encoded)).rules):
                    is_apart = is_split and key_slot(destination) != key_slot(record.key)
                    if is_apart or source.selection.rename(0, destination)[1] != destination:
                        found.add(record.key)
                        break
    return found


def _find_unindexed_keys(source: RestoreSource, search: Definitions) -> list[str]:
    """Return a gap for each index that would no longer cover a key, because that loses its prefix."""
    prefixes, gaps = {name: tuple(parse_schema(index.arguments).prefixes) for name, index in search.indexes.items()}, {}
    for batch in source.read_all(ignore_progress):
        for (database, key), (index, starts) in product(iter_names(batch), prefixes.items()):
            is_indexed = not database and key.startswith(starts) and source.selection.selects(database, key)
            if is_indexed and index not in gaps and not (new := source.selection.rename(0, key)[1]).startswith(starts):
                gaps[index] = f"the search index {quote_key(index)} keeps its PREFIX, and would miss {quote_key(new)}"
    return list(gaps.values())


def find_old_name(source: RestoreSource, names: NameSurvey) -> str:
    """Return a warning if a value of `source` has the old name of a key in `names`, as a job of BullMQ has its parent's."""
    text_count = 0
    for record in _iter_suspects(source):
        if text_count < _TEXTS_MAX and source.selection.selects(record.db, record.key):
            with suppress(UnsupportedKeyError):
                requests = list_rebuild_requests(b"", cast("RawValue", record.value).encoded)
                for text in _TEXT.findall(b" ".join(each for request in requests for each in request[2:]))[:_SAMPLES]:
                    new_name, text_count = source.selection.rename(record.db, text), text_count + 1
                    if new_name[1] != text and names.has(new_name):
                        return f"values keep old names, as {quote_key(record.key)} has {quote_key(text)}. Drain queues first"
    return ""


def _iter_suspects(source: RestoreSource) -> Iterator[KeyRecord]:
    """Yield the first keys of each database, and those whose value may have the fixed start of a `--tag` rule.

    Decoding all values would take longer than the restore. Three bytes of that start nearly always survive compression.
    """
    starts = [re.sub(r"^\+\{.*?\}|[{}]", "", rule).partition("*")[0] for rule in source.selection.tag_rules]
    parts = {re.escape(start[index : index + 3]) for start in starts for index in range(len(start) - 2)}
    find_part, seen = re.compile(os.fsencode("|".join(parts) or "(?!)")).search, Counter[int]()
    for each in (each for batch in source.read_all(ignore_progress) for each in batch):
        if isinstance(each, KeyRecord):
            seen[each.db] += 1
            if seen[each.db] <= _SAMPLES or find_part(cast("RawValue", each.value).encoded):
                yield each
        else:
            rows = enumerate(map(find_part, each.payloads))
            yield from list_records(each.select([row for row, found in rows if found or seen[each.db] + row < _SAMPLES]))
            seen[each.db] += len(each.keys)
