"""Kernels on the packed forms of small collections: one `bytes` object, in which a delimiter byte separates the strings."""


def find_byte(data: bytes, byte: int, start: int) -> int:
    """Return the first position of `byte` in `data` from `start` on, or -1."""
    return data.find(byte, start)


def count_byte(data: bytes, byte: int) -> int:
    """Return how often `byte` occurs in `data`."""
    return data.count(byte)


def find_delimited(data: bytes, start: int, first: int, text: bytes, last: int) -> int:
    """Return the first position in `data`, from `start` on, of `text` between the bytes `first` and `last`, or -1.

    That is the position of `first`.
    """
    return data.find(b"%c%b%c" % (first, text, last), start)


def is_ascii(text: bytes) -> bool:
    """Return whether all bytes of `text` are below 128."""
    return text.isascii()


def copy_range(data: bytes, start: int, stop: int) -> bytes:
    """Return `data[start:stop]`. Here and below, `0 <= start <= stop <= len(data)` must hold."""
    return data[start:stop]


def splice(data: bytes, start: int, stop: int, text: bytes) -> bytes:
    """Return `data` with `text` in the place of the bytes from `start` up to `stop`."""
    return b"".join((data[:start], text, data[stop:]))


def append_pair(data: bytes, first: bytes, middle: int, second: bytes, last: int) -> bytes:
    """Return `data`, followed by `first`, the byte `middle`, `second` and the byte `last`."""
    return b"%b%b%c%b%c" % (data, first, middle, second, last)
