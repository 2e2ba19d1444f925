"""Hashes in both representations: they behave like a dict for any bytes, and change encoding where Redis does."""

import random
import sys

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from hashslot.node.kernels.buffers import LIST
from hashslot.node.native.choice import NATIVE
from hashslot.node.settings.config import Config
from hashslot.node.types.field_expiries import FieldExpiries
from hashslot.node.types.hash import Hash

TEXTS = st.one_of(
    st.binary(max_size=4),
    st.lists(st.sampled_from([0xC0, 0xC1, 0xFF, 0, 1, 2, 3, 97]), max_size=5).map(bytes),
    st.sampled_from([b"x" * 64, b"x" * 65]),
)
STEPS = st.lists(st.tuples(st.sampled_from("pppprrad"), st.lists(st.tuples(TEXTS, TEXTS), min_size=1, max_size=12)))


def list_fields(found: Hash) -> list[bytes]:
    return found.read_fields(LIST, True, False).to_list()


def make_config(entries: int = 512, value: int = 64) -> Config:
    """Return settings with these listpack thresholds."""
    config = Config()
    config.load("hash-max-listpack-entries", [str(entries)])
    config.load("hash-max-listpack-value", [str(value)])
    return config


@given(STEPS, st.sampled_from([3, 20, 512]))
@settings(max_examples=150, deadline=None)
def test_hash_behaves_like_a_dict(steps: list[tuple[str, list[tuple[bytes, bytes]]]], entries: int) -> None:
    limits = make_config(entries)
    found, model, table = Hash({}), dict[bytes, bytes](), False
    for action, pairs in steps:
        if action == "p":
            for field, text in pairs:
                assert found.put(field, text, limits) == (field not in model)
                model[field] = text
                table = table or len(model) > entries or max(len(field), len(text)) > 64
        elif action == "a":
            texts = [text for pair in pairs for text in pair]
            assert found.put_all(texts, limits) == len(dict(pairs).keys() - model.keys())
            model.update(pairs)
            table = table or max(len(model), len(pairs)) > entries or max(map(len, texts)) > 64
        elif action == "d":
            found = found.copy()
        else:
            for field, _ in pairs:
                assert found.remove(field) == (model.pop(field, None) is not None)
        assert len(found) == len(model)
        assert found.is_empty == (not model)
        assert list_fields(found) == list(model if not table else found.as_mapping())
        assert (
            dict(zip(list_fields(found), found.read_fields(LIST, False, True).to_list(), strict=True))
            == found.as_mapping()
            == model
        )
        for field, _ in pairs:
            assert found.get(field) == model.get(field)
            assert (field in found) == (field in model)
        if model:
            assert found.encoding(limits) == ("hashtable" if table else "listpack")
            assert isinstance(found.store, bytes) != table


@given(st.dictionaries(TEXTS, TEXTS, max_size=20), st.sampled_from([3, 20]))
@settings(max_examples=60, deadline=None)
def test_loaded_hash_takes_its_encoding_from_the_settings(model: dict[bytes, bytes], entries: int) -> None:
    limits = make_config(entries)
    found = Hash(dict(model))
    assert found.flatten() == [text for pair in model.items() for text in pair]
    table = len(model) > entries or any(len(text) > 64 for pair in model.items() for text in pair)
    assert found.is_hashtable(limits) == table
    assert isinstance(found.store, bytes) != table
    assert found.as_mapping() == model


def test_value_containing_markers_is_not_mistaken_for_a_field() -> None:
    found = Hash({b"a": b"b", b"b": b"a\xc1b\xc0c", b"c\xc1": b"\xff\3"})
    assert [found.get(field) for field in (b"a", b"b", b"c", b"c\xc1", b"\xff\3")] == [
        b"b", b"a\xc1b\xc0c", None, b"\xff\3", None
    ]  # fmt: skip


def test_large_listpack_stays_packed() -> None:
    limits = make_config(entries=2000)
    found = Hash({})
    for at in range(1500):
        found.put(b"%d" % at, b"", limits)
    assert found.encoding(limits) == "listpack"
    assert isinstance(found.store, bytes)
    assert list_fields(found) == [b"%d" % at for at in range(1500)]


@pytest.mark.parametrize("size", [10, 100])
def test_a_small_hash_is_one_object(size: int) -> None:
    """Each field costs two bytes of overhead, plus a fixed overhead per hash."""
    limits = Config()
    found = Hash({})
    for at in range(size):
        found.put(b"field:%03d" % at, b"value:%03d" % at, limits)
    assert isinstance(found.store, bytes)
    assert sys.getsizeof(found.store) <= size * 20 + 40
    assert sys.getsizeof(found) <= (72 if NATIVE else 64), "a compiled class adds a pointer to its methods"
    assert sorted(found.sample(size, False, random.Random(1)).to_list()) == list_fields(found)
    assert set(found.sample(-5, False, random.Random(1)).to_list()) <= set(list_fields(found))


@settings(deadline=None)
@given(
    st.lists(
        st.tuples(
            TEXTS | st.binary(min_size=700, max_size=700), st.sampled_from([None, 0, 1, 7, 2**53 - 1, 2**53 + 1, 2**62])
        )
    )
)
def test_expiry_times_behave_like_a_dict_and_expire_in_order(changes: list[tuple[bytes, int | None]]) -> None:
    """Long fields and late times end the packed form."""
    expiries = FieldExpiries({})
    model: dict[bytes, int] = {}
    for field, expiry_ms in changes:
        if expiry_ms is None:
            expiries.discard(field)
            model.pop(field, None)
        else:
            expiries.set(field, expiry_ms)
            model[field] = expiry_ms
        assert expiries.get(field) == expiry_ms
        assert all(expiries.none_before_ms <= time_ms for time_ms in model.values())
        assert expiries.find_next_expiry_ms() == min(model.values(), default=None)
    copied = expiries.copy()
    assert [model[field] for field in expiries.pop_expired(2**62, len(model))] == sorted(model.values())
    assert not expiries.by_field and dict(copied.by_field) == model


@pytest.mark.skipif(not NATIVE, reason="there is no native engine")
@pytest.mark.parametrize("text", ["Zoë".encode(), b"\x80\xc0\xc1\xff"])
def test_text_beyond_ascii_runs_no_interpreted_code(text: bytes) -> None:
    found, limits = Hash({}), make_config()
    called: list[str] = []
    sys.setprofile(lambda frame, event, _: called.append(frame.f_code.co_name) if event == "call" else None)
    try:
        found.put(text, text, limits)
        results = found.get(text), found.flatten()
    finally:
        sys.setprofile(None)
    assert results == (text, [text, text])
    assert not called
