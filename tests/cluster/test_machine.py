"""The cluster state machine: startup, administrative operations with Redis's exact errors, and the slot map."""

from collections.abc import Callable
from random import Random

import pytest
from msgspec.structs import replace

from hashslot.cluster.events import (
    ClusterError,
    Connect,
    DataDropped,
    LinkOpened,
    Persist,
    RoleChanged,
    SendMessage,
    StateChanged,
    Tick,
)
from hashslot.cluster.machine import ClusterMachine
from hashslot.cluster.slotmap import SlotMap, bits_to_slots, slots_to_bits
from hashslot.gossip.ids import NodeId, ShardId
from hashslot.gossip.messages import (
    SLOT_COUNT,
    MessageType,
    NodeFlag,
    Ping,
)
from tests.support.fakes.machines import (
    ME,
    NOW,
    SETTINGS,
    THIRD,
    B,
    C,
    D,
    address,
    bump_epoch,
    effects_of_type,
    make_saved_state,
    primary,
    replica,
    slots_to_bitmap,
    three_shard_machine,
)
from tests.support.fakes.setslot import set_slot_importing, set_slot_migrating, set_slot_node, set_slot_stable

# Startup --------------------------------------------------------------------------------------------------------------


def test_new_node_saves_its_state_before_sending_anything() -> None:
    cluster = ClusterMachine(SETTINGS, Random(1), now_ms=NOW)
    effects = cluster.operations.meet("10.0.0.9", 7000, 17000, NOW)
    assert effects == [Persist(), Connect(1, "10.0.0.9", 17000)]
    (sent,) = effects_of_type(cluster.step(LinkOpened(1), NOW), SendMessage)
    assert isinstance(sent, SendMessage) and isinstance(sent.message, Ping) and sent.message.type is MessageType.MEET


def test_restored_state_equals_saved_state() -> None:
    state = replace(three_shard_machine().saved_state(), migrating={5: B}, importing={6000: B}, last_vote_epoch=2)
    again = ClusterMachine.from_saved(state, SETTINGS, Random(2), now_ms=NOW).saved_state()
    assert again == state


def test_restored_replica_starts_replicating_once_on_the_first_tick() -> None:
    state = make_saved_state(primary(B, 2), replica(ME, B, NodeFlag.MYSELF))
    cluster = ClusterMachine.from_saved(state, SETTINGS, Random(1), now_ms=NOW)
    assert effects_of_type(cluster.step(Tick(), NOW), RoleChanged) == [RoleChanged(B, address(B))]
    assert not effects_of_type(cluster.step(Tick(), NOW + 100), RoleChanged)


def test_the_table_of_served_slots_is_changed_in_place() -> None:
    cluster = three_shard_machine()
    served = cluster.served_slots
    assert not any(served)
    effects = cluster.step(Tick(), NOW)
    assert StateChanged(True) in effects
    assert served is cluster.served_slots and served.count(1) == THIRD and served[0] and not served[THIRD]
    set_slot_migrating(cluster.operations, 7, B, NOW)
    assert not served[7]
    set_slot_stable(cluster.operations, 7, NOW)
    assert served[7]


# Operations -----------------------------------------------------------------------------------------------------------

Operation = Callable[[ClusterMachine], object]

REFUSED: list[tuple[str, Operation]] = [
    ("ERR Invalid node address specified: nowhere:7000", lambda c: c.operations.meet("nowhere", 7000, 17000, NOW)),
    ("ERR Invalid node address specified: 10.0.0.1:0", lambda c: c.operations.meet("10.0.0.1", 0, 17000, NOW)),
    ("ERR Invalid node address specified: 10.0.0.1:7000", lambda c: c.operations.meet("10.0.0.1", 7000, 65536, NOW)),
    (f"ERR Unknown node {'0' * 40}", lambda c: c.operations.forget("0" * 40, NOW)),
    ("ERR I tried hard but I can't forget myself...", lambda c: c.operations.forget(ME, NOW)),
    ("ERR Unknown node x", lambda c: c.operations.replicate("x", False, NOW)),
    ("ERR Can't replicate myself", lambda c: c.operations.replicate(ME, False, NOW)),
    ("ERR I can only replicate a master, not a replica.", lambda c: c.operations.replicate(D, False, NOW)),
    (
        "ERR To set a master the node must be empty and without assigned slots.",
        lambda c: c.operations.replicate(B, False, NOW),
    ),
    ("ERR CLUSTER RESET can't be called with master nodes containing keys", lambda c: c.operations.reset(False, True, NOW)),
    ("ERR DB must be empty to perform CLUSTER FLUSHSLOTS.", lambda c: c.operations.flush_slots(True, NOW)),
    (f"ERR I'm not the owner of hash slot {THIRD}", lambda c: set_slot_migrating(c.operations, THIRD, B, NOW)),
    ("ERR I'm already the owner of hash slot 5", lambda c: set_slot_importing(c.operations, 5, B, NOW)),
    ("ERR I don't know about node x", lambda c: set_slot_migrating(c.operations, 5, "x", NOW)),
    ("ERR Target node is not a master", lambda c: set_slot_migrating(c.operations, 5, D, NOW)),
    ("ERR Unknown node x", lambda c: set_slot_node(c.operations, 5, "x", False, NOW)),
    ("ERR Target node is not a master", lambda c: set_slot_node(c.operations, 5, D, False, NOW)),
    (
        "ERR Can't assign hashslot 5 to a different node while I still hold keys for this hash slot.",
        lambda c: set_slot_node(c.operations, 5, B, True, NOW),
    ),
    ("ERR Invalid config epoch specified: -1", lambda c: c.operations.set_config_epoch(-1, NOW)),
    (
        "ERR The user can assign a config epoch only when the node does not know any other node.",
        lambda c: c.operations.set_config_epoch(5, NOW),
    ),
]


@pytest.mark.parametrize(("error", "order"), REFUSED, ids=[error for error, _ in REFUSED])
def test_refused_operation_changes_nothing(error: str, order: Operation) -> None:
    cluster = three_shard_machine()
    before = cluster.saved_state()
    with pytest.raises(ClusterError) as caught:
        order(cluster)
    assert str(caught.value) == error
    assert cluster.saved_state() == before


def test_operations_refused_on_a_replica() -> None:
    state = make_saved_state(primary(B, 2), replica(ME, B, NodeFlag.MYSELF))
    cluster = ClusterMachine.from_saved(state, SETTINGS, Random(1), now_ms=NOW)
    with pytest.raises(ClusterError, match=r"^ERR Please use SETSLOT only with masters\.$"):
        set_slot_stable(cluster.operations, 1, NOW)
    with pytest.raises(ClusterError, match=r"^ERR Can't forget my master!$"):
        cluster.operations.forget(B, NOW)
    effects = cluster.operations.reset(False, True, NOW)
    assert effects[0] == Persist() and RoleChanged(None) in effects and DataDropped() in effects
    assert cluster.myself.is_primary and cluster.myself.shard_id != ShardId(B)


def test_set_config_epoch_and_bumpepoch() -> None:
    cluster = ClusterMachine(SETTINGS, Random(1), now_ms=NOW)
    assert cluster.operations.set_config_epoch(7, NOW)[0] == Persist()
    assert (cluster.current_epoch, cluster.myself.config_epoch) == (7, 7)
    with pytest.raises(ClusterError, match=r"^ERR Node config epoch is already non-zero$"):
        cluster.operations.set_config_epoch(8, NOW)
    assert bump_epoch(cluster, NOW)[:2] == (False, 7), "the epoch is already the highest"
    bumped = bump_epoch(three_shard_machine(), NOW)
    assert bumped[:2] == (True, 6) and bumped[2][0] == Persist(), "the first of four nodes by ID uses epochs 1, 6, 11"


def test_addslots_clears_importing_and_reset_clears_all_open_slots() -> None:
    cluster = three_shard_machine()
    set_slot_importing(cluster.operations, THIRD, B, NOW)
    cluster.operations.del_slots([THIRD], NOW)
    cluster.operations.add_slots([THIRD], NOW)
    assert not cluster.slotmap.importing and cluster.slotmap.owner_of(THIRD) == ME
    cluster.operations.reset(True, False, NOW)
    assert cluster.slotmap.assigned_count == 0 and len(cluster.members) == 1 and cluster.myself.id != ME


# The slot map ---------------------------------------------------------------------------------------------------------


def test_slots_round_trip_through_bits() -> None:
    for slots in ([], [0], [SLOT_COUNT - 1], [1, 5, 9], list(range(100, 300)), list(range(SLOT_COUNT))):
        assert bits_to_slots(slots_to_bits(slots)) == slots


def test_slot_map_matches_a_dict_model() -> None:
    random = Random(7)
    table, plain = SlotMap(), dict[int, NodeId]()
    nodes = [ME, B, C, None]
    for _ in range(300):
        first = random.randrange(SLOT_COUNT)
        slots = range(first, min(SLOT_COUNT, first + random.choice((1, 3, 40, 2000))))
        node = random.choice(nodes)
        table.assign(slots_to_bits(slots), node)
        for slot in slots:
            plain.pop(slot, None)
            if node is not None:
                plain[slot] = node
    assert {slot: owner for slot in range(SLOT_COUNT) if (owner := table.owner_of(slot)) is not None} == plain
    assert table.assigned_count == len(plain)
    for owner in (ME, B, C):
        owned = sorted(slot for slot, slot_owner in plain.items() if slot_owner == owner)
        assert table.bitmap(owner) == slots_to_bitmap(owned) and table.count(owner) == len(owned)
        assert [slot for start, end in table.ranges_of(owner) for slot in range(start, end + 1)] == owned
