"""Describes this machine, and measures how busy it is. Performs I/O: reads /proc."""

from __future__ import annotations

import platform
from pathlib import Path
from typing import Any

from hashslot.local.remote_control.server_programs import ServerProgram
from hashslot.node.base.cpu_affinity import count_usable_cpus
from hashslot.node.base.version import HASHSLOT_VERSION
from hashslot.node.native.choice import ENGINE


class MachineLoadMeter:
    """Measures the CPU use of all programs from its creation on."""

    def __init__(self) -> None:
        """Begin the measurement."""
        self._busy, self._idle = _read_cpu_ticks()

    def measure_busy_share(self) -> float:
        """Return the share of the time in which the cores were not idle, or 0 on a system other than Linux."""
        busy, idle = _read_cpu_ticks()
        busy -= self._busy
        idle -= self._idle
        return busy / max(1, busy + idle)


def _read_cpu_ticks() -> tuple[int, int]:
    """Return the busy and the idle time of all cores since the system started, or zeros if they are unknown."""
    try:
        user, nice, system, idle, iowait, irq, softirq, steal = map(int, Path("/proc/stat").read_bytes().split()[1:9])
    except (OSError, ValueError):
        return 0, 0
    return user + nice + system + irq + softirq + steal, idle + iowait


def collect_metadata(server: ServerProgram) -> dict[str, Any]:
    """Return the versions and the machine of a run on `server`."""
    system = f"{platform.system()} {platform.release()} {platform.machine()}"
    return {
        "server_version": f"{server} ({ENGINE} engine)" if server.is_hashslot else str(server),
        "hashslot_version": HASHSLOT_VERSION,
        "machine": ", ".join(filter(None, [_read_cpu_model(), system, f"Python {platform.python_version()}"])),
        "cores": count_usable_cpus(),
    }


def _read_cpu_model() -> str:
    """Return the name of the processor, or "" if the system does not reveal it."""
    try:
        lines = Path("/proc/cpuinfo").read_text(encoding="utf-8", errors="replace").splitlines()
    except OSError:
        return platform.processor()
    return next((line.partition(":")[2].strip() for line in lines if line.startswith("model name")), "")
