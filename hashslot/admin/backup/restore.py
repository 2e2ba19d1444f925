"""Load a backup or RDB files into a cluster or a standalone server. Performs I/O.

The files are read twice: once to check them against the target, and once to write their keys. From the first write until
the counts have been compared and the copies confirmed, the target has `MARKER_KEY`. That lets the same command continue
after any interruption, although the target is no longer empty, and lets `hashslot cluster check` report it.
"""

import os
from collections import Counter
from typing import Literal

from hashslot.admin import display
from hashslot.admin.backup.definitions import DefinitionRestorer
from hashslot.admin.backup.gaps import find_old_name, list_gaps, require_no_gaps
from hashslot.admin.backup.selection import KeySelection, NameSurvey, format_name
from hashslot.admin.backup.source import RestoreSource
from hashslot.admin.byte_progress import ignore_progress, show_progress
from hashslot.admin.remote.connection import AdminError
from hashslot.admin.remote.databases import list_used_databases
from hashslot.admin.remote.primaries import Primaries
from hashslot.admin.restoring.copies import read_run_ids, require_same_primaries, wait_for_copies
from hashslot.admin.restoring.inspector import KeyInspector, KeySurvey
from hashslot.admin.restoring.room import find_shortages, require_room_for_large_values
from hashslot.admin.restoring.tally import RestoreTally
from hashslot.admin.restoring.writer import KeyWriter
from hashslot.health.restore_marker import MARKER_KEY
from hashslot.node.binary.primitives import encode_string
from hashslot.node.persistence.payload import wrap_encoded_value

ExistingKeys = Literal["refuse", "keep", "replace"]

_EXISTING_ADVICE = "Pass --existing keep or --existing replace to restore beside that data, without --follow"
_DUPLICATES_ADVICE = "Pass --existing keep to accept their first values, or --existing replace to take the last"


class BackupRestorer:
    """Restores `source` into `primaries`. Call `check`, and then `run`. Both raise AdminError."""

    def __init__(self, source: RestoreSource, primaries: Primaries, existing: ExistingKeys, skips_unsupported: bool) -> None:
        self._source, self._primaries = source, primaries
        self._existing, self._replaces, self._skips_unsupported = existing, existing == "replace", skips_unsupported
        primaries.require_settled()
        self._inspector, self._survey = KeyInspector(primaries), KeySurvey()
        marker = read_marker(primaries)
        self.is_resuming = marker == source.fingerprint
        if marker and not self.is_resuming:  # The end of this restore would hide that the other one is unfinished.
            moment = f" with --until {marker.split()[1]}" if marker.startswith("--until") else ""
            raise AdminError(
                f"a restore of other data is unfinished. Continue it{moment}, or first delete the key {MARKER_KEY.decode()}"
            )
        self.names, self._gaps = NameSurvey(source.selection), list[str]()
        self._expects_empty_target = existing == "refuse" and not self.is_resuming

    def check(self, *, allows_incomplete: bool = False) -> DefinitionRestorer:
        """Check, without writing, that the target can take the whole source, and print the plan.

        Returns the restorer of the libraries and indexes, to be passed to `run`. With `allows_incomplete`, what
        `list_gaps` finds is only a warning.
        """
        source, survey, names = self._source, self._survey, self.names
        existing_keys = _count_keys(self._primaries).total()
        if existing_keys and self._expects_empty_target:
            raise AdminError(
                f"the target is not empty: it has {existing_keys:,} keys. Check that {self._primaries.connections[0].host} "
                f"is the target, which comes first. {_EXISTING_ADVICE}"
            )
        with show_progress("Checking", source.size) as advance:
            for records in names.watch(source.read_all(advance)):
                self._inspector.add_to_survey(records, survey)
        names.require_unique_names(lambda: source.read_all(ignore_progress))
        definitions = DefinitionRestorer(source, self._primaries)
        self._print_plan(definitions, existing_keys)
        _print_selection(source.selection, names)
        self._print_warnings()
        self._gaps = list_gaps(source, definitions.search, is_for_cluster=self._primaries.cluster is not None)
        require_no_gaps(self._gaps, allows_incomplete=allows_incomplete)
        if definitions.conflicts and self._expects_empty_target:
            raise AdminError(f"the target is not empty: it has {definitions.conflicts[0]}. {_EXISTING_ADVICE}")
        if (survey.refused.count or definitions.unsupported) and not self._skips_unsupported:
            advice = (
                "Move a database with --db, or choose with --only-db. "
                if "has no database" in "".join(survey.refused.examples)
                else ""
            )
            raise AdminError(
                f"the target cannot take everything; see above. {advice}Pass --skip-unsupported to restore the rest"
            )
        if (source.selection.patterns or source.selection.databases) and not names.selected:
            raise AdminError(
                "no key matches --match and --only-db. Write a pattern as for KEYS, in quotes, with the names in the source"
            )
        if shortages := find_shortages(survey.needed_bytes, may_overlap=existing_keys > 0):
            raise AdminError(f"{shortages[0]}. Raise its maxmemory, or add shards")
        require_room_for_large_values(survey, may_overlap=existing_keys > 0)
        for shortage in find_shortages(survey.needed_bytes) if existing_keys else ():
            display.print_line(f"Warning: {shortage}. Unless it has those keys already, the restore will stop early.")
        return definitions

    def _print_plan(self, definitions: DefinitionRestorer, existing_keys: int) -> None:
        """Print the restore plan: the backup's contents, the target nodes, and what cannot be restored."""
        source, survey = self._source, self._survey
        contents = {"function libraries": len(definitions.libraries), "search indexes": len(definitions.search.indexes)}
        display.print_line(
            f"Source: {sum(file.key_counts.total() for file in source.files):,} keys"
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

    def _print_warnings(self) -> None:
        """Print what may be wrong with the restored data."""
        warnings = [find_old_name(self._source, self.names)] if self._source.selection.renames else []
        for file in self._source.files:
            if not self._source.is_whole and not file.has_checksum:
                warnings.append(f"{file.path} has no checksum, so damage to its values cannot be detected")
            if file.foreign_keys and (self._source.manifest or not self._source.is_whole):
                warnings.append(
                    f"{file.foreign_keys:,} keys of {file.path} are left out, because its server did not serve them"
                )
        for warning in filter(None, warnings):
            display.print_line(f"Warning: {warning}.")

    def run(self, definitions: DefinitionRestorer) -> None:
        """Restore the functions and indexes in `definitions` and all keys, verify the key counts, and print the result."""
        primaries, run_ids = self._primaries, read_run_ids(self._primaries)
        write_marker(primaries, self._source.fingerprint)
        # Before the keys, so that each one is indexed.
        definitions.install(replaces=self._replaces, is_resuming=self.is_resuming, skips_unsupported=self._skips_unsupported)
        tally = self.write_keys()
        found, expected = self._compare_counts(tally)
        require_same_primaries(primaries, run_ids)
        wait_for_copies(primaries, self._survey.needed_bytes)
        primaries.execute_for_key(MARKER_KEY, "DEL", MARKER_KEY)
        is_partial = tally.refused.count or definitions.unsupported or self._gaps
        outcome = "Everything that was not left out is restored" if is_partial else "The restore is complete"
        display.print_line(f"{outcome}: the target has {found:,} keys, and should have at least {expected:,}.")

    def write_keys(self) -> RestoreTally:
        """Write all keys, and print and return their counts."""
        writer = KeyWriter(self._inspector, replaces=self._replaces)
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
        may_have_duplicates = not self._source.is_whole and len(self._source.files) > 1
        accepts_duplicates = may_have_duplicates and self._existing != "refuse"
        if not accepts_duplicates:
            expected += tally.existing_keys.count_at(now_ms)
        advice = "Run this command again"
        if may_have_duplicates and not accepts_duplicates:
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


def write_marker(primaries: Primaries, fingerprint: str) -> None:
    """Mark the restore into `primaries` as unfinished. RESTORE keeps this apart from a client's SET. Raises: AdminError."""
    payload = wrap_encoded_value(b"\0" + encode_string(os.fsencode(fingerprint), False))
    primaries.execute_for_key(MARKER_KEY, "RESTORE", MARKER_KEY, 0, payload, "REPLACE")


def _count_keys(primaries: Primaries) -> Counter[int]:
    """Return the number of keys that all `primaries` have in each database. Raises: AdminError."""
    counts: Counter[int] = Counter()
    for server in primaries.connections:
        for database in list_used_databases(server):
            counts[database] += server.execute("DBSIZE", database=database)
    return counts


def _print_selection(selection: KeySelection, names: NameSurvey) -> None:
    """Print how many keys `selection` takes, some of their `names` before and after, and what may be a mistake."""
    if selection.patterns:
        display.print_line(f"{names.selected:,} keys match. Function libraries and search indexes are left as they are.")
    for name in names.samples:
        display.print_line(f"  {format_name(name)} -> {format_name(selection.rename(*name))}")
    for rule in selection.list_all_rules():
        if rule not in names.used_rules:
            display.print_line(f"Warning: {rule} applies to no key.")
