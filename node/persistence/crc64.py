"""The checksum at the end of RDB files and DUMP payloads: CRC-64 "Jones", reflected, initial value 0.

`crc64(b"123456789")` is 0xe9c6d914c4b8d9ca. `crc64(data, previous)` goes on from an earlier result.
"""

from __future__ import annotations

from typing import Protocol

from hashslot.node.engine.choice import NATIVE


class Crc64(Protocol):
    """`data` is hashed after what gave `crc`; the result is an unsigned 64-bit integer."""

    def __call__(self, data: bytes, crc: int = 0, /) -> int: ...


def _make_crcmod_function() -> Crc64:
    import crcmod

    made: Crc64 = crcmod.mkCrcFun(_POLYNOMIAL, initCrc=0, rev=True, xorOut=0)
    return made


_POLYNOMIAL = 0x1AD93D23594C935A9

if NATIVE:
    from hashslot.node.engine.native import core

    crc64: Crc64 = core.crc64
else:
    crc64 = _make_crcmod_function()
