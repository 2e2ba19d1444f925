"""A restarted primary reclaims slots that it had granted to a node that has since failed.

Its claim outranks any that the failed node could make, and it accepts writes only after a majority knows of the claim.
The test drives a whole node, without sockets.
"""

from __future__ import annotations

import random

import pytest
from msgspec.structs import replace

from hashslot.cluster.events import LinkOpened, MessageReceived, SendMessage, Tick
from hashslot.cluster.machine import ClusterMachine
from hashslot.cluster.resharding.migration import Stage
from hashslot.cluster.saved_state import SavedNode, SavedState
from hashslot.cluster.slotmap import SlotGrant
from hashslot.cluster.slots import key_slot, ranges_to_bitmap
from hashslot.gossip.ids import Address, NodeId, ShardId
from hashslot.gossip.members import FAIL
from hashslot.gossip.messages import BusHeader, MessageType, NodeFlag, Ping
from hashslot.node.engine.executor import Postponed
from hashslot.node.protocol.resp import OK
from tests.support.harness import CLUSTER_SETTINGS, START_MS, Harness

ME, TARGET, OTHER = (NodeId(letter * 40) for letter in "abc")
RANGES = {ME: (0, 5460), TARGET: (5461, 10922), OTHER: (10923, 16383)}
JOB = "e" * 40
KEY = next(f"k{number}" for number in range(99999) if key_slot(b"k%d" % number) <= 99)
STEP_MS = 100
PARTLY = replace(CLUSTER_SETTINGS, require_full_coverage=False)


def _make_saved_node(index: int, node: NodeId) -> SavedNode:
    flags = NodeFlag.PRIMARY | (NodeFlag.MYSELF if node == ME else NodeFlag.NONE)
    return SavedNode(
        node,
        Address("127.0.0.1", 7000 + index, 17000 + index),
        flags,
        config_epoch=index + 1,
        shard_id=ShardId(node),
        slots=ranges_to_bitmap([RANGES[node]]),
        pong_received_ms=START_MS,
    )


class RestartedSource(Harness):
    """The node ME, restarted from its saved state. OTHER answers every ping; TARGET is down and marked as failed."""

    def __init__(self) -> None:
        members = tuple(_make_saved_node(index, node) for index, node in enumerate(RANGES))
        state = SavedState(members, current_epoch=3, grants=(SlotGrant(JOB, TARGET, ((0, 99),)),))
        self.machine = ClusterMachine.from_saved(state, PARTLY, random.Random(1), now_ms=START_MS)
        super().__init__(cluster=self.machine)
        self.io.apply_effects = self._carry_out  # type: ignore[method-assign]
        self.answers = True
        self.machine.members[TARGET].flags |= FAIL
        self.node.migrations.resume_after_restart()
        self.machine.step(Tick(), START_MS)
        link = self.machine.members[OTHER].link
        assert link is not None
        self.link = link.id
        self._carry_out(self.machine.step(LinkOpened(self.link, "127.0.0.1"), START_MS))

    def _carry_out(self, effects: object) -> None:
        assert isinstance(effects, list)
        for effect in effects:
            is_ping = isinstance(effect, SendMessage) and effect.link == self.link and isinstance(effect.message, Ping)
            if is_ping and self.answers:
                received_epoch = effect.message.header.current_epoch
                head = BusHeader(
                    OTHER,
                    7002,
                    17002,
                    NodeFlag.PRIMARY,
                    current_epoch=max(3, received_epoch),
                    config_epoch=3,
                    slots=ranges_to_bitmap([RANGES[OTHER]]),
                )
                self._carry_out(
                    self.machine.step(MessageReceived(self.link, Ping(MessageType.PONG, head)), self.node.now_ms)
                )
        self.node.migrations.check_ownership()

    def run_for(self, ms: int) -> None:
        """Advance the time by `ms`, running a cluster tick at each step."""
        for _ in range(ms // STEP_MS):
            self.advance(STEP_MS)
            self._carry_out(self.machine.step(Tick(), self.node.now_ms))
            self.node.migrations.tick()


def test_slots_granted_to_a_failed_node_are_reclaimed_with_a_higher_epoch() -> None:
    redis = RestartedSource()
    (job,) = redis.node.migrations.jobs
    assert job.stage is Stage.FAILOVER_GRANTED and redis.node.migrations.paused_slots.keys() == set(range(100))
    with pytest.raises(Postponed):
        redis.run("SET", KEY, "v")
    reach = redis.machine.current_epoch + len(RANGES) + 1
    redis.answers = False
    redis.run_for(3000)
    assert job.stage is Stage.FAILOVER_GRANTED, "a majority may know that the target has taken over"
    assert redis.machine.myself.config_epoch == 1
    redis.answers = True
    redis.run_for(4000)
    assert job.stage is Stage.FAILED and not redis.machine.slotmap.grants and not redis.node.migrations.paused_slots
    assert redis.machine.myself.config_epoch > reach, "any epoch that the target could have claimed is lower"
    assert redis.machine.slotmap.owner_of(0) == ME
    assert redis.machine.saved_state().grants == ()
    assert redis.run("SET", KEY, "v") == OK
