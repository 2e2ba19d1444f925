"""Twins that compare values too: what a native handler leaves behind is what the Python handler does."""

from __future__ import annotations

from collections import Counter
from typing import Any

from hashslot.node.commands.common import build_save_options
from hashslot.node.persistence import payload
from hashslot.node.types import VALUE_TYPES, get_encoding
from tests.engine.handler_comparison import HandlerComparison


class ValueComparison(HandlerComparison):
    """Where the native handler declines, Python serves, and the native keyspace gets a copy of what that made.

    served, declined: how often, by command.
    """

    def __init__(self, limits: dict[str, int] | None = None) -> None:
        super().__init__(limits)
        self.served: Counter[bytes] = Counter()
        self.declined: Counter[bytes] = Counter()

    def serve(self, *args: bytes, protocol: int = 2, compare_value: bool = True) -> None:
        """One request to both, and unless told otherwise a look at what its key has then.

        A look makes a Python object of a packed value, as Python's handlers do.
        """
        if self.run(*args, protocol=protocol):
            self.served[args[0]] += 1
            if compare_value:
                self.compare(args[1], args)
            return
        self.declined[args[0]] += 1
        self.plain.wire(*args, protocol=protocol)
        self.copy_to_native()

    def copy_to_native(self) -> None:
        """Give the native keyspace copies of all that Python has."""
        database = self.plain.node.databases[0]
        for key in list(self.keyspace.by_slot[0]):
            del self.keyspace.by_slot[0][key]
        for key, value in database.slots[0].items():
            self.keyspace.store(key, 0, VALUE_TYPES[type(value)].copy(value), database.expires.get(key))

    def compare(self, key: bytes, story: object = None) -> None:
        """Both have the same at this key, down to the bytes of DUMP."""
        node = self.plain.node
        assert self.keyspace.expiry_times.get(key) == node.databases[0].expires.get(key), story
        ours: Any = self.keyspace.by_slot[0].get(key)
        theirs: Any = node.databases[0].slots[0].get(key)
        assert type(ours) is type(theirs), story
        if ours is not None:
            assert get_encoding(ours, node.config) == get_encoding(theirs, node.config), story
            assert payload.dump(ours, build_save_options(node)) == payload.dump(theirs, build_save_options(node)), story
