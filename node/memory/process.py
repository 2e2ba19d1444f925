"""Query the operating system for this process's memory use. Performs I/O: /proc and system calls."""

import ctypes
import mmap
import os
import sys
from contextlib import suppress
from functools import cache

from hashslot.node.base.files import open_descriptor

try:
    import resource
except ImportError:  # Windows
    resource = None  # type: ignore[assignment]


_library = ctypes.CDLL(None) if os.name == "posix" else None


def read_resident_bytes() -> int:
    """Return the resident set size, or its peak on systems that do not report the current value."""
    if sys.platform == "darwin":
        return _read_resident_bytes_on_macos() or read_peak_resident_bytes()
    if sys.platform == "win32":
        return _read_working_set_on_windows()[0]
    try:
        return int(os.pread(_open_statm(os.getpid()), 128, 0).split()[1]) * mmap.PAGESIZE
    except OSError, ValueError, IndexError, AttributeError:
        return read_peak_resident_bytes()


@cache
def _open_statm(pid: int) -> int:
    """Return a descriptor of the memory statistics of this process, whose ID is `pid`. Opening costs more than reading."""
    return open_descriptor("/proc/self/statm", os.O_RDONLY)


def _read_resident_bytes_on_macos() -> int:
    """Return the resident set size from `struct proc_taskinfo` (sys/proc_info.h), or 0 if it is unavailable."""
    task_info = (ctypes.c_uint64 * 12)()
    try:
        size = _library.proc_pidinfo(os.getpid(), 4, ctypes.c_uint64(0), task_info, ctypes.sizeof(task_info))  # type: ignore[union-attr]
    except AttributeError:
        return 0
    return int(task_info[1]) if size == ctypes.sizeof(task_info) else 0


if sys.platform == "win32":

    def _read_working_set_on_windows() -> tuple[int, int]:
        """Return the current and the peak working set size from PROCESS_MEMORY_COUNTERS, or zeros on failure."""
        # Two 32-bit fields, then eight sizes.
        counters = (ctypes.c_size_t * (8 + 8 // ctypes.sizeof(ctypes.c_size_t)))()
        this_process = ctypes.c_void_p(-1)
        ctypes.windll.kernel32.K32GetProcessMemoryInfo(this_process, counters, ctypes.sizeof(counters))
        return counters[-7], counters[-8]

    def _read_total_memory_on_windows() -> int:
        """Return the machine's physical memory from MEMORYSTATUSEX, or 0 on failure."""
        status = (ctypes.c_uint64 * 8)(64)  # It starts with its own size and the load, as two 32-bit fields.
        ctypes.windll.kernel32.GlobalMemoryStatusEx(status)
        return status[1]


def read_peak_resident_bytes() -> int:
    """Return the peak resident set size, or 0 if it is unavailable."""
    if sys.platform == "win32":
        return _read_working_set_on_windows()[1]
    if resource is None:
        return 0
    peak = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
    return int(peak if sys.platform == "darwin" else peak * 1024)


def read_total_memory_bytes() -> int:
    """Return the machine's physical memory, or 0 if it is unavailable."""
    if sys.platform == "win32":
        return _read_total_memory_on_windows()
    try:
        return os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES")
    except ValueError, OSError, AttributeError:
        return 0


def trim_heap() -> None:
    """Ask the C library to return free heap memory to the OS. Has an effect only with glibc."""
    with suppress(OSError, AttributeError, TypeError):
        _library.malloc_trim(0)  # type: ignore[union-attr]
