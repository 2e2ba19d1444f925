"""A simulated cluster that checks safety invariants before each message is sent and after each step of any node."""

from typing import ClassVar

from hashslot.cluster.slotmap import bits_to_slots
from hashslot.cluster.startup.saved_state import SavedState
from hashslot.gossip.ids import NodeId
from hashslot.gossip.messages import FailoverAuthAck, LightPublish, Message
from hashslot.simulation import world
from hashslot.simulation.nodes import SimNode


class CheckedWorld(world.World):
    """A world that checks invariants.

    `checks_owners` enables the check that no two nodes own a slot in the same epoch, which is expensive in large
    clusters.
    """

    instances: ClassVar[list[CheckedWorld]] = []
    """The worlds that the current test has created, for its failure report."""

    def __init__(self, seed: int, *, timeout_ms: int = 2000, on_the_wire: bool = False, checks_owners: bool = True) -> None:
        super().__init__(seed, timeout_ms=timeout_ms, on_the_wire=on_the_wire)
        self.checks_owners = checks_owners
        self.votes: dict[tuple[str, int], NodeId] = {}
        """(voter, epoch) -> the candidate that got the vote."""
        self.highest: dict[str, tuple[int, int]] = {}
        """By host, the highest current epoch and config epoch that it has reached."""
        self._saved_epochs: dict[str, tuple[SavedState, int]] = {}
        """By host, its last saved state and its own config epoch in that state, as a cache."""
        self._claims: dict[str, tuple[int, int]] = {}
        self._owned: dict[int, dict[str, int]] = {}
        """Epoch -> host -> the bitmap of all slots that the host has ever owned in that epoch."""
        self._checked: dict[str, tuple[object, ...]] = {}
        """By host, the state that was checked at its last step."""
        self.before_send = self.check_message
        self.after_step = self.check
        self.instances.append(self)

    def check_message(self, node: SimNode, link: int, message: Message) -> None:
        """Check that `message` advertises no epoch that the sender has not saved, and is not a second vote."""
        if isinstance(message, LightPublish):
            return
        saved, header = node.saved, message.header
        assert saved is not None, f"{node.name} sends a message before it has saved any state, {self}"
        assert saved.current_epoch >= header.current_epoch, f"{node.name} advertises an epoch before it is saved, {self}"
        if isinstance(message, FailoverAuthAck):
            assert saved.last_vote_epoch >= header.current_epoch, f"{node.name} votes before it is saved, {self}"
            self._check_vote(node, link, header.current_epoch)
        if node.cluster.myself.is_primary:
            known = self._saved_epochs.get(node.name)
            if known is None or known[0] is not saved:
                (own,) = [saved_node for saved_node in saved.nodes if saved_node.id == header.sender]
                known = self._saved_epochs[node.name] = (saved, own.config_epoch)
            assert known[1] >= header.config_epoch, f"{node.name} advertises its epoch before it is saved, {self}"

    def _check_vote(self, node: SimNode, link: int, epoch: int) -> None:
        """Check that `node` votes for only one candidate in `epoch`, even across crashes."""
        candidate = node.cluster.member_of_link(link)
        assert candidate is not None
        before = self.votes.get((node.name, epoch), candidate.id)  # A candidate may be sent its vote again.
        assert before == candidate.id, f"{node.name} votes twice in epoch {epoch}, {self}"
        self.votes[node.name, epoch] = candidate.id

    def check(self, node: SimNode) -> None:
        """Check after a step that the node's epochs have not decreased, its slot map is consistent, and no slot has two
        owners.
        """
        cluster, name = node.cluster, node.name
        myself = cluster.myself
        state = (cluster, cluster.current_epoch, myself.config_epoch, myself.flags, cluster.slotmap.version)
        if state == self._checked.get(name):
            return
        highest = self.highest.get(name, (0, 0))
        assert cluster.current_epoch >= highest[0], f"current epoch of {name} decreased, {self}"
        assert myself.config_epoch >= highest[1] or myself.is_replica, f"{name}'s epoch decreased, {self}"
        self.highest[name] = (max(cluster.current_epoch, highest[0]), max(myself.config_epoch, highest[1]))
        bits = cluster.slotmap.bits(myself.id)
        assert myself.slot_count == bits.bit_count()
        assert not (bits and myself.is_replica), f"replica {name} owns slots, {self}"
        claim = (bits, myself.config_epoch)
        if self.checks_owners and self._claims.get(name) != claim:
            self._claims[name] = claim
            self._check_owners(node)
        self._checked[name] = state

    def forget(self, host: SimNode) -> None:
        """Forget what was recorded about `host`, which has lost its disk and may restart with any epoch."""
        self.highest.pop(host.name, None)
        self._claims.pop(host.name, None)
        self._checked.pop(host.name, None)

    def _check_owners(self, node: SimNode) -> None:
        bits, epoch = self._claims[node.name]
        owned = self._owned.setdefault(epoch, {})
        owned[node.name] = owned.get(node.name, 0) | bits
        for name, others in owned.items():
            both = bits_to_slots(owned[node.name] & others) if name != node.name else ()
            assert not both, f"{node.name} and {name} have owned {both[:5]} in epoch {epoch}, {self}"
        for name, (others_bits, others_epoch) in self._claims.items():
            if name != node.name and others_epoch == epoch:
                both = bits_to_slots(bits & others_bits)
                assert not both, f"{node.name} and {name} own {both[:5]} in epoch {epoch}, {self}"
