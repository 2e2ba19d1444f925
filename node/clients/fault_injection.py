"""Fault injection for users' tests (the REHEARSE command): faults for requests on given keys, and simulated partitions.

This costs nothing when unused: requests are matched against faults only while `SlowPathFlags.FAULT_INJECTION` is set.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from msgspec import Struct, field

from hashslot.node.engine.adjustable_clock import AdjustableClock
from hashslot.node.engine.client import Client, SlowPathFlags
from hashslot.node.engine.errors import CommandError
from hashslot.node.engine.executor import Postponed
from hashslot.node.engine.keyspace import Value
from hashslot.node.engine.registry import Args, Command

if TYPE_CHECKING:
    from hashslot.gossip.ids import NodeId
    from hashslot.node.clients.interfaces import Node


class InjectedFault(Struct):
    """A fault for the next requests on a key.

    Attributes:
        remaining: How many more requests are affected.
        error: The error reply, or "" for none.
        delay_ms: How long to delay each request.
        closes: Whether to close the client's connection. Without `error` the request still runs, and only its reply is lost.
    """

    remaining: int
    error: str = ""
    delay_ms: int = 0
    closes: bool = False


BaselineKey = tuple[int, Value, int | None]
"""(slot, value, TTL in ms or None)"""


class BaselineData(Struct, frozen=True):
    """The data that a reset restores between tests.

    Attributes:
        keys: The keys, by database number and name.
        functions: The source code of the function libraries.
    """

    keys: dict[int, dict[bytes, BaselineKey]] = field(default_factory=dict)
    functions: tuple[bytes, ...] = ()

    @property
    def has_expiring_keys(self) -> bool:
        """Whether any key in this saved copy of the data has a TTL."""
        return any(left_ms is not None for keys in self.keys.values() for _, _, left_ms in keys.values())


class FaultInjector:
    """The state of REHEARSE: pending faults by key, the simulated partition, and the baseline that each test starts from."""

    def __init__(self, node: Node) -> None:
        """Create the state of the REHEARSE test command for `node`: no faults, no partition and no saved data."""
        self._node = node
        self.clock = AdjustableClock()
        self._faults: dict[bytes, list[InjectedFault]] = {}
        self._delayed: dict[int, bool] = {}
        """For each client ID with a delayed request, whether the delay has elapsed."""
        self.unreachable: frozenset[NodeId] = frozenset()
        """The members on the other side of the simulated partition."""
        self.baseline = BaselineData()
        self.clean_counters: tuple[int, ...] = ()
        """The change counters at the last restore. While they are unchanged, the data need not be restored again."""
        self.settings: dict[str, Any] = {}
        """All settings before the first test, by attribute name."""
        self.users: Mapping[str, Any] = {}
        """All ACL users before the first test."""

    def add_fault(self, key: bytes, fault: InjectedFault) -> None:
        """Queue `fault` (an error, a delay or a disconnect) for requests on `key`, after the faults
        already queued for it.
        """
        self._faults.setdefault(key, []).append(fault)
        self._update_slow_path_flag()

    def clear_faults(self) -> None:
        """Remove all queued faults. Requests that are already delayed stay delayed."""
        self._faults.clear()
        self._update_slow_path_flag()

    def _update_slow_path_flag(self) -> None:
        """Keep requests on the slow path while any fault is queued or any request is delayed."""
        self._node.set_slow_path_flag(SlowPathFlags.FAULT_INJECTION, bool(self._faults or self._delayed))

    def inject_fault(self, client: Client, command: Command, args: Args) -> None:
        """Apply the next test fault queued for one of the keys in the request `args`: an error, a delay or a disconnect.

        Returns normally if the request should run now, which is always so if no fault is queued for its keys.

        Raises: CommandError for an injected error, or Postponed for an injected delay.
        """
        if client.is_primary or client.is_replica:
            return
        if client.id in self._delayed:
            if not self._delayed[client.id]:
                raise Postponed(args)
            del self._delayed[client.id]
            self._update_slow_path_flag()
            return
        keys = command.get_keys(args) if command.key_index else ()
        faulty_key = next((key for key in keys if key in self._faults), None)
        if faulty_key is not None:
            self._apply_fault(self._consume_fault(faulty_key), client, args)

    def _consume_fault(self, key: bytes) -> InjectedFault:
        """Return the first fault queued for `key`, and remove it from the queue once it has affected its last request."""
        faults = self._faults[key]
        first = faults[0]
        first.remaining -= 1
        if not first.remaining:
            del faults[0]
        if not faults:
            del self._faults[key]
            self._update_slow_path_flag()
        return first

    def _apply_fault(self, fault: InjectedFault, client: Client, args: Args) -> None:
        """Inject `fault` into the request `args` of `client`: close the connection, fail the request or delay it.

        Raises: CommandError for an error, or Postponed for a delay, after which the request runs.
        """
        if fault.closes:
            client.close()
        if fault.error:
            raise CommandError(fault.error)
        if fault.delay_ms:
            self._delayed[client.id] = False
            self._update_slow_path_flag()
            self._node.io.call_later(fault.delay_ms, lambda: self._on_delay_elapsed(client))
            raise Postponed(args)

    def _on_delay_elapsed(self, client: Client) -> None:
        """Let the client's delayed request run, or discard the delay if the client has disconnected."""
        if client.id in self._node.clients:
            self._delayed[client.id] = True
        else:
            self._delayed.pop(client.id, None)
            self._update_slow_path_flag()
        self._node.io.resume_clients()

    # Simulated partitions ---------------------------------------------------------------------------------------------

    def set_partition(self, members: frozenset[NodeId], admitted: Client | None) -> None:
        """Simulate a network partition between this node and the nodes in `members`. An empty set ends the partition.

        If `admitted` is given, the commands of all other clients are paused; with None, all clients are served.
        """
        self.unreachable = members
        self._node.pause_all_except(admitted)
        self._node.io.apply_partition()

    def is_partitioned_from(self, ip: str, port: int) -> bool:
        """Return whether the member at this client or bus address is on the other side of the simulated partition."""
        cluster = self._node.cluster
        if cluster is None or not self.unreachable:
            return False
        addresses = [cluster.members[item].address for item in self.unreachable if item in cluster.members]
        return any(item.ip == ip and port in (item.port, item.bus_port) for item in addresses)
