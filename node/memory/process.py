"""Query the operating system for this process's memory use. Performs I/O: /proc and system calls.

On Linux, psutil would add 1.5 MB to every node, and would fail while the node has no free file descriptor.
"""

from __future__ import annotations

import ctypes
import mmap
import os
import sys
from contextlib import suppress
from functools import cache

from hashslot.node.base.files import open_descriptor

_library = ctypes.CDLL(None) if os.name == "posix" else None


def read_resident_bytes() -> int:
    """Return the resident set size, or its peak on a Linux without /proc."""
    if sys.platform != "linux":
        import psutil

        return int(psutil.Process().memory_info().rss)
    try:
        return int(os.pread(_open_statm(os.getpid()), 128, 0).split()[1]) * mmap.PAGESIZE
    except (OSError, ValueError, IndexError):
        import resource

        return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * 1024


@cache
def _open_statm(pid: int) -> int:
    """Return a descriptor of the memory statistics of this process, whose ID is `pid`. Opening costs more than reading."""
    return open_descriptor("/proc/self/statm", os.O_RDONLY)


def read_total_memory_bytes() -> int:
    """Return the machine's physical memory."""
    if sys.platform != "linux":
        import psutil

        return int(psutil.virtual_memory().total)
    return mmap.PAGESIZE * os.sysconf("SC_PHYS_PAGES")


def trim_heap() -> None:
    """Ask the C library to return free heap memory to the OS. Has an effect only with glibc."""
    with suppress(OSError, AttributeError, TypeError):
        _library.malloc_trim(0)  # type: ignore[union-attr]
