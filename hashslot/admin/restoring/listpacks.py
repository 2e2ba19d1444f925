"""Find the listpack entries that would crash a server. No I/O.

An entry ends with its own length. For three lengths, some releases write that one byte shorter than all others do. A server
accepts the other form in a RESTORE, and aborts when it reads the value.
"""

import re
import struct
from contextlib import suppress
from itertools import product

from hashslot.node.binary.errors import NeedMoreData, RdbError
from hashslot.node.binary.primitives import RdbCursor
from hashslot.node.persistence.encodings import hashes, lists, sets, streams, zsets

ENTRY_BYTES = (16_383, 2_097_151, 268_435_455)
_SHORT_FORM_RELEASES = re.compile(r"redis (8\.8\.[0-4]|8\.10\.[0-3])|valkey (8\.0\.8|9\.1\.[0-2])")
_SINGLE_TAGS = (hashes.TAG_HASH_LISTPACK, hashes.TAG_HASH_LISTPACK_EX, sets.TAG_SET_LISTPACK, zsets.TAG_ZSET_LISTPACK)
_STREAM_TAGS = {tag for name, tag in vars(streams).items() if name.startswith("TAG_STREAM_")}


def would_crash(encoded: bytes, server: str) -> bool:
    """Return whether the value `encoded` has an entry in a form that `server`, such as "redis 8.8.0", may not read."""
    needs_short_form = _SHORT_FORM_RELEASES.fullmatch(server) is not None
    with suppress(RdbError, NeedMoreData):  # The server will reject the value.
        for listpack, size in product(() if server.startswith("hashslot") else _read_listpacks(encoded), ENTRY_BYTES):
            for header in re.finditer(re.escape(struct.pack("<BI", 0xF0, size - 5)), listpack):
                first_length_byte = listpack[header.start() + size : header.start() + size + 1]
                if first_length_byte and (first_length_byte != b"\0") != needs_short_form:
                    return True
    return False


def _read_listpacks(encoded: bytes) -> list[bytes]:
    """Return the listpacks of the value `encoded`, without compression. Raises: RdbError or NeedMoreData."""
    tag, cursor = encoded[0], RdbCursor(encoded)
    cursor.read_exactly(9 if tag == hashes.TAG_HASH_LISTPACK_EX else 1)  # That type begins with an expiry time.
    if tag in _STREAM_TAGS:
        return [cursor.read_string() for _ in range(2 * cursor.read_length())][1::2]
    if tag == lists.TAG_LIST_QUICKLIST_2:
        return [(cursor.read_length(), cursor.read_string())[1] for _ in range(cursor.read_length())]
    return [cursor.read_string()] if tag in _SINGLE_TAGS else []
