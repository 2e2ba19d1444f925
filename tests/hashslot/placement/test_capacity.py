"""Whether the keys of planned moves fit below their targets' `maxmemory`."""

from hashslot.placement.capacity import NodeMemory, Overflow, find_overflows
from hashslot.placement.moves import Move

HALF_FULL = NodeMemory(50, 100)
MEMORY = {"a": HALF_FULL, "b": HALF_FULL, "unlimited": NodeMemory(1000)}
TO_A, FROM_A = Move("unlimited", "a", (1,)), Move("a", "unlimited", (2,))


def test_moves_to_one_target_add_up() -> None:
    moves = [TO_A, Move("b", "a", (3,))]
    assert find_overflows(moves, [25, 25], MEMORY) == []
    assert find_overflows(moves, [25, 26], MEMORY) == [Overflow("a", HALF_FULL, 101)]


def test_keys_that_leave_make_room_only_for_later_moves() -> None:
    assert find_overflows([FROM_A, TO_A], [40, 80], MEMORY) == []
    assert find_overflows([TO_A, FROM_A], [80, 40], MEMORY) == [Overflow("a", HALF_FULL, 130)]


def test_node_above_its_limit_can_give_keys_and_take_empty_slots() -> None:
    assert find_overflows([TO_A, FROM_A], [0, 10], MEMORY | {"a": NodeMemory(150, 100)}) == []
