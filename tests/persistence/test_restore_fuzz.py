"""Fuzz RESTORE with damaged payloads that have valid checksums.

The result must be an error reply or a usable value, never a crash or unbounded memory use. HASHSLOT_FUZZ_SECONDS sets
the duration (40 by default, shared by both tests), and HASHSLOT_FUZZ_SEED the seed:

    HASHSLOT_FUZZ_SECONDS=3600 python -m pytest tests/persistence/test_restore_fuzz.py --timeout 0

In process, each restored value is then read and written, and a failure prints the payload. The payloads are also sent
to a running node, whose memory is monitored.
"""

from __future__ import annotations

import os
import random
import re
import time
from collections import Counter
from pathlib import Path

import pytest

from hashslot.node.engine import resp
from tests.commands.harness import Harness
from tests.oracle.replies import RawConnection
from tests.persistence.payloads import payloads
from tests.persistence.samples import seal
from tests.servers import start

SECONDS = float(os.environ.get("HASHSLOT_FUZZ_SECONDS", "40"))
SEED = int(os.environ.get("HASHSLOT_FUZZ_SEED") or random.SystemRandom().randrange(1 << 32))
CASE_SECONDS_MAX = 5.0
"""Far longer than a damaged payload of a few kilobytes should take, even on a busy machine."""
GROWTH_BYTES_MAX = 300 * 1024 * 1024
"""The limit on the growth of the node's peak memory. A payload may expand many times over, but not to gigabytes."""
REFUSALS = (b"ERR Bad data format", b"ERR DUMP payload version or checksum are wrong")

USES: dict[str, list[list[object]]] = {
    "string": [["GET", "k"], ["GETRANGE", "k", -9, -1], ["INCR", "k"], ["APPEND", "k", "x"], ["SETRANGE", "k", 3, "y"]],
    "list": [
        ["LRANGE", "k", 0, -1], ["LPUSH", "k", "a"], ["RPUSH", "k", "b"], ["LINDEX", "k", -2], ["LSET", "k", 0, "c"],
        ["LINSERT", "k", "BEFORE", "b", "d"], ["LREM", "k", 0, "c"], ["LPOP", "k", 2], ["LTRIM", "k", 0, 3],
    ],
    "set": [
        ["SMEMBERS", "k"], ["SADD", "k", 1, "a"], ["SREM", "k", 1], ["SRANDMEMBER", "k", -3], ["SSCAN", "k", 0],
        ["SUNIONSTORE", "other", "k"], ["SPOP", "k"],
    ],
    "zset": [
        ["ZRANGE", "k", 0, -1, "WITHSCORES"], ["ZADD", "k", 1, "a"], ["ZRANGE", "k", "-inf", "(5", "BYSCORE"],
        ["ZRANK", "k", "a"], ["ZUNIONSTORE", "other", 1, "k"], ["ZREM", "k", "a"], ["ZPOPMIN", "k"], ["ZPOPMAX", "k"],
    ],
    "hash": [
        ["HGETALL", "k"],
        ["HPTTL", "k", "FIELDS", 1, "a"], ["HSET", "k", "a", 1],
        ["HINCRBY", "k", "a", 1], ["HSCAN", "k", 0], ["HRANDFIELD", "k", -3],
        ["HDEL", "k", "a"],
    ],
    "stream": [
        ["XRANGE", "k", "-", "+"], ["XREVRANGE", "k", "+", "-", "COUNT", 3], ["XINFO", "STREAM", "k", "FULL"],
        ["XADD", "k", "*", "a", 1], ["XREADGROUP", "GROUP", "g", "ann", "STREAMS", "k", ">"], ["XPENDING", "k", "g"],
        ["XREADGROUP", "GROUP", "g", "ann", "STREAMS", "k", 0], ["XAUTOCLAIM", "k", "g", "bob", 0, 0],
        ["XDEL", "k", "1-1", "2-1"], ["XTRIM", "k", "MAXLEN", 1], ["XGROUP", "DESTROY", "k", "g"],
    ],
    "array": [
        ["ARSCAN", "k", 0, 9], ["ARINSERT", "k", 1], ["ARRING", "k", 3, 1, 2], ["AROP", "k", 0, 9, "SUM"],
        ["ARINFO", "k", "FULL"], ["ARDELRANGE", "k", 0, 2], ["ARLASTITEMS", "k", 3],
    ],
    "ReJSON-RL": [
        ["JSON.GET", "k"], ["JSON.TYPE", "k", "$"], ["JSON.OBJKEYS", "k", "$..*"], ["JSON.NUMINCRBY", "k", "$..d", 1],
        ["JSON.ARRLEN", "k", "$..a"], ["JSON.SET", "k", "$.x", "1"], ["JSON.DEL", "k", "$..b"], ["JSON.CLEAR", "k"],
    ],
    "MBbloom--": [["BF.ADD", "k", "x"], ["BF.EXISTS", "k", "y"], ["BF.INFO", "k"], ["BF.CARD", "k"]],
    "MBbloomCF": [["CF.ADD", "k", "x"], ["CF.EXISTS", "k", "y"], ["CF.INFO", "k"], ["CF.DEL", "k", "x"]],
    "CMSk-TYPE": [["CMS.INCRBY", "k", "x", 1], ["CMS.QUERY", "k", "y"], ["CMS.INFO", "k"]],
    "TopK-TYPE": [["TOPK.ADD", "k", "x"], ["TOPK.LIST", "k"], ["TOPK.INFO", "k"]],
    "vectorset": [
        ["VSIM", "k", "VALUES", 2, 1, 1, "FILTER", ".a == 1"], ["VADD", "k", "VALUES", 2, 1, 3, "new"], ["VDIM", "k"],
        ["VLINKS", "k", "a", "WITHSCORES"], ["VREM", "k", "a"], ["VREM", "k", "b"], ["VRANDMEMBER", "k", -3],
        ["VEMB", "k", "c"],
    ],
    "TDIS-TYPE": [["TDIGEST.ADD", "k", 1], ["TDIGEST.QUANTILE", "k", 0.5], ["TDIGEST.INFO", "k"]],
}  # fmt: skip
_AFTER: list[list[object]] = [
    ["OBJECT", "ENCODING", "k"], ["MEMORY", "USAGE", "k"], ["DUMP", "k"], ["COPY", "k", "copy", "REPLACE"],
    ["SORT", "k", "ALPHA"], ["TYPE", "k"], ["DEL", "k", "copy", "other"],
]  # fmt: skip


_LENGTHS = [
    b"\x00", b"\x01", b"\x3f", b"\x7f\xff", b"\x80\xff\xff\xff\xff", b"\x81" + b"\xff" * 8, b"\x80\x20\x00\x00\x00",
    b"\x81\x7f" + b"\xff" * 7, b"\xc0\x05", b"\xc2\xff\xff\xff\x7f", b"\xc3\x05\x80\x20\x00\x00\x00", b"\xc4", b"\xff",
    b"\xc3\x04\x80\x1f\xff\xff\xff\x00a\xe0\xff\x00",
]  # fmt: skip
"""Encoded RDB lengths: small, at boundaries, absurd, and compressed strings that claim a huge size."""

_NUMBERS = [0, 1, 127, 128, 255, 0xFFFF, 0x7FFFFFFF, 0xFFFFFFFF]


def make_damaged_payload(rng: random.Random, bodies: list[bytes]) -> bytes:
    """Return one of `bodies` with a few mutations, or occasionally random bytes, with a valid footer."""
    if rng.random() < 0.02:
        return seal(rng.randbytes(rng.randrange(1, 60)))
    body = bytearray(rng.choice(bodies))
    for _ in range(rng.choice((1, 1, 1, 2, 4))):
        at = rng.randrange(min(len(body), rng.choice((8, 40, 1 << 20))))
        how = rng.randrange(9)
        if how == 0:
            body[at] = rng.randrange(256)
        elif how == 1:
            body[at] ^= 1 << rng.randrange(8)
        elif how == 2:
            body[at : at + rng.randrange(1, 6)] = rng.choice(_LENGTHS)
        elif how == 3:
            body[at:at] = rng.choice(_LENGTHS)
        elif how == 4:
            del body[at : at + rng.choice((1, 2, 9, 1000))]
        elif how == 5:
            other = rng.choice(bodies)
            start = rng.randrange(len(other))
            body[at:at] = other[start : start + rng.randrange(1, 50)]
        elif how == 6:
            size = rng.choice((2, 4))
            body[at : at + size] = (rng.choice(_NUMBERS) & ((1 << size * 8) - 1)).to_bytes(size, "little")
        elif how == 7:
            body[0] = rng.randrange(32)
        else:
            body[at : at + 4] = body[at : at + 8]
        if not body:
            body = bytearray(b"\0")
    return seal(bytes(body), rng.choice((6, 9, 10, 11, 12, 80)))


def requests_for_type(kind: str) -> list[list[object]]:
    """Return requests that read and modify a value of type `kind` at the key k."""
    return USES.get(kind, []) + _AFTER


def make_restore_request(rng: random.Random, bodies: list[bytes]) -> list[object]:
    """Return a RESTORE request with a damaged copy of one of `bodies`."""
    options: list[object] = rng.choice(([], [], ["IDLETIME", 5], ["FREQ", 7]))
    return ["RESTORE", "k", rng.choice((0, 0, 100000)), make_damaged_payload(rng, bodies), "REPLACE", *options]


def test_damaged_payloads_are_rejected_or_usable() -> None:
    bodies = payloads()
    node = Harness()
    seen: Counter[str] = Counter()
    deadline = time.monotonic() + SECONDS * 0.6
    while time.monotonic() < deadline:
        case = sum(seen.values())
        request = make_restore_request(random.Random(f"{SEED} {case}"), bodies)
        story = f"HASHSLOT_FUZZ_SEED={SEED}, case {case}: {request[3]!r}"
        began = time.monotonic()
        try:
            seen[_run_case(node, request)] += 1
        except Exception as error:
            raise AssertionError(story) from error
        assert time.monotonic() - began < CASE_SECONDS_MAX, f"slow: {story}"
    print(f"HASHSLOT_FUZZ_SEED={SEED}: {sum(seen.values())} payloads: {dict(seen)}")
    assert seen["refused"] > 100 and len(seen) > 6, f"what is it that is tested? {seen}"


def _run_case(node: Harness, request: list[object]) -> str:
    """Run one RESTORE and use its value. Return "refused", or the type that was restored."""
    reply = node.wire(*request)
    if reply != b"+OK\r\n":
        assert reply[1:].startswith(REFUSALS), reply
        return "refused"
    kind = node.run("TYPE", "k")
    name = str(kind) if not isinstance(kind, bytes) else kind.decode()
    for use in requests_for_type(name):
        node.wire(*use)
    assert node.wire("EXISTS", "k") == b":0\r\n"
    return name


@pytest.mark.real
def test_running_node_survives_damaged_payloads_with_bounded_memory(tmp_path: Path) -> None:
    bodies = payloads()
    rng = random.Random(f"{SEED} node")
    cases = 0
    with start("hashslot", tmp_path) as node:
        wire = RawConnection(node.port)
        before = _peak_bytes(node.process.pid)
        deadline = time.monotonic() + SECONDS * 0.3
        while time.monotonic() < deadline:
            sent = [make_restore_request(rng, bodies) for _ in range(20)]
            uses = [use for restore in sent for use in (restore, *requests_for_type(rng.choice(list(USES))))]
            wire.socket.sendall(b"".join(resp.encode_request([_bytes(arg) for arg in use]) for use in uses))
            for use in uses:
                reply = wire.read()
                assert b"internal error" not in repr(reply).encode(), f"HASHSLOT_FUZZ_SEED={SEED}: {use}: {reply}"
            cases += len(sent)
        grown = _peak_bytes(node.process.pid) - before
        wire.close()
        assert node.client.ping()
        assert "Traceback" not in node.log_text()
    print(f"HASHSLOT_FUZZ_SEED={SEED}: {cases} payloads to a node, its peak has grown by {grown >> 20} MiB")
    assert cases > 100
    assert grown < GROWTH_BYTES_MAX, f"HASHSLOT_FUZZ_SEED={SEED}: the node's peak has grown by {grown >> 20} MiB"


def _bytes(arg: object) -> bytes:
    return arg if isinstance(arg, bytes) else str(arg).encode()


def _peak_bytes(pid: int) -> int:
    """Return the peak memory of a process on Linux, and its current memory elsewhere."""
    status = Path(f"/proc/{pid}/status")
    if not status.exists():
        import psutil

        return int(psutil.Process(pid).memory_info().rss)
    found = re.search(r"VmHWM:\s+(\d+) kB", status.read_text())
    assert found is not None
    return int(found[1]) * 1024
