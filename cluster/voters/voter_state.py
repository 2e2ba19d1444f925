"""A node's state in the agreement on the voters. `voter_list.py` and `voter_rounds.py` have the rules."""

from msgspec import Struct, field

from hashslot.cluster.synchronous.sync_state import RoundPhase
from hashslot.gossip.ids import NodeId
from hashslot.gossip.sync_status import NO_BALLOT, NO_VOTER_LIST, Ballot, SyncStatus, VoterList


class VoterState(Struct):
    """A node's state in the agreement on the voters. The first two fields are in nodes.conf."""

    current: VoterList = NO_VOTER_LIST
    """Invariant: this node has every sync record that a majority saved under the lists before the previous one."""
    ballot: Ballot = NO_BALLOT
    """The state of the rounds for the next list. Invariant: neither number decreases while `current` stays."""
    taken_ms: int = 0
    """When this node took `current`. 0 once no lease that was renewed under an earlier list can outlast an election."""
    owners: tuple[str, ...] = ()
    """The sorted names of the shards that own slots, or () if this cluster must do without a list."""
    phase: RoundPhase = RoundPhase.IDLE
    asked: int = 0
    """The ballot number of the open round. Invariant: 0 exactly if `phase` is IDLE."""
    answers: dict[NodeId, SyncStatus] = field(default_factory=dict)
    """The statuses that agree with the current phase."""
    due_ms: int = 0
    """When this voter opens a round for the change that it sees. 0 if it sees none."""
    backoff: int = 1
    """The factor for this voter's wait after a lost round. It grows with each loss, until the list changes."""
    abandoned: dict[str, int] = field(default_factory=dict)
    """When an operator gave up each of these listed shards, by forgetting its nodes or by assigning slots without a
    handover. A shard is taken off when its primary answers a later ping."""
    leaves_for: NodeId | None = None
    """The primary that this node will replicate once its own shard, which has lost its last slot, is unlisted."""
    is_stale: bool = True
    """`owners` and the members' `is_listed` must be computed again."""

    def close_round(self) -> None:
        """End this node's attempt to change the voter list, if one is scheduled or in progress, and discard the votes."""
        self.phase = RoundPhase.IDLE
        self.asked = 0
        self.due_ms = 0
        self.answers.clear()
