"""Simulated hosts: one network namespace each, joined by a switch that can be partitioned. Requires root and iproute2.

Example:
    with NamespaceHosts(7) as hosts:
        hosts.popen(0, ["program"])         # runs on host 0, whose address is hosts.ip(0)
        with hosts.entered(6): ...          # sockets that this thread creates here belong to host 6
        hosts.partition([0])                # host 0 reaches only hosts that are partitioned with it
        hosts.heal()
"""

import contextlib
import itertools
import os
import shutil
import subprocess
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import IO, Self

from tests.support.closing import ClosedOnExit
from tests.support.processes.forked import ForkedProcess, enter_network_namespace, fork, start_fork_servers

_TOGETHER, _APART = "together", "apart"
_network_numbers = itertools.count()


def missing_requirement() -> str:
    """Return why network namespaces cannot be used on this machine, or "" if they can."""
    if shutil.which("ip") is None:
        return "iproute2 is missing: apt-get install iproute2"
    if os.geteuid() != 0:
        return "network namespaces need root"
    return ""


def _ip(*args: str) -> None:
    """Run the `ip` command with `args`.

    Raises: OSError if it fails.
    """
    done = subprocess.run(["ip", *args], capture_output=True, text=True, check=False)
    if done.returncode:
        raise OSError(f"ip {' '.join(args)}: {done.stderr.strip()}")


class NamespaceHosts(ClosedOnExit):
    """`count` hosts in private network namespaces, with the addresses 10.77.0.1, 10.77.0.2 and so on."""

    def __init__(self, count: int) -> None:
        self.count = count
        self._prefix = f"hashslot-{os.getpid()}-{next(_network_numbers)}"
        self._switch = f"{self._prefix}-switch"
        self._namespaces: list[str] = []

    def name(self, host: int) -> str:
        """Return the name of the namespace of `host`."""
        return f"{self._prefix}-{host}"

    def ip(self, host: int) -> str:
        """Return the IP address of `host`."""
        return f"10.77.0.{host + 1}"

    def __enter__(self) -> Self:
        start_fork_servers()  # Before any thread enters a host, because other tests use them too.
        try:
            self._create_namespace(self._switch)
            for bridge in (_TOGETHER, _APART):
                _ip("-n", self._switch, "link", "add", bridge, "type", "bridge")
                _ip("-n", self._switch, "link", "set", bridge, "up")
            for host in range(self.count):
                self._create_namespace(self.name(host))
                port = f"port{host}"
                _ip("link", "add", port, "netns", self._switch, "type", "veth", "peer", "eth0", "netns", self.name(host))
                _ip("-n", self._switch, "link", "set", port, "master", _TOGETHER, "up")
                _ip("-n", self.name(host), "addr", "add", f"{self.ip(host)}/24", "dev", "eth0")
                _ip("-n", self.name(host), "link", "set", "eth0", "up")
        except BaseException:
            self.close()
            raise
        return self

    def _create_namespace(self, namespace: str) -> None:
        _ip("netns", "add", namespace)
        self._namespaces.append(namespace)
        _ip("-n", namespace, "link", "set", "lo", "up")

    def close(self) -> None:
        """Delete all namespaces."""
        for namespace in self._namespaces:
            with contextlib.suppress(OSError):
                _ip("netns", "del", namespace)

    def popen(self, host: int, command: Sequence[str], output: IO[bytes], cwd: str) -> subprocess.Popen[bytes]:
        """Start `command` on `host`. The returned process is the program itself, so signals reach it."""
        args = ["ip", "netns", "exec", self.name(host), *command]
        return subprocess.Popen(args, stdout=output, stderr=subprocess.STDOUT, cwd=cwd)

    def fork(self, host: int, command: Sequence[str], output: Path) -> ForkedProcess:
        """Start `hashslot` with the arguments `command` on `host`, as `forked.fork` does."""
        return fork(command, output, namespace=f"/run/netns/{self.name(host)}")

    @contextlib.contextmanager
    def entered(self, host: int) -> Iterator[None]:
        """Run the calling thread on `host` inside the `with` block. Its new sockets and threads belong to that host."""
        back = os.open("/proc/thread-self/ns/net", os.O_RDONLY)
        there = os.open(f"/run/netns/{self.name(host)}", os.O_RDONLY)
        try:
            enter_network_namespace(there)
            yield
        finally:
            enter_network_namespace(back)
            os.close(back)
            os.close(there)

    # Faults -------------------------------------------------------------------------------------------------------

    def partition(self, hosts: Iterable[int]) -> None:
        """Move `hosts` to a separate switch. Their connections to other hosts stay open but carry no packets."""
        for host in hosts:
            _ip("-n", self._switch, "link", "set", f"port{host}", "master", _APART)

    def separate(self, hosts: Iterable[int]) -> None:
        """Drop the packets that `hosts` send to each other. They still reach all other hosts."""
        for host in hosts:
            _ip("-n", self._switch, "link", "set", f"port{host}", "type", "bridge_slave", "isolated", "on")

    def heal(self) -> None:
        """Undo `partition` and `separate`."""
        for host in range(self.count):
            _ip("-n", self._switch, "link", "set", f"port{host}", "master", _TOGETHER)
            _ip("-n", self._switch, "link", "set", f"port{host}", "type", "bridge_slave", "isolated", "off")

    def limit_input(self, host: int, *, mbit_per_s: int) -> None:
        """Limit the rate at which `host` receives packets."""
        where = ["-n", self._switch, "qdisc", "replace", "dev", f"port{host}", "root"]
        if not self._tc(*where, "tbf", "rate", f"{mbit_per_s}mbit", "burst", "128kb", "latency", "20ms"):
            raise OSError("tc: tbf is not available")

    def add_delay(self, host: int, *, delay_ms: int) -> None:
        """Delay all packets that `host` sends, with netem, or with a rate limit if the kernel lacks netem."""
        where = ["-n", self.name(host), "qdisc", "replace", "dev", "eth0", "root"]
        if self._tc(*where, "netem", "delay", f"{delay_ms}ms", f"{delay_ms // 4}ms"):
            return
        if not self._tc(*where, "tbf", "rate", "2mbit", "burst", "4kb", "latency", f"{delay_ms}ms"):
            raise OSError("tc: neither netem nor tbf is available")

    def remove_delay(self, host: int) -> None:
        """Undo `add_delay`."""
        self._tc("-n", self.name(host), "qdisc", "del", "dev", "eth0", "root")

    @staticmethod
    def _tc(*args: str) -> bool:
        """Run the `tc` command with `args`, and return whether it succeeded."""
        return subprocess.run(["tc", *args], capture_output=True, check=False).returncode == 0
