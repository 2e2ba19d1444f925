"""The backlog returns exactly the bytes of the stream, for any capacity and any chunking."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from hashslot.node.replication.backlog import Backlog


@given(
    size=st.integers(1, 40),
    start=st.integers(0, 100),
    chunks=st.lists(st.binary(min_size=0, max_size=60), max_size=30),
    sizes=st.lists(st.integers(1, 60), max_size=4),
)
def test_backlog_holds_the_end_of_the_stream(size: int, start: int, chunks: list[bytes], sizes: list[int]) -> None:
    backlog = Backlog(size, start)
    stream = b""
    for number, chunk in enumerate(chunks):
        backlog.append(chunk)
        stream += chunk
        held_before = backlog.length
        if sizes and number % 7 == 6:
            backlog.resize(sizes[number // 7 % len(sizes)])
            assert backlog.length == min(held_before, backlog.size)
        assert backlog.end_offset == start + len(stream)
        assert backlog.first_offset == backlog.end_offset - backlog.length + 1
        for offset in range(backlog.first_offset, backlog.end_offset + 2):
            assert backlog.has_offset(offset)
            assert backlog.read_from(offset) == stream[offset - start - 1 :]
        assert not backlog.has_offset(backlog.first_offset - 1)
        assert not backlog.has_offset(backlog.end_offset + 2)


def test_a_full_ring_holds_its_size() -> None:
    backlog = Backlog(10, 0)
    for number in range(100):
        backlog.append(b"%03d" % number)
    assert backlog.length == 10
    assert backlog.read_from(backlog.first_offset) == b"6097098099"


def test_reading_overwritten_bytes_raises() -> None:
    backlog = Backlog(4, 0)
    backlog.append(b"abcdef")
    with pytest.raises(ValueError, match="not in the backlog"):
        backlog.read_from(1)
