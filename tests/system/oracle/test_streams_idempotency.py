"""Compare idempotent XADD (IDMP and IDMPAUTO) with redis-server 8.8."""

import time

from tests.support.harness import Harness
from tests.support.oracle.oracle import Oracle, split_arguments
from tests.support.oracle.replies import ReplyTree
from tests.support.oracle.streams import mask_times
from tests.support.streams import get_test_stream

PRODUCERS = """
    XADD s IDMP p1 i1 1-1 a 1
    XADD s IDMP p1 i1 * a 1
    XADD s IDMP p1 i1 * a 2
    XADD s IDMP p1 i2 * a 1
    XADD s IDMPAUTO p1 * a 1 bc 23
    XADD s IDMPAUTO p1 * bc 23 a 1
    XADD s IDMPAUTO p2 MAXLEN ~ 100 * a 1 bc 23
    XLEN s
    XCFGSET s
    XCFGSET s IDMP-DURATION 100
    XADD s IDMP p1 i1 * a 1
    XCFGSET s IDMP-MAXSIZE 2 IDMP-DURATION 0
    XCFGSET s IDMP-MAXSIZE 2 IDMP-MAXSIZE 3
    XCFGSET s IDMP-MAXSIZE 10001
    XCFGSET s IDMP-MAXSIZE x
    XCFGSET s IDMP-MAXSIZE
    XCFGSET s FOO 1
    XCFGSET nothing IDMP-MAXSIZE 0
    XCFGSET s IDMP-MAXSIZE 2
    XADD s IDMP p1 i1 * a 1
    XADD s IDMP p1 i2 * a 1
    XADD s IDMP p1 i3 * a 1
    XADD s IDMP p1 i1 * a 1
    XLEN s
    XADD s IDMP p1 * a 1
    XADD s IDMP '' i9 * a 1
    XADD s IDMP p1 '' * a 1
    XADD s IDMPAUTO '' * a 1
    XADD s IDMPAUTO p1 IDMP p1 i1 * a 1
    XADD s IDMP p1 i10 99-* a 1
    XADD nothing NOMKSTREAM IDMP p1 i1 * a 1
    XTRIM s MAXLEN 1 IDMP p1 i1
    XADD s 99999999999999-1 a 1
    XIDMPRECORD s p1 i77 1-1
    XIDMPRECORD s p3 i9 99999999999999-1
    XIDMPRECORD s p3 i9 99999999999999-1
    XIDMPRECORD s p1 i1 99999999999999-1
    XIDMPRECORD s '' i9 99999999999999-1
    XIDMPRECORD s p3 '' 99999999999999-1
    XIDMPRECORD s p3 i9 x
    XIDMPRECORD nothing p3 i9 1-1
    XADD s IDMP p3 i9 * a 1
    XTRIM s MAXLEN 0
    XADD s IDMP p3 i9 * a 1
    COPY s t
    XADD t IDMP p3 i9 * a 1
"""


class _IdNumberer:
    """Replaces entry IDs, which depend on the time, with numbers in order of first appearance."""

    def __init__(self) -> None:
        self._ids: dict[bytes, int] = {}

    def __call__(self, tree: ReplyTree) -> ReplyTree:
        if tree.kind != "$" or tree.value is None or b"-" not in tree.value:
            return tree
        return ReplyTree("$", self._ids.setdefault(tree.value, len(self._ids)))


def test_idempotent_xadd_replies_match(redis8: Oracle) -> None:
    theirs_in_order, ours_in_order = _IdNumberer(), _IdNumberer()
    for line in PRODUCERS.splitlines():
        if request := split_arguments(line):
            theirs, ours = redis8.send_to_both(*request)
            assert theirs_in_order(theirs) == ours_in_order(ours), redis8.format_failure(theirs, ours)
    infos = [mask_times(reply) for reply in redis8.send_to_both("XINFO", "STREAM", "s")]
    assert infos[0] == infos[1]


def test_xinfo_reports_idmp_fields_of_a_stream_without_producers(redis8: Oracle) -> None:
    redis8.reset(stream_idmp_duration="7", stream_idmp_maxsize="9")
    redis8.check_table("XADD s 1-1 a 1\nXINFO STREAM s\nXINFO STREAM s FULL")
    assert get_test_stream(redis8.ours).producers is None


def test_idmpauto_detects_duplicates_in_a_stream_restored_from_redis(redis8: Oracle) -> None:
    """This requires both servers to derive the same idempotent ID from an entry's fields."""
    sizes = (0, 1, 5, 20, 100, 300)
    messages = [[*("a" * size, "b" * other), "x", str(size)] for size in sizes for other in sizes]
    for message in messages:
        redis8.send_to_both("XADD", "s", "IDMPAUTO", "p", "*", *message)
    theirs, _ = redis8.send_to_both("DUMP", "s")
    ours = Harness()
    ours.node.set_time(time.time_ns() // 1_000_000)
    assert ours.run("RESTORE", "s", 0, theirs.value) == "OK"
    for message in messages:
        ours.run("XADD", "s", "IDMPAUTO", "p", "*", *message)
    assert ours.run("XLEN", "s") == len(messages)
