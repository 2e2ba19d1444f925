"""Fuzz the state machine with random messages and operations: it must not crash, and its tables must stay consistent."""

import os
from contextlib import suppress
from itertools import pairwise
from random import Random

import pytest
from msgspec.structs import replace

from hashslot.cluster.events import (
    ClusterError,
    Connect,
    LinkAccepted,
    LinkClosed,
    LinkOpened,
    MessageReceived,
    Persist,
    SendMessage,
    Tick,
)
from hashslot.cluster.failover.manual_failover import FailoverMode
from hashslot.cluster.machine import ClusterMachine
from hashslot.cluster.ownership.handovers import NO_SHARD
from hashslot.cluster.slotmap import slots_to_bits
from hashslot.cluster.startup.nodes_conf import format_nodes_conf, parse_nodes_conf
from hashslot.cluster.synchronous import commits
from hashslot.cluster.synchronous.sync_state import next_sync_epoch
from hashslot.gossip.handover_status import (
    MAX_NUMBER,
    HandoverStatus,
    Record,
    decode_handover_status,
    encode_handover_status,
)
from hashslot.gossip.ids import NodeId, ShardId
from hashslot.gossip.members import FAIL, HANDSHAKE, PFAIL, PRIMARY, REPLICA
from hashslot.gossip.messages import (
    SLOT_COUNT,
    BusHeader,
    Extensions,
    Fail,
    FailoverAuthAck,
    FailoverAuthRequest,
    GossipEntry,
    LightPublish,
    Message,
    MessageFlag,
    MessageType,
    MfStart,
    ModuleMessage,
    NodeFlag,
    Ping,
    Publish,
    Update,
)
from hashslot.gossip.sync_status import ShardRecord, SyncStage, SyncStatus
from tests.support.fakes.machines import ME, NOW, B, C, D, OutboundPeer, header, ping, slots_to_bitmap, three_shard_machine
from tests.support.fakes.setslot import set_slot_importing, set_slot_migrating, set_slot_node

POOL = [ME, B, C, D, *(NodeId(digit * 40) for digit in "16789af")]
IPS = ["10.0.0.11", "10.0.0.12", "10.0.0.13", "10.0.0.99", "", "::1"]


class MachineFuzzer:
    """Generates random messages and operations, both plausible ones and ones that no honest peer would send."""

    def __init__(self, seed: int) -> None:
        self.random = Random(seed)
        self.cluster = three_shard_machine(require_full_coverage=bool(seed % 2))
        self.now_ms = NOW
        self.links: list[int] = []

    def _node(self) -> NodeId:
        return self.random.choice(POOL)

    def _flags(self) -> NodeFlag:
        return NodeFlag(self.random.choice((1, 2, 1, 2, 3, 0, self.random.randrange(4096))))

    def _slots(self) -> bytes:
        first = self.random.randrange(SLOT_COUNT)
        return slots_to_bitmap(range(first, min(SLOT_COUNT, first + self.random.choice((0, 1, 100, 6000)))))

    def _header(self) -> BusHeader:
        random = self.random
        return BusHeader(
            self._node(),
            random.randrange(3),
            random.choice((0, 17000)),
            self._flags(),
            random.randrange(12),
            random.choice((random.randrange(12), 2**64 - 1)),
            random.randrange(100),
            self._slots(),
            random.choice((None, self._node())),
            random.choice(IPS),
            0,
            True,
            MessageFlag(random.choice((0, 4))),
        )

    def _entry(self) -> GossipEntry:
        random = self.random
        return GossipEntry(
            self._node(),
            0,
            self.now_ms // 1000 + random.randrange(-5, 5),
            random.choice(IPS),
            random.randrange(3),
            random.choice((0, 17000)),
            self._flags(),
        )

    def _message(self) -> Message:
        random, header = self.random, self._header()
        kind = random.randrange(14)
        if kind < 6:
            forgotten = ((self._node(), random.randrange(60)),) if random.random() < 0.05 else ()
            extensions = Extensions("h.example", None, ShardId(self._node()), forgotten) if random.random() < 0.3 else None
            gossip = tuple(self._entry() for _ in range(random.randrange(4)))
            return Ping(random.choice(list(MessageType)[:3]), header, gossip, extensions or Extensions())
        return (
            Fail(header, self._node()),
            Publish(header, b"c", b"m", random.random() < 0.5),
            LightPublish(b"c", b"m"),
            FailoverAuthRequest(header),
            FailoverAuthAck(header),
            Update(header, random.randrange(20), self._node(), self._slots()),
            MfStart(header),
            ModuleMessage(header, 1, 2, b"x"),
        )[kind - 6]

    def random_step(self) -> list[object]:
        """Apply one random event or operation, and return its effects."""
        random, cluster = self.random, self.cluster
        self.now_ms += random.choice((0, 1, 50, 100, 900))
        kind = random.randrange(20)
        if kind < 4:
            return list(cluster.step(Tick(), self.now_ms))
        if kind == 4 or not self.links:
            self.links.append(cluster.new_link_id())
            return list(cluster.step(LinkAccepted(self.links[-1], random.choice(IPS), "10.0.0.5"), self.now_ms))
        if kind == 5:
            return list(cluster.step(LinkClosed(random.choice(self.links)), self.now_ms))
        if kind == 6:
            return list(cluster.step(LinkOpened(random.choice(self.links), "10.0.0.5"), self.now_ms))
        if kind == 7:
            return self._random_operation()
        return list(cluster.step(MessageReceived(random.choice(self.links[-6:]), self._message()), self.now_ms))

    def _random_operation(self) -> list[object]:
        random, operations, now_ms = self.random, self.cluster.operations, self.now_ms
        slot, node = random.choice((0, 1, 6000, 16383)), self._node()
        choices = (
            lambda: operations.meet(random.choice(IPS), 7000, 17000, now_ms),
            lambda: operations.forget(node, now_ms),
            lambda: operations.replicate(node, False, now_ms),
            lambda: operations.leave_shard(now_ms),
            lambda: operations.reset(random.random() < 0.3, False, now_ms),
            lambda: operations.add_slots([slot], now_ms) if self.cluster.slot_owner(slot) is None else [],
            lambda: operations.del_slots([slot], now_ms),
            lambda: set_slot_migrating(operations, slot, node, now_ms),
            lambda: set_slot_importing(operations, slot, node, now_ms),
            lambda: set_slot_node(operations, slot, node, False, now_ms),
            lambda: operations.bump_epoch(now_ms),
        )
        # A reset discards all accumulated state, so keep it rare.
        pick = random.randrange(len(choices))
        if pick == 3 and random.random() < 0.9:
            return []
        try:
            return list(choices[pick]())
        except ClusterError:
            return []


class MemberFuzzer(MachineFuzzer):
    """Adds trusted members that mostly agree, so that elections and sync rounds complete, and edits of nodes.conf."""

    EDITS = (("", ""), ("myself,master", "myself"), (" master ", " noflags "), ("lastVoteEpoch ", "lastVoteEpoch 9"))

    def __init__(self, seed: int) -> None:
        super().__init__(seed)
        self.cluster = three_shard_machine(sync_eligible=bool(seed % 3))
        self._oddity = self.random.choice((0.01, 0.05, 0.2))

    def _distort(self, value, **fields):
        """Return `value` with a few of `fields`."""
        return replace(value, **{name: odd for name, odd in fields.items() if self.random.random() < self._oddity})

    def _status(self, member) -> SyncStatus:
        random, cluster, sync = self.random, self.cluster, self.cluster.sync
        epoch = next_sync_epoch(random.choice((0, sync.won, sync.asked)), member.id, is_synchronous=random.random() < 0.8)
        shard = cluster.get_shard_name(member)
        won, records = sync.get_record(shard).accepted, tuple(sync.records.values())
        status = SyncStatus(shard, SyncStage.ACTIVE, True, member.is_voter, held=won, won=won, link=1, records=records)
        if cluster.myself.primary is not None and member.config_epoch % 2:
            status = replace(status, stalled_primary=cluster.myself.primary.id)
        return self._distort(
            replace(status, heir=cluster.myself.id, members=((cluster.myself.id, sync.link),)),
            shard=cluster.shard_name, stage=random.choice(list(SyncStage)), is_forced=True, held=epoch, won=epoch,
            asked=epoch, link=2, records=(ShardRecord(cluster.shard_name, epoch, random.choice((0, epoch))),),
        )  # fmt: skip

    def _records(self) -> tuple[Record, ...]:
        random = self.random
        edges = sorted(random.sample((0, 1, 2, 5461, 6000, 6001, 10922, SLOT_COUNT), random.randint(2, 4)))
        numbers, shards = (0, 0, *range(8), MAX_NUMBER), (*POOL[:5], NO_SHARD, self.cluster.shard_name)
        return tuple(Record(first, end - 1, random.choice(numbers), random.choice(shards)) for first, end in pairwise(edges))

    def _handover_status(self) -> HandoverStatus:
        state = self.cluster.handovers
        status = HandoverStatus(state.digest, pending=tuple(sorted(state.pending)))
        if self.random.random() < self._oddity:
            status = replace(status, digest=self.random.randrange(2), records=self._records())
        return self._distort(status, pending=self._records(), requests=self._records(), offers=self._records())

    def _send_from(self, member) -> list[object]:
        random, cluster = self.random, self.cluster
        owner, epoch = cluster.shard_primary(member), cluster.current_epoch
        head = header(
            member.id, owner.config_epoch, current_epoch=epoch, slots=cluster.slotmap.bitmap(owner.id),
            primary=member.primary and member.primary.id, message_flags=MessageFlag(cluster.capabilities),
        )  # fmt: skip
        if member.is_replica and random.random() < 0.05:
            head = replace(head, primary=None, current_epoch=epoch + 1, config_epoch=epoch + 1)
        head = self._distort(
            head, current_epoch=random.choice((0, epoch + 1, 2**64 - 1)), config_epoch=epoch + 2, slots=self._slots(),
            primary=random.choice((None, *cluster.members)), offset=99, message_flags=MessageFlag(random.randrange(256)),
        )  # fmt: skip
        shard = ShardId(self._node()) if random.random() < self._oddity / 4 else member.shard_id
        extensions = Extensions(shard_id=shard, sync=self._status(member), handovers=self._handover_status())
        pong = ping(head, kind=MessageType.PONG, extensions=extensions)
        request = FailoverAuthRequest(replace(head, current_epoch=epoch + 1, message_flags=MessageFlag.FORCE_VOTE))
        other = self._message()
        other = other if isinstance(other, LightPublish) else replace(other, header=head)
        (message,) = random.choices((pong, FailoverAuthAck(head), request, other), (30, 8, 1, 30 * self._oddity))
        return list(cluster.step(MessageReceived(OutboundPeer(cluster, member.id).link, message), self.now_ms))

    def _restart(self) -> None:
        text = format_nodes_conf(self.cluster.saved_state()).decode().replace(*self.random.choice(self.EDITS))
        self.cluster = ClusterMachine.from_saved(
            parse_nodes_conf(text.encode()), self.cluster.settings, self.random, now_ms=self.now_ms
        )
        self.cluster.on_loading_done(())

    def random_step(self) -> list[object]:
        random, cluster, kind = self.random, self.cluster, self.random.randrange(100)
        self.now_ms += random.choice((1, 50))
        if kind < 70 and (others := [member for member in cluster.gossip.members.others() if not member.in_handshake]):
            return self._send_from(random.choice(others))
        if kind < 80:
            cluster.stream_end += 1
            commits.record_ack(cluster.sync, 1, cluster.stream_end - random.randrange(2))
        elif kind < 84:
            with suppress(ClusterError):
                return list(cluster.operations.failover(random.choice(list(FailoverMode)), self.now_ms))
        elif kind < 90:
            return self._random_operation()
        elif kind == 90:
            self._restart()
        return list(self.cluster.step(Tick(), self.now_ms))


def check_invariants(cluster: ClusterMachine) -> None:
    """Assert the invariants of the machine's member table and slot map."""
    table, members = cluster.slotmap, cluster.members
    assert members[cluster.myself.id] is cluster.myself
    assert sorted(member.id for member in cluster.gossip.members.all_members) == sorted(members)
    together = 0
    for owner in table.owners():
        assert not together & table.bits(owner), "a slot with two owners"
        together |= table.bits(owner)
        assert members[owner].slot_count == table.count(owner) > 0
    assert table.assigned_count == together.bit_count()
    assert {*table.migrating.values(), *table.importing.values()} <= members.keys()
    for index, member in enumerate(cluster.gossip.members.all_members):
        assert member.table_index == index
        assert member.flags & (PFAIL | FAIL) != PFAIL | FAIL
        assert member.primary is None or member in member.primary.replicas
        assert all(replica.primary is member for replica in member.replicas)
        assert member.slot_count == table.count(member.id)
        for link in (member.link, member.inbound_link):
            assert link is None or (cluster.gossip.links[link.id] is link and link.member is member)
    status = cluster.build_handover_status(None, 0)
    assert decode_handover_status(encode_handover_status(status)) == status
    myself = cluster.myself
    assert bool(myself.flags & PRIMARY) != bool(myself.flags & REPLICA)
    assert not myself.flags & (PFAIL | FAIL | HANDSHAKE)
    assert myself.is_primary or not myself.slot_count
    served = slots_to_bits(slot for slot, flag in enumerate(cluster.served_slots) if flag)
    at_rest = ~slots_to_bits(table.migrating) & ~slots_to_bits(table.importing)
    assert served == (table.bits(myself.id) & at_rest if cluster.ok and myself.is_primary else 0)
    readable = slots_to_bits(slot for slot, flag in enumerate(cluster.readable_slots) if flag)
    assert readable == (table.bits(myself.primary.id) & at_rest if cluster.ok and myself.primary else 0)


@pytest.mark.parametrize("seed", range(25))
def test_invariants_hold_under_random_messages(seed: int) -> None:
    fuzzer = MachineFuzzer(seed)
    for step in range(400):
        epoch, own = fuzzer.cluster.current_epoch, fuzzer.cluster.myself.id
        effects = fuzzer.random_step()
        fuzzer.links += [effect.link for effect in effects if isinstance(effect, Connect)]
        assert Persist() not in effects[1:], "a durable Persist must be the first effect"
        if step % 20 == 0:
            check_invariants(fuzzer.cluster)
        if fuzzer.cluster.myself.id == own:
            assert fuzzer.cluster.current_epoch >= epoch
        if fuzzer.cluster.current_epoch > epoch and any(isinstance(effect, SendMessage) for effect in effects):
            assert effects[0] == Persist()
    check_invariants(fuzzer.cluster)
    state = fuzzer.cluster.saved_state()
    assert parse_nodes_conf(format_nodes_conf(state)).current_epoch >= state.current_epoch


@pytest.mark.parametrize("seed", range(int(os.environ.get("HASHSLOT_FUZZ_ROUNDS", 20))))
def test_no_assertion_fails_under_odd_members_commands_and_files(seed: int) -> None:
    fuzzer = MemberFuzzer(seed)
    for _ in range(400):
        fuzzer.random_step()
    check_invariants(fuzzer.cluster)


def test_replica_refuses_slots_so_that_its_nodes_conf_stays_loadable() -> None:
    cluster = three_shard_machine()
    cluster.operations.flush_slots(False, NOW)
    cluster.operations.replicate(B, False, NOW)
    with pytest.raises(ClusterError, match="cannot own slots"):
        cluster.operations.add_slots([0], NOW)
    assert len(parse_nodes_conf(format_nodes_conf(cluster.saved_state())).nodes) == 4


def test_node_whose_nodes_conf_names_no_role_is_a_primary() -> None:
    cluster = three_shard_machine()
    saved = parse_nodes_conf(format_nodes_conf(cluster.saved_state()).replace(b"myself,master", b"myself"))
    with pytest.raises(ClusterError, match="without assigned slots"):
        ClusterMachine.from_saved(saved, cluster.settings, Random(1), now_ms=NOW).operations.replicate(B, False, NOW)


def test_temporary_id_of_a_handshake_stays_out_of_nodes_conf() -> None:
    cluster = three_shard_machine()
    cluster.operations.meet("10.0.0.99", 7000, 17000, NOW)
    (temporary,) = (member.id for member in cluster.members.values() if member.in_handshake)
    with pytest.raises(ClusterError, match="not a master"):
        set_slot_migrating(cluster.operations, 0, temporary, NOW)
    cluster.operations.flush_slots(False, NOW)
    cluster.operations.replicate(temporary, False, NOW)
    assert len(parse_nodes_conf(format_nodes_conf(cluster.saved_state())).nodes) == 4
