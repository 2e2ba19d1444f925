"""The two forms of the stream kernels give the same results."""

from random import Random
from typing import Any

import pytest

from hashslot.node.kernels import streams as native
from hashslot.node.native.choice import NATIVE
from hashslot.node.types.streams.ids import ID_MAX
from tests.support.engines.python_source import load_python_source

pytestmark = pytest.mark.skipif(not NATIVE, reason="needs the native engine")

plain = load_python_source("hashslot.node.kernels.streams")

_HALVES = (0, 1, 127, 128, 4095, 4096, 1 << 31, 1_700_000_000_000, (1 << 63) - 1, 1 << 63, 10**19 - 1, 10**19, (1 << 64) - 1)
_VALUES = (
    b"", b"0", b"-1", b"128", b"-5000", b"9223372036854775807", b"-9223372036854775808", b"007", b"a text", b"b" * 63,
    b"c" * 64, b"d" * 300, b"e" * 5000, b"\0\xff",
)  # fmt: skip
_FIELDS = ((b"f",), (b"f",), (b"g",), (b"f", b"12"), (b"a field", b"f", b"x" * 200))


def call_both(name: str, *args: Any) -> Any:
    result = getattr(plain, name)(*args)
    assert getattr(native, name)(*args) == result, (name, args)
    return result


def choose_id(random: Random) -> int:
    return random.choice(_HALVES) << 64 | random.choice(_HALVES)


def choose_items(random: Random) -> list[bytes]:
    return [item for field in random.choice(_FIELDS) for item in (field, random.choice(_VALUES))]


def test_ids_are_parsed_and_formatted_alike() -> None:
    random = Random(1)
    for _ in range(3000):
        text = bytearray(call_both("format_id", choose_id(random)))
        position = random.randrange(len(text) + 1)
        text[position : position + random.choice((0, 1, 50))] = random.choice((b"", b"", b"-", b"0", b"\0", b"+", b"\n"))
        call_both("parse_plain_id", bytes(text), random.choice(_HALVES))


@pytest.mark.parametrize("seed", range(40))
def test_nodes_are_written_read_and_packed_alike(seed: int) -> None:
    random = Random(seed)
    ids = sorted({choose_id(random) for _ in range(random.randint(1, 30))})
    first_id, head = ids[0], call_both("encode_head", choose_items(random))
    body, offsets, native_body, native_offsets = (bytearray() for _ in range(4))
    for index, entry_id in enumerate(ids):
        items = choose_items(random)
        call_both("measure_items", items)
        plain.append_entry(head, body, offsets, first_id, entry_id, items)
        native.append_entry(head, native_body, native_offsets, first_id, entry_id, items)
        if random.random() < 0.2:
            plain.mark_entry_deleted(body, offsets, index)
            native.mark_entry_deleted(native_body, native_offsets, index)
    assert (native_body, native_offsets) == (body, offsets)
    for index, entry_id in enumerate(ids):
        assert call_both("read_entry_id", body, offsets, first_id, index) == entry_id
        call_both("is_entry_deleted", body, offsets, index)
        call_both("count_entries_below", body, offsets, first_id, random.choice((entry_id, choose_id(random))), index % 2)
        stop = random.randint(index + 1, len(ids))
        call_both("encode_entries", head, body, offsets, first_id, index, stop, random.random() < 0.5)
    parts = (first_id, ids[-1], choose_id(random), choose_id(random), random.choice(_HALVES), 3, 2, 1, head, body, offsets)
    assert call_both("unpack_parts", call_both("pack_parts", parts)) == parts


def test_an_id_or_index_out_of_range_raises() -> None:
    for entry_id in (-1, ID_MAX + 1):
        with pytest.raises(OverflowError):
            native.format_id(entry_id)
    for index in (-1, 0):
        with pytest.raises(IndexError):
            native.is_entry_deleted(bytearray(), bytearray(), index)
