"""A node's nodes.conf accounts for all keys that its shard needs, so a new primary can discard the others."""

from itertools import count
from pathlib import Path

import pytest

from hashslot.cluster.ownership.setslot import SetSlotRequest, SlotAction
from hashslot.cluster.slots import key_slot
from hashslot.gossip.ids import NodeId
from hashslot.node.loading.aof_loader import AofLoader
from hashslot.node.loading.rdb_loader import RdbLoader
from hashslot.node.migration import slot_cleaner
from hashslot.node.migration.snapshot_slots import SnapshotSlots, read_snapshot_slots
from hashslot.node.migration.stream_claims import StreamClaims
from hashslot.node.migration.stream_marks import StreamMarks
from hashslot.node.settings.process import ALL_PACKET_TYPES
from tests.support.fakes.machines import ME, B, C, D
from tests.support.simulated.shards import PORTS, E, Shards

OWN_SLOT, FOREIGN_SLOT = key_slot(b"b"), key_slot(b"a")
AOF = {"appendonly": "yes", "appendfsync": "always", "repl_diskless_sync_delay": "0"}


def start_shards(**settings: str) -> Shards:
    world = Shards(**AOF | settings)
    world.advance(5000)
    return world


def kill(world: Shards, *node_ids: NodeId) -> None:
    for node_id in node_ids:
        world.nodes[node_id].loop.close()


def restart(world: Shards, node_id: NodeId) -> None:
    world.nodes[node_id] = world.node(PORTS[node_id], **world.nodes[node_id].settings)


def silence_bus(world: Shards, node_id: NodeId) -> None:
    world.nodes[node_id].node.debug.drop_packet_filter = ALL_PACKET_TYPES


def delay_disk(world: Shards, node_id: NodeId, delay_s: float) -> None:
    member = world.nodes[node_id]
    run_in_thread = member.io.run_in_thread
    member.io.run_in_thread = lambda work, then: member.loop.call_later(delay_s, run_in_thread, work, then)


def take_over(world: Shards, node_id: NodeId) -> None:
    world.query(node_id, "CLUSTER", "FAILOVER", "TAKEOVER")
    world.advance(100)


def until_owner(world: Shards, viewer: NodeId, slot: int, owner: NodeId) -> None:
    world.until(lambda: world.nodes[viewer].node.cluster.slotmap.owner_of(slot) == owner, 10_000)


def move_atomically(world: Shards, slot: int, source: NodeId, target: NodeId) -> None:
    world.query(source, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", target)


def move_key_by_key(world: Shards, slot: int, source: NodeId, target: NodeId) -> None:
    world.query(target, "CLUSTER", "SETSLOT", slot, "IMPORTING", source)
    world.query(source, "CLUSTER", "SETSLOT", slot, "MIGRATING", target)
    world.query(target, "CLUSTER", "SETSLOT", slot, "NODE", target)


def hand_over_unopened(world: Shards, slot: int, source: NodeId, target: NodeId) -> None:
    world.query(source, "CLUSTER", "SETSLOT", slot, "NODE", target)


def override(world: Shards, slot: int, source: NodeId, target: NodeId) -> None:
    world.query(target, "CLUSTER", "SETSLOT", slot, "NODE", target)


@pytest.mark.parametrize("sync", ["no", "yes"])
@pytest.mark.parametrize("move", [move_atomically, move_key_by_key, hand_over_unopened, override])
def test_replica_that_missed_a_move_on_the_bus_keeps_its_keys_through_a_promotion_and_a_restart(move, sync: str) -> None:
    """Safety rule: A primary puts its new slots into the replication stream, ahead of the writes to them
    (`node/migration/stream_claims.py`). Otherwise a replica that has missed the move on the bus discards the slot's keys
    as strays.
    """
    world = start_shards(sync_eligible=sync)
    silence_bus(world, D)
    move(world, FOREIGN_SLOT, C, ME)
    until_owner(world, ME, FOREIGN_SLOT, ME)
    assert world.pipeline(ME, "SET a 1", "WAIT 1 0") == [b"OK", 1]
    kill(world, ME, C, B)
    take_over(world, D)
    restart(world, D)
    world.advance(500)
    for node_id in (B, C, ME):
        restart(world, node_id)
    world.advance(10_000)
    assert world.query(D, "GET", "a") == b"1" and not world.query(D, "DISCARDED", "LIST")


@pytest.mark.parametrize("move", [move_atomically, move_key_by_key, hand_over_unopened, override])
def test_replica_saves_a_new_slot_before_its_aof_has_keys_that_no_mark_accounts_for(move) -> None:
    """Safety rule: see `test_replica_that_missed_a_move_on_the_bus_keeps_its_keys_through_a_promotion_and_a_restart`."""
    world = start_shards()
    move(world, FOREIGN_SLOT, C, ME)
    until_owner(world, ME, FOREIGN_SLOT, ME)
    assert world.pipeline(ME, "SET a 1", "WAITAOF 1 1 0") == [b"OK", [1, 1]]
    kill(world, *world.nodes)
    restart(world, D)
    world.advance(500)
    take_over(world, D)
    assert world.query(D, "DBSIZE") == 1 and not world.query(D, "DISCARDED", "LIST")


def test_replica_learns_of_earlier_moves_from_its_full_sync() -> None:
    world = start_shards(enable_debug_command="yes")
    kill(world, D)
    hand_over_unopened(world, FOREIGN_SLOT, C, ME)
    until_owner(world, ME, FOREIGN_SLOT, ME)
    world.advance(500)
    world.query(ME, "SET", "a", 1)
    world.query(ME, "DEBUG", "CHANGE-REPL-ID")
    restart(world, D)
    silence_bus(world, D)
    world.until(world.nodes[D].content, 10_000)
    world.advance(100)
    assert world.nodes[D].node.cluster.slotmap.owner_of(FOREIGN_SLOT) == ME


def test_lagging_replica_does_not_take_back_a_slot_that_has_moved_on() -> None:
    world = start_shards()
    world.query(D, "CLIENT", "PAUSE", 1000)
    hand_over_unopened(world, FOREIGN_SLOT, C, ME)
    until_owner(world, ME, FOREIGN_SLOT, ME)
    hand_over_unopened(world, FOREIGN_SLOT, ME, B)
    until_owner(world, D, FOREIGN_SLOT, B)
    replica = world.nodes[D].node
    assert replica.replication.offset < world.nodes[ME].node.replication.offset
    silence_bus(world, D)
    world.advance(1100)
    assert replica.replication.offset == world.nodes[ME].node.replication.offset
    assert replica.cluster.slotmap.owner_of(FOREIGN_SLOT) == B


@pytest.mark.parametrize("sync", ["no", "yes"])
def test_deleted_keys_do_not_return_with_their_slot_to_a_replica_that_restarted_and_was_promoted(
    sync: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Safety rule: A node discards its strays at startup and when it is promoted (`node/migration/slot_cleaner.py`).
    Otherwise deleted keys return with their slot.
    """
    world = start_shards(sync_eligible=sync)
    world.pipeline(ME, "MSET {b}1 old {b}2 old")
    monkeypatch.setattr(slot_cleaner, "_KEYS_PER_SLICE", 0)
    move_atomically(world, OWN_SLOT, ME, B)
    until_owner(world, D, OWN_SLOT, B)
    kill(world, ME, D)
    monkeypatch.undo()
    restart(world, D)
    world.advance(500)
    if sync == "no":  # Only a member of an in-sync set stands by itself after a restart.
        take_over(world, D)
    world.until(lambda: world.nodes[D].node.cluster.myself.is_primary, 20_000)
    restart(world, ME)
    world.advance(5000)
    assert world.pipeline(B, "DEL {b}1 {b}2") == [2]
    move_key_by_key(world, OWN_SLOT, B, D)
    assert world.pipeline(D, "MGET {b}1 {b}2", "DISCARDED LIST") == [[None, None], []]


@pytest.mark.parametrize(
    "claim", [(ME, "x", b""), (ME, "1", b"\0\0\0\1x"), (ME, "-1", b"")], ids=["epoch", "records", "sign"]
)
def test_malformed_claim_in_the_stream_is_ignored(claim: tuple[str, str, bytes]) -> None:
    world = start_shards()
    replica = world.nodes[D]
    before = replica.node.cluster.saved_state()
    replica.run("REPLCONF", "GETACK", "*", "CLAIM", *claim, client=replica.node.replication.replica_side.client)
    assert replica.node.cluster.saved_state() == before


def export_without_deleting(world: Shards, monkeypatch: pytest.MonkeyPatch) -> None:
    """Move `OWN_SLOT` from ME to B, which deletes its keys. ME and D keep their copies until `monkeypatch` is undone."""
    world.pipeline(ME, "MSET {b}1 old {b}2 old")
    monkeypatch.setattr(slot_cleaner, "_KEYS_PER_SLICE", 0)
    move_atomically(world, OWN_SLOT, ME, B)
    until_owner(world, D, OWN_SLOT, B)
    world.advance(100)
    assert world.pipeline(B, "DEL {b}1 {b}2") == [2]


def test_replica_discards_its_strays_although_its_promotion_applies_a_claim(monkeypatch: pytest.MonkeyPatch) -> None:
    world = start_shards()
    export_without_deleting(world, monkeypatch)
    world.query(D, "CLIENT", "PAUSE", 5000, "WRITE")
    hand_over_unopened(world, FOREIGN_SLOT, C, ME)
    world.advance(300)
    assert world.nodes[D].node.replication.offset < world.nodes[ME].node.replication.offset
    kill(world, ME)
    monkeypatch.undo()
    take_over(world, D)
    world.advance(6000)
    move_key_by_key(world, OWN_SLOT, B, D)
    assert world.query(D, "MGET", "{b}1", "{b}2") == [None, None]


@pytest.mark.parametrize("sync", ["no", "yes"])
def test_old_keys_leave_a_replica_before_it_gets_the_importing_mark(sync: str, monkeypatch: pytest.MonkeyPatch) -> None:
    world = start_shards(sync_eligible=sync)
    export_without_deleting(world, monkeypatch)
    world.send(ME, f"CLUSTER SETSLOT {OWN_SLOT} IMPORTING {B}")
    world.scheduler.run_until(lambda: OWN_SLOT in world.nodes[D].node.cluster.slotmap.importing)
    kill(world, ME)
    monkeypatch.undo()
    world.until(lambda: world.nodes[D].node.cluster.myself.is_primary, 20_000)
    world.advance(3000)
    move_key_by_key(world, OWN_SLOT, B, D)
    assert world.pipeline(D, "MGET {b}1 {b}2") == [[None, None]]


def test_successor_of_a_server_without_claims_keeps_a_slot_whose_move_it_has_missed(monkeypatch) -> None:
    world = start_shards()
    silence_bus(world, D)
    monkeypatch.setattr(StreamClaims, "_propagate", lambda *_: None)
    world.nodes[D].node.cluster.members[ME].lacks_numbers = True
    hand_over_unopened(world, FOREIGN_SLOT, C, ME)
    until_owner(world, ME, FOREIGN_SLOT, ME)
    assert world.pipeline(ME, "SET a 1", "WAIT 1 0") == [b"OK", 1]
    kill(world, ME)
    take_over(world, D)
    world.advance(500)
    assert world.query(D, "KEYS", "*") == [b"a"]


def fail_over_right_after_a_full_sync(world: Shards) -> None:
    """Give D a full sync, and have it replace ME without any of the stream that follows the snapshot."""
    replica, primary = world.nodes[D].node, world.nodes[ME].node
    world.query(ME, "DEBUG", "CHANGE-REPL-ID")
    world.query(ME, "CLIENT", "KILL", "TYPE", "replica")
    world.scheduler.run_until(lambda: replica.replication.id == primary.replication.id)
    assert replica.replication.offset < primary.replication.offset
    kill(world, ME)
    world.until(lambda: replica.cluster.myself.is_primary, 20_000)
    world.advance(3000)


@pytest.mark.parametrize("load", ["disabled", "swapdb"])
def test_replica_that_is_promoted_right_after_a_full_sync_continues_an_import(load: str) -> None:
    """Safety rule: The snapshot of a full sync has the marks, imports and claim that account for its keys
    (`node/migration/snapshot_slots.py`). Otherwise a replica that is promoted right after it discards the imported keys.
    """
    world = start_shards(enable_debug_command="yes", repl_diskless_load=load)
    world.query(ME, "CLUSTER", "SETSLOT", FOREIGN_SLOT, "IMPORTING", C)
    world.query(C, "CLUSTER", "SETSLOT", FOREIGN_SLOT, "MIGRATING", ME)
    assert world.pipeline(ME, "ASKING", "SET a 1", "WAITAOF 1 1 0")[2] == [1, 1]
    fail_over_right_after_a_full_sync(world)
    assert world.pipeline(D, "ASKING", "GET a", "DISCARDED LIST") == [b"OK", b"1", []]


def test_full_sync_has_a_mark_that_its_primary_has_propagated_and_not_yet_applied() -> None:
    world = start_shards()
    world.query(D, "CLIENT", "PAUSE", 1000)
    world.send(ME, f"CLUSTER SETSLOT {FOREIGN_SLOT} IMPORTING {C}")
    world.advance(100)
    primary = world.nodes[ME].node
    assert not primary.cluster.slotmap.importing
    (mark,) = read_snapshot_slots(dict(primary.migrations.describe_slots(is_full_sync=True))).marks
    assert mark == SetSlotRequest(FOREIGN_SLOT, SlotAction.IMPORTING, C)


@pytest.mark.parametrize("value", [b"", b"[]", b'{"claim":"\xff"}', b'{"marks":[{"slot":16384,"action":"stable"}]}'])
def test_malformed_slots_in_a_snapshot_are_ignored(value: bytes) -> None:
    assert read_snapshot_slots({b"hashslot-slots": value}) == SnapshotSlots()


def test_synchronous_source_returns_a_slot_only_when_the_old_keys_have_left_all_replicas(monkeypatch) -> None:
    """Safety rule: A synchronous owner has its target open a slot that has moved before (`setslot.py`). Otherwise a
    lagging replica of the target is promoted with the slot's old keys.
    """
    world = start_shards(sync_eligible="yes")
    export_without_deleting(world, monkeypatch)
    world.query(D, "CLIENT", "PAUSE", 300)
    monkeypatch.undo()
    assert world.pipeline(B, f"CLUSTER SETSLOT {OWN_SLOT} NODE {ME}") == [b"OK"]
    assert not world.nodes[D].content()
    world.advance(500)
    assert not any(member.node.cluster.slotmap.list_open_slots() for member in world.nodes.values())


def test_synchronous_source_keeps_a_slot_that_its_former_owner_cannot_open(monkeypatch) -> None:
    """Safety rule: see `test_synchronous_source_returns_a_slot_only_when_the_old_keys_have_left_all_replicas`."""
    world = start_shards(sync_eligible="yes")
    export_without_deleting(world, monkeypatch)
    kill(world, ME)
    monkeypatch.undo()
    (refusal,) = world.pipeline(B, f"CLUSTER SETSLOT {OWN_SLOT} NODE {ME}")
    assert refusal.endswith("before that node has opened the slot: retry once it is reachable")
    world.until(lambda: world.nodes[D].node.cluster.myself.is_primary, 20_000)
    world.advance(3000)
    assert world.pipeline(B, f"CLUSTER SETSLOT {OWN_SLOT} NODE {D}") == [b"OK"]
    world.advance(500)
    assert world.query(D, "MGET", "{b}1", "{b}2") == [None, None]


def test_deleted_keys_do_not_return_with_a_slot_that_arrives_while_they_are_being_loaded(monkeypatch) -> None:
    world = start_shards()
    export_without_deleting(world, monkeypatch)
    kill(world, ME, D)
    monkeypatch.undo()
    hand_over_unopened(world, OWN_SLOT, B, ME)
    start_loading = AofLoader.start

    def start_after_the_record(loader: AofLoader) -> None:
        world.scheduler.run_until(lambda: loader._core.cluster.slotmap.owner_of(OWN_SLOT) == ME)
        start_loading(loader)

    with monkeypatch.context() as patch:
        patch.setattr(AofLoader, "start", start_after_the_record)
        restart(world, ME)
    restart(world, D)
    world.advance(5000)
    assert world.query(ME, "MGET", "{b}1", "{b}2") == [None, None] and not world.nodes[D].content()


@pytest.mark.parametrize("loader_type", [AofLoader, RdbLoader])
@pytest.mark.parametrize("load_ms", [0, 2500])
@pytest.mark.parametrize(("owner", "key"), [(ME, "b"), (C, "a")], ids=["with a replica", "alone"])
def test_new_key_survives_the_deletion_of_old_keys_in_a_slot_that_arrives_during_loading(
    owner: NodeId, key: str, load_ms: int, loader_type: type, monkeypatch: pytest.MonkeyPatch
) -> None:
    world, slot = start_shards(appendonly="yes" if loader_type is AofLoader else "no"), key_slot(key.encode())
    world.pipeline(owner, "MSET " + " ".join(f"{{{key}}}{index} old" for index in range(3000)))
    monkeypatch.setattr(slot_cleaner, "_KEYS_PER_SLICE", 0)
    move_atomically(world, slot, owner, B)
    until_owner(world, owner, slot, B)
    world.advance(500)
    world.query(B, "FLUSHALL")
    world.query(owner, "SAVE")
    kill(world, owner)
    hand_over_unopened(world, slot, B, owner)
    monkeypatch.setattr(slot_cleaner, "_KEYS_PER_SLICE", 1)
    start_loading = loader_type.start

    def start_after_the_record(loader: AofLoader | RdbLoader) -> None:
        end_ms, slotmap = world.now_ms + load_ms, loader._core.cluster.slotmap
        world.scheduler.run_until(lambda: slotmap.owner_of(slot) == owner and world.now_ms >= end_ms)
        start_loading(loader)

    with monkeypatch.context() as patch:
        patch.setattr(loader_type, "start", start_after_the_record)
        restart(world, owner)
    assert any(world.pipeline(owner, f"SET {key} new") == [b"OK"] for _ in range(3000))
    world.advance(8000)
    assert world.query(owner, "KEYS", "*") == [key.encode()]
    assert world.nodes[D].content() == world.nodes[ME].content()


def test_keys_stay_in_a_slot_that_nodes_conf_lists_as_both_owned_and_disposable() -> None:
    """An operator who assigns slots by editing the file leaves its `vars` line alone."""
    world = start_shards()
    world.pipeline(C, "SET a 1")
    kill(world, C)
    path = Path(world.nodes[C].settings["dir"]) / "nodes.conf"
    path.write_text(f"{path.read_text().rstrip()} disposable {FOREIGN_SLOT}\n")
    restart(world, C)
    world.advance(5000)
    assert world.query(C, "GET", "a") == b"1"


def test_full_sync_has_no_mark_that_the_stream_would_never_close(monkeypatch: pytest.MonkeyPatch) -> None:
    world = start_shards(enable_debug_command="yes")
    monkeypatch.setattr(StreamMarks, "may_propagate", lambda _: False)  # As with a Redis replica in the shard.
    world.query(ME, "CLUSTER", "SETSLOT", OWN_SLOT, "MIGRATING", B)
    world.query(ME, "DEBUG", "CHANGE-REPL-ID")
    world.query(ME, "CLIENT", "KILL", "TYPE", "replica")
    world.advance(2000)
    world.query(ME, "CLUSTER", "SETSLOT", OWN_SLOT, "STABLE")
    take_over(world, D)
    world.advance(3000)
    assert world.pipeline(D, "SET b 1") == [b"OK"]


@pytest.mark.parametrize(("source", "target", "key"), [(ME, C, "a"), (B, ME, "b")], ids=["with a replica", "alone"])
def test_slot_is_not_handed_over_during_a_slow_script(
    source: NodeId, target: NodeId, key: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    world, slot = start_shards(sync_eligible="yes", busy_reply_threshold="1"), key_slot(key.encode())
    hand_over_unopened(world, slot, target, source)
    world.advance(500)
    io, answers = world.nodes[source].io, []
    send = io.send_to_peer

    def hold_back_answer(node_id, args, done, timeout_s):
        return send(node_id, args, lambda answer: answers.append(lambda: done(answer)), timeout_s)

    monkeypatch.setattr(io, "send_to_peer", hold_back_answer)
    operator = world.send(source, f"CLUSTER SETSLOT {slot} NODE {target}")
    world.until(lambda: answers)
    monkeypatch.setattr(io, "ticks_ns", count(io.ticks_ns(), 1_000_000).__next__)
    script = world.start(source, "EVAL", "for i = 1, 2e6 do local x = i end return redis.call('incr', KEYS[1])", 1, key)
    assert world.nodes[source].node.script_runner.busy.is_suspended
    answers[0]()
    assert world.finish(script) == 1
    monkeypatch.undo()
    world.advance(1000)
    assert world.pipeline(source, f"GET {key}") == [b"1"] and "I still hold keys" in operator.replies[0]


@pytest.mark.parametrize(("owner", "key"), [(ME, "b"), (C, "a")], ids=["with a replica", "alone"])
def test_deleted_keys_do_not_return_if_their_former_owner_crashes_as_it_opens_the_slot(
    owner: NodeId, key: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Safety rule: A synchronous primary marks a slot that has moved before as importing only when its in-sync set has
    stored the deletion of the old keys (`setslot.py`). Otherwise after a crash, it takes the old keys for imported ones.
    """
    world, slot = start_shards(sync_eligible="yes"), key_slot(key.encode())
    world.pipeline(owner, f"SET {key} old")
    monkeypatch.setattr(slot_cleaner, "_KEYS_PER_SLICE", 0)
    move_atomically(world, slot, owner, B)
    until_owner(world, owner, slot, B)
    world.advance(500)
    assert world.pipeline(B, f"DEL {key}") == [1]
    path = Path(world.nodes[owner].settings["dir"]) / "nodes.conf"
    delay_disk(world, owner, 0.2)
    world.send(owner, f"SET {'f' if owner == ME else 'x'} 1")  # The deletions queue up behind its fsync.
    world.advance(20)
    world.send(owner, f"CLUSTER SETSLOT {slot} IMPORTING {B}")
    world.scheduler.run_until(lambda: f"[{slot}-<-" in path.read_text())
    kill(world, owner)
    monkeypatch.undo()
    restart(world, owner)
    world.advance(8000)
    assert world.pipeline(B, f"CLUSTER SETSLOT {slot} NODE {owner}") == [b"OK"]
    world.advance(500)
    assert world.pipeline(owner, f"GET {key}") == [None]


def test_first_slot_of_a_shard_keeps_its_keys_although_a_replaced_primary_has_returned_unnoticed() -> None:
    world = start_shards(sync_eligible="yes", enable_rehearse_command="yes")
    world.query(D, "CLUSTER", "REPLICATE", E)
    world.advance(5000)
    kill(world, E)
    world.query(D, "CLUSTER", "FAILOVER", "FORCE")
    world.advance(5000)
    world.query(D, "REHEARSE", "CUT", "BUS", E)
    restart(world, E)
    world.advance(8000)
    assert world.pipeline(C, "SET a 1") == [b"OK"]
    move_atomically(world, FOREIGN_SLOT, C, D)
    world.advance(5000)
    world.query(D, "REHEARSE", "CUT", "BUS")
    world.advance(10_000)
    assert world.pipeline(world.nodes[C].node.cluster.slotmap.owner_of(FOREIGN_SLOT), "GET a") == [b"1"]


@pytest.mark.parametrize("sync", ["no", "yes"])
@pytest.mark.parametrize("restarts", [False, True])
def test_returning_primary_saves_no_keys_that_its_successor_has_handed_over(restarts: bool, sync: str) -> None:
    world = start_shards(sync_eligible=sync, enable_rehearse_command="yes")
    world.pipeline(ME, "SET b 1", "WAIT 1 0")
    world.query(ME, "REHEARSE", "CUT", "BUS", B, C, D, E)
    successor = world.nodes[D].node.cluster
    world.until(lambda: successor.myself.is_primary and successor.ok, 20_000)
    world.advance(100)
    move_atomically(world, OWN_SLOT, D, B)
    until_owner(world, C, OWN_SLOT, B)
    if restarts:
        restart(world, ME)
    world.query(ME, "REHEARSE", "CUT", "BUS", D)
    world.advance(1000)
    world.query(ME, "REHEARSE", "CUT", "BUS")
    world.advance(5000)
    assert world.nodes[ME].node.cluster.myself.is_replica and not world.query(ME, "DISCARDED", "LIST")


def test_slot_is_opened_in_a_transaction_only_when_the_deletion_of_its_old_keys_is_stored(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    world = start_shards(sync_eligible="yes")
    export_without_deleting(world, monkeypatch)
    transaction = "MULTI", f"CLUSTER SETSLOT {OWN_SLOT} IMPORTING {B}", "EXEC"
    assert "outside a transaction" in world.pipeline(ME, *transaction)[-1][0]
    delay_disk(world, ME, 0.2)
    monkeypatch.undo()
    world.advance(20)
    assert "outside a transaction" in world.pipeline(ME, *transaction)[-1][0]
    world.advance(1000)
    assert world.pipeline(ME, "SET f 1", *transaction)[-1] == [b"OK"]


@pytest.mark.parametrize("survivor", [ME, D], ids=["primary", "replica"])
@pytest.mark.parametrize("tries_transaction", [False, True])
def test_deleted_keys_do_not_return_if_a_whole_shard_crashes_as_it_opens_their_slot(
    survivor: NodeId, tries_transaction: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Safety rule: see `test_deleted_keys_do_not_return_if_their_former_owner_crashes_as_it_opens_the_slot`."""
    world = start_shards(sync_eligible="yes")
    export_without_deleting(world, monkeypatch)
    delay_disk(world, survivor, 0.2)
    world.send(ME, "SET f 1")  # The deletions queue up behind its fsync.
    world.advance(20)
    opening = f"CLUSTER SETSLOT {OWN_SLOT} IMPORTING {B}"
    world.send(ME, *(("MULTI", opening, "EXEC") if tries_transaction else ()), opening)
    path = Path(world.nodes[survivor].settings["dir"]) / "nodes.conf"
    world.until(lambda: f"[{OWN_SLOT}-<-" in path.read_text())
    kill(world, ME, D)
    monkeypatch.undo()
    restart(world, survivor)
    world.advance(12_000)
    assert world.pipeline(B, f"CLUSTER SETSLOT {OWN_SLOT} NODE {survivor}") == [b"OK"]
    world.advance(500)
    assert world.pipeline(survivor, "GET {b}1") == [None]


@pytest.mark.parametrize("sync", ["no", "yes"])
def test_promoted_node_deletes_the_keys_that_were_handed_over_although_their_slot_is_unassigned(
    sync: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    world = start_shards(sync_eligible=sync)
    export_without_deleting(world, monkeypatch)
    kill(world, ME)
    monkeypatch.undo()
    world.pipeline(D, f"CLUSTER DELSLOTS {OWN_SLOT}", "CLUSTER FAILOVER TAKEOVER")
    world.advance(8000)
    move_key_by_key(world, OWN_SLOT, B, D)
    assert world.pipeline(D, "GET {b}1") == [None]


def test_keys_of_an_unassigned_slot_that_was_not_handed_over_survive_a_restart() -> None:
    world = start_shards()
    move_key_by_key(world, FOREIGN_SLOT, C, B)
    world.pipeline(B, "SET a 1", f"CLUSTER DELSLOTS {FOREIGN_SLOT}")
    restart(world, B)
    world.advance(5000)
    assert world.query(B, "DBSIZE") == 1


@pytest.mark.parametrize("knows_epoch", [False, True])
@pytest.mark.parametrize("is_fenced", [False, True])
def test_first_slot_does_not_go_to_a_replaced_primary_with_a_higher_epoch(is_fenced: bool, knows_epoch: bool) -> None:
    """Safety rule: Of two primaries without slots, the one with the shard's latest sync epoch receives its slots
    (`cluster/core.py`). Otherwise a replaced primary with a higher config epoch gets the first slot, without its keys.
    """
    world = start_shards(sync_eligible="yes", enable_rehearse_command="yes")
    world.query(D, "CLUSTER", "REPLICATE", E)
    world.advance(5000)
    world.query(D, "REHEARSE", "CUT", "BUS", E)
    world.query(D, "CLUSTER", "FAILOVER", "FORCE")
    world.until(lambda: world.nodes[E].node.cluster.current_epoch == world.nodes[D].node.cluster.myself.config_epoch)
    assert world.pipeline(E, "CLUSTER BUMPEPOCH")[0].startswith(b"BUMPED")
    world.advance(2000)
    if is_fenced:
        restart(world, E)
    world.advance(8000)
    successor = world.nodes[D].node.cluster
    if knows_epoch:  # As if one answer had crossed the partition.
        successor.raise_config_epoch(successor.members[E], world.nodes[E].node.cluster.myself.config_epoch)
    assert world.pipeline(C, "SET a 1") == [b"OK"]
    move_atomically(world, FOREIGN_SLOT, C, D)
    world.advance(5000)
    replies = world.pipeline(D, "GET a")
    owners = {world.nodes[each].node.cluster.slotmap.owner_of(FOREIGN_SLOT) for each in (ME, B, C, D)}
    world.query(D, "REHEARSE", "CUT", "BUS")
    world.advance(10_000)
    assert world.pipeline(D, "GET a") == replies == [b"1"] and owners == {D}
    assert world.nodes[E].node.cluster.myself.is_replica
