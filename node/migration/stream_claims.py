"""Put a primary's new slots into its replication stream, ahead of the writes to them. No I/O.

A replica gets keys from the stream, and the owners of slots from the cluster bus, which can be late. A replica that has
keys of a slot that it still assigns to another shard would take them for strays (`slot_cleaner.py`). So a primary repeats
in its stream what the bus says about each slot that it gains: the record, and its claim.

The command is `REPLCONF GETACK * CLAIM node-id config-epoch records`. Other servers see a plain GETACK.
"""

from collections.abc import Sequence

from hashslot.cluster.ownership.numbers import records_to_bits
from hashslot.gossip.fields import CodecError
from hashslot.gossip.handover_status import HandoverStatus, Record, decode_handover_status, encode_handover_status
from hashslot.gossip.ids import NodeId
from hashslot.node.migration.slot_cleaner import SlotCleaner
from hashslot.node.protocol.registry import Args
from hashslot.node.replication.state import Replication
from hashslot.node.state.core import NodeCore
from hashslot.node.text.numbers import parse_int

CLAIM_OPTION = b"CLAIM"


class StreamClaims:
    """Sends the claims on a primary, and applies them on a replica."""

    def __init__(self, core: NodeCore, replication: Replication, cleaner: SlotCleaner) -> None:
        """Create the tracker that notifies replicas, through the replication stream, of the slots that their shard gains.

        The slots that nodes.conf already assigns to the shard do not count as gains.
        """
        self._core, self._replication, self._cleaner = core, replication, cleaner
        self._known_bits = self._get_shard_bits()
        """The bitmask of the shard's slots at the last call of `propagate_gains` that could act."""
        self._is_new_primary = True
        """This node has not acted as a primary since it started or was promoted. It may know more than its stream says."""

    def _get_shard_bits(self) -> int:
        """Return the bitmask of the slots of this node's shard."""
        cluster = self._core.cluster
        return 0 if cluster is None else cluster.slotmap.bits(cluster.shard_primary(cluster.myself).id)

    def propagate_gains(self, *, ignores_pause: bool = False) -> None:
        """Notify the replicas, through the replication stream, of the slots that this primary has newly gained.

        While nothing may be added to the stream, this is left to a later call. There are no writes meanwhile either. A
        caller that is about to add to the stream despite a failover's pause passes `ignores_pause`.
        """
        cluster, replication = self._core.cluster, self._replication
        if cluster is None:
            return
        bits = self._get_shard_bits()
        if cluster.myself.is_replica or replication.is_replica:
            self._known_bits, self._is_new_primary = bits, True
            return
        if replication.is_unconfirmed or (replication.is_stream_frozen and not ignores_pause):
            return
        gained, self._known_bits = bits & ~self._known_bits, bits
        if self._is_new_primary:
            self._is_new_primary = False
            self._propagate(self.build_claim_to_moved_slots())
        if gained:
            self._propagate(self._build_claim(cluster.handovers.table.select(gained)))

    def build_claim_to_moved_slots(self) -> Args:
        """Return the arguments with which this primary announces to its replicas the slots that it got by a handover.

        They follow `REPLCONF GETACK * CLAIM`. Returns [] if none of its slots has a handover number.
        """
        assert self._core.cluster is not None
        records = self._core.cluster.handovers.table.select(self._get_shard_bits())
        return self._build_claim([record for record in records if record.number])

    def _build_claim(self, records: Sequence[Record]) -> Args:
        """Return the arguments with which this primary notifies its replicas that it owns the slots of `records`.

        They follow the CLAIM token: its node ID, its config epoch and the encoded records. Returns [] without `records`.
        """
        cluster = self._core.cluster
        assert cluster is not None
        if not records:
            return []
        status = HandoverStatus(records=tuple(record._replace(shard=cluster.shard_name) for record in records))
        return [cluster.myself.id.encode(), b"%d" % cluster.myself.config_epoch, encode_handover_status(status)]

    def _propagate(self, claim: Args) -> None:
        """Send this primary's `claim` to new slots as `REPLCONF GETACK * CLAIM ...`, if any replica understands that."""
        cluster, replication = self._core.cluster, self._replication
        assert cluster is not None
        if claim and replication.is_feeding and not all(replica.lacks_numbers for replica in cluster.myself.replicas):
            replication.feed_control([b"REPLCONF", b"GETACK", b"*", CLAIM_OPTION, *claim])  # Ahead of a running transaction.
            replication.flush()

    def apply_claim(self, args: Args) -> None:
        """On a replica, record and save that its primary has gained slots, as announced in the replication stream.

        `args` are the last three arguments of `REPLCONF GETACK * CLAIM node-id config-epoch records`. Malformed ones are
        ignored.
        """
        cluster, io = self._core.cluster, self._core.io
        if cluster is None or len(args) != 3 or (epoch := parse_int(args[1])) is None:
            return
        try:
            records = decode_handover_status(args[2]).records
        except CodecError:
            return
        claimant = NodeId(args[0].decode("latin-1"))
        io.run_cluster(lambda now_ms: cluster.operations.apply_replicated_claim(claimant, epoch, records, now_ms))
        # The claim may have lost to a higher epoch. The keys that follow it are still not the ones that were handed over.
        self._cleaner.custody.forget_handovers(records_to_bits(cluster.handovers.table.list_current(records)))
