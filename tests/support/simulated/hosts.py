"""The machines of a generated cluster, and what the test needs of whatever runs their nodes."""

import asyncio
import math
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Protocol

from tests.support.simulated.actors import Actors


@dataclass(eq=False)
class Host:
    """A node's address and directory, which outlive its process."""

    name: str
    ip: str
    port: int
    directory: Path
    node_id: str = ""
    is_running: bool = False
    is_member: bool = False
    """Whether clients may use it: it has joined the cluster, and is not being removed."""
    checkout: str = ""
    """The directory of the earlier version that it runs, or "" for this version."""
    absences: list[list[float]] = field(default_factory=list)
    """From when until when it was stopped, being removed or hit by a fault, including the time to recover."""

    def was_absent(self, from_s: float, until_s: float = math.inf) -> bool:
        """Return whether an absence overlaps the given period."""
        return any(start_s <= until_s and from_s <= end_s for start_s, end_s in self.absences)


class Platform(Protocol):
    """Runs nodes, in this process or as real processes. The methods that wait are called by actors."""

    actors: Actors
    loop: asyncio.AbstractEventLoop
    clock_step_ms: int
    """The least that the wall clock is moved by."""

    def run_until(self, is_done: Callable[[], object]) -> None:
        """Run the event loop until `is_done()`."""

    def assign_address(self, name: str) -> tuple[str, int]:
        """Return a new address for the host `name`."""

    def start(self, host: Host, options: list[str]) -> None:
        """Start a node with the command-line `options`, and wait until it listens."""

    def send_signal(self, host: Host, number: int) -> None:
        """Send SIGTERM, SIGKILL, SIGSTOP or SIGCONT."""

    def has_exited(self, host: Host) -> bool:
        """Return whether the node's process has ended."""

    def set_wall_clock(self, now_ms: int, run_on_all_nodes: Callable[..., None]) -> None:
        """Move the frozen wall clock of all nodes, including those that start later."""

    def delay_data_links(self, delay_ms: int, *, only_new: bool) -> None:
        """Slow down replication and migration, or only their links that are opened from now on."""

    def read_log(self) -> list[str]:
        """Return what the nodes have logged."""

    def close(self) -> None:
        """End all nodes."""
