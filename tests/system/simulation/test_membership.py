"""Cluster membership: nodes meet, converge, are forgotten, change address and rejoin."""

from collections.abc import Iterator
from contextlib import contextmanager
from itertools import pairwise
from unittest.mock import patch

import pytest
from msgspec.structs import replace

from hashslot.cluster.events import ClusterError
from hashslot.gossip import cron, handshake
from hashslot.gossip.events import MessageReceived
from hashslot.gossip.ids import ClientAddress
from hashslot.gossip.members import EXTENSIONS, LIGHT_HEADER, NOADDR
from hashslot.gossip.messages import SLOT_COUNT, MessageType
from hashslot.simulation.network import NetworkFaults
from hashslot.simulation.world import BUS_PORT, PORT
from tests.support.checked_world import CheckedWorld
from tests.support.simulated.worlds import (
    are_fully_meshed,
    create_cluster_by_meet,
    get_perceived_state,
    is_seen_by_all_as,
    start_new_nodes,
)


@pytest.mark.parametrize(("count", "seed"), [(3, 1), (3, 2), (6, 3), (20, 4), (50, 5)])
def test_one_meet_per_node_forms_a_full_mesh(count: int, seed: int) -> None:
    world = CheckedWorld(seed, on_the_wire=count <= 6)
    nodes = create_cluster_by_meet(world, count)
    world.run_until(lambda: are_fully_meshed(nodes), 8000, "everyone knows everyone")
    world.run_until(world.has_converged, 3000, "agreement")
    for node in nodes:
        assert sum(member.slot_count for member in node.cluster.members.values()) == SLOT_COUNT
        assert bytes(node.cluster.served_slots).count(1) == node.cluster.myself.slot_count


def test_chained_and_simultaneous_meets_form_a_full_mesh() -> None:
    world = CheckedWorld(11)
    nodes = start_new_nodes(world, 5)
    for first, second in pairwise(nodes):
        first.apply_effects(first.cluster.operations.meet(second.ip, PORT, BUS_PORT, world.now_ms))
        second.apply_effects(second.cluster.operations.meet(first.ip, PORT, BUS_PORT, world.now_ms))
    world.run_until(lambda: are_fully_meshed(nodes), 10_000)


def test_message_is_delivered_as_soon_as_two_nodes_know_each_other() -> None:
    world = CheckedWorld(13)
    first, second = nodes = start_new_nodes(world, 2)
    first.apply_effects(first.cluster.operations.meet(second.ip, PORT, BUS_PORT, world.now_ms))
    while not all(other.id in node.cluster.members for node in nodes for other in nodes):
        world.run(1)
    for node in nodes:
        node.apply_effects(node.cluster.publish([(b"channel", node.name.encode())], False))
    world.run(50)
    assert (first.delivered, second.delivered) == ([second.name.encode()], [first.name.encode()])


def test_unanswered_meet_times_out() -> None:
    world = CheckedWorld(12)
    (node,) = start_new_nodes(world, 1)
    node.apply_effects(node.cluster.operations.meet("10.9.9.9", PORT, BUS_PORT, world.now_ms))
    assert len(node.cluster.members) == 2
    node.apply_effects(node.cluster.operations.meet("10.9.9.9", PORT, BUS_PORT, world.now_ms))
    assert len(node.cluster.members) == 2, "a second MEET during the handshake adds no member"
    world.run(world.timeout_ms + 300)
    assert list(node.cluster.members) == [node.id]


@pytest.mark.parametrize("whose", ["both", "sender of MEET", "receiver of MEET"])
def test_node_that_answers_meet_late_still_joins(whose: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """The node is busy for longer than the node timeout.

    Each side must recover alone, since the other may be Redis or Valkey.
    """
    if whose == "sender of MEET":
        monkeypatch.setattr(cron, "_resend_meet_if_needed", lambda *_: None)
    if whose == "receiver of MEET":
        monkeypatch.setattr(handshake, "on_ping_from_unknown", lambda *_: None)
    world = CheckedWorld(5)
    initiator, busy = start_new_nodes(world, 2)
    world.run(500)
    busy.pause()
    initiator.apply_effects(initiator.cluster.operations.meet(busy.ip, PORT, BUS_PORT, world.now_ms))
    world.run(2 * world.timeout_ms)
    assert len(initiator.cluster.members) == 1, "the handshake was abandoned"
    busy.resume()
    world.run_until(lambda: are_fully_meshed([initiator, busy]), 3 * world.timeout_ms)


def meet(node, other) -> None:
    node.apply_effects(node.cluster.operations.meet(other.ip, PORT, BUS_PORT, node.now_ms))


def forget(node, other) -> None:
    node.apply_effects(node.cluster.operations.forget(other.id, node.now_ms))


@contextmanager
def dropping(node, kind: MessageType, *, closes_link: bool = False) -> Iterator[list[MessageReceived]]:
    """Make `node` ignore the messages of one `kind`, and yield the list of those."""
    gossip, dropped = node.cluster.gossip, []
    receive = gossip._on_message

    def on_message(event: MessageReceived, now_ms: int) -> None:
        if getattr(event.message, "type", None) is not kind:
            receive(event, now_ms)
            return
        dropped.append(event)
        if closes_link:
            gossip.drop_link(gossip.links.get(event.link))

    with patch.object(gossip, "_on_message", on_message):
        yield dropped


def assert_stays_out(world: CheckedWorld, nodes, outcast) -> None:
    """Assert that none of `nodes` lists `outcast` at any time, until well after a ban would have ended."""
    for _ in range(1000):
        world.run(100)
        assert all(outcast.id not in node.cluster.members for node in nodes)


def start_cluster_and_newcomer(seed: int = 1, count: int = 3):
    world = CheckedWorld(seed, timeout_ms=15_000)
    nodes = world.start_planned_cluster(count, 0)
    world.run(1000)
    return world, nodes, *start_new_nodes(world, 1)


def test_meet_that_is_lost_with_its_link_is_repeated_on_the_next_link() -> None:
    """Liveness rule: A MEET is repeated until both sides have completed the handshake: on each new link, after each
    timeout, and after a ban (`gossip/handshake.py`). Otherwise the join is late, or only one of two nodes knows the
    other.
    """
    world, nodes, newcomer = start_cluster_and_newcomer()
    with dropping(nodes[0], MessageType.MEET, closes_link=True) as dropped:
        meet(newcomer, nodes[0])
        world.run_until(lambda: len(dropped) == 1, 100)
    world.run_until(lambda: newcomer.id in nodes[0].cluster.members, 300)
    world.run_until(lambda: are_fully_meshed([*nodes, newcomer]), 5000)


def test_node_joins_although_the_handshake_back_to_it_has_timed_out() -> None:
    """Liveness rule: see `test_meet_that_is_lost_with_its_link_is_repeated_on_the_next_link`.

    The newcomer has seen a connection back and sends no further MEET, so the other node must try again.
    """
    world, (node,), newcomer = start_cluster_and_newcomer(count=1)
    with dropping(node, MessageType.PONG) as dropped:
        meet(newcomer, node)
        world.run(100)
    assert dropped and node.id in newcomer.cluster.members and newcomer.id not in node.cluster.members
    world.run_until(lambda: are_fully_meshed([node, newcomer]), 25_000)


def test_meet_is_repeated_if_its_sender_was_too_busy_for_the_handshake_back(monkeypatch: pytest.MonkeyPatch) -> None:
    """Liveness rule: see `test_meet_that_is_lost_with_its_link_is_repeated_on_the_next_link`.

    The receiver does not try again, like Redis.
    """
    monkeypatch.setattr(handshake, "on_ping_from_unknown", lambda *_: None)
    world, nodes, newcomer = start_cluster_and_newcomer()
    meet(newcomer, nodes[0])
    world.run_until(lambda: len(nodes[0].cluster.members) == 4, 100)
    newcomer.pause()
    world.run(20_000)
    newcomer.resume()
    world.run_until(lambda: are_fully_meshed([*nodes, newcomer]), 20_000)


@pytest.mark.parametrize("age_ms", [0, 10_000])
@pytest.mark.parametrize("initiator", ["newcomer", "member"])
@pytest.mark.parametrize("removal", ["FORGET on all", "FORGET on one", "FORGET and restart", "RESET"])
def test_removal_of_a_node_that_has_just_joined_lasts(removal: str, initiator: str, age_ms: int) -> None:
    """Liveness rule: A MEET is never repeated once the member has connected back, or has banned this node. Otherwise
    FORGET or RESET is undone, and the node cannot leave.
    """
    world, nodes, newcomer = start_cluster_and_newcomer()
    for node in nodes:
        meet(newcomer, node) if initiator == "newcomer" else meet(node, newcomer)
    world.run_until(lambda: are_fully_meshed([*nodes, newcomer]), 5000)
    world.run_until(lambda: all(newcomer.cluster.members[node.id].has_answered for node in nodes), 200)
    world.run(age_ms)
    if removal == "RESET":
        newcomer.apply_effects(newcomer.cluster.operations.reset(False, False, world.now_ms))
        assert_stays_out(world, [newcomer], nodes[0])
        assert len(newcomer.cluster.members) == 1
        return
    for node in nodes[:1] if removal == "FORGET on one" else nodes:
        forget(node, newcomer)
    if removal == "FORGET and restart":
        newcomer.kill()
        newcomer.start()
    world.run_until(lambda: all(newcomer.id not in node.cluster.members for node in nodes), 15_000)
    assert_stays_out(world, nodes, newcomer)


@pytest.mark.parametrize("seed", range(4))
@pytest.mark.parametrize("initiator", ["newcomer", "member"])
def test_node_that_is_forgotten_in_the_middle_of_its_handshake_stays_out(initiator: str, seed: int) -> None:
    world, (node,), newcomer = start_cluster_and_newcomer(seed, count=1)
    meet(newcomer, node) if initiator == "newcomer" else meet(node, newcomer)
    while newcomer.id not in node.cluster.members:
        world.run(1)
    forget(node, newcomer)
    assert_stays_out(world, [node], newcomer)


def test_forget_cancels_a_handshake_with_the_same_node() -> None:
    world, (node,), newcomer = start_cluster_and_newcomer(count=1)
    meet(newcomer, node)
    world.run(100)
    meet(node, newcomer)
    forget(node, newcomer)
    assert_stays_out(world, [node], newcomer)


def test_forget_does_not_cancel_the_meet_of_a_new_node_at_the_same_address() -> None:
    world, (node, old), new = start_cluster_and_newcomer(count=2)
    old.kill()
    new.kill()
    new.ip, old.ip = old.ip, "10.0.7.7"
    new.start()
    meet(node, new)
    forget(node, old)
    world.run_until(lambda: are_fully_meshed([node, new]), 1000)


@pytest.mark.parametrize("removal", ["FORGET", "RESET"])
def test_earlier_meet_that_timed_out_does_not_undo_a_removal(removal: str) -> None:
    world, (node,), newcomer = start_cluster_and_newcomer(count=1)
    with dropping(newcomer, MessageType.MEET):
        meet(node, newcomer)
        world.run(16_000)
    meet(node, newcomer)
    world.run(40_000)
    if removal == "FORGET":
        forget(node, newcomer)
    else:
        node.apply_effects(node.cluster.operations.reset(False, False, world.now_ms))
    assert_stays_out(world, [node], newcomer)


@pytest.mark.parametrize("initiator", ["newcomer", "member"])
@pytest.mark.parametrize(("count", "limit_ms"), [(1, 100), (3, 90_000)])
def test_meet_of_a_forgotten_node_takes_effect_when_no_other_node_bans_it(initiator: str, count: int, limit_ms: int) -> None:
    """Liveness rule: see `test_meet_that_is_lost_with_its_link_is_repeated_on_the_next_link`."""
    world, nodes, newcomer = start_cluster_and_newcomer(count=count)
    meet(newcomer, nodes[0])
    world.run_until(lambda: are_fully_meshed([*nodes, newcomer]), 10_000)
    for node in nodes:
        forget(node, newcomer)
        world.run(400)
    newcomer.apply_effects(newcomer.cluster.operations.reset(False, False, world.now_ms))
    meet(newcomer, nodes[0]) if initiator == "newcomer" else meet(nodes[0], newcomer)
    world.run(limit_ms)
    assert are_fully_meshed([*nodes, newcomer])


def test_ban_that_is_passed_on_ends_no_later_than_the_original() -> None:
    world, nodes, newcomer = start_cluster_and_newcomer()
    meet(newcomer, nodes[0])
    world.run_until(lambda: are_fully_meshed([*nodes, newcomer]), 10_000)
    forget(nodes[0], newcomer)
    world.run(10_000)
    original_ms, *passed_on_ms = (node.cluster.gossip.members.blacklist[newcomer.id] for node in nodes)
    assert max(passed_on_ms) <= original_ms


@pytest.mark.parametrize("delay_ms", [100, 20_000])
def test_second_forget_cancels_the_meet_of_a_forgotten_node(delay_ms: int) -> None:
    world, nodes, newcomer = start_cluster_and_newcomer()
    meet(newcomer, nodes[0])
    world.run_until(lambda: are_fully_meshed([*nodes, newcomer]), 10_000)
    for node in nodes:
        forget(node, newcomer)
    meet(nodes[0], newcomer)
    world.run(delay_ms)
    forget(nodes[0], newcomer)
    assert_stays_out(world, nodes, newcomer)


def test_a_node_that_meets_itself_stays_alone() -> None:
    world = CheckedWorld(13)
    (node,) = start_new_nodes(world, 1)
    node.apply_effects(node.cluster.operations.meet(node.ip, PORT, BUS_PORT, world.now_ms))
    world.run(5000)
    assert list(node.cluster.members) == [node.id]
    assert node.cluster.myself.address.ip == node.ip


def test_one_meet_merges_two_clusters() -> None:
    world = CheckedWorld(14, checks_owners=False)
    left, right = create_cluster_by_meet(world, 3), start_new_nodes(world, 3)
    world.meet(right)
    world.run(3000)
    left[2].apply_effects(left[2].cluster.operations.meet(right[1].ip, PORT, BUS_PORT, world.now_ms))
    world.run_until(lambda: are_fully_meshed(left + right), 10_000)


def test_ping_from_a_non_member_is_answered_but_changes_nothing() -> None:
    """A forgotten node keeps pinging, which does not make it a member again."""
    world = CheckedWorld(15)
    nodes = create_cluster_by_meet(world, 3)
    world.run_until(lambda: are_fully_meshed(nodes) and world.has_converged(), 8000)
    outcast = nodes[2]
    for node in nodes[:2]:
        node.apply_effects(node.cluster.operations.forget(outcast.id, world.now_ms))
    world.run(20_000)
    assert all(outcast.id not in node.cluster.members for node in nodes[:2])
    assert outcast.cluster.members.keys() == {node.id for node in nodes}, "the forgotten node is not notified"


def test_hostnames_shard_ids_and_capabilities_propagate() -> None:
    world = CheckedWorld(16, on_the_wire=True)
    nodes = [
        world.add_node(
            announce_hostname=f"h{index}.example",
            announce_human_nodename=f"node-{index}",
            announce_client_ipv4=f"192.0.2.{index}",
            announce_client_port=8000 + index,
        )
        for index in range(3)
    ]
    for node in nodes:
        node.start()
    world.meet(nodes)

    def has_propagated() -> bool:
        return are_fully_meshed(nodes) and all(
            (seen.hostname, seen.human_nodename, seen.shard_id, seen.client_address)
            == (
                f"h{index}.example",
                f"node-{index}",
                other.cluster.myself.shard_id,
                ClientAddress(f"192.0.2.{index}", port=8000 + index),
            )
            and seen.flags & EXTENSIONS
            and seen.flags & LIGHT_HEADER
            for node in nodes
            for index, other in enumerate(nodes)
            if other is not node
            for seen in [node.cluster.members[other.id]]
        )

    world.run_until(has_propagated, 10_000)
    cluster = nodes[0].cluster
    nodes[0].apply_effects(cluster.reconfigure(replace(cluster.settings, announce_client_port=9000), world.now_ms))
    world.run_until(
        lambda: all(node.cluster.members[nodes[0].id].client_address.port == 9000 for node in nodes), 100
    )  # Peers request the new state at once, not at the next ping.


def test_peers_keep_the_client_address_of_nodes_that_restart() -> None:
    world = CheckedWorld(16, on_the_wire=True)
    nodes = [world.add_node(announce_client_ipv4="192.0.2.1") for _ in range(3)]
    for node in nodes:
        node.start()
    world.meet(nodes)
    world.run(10_000)
    for restarted in (nodes[:1], nodes):
        for node in restarted:
            node.kill()
            node.start()
        for _ in range(2000):
            world.run(1)
            assert {seen.client_address.ipv4 for node in nodes for seen in node.cluster.members.values()} == {"192.0.2.1"}


def test_forget_propagates_and_persists() -> None:
    world = CheckedWorld(17)
    nodes = create_cluster_by_meet(world, 4)
    world.run_until(lambda: are_fully_meshed(nodes) and world.has_converged(), 8000)
    gone, *rest = reversed(nodes)
    gone.kill()
    rest[0].apply_effects(rest[0].cluster.operations.forget(gone.id, world.now_ms))
    world.run_until(
        lambda: all(get_perceived_state(node, gone) == "unknown" for node in rest), 5000, "all have forgotten it"
    )
    world.run(10_000)
    assert all(get_perceived_state(node, gone) == "unknown" for node in rest)
    again = rest[1].cluster.operations.forget(gone.id, world.now_ms)
    assert again == [], "FORGET of a node already forgotten by gossip succeeds, as in Redis 7.2"
    with pytest.raises(ClusterError, match="^ERR Unknown node " + "0" * 40):
        rest[1].cluster.operations.forget("0" * 40, world.now_ms)
    gone.start()
    world.run(30_000)
    assert all(get_perceived_state(node, gone) == "unknown" for node in rest), "the blacklist holds for a minute"


def test_node_that_restarts_at_a_new_address_is_found() -> None:
    world = CheckedWorld(18)
    nodes = world.start_planned_cluster(6, 1)
    world.run_until(world.has_converged, 3000)
    world.run(2000)
    primary = nodes[0]
    replica = next(
        node for node in nodes if node.cluster.myself.primary is not None and node.cluster.myself.primary.id == primary.id
    )
    primary.kill()
    primary.ip = "10.0.7.7"
    world.run(500)
    primary.start()
    world.run_until(
        lambda: all(node.cluster.members[primary.id].address.ip == "10.0.7.7" for node in nodes), 10_000, "the new address"
    )
    assert replica.following == (primary.id, "10.0.7.7"), "replication uses the new address"
    world.run_until(lambda: is_seen_by_all_as(world, primary, "ok") and world.has_converged(), 10_000)


def test_cluster_survives_a_rolling_change_of_all_addresses() -> None:
    """As in a rolling update of pods, each node finds at least one peer that has not moved yet."""
    world = CheckedWorld(19)
    nodes = world.start_planned_cluster(5, 0)
    world.run(3000)
    for index, node in enumerate(nodes):
        node.kill()
        node.ip = f"10.0.8.{index}"
        world.run(300)
        node.start()
        world.run(6000)
    world.run_until(
        lambda: all(node.cluster.members[other.id].address.ip == other.ip for node in nodes for other in nodes), 10_000
    )


def test_new_node_at_a_members_address_is_not_mistaken_for_it() -> None:
    world = CheckedWorld(20)
    nodes = create_cluster_by_meet(world, 4)
    world.run_until(lambda: are_fully_meshed(nodes) and world.has_converged(), 8000)
    gone = nodes[3]
    gone.kill()
    usurper = world.add_node()
    usurper.ip, gone.ip = gone.ip, "10.0.9.9"
    usurper.start()
    world.run_until(lambda: all(node.cluster.members[gone.id].flags & NOADDR for node in nodes[:3]), 5000)
    assert all(usurper.id not in node.cluster.members for node in nodes[:3])
    world.run(1000)
    gone.start()
    world.run_until(
        lambda: (
            is_seen_by_all_as(world, gone, "ok")
            or all(node.cluster.members[gone.id].address.ip == "10.0.9.9" for node in nodes[:3])
        ),
        10_000,
    )


@pytest.mark.parametrize("seed", range(6))
def test_mesh_forms_despite_loss_duplication_and_reordering(seed: int) -> None:
    world = CheckedWorld(300 + seed, timeout_ms=5000)
    world.set_network_faults(NetworkFaults(loss=0.1, duplication=0.1, reorder=0.3, delay_ms=(0, 80)))
    nodes = create_cluster_by_meet(world, 8)
    world.run(20_000)
    world.network.heal()
    world.run_until(lambda: {len(node.cluster.members) for node in nodes} == {8} or _meets_again(world), 40_000)
    world.run_until(world.has_converged, 20_000)


def _meets_again(world: CheckedWorld) -> bool:
    """Repeat CLUSTER MEET on isolated nodes, as an operator would after a handshake times out. Always return False."""
    alone = [node for node in world.nodes if len(node.cluster.members) == 1]
    for node in alone:
        node.apply_effects(node.cluster.operations.meet(world.nodes[0].ip, PORT, BUS_PORT, world.now_ms))
    return False
