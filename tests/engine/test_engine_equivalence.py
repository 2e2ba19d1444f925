"""Random requests, cut at random places, get the same bytes from plain Python and from the native engine.

`drawn.py` says what is sent, `player.py` what is compared. HASHSLOT_FUZZ_SEED is what is drawn, HASHSLOT_ENGINE_REQUESTS how
many there are at least, HASHSLOT_ENGINE_MINUTES for how long they go on at least:

    HASHSLOT_ENGINE_REQUESTS=10000000 python -m pytest tests/engine/test_two_engines.py --timeout 0

When the engines differ, the test shows the shortest script with which they do.
"""

from __future__ import annotations

import os
import time
from ast import literal_eval

import pytest

from hashslot.node.engine import resp
from tests.engine.engine_pair import EnginePair, engine_pair
from tests.engine.random_scripts import Script, generate_script
from tests.seeds import FUZZ_SEED

pytest.importorskip("hashslot.node.engine.native.core", reason="the native engine is not compiled here")

BLOCKS_MAX = 500
"""After ten scripts of a thousand requests the native engine may have given out so many pieces of memory more than plain
Python. Python keeps some thousand itself, on either."""
BYTES_MAX = 200_000
REQUESTS = int(os.environ.get("HASHSLOT_ENGINE_REQUESTS", "30000"))
MINUTES = float(os.environ.get("HASHSLOT_ENGINE_MINUTES", "0"))
OBJECTS_MAX = 200
"""The native engine may keep so many objects more than plain Python, however much it has served: a few for each command."""


def test_both_engines_give_the_same_bytes() -> None:
    served = number = 0
    ends = time.monotonic() + 60 * MINUTES
    with engine_pair() as both:
        while served < REQUESTS or time.monotonic() < ends:
            drawn = generate_script(f"{FUZZ_SEED} {number}")
            if both.is_failing(drawn):
                pytest.fail(
                    f"HASHSLOT_FUZZ_SEED={FUZZ_SEED}, script {number}:\n{both.describe_failure(drawn)}", pytrace=False
                )
            served += sum(len(data) for _, _, data in drawn)
            number += 1
        plain, native = _measure_leaks(both)
    print(f"HASHSLOT_FUZZ_SEED={FUZZ_SEED}: {served} requests in {number} scripts; left: {plain}, natively {native}")
    assert not plain["leaks"] and not native["leaks"]
    assert native["bytes"] == 0 and native["objects"] <= plain["objects"] + OBJECTS_MAX


def test_lost_references_would_be_seen() -> None:
    """Under the sanitizers this prints a report of 399 leaks for each engine: those that it makes."""
    with engine_pair() as both:
        before, _ = _measure_leaks(both)
        both.play([("lose", 2 * OBJECTS_MAX, [])])
        after, _ = _measure_leaks(both)
    assert after["objects"] > before["objects"] + OBJECTS_MAX
    assert (before["leaks"], after["leaks"]) == ((0, 1) if "asan" in os.environ.get("LD_PRELOAD", "") else (None, None))


def test_keys_of_one_request_that_begin_alike() -> None:
    """Whether they are in one slot is told from their first bytes where that can be done."""
    keys = [b"{a}", b"{a}x", b"x{a}", b"{a", b"a", b"{ab}", b"{}{a}", b"{}{a}x", b"{{a}}", b"{{a}x", b"}{a}", b""]
    keys += [b"p" * size + tag for size in (1, 5, 13, 14, 40) for tag in (b"{b}", b"{c}", b"{b}x")]
    requests = [
        request
        for one in keys
        for other in keys
        for request in ([b"MSET", one, other, other, one], *([name, one, other] for name in (b"MGET", b"EXISTS", b"DEL")))
    ]
    many = [b"{b}%d" % number for number in range(1200)]
    requests += [[b"MSET", *many], [b"MGET", *many], [b"MGET", *many, b"{c}"], *[[b"MGET", *many[:99]]] * 40]
    with engine_pair() as both:
        plain, native = both.play(
            [("cluster", 1 << 20, []), ("send", 0, list(map(resp.encode_request, requests)))], verbose=True
        )
    assert plain == native and "CROSSSLOT" in plain[0][1] and "{b}1199" in plain[0][1]


def test_a_zadd_of_nothing_heeds_a_limit_that_was_lowered() -> None:
    requests = [b"ZADD z 1 \0", b"CONFIG SET zset-max-listpack-entries 0", b"ZADD z XX 1 none", b"OBJECT ENCODING z"]
    sent = [resp.encode_request(request.split()) for request in requests]
    with engine_pair() as both:
        for came, errors in both.play([("alone", 1 << 20, []), ("send", 0, sent)], verbose=True):
            assert "skiplist" in came[1] and not errors


def test_what_stands_behind_quit_is_not_run() -> None:
    """Not even while the last replies wait, here for nodes.conf to be written."""
    requests = [b"CLUSTER SETSLOT 11298 IMPORTING " + b"b" * 40, b"QUIT", *[b"INCR s1{b}"] * 40]
    sent = b"".join(resp.encode_request(request.split()) for request in requests)
    with engine_pair() as both:
        for came, errors in both.play([("cluster", 1 << 20, []), ("send", 0, [sent])], verbose=True):
            assert literal_eval(came[1]) == {0: b"+OK\r\n+OK\r\n"} and not errors


@pytest.mark.parametrize("number", range(3))
def test_nothing_is_left_in_memory_of_what_was_served(number: int) -> None:
    """A lost reference a request would be seen, and one a hundred too."""
    drawn = generate_script(f"{FUZZ_SEED} {number}")
    with engine_pair() as both:
        before = _measure_memory(both, drawn, 10)
        after = _measure_memory(both, drawn, 10)
    story = f"HASHSLOT_FUZZ_SEED={FUZZ_SEED}: {before}, {after}"
    (plain, plain_size), (native, native_size) = [
        (blocks_after - blocks, size_after - size)
        for (blocks, size), (blocks_after, size_after) in zip(before, after, strict=True)
    ]
    assert plain < 4 * BLOCKS_MAX and native < plain + BLOCKS_MAX, story
    assert max(plain_size, native_size) < BYTES_MAX, story


def _measure_leaks(both: EnginePair) -> list[dict[str, int]]:
    return [literal_eval(came[0]) for came, _ in both.play([("left", 0, [])], verbose=True)]


def _measure_memory(both: EnginePair, drawn: Script, times: int) -> list[tuple[int, int]]:
    """What each engine has given out after it has played this so many times."""
    for _ in range(times):
        both.play(drawn)
    return [literal_eval(came[0]) for came, _ in both.play([("memory", 0, [])], verbose=True)]
