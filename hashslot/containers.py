"""A cluster in containers, for testcontainers: clients come through whatever ports the engine has published.

    from hashslot.containers import HashslotClusterContainer

    with HashslotClusterContainer() as cluster:
        cluster.get_client().set("a", 1)

Nodes tell clients where the others are, so each has to know the port at which clients find it. That is known only when its
container runs: the nodes are told then.
"""

from __future__ import annotations

import socket
import time
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from docker.errors import APIError, ImageNotFound
from testcontainers.core.container import DockerContainer
from testcontainers.core.network import Network

from hashslot.testing.connections import BlockingConnectionPool
from hashslot.testing.endpoints import ClusterEndpoint
from hashslot.testing.launcher_process import NotStarted
from hashslot.testing.servers import format_settings, resolve_replica_count

if TYPE_CHECKING:
    from typing import Self

_FIRST_PORT = 7000
_START_TIMEOUT_S = 60.0
_LOG_TAIL_LINES = 5


class HashslotClusterContainer(ClusterEndpoint, DockerContainer):
    """A cluster on a Docker engine, usable when `start` returns or a `with` statement begins.

    image: `docker build -t hashslot -f deploy/Dockerfile .` makes it in a checkout. nodes, replicas: as in
    `hashslot up`. apart: each node gets a container of its own, which can be stopped, paused or cut off from the network;
    else one container has them all. settings: of all nodes, as in redis.conf. more: whatever a DockerContainer takes, for
    each container; `name` is the first one's.
    """

    def __init__(
        self,
        image: str = "hashslot",
        *,
        nodes: int = 6,
        replicas: int | None = None,
        apart: bool = False,
        password: str = "",
        settings: Mapping[str, object] | None = None,
        network: Network | None = None,
        **more: Any,
    ) -> None:
        if apart:
            more["hostname"] = "node-0"
        super().__init__(image, network=network, **more)
        self.password = password
        self.addresses: list[tuple[str, int]] = []
        """Host and port of each node, for clients."""
        self.containers: list[DockerContainer] = [self]
        """Those of all nodes, if they live apart; else the one that they share."""
        self._owned_network: Network | None = None
        self._ports = range(_FIRST_PORT, _FIRST_PORT + nodes)
        each = resolve_replica_count(nodes, replicas)
        words = [word for name, value in format_settings(settings or {}).items() for word in (f"--{name}", value)]
        self.with_env("HASHSLOT_PASSWORD", password)
        if not apart:
            self.with_exposed_ports(*self._ports).with_command(["--nodes", str(nodes), "--replicas", str(each), *words])
            return
        if network is None:
            network = self._owned_network = Network()
        self.with_env("HASHSLOT_MEMBERS", " ".join(f"node-{port - _FIRST_PORT}:{port}" for port in self._ports))
        self.with_env("HASHSLOT_REPLICAS", str(each))
        more.pop("name", None)
        self.containers += [DockerContainer(image, **{**more, "hostname": f"node-{index}"}) for index in range(1, nodes)]
        for index, (container, port) in enumerate(zip(self.containers, self._ports, strict=True)):
            container.with_exposed_ports(port).with_command(words).with_network(network)
            container.with_network_aliases(f"node-{index}")

    def start(self) -> Self:
        """Return when every node serves clients, and tells them where all others are."""
        if self._owned_network is not None:
            self._owned_network.create()
        try:
            super().start()
            for one in self.containers[1:]:
                one.with_envs(**self.env).start()
        except APIError as error:
            if self._has_image():
                raise
            raise NotStarted(
                f"there is no image {self.image!r}, nor can it be pulled: `docker build -t hashslot -f deploy/Dockerfile .` "
                "makes it in a checkout"
            ) from error
        self.addresses = [
            (socket.gethostbyname(one.get_container_host_ip()), one.get_exposed_port(port))
            for one, port in zip(self.containers * (len(self._ports) // len(self.containers)), self._ports, strict=True)
        ]
        self._announce_addresses()
        return self

    def stop(self, force: bool = True, delete_volume: bool = True) -> None:
        """End it. Nothing is left of it."""
        for one in self.containers[1:]:
            one.stop(force, delete_volume)
        super().stop(force, delete_volume)
        if self._owned_network is not None:
            self._owned_network.remove()

    def _has_image(self) -> bool:
        try:
            self.get_docker_client().client.images.get(self.image)
        except ImageNotFound:
            return False
        return True

    def _get_entry_address(self) -> tuple[str, int]:
        if not self.addresses:
            raise NotStarted("it does not run: use it in a `with` statement, or call start()")
        return self.addresses[0]

    def _announce_addresses(self) -> None:
        """Tell each node where clients find it, and wait until all nodes tell that of all."""
        links = BlockingConnectionPool(self.password)
        deadline = time.monotonic() + _START_TIMEOUT_S
        try:
            while why := self._announce_and_check(links):
                if time.monotonic() > deadline or any(one.status == "exited" for one in self.containers):
                    raise NotStarted(f"{why}\n{self._read_log_tails()}")
                time.sleep(0.05)
                for one in self.containers:
                    one.reload()
        finally:
            links.close()

    def _announce_and_check(self, links: BlockingConnectionPool) -> str:
        """Why clients can not use all nodes yet, "" when they can."""
        try:
            for host, port in self.addresses:
                announced = ["cluster-announce-client-ipv4", host, "cluster-announce-client-port", port]
                links.execute([(host, port)], ["CONFIG", "SET", *announced])
            told = links.execute(self.addresses, ["CLUSTER", "SLOTS"], ["CLUSTER", "INFO"])
        except OSError as error:
            return f"a node does not answer yet ({error})"
        for slots, state in told:
            places = {(node[0].decode(), node[1]) for _first, _last, *nodes in slots for node in nodes}
            if places != set(self.addresses):
                return f"clients come to {self.addresses}, and a node tells them {sorted(places)}"
            if b"cluster_state:ok" not in state:
                return "a node takes the cluster for down"
        return ""

    def _read_log_tails(self) -> str:
        """How the containers' logs end."""
        ends = [b"".join(one.get_logs()).decode(errors="replace").splitlines()[-_LOG_TAIL_LINES:] for one in self.containers]
        return "\n".join(line for end in ends for line in end)
