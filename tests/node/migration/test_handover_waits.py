"""CLUSTER SETSLOT and CLUSTER HANDOVERS on whole nodes: their replies, and what they wait for."""

import pytest

from hashslot.cluster.slots import key_slot
from hashslot.node.state.client import SlowPathFlags
from tests.support.fakes.machines import ME, SLOTS, B, C, D
from tests.support.simulated.shards import PORTS, Shards

SLOT = key_slot(b"b")
OK = b"OK"
both_modes = pytest.mark.parametrize("is_synchronous", ["no", "yes"])


def start_shards(is_synchronous="no"):
    world = Shards(sync_eligible=is_synchronous, repl_diskless_sync_delay="0")
    world.advance(3500)
    return world


def setslot(action, node="", options="", slot=SLOT):
    return f"CLUSTER SETSLOT {slot} {action} {node} {options}"


def open_slot(world, source=ME, target=B, slot=SLOT):
    assert world.pipeline(target, setslot("IMPORTING", source, slot=slot)) == [OK]
    assert world.pipeline(source, setslot("MIGRATING", target, slot=slot)) == [OK]


def migrate(key="b", target=B):
    return f"MIGRATE 127.0.0.1 {PORTS[target]} {key} 0 1000"


def get_cluster(world, node_id):
    return world.nodes[node_id].node.cluster


def list_owners(world):
    return {get_cluster(world, node_id).slotmap.owner_of(SLOT) for node_id in world.nodes}


def stall_stream(world):
    """Keep ME's replication stream from reaching D, while their cluster bus works."""
    [socket] = [link.down for link in world.links if link.client is not None and link.client.is_replica]
    socket.is_stalled = True
    return socket


def describe(world, number, owner, state=b"committed", slots=(SLOT, SLOT)):
    shard = world.query(owner, "CLUSTER", "MYSHARDID")
    return [b"slots", list(slots), b"number", number, b"shard", shard, b"state", state]


# SETSLOT NODE ---------------------------------------------------------------------------------------------------------


@both_modes
@pytest.mark.parametrize("order", [(B, ME, C), (ME, B, C), (C, B, ME)], ids=["target", "source", "third node"])
def test_slot_moves_under_a_new_epoch_whichever_node_is_first(order, is_synchronous, caplog):
    world = start_shards(is_synchronous)
    world.query(ME, "SET", "b", 1)
    epoch = get_cluster(world, B).myself.config_epoch
    open_slot(world)
    assert world.pipeline(ME, migrate()) == [OK]
    assert [world.pipeline(node_id, setslot("NODE", B)) for node_id in order] == [[OK]] * 3
    world.advance(500)
    assert list_owners(world) == {B} and world.query(B, "GET", "b") == b"1"
    assert get_cluster(world, B).myself.config_epoch > epoch and "Discarding" not in caplog.text
    for node_id, member in world.nodes.items():
        assert world.pipeline(node_id, "CLUSTER HANDOVERS") == [[describe(world, 2, B)]]
        assert not member.node.cluster.slotmap.migrating and not member.node.cluster.slotmap.importing
        assert not member.node.flags.mask & SlowPathFlags.EXPORTING


def test_later_requests_of_a_pipeline_see_the_new_owner():
    world = start_shards()
    open_slot(world)
    assert world.pipeline(B, setslot("NODE", B), setslot("STABLE"), "SET b 1", "GET b") == [OK, OK, OK, b"1"]
    replies = world.pipeline(ME, setslot("NODE", B, slot=0), "GET ''", "PING")
    assert replies == [OK, f"-MOVED 0 127.0.0.1:{PORTS[B]}", b"PONG"]


@both_modes
def test_pipelined_handovers_take_no_longer_than_a_few(is_synchronous):
    world = start_shards(is_synchronous)
    world.pipeline(B, *[setslot("IMPORTING", ME, slot=slot) for slot in range(100)])
    began_ms = world.now_ms
    assert world.pipeline(B, *[setslot("NODE", B, slot=slot) for slot in range(100)]) == [OK] * 100
    assert world.now_ms - began_ms < 150
    assert world.pipeline(ME, "CLUSTER HANDOVERS") == [[describe(world, 2, B, slots=(0, 99))]]


@pytest.mark.parametrize(("options", "wait_ms"), [("", 2000), ("TIMEOUT 300", 300)])
def test_target_gives_up_while_the_source_has_keys(options, wait_ms):
    world = start_shards()
    world.query(ME, "SET", "b", 1)
    open_slot(world)
    began_ms = world.now_ms
    refusal, pong = world.pipeline(B, setslot("NODE", B, options), "PING")
    assert "has not handed it over" in refusal and pong == b"PONG" and 0 <= world.now_ms - began_ms - wait_ms < 200
    assert "still hold keys" in world.pipeline(ME, setslot("NODE", B))[0]
    world.advance(300)
    world.pipeline(ME, migrate())
    world.advance(3000)
    assert list_owners(world) == {ME}


def test_setslot_fails_at_its_timeout_if_a_replica_does_not_acknowledge():
    world = start_shards()
    stall_stream(world)
    began_ms = world.now_ms
    (refusal,) = world.pipeline(ME, setslot("MIGRATING", B, "TIMEOUT 300"))
    assert "Not enough good replicas to write" in refusal and 300 <= world.now_ms - began_ms < 500
    assert not get_cluster(world, ME).slotmap.migrating


def test_wait_without_a_timeout_outlasts_that_of_another_client():
    world = start_shards()
    world.query(ME, "SET", "b", 1)
    open_slot(world)
    patient = world.send(B, setslot("NODE", B, "TIMEOUT 0"))
    assert "has not handed it over" in world.pipeline(B, setslot("NODE", B))[0]
    world.advance(1000)
    assert not patient.replies
    world.pipeline(ME, migrate())
    world.advance(500)
    assert patient.replies == [OK] and list_owners(world) == {B}


@pytest.mark.parametrize(("delay_ms", "owner"), [(500, B), (2500, ME)])
def test_target_asks_for_the_default_timeout_after_its_client_has_disconnected(delay_ms, owner):
    world = start_shards()
    world.query(ME, "SET", "b", 1)
    open_slot(world)
    client = world.send(B, setslot("NODE", B, "TIMEOUT 0"))
    world.advance(50)
    client.transport.close()
    world.advance(delay_ms)
    world.pipeline(ME, migrate())
    world.advance(1000)
    assert list_owners(world) == {owner} and not world.nodes[B].node.flags.mask & SlowPathFlags.EXPORTING


@both_modes
def test_handover_goes_on_after_its_command_has_timed_out(is_synchronous):
    world = start_shards(is_synchronous)
    world.nodes[D].loop.suspend()
    refusal, listed = world.pipeline(ME, setslot("NODE", B, "TIMEOUT 100"), f"CLUSTER HANDOVERS {SLOT}")
    assert refusal.startswith("-NOREPLICAS The handover")
    assert listed == [
        [b"slots", [SLOT, SLOT], b"number", 0, b"shard", b"", b"state", b"committed"],
        describe(world, 2, B, b"pending"),
    ]
    assert "may be in progress" in world.pipeline(ME, setslot("NODE", C))[0]
    assert "may be in progress" in world.pipeline(ME, setslot("NODE", ME))[0]
    repeated = world.send(ME, setslot("NODE", B))
    world.nodes[D].loop.resume()
    world.advance(500)
    assert repeated.replies == [OK] and list_owners(world) == {B}


def test_source_refuses_another_node_than_its_target():
    world = start_shards()
    open_slot(world)
    assert f"while it is migrating to {B}" in world.pipeline(ME, setslot("NODE", C))[0]


def test_target_takes_the_slot_without_asking_in_a_transaction():
    world = start_shards()
    open_slot(world)
    assert world.pipeline(B, "MULTI", setslot("NODE", B), "EXEC")[-1] == [OK]
    world.advance(500)
    assert list_owners(world) == {B} and world.query(B, "CLUSTER", "HANDOVERS") == []


@both_modes
def test_replica_that_lags_saves_nothing_when_the_last_slot_has_moved_key_by_key(is_synchronous, caplog):
    world = start_shards(is_synchronous)
    world.query(ME, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 0, SLOT - 1, SLOT + 1, SLOTS[ME][-1], "NODE", B)
    world.advance(500)
    world.query(ME, "SET", "b", 1)
    open_slot(world)
    stall_stream(world)
    world.send(ME, migrate())
    assert world.pipeline(B, setslot("NODE", B)) == [OK]
    world.advance(3000)
    assert get_cluster(world, D).myself.primary.id == B and world.query(B, "GET", "b") == b"1"
    assert "Discarding" not in caplog.text


@pytest.mark.parametrize("arguments", ["16384", "-1", "x", "1 2"])
def test_handovers_refuses_bad_arguments(arguments):
    assert Shards().pipeline(ME, f"CLUSTER HANDOVERS {arguments}")[0].startswith("-ERR")


def test_help_lists_handovers():
    assert b"HANDOVERS" in b" ".join(Shards().pipeline(ME, "CLUSTER HELP")[0])


# Closing a slot -------------------------------------------------------------------------------------------------------


def test_target_warns_if_it_is_closed_with_keys(caplog):
    world = start_shards()
    world.query(ME, "SET", "b", 1)
    open_slot(world)
    world.pipeline(ME, migrate())
    assert world.pipeline(B, setslot("STABLE")) == [OK] and "keys that no client can reach" in caplog.text


def test_replica_takes_back_a_mark_that_has_timed_out():
    world = start_shards()
    world.nodes[D].loop.suspend()
    assert world.pipeline(ME, setslot("MIGRATING", B, "TIMEOUT 50"))[0].startswith("-NOREPLICAS")
    world.nodes[D].loop.resume()
    world.advance(200)
    assert not get_cluster(world, ME).slotmap.migrating and not get_cluster(world, D).slotmap.migrating


ENDINGS = pytest.mark.parametrize(
    "ending", [setslot("STABLE"), setslot("MIGRATING", C), setslot("NODE", ME)], ids=["STABLE", "MIGRATING", "NODE"]
)


@ENDINGS
def test_synchronous_source_ends_a_migration_only_after_its_target(ending):
    """Safety rule: A synchronous source ends a key-by-key migration only after its target (`setslot.py`). Otherwise both
    nodes accept writes.
    """
    world = start_shards("yes")
    open_slot(world)
    world.query(B, "ACL", "SETUSER", "default", "-cluster|setslot")
    assert "It replied: NOPERM" in world.pipeline(ME, ending)[0]
    assert "outside a transaction" in world.pipeline(ME, "MULTI", ending, "EXEC")[-1][0]
    world.query(B, "ACL", "SETUSER", "default", "+@all")
    world.make_unreachable(B)
    assert "retry once it is reachable" in world.pipeline(ME, f"{ending} TIMEOUT 200")[0]
    assert get_cluster(world, ME).slotmap.migrating == {SLOT: B}
    world.network.unreachable.clear()
    assert world.pipeline(ME, ending, "PING") == [OK, b"PONG"]
    world.advance(100)
    assert not get_cluster(world, B).slotmap.importing
    assert all(get_cluster(world, node_id).slotmap.migrating.get(SLOT) != B for node_id in (ME, D))


def test_synchronous_source_stays_open_until_the_close_of_its_target_is_committed():
    world, slot = start_shards("yes"), key_slot(b"a")
    open_slot(world, C, ME, slot)
    world.nodes[D].loop.suspend()
    client = world.send(C, setslot("STABLE", slot=slot))
    world.advance(300)
    client.transport.close()
    assert get_cluster(world, C).slotmap.migrating == {slot: ME}
    world.nodes[D].loop.resume()
    world.advance(100)
    assert not get_cluster(world, C).slotmap.migrating and not get_cluster(world, D).slotmap.importing


# Replies in synchronous mode ------------------------------------------------------------------------------------------


@pytest.mark.parametrize(("action", "slot", "marks"), [("MIGRATING", SLOT, "migrating"), ("IMPORTING", 16000, "importing")])
def test_mark_waits_for_an_in_sync_replica_that_is_disconnected(action, slot, marks):
    world = start_shards("yes")
    client = world.send(ME)
    for node_id in (B, C, D):  # Without B and C, ME cannot take D out of its in-sync set.
        world.nodes[node_id].loop.suspend()
    stall_stream(world).reset()
    world.advance(20)
    client.send(setslot(action, C, "TIMEOUT 50", slot), setslot(action, C, "TIMEOUT 0", slot))
    world.advance(200)
    assert [reply.split()[0] for reply in client.replies] == ["-NOREPLICAS"]
    for node_id in (B, C, D):
        world.nodes[node_id].loop.resume()
    world.until(lambda: len(client.replies) == 2, 5000)
    world.settle()
    assert client.replies[1] == OK and getattr(get_cluster(world, D).slotmap, marks) == {slot: C}


@pytest.mark.parametrize(
    ("request_", "reply"),
    [
        ("GET b", f"-ASK {SLOT} 127.0.0.1:{PORTS[B]}"),
        (f"CLUSTER GETKEYSINSLOT {SLOT} 10", []),
        (f"CLUSTER COUNTKEYSINSLOT {SLOT}", 0),
        (migrate(), b"NOKEY"),
    ],
    ids=["ASK", "GETKEYSINSLOT", "COUNTKEYSINSLOT", "MIGRATE"],
)
def test_source_reveals_a_deletion_only_once_it_is_committed(request_, reply):
    world = start_shards("yes")
    world.query(ME, "SET", "b", 1)
    open_slot(world)
    world.nodes[D].loop.suspend()
    world.send(ME, "DEL b")
    world.advance(20)
    client = world.send(ME, request_)
    world.advance(200)
    assert not client.replies
    world.nodes[D].loop.resume()
    world.advance(100)
    assert client.replies == [reply]


def test_source_keeps_a_key_until_its_target_has_committed_it():
    world, slot = start_shards("yes"), key_slot(b"a")
    world.query(C, "SET", "a", 1)
    open_slot(world, C, ME, slot)
    world.nodes[D].loop.suspend()
    client = world.send(C, migrate("a", ME))
    world.advance(200)
    assert world.nodes[C].content() and world.nodes[ME].content()
    world.nodes[D].loop.resume()
    world.advance(100)
    assert client.replies == [OK] and not world.nodes[C].content()
