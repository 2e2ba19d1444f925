"""Compare consumer groups with the real servers: lag, the creation of consumers, and XNACK."""

from random import Random

import pytest

from tests.support.oracle.oracle import SEED, Oracle, check_replies
from tests.support.oracle.streams import mask_times
from tests.system.oracle.stream_tables import check_stream_table

LAG = """
        XGROUP CREATE s g 0 MKSTREAM
        XINFO GROUPS s
        XADD s 1 a 1
        XADD s 2 a 1
        XADD s 3 a 1
        XADD s 4 a 1
        XADD s 5 a 1
        XINFO GROUPS s
        XGROUP CREATE s first 1
        XGROUP CREATE s middle 3
        XGROUP CREATE s last $
        XGROUP CREATE s ahead 9
        XINFO GROUPS s
        XREADGROUP GROUP g c COUNT 1 STREAMS s >
        XREADGROUP GROUP middle c COUNT 1 STREAMS s >
        XINFO GROUPS s
        XREADGROUP GROUP middle c COUNT 1 STREAMS s >
        XINFO GROUPS s
        XDEL s 3
        XINFO GROUPS s
        XREADGROUP GROUP g c COUNT 1 STREAMS s >
        XINFO GROUPS s
        XREADGROUP GROUP g c COUNT 1 STREAMS s >
        XINFO GROUPS s
        XREADGROUP GROUP g c COUNT 1 STREAMS s >
        XINFO GROUPS s
        XTRIM s MAXLEN 2
        XINFO GROUPS s
        XGROUP SETID s g 0
        XINFO GROUPS s
        XGROUP SETID s g 4
        XINFO GROUPS s
        XDEL s 4 5
        XINFO GROUPS s
        XADD s 6 a 1
        XINFO GROUPS s
        XREADGROUP GROUP g c STREAMS s >
        XINFO GROUPS s
        XGROUP SETID s g 0 ENTRIESREAD 2
        XINFO GROUPS s
        XSETID s 9 ENTRIESADDED 100 MAXDELETEDID 0-1
        XINFO GROUPS s
    """


def test_group_lag_matches(oracle: Oracle) -> None:
    """Redis 7.0 also differs in `entries-read` after a trim, so only a simple case is compared with it."""
    if oracle.kind == "valkey":
        check_stream_table(oracle, LAG)
        return
    oracle.check_table("XADD s 1 a 1\nXGROUP CREATE s g 0\nXINFO GROUPS s\nXREADGROUP GROUP g c NOACK STREAMS s >")
    oracle.check("XLEN", "s")


def test_group_lag_matches_valkey_in_generated_sequences(oracle: Oracle) -> None:
    if oracle.kind != "valkey":
        pytest.skip("7.0 counts otherwise")
    _compare_generated_lags(oracle)


def test_group_lag_matches_redis_8(redis8: Oracle) -> None:
    """Unlike the comparisons with Valkey, this includes the lag of groups whose unread entries were removed."""
    check_replies(redis8, LAG)
    _compare_generated_lags(redis8)


def _compare_generated_lags(oracle: Oracle) -> None:
    """Create, move and read groups at random positions while entries are added, deleted and trimmed."""
    rng = Random(SEED)
    added = 0
    for step in range(1500):
        if not step % 30:
            oracle.check("DEL", "s")
            added = 0
        request = _generate_lag_request(rng, added)
        if request[0] == "XADD":
            added = int(str(request[-3]))
        if "ENTRIESREAD" in request and oracle.kind == "valkey":  # Unlike Valkey, a node corrects an impossible count.
            stream = oracle.ours.node.databases[0].slots[0].get(b"s")
            possible = 0 if stream is None else stream.entries_added - (0 if request[4] == "$" else stream.length)
            request = *request[:-1], min(request[-1], possible)
        oracle.check(*request, normalize=mask_times)
        oracle.check("XINFO", "GROUPS", "s", normalize=mask_times)


def _generate_lag_request(rng: Random, added: int) -> tuple[object, ...]:
    """Return a random request for a stream whose last ID is `added`."""
    name, start_id, below = rng.choice("gh"), rng.choice(("0", "$", rng.randrange(added + 3))), added + 2
    read = () if rng.random() < 0.4 else ("ENTRIESREAD", rng.randrange(-1, 7))
    kind = rng.choice("aaaddcmrrrrrt")
    if kind == "a":
        trim = () if rng.random() < 0.7 else ("MAXLEN", rng.randrange(4))
        return "XADD", "s", *trim, added + rng.randrange(1, 3), "f", "v"
    if kind == "c":
        return "XGROUP", "CREATE", "s", name, start_id, "MKSTREAM", *read
    if kind == "m":
        return "XGROUP", "SETID", "s", name, start_id, *read
    if kind == "r":
        return "XREADGROUP", "GROUP", name, "c", "COUNT", rng.randrange(1, 3), "STREAMS", "s", ">"
    if kind == "d":
        return "XDEL", "s", rng.randrange(1, below)
    return "XTRIM", "s", *rng.choice((("MAXLEN", rng.randrange(4)), ("MINID", rng.randrange(below))))


CONSUMERS_OF_7_2 = """
        XADD s 1 a 1
        XGROUP CREATE s g 0
        XCLAIM s g new 0 9
        XAUTOCLAIM s g auto 0 0
        XINFO CONSUMERS s g
        XREADGROUP GROUP g reader STREAMS s 0
        XINFO CONSUMERS s g
        XREADGROUP GROUP g reader STREAMS s >
        XREADGROUP GROUP g late STREAMS s >
        XREADGROUP GROUP g idle NOACK STREAMS s >
        XINFO CONSUMERS s g
        XINFO STREAM s FULL
        XCLAIM s g new 0 1
        XINFO STREAM s FULL
"""


def test_consumer_is_created_even_if_it_receives_nothing(oracle: Oracle) -> None:
    """Since Redis 7.2, a consumer exists from its first request, and XINFO reports when it last received an entry."""
    if oracle.kind == "valkey":
        check_stream_table(oracle, CONSUMERS_OF_7_2)
    else:
        oracle.check_table("XADD s 1 a 1\nXGROUP CREATE s g 0")
        oracle.check("XCLAIM", "s", "g", "new", 0, 9)
        theirs, ours = oracle.send_to_both("XINFO", "CONSUMERS", "s", "g")
        assert len(theirs.value) == 0, "Redis 7.0 no longer differs here"
        assert len(ours.value) == 1


NACKED = """
    XADD s 1-1 a 1
    XADD s 2-1 a 2
    XADD s 3-1 a 3
    XADD s 4-1 a 4
    XADD s 5-1 a 5
    XGROUP CREATE s g 0
    XREADGROUP GROUP g c1 COUNT 4 STREAMS s >
    XNACK s g FOO IDS 1 1-1
    XNACK s g FAIL IDS 1 1-1
    XNACK s g FATAL IDS 2 2-1 3-1
    XNACK s g SILENT IDS 1 1-1
    XPENDING s g
    XPENDING s g - + 10
    XPENDING s g IDLE 100 - + 10
    XPENDING s g - + 10 c1
    XINFO GROUPS s
    XNACK s g SILENT IDS 1 5-1
    XNACK s g FATAL IDS 1 5-1 FORCE
    XNACK s g FAIL IDS 1 9-1 FORCE
    XNACK s g FAIL FORCE RETRYCOUNT 3 IDS 1 1-1
    XNACK s g FAIL IDS 1 1-1 IDS 1 2-1
    XNACK s g FAIL IDS 1 1-1 RETRYCOUNT -1
    XNACK s g FAIL IDS 1 1-1 RETRYCOUNT x
    XNACK s g FAIL IDS 1 1-1 RETRYCOUNT
    XNACK s g FAIL IDS 1 1-1 FOO
    XNACK s g FAIL IDS 0 1-1
    XNACK s g FAIL IDS 2 1-1
    XNACK s g FAIL IDS 1 1-x
    XNACK s g FAIL FORCE RETRYCOUNT 3
    XNACK s nothing FAIL IDS 1 1-1
    XNACK nothing g FOO IDS 1 1-1
    XREADGROUP GROUP g c2 COUNT 3 CLAIM 1000000 STREAMS s >
    XPENDING s g - + 10
    XREADGROUP GROUP g c2 STREAMS s 0
    XDEL s 2-1
    XNACK s g FAIL IDS 1 2-1
    XAUTOCLAIM s g c3 0 0
    XNACK s g FAIL IDS 3 4-1 1-1 3-1
    XCLAIM s g c4 0 4-1 JUSTID
    XACK s g 1-1
    XDELEX s ACKED IDS 1 3-1
    XTRIM s ACKED MAXLEN 0
    XGROUP DELCONSUMER s g c4
    XPENDING s g - + 10
"""


def test_xnack_replies_match(redis8: Oracle) -> None:
    check_replies(redis8, NACKED, mask_times)


TRIMMED_WITH_ACKED = """
    XADD s 1 a 1
    XADD s 2 a 1
    XADD s 3 a 1
    XADD s 4 a 1
    XADD s 5 a 1
    XGROUP CREATE s g 0
    XREADGROUP GROUP g c COUNT 3 STREAMS s >
    XACK s g 3
    XTRIM s MAXLEN 0 ACKED
    XINFO STREAM s
    XINFO GROUPS s
    XACK s g 1
    XADD s ACKED MINID 9 6 a 1
    XREADGROUP GROUP g c COUNT 1 STREAMS s >
    XINFO STREAM s
    XINFO GROUPS s
"""


def test_counters_after_a_trim_with_acked_match(redis8: Oracle) -> None:
    check_replies(redis8, TRIMMED_WITH_ACKED, mask_times)
