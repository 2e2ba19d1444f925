"""The set type: members, encodings and random sampling."""

import random
from array import array
from collections import Counter
from dataclasses import dataclass

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from hashslot.node.kernels.buffers import SET, create_buffer
from hashslot.node.types.set import Set
from hashslot.node.types.tables import field_tables


@dataclass(frozen=True)
class SetSettings:
    set_max_intset_entries: int = 512
    set_max_listpack_entries: int = 128
    set_max_listpack_value: int = 64


DEFAULT = SetSettings()


def make_set(members: list[bytes], limits: SetSettings = DEFAULT) -> Set:
    value = Set.create_for(members[0], len(members), limits)
    value.update(members, limits)
    return value


def check(value: Set) -> set[bytes]:
    """Check that the set's length and membership tests are consistent, and return its members."""
    members = value.members()
    assert len(members) == len(value) == len(set(members))
    assert value.is_empty == (not members)
    assert all(member in value for member in members)
    assert b"not in it" not in value
    assert list(value.as_mapping()) == members
    if isinstance(value.store, array):
        assert list(value.store) == sorted(value.store)
    assert value.table <= (not isinstance(value.store, (bytes, array)))
    return set(members)


MEMBERS = st.one_of(
    st.integers(-20, 20).map(lambda number: b"%d" % number),
    st.integers(-(1 << 63), (1 << 63) - 1).map(lambda number: b"%d" % number),
    st.sampled_from([b"", b"a", b"b", b"a\0b", b"\0", b"01", b"-0", b"+1", b"9223372036854775808", b"long" * 20]),
    st.binary(max_size=2),
)
STEPS = st.lists(
    st.tuples(st.sampled_from("aaurtm"), st.lists(MEMBERS, min_size=1, max_size=8), st.integers(0, 9)), max_size=60
)


@given(
    STEPS,
    st.sampled_from([DEFAULT, SetSettings(4, 4, 8), SetSettings(0, 5, 8), SetSettings(6, 0, 8)]),
    st.integers(0, 1 << 30),
)
@settings(max_examples=200, deadline=None)
def test_set_behaves_like_a_python_set(steps: list[tuple[str, list[bytes], int]], limits: SetSettings, seed: int) -> None:
    source = random.Random(seed)
    value = Set.empty(integers=True)
    model: set[bytes] = set()
    for action, members, count in steps:
        clone, before = value.copy(), set(model)
        if action == "a":
            assert value.add(members[0], limits) == (members[0] not in model)
            model.add(members[0])
        elif action == "u":
            value.prepare_to_add(len(members), limits)
            assert value.update(members, limits) == len(set(members) - model)
            model.update(members)
        elif action == "r":
            assert value.remove(members[0], limits) == (members[0] in model)
            model.discard(members[0])
        elif action == "t" and model:
            taken = value.pop_random(source, limits)
            model.remove(taken)
        elif action == "m" and len(model) > count:
            many = value.pop_random_many(count, source, limits).to_list()
            assert len(set(many)) == len(many) == count
            assert set(many) <= model
            model.difference_update(many)
        assert check(value) == model
        assert check(clone) == before, "the copy changed with the original"


def get_intset_width(value: Set) -> int:
    """Return the size in bytes of each integer in an intset."""
    assert isinstance(value.store, array)
    return value.store.itemsize


def test_encoding_changes_with_the_members() -> None:
    value = make_set([b"3", b"1"])
    assert (value.current_encoding, value.members()) == ("intset", [b"1", b"3"])
    assert get_intset_width(value) == 2
    value.add(b"70000", DEFAULT)
    assert get_intset_width(value) == 4
    value.add(b"-5000000000", DEFAULT)
    assert get_intset_width(value) == 8
    value.remove(b"-5000000000", DEFAULT)
    assert get_intset_width(value) == 8, "like Redis, it never gets narrower"
    value.add(b"text", DEFAULT)
    assert (value.current_encoding, value.store) == ("listpack", b"\x001\x003\x0070000\x00text\x00")
    value.add(b"a\0b", DEFAULT)
    assert (value.current_encoding, value.members()) == ("listpack", [b"1", b"3", b"70000", b"text", b"a\0b"])
    value.add(b"y" * 65, DEFAULT)
    assert value.current_encoding == "hashtable"
    assert make_set([b"%d" % at for at in range(512)]).current_encoding == "intset"
    assert make_set([b"%d" % at for at in range(513)]).current_encoding == "hashtable"
    assert make_set([b"m%d" % at for at in range(128)]).current_encoding == "listpack"
    assert make_set([b"m%d" % at for at in range(129)]).current_encoding == "hashtable"
    value = make_set([b"m"])
    value.prepare_to_add(129, DEFAULT)
    assert value.current_encoding == "hashtable"


def test_packed_set_does_not_match_partial_members() -> None:
    value = make_set([b"ab", b"c"])
    for other in (b"a", b"b", b"", b"ab\0c", b"\0", b"\0ab\0", b"b\0c"):
        assert other not in value
        assert not value.remove(other, DEFAULT)
    value.add(b"", DEFAULT)
    assert b"" in value
    assert value.members() == [b"ab", b"c", b""]
    assert value.remove(b"ab", DEFAULT)
    assert value.members() == [b"c", b""]
    assert value.remove(b"c", DEFAULT)
    assert value.members() == [b""]
    assert value.remove(b"", DEFAULT)
    assert value.members() == []


@pytest.mark.parametrize(
    ("loaded", "limits", "form"),
    [
        (Set(array("h", range(5)), loaded=True), DEFAULT, "intset"),
        (Set(array("h", range(5)), loaded=True), SetSettings(4), "hashtable"),
        (Set.from_listpack([b"a", b"b"], loaded=True), DEFAULT, "listpack"),
        (Set.from_listpack([b"a", b"b"], loaded=True), SetSettings(512, 1), "hashtable"),
        (Set(dict.fromkeys([b"2", b"1"]), table=True, loaded=True), DEFAULT, "intset"),
        (Set(dict.fromkeys([b"2", b"a"]), table=True, loaded=True), DEFAULT, "listpack"),
        (Set(dict.fromkeys([b"2", b"a" * 65]), table=True, loaded=True), DEFAULT, "hashtable"),
        (Set(dict.fromkeys([b"2", b"a", b"b"]), table=True, loaded=True), SetSettings(2), "hashtable"),
    ],
)
def test_loaded_set_takes_its_encoding_from_the_settings(loaded: Set, limits: SetSettings, form: str) -> None:
    members = set(loaded.members())
    assert loaded.encoding(limits) == form
    assert check(loaded) == members


@given(
    st.lists(MEMBERS, unique=True, max_size=12),
    st.booleans(),
    st.sampled_from([DEFAULT, SetSettings(4, 4, 8), SetSettings(0, 5, 8), SetSettings(6, 0, 8), SetSettings(3, 9, 30)]),
)
@settings(max_examples=300, deadline=None)
def test_filling_a_set_gives_the_same_as_adding_each_member(
    members: list[bytes], integers: bool, limits: SetSettings
) -> None:
    filled, expected, buffer = Set.empty(integers=integers), Set.empty(integers=integers), create_buffer(SET)
    buffer.extend(members)
    filled.fill(buffer, limits)
    expected.update(members, limits)
    assert (filled.current_encoding, check(filled)) == (expected.current_encoding, set(members))
    assert filled.table or filled.store == expected.store


@pytest.mark.parametrize("size", [5, 200, 1000])
def test_every_member_is_sampled_equally_often(size: int) -> None:
    source = random.Random(11)
    value = make_set([b"m%d" % at for at in range(size)])
    for gone in range(size // 5):
        value.sample(-1, source)
        value.remove(b"m%d" % gone, DEFAULT)
    rest = len(value)
    drawn = Counter(member for _ in range(rest * 50) for member in value.sample(-2, source).to_list())
    assert set(drawn) == set(value.members())
    assert max(abs(times - 100) for times in drawn.values()) < 60
    distinct = Counter(member for _ in range(400) for member in value.sample(rest // 4, source).to_list())
    assert len(distinct) == rest
    assert max(abs(times - 400 * (rest // 4) / rest) for times in distinct.values()) < 60


def test_popping_a_large_set_rebuilds_its_index_at_most_once_per_halving(monkeypatch: pytest.MonkeyPatch) -> None:
    """Measured in index builds, not in time: each SPOP on a large set is O(1), even if it is a dict."""
    monkeypatch.setattr(field_tables, "_table_class", dict)
    source = random.Random(5)
    value = make_set([b"m%d" % at for at in range(100_000)])
    first = value.pop_random(source, DEFAULT)
    index = value._sampling_index
    assert index is not None
    taken = {first, *(value.pop_random(source, DEFAULT) for _ in range(60_000))}
    assert value._sampling_index is index
    assert len(index.names) == len(value) == 100_000 - 60_001 and not index.removed
    for member in value.members()[:1000]:
        value.remove(member, DEFAULT)
        taken.add(member)
    value.add(b"late", DEFAULT)
    while not value.is_empty:
        taken.add(value.pop_random(source, DEFAULT))
    assert len(taken) == 100_001
