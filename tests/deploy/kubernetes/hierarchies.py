"""The mounted cgroup hierarchies: one for each group of controllers with cgroup v1, and a single one with cgroup v2."""

from dataclasses import dataclass
from pathlib import Path

from tests.support.containers.cgroups import CGROUP_ROOT


@dataclass(frozen=True)
class Hierarchy:
    """One hierarchy under /sys/fs/cgroup."""

    mount_point: Path
    controllers: str
    """As in /proc/self/cgroup: for example "cpu,cpuacct" or "name=systemd", and "" for cgroup v2."""
    own_cgroup: Path
    """The directory of this process's cgroup."""

    @property
    def is_v2(self) -> bool:
        return not self.controllers


def list_hierarchies() -> list[Hierarchy]:
    """Return the hierarchies that this process belongs to and that are mounted."""
    memberships = [line.split(":", 2)[1:] for line in Path("/proc/self/cgroup").read_text().splitlines()]
    hierarchies = []
    for line in Path("/proc/self/mountinfo").read_text().splitlines():
        _, _, _, root, mount_point, *_, file_system, _, options = line.split(" ")
        if not Path(mount_point).is_relative_to(CGROUP_ROOT):
            continue
        for controllers, path in memberships:
            is_v1_mount = file_system == "cgroup" and set(controllers.split(",")) <= set(options.split(","))
            is_v2_mount = file_system == "cgroup2" and not controllers
            if is_v1_mount or is_v2_mount:
                own_cgroup = Path(mount_point) / Path(path).relative_to(root)
                hierarchies.append(Hierarchy(Path(mount_point), controllers, own_cgroup))
    return hierarchies
