"""Runs the examples of docs/containers.md, unchanged, on the image that its build command produces."""

import os
import re
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
import redis

from tests.support.containers.documented_commands import PAGE, page_commands
from tests.support.processes.nodejs import SCRIPTS_DIR, run_script
from tests.support.processes.polling import until
from tests.support.tools import IN_CI

if not IN_CI:
    pytest.importorskip("testcontainers", reason="pip install testcontainers")

from hashslot import NotStarted
from hashslot.containers import HashslotClusterContainer

pytestmark = pytest.mark.containers


def example(language: str) -> str:
    section = PAGE.partition("\n## Testcontainers\n")[2]
    found = re.findall(rf"^```{language}\n(.*?)^```$", section, re.DOTALL | re.MULTILINE)
    assert len(found) == 1
    return str(found[0])


def docker(*words: str) -> str:
    done = subprocess.run(["docker", *words], capture_output=True, text=True, timeout=100, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout.strip()


def test_single_container_cluster_is_reachable(image: str) -> None:
    _, (program, command, *words) = page_commands("image")
    assert (program, command) == ("docker", "run")
    name = docker("run", "--detach", *words)
    try:
        until(lambda: "The cluster is ready" in docker("logs", name), "ready", 60)
        with redis.RedisCluster(host="127.0.0.1", port=7000) as cluster:
            assert all(cluster.set(f"key:{number}", number) for number in range(50))
        docker("exec", name, "hashslot", "cluster", "check")
        ip = docker("inspect", "--format", "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}", name)
        assert ip in docker("run", "--rm", image, "cluster", "check", f"{ip}:7000")
    finally:
        docker("rm", "--force", name)


def test_single_container_keeps_its_data_in_a_volume_and_restarts_a_crashed_node(image: str) -> None:
    @contextmanager
    def run_container(*words: str) -> Iterator[str]:
        name = docker("run", "--detach", *words)
        try:
            yield name
        finally:
            docker("rm", "--force", name)

    def read_keys() -> list[bytes]:
        with redis.RedisCluster(host="127.0.0.1", port=7000) as cluster:
            return list(cluster.mget_nonatomic(list(keys)))

    keys = {f"key:{number}": b"%d" % number for number in range(50)}
    volume = f"hashslot-test-whole-{os.getpid()}"
    _, _, *words = (word.replace("my-data", volume) for word in page_commands("volume")[0] if word != "--rm")
    try:
        with run_container(*words) as name:
            until(lambda: "Synchronous: no acknowledged write is lost" in docker("logs", name), "ready", 60)
            with redis.RedisCluster(host="127.0.0.1", port=7000) as cluster:
                cluster.mset_nonatomic(keys)
            docker("exec", name, "sh", "-c", f"kill -9 {redis.Redis(port=7000).info()['process_id']}")
            until(lambda: "started again" in docker("logs", name), "restarted", 60)
        # The container has been killed, and another one takes its address.
        with run_container(image, "sleep", "600"), run_container(*words) as name:
            until(lambda: "The cluster is ready" in docker("logs", name), "ready", 60, details=lambda: docker("logs", name))
            assert read_keys() == list(keys.values())
    finally:
        docker("volume", "rm", "--force", volume)


def test_control_port_works_through_published_ports(image: str) -> None:
    _, _, *words = page_commands("rehearse")[0]
    name = docker("run", "--detach", *words)
    try:
        until(lambda: "The cluster is ready" in docker("logs", name), "ready", 60)
        check_control_port(redis.Redis(port=6999), redis.RedisCluster(host="127.0.0.1", port=7000))
    finally:
        docker("rm", "--force", name)
    with HashslotClusterContainer(image, rehearse=True, password="secret") as cluster:
        check_control_port(redis.Redis(*cluster.control_address, password="secret"), cluster.get_client())


def check_control_port(control, client):
    client.set("a", 1, ex=1000)
    for line in ("KILL a", "CLOCK ADVANCE 500", "HEAL", "FAILOVER a"):
        control.execute_command("REHEARSE", *line.split())
    assert 400 < client.ttl("a") <= 500
    control.execute_command("REHEARSE", "RESET")
    assert client.get("a") is None


def test_python_example(image: str) -> None:
    program = [sys.executable, "-c", example("python")]
    done = subprocess.run(program, capture_output=True, text=True, timeout=100, check=False)
    assert (done.stdout, done.returncode) == ("1\n", 0), done.stderr


def test_nodejs_example(image: str, tmp_path: Path) -> None:
    """ioredis connects through randomly assigned published ports."""
    script = SCRIPTS_DIR / "example.mjs"  # Next to its node_modules.
    script.write_text(example("js") + 'console.log("ok example");\nconsole.log("all 1 checks held");\n')
    try:
        assert run_script(script.name) == ["example"]
    finally:
        script.unlink()


def test_paused_container_fails_over_with_one_container_per_node(image: str) -> None:
    settings = {"cluster-node-timeout": 1000}
    options = {"name": "first-of-six", "labels": {"whose": "mine"}}
    with HashslotClusterContainer(image, apart=True, password="secret", settings=settings, **options) as cluster:
        assert [one.get_wrapped_container().labels["whose"] for one in cluster.containers] == ["mine"] * 6
        client = cluster.get_client(decode_responses=True)
        assert sorted((node.host, node.port) for node in client.get_nodes()) == sorted(cluster.addresses)
        assert "sync_state" not in client.info("replication", target_nodes=client.get_random_node())
        client.set("a", 1)
        client.wait(1, 1000, target_nodes=client.get_node_from_key("a"))
        served = client.get_node_from_key("a")
        place = cluster.addresses.index((served.host, served.port))
        cluster.containers[place].get_wrapped_container().kill()
        until(lambda: client.get("a") == "1", "served by the replica")


def test_missing_image_error_gives_the_build_command(engine: object) -> None:
    with pytest.raises(NotStarted, match=r"was not found .* `docker build -t hashslot"):
        HashslotClusterContainer("hashslot:none").start()


def test_startup_error_includes_the_node_logs(image: str) -> None:
    with pytest.raises(NotStarted, match="maxclients"), HashslotClusterContainer(settings={"maxclients": "many"}):
        pass
