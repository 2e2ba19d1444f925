"""Both forms of the kernels for small sorted sets give the same results."""

import math
from random import Random

import pytest

from hashslot.node.kernels import scores
from hashslot.node.kernels.buffers import SCORED, create_buffer
from hashslot.node.native.choice import NATIVE
from tests.support.engines.python_source import load_python_source
from tests.support.seeds import FUZZ_SEED

pytestmark = pytest.mark.skipif(not NATIVE, reason="the native engine is not in use")

_PYTHON = vars(load_python_source("hashslot.node.kernels.scores"))
_MEMBERS = [b"", b"\xff", b"a", b"ab", b"m" * 70, b"\0", b"\1", b"a\0", *[b"%d" % number for number in range(60)]]


def _call_both(name: str, *args: object):
    result = getattr(scores, name)(*args)
    assert result == _PYTHON[name](*args), (name, args)
    return result


@pytest.mark.parametrize("choices", [(1.0,), (0.0, -3.0, 0.5, 7.0, math.inf, -math.inf), (0.1, 2.0, 1e300, 5e-324)])
def test_both_forms_agree_while_a_set_grows_and_shrinks(choices: tuple[float, ...]) -> None:
    random = Random(f"{FUZZ_SEED} {choices}")
    packed, count = b"\0", 0
    for _ in range(1500):
        member, score = random.choice(_MEMBERS), random.choice(choices)
        start, stop = sorted(random.choices(range(count + 1), k=2))
        assert _call_both("widen_scores", _call_both("narrow_scores", packed, count)) == (packed, count)
        assert _call_both("find_rank", packed, count, member + b"\0x" + random.choice(_MEMBERS)) == -1
        _call_both("count_below_score", packed, count, score, random.random() < 0.5)
        rank = _call_both("find_rank", packed, count, member)
        if rank < 0:
            packed, count = _call_both("insert_member", packed, count, member, score), count + 1
        elif random.random() < 0.1:
            packed, count = _call_both("delete_ranks", packed, count, start, stop), count - (stop - start)
        else:
            _call_both("get_score", packed, rank)


@pytest.mark.parametrize(("count", "start", "stop"), [(1, -1, 0), (1, 0, 2), (1, 1, 0), (2, 0, 1)])
def test_native_form_rejects_ranks_that_do_not_exist(count: int, start: int, stop: int) -> None:
    packed = scores.insert_member(b"\0", 0, b"a", 1.0)
    with pytest.raises(IndexError):
        create_buffer(SCORED).add_ranks(packed, count, start, stop, False)
    with pytest.raises(IndexError):
        scores.delete_ranks(packed, count, start, stop)
