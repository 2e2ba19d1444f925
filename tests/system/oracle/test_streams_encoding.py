"""Compare how streams are stored with the real servers: radix tree nodes, digests and DUMP payloads."""

from random import Random

import pytest

from tests.support.oracle.oracle import SEED, Oracle
from tests.support.oracle.streams import mask_times


@pytest.mark.parametrize(("entries", "size"), [(5, 4096), (100, 4096), (0, 200), (0, 0), (1, 4096), (3, 60), (300, 100_000)])
def test_nodes_are_split_at_the_same_entries(oracle: Oracle, entries: int, size: int) -> None:
    oracle.reset(stream_node_max_entries=str(entries), stream_node_max_bytes=str(size))
    random = Random(SEED + entries)
    ms = 0
    for number in range(450):
        ms += random.choice((0, 1, 1, 7, 300, 70_000, 1 << 33))
        fields = random.choice((["a"], ["a"], ["a"], ["a", "b"], ["long" * 20], ["5"]))
        values = [random.choice((number, "x" * random.randrange(90), -number, 1 << number % 64, "")) for _ in fields]
        pairs = [text for pair in zip(fields, values, strict=True) for text in pair]
        oracle.check("XADD", "s", f"{ms}-{number}", *pairs)
    oracle.check_same_state()
    oracle.check("XINFO", "STREAM", "s")
    for low, high, count in ((0, ms, 10), (ms // 3, ms // 2, 1000), (0, ms // 2, 120), (ms - 5, ms, 3)):
        oracle.check("XRANGE", "s", low, high, "COUNT", count)
        oracle.check("XREVRANGE", "s", high, low, "COUNT", count)
    everything = [entry.value[0].value for entry in oracle.check("XRANGE", "s", "-", "+").value]
    for gone in random.sample(everything, 200):
        oracle.check("XDEL", "s", gone)
    oracle.check_same_state()
    oracle.check("XINFO", "STREAM", "s")
    oracle.check("XREVRANGE", "s", "+", "-", "COUNT", 90)
    for limit in ([], ["LIMIT", 1], ["LIMIT", 20], ["LIMIT", 0]):
        oracle.check("XTRIM", "s", "MAXLEN", "~", 200, *limit)
        oracle.check("XTRIM", "s", "MINID", "~", everything[300], *limit)
        oracle.check("XINFO", "STREAM", "s")
    oracle.check("XTRIM", "s", "MAXLEN", 77)
    oracle.check("XTRIM", "s", "MINID", everything[400])
    oracle.check("XADD", "s", "MAXLEN", "~", 20, f"{ms + 1}-*", "a", 1)
    oracle.check("XINFO", "STREAM", "s")
    oracle.check("XRANGE", "s", "-", "+")
    oracle.check_same_state()


def test_debug_digests_match(oracle: Oracle) -> None:
    oracle.ours.node.config.load("enable-debug-command", ["yes"])
    for line in ("XADD s 1 a 1 b 2", "XADD s 2-5 a 1", "XADD s 3 a 1", "XDEL s 2-5", "XADD t 1 a 1", "EXPIRE t 100"):
        oracle.check(*line.split())
    oracle.check("DEBUG", "DIGEST-VALUE", "s", "t")
    oracle.check("DEBUG", "DIGEST")


def test_real_server_restores_our_dump_payloads(oracle: Oracle) -> None:
    for i in range(1, 250):
        oracle.check("XADD", "s", i, "field", f"value {i % 7}")
    for line in ("XDEL s 7 200", "XGROUP CREATE s g 0", "XREADGROUP GROUP g c COUNT 20 STREAMS s >", "XACK s g 3"):
        oracle.check(*line.split())
    oracle.check("XREADGROUP", "GROUP", "g", "other", "COUNT", 1, "NOACK", "STREAMS", "s", ">")
    ours = oracle.ours.run("DUMP", "s")
    theirs = oracle.send_to_both("DUMP", "s")[0].value
    assert oracle._call_real(b"RESTORE", b"s", b"0", ours, b"REPLACE").value == b"OK"
    assert oracle.ours.run("RESTORE", "s", 0, theirs, "REPLACE") == "OK"
    oracle.check_same_state()
    oracle.check("XINFO", "STREAM", "s", "FULL", normalize=mask_times)
    oracle.check("XREADGROUP", "GROUP", "g", "c", "STREAMS", "s", 0)
