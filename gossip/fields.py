"""What stands in the bus's messages as text: ids, addresses and names, which all go into nodes.conf as well."""

from __future__ import annotations

import re
from functools import lru_cache
from ipaddress import ip_address

from hashslot.gossip.ids import NodeId, is_id

_IP_FIELD_BYTES = 46
_MAX_NAME_BYTES = 255

# What may stand in an address or a name goes into nodes.conf unquoted, where space, comma, '=' and newline separate.
_IP = re.compile(r"[0-9A-Za-z.:_%\-]*")
_HOSTNAME = re.compile(r"[0-9A-Za-z.\-]*")
_NODENAME = re.compile(r"[!-~]*")
_NODENAME_BANNED = frozenset(",=\"'\\")


class CodecError(ValueError):
    """These bytes are no message, or this message has no bytes. The text says which rule was broken."""


@lru_cache(maxsize=4096)
def decode_id(raw: bytes) -> NodeId:
    """A node's or shard's id."""
    text = raw.decode("latin-1")
    if not is_id(text):
        raise CodecError("a node id is not 40 lower-case hexadecimal characters")
    return NodeId(text)


@lru_cache(maxsize=4096)
def encode_id(text: str) -> bytes:
    """An id as it is sent."""
    if not is_id(text):
        raise CodecError(f"{text!r} is not a node id")
    return text.encode("ascii")


@lru_cache(maxsize=4096)
def decode_ip(raw: bytes) -> str:
    """An address from its field, "" for none."""
    text, end, _ = raw.partition(b"\0")
    if not end:
        raise CodecError("an address is not terminated")
    ip = text.decode("latin-1")
    if not _IP.fullmatch(ip):
        raise CodecError("an address has characters that no address has")
    return ip


@lru_cache(maxsize=4096)
def encode_ip(ip: str) -> bytes:
    """An address as it is sent."""
    if not is_ip(ip):
        raise CodecError(f"{ip!r} cannot be sent as an address")
    return ip.encode("ascii")


def is_ip(text: str) -> bool:
    """Whether `text` may stand where addresses do: "" (not known yet), or what an IP address or short name is made of,
    at most 45 characters. Redis lets `cluster-announce-ip` be a name, so this does not ask for a true address."""
    return len(text) < _IP_FIELD_BYTES and _IP.fullmatch(text) is not None


@lru_cache(maxsize=1024)
def is_ip_of_version(text: str, version: int) -> bool:
    """Whether `text` is an IPv4 (version 4) or IPv6 (version 6, without a scope) address."""
    try:
        return ip_address(text).version == version and is_ip(text) and "%" not in text
    except ValueError:
        return False


def is_hostname(text: str) -> bool:
    """Whether `text` may be announced as a hostname: at most 255 letters, digits, dots and hyphens."""
    return len(text) <= _MAX_NAME_BYTES and _HOSTNAME.fullmatch(text) is not None


def is_human_nodename(text: str) -> bool:
    """Whether `text` may be announced as a node's name: at most 255 printable ASCII characters, none that
    separates or quotes in nodes.conf."""
    return len(text) <= _MAX_NAME_BYTES and _NODENAME.fullmatch(text) is not None and not _NODENAME_BANNED & set(text)


def expect_length(frame: bytes, expected: int) -> None:
    """Raise CodecError for any other length."""
    if len(frame) != expected:
        raise CodecError(f"{len(frame)} bytes where type and counts ask for {expected}")
