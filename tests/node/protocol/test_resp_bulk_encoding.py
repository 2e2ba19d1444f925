"""The optimized reply types must encode byte for byte like the equivalent plain values."""

import math

from hypothesis import given
from hypothesis import strategies as st

from hashslot.node.kernels.buffers import LIST, MAP, PAIRS, SET, create_buffer
from hashslot.node.protocol.resp import (
    ANY_INTEGER,
    BulkStrings,
    FlatMap,
    OrderedSet,
    Pairs,
    TemplateArray,
    encode2,
    encode3,
)
from tests.support.harness import make_scored_buffer

TEXTS = st.one_of(st.binary(max_size=6), st.sampled_from([b"", b"x" * 1023, b"x" * 1024, b"\r\n"]))
SCORES = st.one_of(st.floats(allow_nan=False), st.sampled_from([0.0, -0.0, 1.0, -1.5, math.inf, -math.inf, 2.0**62, 1e21]))


@given(st.one_of(st.lists(TEXTS, max_size=12), st.lists(st.binary(min_size=3, max_size=3), min_size=8)))
def test_bulk_strings_encode_like_a_list(texts: list[bytes]) -> None:
    one_by_one = b"*%d\r\n" % len(texts) + b"".join(b"$%d\r\n%b\r\n" % (len(text), text) for text in texts)
    for encode in (encode2, encode3):
        assert encode(BulkStrings(texts)) == encode(texts) == one_by_one


@given(st.dictionaries(TEXTS, TEXTS, max_size=12))
def test_flat_map_encodes_like_a_dict(model: dict[bytes, bytes]) -> None:
    flat = FlatMap([text for pair in model.items() for text in pair])
    assert encode2(flat) == encode2(model)
    assert encode3(flat) == encode3(model)


@given(st.lists(st.tuples(TEXTS, TEXTS), max_size=12))
def test_buffer_encodes_like_the_list_of_its_layout(pairs: list[tuple[bytes, bytes]]) -> None:
    texts = [text for pair in pairs for text in pair]
    for layout, kind in ((LIST, list), (SET, OrderedSet), (MAP, FlatMap), (PAIRS, Pairs)):
        buffer = create_buffer(layout)
        buffer.extend(texts)
        assert (encode2(buffer), encode3(buffer)) == (encode2(kind(texts)), encode3(kind(texts)))


@given(st.lists(st.tuples(TEXTS, SCORES), max_size=12))
def test_scored_members_encode_like_pairs(entries: list[tuple[bytes, float]]) -> None:
    flat = [item for entry in entries for item in entry]
    for _ in range(2):  # The second pass uses the score cache.
        assert encode2(make_scored_buffer(entries)) == encode2(Pairs(flat))
        assert encode3(make_scored_buffer(entries)) == encode3(Pairs(flat))


def test_scores_encode_correctly_when_the_cache_overflows() -> None:
    for start in range(0, 30_000, 1000):
        entries = [(b"m", at + 0.5) for at in range(start, start + 1000)]
        flat = [item for entry in entries for item in entry]
        assert encode2(make_scored_buffer(entries)) == encode2(Pairs(flat))


@given(st.lists(st.tuples(st.integers(0, 2**63 - 1), st.integers()), max_size=12))
def test_template_array_encodes_like_a_list(rows: list[tuple[int, int]]) -> None:
    template_array = TemplateArray([ANY_INTEGER, {b"50% of it": ANY_INTEGER}], rows)
    for encode in (encode2, encode3):
        assert encode(template_array) == encode([[first, {b"50% of it": second}] for first, second in rows])
