"""Make an empty target an equal copy of a running server or cluster. Performs I/O.

A snapshot is restored, the keys that change afterwards are copied again, and new snapshots of both sides are compared.
Until they are equal and the source is quiet, the target has `MARKER_KEY`. Any disturbance has one remedy, also a failover,
a FLUSHALL or a repeated command: the copy is emptied, and begins again.

That destroys nothing as long as the target holds only this copy (`other_writers.py`), and the source's history goes on
(`copy_origin.py`). Both are checked before each step that replaces or deletes keys.
"""

import math
import re
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path

from msgspec import Struct

from hashslot.admin import display
from hashslot.admin.backup.changes import ChangedKeys
from hashslot.admin.backup.comparison import find_differences, find_unmatched, iter_digests
from hashslot.admin.backup.copy_origin import GIVE_UP_ADVICE, CopyOrigin, CopyRefused, decode_origin, read_origin
from hashslot.admin.backup.definitions import DefinitionRestorer
from hashslot.admin.backup.download import ReplicationRefused
from hashslot.admin.backup.dumps import ReplyRoom
from hashslot.admin.backup.follower import Follower, read_keys
from hashslot.admin.backup.gaps import list_gaps, require_no_gaps
from hashslot.admin.backup.other_writers import OtherWriters
from hashslot.admin.backup.restore import BackupRestorer, read_marker, write_marker
from hashslot.admin.backup.selection import KeyName, KeySelection, NameSurvey, format_name, iter_names
from hashslot.admin.backup.snapshots import take_snapshot
from hashslot.admin.backup.source import RestoreSource
from hashslot.admin.byte_progress import ignore_progress
from hashslot.admin.remote.connection import AdminError, ErrorReply
from hashslot.admin.remote.databases import count_databases
from hashslot.admin.remote.primaries import Primaries, connect_to_primaries
from hashslot.admin.restoring.copies import read_run_ids, require_same_primaries, wait_for_copies
from hashslot.admin.restoring.inspector import KeyInspector
from hashslot.admin.restoring.room import has_ttls
from hashslot.admin.restoring.tally import KeyExamples, quote_key
from hashslot.admin.restoring.writer import KeyWriter
from hashslot.client.options import ConnectOptions
from hashslot.client.replies import parse_info_fields
from hashslot.formats.host_port import HostPort
from hashslot.formats.sentences import end_sentence
from hashslot.health.restore_marker import MARKER_KEY
from hashslot.node.persistence.raw_values import KeyBatch, list_batch_records
from hashslot.node.search.definitions import Definitions

_ROUND_S = 0.05
_REPORT_INTERVAL_S = 5.0
_QUIET_S = 1.0
"""The least time for which the source must be quiet, however fast the comparison is."""
_RETRY_S = 1.0
_FAILURES_MAX = 3
"""The attempts that may fail in a row before they have caught up."""
_CLOCK_DIFFERENCE_MAX_MS = 2000


class StillWritten(CopyRefused):
    """A client has written to one side, so the copy cannot be finished yet."""


class CopyOptions(Struct, frozen=True, kw_only=True):
    """How to copy. With `follows`, the copy is kept up to date until `should_finish` returns True."""

    selection: KeySelection
    skips_unsupported: bool
    allows_incomplete: bool
    follows: bool
    confirm: Callable[[], bool]
    should_finish: Callable[[], bool]
    on_not_quiet: Callable[[StillWritten], None]
    """Raises its argument, or returns to go on following."""


class ServerSide:
    """The source or the target, which can be found again after a failover."""

    def __init__(
        self, entry: HostPort, connect_options: ConnectOptions, *, is_followed: bool = False, allows_eviction: bool = False
    ) -> None:
        self.hosts, self._connect_options, self._is_followed = [entry], connect_options, is_followed
        self.room = ReplyRoom(allows_eviction=allows_eviction)
        self.refusal = ""
        """Why it cannot be replicated, once it has refused."""

    @contextmanager
    def connect(self) -> Iterator[Primaries]:
        """Connect through the first known node that answers and can serve all keys. Raises: AdminError."""
        errors = []
        for host in self.hosts:
            with ExitStack() as stack:
                try:
                    primaries = stack.enter_context(connect_to_primaries(host, self._connect_options))
                    self._learn_hosts(primaries)
                    primaries.require_settled()
                except AdminError as error:
                    errors.append(error)
                    continue
                yield primaries
                return
        raise errors[0]

    def _learn_hosts(self, primaries: Primaries) -> None:
        """Remember the other nodes. Raises: AdminError for a standalone replica, whose link may stall unnoticed."""
        if primaries.cluster is not None:
            others = [member.host for member in primaries.cluster.observed.members.values()]
        else:
            server = primaries.connections[0]
            fields = parse_info_fields(server.execute("INFO", "replication"))
            if "master_host" in fields:
                primary = HostPort(fields["master_host"], int(fields["master_port"]))
                raise AdminError(f"{server.host} is a replica, and may lack writes. Give its primary, {primary}")
            lines = [text for name, text in fields.items() if name.startswith("slave") and text.startswith("ip=")]
            replicas = [dict(part.split("=", 1) for part in text.split(",")) for text in lines]
            others = [HostPort(each["ip"], int(each["port"])) for each in replicas if each["port"] != "0"]
        self.hosts = list(dict.fromkeys([*self.hosts, *others]))

    def take_snapshot(self, primaries: Primaries, scratch: Path, changes: ChangedKeys | None = None) -> RestoreSource:
        """Return the data of `primaries`, through replication or else with SCAN and DUMP.

        If a snapshot cannot be read to its end, `changes` still receives the later writes, which cover those during the
        scan.

        Raises: AdminError; OSError.
        """
        if not self.refusal:
            try:
                snapshot = take_snapshot(primaries, scratch, changes=changes)
            except ReplicationRefused as error:
                if self._is_followed:
                    raise AdminError(
                        f"--follow needs replication, but {error}. Stop the writes, and omit --follow"
                    ) from None
                self.refusal = str(error)
            else:
                if not any(file.has_unskippable_key() for file in snapshot.files):
                    return snapshot
                _remove_files(snapshot)
                display.print_line(f"{self.hosts[0]} has a key of an unsupported type, so it is read with SCAN and DUMP.")
        return take_snapshot(primaries, scratch, room=self.room)


class ServerCopy:
    """Copies `source` to `target`, with temporary files in the directory `scratch`."""

    def __init__(self, source: ServerSide, target: ServerSide, options: CopyOptions, scratch: Path) -> None:
        self.source, self.target, self.options, self._scratch = source, target, options, scratch
        self.has_written = False
        self.failures = 0
        self.consequence = "The copy is unfinished, and the same command makes it again"

    def run(self) -> None:
        """Make the copy, and print the result. With `follows`, start again after a disturbance.

        Raises: AdminError; OSError.
        """
        last_notice = ""
        while True:
            attempt = None
            try:
                with ExitStack() as stack:
                    source, target = stack.enter_context(self.source.connect()), stack.enter_context(self.target.connect())
                    scratch = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=self._scratch)))
                    databases = count_databases(target.connections[0]) if self.options.skips_unsupported else math.inf
                    changes = stack.enter_context(closing(ChangedKeys(self.options.selection, databases)))
                    attempt = stack.enter_context(closing(_Attempt(self, source, target, changes, scratch)))
                    attempt.run()
                    return
            except AdminError as error:
                self.failures += attempt is not None
                if type(error) is CopyRefused:
                    self.consequence = "The copy is unfinished"
                is_final = isinstance(error, CopyRefused) or self.failures > _FAILURES_MAX
                if is_final or not (self.options.follows and self.has_written):
                    raise
                if attempt is not None or str(error) != last_notice:
                    last_notice = str(error)
                    display.print_line(f"Starting again as soon as both sides are ready, because {_drop_advice(error)}")
                time.sleep(_RETRY_S)


class _Attempt:
    """One pass from the source's snapshot to the comparison. All methods may raise AdminError or OSError."""

    def __init__(self, copy: ServerCopy, source: Primaries, target: Primaries, changes: ChangedKeys, scratch: Path) -> None:
        self._copy, self._options, self._source, self._target = copy, copy.options, source, target
        self._changes, self._scratch = changes, scratch
        self._inspector = KeyInspector(target)
        self._follower = Follower(source, copy.source.room, changes, self._inspector)
        self._origin: CopyOrigin
        self._other_writers: OtherWriters
        self._owns_marker, self._indexes = False, Definitions()

    def run(self) -> None:
        """Copy, follow and compare."""
        if not self._write_first_copy():
            return
        while True:
            if self._options.follows:
                self._follow()
            try:
                return self._finish()
            except StillWritten as error:
                self._options.on_not_quiet(error)

    def close(self) -> None:
        """Leave the last counts of writes in the marker of an unfinished copy."""
        with suppress(AdminError):
            if self._owns_marker and decode_origin(read_marker(self._target)):
                self._save_marker(is_final=True)

    def _save_marker(self, *, is_final: bool = False) -> None:
        """Write the marker. With `is_final`, this attempt writes nothing after it."""
        self._origin.writes, self._owns_marker = self._other_writers.list_counts(is_final=is_final), True
        write_marker(self._target, self._origin.encode())

    def _require_harmless(self) -> None:
        """Raise CopyRefused unless the source's history goes on, and the target has only what this copy has written."""
        read_origin(self._source, self._origin.rules).require_to_continue(self._origin)
        self._other_writers.require_none()

    def _take_source_snapshot(self, changes: ChangedKeys | None = None) -> RestoreSource:
        """Return the selected data of the source."""
        snapshot = self._copy.source.take_snapshot(self._source, self._scratch, changes)
        snapshot.selection = self._options.selection
        return snapshot

    def _write_first_copy(self) -> bool:
        """Check and restore a snapshot. Return False if the user wants no change."""
        copy, options = self._copy, self._options
        self._target.require_other_than(read_run_ids(self._source).values())
        self._require_source_room()
        snapshot = self._take_source_snapshot(self._changes)
        self._origin, marker = read_origin(self._source, options.selection.description), read_marker(self._target)
        if earlier := decode_origin(marker):
            self._origin.require_to_continue(earlier)
        snapshot.fingerprint = marker if earlier else self._origin.encode()
        self._other_writers = OtherWriters(self._target, copy.target.hosts, earlier.writes if earlier else None)
        self._owns_marker = earlier is not None
        restorer = BackupRestorer(snapshot, self._target, "refuse", options.skips_unsupported)
        definitions = restorer.check(allows_incomplete=options.allows_incomplete)
        require_no_gaps(self._compare_clocks(), allows_incomplete=options.allows_incomplete)
        self._changes.databases.update(restorer.names.databases)
        if copy.source.refusal:
            display.print_line("The source refuses replication, so it is read with SCAN and DUMP.")
        if earlier:
            display.print_line("The target's keys are deleted first, and copied again.")
        elif removals := definitions.list_removals():
            raise AdminError(f"the target is not empty: it has the library or index {quote_key(removals[0][1][-1])}")
        if not copy.has_written and not options.confirm():
            return False
        self._require_harmless()
        copy.has_written = True
        if earlier:
            # The marker goes last, because it allows the next attempt to delete the other keys.
            for owner in sorted(self._target.list_owners(), key=lambda each: each is self._target.find_owner(MARKER_KEY)):
                owner.execute("FLUSHALL")
        self._save_marker()
        self._copy_definitions(snapshot)
        restorer.write_keys()
        self._save_marker()  # Large values have taken other commands than RESTORE, and the process may be killed.
        _remove_files(snapshot)
        return True

    def _copy_definitions(self, snapshot: RestoreSource) -> DefinitionRestorer:
        """Give the target exactly the definitions of `snapshot`, and return those."""
        definitions = DefinitionRestorer(snapshot, self._target)
        for server, request in definitions.list_removals(keeps_indexes=definitions.search == self._indexes):
            server.execute(*request)
        definitions = DefinitionRestorer(snapshot, self._target)
        self._indexes = definitions.search
        definitions.install(replaces=False, is_resuming=True, skips_unsupported=self._options.skips_unsupported)
        self._other_writers.require_none()
        self._save_marker()
        return definitions

    def _require_source_room(self) -> None:
        """Raise CopyRefused if the source has evicted keys, or would evict some for the backlog that a replica needs."""
        for server in self._source.list_owners():
            fields = parse_info_fields(server.execute("INFO", "replication"))
            needs_backlog = fields.get("repl_backlog_active") == "0" and not self._copy.source.refusal
            self._copy.source.room.require_room(server, int(fields["repl_backlog_size"]) // 2 if needs_backlog else 0)

    def _compare_clocks(self) -> list[str]:
        """Return a gap if keys would expire at different moments on the two sides."""
        source, target = KeyInspector(self._source), KeyInspector(self._target)
        difference_ms = max(target.earliest_now_ms - source.latest_now_ms, source.earliest_now_ms - target.latest_now_ms)
        if difference_ms > _CLOCK_DIFFERENCE_MAX_MS and any(map(has_ttls, self._source.list_owners())):
            return [f"the clocks of the two sides are {difference_ms / 1000:,.0f} s apart, so keys expire too early or late"]
        return []

    def _catch_up(self, *, is_paced: bool) -> None:
        """Copy the changed keys. Raises: AdminError if the target cannot take one."""
        try:
            self._follower.catch_up(self._require_harmless, is_paced=is_paced)
        except ErrorReply as error:
            if not (is_paced and error.text.startswith("BUSY ")):  # A long script leaves the stream intact.
                raise
        self._require_supported(self._follower.writer.tally.refused)

    def _follow(self) -> None:
        """Copy the changed keys and show the lag, until the user asks to finish."""
        follower, report_s, lag_s = self._follower, 0.0, 0.0
        display.print_line("Copying the keys that have changed meanwhile.")
        self._catch_up(is_paced=True)
        self._copy.failures = 0
        while not self._options.should_finish():
            started_s, complete_s = time.monotonic(), follower.complete_s
            self._catch_up(is_paced=True)
            lag_s = max(lag_s, time.monotonic() - complete_s)
            if started_s >= report_s:
                self._other_writers.require_none()
                display.print_line(f"Following: the lag is up to {lag_s:.2f} s, with {follower.copied:,} changes copied.")
                report_s, lag_s = started_s + _REPORT_INTERVAL_S, 0.0
            time.sleep(max(0.0, started_s + _ROUND_S - time.monotonic()))

    def _finish(self) -> None:
        """Compare all keys, correct any that differ, and end the copy if the source has been quiet."""
        options, is_followed = self._options, not self._copy.source.refusal
        if is_followed:
            self._catch_up(is_paced=False)
        started_s = time.monotonic()
        self._target.refresh()
        run_ids, snapshot = read_run_ids(self._target), self._take_source_snapshot()
        try:
            left_out = self._make_equal(snapshot, started_s if is_followed else None)
            self._require_harmless()
            definitions = self._copy_definitions(snapshot)
            gaps = list_gaps(snapshot, definitions.search, is_for_cluster=self._target.cluster is not None)
        finally:
            _remove_files(snapshot)
        self._target.refresh()
        require_same_primaries(self._target, run_ids)
        wait_for_copies(self._target, self._target.list_owners())
        if is_followed:
            time.sleep(max(0.0, started_s + _QUIET_S - time.monotonic()))
            self._require_quiet(started_s)
        self._require_source_room()
        require_no_gaps(gaps := gaps + self._compare_clocks(), allows_incomplete=options.allows_incomplete)
        self._require_harmless()
        self._target.execute_for_key(MARKER_KEY, "DEL", MARKER_KEY)
        is_partial = left_out or gaps or definitions.unsupported
        outcome = "Everything that was not left out is copied" if is_partial else "The copy is complete"
        exception = f", except for {left_out:,} that it cannot take" if left_out else ""
        display.print_line(
            f"{outcome}. The source has been quiet, and each of its keys has the same type, value and expiry "
            f"time on the target{exception}."
        )

    def _make_equal(self, snapshot: RestoreSource, quiet_since_s: float | None) -> int:
        """Make the target equal to the source's `snapshot`, and return the number of keys that it cannot take.

        The source must have been quiet since the monotonic time `quiet_since_s`. If that is None, no stream shows
        whether it was, and so no key may differ.
        """
        if quiet_since_s is not None:
            self._require_quiet(quiet_since_s)
        if not (differing := self._compare(snapshot)):
            return 0
        names, refused, own_keys = NameSurvey(snapshot.selection), KeyExamples(), set(differing)
        for batch in names.watch(snapshot.read_all(ignore_progress)):
            own_keys.difference_update(iter_names(records := _select(batch, differing)))
            self._inspector.prepare(records, refused)
        names.require_unique_names(lambda: snapshot.read_all(ignore_progress))
        self._require_supported(refused)
        if len(differing) == refused.count:
            return refused.count
        self._require_harmless()
        if quiet_since_s is None:
            raise StillWritten(f"{_describe_keys(differing)} have changed meanwhile")
        if own_keys:
            raise CopyRefused(f"only the target has {_describe_keys(own_keys)}. {GIVE_UP_ADVICE}")
        writer = KeyWriter(self._inspector, replaces=True)
        writer.write_all(_select(batch, differing) for batch in snapshot.read_batches(ignore_progress))
        display.print_line(f"The sides differed in {_describe_keys(differing)}, which now have the source's values.")
        if len(differing := self._compare(snapshot)) > refused.count:
            raise StillWritten(f"the target has changed again, in {_describe_keys(differing)}")
        return refused.count

    def _require_supported(self, refused: KeyExamples) -> None:
        """Raise AdminError if the target has `refused` keys, unless those may be left out."""
        if refused.count and not self._options.skips_unsupported:
            raise AdminError(f"the target cannot take {refused.examples[0]}")

    def _compare(self, snapshot: RestoreSource) -> set[KeyName]:
        """Return the keys that differ between the source's `snapshot` and the target."""
        copied = self._copy.target.take_snapshot(self._target, self._scratch)
        differing = find_differences(snapshot, copied, self._now_ms)
        _remove_files(copied)
        return differing

    @property
    def _now_ms(self) -> int:
        """A Unix time that no clock of either side has passed."""
        return max(KeyInspector(side).latest_now_ms for side in (self._source, self._target))

    def _require_quiet(self, since_s: float) -> None:
        """Raise StillWritten if the source has changed since the monotonic time `since_s`, other than by expiry."""
        deleted, selection = self._follower.take_changes(), self._options.selection
        written_s, name = self._changes.last_write
        if written_s >= since_s:
            raise StillWritten(f"the source is still being written to, as at {format_name(name)}")
        records = read_keys(self._target, [selection.rename(*each) for each in deleted], self._copy.target.room)
        records += map(selection.rename_record, read_keys(self._source, deleted, self._copy.source.room))
        if differing := find_unmatched(iter_digests(records, self._now_ms)):
            raise StillWritten(f"the source is still being written to, as at {format_name(min(differing))}")


def _describe_keys(names: set[KeyName]) -> str:
    """Return the number of `names`, with an example."""
    return f"{len(names):,} keys (such as {format_name(min(names))})"


def _drop_advice(error: AdminError) -> str:
    """Return the first sentence of `error`, without what the user should do, because the command does that itself."""
    return end_sentence(re.split(r"\. [A-Z]|; run `", str(error))[0])


def _select(batch: KeyBatch, names: set[KeyName]) -> KeyBatch:
    """Return the keys in `batch` that have one of `names`."""
    return [record for record in list_batch_records(batch) if (record.db, record.key) in names]


def _remove_files(snapshot: RestoreSource) -> None:
    """Delete the temporary files of `snapshot`."""
    for file in snapshot.files:
        file.path.unlink()
