"""The checksum at the end of RDB files and DUMP payloads: CRC-64 "Jones", reflected, initial value 0.

`crc64(b"123456789")` is 0xe9c6d914c4b8d9ca. `crc64(data, previous)` continues from an earlier result.
"""

import warnings
from typing import Protocol

from hashslot.node.native.choice import prefer_native


class Crc64(Protocol):
    """Returns the unsigned 64-bit checksum of `data`, continuing from the earlier result `crc`."""

    def __call__(self, data: bytes, crc: int = 0, /) -> int:
        """Return the CRC-64 checksum of `data`, continuing from `crc`, the checksum of the preceding bytes."""


def _make_crcmod_function() -> Crc64:
    """Build the Python engine's checksum function with the crcmod package. If that is broken, warn and do without it.

    The distributions crcmod and crcmod-plus install the same files, so uninstalling either one breaks the other.
    """
    try:
        import crcmod

        function: Crc64 = crcmod.mkCrcFun(_POLYNOMIAL, initCrc=0, rev=True, xorOut=0)
    except (ImportError, AttributeError) as error:
        warnings.warn(
            f"The crcmod package is missing or broken ({error}), so RDB files and DUMP payloads are checksummed slowly. "
            "Repair it with: pip install --force-reinstall crcmod-plus",
            RuntimeWarning,
            stacklevel=1,
        )
        return _make_table_function()
    return function


def _make_table_function() -> Crc64:
    """Build a checksum function in plain Python, which looks up one byte at a time."""
    reflected = int(f"{_POLYNOMIAL:b}"[:0:-1], 2)
    table = list(range(256))
    for _ in range(8):
        table = [entry >> 1 ^ (reflected if entry & 1 else 0) for entry in table]

    def compute(data: bytes, crc: int = 0, /) -> int:
        """Return the checksum of `data`, continuing from `crc`."""
        for byte in data:
            crc = table[(crc ^ byte) & 0xFF] ^ crc >> 8
        return crc

    return compute


_POLYNOMIAL = 0x1AD93D23594C935A9

crc64: Crc64 = prefer_native("crc64", None) or _make_crcmod_function()
