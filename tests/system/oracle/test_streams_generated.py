"""Generated sequences of stream commands. Replies and state must match those of the real servers."""

from collections.abc import Sequence
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.support.oracle.oracle import EXAMPLES, Oracle
from tests.support.oracle.replies import ReplyTree
from tests.support.oracle.streams import mask_times
from tests.system.oracle.hypothesis_settings import seeded_settings

_ids = st.one_of(
    st.integers(0, 30).map(str),
    st.tuples(st.integers(0, 30), st.integers(0, 3)).map(lambda pair: f"{pair[0]}-{pair[1]}"),
    st.sampled_from(["x", "-1", "18446744073709551615", ""]),
)
_bounds = st.one_of(_ids, st.sampled_from(["-", "+"]), _ids.map(lambda entry_id: "(" + entry_id))
_keys = st.sampled_from(["s", "s", "s", "r", "t"])
_groups = st.sampled_from(["g", "g", "h"])
_names = st.sampled_from(["c", "d", "e"])
_counts = st.sampled_from(["1", "2", "3", "10", "0", "-1", "x"])
_pairs = st.lists(st.sampled_from(["a", "b", "1", "", "x" * 70]), min_size=1, max_size=2).map(
    lambda texts: tuple(text for field in texts for text in (field, "v" + field))
)
_trims = st.one_of(
    st.tuples(st.just("MAXLEN"), st.sampled_from(["=", "~"]), st.integers(0, 12).map(str)),
    st.tuples(st.just("MINID"), st.sampled_from(["=", "~"]), _ids),
    st.tuples(st.just("MAXLEN"), st.just("~"), st.integers(0, 5).map(str), st.just("LIMIT"), _counts),
)


def _command_strategy(name: str, *parts: st.SearchStrategy[object]) -> st.SearchStrategy[tuple[object, ...]]:
    """Return a strategy for requests of the command `name`, which may be two words. Tuples from `parts` are spliced in."""

    def join(values: Sequence[object]) -> tuple[object, ...]:
        spliced: list[object] = list(name.split())
        for value in values:
            spliced += value if isinstance(value, tuple) else [value]
        return tuple(spliced)

    return st.tuples(*parts).map(join)


def _optional_strategy(*args: object) -> st.SearchStrategy[tuple[object, ...]]:
    """Return a strategy for either these arguments or none."""
    return st.sampled_from([(), tuple(args)])


_unread = st.just(">")
_new = st.integers(1, 30).map(lambda ms: f"{ms}-*")
REQUESTS = st.one_of(
    _command_strategy("XADD", _keys, st.one_of(st.just(()), _trims), st.one_of(_new, _new, _ids), _pairs),
    _command_strategy("XADD", st.just("s"), _new, _pairs),
    _command_strategy("XADD", st.just("s"), _new, _pairs),
    _command_strategy("XDEL", _keys, _ids, _optional_strategy("3-0", "5-1")),
    _command_strategy("XTRIM", _keys, _trims),
    _command_strategy("XLEN", _keys),
    _command_strategy("XRANGE", _keys, _bounds, _bounds, _optional_strategy("COUNT", 2)),
    _command_strategy("XREVRANGE", _keys, _bounds, _bounds, _optional_strategy("COUNT", 3)),
    _command_strategy("XREAD", _optional_strategy("COUNT", 2), st.just("STREAMS"), _keys, _keys, _ids, _ids),
    _command_strategy(
        "XGROUP CREATE", _keys, _groups, _ids, _optional_strategy("MKSTREAM"), _optional_strategy("ENTRIESREAD", 0)
    ),
    _command_strategy("XGROUP SETID", _keys, _groups, _ids),
    _command_strategy("XGROUP DESTROY", _keys, st.just("h")),
    _command_strategy("XGROUP CREATECONSUMER", _keys, _groups, _names),
    _command_strategy("XGROUP DELCONSUMER", _keys, _groups, _names),
    _command_strategy(
        "XREADGROUP GROUP",
        _groups,
        _names,
        _optional_strategy("COUNT", 2),
        _optional_strategy("NOACK"),
        st.just("STREAMS"),
        _keys,
        _ids,
    ),
    _command_strategy(
        "XREADGROUP GROUP g",
        _names,
        _optional_strategy("COUNT", 2),
        _optional_strategy("NOACK"),
        st.just("STREAMS"),
        _keys,
        _unread,
    ),
    _command_strategy("XACK", _keys, _groups, _ids, _optional_strategy("2-0", "4-0")),
    _command_strategy("XPENDING", _keys, _groups),
    _command_strategy("XPENDING", _keys, _groups, _bounds, _bounds, _counts, st.one_of(st.just(()), _names)),
    _command_strategy(
        "XCLAIM",
        _keys,
        _groups,
        _names,
        st.sampled_from(["0", "0", "100000"]),
        _ids,
        _ids,
        _optional_strategy("FORCE"),
        _optional_strategy("RETRYCOUNT", 4),
        _optional_strategy("JUSTID"),
        _optional_strategy("LASTID", "7-0"),
    ),
    _command_strategy(
        "XAUTOCLAIM",
        _keys,
        _groups,
        _names,
        st.just("0"),
        _bounds,
        _optional_strategy("COUNT", 2),
        _optional_strategy("JUSTID"),
    ),
    _command_strategy("XINFO STREAM", _keys),
    _command_strategy("XINFO STREAM", _keys, st.just("FULL")),
    _command_strategy("XINFO GROUPS", _keys),
    _command_strategy("XSETID", _keys, _ids),
    _command_strategy("COPY", st.just("s"), st.just("r"), st.just("REPLACE")),
    _command_strategy("DEL", st.just("r")),
)


_UNCOMPARED_FIELDS = (b"lag", b"entries-read", b"consumers")
"""XINFO fields that are not compared: Valkey's lag differs from Redis 7.2's, and Redis 7.0 creates fewer consumers.

Deliveries are still compared.
"""


def _normalize_reply(tree: ReplyTree) -> ReplyTree:
    """Mask the times in a reply and drop `_UNCOMPARED_FIELDS`."""
    return _drop_uncompared_fields(mask_times(tree))


def _drop_uncompared_fields(tree: ReplyTree) -> ReplyTree:
    if tree.value is None or tree.kind not in "*%":
        return tree
    items: list[Any] = tree.value
    if items and not isinstance(items[0], ReplyTree):
        return ReplyTree(
            tree.kind,
            [(name, _drop_uncompared_fields(value)) for name, value in items if name.value not in _UNCOMPARED_FIELDS],
        )
    return ReplyTree(tree.kind, [_drop_uncompared_fields(item) for item in items])


@pytest.mark.parametrize("entries", [3, 100])
def test_generated_sequences_match(oracle: Oracle, entries: int) -> None:
    @seeded_settings(max(1, EXAMPLES // 4), shrink=False)
    @given(st.lists(REQUESTS, min_size=100, max_size=200))
    def sequence(requests: list[tuple[object, ...]]) -> None:
        oracle.reset(stream_node_max_entries=str(entries))
        for request in requests:
            if oracle.kind == "redis" and request[0] == "XSETID":
                continue  # 7.0 does not check against deleted IDs
            if oracle.kind == "redis" and request[1] == "CREATECONSUMER":
                oracle.send_to_both(*request)  # 7.0 does not create a consumer that receives nothing
            else:
                oracle.check(*request, normalize=_normalize_reply)
        for key in ("s", "r", "t"):
            oracle.check("XRANGE", key, "-", "+")

    sequence()
