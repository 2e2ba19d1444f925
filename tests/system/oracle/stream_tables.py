"""Compare a table of stream requests, one per line, with a real server."""

from tests.support.oracle.oracle import KnownDifference, Oracle, split_arguments
from tests.support.oracle.streams import mask_times

_BEFORE_7_2 = "changed in 7.2"
KNOWN_DIFFERENCES = {
    "XADD s 11-* a 1": KnownDifference("redis", "7.0 gives the wrong error"),
    "XSETID s 6-5": KnownDifference("redis", "7.0 lets the last id fall below a deleted one"),
    "XREAD BLOCK 9223372036854775807 STREAMS s 0": KnownDifference("redis", "7.0 does not see the overflow"),
    "XREAD STREAMS s r 0": KnownDifference("redis", _BEFORE_7_2),
    "XREADGROUP GROUP g c STREAMS s r >": KnownDifference("redis", _BEFORE_7_2),
}


def check_stream_table(oracle: Oracle, table: str) -> None:
    """Check each line of `table`, ignoring times, and then the final state."""
    for line in table.splitlines():
        request = split_arguments(line)
        if request:
            oracle.check(*request, normalize=mask_times, known_difference=KNOWN_DIFFERENCES.get(line.strip()))
    oracle.check_same_state()
