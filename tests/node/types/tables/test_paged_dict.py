"""Paged mappings behave like dicts, and their copies are independent although they share pages."""

import random

import pytest

from hashslot.node.types.tables.paged_dict import IdDict, NameDict
from tests.support.seeds import FUZZ_SEED


@pytest.mark.parametrize(("kind", "make_key"), [(IdDict, lambda number: number * 97), (NameDict, b"%d".__mod__)])
def test_mapping_and_its_copies_match_dicts(kind, make_key) -> None:
    rng, pairs = random.Random(FUZZ_SEED), [(kind(), {})]
    for step in range(6000):
        (paged, model), key = rng.choice(pairs), make_key(rng.randrange(300))
        assert (key in paged) == (key in model)
        if rng.random() < 0.5:
            paged[key] = model[key] = step
        else:
            assert paged.pop(key, None) == model.pop(key, None)
        if step % 1000 == 999:
            pairs.append((paged.copy(), model.copy()))
    for paged, model in pairs:
        assert len(paged) == len(model) and dict(paged) == model
        assert sorted(paged.drain()) == sorted(model.values())
        assert not paged and not list(paged)


def test_write_after_a_copy_duplicates_only_one_small_page() -> None:
    original = IdDict()
    original.update((number, number) for number in range(5000))
    clone = original.copy()
    original[2000] = -1
    assert [len(page) for number, page in original._pages.items() if page is not clone._pages[number]] == [1024]
    assert list(clone.values()) == list(original) == list(range(5000))
