"""Compare the internals of lists, sorted sets and streams too, in both their packed and unpacked forms."""

from __future__ import annotations

from random import Random
from typing import Any

from hashslot.node.types.list import List
from hashslot.node.types.stream import Stream
from hashslot.node.types.zset import ZSet
from tests.engine.value_comparison import ValueComparison
from tests.types.test_list import check as check_list

_REPACK_RATE = 0.7
"""How often small collections are packed again before a request. Comparing a value unpacks it."""
_STREAM_COUNTERS = ("length", "last_id", "first_id", "max_deleted_id", "entries_added")


class OrderedValueComparison(ValueComparison):
    """Also checks the internal invariants of ordered values, and repacks them at random."""

    def __init__(self, random: Random, limits: dict[str, int] | None = None) -> None:
        super().__init__(limits)
        self.random = random

    def serve(self, *args: bytes, protocol: int = 2, compare_value: bool = True) -> None:
        if self.random.random() < _REPACK_RATE:
            self.keyspace.pack_all()
        super().serve(*args, protocol=protocol, compare_value=compare_value)

    def python_value(self, key: bytes) -> Any:
        """Return the Python engine's value at `key`."""
        return self.plain.node.databases[0].slots[0].get(key)

    def compare(self, key: bytes, context: object = None) -> None:
        super().compare(key, context)
        native = self.keyspace.by_slot[0].get(key)
        if isinstance(native, List):
            check_list(native)
        elif isinstance(native, ZSet):
            _check_zset(native)
        elif isinstance(native, Stream):
            _check_stream(native, self.python_value(key))


def _check_zset(value: ZSet) -> None:
    """Assert that a sorted set's members, scores and ranks are consistent."""
    members, scores = value.members(0, len(value)), value.as_mapping()
    assert len(members) == len(scores) == len(value)
    assert members == sorted(scores, key=lambda member: (scores[member], member))
    assert [value.rank(member) for member in members[::37]] == list(range(0, len(members), 37))
    order = value._index
    if order is not None:
        assert order.size == len(members)
        assert [block[-1] for block in order._scores] == order._last_scores.tolist()
        assert [block[-1] for block in order._members] == order._last_members
        assert list(map(len, order._scores)) == list(map(len, order._members))


def _check_stream(native: Stream, plain: Stream) -> None:
    """Assert that two streams also agree on what DUMP does not show."""
    for name in _STREAM_COUNTERS:
        assert getattr(native, name) == getattr(plain, name), name
    assert list(native.entries()) == list(plain.entries())
    for node, other in zip(native.nodes(), plain.nodes(), strict=True):
        assert (node.offsets, node.count, node.start) == (other.offsets, other.count, other.start)
        assert node.rendered is None or len(node.rendered) == len(node)
