"""The ping extension that describes the sender's copy of its shard's data. `cluster/failover/copies.py` has the rules."""

from __future__ import annotations

from struct import Struct as Layout

from msgspec import Struct

from hashslot.gossip.fields import CodecError

HISTORY_BYTES = 16
_LAYOUT = Layout(f">{HISTORY_BYTES}sQ?7x")


class CopyStatus(Struct, frozen=True):
    """The metadata that ranks a copy, besides the header's offset. It is constant while a node serves or replicates."""

    history: int = 0
    """The number of the copy's history, or 0 if it has none."""
    full_offset: int = 0
    """The replication offset, if the header has only the part that a replica shares with its primary. Otherwise 0."""
    is_fit: bool = False
    """The sender is a replica that has synced since it started, and recently enough for an ordinary failover."""


def encode_copy_status(status: CopyStatus) -> bytes:
    """Encode the data of the extension."""
    return _LAYOUT.pack(status.history.to_bytes(HISTORY_BYTES, "big"), status.full_offset, status.is_fit)


def decode_copy_status(data: bytes) -> CopyStatus:
    """Decode the data of the extension, which later versions may extend. Raises: CodecError if it is too short."""
    if len(data) < _LAYOUT.size:
        raise CodecError(f"a copy status takes {_LAYOUT.size} bytes, not {len(data)}")
    history, full_offset, is_fit = _LAYOUT.unpack_from(data)
    return CopyStatus(int.from_bytes(history, "big"), full_offset, is_fit)
