"""`SentinelGroup`: a primary, its replicas and Sentinel endpoints, for tests of Sentinel clients."""

import os
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any

from hashslot.local.remote_control.messages import NodeHandle
from hashslot.testing.options import DataLoader, Version, format_target
from hashslot.testing.parts.assembly import ServerParts, assemble_parts
from hashslot.testing.parts.clock import ServerClock
from hashslot.testing.parts.group import NodeGroup
from hashslot.testing.parts.history import FaultHistory
from hashslot.testing.parts.network import GroupNetwork
from hashslot.testing.parts.sentinel_failover import SentinelEndpoints, SentinelFailover
from hashslot.testing.parts.sentinel_topology import SentinelTopology
from hashslot.testing.parts.topology import NodeName
from hashslot.testing.parts.writes import WriteGuard
from hashslot.testing.servers import ManagedServers

if TYPE_CHECKING:
    import redis.asyncio.sentinel
    import redis.sentinel


class SentinelGroup(ManagedServers):
    """A standalone primary with replicas, and endpoints that answer Sentinel's discovery commands.

    This is a test facility, and not Sentinel: the endpoints monitor nothing and hold no election. The primary changes
    only when a method of this class changes it, and the endpoints then publish `+switch-master`. `host`, `port` and
    `url` are those of the current primary. `nodes` lists the endpoints first.

    Args:
        replicas: The number of replicas.
        sentinels: The number of Sentinel endpoints.
        service_name: The name under which the endpoints report the primary.
        sentinel_port: The first endpoint's port; the other nodes use the following ports. 0 picks free ports.
        sentinel_password: The endpoints' password, or "" for none. The default is `password`.
        load: A function that receives a client of the primary and writes the initial data.
        password, tls, follow_time, version, target, settings, **more: As for `Server`.
            The target and the settings apply only to the data nodes.

    Example:
        with SentinelGroup() as group:
            primary = group.get_client().master_for("mymaster")
            primary.set("a", 1)
            group.kill()  # Returns once a replica has been promoted.
            assert primary.get("a") == b"1"
    """

    _clustered = False

    def __init__(
        self,
        *,
        replicas: int = 2,
        sentinels: int = 3,
        service_name: str = "mymaster",
        sentinel_port: int = 0,
        sentinel_password: str | None = None,
        load: DataLoader | None = None,
        password: str = "",
        tls: bool | None = None,
        follow_time: bool = False,
        version: Version | None = None,
        target: str | os.PathLike[str] | None = None,
        settings: Mapping[str, object] | None = None,
        **more: object,
    ) -> None:
        """Configure the group; nothing runs until `start` or the `with` statement."""
        if sentinels < 1 or replicas < 0:
            raise ValueError("A group needs at least one Sentinel endpoint, and cannot have a negative number of replicas.")
        more = {**(settings or {}), **more, **format_target(target)}
        if "port" in more:
            raise TypeError("SentinelGroup() got an unknown option 'port'. Did you mean 'sentinel_port'?")
        self._service_name = service_name
        self._sentinel_password = sentinel_password
        self._sentinel_count = sentinels
        super().__init__(
            nodes=sentinels + 1 + replicas, replicas=0, port=sentinel_port, load=load, settings=more,
            password=password, tls=tls, follow_time=follow_time, version=version, sentinels=sentinels,
            sentinel_settings={} if sentinel_password is None else {"requirepass": sentinel_password},
        )  # fmt: skip

    def _assemble(self, group: NodeGroup, history: FaultHistory, clock: ServerClock) -> ServerParts:
        """Create the parts of a group, and keep those that only this class uses."""
        self._topology = topology = SentinelTopology(group, self._sentinel_count)
        network = GroupNetwork(group, topology)
        writes = WriteGuard(group, topology, network)
        endpoints = SentinelEndpoints(group, topology, self._service_name)
        self._failover = SentinelFailover(group, topology, history, network, writes, endpoints)
        return assemble_parts(group, history, clock, topology, network, writes, self._failover)

    @property
    def service_name(self) -> str:
        """The name under which the endpoints report the primary."""
        return self._service_name

    @property
    def sentinels(self) -> list[tuple[str, int]]:
        """The host and port of each Sentinel endpoint."""
        return [node.address for node in self._topology.endpoints]

    @property
    def sentinel_password(self) -> str:
        """The endpoints' password, or "" if there is none."""
        return self.password if self._sentinel_password is None else self._sentinel_password

    @property
    def primary(self) -> NodeHandle:
        """The node that the endpoints report as the primary."""
        return self._topology.primary

    @property
    def replicas(self) -> list[NodeHandle]:
        """The other data nodes, reachable or not."""
        return self._topology.replicas

    def get_client(self, **options: Any) -> redis.sentinel.Sentinel:
        """Return a new `redis.Sentinel`. `options` apply to the clients that its `master_for` and `slave_for` return."""
        from redis.sentinel import Sentinel

        return self._create_client(Sentinel, options)

    def get_async_client(self, **options: Any) -> redis.asyncio.sentinel.Sentinel:
        """Return a new `redis.asyncio.Sentinel`, as `get_client` does."""
        from redis.asyncio.sentinel import Sentinel

        return self._create_client(Sentinel, options)

    def _create_client[ClientT](self, client: Callable[..., ClientT], options: dict[str, Any]) -> ClientT:
        """Return an instance of redis-py's Sentinel class `client`, with the passwords and TLS files of this group."""
        self._parts.group.require_running()
        timeouts = {name: value for name, value in options.items() if name.startswith("socket_")}
        own = {**self.tls_options, "password": self.sentinel_password or None, **timeouts}
        own |= options.pop("sentinel_kwargs", None) or {}
        return client(self.sentinels, sentinel_kwargs=own, **(self._access_options | options))

    def _get_data_client(self, **options: Any) -> Any:
        """Return a `redis.Redis` for the primary."""
        from redis import Redis

        return self.connect(Redis, **options)

    def failover(self, which: NodeName | None = None) -> None:
        """Promote a replica, and publish `+switch-master`. A reachable primary becomes a replica and closes its clients.

        Args:
            which: The replica to promote. The default is the one with the most data.

        Raises: ValueError if there is no such reachable replica, or it lags behind a reachable primary.
        """
        self._failover.fail_over(self.node(which))
