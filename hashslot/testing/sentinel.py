"""`SentinelGroup`: a primary, its replicas and Sentinel endpoints, for tests of Sentinel clients."""

from __future__ import annotations

import os
from collections.abc import Mapping
from typing import Any

from hashslot.local.health import are_replicas_online
from hashslot.local.messages import NodeHandle
from hashslot.testing.options import Version, format_target
from hashslot.testing.processes import Key, NodeName
from hashslot.testing.servers import ManagedServers
from hashslot.testing.state import DataLoader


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
        super().__init__(
            nodes=sentinels + 1 + replicas, replicas=0, port=sentinel_port, load=load, settings=more,
            password=password, tls=tls, follow_time=follow_time, version=version, sentinels=sentinels,
            sentinel_settings={} if sentinel_password is None else {"requirepass": sentinel_password},
        )  # fmt: skip
        self.service_name = service_name
        self._sentinel_password = sentinel_password
        self._sentinel_count = self._primary_number = sentinels
        self._epoch = 0
        self._reported_down: set[int] = set()
        self._run_ids: dict[int, str] = {}

    # Topology and clients ---------------------------------------------------------------------------------------------

    @property
    def sentinels(self) -> list[tuple[str, int]]:
        """The host and port of each Sentinel endpoint."""
        return [node.address for node in self.nodes[: self._sentinel_count]]

    @property
    def sentinel_password(self) -> str:
        """The endpoints' password, or "" if there is none."""
        return self.password if self._sentinel_password is None else self._sentinel_password

    @property
    def primary(self) -> NodeHandle:
        """The node that the endpoints report as the primary."""
        self._require_launcher()
        return self.nodes[self._primary_number]

    @property
    def replicas(self) -> list[NodeHandle]:
        """The other data nodes, reachable or not."""
        return [node for node in self.nodes[self._sentinel_count :] if node.number != self._primary_number]

    def get_client(self, **options: Any) -> Any:
        """Return a new `redis.Sentinel`. `options` apply to the clients that its `master_for` and `slave_for` return."""
        from redis.sentinel import Sentinel

        return self._create_client(Sentinel, options)

    def get_async_client(self, **options: Any) -> Any:
        """Return a new `redis.asyncio.Sentinel`, as `get_client` does."""
        from redis.asyncio.sentinel import Sentinel

        return self._create_client(Sentinel, options)

    def _create_client(self, client: Any, options: dict[str, Any]) -> Any:
        """Return an instance of redis-py's Sentinel class `client`, with the passwords and TLS files of this group."""
        self._require_launcher()
        timeouts = {name: value for name, value in options.items() if name.startswith("socket_")}
        own = {**self.tls_options, "password": self.sentinel_password or None, **timeouts}
        own |= options.pop("sentinel_kwargs", None) or {}
        return client(self.sentinels, sentinel_kwargs=own, **(self._access_options | options))

    def _get_data_client(self, **options: Any) -> Any:
        """Return a `redis.Redis` for the primary."""
        from redis import Redis

        return self.connect(Redis, **options)

    def _get_entry_address(self) -> tuple[str, int]:
        """Return the host and port of the current primary."""
        return self.primary.address

    def _find_primary(self, key: Key | None) -> NodeHandle:
        """Return the current primary, which serves every key."""
        return self.primary

    def _get_initial_primaries(self) -> list[NodeHandle]:
        """Return the node that was the primary at the start."""
        return [self.nodes[self._sentinel_count]]

    def _serves_data(self, node: NodeHandle) -> bool:
        """Return whether `node` is the primary or a replica."""
        return node.number >= self._sentinel_count

    def _find_replicas(self, primary: NodeHandle) -> list[NodeHandle]:
        """Return the reachable replicas if `primary` is the current primary, and otherwise none."""
        is_current = primary.number == self._primary_number
        return [node for node in self.replicas if node in self._reachable_nodes] if is_current else []

    def _is_lagging(self, node: NodeHandle) -> bool:
        """Return whether `node` lags, or is a replica on the other side of a partition from the primary."""
        is_cut_off = self._network.is_partitioned(node.id) != self._network.is_partitioned(self.primary.id)
        return super()._is_lagging(node) or (is_cut_off and node.number != self._primary_number and self._serves_data(node))

    def _describe_role(self, node: NodeHandle) -> str:
        """Return the role that the running `node` reports for itself, or "Sentinel endpoint", for a failure report."""
        return super()._describe_role(node) if self._serves_data(node) else "Sentinel endpoint"

    def _on_all_started(self) -> None:
        """Turn the freshly started data nodes into a primary and its replicas, and announce them on the endpoints."""
        super()._on_all_started()
        self._primary_number, self._epoch = self._sentinel_count, 0
        self._reported_down.clear()
        self._rejoin([])

    # Failover ---------------------------------------------------------------------------------------------------------

    def failover(self, which: NodeName | None = None) -> None:
        """Promote a replica, and publish `+switch-master`. A reachable primary becomes a replica and closes its clients.

        Args:
            which: The replica to promote. The default is the one with the most data.

        Raises: ValueError if there is no such reachable replica, or it lags behind a reachable primary.
        """
        old, candidates = self.primary, self._find_replicas(self.primary)
        named = self.node(which)
        if not candidates or named not in (old, *candidates):
            raise ValueError(f"{old.host}:{old.port} has no such replica that is reachable, so it cannot fail over")
        if old in self._reachable_nodes and all(map(self._is_lagging, [named] if named in candidates else candidates)):
            raise ValueError(f"The replica of {old.host}:{old.port} lags. Call heal() first, or kill the primary.")
        self._record("fail over from", [old])
        self._stop_serving([old])
        successor = named if named in candidates else self._choose_successor(old)
        assert successor is not None
        self._switch_primary(successor)
        self.checkpoint()

    def _promote_replicas(self, nodes: list[NodeHandle], *, complete: bool = False, force: bool = False) -> None:
        """Promote a replica if the primary is among `nodes`, which are unreachable."""
        is_lost = self._primary_number in (node.number for node in nodes)
        if is_lost and (successor := self._choose_successor(self.primary, complete=complete)):
            self._switch_primary(successor)

    def _switch_primary(self, successor: NodeHandle) -> None:
        """Make `successor` the primary of all reachable data nodes, and announce it."""
        old = self.primary
        self._execute([successor], ["REPLICAOF", "NO", "ONE"])
        self._primary_number = successor.number
        self._network.lagging.discard(successor.id)
        self._epoch += 1
        self._announce_unreachable()
        self._publish("+switch-master", f"{self.service_name} {old.host} {old.port} {successor.host} {successor.port}")
        for replica in self.replicas:
            self._publish("+slave", self._format_instance(replica))
        if old.number in self._reported_down:
            self._publish("+sdown", self._format_instance(old))
        self._rejoin([old] if old in self._reachable_nodes else [])

    def _build_restart_options(self, node: NodeHandle) -> list[str]:
        """Return the arguments that give `node` its current role from the start, so that it accepts no stray write."""
        return ["--replicaof", f"{self.host} {self.port}"] if self._get_role(node) == "slave" else []

    def _rejoin(self, isolated: list[NodeHandle]) -> None:
        """Make all reachable replicas follow the primary after a failure, and update the Sentinel endpoints.

        The `isolated` nodes, which were paused or partitioned, then serve clients again.
        """
        for node in self._reachable_nodes:
            self._run_ids[node.number] = self._fetch_info(node, "server")["run_id"]
        replicas = self._find_replicas(self.primary)
        demoted = [
            node for node in isolated if node in replicas and self._fetch_info(node, "replication")["role"] == "master"
        ]
        # A replica refuses the command while it is loading a full sync, as a restarted one may be by now.
        self._wait_until(
            lambda: self._execute(replicas, ["REPLICAOF", self.host, self.port]) is not None, "a replica is still loading"
        )
        self._apply_network_faults()
        self._announce_unreachable()
        # As Sentinel does, disconnect the clients of a former primary, so that they look up the new one.
        self._execute(demoted, ["CLIENT", "KILL", "TYPE", "normal"], ["CLIENT", "KILL", "TYPE", "pubsub"])
        super()._rejoin(isolated)
        if self.primary in self._reachable_nodes:
            following = [node for node in replicas if not self._is_lagging(node)]
            self._wait_until(lambda: self._are_in_sync(following), "a replica is not in sync")
            self._announce_unreachable()  # With their new offsets.

    def _are_in_sync(self, replicas: list[NodeHandle]) -> bool:
        """Return whether all `replicas` have their link up, and the primary counts them as online."""
        primary, *others = (self._fetch_info(node, "replication") for node in (self.primary, *replicas))
        return are_replicas_online(primary, others)

    # The endpoints ----------------------------------------------------------------------------------------------------

    def _announce_unreachable(self) -> None:
        """Send each reachable endpoint the roles and states of all other nodes, and publish the changes."""
        down = {node.number for node in self.nodes if node not in self._reachable_nodes}
        offsets = {
            node: self._fetch_info(node, "replication")["master_repl_offset"] for node in self._find_replicas(self.primary)
        }
        for endpoint in self._reachable_endpoints:
            request: list[object] = ["REHEARSE", "MONITOR", self.service_name, self._epoch]
            for node in (self.primary, *self.replicas, *self.nodes[: self._sentinel_count]):
                if node != endpoint:
                    run_id = self._run_ids[node.number]
                    request += [
                        self._get_role(node),
                        node.host,
                        node.port,
                        run_id,
                        int(node.number in down),
                        offsets.get(node, 0),
                    ]
            self._execute([endpoint], request)
        for number in sorted(down ^ self._reported_down):
            sign, instance = "+" if number in down else "-", self._format_instance(self.nodes[number])
            self._publish(f"{sign}sdown", instance)
            if number == self._primary_number:
                votes = f" #quorum {len(self._reachable_endpoints)}/{self._sentinel_count // 2 + 1}"
                self._publish(f"{sign}odown", instance + votes if number in down else instance)
        self._reported_down = down

    @property
    def _reachable_endpoints(self) -> list[NodeHandle]:
        """The Sentinel endpoints that are not killed, paused or partitioned."""
        return [node for node in self._reachable_nodes if not self._serves_data(node)]

    def _get_role(self, node: NodeHandle) -> str:
        """Return the role of `node` in Sentinel's terms."""
        return "master" if node.number == self._primary_number else "slave" if self._serves_data(node) else "sentinel"

    def _format_instance(self, node: NodeHandle) -> str:
        """Format `node` as in a Sentinel event message, such as "master mymaster 127.0.0.1 6379"."""
        primary = f"{self.service_name} {self.host} {self.port}"
        if node.number == self._primary_number:
            return f"master {primary}"
        name = f"{node.host}:{node.port}" if self._serves_data(node) else self._run_ids[node.number]
        return f"{self._get_role(node)} {name} {node.host} {node.port} @ {primary}"

    def _publish(self, channel: str, message: str) -> None:
        """Publish an event on all reachable endpoints."""
        self._execute(self._reachable_endpoints, ["PUBLISH", channel, message])
