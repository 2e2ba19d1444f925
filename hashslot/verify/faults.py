"""The faults that `hashslot verify` injects into its own cluster, one at a time. Performs I/O: sockets and signals."""

import asyncio
import random
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Sequence
from contextlib import asynccontextmanager, suppress
from typing import Any

from msgspec import Struct

from hashslot.client.asynchronous import AsyncConnectionPool, NoReplyError
from hashslot.client.options import ConnectOptions
from hashslot.client.replies import Address, NodeReplyError
from hashslot.client.waiting import wait_until_async
from hashslot.formats.host_port import HostPort
from hashslot.health.observed import (
    OBSERVATION_REQUESTS,
    NodeEntry,
    NodesReply,
    ObservedNode,
    merge_observed_nodes,
    observe_node,
)
from hashslot.health.readiness import have_same_roles
from hashslot.health.verdict import list_obstacles
from hashslot.local.remote_control.fault_table import FaultOptions
from hashslot.local.remote_control.local_cluster import LocalCluster
from hashslot.verify.fault_names import FAULTS
from hashslot.verify.workload import HASH_TAGS, Workload

_REQUEST_TIMEOUT_S = 2.0
_POLL_INTERVAL_S = 0.1
_QUIET_S = 0.5
"""Clients run undisturbed for this long before each fault."""


class FaultEvent(Struct, frozen=True):
    """One line of the timeline. `fault` is the fault's name if this is its first step, and otherwise ""."""

    at_s: float
    text: str
    fault: str = ""


class _Shard(Struct, frozen=True):
    """The target of a fault: a slot that the clients use, its primary, and that primary's replicas."""

    slot: int
    primary: NodeEntry
    replicas: list[NodeEntry]
    view: NodesReply


class FaultRunner:
    """Injects a seeded sequence of faults. Each is undone, and the cluster has time to recover, before the next."""

    def __init__(self, cluster: LocalCluster, access: ConnectOptions, workload: Workload, seed: int) -> None:
        """Prepare to inject faults into the shards of `cluster` that `workload` uses, in the order that `seed` gives."""
        self.timeline: list[FaultEvent] = []
        self._cluster = cluster
        self._pool = AsyncConnectionPool(access, is_admin=True)
        self._workload = workload
        self._source = random.Random(seed)
        self._node_timeout_s = 0.0
        self._starting_fault = ""
        self._faults: dict[str, Callable[[_Shard], Awaitable[None]]] = {
            "kill": self._kill_primary,
            "pause": self._pause_primary,
            "partition": self._partition_primary,
            "failover": self._fail_over,
            "move-slot": self._move_slot,
            "kill-all": self._kill_all,
            "lagging-replica": self._kill_primary_of_lagging_replicas,
            "stale-restart": self._restart_stale_replicas_first,
        }
        assert self._faults.keys() == FAULTS.keys()

    async def run(self, names: Sequence[str], stop: asyncio.Event) -> None:
        """Inject the faults `names` in random order, each once per round, until `stop` is set and the last is undone.

        Raises: NotStarted if a node cannot be started or signalled.
        """
        try:
            _, timeout_ms = await self._execute(self._cluster.nodes[0].port, "CONFIG", "GET", "cluster-node-timeout")
            self._node_timeout_s = int(timeout_ms) / 1000
            upcoming: list[str] = []
            while (view := await self._wait_for_recovery()) is not None:
                await asyncio.sleep(_QUIET_S)
                if stop.is_set():
                    return
                upcoming = upcoming or self._source.sample(names, len(names))
                self._starting_fault = upcoming.pop()
                await self._faults[self._starting_fault](self._choose_shard(view))
            self._log("the cluster has not recovered; no more faults are injected")
        finally:
            self._pool.close()

    # The faults -------------------------------------------------------------------------------------------------------

    async def _kill_primary(self, shard: _Shard) -> None:
        """Kill the primary with SIGKILL, and restart it before or after the failover."""
        await self._inject("kill", [shard.primary])
        await self._wait(0.1, 2)
        await self._inject("restart", [shard.primary])

    async def _pause_primary(self, shard: _Shard) -> None:
        """Suspend the primary with SIGSTOP, and resume it before or after the failover."""
        await self._inject("pause", [shard.primary])
        await self._wait(0.5, 2)
        await self._inject("start", [shard.primary], "resume")

    async def _partition_primary(self, shard: _Shard) -> None:
        """Partition the primary from all other nodes, while clients can still reach it."""
        others = [node for node in shard.view.nodes.values() if node.id != shard.primary.id]
        async with self._partition(shard.primary, others):
            await self._wait(0.5, 2)

    async def _fail_over(self, shard: _Shard) -> None:
        """Promote one of the primary's replicas with CLUSTER FAILOVER."""
        for replica in shard.replicas[:1]:
            self._log(f"CLUSTER FAILOVER on {replica.port}")
            await self._try_execute(replica.port, "CLUSTER", "FAILOVER")
            await self._wait(0.5, 0.5)

    async def _move_slot(self, shard: _Shard) -> None:
        """Migrate the shard's chosen slot to another primary with CLUSTER MIGRATESLOTS."""
        targets = [node for node in _sort_by_port(shard.view.nodes.values()) if node.slots and node.id != shard.primary.id]
        if targets:
            target = self._source.choice(targets)
            self._log(f"move slot {shard.slot} from {shard.primary.port} to {target.port}")
            request = ("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", shard.slot, shard.slot, "NODE", target.id)
            await self._try_execute(shard.primary.port, *request)
            await self._wait(0.5, 0.5)

    async def _kill_all(self, shard: _Shard) -> None:
        """Kill every node of the cluster with SIGKILL, and restart them all in random order."""
        nodes = _sort_by_port(shard.view.nodes.values())
        await self._inject("kill", self._source.sample(nodes, len(nodes)))
        await self._inject("restart", self._source.sample(nodes, len(nodes)))

    async def _kill_primary_of_lagging_replicas(self, shard: _Shard) -> None:
        """Partition the primary from only its replicas while it accepts writes, then kill it until after the failover."""
        async with self._partition(shard.primary, shard.replicas):
            await self._wait(0.25, 0.5)
            await self._inject("kill", [shard.primary])
        await self._wait(1.5, 2)
        await self._inject("restart", [shard.primary])

    async def _restart_stale_replicas_first(self, shard: _Shard) -> None:
        """Kill the replicas and later the primary, then restart the replicas well before the primary."""
        await self._inject("kill", shard.replicas)
        await self._wait(0.5, 1)
        await self._inject("kill", [shard.primary])
        await self._inject("restart", shard.replicas)
        await self._wait(2, 2.5)
        await self._inject("restart", [shard.primary])

    # Steps of a fault -------------------------------------------------------------------------------------------------

    async def _inject(self, name: str, nodes: Sequence[NodeEntry], verb: str = "") -> None:
        """Inject the fault `name`, such as "kill", into `nodes`, and log it by that name or as `verb`."""
        if nodes:
            self._log(f"{verb or name} {_format_ports(nodes)}")
            await self._cluster.inject(name, [node.id for node in nodes])

    @asynccontextmanager
    async def _partition(self, node: NodeEntry, others: Sequence[NodeEntry]) -> AsyncIterator[None]:
        """Cut the cluster bus and replication links between `node` and `others` for the duration of the block."""
        self._log(f"partition {node.port} from {_format_ports(others) or 'no other node'}")
        ids = [other.id for other in others]
        try:
            await self._cluster.inject("cut-link", ids, FaultOptions(peers=dict.fromkeys(ids, node.id)))
        except (NoReplyError, NodeReplyError) as error:
            self._log(f"REHEARSE CUT failed: {error}")
        yield
        self._log("heal the partition")
        self._cluster.faults.heal()
        with suppress(NoReplyError):  # A node that has exited has forgotten the partition.
            await self._cluster.update_nodes()

    async def _wait(self, shortest: float, longest: float) -> None:
        """Sleep for a random time between `shortest` and `longest` node timeouts."""
        await asyncio.sleep(self._source.uniform(shortest, longest) * self._node_timeout_s)

    def _log(self, text: str) -> None:
        """Add `text` to the timeline. The first line of each fault also carries the fault's name."""
        self.timeline.append(FaultEvent(self._workload.elapsed_s, text, self._starting_fault))
        self._starting_fault = ""

    # The cluster's state ----------------------------------------------------------------------------------------------

    def _choose_shard(self, view: NodesReply) -> _Shard:
        """Pick a random slot that the clients use, and return it with the nodes that hold it according to `view`."""
        slot = self._workload.get_slot(self._source.randrange(HASH_TAGS))
        owner = view.slot_owners()[slot]
        assert owner is not None, "a recovered cluster serves every slot"
        replicas = _sort_by_port([node for node in view.nodes.values() if node.primary == owner])
        return _Shard(slot, view.nodes[owner], replicas, view)

    async def _wait_for_recovery(self) -> NodesReply | None:
        """Wait until the cluster is healthy and all nodes know each other's roles.

        Returns its topology, or None after ten node timeouts plus 30 seconds.
        """
        nodes: list[ObservedNode] = []

        async def has_recovered() -> bool:
            """Observe all `nodes` again, and return whether the wait is over."""
            try:
                nodes[:] = [await self._observe(node.address) for node in self._cluster.nodes]
            except NoReplyError:
                return False
            do_agree = all(node.is_clustered and have_same_roles(node.known_nodes, nodes[0].known_nodes) for node in nodes)
            return do_agree and not list_obstacles(merge_observed_nodes(nodes))

        if not await wait_until_async(has_recovered, 10 * self._node_timeout_s + 30, _POLL_INTERVAL_S):
            return None
        if self.timeline:
            self._log("the cluster has recovered")
        return nodes[0].view

    async def _observe(self, address: Address) -> ObservedNode:
        """Return the state of the node at `address`. Raises: NoReplyError."""
        replies = await self._pool.get_connection(address).execute_all(OBSERVATION_REQUESTS, _REQUEST_TIMEOUT_S)
        return observe_node(HostPort(*address), replies)

    async def _execute(self, port: int, *request: str | int) -> Any:
        """Send `request` to the node at `port` and return its reply.

        Raises: NoReplyError or NodeReplyError if that fails.
        """
        connection = self._pool.get_connection((self._cluster.nodes[0].host, port))
        return await connection.execute([request], _REQUEST_TIMEOUT_S)

    async def _try_execute(self, port: int, *request: str | int) -> None:
        """Send `request` to the node at `port`. If that fails, note the error on the timeline instead of raising it."""
        try:
            await self._execute(port, *request)
        except (NoReplyError, NodeReplyError) as error:
            self._log(f"{request[0]} {request[1]} failed on {port}: {error}")


def _sort_by_port(nodes: Collection[NodeEntry]) -> list[NodeEntry]:
    """Return `nodes` in order of port. Unlike the order of CLUSTER NODES, it does not depend on random node IDs."""
    return sorted(nodes, key=lambda node: node.port)


def _format_ports(nodes: Sequence[NodeEntry]) -> str:
    """Return the ports of `nodes`, separated by commas."""
    return ", ".join(str(node.port) for node in nodes)
