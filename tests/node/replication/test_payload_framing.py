"""The end of a full sync's RDB is found however its bytes are split."""

import pytest

from hashslot.node.replication.payload_framing import PayloadFraming

MARK = b"0123456789abcdefghijklmnopqrstuvwxyzABCD"


@pytest.mark.parametrize("rdb", [b"", b"short", MARK[:-1] + b"x" * 60 + MARK[:20]])
@pytest.mark.parametrize("has_mark", [False, True])
def test_rdb_is_separated_from_the_stream_at_any_chunk_size(rdb, has_mark):
    header = f"$EOF:{MARK.decode()}" if has_mark else f"${len(rdb)}"
    sent = rdb + (MARK if has_mark else b"") + b"stream"
    for size in range(1, len(sent) + 1):
        framing, received, unsent = PayloadFraming(header), b"", sent
        while not framing.is_complete:
            assert unsent
            received += framing.feed(unsent[:size])
            unsent = unsent[size:]
        assert (received, framing.read, framing.rest + unsent) == (rdb, len(rdb), b"stream")


@pytest.mark.parametrize("header", ["", "$", "$-1", "$²", "$EOF:", "$EOF:short", "-ERR no", "12"])
def test_other_line_is_no_header(header):
    with pytest.raises(ValueError):
        PayloadFraming(header)
