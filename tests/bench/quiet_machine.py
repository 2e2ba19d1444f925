"""Check that no other work competes with a measurement."""

import os

import psutil

from tests.bench.errors import BenchError

_MACHINE_PERCENT = 10
"""The most CPU time that the whole machine may use, in percent of one core. It includes the kernel and this process."""
_OTHER_PROGRAMS_PERCENT = 2
"""The same for other programs together. A cluster under a light load stays below the machine's limit, but not this one."""
_INTERVAL_S = 2
_TIMEOUT_S = 60


def read_other_programs() -> dict[str, float]:
    """Return the CPU time in seconds of each other process with its ended children, by name and ID. Omits kernel threads."""
    times_s = {}
    for process in psutil.process_iter(["name", "cmdline", "cpu_times"]):
        times = process.info["cpu_times"]
        if process.pid != os.getpid() and process.info["cmdline"] and times:
            total_s = times.user + times.system + times.children_user + times.children_system
            times_s[f"{process.info['name']} (pid {process.pid})"] = total_s
    return times_s


def wait_until_quiet() -> None:
    """Wait for two seconds in which the machine is nearly idle.

    Raises: BenchError if there are none within a minute.
    """
    for _ in range(_TIMEOUT_S // _INTERVAL_S):
        before_s = read_other_programs()
        machine_percent = sum(psutil.cpu_percent(_INTERVAL_S, percpu=True))
        used_s = {name: total_s - before_s.get(name, 0) for name, total_s in read_other_programs().items()}
        programs_percent = 100 * sum(used_s.values()) / _INTERVAL_S
        if machine_percent <= _MACHINE_PERCENT and programs_percent <= _OTHER_PROGRAMS_PERCENT:
            return
    example = f", such as {max(used_s, key=used_s.__getitem__)}" if any(used_s.values()) else ""
    raise BenchError(f"the machine is busy: stop its other work{example}, and try again")
