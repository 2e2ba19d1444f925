"""The list type: contents, node sizes, and that no operation touches more blocks than it must."""

import random
from dataclasses import dataclass

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from hashslot.node.binary import listpack
from hashslot.node.types.list import List
from hashslot.node.types.list_blocks import LISTPACK_OVERHEAD, PLAIN, ListBlock, compute_entry_size, exceeds_node_limit
from tests.support.generators.rdb_samples import EDGE_INTS, texts
from tests.support.list_invariants import check


@dataclass(frozen=True)
class ListSettings:
    list_max_listpack_size: int = -2


DEFAULT = ListSettings()


def make_list(elements: list[bytes], limits: ListSettings = DEFAULT) -> List:
    value = List()
    value.push(elements, False, limits)
    return value


def test_entry_sizes_are_those_of_listpacks() -> None:
    long = [b"y" * size for size in (125, 126, 16378, 16379, 16381, 16382, 2097140, 2097150)]
    for text in [*texts(), *long, *(b"%d" % number for number in EDGE_INTS)]:
        assert compute_entry_size(text) == len(listpack.encode([text])) - LISTPACK_OVERHEAD, text[:30]


@pytest.mark.parametrize(
    ("fill", "size", "count", "too_much"),
    [
        (-1, 4096, 9999, False),
        (-1, 4097, 1, True),
        (-5, 65536, 1, False),
        (-5, 65537, 1, True),
        (-99, 65536, 1, False),
        (3, 8192, 3, False),
        (3, 8193, 1, True),
        (3, 10, 4, True),
        (0, 10, 1, False),
        (0, 10, 2, True),
    ],
)
def test_node_limits_follow_the_setting(fill: int, size: int, count: int, too_much: bool) -> None:
    assert exceeds_node_limit(fill, size, count) is too_much


ELEMENTS = st.one_of(
    st.sampled_from(
        [b"a", b"b", b"", b"0", b"-7", b"300", b"x" * 60, b"y" * 300, b"a\0b", b"\1\2", bytes(300), b"z" * 5000]
    ),
    st.binary(max_size=4),
)
STEPS = st.lists(
    st.tuples(
        st.sampled_from(["push", "push", "pop", "pop_many", "trim", "insert", "replace", "remove", "range", "lpos"]),
        st.booleans(),
        st.integers(0, 40),
        st.lists(ELEMENTS, min_size=1, max_size=12),
    ),
    max_size=60,
)


def apply(value: List, model: list[bytes], step: tuple[str, bool, int, list[bytes]], limits: ListSettings) -> list[bytes]:
    """Apply one `step` to the list and the model, and return the elements that the list should have."""
    action, head, number, texts_ = step
    text, size = texts_[0], len(model)
    if action == "push":
        value.push(texts_, head, limits)
        return [*texts_[::-1], *model] if head else [*model, *texts_]
    if not model:
        return model
    if action == "pop":
        assert value.pop(head, limits) == model[0 if head else -1]
        value.try_convert_to_listpack(limits)
        return model[1:] if head else model[:-1]
    if action == "pop_many":
        taken = model[:number] if head else model[::-1][:number]
        assert value.pop_many(number, head, limits).to_list() == taken
        return model[number:] if head else model[: max(0, size - number)]
    if action == "trim":
        before = min(number, size)
        behind = min(len(texts_), size - before)
        value.trim(before, behind, limits)
        return model[before : size - behind]
    if action == "insert":
        value.prepare_to_add([text], limits)
        found = value.insert(model[number % size], text, head)
        assert found
        at = model.index(model[number % size]) + head
        return [*model[:at], text, *model[at:]]
    if action == "replace":
        value.prepare_to_add([text], limits)
        value.replace(number % size, text, limits)
        return [*model[: number % size], text, *model[number % size + 1 :]]
    if action == "remove":
        return remove_from_both(value, model, (number % 4) * (1 if head else -1), text, limits)
    if action == "range":
        assert value.read_range(number % size, size, False).to_list() == model[number % size :]
        return model
    indexes = [at for at, element in enumerate(model) if element == text]
    assert value.find_positions(text, 1, 0, 0) == indexes
    assert value.find_positions(text, -1, 2, 0) == indexes[::-1][:2]
    assert value.find_positions(text, 1, 0, number or 1) == [at for at in indexes if at < (number or 1)]
    return model


def remove_from_both(value: List, model: list[bytes], count: int, text: bytes, limits: ListSettings) -> list[bytes]:
    indexes = [at for at, element in enumerate(model) if element == text]
    indexes = indexes[count:] if count < 0 else indexes[: count or None]
    assert value.remove(text, count, limits) == len(indexes)
    return [element for at, element in enumerate(model) if at not in indexes]


@given(STEPS, st.sampled_from([-1, -2, 0, 1, 3, 8]))
@settings(max_examples=150, deadline=None)
def test_list_behaves_like_a_python_list(steps: list[tuple[str, bool, int, list[bytes]]], fill: int) -> None:
    limits = ListSettings(fill)
    value = List()
    model: list[bytes] = []
    for step in steps:
        clone = value.copy()
        before = list(model)
        model = apply(value, model, step, limits)
        assert check(value) == model
        assert check(clone) == before, "the copy changed with the original"


def test_a_list_of_many_nodes() -> None:
    rng = random.Random(3)
    model = [b"%d" % rng.randrange(1 << 40) for _ in range(30_000)]
    value = make_list(model)
    assert len(value.blocks) > 20
    assert check(value) == model
    for _ in range(300):
        step = rng.choice(["insert", "replace", "pop", "push", "range", "trim"])
        model = apply(value, model, (step, rng.random() < 0.5, rng.randrange(30_000), [b"new", b"er"]), DEFAULT)
        if len(model) < 10_000:
            break
    assert check(value) == model


def test_block_offsets_are_computed_once_for_many_lookups() -> None:
    value = make_list([b"%09d" % at for at in range(200_000)])
    assert value.get_element(100_000) == b"%09d" % 100_000
    ends = value._block_ends
    assert ends is not None and len(ends) == len(value.blocks) < 400
    for at in range(1000, 199_000, 997):
        assert value.read_range(at, at + 3, False).to_list() == [b"%09d" % (at + more) for more in range(3)]
    assert value._block_ends is ends


def test_pushing_and_popping_touches_the_end_block_only() -> None:
    value = make_list([b"%09d" % at for at in range(100_000)])
    inner = value.blocks[1:-1]
    for at in range(500):
        value.push([b"%09d" % at], at % 2 == 0, DEFAULT)
        value.pop(at % 3 == 0, DEFAULT)
    assert all(any(block is one for one in value.blocks) for block in inner[2:-2])
    assert max(map(len, value.blocks)) < 1000


def test_small_lists_are_packed() -> None:
    value = make_list([b"a", b"b"])
    assert value.packed == b"\0a\0b\0"
    value.push([b"with\0zero"], True, DEFAULT)
    assert value.packed == b"\0with\1\1zero\0a\0b\0"
    value.push([bytes(1000)], False, DEFAULT)
    assert value.packed is None
    assert check(value) == [b"with\0zero", b"a", b"b", bytes(1000)]
    assert value.encoding(DEFAULT) == "listpack"
    wide = ListSettings(-3)
    value = make_list([b"x" * 100] * 120, wide)
    assert value.packed is None
    assert value.encoding(wide) == "listpack"
    assert check(value) == [b"x" * 100] * 120
    value = make_list([b"x" * 100] * 50)
    assert value.encoding(DEFAULT) == "listpack"
    value.push([b"x" * 100] * 50, False, DEFAULT)
    assert value.encoding(DEFAULT) == "quicklist"
    value.pop_many(80, True, DEFAULT)
    assert value.encoding(DEFAULT) == "listpack"
    assert value.packed is not None


def test_loaded_list_takes_its_encoding_from_the_settings() -> None:
    nodes = [ListBlock([b"%d" % at for at in range(10)])]
    assert List.from_nodes(nodes).encoding(DEFAULT) == "listpack"
    assert List.from_nodes([ListBlock(nodes[0])]).encoding(ListSettings(5)) == "quicklist"
    two = List.from_nodes([ListBlock([b"a"]), ListBlock([b"b"])])
    assert two.encoding(DEFAULT) == "quicklist"
    assert two.elements() == [b"a", b"b"]
    plain = List.from_nodes([ListBlock([b"a"], PLAIN)])
    assert plain.encoding(DEFAULT) == "quicklist"
    plain.push([b"b"], False, DEFAULT)
    assert [list(block) for block in plain.blocks] == [[b"a"], [b"b"]]
    plain.replace(0, b"c", DEFAULT)
    assert plain.elements() == [b"c", b"b"]
    assert plain.pop(True, DEFAULT) == b"c"


@pytest.mark.parametrize("size", [2000, 100_000])
@pytest.mark.parametrize("template", [b"%09d", b"%08d\0"])
def test_all_blocks_of_short_elements_stay_packed(size: int, template: bytes) -> None:
    value = make_list([template % at for at in range(size)])
    for at in (size // 2, size // 3):
        value.replace(at, b"x%08d" % at, DEFAULT)
        assert value.get_element(at) == b"x%08d" % at
    assert value.insert(template % 200, b"y", True)
    assert value.remove(b"x%08d" % (size // 3), 0, DEFAULT) == 1
    assert value.find_positions(b"y", 1, 1, 0) == value.find_positions(b"y", -1, 1, 0) == [201]
    assert value.pop(True, DEFAULT) == template % 0
    assert all(block.items is None for block in value.blocks)
    assert sum(len(block.packed) for block in value.blocks) < 11.1 * size
    clone = value.copy()
    assert check(clone) == check(value)
    assert all(one.packed is other.packed for one, other in zip(clone.blocks, value.blocks, strict=True))


def test_long_element_is_not_copied() -> None:
    value, element = make_list([b"%09d" % at for at in range(2000)]), b"x" * 5000
    value.push([element], True, DEFAULT)
    assert value.pop(True, DEFAULT) is element
