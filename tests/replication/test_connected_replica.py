"""What the stream brings while a replica gets its payload."""

from __future__ import annotations

from types import SimpleNamespace

from hashslot.node.replication.connected_replica import ConnectedReplica, ReplicaCapabilities, ReplicaPhase


def test_what_was_kept_leaves_in_slices_and_in_order() -> None:
    sent: list[bytes] = []
    client = SimpleNamespace(send=sent.append)
    peer = ConnectedReplica(client, ReplicaCapabilities(), None, 0)  # type: ignore[arg-type]
    peer.phase = ReplicaPhase.ONLINE
    parts = [b"%04d" % number for number in range(100)]
    for part in parts[:60]:
        peer.deliver(part)
    assert not sent and peer.buffered_bytes == 240
    assert not peer.send_buffered(100)
    assert len(sent[0]) == 100 and peer.buffered_bytes == 140
    for part in parts[60:80]:
        peer.deliver(part)
    while not peer.send_buffered(50):
        assert not peer.streaming, "what is new waits behind what is old"
    assert peer.streaming and peer.buffered_bytes == 0
    for part in parts[80:]:
        peer.deliver(part)
    assert b"".join(sent) == b"".join(parts)
