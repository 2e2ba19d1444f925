"""`server_cpulist`: the processors that the node may use. I/O."""

from __future__ import annotations

import logging
import os
import re

log = logging.getLogger("hashslot")

_CPU_RANGE = re.compile(r"(\d{1,4})(?:-(\d{1,4})(?::(\d{1,4}))?)?")


def parse_cpu_list(text: str) -> set[int]:
    """The processors of a list as taskset takes it: `0,2-7:2` is 0, 2, 4 and 6. ValueError for anything else."""
    found: set[int] = set()
    for part in text.split(","):
        match = _CPU_RANGE.fullmatch(part.strip())
        if not match or match[3] == "0":
            raise ValueError(f"{part!r} is neither a processor nor a range of them")
        first = int(match[1])
        found.update(range(first, int(match[2] or first) + 1, int(match[3] or 1)))
    return found


def set_cpu_affinity(text: str) -> None:
    """Use these processors only. What can not be is logged, as in Redis."""
    if not text:
        return
    try:
        os.sched_setaffinity(0, parse_cpu_list(text))
    except (ValueError, OSError, AttributeError) as error:  # AttributeError: macOS and Windows have none of it.
        log.warning("server_cpulist %s has no effect: %s", text, error)
