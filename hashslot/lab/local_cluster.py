"""The nodes of a cluster that the lab has started itself, and what can befall them. I/O.

They run below a process of their own (`node/program/directed.py`), so that the lab may use threads and an event loop.
Nothing is told to the others here: they find out as they would in earnest.
"""

from __future__ import annotations

import asyncio
import json
import sys
from collections.abc import Mapping
from contextlib import suppress
from typing import Any

from msgspec import Struct

from hashslot.node.runtime.process import build_hashslot_command

_DEFAULT_SETTINGS = {"enable-rehearse-command": "yes", "cluster-node-timeout": "2000", "cluster-slot-stats-enabled": "yes"}
"""A failover is over in seconds, and the map shows what slots cost."""


class LabStartError(Exception):
    """The nodes could not be started; the text says why, and what to do."""


class LabNodeProcess(Struct, frozen=True):
    """One node's process. pid: 0 while it does not run."""

    id: str
    host: str
    port: int
    pid: int


class LabCluster:
    """A cluster of this machine, which ends with the lab."""

    def __init__(self) -> None:
        self._launcher: asyncio.subprocess.Process | None = None
        self._lock = asyncio.Lock()
        self._processes: list[LabNodeProcess] = []
        self.paused: set[int] = set()
        """Ports of those that stand still."""

    async def start(self, count: int, replicas: int | None, port: int, settings: Mapping[str, str]) -> tuple[str, int]:
        """Return when the cluster is usable, with the address of its first node. NotStarted."""
        options = [word for name, value in {**_DEFAULT_SETTINGS, **settings}.items() for word in (f"--{name}", value)]
        plan = {"nodes": count, "replicas": replicas, "port": port}
        _, environment = build_hashslot_command([])
        self._launcher = await asyncio.create_subprocess_exec(
            sys.executable, "-m", "hashslot.cli.control", env=environment,
            stdin=asyncio.subprocess.PIPE, stdout=asyncio.subprocess.PIPE,
        )  # fmt: skip
        await self._request({**plan, "options": options})
        return self._processes[0].host, self._processes[0].port

    async def send_command(self, do: str, port: int = 0) -> str:
        """Have something done to the node at this port; the command line that does the same. NotStarted."""
        number = next((at for at, one in enumerate(self._processes) if one.port == port), 0)
        pid = self._processes[number].pid
        reply = await self._request({"do": do, "node": number})
        signals = {"kill": f"kill -9 {pid}", "stop": f"kill -STOP {pid}", "continue": f"kill -CONT {pid}"}
        return signals.get(do) or str(reply.get("command", ""))

    def find_by_port(self, port: int) -> LabNodeProcess | None:
        """The node at this port, if it is one of these."""
        return next((one for one in self._processes if one.port == port), None)

    @property
    def newest(self) -> LabNodeProcess:
        """The one that was added last."""
        return self._processes[-1]

    async def _request(self, what: dict[str, Any]) -> dict[str, Any]:
        running = self._launcher
        if running is None or running.stdin is None or running.stdout is None:
            raise LabStartError("the nodes do not run")
        async with self._lock:
            running.stdin.write(json.dumps(what).encode() + b"\n")
            line = await running.stdout.readline()
        if not line:
            raise LabStartError(f"the process that runs the nodes has ended (exit status {await running.wait()})")
        reply: dict[str, Any] = json.loads(line)
        if "error" in reply:
            raise LabStartError(reply["error"])
        self._processes = [LabNodeProcess(**one) for one in reply["nodes"]]
        return reply

    async def close(self) -> None:
        """End all nodes. Nothing is left of them."""
        for port in list(self.paused):  # Who stands still does not hear that it is to end.
            with suppress(LabStartError, OSError):
                await self.send_command("continue", port)
        if self._launcher is not None and self._launcher.stdin is not None:
            self._launcher.stdin.close()
            await self._launcher.wait()
