"""The election rules: who gets a vote, which votes count, when a replica requests them, and CLUSTER FAILOVER."""

from collections.abc import Callable
from random import Random

import pytest
from msgspec.structs import replace

from hashslot.cluster import roles
from hashslot.cluster.events import (
    ClusterError,
    Effect,
    Level,
    Log,
    MessageReceived,
    PauseWrites,
    Persist,
    ResumeWrites,
    SendMessage,
    Tick,
)
from hashslot.cluster.failover import elections, lease, manual_failover, restarts, succession, voting
from hashslot.cluster.failover.elections import DELAY_MS, JITTER_MS, RANK_DELAY_MS
from hashslot.cluster.failover.failover_state import DataOrigin, ElectionStage, ReplicationLinkState, Vote
from hashslot.cluster.failover.manual_failover import OUTCOME_WAIT_MS, FailoverMode
from hashslot.cluster.failover.restarts import max_wait_ms
from hashslot.cluster.machine import ClusterMachine
from hashslot.cluster.startup.nodes_conf import format_nodes_conf, parse_nodes_conf
from hashslot.gossip.cron import TICK_MS
from hashslot.gossip.ids import NodeId
from hashslot.gossip.members import FAIL, NOFAILOVER, PFAIL, BusLink, Member
from hashslot.gossip.messages import (
    SLOT_COUNT,
    BusHeader,
    FailoverAuthAck,
    FailoverAuthRequest,
    MessageFlag,
    MessageType,
    MfStart,
    NodeFlag,
    Ping,
)
from tests.support.fakes.machines import (
    ME,
    NO_SLOTS,
    NOW,
    SETTINGS,
    B,
    C,
    D,
    InboundPeer,
    OutboundPeer,
    header,
    make_saved_state,
    ping,
    primary,
    replica,
    slots_to_bitmap,
    three_shard_machine,
)  # fmt: skip

E = NodeId("e" * 40)
T = SETTINGS.node_timeout_ms


def make_voter(*more_nodes, **settings: object) -> ClusterMachine:
    """Return the machine of the voter ME. ME, B and C own a third each; B has failed, and D and E are its replicas."""
    nodes = primary(ME, 1, NodeFlag.MYSELF), primary(B, 2), primary(C, 3), replica(D, B), replica(E, B)
    state = make_saved_state(*nodes, *more_nodes)
    cluster = ClusterMachine.from_saved(state, replace(SETTINGS, **settings), Random(1), now_ms=NOW)  # type: ignore[arg-type]
    mark_failed(cluster, B)
    for node in (D, E):
        member = cluster.members[node]
        member.data_received_ms = member.offset_updated_ms = NOW
        member.offset = 100
    finish(cluster)
    return cluster


def make_candidate(**settings: object) -> ClusterMachine:
    """Return the machine of the replica ME. ME and D replicate B, and C is another voter."""
    state = make_saved_state(primary(B, 2), primary(C, 3), replica(ME, B, NodeFlag.MYSELF), replica(D, B))
    cluster = ClusterMachine.from_saved(state, replace(SETTINGS, **settings), Random(1), now_ms=NOW)  # type: ignore[arg-type]
    cluster.offset = 100
    cluster.replication_link = ReplicationLinkState(connected=False, last_io_ms=NOW)
    cluster.history.origin = DataOrigin.LIVE
    for member in cluster.members.values():
        if member is not cluster.myself:
            member.link = BusLink(cluster.new_link_id(), False, NOW, member, opened=True)
            cluster.gossip.links[member.link.id] = member.link
    finish(cluster)
    return cluster


def mark_failed(cluster: ClusterMachine, node: NodeId, since_ms: int = NOW) -> None:
    """Mark `node` as failed since `since_ms`, with no lease from this node."""
    member = cluster.members[node]
    member.flags |= FAIL
    member.fail_since_ms = since_ms
    member.last_pong_sent_ms = 0


def finish(cluster: ClusterMachine) -> list[Effect]:
    """End the current step and return its effects."""
    return cluster.outbox.finish()


def request_header(of: NodeId, cluster: ClusterMachine, **fields: object) -> BusHeader:
    """Return the header of a vote request from `of`, a replica of B, in the current epoch."""
    return header(
        of,
        2,
        **{  # type: ignore[arg-type]
            "flags": NodeFlag.REPLICA,
            "primary": B,
            "current_epoch": cluster.current_epoch,
            "offset": 100,
            "slots": cluster.slotmap.bitmap(B),
            **fields,
        },
    )


def request_vote(
    cluster: ClusterMachine, of: NodeId, now_ms: int = NOW, new_epoch: bool = True, alone: bool = False, **fields: object
) -> tuple[bool, str]:
    """Deliver a vote request from `of`, and return whether it was granted and the log line.

    `new_epoch` increments the current epoch first, as `epochs.update_epoch_and_offset` would. If `alone` is true, no
    majority has answered the voter.
    """
    cluster.current_epoch += new_epoch
    if not alone:
        cluster.members[C].acked_ping_ms = now_ms
    link = BusLink(cluster.new_link_id(), True, NOW, opened=True)
    voting.on_vote_request(cluster, cluster.members[of], request_header(of, cluster, **fields), link, now_ms)
    effects = finish(cluster)
    granted = [
        effect for effect in effects if isinstance(effect, SendMessage) and isinstance(effect.message, FailoverAuthAck)
    ]
    lines = [effect.text for effect in effects if isinstance(effect, Log)]
    if granted:
        assert isinstance(effects[0], Persist), "a vote is on disk before it is sent"
        assert cluster.saved_state().last_vote_epoch == cluster.current_epoch
    else:
        assert not any(isinstance(effect, Persist) for effect in effects)
    return bool(granted), lines[0] if lines else ""


def test_vote_is_saved_before_it_is_sent() -> None:
    granted, line = request_vote(make_voter(), D)
    assert granted and line == f"Failover auth granted to {D} () for epoch 4"


def test_vote_is_denied_if_the_request_names_a_different_primary() -> None:
    """Safety rule: A vote request must name the primary that the voter knows. Otherwise the wrong primary's lease is
    checked.
    """
    granted, line = request_vote(make_voter(), D, primary=C)
    assert not granted and "names a different master" in line


def test_vote_is_denied_while_the_primary_may_hold_a_lease_from_this_voter() -> None:
    """Safety rule: No vote within `T` of answering the primary. Otherwise it still serves beside its successor.

    Other nodes' reports can add up to a FAIL while this voter reaches the primary. Found by partition fault run 6.
    """
    cluster = make_voter()
    failed = cluster.members[B]
    failed.last_pong_sent_ms = NOW - T + 10
    granted, line = request_vote(cluster, D)
    assert not granted and line.endswith(f"its master may hold a lease (this node answered it {T - 10} milliseconds ago)")
    assert request_vote(cluster, D, NOW + 20)[0]


def make_voter_after_vote() -> tuple[ClusterMachine, Callable[[int], int]]:
    """Return a voter that has voted for D to replace B in epoch 4, and a function that pings as B and counts the PONGs."""
    cluster = make_voter()
    assert request_vote(cluster, D)[0]
    failed = cluster.members[B]
    link = BusLink(cluster.new_link_id(), True, NOW, failed, opened=True)
    cluster.gossip.links[link.id] = failed.inbound_link = link

    def answers(now_ms: int, epoch: int = 2) -> int:
        ping = Ping(MessageType.PING, header(B, epoch, slots=cluster.slotmap.bitmap(B)))
        effects = cluster.step(MessageReceived(link.id, ping), now_ms)
        return sum(isinstance(effect, SendMessage) and effect.link == link.id for effect in effects)

    return cluster, answers


def deliver_pong(cluster: ClusterMachine, node: NodeId, asked_ms: int, now_ms: int, **fields: object) -> None:
    """Deliver a verified PONG from `node` that answers a ping sent at `asked_ms`."""
    member = cluster.members[node]
    link = BusLink(cluster.new_link_id(), False, asked_ms, member, opened=True, pending_pings=[asked_ms])
    cluster.gossip.links[link.id] = member.link = link
    cluster.step(MessageReceived(link.id, Ping(MessageType.PONG, request_header(node, cluster, **fields))), now_ms)


def test_vote_blocks_the_old_primary_until_the_candidate_cannot_have_won() -> None:
    """The winner was suspended before any node knew of it, and the old primary came back. Found by fault run 700359."""
    cluster, answers = make_voter_after_vote()
    assert not answers(NOW + 30) and not answers(NOW + 3 * T), (
        "an answer would let the primary believe that it still has a majority"
    )
    deliver_pong(cluster, D, NOW + T, NOW + 3 * T)
    assert not answers(NOW + 3 * T), "the replica may still have won after it was asked"
    deliver_pong(cluster, D, NOW + T + 1, NOW + 3 * T)
    assert answers(NOW + 3 * T) == 1 and cluster.members[B].last_pong_sent_ms == NOW + 3 * T


def test_vote_binds_until_its_restarted_candidate_has_given_up_that_election() -> None:
    """Safety rule: A candidate's report that it no longer stands ends only the votes of epochs that it has reached.
    Otherwise a message from before the election frees the primary.
    """
    cluster, answers = make_voter_after_vote()
    epoch = cluster.votes[B].epoch
    deliver_pong(cluster, D, NOW + 1, NOW + 2, current_epoch=epoch - 1, message_flags=MessageFlag.NOT_STANDING)
    assert not answers(NOW + 2), "the replica sent that before it stood"
    deliver_pong(cluster, D, NOW + 3, NOW + 4, current_epoch=epoch, message_flags=MessageFlag.NONE)
    assert not answers(NOW + 4), "the replica is still standing"
    deliver_pong(cluster, D, NOW + 5, NOW + 6, current_epoch=epoch, message_flags=MessageFlag.NOT_STANDING)
    assert answers(NOW + 6)


def test_ping_left_unanswered_after_a_vote_is_answered_later() -> None:
    """Otherwise the primary would consider the voter dead for as long as the connection lasts."""
    cluster, answers = make_voter_after_vote()
    assert not answers(NOW + 30)
    link = cluster.members[B].inbound_link
    assert link is not None and link.pongs_owed == 1
    deliver_pong(cluster, D, NOW + 2 * T, NOW + 2 * T)
    assert not link.pongs_owed


def test_vote_stops_blocking_the_old_primary_after_the_maximum_wait() -> None:
    """Liveness rule: Without a hidden majority, or once its candidate is forgotten, a vote binds for at most 4 `T` + 5 s.
    Otherwise a candidate that vanishes blocks its primary.
    """
    cluster, answers = make_voter_after_vote()
    longest_ms = max_wait_ms(T)
    assert not answers(NOW + longest_ms - 1)
    deliver_pong(cluster, C, NOW + longest_ms - 1, NOW + longest_ms - 1)  # The candidate is alone, if it is alive.
    cluster.step(Tick(), NOW + longest_ms)
    assert answers(NOW + longest_ms) == 1


@pytest.mark.parametrize("known_to_follow", [C, B], ids=["known", "moved unnoticed"])
def test_promoted_replica_inherits_the_votes_of_its_primary(known_to_follow: NodeId) -> None:
    """Safety rule: A promoted replica is bound by its primary's votes. Otherwise the old primary serves again
    beside an unnoticed successor, after the voter fails over.

    ME replicates B and sees D request votes to replace C, which B may have granted.
    """
    state = make_saved_state(primary(B, 2), primary(C, 3), replica(ME, B, NodeFlag.MYSELF), replica(D, known_to_follow))
    for knows in (False, True):
        cluster = ClusterMachine.from_saved(state, SETTINGS, Random(1), now_ms=NOW)
        link = BusLink(cluster.new_link_id(), True, NOW, opened=True)
        request = request_header(D, cluster, primary=C, current_epoch=4)
        voting.on_vote_request(cluster, cluster.members[D], request, link, NOW)
        assert not cluster.members[C].lease_blocked_until_ms and not cluster.votes, "a node that cannot vote records no vote"
        if knows:
            cluster.members[D].acked_ping_ms = NOW + T + 1  # D was still a replica after its votes had expired.
        cluster.election.voters.update((B, C))
        elections.promote(cluster, cluster.members[B], NOW + 10)
        assert cluster.members[C].lease_blocked_until_ms == (0 if knows else NOW + 10 + max_wait_ms(T))


def test_a_vote_binds_across_a_restart() -> None:
    """Safety rule: A voter does not answer the primary until the outcome of its vote is known, even after a restart.
    Otherwise the primary serves again after an unnoticed successor.

    Found by fault run 700165.
    """
    cluster, _ = make_voter_after_vote()
    text = format_nodes_conf(cluster.saved_state())
    again = ClusterMachine.from_saved(parse_nodes_conf(text), SETTINGS, Random(2), now_ms=NOW + 5)
    assert again.members[B].lease_blocked_until_ms == NOW + 5 + max_wait_ms(T)
    deliver_pong(again, D, NOW, NOW + 9, primary=None, flags=NodeFlag.PRIMARY, config_epoch=4)
    assert not again.members[B].lease_blocked_until_ms and not again.saved_state().votes, "the replica has won"


def test_a_node_that_is_reset_remembers_no_vote() -> None:
    """The node has a new ID and knows no other node."""
    cluster, _ = make_voter_after_vote()
    voting.block_lease(cluster, cluster.myself, NOW)
    cluster.votes[ME] = cluster.votes[B]
    cluster.operations.reset(True, False, NOW)
    assert not cluster.saved_state().votes and not cluster.myself.lease_blocked_until_ms


def test_a_primary_with_a_greater_epoch_than_the_vote_is_answered_again() -> None:
    cluster, answers = make_voter_after_vote()
    cluster.members[D].last_pong_sent_ms = NOW + 50
    deliver_pong(cluster, B, NOW + 60, NOW + 60, primary=None, flags=NodeFlag.PRIMARY, config_epoch=5, current_epoch=5)
    assert not answers(NOW + 49 + T, 5), "the replica may base a lease on the last answer"
    voting.tick(cluster, NOW + 50 + T)
    assert answers(NOW + 50 + T, 5)


def test_answers_of_a_possibly_replaced_primary_do_not_count_toward_the_lease() -> None:
    cluster, _ = make_voter_after_vote()
    cluster.members[B].acked_ping_ms, cluster.members[C].acked_ping_ms = NOW + 10, 0
    assert not lease.majority_acked_ms(cluster)
    cluster.members[C].acked_ping_ms = NOW + 5
    assert lease.majority_acked_ms(cluster) == NOW + 5


def test_vote_against_a_restarted_primary_blocks_its_lease() -> None:
    """The primary started serving before it had heard from its replica. Found by fault run 210219."""
    cluster = make_voter()
    back = cluster.members[B]
    back.flags &= ~FAIL
    back.last_pong_sent_ms = NOW - 10
    assert request_vote(cluster, D, message_flags=MessageFlag.FORCE_VOTE | MessageFlag.RECOVERING)[0]
    assert back.lease_blocked_until_ms == NOW + max_wait_ms(T)


def test_restarted_voter_assumes_it_just_renewed_every_lease() -> None:
    cluster = make_voter()
    again = ClusterMachine.from_saved(cluster.saved_state(), SETTINGS, Random(2), now_ms=NOW)
    again.members[B].flags |= FAIL
    finish(again)
    assert not request_vote(again, D, NOW + T)[0]
    assert request_vote(again, D, NOW + T + 1)[0]


def test_only_one_vote_per_epoch_even_after_a_restart() -> None:
    """Safety rule: A shard has one vote per epoch: a winner does not vote in its own epoch, and a replaced voter's vote
    lapses. A voter repeats only a vote that it granted itself since it started (`voting.py`). Otherwise two replicas win.
    """
    cluster = make_voter()
    assert request_vote(cluster, D)[0]
    assert request_vote(cluster, E, new_epoch=False) == (False, f"Failover auth denied to {E} (): already voted for epoch 4")
    again = ClusterMachine.from_saved(cluster.saved_state(), SETTINGS, Random(2), now_ms=NOW)
    mark_failed(again, B)
    finish(again)
    assert request_vote(again, E, new_epoch=False) == (False, f"Failover auth denied to {E} (): already voted for epoch 4")
    assert request_vote(again, E)[0], "a vote in the next epoch is allowed"


def test_inherited_vote_is_not_sent_as_a_second_vote_in_its_epoch() -> None:
    """Safety rule: see `test_only_one_vote_per_epoch_even_after_a_restart`.

    A promoted voter has inherited a vote for D, and has given its own vote in that epoch to another shard's replica.
    """
    cluster = make_voter()
    cluster.votes[B] = Vote(D, 0, 4, NOW + T)
    cluster.current_epoch = cluster.last_vote_epoch = 4
    assert request_vote(cluster, D, new_epoch=False) == (False, f"Failover auth denied to {D} (): already voted for epoch 4")


def test_no_second_replica_of_a_primary_gets_a_vote_within_two_timeouts() -> None:
    """Safety rule: No vote for a second replica of a primary within 2 `T`. Otherwise a winner is replaced before it is
    known.
    """
    cluster = make_voter()
    assert request_vote(cluster, D)[0]
    granted, line = request_vote(cluster, E, NOW + 10)
    assert not granted and line.endswith(f"can't vote about this master before {2 * T - 10} milliseconds")
    assert request_vote(cluster, D, NOW + 20)[0], "the same replica may get another vote"
    assert not request_vote(cluster, E, NOW + 2 * T)[0], "counted from the last vote"
    assert request_vote(cluster, E, NOW + 20 + 2 * T)[0]


@pytest.mark.parametrize(
    ("fields", "why"),
    [
        ({"current_epoch": 3}, "reqEpoch (3) < curEpoch(4)"),
        ({"config_epoch": 1}, "slot 5461 epoch (2) > reqEpoch (1)"),
        ({"config_epoch": 1, "message_flags": MessageFlag.FORCE_VOTE}, "slot 5461 epoch (2) > reqEpoch (1)"),
    ],
)
def test_vote_is_denied_for_a_stale_epoch_or_claim(fields: dict[str, object], why: str) -> None:
    """Safety rule: No vote for an outdated epoch or claim. Otherwise a replica takes slots that have moved."""
    assert request_vote(make_voter(), D, **fields) == (False, f"Failover auth denied to {D} (): {why}")


def test_a_primary_that_waits_for_its_replica_votes_for_it() -> None:
    """The replica had missed the RECOVERING flag, and was one vote short for the whole wait. Found by a fault run."""
    cluster = three_shard_machine()
    cluster.rejoining = cluster.recovery.is_pending = True
    slots = cluster.slotmap.bitmap(ME)
    header_fields = {"primary": ME, "config_epoch": 1, "slots": slots}
    finish(cluster)
    assert request_vote(cluster, D, **header_fields) == (False, f"Failover auth denied to {D} (): its master is up")
    cluster.step(Tick(), NOW)
    OutboundPeer(cluster, D).send(ping(header(D, 1, offset=100, primary=ME, slots=slots), kind=MessageType.PONG))
    assert cluster.recovery.successor == D
    assert request_vote(cluster, D, **header_fields)[0]


def test_exactly_one_pong_is_sent_for_each_ping_ignored_while_muted() -> None:
    """Compatibility rule: A waiting primary stops answering pings if the replica that is ahead is not a hashslot node.
    Otherwise that replica never sees a reason to take over.

    An extra PONG would count as the answer to a later ping, and could renew a lease.
    """
    cluster = three_shard_machine()
    finish(cluster)
    unresponsive, other = InboundPeer(cluster, B), InboundPeer(cluster, C)
    message = {B: ping(header(B, 2)), C: ping(header(C, 3))}
    assert len(pongs(other.send(message[C]), other.link)) == 1
    cluster.gossip.muted = True
    assert not pongs(unresponsive.send(message[B]) + unresponsive.send(message[B]), unresponsive.link)
    cluster.gossip.unmute(NOW)
    effects = finish(cluster)
    assert len(pongs(effects, unresponsive.link)) == 2 and not pongs(effects, other.link)
    cluster.gossip.muted = True
    cluster.gossip.unmute(NOW)
    assert not pongs(finish(cluster), unresponsive.link)


def pongs(effects: list[Effect], link: int) -> list[Effect]:
    """Return the `effects` that send a PONG on `link`."""
    sent = [
        effect
        for effect in effects
        if isinstance(effect, SendMessage) and effect.link == link and isinstance(effect.message, Ping)
    ]
    return [effect for effect in sent if isinstance(effect.message, Ping) and effect.message.type is MessageType.PONG]


def test_replica_loaded_from_file_requests_failover_only_while_its_primary_waits() -> None:
    cluster = make_candidate()
    cluster.members[B].flags &= ~FAIL
    cluster.on_data_loaded(cluster.shard_name, 100)
    peer = OutboundPeer(cluster, B)
    waiting = header(B, 2, offset=10, cluster_ok=False, message_flags=MessageFlag.RECOVERING)
    peer.send(ping(replace(waiting, message_flags=MessageFlag.NONE), kind=MessageType.PONG))
    cluster.members[B].acked_ping_ms, cluster.members[B].lease_ms = NOW, T
    cluster.members[D].has_answered = True
    assert not restarts.is_named(cluster, NOW), "without the flag, its data may be a newer history"
    peer.send(ping(replace(waiting, offset=100), kind=MessageType.PONG))
    assert not restarts.is_named(cluster, NOW), "equal offsets need no failover"
    peer.send(ping(waiting, kind=MessageType.PONG))
    assert cluster.election.is_named and cluster.election.stage is not ElectionStage.IDLE
    assert restarts.is_named(cluster, NOW + T - 1) and not restarts.is_named(cluster, NOW + T)
    peer.send(ping(replace(waiting, message_flags=MessageFlag.NONE), kind=MessageType.PONG))
    assert cluster.election.stage is ElectionStage.IDLE, "the primary may be about to accept new writes"


@pytest.mark.parametrize(("late_ms", "wins"), [(99, True), (100, False)])
def test_named_successor_counts_votes_only_while_its_name_is_valid(late_ms: int, wins: bool) -> None:
    """After that, its restarted primary may have accepted new writes."""
    cluster = make_candidate()
    cluster.on_data_loaded(cluster.shard_name, 100)
    cluster.members[B].acked_ping_ms, cluster.members[B].lease_ms = NOW - T + 100, T
    mark_failed(cluster, D)
    waiting = header(B, 2, offset=10, cluster_ok=False, message_flags=MessageFlag.RECOVERING)
    OutboundPeer(cluster, B).send(ping(waiting, kind=MessageType.PONG))
    advance_election(cluster, NOW)
    epoch = cluster.election.epoch
    for node in (C, B):
        elections.on_vote(cluster, cluster.members[node], header(node, 3, current_epoch=epoch), NOW + late_ms)
    assert cluster.myself.is_primary == wins


def test_only_replicas_of_failed_primaries_get_votes_unless_forced() -> None:
    cluster = make_voter()
    assert request_vote(cluster, C) == (False, f"Failover auth denied to {C} (): it is a master node")
    cluster.members[B].flags &= ~FAIL
    assert request_vote(cluster, D) == (False, f"Failover auth denied to {D} (): its master is up")
    assert request_vote(cluster, D, message_flags=MessageFlag.FORCE_VOTE)[0]
    cluster.gossip.members.set_primary(cluster.members[E], None)
    assert request_vote(cluster, E) == (False, f"Failover auth denied to {E} (): I don't know its master")


def test_possibly_replaced_primary_does_not_vote_in_other_shards() -> None:
    """Safety rule: A primary without a majority for 2 `T` does not vote, unless its replicas still follow it. With two
    primaries, one that it has just voted to replace still counts. Otherwise a shard votes twice, through both its
    primaries.
    """
    denial = f"Failover auth denied to {D} (): this node may have been replaced by a failover"
    silent = replica(NodeId("1" * 40), ME)
    assert request_vote(make_voter(silent), D, NOW + 2 * T, alone=True)[0], "the primary may just be busy"
    assert request_vote(make_voter(silent), D, NOW + 2 * T + 1, alone=True) == (False, denial)
    assert request_vote(make_voter(silent), D, NOW + 2 * T + 1)[0]
    assert request_vote(make_voter(), D, NOW + 2 * T + 1, alone=True)[0], "no node could have replaced it"


def test_a_replica_and_a_primary_without_slots_have_no_vote() -> None:
    for own in (replica(ME, C, NodeFlag.MYSELF), primary(NodeId("1" * 40), 7, NodeFlag.MYSELF)):
        state = make_saved_state(own, primary(B, 2), primary(C, 3), replica(D, B))
        cluster = ClusterMachine.from_saved(state, SETTINGS, Random(1), now_ms=NOW)
        mark_failed(cluster, B)
        finish(cluster)
        assert request_vote(cluster, D) == (False, "")


def test_vote_is_denied_during_grace_period_if_a_live_sibling_has_a_higher_offset() -> None:
    """Safety rule: No vote while a live sibling has more data. Otherwise writes that a replica had are lost."""
    cluster = make_voter()
    cluster.members[E].offset = 101
    granted, line = request_vote(cluster, D)
    assert not granted and line.endswith(f"replica {E} () has more data (offset 101 > 100)")
    later_ms = NOW + voting.grace_period_ms(T)
    cluster.members[E].data_received_ms = later_ms
    assert not request_vote(cluster, D, later_ms - 1)[0]
    assert request_vote(cluster, D, later_ms)[0], "a stale replica is better than unowned slots"


def test_successor_of_a_restarted_primary_gets_no_vote_while_a_sibling_with_more_data_requests_votes() -> None:
    cluster, flags = make_voter(), MessageFlag.FORCE_VOTE | MessageFlag.RECOVERING
    cluster.members[D].primary.flags &= ~FAIL
    cluster.members[E].offset, cluster.members[E].vote_requested_ms = 101, NOW
    later_ms = NOW + voting.grace_period_ms(T)
    cluster.members[E].data_received_ms = later_ms
    assert "has more data" in request_vote(cluster, D, later_ms - 1, message_flags=flags)[1]
    assert request_vote(cluster, D, later_ms, message_flags=flags)[0]


@pytest.mark.parametrize("flags", [FAIL, PFAIL, NOFAILOVER])
def test_ineligible_sibling_with_more_data_does_not_block_a_vote(flags: int) -> None:
    cluster = make_voter()
    cluster.members[E].offset = 101
    cluster.members[E].flags |= flags
    assert request_vote(cluster, D)[0]


def test_silent_sibling_with_more_data_does_not_block_a_vote() -> None:
    """Liveness rule: The refusal to vote while a sibling has more data ends 2 `T` (at least 3 s) after the failure, and
    ignores silent or ineligible siblings. Otherwise a better replica that cannot win blocks the shard.
    """
    cluster = make_voter()
    cluster.members[E].offset = 101
    assert request_vote(cluster, D, NOW + T + 1)[0]


# The candidate --------------------------------------------------------------------------------------------------------

ELECTED = 10
"""The first election epoch after 3 in a cluster of four nodes."""


def vote_requests(effects: list[Effect]) -> list[FailoverAuthRequest]:
    """Return the vote requests sent by `effects`."""
    return [
        effect.message
        for effect in effects
        if isinstance(effect, SendMessage) and isinstance(effect.message, FailoverAuthRequest)
    ]


def advance_election(cluster: ClusterMachine, now_ms: int, *, caught_up: bool = True) -> list[Effect]:
    """Advance the election and return the effects. `caught_up` means that all input has been processed, as at a tick."""
    if caught_up:
        cluster.gossip.caught_up_ms = now_ms
    elections.advance_election(cluster, now_ms)
    return finish(cluster)


def due_ms(cluster: ClusterMachine) -> int:
    """Return the election delay, relative to `NOW`."""
    assert cluster.election.stage is not ElectionStage.IDLE
    return cluster.election.due_ms - NOW


def test_best_replica_requests_votes_at_once_when_it_knows_its_siblings_offsets() -> None:
    """Liveness rule: A replica that knows it ranks first stands at once (`elections.py`). Against a running primary, it
    must know the offsets of suspected siblings too. Otherwise every failover takes 0.5 to 1 s longer.
    """
    cluster = make_candidate()
    mark_failed(cluster, B)
    assert not vote_requests(advance_election(cluster, NOW))
    assert DELAY_MS <= due_ms(cluster) < DELAY_MS + JITTER_MS
    sibling = cluster.members[D]
    sibling.offset, sibling.offset_updated_ms = 99, NOW + 1
    effects = advance_election(cluster, NOW + 2)
    assert len(vote_requests(effects)) == 3 and isinstance(effects[0], Persist), (
        "the epoch is saved, then all voters are asked"
    )
    assert {effect.header.current_epoch for effect in vote_requests(effects)} == {ELECTED}
    kinds = [type(effect.message).__name__ for effect in effects if isinstance(effect, SendMessage)]
    assert kinds == ["Fail"] * 3 + ["FailoverAuthRequest"] * 3, "FAIL messages precede the vote requests"


def test_lowest_id_goes_first_among_equal_offsets() -> None:
    for sibling_id, first in [(NodeId("f" * 40), True), (NodeId("1" * 40), False)]:
        cluster = make_candidate()
        cluster.gossip.members.rename(cluster.members[D], sibling_id)
        mark_failed(cluster, B)
        advance_election(cluster, NOW)
        sibling = cluster.members[sibling_id]
        sibling.offset, sibling.offset_updated_ms = 100, NOW + 1
        assert bool(vote_requests(advance_election(cluster, NOW + 2))) is first


def test_rank_is_updated_during_the_election_delay() -> None:
    cluster = make_candidate()
    mark_failed(cluster, B)
    advance_election(cluster, NOW)
    before_ms = due_ms(cluster)
    cluster.members[D].offset = 101
    lines = [effect.text for effect in advance_election(cluster, NOW + 100) if isinstance(effect, Log)]
    assert lines[0] == "Replica rank updated to #1, added 1000 milliseconds of delay."
    assert due_ms(cluster) == before_ms + RANK_DELAY_MS
    assert not vote_requests(advance_election(cluster, NOW + due_ms(cluster) - 1))
    assert vote_requests(advance_election(cluster, NOW + due_ms(cluster)))


def test_votes_count_once_per_voter_and_only_in_the_election_epoch() -> None:
    cluster = make_candidate()
    mark_failed(cluster, B)
    mark_failed(cluster, D)
    assert vote_requests(advance_election(cluster, NOW)), "no sibling is left to wait for"
    election = cluster.election

    def vote(node: NodeId, epoch: int) -> set[NodeId]:
        elections.on_vote(cluster, cluster.members[node], header(node, 3, current_epoch=epoch), NOW)
        return set(election.voters)

    assert vote(C, 3) == set(), "a vote from another epoch is ignored"
    assert vote(D, ELECTED) == set(), "a replica has no vote"
    assert vote(C, ELECTED) == vote(C, ELECTED) == {C}
    assert cluster.myself.is_replica, "one vote of two is not a majority"
    vote(B, ELECTED)
    assert cluster.myself.is_primary and cluster.myself.config_epoch == ELECTED
    assert cluster.slotmap.bits(B) == 0 and cluster.myself.slot_count
    assert cluster.saved_state().last_vote_epoch == ELECTED, "a winner elects no other node in its own epoch"


def test_voter_and_its_successor_count_as_one_vote() -> None:
    """Safety rule: see `test_only_one_vote_per_epoch_even_after_a_restart`."""
    cluster = make_candidate()
    mark_failed(cluster, B)
    mark_failed(cluster, D)
    assert vote_requests(advance_election(cluster, NOW))
    elections.on_vote(cluster, cluster.members[C], header(C, 3, current_epoch=ELECTED), NOW)
    roles.set_primary_role(cluster, cluster.members[D])
    cluster.assign_slots(cluster.slotmap.bits(C), cluster.members[D])
    elections.on_vote(cluster, cluster.members[D], header(D, 4, current_epoch=ELECTED), NOW)
    assert cluster.myself.is_replica
    elections.on_vote(cluster, cluster.members[B], header(B, 2, current_epoch=ELECTED), NOW)
    assert cluster.myself.is_primary


@pytest.mark.parametrize(("late_ms", "wins"), [(DELAY_MS + JITTER_MS, True), (T + 1, False)], ids=["late", "asleep"])
def test_queued_votes_count_before_a_retry_unless_they_have_expired(late_ms: int, wins: bool) -> None:
    """A candidate that wakes late reads queued votes before its next tick.

    Votes older than a node timeout do not count, because the voter may have answered the old primary since.
    """
    cluster = make_candidate()
    mark_failed(cluster, B)
    mark_failed(cluster, D)
    assert vote_requests(advance_election(cluster, NOW))
    for node in (C, B):
        advance_election(cluster, NOW + late_ms, caught_up=False)
        assert cluster.election.epoch == ELECTED, "no timeout counts until pending input is read"
        elections.on_vote(cluster, cluster.members[node], header(node, 3, current_epoch=ELECTED), NOW + late_ms)
    assert cluster.myself.is_primary is wins


def test_vote_request_is_repeated_in_the_same_epoch_unless_it_is_contested() -> None:
    """Liveness rule: A vote request is repeated in the same epoch, and gets the same vote. Otherwise one lost message
    delays the failover by a retry.
    """
    cluster = make_candidate()
    mark_failed(cluster, B)
    mark_failed(cluster, D)
    assert vote_requests(advance_election(cluster, NOW))
    soon_ms = NOW + DELAY_MS + JITTER_MS
    assert {effect.header.current_epoch for effect in vote_requests(advance_election(cluster, soon_ms))} == {ELECTED}
    cluster.rival_election_epoch = ELECTED
    advance_election(cluster, soon_ms + DELAY_MS + JITTER_MS)
    again = vote_requests(advance_election(cluster, soon_ms + DELAY_MS + JITTER_MS))
    assert again and min(effect.header.current_epoch for effect in again) > ELECTED


def test_winners_lease_starts_when_it_requested_votes() -> None:
    cluster = make_candidate()
    mark_failed(cluster, B)
    mark_failed(cluster, D)
    assert vote_requests(cluster.set_offset(100, NOW))
    for node in (C, B):
        elections.on_vote(cluster, cluster.members[node], header(node, 3, current_epoch=ELECTED), NOW + 400)
    cluster.set_offset(100, NOW + 401)
    assert cluster.myself.is_primary
    assert lease.expiry_ms(cluster) == NOW + T


def test_manual_failover_cannot_be_won_after_its_deadline() -> None:
    """The primary resumes writes at the deadline."""
    cluster = make_candidate()
    cluster.operations.failover(FailoverMode.DEFAULT, NOW)
    end_ms = cluster.manual_failover.deadline_ms
    manual_failover.record_paused_offset(
        cluster, cluster.members[B], header(B, 2, offset=100, message_flags=MessageFlag.PAUSED)
    )
    assert vote_requests(cluster.set_offset(100, end_ms - 10, ReplicationLinkState(True, NOW)))
    epoch = cluster.election.epoch
    for node in (C, B):
        elections.on_vote(cluster, cluster.members[node], header(node, 3, current_epoch=epoch), end_ms + 1)
    assert cluster.myself.is_replica


def test_a_manual_failover_waits_for_votes_that_are_late() -> None:
    """Redis and Valkey voters grant no vote in a second epoch for two node timeouts, so the request is repeated in the
    same one.
    """
    cluster = make_candidate()
    cluster.operations.failover(FailoverMode.DEFAULT, NOW)
    manual_failover.record_paused_offset(
        cluster, cluster.members[B], header(B, 2, offset=100, message_flags=MessageFlag.PAUSED)
    )
    first = vote_requests(cluster.set_offset(100, NOW, ReplicationLinkState(True, NOW)))
    epoch = cluster.election.epoch
    late_ms = NOW + DELAY_MS + JITTER_MS
    assert late_ms - NOW < elections.attempt_timeout_ms(T)
    elections.on_vote(cluster, cluster.members[B], header(B, 3, current_epoch=epoch), late_ms)
    again = vote_requests(advance_election(cluster, late_ms))
    assert first and again and cluster.election.epoch == cluster.current_epoch == epoch
    elections.on_vote(cluster, cluster.members[C], header(C, 3, current_epoch=epoch), late_ms + 1)
    assert cluster.myself.is_primary


def test_replica_with_stale_data_does_not_start_an_election() -> None:
    cluster = make_candidate(replica_validity_factor=3, repl_ping_replica_period_s=1)
    mark_failed(cluster, B)
    mark_failed(cluster, D)
    oldest_ms = NOW - (T + 1000 + 3 * T)
    cluster.replication_link = ReplicationLinkState(False, oldest_ms - 1)
    lines = [effect for effect in advance_election(cluster, NOW) if isinstance(effect, Log)]
    assert "validity-factor" in lines[0].text and lines[0].level is Level.NOTICE
    assert cluster.election.stage is ElectionStage.IDLE
    cluster.replication_link = ReplicationLinkState(False, oldest_ms + 100)
    assert vote_requests(advance_election(cluster, NOW + 100))


@pytest.mark.parametrize(("age_ms", "is_eligible"), [(T, True), (100 * T, False)])
def test_data_keeps_its_age_when_the_primary_changes_its_address(age_ms, is_eligible):
    cluster = make_candidate()
    primary = cluster.members[B]
    cluster.set_offset(cluster.offset, NOW, ReplicationLinkState(False, NOW - age_ms))
    for port in (7777, 7778):
        cluster.gossip.change_address(primary, replace(primary.address, port=port), NOW)
        cluster.set_offset(cluster.offset, NOW, ReplicationLinkState(False, NOW))
        assert (elections.find_data_obstacle(cluster, NOW) is None) == is_eligible
    cluster.set_offset(cluster.offset, NOW, ReplicationLinkState(True, NOW))
    assert (elections.find_data_obstacle(cluster, NOW) is None) == is_eligible, "input alone does not make old data recent"
    primary.acked_ping_ms = NOW
    cluster.set_offset(cluster.offset, NOW, ReplicationLinkState(True, NOW))
    mark_failed(cluster, B)
    mark_failed(cluster, D)
    assert vote_requests(advance_election(cluster, NOW))


def test_replica_with_another_shards_data_does_not_start_an_election() -> None:
    """This holds even before the replication layer has reported the change of primary."""
    cluster = make_candidate()
    mark_failed(cluster, B)
    mark_failed(cluster, D)
    cluster.history.origin = DataOrigin.FOREIGN
    assert not vote_requests(advance_election(cluster, NOW)) and cluster.election.stage is ElectionStage.IDLE
    cluster.history.origin = DataOrigin.LIVE
    assert vote_requests(advance_election(cluster, NOW + 100))


# CLUSTER FAILOVER -----------------------------------------------------------------------------------------------------


def test_cluster_failover_errors_match_redis() -> None:
    with pytest.raises(ClusterError, match=r"^ERR You should send CLUSTER FAILOVER to a replica$"):
        make_voter().operations.failover(FailoverMode.FORCE, NOW)
    cluster = make_candidate()
    mark_failed(cluster, B)
    down = "^ERR Master is down or failed, please use CLUSTER FAILOVER FORCE$"
    with pytest.raises(ClusterError, match=down):
        cluster.operations.failover(FailoverMode.DEFAULT, NOW)
    cluster = make_candidate()
    cluster.gossip.drop_link(cluster.members[B].link)
    with pytest.raises(ClusterError, match=down):
        cluster.operations.failover(FailoverMode.DEFAULT, NOW)
    cluster.gossip.members.set_primary(cluster.myself, None)
    with pytest.raises(ClusterError, match=r"^ERR I'm a replica but my master is unknown to me$"):
        cluster.operations.failover(FailoverMode.TAKEOVER, NOW)


def test_takeover_bumps_the_epoch_above_the_old_primarys() -> None:
    cluster = make_candidate()
    known = max(member.config_epoch for member in cluster.members.values())
    cluster.members[B].config_epoch = cluster.myself.config_epoch = known  # As nodes.conf stores it for a replica.
    cluster.operations.failover(FailoverMode.TAKEOVER, NOW)
    assert cluster.myself.is_primary and cluster.myself.config_epoch > known


def test_a_replica_starts_at_exactly_its_paused_primarys_offset() -> None:
    cluster = make_candidate()
    effects = cluster.operations.failover(FailoverMode.DEFAULT, NOW)
    assert [effect.message for effect in effects if isinstance(effect, SendMessage) and isinstance(effect.message, MfStart)]
    message = header(B, 2, offset=120)
    manual_failover.record_paused_offset(cluster, cluster.members[B], message)
    assert cluster.manual_failover.primary_offset is None, "the primary has not paused yet"
    manual_failover.record_paused_offset(cluster, cluster.members[C], replace(message, message_flags=MessageFlag.PAUSED))
    assert cluster.manual_failover.primary_offset is None, "another primary's offset is ignored"
    manual_failover.record_paused_offset(cluster, cluster.members[B], replace(message, message_flags=MessageFlag.PAUSED))
    for offset, follows, starts in [(100, True, False), (121, True, False), (120, False, False), (120, True, True)]:
        requests = vote_requests(cluster.set_offset(offset, NOW, ReplicationLinkState(follows, NOW)))
        assert bool(requests) is starts
        assert all(effect.header.message_flags & MessageFlag.FORCE_VOTE for effect in requests)


def test_primary_pauses_only_for_its_own_replica_and_for_a_limited_time() -> None:
    """Liveness rule: see `test_replica_saves_the_epoch_of_its_election_before_it_asks_for_the_pause`."""
    state = make_saved_state(primary(ME, 1, NodeFlag.MYSELF), primary(B, 2), replica(D, ME), replica(E, B))
    cluster = ClusterMachine.from_saved(state, SETTINGS, Random(1), now_ms=NOW)
    finish(cluster)
    member: Member = cluster.members[E]
    manual_failover.on_mfstart(cluster, member, NOW)
    assert not finish(cluster)
    manual_failover.on_mfstart(cluster, cluster.members[D], NOW)
    assert finish(cluster)[0] == Persist()
    manual_failover.pause_writes_if_due(cluster, NOW)
    assert finish(cluster)[0] == PauseWrites(NOW + 10_000)
    assert not cluster.build_header().message_flags & MessageFlag.PAUSED, "PAUSED is not set before writes are paused"
    cluster.on_writes_paused(77, NOW)
    assert cluster.build_header().message_flags & MessageFlag.PAUSED and cluster.build_header().offset == 77
    manual_failover.tick(cluster, NOW + 5000)
    assert ResumeWrites() not in finish(cluster)
    manual_failover.tick(cluster, NOW + 5001)
    assert ResumeWrites() in finish(cluster)
    assert not cluster.build_header().message_flags & MessageFlag.PAUSED


def test_replica_saves_the_epoch_of_its_election_before_it_asks_for_the_pause() -> None:
    """Liveness rule: The replica saves its election's epoch, and the primary its agreement, before writes are paused
    (`manual_failover.py`). Otherwise paused clients wait for two more saves.
    """
    cluster = make_candidate()
    known_epoch = cluster.current_epoch
    assert cluster.operations.failover(FailoverMode.DEFAULT, NOW)[0] == Persist()
    saved_epoch = cluster.saved_state().current_epoch
    assert cluster.build_header().current_epoch == known_epoch < saved_epoch
    paused = replace(header(B, 2, offset=120), message_flags=MessageFlag.PAUSED)
    manual_failover.record_paused_offset(cluster, cluster.members[B], paused)
    effects = cluster.set_offset(120, NOW, ReplicationLinkState(True, NOW))
    assert {request.header.current_epoch for request in vote_requests(effects)} == {saved_epoch}
    assert Persist() not in effects


def test_saved_epoch_does_not_decrease_when_a_manual_failover_ends_without_an_election() -> None:
    cluster = make_candidate()
    cluster.operations.failover(FailoverMode.DEFAULT, NOW)
    saved_epoch = cluster.saved_state().current_epoch
    cluster.end_manual_failover()
    assert cluster.saved_state().current_epoch == saved_epoch > cluster.current_epoch


def test_replica_saves_again_if_its_election_needs_a_higher_epoch_than_it_reserved() -> None:
    cluster = make_candidate()
    cluster.operations.failover(FailoverMode.DEFAULT, NOW)
    reserved_epoch = cluster.saved_state().current_epoch
    cluster.raise_current_epoch(reserved_epoch)
    finish(cluster)
    paused = replace(header(B, 2, offset=120), message_flags=MessageFlag.PAUSED)
    manual_failover.record_paused_offset(cluster, cluster.members[B], paused)
    effects = cluster.set_offset(120, NOW, ReplicationLinkState(True, NOW))
    assert effects[0] == Persist() and vote_requests(effects)
    assert cluster.saved_state().current_epoch == cluster.election.epoch > reserved_epoch


def make_primary_that_has_agreed() -> ClusterMachine:
    """Return a primary that has saved its agreement to a failover to D, and waits for an answer. E is a replica too."""
    state = make_saved_state(primary(ME, 1, NodeFlag.MYSELF), replica(D, ME), replica(E, ME))
    cluster = ClusterMachine.from_saved(state, SETTINGS, Random(1), now_ms=NOW)
    cluster.step(Tick(), NOW)
    OutboundPeer(cluster, D)
    OutboundPeer(cluster, E)
    manual_failover.on_mfstart(cluster, cluster.members[D], NOW)
    effects = finish(cluster)
    assert effects[0] == Persist() and cluster.saved_state().votes[ME].candidate == D
    assert not any(isinstance(effect, PauseWrites) for effect in effects)
    return cluster


def test_late_report_of_an_earlier_pause_announces_no_offset() -> None:
    cluster = make_primary_that_has_agreed()
    cluster.on_writes_paused(77, NOW)
    assert not cluster.build_header().message_flags & MessageFlag.PAUSED


def test_writes_stay_paused_when_another_replica_requests_the_failover() -> None:
    """Safety rule: Writes stay paused when another replica requests a manual failover. Otherwise the first replica wins
    without the writes in between.
    """
    cluster = make_primary_that_has_agreed()
    later_ms = NOW + TICK_MS
    assert PauseWrites(later_ms + 10_000) in cluster.step(Tick(), later_ms)
    manual_failover.on_mfstart(cluster, cluster.members[E], later_ms)
    changes = [effect for effect in cluster.outbox.finish() if isinstance(effect, PauseWrites | ResumeWrites)]
    assert changes[-1] == PauseWrites(later_ms + 10_000)


@pytest.mark.parametrize("word", ["won", "not won", "silent"])
def test_primary_suspended_past_the_deadline_asks_its_replica_before_resuming_writes(word: str) -> None:
    """This is the only primary, so its own vote was the majority and no lease holds its clients back."""
    everything = slots_to_bitmap(range(SLOT_COUNT))
    state = make_saved_state(replace(primary(ME, 1, NodeFlag.MYSELF), slots=everything), replica(D, ME))
    cluster = ClusterMachine.from_saved(state, SETTINGS, Random(1), now_ms=NOW)
    cluster.step(Tick(), NOW)
    peer = OutboundPeer(cluster, D)
    member = cluster.members[D]
    manual_failover.on_mfstart(cluster, member, NOW)
    manual_failover.pause_writes_if_due(cluster, NOW + TICK_MS)
    cluster.on_writes_paused(100, NOW + TICK_MS)
    slept_ms = NOW + 20_000
    effects = cluster.step(Tick(), slept_ms)
    assert ResumeWrites() not in effects and [effect for effect in effects if isinstance(effect, PauseWrites)]
    assert member.link is not None and slept_ms in member.link.pending_pings
    peer.now_ms = slept_ms + 5
    if word == "silent":
        assert ResumeWrites() not in cluster.step(Tick(), slept_ms + OUTCOME_WAIT_MS)
        assert ResumeWrites() in cluster.step(Tick(), slept_ms + OUTCOME_WAIT_MS + 1)
        return
    as_replica = header(D, 1, flags=NodeFlag.REPLICA, primary=ME, slots=everything)
    as_primary = header(D, 4, current_epoch=4, slots=everything)
    while member.link.pending_pings:
        peer.send(ping(as_primary if word == "won" else as_replica, kind=MessageType.PONG))
    assert cluster.myself.is_replica is (word == "won")
    if word == "not won":
        assert ResumeWrites() in cluster.step(Tick(), slept_ms + 100)


# Primaries that restart with less data --------------------------------------------------------------------------------


def test_shorter_full_sync_is_refused_only_from_the_synced_primary_and_for_a_limited_time() -> None:
    """Safety rule: A replica refuses a shorter history from the primary that it followed, if that one makes no decision
    of its own (`challenges.py`). Otherwise a Redis primary, or one without slots, overwrites it.
    """
    cluster = make_candidate()
    assert cluster.can_accept_full_sync(0), "it was never in sync"
    cluster.set_offset(100, NOW, ReplicationLinkState(True, NOW))
    assert cluster.can_accept_full_sync(100) and not cluster.can_accept_full_sync(99)
    cluster.on_full_sync_refused(NOW)
    for at_ms, accepts in [(NOW + max_wait_ms(T), False), (NOW + max_wait_ms(T) + 1, True)]:
        cluster._tick(at_ms)
        finish(cluster)
        assert cluster.can_accept_full_sync(99) is accepts
    cluster.set_offset(99, NOW, ReplicationLinkState(True, NOW))
    assert not cluster.can_accept_full_sync(98), "the check applies again once the replica is back in sync"
    cluster.operations.replicate(C, False, NOW)
    assert cluster.can_accept_full_sync(0), "the replica never had that primary's data"


@pytest.mark.parametrize("gives_in", [True, False])
def test_winner_serves_only_after_the_restarted_primary_steps_down_or_its_lease_expires(gives_in: bool) -> None:
    """Safety rule: The successor of a restarted primary waits until it steps down or its lease ends (`succession.py`).
    Otherwise both serve.
    """
    cluster = make_candidate(require_full_coverage=False)
    cluster.set_offset(100, NOW, ReplicationLinkState(True, NOW))
    cluster.set_offset(100, NOW, ReplicationLinkState(False, NOW))
    mark_failed(cluster, D)
    requests = vote_requests(cluster.on_full_sync_refused(NOW))
    wanted = MessageFlag.FORCE_VOTE | MessageFlag.RECOVERING
    assert requests and all(effect.header.message_flags & wanted == wanted for effect in requests)
    epoch = cluster.election.epoch
    for node in (C, B):
        head = header(node, 3, current_epoch=epoch)
        elections.on_vote(cluster, cluster.members[node], head, NOW + 10)
    assert cluster.myself.is_primary and not cluster.ok
    cluster.step(Tick(), NOW + 100)
    assert not cluster.ok and not cluster.build_header().cluster_ok
    if gives_in:
        OutboundPeer(cluster, B).send(
            ping(header(B, 2, primary=ME, slots=cluster.slotmap.bitmap(ME)), kind=MessageType.PONG)
        )
    else:
        assert succession.is_waiting_for_former_primary(cluster, NOW + 10 + T)
        assert not succession.is_waiting_for_former_primary(cluster, NOW + 11 + T)
        cluster.outbox.needs_state_update = True
        cluster.set_offset(100, NOW + 100)
    assert cluster.ok


def test_primary_that_votes_for_its_own_replacement_stops_serving() -> None:
    """It blocks its own lease like any voter. The other voters alone may not outnumber a successor's majority."""
    cluster = three_shard_machine()
    cluster.lease.granted_ms = NOW
    finish(cluster)
    assert not lease.has_expired(cluster, NOW)
    header_fields = {"primary": ME, "config_epoch": 1, "slots": cluster.slotmap.bitmap(ME)}
    assert request_vote(cluster, D, message_flags=MessageFlag.FORCE_VOTE | MessageFlag.RECOVERING, **header_fields)[0]
    assert lease.has_expired(cluster, NOW) and cluster.outbox.needs_state_update


def test_a_replica_follows_the_successor_that_its_primary_names() -> None:
    """The old primary reports the failover first, so the successor's own claim changes nothing afterward."""
    cluster = make_candidate()
    before, successor = cluster.members[B], cluster.members[D]
    roles.update_role(cluster, before, header(B, 4, flags=NodeFlag.REPLICA, primary=D, slots=NO_SLOTS))
    assert successor.is_primary and successor.slot_count and before.primary is successor
    assert cluster.myself.primary is successor
    assert any("grandmaster" in effect.text for effect in finish(cluster) if isinstance(effect, Log))
