"""HyperLogLog in Redis's string format, byte for byte.

A HyperLogLog is a string with a 16-byte header and 16,384 registers of 6 bits. The header is "HYLL", the encoding,
three zero bytes, and the cached cardinality in 8 bytes, whose highest bit marks it as invalid. The dense encoding
stores the registers consecutively, the first in the lowest bits. The sparse encoding stores runs, one opcode each:

    00xxxxxx             x + 1 registers of 0
    01xxxxxx xxxxxxxx    x + 1 registers of 0
    1vvvvvxx             x + 1 registers of v + 1

The opcode boundaries depend on the order of updates, so `SparseWriter` follows the same steps as Redis 7.2's
`hyperloglog.c`. The cardinality estimator is Ertl's (arXiv:1702.01284).

The native engine has C forms of the functions that the commands keep busy (`native/algorithms/probabilistic.pxi`).
"""

import math
import re
from binascii import a2b_base64, b2a_base64

from hashslot.node.text.numbers import LLONG_MAX
from hashslot.node.types.probabilistic.murmur import murmur64

REGISTERS = 16384
HEADER_SIZE = 16
DENSE_SIZE = HEADER_SIZE + REGISTERS * 6 // 8
SPARSE_VALUE_MAX = 32
"""The highest register value that the sparse encoding can hold. The highest possible value is 51."""

_MAGIC = b"HYLL"
_ENCODING = 4
_CACHE = 8
_STALE = 15
_DENSE, _SPARSE = 0, 1
_INDEX_BITS = 14
_HASH_BITS = 50
_ALPHA = 0.721347520444481703680

_SEED = 0xADC83B19
_HIGH_BITS = int.from_bytes(b"\x80" * REGISTERS)
_NONZERO = re.compile(rb"[^\0]")

# Base64 reads 6 bits at a time, high bits first. On the reversed bytes, that yields the registers from last to first.
_LETTERS = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/"
_TO_LETTERS = bytes.maketrans(bytes(range(64)), _LETTERS)
_FROM_LETTERS = bytes.maketrans(_LETTERS, bytes(range(64)))


class CorruptedError(Exception):
    """The opcodes of a sparse HyperLogLog do not cover exactly all registers."""


# Hashing --------------------------------------------------------------------------------------------------------------


def hash_element(element: bytes) -> tuple[int, int]:
    """Return the index of the HyperLogLog register that `element` hashes to, and the value that it contributes.

    Adding the element raises that register to at least this value.
    """
    hashed = murmur64(element, _SEED)
    pattern = hashed >> _INDEX_BITS | 1 << _HASH_BITS
    return hashed & REGISTERS - 1, (pattern & -pattern).bit_length()


# Whole values ---------------------------------------------------------------------------------------------------------


def create_empty() -> bytearray:
    """Return an empty HyperLogLog in the sparse encoding."""
    return bytearray(_MAGIC + bytes((_SPARSE, 0, 0, 0)) + bytes(8) + b"\x7f\xff")


def is_valid(data: bytes | bytearray) -> bool:
    """Return whether `data` has a valid HyperLogLog header and, if it is dense, the right length."""
    if len(data) < HEADER_SIZE or data[:4] != _MAGIC or data[_ENCODING] > _SPARSE:
        return False
    return data[_ENCODING] == _SPARSE or len(data) == DENSE_SIZE


def is_sparse(data: bytes | bytearray) -> bool:
    """Return whether a valid HyperLogLog uses the sparse encoding."""
    return data[_ENCODING] == _SPARSE


def get_cached_count(data: bytes | bytearray) -> int | None:
    """Return the cardinality cached in the header, or None if the cache is invalid."""
    return None if data[_STALE] & 0x80 else int.from_bytes(data[_CACHE:HEADER_SIZE], "little")


def refresh_cached_count(buffer: bytearray) -> int:
    """Estimate the cardinality, store it in the header, and return it. Raises CorruptedError as `count` does."""
    cardinality = count(buffer)
    buffer[_CACHE:HEADER_SIZE] = cardinality.to_bytes(8, "little")
    return cardinality


def invalidate_cached_count(buffer: bytearray) -> None:
    """Mark the cached cardinality in the header as invalid."""
    buffer[_STALE] |= 0x80


def decode_opcodes(data: bytes | bytearray) -> list[tuple[int, int, int]]:
    """Return the runs of a sparse HyperLogLog as (opcode size in bytes, run length, register value)."""
    runs: list[tuple[int, int, int]] = []
    pos, end = HEADER_SIZE, len(data)
    while pos < end:
        code = data[pos]
        if code >= 0x80:
            runs.append((1, (code & 3) + 1, (code >> 2 & 31) + 1))
        elif code < 0x40:
            runs.append((1, code + 1, 0))
        else:
            # Past the end, Redis reads the zero byte that terminates every string.
            low = data[pos + 1] if pos + 1 < end else 0
            runs.append((2, ((code & 0x3F) << 8 | low) + 1, 0))
            pos += 1
        pos += 1
    return runs


def decode_registers(data: bytes | bytearray) -> bytes:
    """Return all registers of a valid HyperLogLog, one byte each.

    Raises: CorruptedError if its sparse opcodes are invalid.
    """
    if not is_sparse(data):
        letters = b2a_base64(data[: HEADER_SIZE - 1 : -1], newline=False)
        return letters.translate(_FROM_LETTERS)[::-1]
    runs = decode_opcodes(data)
    if sum([run[1] for run in runs]) != REGISTERS:
        raise CorruptedError
    return b"".join([bytes((value,)) * length for _, length, value in runs])


def to_dense(buffer: bytearray) -> None:
    """Convert a sparse HyperLogLog to the dense encoding in place.

    Raises: CorruptedError if its opcodes are invalid.
    """
    if is_sparse(buffer):
        set_dense(buffer, decode_registers(buffer))


def set_dense(buffer: bytearray, values: bytes) -> None:
    """Overwrite the HyperLogLog `buffer` with a dense one whose registers are `values` (one byte per register).

    The cached cardinality in the header is left unchanged.
    """
    buffer[HEADER_SIZE:] = a2b_base64(values[::-1].translate(_TO_LETTERS))[::-1]
    buffer[_ENCODING] = _DENSE


# Writing --------------------------------------------------------------------------------------------------------------


def add(buffer: bytearray, element: bytes, sparse_max: int) -> bool:
    """Add `element` to the HyperLogLog `buffer` in place, and return whether a register changed.

    A sparse buffer becomes dense if it would exceed `sparse_max` bytes (`hll-sparse-max-bytes`).

    Raises: CorruptedError if invalid opcodes are encountered.
    """
    index, value = hash_element(element)
    if is_sparse(buffer):
        return SparseWriter(buffer, sparse_max).raise_register(index, value)
    return _raise_dense_register(buffer, index, value)


def add_all(buffer: bytearray, elements: list[bytes], sparse_max: int) -> int:
    """Add `elements` to the HyperLogLog `buffer` in place, and return how many of them changed a register.

    A sparse buffer becomes dense if it would exceed `sparse_max` bytes. A change invalidates the cached cardinality.

    Raises: CorruptedError if invalid opcodes are encountered. Nothing has changed then.
    """
    draft = buffer[:] if is_sparse(buffer) else buffer
    changes = sum([add(draft, element, sparse_max) for element in elements])
    if changes:
        invalidate_cached_count(draft)
        if draft is not buffer:
            buffer[:] = draft
    return changes


def _raise_dense_register(buffer: bytearray, index: int, value: int) -> bool:
    """Raise register `index` of a dense HyperLogLog to at least `value`. Return whether it changed."""
    pos, shift = HEADER_SIZE + (index * 6 >> 3), index * 6 & 7
    word = int.from_bytes(buffer[pos : pos + 2], "little")
    if word >> shift & 63 >= value:
        return False
    word = word & ~(63 << shift) | value << shift
    pair = word.to_bytes(2, "little")
    buffer[pos] = pair[0]
    if shift > 2:
        buffer[pos + 1] = pair[1]
    return True


def collect_registers(registers: bytearray, data: bytes | bytearray) -> None:
    """Raise each of `registers`, which take one byte each, to its value in the valid HyperLogLog `data`.

    Raises: CorruptedError if its sparse opcodes are invalid.
    """
    # All registers at once: with its high bit set, a byte keeps that bit unless a larger register is subtracted.
    left, right = int.from_bytes(registers), int.from_bytes(decode_registers(data))
    keeps_left = (((left | _HIGH_BITS) - right & _HIGH_BITS) >> 7) * 0xFF
    registers[:] = (right ^ (left ^ right) & keeps_left).to_bytes(REGISTERS)


def store_registers(buffer: bytearray, registers: bytearray, make_dense: bool, sparse_max: int) -> None:
    """Store `registers` in the HyperLogLog `buffer`, which has been collected into them, and invalidate its cached count.

    Registers are updated in ascending order, as PFMERGE does. A sparse buffer becomes dense if `make_dense` is true, or if
    it would exceed `sparse_max` bytes.
    """
    invalidate_cached_count(buffer)
    if is_sparse(buffer) and not make_dense:
        writer = SparseWriter(buffer, sparse_max)
        changes = (int.from_bytes(decode_registers(buffer)) ^ int.from_bytes(registers)).to_bytes(REGISTERS)
        for change in _NONZERO.finditer(changes):
            index = change.start()
            writer.raise_register(index, registers[index])
            if not is_sparse(buffer):
                break
        else:
            return
    set_dense(buffer, bytes(registers))


def _encode_zero_run(length: int) -> bytes:
    """Return the sparse opcode for a run of `length` zero registers."""
    if length <= 64:
        return bytes((length - 1,))
    return bytes((0x40 | length - 1 >> 8, length - 1 & 0xFF))


def _encode_value_run(value: int, length: int) -> int:
    """Return the sparse opcode for a run of `length` registers that hold `value`."""
    return 0x80 | value - 1 << 2 | length - 1


class SparseWriter:
    """Updates the registers of one sparse HyperLogLog in place.

    It remembers its position, so updates in ascending register order take one pass in total.
    """

    def __init__(self, buffer: bytearray, sparse_max: int) -> None:
        """Prepare to update the registers of the sparse HyperLogLog `buffer` in place, in ascending order.

        The buffer is converted to the dense encoding if it would grow beyond `sparse_max` bytes.
        """
        self._buffer = buffer
        self._sparse_max = sparse_max
        self._resume = (HEADER_SIZE, 0)

    def raise_register(self, index: int, value: int) -> bool:
        """Raise register `index` to at least `value`, and return whether it changed.

        `index` must not decrease between calls.

        The buffer may be converted to the dense encoding, after which this writer must not be used.

        Raises: CorruptedError if the opcodes are invalid.
        """
        buffer = self._buffer
        if value > SPARSE_VALUE_MAX:
            return self._promote_to_dense(index, value)
        before, before_last, pos, first, code, span = self._find_opcode(index)
        size = 2 if 0x40 <= code < 0x80 else 1
        if code >= 0x80:
            current = (code >> 2 & 31) + 1
            if current >= value:
                return False
            if span == 1:
                buffer[pos] = _encode_value_run(value, 1)
            else:
                parts = bytearray()
                if index != first:
                    parts.append(_encode_value_run(current, index - first))
                parts.append(_encode_value_run(value, 1))
                if index != first + span - 1:
                    parts.append(_encode_value_run(current, first + span - 1 - index))
                if not self._can_grow_by(len(parts) - size):
                    return self._promote_to_dense(index, value)
                buffer[pos : pos + size] = parts
        elif size == 1 and span == 1:
            buffer[pos] = _encode_value_run(value, 1)
        else:
            parts = bytearray()
            if index != first:
                parts += _encode_zero_run(index - first)
            parts.append(_encode_value_run(value, 1))
            if index != first + span - 1:
                parts += _encode_zero_run(first + span - 1 - index)
            if not self._can_grow_by(len(parts) - size):
                return self._promote_to_dense(index, value)
            buffer[pos : pos + size] = parts
        self._resume = before_last
        self._merge_runs(before)
        invalidate_cached_count(buffer)
        return True

    def _can_grow_by(self, growth: int) -> bool:
        """Return whether the buffer can grow by `growth` bytes without exceeding `hll-sparse-max-bytes`."""
        return growth <= 0 or len(self._buffer) + growth <= self._sparse_max

    def _promote_to_dense(self, index: int, value: int) -> bool:
        """Convert the HyperLogLog to the dense encoding, then raise register `index` to at least `value`.

        Return whether the register changed.
        """
        to_dense(self._buffer)
        return _raise_dense_register(self._buffer, index, value)

    def _find_opcode(self, index: int) -> tuple[int, tuple[int, int], int, int, int, int]:
        """Find the opcode (an encoded run of equal registers) that holds register `index` of the sparse HyperLogLog.

        Returns: (previous, earlier, offset, first register, first byte, run length). The last four describe the opcode
            found. `previous` is the byte offset of the opcode before it, and `earlier` is the (offset, first register)
            of the opcode two before it.

        Raises: CorruptedError if no opcode covers the register.
        """
        buffer = self._buffer
        end = len(buffer)
        pos, first = self._resume
        before, before_last, last = HEADER_SIZE, (pos, first), (pos, first)
        if pos != HEADER_SIZE:
            before = pos
        while pos < end:
            code = buffer[pos]
            if code >= 0x80:
                span, size = (code & 3) + 1, 1
            elif code < 0x40:
                span, size = code + 1, 1
            else:
                span, size = ((code & 0x3F) << 8 | (buffer[pos + 1] if pos + 1 < end else 0)) + 1, 2
            if index < first + span:
                return before, before_last, pos, first, code, span
            before_last, last = last, (pos, first)
            before = pos
            pos += size
            first += span
        raise CorruptedError

    def _merge_runs(self, pos: int) -> None:
        """Shorten the sparse HyperLogLog by joining adjacent runs of registers that have the same nonzero value.

        As in Redis, only five opcodes (encoded runs) are examined, starting at the byte offset `pos`.
        """
        buffer = self._buffer
        end = len(buffer)
        steps = 5
        while pos < end and steps:
            steps -= 1
            code = buffer[pos]
            if code < 0x80:
                pos += 2 if code >= 0x40 else 1
                continue
            if pos + 1 < end:
                other = buffer[pos + 1]
                length = (code & 3) + (other & 3) + 2
                if other >= 0x80 and code >> 2 == other >> 2 and length <= 4:
                    buffer[pos : pos + 2] = bytes((code & 0xFC | length - 1,))
                    end -= 1
                    continue
            pos += 1


# Counting -------------------------------------------------------------------------------------------------------------


def count(data: bytes | bytearray) -> int:
    """Return the estimated cardinality of a valid HyperLogLog.

    Raises: CorruptedError if its sparse opcodes are invalid.
    """
    if is_sparse(data):
        histogram = [0] * 64
        for _, length, value in decode_opcodes(data):
            histogram[value] += length
        if sum(histogram) != REGISTERS:
            raise CorruptedError
        return _estimate(histogram)
    return count_registers(decode_registers(data))


def count_registers(values: bytes | bytearray) -> int:
    """Return the estimated cardinality for the register `values`, one byte each."""
    return _estimate([values.count(value) for value in range(64)])


def _estimate(histogram: list[int]) -> int:
    """Return the estimated cardinality of a HyperLogLog in which `histogram[v]` registers have the value v.

    This is Otmar Ertl's estimator, which Redis also uses.
    """
    size = float(REGISTERS)
    total = size * _tau((size - histogram[_HASH_BITS + 1]) / size)
    for value in range(_HASH_BITS, 0, -1):
        total += histogram[value]
        total *= 0.5
    total += size * _sigma(histogram[0] / size)
    # Registers that were written directly can give any estimate, even an infinite one.
    return min(math.floor(_ALPHA * size * size / total + 0.5), LLONG_MAX) if total else LLONG_MAX


def _sigma(fraction: float) -> float:
    """Return the term that corrects a HyperLogLog estimate for the `fraction` of registers that are zero (Ertl's sigma)."""
    if fraction == 1.0:
        return math.inf
    weight, total = 1.0, fraction
    while True:
        fraction *= fraction
        before = total
        total += fraction * weight
        weight += weight
        if before == total:
            return total


def _tau(fraction: float) -> float:
    """Return the term that corrects a HyperLogLog estimate for registers at their maximum value (Ertl's tau).

    `fraction` is the share of registers that are below the maximum.
    """
    if fraction in (0.0, 1.0):
        return 0.0
    weight, total = 1.0, 1 - fraction
    while True:
        fraction = math.sqrt(fraction)
        before = total
        weight *= 0.5
        total -= (1 - fraction) ** 2 * weight
        if before == total:
            return total / 3
