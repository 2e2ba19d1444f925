"""The ping extension in which hashslot nodes exchange handover numbers, and its encoding.

`cluster/ownership/` has the rules. A status describes its sender's state, so a lost or repeated one is harmless.
"""

import struct
from collections.abc import Iterable
from itertools import pairwise
from typing import Annotated, NamedTuple

from msgspec import DecodeError, Meta, Struct, msgpack

from hashslot.gossip.fields import CodecError
from hashslot.gossip.ids import is_id

MAX_NUMBER = 2**32 - 1
_LAST_SLOT = 16_383
_LENGTH_BYTES = 4
_RUN = struct.Struct(">HHI")


class Record(NamedTuple):
    """States that the slots from `first` to `last` went to `shard` in the handover with this `number`."""

    first: int
    last: int
    number: int
    shard: str

    @property
    def bits(self) -> int:
        """The slots as a bitmask, in which bit n is slot n."""
        return (1 << self.last + 1) - (1 << self.first)


class HandoverStatus(Struct, frozen=True):
    """A node's handover numbers, as far as the receiver needs them. Each tuple is sorted, and has no overlaps."""

    digest: int = 0
    """A checksum of the sender's numbers. 0 if no slot has moved."""
    records: tuple[Record, ...] = ()
    """All the sender's records, if the receiver has another digest and trusts this message."""
    pending: tuple[Record, ...] = ()
    """Between a primary and its replicas: the handovers that their shard has begun, and has yet to announce."""
    requests: tuple[Record, ...] = ()
    """Slots of the receiver that the sender asks for (number 0), or whose import with that number it wants to cancel."""
    offers: tuple[Record, ...] = ()
    """The sender's pending handovers that any voter may commit."""
    is_notice: bool = False
    """The PING only brings this news. The receiver answers it only if their digests then still differ."""


NO_HANDOVERS = HandoverStatus()
"""The status of a node whose ping has the NUMBERED flag, but not this extension."""

_Packed = dict[str, bytes]
_DECODER = msgpack.Decoder(tuple[Annotated[int, Meta(ge=0)], _Packed, _Packed, _Packed, _Packed, bool])


def encode_handover_status(status: HandoverStatus) -> bytes:
    """Encode `status` as a length followed by MessagePack. Each record takes eight bytes.

    The length lets the decoder ignore the padding of the ping extension.
    """
    parts = (status.records, status.pending, status.requests, status.offers)
    packed = msgpack.encode((status.digest, *[_pack(part) if part else {} for part in parts], status.is_notice))
    return len(packed).to_bytes(_LENGTH_BYTES, "big") + packed


def _pack(records: Iterable[Record]) -> _Packed:
    """Encode the slot ranges and handover numbers of `records` as bytes, and return them by shard ID."""
    runs: dict[str, list[bytes]] = {}
    for first, last, number, shard in records:
        runs.setdefault(shard, []).append(_RUN.pack(first, last, number))
    return {shard: b"".join(parts) for shard, parts in runs.items()}


def decode_handover_status(data: bytes) -> HandoverStatus:
    """Decode the result of `encode_handover_status`, which may be followed by padding.

    Raises: CodecError if it is malformed.
    """
    end = _LENGTH_BYTES + int.from_bytes(data[:_LENGTH_BYTES], "big")
    try:
        digest, *parts, is_notice = _DECODER.decode(data[_LENGTH_BYTES:end])
        records, pending, requests, offers = [_unpack(part) if part else () for part in parts]
        return HandoverStatus(digest, records, pending, requests, offers, is_notice)
    except (DecodeError, UnicodeError, RecursionError, struct.error, ValueError) as error:
        raise CodecError(f"an invalid handover status: {error}") from None


def _unpack(packed: _Packed) -> tuple[Record, ...]:
    """Decode the slot handover records in `packed`, which maps shard IDs to bytes, and sort them by slot.

    Raises: ValueError or struct.error if they are malformed.
    """
    if sum(map(len, packed.values())) > _RUN.size * (_LAST_SLOT + 1):
        raise ValueError("more records than slots")
    runs = ((*run, shard) for shard, data in packed.items() for run in _RUN.iter_unpack(data))
    return sort_records(map(Record._make, runs))


def sort_records(records: Iterable[Record]) -> tuple[Record, ...]:
    """Validate the slot handover `records`, and return them sorted by slot.

    Raises: ValueError if their slot ranges overlap, or a field is invalid.
    """
    ordered = tuple(sorted(records))
    if not all(0 <= each.first <= each.last <= _LAST_SLOT and each.number <= MAX_NUMBER for each in ordered):
        raise ValueError("a slot or a number is out of range")
    if any(one.last >= other.first for one, other in pairwise(ordered)):
        raise ValueError("a slot has two numbers")
    if not all(map(is_id, {each.shard for each in ordered})):
        raise ValueError("a shard ID is invalid")
    return ordered
