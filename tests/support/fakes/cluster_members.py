"""In-process nodes that are members of a cluster whose other nodes never answer."""

import random
from collections.abc import Sequence

from hashslot.cluster.events import LinkOpened, MessageReceived, Tick
from hashslot.cluster.machine import ClusterMachine
from hashslot.cluster.slots import ranges_to_bitmap
from hashslot.cluster.startup.saved_state import SavedNode, SavedState
from hashslot.gossip.ids import Address, NodeId, ShardId
from hashslot.gossip.messages import NO_SLOTS, BusHeader, MessageType, NodeFlag, Ping
from tests.support.harness import CLUSTER_SETTINGS, START_MS, Harness

ME, OTHER, FAR = NodeId("a" * 40), NodeId("b" * 40), NodeId("c" * 40)
HALF = 8192
HERE, THERE = "foo{2}", "bar{1}"
"""A key in the lower half of the slots, which ME owns, and a key in the upper half."""


def make_saved_node(
    node: NodeId, port: int, flags: NodeFlag, slots: bytes = NO_SLOTS, primary: NodeId | None = None, epoch: int = 0
) -> SavedNode:
    return SavedNode(
        node,
        Address("127.0.0.1", port, port + 10000),
        flags,
        primary=primary,
        config_epoch=epoch,
        shard_id=ShardId((primary or node)[::-1]),
        slots=slots,
        pong_received_ms=START_MS,
    )


def restore_machine(nodes: Sequence[SavedNode]) -> ClusterMachine:
    """Return the state machine of a member of `nodes` that restarted long enough ago to be in state ok.

    The other slot owners have answered its first ping; otherwise it would have no lease.
    """
    state = SavedState(tuple(nodes), current_epoch=5, last_vote_epoch=0)
    cluster = ClusterMachine.from_saved(state, CLUSTER_SETTINGS, random.Random(1), now_ms=START_MS - 8000)
    cluster.step(Tick(), START_MS - 7900)
    for node in nodes:
        if node.slots != NO_SLOTS and not node.flags & NodeFlag.MYSELF:
            answer_ping(cluster, node, START_MS - 7900)
    for at in range(START_MS - 7800, START_MS + 1, 100):
        cluster.step(Tick(), at)
    assert cluster.ok
    return cluster


def answer_ping(cluster: ClusterMachine, node: SavedNode, now_ms: int) -> None:
    """Make `node` accept its outbound link and answer the ping on it."""
    link = cluster.members[node.id].link
    assert link is not None
    cluster.step(LinkOpened(link.id, "127.0.0.1"), now_ms)
    head = BusHeader(
        node.id,
        node.address.port,
        node.address.bus_port,
        node.flags,
        current_epoch=5,
        config_epoch=node.config_epoch,
        slots=node.slots,
    )
    cluster.step(MessageReceived(link.id, Ping(MessageType.PONG, head)), now_ms)


def make_half_owner() -> Harness:
    """Return a node, ME, that owns the lower half of the slots. OTHER owns the upper half."""
    mine, theirs = ranges_to_bitmap([(0, HALF - 1)]), ranges_to_bitmap([(HALF, 16383)])
    return Harness(
        cluster=restore_machine(
            [
                make_saved_node(ME, 7000, NodeFlag.MYSELF | NodeFlag.PRIMARY, mine, epoch=1),
                make_saved_node(OTHER, 7001, NodeFlag.PRIMARY, theirs, epoch=2),
            ]
        )
    )


def make_replica() -> Harness:
    """Return a node, ME, that replicates OTHER, which owns all slots."""
    everything = ranges_to_bitmap([(0, 16383)])
    return Harness(
        cluster=restore_machine(
            [
                make_saved_node(ME, 7000, NodeFlag.MYSELF | NodeFlag.REPLICA, primary=OTHER, epoch=2),
                make_saved_node(OTHER, 7001, NodeFlag.PRIMARY, everything, epoch=2),
            ]
        )
    )
