"""A node reads the time only through `node/net/clock.py`, where the simulated platform replaces it."""

import re
import sys
import time
from contextlib import ExitStack
from importlib.util import module_from_spec
from pathlib import Path

import pytest

import hashslot.node
from hashslot.node.net import clock

_DIRECT_READ = re.compile(
    r"^from time import|\btime\.(time|monotonic|perf_counter|thread_time|process_time|clock_gettime)(_ns)?\b"
    r"|net\.clock import .*(_ns|_NS|awake_s)\b",
    re.MULTILINE,
)
EXCEPTIONS = {
    "collector.py": "It times the garbage collector of the whole process.",
    "storage.py": "It derives the machine's boot ID.",
    "tls.py": "OpenSSL judges certificates by the real time.",
}


def test_no_other_module_reads_or_binds_a_clock():
    paths = Path(hashslot.node.__file__).parent.rglob("*.py")
    readers = [path.name for path in paths if _DIRECT_READ.search(path.read_text(encoding="utf-8"))]
    assert sorted(readers) == sorted(["clock.py", *EXCEPTIONS])


@pytest.mark.parametrize("is_imported_first", [True, False])
def test_freezegun_does_not_stop_the_ticks_on_a_system_without_posix_clocks(monkeypatch, is_imported_first):
    freezegun, copy = pytest.importorskip("freezegun"), module_from_spec(clock.__spec__)
    monkeypatch.setitem(sys.modules, f"windows_clock_{is_imported_first}", copy)
    for name in ("CLOCK_BOOTTIME", "CLOCK_MONOTONIC"):
        monkeypatch.delattr(time, name, raising=False)
    before_ns = time.monotonic_ns()
    with ExitStack() as stack:
        steps = [
            lambda: clock.__spec__.loader.exec_module(copy),
            # freezegun reads every attribute of every module, and one of testcontainers' connects to Docker.
            lambda: stack.enter_context(freezegun.freeze_time("2020-01-01", ignore=["testcontainers"])),
        ]
        for step in steps if is_imported_first else reversed(steps):
            step()
        read_ns = copy.ticks_ns()
    assert copy.CLOCK is None and before_ns <= read_ns <= time.monotonic_ns()
