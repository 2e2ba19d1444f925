"""Describes this machine, and records the CPU use of a run. Performs I/O: reads /proc, and polls the nodes."""

import asyncio
import platform
import time
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

from hashslot.client.asynchronous import AsyncConnection, NoReplyError
from hashslot.client.options import ConnectOptions
from hashslot.client.replies import Address, NodeReplyError, parse_info_fields
from hashslot.experiments.metrics import CpuTimeline, CpuUse
from hashslot.health.observed import parse_cpu_s
from hashslot.local.remote_control.server_programs import HASHSLOT, ServerProgram
from hashslot.node.base.cpu_affinity import count_usable_cpus
from hashslot.node.base.version import HASHSLOT_VERSION
from hashslot.node.native.choice import ENGINE

_SAMPLE_INTERVAL_S = 0.25
_POLL_TIMEOUT_S = 5.0


class CpuRecorder:
    """Adds the CPU time of this thread, of this machine and of some nodes to a `CpuUse`."""

    def __init__(self, use: CpuUse, addresses: Iterable[Address], access: ConnectOptions) -> None:
        """Prepare to add samples to `use`, for the nodes at `addresses`."""
        self._use = use
        self._nodes = [(CpuTimeline(), AsyncConnection(address, access)) for address in addresses]
        use.nodes += [timeline for timeline, _ in self._nodes]

    def _list_samplers(self) -> list[Callable[[], Awaitable[None]]]:
        """Return a function for each source of samples."""
        return [self._sample_local_use, *(partial(_sample_node_use, *node) for node in self._nodes)]

    async def sample(self) -> None:
        """Take one sample of each source."""
        await asyncio.gather(*(sampler() for sampler in self._list_samplers()))

    async def run(self) -> None:
        """Take samples until cancelled. A node that does not reply delays only its own."""

        async def repeat(sampler: Callable[[], Awaitable[None]]) -> None:
            """Call `sampler` regularly."""
            while True:
                await sampler()
                await asyncio.sleep(_SAMPLE_INTERVAL_S)

        async with asyncio.TaskGroup() as tasks:
            for sampler in self._list_samplers():
                tasks.create_task(repeat(sampler))

    async def _sample_local_use(self) -> None:
        """Sample the CPU time of this thread, which runs the load generator, and of all programs."""
        now_s = time.monotonic()
        busy, idle = _read_cpu_ticks()
        self._use.generator.add(now_s, time.thread_time())
        self._use.busy_ticks.add(now_s, busy)
        self._use.all_ticks.add(now_s, busy + idle)

    def close(self) -> None:
        """Close the connections."""
        for _, connection in self._nodes:
            connection.close()


async def _sample_node_use(timeline: CpuTimeline, connection: AsyncConnection) -> None:
    """Add the CPU time that the node of `connection` reports to `timeline`, if it replies."""
    with suppress(NoReplyError, NodeReplyError):
        fields = parse_info_fields(await connection.execute([("INFO", "cpu")], _POLL_TIMEOUT_S))
        timeline.add(time.monotonic(), parse_cpu_s(fields))


def _read_cpu_ticks() -> tuple[int, int]:
    """Return the busy and the idle time of all cores since the system started, or zeros if they are unknown."""
    try:
        user, nice, system, idle, iowait, irq, softirq, steal = map(int, Path("/proc/stat").read_bytes().split()[1:9])
    except OSError, ValueError:
        return 0, 0
    return user + nice + system + irq + softirq + steal, idle + iowait


def collect_metadata(server: ServerProgram) -> dict[str, Any]:
    """Return the versions and the machine of a run on `server`."""
    system = f"{platform.system()} {platform.release()} {platform.machine()}"
    return {
        "server_version": f"{server} ({ENGINE} engine)" if server is HASHSLOT else str(server),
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
