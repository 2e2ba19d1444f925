"""Find the keys that an undo must replay, and the writes that it must leave out. No I/O.

An undo's own writes are in the log too, with its selection. They are never replayed as changes. Instead, the writes that
an earlier undo has taken back stay out, unless that undo has itself been taken back. So a repeated undo finds nothing left
to do, and undos with different selections add up.

An earlier undo counts only for the keys that it has logged. Those do not include its conflicts, or the keys that it had not
reached when it was interrupted.
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Sequence
from functools import cache

import msgspec

from hashslot.admin.undo.write_log import UNDO, LoggedTransaction, Write
from hashslot.admin.undo.write_selection import WriteSelection, is_split


class KeyGroups:
    """Sets of keys that belong together. A key that was never linked is alone."""

    def __init__(self) -> None:
        self._groups: dict[bytes, list[bytes]] = {}

    def get(self, key: bytes) -> list[bytes]:
        """Return the group of `key`. Its first member stands for it."""
        return self._groups.get(key) or [key]

    def link(self, keys: Sequence[bytes]) -> None:
        """Join the groups of `keys`."""
        for key in keys[1:]:
            smaller, larger = sorted((self.get(keys[0]), self.get(key)), key=len)
            if smaller[0] != larger[0]:
                larger += smaller
                self._groups.update(dict.fromkeys((larger[0], *smaller), larger))

    def expand(self, keys: Iterable[bytes]) -> set[bytes]:
        """Return the members of the groups of `keys`."""
        members = set(keys)
        firsts = {self._groups[key][0] for key in self._groups.keys() & members}
        members.update(*map(self.get, firsts))
        return members


@cache
def decode_selection(encoded: bytes) -> WriteSelection:
    """Return the selection that an undo has logged. One that cannot be read counts as too old."""
    try:
        return msgspec.msgpack.decode(encoded, type=WriteSelection)
    except msgspec.DecodeError:
        return WriteSelection(0, 0)


class UndoScope:
    """The scope of `selection` among `transactions`, which are all from some second on.

    Attributes:
        counts: The selected writes, by command.
        split_count, split_example: The transactions of which only a part is selected, and the flags of one.
        flushed_slots: The slots of the selected flushes.
        keys: Those to replay, after `add_keys`.
    """

    def __init__(self, selection: WriteSelection, transactions: Iterable[LoggedTransaction], earliest_s: int) -> None:
        """Read `transactions`, from files that reach back to `earliest_s`."""
        self.selection = selection
        self.counts: Counter[str] = Counter()
        self.split_count = 0
        self.split_example: list[tuple[Write, bool]] = []
        self.flushed_slots: frozenset[int] = frozenset()
        self._selected_keys: set[bytes] = set()
        self._dependencies = KeyGroups()
        self._undos: dict[WriteSelection, tuple[int, int]] = {}
        """The first and the last second in which each earlier undo has written."""
        self._undos_by_key: defaultdict[bytes, list[tuple[int, WriteSelection]]] = defaultdict(list)
        """The second and the selection of each of their writes."""
        written: set[bytes] = set()
        for transaction in transactions:
            is_in_time = transaction.second < selection.until_s
            if is_in_time and any(flags := selection.select(transaction)):
                self._add_selected(transaction, flags)
            if transaction.undo and (earlier := decode_selection(transaction.undo)).since_s >= earliest_s:
                seconds = (transaction.second, *self._undos.get(earlier, ()))
                self._undos[earlier] = min(seconds), max(seconds)
                for write in transaction.writes:
                    self._undos_by_key[write.keys[0]].append((transaction.second, earlier))
            for write in transaction.writes:
                if write.sources or len(write.keys) > 1:
                    self._dependencies.link([*write.keys, *write.sources])
                if is_in_time:
                    written.update(write.keys)
        if self.flushed_slots:  # A flush has also hit the keys that were created since the first second.
            self._selected_keys.update(filter(selection.matches_key, written))
        self.keys: set[bytes] = set()
        self._undos = dict(sorted(self._undos.items(), key=lambda item: item[1][1], reverse=True))
        self.add_keys(self._selected_keys)

    def _add_selected(self, transaction: LoggedTransaction, flags: list[bool]) -> None:
        """Count the writes of `transaction` that `flags` select, and collect their keys."""
        if transaction.flushed_slots:
            self.flushed_slots |= transaction.flushed_slots
        if is_split(transaction, flags):
            self.split_count += 1
            self.split_example = self.split_example or list(zip(transaction.writes, flags, strict=True))
        for write, is_selected in zip(transaction.writes, flags, strict=True):
            if is_selected:
                self.counts[write.name] += 1
                self._selected_keys.update(write.keys)

    def _list_holding(self, key: bytes, *, counts_all: bool = False) -> list[WriteSelection]:
        """Return this selection, and those of the earlier undos of `key` that no later one among them takes back."""
        holding, undos = [self.selection], self._undos_by_key.get(key, [])[::-1]
        for second, earlier in [(last_s, each) for each, (_, last_s) in self._undos.items()] if counts_all else undos:
            replacement = LoggedTransaction(second, 0, [Write(UNDO, [], [key])])
            if not any(later.select(replacement)[0] for later in holding):
                holding.append(earlier)
        return holding

    def is_done(self, key: bytes) -> bool:
        """Return whether an earlier run of this undo has dealt with `key`, and still holds."""
        return self.selection in self._list_holding(key)[1:]

    def add_keys(self, keys: Iterable[bytes]) -> None:
        """Add `keys` to those to replay, with all that some command has used together with them."""
        self.keys |= self._dependencies.expand(keys)

    def find_start_s(self) -> int:
        """Return the first second from which a write may have to be left out."""
        return min(each.since_s for each in (self.selection, *self._undos))

    def find_first_run_s(self, now_s: int) -> int:
        """Return the second in which this undo has begun, which is before `now_s` if it continues the last one."""
        last = next(iter(self._undos), None)
        is_continued = last == self.selection and all(
            seconds[1] < self._undos[self.selection][0] for earlier, seconds in self._undos.items() if earlier != last
        )
        return self._undos[self.selection][0] if is_continued else now_s

    def find_omitted(self, transaction: LoggedTransaction, exists: Callable[[bytes], bool]) -> list[bool]:
        """Return for each write of `transaction` whether this undo or an earlier one takes it back.

        A flush misses a key unless that `exists`. An undo of the flush could not log such a key, and counts all the same.
        """
        if not self._undos:
            return self.selection.select(transaction)
        select = cache(lambda selection: selection.select(transaction))
        keys, is_flush = (write.keys[0] for write in transaction.writes), bool(transaction.flushed_slots)
        holding = (self._list_holding(key, counts_all=is_flush and not exists(key)) for key in keys)
        return [any(select(each)[index] for each in own) for index, own in enumerate(holding)]

    def knows(self, transaction: LoggedTransaction) -> bool:
        """Return whether the undo that has written `transaction` is accounted for. A new or a too old one is not."""
        selection = decode_selection(transaction.undo)
        return selection == self.selection or transaction.second <= self._undos.get(selection, (0, 0))[1]
