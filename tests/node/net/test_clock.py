"""A node reads the time only through `node/net/clock.py`, where the simulated platform replaces it."""

import re
from pathlib import Path

import hashslot.node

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
