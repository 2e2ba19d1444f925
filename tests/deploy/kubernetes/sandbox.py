"""A place where a kubelet can act as if it owned the machine: private namespaces and cgroups, without a route out.

In the sandbox, /sys and /proc/sys are read-only, except for its own cgroups and network settings. /run, /var/lib and
/var/log are its own. It guards against the ordinary work of these programs, and is no security boundary.
"""

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.deploy.kubernetes.supervisor import NAMESPACES, build_joining_command
from tests.support.processes.forked import enter_network_namespace
from tests.support.processes.polling import GiveUp
from tests.support.tools import ROOT, require_tool, skip_or_fail

_ENVIRONMENT = {"PATH": "/usr/sbin:/usr/bin:/sbin:/bin"}
_PACKAGES = {"unshare": "util-linux", "nsenter": "util-linux", "ip": "iproute2", "pgrep": "procps", "tini": "tini"}


class Sandbox:
    """A running sandbox. `directory` holds the logs and configuration files, and outlives it."""

    def __init__(self, directory: Path, init_pid: int, cgroups: list[str]) -> None:
        self.directory = directory
        self.init_pid = init_pid
        self.cgroups = cgroups
        self.daemons: dict[str, subprocess.Popen[bytes]] = {}
        self._entry = [*build_joining_command(cgroups), "nsenter", f"--target={init_pid}", *NAMESPACES]

    def locate(self, path: str) -> Path:
        """Return the path by which the tests reach the sandbox's file `path`."""
        return Path(f"/proc/{self.init_pid}/root{path}")

    def write_config(self, name: str, content: object) -> Path:
        """Write `content` to the file `name`, as JSON unless it is a string, and return the file's path."""
        path = self.directory / name
        path.parent.mkdir(exist_ok=True)
        path.write_text(content if isinstance(content, str) else json.dumps(content))
        return path

    def run(self, *command: str) -> str:
        """Run `command` in the sandbox, and return its output. It must succeed."""
        done = subprocess.run([*self._entry, *command], env=_ENVIRONMENT, capture_output=True, text=True, check=False)
        assert done.returncode == 0, f"{command}\n{done.stdout}{done.stderr}"
        return done.stdout

    def start_daemon(self, program: str, *options: str) -> None:
        """Start `program`, which runs until the sandbox ends."""
        name = Path(program).name
        with (self.directory / f"{name}.log").open("wb") as log:
            self.daemons[name] = subprocess.Popen(
                [*self._entry, program, *options], env=_ENVIRONMENT, stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )

    def check_daemons(self) -> None:
        """Check that all daemons still run.

        Raises: GiveUp with the end of a daemon's log if it has exited.
        """
        for name, process in self.daemons.items():
            if process.poll() is not None:
                log = (self.directory / f"{name}.log").read_text(errors="replace")
                raise GiveUp(f"{name} has exited:\n{log[-3000:]}")


def require_sandbox_tools() -> None:
    """Skip the test, or fail it in CI, if this machine cannot create a sandbox."""
    for name, package in _PACKAGES.items():
        require_tool(name, package)
    if os.geteuid() != 0:
        skip_or_fail("a kubelet and its namespaces need root")


@contextmanager
def running_sandbox(directory: Path) -> Iterator[Sandbox]:
    """Yield a new sandbox. It ends with all its processes when the context exits, or when this process is killed."""
    command = [sys.executable, "-m", "tests.deploy.kubernetes.supervisor", str(directory / "files")]
    # In its own session, the supervisor survives a signal to the tests' process group, and can clean up.
    with subprocess.Popen(
        command, cwd=ROOT, stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True
    ) as supervisor:
        report = supervisor.stdout.readline()
        assert report, "the sandbox did not start: see the standard error"
        sandbox = Sandbox(directory, **json.loads(report))
        try:
            yield sandbox
        finally:
            supervisor.stdin.close()
            for daemon in sandbox.daemons.values():
                daemon.wait()
    assert supervisor.returncode == 0, "the sandbox was not removed: see the standard error"


@contextmanager
def entered_network(pid: int) -> Iterator[None]:
    """Move the calling thread, with its new sockets, threads and processes, to the network of the process `pid`."""
    with open("/proc/thread-self/ns/net") as own, open(f"/proc/{pid}/ns/net") as other:
        enter_network_namespace(other.fileno())
        try:
            yield
        finally:
            enter_network_namespace(own.fileno())
