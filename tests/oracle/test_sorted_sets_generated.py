"""Generated sequences of sorted set commands: replies and, at the end, states must be equal (see `test_generated`)."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from hashslot.node.types.zset import ZSet
from tests.oracle.doubles import check
from tests.oracle.hypothesis_settings import drawn
from tests.oracle.oracle import Judge

STEPS_MAX = 60

keys = st.sampled_from(["a", "b", "c", "s", ""])
members = st.sampled_from(["m1", "m2", "m3", "m4", "m5", "", "1", "\0", "x" * 65, "zz"])
plain_scores = st.one_of(st.integers(-6, 6), st.sampled_from([0.5, -2.25, 1e6, "inf", "-inf", "-0"])).map(str)
scores = st.one_of(plain_scores, plain_scores, st.sampled_from(["nan", "x", "", "1e400", "1.5x"]))
ranks = st.one_of(st.integers(-8, 8), st.sampled_from([2**63 - 1, -(2**63), 2**63, "x"])).map(str)
bounds = st.one_of(plain_scores, plain_scores.map(lambda text: f"({text}"), st.sampled_from(["x", "("]))
texts = st.one_of(
    members.map(lambda text: f"[{text}"), members.map(lambda text: f"({text}"), st.sampled_from(["-", "+", "x", ""])
)
limits = st.one_of(st.just(()), st.tuples(st.just("LIMIT"), st.sampled_from(["0", "1", "2", "9"]), st.integers(-1, 4)))
with_scores = st.sampled_from([(), (), ("WITHSCORES",)])
options = st.lists(st.sampled_from(["NX", "XX", "GT", "LT", "CH", "INCR", "nx"]), max_size=3).map(tuple)
entries = st.lists(st.tuples(scores, members), min_size=1, max_size=4).map(
    lambda pairs: tuple(text for pair in pairs for text in pair)
)
counts = st.sampled_from(["0", "1", "2", "5", "-1", "x"])
several = st.lists(keys, min_size=1, max_size=3)


def _counted(extra: st.SearchStrategy[tuple[object, ...]]) -> st.SearchStrategy[tuple[object, ...]]:
    return st.tuples(several, extra).map(lambda parts: (len(parts[0]), *parts[0], *parts[1]))


weights = st.one_of(st.just(()), st.lists(plain_scores, min_size=1, max_size=3).map(lambda all_: ("WEIGHTS", *all_)))
aggregates = st.sampled_from([(), (), ("AGGREGATE", "MIN"), ("AGGREGATE", "max"), ("AGGREGATE", "SUM")])
combined = st.tuples(weights, aggregates, with_scores).map(lambda parts: tuple(one for part in parts for one in part))
combined_stored = st.tuples(weights, aggregates).map(lambda parts: tuple(one for part in parts for one in part))
by_score = st.tuples(bounds, bounds, st.just("BYSCORE"), st.sampled_from([(), ("REV",)]), limits, with_scores)
by_text = st.tuples(texts, texts, st.just("BYLEX"), st.sampled_from([(), ("REV",)]), limits)
by_rank = st.tuples(ranks, ranks, st.sampled_from([(), ("REV",)]), with_scores)


def _command(name: str, *parts: st.SearchStrategy[object]) -> st.SearchStrategy[tuple[object, ...]]:
    """Requests of one command; tuples among its parts are spliced in."""

    def join(values: tuple[object, ...]) -> tuple[object, ...]:
        spliced: list[object] = []
        for value in values:
            spliced += join(value) if isinstance(value, tuple) else [value]
        return tuple(spliced)

    return st.tuples(*parts).map(lambda values: (name, *join(values)))


REQUESTS = [
    _command("ZADD", keys, entries),
    _command("ZADD", keys, plain_scores, members),
    _command("ZADD", keys, options, entries),
    _command("ZINCRBY", keys, scores, members),
    _command("ZREM", keys, members, members),
    _command("ZCARD", keys),
    _command("ZSCORE", keys, members),
    _command("ZMSCORE", keys, members, members),
    _command("ZRANK", keys, members),
    _command("ZREVRANK", keys, members),
    _command("ZCOUNT", keys, bounds, bounds),
    _command("ZLEXCOUNT", keys, texts, texts),
    _command("ZRANGE", keys, by_rank),
    _command("ZRANGE", keys, by_score),
    _command("ZRANGE", keys, by_text),
    _command("ZREVRANGE", keys, ranks, ranks, with_scores),
    _command("ZRANGEBYSCORE", keys, bounds, bounds, with_scores, limits),
    _command("ZREVRANGEBYSCORE", keys, bounds, bounds, limits, with_scores),
    _command("ZRANGEBYLEX", keys, texts, texts, limits),
    _command("ZREVRANGEBYLEX", keys, texts, texts, limits),
    _command("ZRANGESTORE", keys, keys, by_score),
    _command("ZRANGESTORE", keys, keys, st.tuples(ranks, ranks)),
    _command("ZREMRANGEBYRANK", keys, ranks, ranks),
    _command("ZREMRANGEBYSCORE", keys, bounds, bounds),
    _command("ZREMRANGEBYLEX", keys, texts, texts),
    _command("ZPOPMIN", keys, st.one_of(st.just(()), counts)),
    _command("ZPOPMAX", keys, st.one_of(st.just(()), counts)),
    _command("ZMPOP", _counted(st.tuples(st.sampled_from(["MIN", "MAX", "x"]), st.just("COUNT"), counts))),
    _command("ZUNION", _counted(combined)),
    _command("ZINTER", _counted(combined)),
    _command("ZDIFF", _counted(with_scores)),
    _command("ZINTERCARD", _counted(st.one_of(st.just(()), st.tuples(st.just("LIMIT"), counts)))),
    _command("ZUNIONSTORE", keys, _counted(combined_stored)),
    _command("ZINTERSTORE", keys, _counted(combined_stored)),
    _command("ZDIFFSTORE", keys, _counted(st.just(()))),
    _command("ZADD", keys, plain_scores, st.integers(0, 200)),
    _command("SADD", keys, members),
    _command("SET", keys, st.just("v")),
    _command("DEL", keys),
    _command("COPY", keys, keys),
]


def _is_disordered(judge: Judge, key: str) -> bool:
    """Whether it is a skiplist of several scores: where ranges by bytes begin is a matter of its random heights."""
    value = judge.ours.client.database.keys_of(key.encode()).get(key.encode())
    return isinstance(value, ZSet) and bool(value.skiplist) and len(set(value.lookup().values())) > 1


@pytest.mark.parametrize("entries_max", ["128", "4"])
def test_sequences(judge: Judge, entries_max: str) -> None:
    @drawn()
    @given(st.lists(st.one_of(REQUESTS), min_size=STEPS_MAX // 2, max_size=STEPS_MAX))
    def run(sequence: list[tuple[object, ...]]) -> None:
        judge.begin(zset_max_listpack_entries=entries_max)
        for request in sequence:
            if not ("LEX" in str(request) and _is_disordered(judge, str(request[1]))):
                check(judge, *request)
        judge.same_state()

    run()
