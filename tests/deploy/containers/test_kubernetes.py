"""deploy/kubernetes on a real API server with its controllers and scheduler. `kubelet.py` runs the pods in Docker.

The tests share one deployment, and each leaves it healthy. They run the commands of docs/kubernetes.md.
"""

from __future__ import annotations

import json
import re
import shlex
from collections.abc import Iterator
from contextlib import ExitStack, chdir, contextmanager

import pytest
import redis

from hashslot.cluster.nodes_conf import parse_nodes_conf
from hashslot.gossip.messages import NodeFlag
from tests.support.containers.documented_commands import page_commands
from tests.support.tools import IN_CI, ROOT, skip_or_fail

if not IN_CI:
    pytest.importorskip("testcontainers", reason="pip install testcontainers")

from tests.deploy.containers.control_plane import CORE, MACHINES, ControlPlane, running_control_plane
from tests.deploy.containers.kubelet import Kubelet, Pod
from tests.support.containers.engine import Engine, MissingTool

pytestmark = [pytest.mark.containers, pytest.mark.timeout(900)]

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
def api(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ControlPlane]:
    with ExitStack() as stack:
        try:
            control_plane = stack.enter_context(running_control_plane(tmp_path_factory.mktemp("kubernetes")))
        except MissingTool as error:
            skip_or_fail(str(error))
        yield control_plane


@pytest.fixture(scope="module")
def kubelet(api: ControlPlane, engine: Engine, image: str, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Kubelet]:
    """The running deployment, with a password and the keys of `DATA`."""
    kubelet = Kubelet(api, engine, tmp_path_factory.mktemp("pods"))
    try:
        api.kubectl("create", "secret", "generic", "hashslot", f"--from-literal=password={PASSWORD}")
        run_documented(api, kubelet, "install")
        wait_until_healthy(kubelet)
        with connect_cluster(kubelet) as cluster:
            for key, value in DATA.items():
                cluster.set(key, value)
        yield kubelet
    finally:
        kubelet.close()


def run_documented(api: ControlPlane, kubelet: Kubelet, mark: str) -> str:
    """Run the kubectl commands under the marker `mark` in the manual, and return the last one's output."""
    output = ""
    for program, *args in page_commands(mark, PAGE):
        assert program == "kubectl"
        if args[0] == "exec":  # The API server would pass this on to a real kubelet.
            status, data = kubelet.running[args[1]].container.exec_run(args[args.index("--") + 1 :])
            output = data.decode()
            assert status == 0, f"{shlex.join(args)}\n{output}"
        else:
            with chdir(ROOT):
                output = api.kubectl(*args)
    return output


def connect(pod: Pod) -> redis.Redis:
    return redis.Redis(pod.ip, PORT, password=PASSWORD, decode_responses=True, socket_timeout=10, retry=None)


def connect_cluster(kubelet: Kubelet) -> redis.RedisCluster:
    return redis.RedisCluster(kubelet.running["hashslot-0"].ip, PORT, password=PASSWORD, decode_responses=True)


def wait_until_started(kubelet: Kubelet, count: int) -> None:
    """Wait until `count` nodes accept connections."""
    kubelet.wait(
        f"{count} running nodes",
        lambda: sum("Ready to accept" in pod.read_log() for pod in kubelet.running.values()) == count,
    )


def wait_until_healthy(kubelet: Kubelet, count: int = 6) -> None:
    """Wait until `count` pods are ready, and each node reaches all of them at their current addresses."""

    def knows_all(pod: Pod, addresses: set[str]) -> bool:
        with connect(pod) as client:
            members = client.execute_command("CLUSTER NODES")
            is_ok = client.execute_command("CLUSTER INFO")["cluster_state"] == "ok"
        return is_ok and members.keys() == addresses and not any("fail" in member["flags"] for member in members.values())

    def is_healthy() -> bool:
        pods = kubelet.running.values()
        if len(pods) != count or not all(pod.is_ready and pod.grace_s is None for pod in pods):
            return False
        return all(knows_all(pod, {f"{other.ip}:{PORT}" for other in pods}) for pod in pods)

    kubelet.wait(f"{count} healthy pods", is_healthy)


def assert_data_is_complete(kubelet: Kubelet) -> None:
    """Check that the primaries serve `DATA`, and that every node holds exactly the keys of its own shard."""
    with connect_cluster(kubelet) as cluster:
        assert {key: cluster.get(key) for key in DATA} == DATA
        for pod in kubelet.running.values():
            with connect(pod) as client:
                primary_ip = client.info("replication").get("master_host", pod.ip)
                assert set(client.keys("key:*")) == {
                    key for key in DATA if cluster.get_node_from_key(key).host == primary_ip
                }


@contextmanager
def writing(kubelet: Kubelet, image: str) -> Iterator[None]:
    """Keep writing with the manual's client. Afterwards it must still work, and every acknowledged write must be there."""
    (example,) = re.findall(r"^```python\n(.*?)^```$", PAGE, re.DOTALL | re.MULTILINE)
    writer = kubelet.start_client(image, entrypoint=["python3", "-c", WRITER, example.replace("...", PASSWORD)])
    kubelet.wait("the writer", lambda: bool(writer.logs()))
    assert writer.logs().startswith(b"writing"), writer.logs().decode()
    yield
    writer.stop(timeout=120)
    print(writer.logs().decode())
    assert writer.wait()["StatusCode"] == 0


def test_api_server_accepts_the_manifests(api: ControlPlane) -> None:
    """Unknown fields, deprecated versions and violations of the restricted Pod Security Standard are errors here."""
    output = api.kubectl("apply", "-k", str(ROOT / "deploy" / "kubernetes"), "--dry-run=server", "--validate=strict")
    assert sorted(re.findall(r"^(\w+)", output, re.MULTILINE)) == [
        "networkpolicy", "poddisruptionbudget", "service", "service", "statefulset"
    ]  # fmt: skip


def test_cluster_forms_by_itself_with_one_pod_per_machine(api: ControlPlane, kubelet: Kubelet) -> None:
    assert "No problem found." in run_documented(api, kubelet, "check")
    with connect_cluster(kubelet) as cluster:
        assert len(cluster.get_primaries()) == len(cluster.get_replicas()) == 3
    assert len({pod.manifest["spec"]["nodeName"] for pod in kubelet.running.values()}) == MACHINES


def test_password_is_not_in_the_process_list(kubelet: Kubelet) -> None:
    status, command = kubelet.running["hashslot-0"].container.exec_run(["cat", "/proc/1/cmdline"])
    assert status == 0 and b"--requirepass" in command and PASSWORD.encode() not in command


def test_rolling_restart_under_load_loses_no_write(api: ControlPlane, kubelet: Kubelet, image: str) -> None:
    old_pods = list(kubelet.running.values())
    args = ["verify", f"hashslot:{PORT}", "--json", "--duration", "900", "--rate", "400", "--clients", "4"]
    verifier = kubelet.start_client(image, command=args, environment={"HASHSLOT_AUTH": PASSWORD})
    with connect(old_pods[0]) as client:
        kubelet.wait("the first writes", lambda: bool(client.keys("hashslot-verify:*")))
    with writing(kubelet, image):
        run_documented(api, kubelet, "restart")
        wait_until_healthy(kubelet)
    verifier.stop(timeout=120)  # SIGTERM ends the run, and the history is checked.
    assert verifier.wait()["StatusCode"] == 0, verifier.logs().decode()
    report = json.loads(verifier.logs(stderr=False))
    print(report["operations"], report["duration_s"])
    assert report["operations"]["ok"] > 100 and not any(report["violations"].values())

    assert {pod.ip for pod in old_pods}.isdisjoint(pod.ip for pod in kubelet.running.values())
    assert sum("Failing over to replica" in pod.last_log for pod in old_pods) >= 3
    for pod in old_pods:
        assert pod.exit_status == 0, pod.last_log
        (own,) = [node for node in parse_nodes_conf(pod.last_nodes_conf).nodes if node.flags & NodeFlag.MYSELF]
        assert own.flags & NodeFlag.REPLICA, f"{pod.name} stopped as a primary:\n{pod.last_log}"
    assert_data_is_complete(kubelet)


@pytest.mark.parametrize("is_crash", [False, True], ids=["stopped, new addresses", "killed, exchanged addresses"])
def test_nodes_find_each_other_after_all_addresses_change(
    api: ControlPlane, kubelet: Kubelet, image: str, is_crash: bool
) -> None:
    """DNS keeps the old addresses until all nodes run, so the nodes must look each other up again."""
    old_ips = [kubelet.running[f"hashslot-{index}"].ip for index in range(6)]
    with writing(kubelet, image):
        kubelet.starts_pods = kubelet.updates_dns = False
        try:
            api.kubectl("delete", "pods", "--all", "--wait=false", *["--force", "--grace-period=0"] * is_crash)
            kubelet.wait("all pods stopped", lambda: not kubelet.running)
            if is_crash:  # Each replica finds a node of another shard at its primary's old address.
                kubelet.planned_ips = {f"hashslot-{index}": old_ips[(index + 1) % 6] for index in range(6)}
            kubelet.starts_pods = True
            wait_until_started(kubelet, 6)
        finally:
            kubelet.starts_pods = kubelet.updates_dns = True
        wait_until_healthy(kubelet)
    assert all(kubelet.running[f"hashslot-{index}"].ip != old_ips[index] for index in range(6))
    assert_data_is_complete(kubelet)


def test_pod_with_a_new_volume_copies_its_shard_and_blocks_evictions_meanwhile(api: ControlPlane, kubelet: Kubelet) -> None:
    def can_evict_partner() -> bool:
        body = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "hashslot-3"}}
        response = api.request("POST", f"{CORE}/pods/hashslot-3/eviction?dryRun=All", body)
        assert response.ok or "disruption budget" in response.text
        return response.ok

    kubelet.wait("an eviction allowed", can_evict_partner)
    kubelet.starts_pods = False
    try:
        run_documented(api, kubelet, "replace-volume")
        kubelet.wait("an eviction refused", lambda: "hashslot-0" not in kubelet.running and not can_evict_partner())
    finally:
        kubelet.starts_pods = True
    wait_until_healthy(kubelet)
    assert "Full resync from master" in kubelet.running["hashslot-0"].read_log()
    assert_data_is_complete(kubelet)


def test_crashed_primary_with_a_new_volume_rejoins_as_a_replica_of_its_successor(
    api: ControlPlane, kubelet: Kubelet
) -> None:
    """The pod claims its original slots again, and knows no current address."""

    def is_primary(name: str) -> bool:
        with connect(kubelet.running[name]) as client:
            return bool(client.info("replication")["role"] == "master")

    if not is_primary("hashslot-0"):
        with connect(kubelet.running["hashslot-0"]) as client:
            client.execute_command("CLUSTER FAILOVER")
        kubelet.wait("a planned failover", lambda: is_primary("hashslot-0") and not is_primary("hashslot-3"))
        wait_until_healthy(kubelet)
    kubelet.starts_pods = False
    try:
        api.kubectl("delete", "pvc", "data-hashslot-0", "--wait=false")
        api.kubectl("delete", "pod", "hashslot-0", "--grace-period=0", "--force")
        kubelet.wait("a failover", lambda: "hashslot-0" not in kubelet.running and is_primary("hashslot-3"))
    finally:
        kubelet.starts_pods = True
    wait_until_healthy(kubelet)
    assert not is_primary("hashslot-0") and "Full resync from master" in kubelet.running["hashslot-0"].read_log()
    assert_data_is_complete(kubelet)


def test_added_pods_join_as_a_new_shard(api: ControlPlane, kubelet: Kubelet) -> None:
    run_documented(api, kubelet, "scale")
    wait_until_started(kubelet, 8)
    kubelet.wait("their names", lambda: all(f"hashslot-{index}." in kubelet.records for index in (6, 7)))
    run_documented(api, kubelet, "add-nodes")
    wait_until_healthy(kubelet, 8)
    with connect_cluster(kubelet) as cluster:
        assert len(cluster.get_primaries()) == 4
    with connect(kubelet.running["hashslot-7"]) as client:
        assert client.info("replication")["master_host"] == kubelet.running["hashslot-6"].ip
    assert_data_is_complete(kubelet)
