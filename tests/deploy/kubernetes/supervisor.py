"""Creates a sandbox, and removes it when the standard input ends: `python -m tests.deploy.kubernetes.supervisor FILES`.

The input is a pipe from the tests, which also ends if they are killed. The sandbox's first process reads the same pipe,
and when it exits, the kernel kills all other processes of the sandbox and frees its namespaces. This process stays
outside, and then removes the cgroups and the directory FILES.

Once the sandbox is ready, this prints one line of JSON with the ID of its first process and with its cgroups.
"""

import json
import os
import shlex
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterable
from contextlib import ExitStack
from pathlib import Path

from tests.deploy.kubernetes.hierarchies import Hierarchy, list_hierarchies
from tests.support.containers.cgroups import CGROUP_ROOT, LEAF, enable_nesting
from tests.support.processes.polling import until

NAMESPACES = ("--net", "--mount", "--pid", "--cgroup", "--ipc", "--uts")
CPU_WEIGHT = 8
"""On a busy machine, the sandbox gets as much CPU time as this many ordinary processes."""


def build_joining_command(cgroups: Iterable[str | Path]) -> list[str]:
    """Return a command that joins `cgroups`, and then executes its arguments."""
    steps = [f"echo $$ > {shlex.quote(f'{cgroup}/cgroup.procs')}" for cgroup in cgroups]
    return ["sh", "-c", " && ".join([*steps, 'exec "$@"']), "sh"]


def create_cgroup(hierarchy: Hierarchy) -> Path:
    """Create the sandbox's cgroup in `hierarchy`, and return its directory."""
    # With cgroup v2, a child of a cgroup that holds processes would have no controllers.
    parent = hierarchy.mount_point if hierarchy.is_v2 else hierarchy.own_cgroup
    cgroup = parent / f"hashslot-sandbox-{os.getpid()}"
    cgroup.mkdir()
    return cgroup


def configure_cgroup(hierarchy: Hierarchy, cgroup: Path) -> None:
    if "cpuset" in hierarchy.controllers.split(","):  # With cgroup v1, a new set is empty and accepts no process.
        for name in ("cpuset.cpus", "cpuset.mems"):
            (cgroup / name).write_text((cgroup.parent / name).read_text())
    for weight in (cgroup / "cpu.shares", cgroup / "cpu.weight"):
        if weight.exists():
            weight.write_text(str(CPU_WEIGHT * int(weight.read_text())))


def remove_cgroup(cgroup: Path) -> None:
    """Remove `cgroup` and its descendants. Each `nsenter` is outside the sandbox, and may still be exiting."""

    def remove() -> bool:
        for directory, _, _ in os.walk(cgroup, topdown=False):
            os.rmdir(directory)
        return True

    until(remove, f"{cgroup} removed")


def has_ended(unshare: subprocess.Popen[bytes], cgroups: Iterable[Path]) -> bool:
    """Thaw `cgroups`, and return whether the sandbox has ended.

    runc freezes a container while it sends signals, and with cgroup v1 a frozen process does not die.
    """
    for cgroup in cgroups:
        for state in cgroup.rglob("freezer.state"):
            state.write_text("THAWED")
    return unshare.poll() is not None


def run_sandbox(files: Path, cgroups: dict[Hierarchy, Path]) -> None:
    """Start the sandbox, report it, and wait until all its processes have ended."""
    controllers = {str(hierarchy.mount_point): hierarchy.controllers for hierarchy in cgroups}
    command = build_joining_command(cgroups.values())
    command += ["unshare", *NAMESPACES, "--fork", "--kill-child", "--mount-proc", "--propagation=private"]
    command += [sys.executable, "-m", "tests.deploy.kubernetes.sandbox_init", str(files), json.dumps(controllers)]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as unshare:
        if not unshare.stdout.readline():
            sys.exit("The sandbox did not start.")
        try:
            for cgroup in cgroups.values():
                enable_nesting(cgroup)
            leaves = [str(cgroup / LEAF if hierarchy.is_v2 else cgroup) for hierarchy, cgroup in cgroups.items()]
            init_pid = int(subprocess.check_output(["pgrep", "--parent", str(unshare.pid)]))
            print(json.dumps({"init_pid": init_pid, "cgroups": leaves}), flush=True)
        finally:
            os.close(sys.stdout.fileno())  # After a failure, the tests must not wait for the report.
        sys.stdin.read()
        until(lambda: has_ended(unshare, cgroups.values()), "the end of the sandbox", 120)


def main() -> None:
    files = Path(sys.argv[1])
    signal.signal(signal.SIGTERM, lambda *_: None)  # A cancelled job signals all its processes. Clean up nevertheless.
    enable_nesting(CGROUP_ROOT)
    with ExitStack() as cleanup:
        files.mkdir()
        cleanup.callback(shutil.rmtree, files)
        cgroups = {}
        for hierarchy in list_hierarchies():
            cgroups[hierarchy] = create_cgroup(hierarchy)
            cleanup.callback(remove_cgroup, cgroups[hierarchy])
            configure_cgroup(hierarchy, cgroups[hierarchy])
        run_sandbox(files, cgroups)


if __name__ == "__main__":
    main()
