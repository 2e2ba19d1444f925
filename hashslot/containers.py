"""A testcontainers wrapper that runs a cluster in Docker, reachable through whichever ports Docker publishes.

    from hashslot.containers import HashslotClusterContainer

    with HashslotClusterContainer() as cluster:
        cluster.get_client().set("a", 1)

Nodes redirect clients to each other, so each node must announce its published port. That port is known only once the
container is running, so it is set with CONFIG SET after the start.
"""

import os
import socket
from collections.abc import Mapping
from contextlib import closing
from typing import Any, Self

from docker.errors import APIError, ImageNotFound
from testcontainers.core.container import DockerContainer
from testcontainers.core.network import Network

from hashslot.client.blocking import BlockingConnectionPool
from hashslot.client.waiting import poll
from hashslot.formats.host_port import HostPort
from hashslot.health.observed import OBSERVATION_REQUESTS, observe_node
from hashslot.health.readiness import explain_not_ready
from hashslot.local.launching.node_options import SYNC_SETTINGS, format_arguments
from hashslot.local.remote_control.messages import NotStarted
from hashslot.node.base.tool_connections import ADMIN_NAME
from hashslot.node.settings.target_file import locate_target
from hashslot.testing.endpoints import ClusterEndpoint
from hashslot.testing.options import format_settings, format_target, resolve_cluster_size

_FIRST_PORT = 7000
_CONTROL_PORT = _FIRST_PORT - 1
_START_TIMEOUT_S = 60.0
_LOG_TAIL_LINES = 5


class HashslotClusterContainer(ClusterEndpoint, DockerContainer):
    """A cluster in Docker, usable once `start` returns or the `with` block is entered.

    Args:
        image: The image name. `docker build -t hashslot -f deploy/Dockerfile .` builds it from a checkout.
        shards, nodes, replicas, password, settings, sync: As for `hashslot.Cluster`.
        apart: If True, each node gets its own container, which can be stopped, paused or disconnected from the network.
            By default one container runs all nodes.
        version: The Redis version to emulate, such as "7.2". Short for the setting `redis-version`.
        valkey_version: The Valkey version to emulate instead, such as "8.1". Short for the setting `valkey-version`.
        target: As for `hashslot.Cluster`, but the containers do not use TLS, even if the service does.
        rehearse: Whether to publish the control port, which takes the REHEARSE commands for faults, the clock and the
            reset. Not available with `apart`.
        network: The Docker network to join. With `apart`, one is created if none is given.
        **more: `DockerContainer` arguments, applied to every container. `name` applies only to the first.

    Example:
        with HashslotClusterContainer(apart=True, settings={"cluster-node-timeout": 1000}) as cluster:
            client = cluster.get_client()
            cluster.containers[1].get_wrapped_container().pause()
    """

    def __init__(
        self,
        image: str = "hashslot",
        *,
        shards: int | None = None,
        nodes: int | None = None,
        replicas: int | None = None,
        apart: bool = False,
        password: str = "",
        settings: Mapping[str, object] | None = None,
        sync: bool = False,
        version: str | float | None = None,
        valkey_version: str | float | None = None,
        target: str | os.PathLike[str] | None = None,
        rehearse: bool = False,
        network: Network | None = None,
        **more: Any,
    ) -> None:
        """Configure a cluster in Docker with `shards` or `nodes`, and `replicas` per primary. Call `start` to run it.

        The nodes share one container of `image`, unless `apart` gives each its own. `password` is required of clients,
        `settings` are redis.conf settings for all nodes, and `network` is the Docker network to join. `more` is passed
        to `DockerContainer`.
        """
        if apart and rehearse:
            raise ValueError("`rehearse` needs all nodes in one container. With `apart`, stop or pause the containers.")
        settings = {**(settings or {}), **format_target(target)}
        target = str(settings.get("target", ""))
        nodes, replica_count = resolve_cluster_size(shards, nodes, replicas, target)
        if target and os.path.isabs(path := locate_target(target)):
            settings["target"] = f"/targets/{os.path.basename(path)}"
            more["volumes"] = [*(more.get("volumes") or ()), (path, settings["target"], "ro")]
        if apart:
            more["hostname"] = "node-0"
        super().__init__(image, network=network, **more)
        self.password = password
        self.addresses: list[tuple[str, int]] = []
        """The host and port at which clients reach each node. Set by `start`."""
        self.containers: list[DockerContainer] = [self]
        """One container per node with `apart`, otherwise the single shared container."""
        self._owned_network: Network | None = None
        self._ports = range(_FIRST_PORT, _FIRST_PORT + nodes)
        shorthands = dict(SYNC_SETTINGS) if sync else {}
        if version is not None:
            shorthands["redis-version"] = str(version)
        if valkey_version is not None:
            shorthands["valkey-version"] = str(valkey_version)
        arguments = format_arguments(format_settings({**shorthands, **settings}))
        self._rehearse = rehearse
        self.control_address: tuple[str, int] | None = None
        """The host and port of the control port. Set by `start` with `rehearse`."""
        self.with_env("HASHSLOT_PASSWORD", password)
        self.with_env("HASHSLOT_SYNC", "no")  # A test should show what Redis would lose. `sync` overrides this.
        if apart:
            self._configure_apart(image, replica_count, arguments, network, more)
        else:
            self._configure_together(replica_count, [*arguments, "--no-tls"] if target else arguments)

    def _configure_together(self, replica_count: int, arguments: list[str]) -> None:
        """Make this container run all nodes, with the further `arguments` of `hashslot up`."""
        ports = list(self._ports)
        command = ["--nodes", str(len(self._ports)), "--replicas", str(replica_count)]
        if self._rehearse:
            ports.append(_CONTROL_PORT)
            command.append("--rehearse")
        self.with_exposed_ports(*ports).with_command([*command, *arguments])

    def _configure_apart(
        self, image: str, replica_count: int, arguments: list[str], network: Network | None, more: dict[str, Any]
    ) -> None:
        """Make this container run the first node, and add a container for each other node, all in one `network`."""
        if network is None:
            network = self._owned_network = Network()
        self.with_env("HASHSLOT_MEMBERS", " ".join(f"node-{port - _FIRST_PORT}:{port}" for port in self._ports))
        self.with_env("HASHSLOT_REPLICAS", str(replica_count))
        more.pop("name", None)
        for index in range(1, len(self._ports)):
            self.containers.append(DockerContainer(image, **{**more, "hostname": f"node-{index}"}))
        for index, (container, port) in enumerate(zip(self.containers, self._ports, strict=True)):
            container.with_exposed_ports(port).with_command(arguments).with_network(network)
            container.with_network_aliases(f"node-{index}")

    def start(self) -> Self:
        """Start the containers, and wait until every node serves clients and announces the published addresses.

        Raises: NotStarted if the image is missing, a container exits, or the cluster is not ready within 60 seconds.
        """
        if self._owned_network is not None:
            self._owned_network.create()
        try:
            super().start()
            for container in self.containers[1:]:
                container.with_envs(**self.env).start()
        except APIError as error:
            if self._has_image():
                raise
            raise NotStarted(
                f"Image {self.image!r} was not found locally and cannot be pulled. "
                "Build it in a checkout with `docker build -t hashslot -f deploy/Dockerfile .`"
            ) from error
        try:
            self._look_up_addresses()
        except (TimeoutError, ConnectionError) as error:  # A container that has already exited publishes no port.
            raise NotStarted(f"A container is not running ({error})\n{self._read_log_tails()}") from error
        self._announce_addresses()
        return self

    def _look_up_addresses(self) -> None:
        """Ask Docker where it has published the ports of the nodes, and the control port."""
        hosts = self.containers if len(self.containers) > 1 else [self for _ in self._ports]
        self.addresses = [
            (socket.gethostbyname(container.get_container_host_ip()), container.get_exposed_port(port))
            for container, port in zip(hosts, self._ports, strict=True)
        ]
        if self._rehearse:
            self.control_address = self.addresses[0][0], self.get_exposed_port(_CONTROL_PORT)

    def stop(self, force: bool = True, delete_volume: bool = True) -> None:
        """Stop and remove all containers, and the network if this object created it."""
        for container in self.containers[1:]:
            container.stop(force, delete_volume)
        super().stop(force, delete_volume)
        if self._owned_network is not None:
            self._owned_network.remove()

    def _has_image(self) -> bool:
        """Return whether the Docker engine has the image locally."""
        try:
            self.get_docker_client().client.images.get(self.image)
        except ImageNotFound:
            return False
        return True

    def _get_entry_address(self) -> tuple[str, int]:
        """Return the published host and port of the first node, which new clients connect to.

        Raises: NotStarted if the cluster is not running.
        """
        if not self.addresses:
            raise NotStarted("The cluster is not running. Use it in a `with` statement, or call start().")
        return self.addresses[0]

    def _announce_addresses(self) -> None:
        """Configure each node with its published address, and wait until all nodes report those addresses.

        Raises: NotStarted, with the end of the container logs, on timeout or if a container exits.
        """
        with closing(BlockingConnectionPool(self.password, ADMIN_NAME)) as connections:
            for _ in poll(_START_TIMEOUT_S):
                if not (problem := self._announce_and_check(connections)):
                    return
                for container in self.containers:
                    container.reload()
                if any(container.status == "exited" for container in self.containers):
                    break
        raise NotStarted(f"{problem}\n{self._read_log_tails()}")

    def _announce_and_check(self, connections: BlockingConnectionPool) -> str:
        """Make each node announce its Docker-published address (CONFIG SET), then check the cluster once.

        Returns why the cluster is not usable yet, or "" if it is.
        """
        control = [] if self.control_address is None else [self.control_address]
        try:
            connections.execute(control, ["PING"])  # It answers once it has recorded the initial settings.
            for host, port in self.addresses:
                announced = {"cluster-announce-client-ipv4": host, "cluster-announce-client-port": port}
                connections.execute([(host, port)], *(["CONFIG", "SET", *pair] for pair in announced.items()))  # As in 6.2.
            connections.execute(control, ["REHEARSE", "KEEP"])  # The addresses must survive resets and restarts.
            replies = connections.execute(self.addresses, ["CLUSTER", "SLOTS"], *OBSERVATION_REQUESTS)
        except OSError as error:
            return f"A node is not responding ({error})"
        for address, (slots, *observation) in zip(self.addresses, replies, strict=True):
            advertised = {(node[0].decode(), node[1]) for _first, _last, *nodes in slots for node in nodes}
            if advertised != set(self.addresses):
                return f"A node announces {sorted(advertised)}, but the published addresses are {self.addresses}"
            if problem := explain_not_ready(observe_node(HostPort(*address), observation)):
                return problem
        return ""

    def _read_log_tails(self) -> str:
        """Return the last few log lines of every container."""
        tails = [
            b"".join(container.get_logs()).decode(errors="replace").splitlines()[-_LOG_TAIL_LINES:]
            for container in self.containers
        ]
        return "\n".join(line for tail in tails for line in tail)
