"""Compare the internals of lists, sorted sets and streams too, in both their packed and unpacked forms."""

from __future__ import annotations

from random import Random
from typing import Any

from hashslot.node.types.list import List
from hashslot.node.types.streams.stream import Stream
from hashslot.node.types.zset import ZSet
from tests.node.native.value_comparison import ValueComparison
from tests.support.list_invariants import check as check_list
from tests.support.oracle.oracle import PropagationRecorder

_REPACK_RATE = 0.7
"""How often small collections are packed again before a request. Comparing a value unpacks it."""
_STREAM_COUNTERS = ("length", "last_id", "first_id", "max_deleted_id", "entries_added")


class _UnwrappedRecorder(PropagationRecorder):
    """Leaves out the MULTI and EXEC around several commands, which on the native engine the dispatcher adds."""

    def capture(self, *args: bytes, protocol: int = 2) -> list[list[bytes]]:
        commands = super().capture(*args, protocol=protocol)
        return commands[1:-1] if commands[:1] == [[b"MULTI"]] else commands


class OrderedValueComparison(ValueComparison):
    """Also checks the internal invariants of ordered values, and repacks them at random."""

    def __init__(self, random: Random, limits: dict[str, int] | None = None) -> None:
        super().__init__(limits)
        self.random = random
        self.propagated = _UnwrappedRecorder(self.plain)

    def serve(self, *args: bytes, protocol: int = 2, compare_value: bool = True) -> None:
        if self.random.random() < _REPACK_RATE:
            self.keyspace.pack_all()
        super().serve(*args, protocol=protocol, compare_value=compare_value)

    def serve_natively(self, request: str, key: bytes = b"k") -> None:
        """Run a request with both protocol versions, assert that its native handler served it, and compare `key`."""
        for protocol in (2, 3):
            assert self.run(*request.encode().split(), protocol=protocol), f"{request} was declined"
            self.compare(key, request)

    def serve_on_keys(self, args: list[bytes], keys: tuple[bytes, ...]) -> None:
        """Run a request with a random protocol version, and compare the values of those `keys` that it names."""
        self.serve(*args, protocol=self.random.choice((2, 3)), compare_value=False)
        for key in keys:
            if key in args:
                self.compare(key, args)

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


def _check_stream(native: Stream, plain: Stream) -> None:
    """Assert that two streams also agree on what DUMP does not show."""
    for name in _STREAM_COUNTERS:
        assert getattr(native, name) == getattr(plain, name), name
    assert native.count_radix_nodes() == plain.count_radix_nodes()
    assert list(native.entries()) == list(plain.entries())
    for node, other in zip(native.nodes(), plain.nodes(), strict=True):
        assert (node.offsets, node.count, node.start) == (other.offsets, other.count, other.start)
        assert node.rendered is None or len(node.rendered) == len(node)
