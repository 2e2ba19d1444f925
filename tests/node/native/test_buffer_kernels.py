"""Both forms of `ElementBuffer` give the same results."""

import math
from array import array
from random import Random

import pytest

from hashslot.node.kernels import buffers
from hashslot.node.kernels.elements import join_elements
from hashslot.node.native.choice import NATIVE
from tests.support.engines.python_source import load_python_source
from tests.support.seeds import FUZZ_SEED

pytestmark = pytest.mark.skipif(not NATIVE, reason="the native engine is not in use")

FORMS = (buffers, load_python_source(buffers.__name__))
TEXTS = [b"", b"a", b"a\0", b"\1", b"\xff" * 9, b"same-8-bytes", b"same-8-byte", b"x" * 600]
NUMBERS = [b"0", b"-1.5", b"inf", b"2.3e-308", b"2.2e-308", b"-1e-320", b"nan", b" 1", b"1\0", b"0x10"]
SCORES = [0.0, -0.0, 1.0, -1.0, 0.5, 5e-324, math.inf, -math.inf]


def describe(buffer):
    return buffer.layout, buffer.longest, buffer.to_list(), [repr(buffer.get_score(index)) for index in range(len(buffer))]


def draw_addition(random):
    """Return the name and the arguments of a method that adds to a buffer."""
    texts = random.choices(TEXTS + NUMBERS, k=random.choice((0, 1, 5, 70)))
    count = len(texts)
    start, stop = sorted(random.choices(range(count + 1), k=2))
    scores = array("d", random.choices(SCORES, k=count)).tobytes()
    pairs = b"\2" + b"".join(b"%b\3%b\2" % (text, text[::-1]) for text in texts)
    code, bits = random.choice((("h", 15), ("i", 31), ("q", 63)))
    numbers = array(code, random.choices((-(2**bits), -1, 0, 2**bits - 1), k=count))
    additions = {
        "append": (random.choice(TEXTS), random.choice(SCORES)),
        "extend": (texts,),
        "add_packed": (join_elements(texts), count, start, stop),
        "add_ranks": (scores + join_elements(texts), count, start, stop, random.random() < 0.5),
        "add_pairs": (pairs, 2, 3, *random.choice(((True, True), (True, False), (False, True)))),
        "add_integers": (numbers, start, stop),
    }
    return random.choice(list(additions.items()))


@pytest.mark.parametrize("layout", [buffers.LIST, buffers.SCORED])
def test_filling_examining_and_sorting(layout):
    random = Random(f"{FUZZ_SEED} {layout}")
    for _ in range(150):
        additions = [draw_addition(random) for _ in range(random.randrange(6))]
        descending, limit, results = random.random() < 0.5, random.choice((0, 1, 3, 17, 64, 10_000)), []
        for form in FORMS:
            buffer, distinct = form.create_buffer(layout), form.create_buffer(buffers.SET)
            for name, arguments in additions:
                getattr(buffer, name)(*arguments)
            found = []
            for index in range(len(buffer)):
                found.append(distinct.find(buffer, index))
                if found[-1] < 0:
                    distinct.copy_from(buffer, index, 1.0)
                found += [buffer.matches(index, b"*a*"), repr(buffer.parse_number(index))]
                found.append(repr(buffer.look_up(index, {b"a": None, b"0": 2.5})))
            ordered = buffer.sort(descending, limit)
            scores = [ordered.get_score(index) for index in range(len(ordered))]
            distinct.add_scores()
            distinct.append(b"last", 2.5)
            results.append((describe(buffer), describe(distinct), found, ordered.to_list(), scores))
        assert results[0] == results[1], additions


def test_native_form_rejects_an_index_that_does_not_exist():
    buffer = buffers.create_buffer(buffers.SCORED)
    buffer.append(b"a", 1.0)
    for index in (-1, 1):
        for method in (buffer.get, buffer.get_score, buffer.parse_number):
            with pytest.raises(IndexError):
                method(index)
