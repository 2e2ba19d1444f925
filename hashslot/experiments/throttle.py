"""Limits each local node to a share of a core, so that nodes are the limit even on a laptop. Performs I/O: signals, sockets.

Control groups would need privileges. Instead, a process that runs this module stops a node with SIGSTOP while it is over its
budget. It resumes all nodes once its stdin is closed, which also happens if the controlling program is killed.

A throttled node must not look dead to its peers. So it gets a PING when it is stopped, and runs freely once that has waited
for too long. Short stops alone would not do, because they stretch a command of 100 ms to seconds.
"""

import asyncio
import json
import os
import select
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Mapping
from contextlib import suppress

from hashslot.local.interrupts import block_interrupts
from hashslot.node.base.subprocesses import build_python_command

CAN_THROTTLE = sys.platform == "linux"
MAX_STOP_S = 0.08
"""A longer stop would count as an outage."""
_STOPS_PER_NODE_TIMEOUT = 8
"""A ping between two nodes waits for both of them, and a primary renews its lease after a quarter of the node timeout."""
_TICK_S = 0.002
_RESUME_S = 0.02
_MAX_CREDIT_S = 0.2
_MAX_DEBT_S = 1.0
"""A stopped node resumes with its allowance for `_RESUME_S`. It can save, or owe, its allowance for the other two times."""


class CpuBudget:
    """Decides when one node is stopped. No I/O."""

    def __init__(self, share: float, max_stop_s: float) -> None:
        """Allow `share` of a core, but keep no PING waiting for longer than `max_stop_s`."""
        self._share = share
        self._max_stop_s = max_stop_s
        self._credit_s = 0.0
        self.is_stopped = False

    def update(self, elapsed_s: float, used_s: float, ping_age_s: float) -> None:
        """Set `is_stopped`, after `elapsed_s` with `used_s` of CPU time. The node's PING is `ping_age_s` old."""
        credit_s = self._credit_s + self._share * elapsed_s - used_s
        self._credit_s = max(-self._share * _MAX_DEBT_S, min(credit_s, self._share * _MAX_CREDIT_S))
        needed_s = self._share * _RESUME_S if self.is_stopped else 0.0
        self.is_stopped = self._credit_s < needed_s and ping_age_s < self._max_stop_s


class _ThrottledNode:
    """The process of one node, and the connection for its PINGs."""

    def __init__(self, pid: int, port: int, budget: CpuBudget) -> None:
        """Begin to account for the process `pid`, which listens on `port`. Raises: OSError if it has ended."""
        self._pid = pid
        self._port = port
        self._budget = budget
        self._clock = ~pid << 3 | 2  # The ID from clock_getcpuclockid on Linux: the CPU time of all threads.
        self._cpu_s = time.clock_gettime(self._clock)
        self._socket: socket.socket | None = None
        self._ping_s: float | None = None

    def update(self, now_s: float, elapsed_s: float) -> None:
        """Stop or resume the node, as its budget says. Raises: OSError if it has ended, or cannot be sent a PING."""
        cpu_s = time.clock_gettime(self._clock)
        was_stopped = self._budget.is_stopped
        if not was_stopped:
            self._receive_pong()
        self._budget.update(elapsed_s, cpu_s - self._cpu_s, 0.0 if self._ping_s is None else now_s - self._ping_s)
        self._cpu_s = cpu_s
        if self._budget.is_stopped != was_stopped:
            os.kill(self._pid, signal.SIGCONT if was_stopped else signal.SIGSTOP)
        if self._budget.is_stopped and self._ping_s is None:
            self._socket = self._socket or socket.create_connection(("127.0.0.1", self._port), MAX_STOP_S)
            self._socket.setblocking(False)
            self._socket.send(b"PING\r\n")
            self._ping_s = now_s

    def _receive_pong(self) -> None:
        """Forget the PING if the node has replied to it. Raises: OSError if the node has closed the connection."""
        if self._socket is not None and self._ping_s is not None:
            with suppress(BlockingIOError):
                if not self._socket.recv(4096):
                    raise ConnectionResetError
                self._ping_s = None

    def release(self) -> None:
        """Resume the node if it is stopped, and close the connection. A later `update` throttles it again."""
        if self._budget.is_stopped:
            self._budget.is_stopped = False
            with suppress(ProcessLookupError):
                os.kill(self._pid, signal.SIGCONT)
        if self._socket is not None:
            self._socket.close()
        self._socket = None
        self._ping_s = None


class CpuThrottle:
    """Controls the throttling process."""

    def __init__(self, share: float, node_timeout_s: float) -> None:
        """Start a process that gives `share` of a core to each node that `set_nodes` names."""
        max_stop_s = min(MAX_STOP_S, node_timeout_s / _STOPS_PER_NODE_TIMEOUT)
        command, environment = build_python_command(["-m", __name__, str(share), str(max_stop_s)])
        with block_interrupts():
            self._process = subprocess.Popen(
                command, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0
            )

    @property
    def is_running(self) -> bool:
        """Whether the process is still there."""
        return self._process.poll() is None

    async def set_nodes(self, ports: Mapping[int, int]) -> None:
        """Throttle only the nodes in `ports`, which maps process IDs to ports. Return once the others are left alone."""
        assert self._process.stdin is not None and self._process.stdout is not None
        self._process.stdin.write(json.dumps(list(ports.items())).encode() + b"\n")
        await asyncio.to_thread(self._process.stdout.readline)

    def close(self) -> None:
        """Resume all nodes, and wait for the end of the process."""
        assert self._process.stdin is not None and self._process.stdout is not None
        self._process.stdin.close()
        self._process.wait()
        self._process.stdout.close()


def _throttle(nodes: dict[int, _ThrottledNode], share: float, max_stop_s: float) -> None:
    """Throttle the `nodes`, by process ID, until stdin is closed. Each line of stdin replaces them, and is acknowledged."""
    previous_s = time.monotonic()
    while True:
        if select.select([sys.stdin], [], [], _TICK_S if nodes else None)[0]:
            if not (line := sys.stdin.readline()):
                return
            if not nodes:  # The idle time earns no credit.
                previous_s = time.monotonic()
            ports = dict(json.loads(line))
            for pid in nodes.keys() - ports.keys():
                nodes.pop(pid).release()
            for pid in ports.keys() - nodes.keys():
                with suppress(OSError):
                    nodes[pid] = _ThrottledNode(pid, ports[pid], CpuBudget(share, max_stop_s))
            os.write(sys.stdout.fileno(), b"\n")
        now_s = time.monotonic()
        for node in nodes.values():
            try:
                node.update(now_s, now_s - previous_s)
            except OSError:
                node.release()
        previous_s = now_s


def main() -> None:
    """Throttle nodes with the share and the longest stop in the arguments, and leave none of them stopped."""
    for number in (signal.SIGINT, signal.SIGHUP, signal.SIGTERM):  # The controlling program then closes stdin.
        signal.signal(number, signal.SIG_IGN)
    nodes: dict[int, _ThrottledNode] = {}
    try:
        with suppress(BrokenPipeError):
            _throttle(nodes, *map(float, sys.argv[1:]))
    finally:
        for node in nodes.values():
            node.release()


if __name__ == "__main__":
    main()
