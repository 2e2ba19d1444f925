"""The clients of a plan with inner faults: scripts, transactions, function libraries, a queue of jobs and a subscriber."""

from collections import Counter
from contextlib import suppress
from dataclasses import dataclass, field
from random import Random
from typing import Any

from hashslot.cluster.slots import key_slot
from hashslot.verify.history import Action, Outcome
from tests.support.simulated.hosts import Host
from tests.system.generated.connection import PATIENCE_S, Connection, ConnectionLost, ErrorReply, Request
from tests.system.generated.promises import FaultRecord, History
from tests.system.generated.recorded_clients import KEYS, RecordedClient
from tests.system.generated.world import World

QUEUES = tuple(f"{{{key}}}jobs" for key in KEYS[1:6])
REDIS_PY_TIMEOUT_S = 5.0
_SCRIPT = """
redis.call('RPUSH', KEYS[1], ARGV[1])
redis.call('PUBLISH', 'appended', ARGV[1])
redis.call('SET', KEYS[2] .. ':' .. ARGV[1], 1)
redis.call('DEL', KEYS[2] .. ':' .. ARGV[1])
for _ = 1, 120000 do end
return redis.call('RPUSH', KEYS[2], ARGV[1])"""
_LIBRARY = "#!lua name=library\nfor _ = 1, 120000 do end\nredis.register_function('number', function() return {} end)"


def get_twin(key: str) -> str:
    """Return the list to which a script or transaction appends whatever it appends to `key`."""
    return f"{{{key}}}twin"


@dataclass
class Observations:
    """What the clients have seen, beyond the history of the lists."""

    paired_values: set[int] = field(default_factory=set)
    """The values that were sent for a list and its twin together."""
    announced_values: set[int] = field(default_factory=set)
    """The values that a script's message or keyspace notification has named."""
    acknowledged_jobs: set[int] = field(default_factory=set)
    delivered_jobs: Counter[int] = field(default_factory=Counter)
    unanswered_pops: list[str] = field(default_factory=list)
    """The pops whose connection was closed."""
    failed_pops: list[tuple[float, float]] = field(default_factory=list)
    """The start and the end of each pop that got an error which leaves its outcome open."""


class InnerClient(RecordedClient):
    """A client with redis-py's timeout, unless it pops."""

    def __init__(self, world: World, history: History, record: FaultRecord, random: Random, seen: Observations) -> None:
        super().__init__(world, history, record, random)
        self._seen = seen
        self._timeout_s = REDIS_PY_TIMEOUT_S
        self._form = "plain"

    def _choose_timeout_s(self) -> float:
        return self._timeout_s

    def _build_append(self, key: str, value: int) -> Request:
        if self._form != "plain":
            self._seen.paired_values.add(value)
        if self._form == "script":
            return "EVAL", _SCRIPT, 2, key, get_twin(key), value
        return super()._build_append(key, value)

    def _send(self, host: Host, *requests: Request) -> tuple[Outcome, Any]:
        *first, (name, *arguments) = requests
        if self._form == "transaction" and name == "RPUSH":
            key, value = arguments
            requests = (*first, ("MULTI",), requests[-1], ("RPUSH", get_twin(key), value), ("EXEC",))
        outcome, reply = super()._send(host, *requests)
        errors = [each for each in (reply if isinstance(reply, list) else [reply]) if isinstance(each, ErrorReply)]
        may_be_half_done = any(error.code == "OOM" for error in errors)
        return Outcome.UNKNOWN if may_be_half_done else outcome, reply

    def _find_owner(self, key: str) -> Host:
        """Return a host that claims the slot of `key`, or else any."""
        world, slot = self._world, key_slot(key.encode())
        views = {host: world.platform.get_cluster_view(host) for host in world.list_members()}
        owners = [host for host, view in views.items() if view.slot_owner(slot) is view.myself]
        return self._random.choice(owners or world.hosts)

    def _keep_appending(self, form: str) -> None:
        self._form = form
        for _ in self._world.take_turns(0.05):
            key = self._random.choice(KEYS)
            self._world.actors.sleep(0.001)
            self.attempt(Action.APPEND, key, host=self._find_owner(key))

    def append_by_script(self) -> None:
        self._keep_appending("script")

    def append_in_transaction(self) -> None:
        self._keep_appending("transaction")

    def load_functions(self) -> None:
        for _ in self._world.take_turns(0.25):
            source = _LIBRARY.format(next(self._history.numbers))
            self._send(self._find_owner(self._random.choice(KEYS)), ("FUNCTION", "LOAD", "REPLACE", source))

    # Jobs -------------------------------------------------------------------------------------------------------------

    def produce_jobs(self) -> None:
        for _ in self._world.take_turns(0.03):
            queue, job = self._random.choice(QUEUES), next(self._history.numbers)
            if self._send(self._find_owner(queue), ("RPUSH", queue, job))[0] is Outcome.OK:
                self._seen.acknowledged_jobs.add(job)

    def pop_jobs(self) -> None:
        self._consume("LPOP")

    def await_jobs(self) -> None:
        self._consume("BLPOP", "0.2")

    def _consume(self, command: str, *arguments: str) -> None:
        world, seen, self._timeout_s = self._world, self._seen, 4 * PATIENCE_S
        for _ in world.take_turns(0.04):
            queue, began_s = self._random.choice(QUEUES), world.now_s
            host = self._find_owner(queue)
            if not host.is_running or world.platform.is_paused(host):
                continue
            outcome, reply = self._send(host, (command, queue, *arguments))
            if outcome is Outcome.OK and reply is not None:
                seen.delivered_jobs[int(reply[-1] if arguments else reply)] += 1
            elif outcome is Outcome.UNKNOWN and reply is None:
                seen.unanswered_pops.append(f"{began_s:.3f} {host.name}")
            elif outcome is Outcome.UNKNOWN:
                world.note(f"{command} on {host.name} gets {reply.code}")
                seen.failed_pops.append((began_s, world.now_s))

    # Messages ---------------------------------------------------------------------------------------------------------

    def listen_to_scripts(self) -> None:
        """Stay subscribed on every host to the messages and the keyspace notifications of the scripts."""
        connections: dict[Host, Connection] = {}
        for _ in self._world.take_turns(0.3):
            for host in self._world.list_members():
                if host not in connections or connections[host].is_closed:
                    with suppress(ConnectionLost):
                        connections[host] = connection = self._world.connect(host, resp3=False, timeout_s=0.2)
                        connection.on_push = self._record_message
                        connection.send([("HELLO", 3), ("SUBSCRIBE", "appended"), ("PSUBSCRIBE", "__keyspace@0__:*twin:*")])

    def _record_message(self, push: list[Any]) -> None:
        if push[0] in (b"message", b"pmessage"):
            self._seen.announced_values.add(int(push[2].rpartition(b":")[2]))
            self._world.counts["announcements"] += 1
