"""Names for where a node's data is stored, from which a restarted node learns whether it has lost any. Performs I/O.

A cluster node saves the name in nodes.conf. An AOF that is written but not fsynced survives the end of the process and
not that of the operating system, so its name includes the identity of the current boot.
"""

import sys
import time
from functools import cache
from pathlib import Path

FSYNCED_AOF = "aof-fsynced"
"""Everything that the node has acknowledged is in the AOF, and fsynced."""

_BOOT_ID_PATH = Path("/proc/sys/kernel/random/boot_id")
_BOOT_TIME_STEP_S = 10


@cache
def get_written_aof_storage() -> str:
    """Return the label "aof-BOOT_ID", which stands for an AOF that has been written but perhaps not fsynced.

    Such an AOF has all acknowledged writes until the machine reboots, which changes the label. Outside Linux and macOS, the
    boot time serves as the ID. A change of the wall clock may then look like a reboot, which errs on the safe side.
    """
    try:
        boot = _BOOT_ID_PATH.read_text(encoding="ascii").strip()
    except OSError:
        boot = _read_macos_boot_id() or str(int(time.time() - time.monotonic()) // _BOOT_TIME_STEP_S)
    return f"aof-{boot}"


def _read_macos_boot_id() -> str:
    """Return `kern.bootsessionuuid`, or "" if the system lacks it. The monotonic clock of macOS stops during sleep."""
    if sys.platform != "darwin":
        return ""
    import ctypes

    value = ctypes.create_string_buffer(64)
    size = ctypes.c_size_t(len(value))
    try:
        status = ctypes.CDLL(None).sysctlbyname(b"kern.bootsessionuuid", value, ctypes.byref(size), None, ctypes.c_size_t(0))
    except AttributeError, OSError:
        return ""
    return "" if status else value.value.decode("ascii")


def get_rdb_storage(offset: int) -> str:
    """Return the label "rdb-OFFSET", which stands for an RDB file saved at shutdown at the replication `offset`."""
    return f"rdb-{offset}"
