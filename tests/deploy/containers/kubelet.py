"""Runs the pods of a real control plane as Docker containers, in place of the kubelet, the pod network and cluster DNS.

A container gets its pod's image, arguments, environment, user, volumes and probes. Each pod gets a new IP address. Names
come from the Services' EndpointSlices and are written to each container's /etc/hosts, so that a test can delay them as a
DNS cache does. Resource limits and network policies are not applied, and a container that exits is an error.
"""

from __future__ import annotations

import base64
import io
import ipaddress
import os
import re
import tarfile
import threading
import time
import traceback
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from docker.models.containers import Container
from docker.types import IPAMConfig, IPAMPool

from tests.deploy.containers.control_plane import CORE, NAMESPACE, ControlPlane
from tests.support.containers.engine import Engine
from tests.support.processes.polling import until

_POLL_S = 0.25
_HOSTS_BYTES = 4096
"""Hosts files are padded to this size and overwritten in place, so that a lookup never finds one empty."""


@dataclass
class Pod:
    """One pod, from its start until after it has stopped."""

    manifest: dict[str, Any]
    ip: str
    container: Container | None = None
    is_ready: bool = False
    grace_s: int | None = None
    """The time between SIGTERM and SIGKILL, once the pod is to stop."""
    has_stopped: bool = False
    exit_status: int | None = None
    last_log: str = ""
    last_nodes_conf: bytes = b""
    streaks: dict[str, int] = field(default_factory=dict)
    """For each probe, the number of consecutive successes, or of failures as a negative number."""

    @property
    def name(self) -> str:
        return self.manifest["metadata"]["name"]

    def read_log(self) -> str:
        return self.last_log if self.container is None else self.container.logs().decode(errors="replace")


def expand(text: str, environment: dict[str, str]) -> str:
    """Replace each `$(NAME)` in `text` that `environment` defines, as Kubernetes does."""
    return re.sub(r"\$\((\w+)\)", lambda match: environment.get(match[1], match[0]), text)


class Kubelet:
    """Starts, probes and stops a container for every scheduled pod, on a network without a route to the outside."""

    def __init__(self, api: ControlPlane, engine: Engine, directory: Path) -> None:
        self.pods: list[Pod] = []
        """All pods so far, oldest first."""
        self.planned_ips: dict[str, str] = {}
        """The addresses for the next pods with these names, instead of unused ones."""
        self.starts_pods = self.updates_dns = True
        self._api, self._docker, self._directory = api, engine.client, directory
        self._prefix = f"hashslot-test-pods-{os.getpid()}"
        self._errors: list[str] = []
        self.records = ""
        """The names that resolve, as lines of a hosts file."""
        self._hosts_files: dict[Path, str] = {}
        self._volumes: set[str] = set()
        self._is_closing = False
        # Docker accepts chosen addresses only in a chosen subnet, so let it find a free one first.
        trial = self._docker.networks.create(self._prefix, internal=True)
        subnet = trial.attrs["IPAM"]["Config"][0]["Subnet"]
        trial.remove()
        ipam = IPAMConfig(pool_configs=[IPAMPool(subnet)])
        self._network = self._docker.networks.create(self._prefix, internal=True, ipam=ipam)
        self._unused_ips = map(str, ipaddress.IPv4Network(subnet).hosts())
        next(self._unused_ips)  # The gateway.
        (directory / "nsswitch.conf").write_text("hosts: files\n")
        self._threads: list[threading.Thread] = []
        self._spawn(self._watch)

    def close(self) -> None:
        """Remove all containers, their volumes and the network."""
        self._is_closing = True
        self._threads[0].join()
        for pod in self.pods:
            pod.grace_s = 0
        for thread in self._threads:
            thread.join()
        for container in self._docker.containers.list(all=True, filters={"label": self._prefix}):
            container.remove(force=True)
        for volume in self._volumes:
            self._docker.volumes.get(volume).remove()
        self._network.remove()

    @property
    def running(self) -> dict[str, Pod]:
        """The pods that have not stopped, by name."""
        return {pod.name: pod for pod in self.pods if not pod.has_stopped}

    def wait(self, what: str, condition: Callable[[], bool], limit_s: float = 120) -> None:
        """Wait until `condition` holds. Fail with the pods' logs if it does not, or if a pod has failed."""
        try:
            until(lambda: bool(self._errors) or condition(), what, limit_s, interval_s=_POLL_S)
        except AssertionError as error:
            self._errors.append(str(error))
        if self._errors:
            logs = [f"-- {name} at {pod.ip}\n{pod.read_log()[-3000:]}" for name, pod in self.running.items()]
            raise AssertionError("\n".join(self._errors + logs))

    def start_client(self, image: str, **options: Any) -> Container:
        """Start a container that is not a pod, but has an address on the pods' network and can resolve their names."""
        return self._start_container(image, "client", next(self._unused_ips), [], **options)

    def _spawn(self, function: Callable[..., None], *args: object) -> None:
        def run() -> None:
            try:
                function(*args)
            except Exception:
                self._errors.append(traceback.format_exc())

        self._threads.append(thread := threading.Thread(target=run, daemon=True))
        thread.start()

    def _watch(self) -> None:
        """Start and stop pods as the API server lists them, and keep the names up to date."""
        while not self._is_closing:
            listed = {item["metadata"]["uid"]: item for item in self._api.get(f"{CORE}/pods")["items"]}
            for pod in list(self.pods):
                manifest = listed.pop(pod.manifest["metadata"]["uid"], None)
                pod.grace_s = 0 if manifest is None else manifest["metadata"].get("deletionGracePeriodSeconds")
            for manifest in listed.values():
                name = manifest["metadata"]["name"]
                if self.starts_pods and "nodeName" in manifest["spec"] and name not in self.running:
                    self.pods.append(pod := Pod(manifest, self.planned_ips.pop(name, "") or next(self._unused_ips)))
                    self._spawn(self._run_pod, pod)
            if self.updates_dns and (records := self._build_records()) != self.records:
                self.records = records
                for path in list(self._hosts_files):
                    self._write_hosts(path)
            time.sleep(_POLL_S)

    def _build_records(self) -> str:
        """Return hosts lines for the pods of headless Services. Another Service's name leads to its ready pods."""
        lines = []
        for item in self._api.get(f"/apis/discovery.k8s.io/v1/namespaces/{NAMESPACE}/endpointslices")["items"]:
            labels = item["metadata"]["labels"]
            service = labels["kubernetes.io/service-name"]
            for endpoint in item["endpoints"] or []:
                if endpoint["conditions"]["ready"]:
                    is_headless = "service.kubernetes.io/headless" in labels
                    name = f"{endpoint['hostname']}.{service}" if is_headless else service
                    lines.append(f"{endpoint['addresses'][0]} {name}.{NAMESPACE}.svc {name}\n")
        return "".join(sorted(lines))

    def _write_hosts(self, path: Path) -> None:
        with path.open("r+") as file:
            file.write((self._hosts_files[path] + self.records).ljust(_HOSTS_BYTES, "\n"))

    def _start_container(self, image: str, hostname: str, ip: str, volumes: list[str], **options: Any) -> Container:
        hosts = self._directory / f"hosts-{hostname}-{ip}"
        hosts.touch()
        self._hosts_files[hosts] = f"127.0.0.1 localhost\n{ip} {hostname}\n"
        self._write_hosts(hosts)
        container = self._docker.containers.create(
            image,
            hostname=hostname,
            labels=[self._prefix],
            volumes=[*volumes, f"{hosts}:/etc/hosts:ro", f"{self._directory / 'nsswitch.conf'}:/etc/nsswitch.conf:ro"],
            healthcheck={"test": ["NONE"]},  # Kubernetes ignores the image's health check.
            network=self._prefix,
            networking_config={self._prefix: self._docker.api.create_endpoint_config(ipv4_address=ip)},
            **options,
        )
        container.start()
        return container

    def _build_environment(self, pod: Pod, variables: list[dict[str, Any]]) -> dict[str, str]:
        environment: dict[str, str] = {}
        for variable in variables:
            name, source = variable["name"], variable.get("valueFrom", {})
            if "fieldRef" in source:
                section, key = source["fieldRef"]["fieldPath"].split(".")
                environment[name] = pod.manifest[section][key]
            elif reference := source.get("secretKeyRef"):
                secret = self._api.get(f"{CORE}/secrets/{reference['name']}")
                environment[name] = base64.b64decode(secret["data"][reference["key"]]).decode()
            else:
                environment[name] = expand(variable["value"], environment)
        return environment

    def _start_pod(self, pod: Pod) -> Container:
        spec = pod.manifest["spec"]
        (template,) = spec["containers"]
        claims = {volume["name"]: volume["persistentVolumeClaim"]["claimName"] for volume in spec["volumes"]}
        volumes = {}
        for mount in template["volumeMounts"]:
            claim = self._api.get(f"{CORE}/persistentvolumeclaims/{claims[mount['name']]}")
            volumes[f"{self._prefix}-{claim['spec']['volumeName']}"] = mount["mountPath"]
        self._volumes.update(volumes)
        environment, security = self._build_environment(pod, template["env"]), template["securityContext"]
        return self._start_container(
            template["image"],
            spec["hostname"],
            pod.ip,
            [f"{volume}:{path}" for volume, path in volumes.items()],
            command=[expand(argument, environment) for argument in template["args"]],
            environment=environment,
            user="{runAsUser}:{runAsGroup}".format_map(spec["securityContext"]),
            read_only=security["readOnlyRootFilesystem"],
            cap_drop=security["capabilities"]["drop"],
        )

    def _run_pod(self, pod: Pod) -> None:
        container = pod.container = self._start_pod(pod)
        self._report_status(pod)
        (template,) = pod.manifest["spec"]["containers"]
        due_s = {kind: time.monotonic() + template[kind]["periodSeconds"] for kind in ("readinessProbe", "livenessProbe")}
        while pod.grace_s is None:
            for kind in due_s:
                if time.monotonic() >= due_s[kind]:
                    due_s[kind] = time.monotonic() + template[kind]["periodSeconds"]
                    self._probe(pod, kind, template[kind])
            time.sleep(_POLL_S / 2)
        if pod.grace_s:
            container.stop(timeout=pod.grace_s)
        else:
            container.kill()
        pod.exit_status, pod.last_log = container.wait()["StatusCode"], pod.read_log()
        if pod.exit_status == 0:
            with tarfile.open(fileobj=io.BytesIO(b"".join(container.get_archive("/data/nodes.conf")[0]))) as tar:
                pod.last_nodes_conf = tar.extractfile("nodes.conf").read()
        pod.container = None
        container.remove()
        pod.has_stopped = True
        options = {"gracePeriodSeconds": 0, "preconditions": {"uid": pod.manifest["metadata"]["uid"]}}
        self._api.request("DELETE", f"{CORE}/pods/{pod.name}", options)

    def _probe(self, pod: Pod, kind: str, probe: dict[str, Any]) -> None:
        status, output = pod.container.exec_run(probe["exec"]["command"])
        before = pod.streaks.get(kind, 0)
        streak = pod.streaks[kind] = min(before, 0) - 1 if status else max(before, 0) + 1
        has_failed = -streak >= probe["failureThreshold"]
        if kind == "livenessProbe":
            assert not has_failed, f"the liveness probe of {pod.name} failed: {output}"
        elif has_failed if pod.is_ready else streak >= probe["successThreshold"]:
            pod.is_ready = not pod.is_ready
            self._report_status(pod)

    def _report_status(self, pod: Pod) -> None:
        now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
        condition = {"type": "Ready", "status": str(pod.is_ready), "lastTransitionTime": now}
        status = {"phase": "Running", "podIP": pod.ip, "podIPs": [{"ip": pod.ip}], "conditions": [condition]}
        patch = {"metadata": {"uid": pod.manifest["metadata"]["uid"]}, "status": status}
        response = self._api.request("PATCH", f"{CORE}/pods/{pod.name}/status", patch)
        assert response.ok or response.status_code in (404, 409, 422), response.text  # The pod may have been deleted.
