"""Start Redis and Valkey on a nodes.conf written by hashslot. Its peers never answer, so the configuration stays as
written.
"""

from pathlib import Path

from hashslot.cluster.slotmap import SlotGrant
from hashslot.cluster.slots import ranges_to_bitmap
from hashslot.cluster.startup.saved_state import SavedNode, SavedState, SavedVote
from hashslot.gossip.handover_status import Record
from hashslot.gossip.ids import Address, ClientAddress, NodeId, ShardId
from hashslot.gossip.messages import NodeFlag
from tests.support.processes.servers import ServerProcess, start

ME, PRIMARY, REPLICA = NodeId("a" * 40), NodeId("b" * 40), NodeId("c" * 40)
SHARD, OTHER_SHARD = ShardId("5" * 40), ShardId("6" * 40)


def start_on_nodes_conf(kind: str, directory: Path) -> ServerProcess:
    """Start a server of `kind` in cluster mode in `directory`, using the nodes.conf there if it exists."""
    return start(kind, directory, "--cluster-enabled", "yes", in_place=True)


def state_with_silent_peers() -> SavedState:
    """Return a saved state of three nodes whose peers are unreachable."""
    # Nothing listens on ports 1 to 3, so gossip cannot change the server's configuration.
    return SavedState(
        nodes=(
            SavedNode(
                id=ME,
                address=Address("127.0.0.1", 1, 10001),
                flags=NodeFlag.MYSELF | NodeFlag.PRIMARY,
                shard_id=SHARD,
                config_epoch=7,
                connected=True,
                slots=ranges_to_bitmap([(0, 99), (200, 200)]),
            ),
            SavedNode(
                id=PRIMARY,
                address=Address("127.0.0.1", 2, 10002),
                flags=NodeFlag.PRIMARY,
                shard_id=OTHER_SHARD,
                hostname="two.example",
                human_nodename="two",
                config_epoch=9,
                client_address=ClientAddress("127.0.0.9", port=7777, tls_port=8888),
                slots=ranges_to_bitmap([(300, 16383)]),
            ),
            SavedNode(
                id=REPLICA,
                address=Address("127.0.0.1", 3, 10003),
                flags=NodeFlag.REPLICA,
                shard_id=SHARD,
                primary=ME,
                config_epoch=7,
            ),
        ),
        current_epoch=12,
        last_vote_epoch=11,
        migrating={5: PRIMARY},
        importing={300: PRIMARY},
        handovers=(Record(0, 4, 1, SHARD), Record(7, 7, 2, SHARD), Record(300, 300, 4, OTHER_SHARD)),
        pending_handovers=(Record(9, 9, 2, OTHER_SHARD),),
        imports=(SlotGrant("e" * 40, PRIMARY, ((400, 409),)),),
        votes={PRIMARY: SavedVote(REPLICA, 11)},
    )
