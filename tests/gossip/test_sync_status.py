"""The encoding of the ping extension that carries a node's state in synchronous replication."""

from contextlib import suppress

import pytest
from hypothesis import given
from hypothesis import strategies as st

from hashslot.gossip.codec import CodecError
from hashslot.gossip.sync_status import ShardRecord, SyncStage, SyncStatus, decode_sync_status, encode_sync_status

SHARD, NODE = "a" * 40, "b" * 40
STATUS = SyncStatus(
    SHARD, SyncStage.ACTIVE, held=2**62, members=((NODE, 7),), links=(7,), records=(ShardRecord(SHARD, 3, 5),)
)


def test_status_round_trips_with_padding():
    assert decode_sync_status(encode_sync_status(STATUS) + bytes(7)) == STATUS


@pytest.mark.parametrize(
    "status", [SyncStatus("a b"), SyncStatus(SHARD, held=-1), SyncStatus(SHARD, records=(ShardRecord("x\n"),))]
)
def test_values_that_nodes_conf_could_not_hold_are_refused(status):
    with pytest.raises(CodecError):
        decode_sync_status(encode_sync_status(status))


@given(st.data())
def test_damaged_status_is_decoded_or_refused(data):
    damaged = bytearray(encode_sync_status(STATUS))
    damaged[data.draw(st.integers(0, len(damaged) - 1))] = data.draw(st.integers(0, 255))
    with suppress(CodecError):
        assert isinstance(decode_sync_status(bytes(damaged)), SyncStatus)
