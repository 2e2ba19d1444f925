"""Plan an undo, and run it while the cluster serves. Performs I/O.

A key is replaced only if the cluster has exactly what the replay of all its writes gives. Otherwise the log is read on, and
the key is tried again. The log is also read after the last replacement, because a write that has left a key's value as it
was can have come just before that. The undo has ended when the two replays agree.
"""

import asyncio
import gc
import tempfile
import time
from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence
from contextlib import ExitStack, closing
from itertools import batched, islice
from pathlib import Path

import msgspec
from msgspec.structs import replace

from hashslot.admin import display
from hashslot.admin.backup.aof_source import list_past_shards, replay_shards
from hashslot.admin.backup.past import ClusterPast
from hashslot.admin.byte_progress import show_progress
from hashslot.admin.remote.connection import AdminError
from hashslot.admin.remote.primaries import Primaries
from hashslot.admin.restoring.copies import read_run_ids, require_same_primaries, wait_for_copies
from hashslot.admin.restoring.tally import quote_key
from hashslot.admin.undo.private_data import DumpedKey, PrivateData
from hashslot.admin.undo.replacer import Group, Replacement, replace_groups
from hashslot.admin.undo.scope import UndoScope
from hashslot.admin.undo.twin_replay import CHANGED_MEANWHILE, TwinReplay
from hashslot.admin.undo.write_log import UNDO, WriteLog
from hashslot.admin.undo.write_selection import WriteSelection
from hashslot.client.waiting import Deadline, poll
from hashslot.cluster.slotmap import ranges_to_bits
from hashslot.cluster.slots import key_slot, slots_to_ranges
from hashslot.formats.printing import echo
from hashslot.formats.quantities import format_count
from hashslot.node.aof.retained_files import read_roles
from hashslot.node.persistence.records import RawKeyTable
from hashslot.node.text.terminal import format_arguments

_SAMPLES, _CONFLICTS_SHOWN, _SLOTS_PER_PIPELINE = 5, 20, 256
_RETRY_S = 0.01
_GC_THRESHOLD = 1_000_000
"""A flush leaves several objects per key, which the garbage collector would otherwise visit again and again."""


class Undo(ExitStack):
    """Takes back `selection` in the cluster of `primaries`. Call `plan`, and then `run`. Both raise AdminError."""

    def __init__(self, primaries: Primaries, directories: Sequence[Path], selection: WriteSelection) -> None:
        super().__init__()
        self._primaries, self._directories, self._selection = primaries, directories, selection
        self._pending: set[bytes] = set()
        """The keys whose two replays differed when they were last compared, and which have not been replaced since."""
        self._unlogged: set[bytes] = set()
        """The keys, pending or not, for which the AOF does not yet show this undo. A later undo would disregard it there."""
        self._conflicts: dict[bytes, str] = {}
        self._live_states: dict[bytes, DumpedKey] = {}
        """The cluster's own encodings of actual states."""
        self._replaced: set[bytes] = set()
        self.callback(gc.set_threshold, *gc.get_threshold())
        gc.set_threshold(_GC_THRESHOLD)

    def plan(self, *, lists_all: bool) -> bool:
        """Replay, and print what would change, with all conflicts if it `lists_all`. Return whether work remains."""
        recorded = tuple(record.node for each in self._directories for record in read_roles(each) if record.node)
        cluster = self._primaries.cluster
        if cluster is None or not any(node.startswith(recorded) for node in cluster.observed.members):
            raise AdminError("these files are those of another cluster. To copy its data, use `restore`")
        time.sleep(max(0, self._selection.until_s - time.time()))
        start_s, scope = self._find_scope()
        self._print_selected(scope)
        if not scope.counts:
            return False
        loop = self.enter_context(closing(asyncio.new_event_loop()))
        self._replay: TwinReplay = TwinReplay(scope, PrivateData(loop), PrivateData(loop))
        replay = self._replay
        slots = ranges_to_bits(slots_to_ranges(sorted(scope.flushed_slots.union(map(key_slot, scope.keys)))))
        with tempfile.TemporaryDirectory(prefix="hashslot-undo-") as scratch:
            self._load_keys(scope, start_s, slots, Path(scratch))
        with show_progress("Replaying the writes", None) as advance:
            self._log: WriteLog = self.enter_context(WriteLog(self._directories, start_s, slots, advance))
            self._catch_up()
        self._unlogged = {key for key in replay.affected - self._conflicts.keys() if not scope.is_done(key)}
        if overwritten := replay.overwritten - self._conflicts.keys():
            echo(f"Overwritten: in {format_count(len(overwritten), 'key')}, a later write has replaced damaged data.")
            echo("That write stays, and needs no change unless it was computed from the damage, as by (H)INCRBYFLOAT:")
            _print_keys(overwritten, lists_all=lists_all)
        if revived := replay.revived - self._conflicts.keys():
            echo(f"No-ops: in {format_count(len(revived), 'key')}, a write has changed nothing only because of the damage.")
            echo("It now takes effect. `history --match KEY` shows it. If it is bad too, add it to the selection:")
            _print_keys(revived, lists_all=lists_all)
        for path in sorted(self._log.missing_noops):
            echo(f"Warning: {path} is missing. A key that was deleted again in its time would come back.")
        _print_conflicts(self._conflicts, lists_all=lists_all)
        echo(f"{format_count(len(self._pending), 'key')} would change.")
        if samples := [(key, change) for key in islice(self._pending, _SAMPLES) if (change := replay.find_change(key))]:
            rows = [(quote_key(key), now.describe(later), later.describe(now)) for key, (now, later) in sorted(samples)]
            display.print_table(("key", "only now", "only afterwards"), rows)
            if len(self._pending) > len(rows):
                echo(f"and {len(self._pending) - len(rows):,} more")
        elif self._unlogged:
            echo("The undo would only be logged, so that a later one does not bring these writes back.")
        return bool(self._pending or self._unlogged)

    def _find_scope(self) -> tuple[int, UndoScope]:
        """Return the second from which to replay, and the scope. An earlier undo may need another reading."""
        start_s = self._selection.since_s
        earliest_s = ClusterPast(self._directories).find_earliest_s() or start_s
        while True:
            with (
                show_progress("Reading the writes", None) as advance,
                WriteLog(self._directories, start_s, self._selection.slots, advance) as log,
            ):
                scope = UndoScope(self._selection, log.read(), earliest_s)
            if scope.find_start_s() >= start_s:
                return start_s, scope
            start_s = scope.find_start_s()

    def _print_selected(self, scope: UndoScope) -> None:
        """Print the numbers of selected writes. Raises: AdminError if they split transactions, without permission."""
        counts = ", ".join(f"{count:,} {name}" for name, count in scope.counts.most_common())
        echo(f"Selected writes: {counts or 'none'}.")
        for name in sorted(set(self._selection.commands) - set(scope.counts)):
            echo(f"Warning: no {name} is selected. `history` shows as which commands writes are logged.")
        if scope.split_count:
            echo(f"This would split {format_count(scope.split_count, 'transaction')}, such as:")
            for write, is_selected in scope.split_example[:_CONFLICTS_SHOWN]:
                echo(f"  {'selected:' if is_selected else 'the rest:'} {format_arguments(write.args)}")
            if self._selection.transactions == "refuse":
                raise AdminError(
                    "pass --transactions whole to undo all of such a transaction or script, keep to undo none of it, "
                    "or split to undo only the selected writes"
                )

    def _load_keys(self, scope: UndoScope, start_s: int, slots: int, scratch: Path) -> None:
        """Give both replays the keys of `scope` as they were at `start_s`, from the shards that had `slots` then."""
        shards = [each for each in list_past_shards(self._directories, start_s) if each.slots & slots]
        source = replay_shards([replace(each, slots=each.slots & slots) for each in shards], start_s, scratch)
        actual, wanted = self._replay.actual, self._replay.wanted
        matches_key, flushed = self._selection.matches_key, scope.flushed_slots
        with show_progress("Reading the keys", source.size * (2 if flushed else 1)) as advance:
            for batch in source.read_all(advance) if flushed else ():
                keys = (key for each in batch for key in (each.keys if isinstance(each, RawKeyTable) else [each.key]))
                scope.add_keys(key for key in keys if key_slot(key) in flushed and matches_key(key))
            for each in (each for batch in source.read_all(advance) for each in batch):
                if isinstance(each, RawKeyTable):
                    for key, payload, expiry_ms in zip(each.keys, each.payloads, each.expiry_times_ms, strict=True):
                        if key in scope.keys:
                            actual.store(key, state := DumpedKey(payload, expiry_ms))
                            wanted.store(key, state)
                elif each.key in scope.keys:
                    actual.load(each)
                    wanted.load(each)

    def _catch_up(self) -> None:
        """Replay the new writes in the log, and bring the pending keys and the conflicts up to date."""
        replay = self._replay
        for transaction in self._log.read():
            replay.apply(transaction)
        touched, replay.touched = replay.touched, set()
        for key in touched.intersection(self._live_states):
            del self._live_states[key]
        self._conflicts = replay.find_conflicts(touched)
        self._pending -= touched
        self._pending.update(filter(replay.find_change, touched & replay.affected))
        self._pending = (self._pending & replay.affected) - self._conflicts.keys()
        self._unlogged = (self._unlogged & replay.affected) - self._conflicts.keys()

    def run(self) -> WriteSelection:
        """Replace the keys, and print the result. Return the selection of these replacements."""
        primaries, planned_conflicts = self._primaries, self._conflicts
        self._catch_up()  # The question may have been open for long.
        primaries.refresh()
        run_ids, start_s = read_run_ids(primaries), self._replay.scope.find_first_run_s(int(time.time()))
        deadline, is_confirmed = Deadline(primaries.connect_options.timeout_s), True
        for _ in poll(deadline, _RETRY_S):
            self._catch_up()
            if not self._pending and not self._unlogged and is_confirmed:
                break
            if self._replace_pending():
                deadline.extend()
                is_confirmed = False
            if not self._pending:
                wait_for_copies(primaries, primaries.list_owners())
                deadline.extend()
                is_confirmed = True
        require_same_primaries(primaries, run_ids)
        echo(f"Replaced {format_count(len(self._replaced), 'key')}.")
        left = {key: reason for key, reason in self._conflicts.items() if key not in planned_conflicts}
        left |= dict.fromkeys(self._pending | self._unlogged, f"{CHANGED_MEANWHILE}, or one that the files lack")
        if left:
            _print_conflicts(left, lists_all=False)
            raise AdminError("those keys are unchanged. Pause their writers if they are busy, and give current files")
        return WriteSelection(start_s, int(time.time()) + 1, commands=(UNDO,))

    def _replace_pending(self) -> bool:
        """Try once to replace the pending keys, and to log the others. Return whether that has succeeded for any."""
        by_slot: defaultdict[int, list[bytes]] = defaultdict(list)
        for key in self._pending | self._unlogged:
            by_slot[key_slot(key)].append(key)
        marker, has_replaced = msgspec.msgpack.encode(self._selection), False
        for slots in batched(by_slot, _SLOTS_PER_PIPELINE, strict=False):
            groups = [(slot, self._build_groups(by_slot[slot])) for slot in slots]
            replaced, found = replace_groups(self._primaries, groups, marker)
            self._replaced.update(self._pending.intersection(replaced))
            self._pending.difference_update(replaced)
            self._unlogged.difference_update(replaced)
            has_replaced |= bool(replaced)
            for key, state in found.items():
                if state.is_equivalent(self._replay.actual.read(key)):
                    self._live_states[key] = state
                elif state.is_equivalent(self._replay.wanted.read(key)):
                    self._pending.discard(key)
        return has_replaced

    def _build_groups(self, keys: list[bytes]) -> list[Group]:
        """Return the replacements of `keys`, which are in one slot."""
        replay, groups = self._replay, defaultdict[bytes, Group](list)
        for key in keys:
            if key in self._pending:
                replacement = Replacement(
                    key, self._live_states.get(key) or replay.actual.read(key), replay.wanted.read(key)
                )
            else:
                replacement = Replacement(key)
            groups[replay.groups.get(key)[0]].append(replacement)
        return list(groups.values())


def _print_conflicts(reasons: Mapping[bytes, str], *, lists_all: bool) -> None:
    """Print the keys that are left alone, with their `reasons`."""
    for reason, count in Counter(reasons.values()).items():
        echo(f"Conflict: {format_count(count, 'key is', 'keys are')} left alone, because {reason}:")
        _print_keys({key for key in reasons if reasons[key] == reason}, lists_all=lists_all)


def _print_keys(keys: set[bytes], *, lists_all: bool) -> None:
    """Print `keys`, or only the first unless it `lists_all`."""
    shown = sorted(keys)[: None if lists_all else _CONFLICTS_SHOWN]
    rest = [f"and {len(keys) - len(shown):,} more, which --dry-run lists"] if len(keys) > len(shown) else []
    echo("\n".join(f"  {text}" for text in (*map(quote_key, shown), *rest)))
