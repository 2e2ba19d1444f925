"""A Kubernetes control plane in a sandbox: etcd, the API server, the controllers and the scheduler.

It listens on the sandbox's loopback interface, so a caller must have entered the sandbox's network.
"""

import secrets
import subprocess
from typing import Any

import requests

from tests.deploy.kubernetes.programs import find_program
from tests.deploy.kubernetes.sandbox import Sandbox
from tests.support.patience import scale_timeout
from tests.support.processes.polling import until
from tests.support.tools import ROOT

NAMESPACE = "cache"
CORE = f"/api/v1/namespaces/{NAMESPACE}"
CONTEXT = "test"
_URL = "https://127.0.0.1:6443"
_SERVICE_NETWORK = "10.96.0.0/24"
_CONTROLLERS = "statefulset,job,disruption,endpointslice,serviceaccount,persistentvolume-binder,pvc-protection"


class ControlPlane:
    """An administrator's access to the API server, by HTTP and with kubectl."""

    def __init__(self, sandbox: Sandbox) -> None:
        self.token = secrets.token_hex(16)
        self._directory = sandbox.directory
        self._certificate = str(sandbox.directory / "apiserver.crt")
        config = {
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "test", "cluster": {"server": _URL, "certificate-authority": self._certificate}}],
            "users": [{"name": "test", "user": {"token": self.token}}],
            "contexts": [{"name": CONTEXT, "context": {"cluster": "test", "user": "test", "namespace": NAMESPACE}}],
            "current-context": CONTEXT,
        }
        self.kubeconfig = sandbox.write_config("kubeconfig", config)
        self._session = requests.Session()
        self._session.trust_env = False  # No proxy, and no other certificates.

    def request(self, method: str, path: str, body: object = None) -> requests.Response:
        """Send one API request. The body of a PATCH is a JSON merge patch."""
        content = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": content}
        return self._session.request(
            method, _URL + path, json=body, headers=headers, verify=self._certificate, timeout=scale_timeout(60)
        )

    def get(self, path: str) -> Any:
        response = self.request("GET", path)
        assert response.ok, response.text
        return response.json()

    def create(self, path: str, body: object) -> None:
        response = self.request("POST", path, body)
        assert response.ok, response.text

    def patch(self, path: str, body: object) -> None:
        response = self.request("PATCH", path, body)
        assert response.ok, response.text

    def kubectl(self, *args: str) -> str:
        """Run kubectl in the checkout, and return its output. It must succeed without a warning from the server."""
        options = [f"--kubeconfig={self.kubeconfig}", f"--cache-dir={self._directory / 'cache'}", "--warnings-as-errors"]
        command = [find_program("kubectl"), *options, *args]
        done = subprocess.run(
            command, cwd=ROOT, env={}, capture_output=True, text=True, timeout=scale_timeout(700), check=False
        )
        assert done.returncode == 0, f"{args}\n{done.stdout}{done.stderr}"
        return done.stdout

    def create_namespace(self, name: str) -> None:
        """Create a namespace that enforces the strictest Pod Security Standard, and wait until it accepts pods."""
        labels = {f"pod-security.kubernetes.io/{mode}": "restricted" for mode in ("enforce", "warn")}
        self.create("/api/v1/namespaces", {"metadata": {"name": name, "labels": labels}})
        account = f"/api/v1/namespaces/{name}/serviceaccounts/default"
        until(lambda: self.get(account), "a service account", 120, interval_s=0.25)


def start_control_plane(sandbox: Sandbox) -> ControlPlane:
    """Start a control plane with the namespace `NAMESPACE`."""
    api = ControlPlane(sandbox)
    tokens = sandbox.write_config("tokens", f"{api.token},admin,admin,system:masters\n")
    key = sandbox.write_config("accounts.key", sandbox.run("openssl", "genrsa", "2048"))
    sandbox.start_daemon(find_program("etcd"), "--data-dir=/run/etcd")
    sandbox.start_daemon(
        find_program("kube-apiserver"),
        "--etcd-servers=http://127.0.0.1:2379",
        "--bind-address=127.0.0.1",
        "--advertise-address=127.0.0.1",
        "--endpoint-reconciler-type=none",
        f"--cert-dir={sandbox.directory}",
        f"--token-auth-file={tokens}",
        "--anonymous-auth=false",
        f"--service-account-key-file={key}",
        f"--service-account-signing-key-file={key}",
        f"--service-account-issuer={_URL}",
        f"--service-cluster-ip-range={_SERVICE_NETWORK}",
        "--kubelet-preferred-address-types=InternalIP",
        "--disable-admission-plugins=TaintNodesByCondition",  # No controller would remove the not-ready taint.
    )

    def is_ready() -> bool:
        sandbox.check_daemons()
        return api.request("GET", "/readyz").ok

    until(is_ready, "a ready API server", 180, interval_s=0.25)
    options = (f"--kubeconfig={api.kubeconfig}", "--secure-port=0", "--leader-elect=false")
    sandbox.start_daemon(find_program("kube-controller-manager"), *options, f"--controllers={_CONTROLLERS}")
    sandbox.start_daemon(find_program("kube-scheduler"), *options)
    api.create_namespace(NAMESPACE)
    return api
