"""Watches the pods of the StatefulSet, starts clients beside them, and causes faults."""

from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from tests.deploy.kubernetes.control_plane import CORE, NAMESPACE, ControlPlane
from tests.deploy.kubernetes.images import IMAGE
from tests.deploy.kubernetes.machine import Machine
from tests.support.processes.polling import GiveUp, until

SELECTOR = "app.kubernetes.io/name=hashslot"
_SERVICES = ("hashslot", "hashslot-nodes")
_CLIENT_SECURITY = {
    "runAsNonRoot": True,
    "runAsUser": 10001,
    "allowPrivilegeEscalation": False,
    "capabilities": {"drop": ["ALL"]},
    "seccompProfile": {"type": "RuntimeDefault"},
}


@dataclass(frozen=True)
class Pod:
    """A pod with one container, as the API server reported it at one moment."""

    manifest: dict[str, Any]

    @property
    def name(self) -> str:
        return self.manifest["metadata"]["name"]

    @property
    def ip(self) -> str:
        return self.manifest["status"].get("podIP", "")

    @property
    def is_ready(self) -> bool:
        conditions = self.manifest["status"].get("conditions", [])
        return any(condition["type"] == "Ready" and condition["status"] == "True" for condition in conditions)

    @property
    def is_deleted(self) -> bool:
        return "deletionTimestamp" in self.manifest["metadata"]

    @property
    def container_status(self) -> dict[str, Any]:
        """The container's status, which is empty until the kubelet has reported one."""
        return self.manifest["status"].get("containerStatuses", [{}])[0]

    @property
    def container_id(self) -> str:
        return self.container_status.get("containerID", "").removeprefix("containerd://")

    @property
    def exit_status(self) -> int | None:
        return self.container_status.get("state", {}).get("terminated", {}).get("exitCode")


@dataclass(frozen=True)
class StoppedPod:
    """What a pod has left behind, before its successor could start."""

    name: str
    exit_status: int
    log: str
    nodes_conf: bytes


def parse_log(data: bytes, streams: tuple[str, ...] = ("stdout", "stderr")) -> str:
    """Return what a container has written to `streams`, given the `data` of its log file."""
    output = []
    complete_lines = data.decode(errors="replace").split("\n")[:-1]
    for line in complete_lines:
        _, stream, tag, content = line.split(" ", 3)
        if stream in streams:
            output.append(content if tag == "P" else content + "\n")  # P marks a part of a long line.
    return "".join(output)


class Pods:
    """The pods in `NAMESPACE`."""

    def __init__(self, api: ControlPlane, machine: Machine) -> None:
        self._api = api
        self._machine = machine

    def get(self, name: str) -> Pod:
        return Pod(self._api.get(f"{CORE}/pods/{name}"))

    def list_nodes(self) -> list[Pod]:
        """Return the pods of the StatefulSet that have been given to the machine, in the order of their numbers."""
        items = self._api.get(f"{CORE}/pods?labelSelector={SELECTOR}")["items"]
        return [Pod(item) for item in items if "nodeName" in item["spec"]]

    def read_log(self, pod: Pod, streams: tuple[str, ...] = ("stdout", "stderr")) -> str:
        """Return the output of the pod's first container, which is empty if that has not started."""
        try:
            return parse_log(self._locate_log(pod).read_bytes(), streams)
        except FileNotFoundError:
            return ""

    def wait(self, what: str, condition: Callable[[], object], limit_s: float = 120) -> None:
        """Wait until `condition` holds. Fail with the pods' logs if it does not, or if a node had to be restarted."""

        def holds() -> object:
            self._machine.sandbox.check_daemons()
            for pod in self.list_nodes():
                if pod.container_status.get("restartCount"):
                    raise GiveUp(f"{pod.name} has exited or failed its liveness probe: {pod.container_status}")
            return condition()

        until(holds, what, limit_s, interval_s=0.25, details=self._describe)

    def resolve(self, name: str) -> str:
        """Return the address that cluster DNS gives to pod 0 for the pod `name`."""
        return self._api.kubectl("exec", "hashslot-0", "--", "getent", "hosts", f"{name}.hashslot-nodes").split()[0]

    def start_client(self, name: str, **container: object) -> Pod:
        """Start a pod with the hashslot image that is no node. `container` has further fields of its container."""
        container |= {"name": "client", "image": IMAGE, "imagePullPolicy": "Never", "securityContext": _CLIENT_SECURITY}
        spec = {
            "containers": [container],
            "restartPolicy": "Never",
            "automountServiceAccountToken": False,
            "enableServiceLinks": False,
        }
        self._api.create(f"{CORE}/pods", {"metadata": {"name": name}, "spec": spec})
        self.wait(f"a started {name}", lambda: self.get(name).container_id)
        return self.get(name)

    def stop_client(self, client: Pod) -> int:
        """Send SIGTERM to `client`, and return its exit status."""
        assert self.get(client.name).exit_status is None, self.read_log(client)
        self._machine.signal_container(client.container_id, "SIGTERM")
        self.wait(f"the end of {client.name}", lambda: self.get(client.name).exit_status is not None)
        return self.get(client.name).exit_status

    def crash(self, pods: list[Pod]) -> None:
        """Delete `pods` without letting their nodes shut down.

        Even after a forced deletion, the kubelet sends SIGTERM first, and it would restart a container that was killed
        earlier. The nodes are therefore suspended until the kubelet kills them.
        """
        for pod in pods:
            self._machine.signal_container(pod.container_id, "SIGSTOP")
        self._api.kubectl("delete", "pods", *(pod.name for pod in pods), "--force", "--grace-period=0", "--wait=false")

    def wait_until_gone(self, pods: list[Pod]) -> None:
        """Wait until the deleted `pods` have left the API, their containers have ended and their addresses are free.

        Delete them with `--wait=false`. kubectl 1.34 can mistake a StatefulSet's new pod for the old one, and wait forever.
        """
        self.wait("removed pods", lambda: not any(pod.is_deleted for pod in self.list_nodes()))
        self.wait("stopped pods", lambda: not any(self._machine.is_ip_in_use(pod.ip) for pod in pods))

    @contextmanager
    def frozen_endpoints(self) -> Iterator[None]:
        """Keep CoreDNS and kube-proxy at the pods' present addresses inside the `with` block.

        Kubernetes does not update the endpoints of a Service without a selector.
        """
        with ExitStack() as restore:
            for name in _SERVICES:
                path = f"{CORE}/services/{name}"
                selector = self._api.get(path)["spec"]["selector"]
                self._api.patch(path, {"spec": {"selector": None}})
                restore.callback(self._api.patch, path, {"spec": {"selector": selector}})
            yield

    @contextmanager
    def recording_stops(self, pods: list[Pod]) -> Iterator[Callable[[], list[StoppedPod]]]:
        """Yield a function that waits until all `pods` have been deleted, and returns what each has left behind.

        A finalizer keeps each pod's successor away from the volume until that function has read nodes.conf.
        """
        stopped: dict[str, StoppedPod] = {}

        def have_all_stopped() -> bool:
            for pod in self.list_nodes():
                if pod.name not in stopped and pod.is_deleted and pod.exit_status is not None:
                    log = parse_log(logs[pod.name].read())
                    stopped[pod.name] = StoppedPod(pod.name, pod.exit_status, log, self._read_nodes_conf(pod))
                    self._set_finalizers(pod.name, [])
            return len(stopped) == len(pods)

        def wait_for_stops() -> list[StoppedPod]:
            self.wait("all pods stopped", have_all_stopped, 300)
            return list(stopped.values())

        with ExitStack() as stack:
            # The kubelet removes a deleted pod's log file at once.
            logs = {pod.name: stack.enter_context(self._locate_log(pod).open("rb")) for pod in pods}
            for pod in pods:
                self._set_finalizers(pod.name, ["hashslot.test/record"])
                stack.callback(self._set_finalizers, pod.name, [])
            yield wait_for_stops

    def _set_finalizers(self, name: str, finalizers: list[str]) -> None:
        response = self._api.request("PATCH", f"{CORE}/pods/{name}", {"metadata": {"finalizers": finalizers}})
        assert response.ok or response.status_code == 404, response.text

    def _read_nodes_conf(self, pod: Pod) -> bytes:
        claim = self._api.get(f"{CORE}/persistentvolumeclaims/data-{pod.name}")
        return (self._machine.locate_volume(claim["spec"]["volumeName"]) / "nodes.conf").read_bytes()

    def _locate_log(self, pod: Pod) -> Path:
        uid = pod.manifest["metadata"]["uid"]
        (container,) = pod.manifest["spec"]["containers"]
        return self._machine.sandbox.locate(f"/var/log/pods/{NAMESPACE}_{pod.name}_{uid}/{container['name']}/0.log")

    def _describe(self) -> str:
        pods = [Pod(item) for item in self._api.get(f"{CORE}/pods")["items"]]
        logs = [f"-- {pod.name} at {pod.ip}\n{self.read_log(pod)[-3000:]}" for pod in pods]
        warnings = self._api.kubectl("events", "--types=Warning")[-3000:]
        return "\n".join([self._api.kubectl("get", "pods"), warnings, *logs])
