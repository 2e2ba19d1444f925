"""Plays a plan on a `hashslot.Cluster`, through the methods that an application's tests call.

Its nodes are real processes, so a seed repeats the choices but not the timing. A client adds numbers to sets all
the time. After each step, the keys must hold exactly the acknowledged ones, and the nodes must agree with the fixture.
"""

import threading
import time
import traceback
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from random import Random

from redis import Redis, RedisCluster
from redis.backoff import NoBackoff
from redis.exceptions import AskError, MovedError, RedisError
from redis.retry import Retry

from hashslot import Cluster, NodeHandle
from hashslot.cluster.slots import key_slot
from hashslot.health.observed import NodesReply, parse_nodes_reply
from tests.support.processes.polling import until
from tests.support.simulated.actors import Finding
from tests.system.generated.plan import Plan, Result
from tests.system.generated.world import PASSWORD

_TAGS = ("a", "b", "c", "d")
_KEYS = [f"{{{tag}}}{number}" for tag in _TAGS for number in range(3)]
_SEED_MEMBER = b"seed"
_WRITE_TIMEOUT_S = 30


def _write_seed_data(client: RedisCluster) -> None:
    for key in _KEYS:
        client.sadd(key, _SEED_MEMBER)


def play_on_fixture(plan: Plan) -> Result:
    """Play `plan`, and return its result."""
    features, counts = plan.features, Counter[str]()
    settings = {"appendonly": "yes", "appendfsync": features.appendfsync} if features.appendfsync else {}
    with Cluster(
        nodes=features.shards * (1 + features.replicas), replicas=features.replicas, tls=features.tls, sync=features.sync,
        password=PASSWORD * features.acl, settings=settings, load=_write_seed_data,
        target="elasticache" if plan.seed % 4 == 0 else None,
    ) as cluster:  # fmt: skip
        try:
            FixtureRun(cluster, counts).play(plan)
        except Exception as error:
            kind = error.kind if isinstance(error, Finding) else type(error).__name__
            return Result(kind, traceback.format_exc(-4), counts, 0, cluster.report().splitlines())
    return Result("", "", counts, 0, [])


class _Client:
    """Follows redirects. `redis.RedisCluster` cannot follow an ASK to a primary without slots."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster, self._connections = cluster, dict[int, Redis]()

    def _send(self, port: int, request: tuple[str | bytes, ...], redirects_left: int = 3, *, is_asking: bool = False):
        if port not in self._connections:
            cluster, once = self._cluster, Retry(NoBackoff(), 0)
            self._connections[port] = Redis(
                cluster.host, port, password=cluster.password or None, socket_timeout=2, retry=once, **cluster.tls_options
            )
        try:
            if is_asking:
                self._connections[port].execute_command("ASKING")
            return self._connections[port].execute_command(*request)
        except AskError as redirect:
            if not redirects_left:
                raise
            return self._send(redirect.port, request, redirects_left - 1, is_asking=not isinstance(redirect, MovedError))

    def execute(self, *request: str | bytes, patience_s: float = 0):
        """Return the reply to `request`, which is repeated after an error for up to `patience_s`."""
        deadline_s = time.monotonic() + patience_s
        while True:
            try:
                return self._send(self._cluster.port, request)
            except RedisError as error:
                if time.monotonic() > deadline_s:
                    raise Finding("refused request", f"{request} fails with {error!r}") from None
                time.sleep(0.05)

    def close(self) -> None:
        for connection in self._connections.values():
            connection.close()


class FixtureRun:
    """One run. Its public methods other than `play` are the steps, which return False if they do not apply."""

    def __init__(self, cluster: Cluster, counts: Counter[str]) -> None:
        self._cluster, self._counts, self._random = cluster, counts, Random()
        self._expected = {key: {_SEED_MEMBER} for key in _KEYS}
        self._open_tags: list[str] = []
        """The hash tags whose slots are half migrated."""
        self._initial_layout = self._read_layout()

    def play(self, plan: Plan) -> None:
        for step in plan.operations:
            self._random = Random(step.seed)
            if step.name == "reset":
                self.reset()
            else:
                with self._write():
                    self._counts[step.name] += getattr(self, step.name)()
            self._check()
        self.reset()
        self._check()

    # The client and the checks ----------------------------------------------------------------------------------------

    def _add_until(self, is_done: threading.Event) -> None:
        """Write to all keys in turn. A write that fails is repeated until it succeeds, which SADD allows."""
        with closing(_Client(self._cluster)) as client:
            while not is_done.wait(0.03):
                for key in _KEYS:
                    member = b"%d" % self._counts["requests"]
                    client.execute("SADD", key, member, patience_s=_WRITE_TIMEOUT_S)
                    self._expected[key].add(member)
                    self._counts["requests"] += 1

    @contextmanager
    def _write(self) -> Iterator[None]:
        is_done = threading.Event()
        with ThreadPoolExecutor(1) as executor:
            writing = executor.submit(self._add_until, is_done)
            try:
                yield
            finally:
                is_done.set()
            writing.result()

    def _read_views(self) -> dict[NodeHandle, NodesReply]:
        """Return the CLUSTER NODES of each running node."""
        nodes = [node for node in self._cluster.nodes if node.pid]
        replies = self._cluster._parts.group.execute(nodes, ["CLUSTER", "NODES"])
        return {node: parse_nodes_reply(text.decode()) for node, (text,) in zip(nodes, replies, strict=True)}

    def _read_layout(self) -> dict[str, tuple]:
        """Return the primary and the slots of each member, on which the running nodes must agree."""
        views = self._read_views().values()
        first, *others = ({entry.id: (entry.primary, entry.slots) for entry in view.nodes.values()} for view in views)
        if first.keys() != {node.id for node in self._cluster.nodes} or any(other != first for other in others):
            raise Finding("the nodes disagree", str([first, *others]))
        return first

    def _check(self) -> None:
        self._read_layout()
        with Redis.from_url(self._cluster.endpoint_url, socket_timeout=_WRITE_TIMEOUT_S) as endpoint:
            endpoint.ping()
        views = [view for view in self._read_views().values() if view.nodes[view.myself].is_primary]
        expected = sorted(key_slot(tag.encode()) for tag in self._open_tags)
        for side in ("migrating", "importing"):
            if (slots := sorted(slot for view in views for slot in getattr(view, side))) != expected:
                raise Finding("different open slots", f"{slots} are {side} instead of {expected}")
        with closing(_Client(self._cluster)) as client:
            for key, members in self._expected.items():
                if difference := set(client.execute("SMEMBERS", key)) ^ members:
                    raise Finding("different data", f"{key} differs in {sorted(difference)}")

    def _list_primaries(self) -> list[NodeHandle]:
        return [node for node, view in self._read_views().items() if view.nodes[view.myself].is_primary]

    # Slots and shards -------------------------------------------------------------------------------------------------

    def start_move(self) -> bool:
        tag = self._random.choice(_TAGS)
        if not (others := [node for node in self._list_primaries() if node != self._cluster.node(f"{{{tag}}}")]):
            return False
        keys = self._random.sample([key for key in _KEYS if key[1] == tag], self._random.randint(1, 3))
        self._cluster.start_move(*keys, to=None if tag in self._open_tags else self._random.choice(others))
        self._open_tags = sorted({*self._open_tags, tag})
        return True

    def _close_slot(self, *, is_undone: bool) -> bool:
        if not (self._open_tags or self.start_move()):
            return False
        cluster, key = self._cluster, f"{{{self._open_tags.pop(self._random.randrange(len(self._open_tags)))}}}"
        owner = cluster.node(key)
        (cluster.undo_move if is_undone else cluster.finish_move)(key)
        if (cluster.node(key) == owner) != is_undone:
            raise Finding("wrong owner", f"{key} is on node {cluster.node(key).number}")
        return True

    def finish_move(self) -> bool:
        return self._close_slot(is_undone=False)

    def undo_move(self) -> bool:
        return self._close_slot(is_undone=True)

    def _settle(self) -> None:
        """Do what a change of the shards requires."""
        self._cluster.heal()
        while self._open_tags:
            self._close_slot(is_undone=self._random.random() < 0.5)

    def add_shard(self) -> bool:
        self._settle()
        choose = self._random.choice
        self._cluster.add_shard(replicas=choose((None, None, 0, 1)), slots=choose((None, None, None, 0, 1, 16_384)))
        return True

    def remove_shard(self) -> bool:
        self._settle()
        if len(self._list_primaries()) < 2:
            return False
        self._cluster.remove_shard(self._random.choice(self._cluster.nodes))
        return True

    # Faults and recovery ----------------------------------------------------------------------------------------------

    def _choose_replicated_primary(self) -> NodeHandle | None:
        views = self._read_views()
        candidates = [node for node, view in views.items() if view.nodes[node.id].slots and self._cluster.replicas_of(node)]
        return self._random.choice(candidates) if candidates else None

    def kill(self) -> bool:
        """Kill a primary that has a replica. One node at most is down, so that a synchronous cluster keeps its majority."""
        self._cluster.heal()
        if primary := self._choose_replicated_primary():
            self._cluster.kill(primary)
            if self._read_layout()[primary.id][1]:  # It still has its slots: a synchronous shard may wait for it.
                self._cluster.heal()
        return primary is not None

    def failover(self) -> bool:
        if primary := self._choose_replicated_primary():
            self._cluster.failover(primary)
        return primary is not None

    def restart(self) -> bool:
        self._cluster.heal()
        self._cluster.restart(self._random.choice(self._cluster.nodes))
        return True

    def change_addresses(self) -> bool:
        self._cluster.heal()
        self._cluster.change_addresses(self._random.choice([None, self._random.choice(self._cluster.nodes)]))
        return True

    def _wait_for_writes(self) -> None:
        """Wait until the client has written to each key once more."""
        goal = self._counts["requests"] + len(_KEYS)
        until(lambda: self._counts["requests"] > goal, "writing", 2 * _WRITE_TIMEOUT_S)

    def drop_connections(self) -> bool:
        self._wait_for_writes()
        self._cluster.drop_connections()
        self._wait_for_writes()
        return True

    def trickle(self) -> bool:
        """Let some replies trickle, also during later steps."""
        self._cluster.delay(self._random.choice(_KEYS), "50ms", times=20, trickle=True)
        self._wait_for_writes()
        return True

    def fail_one_node(self) -> bool:
        fault = self._cluster.answer("*", "LOADING", on=self._random.choice(_KEYS), times=None)
        until(lambda: fault.fired > 1 or self._open_tags, "refusing")  # The node may only redirect a half-migrated slot.
        self._cluster.heal()
        return True

    def unassign_slot(self) -> bool:
        self._settle()
        key = self._random.choice(_KEYS)
        _, slots = self._read_layout()[self._cluster.node(key).id]
        if sum(high - low + 1 for low, high in slots) == 1:
            return False
        self._cluster.unassign_slot(key)
        self._read_layout()
        self._cluster.heal()
        return True

    def delay_replication(self) -> bool:
        if primary := self._choose_replicated_primary():
            self._cluster.lag(primary, delay="20ms")
            self._wait_for_writes()
            self._cluster.heal()
        return primary is not None

    def reset(self) -> None:
        self._cluster.reset()
        self._counts["reset"] += 1
        self._expected, self._open_tags = {key: {_SEED_MEMBER} for key in _KEYS}, []
        if self._read_layout() != self._initial_layout:
            raise Finding("the reset has left another layout", str(self._read_layout()))
