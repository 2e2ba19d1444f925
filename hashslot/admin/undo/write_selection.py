"""Choose the writes that `history` shows and `undo` takes back. No I/O."""

import os
from collections.abc import Sequence
from pathlib import Path
from typing import Literal

from msgspec import Struct

from hashslot.admin.backup.past import format_time
from hashslot.admin.undo.write_log import MOVE, UNDO, LoggedTransaction, Write
from hashslot.cluster.slotmap import ALL_SLOTS
from hashslot.node.keyspace.database import find_pattern_slot
from hashslot.node.text.glob import compile_glob
from hashslot.node.text.terminal import format_command


class WriteSelection(Struct, frozen=True):
    """The writes from the second `since_s` on, and before `until_s`, that meet each condition that is not empty.

    An undo stores its selection in the AOF, so fields may only be added.

    Attributes:
        patterns: Globs, one of which matches a key that the write changes.
        arguments: Globs, one of which matches the arguments after the first, joined by spaces.
        transactions: What to do with a transaction of which only some writes meet the conditions.
    """

    since_s: int
    until_s: int
    patterns: tuple[bytes, ...] = ()
    commands: tuple[str, ...] = ()
    arguments: tuple[bytes, ...] = ()
    transactions: Literal["refuse", "whole", "split", "keep"] = "refuse"

    @property
    def slots(self) -> int:
        """The bitmask of the slots in which a key can match."""
        slots = set(map(find_pattern_slot, self.patterns))
        return ALL_SLOTS if not slots or None in slots else sum(1 << slot for slot in slots if slot is not None)

    def matches_key(self, key: bytes) -> bool:
        """Return whether `key` meets the condition on keys."""
        for pattern in self.patterns:  # This takes half the time of `any`.
            if compile_glob(pattern)(key):
                return True
        return not self.patterns

    def matches(self, write: Write) -> bool:
        """Return whether `write` meets the conditions other than the time. A flush has any key."""
        if write.name == MOVE or (self.commands and write.name not in self.commands):
            return False
        if self.patterns and write.keys and not any(map(self.matches_key, write.keys)):
            return False
        if self.arguments and write.name != UNDO:
            return any(compile_glob(pattern)(b" ".join(write.args[2:])) for pattern in self.arguments)
        return not self.arguments

    def select(self, transaction: LoggedTransaction) -> list[bool]:
        """Return for each write of `transaction` whether it is selected. A flush or an undo is divided by its keys."""
        if not self.since_s <= transaction.second < self.until_s:
            return [False] * len(transaction.writes)
        flags = [self.matches(write) for write in transaction.writes]
        if self.transactions in ("whole", "keep") and is_split(transaction, flags):
            return [self.transactions == "whole"] * len(flags)
        return flags

    def format_undo(self, address: object, paths: Sequence[Path], login: Sequence[str] = ()) -> str:
        """Return the command that undoes this selection in the cluster at `address`, whose files are at `paths`."""
        options = ["--since", format_time(self.since_s), "--until", format_time(self.until_s)]
        for name, patterns in (("--match", self.patterns), ("--args", self.arguments)):
            options += [token for pattern in patterns for token in (name, os.fsdecode(pattern))]
        if self.commands:
            options += ["--command", ",".join(self.commands)]
        if self.transactions != "refuse":
            options += ["--transactions", self.transactions]
        return format_command("hashslot", "cluster", "undo", address, *paths, *options, *login)


def is_split(transaction: LoggedTransaction, flags: list[bool]) -> bool:
    """Return whether `flags` choose only some of the writes that a client has made as one in `transaction`."""
    return any(flags) and not all(flags) and not transaction.flushed_slots and not transaction.undo
