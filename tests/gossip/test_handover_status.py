"""The encoding of the ping extension that carries handover numbers."""

import struct

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec import msgpack

from hashslot.gossip.codec import CodecError, decode, encode
from hashslot.gossip.handover_status import (
    MAX_NUMBER,
    NO_HANDOVERS,
    HandoverStatus,
    Record,
    decode_handover_status,
    encode_handover_status,
)
from hashslot.gossip.messages import SLOT_COUNT, Extensions
from tests.support.fakes.machines import B, C, header, ping

STATUS = HandoverStatus(
    2**61 - 2,
    records=(Record(0, 5, 1, B), Record(6, 6, MAX_NUMBER, C), Record(9, 16383, 2, B)),
    pending=(Record(0, 0, 3, C),),
    requests=(Record(6, 6, 0, B),),
    offers=(Record(0, 0, 3, C),),
)


def frame(value) -> bytes:
    packed = msgpack.encode(value)
    return len(packed).to_bytes(4, "big") + packed


def run(first: int, last: int, number: int = 2) -> bytes:
    return struct.pack(">HHI", first, last, number)


def encode_ping(status: HandoverStatus) -> bytes:
    return encode(ping(header(B, 2), extensions=Extensions(handovers=status)))


@pytest.mark.parametrize("status", [STATUS, HandoverStatus(7), HandoverStatus(7, is_notice=True), NO_HANDOVERS])
def test_status_round_trips_with_padding(status):
    assert decode_handover_status(encode_handover_status(status) + bytes(7)) == status


def test_format_is_stable():
    expected = frame([7, {B: run(0, 5, 1) + run(9, 9, 4), C: run(6, 6)}, {}, {C: run(1, 1, 0)}, {B: run(3, 3)}, False])
    records = (Record(0, 5, 1, B), Record(6, 6, 2, C), Record(9, 9, 4, B))
    status = HandoverStatus(7, records, (), (Record(1, 1, 0, C),), (Record(3, 3, 2, B),))
    assert encode_handover_status(status) == expected


def test_ping_grows_by_nothing_before_the_first_move_and_by_32_bytes_afterwards():
    assert encode_ping(HandoverStatus()) == encode(ping(header(B, 2)))
    assert len(encode_ping(HandoverStatus(2**61 - 2))) - len(encode_ping(NO_HANDOVERS)) == 32


def test_largest_table_fits_a_ping_with_8_bytes_for_each_record_and_45_for_each_shard():
    status = HandoverStatus(1, tuple(Record(slot, slot, MAX_NUMBER, f"{slot % 100:040x}") for slot in range(SLOT_COUNT)))
    assert len(encode_handover_status(status)) <= 8 * SLOT_COUNT + 45 * 100 + 20
    assert decode(encode_ping(status)).extensions.handovers == status


@pytest.mark.parametrize("field", [1, 2, 3, 4], ids=["records", "pending", "requests", "offers"])
@pytest.mark.parametrize(
    ("packed", "reason"),
    [
        ({B: run(5, 4)}, "out of range"),
        ({B: run(0, SLOT_COUNT)}, "out of range"),
        ({B: run(0, 5) + run(5, 6)}, "two numbers"),
        ({B: run(0, 9), C: run(4, 4)}, "two numbers"),
        ({B: run(0, 0) * (SLOT_COUNT + 1)}, "more records than slots"),
        ({B: run(0, 0)[:-1]}, "multiple of 8"),
        ({"b": run(0, 0)}, "shard ID"),
        ({B[:-1] + "\n": run(0, 0)}, "shard ID"),
        ({B.upper(): run(0, 0)}, "shard ID"),
        ({1: run(0, 0)}, "Expected `str`"),
        ({B: 1}, "Expected `bytes`"),
        (None, "Expected `object`"),
    ],
)
def test_malformed_records_are_refused(field, packed, reason):
    value = [1, {}, {}, {}, {}, False]
    value[field] = packed
    with pytest.raises(CodecError, match=reason):
        decode_handover_status(frame(value))


@pytest.mark.parametrize(
    "value", [[-1, *[{}] * 4, False], [1.5, *[{}] * 4, False], [1, *[{}] * 4], [1, *[{}] * 5], {}, None]
)
def test_status_of_another_shape_is_refused(value):
    with pytest.raises(CodecError):
        decode_handover_status(frame(value))


def test_truncated_status_is_refused():
    data = encode_handover_status(STATUS)
    for length in range(len(data)):
        with pytest.raises(CodecError):
            decode_handover_status(data[:length])


@given(st.data())
def test_damaged_status_is_refused_or_valid(data):
    damaged = bytearray(encode_handover_status(STATUS))
    for _ in range(data.draw(st.integers(1, 3))):
        damaged[data.draw(st.integers(0, len(damaged) - 1))] = data.draw(st.integers(0, 255))
    try:
        status = decode_handover_status(bytes(damaged))
    except CodecError:
        return
    assert decode_handover_status(encode_handover_status(status)) == status
