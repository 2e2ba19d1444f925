"""Sets and counts the CPUs that this process may use. Performs I/O: system calls and cgroup files.

The build hook runs this file before hashslot is installed, so it may import only the standard library.
"""

import logging
import math
import os
import re
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path, PurePosixPath

log = logging.getLogger("hashslot")

_CPU_RANGE = re.compile(r"(\d{1,4})(?:-(\d{1,4})(?::(\d{1,4}))?)?")


def parse_cpu_list(text: str) -> set[int]:
    """Parse a CPU list in taskset syntax: `0,2-7:2` gives {0, 2, 4, 6}.

    Raises: ValueError if `text` is malformed.
    """
    cpus: set[int] = set()
    for part in text.split(","):
        match = _CPU_RANGE.fullmatch(part.strip())
        if not match or match[3] == "0":
            raise ValueError(f"{part!r} is not a CPU number or range")
        first = int(match[1])
        cpus.update(range(first, int(match[2] or first) + 1, int(match[3] or 1)))
    return cpus


def set_cpu_affinity(text: str) -> None:
    """Restrict the process to the CPU list `text`, unless it is empty. As in Redis, a failure is only logged."""
    if not text:
        return
    try:
        os.sched_setaffinity(0, parse_cpu_list(text))
    except (ValueError, OSError, AttributeError) as error:  # AttributeError: unavailable on macOS and Windows.
        log.warning("server_cpulist %s has no effect: %s", text, error)


def count_usable_cpus(root: Path = Path("/")) -> int:
    """Return how many CPUs this process can keep busy: those of its affinity mask, limited by its cgroups' CPU quotas.

    In a container, `os.cpu_count` returns the host's number. `root` is the directory that contains proc and sys.
    """
    count = len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1
    return min([count, *map(math.ceil, _read_cpu_quotas(root))])


def _read_cpu_quotas(root: Path) -> Iterator[float]:
    """Yield the CPU quota, in CPUs, of each cgroup (version 1 or 2) that has one and contains this process."""
    try:
        memberships = (root / "proc/self/cgroup").read_text(errors="surrogateescape").splitlines()
    except OSError:
        return
    for line in memberships:
        controllers, _, name = line.partition(":")[2].partition(":")
        if controllers and "cpu" not in controllers.split(","):
            continue
        files = ("cpu.cfs_quota_us", "cpu.cfs_period_us") if controllers else ("cpu.max",)
        # The quotas of parents apply too. A container may also see its own cgroup as the root, whatever its name.
        group = PurePosixPath(name.lstrip("/"))
        for ancestor in (group, *group.parents):
            directory = root / "sys/fs/cgroup" / controllers / ancestor
            with suppress(OSError, ValueError):  # "max" means no quota.
                quota_us, period_us = map(int, " ".join((directory / file).read_text() for file in files).split())
                if quota_us > 0 and period_us > 0:
                    yield quota_us / period_us
