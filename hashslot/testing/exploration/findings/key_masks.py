"""Masks the parts of a key that may differ between runs, so that the rest can identify a finding. No I/O."""

import re
from urllib.parse import quote

_NUMBER = re.compile(rb"[0-9a-fA-F]{8}(-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}|(?<![A-Za-z0-9])[A-Za-z]*[0-9][A-Za-z0-9]*")
"""A UUID, some of whose groups may lack a digit, or a token with a digit."""
_ADJACENT_MASKS = re.compile(rb"\*(?:[-_.]*\*)+")
_INNER_NAME = re.compile(rb"(?<=:)[a-z_]+(?=:)")
_AROUND_WILDCARD = re.compile(rb"((?:\\.|[^*\\])*)\*(.*)", re.DOTALL)
_ESCAPE = re.compile(rb"\\(.)", re.DOTALL)


def mask_key(key: bytes, pattern: bytes = b"") -> str:
    """Return `key` with `*` for each number and random part, and with spaces and unprintable bytes percent-encoded.

    `pattern` is the result of `KeyGeneralizer.choose` for the key. Without it, a random part needs a digit to be masked.
    """
    if found := _AROUND_WILDCARD.fullmatch(pattern):
        prefix, suffix = (_ESCAPE.sub(rb"\1", part) for part in found.groups())
        varying = key.removeprefix(prefix).removesuffix(suffix)
        # A pattern has one wildcard, which also covers the names between two IDs.
        names = _INNER_NAME.findall(varying) if _NUMBER.match(varying) else []
        key = prefix + b"*" + b"".join(b":" + name + b":*" for name in names) + suffix
    masked = _ADJACENT_MASKS.sub(b"*", _NUMBER.sub(b"*", key))
    return quote(masked, safe="!#$&'()*+,/:;<=>?@[]^{}") or "*"
