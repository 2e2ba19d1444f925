"""Write confirmation in the state machine: what confirms writes, which nodes are asked and when, and when it is skipped."""

import pytest
from msgspec.structs import replace

from hashslot.cluster.events import Effect, RequestReplicaAcks, SendMessage
from hashslot.cluster.failover import write_confirmation
from hashslot.gossip.ids import NodeId
from hashslot.gossip.members import NOFAILOVER
from hashslot.gossip.messages import MessageType, Ping
from tests.support.fakes.machines import SETTINGS, B, C, D, address, effects_of_type
from tests.support.fakes.three_shards import ThreeShards

WINDOW_MS = write_confirmation.MIN_WINDOW_MS
GETACK_BYTES = 37
"""The size of REPLCONF GETACK in the replication stream."""


class WritingPrimary(ThreeShards):
    """A primary that executes writes, with a replica that acknowledges only when the test calls `ack`."""

    def __init__(self) -> None:
        super().__init__()
        for _ in range(10):
            self.tick(100)
        self.offset = 1000
        self.answering: set[NodeId] = set()

    def write(self, after_ms: int = 0) -> list[Effect]:
        """Advance the clock by `after_ms`, execute one write, and return the effects."""
        self.now_ms += after_ms
        self.offset += 30
        asks_ms = self.cluster.next_confirmation_request_ms
        if asks_ms is None or self.now_ms < asks_ms:
            return []
        self.cluster.stream_end = self.offset
        return self.apply_effects(self.cluster.on_writes(self.now_ms))

    def apply_effects(self, effects: list[Effect]) -> list[Effect]:
        """Advance the stream for each GETACK in `effects`, as the server would, and return them."""
        for _ in effects_of_type(effects, RequestReplicaAcks):
            self.offset += GETACK_BYTES
            self.cluster.stream_end = self.offset
            self.cluster.on_getack_sent()
        return effects

    def check(self, after_ms: int = 0) -> list[Effect]:
        """Advance the clock and run the check that the server runs while replies are withheld."""
        self.now_ms += after_ms
        self.cluster.stream_end = self.offset
        return self.apply_effects(self.cluster.check_lease(self.now_ms))

    def ack(self, node: NodeId = D, offset: int = 0, after_ms: int = 0) -> None:
        """Acknowledge `offset` (by default the whole stream) from the replica `node`."""
        self.now_ms += after_ms
        self.cluster.stream_end = self.offset
        where = address(node)
        self.cluster.on_replica_ack(where.ip, where.port, offset or self.offset, self.now_ms)

    def time_left_ms(self) -> int | None:
        """Return how much longer write replies may be sent, or None if there is no limit."""
        until_ms = self.cluster.reply_deadline_ms
        return None if until_ms is None else until_ms - self.now_ms


def voter_pings(effects: list[Effect]) -> list[Ping]:
    """Return the pings in `effects`, asserting that they carry no gossip."""
    pings = [item.message for item in effects if isinstance(item, SendMessage) and isinstance(item.message, Ping)]
    assert all(item.type is MessageType.PING and not item.gossip for item in pings), "the pings carry no gossip"
    return pings


def test_first_write_sends_getack_and_does_not_wait() -> None:
    shard = WritingPrimary()
    assert shard.time_left_ms() is None and shard.cluster.next_confirmation_request_ms == 0
    effects = shard.write()
    assert effects_of_type(effects, RequestReplicaAcks) and not voter_pings(effects)
    assert shard.time_left_ms() == WINDOW_MS
    shard.ack(after_ms=1)
    assert shard.time_left_ms() is None, "all writes are confirmed"
    assert shard.cluster.next_confirmation_request_ms == 0 and not shard.cluster.is_awaiting_replica_acks
    for _ in range(5):
        shard.now_ms += 100
        assert not effects_of_type(shard.check(), RequestReplicaAcks), "no acknowledgement is requested without a write"


def test_under_load_getack_is_sent_twice_per_window_and_confirms_in_time() -> None:
    shard, ack_requests, left = WritingPrimary(), 0, WINDOW_MS
    for _ in range(1000):
        if effects_of_type(shard.write(after_ms=1), RequestReplicaAcks):
            ack_requests += 1
            shard.write(after_ms=1)
            shard.ack(after_ms=1)
        left_ms = shard.time_left_ms()
        left = min(left, WINDOW_MS if left_ms is None else left_ms)
    assert 18 <= ack_requests <= 22 and left > WINDOW_MS * 3 // 10
    assert not shard.cluster.confirmation.stalled


def test_ack_below_the_required_offset_confirms_nothing() -> None:
    shard = WritingPrimary()
    shard.write()
    shard.ack(offset=shard.offset - GETACK_BYTES - 1, after_ms=1)
    assert shard.time_left_ms() == WINDOW_MS - 1
    shard.ack(B)
    assert shard.time_left_ms() == WINDOW_MS - 1, "another node's acknowledgement does not count either"
    shard.ack(offset=shard.offset - GETACK_BYTES)
    assert shard.time_left_ms() is None, "the acknowledged offset need not include the request itself"


def test_writes_after_getack_are_not_confirmed_by_its_ack() -> None:
    shard = WritingPrimary()
    shard.write()
    shard.write(after_ms=5)
    shard.ack(after_ms=5)
    assert shard.time_left_ms() == WINDOW_MS - 10
    effects = shard.check(after_ms=WINDOW_MS // 2 - 10)
    assert effects_of_type(effects, RequestReplicaAcks), "the remaining acknowledgement is requested without further writes"
    shard.ack(after_ms=1)
    assert shard.time_left_ms() is None


def test_all_failover_candidates_must_acknowledge() -> None:
    shard = WritingPrimary()
    cluster = shard.cluster
    other = cluster.members[C]
    cluster.gossip.members.set_primary(other, cluster.myself)
    shard.write()
    shard.ack(D, after_ms=1)
    assert shard.time_left_ms() == WINDOW_MS - 1
    shard.ack(C)
    assert shard.time_left_ms() is None
    other.flags |= NOFAILOVER
    shard.write(after_ms=WINDOW_MS)
    shard.ack(D, after_ms=1)
    assert shard.time_left_ms() is None, "a replica that will not fail over is not waited for"


def test_silent_replica_delays_no_reply_if_a_majority_answers() -> None:
    shard = WritingPrimary()
    shard.answering = {B, C}
    pings, least, at_ms = 0, WINDOW_MS, shard.now_ms
    for _ in range(400):
        pings += len(voter_pings(shard.write(after_ms=5)))
        shard.now_ms += 1
        shard.answer_pings()
        left_ms = shard.time_left_ms()
        least = min(least, WINDOW_MS if left_ms is None else left_ms)
    assert least > WINDOW_MS // 5
    assert (shard.now_ms - at_ms) / WINDOW_MS <= pings <= 2 * (shard.now_ms - at_ms) / WINDOW_MS, (
        "one of two voters is enough"
    )


def test_majority_confirmation_clears_the_deadline_if_there_are_no_newer_writes() -> None:
    shard = WritingPrimary()
    shard.answering = {B, C}
    shard.write()
    assert voter_pings(shard.check(after_ms=WINDOW_MS * 7 // 10))
    shard.now_ms += 1
    shard.answer_pings()
    assert shard.time_left_ms() is None


def test_answer_to_a_ping_sent_before_the_write_confirms_nothing() -> None:
    shard = WritingPrimary()
    shard.tick(300)
    shard.write(after_ms=10)
    shard.answering = {B, C}
    assert all(shard.cluster.members[node].link.pending_pings for node in (B, C))  # type: ignore[union-attr]
    shard.answer_pings()
    assert shard.time_left_ms() == WINDOW_MS


def test_partitioned_primary_withholds_replies_pings_all_voters_and_logs() -> None:
    shard = WritingPrimary()
    shard.write()
    assert shard.time_left_ms() == WINDOW_MS
    assert len(voter_pings(shard.write(after_ms=WINDOW_MS * 7 // 10))) == 1
    assert len(voter_pings(shard.check(after_ms=WINDOW_MS * 3 // 10))) == 1, "the other voter is pinged too"
    assert shard.time_left_ms() == 0
    assert not shard.cluster.are_writes_stalled
    shard.check(after_ms=WINDOW_MS)
    assert shard.cluster.are_writes_stalled and shard.time_left_ms() == -WINDOW_MS
    shard.answering = {C}
    shard.answer_pings()
    left_ms = shard.time_left_ms()
    assert left_ms is None and not shard.cluster.are_writes_stalled


def test_first_write_waits_if_recent_pings_went_unanswered() -> None:
    """The primary was partitioned while it was idle."""
    shard = WritingPrimary()
    for _ in range(6):
        shard.tick(100)
        assert shard.time_left_ms() is None
    assert voter_pings(shard.write()) == [], "the voters have already been pinged"
    left_ms = shard.time_left_ms()
    assert left_ms is not None and left_ms < 0
    shard.ack(after_ms=1)
    assert shard.time_left_ms() is None, "the replica has the write, so there was no partition"
    shard.write(after_ms=1)
    left_ms = shard.time_left_ms()
    assert left_ms is not None and left_ms < 0
    shard.answering = {B, C}
    shard.answer_pings()
    left_ms = shard.time_left_ms()
    assert left_ms is not None and left_ms < 0, "a ping sent before the write does not confirm it"
    shard.tick(300)
    assert shard.time_left_ms() == WINDOW_MS


def test_lease_still_expires_while_writes_are_unconfirmed() -> None:
    shard = WritingPrimary()
    shard.write()
    end_ms = shard.cluster.serves_until_ms
    assert end_ms is not None
    while shard.now_ms <= end_ms:
        shard.check(after_ms=5)
        assert shard.cluster.ok is (shard.now_ms <= end_ms)
    assert shard.time_left_ms() is None and not shard.cluster.are_writes_stalled, "the cluster state rejects new requests"


def test_slow_round_trips_extend_the_window_up_to_half_the_node_timeout() -> None:
    shard = WritingPrimary()
    shard.answering = {B, C}

    def answered_after(round_trip_ms: int) -> int | None:
        shard.tick(300)
        shard.write()
        left_ms = shard.time_left_ms()
        shard.ack(after_ms=round_trip_ms)
        return left_ms

    assert [answered_after(round_trip_ms) for round_trip_ms in (80, 1500, 900, 700, 2, 2)] == [
        WINDOW_MS,
        WINDOW_MS,
        WINDOW_MS,
        3 * 80,
        SETTINGS.node_timeout_ms // 2,
        WINDOW_MS,
    ], "the shortest of the last three round trips counts"


@pytest.mark.parametrize("why", ["no replica", "an unwilling replica", "two primaries", "a replica"])
def test_no_confirmation_is_needed_if_no_replica_could_be_elected(why: str) -> None:
    shard = WritingPrimary()
    cluster = shard.cluster
    if why == "no replica":
        cluster.gossip.members.set_primary(cluster.members[D], cluster.members[B])
    elif why == "an unwilling replica":
        cluster.members[D].flags |= NOFAILOVER
    elif why == "two primaries":
        cluster.assign_slots(cluster.slotmap.bits(C), cluster.members[B])
    else:
        cluster.assign_slots(cluster.slotmap.bits(cluster.myself.id), cluster.members[B])
    shard.tick(100)
    assert cluster.next_confirmation_request_ms is None
    assert not effects_of_type(cluster.on_writes(shard.now_ms), RequestReplicaAcks) and shard.time_left_ms() is None


@pytest.mark.parametrize("factor", [10, 0])
def test_failed_replica_counts_as_candidate_while_its_data_is_recent(factor: int) -> None:
    """The replica may be back on the other side of a partition, so a majority must confirm the writes."""
    shard = WritingPrimary()
    cluster = shard.cluster
    settings = replace(cluster.settings, replica_validity_factor=factor)
    cluster.reconfigure(settings, shard.now_ms)
    failed_ms = shard.now_ms
    cluster.gossip.set_failed(cluster.members[D], failed_ms)
    young_ms = settings.node_timeout_ms * (factor + 1) + settings.repl_ping_replica_period_s * 1000
    seen = set()
    while shard.now_ms - failed_ms < young_ms + 2000:
        shard.answering = {B, C}
        for _ in range(10):
            shard.tick(100)
        assert shard.time_left_ms() is None
        shard.answering = set()
        is_over = factor > 0 and shard.now_ms - failed_ms > young_ms
        shard.write()
        assert (shard.time_left_ms() is None) is is_over
        seen.add(is_over)
    assert seen == ({False, True} if factor else {False})


def test_replica_that_moves_to_another_primary_is_not_awaited() -> None:
    shard = WritingPrimary()
    shard.write()
    shard.cluster.gossip.members.set_primary(shard.cluster.members[D], shard.cluster.members[B])
    shard.check(after_ms=WINDOW_MS * 2)
    assert shard.time_left_ms() is None and not shard.cluster.is_awaiting_replica_acks
