"""Locates the programs of a Kubernetes cluster."""

import shutil
from pathlib import Path

from tests.support.tools import SERVERS_DIR, require_tool, skip_or_fail

CNI_PLUGINS = Path("/usr/lib/cni")
_INSTALL = (
    "micromamba create -p .servers/kubernetes -c conda-forge "
    "kubernetes-server kubernetes-node kubernetes-client etcd coredns"
)
_FROM_CONDA = (
    "etcd",
    "kube-apiserver",
    "kube-controller-manager",
    "kube-scheduler",
    "kubectl",
    "kubelet",
    "kube-proxy",
    "coredns",
)
_FROM_DEBIAN = {"containerd": "containerd", "runc": "runc", "iptables": "iptables", "openssl": "openssl"}


def find_program(name: str) -> str:
    """Return the path of a program from conda-forge. If it is missing, skip the test, or fail it in CI."""
    path = shutil.which(name, path=SERVERS_DIR / "kubernetes" / "bin") or shutil.which(name)
    return path or skip_or_fail(f"{name} is missing: {_INSTALL}")


def require_programs() -> None:
    """Skip the test, or fail it in CI, if any program of the cluster is missing."""
    for name in _FROM_CONDA:
        find_program(name)
    for name, package in _FROM_DEBIAN.items():
        require_tool(name, package)
    require_tool(str(CNI_PLUGINS / "ptp"), "containernetworking-plugins")
