"""A cluster client that follows redirects, rejects errors that the manual does not allow, and compares with the oracle."""

from collections import deque
from collections.abc import Callable, Sequence
from contextlib import nullcontext
from itertools import takewhile
from random import Random
from typing import Any

from hashslot.cluster.slots import key_slot
from tests.support.simulated.actors import Finding
from tests.support.simulated.hosts import Host
from tests.system.generated.connection import PATIENCE_S, Connection, ConnectionLost, ErrorReply
from tests.system.generated.requests import Unit, build_inspection
from tests.system.generated.world import World

UNKNOWN = object()
"""Stands for the reply to a unit that may or may not have been executed."""
_REFUSALS = ("MOVED", "ASK", "TRYAGAIN", "LOADING", "CLUSTERDOWN", "MASTERDOWN")
_RETRY_S = 0.08

Outcomes = list[tuple[Unit, Any]]


class Router:
    """One client's connections to the nodes, and its idea of who owns which slot."""

    def __init__(self, world: World, random: Random, user: str = "app") -> None:
        self.world, self._random, self._user = world, Random(random.random()), user
        self.on_connected: Callable[[Connection], None] = lambda connection: None
        self.last_host: Host
        self.last_connection: Connection
        self.refusal_count = 0
        self._owners: dict[int, Host | None] = {}
        self._connections: dict[Host, Connection] = {}

    def close(self) -> None:
        for connection in self._connections.values():
            connection.close()

    def connect_to_owner(self, slot: int, asked: Host | None = None) -> Connection | None:
        """Return a connection to `asked`, or else to the presumed owner of `slot`. None if that node does not answer."""
        members = self.world.list_members()
        host = asked or self._owners.get(slot) or (self._random.choice(members) if members else None)
        if host is None:
            return None
        connection, began_s = self._connections.get(host), self.world.now_s
        if connection is None or connection.is_closed:
            try:
                connection = self._connections[host] = self.world.connect(host, self._user)
                self.on_connected(connection)
            except ConnectionLost as error:
                check_lost_connection(host, began_s, error)
                self._owners[slot] = None
                return None
        self.last_host, self.last_connection = host, connection
        return connection

    def execute(self, units: Sequence[Unit], on_executed: Callable[[Outcomes], None] | None = None) -> list[Any]:
        """Send `units`, which share a slot, as a pipeline until none is refused. Return the replies in order of execution.

        `on_executed` gets the outcomes of each attempt before the wall clock moves on.
        """
        world, slot = self.world, key_slot(units[0].keys[0])
        pending: list[tuple[Unit, Host | None]] = [(unit, None) for unit in units]
        replies: list[Any] = []
        began_s, attempts, refusals = world.now_s, 0, []
        while pending:
            if world.is_overdue(slot, began_s):
                raise Finding("no service", f"{pending[0][0]} was refused for {PATIENCE_S:g} s: {refusals}")
            if (attempts := attempts + 1) > 3:
                world.actors.sleep(_RETRY_S)
            asked = pending[0][1]
            batch = [unit for unit, host in pending if host is asked]
            pending = [(unit, host) for unit, host in pending if host is not asked]
            if (connection := self.connect_to_owner(slot, asked)) is None:
                pending += [(unit, None) for unit in batch]
                continue
            with world.hold_clock() if on_executed else nullcontext():
                executed, refusals = self._attempt(connection, batch, is_asking=asked is not None)
                if on_executed and executed:
                    on_executed(executed)
            replies += [reply for _, reply in executed]
            pending += [(unit, self.follow(error, slot)) for unit, error in refusals]
        return replies

    def _attempt(self, connection: Connection, units: list[Unit], *, is_asking: bool) -> tuple[Outcomes, Outcomes]:
        """Send `units` once. Return those that were or may have been executed, and those that were refused."""
        world, host = self.world, self.last_host
        began_s, was_down, was_excused = world.now_s, world.may_be_down, world.may_be_uncommitted
        sent = [_insert_asking(unit.requests) if is_asking else unit.requests for unit in units]
        connection.send([request for requests in sent for request in requests])
        executed: Outcomes = []
        refused: Outcomes = []
        for unit, requests in zip(units, sent, strict=True):
            try:
                replies = [connection.read() for _ in requests]
            except ConnectionLost as error:
                if not world.may_lease_have_ended(began_s):
                    check_lost_connection(host, began_s, error)
                executed.append((unit, UNKNOWN))
                continue
            error = _find_decisive_error(replies)
            code = error.code if error else ""
            world.counts[code if code in (*_REFUSALS, "UNCOMMITTED") else "requests"] += 1
            may_be_down = was_down or world.may_be_down or host.was_absent(began_s)
            if (code in ("CLUSTERDOWN", "MASTERDOWN") and not may_be_down) or (
                code == "UNCOMMITTED" and not (was_excused or world.may_be_uncommitted)
            ):
                raise Finding(code, f"{host.name} answered {unit} with {error}")
            if code in _REFUSALS:
                self.refusal_count += 1
                refused.append((unit, error))
            else:
                executed.append((unit, UNKNOWN if code == "UNCOMMITTED" else replies[-1]))
        return executed, refused

    def follow(self, error: ErrorReply, slot: int) -> Host | None:
        """Learn from the refusal `error`. Return the host to ask once, if it names one."""
        if error.code not in ("MOVED", "ASK"):
            self._owners[slot] = None
            return None
        name, _, port = str(error).split()[-1].rpartition(":")
        host = self.world.find_host(name, int(port))
        if error.code == "ASK":
            return host
        self._owners[slot] = host
        return None

    def read(self, unit: Unit) -> Any:
        """Return the reply to a unit that can safely be repeated."""
        while (reply := self.execute([unit])[0]) is UNKNOWN:
            self.world.actors.sleep(_RETRY_S)
        return reply


def check_lost_connection(host: Host, since_s: float, error: ConnectionLost) -> None:
    """Raise a finding unless `host` has been absent at some time since `since_s`."""
    if not host.was_absent(since_s):
        raise Finding("lost connection", str(error))


def _insert_asking(requests: list[list[bytes]]) -> list[list[bytes]]:
    """ASKING applies to the next command or transaction."""
    watch, rest = (requests[:1], requests[1:]) if requests[0][0] == b"WATCH" else ([], requests)
    return [*([b"ASKING"], *watch)[: 2 * len(watch)], [b"ASKING"], *rest]


def _find_decisive_error(replies: list[Any]) -> ErrorReply | None:
    """Return the error that ended a unit. For an aborted transaction, that is the refusal of a queued command."""
    errors = [reply for reply in replies if isinstance(reply, ErrorReply)]
    if not isinstance(replies[-1], ErrorReply):
        return None
    if replies[-1].code == "EXECABORT":
        reason = ErrorReply(str(replies[-1]).partition("because of: ")[2])
        return next((error for error in (*errors, reason) if error.code in _REFUSALS), replies[-1])
    return replies[-1]


def _show_difference(where: str, actual: str, expected: str) -> str:
    """Return both texts from shortly before their first difference."""
    start = max(0, sum(takewhile(bool, map(str.__eq__, actual, expected, strict=False))) - 150)
    return f"{where}: {actual[start : start + 400]}\noracle: {expected[start : start + 400]}"


class ComparingClient:
    """Executes units on the cluster and then on the oracle, and requires the same replies.

    No other client may write its keys, so that the order between clients does not matter.
    """

    def __init__(self, world: World, random: Random) -> None:
        self.world = world
        self.router, self._inspector = Router(world, random), Router(world, random, "admin")
        self.oracle = world.connect(world.oracle)
        self._history: deque[tuple[float, str, Unit]] = deque(maxlen=3000)

    def close(self) -> None:
        self.router.close()
        self._inspector.close()

    def execute(self, *units: Unit) -> list[Any]:
        """Execute `units`, which share a slot, and return the cluster's replies in order of execution."""
        return self.router.execute(units, self.compare)

    def compare(self, outcomes: Outcomes) -> None:
        """Execute on the oracle what the cluster has executed."""
        for index, (unit, reply) in enumerate(outcomes):
            if reply is UNKNOWN:
                self._resolve([unit for unit, _ in outcomes[index:]])
                return
            self._history.append((self.world.now_s, self.router.last_host.name, unit))
            self._require_equal("different reply", unit, reply)

    def _ask_oracle(self, unit: Unit) -> str:
        return unit.normalize(self.oracle.call_many(unit.requests)[-1])

    def _require_equal(self, kind: str, unit: Unit, reply: Any, where: str = "cluster") -> None:
        actual, expected = unit.normalize(reply), self._ask_oracle(unit)
        if actual != expected:
            raise Finding(kind, f"{unit}\n{_show_difference(where, actual, expected)}\n{self._describe_history(unit.keys)}")

    def _describe_history(self, keys: Sequence[bytes]) -> str:
        lines = [f"{at_s:8.3f} {host} {unit}" for at_s, host, unit in self._history if not set(keys).isdisjoint(unit.keys)]
        return "\n".join(["The last requests on these keys:", *lines[-12:]])

    def _resolve(self, units: list[Unit]) -> None:
        """Execute on the oracle as many of `units` as the cluster's data shows to have taken effect."""
        self.world.counts["unknown outcomes"] += 1
        keys = sorted({key for unit in units for key in unit.keys})
        inspections = [build_inspection(key) for key in keys]
        actual = [inspection.normalize(self._inspector.read(inspection)) for inspection in inspections]
        differences = []
        for unit in (*units, None):
            pairs = zip(keys, actual, map(self._ask_oracle, inspections), strict=True)
            differences.append(
                [f"{key}\n{_show_difference('cluster', *both)}" for key, *both in pairs if len(set(both)) > 1]
            )
            if not differences[-1]:
                return
            if unit is not None:
                self._history.append((self.world.now_s, "unknown", unit))
                self._ask_oracle(unit)
        closest = min(differences, key=len)[0]
        raise Finding("different data", f"after requests with unknown outcomes: {closest}\n{self._describe_history(keys)}")

    def compare_data(self, keys: Sequence[bytes], host: Host) -> None:
        """Require that `host`, a primary or replica, has the oracle's data under `keys`."""
        connection = self.world.connect(host, "admin")
        connection.call("READONLY")
        for key in keys:
            unit = build_inspection(key)
            self._require_equal("different data", unit, connection.call_many(unit.requests)[-1], host.name)
        connection.call("READWRITE")
        connection.call("SELECT", 0)
        connection.close()
