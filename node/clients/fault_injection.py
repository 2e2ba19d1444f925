"""What a test has asked a node for (REHEARSE): answers that certain requests get, and members that it can not reach.

Nothing of it costs anything while nobody has asked: answers are looked for while `Unusual.REHEARSED` is set.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from msgspec import Struct, field

from hashslot.node.engine.client import Client, SlowPathFlags
from hashslot.node.engine.errors import CommandError
from hashslot.node.engine.executor import Postponed
from hashslot.node.engine.keyspace import Value
from hashslot.node.engine.registry import Args, Command

if TYPE_CHECKING:
    from hashslot.gossip.ids import NodeId
    from hashslot.node.clients.interfaces import Node


class InjectedFault(Struct):
    """What the next requests for a key get. left: how many of them.

    error: the reply, "" for none. delay_ms: they are run later. closes: the client's connection ends; without an error the
    request is run all the same, and only its reply is lost.
    """

    remaining: int
    error: str = ""
    delay_ms: int = 0
    closes: bool = False


BaselineKey = tuple[int, Value, int | None]
"""Slot, value, and the ms that are left to it; None for ever."""


class BaselineData(Struct, frozen=True):
    """Data to go back to. keys: by number of the database and name. functions: the code of the libraries."""

    keys: dict[int, dict[bytes, BaselineKey]] = field(default_factory=dict)
    functions: tuple[bytes, ...] = ()

    @property
    def has_expiring_keys(self) -> bool:
        """Whether any of it goes by itself."""
        return any(left_ms is not None for keys in self.keys.values() for _, _, left_ms in keys.values())


class FaultInjector:
    """The answers by key, in the order in which they were asked for, the cut, and what the next test begins with."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._faults: dict[bytes, list[InjectedFault]] = {}
        self._delayed: dict[int, bool] = {}
        """Clients whose request waits, by id, and whether it has waited long enough."""
        self.unreachable: frozenset[NodeId] = frozenset()
        """Members that are out of reach."""
        self.baseline = BaselineData()
        self.clean_counters: tuple[int, ...] = ()
        """How far the data had changed when it was last brought back: as long as that is so, it need not be."""
        self.settings: dict[str, Any] = {}
        """All settings as they were before the first test, by attribute."""
        self.users: Mapping[str, Any] = {}
        """All users as they were then."""

    def add_fault(self, key: bytes, answer: InjectedFault) -> None:
        """Give this answer to requests for a key, behind those that were ordered before."""
        self._faults.setdefault(key, []).append(answer)
        self._update_slow_path_flag()

    def clear_faults(self) -> None:
        """No request gets an answer of ours any more. One that waits still waits."""
        self._faults.clear()
        self._update_slow_path_flag()

    def _update_slow_path_flag(self) -> None:
        self._node.set_slow_path_flag(SlowPathFlags.FAULT_INJECTION, bool(self._faults or self._delayed))

    def inject_fault(self, client: Client, command: Command, args: Args) -> None:
        """Return when the request is to be run; CommandError or Postponed otherwise."""
        if client.is_primary or client.is_replica:
            return
        if client.id in self._delayed:
            if not self._delayed[client.id]:
                raise Postponed(args)
            del self._delayed[client.id]
            self._update_slow_path_flag()
            return
        keys = command.get_keys(args) if command.key_index else ()
        found = next((key for key in keys if key in self._faults), None)
        if found is not None:
            self._apply_fault(self._consume_fault(found), client, args)

    def _consume_fault(self, key: bytes) -> InjectedFault:
        answers = self._faults[key]
        first = answers[0]
        first.remaining -= 1
        if not first.remaining:
            del answers[0]
        if not answers:
            del self._faults[key]
            self._update_slow_path_flag()
        return first

    def _apply_fault(self, answer: InjectedFault, client: Client, args: Args) -> None:
        if answer.closes:
            client.close()
        if answer.error:
            raise CommandError(answer.error)
        if answer.delay_ms:
            self._delayed[client.id] = False
            self._update_slow_path_flag()
            self._node.io.call_later(answer.delay_ms, lambda: self._on_delay_elapsed(client))
            raise Postponed(args)

    def _on_delay_elapsed(self, client: Client) -> None:
        if client.id in self._node.clients:
            self._delayed[client.id] = True
        else:
            self._delayed.pop(client.id, None)
            self._update_slow_path_flag()
        self._node.io.resume_clients()

    # The cut ------------------------------------------------------------------------------------------------------

    def set_partition(self, members: frozenset[NodeId], admitted: Client | None) -> None:
        """Be out of reach for these members from now on. admitted: the only client that is served; None: everybody is."""
        self.unreachable = members
        self._node.pause_all_except(admitted)
        self._node.io.apply_partition()

    def is_partitioned_from(self, ip: str, port: int) -> bool:
        """Whether a member with this address, of clients or of the bus, is out of reach."""
        cluster = self._node.cluster
        if cluster is None or not self.unreachable:
            return False
        addresses = [cluster.members[one].address for one in self.unreachable if one in cluster.members]
        return any(one.ip == ip and port in (one.port, one.bus_port) for one in addresses)
