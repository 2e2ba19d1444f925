"""deploy/kubernetes on a real Kubernetes cluster with one machine, which runs in a sandbox.

The tests share one deployment, and each leaves it healthy. They run the commands of docs/kubernetes.md.
"""

import json
import os
import re
import uuid
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from ipaddress import ip_network
from pathlib import Path

import pytest
import redis

from hashslot.cluster.startup.nodes_conf import parse_nodes_conf
from hashslot.gossip.messages import NodeFlag
from tests.support.containers.documented_commands import page_commands
from tests.support.processes.polling import until
from tests.support.tools import IN_CI, ROOT

if not IN_CI:
    pytest.importorskip("testcontainers", reason="pip install testcontainers")

from tests.deploy.kubernetes.control_plane import CORE, ControlPlane, start_control_plane
from tests.deploy.kubernetes.host_state import read_host_state
from tests.deploy.kubernetes.images import save_images
from tests.deploy.kubernetes.machine import POD_NETWORK, Machine, create_volume, start_machine
from tests.deploy.kubernetes.pods import SELECTOR, Pod, Pods
from tests.deploy.kubernetes.programs import require_programs
from tests.deploy.kubernetes.sandbox import Sandbox, entered_network, require_sandbox_tools, running_sandbox

pytestmark = pytest.mark.containers

PAGE = (ROOT / "docs" / "kubernetes.md").read_text(encoding="utf-8")
PORT = 6379
PASSWORD = "secret"
DATA = {f"key:{number}": str(number) for number in range(300)}
WRITER = """
import itertools, signal, sys, threading, time, redis
def retry(action):  # On a busy machine, a large reply can take longer than the client's timeout.
    for _ in range(10):
        try:
            return action()
        except redis.TimeoutError:
            pass
    return action()
retry(lambda: exec(sys.argv[1], globals()))
stop, acknowledged, errors = threading.Event(), [], 0
signal.signal(signal.SIGTERM, lambda *_: stop.set())
print("writing", flush=True)
for number in itertools.count():
    try:
        client.set(f"written:{number}", number)
    except Exception:
        errors += 1
    else:
        acknowledged.append(number)
        if stop.is_set():
            break
    time.sleep(0.01)
values = retry(lambda: client.mget_nonatomic([f"written:{number}" for number in acknowledged]))
lost = [number for number, value in zip(acknowledged, values) if value != b"%d" % number]
print(len(acknowledged), "writes,", errors, "errors, lost:", lost)
assert not lost
retry(lambda: client.delete(*[f"written:{number}" for number in acknowledged]))
"""
"""Its argument is the manual's example, which defines `client`. After SIGTERM it writes once more and reads all back."""


@pytest.fixture(scope="module")
def images(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """A tar file with the images of the pods."""
    require_sandbox_tools()
    require_programs()
    archive = tmp_path_factory.mktemp("images") / "images.tar"
    save_images(archive)
    yield archive
    archive.unlink()


@pytest.fixture(scope="module")
def original_host_state(images: Path) -> dict[str, object]:
    """The host's settings before the sandbox starts, but after Docker has built the images, which changes some."""
    return read_host_state()


@pytest.fixture(scope="module")
def sandbox(original_host_state: dict[str, object], tmp_path_factory: pytest.TempPathFactory) -> Iterator[Sandbox]:
    """The sandbox, in whose network the tests run."""
    with running_sandbox(tmp_path_factory.mktemp("kubernetes")) as sandbox, entered_network(sandbox.init_pid):
        yield sandbox


@pytest.fixture(scope="module")
def api(sandbox: Sandbox) -> ControlPlane:
    return start_control_plane(sandbox)


@pytest.fixture(scope="module")
def machine(sandbox: Sandbox, api: ControlPlane, images: Path) -> Machine:
    return start_machine(sandbox, api, images)


@pytest.fixture(scope="module")
def pods(api: ControlPlane, machine: Machine) -> Pods:
    """The running deployment, with a password and the keys of `DATA`."""
    pods = Pods(api, machine)
    api.kubectl("create", "secret", "generic", "hashslot", f"--from-literal=password={PASSWORD}")
    run_documented(api, "install")
    wait_until_healthy(pods)
    with connect_cluster(pods) as cluster:
        for key, value in DATA.items():
            cluster.set(key, value)
    return pods


def run_documented(api: ControlPlane, mark: str) -> str:
    """Run the kubectl commands under the marker `mark` in the manual, and return the last one's output."""
    output = ""
    for program, *args in page_commands(mark, PAGE):
        assert program == "kubectl"
        output = api.kubectl(*args)
    return output


def connect(pod: Pod) -> redis.Redis:
    return redis.Redis(pod.ip, PORT, password=PASSWORD, decode_responses=True, socket_timeout=10, retry=None)


def connect_cluster(pods: Pods) -> redis.RedisCluster:
    return redis.RedisCluster(pods.get("hashslot-0").ip, PORT, password=PASSWORD, decode_responses=True)


def wait_until_started(pods: Pods, count: int) -> None:
    """Wait until `count` nodes accept connections, and the kubelet has reported their containers."""

    def has_started(pod: Pod) -> bool:
        return bool(pod.container_id) and "Ready to accept" in pods.read_log(pod)

    pods.wait(f"{count} running nodes", lambda: sum(map(has_started, pods.list_nodes())) == count)


def wait_until_healthy(pods: Pods, count: int = 6) -> None:
    """Wait until `count` pods are ready, and each node reaches all of them at their current addresses."""

    def knows_all(pod: Pod, addresses: set[str]) -> bool:
        with connect(pod) as client:
            members = client.execute_command("CLUSTER NODES")
            is_ok = client.execute_command("CLUSTER INFO")["cluster_state"] == "ok"
        return is_ok and members.keys() == addresses and not any("fail" in member["flags"] for member in members.values())

    def is_healthy() -> bool:
        nodes = pods.list_nodes()
        if len(nodes) != count or not all(pod.is_ready and not pod.is_deleted for pod in nodes):
            return False
        return all(knows_all(pod, {f"{other.ip}:{PORT}" for other in nodes}) for pod in nodes)

    pods.wait(f"{count} healthy pods", is_healthy)


def assert_data_is_complete(pods: Pods) -> None:
    """Check that the primaries serve `DATA`, and that every node holds exactly the keys of its own shard."""
    with connect_cluster(pods) as cluster:
        assert {key: cluster.get(key) for key in DATA} == DATA
        for pod in pods.list_nodes():
            with connect(pod) as client:
                primary_ip = client.info("replication").get("master_host", pod.ip)
                assert set(client.keys("key:*")) == {
                    key for key in DATA if cluster.get_node_from_key(key).host == primary_ip
                }


@contextmanager
def writing(pods: Pods) -> Iterator[None]:
    """Keep writing with the manual's client. Afterwards it must still work, and every acknowledged write must be there."""
    (example,) = re.findall(r"^```python\n(.*?)^```$", PAGE, re.DOTALL | re.MULTILINE)
    command = ["python3", "-c", WRITER, example.replace("...", PASSWORD)]
    writer = pods.start_client(f"writer-{uuid.uuid4().hex[:8]}", command=command)
    pods.wait("the writer", lambda: pods.read_log(writer))
    assert pods.read_log(writer).startswith("writing"), pods.read_log(writer)
    yield
    exit_status = pods.stop_client(writer)
    print(pods.read_log(writer))
    assert exit_status == 0


def test_api_server_accepts_the_manifests(api: ControlPlane) -> None:
    """Unknown fields, deprecated versions and violations of the restricted Pod Security Standard are errors here."""
    output = api.kubectl("apply", "-k", "deploy/kubernetes", "--dry-run=server", "--validate=strict")
    assert sorted(re.findall(r"^(\w+)", output, re.MULTILINE)) == [
        "networkpolicy", "poddisruptionbudget", "service", "service", "statefulset"
    ]  # fmt: skip


def test_scheduler_puts_each_pod_on_its_own_machine(api: ControlPlane, machine: Machine) -> None:
    """These six machines and their volumes exist only in the API, so the pods never start."""
    names = [f"machine-{index}" for index in range(6)]

    def list_assigned_machines() -> list[str]:
        items = api.get("/api/v1/namespaces/spread/pods")["items"]
        return sorted(item["spec"]["nodeName"] for item in items if "nodeName" in item["spec"])

    api.create_namespace("spread")
    with machine.cordoned():
        try:
            for index, name in enumerate(names):
                # Without anti-affinity, the scheduler would put several pods on the first machine, which is much larger.
                capacity = {"cpu": "1" if index else "64", "memory": "4Gi" if index else "256Gi", "pods": "100"}
                metadata = {"name": name, "labels": {"kubernetes.io/hostname": name}}
                status = {"capacity": capacity, "allocatable": capacity}
                api.create("/api/v1/nodes", {"metadata": metadata, "status": status})
                create_volume(api, f"unused-{index}", {"hostPath": {"path": f"/unused/{index}"}})
            api.kubectl("apply", "--namespace=spread", "-k", "deploy/kubernetes")
            until(lambda: len(list_assigned_machines()) == 6, "six scheduled pods", 120, interval_s=0.25)
            assert list_assigned_machines() == names
        finally:
            api.kubectl("delete", "--namespace=spread", "statefulsets,pods", "--all", "--force")
            api.kubectl("delete", "nodes", *names)


def test_cluster_forms_by_itself(api: ControlPlane, pods: Pods) -> None:
    assert "No problem found." in run_documented(api, "check")
    with connect_cluster(pods) as cluster:
        assert len(cluster.get_primaries()) == len(cluster.get_replicas()) == 3
    for pod in pods.list_nodes():
        with connect(pod) as client:
            assert client.config_get("sync-eligible", "appendfsync") == {"sync-eligible": "yes", "appendfsync": "always"}


def test_password_is_not_in_the_process_list(api: ControlPlane, pods: Pods) -> None:
    command = api.kubectl("exec", "hashslot-0", "--", "cat", "/proc/1/cmdline")
    assert "--requirepass" in command and PASSWORD not in command


def test_node_runs_with_the_restrictions_of_the_manifest(api: ControlPlane, pods: Pods) -> None:
    def run(script: str) -> str:
        return api.kubectl("exec", "hashslot-0", "--", "sh", "-c", script)

    status = dict(re.findall(r"^(\w+):\s+(\S+)", run("cat /proc/1/status"), re.MULTILINE))
    assert (status["Uid"], status["NoNewPrivs"], status["Seccomp"]) == ("10001", "1", "2")
    assert int(status["CapBnd"], 16) == 0
    assert re.search(r"^\S+ / \S+ ro,", run("cat /proc/1/mounts"), re.MULTILINE)
    assert run("stat --format=%u:%g /data") == "0:10001\n"
    assert int(run("cd /sys/fs/cgroup; cat memory.max || cat memory/memory.limit_in_bytes")) == 1 << 30


def test_rolling_restart_under_load_loses_no_write(api: ControlPlane, pods: Pods) -> None:
    old_pods = pods.list_nodes()
    args = ["verify", f"hashslot:{PORT}", "--json", "--duration", "900", "--rate", "400", "--clients", "4"]
    verifier = pods.start_client("verifier", args=args, env=[{"name": "HASHSLOT_AUTH", "value": PASSWORD}])
    with connect(old_pods[0]) as client:
        pods.wait("the first writes", lambda: client.keys("hashslot-verify:*"))
    with writing(pods), ThreadPoolExecutor() as executor:
        with pods.recording_stops(old_pods) as wait_for_stops:
            rollout = executor.submit(run_documented, api, "restart")
            stopped_pods = wait_for_stops()
        rollout.result()
        wait_until_healthy(pods)
    assert pods.stop_client(verifier) == 0, pods.read_log(verifier)  # SIGTERM ends the run, and the history is checked.
    report = json.loads(pods.read_log(verifier, ("stdout",)))
    print(report["operations"], report["duration_s"])
    assert report["operations"]["ok"] > 100 and not any(report["violations"].values())

    assert {pod.ip for pod in old_pods}.isdisjoint(pod.ip for pod in pods.list_nodes())
    assert sum("Failing over to replica" in pod.log for pod in stopped_pods) >= 3
    for pod in stopped_pods:
        assert pod.exit_status == 0, pod.log
        (own,) = [node for node in parse_nodes_conf(pod.nodes_conf).nodes if node.flags & NodeFlag.MYSELF]
        assert own.flags & NodeFlag.REPLICA, f"{pod.name} stopped as a primary:\n{pod.log}"
    assert_data_is_complete(pods)


@pytest.mark.parametrize("is_crash", [False, True], ids=["stopped, new addresses", "killed, exchanged addresses"])
def test_nodes_find_each_other_after_all_addresses_change(
    api: ControlPlane, machine: Machine, pods: Pods, is_crash: bool
) -> None:
    """DNS keeps the old addresses until all nodes run, so the nodes must look each other up again."""
    old_pods = pods.list_nodes()
    old_ips = [pod.ip for pod in old_pods]
    exchanged_ips = old_ips[1:] + old_ips[:1]  # Each replica finds a node of another shard at its primary's old address.
    with writing(pods):
        with pods.frozen_endpoints():
            with machine.cordoned():
                if is_crash:
                    pods.crash(old_pods)
                    for pod, ip in zip(old_pods, exchanged_ips, strict=True):
                        machine.plan_ip(pod.name, ip)
                else:
                    api.kubectl("delete", "pods", f"--selector={SELECTOR}", "--wait=false")
                pods.wait_until_gone(old_pods)
            wait_until_started(pods, 6)
            assert pods.resolve("hashslot-3") == old_ips[3]
        wait_until_healthy(pods)
    new_ips = [pod.ip for pod in pods.list_nodes()]
    if is_crash:
        assert new_ips == exchanged_ips
    else:
        assert set(new_ips).isdisjoint(old_ips)
    assert_data_is_complete(pods)


def test_pod_with_a_new_volume_copies_its_shard_and_blocks_evictions_meanwhile(
    api: ControlPlane, machine: Machine, pods: Pods
) -> None:
    def can_evict_partner() -> bool:
        body = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "hashslot-3"}}
        response = api.request("POST", f"{CORE}/pods/hashslot-3/eviction?dryRun=All", body)
        assert response.ok or "disruption budget" in response.text
        return response.ok

    pods.wait("an eviction allowed", can_evict_partner)
    old_pod = pods.get("hashslot-0")
    with machine.cordoned():
        run_documented(api, "replace-volume")
        pods.wait_until_gone([old_pod])
        pods.wait("an eviction refused", lambda: not can_evict_partner())
    wait_until_healthy(pods)
    assert "Full resync from master" in pods.read_log(pods.get("hashslot-0"))
    assert_data_is_complete(pods)


def test_crashed_primary_with_a_new_volume_rejoins_as_a_replica_of_its_successor(
    api: ControlPlane, machine: Machine, pods: Pods
) -> None:
    """The pod claims its original slots again, and knows no current address."""

    def is_primary(name: str) -> bool:
        with connect(pods.get(name)) as client:
            return bool(client.info("replication")["role"] == "master")

    old_pod = pods.get("hashslot-0")
    if not is_primary("hashslot-0"):
        with connect(old_pod) as client:
            client.execute_command("CLUSTER FAILOVER")
        pods.wait("a planned failover", lambda: is_primary("hashslot-0") and not is_primary("hashslot-3"))
        wait_until_healthy(pods)
    with machine.cordoned():
        api.kubectl("delete", "pvc", "data-hashslot-0", "--wait=false")
        pods.crash([old_pod])
        pods.wait_until_gone([old_pod])
        pods.wait("a failover", lambda: is_primary("hashslot-3"))
    wait_until_healthy(pods)
    assert not is_primary("hashslot-0") and "Full resync from master" in pods.read_log(pods.get("hashslot-0"))
    assert_data_is_complete(pods)


def test_job_of_the_cronjob_backs_up_all_keys(api: ControlPlane, pods: Pods) -> None:
    api.kubectl("apply", "--validate=strict", "-f", "deploy/kubernetes/backup.yaml")
    run_documented(api, "backup")
    with connect_cluster(pods) as cluster:
        count = cluster.dbsize(target_nodes=redis.RedisCluster.PRIMARIES)
    assert count >= len(DATA)
    assert re.search(rf"The backup in /backups/20\S+ is complete: {count} keys", api.kubectl("logs", "job/first-backup"))
    api.kubectl("delete", "pods", "--selector=job-name=first-backup")


def test_added_pods_join_as_a_new_shard(api: ControlPlane, pods: Pods) -> None:
    run_documented(api, "scale")
    wait_until_started(pods, 8)
    pods.wait("their names", lambda: all(pods.resolve(pod.name) == pod.ip for pod in pods.list_nodes()[6:]))
    run_documented(api, "add-nodes")
    wait_until_healthy(pods, 8)
    with connect_cluster(pods) as cluster:
        assert len(cluster.get_primaries()) == 4
    with connect(pods.get("hashslot-7")) as client:
        assert client.info("replication")["master_host"] == pods.get("hashslot-6").ip
    assert_data_is_complete(pods)


def test_sandbox_has_links_and_routes_only_to_its_pods(sandbox: Sandbox, pods: Pods) -> None:
    pod_networks = {namespace["id"] for namespace in json.loads(sandbox.run("ip", "-json", "netns", "list"))}
    for link in json.loads(sandbox.run("ip", "-json", "link")):
        if "UP" in link["flags"] and link["ifname"] != "lo":
            assert link["link_netnsid"] in pod_networks, link
    for route in json.loads(sandbox.run("ip", "-4", "-json", "route")):
        assert route["dst"] != "default" and ip_network(route["dst"]).subnet_of(ip_network(POD_NETWORK)), route
    assert {route["dst"] for route in json.loads(sandbox.run("ip", "-6", "-json", "route"))} <= {"fe80::/64"}


def test_host_settings_are_unchanged(original_host_state: dict[str, object], sandbox: Sandbox, pods: Pods) -> None:
    with entered_network(os.getppid()):  # The parent of pytest is still in the host's network.
        state = read_host_state()
    assert "/proc/sys/vm/overcommit_memory" in original_host_state
    # A kernel module that has been loaded on demand may have added settings.
    assert {name: state.get(name) for name in original_host_state} == original_host_state
    for path in ("/proc/sys/kernel", "/proc/sys/vm", "/sys/module"):
        assert os.statvfs(sandbox.locate(path)).f_flag & os.ST_RDONLY, path
    for kind in ("net", "mnt", "pid", "cgroup", "ipc", "uts"):
        assert os.readlink(f"/proc/{sandbox.init_pid}/ns/{kind}") != os.readlink(f"/proc/{os.getppid()}/ns/{kind}")
