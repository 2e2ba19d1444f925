"""Cluster nodes in one process that send each other requests, in an order and with losses that a seed chooses.

There is no bus: a test changes each node's slot map itself.
"""

from __future__ import annotations

from collections.abc import Callable
from random import Random
from typing import Any

from msgspec.structs import replace

from hashslot.cluster.machine import ClusterMachine
from hashslot.gossip.ids import NodeId
from hashslot.gossip.messages import NodeFlag
from hashslot.node.engine.client import SlowPathFlags
from hashslot.node.engine.deferred import Deferred
from hashslot.node.engine.node_io import PeerFailure
from tests.support.harness import Harness, encode_argument
from tests.support.machines import ME, NOW, SETTINGS, B, C, D, make_saved_state, primary, replica

E = NodeId("e" * 40)


class LinkedNodes:
    """ME, B and C own a third of the slots each, D replicates ME, and the primary E has no slots."""

    def __init__(self, seed: int = 1) -> None:
        self.random, self.now_ms = Random(seed), NOW
        self.loss_rate = 0.0
        self.unreachable: set[NodeId] = set()
        self.user = ""
        """The user as which the nodes log in to each other, with the password "secret"."""
        self.sent: list[tuple[NodeId, bytes]] = []
        self._events: list[tuple[int, Callable[[], object]]] = []
        saved = [primary(ME, 1), primary(B, 2), primary(C, 3), replica(D, ME), primary(E, 0)]
        self.nodes: dict[NodeId, Harness] = {}
        for own in saved:
            state = make_saved_state(*(replace(n, flags=n.flags | NodeFlag.MYSELF) if n is own else n for n in saved))
            cluster = ClusterMachine.from_saved(state, SETTINGS, Random(1), now_ms=NOW)
            cluster.ok = True
            harness = self.nodes[own.id] = Harness(cluster=cluster)
            harness.node.flags.set(SlowPathFlags.REPLICA, own.id == D)
            harness.io.send_to_peer, harness.io.call_later, harness.io.clock = self._send, self.call_later, self._read_clock

    def _read_clock(self) -> int:
        return self.now_ms

    def call_later(self, delay_ms: int, action: Callable[[], object]) -> None:
        self._events.append((self.now_ms + delay_ms, action))

    def _send(self, node_id: NodeId, args: list[bytes], done: Callable[[Any], None]) -> Callable[[], None]:
        node, cancelled = self.nodes[node_id].node, []
        client = node.new_client()
        self.sent.append((node_id, args[0]))

        def finish(reply: Any) -> None:
            node.remove_client(client)
            if not cancelled:
                done(PeerFailure.NO_REPLY if self.random.random() < self.loss_rate else reply)

        def receive() -> None:
            if node_id in self.unreachable:
                return finish(PeerFailure.NOT_SENT)
            if self.user:
                node.run(client, [b"AUTH", self.user.encode(), b"secret"])
            pending = _as_deferred(node.run(client, args))
            return pending.when_ready(lambda: self.call_later(self.random.randrange(4), lambda: finish(pending.value)))

        self.call_later(self.random.randrange(4), receive)
        return lambda: (cancelled.append(True), node.remove_client(client))

    def step(self) -> None:
        """Run one event that is due, or else advance the clock."""
        if due := [event for event in self._events if event[0] <= self.now_ms]:
            self._events.remove(event := self.random.choice(due))
            event[1]()
        else:
            self.now_ms += 1

    def run_for(self, duration_ms: int) -> None:
        end_ms = self.now_ms + duration_ms
        while self.now_ms < end_ms:
            self.step()

    def start(self, node_id: NodeId, *args: object) -> Deferred:
        """Send a request to a node from a new client."""
        node = self.nodes[node_id].node
        return _as_deferred(node.run(node.new_client(), list(map(encode_argument, args))))

    def finish(self, reply: Any, between: Callable[[], object] = bool) -> Any:
        """Run events, and `between` after each, until `reply` is ready. Return it. Raises: CommandError."""
        pending, end_ms = _as_deferred(reply), self.now_ms + 60_000
        while not pending.ready:
            assert self.now_ms < end_ms
            self.step()
            between()
        return self.nodes[ME].finish(pending)

    def query(self, node_id: NodeId, *args: object) -> Any:
        return self.finish(self.start(node_id, *args))

    def assign(self, bits: int, owner: NodeId | None, *viewers: NodeId) -> None:
        """Make `owner` the owner of the slots `bits` in the maps of `viewers`, by default of all nodes."""
        for viewer in viewers or self.nodes:
            node = self.nodes[viewer].node
            node.cluster.assign_slots(bits, node.cluster.members.get(owner))
            node.cluster.refresh_slot_tables()
            node.catalog_keeper.on_slots_changed()


def _as_deferred(reply: Any) -> Deferred:
    if isinstance(reply, Deferred):
        return reply
    deferred = Deferred()
    deferred.resolve(reply)
    return deferred
