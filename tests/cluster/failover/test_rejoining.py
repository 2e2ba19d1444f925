"""The second round of pings with which a restarted primary revalidates its slots."""

from random import Random

from msgspec.structs import replace

from hashslot.cluster.events import Tick
from hashslot.cluster.machine import ClusterMachine
from hashslot.gossip.messages import MessageFlag, MessageType
from tests.support.fakes.machines import NOW, SETTINGS, B, C, D, OutboundPeer, ping, three_shard_machine
from tests.support.fakes.three_shards import HEADERS, T

OFFSET = 100


def restart_and_answer(replica_offsets: list[int]) -> bool:
    """Restart a primary, answer one round of its pings for each of `replica_offsets`, and return whether it serves."""
    cluster = ClusterMachine.from_saved(three_shard_machine().saved_state(), SETTINGS, Random(1), now_ms=NOW)
    cluster.rejoining = cluster.recovery.is_pending = True
    cluster.set_offset(OFFSET, NOW)
    cluster.step(Tick(), NOW)
    peers = {node: OutboundPeer(cluster, node) for node in (B, C, D)}
    for number, offset in enumerate(replica_offsets, 1):
        now_ms = NOW + 10 * number
        for node, peer in peers.items():
            header = replace(HEADERS[node], offset=offset, timeout_ms=T, message_flags=MessageFlag(cluster.capabilities))
            peer.now_ms = now_ms
            link = cluster.members[node].link
            assert link is not None
            while link.pending_pings and link.pending_pings[0] < now_ms:
                peer.send(ping(header, kind=MessageType.PONG))
        cluster.step(Tick(), now_ms)
    return cluster.ok


def test_restarted_primary_serves_after_two_rounds_with_the_same_offset() -> None:
    assert restart_and_answer([OFFSET, OFFSET])
    assert restart_and_answer([OFFSET - 1, OFFSET, OFFSET])


def test_restarted_primary_yields_to_a_replica_whose_offset_still_rises() -> None:
    """Safety rule: Before a restarted primary ends its delay, all members must have answered, and then a majority and its
    replicas again, with unchanged offsets. Otherwise it misses the last writes that a replica is still reading.

    The replica is still reading what the primary sent before it crashed.
    """
    assert not restart_and_answer([OFFSET - 2, OFFSET - 1, OFFSET + 1, OFFSET + 1])
