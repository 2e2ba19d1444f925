"""Extreme numbers get the same reply from a compiled handler as from the interpreted one, whose integers cannot wrap."""

import re
from collections.abc import Iterator

import pytest

from hashslot.node.protocol.resp import encode_request
from tests.node.native.engine_pair import engine_pair
from tests.support.engines.random_scripts import Script
from tests.support.generators.command_rows import CORE_ROWS, MODULE_ROWS
from tests.support.generators.row_format import Row, RowRun

pytest.importorskip("hashslot.node.native.core", reason="the native engine is not compiled here")

_LIMITS = (2**63, 2**64, 2**62, 2**63 // 1000)
EXTREMES = [
    *(str(sign * limit + offset) for limit in _LIMITS for sign in (1, -1) for offset in (-1, 0, 1)),
    *("0", "-1", "-0", "-2147483649", "inf", "-inf", "nan", "1e308", "5e-324"),
]
"""As a size, each of these is either refused or small."""
_NUMBER = re.compile(r"\(?-?\d+(\.\d+)?")
_NOT_FOR_DATA = re.compile(
    r"<sha>|<dump>|CLIENT|CONFIG|HELLO|INFO|SELECT|WAIT|SCAN|MEMORY|SLOWLOG|LATENCY|FCALL|EVAL|COMMAND"
)
_RANDOM = re.compile(r"RAND|SPOP|^V|TOPK|KEYS")


def iter_scripts(row: Row) -> Iterator[Script]:
    """Yield a script for each number in `row`, which sends the request with each of `EXTREMES` in its place."""
    setup = [encode_request(line.encode().split()) for line in RowRun(row).list_setup()]
    for request in RowRun(row).list_requests():
        numbers = [index for index, arg in enumerate(request) if _NUMBER.fullmatch(arg)]
        for index in numbers[:4]:
            script: Script = [("standalone", 1 << 20, []), ("replica", 0, [])]
            for extreme in EXTREMES:
                changed = encode_request([arg.encode() for arg in (*request[:index], extreme, *request[index + 1 :])])
                # A transaction does not block, and runs the request twice so that a sum overflows.
                script.append(("send", 0, [b"FLUSHALL\r\n", *setup, b"MULTI\r\n", changed, changed, b"EXEC\r\n"]))
            yield [*script, ("end", 0, [])]


@pytest.mark.real
def test_each_number_of_each_command_may_be_extreme() -> None:
    rows = [row for row in (CORE_ROWS | MODULE_ROWS).values() if not _NOT_FOR_DATA.search(row.text)]
    failures, count = [], 0
    with engine_pair() as engines:
        for row in rows:
            for script in iter_scripts(row):
                count += 1
                plain, native = engines.play(script)
                if plain[1] or native[1] or (plain != native and not _RANDOM.search(row.text)):
                    failures.append(f"{row.text[:80]}\n{engines.describe_failure(script)[-1500:]}")
    assert count > 200
    assert not failures, "\n\n".join(failures)
