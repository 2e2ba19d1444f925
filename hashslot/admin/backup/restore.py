"""Load a backup or RDB files into a cluster or a standalone server. Performs I/O.

The files are read twice: once to check them against the target, and once to write their keys. From the first write until
the counts have been compared and the copies confirmed, the target has `MARKER_KEY`. That lets the same command continue
after any interruption, although the target is no longer empty, and lets `hashslot cluster check` report it.
"""

from __future__ import annotations

from collections import Counter
from typing import Literal, cast

from hashslot.admin import display
from hashslot.admin.backup.definitions import DefinitionRestorer
from hashslot.admin.backup.source import AOF_ADVICE, RestoreSource
from hashslot.admin.byte_progress import show_progress
from hashslot.admin.connection import AdminConnection, AdminError
from hashslot.admin.databases import list_used_databases
from hashslot.admin.primaries import Primaries
from hashslot.admin.restoring.copies import wait_for_copies
from hashslot.admin.restoring.inspector import KeyInspector, KeySurvey
from hashslot.admin.restoring.payloads import UnsupportedKeyError, decode_value, read_module_name
from hashslot.admin.restoring.room import find_shortages, require_room_for_large_values
from hashslot.admin.restoring.tally import KeyExamples, RestoreTally
from hashslot.admin.restoring.writer import KeyWriter
from hashslot.client.replies import parse_info_fields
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
        self._is_resuming = primaries.execute_for_key(MARKER_KEY, "GET", MARKER_KEY) == source.fingerprint.encode()
        self._expects_empty_target = existing == "refuse" and not self._is_resuming

    def check(self, *, allows_incomplete: bool = False) -> DefinitionRestorer:
        """Check, without writing, that the target can take the whole source, and print the plan.

        Returns the restorer of the libraries and indexes, to be passed to `run`. With `allows_incomplete`, what
        `_list_gaps` finds is only a warning.
        """
        source, survey, broken_rules = self._source, self._survey, KeyExamples()
        existing_keys = _count_keys(self._primaries).total()
        if existing_keys and self._expects_empty_target:
            raise AdminError(f"the target is not empty: it has {existing_keys:,} keys. {_EXISTING_ADVICE}")
        may_break_rules = self._primaries.cluster is not None and not (source.manifest and source.manifest.cluster)
        with show_progress("Checking", source.size) as advance:
            for records in source.read_batches(advance):
                self._inspector.add_to_survey(records, survey)
                if may_break_rules:
                    _find_cross_slot_rules(records, broken_rules)
        definitions = DefinitionRestorer(source, self._primaries)
        self._print_plan(definitions, existing_keys)
        gaps = self._list_gaps(broken_rules)
        self._print_warnings(gaps)
        if definitions.conflicts and self._expects_empty_target:
            raise AdminError(f"the target is not empty: it has {definitions.conflicts[0]}. {_EXISTING_ADVICE}")
        if (survey.refused.count or definitions.unsupported) and not self._skips_unsupported:
            raise AdminError("the target cannot take everything; see above. Pass --skip-unsupported to restore the rest")
        if gaps and not allows_incomplete:
            raise AdminError("the restored data would be incomplete; see above. Pass --allow-incomplete to accept that")
        if shortages := find_shortages(survey.needed_bytes, may_overlap=existing_keys > 0):
            raise AdminError(f"{shortages[0]}. Raise its maxmemory, or add shards")
        require_room_for_large_values(survey, may_overlap=existing_keys > 0)
        for shortage in find_shortages(survey.needed_bytes) if existing_keys else ():
            display.print_line(f"Warning: {shortage}. Unless it has those keys already, the restore will stop early.")
        return definitions

    def _print_plan(self, definitions: DefinitionRestorer, existing_keys: int) -> None:
        """Print the restore plan: the backup's contents, the target nodes, and what cannot be restored."""
        source, survey = self._source, self._survey
        times = [shard.snapshot_time for shard in source.manifest.shards] if source.manifest else []
        contents = {"function libraries": len(definitions.libraries), "search indexes": len(definitions.search.indexes)}
        display.print_line(
            f"Source: {source.key_count:,} keys"
            + (f" as of {min(times)}" if times else "")
            + (f", of which {survey.expired:,} have expired" if survey.expired else "")
            + "".join(f"; {kind}: {count:,}" for kind, count in contents.items() if count)
        )
        owners = ", ".join(str(owner.host) for owner in dict.fromkeys(self._primaries.owners) if owner)
        display.print_line(f"Target: {existing_keys:,} keys on {owners}")
        if self._is_resuming:
            display.print_line("This continues an unfinished restore of the same files.")
        for conflict in definitions.conflicts if self._existing != "refuse" else ():
            display.print_line(f"The target has {conflict}, which {'is replaced' if self._replaces else 'stays'}.")
        for text in (*definitions.unsupported, *survey.refused.describe()):
            display.print_line(f"Cannot restore {text}.")

    def _list_gaps(self, broken_rules: KeyExamples) -> list[str]:
        """Return what the restored data would lack, although every key can be restored."""
        gaps = []
        if broken_rules.count:
            gaps.append(f"compaction rules do not work across slots, which affects {broken_rules.format_names()}")
        for file in self._source.files:
            if self._source.manifest is None and file.is_aof_base:
                gaps.append(f"{file.path} is the base file of an AOF, and lacks any later writes. {AOF_ADVICE}")
        return gaps

    def _print_warnings(self, gaps: list[str]) -> None:
        """Print the `gaps`, and what else may be wrong with the restored data."""
        warnings = list(gaps)
        for file in self._source.files:
            if self._source.manifest is None and not file.has_checksum:
                warnings.append(f"{file.path} has no checksum, so damage to its values cannot be detected")
            if file.foreign_keys:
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
        primaries, writer = self._primaries, KeyWriter(self._inspector, replaces=self._replaces)
        run_ids = {owner: _read_run_id(owner) for owner in dict.fromkeys(primaries.owners) if owner is not None}
        primaries.execute_for_key(MARKER_KEY, "SET", MARKER_KEY, self._source.fingerprint)
        for text in definitions.install_libraries(replaces=self._replaces):
            if not self._skips_unsupported:
                raise AdminError(f"the target has refused {text}. Pass --skip-unsupported to accept that")
            display.print_line(f"Cannot restore {text}.")
        # Before the keys, so that each one is indexed.
        definitions.install_indexes(replaces=self._replaces, is_resuming=self._is_resuming)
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
        found, expected = self._compare_counts(tally)
        _require_same_primaries(primaries, run_ids)
        wait_for_copies(primaries, self._survey.needed_bytes)
        primaries.execute_for_key(MARKER_KEY, "DEL", MARKER_KEY)
        is_partial = tally.refused.count or definitions.unsupported
        outcome = "Everything that was not left out is restored" if is_partial else "The restore is complete"
        display.print_line(f"{outcome}: the target has {found:,} keys, and should have at least {expected:,}.")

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


def _read_run_id(server: AdminConnection) -> str:
    """Return the ID that `server` has chosen at its start. Raises: AdminError."""
    return parse_info_fields(server.execute("INFO", "server")).get("run_id", "")


def _require_same_primaries(primaries: Primaries, run_ids: dict[AdminConnection, str]) -> None:
    """Raise AdminError unless each server in `run_ids` is still one of `primaries`, with the same run ID.

    The counts do not show a lost write if it has replaced a value, or if the target has other keys.
    """
    hosts = {server.host for server in primaries.connections}
    for server, run_id in run_ids.items():
        if server.host not in hosts or _read_run_id(server) != run_id:
            raise AdminError(f"{server.host} has restarted or is no longer a primary, so restored keys may have been lost")


def _count_keys(primaries: Primaries) -> Counter[int]:
    """Return the number of keys that all `primaries` have in each database. Raises: AdminError."""
    counts: Counter[int] = Counter()
    for server in primaries.connections:
        for database in list_used_databases(server):
            counts[database] += server.execute("DBSIZE", database=database)
    return counts


def _find_cross_slot_rules(records: KeyBatch, found: KeyExamples) -> None:
    """Add to `found` each time series among `records` that has a compaction rule for a key in another slot."""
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
        if any(key_slot(rule.destination) != key_slot(record.key) for rule in series.rules):
            found.add(record.key)
