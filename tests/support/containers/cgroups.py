"""Lets a container runtime use cgroup v2 inside a container.

A cgroup can hold processes or pass controllers on to its children, but not both. Only the host's root cgroup is exempt.
A container's top cgroup looks like a root and holds the container's processes, so nested containers would get no
controllers. Docker's own wrapper for nested engines therefore moves all processes into a child first, and so does this.
"""

import errno
from contextlib import suppress
from pathlib import Path

CGROUP_ROOT = Path("/sys/fs/cgroup")
LEAF = "init"
"""The child that receives the processes."""
ATTEMPTS = 100


def enable_nesting(cgroup: Path) -> None:
    """Move the processes of `cgroup` into its child `LEAF`, and pass all its controllers on to its children.

    Does nothing to cgroup v1 or to the host's root cgroup, even if a container sees that. Neither has the file
    `cgroup.type`, which the kernel creates in every other cgroup.

    Raises: OSError if the kernel refuses, or if new processes keep arriving.
    """
    if not (cgroup / "cgroup.type").exists():
        return
    (cgroup / LEAF).mkdir(exist_ok=True)
    controllers = (cgroup / "cgroup.controllers").read_text().split()
    for attempt in range(1, ATTEMPTS + 1):
        _move_processes(cgroup, cgroup / LEAF)
        try:
            (cgroup / "cgroup.subtree_control").write_text(" ".join(f"+{name}" for name in controllers))
            return
        except OSError as error:
            # EBUSY means that a process has forked before it was moved.
            if error.errno != errno.EBUSY or attempt == ATTEMPTS:
                raise


def _move_processes(source: Path, target: Path) -> None:
    for pid in (source / "cgroup.procs").read_text().split():
        with suppress(ProcessLookupError):  # It has exited.
            (target / "cgroup.procs").write_text(pid)
