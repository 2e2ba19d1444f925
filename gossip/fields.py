"""Validate, encode and decode the fields of bus messages: IDs, addresses, names and hashslot's packed extensions."""

import re
from functools import lru_cache
from ipaddress import ip_address

from msgspec import DecodeError, msgpack

from hashslot.gossip.ids import NodeId, is_id

_IP_FIELD_BYTES = 46
_MAX_NAME_BYTES = 255
_LENGTH_BYTES = 4

# Addresses and names are written to nodes.conf unquoted, where space, comma, '=' and newline are separators.
_IP = re.compile(r"[0-9A-Za-z.:_%\-]*")
_HOSTNAME = re.compile(r"[0-9A-Za-z.\-]*")
_NODENAME_BANNED = frozenset(" ,=\"'\\")


class CodecError(ValueError):
    """The bytes are not a valid message, or the message cannot be encoded. The text says which rule was broken."""


@lru_cache(maxsize=4096)
def decode_id(raw: bytes) -> NodeId:
    """Decode a node or shard ID.

    Raises: CodecError unless it is 40 lowercase hexadecimal characters.
    """
    text = raw.decode("latin-1")
    if not is_id(text):
        raise CodecError("a node id is not 40 lower-case hexadecimal characters")
    return NodeId(text)


@lru_cache(maxsize=4096)
def encode_id(text: str) -> bytes:
    """Encode a node or shard ID.

    Raises: CodecError unless it is 40 lowercase hexadecimal characters.
    """
    if not is_id(text):
        raise CodecError(f"{text!r} is not a node id")
    return text.encode("ascii")


@lru_cache(maxsize=4096)
def decode_ip(raw: bytes) -> str:
    """Decode a NUL-terminated address field. An empty field gives "".

    Raises: CodecError if the terminator is missing or a character is not allowed.
    """
    text, end, _ = raw.partition(b"\0")
    if not end:
        raise CodecError("an address is not terminated")
    ip = text.decode("latin-1")
    if not _IP.fullmatch(ip):
        raise CodecError("an address contains invalid characters")
    return ip


@lru_cache(maxsize=4096)
def encode_ip(ip: str) -> bytes:
    """Encode an address.

    Raises: CodecError if `is_ip` rejects it.
    """
    if not is_ip(ip):
        raise CodecError(f"{ip!r} cannot be sent as an address")
    return ip.encode("ascii")


def is_ip(text: str) -> bool:
    """Return whether `text` is allowed in an address field: up to 45 characters of an IP address or short name, or ""
    (unknown).

    Redis allows a name in `cluster-announce-ip`, so this does not require a valid IP address.
    """
    return len(text) < _IP_FIELD_BYTES and _IP.fullmatch(text) is not None


@lru_cache(maxsize=1024)
def is_ip_of_version(text: str, version: int) -> bool:
    """Return whether `text` is a valid address of IP `version` (4 or 6), without an IPv6 scope."""
    try:
        return ip_address(text).version == version and is_ip(text) and "%" not in text
    except ValueError:
        return False


def is_hostname(text: str) -> bool:
    """Return whether `text` may be announced as a hostname: at most 255 letters, digits, dots and hyphens."""
    return len(text) <= _MAX_NAME_BYTES and _HOSTNAME.fullmatch(text) is not None


def clean_nodename(raw: bytes) -> str:
    """Return the part of the human-readable node name `raw` that the bus, nodes.conf and the log can all hold.

    That is the printable UTF-8 in its first 255 bytes, without the separators and quotes of nodes.conf. Redis and Valkey
    accept more, and a label is no reason to refuse a setting, a message or a file.
    """
    text = raw[:_MAX_NAME_BYTES].decode("utf-8", "ignore")
    return "".join(letter for letter in text if letter.isprintable() and letter not in _NODENAME_BANNED)


def is_human_nodename(text: str) -> bool:
    """Return whether `text` may be announced as a human-readable node name, as any result of `clean_nodename` may."""
    return clean_nodename(text.encode("utf-8", "ignore")) == text


def expect_length(frame: bytes, expected: int) -> None:
    """Raise CodecError unless `frame` has exactly `expected` bytes."""
    if len(frame) != expected:
        raise CodecError(f"{len(frame)} bytes where type and counts require {expected}")


def pack_extension(status: object) -> bytes:
    """Encode `status` as a length followed by MessagePack. The length lets the decoder ignore the extension's padding."""
    packed = msgpack.encode(status)
    return len(packed).to_bytes(_LENGTH_BYTES, "big") + packed


def unpack_extension[StatusT](data: bytes, kind: type[StatusT], name: str) -> StatusT:
    """Decode the result of `pack_extension`, which may be followed by padding, as a `kind`.

    Raises: CodecError, which calls the extension `name`, if it is malformed.
    """
    end = _LENGTH_BYTES + int.from_bytes(data[:_LENGTH_BYTES], "big")
    try:
        return msgpack.decode(data[_LENGTH_BYTES:end], type=kind)
    except (DecodeError, UnicodeError, RecursionError) as error:
        raise CodecError(f"an invalid {name}: {error}") from None
