"""The sorted set type: every operation compared with a sorted list, in both encodings and at several block sizes."""

import random
from collections import Counter
from dataclasses import dataclass

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from hashslot.node.types.tables import score_tables, sorted_index
from hashslot.node.types.tables.score_tables import DictScoreTable
from hashslot.node.types.tables.sorted_index import SortedIndexBuilder
from hashslot.node.types.zset import LexBound, LexRange, ZSet
from tests.support.harness import make_scored_buffer


@dataclass
class ZSetSettings:
    zset_max_listpack_entries: int = 128
    zset_max_listpack_value: int = 64


INFINITY = float("inf")
scores = st.one_of(st.integers(-5, 5).map(float), st.sampled_from([0.5, -0.0, INFINITY, -INFINITY, 1e300]))
members = st.one_of(st.integers(0, 60).map(lambda number: b"m%d" % number), st.sampled_from([b"", b"\0", b"a\0b"]))


def build(entries: dict[bytes, float], limits: ZSetSettings) -> ZSet:
    zset = ZSet()
    for member, score in entries.items():
        zset.put(member, zset.get(member), score, limits)
    return zset


def sort_model(model: dict[bytes, float]) -> list[tuple[float, bytes]]:
    return sorted((score, member) for member, score in model.items())


def check_equal(value: ZSet, model: dict[bytes, float]) -> None:
    expected = sort_model(model)
    found, their_scores = value.list_ascending()
    assert list(zip(their_scores, found, strict=True)) == expected
    assert value.slice(0, len(value))[0] == found
    assert value.as_mapping() == model
    assert len(value) == len(model)
    for rank, (score, member) in enumerate(expected):
        assert value.rank(member) == rank
        assert value.get(member) == score


steps = st.lists(
    st.one_of(
        st.tuples(st.just("put"), members, scores),
        st.tuples(st.just("put"), members, scores),
        st.tuples(st.just("remove"), members, st.none()),
        st.tuples(st.just("ranks"), st.integers(0, 70), st.integers(0, 12)),
        st.tuples(st.just("look"), scores, scores),
        st.tuples(st.just("lex"), members, members),
    ),
    max_size=120,
)


@pytest.mark.parametrize("entries_max", [128, 5, 0])
@pytest.mark.parametrize("load", [2, 512])
@given(sequence=steps, ask_first=st.booleans())
@settings(max_examples=60, deadline=None)
def test_sorted_set_behaves_like_a_sorted_list(
    entries_max: int, load: int, sequence: list[tuple[str, object, object]], ask_first: bool
) -> None:
    with pytest.MonkeyPatch.context() as patch:
        if load == 2:  # Otherwise the engine's own table is used.
            patch.setattr(score_tables, "_table_class", DictScoreTable)
        patch.setattr(sorted_index, "BLOCK_SIZE", load)
        patch.setattr(sorted_index, "_SPLIT_ABOVE", load * 2)
        patch.setattr(sorted_index, "_JOIN_BELOW", load // 2)
        limits = ZSetSettings(zset_max_listpack_entries=entries_max)
        value = ZSet()
        model: dict[bytes, float] = {}
        for action, one, other in sequence:
            if ask_first and model:
                value.rank(next(iter(model)))
            _step(value, model, action, one, other, limits)
        check_equal(value, model)
        check_equal(value.copy(), model)


def _step(value: ZSet, model: dict[bytes, float], action: str, one: object, other: object, limits: ZSetSettings) -> None:
    expected = sort_model(model)
    if action == "put":
        assert isinstance(one, bytes) and isinstance(other, float)
        value.put(one, value.get(one), other, limits)
        model[one] = other
    elif action == "remove":
        assert isinstance(one, bytes)
        assert value.remove(one) == (model.pop(one, None) is not None)
    elif action == "ranks":
        assert isinstance(one, int) and isinstance(other, int)
        start, stop = min(one, len(model)), min(one + other, len(model))
        assert list(zip(*value.slice(start, stop), strict=True)) == [(name, score) for score, name in expected[start:stop]]
        value.remove_ranks(start, stop)
        for _, member in expected[start:stop]:
            del model[member]
    elif action == "look":
        assert isinstance(one, float) and isinstance(other, float)
        for without_low, without_high in ((False, False), (True, False), (False, True), (True, True)):
            start, stop = value.find_ranks_by_score((one, other, without_low, without_high))
            bounds = [
                (score, member)
                for score, member in expected
                if (one < score or (one == score and not without_low))
                and (score < other or (score == other and not without_high))
            ]
            assert expected[start:stop] == bounds
    else:
        assert isinstance(one, bytes) and isinstance(other, bytes)
        start, stop = value.find_ranks_by_lex(LexRange(LexBound(one), LexBound(other, excluded=True)))
        assert 0 <= start <= stop <= len(model)


@given(
    st.sets(members, max_size=80),
    members,
    members,
    st.booleans(),
    st.booleans(),
    st.sampled_from([-1, 0, 0, 1]),
    st.sampled_from([-1, 0, 0, 1]),
    st.sampled_from([128, 0]),
)
@settings(max_examples=200, deadline=None)
def test_lexical_ranges_match_a_filtered_list(
    names: set[bytes],
    low: bytes,
    high: bytes,
    without_low: bool,
    without_high: bool,
    low_end: int,
    high_end: int,
    entries_max: int,
) -> None:
    value = build(dict.fromkeys(names, 1.0), ZSetSettings(zset_max_listpack_entries=entries_max))
    bounds = LexRange(LexBound(low, without_low, low_end), LexBound(high, without_high, high_end))
    start, stop = value.find_ranks_by_lex(bounds)
    assert value.slice(start, stop)[0] == sorted(
        one for one in names if bounds.is_above_min(one) and bounds.is_below_max(one)
    )


def test_small_set_changes_encoding_at_its_limits() -> None:
    limits = ZSetSettings(zset_max_listpack_entries=3, zset_max_listpack_value=4)
    value = build({b"a": 1.0, b"b": -0.0}, limits)
    assert value.encoding(limits) == "listpack"
    assert str(value.get(b"b")) == "0.0"
    value.put(b"\0", None, 2.0, limits)
    assert value.encoding(limits) == "listpack"
    assert value.slice(0, 3)[0] == [b"b", b"a", b"\0"]
    value.put(b"d", None, -0.0, limits)
    assert value.encoding(limits) == "skiplist"
    assert str(value.get(b"d")) == "-0.0"
    for member in (b"a", b"b", b"\0"):
        assert value.remove(member)
    assert value.encoding(limits) == "skiplist"
    assert build({b"12345": 1.0}, limits).encoding(limits) == "skiplist"


def test_a_member_that_is_part_of_another_is_not_found() -> None:
    value = build({b"abc": 1.0, b"": 2.0, b"b": 3.0}, ZSetSettings())
    assert [value.get(one) for one in (b"a", b"bc", b"ab", b"b", b"", b"abc")] == [None, None, None, 3.0, 2.0, 1.0]
    assert value.get(b"abc\0b") is None
    assert value.get(b"\0") is None
    assert ZSet().get(b"") is None
    # The bytes of scores may look like members.
    numbers = build({b"x": 2.0**-1074 * 256, b"y": 3.5e-310}, ZSetSettings())
    assert numbers.get(b"") is None and numbers.get(b"x") == 2.0**-1074 * 256


def test_loaded_set_takes_its_encoding_from_the_settings() -> None:
    small, large = dict.fromkeys([b"a", b"b"], 1.0), {b"%d" % at: float(at) for at in range(200)}
    assert ZSet.from_loaded(small.copy(), listpack=True).encoding(ZSetSettings()) == "listpack"
    assert ZSet.from_loaded(small.copy(), listpack=False).encoding(ZSetSettings()) == "listpack"
    assert ZSet.from_loaded(small.copy(), listpack=True).encoding(ZSetSettings(zset_max_listpack_entries=1)) == "skiplist"
    assert ZSet.from_loaded({b"long": 1.0}, listpack=False).encoding(ZSetSettings(zset_max_listpack_value=3)) == "skiplist"
    assert ZSet.from_loaded(large.copy(), listpack=True).encoding(ZSetSettings()) == "skiplist"
    for listpack in (True, False):
        value = ZSet.from_loaded(large.copy(), listpack=listpack)
        value.normalize_encoding(ZSetSettings())
        check_equal(value, large)


def make_filled_zset(size: int) -> ZSet:
    value = build({b"m%d" % at: float(at * 7919 % 1009) for at in range(size)}, ZSetSettings())
    value.rank(b"m0")
    return value


@pytest.mark.parametrize("size", [5, 100, 129, 3000])
def test_every_member_is_sampled_equally_often(size: int) -> None:
    value = make_filled_zset(size)
    for at in range(0, size, 4):
        value.remove(b"m%d" % at)
    left = value.as_mapping()
    sampled = Counter(value.sample(-100 * len(left), False, random.Random(5)).to_list())
    assert sampled.keys() <= left.keys()
    # Chi-squared test: the mean is about the number of members, and 6 standard deviations are allowed.
    surplus = sum((sampled[member] - 100) ** 2 for member in left) / 100
    assert surplus < len(left) + 6 * (2 * len(left)) ** 0.5


@pytest.mark.parametrize("size", [10, 129, 2000])
@pytest.mark.parametrize("share", [0.01, 0.2, 0.5, 1, 2])
def test_positive_count_returns_distinct_members(size: int, share: float) -> None:
    value = make_filled_zset(size)
    count = max(1, int(size * share))
    sampled = value.sample(count, False, random.Random(3)).to_list()
    assert len(sampled) == len(set(sampled)) == min(count, size)
    assert set(sampled) <= value.as_mapping().keys()


@pytest.fixture
def dict_tables(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(score_tables, "_table_class", DictScoreTable)


@pytest.mark.usefixtures("dict_tables")
def test_index_is_reused_after_a_write() -> None:
    """A set that grew member by member keeps its index, so a rank query does not sort it."""
    value = make_filled_zset(5000)
    kept = value._table._index
    value.put(b"new", None, 3.0, ZSetSettings())
    assert value.rank(b"new") is not None
    assert value._table._index is kept
    value = build({b"m%d" % at: float(at) for at in range(2000)}, ZSetSettings())
    assert value._table._index is not None


@pytest.mark.parametrize("arrangement", ["ascending", "descending", "shuffled", "equal", "equal from above"])
@pytest.mark.usefixtures("dict_tables")
def test_set_that_is_stored_whole_is_indexed_immediately(arrangement: str) -> None:
    """The first rank query must not pay for indexing members that another request added."""
    names = [b"%05d" % at for at in range(3000)]
    entries = [(name, float(at // 3)) for at, name in enumerate(names)]
    if arrangement == "descending":
        entries.reverse()
    elif arrangement == "shuffled":
        random.Random(4).shuffle(entries)
    elif arrangement.startswith("equal"):
        entries = [(name, 1.0) for name in (names if arrangement == "equal" else names[::-1])]
    for zset in (
        ZSet.from_members(make_scored_buffer(entries), ZSetSettings()),
        ZSet.from_loaded(dict(entries), listpack=False),
    ):
        assert zset._table._index is not None
        clone = zset.copy()
        assert clone._table._index is not None
        assert zset.remove(b"00007")
        assert zset.list_ascending()[0] == [name for name in names if name != b"00007"]
        assert [clone.rank(name) for name in names] == list(range(3000))
        assert clone.list_ascending() == (names, [score for _, score in sorted(entries)])


@settings(max_examples=200, deadline=None)
@given(
    entries=st.dictionaries(st.integers(0, 99).map(lambda number: b"%d" % number), scores, max_size=60),
    arrangement=st.sampled_from(["ascending", "descending", "as it is"]),
    disturbed=st.booleans(),
    piece=st.integers(1, 9),
)
def test_incrementally_built_index_matches_a_full_sort(
    entries: dict[bytes, float], arrangement: str, disturbed: bool, piece: int
) -> None:
    """The result is the same for any arrival order, and members in descending order are not inserted one by one."""
    listed = (
        list(entries.items())
        if arrangement == "as it is"
        else [(member, score) for score, member in sorted(sort_model(entries), reverse=arrangement == "descending")]
    )
    if disturbed:
        listed = listed[::2] + listed[1::2]
    descent, arrived = SortedIndexBuilder(), dict[bytes, float]()
    for at, (member, score) in enumerate(listed):
        arrived[member] = score
        if at % piece == 0:
            descent.add_new_members(arrived)
    descent.add_new_members(arrived)
    singly = descent._index is not None
    assert not (singly and arrangement == "descending" and not disturbed)
    order = descent.finish()
    expected = sort_model(entries)
    assert order.slice(0, order.size) == ([member for _, member in expected], [score for score, _ in expected])
    for rank, (score, member) in enumerate(expected):
        assert order.rank(score, member) == rank
    for score, member in expected[::2]:
        order.remove(score, member)
    assert order.members(0, order.size) == [member for _, member in expected[1::2]]
    for score, member in expected[::2]:
        order.add(score, member)
    assert order.members(0, order.size) == [member for _, member in expected]
