"""Reads the settings of the host that a kubelet, kube-proxy or containerd would change if it could."""

import os
import re
import stat
import subprocess
from contextlib import suppress
from pathlib import Path

_CHANGES_BY_ITSELF = re.compile(r"/proc/sys/(kernel/(ns_last_pid|perf_event_max_sample_rate)|fs/binfmt_misc/.*)")
_IS_AN_ACTION = re.compile(r"/proc/sys/vm/stat_refresh")
_CONNTRACK_TABLE_SIZE = Path("/sys/module/nf_conntrack/parameters/hashsize")
_DIRECTORIES = (
    "/etc/cni",
    "/opt/containerd",
    "/run/containerd/io.containerd.grpc.v1.cri",
    "/usr/libexec/kubernetes",
    "/var/lib/cni",
    "/var/lib/kubelet",
    "/var/log/containers",
    "/var/log/pods",
)


def read_host_state() -> dict[str, object]:
    """Return the kernel's settings, the network's configuration, and which of the programs' usual directories exist."""
    state: dict[str, object] = {directory: os.path.exists(directory) for directory in _DIRECTORIES}
    for path in [*Path("/proc/sys").rglob("*"), _CONNTRACK_TABLE_SIZE]:
        if _CHANGES_BY_ITSELF.fullmatch(str(path)) or _IS_AN_ACTION.fullmatch(str(path)):
            continue
        with suppress(OSError):  # Some settings can only be written.
            if path.is_file() and path.stat().st_mode & stat.S_IWUSR:
                state[str(path)] = path.read_bytes()
    for command in ("ip -brief address", "ip route", "iptables --list-rules", "iptables --table nat --list-rules"):
        state[command] = subprocess.run(command.split(), capture_output=True, check=True).stdout
    mounts = Path("/proc/self/mounts").read_text().splitlines()
    state["mounts"] = [line for line in mounts if "/run/netns" not in line]  # Other tests create network namespaces.
    return state
