"""Compare bus traffic with the readable transcripts in `transcripts/`, so that any protocol change shows up in review.

Set HASHSLOT_WRITE_TRANSCRIPTS=1 to regenerate them. Each scenario's docstring is the first line of its file.
"""

import os
from collections.abc import Callable
from pathlib import Path

import pytest

from hashslot.gossip.messages import SLOT_COUNT
from hashslot.simulation.network import NetworkFaults
from hashslot.simulation.world import BUS_PORT, PORT
from tests.gossip.transcript import Transcript
from tests.support.checked_world import CheckedWorld
from tests.support.simulated.worlds import are_fully_meshed, is_seen_by_all_as, start_new_nodes

TRANSCRIPT_DIR = Path(__file__).parent / "transcripts"


def _world(seed: int) -> CheckedWorld:
    """Return a simulated world with a fixed network delay of 1 ms."""
    world = CheckedWorld(seed)
    world.set_network_faults(NetworkFaults(delay_ms=(1, 1)))
    return world


def handshake() -> Transcript:
    """A meets B; neither knows any other node."""
    world = _world(1)
    nodes = start_new_nodes(world, 2)
    transcript = Transcript(world, "AB")
    transcript.narrate("A and B are alone; A receives CLUSTER MEET for B")
    nodes[0].apply_effects(nodes[0].cluster.operations.meet(nodes[1].ip, PORT, BUS_PORT, world.now_ms))
    world.run_until(lambda: are_fully_meshed(nodes), 2000)
    transcript.narrate("both know each other")
    return transcript


def introduction() -> Transcript:
    """A knows B; C meets B; A and C discover each other through gossip."""
    world = _world(2)
    a, b, c = nodes = start_new_nodes(world, 3)
    transcript = Transcript(world, "ABC")
    transcript.muted = True
    world.meet([b, a])
    world.run(1500)
    transcript.muted = False
    transcript.narrate("A and B know each other; C receives CLUSTER MEET for B")
    c.apply_effects(c.cluster.operations.meet(b.ip, PORT, BUS_PORT, world.now_ms))
    world.run_until(lambda: are_fully_meshed(nodes), 4000)
    transcript.narrate("all nodes know each other")
    return transcript


def nobody_there() -> Transcript:
    """A meets a host that is down."""
    world = _world(3)
    a = world.add_node()
    world.add_node()
    a.start()
    transcript = Transcript(world, "AB")
    transcript.narrate("B is down; A receives CLUSTER MEET for it")
    a.apply_effects(a.cluster.operations.meet(world.nodes[1].ip, PORT, BUS_PORT, world.now_ms))
    world.run(400)
    transcript.narrate("A retries until the handshake expires after the node timeout")
    transcript.muted = True
    world.run(1500)
    transcript.muted = False
    world.run(400)
    assert len(a.cluster.members) == 1
    transcript.narrate("A is alone again")
    return transcript


def collision() -> Transcript:
    """Two primaries with the same config epoch meet."""
    world = _world(4)
    nodes = start_new_nodes(world, 2)
    nodes[0].apply_effects(nodes[0].cluster.operations.add_slots(range(8192), world.now_ms))
    nodes[1].apply_effects(nodes[1].cluster.operations.add_slots(range(8192, SLOT_COUNT), world.now_ms))
    transcript = Transcript(world, "AB")
    transcript.narrate(f"A and B both have config epoch 0; {'A' if nodes[0].id < nodes[1].id else 'B'} has the smaller id")
    nodes[0].apply_effects(nodes[0].cluster.operations.meet(nodes[1].ip, PORT, BUS_PORT, world.now_ms))
    world.run_until(world.has_converged, 3000)
    transcript.narrate("their config epochs now differ")
    return transcript


def failure() -> Transcript:
    """One of four primaries dies and comes back. Pings and attempts to connect are left out."""
    world = _world(5)
    nodes = world.start_planned_cluster(4, 0)
    transcript = Transcript(world, "ABCD", quiet=True)
    transcript.muted = True
    world.run(3000)
    transcript.muted = False
    transcript.narrate("A, B, C and D own a quarter of the slots each; the node timeout is 2000 ms; D dies")
    nodes[3].kill()
    world.run_until(lambda: is_seen_by_all_as(world, nodes[3], "fail"), 6000)
    transcript.narrate("all other nodes have marked D as failed")
    transcript.muted = True
    world.run(2000)
    transcript.muted = False
    transcript.narrate("two seconds later D restarts at the same address")
    nodes[3].start()
    world.run_until(lambda: is_seen_by_all_as(world, nodes[3], "ok") and world.has_converged(), 8000)
    transcript.narrate("the cluster has recovered")
    return transcript


@pytest.mark.parametrize("scenario", [handshake, introduction, nobody_there, collision, failure])
def test_transcript_matches_the_stored_file(scenario: Callable[[], Transcript]) -> None:
    path = TRANSCRIPT_DIR / f"{scenario.__name__}.txt"
    text = f"{scenario.__doc__}\n\n{scenario().text()}"
    if os.environ.get("HASHSLOT_WRITE_TRANSCRIPTS"):
        path.write_text(text)
    assert text == path.read_text()
