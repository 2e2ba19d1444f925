"""The first process in a sandbox: it arranges the new namespaces, and then keeps them alive until its input ends.

Only `supervisor.py` runs this, with the directory for the sandbox's files and the cgroup hierarchies as arguments.
"""

import json
import os
import socket
import subprocess
import sys
from pathlib import Path

HOSTNAME = "sandbox"
KUBELET_SETTINGS = {
    "vm/overcommit_memory": 1,
    "vm/panic_on_oom": 0,
    "kernel/panic": 10,
    "kernel/panic_on_oops": 1,
    "kernel/keys/root_maxkeys": 1_000_000,
    "kernel/keys/root_maxbytes": 25_000_000,
}
"""The kubelet does not start without these values. They belong to no namespace, so it is shown ordinary files instead."""


def mount(*args: str | Path) -> None:
    subprocess.run(["mount", "--no-mtab", *args], check=True)


def cover_file(path: str, text: str) -> None:
    """Make the file `path` appear to contain `text`."""
    replacement = Path("/run") / path.replace("/", "-")
    replacement.write_text(text)
    mount("--bind", replacement, path)


def replace_state_directories(files: Path) -> None:
    """Keep the files that programs write to fixed paths away from the host's directories."""
    mount("-t", "tmpfs", "tmpfs", "/run")
    for name in ("var/lib", "var/log"):
        (files / name).mkdir(parents=True)
        mount("--bind", files / name, f"/{name}")


def mount_sys(hierarchies: dict[str, str]) -> None:
    """Mount a read-only /sys with only the sandbox's own cgroups. `hierarchies` maps mount points to controllers."""
    subprocess.run(["umount", "--no-mtab", "--recursive", "/sys"], check=True)
    mount("-t", "sysfs", "sysfs", "/sys")
    mount("-o", "remount,bind,ro", "/sys")
    if "/sys/fs/cgroup" not in hierarchies:
        mount("-t", "tmpfs", "tmpfs", "/sys/fs/cgroup")
    for mount_point, controllers in hierarchies.items():
        Path(mount_point).mkdir(exist_ok=True)
        if not controllers:
            mount("-t", "cgroup2", "cgroup2", mount_point)
        elif controllers.startswith("name="):
            mount("-t", "cgroup", "-o", f"none,{controllers}", "cgroup", mount_point)
        else:
            mount("-t", "cgroup", "-o", controllers, "cgroup", mount_point)


def protect_kernel_settings() -> None:
    """Make /proc/sys read-only, except for the settings of the sandbox's network."""
    mount("--bind", "/proc/sys", "/proc/sys")
    mount("--bind", "/proc/sys/net", "/proc/sys/net")
    mount("-o", "remount,bind,ro", "/proc/sys")
    for name, value in KUBELET_SETTINGS.items():
        cover_file(f"/proc/sys/{name}", f"{value}\n")
    mount("--bind", "/dev/null", "/dev/kmsg")


def main() -> None:
    assert os.getpid() == 1, "this would change the host's mounts"
    replace_state_directories(Path(sys.argv[1]))
    mount_sys(json.loads(sys.argv[2]))
    protect_kernel_settings()
    socket.sethostname(HOSTNAME)
    cover_file("/etc/hosts", f"127.0.0.1 localhost {HOSTNAME}\n")
    mount("--make-rshared", "/")  # The kubelet needs this. The mounts are already disconnected from the host's.
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    print("ready", flush=True)
    os.execvp("tini", ["tini", "--", "cat"])  # tini reaps the orphans that containerd leaves.


if __name__ == "__main__":
    main()
