"""What the system says of this process's memory. I/O."""

from __future__ import annotations

import ctypes
import os
import sys
from contextlib import suppress

try:
    import resource
except ImportError:  # Windows
    resource = None  # type: ignore[assignment]


_library = ctypes.CDLL(None) if os.name == "posix" else None


def read_resident_bytes() -> int:
    """Memory that this process has in RAM; its peak where the system does not tell."""
    if sys.platform == "darwin":
        return _read_resident_bytes_on_macos() or read_peak_resident_bytes()
    try:
        with open("/proc/self/statm", "rb", buffering=0) as file:
            return int(file.read().split()[1]) * os.sysconf("SC_PAGE_SIZE")
    except (OSError, ValueError, IndexError, AttributeError):
        return read_peak_resident_bytes()


def _read_resident_bytes_on_macos() -> int:
    """The second number of `struct proc_taskinfo` in sys/proc_info.h; 0 when it can not be had."""
    facts = (ctypes.c_uint64 * 12)()
    try:
        size = _library.proc_pidinfo(os.getpid(), 4, ctypes.c_uint64(0), facts, ctypes.sizeof(facts))  # type: ignore[union-attr]
    except AttributeError:
        return 0
    return int(facts[1]) if size == ctypes.sizeof(facts) else 0


def read_peak_resident_bytes() -> int:
    """The most memory this process ever had in RAM; 0 where the system does not tell."""
    if resource is None:
        return 0
    peak = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
    return int(peak if sys.platform == "darwin" else peak * 1024)


def read_total_memory_bytes() -> int:
    """The machine's memory; 0 where the system does not tell."""
    try:
        return os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES")
    except (ValueError, OSError, AttributeError):
        return 0


def trim_heap() -> None:
    """Let the C library return to the system what lies free in its heap. Only glibc can be asked to."""
    with suppress(OSError, AttributeError, TypeError):
        _library.malloc_trim(0)  # type: ignore[union-attr]


STARTUP_BYTES = read_resident_bytes()
"""What the process had in RAM before it held any data."""
