"""The ping extension that describes the sender's copy of its shard's data. `cluster/failover/copies.py` has the rules."""

from struct import Struct as Layout

from msgspec import Struct

from hashslot.gossip.fields import CodecError

HISTORY_BYTES = 16
_LAYOUT = Layout(f">{HISTORY_BYTES}sQ??B5x")
_PREFIX_BYTES = 4
_MAX_REPLICAS = 255


class CopyStatus(Struct, frozen=True):
    """The metadata that ranks a copy, besides the header's offset. It is constant while a node serves or replicates."""

    history: int = 0
    """The number of the copy's history, or 0 if it has none."""
    full_offset: int = 0
    """The replication offset, if the header has only the part that a replica shares with its primary. Otherwise 0."""
    is_fit: bool = False
    """The sender is a replica that has synced since it started, and recently enough for an ordinary failover."""
    is_loading: bool = False
    """The sender is loading a file or a full sync, so its copy is not final."""
    receivers_replicas: tuple[bytes, ...] = ()
    """The result of `abbreviate_id` for each replica of the receiver that the sender knows, and has not flagged as FAIL."""


def abbreviate_id(node: str) -> bytes:
    """Return the first bytes of the ID `node`."""
    return bytes.fromhex(node[: 2 * _PREFIX_BYTES])


def encode_copy_status(status: CopyStatus) -> bytes:
    """Encode the data of the extension."""
    replicas = status.receivers_replicas[:_MAX_REPLICAS]
    history = status.history.to_bytes(HISTORY_BYTES, "big")
    return _LAYOUT.pack(history, status.full_offset, status.is_fit, status.is_loading, len(replicas)) + b"".join(replicas)


def decode_copy_status(data: bytes) -> CopyStatus:
    """Decode the data of the extension, which later versions may extend. Raises: CodecError if it is too short."""
    if len(data) < _LAYOUT.size:
        raise CodecError(f"a copy status takes {_LAYOUT.size} bytes, not {len(data)}")
    history, full_offset, is_fit, is_loading, count = _LAYOUT.unpack_from(data)
    end = _LAYOUT.size + count * _PREFIX_BYTES
    if len(data) < end:
        raise CodecError(f"a copy status with {count} replicas takes {end} bytes, not {len(data)}")
    replicas = tuple(data[start : start + _PREFIX_BYTES] for start in range(_LAYOUT.size, end, _PREFIX_BYTES))
    return CopyStatus(int.from_bytes(history, "big"), full_offset, is_fit, is_loading, replicas)
