"""Starts docker-compose.yml with either compose program, through testcontainers."""

import os
import socket
import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from functools import cached_property
from typing import Any

import redis
from docker.errors import ImageNotFound
from docker.models.containers import Container
from testcontainers.compose import DockerCompose

from tests.support.containers.documented_commands import page_commands
from tests.support.containers.engine import Engine
from tests.support.processes.polling import until
from tests.support.tools import ROOT

PORTS = range(7000, 7006)
HOST = "127.0.0.1"


class ComposeProgram(DockerCompose):
    """A DockerCompose that runs a given `program`. The base class supports only `docker compose` version 2."""

    program: list[str]

    @cached_property
    def compose_command_property(self) -> list[str]:
        return [*self.program, "-f", str(ROOT / "docker-compose.yml")]

    def run(self, *args: str) -> str:
        """Run a compose subcommand, and return its output."""
        command = [*self.compose_command_property, *args]
        done = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=500, check=False)
        assert done.returncode == 0, done.stdout
        return done.stdout

    def down(self, *options: str) -> None:
        """Remove the containers and, with `--volumes`, their data."""
        self.run("down", *options)


@dataclass(slots=True)
class ComposeCluster:
    """The running cluster of docker-compose.yml."""

    engine: Engine
    compose: ComposeProgram
    project: str
    first_output: str = ""
    """What the first `up` printed."""

    @property
    def network(self) -> str:
        return f"{self.project}_default"

    def containers(self) -> dict[str, Container]:
        """Return all of the project's containers, by service name."""
        found = self.engine.client.containers.list(
            all=True, filters={"label": [f"com.docker.compose.project={self.project}"]}
        )
        return {container.labels["com.docker.compose.service"]: container for container in found}

    def container(self, index: int) -> Container:
        return self.containers()[f"node-{index}"]

    def node(self, index: int) -> redis.Redis[str]:
        """Return a non-cluster client for one node, through its published port."""
        return redis.Redis(HOST, PORTS[index], decode_responses=True, socket_timeout=5)

    def members(self, seen_by: int) -> dict[int, dict[str, Any]]:
        """Return the CLUSTER NODES entries of the node with index `seen_by`, as parsed by redis-py and keyed by port."""
        with self.node(seen_by) as client:
            lines: dict[str, dict[str, Any]] = client.execute_command("CLUSTER NODES")
        return {int(address.rpartition(":")[2]): member for address, member in lines.items()}

    def flags(self, seen_by: int, index: int) -> set[str]:
        """Return the flags that node `seen_by` lists for node `index`."""
        return set(self.members(seen_by)[PORTS[index]]["flags"].split(","))

    def wait_healthy(self, limit_s: float = 60.0) -> None:
        """Wait until the image's health check passes in all six containers."""

        def healthy() -> bool:
            states = [container.attrs["State"] for container in self.containers().values()]
            return len(states) == len(PORTS) and all(
                state.get("Health", {}).get("Status") == "healthy" and state["Running"] for state in states
            )

        until(healthy, "six healthy containers", limit_s, interval_s=0.1, details=self.report)

    def report(self) -> str:
        """Return the state and last log lines of every container, for a failure message."""
        parts = []
        for name, container in sorted(self.containers().items()):
            health = container.attrs["State"].get("Health", {})
            last = [check.get("Output", "").strip() for check in health.get("Log") or []][-1:]
            parts.append(f"-- {name}: {container.status} {health.get('Status')} {last}")
            parts.append(container.logs(tail=8).decode(errors="replace"))
        return "\n".join(parts)


def find_taken_ports() -> list[int]:
    """Return those of the six published ports that are already in use."""
    taken = []
    for port in PORTS:
        with socket.socket() as probe:
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            try:
                probe.bind((HOST, port))
            except OSError:
                taken.append(port)
    return taken


@contextmanager
def six_nodes(
    engine: Engine,
    program: list[str],
    project: str,
    *,
    waits: bool,
    prepare: Callable[[ComposeCluster], None] | None = None,
    sync: str = "",
) -> Iterator[ComposeCluster]:
    """Start the six containers as from a fresh checkout and wait until they are healthy.

    Remove them and their volumes afterwards.

    `waits` is whether the program supports `up --wait`, the form that the documentation shows. `prepare` is called
    when the containers exist but have not started. `sync` is the value of HASHSLOT_SYNC.
    """
    if taken := find_taken_ports():
        raise RuntimeError(f"the compose file publishes 7000-7005, and something listens on {taken} already")
    before = dict(os.environ)
    os.environ["COMPOSE_PROJECT_NAME"] = project
    for name in ("HASHSLOT_ADDRESS", "HASHSLOT_PASSWORD", "HASHSLOT_SYNC"):
        os.environ.pop(name, None)
    if sync:
        os.environ["HASHSLOT_SYNC"] = sync
    with suppress(ImageNotFound):
        engine.client.images.remove("hashslot", force=True, noprune=True)
    compose = ComposeProgram(str(ROOT), build=False, wait=waits)
    compose.program = program
    nodes = ComposeCluster(engine, compose, project)
    try:
        if prepare is not None:
            compose.run("up", "--no-start")
            prepare(nodes)
        _, _, *documented = page_commands("compose")[0]
        nodes.first_output = compose.run(*(documented if waits else ["up", "--detach"]))
        nodes.wait_healthy()
        yield nodes
    finally:
        compose.down("--volumes")
        os.environ.clear()
        os.environ.update(before)


INSTALL = {
    "v1": "docker-compose 1.29 is missing: apt-get install docker-compose (Debian 12)",
    "v2": "docker compose v2 is missing: apt-get install docker-compose-plugin, or docker-compose of conda-forge",
}
