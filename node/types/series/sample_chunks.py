"""Chunks of a time series' samples, in the Gorilla encoding (Pelkonen et al., 2015) as RedisTimeSeries stores it.

A chunk is a `HEADER`, which holds the first and the last sample, and then a stream of bits in little-endian 64-bit words.
Each sample after the first adds the change in the interval between timestamps, and the XOR of its value with the previous
one. A regular series of equal values takes two bits per sample. `native/algorithms/samples.c` has the same functions.
"""

from array import array
from collections.abc import Callable
from struct import Struct

from hashslot.node.native.choice import prefer_native

type Chunk = bytes | bytearray
"""At least one sample. Only a bytearray can grow."""
type Samples = tuple[array[int], array[float]]
"""Timestamps, and the value at each."""

TIMESTAMP_MAX = (1 << 63) - 1
HEADER = Struct("<qqqQQIIBB6x")
"""First and last timestamp; last interval; bits of the first and last value; number of samples and of bits; and the numbers
of leading and trailing zeros that the last XOR was stored without."""

_SUMMARY = Struct("<qq16xdI")
_DOUBLE, _WORD = Struct("<d"), Struct("<Q")
_CHANGE_WIDTHS = (0, 5, 8, 11, 15, 32, 64)
"""The possible sizes of a change in the interval. The index is written first, in unary."""
_WINDOW_BITS = 11
"""The size of a new window: five bits for the leading zeros, and six for the length."""
NO_WINDOW = 32
"""The leading and the trailing zeros until a value differs from the first."""
_SAMPLE_BYTES_MAX = 20


def create_samples() -> Samples:
    """Return empty arrays of timestamps and values."""
    return array("q"), array("d")


summarize_chunk: Callable[[Chunk], tuple[int, int, float, int]] = _SUMMARY.unpack_from
"""Returns the first timestamp, the last timestamp, the last value and the number of samples of a chunk."""


def _count_samples(chunks: list[Chunk]) -> int:
    """Return the number of samples in `chunks`."""
    return sum([summarize_chunk(chunk)[3] for chunk in chunks])


def create_chunk(timestamp: int, value: float) -> bytearray:
    """Return a chunk of one sample."""
    (bits,) = _WORD.unpack(_DOUBLE.pack(value))
    return bytearray(HEADER.pack(timestamp, timestamp, 0, bits, bits, 1, 0, NO_WINDOW, NO_WINDOW))


def _encode_change(change: int) -> tuple[int, int]:
    """Return the bits that stand for a `change` in the interval between timestamps, and their number."""
    if not change:
        return 0, 1
    needed = (change if change > 0 else ~change).bit_length() + 1
    ones = next(index for index, width in enumerate(_CHANGE_WIDTHS) if width >= needed)
    prefix_size, width = min(ones + 1, 6), _CHANGE_WIDTHS[ones]
    return (1 << ones) - 1 | (change & (1 << width) - 1) << prefix_size, prefix_size + width


def _append_sample(chunk: bytearray, timestamp: int, value: float, bits_max: int, count_max: int) -> bool:
    """Append a sample that is later than the last. Return False if `chunk` would exceed `bits_max` or `count_max`."""
    first, last, interval, first_bits, last_bits, count, used, leading, trailing = HEADER.unpack_from(chunk)
    (bits,) = _WORD.unpack(_DOUBLE.pack(value))
    code, size = _encode_change(timestamp - last - interval)
    if xor := bits ^ last_bits:
        new_leading, new_trailing = min(64 - xor.bit_length(), 31), (xor & -xor).bit_length() - 1
        width, new_width = 64 - leading - trailing, 64 - new_leading - new_trailing
        if new_leading >= leading and new_trailing >= trailing and width < new_width + _WINDOW_BITS:
            code |= (1 | xor >> trailing << 2) << size
            size += 2 + width
        else:
            leading, trailing = new_leading, new_trailing
            code |= (3 | leading << 2 | new_width - 1 << 7 | xor >> trailing << 13) << size
            size += 2 + _WINDOW_BITS + new_width
    else:
        size += 1
    if used + size > bits_max or count >= count_max:
        return False
    start, shift = HEADER.size + used // 64 * 8, used % 64
    tail = int.from_bytes(chunk[start:], "little") | code << shift
    chunk[start:] = tail.to_bytes((shift + size + 63) // 64 * 8, "little")
    interval = timestamp - last
    HEADER.pack_into(chunk, 0, first, timestamp, interval, first_bits, bits, count + 1, used + size, leading, trailing)
    return True


def _encode_chunk(timestamps: array[int], values: array[float], start: int, bits_max: int, count_max: int) -> bytes:
    """Encode the ascending samples from the index `start` on as one chunk, and return it.

    The chunk takes as many samples as fit within `bits_max` bits and `count_max` samples.
    """
    chunk = create_chunk(timestamps[start], values[start])
    for index in range(start + 1, len(timestamps)):
        if not _append_sample(chunk, timestamps[index], values[index], bits_max, count_max):
            break
    return bytes(chunk)


def _decode_chunk(chunk: Chunk) -> Samples:
    """Return the samples of `chunk`. Raises: ValueError if they do not ascend, or do not agree with its header."""
    timestamp, last, last_interval, bits, last_bits, count, used, *last_window = HEADER.unpack_from(chunk)
    timestamps, words = array("q", (timestamp,)), array("Q", (bits,))
    position = interval = 0
    leading = trailing = NO_WINDOW
    for _ in range(count - 1):
        start = HEADER.size + (position >> 3)
        code = int.from_bytes(chunk[start : start + _SAMPLE_BYTES_MAX], "little") >> (position & 7)
        size = 1
        if code & 1:
            ones = min((~code & code + 1).bit_length() - 1, 6)
            size, width = min(ones + 1, 6), _CHANGE_WIDTHS[ones]
            change = code >> size & (1 << width) - 1
            interval += change - (change >> width - 1 << width)
            size += width
        code >>= size
        if code & 1:
            if code & 2:
                leading = code >> 2 & 31
                trailing = 63 - leading - (code >> 7 & 63)
                code >>= _WINDOW_BITS
                size += _WINDOW_BITS
            width = 64 - leading - trailing
            if trailing < 0 or not width:
                raise ValueError("a chunk has an invalid value")
            bits ^= (code >> 2 & (1 << width) - 1) << trailing
            size += 1 + width
        position += size + 1
        timestamp += interval
        if interval <= 0 or timestamp > last or position > used:
            raise ValueError("a chunk has an invalid timestamp")
        timestamps.append(timestamp)
        words.append(bits)
    if [timestamp, interval, bits, position, leading, trailing] != [last, last_interval, last_bits, used, *last_window]:
        raise ValueError("a chunk does not agree with its header")
    return timestamps, array("d", words.tobytes())


count_samples = prefer_native("count_samples", _count_samples)
append_sample = prefer_native("append_sample", _append_sample)
encode_chunk = prefer_native("encode_chunk", _encode_chunk)
decode_chunk = prefer_native("decode_chunk", _decode_chunk)
