"""Compare stored values too: a native handler must leave the same value as the Python handler."""

from __future__ import annotations

from collections import Counter
from typing import Any

from hashslot.node.commands.common import build_save_options
from hashslot.node.persistence import payload
from hashslot.node.types import VALUE_TYPES, get_encoding
from tests.node.native.handler_comparison import HandlerComparison


class ValueComparison(HandlerComparison):
    """Runs declined requests in Python and copies the result to the native keyspace.

    `served` and `declined` count the requests by command.
    """

    def __init__(self, limits: dict[str, int] | None = None) -> None:
        super().__init__(limits)
        self.served: Counter[bytes] = Counter()
        self.declined: Counter[bytes] = Counter()

    def serve(self, *args: bytes, protocol: int = 2, compare_value: bool = True) -> None:
        """Run one request on both engines, then compare the values of its key if `compare_value`.

        Comparing unpacks a packed value into a Python object, as a Python handler would.
        """
        if self.run(*args, protocol=protocol):
            self.served[args[0]] += 1
            if compare_value:
                self.compare(args[1], args)
            return
        self.declined[args[0]] += 1
        self.plain.node.context.may_block = False  # As in `run`, a blocking command replies as if it had timed out.
        self.plain.wire(*args, protocol=protocol)
        self.copy_to_native()

    def copy_to_native(self) -> None:
        """Replace the contents of the native keyspace with copies of the Python engine's keys."""
        database = self.plain.node.databases[0]
        for key in list(self.keyspace.by_slot[0]):
            del self.keyspace.by_slot[0][key]
        for key, value in database.slots[0].items():
            self.keyspace.store(key, 0, VALUE_TYPES[type(value)].copy(value), database.expires.get(key))

    def compare(self, key: bytes, context: object = None) -> None:
        """Assert that both engines have the same value at `key`, down to the bytes of DUMP."""
        node = self.plain.node
        assert self.keyspace.expiry_times.get(key) == node.databases[0].expires.get(key), context
        native: Any = self.keyspace.by_slot[0].get(key)
        expected: Any = node.databases[0].slots[0].get(key)
        assert type(native) is type(expected), context
        if native is not None:
            assert get_encoding(native, node.config) == get_encoding(expected, node.config), context
            assert payload.dump(native, build_save_options(node.config)) == payload.dump(
                expected, build_save_options(node.config)
            ), context
