"""Buffering the stream while a replica receives its payload."""

from types import SimpleNamespace

from hashslot.node.replication.connected_replica import ConnectedReplica, ReplicaCapabilities, ReplicaPhase


def test_buffered_stream_is_sent_in_slices_and_in_order() -> None:
    sent: list[bytes] = []
    client = SimpleNamespace(send=sent.append)
    replica = ConnectedReplica(client, ReplicaCapabilities(), None, 0)  # type: ignore[arg-type]
    replica.phase = ReplicaPhase.ONLINE
    parts = [b"%04d" % number for number in range(100)]
    for part in parts[:60]:
        replica.deliver(part)
    assert not sent and replica.buffered_bytes == 240
    assert not replica.send_buffered(100)
    assert len(sent[0]) == 100 and replica.buffered_bytes == 140
    for part in parts[60:80]:
        replica.deliver(part)
    while not replica.send_buffered(50):
        assert not replica.streaming, "new bytes are queued after the buffered ones"
    assert replica.streaming and replica.buffered_bytes == 0
    for part in parts[80:]:
        replica.deliver(part)
    assert b"".join(sent) == b"".join(parts)
