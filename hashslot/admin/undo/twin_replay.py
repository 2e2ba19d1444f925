"""Replay some keys twice, with all writes and without the selected ones, and find the conflicts. No I/O.

The first result, the *actual* one, is what the cluster must have. The second is the *wanted* one. The log has only effects,
so what a client would have done with other data is unknown. A key is a conflict wherever the log shows that it matters.
"""

import re
from typing import Any

from hashslot.admin.undo.private_data import MISSING, DumpedKey, PrivateData
from hashslot.admin.undo.scope import KeyGroups, UndoScope
from hashslot.admin.undo.stream_trims import TRIMS, run_trim
from hashslot.admin.undo.write_log import FLUSHES, MOVE, UNDO, LoggedTransaction, Write
from hashslot.cluster.slots import key_slot
from hashslot.formats.command_table import get_command_table
from hashslot.node.aof.noop_log import NoopRecord
from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.key_flags import find_keys_and_flags

CHANGED_MEANWHILE = "of a concurrent write"

_POPS = frozenset(("LPOP", "RPOP", "LMOVE", "RPOPLPUSH", "LMOVEM", "LMPOP", "ZPOPMIN", "ZPOPMAX", "ZMPOP"))
_SAME_REPLY = _POPS | {"JSON.ARRPOP", "ARINSERT", "ARRING"}
"""A client has received what these have removed, or the index that they have written, so that must stay the same."""
_BY_POSITION = frozenset(("LSET", "LTRIM", "ZREMRANGEBYRANK", "SETRANGE", "JSON.ARRINSERT", "JSON.ARRTRIM"))
_INDEX_IN_PATH = re.compile(rb"\[\s*[-:\d]")
_CONDITIONAL = frozenset(("SETNX", "MSETNX", "MSETEX", "HSETNX", "RENAMENX", "COPY", "SMOVE", "LINSERT", "LPUSHX", "RPUSHX"))
"""These reply with a number below 1 if they do not apply. Others reply with a null or an error."""
_REFUSABLE = _CONDITIONAL | {"SET", "HSETEX", "JSON.SET", "XADD", "DELEX", "DELIFEQ"}
"""If one of these has changed nothing, its reply has said that its condition has failed."""


class TwinReplay:
    """Replays the keys of `scope`. Load their first values into `actual` and `wanted`, and then `apply` the log.

    Attributes:
        affected: The keys whose two results may differ.
        overwritten: Those in which a later write has replaced or deleted a damaged value, or has replaced a damaged field.
        revived: Those that a no-op changes in the wanted data.
        groups: The keys that a transaction or a command ties together, so that either all are replaced or none.
        touched: The keys that have had a write since the caller emptied this set.
    """

    def __init__(self, scope: UndoScope, actual: PrivateData, wanted: PrivateData) -> None:
        self.scope = scope
        self.actual, self.wanted = actual, wanted
        self.affected: set[bytes] = set()
        self.overwritten: set[bytes] = set()
        self.revived: set[bytes] = set()
        self.groups = KeyGroups()
        self.touched: set[bytes] = set()
        self._conflicts: dict[bytes, str] = {}
        self._alike: set[bytes] = set()
        """The keys whose two values are known to be equal, so that not every write has to compare them."""

    def apply(self, transaction: LoggedTransaction) -> None:
        """Replay the writes of `transaction` that concern the keys."""
        keys = self.scope.keys
        if slots := transaction.flushed_slots:
            name = transaction.writes[0].name
            transaction.writes = [Write(name, [b"DEL", key], [key]) for key in keys if key_slot(key) in slots]
        for write in transaction.writes:
            if not keys.isdisjoint(write.keys):
                break
        else:
            return
        omitted_keys: list[bytes] = []
        for write, is_omitted in zip(transaction.writes, self.scope.find_omitted(transaction, self.actual.has), strict=True):
            if keys.issuperset(write.keys) and keys.issuperset(write.sources):
                if write.noop is None:
                    self._apply_write(transaction, write, is_omitted)
                else:
                    self._apply_noop(write, write.noop, is_omitted or write.name == UNDO)
                omitted_keys += write.keys if is_omitted else ()
            else:
                self._abandon(keys.intersection(write.keys))
        if not slots and not transaction.undo and self.scope.selection.transactions != "split":
            self.groups.link(omitted_keys)

    def _abandon(self, keys: set[bytes]) -> None:
        """Stop replaying `keys`, which a new write has combined with others. Those that still differ are conflicts."""
        self._conflicts.update((key, CHANGED_MEANWHILE) for key in keys if self.find_change(key))
        self.scope.keys -= keys
        self.affected -= keys

    def _apply_write(self, transaction: LoggedTransaction, write: Write, is_omitted: bool) -> None:
        """Run `write` on the actual data, and on the wanted data unless it `is_omitted` or is no client's."""
        key, end_ms = write.keys[0], 1000 * (transaction.second + 1)
        if is_omitted and write.name in FLUSHES:
            self._store_actual(key, MISSING)
            return
        if write.name == UNDO and write.args[0] == b"RESTORE" and self.scope.knows(transaction):
            self._store_actual(key, DumpedKey(write.args[3], int(write.args[2])))
            return
        self.touched.update(write.keys)
        if expired := self._list_expired(write, end_ms):
            self._alike.discard(key)
            self.actual.run(write.args)
            for field in self.wanted.list_expiring(key, end_ms).keys() & expired:
                self.wanted.delete(key, field)
            return
        all_keys = [*write.keys, *write.sources]
        is_replayed = not is_omitted and write.name not in (UNDO, MOVE)
        affected = self.affected.intersection(all_keys)
        for each in affected if is_replayed else ():
            if self._expire_wanted(each, end_ms) >= end_ms - 1000:
                self._conflicts.setdefault(each, "of an expiry time in the second of a later write")
        if is_replayed and affected and key not in self._conflicts and self._may_hit_other_elements(write):
            self._add_conflict(write, f"a later {write.name} works by position, and may hit other elements")
        if is_replayed and (unreported := affected - self.overwritten):
            self.overwritten.update(self._list_overwritten(write, unreported))
        if write.name in TRIMS and affected:
            reply, wanted_args = run_trim(self.actual, write.args)
        else:
            reply, wanted_args = self.actual.run(write.args), write.args
        if isinstance(reply, CommandError):
            self._add_conflict(write, f"the files lack some writes, so that {write.name} fails")
        elif write.name == UNDO and not self.scope.knows(transaction):
            self._add_conflict(write, "of another undo, which is under way or reaches back too far")
        if is_replayed and not self._has_same_outcome(write, reply, self.wanted.run(wanted_args)):
            self._add_conflict(write, f"a later {write.name} no longer applies")
        if not is_replayed or len(all_keys) > 1:
            self._alike.difference_update(write.keys)
        if affected or (not is_replayed and write.name != MOVE):
            self.affected.update(write.keys)
            self.groups.link([*write.keys, *affected] if is_replayed else write.keys)

    def _store_actual(self, key: bytes, state: DumpedKey) -> None:
        """Give the actual `key` a `state`, and leave the wanted one alone. This decodes no value, so it is quick."""
        self.actual.store(key, state)
        self.touched.add(key)
        self.affected.add(key)
        self._alike.discard(key)

    def _apply_noop(self, write: Write, record: NoopRecord, is_omitted: bool) -> None:
        """Run `write`, which has not changed the actual data, on the wanted data unless it `is_omitted`."""
        affected = self.affected.intersection((*write.keys, *write.sources))
        if is_omitted:
            self.affected.update(write.keys)
        if is_omitted or not affected:
            return
        self.touched.update(write.keys)
        for key in affected:
            self._expire_wanted(key, record.time_ms)
        before = list(map(self.wanted.read, write.keys)) if record.is_repeat else None
        if not self.wanted.run_at(write.args, record.time_ms):
            return
        if write.name in _REFUSABLE and len(write.args) > 2:  # DELEX may have no condition.
            self._add_conflict(write, f"a later {write.name} would have applied, but has replied otherwise")
        elif write.name in _BY_POSITION and not self.actual.has(write.keys[0]):  # Its client may have taken a batch.
            self._add_conflict(write, f"a later {write.name} works by position, and may hit other elements")
        elif before and before != list(map(self.wanted.read, write.keys)):
            self._add_conflict(write, f"a later {write.name} was repeated an unknown number of times")
        self._alike.difference_update(write.keys)
        self.revived.update(write.keys)
        self.affected.update(write.keys)
        self.groups.link([*write.keys, *affected])

    def _may_hit_other_elements(self, write: Write) -> bool:
        """Return whether `write`, which is about to run, chooses elements by their position in values that differ."""
        name, args, key = write.name, write.args, write.keys[0]
        has_index = name.startswith("JSON.") and _INDEX_IN_PATH.search(b"".join(args[2:3]))
        return bool(name in _BY_POSITION or has_index) and self._has_other_value(key)

    def _list_overwritten(self, write: Write, keys: set[bytes]) -> list[bytes]:
        """Return those of `keys` in which `write` is about to replace a damaged value or field."""
        if write.name in ("HSET", "HMSET"):
            request = [b"HMGET", *write.keys, *write.args[2::2]]
            actual, wanted = (data.encode(data.run(request)) for data in (self.actual, self.wanted))
            return write.keys if actual != wanted else []
        return list(filter(self._has_other_value, keys.intersection(_list_replaced_keys(write))))

    def _has_other_value(self, key: bytes) -> bool:
        """Return whether the two values of `key` differ. Its expiry times do not count."""
        if key not in self._alike:
            actual, wanted = (data.read(key)._replace(expiry_ms=0) for data in (self.actual, self.wanted))
            if actual.is_equivalent(wanted):
                self._alike.add(key)
        return key not in self._alike

    def _list_expired(self, write: Write, end_ms: int) -> set[bytes | None]:
        """Return the fields, or None for the key, that `write` deletes because they expire before `end_ms`."""
        if write.name not in ("DEL", "UNLINK", "HDEL"):
            return set()
        deleted: set[bytes | None] = set(write.args[2:]) or {None}
        return deleted if deleted <= self.actual.list_expiring(write.keys[0], end_ms).keys() else set()

    def _expire_wanted(self, key: bytes, end_ms: int) -> int:
        """Delete what expires only in the wanted `key` before `end_ms`. Return the last such expiry time, or 0."""
        last_ms = 0
        if times := self.wanted.list_expiring(key, end_ms):
            for field, time_ms in times.items() - self.actual.list_expiring(key, end_ms).items():
                self.wanted.delete(key, field)
                self._alike.discard(key)
                last_ms = max(last_ms, time_ms)
        return last_ms

    def _has_same_outcome(self, write: Write, actual: Any, wanted: Any) -> bool:
        """Return whether the `wanted` reply to `write` shows that it still does what the `actual` one has reported."""
        if isinstance(wanted, CommandError):
            return False
        if write.name in _SAME_REPLY:
            return self.actual.encode(actual) == self.wanted.encode(wanted)
        if write.name in _CONDITIONAL:
            return bool(wanted > 0)
        return wanted is not None or actual is None or write.name == "GETSET"

    def _add_conflict(self, write: Write, reason: str) -> None:
        """Leave the keys that `write` changes alone."""
        for key in write.keys:
            self._conflicts.setdefault(key, reason)

    def find_change(self, key: bytes) -> tuple[DumpedKey, DumpedKey] | None:
        """Return the actual and the wanted state of `key`, or None if they are equivalent."""
        actual, wanted = self.actual.read(key), self.wanted.read(key)
        return None if actual.is_equivalent(wanted) else (actual, wanted)

    def find_conflicts(self, keys: set[bytes]) -> dict[bytes, str]:
        """Return the reason for each key that must be left alone, after a look at the final values of `keys`."""
        for key in keys & self.affected:
            if self.actual.has_compaction_rule(key) or self.wanted.has_compaction_rule(key):
                self._conflicts.setdefault(key, "of a compaction rule")
        tied = dict.fromkeys(self.groups.expand(self._conflicts), "of a command or transaction with another conflict")
        return tied | self._conflicts


def _list_replaced_keys(write: Write) -> list[bytes]:
    """Return the keys that `write` deletes, or stores without regard to their values."""
    uses = find_keys_and_flags(get_command_table().resolve(write.args), write.args)
    return [write.args[index] for index, flags in uses if flags.startswith(("OW", "RM")) or write.name == "GETSET"]
