"""Runs nodes as real processes, for what needs sockets: the native engine's own I/O, threads, and earlier versions."""

import asyncio
import os
import re
import signal
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

from hashslot.node.rehearse.rehearse_dir import RehearseDirectory
from hashslot.node.state.adjustable_clock import ClockState
from tests.support.engines.fake_time import START_MS
from tests.support.processes.forked import ForkedProcess, fork
from tests.support.processes.ports import free_port, is_listening
from tests.support.simulated.actors import Actors, Finding
from tests.support.simulated.hosts import Host
from tests.system.generated.connection import PATIENCE_S

_INTERNAL_ERROR = re.compile(r"Internal error|Traceback|Fatal")


class ProcessPlatform:
    """Implements `Platform`. The nodes' wall clocks are frozen, and moved with REHEARSE."""

    clock_step_ms = 60

    def __init__(self, directory: Path) -> None:
        self.loop = asyncio.new_event_loop()
        self.actors = Actors(self.loop)
        self._directory = directory
        self._processes: dict[Host, ForkedProcess | subprocess.Popen[bytes]] = {}
        RehearseDirectory(directory).write_clock(ClockState(frozen_ms=START_MS))

    def run_until(self, is_done: Callable[[], object]) -> None:
        async def poll() -> None:
            while not is_done():
                await asyncio.sleep(0.05)

        self.loop.run_until_complete(poll())
        log = self.read_log()
        if (found := next((at for at, line in enumerate(log) if _INTERNAL_ERROR.search(line)), None)) is not None:
            self.actors.finding = Finding("internal error", "\n".join(log[found : found + 30]))

    def assign_address(self, name: str) -> tuple[str, int]:
        return "127.0.0.1", free_port()

    def start(self, host: Host, options: list[str]) -> None:
        command = ["node", *options, "--logfile", str(host.directory / "node.log")]
        command += ["--enable-rehearse-command", "yes", "--rehearse-dir", str(self._directory)]
        if host.checkout:
            environment = {**os.environ, "PYTHONPATH": host.checkout}
            process = subprocess.Popen([sys.executable, "-m", "hashslot", *command], cwd=host.checkout, env=environment)
        else:
            process = fork(command, host.directory / "output.log")
        self._processes[host] = process
        self.actors.poll(lambda: is_listening(host.port) or self.has_exited(host), PATIENCE_S, 0.05)

    def send_signal(self, host: Host, number: int) -> None:
        self._processes[host].send_signal(number)

    def has_exited(self, host: Host) -> bool:
        status = self._processes[host].poll()
        if status not in (None, 0, -signal.SIGKILL):
            raise Finding("node failed", f"{host.name} exited with status {status}")
        return status is not None

    def set_wall_clock(self, now_ms: int, run_on_all_nodes: Callable[..., None]) -> None:
        RehearseDirectory(self._directory).write_clock(ClockState(frozen_ms=now_ms))
        run_on_all_nodes("REHEARSE", "SETCLOCK", ClockState(frozen_ms=now_ms).encode())

    def delay_data_links(self, delay_ms: int, *, only_new: bool) -> None:
        """Do nothing: loopback links have their own speed."""

    def read_log(self) -> list[str]:
        lines = [
            f"{path.parent.name} {line}"
            for path in self._directory.glob("*/*.log")
            for line in path.read_text(errors="replace").splitlines()
        ]
        return sorted(lines, key=lambda line: re.findall(r"\d\d:\d\d:\d\d\.\d+", line)[:1] or ["~"])

    def close(self) -> None:
        for process in self._processes.values():
            process.kill()
            process.wait()
