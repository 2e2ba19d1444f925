"""Fuzz RESTORE with damaged payloads that have valid checksums.

The result must be an error reply or a usable value, never a crash or unbounded memory use. HASHSLOT_FUZZ_SECONDS sets
the duration (40 by default, shared by both tests), and HASHSLOT_FUZZ_SEED the seed:

    HASHSLOT_FUZZ_SECONDS=3600 python -m pytest tests/node/persistence/test_restore_fuzz.py --timeout 0

In process, each restored value is then read and written, and a failure prints the payload. The payloads are also sent
to a running node, whose memory is monitored.
"""

import os
import random
import re
import time
from collections import Counter
from pathlib import Path

import pytest

from hashslot.node.protocol import resp
from tests.support.generators.dump_payloads import payloads
from tests.support.generators.restore_requests import (
    USES,
    make_restore_request,
    requests_for_type,
)
from tests.support.harness import Harness
from tests.support.oracle.replies import RawConnection
from tests.support.processes.servers import start
from tests.support.seeds import FUZZ_SEED

SECONDS = float(os.environ.get("HASHSLOT_FUZZ_SECONDS", "40"))
CASE_CPU_SECONDS_MAX = 5.0
"""Far more than a damaged payload of a few kilobytes should take."""
GROWTH_BYTES_MAX = 300 * 1024 * 1024
"""The limit on the growth of the node's peak memory. A payload may expand many times over, but not to gigabytes."""
REFUSALS = (b"ERR Bad data format", b"ERR DUMP payload version or checksum are wrong")


def test_damaged_payloads_are_rejected_or_usable() -> None:
    bodies = payloads()
    node = Harness()
    seen: Counter[str] = Counter()
    deadline = time.monotonic() + SECONDS * 0.6
    while time.monotonic() < deadline:
        case = sum(seen.values())
        request = make_restore_request(random.Random(f"{FUZZ_SEED} {case}"), bodies)
        story = f"HASHSLOT_FUZZ_SEED={FUZZ_SEED}, case {case}: {request[3]!r}"
        began = time.process_time()
        try:
            seen[_run_case(node, request)] += 1
        except Exception as error:
            raise AssertionError(story) from error
        assert time.process_time() - began < CASE_CPU_SECONDS_MAX, f"slow: {story}"
    print(f"HASHSLOT_FUZZ_SEED={FUZZ_SEED}: {sum(seen.values())} payloads: {dict(seen)}")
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
    rng = random.Random(f"{FUZZ_SEED} node")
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
                assert b"internal error" not in repr(reply).encode(), f"HASHSLOT_FUZZ_SEED={FUZZ_SEED}: {use}: {reply}"
            cases += len(sent)
        grown = _peak_bytes(node.process.pid) - before
        wire.close()
        assert node.client.ping()
        assert "Traceback" not in node.log_text()
    print(f"HASHSLOT_FUZZ_SEED={FUZZ_SEED}: {cases} payloads to a node, its peak has grown by {grown >> 20} MiB")
    assert cases > 100
    assert grown < GROWTH_BYTES_MAX, f"HASHSLOT_FUZZ_SEED={FUZZ_SEED}: the node's peak has grown by {grown >> 20} MiB"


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
