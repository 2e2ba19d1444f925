"""The checksum at the end of RDB files and DUMP payloads: CRC-64 "Jones", reflected, initial value 0.

`crc64(b"123456789")` is 0xe9c6d914c4b8d9ca. `crc64(data, previous)` continues from an earlier result.
"""

from __future__ import annotations

from typing import Protocol

from hashslot.node.engine.choice import prefer_native


class Crc64(Protocol):
    """Returns the unsigned 64-bit checksum of `data`, continuing from the earlier result `crc`."""

    def __call__(self, data: bytes, crc: int = 0, /) -> int:
        """Return the CRC-64 checksum of `data`, continuing from `crc`, the checksum of the preceding bytes."""


def _make_crcmod_function() -> Crc64:
    """Build the checksum function with the crcmod package, for the Python engine."""
    import crcmod

    function: Crc64 = crcmod.mkCrcFun(_POLYNOMIAL, initCrc=0, rev=True, xorOut=0)
    return function


_POLYNOMIAL = 0x1AD93D23594C935A9

crc64: Crc64 = prefer_native("crc64", None) or _make_crcmod_function()
