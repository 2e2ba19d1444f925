"""A real Kubernetes control plane on the loopback interface: etcd, the API server, the controllers and the scheduler.

Its machines and volumes exist only as API objects. `kubelet.py` runs the pods.
"""

from __future__ import annotations

import json
import os
import secrets
import shutil
import socket
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import requests

from tests.support.containers.engine import MissingTool
from tests.support.processes.polling import until
from tests.support.tools import SERVERS_DIR

INSTALL = "micromamba create -p .servers/kubernetes -c conda-forge kubernetes-server kubernetes-client etcd"
NAMESPACE = "cache"
CORE = f"/api/v1/namespaces/{NAMESPACE}"
MACHINES = 6
_VOLUMES = 10
_CONTROLLERS = "statefulset,disruption,endpointslice,serviceaccount,persistentvolume-binder,pvc-protection"


def find_program(name: str) -> str:
    """Return the path of a Kubernetes program.

    Raises: MissingTool if it is not installed.
    """
    path = shutil.which(name, path=SERVERS_DIR / "kubernetes" / "bin") or shutil.which(name)
    if path is None:
        raise MissingTool(f"{name} is missing: {INSTALL}")
    return path


class ControlPlane:
    """An administrator's access to the API server, by HTTP and with kubectl."""

    def __init__(self, directory: Path, port: int) -> None:
        self.url, self.token = f"https://127.0.0.1:{port}", secrets.token_hex(16)
        self.kubeconfig = directory / "kubeconfig"
        self._directory = directory
        self._certificate = str(directory / "apiserver.crt")
        config = {
            "clusters": [{"name": "test", "cluster": {"server": self.url, "certificate-authority": self._certificate}}],
            "users": [{"name": "test", "user": {"token": self.token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test", "namespace": NAMESPACE}}],
            "current-context": "test",
        }
        self.kubeconfig.write_text(json.dumps({"apiVersion": "v1", "kind": "Config", **config}))
        self._session = requests.Session()
        self._session.trust_env = False  # No proxy, and no other certificates.

    def request(self, method: str, path: str, body: object = None) -> requests.Response:
        """Send one API request. The body of a PATCH is a strategic merge patch."""
        content = "application/strategic-merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": content}
        return self._session.request(
            method, self.url + path, json=body, headers=headers, verify=self._certificate, timeout=60
        )

    def get(self, path: str) -> Any:
        response = self.request("GET", path)
        assert response.ok, response.text
        return response.json()

    def create(self, path: str, body: object) -> None:
        response = self.request("POST", path, body)
        assert response.ok, response.text

    def kubectl(self, *args: str) -> str:
        """Run kubectl, which must succeed without a warning from the server, and return its output."""
        options = [f"--kubeconfig={self.kubeconfig}", f"--cache-dir={self._directory / 'cache'}", "--warnings-as-errors"]
        command = [find_program("kubectl"), *options, *args]
        done = subprocess.run(command, capture_output=True, text=True, timeout=700, check=False)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def is_ready(self) -> bool:
        try:
            return self.request("GET", "/readyz").ok
        except OSError:  # The port is closed, or the certificate is not written yet.
            return False


def _find_free_ports(count: int) -> list[int]:
    with ExitStack() as stack:
        return [stack.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1] for _ in range(count)]


@contextmanager
def _run(directory: Path, name: str, *options: str) -> Iterator[subprocess.Popen[bytes]]:
    """Run the program `name` with its log in `directory`, and kill it afterwards."""
    command = [find_program(name), *options]
    if shutil.which("setpriv"):
        command = ["setpriv", "--pdeathsig", "KILL", *command]  # Also stop it if the tests are killed.
    with (directory / f"{name}.log").open("wb") as log:
        process = subprocess.Popen(command, stdout=log, stderr=log, env={"PATH": os.environ["PATH"]})
    try:
        yield process
    finally:
        process.kill()
        process.wait()


@contextmanager
def running_control_plane(directory: Path) -> Iterator[ControlPlane]:
    """Start a control plane with its files in `directory`, with machines, volumes and the namespace `NAMESPACE`.

    Raises: MissingTool if a program is not installed.
    """
    find_program("kubectl")
    api_port, *etcd_ports = _find_free_ports(3)
    client_url, peer_url = (f"http://127.0.0.1:{port}" for port in etcd_ports)
    api, key = ControlPlane(directory, api_port), directory / "accounts.key"
    (directory / "tokens").write_text(f"{api.token},admin,admin,system:masters\n")
    subprocess.run(["openssl", "genrsa", "-out", str(key), "2048"], check=True, capture_output=True)
    with ExitStack() as stack:
        stack.enter_context(_run(
            directory, "etcd", f"--data-dir={directory / 'etcd'}", f"--listen-client-urls={client_url}",
            f"--advertise-client-urls={client_url}", f"--listen-peer-urls={peer_url}",
            f"--initial-advertise-peer-urls={peer_url}", f"--initial-cluster=default={peer_url}",
        ))  # fmt: skip
        server = stack.enter_context(_run(
            directory, "kube-apiserver", f"--etcd-servers={client_url}", "--bind-address=127.0.0.1",
            f"--secure-port={api_port}", "--advertise-address=127.0.0.1", "--endpoint-reconciler-type=none",
            f"--cert-dir={directory}", f"--token-auth-file={directory / 'tokens'}", "--anonymous-auth=false",
            f"--service-account-key-file={key}", f"--service-account-signing-key-file={key}",
            f"--service-account-issuer={api.url}", "--service-cluster-ip-range=127.96.0.0/24",
            "--disable-admission-plugins=TaintNodesByCondition",  # No controller would remove the not-ready taint.
        ))  # fmt: skip
        until(lambda: server.poll() is not None or api.is_ready(), "the API server", 180, interval_s=0.5)
        assert server.poll() is None, (directory / "kube-apiserver.log").read_text()[-2000:]
        common = (f"--kubeconfig={api.kubeconfig}", "--secure-port=0", "--leader-elect=false")
        stack.enter_context(_run(directory, "kube-controller-manager", *common, f"--controllers={_CONTROLLERS}"))
        stack.enter_context(_run(directory, "kube-scheduler", *common))
        _create_resources(api)
        yield api


def _create_resources(api: ControlPlane) -> None:
    """Create the machines, the volumes, and a namespace that enforces the strictest Pod Security Standard."""
    labels = {f"pod-security.kubernetes.io/{mode}": "restricted" for mode in ("enforce", "warn")}
    api.create("/api/v1/namespaces", {"metadata": {"name": NAMESPACE, "labels": labels}})
    for index in range(MACHINES):
        # Without anti-affinity, the scheduler would put several pods on the first machine, which is much larger.
        capacity = {"cpu": "1" if index else "64", "memory": "4Gi" if index else "256Gi", "pods": "100"}
        name = f"machine-{index}"
        metadata = {"name": name, "labels": {"kubernetes.io/hostname": name}}
        api.create("/api/v1/nodes", {"metadata": metadata, "status": {"capacity": capacity, "allocatable": capacity}})
    for index in range(_VOLUMES):
        spec = {"capacity": {"storage": "10Gi"}, "accessModes": ["ReadWriteOnce"], "hostPath": {"path": f"/unused/{index}"}}
        api.create("/api/v1/persistentvolumes", {"metadata": {"name": f"volume-{index}"}, "spec": spec})
    until(lambda: api.request("GET", f"{CORE}/serviceaccounts/default").ok, "the controllers", 120, interval_s=0.5)
