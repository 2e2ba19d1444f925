"""The cluster's one machine: a kubelet with containerd, kube-proxy, CoreDNS, a routed pod network and local volumes."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.deploy.kubernetes.control_plane import CONTEXT, ControlPlane
from tests.deploy.kubernetes.images import PAUSE_IMAGE
from tests.deploy.kubernetes.programs import CNI_PLUGINS, find_program
from tests.deploy.kubernetes.sandbox import Sandbox
from tests.deploy.kubernetes.sandbox_init import HOSTNAME
from tests.support.processes.polling import until

MACHINE_IP = "10.99.0.1"
POD_NETWORK = "10.244.0.0/24"
STORAGE_CLASS = "local"
_NODE = f"/api/v1/nodes/{HOSTNAME}"
_VOLUME_COUNT = 11
_VOLUMES = "/var/lib/volumes"
_LEASES = "/var/lib/cni/networks/pods"
_PLANNED_IPS = "/run/planned-ips"

_ADDRESS_PLUGIN = f"""#!/bin/sh
# Runs the plugin host-local, and asks it for a particular address if a test has planned one for this pod.
pod=${{CNI_ARGS#*K8S_POD_NAME=}}
plan={_PLANNED_IPS}/${{pod%%;*}}
if [ "$CNI_COMMAND" = ADD ] && [ -f "$plan" ]; then
  export CNI_ARGS="$CNI_ARGS;IP=$(cat "$plan")"
  rm "$plan"
fi
exec {CNI_PLUGINS}/host-local
"""

_CONTAINERD_CONFIG = """
version = 2
disabled_plugins = ["io.containerd.internal.v1.opt"]  # It would create a directory in the host's /opt.

[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "{pause_image}"
restrict_oom_score_adj = true  # Lowering a score needs CAP_SYS_RESOURCE, which a build machine may lack.
disable_apparmor = true  # It would load a profile into the host's kernel.

[plugins."io.containerd.grpc.v1.cri".cni]
bin_dir = "{directory}/cni-plugins"
conf_dir = "{directory}/cni"
"""

_COREFILE = """
.:53 {{
    bind {ip}
    errors
    kubernetes cluster.local in-addr.arpa {{
        kubeconfig {kubeconfig} {context}
    }}
    cache 30
}}
"""

_KUBELET_CONFIG = {
    "apiVersion": "kubelet.config.k8s.io/v1beta1",
    "kind": "KubeletConfiguration",
    "address": MACHINE_IP,
    # Nothing outside the sandbox can connect.
    "authentication": {"anonymous": {"enabled": True}, "webhook": {"enabled": False}},
    "authorization": {"mode": "AlwaysAllow"},
    "cgroupDriver": "cgroupfs",
    "failCgroupV1": False,
    "failSwapOn": False,
    "protectKernelDefaults": True,
    "oomScoreAdj": 0,
    "volumePluginDir": "/var/lib/kubelet/volume-plugins",
    "clusterDNS": [MACHINE_IP],
    "clusterDomain": "cluster.local",
    "resolvConf": "",
    # A nearly full disk on the host must not remove images or pods.
    "imageGCHighThresholdPercent": 100,
    "evictionHard": {"memory.available": "100Mi"},
}


class Machine:
    """What a test can do to the machine, beyond the Kubernetes API."""

    def __init__(self, sandbox: Sandbox, api: ControlPlane) -> None:
        self.sandbox = sandbox
        self._api = api

    @contextmanager
    def cordoned(self) -> Iterator[None]:
        """Keep new pods off the machine inside the `with` block."""
        self._api.patch(_NODE, {"spec": {"unschedulable": True}})
        try:
            yield
        finally:
            self._api.patch(_NODE, {"spec": {"unschedulable": False}})

    def signal_container(self, container_id: str, signal_name: str) -> None:
        self.sandbox.run("ctr", "--namespace=k8s.io", "tasks", "kill", f"--signal={signal_name}", container_id)

    def is_ip_in_use(self, ip: str) -> bool:
        """Return whether a pod has `ip`. A pod loses its address after its containers have ended."""
        return self.sandbox.locate(f"{_LEASES}/{ip}").exists()

    def plan_ip(self, pod_name: str, ip: str) -> None:
        """Give `ip` to the next pod with this name, instead of the next unused address."""
        self.sandbox.locate(f"{_PLANNED_IPS}/{pod_name}").write_text(ip)

    def locate_volume(self, name: str) -> Path:
        """Return the directory of the PersistentVolume `name`."""
        return self.sandbox.locate(f"{_VOLUMES}/{name}")


def start_machine(sandbox: Sandbox, api: ControlPlane, images: Path) -> Machine:
    """Start the machine with the images in the tar file `images`, and wait until it is ready."""
    machine = Machine(sandbox, api)
    _configure_network(sandbox)
    _start_containerd(sandbox, images)
    kubeconfig = f"--kubeconfig={api.kubeconfig}"
    config = sandbox.write_config("kubelet.json", _KUBELET_CONFIG)
    sandbox.start_daemon(find_program("kubelet"), kubeconfig, f"--config={config}", f"--node-ip={MACHINE_IP}")
    sandbox.start_daemon(
        find_program("kube-proxy"),
        kubeconfig,
        f"--cluster-cidr={POD_NETWORK}",
        "--oom-score-adj=0",
        "--conntrack-max-per-core=0",  # The size of this table is a setting of the host.
    )
    corefile = _COREFILE.format(ip=MACHINE_IP, kubeconfig=api.kubeconfig, context=CONTEXT)
    sandbox.start_daemon(find_program("coredns"), f"-conf={sandbox.write_config('Corefile', corefile)}")
    _create_volumes(machine, api)

    def is_ready() -> bool:
        sandbox.check_daemons()
        conditions = api.get(_NODE)["status"]["conditions"]
        return any(condition["type"] == "Ready" and condition["status"] == "True" for condition in conditions)

    until(is_ready, "a ready machine", 120, interval_s=0.25)
    return machine


def _configure_network(sandbox: Sandbox) -> None:
    """Give each pod its own link to the machine. With a bridge, Services would need the kernel module br_netfilter."""
    sandbox.run("ip", "address", "add", f"{MACHINE_IP}/32", "dev", "lo")
    sandbox.run("ip", "route", "add", "blackhole", POD_NETWORK)  # The address of a deleted pod does not answer.
    addresses = {"type": "planned", "ranges": [[{"subnet": POD_NETWORK}]], "routes": [{"dst": "0.0.0.0/0"}]}
    network = {"cniVersion": "1.0.0", "name": "pods", "plugins": [{"type": "ptp", "ipam": addresses}]}
    sandbox.write_config("cni/pods.conflist", network)
    sandbox.locate(_PLANNED_IPS).mkdir()
    plugin = sandbox.write_config("cni-plugins/planned", _ADDRESS_PLUGIN)
    plugin.chmod(0o755)
    for name in ("ptp", "loopback"):
        (plugin.parent / name).symlink_to(CNI_PLUGINS / name)


def _start_containerd(sandbox: Sandbox, images: Path) -> None:
    config = _CONTAINERD_CONFIG.format(pause_image=PAUSE_IMAGE, directory=sandbox.directory)
    sandbox.start_daemon("containerd", f"--config={sandbox.write_config('containerd.toml', config)}")

    def is_ready() -> bool:
        sandbox.check_daemons()
        return bool(sandbox.run("ctr", "version"))

    until(is_ready, "a ready containerd", 60, interval_s=0.25)
    sandbox.run("ctr", "--namespace=k8s.io", "images", "import", str(images))


def _create_volumes(machine: Machine, api: ControlPlane) -> None:
    """Create a default StorageClass with volumes that look like new disks: they are root's, and have a lost+found."""
    storage_class = {
        "metadata": {"name": STORAGE_CLASS, "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}},
        "provisioner": "kubernetes.io/no-provisioner",
        "volumeBindingMode": "WaitForFirstConsumer",
    }
    api.create("/apis/storage.k8s.io/v1/storageclasses", storage_class)
    on_this_machine = {"key": "kubernetes.io/hostname", "operator": "In", "values": [HOSTNAME]}
    affinity = {"required": {"nodeSelectorTerms": [{"matchExpressions": [on_this_machine]}]}}
    for index in range(_VOLUME_COUNT):
        name = f"volume-{index}"
        (machine.locate_volume(name) / "lost+found").mkdir(mode=0o700, parents=True)
        create_volume(api, name, {"local": {"path": f"{_VOLUMES}/{name}"}, "nodeAffinity": affinity})


def create_volume(api: ControlPlane, name: str, source: dict[str, object]) -> None:
    """Create a PersistentVolume of the default class. `source` has the fields that say where it is."""
    spec = {"storageClassName": STORAGE_CLASS, "capacity": {"storage": "10Gi"}, "accessModes": ["ReadWriteOnce"]}
    api.create("/api/v1/persistentvolumes", {"metadata": {"name": name}, "spec": spec | source})
