"""Compose files that were written for other images, with only their `image:` lines changed."""

import re
import shutil
import subprocess
from contextlib import contextmanager
from pathlib import Path

import pytest
import redis

from tests.deploy.containers.compose import INSTALL
from tests.support.containers.engine import compose_commands
from tests.support.processes.polling import until
from tests.support.tools import skip_or_fail

pytestmark = pytest.mark.containers


class Project:
    """The containers of one of the files in other_images/, which runs in `directory`."""

    def __init__(self, engine, name, directory):
        self._engine, self._name = engine, f"hashslot-as-{name}"
        program = compose_commands().get("v2") or skip_or_fail(INSTALL["v2"])
        path = shutil.copy(Path(__file__).with_name("other_images") / f"{name}.yml", directory)
        self._command = [*program, "--project-name", self._name, "--file", path]

    def compose(self, *arguments):
        done = subprocess.run([*self._command, *arguments], capture_output=True, text=True, timeout=300, check=False)
        assert done.returncode == 0, done.stdout + done.stderr + self.compose("logs")
        return done.stdout

    def __getitem__(self, service):
        return self._engine.client.containers.get(f"{self._name}-{service}-1")

    def run(self, service, command):
        return self[service].exec_run(command).output.decode().strip()

    def read_log(self, service):
        return self[service].logs().decode()

    def get_server_uid(self, service):
        return int(self.run(service, "stat -c %u /proc/1"))

    def get_ip(self, service):
        (network,) = self[service].attrs["NetworkSettings"]["Networks"].values()
        return network["IPAddress"]

    def wait_healthy(self, *services):
        """Wait until the image's own check passes. Running it here saves waiting for the engine's next round."""
        for service in services:
            container = self[service]
            _, *check = self._engine.client.images.get("hashslot").attrs["Config"]["Healthcheck"]["Test"]
            until(
                lambda: container.exec_run(check).exit_code == 0,  # noqa: B023
                f"{service} being healthy", 90, interval_s=0.5, details=lambda: self.compose("logs"),
            )  # fmt: skip


@contextmanager
def started(engine, name, directory):
    project = Project(engine, name, directory)
    try:
        project.compose("up", "--detach")
        yield project
    finally:
        project.compose("down", "--volumes", "--timeout", "0")


def test_file_for_the_official_image(engine, image, tmp_path):
    (tmp_path / "redis.conf").write_text("port 6380\nappendonly yes\nlogfile /dev/stdout\n")
    with started(engine, "official", tmp_path) as project:
        project.wait_healthy("cache", "node-3")
        port = int(project["cache"].ports["6380/tcp"][0]["HostPort"])
        with redis.Redis("127.0.0.1", port) as client, pytest.raises(redis.AuthenticationError):
            client.get("a")
        with redis.Redis("127.0.0.1", port, password="s3cret") as client:
            assert client.set("a", 1)
        assert "The password in REDIS_PASSWORD is IGNORED" in project.read_log("cache")
        assert "s3cret" not in project.run("cache", "cat /proc/1/cmdline")
        assert [project.get_server_uid(service) for service in ("cache", "node-1", "node-2")] == [10001, 10001, 999]
        assert ":6380" in project.run("cache", "hashslot status")

        assert project["create"].wait(timeout=90)["StatusCode"] == 0, project.read_log("create")
        assert project.run("node-1", "redis-cli -c SET a 1") == "OK"
        assert "All 16384 slots covered" in project.run("node-3", "redis-cli --cluster check node-2:6379")

        # The volume of the official image belongs to user 999, and only that user can read its files.
        project.run("cache", "sh -c 'chown -R 999:999 /data && chmod -R go= /data'")
        project["cache"].restart()
        project.wait_healthy("cache")
        assert project.run("cache", "redis-cli -p 6380 -a s3cret --no-auth-warning GET a") == "1"
        assert project.get_server_uid("cache") == 999
        project.run("cache", "chmod -R a+rwX /data")  # Lets a user who is not root delete the directory.


def test_file_for_grokzens_image(engine, image, tmp_path):
    with started(engine, "grokzen", tmp_path) as project:
        until(
            lambda: re.search(r"^.*Cluster state changed: ok$", project.read_log("cluster"), re.MULTILINE),
            "the line that Java's RedisClusterContainer waits for", 90, details=lambda: project.compose("logs"),
        )  # fmt: skip
        with redis.RedisCluster("127.0.0.1", 7200) as client:
            assert client.set("a", 1) and client.set("b", 2)
            assert sorted(node.name for node in client.get_nodes()) == ["127.0.0.1:7200", "127.0.0.1:7201"]
        with redis.Redis("127.0.0.1", 7202) as client:
            assert client.mset({"a": 1, "b": 2})
        project.wait_healthy("cluster")
        assert "to this server: SENTINEL." in project.read_log("cluster")


def test_file_for_bitnamis_image(engine, image, tmp_path):
    (tmp_path / "password").write_text("s3cret\n")
    services = ("redis-0", "redis-1", "redis-2")
    with started(engine, "bitnami", tmp_path) as project:
        until(
            lambda: "Cluster correctly created" in project.read_log("redis-2"),
            "the creation of the cluster", 90, details=lambda: project.compose("logs"),
        )  # fmt: skip
        project.wait_healthy(*services)
        assert "hashslot: WARNING" not in project.compose("logs")
        assert "NOAUTH" in project.run("redis-0", "redis-cli GET a")
        assert [project.run("redis-2", f"redis-cli -c SET {key} 1") for key in "abc"] == ["OK"] * 3

        before = list(map(project.get_ip, services))
        project.compose("stop")
        for service in sorted(services, key=dict(zip(services, before, strict=True)).get, reverse=True):
            project[service].start()  # The engine assigns the lowest free address.
        project.wait_healthy(*services)
        assert list(map(project.get_ip, services)) != before
        assert [project.run("redis-2", f"redis-cli -c GET {key}") for key in "abc"] == ["1"] * 3
        project.run("redis-1", "chmod -R a+rwX /bitnami")  # Lets a user who is not root delete the directory.


def test_files_for_one_server_keep_their_password_and_data_when_recreated(engine, server_image, tmp_path):
    (tmp_path / "redis.conf").write_text("requirepass s3cret\n")
    users = {"official": 999, "alpine": 0, "debian": 0, "valkey": 999, "stack": 999, "bitnami": 1001}
    client = "valkey-cli -a s3cret --no-auth-warning"

    def wait_for_servers():
        for service in users:
            until(
                lambda: "Ready to accept connections" in project.read_log(service),  # noqa: B023
                f"the start of {service}", 90, details=lambda: project.compose("logs"),
            )  # fmt: skip

    with started(engine, "servers", tmp_path) as project:
        wait_for_servers()
        for service in users:
            assert "NOAUTH" in project.run(service, "redis-cli GET a"), service
            assert project.run(service, f"{client} SET a {service}") == "OK"
        project.compose("up", "--detach", "--force-recreate", "--timeout", "60")
        wait_for_servers()
        project.wait_healthy(*users)
        assert [project.run(service, f"{client} GET a") for service in users] == list(users)
        assert {service: project.get_server_uid(service) for service in users} == users
        assert "hashslot: WARNING" not in project.compose("logs")
        assert project.run("valkey", "stat -c %u:%a /data/dump.rdb") == "999:600"
        assert project["valkey"].exec_run("redis-check-rdb /data/dump.rdb").exit_code == 0
        assert "Sentinel is not supported" in project.run("valkey", "redis-sentinel")
