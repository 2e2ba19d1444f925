"""Queries over a cluster, while slots move and primaries are replaced. The task lists the keys in its scope."""

from collections import Counter
from itertools import count
from typing import Any, ClassVar

import pytest
from msgspec import Struct

from hashslot.cluster.slots import key_slot
from hashslot.gossip.members import FAIL, PRIMARY, REPLICA
from hashslot.node.commands.query_runner import CANNOT_WAIT, TIMED_OUT, run_query
from hashslot.node.commands.search.internal import TASK_MODULES
from hashslot.node.protocol.errors import CommandError
from hashslot.node.queries.gathering import gather
from tests.support.fakes.machines import ME, B, C, D, header
from tests.support.harness import Harness
from tests.support.simulated.shards import E, ShardsWithoutBus

KEYS = sorted(b"{%d}%d" % (tag, number) for tag in range(5) for number in range(3))
SLOTS = sorted({key_slot(key) for key in KEYS})


class ListKeys(Struct):
    """Is suspended before it reads each slot. Like an index, it also has the keys of hidden slots."""

    result_type: ClassVar[Any] = list[bytes]
    error: str = ""

    def run(self, shard, scope):
        found = []
        for slot in SLOTS:
            shard.core.io.loop.scheduler.work_ns += 1_000_000
            yield None
            if scope.slots is None or scope.slots[slot]:
                found += [key for key in shard.core.databases[0].slots[slot] if key not in scope.excluded]
        if self.error and shard.core.cluster.myself.id == B:
            raise CommandError(self.error)
        return found


@pytest.fixture(autouse=True)
def known_task(monkeypatch):
    monkeypatch.setitem(TASK_MODULES, "ListKeys", __name__)


def create_cluster(seed=1):
    cluster = ShardsWithoutBus(seed)
    for key in KEYS:
        get_database(cluster, cluster.nodes[ME].node.cluster.slotmap.owner_of(key_slot(key))).store(key, b"v", None)
    return cluster


def get_database(cluster, node_id):
    return cluster.nodes[node_id].node.databases[0]


def start_query(harness, task=None, only_slot=None, timeout_ms=0):
    def list_keys():
        results = yield from gather(harness.node.shard, task or ListKeys(), only_slot)
        return sorted(key for result in results for key in result)

    harness.node.context.client = harness.client
    return run_query(harness.node.context, list_keys(), timeout_ms)


def query(cluster, node_id=ME, **options):
    return cluster.finish(start_query(cluster.nodes[node_id], **options))


class Operator:
    """Changes the cluster in steps. Each generator yields wherever a request could come between two of them."""

    def __init__(self, cluster):
        self.cluster, self.random = cluster, cluster.random
        self.primaries, self.spare = [ME, B, C, E], D
        self.done = Counter()

    def get_slotmap(self, node_id):
        return self.cluster.nodes[node_id].node.cluster.slotmap

    def run(self):
        while True:
            slot = self.random.choice(SLOTS)
            source = self.get_slotmap(ME).owner_of(slot)
            target = self.random.choice([each for each in self.primaries if each != source])
            operation = self.random.choice((self.move_keys, self.move_keys, self.move_atomically, self.fail_over))
            yield from operation(slot, source, target)
            self.done[operation.__name__] += 1

    def open_slot(self, slot, source, target):
        for node_id, marks, peer in ((target, "importing", source), (source, "migrating", target)):
            getattr(self.get_slotmap(node_id), marks)[slot] = peer
            self.get_slotmap(node_id).version += 1
            yield

    def transfer(self, slot, source, target, limit=None):
        for key in list(get_database(self.cluster, source).slots[slot])[:limit]:
            get_database(self.cluster, target).store(key, b"v", None)
            yield
            del get_database(self.cluster, source).slots[slot][key]
            yield

    def spread(self, bits, owner, *informed):
        for viewer in self.random.sample(sorted(self.cluster.nodes), 5):
            if viewer not in informed:
                self.cluster.assign(bits, owner, viewer)
                yield

    def move_keys(self, slot, source, target):
        yield from self.open_slot(slot, source, target)
        if self.random.random() < 0.3:  # The migration is aborted, and the keys return.
            yield from self.transfer(slot, source, target, 2)
            yield from self.transfer(slot, target, source)
            for node_id in (source, target):
                self.get_slotmap(node_id).close_slot(slot)
                yield
            return
        yield from self.transfer(slot, source, target)
        self.cluster.assign(1 << slot, target, target)
        yield
        yield from self.spread(1 << slot, target, target)

    def move_atomically(self, slot, source, target):
        old, new = get_database(self.cluster, source), get_database(self.cluster, target)
        paused = self.cluster.nodes[source].node.migrations.pauses.slots
        new.hidden.add(slot)
        for key in list(old.slots[slot]):
            new.store(key, b"v", None)
            yield
        paused[slot] = 1
        yield
        winner, loser, losing_database = (source, target, new) if self.random.random() < 0.3 else (target, source, old)
        if winner == target:
            self.cluster.assign(1 << slot, target, target)
            new.hidden.discard(slot)
            yield
            self.cluster.assign(1 << slot, target, source)
            old.hidden.add(slot)
        del paused[slot]
        for key in list(losing_database.slots[slot]):
            yield
            del losing_database.slots[slot][key]
        losing_database.hidden.discard(slot)
        yield from self.spread(1 << slot, winner, winner, loser)

    def fail_over(self, slot, source, target):
        successor, bits = self.spare, self.get_slotmap(source).bits(source)
        for key in list(get_database(self.cluster, source).keys()):
            get_database(self.cluster, successor).store(key, b"v", None)
        for node_id, role in ((successor, PRIMARY), (source, REPLICA)):
            myself = self.cluster.nodes[node_id].node.cluster.myself
            myself.flags = myself.flags & ~(PRIMARY | REPLICA) | role
            self.cluster.assign(bits, successor, node_id)
            yield
        get_database(self.cluster, source).clear()
        self.primaries[self.primaries.index(source)], self.spare = successor, source
        yield from self.spread(bits, successor, successor, source)


@pytest.mark.parametrize("seed", range(12))
def test_each_key_is_counted_once_while_slots_move_and_primaries_change(seed):
    cluster = create_cluster(seed)
    operator, random = Operator(cluster), cluster.random
    steps, cluster.network.loss_rate = operator.run(), random.choice((0, 0.05))
    for _ in range(40):
        pace = random.choice((0.03, 0.1, 0.3))
        reply = start_query(cluster.nodes[random.choice(sorted(cluster.nodes))])
        assert cluster.finish(reply, lambda pace=pace: random.random() < pace and next(steps)) == KEYS
    assert len(operator.done) == 3


@pytest.mark.parametrize("coordinator", [ME, D, E], ids=["primary", "replica", "primary without slots"])
def test_each_other_shard_of_a_stable_cluster_is_asked_once(coordinator):
    cluster = create_cluster()
    assert query(cluster, coordinator) == KEYS
    assert sorted(node_id for node_id, _ in cluster.sent) == sorted({ME, B, C} - {coordinator})


def test_keys_that_an_aborted_migration_has_left_behind_are_not_counted():
    cluster = create_cluster()
    for key in KEYS:
        get_database(cluster, B).store(key, b"v", None)
    assert query(cluster) == KEYS


def test_key_that_has_expired_on_the_source_is_found_on_the_target():
    cluster, key = create_cluster(), KEYS[0]
    source = cluster.nodes[ME].node.cluster.slotmap.owner_of(key_slot(key))
    list(Operator(cluster).open_slot(key_slot(key), source, E))
    get_database(cluster, source).store(key, b"v", 1)
    get_database(cluster, E).store(key, b"v", None)
    assert query(cluster).count(key) == 2  # This task does not skip expired keys.


def test_query_in_a_transaction_works_only_if_this_node_serves_its_slots():
    cluster, single = create_cluster(), Harness(clustered=True)
    single.io.loop = cluster.nodes[ME].loop  # For the task's clock.
    single.run("SET", KEYS[0], 1)
    owner = cluster.nodes[cluster.nodes[ME].node.cluster.slotmap.owner_of(SLOTS[0])]
    single.node.context.may_block = owner.node.context.may_block = False
    assert start_query(single) == KEYS[:1]
    assert start_query(owner, only_slot=SLOTS[0]) == [key for key in KEYS if key_slot(key) == SLOTS[0]]
    with pytest.raises(CommandError, match=CANNOT_WAIT):
        start_query(owner)


def test_error_of_a_shard_is_the_reply():
    with pytest.raises(CommandError, match=r"^TRYAGAIN from the task$"):
        query(create_cluster(), task=ListKeys("TRYAGAIN from the task"))


def test_query_waits_for_a_shard_until_a_failover_would_have_ended():
    cluster = create_cluster()
    cluster.make_unreachable(B)
    cluster.later(3000, cluster.network.unreachable.clear)
    assert query(cluster) == KEYS
    cluster.make_unreachable(B)
    with pytest.raises(CommandError, match=TIMED_OUT):
        query(cluster, timeout_ms=7)
    with pytest.raises(CommandError, match="CLUSTERDOWN A shard does not answer"):
        query(cluster)


def test_request_to_a_node_that_hangs_ends_when_the_node_has_failed():
    cluster = create_cluster()
    machine = cluster.nodes[ME].node.cluster
    cluster.nodes[B].loop.suspend()
    reply = start_query(cluster.nodes[ME])
    cluster.advance(100)
    for key in list(get_database(cluster, B).keys()):
        get_database(cluster, E).store(key, b"v", None)
    machine.members[B].flags |= FAIL
    cluster.assign(machine.slotmap.bits(B), E)
    assert cluster.finish(reply) == KEYS


def test_query_fails_if_the_cluster_is_down_or_a_slot_has_no_owner():
    cluster = create_cluster()
    cluster.nodes[B].node.cluster.ok = False
    with pytest.raises(CommandError, match="CLUSTERDOWN The cluster is down"):
        query(cluster, B)
    cluster.assign(1, None)
    with pytest.raises(CommandError, match="CLUSTERDOWN Hash slot not served"):
        query(cluster)


def test_query_waits_while_its_coordinator_takes_over_in_a_manual_failover():
    cluster = create_cluster()
    machine = cluster.nodes[ME].node.cluster
    reply = start_query(cluster.nodes[ME])
    machine.ok, machine.lease.handover_until_ms = False, 10**15
    cluster.advance(100)
    assert not reply.ready
    machine.ok, machine.lease.handover_until_ms = True, 0
    assert cluster.finish(reply) == KEYS


def test_query_fails_if_a_shard_runs_another_server():
    cluster = create_cluster()
    cluster.nodes[ME].node.cluster.members[B].verified_header = header(B, 2)
    with pytest.raises(CommandError, match=f"node {B} runs another server"):
        query(cluster)


def test_coordinators_part_waits_for_the_in_sync_set_and_is_repeated_if_it_may_be_lost():
    cluster, runs = create_cluster(), count()
    held = cluster.nodes[ME].node.replication.held_replies
    held.set_committed(-1)
    held.on_wait = lambda: next(runs)
    reply = start_query(cluster.nodes[ME])
    cluster.advance(100)
    held.give_up()
    cluster.advance(100)
    assert not reply.ready and next(runs) == 2
    held.set_committed(0)
    assert cluster.finish(reply) == KEYS


@pytest.mark.parametrize("rules", ["~{0}* +@all", "%R~* +@all", "~* +@all -@admin"])
def test_internal_commands_need_an_administrator_with_all_keys(rules):
    cluster = create_cluster()
    for harness in cluster.nodes.values():
        harness.run("CONFIG", "SET", "masteruser", "limited", "masterauth", "secret")
        harness.run("ACL", "SETUSER", "limited", "on", ">secret", *rules.split())
    with pytest.raises(CommandError, match=r"NOPERM .* Set masteruser and masterauth"):
        query(cluster)
    redis = cluster.nodes[ME]
    redis.run("AUTH", "limited", "secret")
    for request in ("FT._CATALOG x", "FT._SETCATALOG 1 x", "FT._FORWARD 2 FT.CURSOR"):
        assert redis.error(*request.split()).startswith("NOPERM")


def test_malformed_internal_requests_are_refused(monkeypatch):
    redis = Harness(clustered=True)
    for request in ("FT._GATHER x", "FT._CATALOG x", "FT._SETCATALOG 1 x", "FT._SETCATALOG x x", "FT._FORWARD 2 FLUSHALL"):
        assert redis.error(*request.split()).startswith("ERR")
    cluster = create_cluster()
    reply = start_query(cluster.nodes[D])
    monkeypatch.delitem(TASK_MODULES, "ListKeys")
    with pytest.raises(CommandError, match="unknown task"):
        cluster.finish(reply)
