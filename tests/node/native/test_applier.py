"""A replica applies a transaction of any size natively, and only as a whole."""

from unittest.mock import patch

import pytest
from hypothesis import given
from hypothesis import strategies as st

from hashslot.node.native.choice import NATIVE
from hashslot.node.protocol.errors import ProtocolError
from hashslot.node.protocol.resp import encode_request
from hashslot.node.replication import stream_parser
from tests.support.engines.socketless import ClientTransport, ReplicaTransport, SocketlessServer

pytestmark = pytest.mark.skipif(not NATIVE, reason="the native engine is not in use")


@pytest.mark.parametrize("extra", [b"INCR n", b"INCR q", b"SELECT 0"], ids=["plain", "error", "run by Python"])
@pytest.mark.parametrize("chunk_bytes", [997, 1 << 20])
def test_large_transaction_takes_effect_at_its_last_byte(chunk_bytes, extra):
    primary = SocketlessServer(None, 1)
    replica = ReplicaTransport(primary)
    primary.fake_loop.run_pending()
    node, reader = replica.stage.node, ClientTransport(replica.stage)
    assert node.replication.replica_side.client is not None
    requests = [b"MULTI", b"RPUSH q" + b" x" * 17000, b"RPUSH q" + b" x" * 5000, extra, *[b"RPUSH q y"] * 1000, b"EXEC"]
    stream, start = b"".join(encode_request(request.split()) for request in requests), node.replication.offset
    earlier_calls = node.commands.find(b"rpush").native_calls
    for position in range(0, len(stream), chunk_bytes):
        reader.protocol.data_received(b"LLEN q\r\n")
        primary.fake_loop.run_pending()
        assert (reader.take(), node.replication.offset) == (b":0\r\n", start)
        replica.other.on_data(stream[position : position + chunk_bytes])
        primary.fake_loop.run_pending()
    reader.protocol.data_received(b"LLEN q\r\n")
    primary.fake_loop.run_pending()
    if extra == b"INCR q":  # The replica's data may now differ from the primary's.
        assert reader.take().startswith(b"-MASTERDOWN") and node.replication.replica_side.client is None
        return
    assert reader.take() == b":23000\r\n" and node.replication.backlog.read_from(start + 1) == stream
    assert node.commands.find(b"rpush").native_calls - earlier_calls == (0 if extra == b"SELECT 0" else 1002)


@given(
    st.lists(st.sampled_from([b"*1\r\n", b"*2\r\n", b"$1\r\nx\r\n", b"0" * 9, *(bytes([byte]) for byte in b"*$01-\r\n")]))
)
def test_any_input_is_parsed_as_in_python(chunks):
    def parse():
        parser, found = stream_parser.StreamParser(), []
        for chunk in chunks:
            parser.feed(chunk)
            try:
                found.append((list(iter(parser.next_request, None)), parser.missing_bytes))
            except ProtocolError as error:
                return found, error.text
        return found

    with patch.object(stream_parser, "_split_natively", None):
        expected = parse()
    assert parse() == expected
