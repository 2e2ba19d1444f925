"""A sandbox leaves no process, cgroup or file behind, however the tests end."""

import json
import os
import signal
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import pytest

from tests.deploy.kubernetes.sandbox import require_sandbox_tools
from tests.support.processes.polling import until
from tests.support.tools import ROOT

pytestmark = pytest.mark.containers

OWNER = """
import json, sys
from pathlib import Path
from tests.deploy.kubernetes.sandbox import running_sandbox

with running_sandbox(Path(sys.argv[1])) as sandbox:
    sandbox.start_daemon("sleep", "infinity")
    sandbox.run("sh", "-c", "setsid sleep infinity > /var/log/orphan 2>&1 &")  # As containerd detaches its shims.
    for cgroup in sandbox.cgroups:
        Path(cgroup, "pod").mkdir()
    print(json.dumps([sandbox.init_pid, sandbox.cgroups]), flush=True)
    sys.stdin.read()
"""
"""Keeps a sandbox until its input ends."""


def list_processes(pid_namespace: str) -> list[Path]:
    processes = []
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):  # It has exited.
            if os.readlink(process / "ns" / "pid") == pid_namespace:
                processes.append(process)
    return processes


def freeze_with_cgroup_v1(cgroups: list[str], process: Path) -> None:
    """Leave `process` frozen, as runc does if it is killed at the wrong moment."""
    for pod in (Path(cgroup, "pod") for cgroup in cgroups):
        if (pod / "freezer.state").exists():
            (pod / "cgroup.procs").write_text(process.name)
            (pod / "freezer.state").write_text("FROZEN")


@pytest.mark.parametrize("ending", ["normal", "process killed", "process group killed"])
def test_sandbox_ends_with_its_owner(tmp_path: Path, ending: str) -> None:
    require_sandbox_tools()
    command = [sys.executable, "-c", OWNER, str(tmp_path)]
    with subprocess.Popen(command, cwd=ROOT, stdin=subprocess.PIPE, stdout=subprocess.PIPE, process_group=0) as owner:
        init_pid, cgroups = json.loads(owner.stdout.readline())
        pid_namespace = os.readlink(f"/proc/{init_pid}/ns/pid")

        def list_names() -> list[str]:
            return sorted((process / "comm").read_text().strip() for process in list_processes(pid_namespace))

        until(lambda: list_names() == ["cat", "sleep", "sleep", "tini"], "all processes started")
        processes = list_processes(pid_namespace)
        assert (tmp_path / "files" / "var" / "log" / "orphan").exists()
        freeze_with_cgroup_v1(cgroups, next(path for path in processes if (path / "comm").read_text() == "sleep\n"))
        if ending == "process killed":
            owner.kill()
        elif ending == "process group killed":
            os.killpg(owner.pid, signal.SIGKILL)
    assert owner.returncode == (0 if ending == "normal" else -signal.SIGKILL)

    def list_remains() -> list[Path]:
        return [path for path in [*processes, *map(Path, cgroups), tmp_path / "files"] if path.exists()]

    until(lambda: not list_remains(), "everything removed", details=lambda: str(list_remains()))
