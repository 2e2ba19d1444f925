"""The clients of a plan whose faults overlap. They never repeat a request, and record each outcome for `promises.py`."""

from random import Random
from typing import Any

from hashslot.client.replies import NodeReplyError
from hashslot.verify.checker import Violation
from hashslot.verify.history import NIL, Action, Operation, Outcome
from hashslot.verify.workload import classify_reply
from tests.support.simulated.actors import Finding
from tests.support.simulated.hosts import Host
from tests.system.generated.connection import Connection, ConnectionLost, ErrorReply, Request
from tests.system.generated.promises import FaultRecord, History
from tests.system.generated.world import World

KEYS = tuple(f"list{number}" for number in range(9))
REPLY_TIMEOUT_S = 3.0


class RecordedClient:
    """One client. The methods that run until the plan ends have the names that plans use."""

    def __init__(self, world: World, history: History, record: FaultRecord, random: Random) -> None:
        self._world, self._history, self._record, self._random = world, history, record, random
        self._connections: dict[Host, Connection] = {}
        self._owners: dict[str, Host | None] = {}

    def _send(self, host: Host, *requests: Request) -> tuple[Outcome, Any]:
        """Send `requests` once, and return the outcome and the reply of the last."""
        if host.name in self._record.closed_to_writers and requests[-1][0] != Action.READ_LIST.value:
            return Outcome.UNKNOWN, None
        try:
            if host not in self._connections or self._connections[host].is_closed:
                self._connections[host] = self._world.connect(host, timeout_s=self._choose_timeout_s())
            reply = self._connections[host].call_many(requests)[-1]
        except ConnectionLost:
            return Outcome.UNKNOWN, None
        if isinstance(reply, ErrorReply):
            return classify_reply(NodeReplyError(reply.code)), reply
        self._world.counts["requests"] += 1
        return Outcome.OK, reply

    def attempt(self, action: Action, key: str, *, waits_for_copies: bool = False, host: Host | None = None) -> bool:
        """Append to a list or read it, following up to two redirects. Return whether that was acknowledged.

        The request goes to `host` first, if that is given.
        """
        world, history, began_s = self._world, self._history, self._world.now_s
        value = next(history.numbers) if action is Action.APPEND else NIL
        request = self._build_append(key, value) if value else (action.value, key, 0, -1)
        owner = host = host or self._owners.pop(key, None) or self._random.choice(world.list_members() or world.hosts)
        outcome, reply = self._send(host, request)
        for code in ("MOVED", "ASK"):
            if outcome is Outcome.REFUSED and reply.code == code:
                name, _, port = str(reply).split()[-1].rpartition(":")
                host = world.find_host(name, int(port)) or host
                owner = host if code == "MOVED" else owner
                outcome, reply = self._send(host, *[("ASKING",)] * (code == "ASK"), request)
        elements = tuple(map(int, reply)) if outcome is Outcome.OK and not value else ()
        history.operations.append(Operation(action, key, outcome, began_s, world.now_s, value, elements, host.name))
        if outcome is Outcome.OK:
            self._owners[key] = owner
            if waits_for_copies and self._wait_for_all_copies(host):
                history.values_on_all_nodes.add(value)
        return outcome is Outcome.OK

    def _build_append(self, key: str, value: int) -> Request:
        return Action.APPEND.value, key, value

    def _choose_timeout_s(self) -> float:
        return self._random.choice((0.3, REPLY_TIMEOUT_S))

    def _wait_for_all_copies(self, host: Host) -> bool:
        """Return whether `host` and all its replicas have this client's last write, and have fsynced any AOF."""
        if self._connections[host].is_closed:
            return False
        shards, departures = list(self._record.shards.values()), len(self._record.departures)
        replicas = shards.count(self._record.shards[host.name]) - 1
        if self._world.features.appendfsync:
            is_confirmed = self._send(host, ("WAITAOF", 1, replicas, 200))[1] == [1, replicas]
        else:
            is_confirmed = self._send(host, ("WAIT", replicas, 200))[1] == replicas
        return is_confirmed and len(self._record.departures) == departures

    def create_index(self, name: str) -> bool:
        """Try to create an index through any node, and return whether that was acknowledged."""
        return self._change_index("FT.CREATE", name, "SCHEMA", "field", "TAG")

    def _change_index(self, command: str, name: str, *arguments: str) -> bool:
        world, began_s = self._world, self._world.now_s
        outcome, _ = self._send(self._random.choice(world.list_members() or world.hosts), (command, name, *arguments))
        if outcome is Outcome.OK:
            world.counts["changes of indexes"] += 1
            self._history.indexes[name] = (command == "FT.CREATE", began_s, world.now_s)
        else:
            self._history.indexes.pop(name, None)
        return outcome is Outcome.OK

    def append_and_read(self) -> None:
        for _ in self._world.take_turns(self._random.choice((0.03, 0.1))):
            self.attempt(Action.APPEND if self._random.random() < 0.8 else Action.READ_LIST, self._random.choice(KEYS))

    def append_and_wait_for_copies(self) -> None:
        for _ in self._world.take_turns(self._random.choice((0.1, 1.0))):
            self.attempt(Action.APPEND, self._random.choice(KEYS), waits_for_copies=True)

    def change_indexes(self) -> None:
        """Create indexes with new names, and drop some of them."""
        created: list[str] = []
        for _ in self._world.take_turns(0.4):
            if created and self._random.random() < 0.3:
                self._change_index("FT.DROPINDEX", created.pop(self._random.randrange(len(created))))
            elif self.create_index(name := f"index{next(self._history.numbers)}"):
                created.append(name)


def build_finding(violation: Violation) -> Finding:
    evidence = map(_describe_operation, violation.evidence)
    return Finding(f"{violation.anomaly} data", "\n".join([violation.summary, *evidence]))


def _describe_operation(operation: Operation) -> str:
    result = operation.value or f"{len(operation.elements)} elements, ending in {operation.elements[-5:]}"
    period = f"{operation.start_s:8.3f} to {operation.end_s:.3f}"
    return f"{period} {operation.node} {operation.action} {operation.key}: {result}, {operation.outcome}"
