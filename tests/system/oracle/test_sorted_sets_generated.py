"""Generated sequences of sorted set commands. Every reply and the final state must match.

`test_strings_hashes_generated.py` explains how to set the seed and the number of sequences.
"""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from hashslot.node.types.zset import ZSet
from tests.support.oracle.oracle import Oracle
from tests.system.oracle.doubles import check_with_doubles
from tests.system.oracle.hypothesis_settings import seeded_settings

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


def _numkeys_strategy(extra: st.SearchStrategy[tuple[object, ...]]) -> st.SearchStrategy[tuple[object, ...]]:
    """Return a strategy for `numkeys key [key ...]`, followed by arguments from `extra`."""
    return st.tuples(several, extra).map(lambda parts: (len(parts[0]), *parts[0], *parts[1]))


weights = st.one_of(st.just(()), st.lists(plain_scores, min_size=1, max_size=3).map(lambda all_: ("WEIGHTS", *all_)))
aggregates = st.sampled_from([(), (), ("AGGREGATE", "MIN"), ("AGGREGATE", "max"), ("AGGREGATE", "SUM")])
combined = st.tuples(weights, aggregates, with_scores).map(
    lambda parts: tuple(argument for part in parts for argument in part)
)
combined_stored = st.tuples(weights, aggregates).map(lambda parts: tuple(argument for part in parts for argument in part))
by_score = st.tuples(bounds, bounds, st.just("BYSCORE"), st.sampled_from([(), ("REV",)]), limits, with_scores)
by_text = st.tuples(texts, texts, st.just("BYLEX"), st.sampled_from([(), ("REV",)]), limits)
by_rank = st.tuples(ranks, ranks, st.sampled_from([(), ("REV",)]), with_scores)


def _command_strategy(name: str, *parts: st.SearchStrategy[object]) -> st.SearchStrategy[tuple[object, ...]]:
    """Return a strategy for requests of the command `name`. Tuples drawn from `parts` are spliced in."""

    def join(values: tuple[object, ...]) -> tuple[object, ...]:
        spliced: list[object] = []
        for value in values:
            spliced += join(value) if isinstance(value, tuple) else [value]
        return tuple(spliced)

    return st.tuples(*parts).map(lambda values: (name, *join(values)))


REQUESTS = [
    _command_strategy("ZADD", keys, entries),
    _command_strategy("ZADD", keys, plain_scores, members),
    _command_strategy("ZADD", keys, options, entries),
    _command_strategy("ZINCRBY", keys, scores, members),
    _command_strategy("ZREM", keys, members, members),
    _command_strategy("ZCARD", keys),
    _command_strategy("ZSCORE", keys, members),
    _command_strategy("ZMSCORE", keys, members, members),
    _command_strategy("ZRANK", keys, members),
    _command_strategy("ZREVRANK", keys, members),
    _command_strategy("ZCOUNT", keys, bounds, bounds),
    _command_strategy("ZLEXCOUNT", keys, texts, texts),
    _command_strategy("ZRANGE", keys, by_rank),
    _command_strategy("ZRANGE", keys, by_score),
    _command_strategy("ZRANGE", keys, by_text),
    _command_strategy("ZREVRANGE", keys, ranks, ranks, with_scores),
    _command_strategy("ZRANGEBYSCORE", keys, bounds, bounds, with_scores, limits),
    _command_strategy("ZREVRANGEBYSCORE", keys, bounds, bounds, limits, with_scores),
    _command_strategy("ZRANGEBYLEX", keys, texts, texts, limits),
    _command_strategy("ZREVRANGEBYLEX", keys, texts, texts, limits),
    _command_strategy("ZRANGESTORE", keys, keys, by_score),
    _command_strategy("ZRANGESTORE", keys, keys, st.tuples(ranks, ranks)),
    _command_strategy("ZREMRANGEBYRANK", keys, ranks, ranks),
    _command_strategy("ZREMRANGEBYSCORE", keys, bounds, bounds),
    _command_strategy("ZREMRANGEBYLEX", keys, texts, texts),
    _command_strategy("ZPOPMIN", keys, st.one_of(st.just(()), counts)),
    _command_strategy("ZPOPMAX", keys, st.one_of(st.just(()), counts)),
    _command_strategy("ZMPOP", _numkeys_strategy(st.tuples(st.sampled_from(["MIN", "MAX", "x"]), st.just("COUNT"), counts))),
    _command_strategy("ZUNION", _numkeys_strategy(combined)),
    _command_strategy("ZINTER", _numkeys_strategy(combined)),
    _command_strategy("ZDIFF", _numkeys_strategy(with_scores)),
    _command_strategy("ZINTERCARD", _numkeys_strategy(st.one_of(st.just(()), st.tuples(st.just("LIMIT"), counts)))),
    _command_strategy("ZUNIONSTORE", keys, _numkeys_strategy(combined_stored)),
    _command_strategy("ZINTERSTORE", keys, _numkeys_strategy(combined_stored)),
    _command_strategy("ZDIFFSTORE", keys, _numkeys_strategy(st.just(()))),
    _command_strategy("ZADD", keys, plain_scores, st.integers(0, 200)),
    _command_strategy("SADD", keys, members),
    _command_strategy("SET", keys, st.just("v")),
    _command_strategy("DEL", keys),
    _command_strategy("COPY", keys, keys),
]


def _has_undefined_lex_order(oracle: Oracle, key: str) -> bool:
    """Return whether `key` is a skiplist with differing scores, whose lexicographic ranges depend on random node heights."""
    value = oracle.ours.client.database.get_mapping(key.encode()).get(key.encode())
    return isinstance(value, ZSet) and bool(value.skiplist) and len(set(value.as_mapping().values())) > 1


@pytest.mark.parametrize("entries_max", ["128", "4"])
def test_generated_sequences_match(oracle: Oracle, entries_max: str) -> None:
    @seeded_settings()
    @given(st.lists(st.one_of(REQUESTS), min_size=STEPS_MAX // 2, max_size=STEPS_MAX))
    def run(sequence: list[tuple[object, ...]]) -> None:
        oracle.reset(zset_max_listpack_entries=entries_max)
        for request in sequence:
            if not ("LEX" in str(request) and _has_undefined_lex_order(oracle, str(request[1]))):
                check_with_doubles(oracle, *request)
        oracle.check_same_state()

    run()
