"""Load a backup or RDB files into a cluster or a standalone server. Performs I/O.

The files are read twice: once to check them against the target, and once to write their keys. From the first write until
the counts have been compared and the copies confirmed, the target has `MARKER_KEY`. That lets the same command continue
after any interruption, although the target is no longer empty, and lets `hashslot cluster check` report it.
"""

from __future__ import annotations

import os
from collections import Counter
from typing import Literal, cast

from hashslot.admin import display
from hashslot.admin.backup.definitions import DefinitionRestorer
from hashslot.admin.backup.selection import KeySelection, NameSurvey, format_name
from hashslot.admin.backup.source import AOF_ADVICE, RestoreSource
from hashslot.admin.byte_progress import ignore_progress, show_progress
from hashslot.admin.connection import AdminError
from hashslot.admin.databases import list_used_databases
from hashslot.admin.primaries import Primaries
from hashslot.admin.restoring.copies import read_run_ids, require_same_primaries, wait_for_copies
from hashslot.admin.restoring.inspector import KeyInspector, KeySurvey
from hashslot.admin.restoring.payloads import UnsupportedKeyError, decode_value, read_module_name
from hashslot.admin.restoring.room import find_shortages, require_room_for_large_values
from hashslot.admin.restoring.tally import KeyExamples, RestoreTally
from hashslot.admin.restoring.writer import KeyWriter
from hashslot.cluster.slots import key_slot
from hashslot.health.restore_marker import MARKER_KEY
from hashslot.node.persistence.encodings.modules import TAG_MODULE_2
from hashslot.node.persistence.raw_values import KeyBatch, RawValue
from hashslot.node.persistence.records import RawKeyTable
from hashslot.node.types.series.time_series import TimeSeries

ExistingKeys = Literal["refuse", "keep", "replace"]

_EXISTING_ADVICE = "Pass --existing keep or --existing replace to restore beside that data"
_DUPLICATES_ADVICE = "Pass --existing keep to accept their first values, or --existing replace to take the last"


class BackupRestorer:
    """Restores `source` into `primaries`. Call `check`, and then `run`. Both raise AdminError."""

    def __init__(self, source: RestoreSource, primaries: Primaries, existing: ExistingKeys, skips_unsupported: bool) -> None:
        self._source, self._primaries = source, primaries
        self._existing, self._skips_unsupported = existing, skips_unsupported
        primaries.require_settled()
        self._inspector, self._survey = KeyInspector(primaries), KeySurvey()
        marker = read_marker(primaries)
        self.is_resuming = marker == source.fingerprint
        if marker.startswith("--until") and source.fingerprint.startswith("--until") and source.time not in marker:
            raise AdminError(
                f"a restore of another time is unfinished, and an age moves on. Continue it with --until "
                f"{marker.split()[1]}, or first delete the key {MARKER_KEY.decode()}"
            )
        self._expects_empty_target = existing == "refuse" and not self.is_resuming

    def check(self, *, allows_incomplete: bool = False) -> DefinitionRestorer:
        """Check, without writing, that the target can take the whole source, and print the plan.

        Returns the restorer of the libraries and indexes, to be passed to `run`. With `allows_incomplete`, what
        `_list_gaps` finds is only a warning.
        """
        source, survey, broken_rules = self._source, self._survey, KeyExamples()
        existing_keys = _count_keys(self._primaries).total()
        if existing_keys and self._expects_empty_target:
            raise AdminError(
                f"the target is not empty: it has {existing_keys:,} keys. Check that {self._primaries.connections[0].host} "
                f"is the target, which comes first. {_EXISTING_ADVICE}"
            )
        is_from_cluster = source.manifest is not None and source.manifest.cluster
        may_break_rules = source.selection.renames or (self._primaries.cluster is not None and not is_from_cluster)
        names = NameSurvey(source.selection)
        with show_progress("Checking", source.size) as advance:
            for records in names.watch(source.read_all(advance)):
                self._inspector.add_to_survey(records, survey)
                if may_break_rules:
                    self._find_broken_rules(records, broken_rules)
        names.require_unique_names(lambda: source.read_all(ignore_progress))
        definitions = DefinitionRestorer(source, self._primaries)
        self._print_plan(definitions, existing_keys)
        _print_selection(source.selection, names, has_indexes=bool(definitions.search.indexes))
        gaps = self._list_gaps(broken_rules)
        self._print_warnings(gaps)
        if definitions.conflicts and self._expects_empty_target:
            raise AdminError(f"the target is not empty: it has {definitions.conflicts[0]}. {_EXISTING_ADVICE}")
        if (survey.refused.count or definitions.unsupported) and not self._skips_unsupported:
            advice = "Move a database with --db. " if "has no database" in "".join(survey.refused.examples) else ""
            raise AdminError(
                f"the target cannot take everything; see above. {advice}Pass --skip-unsupported to restore the rest"
            )
        if source.selection.patterns and not names.selected:
            raise AdminError(
                "no key matches --match. Write the pattern as for KEYS, in quotes, with the names in the source"
            )
        if gaps and not allows_incomplete:
            raise AdminError("the restored data would be incomplete; see above. Pass --allow-incomplete to accept that")
        if shortages := find_shortages(survey.needed_bytes, may_overlap=existing_keys > 0):
            raise AdminError(f"{shortages[0]}. Raise its maxmemory, or add shards")
        require_room_for_large_values(survey, may_overlap=existing_keys > 0)
        for shortage in find_shortages(survey.needed_bytes) if existing_keys else ():
            display.print_line(f"Warning: {shortage}. Unless it has those keys already, the restore will stop early.")
        return definitions

    def _find_broken_rules(self, records: KeyBatch, found: KeyExamples) -> None:
        """Add to `found` each time series among `records` with a compaction rule for a renamed key, or another slot."""
        for record in records:
            if isinstance(record, RawKeyTable):  # It has no values of modules.
                continue
            encoded = cast("RawValue", record.value).encoded
            if encoded[0] != TAG_MODULE_2 or read_module_name(encoded) != "TSDB-TYPE":
                continue
            try:
                series = decode_value(encoded)
            except UnsupportedKeyError:  # A newer format, which only the target may know.
                continue
            assert isinstance(series, TimeSeries)
            for destination in (rule.destination for rule in series.rules):
                is_apart = self._primaries.cluster is not None and key_slot(destination) != key_slot(record.key)
                if is_apart or self._source.selection.rename(0, destination)[1] != destination:
                    found.add(record.key)
                    break

    def _print_plan(self, definitions: DefinitionRestorer, existing_keys: int) -> None:
        """Print the restore plan: the backup's contents, the target nodes, and what cannot be restored."""
        source, survey = self._source, self._survey
        contents = {"function libraries": len(definitions.libraries), "search indexes": len(definitions.search.indexes)}
        display.print_line(
            f"Source: {source.key_count:,} keys"
            + (f" as of {source.time}" if source.time else "")
            + (f", of which {survey.expired:,} have expired" if survey.expired else "")
            + "".join(f"; {kind}: {count:,}" for kind, count in contents.items() if count)
        )
        owners = ", ".join(str(owner.host) for owner in self._primaries.list_owners())
        display.print_line(f"Target: {existing_keys:,} keys on {owners}")
        if self.is_resuming:
            display.print_line("This continues an unfinished restore.")
        for conflict in definitions.conflicts if self._existing != "refuse" else ():
            display.print_line(f"The target has {conflict}, which {'is replaced' if self._replaces else 'stays'}.")
        for text in (*definitions.unsupported, *survey.refused.describe()):
            display.print_line(f"Cannot restore {text}.")

    def _list_gaps(self, broken_rules: KeyExamples) -> list[str]:
        """Return what the restored data would lack, although every key can be restored."""
        gaps = []
        if broken_rules.count:
            gaps.append(
                "compaction rules do not work across slots or with a renamed series, "
                f"which affects {broken_rules.format_names()}"
            )
        for file in self._source.files:
            if not self._source.is_whole and file.is_aof_base:
                gaps.append(f"{file.path} is the base file of an AOF, and lacks any later writes. {AOF_ADVICE}")
        return gaps

    def _print_warnings(self, gaps: list[str]) -> None:
        """Print the `gaps`, and what else may be wrong with the restored data."""
        warnings = list(gaps)
        for file in self._source.files:
            if not self._source.is_whole and not file.has_checksum:
                warnings.append(f"{file.path} has no checksum, so damage to its values cannot be detected")
            if file.foreign_keys and (self._source.manifest or not self._source.is_whole):
                warnings.append(
                    f"{file.foreign_keys:,} keys of {file.path} are left out, because its server did not serve them"
                )
        for warning in warnings:
            display.print_line(f"Warning: {warning}.")

    @property
    def _replaces(self) -> bool:
        """Whether the source's data overwrites what exists on the target (`--existing replace`)."""
        return self._existing == "replace"

    def run(self, definitions: DefinitionRestorer) -> None:
        """Restore the functions and indexes in `definitions` and all keys, verify the key counts, and print the result."""
        primaries, run_ids = self._primaries, read_run_ids(self._primaries)
        tally = self.write(definitions, replaces_definitions=self._replaces)
        found, expected = self._compare_counts(tally)
        require_same_primaries(primaries, run_ids)
        wait_for_copies(primaries, self._survey.needed_bytes)
        primaries.execute_for_key(MARKER_KEY, "DEL", MARKER_KEY)
        is_partial = tally.refused.count or definitions.unsupported
        outcome = "Everything that was not left out is restored" if is_partial else "The restore is complete"
        display.print_line(f"{outcome}: the target has {found:,} keys, and should have at least {expected:,}.")

    def write(self, definitions: DefinitionRestorer, *, replaces_definitions: bool) -> RestoreTally:
        """Mark the target as unfinished, write the `definitions` and all keys, and print and return their counts."""
        writer = KeyWriter(self._inspector, replaces=self._replaces)
        self._primaries.execute_for_key(MARKER_KEY, "SET", MARKER_KEY, os.fsencode(self._source.fingerprint))
        for text in definitions.install_libraries(replaces=replaces_definitions):
            if not self._skips_unsupported:
                raise AdminError(f"the target has refused {text}. Pass --skip-unsupported to accept that")
            display.print_line(f"Cannot restore {text}.")
        # Before the keys, so that each one is indexed.
        definitions.install_indexes(replaces=replaces_definitions, is_resuming=self.is_resuming)
        with show_progress("Restoring", self._source.size) as advance:
            writer.write_all(self._source.read_batches(advance))
        tally = writer.tally
        for text in tally.unreadable.describe():
            display.print_line(f"Cannot restore {text}.")
        counts = {"replaced" if self._replaces else "already there": tally.existing.count, "left out": tally.refused.count}
        details = "".join(f", {count:,} {kind}" for kind, count in counts.items() if count)
        display.print_line(f"{tally.restored:,} keys restored, {tally.expired:,} expired{details}.")
        if tally.refused.count > self._survey.refused.count and not self._skips_unsupported:
            raise AdminError(f"the target has refused {tally.refused.examples[0]}. Pass --skip-unsupported to accept that")
        if tally.existing.count and self._expects_empty_target:
            raise AdminError(
                f"some keys are in several files, or a client has written them: {tally.existing.format_names()}. "
                f"{_DUPLICATES_ADVICE}"
            )
        return tally

    def _compare_counts(self, tally: RestoreTally) -> tuple[int, int]:
        """Count the target's keys after a restore. Return that number, and the minimum expected according to `tally`.

        Raises: AdminError if a database has too few.
        """
        self._primaries.refresh()
        self._primaries.require_settled()
        found = _count_keys(self._primaries)
        found[0] -= self._primaries.execute_for_key(MARKER_KEY, "EXISTS", MARKER_KEY)
        now_ms = self._inspector.latest_now_ms
        expected = tally.restored_keys.count_at(now_ms)
        accepts_duplicates = not self._source.has_unique_keys and self._existing != "refuse"
        if not accepts_duplicates:
            expected += tally.existing_keys.count_at(now_ms)
        advice = "Run this command again"
        if not self._source.has_unique_keys and not accepts_duplicates:
            advice += f". If the count stays too low, some keys are in several files. {_DUPLICATES_ADVICE}"
        for database, count in expected.items():
            if found[database] < count:
                raise AdminError(
                    f"database {database} has {found[database]:,} keys, but should have at least {count:,}. A failover has "
                    f"lost keys, or a client has deleted them. {advice}"
                )
        return found.total(), expected.total()


def read_marker(primaries: Primaries) -> str:
    """Return the fingerprint of the unfinished restore into `primaries`, or "". Raises: AdminError."""
    return os.fsdecode(primaries.execute_for_key(MARKER_KEY, "GET", MARKER_KEY) or b"")


def _count_keys(primaries: Primaries) -> Counter[int]:
    """Return the number of keys that all `primaries` have in each database. Raises: AdminError."""
    counts: Counter[int] = Counter()
    for server in primaries.connections:
        for database in list_used_databases(server):
            counts[database] += server.execute("DBSIZE", database=database)
    return counts


def _print_selection(selection: KeySelection, names: NameSurvey, *, has_indexes: bool) -> None:
    """Print how many keys `selection` takes, some of their `names` before and after, and what may be a mistake."""
    if selection.patterns:
        display.print_line(f"{names.selected:,} keys match. Function libraries and search indexes are left as they are.")
    for name in names.samples:
        display.print_line(f"  {format_name(name)} -> {format_name(selection.rename(*name))}")
    for rule in selection.list_all_rules():
        if rule not in names.used_rules:
            display.print_line(f"Warning: {rule} applies to no key.")
    if selection.renames and has_indexes:
        display.print_line("Warning: search indexes keep their PREFIX. Check that the new names still have it.")
