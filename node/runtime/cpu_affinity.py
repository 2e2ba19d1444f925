"""Applies `server_cpulist`, the CPUs that the node may run on. Performs I/O: a system call."""

from __future__ import annotations

import logging
import os
import re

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
