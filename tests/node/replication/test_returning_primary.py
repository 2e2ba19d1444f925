"""A killed primary restarts with its AOF while its replica, which has missed many writes, resumes from a suspension.

The node timeout is 2 s. The voters keep a primary flagged as FAIL for a while after it has answered, but its lease
stops their votes.
"""

import pytest

from hashslot.gossip.ids import NodeId
from hashslot.node.protocol.errors import CommandError
from tests.support.fakes.machines import ME, D
from tests.support.simulated.shards import PORTS, Shards
from tests.support.simulated.world import WorldNode

KEY = "b"
"""In slot 3300, which ME owns and D replicates."""
WRITES = 50


class LaggingReplica(Shards):
    """D has been suspended during 5 s of large writes, more than its socket holds. Then ME has been killed."""

    load_ms = 0

    def __init__(self) -> None:
        super().__init__(appendonly="yes", appendfsync="always")
        self.until(lambda: self.read_length(ME) == 0)
        self.nodes[ME].run("SET", f"{{{KEY}}}replicated", 1)
        self.settle()
        self.advance(1000)
        self.nodes[D].loop.suspend()
        for length in range(1, WRITES + 1):
            assert self.pipeline(ME, f"RPUSH {KEY} {'x' * 20_000}") == [length]
            self.advance(5000 // WRITES)
        self.nodes[ME].loop.close()

    def create_node(self, port: int, settings: dict[str, str]) -> WorldNode:
        member = super().create_node(port, settings)
        member.io.load_delay_s = self.load_ms / 1000
        return member

    def restart_primary(self, load_ms: int) -> None:
        self.load_ms = load_ms
        self.nodes[ME] = self.node(PORTS[ME], **self.nodes[ME].settings)

    def read_length(self, node_id: NodeId) -> int | None:
        """Return the length of the list, or None if the node does not serve it."""
        try:
            return self.query(node_id, "LLEN", KEY)
        except CommandError:
            return None

    def wait_for_owner(self) -> NodeId:
        """Return the node that serves the list once the other has synced with it."""
        self.until(lambda: any(self.nodes[each].node.replication.is_replica for each in (ME, D)))
        self.settle(30_000)
        owner = ME if self.nodes[D].info("role") == "slave" else D
        self.until(lambda: self.read_length(owner) is not None, 30_000)
        return owner


@pytest.mark.parametrize(
    ("restart_ms", "resume_ms", "load_ms"),
    [
        pytest.param(500, 0, 6000, id="replica first, and a load that outlasts the timeout"),
        pytest.param(1950, 0, 1000, id="primary just before it is flagged"),
        pytest.param(3000, 3100, 0, id="flagged primary that has loaded"),
        pytest.param(3000, 3100, 6000, id="flagged primary that still loads"),
        pytest.param(3000, 8000, 1000, id="replica long after"),
    ],
)
def test_primary_that_is_back_before_the_vote_keeps_its_writes(restart_ms: int, resume_ms: int, load_ms: int) -> None:
    world = LaggingReplica()
    world.later(resume_ms, world.nodes[D].loop.resume)
    world.advance(restart_ms)
    world.restart_primary(load_ms)
    assert world.wait_for_owner() == ME
    world.advance(5000)  # The replica stands for election until the FAIL flag is cleared.
    assert world.read_length(ME) == WRITES


def test_primary_that_is_back_after_the_vote_follows_its_successor() -> None:
    world = LaggingReplica()
    world.nodes[D].loop.resume()
    world.until(lambda: world.read_length(D) is not None, 30_000)
    length = world.read_length(D)
    world.restart_primary(0)
    assert world.wait_for_owner() == D
    assert world.read_length(D) == length < WRITES
