"""Encode and decode ping extensions: the extra data about its sender that a ping carries after the gossip section.

Extensions of unknown types are preserved unchanged.
"""

from collections.abc import Callable, Iterator
from functools import lru_cache
from struct import Struct

from hashslot.gossip.copy_status import CopyStatus, decode_copy_status, encode_copy_status
from hashslot.gossip.fields import (
    CodecError,
    clean_nodename,
    decode_id,
    encode_id,
    expect_length,
    is_hostname,
    is_human_nodename,
    is_ip_of_version,
    pack_extension,
)
from hashslot.gossip.handover_status import NO_HANDOVERS, decode_handover_status, encode_handover_status
from hashslot.gossip.ids import ID_LENGTH, NO_CLIENT_ADDRESS, ClientAddress, NodeId, ShardId
from hashslot.gossip.inquiry_status import InquiryStatus, decode_inquiry_status
from hashslot.gossip.messages import Extensions, ExtensionType
from hashslot.gossip.sync_status import SyncStatus, decode_sync_status, encode_sync_status

MAX_EXTENSIONS = 4096
"""The most extensions accepted in one ping. Each forgotten node adds one for a minute, so no honest peer comes near this."""
_MAX_CACHED_BYTES = 1024
"""Decoded extensions are cached up to this size, which covers nearly all pings."""

_EXTENSION = Struct(">IH2x")
_FORGOTTEN = Struct(">40sQ")
_PORT = Struct(">H6x")


def decode_extensions(raw: bytes, count: int) -> Extensions:
    """Decode `count` extensions from `raw`, the part of a ping after its gossip section.

    Raises: CodecError if they are malformed or too many.
    """
    if count > MAX_EXTENSIONS:
        raise CodecError(f"{count} extensions in one message")
    return _decode_cached(raw, count) if len(raw) <= _MAX_CACHED_BYTES else _decode_uncached(raw, count)


@lru_cache(maxsize=2048)
def _decode_cached(raw: bytes, count: int) -> Extensions:
    """Decode `count` ping extensions from `raw`. The result is cached, since a node sends the same ones with every ping."""
    return _decode_uncached(raw, count)


def _decode_uncached(frame: bytes, count: int) -> Extensions:
    """Decode exactly `count` extensions that fill `frame`.

    Raises: CodecError if they are malformed.
    """
    hostname: str | None = None
    human_nodename: str | None = None
    shard_id: ShardId | None = None
    sync: SyncStatus | None = None
    handovers = NO_HANDOVERS
    inquiry: InquiryStatus | None = None
    copy: CopyStatus | None = None
    ipv4: str | None = None
    ipv6: str | None = None
    ports = {int(ExtensionType.CLIENT_PORT): 0, int(ExtensionType.CLIENT_TLS_PORT): 0}
    forgotten: list[tuple[NodeId, int]] = []
    unknown: list[tuple[int, bytes]] = []
    for kind, data in _split_extensions(frame, count):
        if kind == ExtensionType.HOSTNAME:
            hostname = _decode_hostname(data)
        elif kind == ExtensionType.HUMAN_NODENAME:
            human_nodename = clean_nodename(data.partition(b"\0")[0]) or None
        elif kind == ExtensionType.FORGOTTEN_NODE:
            forgotten.append(_decode_forgotten_node(data))
        elif kind == ExtensionType.SHARD_ID:
            shard_id = _decode_shard_id(data)
        elif kind == ExtensionType.CLIENT_IPV4 and (ip := _decode_client_ip(data, 4)):
            ipv4 = ip
        elif kind == ExtensionType.CLIENT_IPV6 and (ip := _decode_client_ip(data, 6)):
            ipv6 = ip
        elif kind in ports and _is_port(data):
            (ports[kind],) = _PORT.unpack(data)
        elif kind == ExtensionType.SYNC_STATUS:
            sync = decode_sync_status(data)
        elif kind == ExtensionType.HANDOVER_STATUS:
            handovers = decode_handover_status(data)
        elif kind == ExtensionType.INQUIRY_STATUS:
            inquiry = decode_inquiry_status(data)
        elif kind == ExtensionType.COPY_STATUS:
            copy = decode_copy_status(data)
        else:
            unknown.append((kind, data))
    client_address = ClientAddress(ipv4, ipv6, *ports.values()) if ipv4 or ipv6 or any(ports.values()) else NO_CLIENT_ADDRESS
    return Extensions(
        hostname, human_nodename, shard_id, tuple(forgotten), tuple(unknown), client_address, sync, handovers, inquiry, copy
    )


def _split_extensions(frame: bytes, count: int) -> Iterator[tuple[int, bytes]]:
    """Yield the type and the data of each of the `count` extensions in `frame`.

    Raises: CodecError if a length is invalid, or if they do not fill `frame` exactly.
    """
    offset = 0
    for _ in range(count):
        if offset + _EXTENSION.size > len(frame):
            raise CodecError("an extension begins after the end of the message")
        length, kind = _EXTENSION.unpack_from(frame, offset)
        if length < _EXTENSION.size or length % 8:
            raise CodecError(f"extension length {length} is not a multiple of 8")
        if offset + length > len(frame):
            raise CodecError(f"extension of {length} bytes extends past the end of the message")
        yield kind, frame[offset + _EXTENSION.size : offset + length]
        offset += length
    expect_length(frame, offset)


def _decode_forgotten_node(data: bytes) -> tuple[NodeId, int]:
    """Decode the ID of a forgotten node, and the seconds for which it stays banned. Raises: CodecError if malformed."""
    if len(data) != _FORGOTTEN.size:
        raise CodecError(f"a forgotten node takes {_FORGOTTEN.size} bytes, not {len(data)}")
    node, ttl_s = _FORGOTTEN.unpack(data)
    return decode_id(node), ttl_s


def _decode_shard_id(data: bytes) -> ShardId:
    """Decode a shard ID. Raises: CodecError if it is malformed."""
    if len(data) != ID_LENGTH:
        raise CodecError(f"a shard id takes {ID_LENGTH} bytes, not {len(data)}")
    return ShardId(decode_id(data))


def _is_port(data: bytes) -> bool:
    """Return whether `data` is a padded port. Another server may give the same type number to a different extension."""
    return len(data) == _PORT.size and not any(data[2:])


def _decode_hostname(data: bytes) -> str | None:
    """Decode a NUL-padded hostname. Return None if it is empty or invalid, because the rest of the message still counts."""
    name = data.partition(b"\0")[0].decode("latin-1")
    return name if name and is_hostname(name) else None


@lru_cache(maxsize=1024)
def _decode_client_ip(data: bytes, version: int) -> str | None:
    """Return the IPv4 or IPv6 (`version`) address in a ping extension's NUL-padded `data`, or None if it holds none.

    None means that the extension is a different one, to which another server gives the same type number.
    """
    text = data.rstrip(b"\0").decode("latin-1")
    return text if is_ip_of_version(text, version) and _pad_to_8_bytes(text.encode("ascii") + b"\0") == data else None


@lru_cache(maxsize=16)
def encode_extensions(extensions: Extensions) -> tuple[bytes, int]:
    """Return the encoded `extensions` and their number.

    Raises: CodecError if one is invalid or there are too many.
    """
    # The order is Valkey's, which puts its own extensions (unknown to us) between the names and the rest.
    parts: list[bytes] = []
    if extensions.hostname:
        parts.append(_encode_name(ExtensionType.HOSTNAME, extensions.hostname, is_hostname))
    if extensions.human_nodename:
        parts.append(_encode_name(ExtensionType.HUMAN_NODENAME, extensions.human_nodename, is_human_nodename))
    if extensions.client_address != NO_CLIENT_ADDRESS:
        parts += _encode_client_address(extensions.client_address)
    parts += [_encode_extension(kind, data) for kind, data in extensions.unknown]
    parts += [
        _encode_extension(ExtensionType.FORGOTTEN_NODE, _FORGOTTEN.pack(encode_id(node), ttl_s))
        for node, ttl_s in extensions.forgotten
    ]
    if extensions.shard_id is not None:
        parts.append(_encode_extension(ExtensionType.SHARD_ID, encode_id(extensions.shard_id)))
    if extensions.sync is not None:
        parts.append(_encode_extension(ExtensionType.SYNC_STATUS, encode_sync_status(extensions.sync)))
    if extensions.handovers != NO_HANDOVERS:
        parts.append(_encode_extension(ExtensionType.HANDOVER_STATUS, encode_handover_status(extensions.handovers)))
    if extensions.inquiry is not None:
        parts.append(_encode_extension(ExtensionType.INQUIRY_STATUS, pack_extension(extensions.inquiry)))
    if extensions.copy is not None:
        parts.append(_encode_extension(ExtensionType.COPY_STATUS, encode_copy_status(extensions.copy)))
    if len(parts) > MAX_EXTENSIONS:
        raise CodecError(f"{len(parts)} extensions in one message")
    return b"".join(parts), len(parts)


def _encode_name(kind: ExtensionType, name: str, is_valid: Callable[[str], bool]) -> bytes:
    """Encode `name` as a NUL-terminated extension of type `kind`.

    Raises: CodecError if `is_valid` rejects it.
    """
    if not is_valid(name):
        raise CodecError(f"{name!r} cannot be announced as a name")
    return _encode_extension(kind, name.encode() + b"\0")


def _encode_client_address(address: ClientAddress) -> Iterator[bytes]:
    """Yield one encoded extension for each field of `address` that is set."""
    if address.ipv4:
        yield _encode_client_ip(ExtensionType.CLIENT_IPV4, address.ipv4, 4)
    if address.ipv6:
        yield _encode_client_ip(ExtensionType.CLIENT_IPV6, address.ipv6, 6)
    if address.port:
        yield _encode_extension(ExtensionType.CLIENT_PORT, _PORT.pack(address.port))
    if address.tls_port:
        yield _encode_extension(ExtensionType.CLIENT_TLS_PORT, _PORT.pack(address.tls_port))


def _encode_client_ip(kind: ExtensionType, ip: str, version: int) -> bytes:
    """Encode `ip` as an extension of type `kind`.

    Raises: CodecError if it is not an address of IP `version`.
    """
    if not is_ip_of_version(ip, version):
        raise CodecError(f"{ip!r} is not an IPv{version} address")
    return _encode_extension(kind, ip.encode("ascii") + b"\0")


def _pad_to_8_bytes(data: bytes) -> bytes:
    """Pad `data` with NUL bytes to a multiple of 8 bytes."""
    return data + bytes(-len(data) % 8)


def _encode_extension(kind: int, data: bytes) -> bytes:
    """Encode one extension: its length, its type `kind`, and the padded `data`."""
    data = _pad_to_8_bytes(data)
    return _EXTENSION.pack(_EXTENSION.size + len(data), kind) + data
