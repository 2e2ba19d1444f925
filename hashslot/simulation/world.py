"""A cluster under simulation: its hosts, what connects them, and how they are asked."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from random import Random

from msgspec.structs import replace

from hashslot.cluster import events
from hashslot.cluster.settings import MachineSettings
from hashslot.cluster.topology import build_saved_state, plan_topology
from hashslot.gossip.ids import Address, NodeId
from hashslot.gossip.members import FAIL, HANDSHAKE, PFAIL
from hashslot.gossip.messages import SLOT_COUNT, Message
from hashslot.simulation.network import ConnectionEnd, NetworkFaults, SimClock, SimConnection, SimNetwork
from hashslot.simulation.nodes import SimNode

EPOCH_START_MS = 1_700_000_000_000
CONNECT_TIMEOUT_MS = 1000
PORT, BUS_PORT = 7000, 17000


class World:
    """seed: of everything random. timeout_ms: the node timeout. on_the_wire: pass every message through the codec."""

    def __init__(self, seed: int, *, timeout_ms: int = 2000, on_the_wire: bool = False) -> None:
        self.seed = seed
        self.timeout_ms = timeout_ms
        self.on_the_wire = on_the_wire
        self.random = Random(seed)
        self.clock = SimClock(EPOCH_START_MS)
        self.network = SimNetwork(self.clock, self.random)
        self.nodes: list[SimNode] = []
        self._hosts_by_ip: dict[str, SimNode] = {}
        """Address -> the host that was last found there."""
        self.unsent_messages: dict[tuple[str, int], list[Message]] = {}
        self.settings: dict[str, object] = {}
        """What every host's settings differ in, in those added from now on."""
        self.watch: Callable[[SimNode, events.Event | None, Sequence[events.Effect]], None] | None = None
        """Is shown every step: who, the event (None: an order), the effects."""
        self.before_send: Callable[[SimNode, int, Message], None] | None = None
        """Is shown every message before it leaves: who sends it, over which of its links."""
        self.after_step: Callable[[SimNode], None] | None = None
        """Is told who has just carried out the effects of a step."""

    def __str__(self) -> str:
        return f"seed {self.seed} at {self.age_ms} ms"

    @property
    def now_ms(self) -> int:
        return self.clock.now_ms

    @property
    def age_ms(self) -> int:
        """How long the world has been."""
        return self.now_ms - EPOCH_START_MS

    # Hosts --------------------------------------------------------------------------------------------------------

    def add_node(self, **settings: object) -> SimNode:
        """A new host, not yet running."""
        index = len(self.nodes)
        given = MachineSettings(port=PORT, bus_port=BUS_PORT, node_timeout_ms=self.timeout_ms)
        chosen = replace(given, **{**self.settings, **settings})
        node = self.new_host(f"n{index}", f"10.0.{index // 250}.{index % 250 + 1}", chosen)
        self.nodes.append(node)
        return node

    def new_host(self, name: str, ip: str, settings: MachineSettings) -> SimNode:
        """A host of the kind that this world has."""
        return SimNode(self, name, ip, settings)

    def start_new_nodes(self, count: int) -> list[SimNode]:
        """So many new hosts, running, that do not know each other."""
        nodes = [self.add_node() for _ in range(count)]
        for node in nodes:
            node.start()
        return nodes

    def start_planned_cluster(self, count: int, replicas: int) -> list[SimNode]:
        """A cluster that starts from its layout."""
        nodes = [self.add_node() for _ in range(count)]
        layout = plan_topology([Address(node.ip, PORT, BUS_PORT) for node in nodes], replicas, self.random)
        for node, planned in zip(nodes, layout, strict=True):
            node.start(build_saved_state(layout, planned.id))
        return nodes

    def create_cluster_by_meet(self, primaries: int) -> list[SimNode]:
        """A cluster of primaries as redis-cli creates it: slots, epochs, then one MEET each."""
        nodes = self.start_new_nodes(primaries)
        for index, node in enumerate(nodes):
            first, end = (round(at * SLOT_COUNT / primaries) for at in (index, index + 1))
            node.apply_effects(node.cluster.operations.add_slots(range(first, end), self.now_ms))
            node.apply_effects(node.cluster.operations.set_config_epoch(index + 1, self.now_ms))
        self.meet(nodes)
        return nodes

    def meet(self, nodes: Sequence[SimNode]) -> None:
        """Everyone meets the first."""
        for node in nodes[1:]:
            node.apply_effects(node.cluster.operations.meet(nodes[0].ip, PORT, BUS_PORT, self.now_ms))

    def list_running_nodes(self) -> list[SimNode]:
        """Hosts that are up and not paused."""
        return [node for node in self.nodes if node.running and node.paused_events is None]

    def forget_unsent(self, host: SimNode) -> None:
        """What was to be sent over connections that are not made yet never will be."""
        for key in [key for key in self.unsent_messages if key[0] == host.name]:
            del self.unsent_messages[key]

    def revive_nodes(self, nodes: Iterable[SimNode], chance: float = 1.0) -> None:
        """Start who is down and let go on who is paused, each with that probability."""
        for node in nodes:
            if node.running and node.paused_events is None:
                continue
            if chance < 1 and self.random.random() >= chance:
                continue
            if node.running:
                node.resume()
            else:
                node.start()

    # Time ---------------------------------------------------------------------------------------------------------

    def run(self, duration_ms: int) -> None:
        """Let time pass."""
        self.clock.run_until(self.now_ms + duration_ms)

    def run_until(self, holds: Callable[[], bool], limit_ms: int, what: str = "") -> int:
        """Let time pass until something holds; how long it took, ms. AssertionError when it takes too long."""
        start_ms = self.now_ms
        while not holds():
            assert self.now_ms - start_ms <= limit_ms, f"{what or holds} does not hold after {limit_ms} ms, {self}"
            self.run(50)
        return self.now_ms - start_ms

    # The network --------------------------------------------------------------------------------------------------

    def find_host(self, ip: str) -> SimNode | None:
        """The host that has this address now."""
        found = self._hosts_by_ip.get(ip)
        if found is None or found.ip != ip:
            found = next((one for one in self.nodes if one.ip == ip), None)
            if found is not None:
                self._hosts_by_ip[ip] = found
        return found

    def connect(self, source: SimNode, effect: events.Connect) -> None:
        """Try to make a connection; it is refused where nobody listens and gets no answer across a partition."""
        life = source.incarnation

        def arrive() -> None:
            target = self.find_host(effect.ip) if effect.bus_port == BUS_PORT else None
            if not source.running or source.incarnation != life or effect.link not in source.cluster.gossip.links:
                return
            if target is None or not self.network.can_connect(source.name, target.name):
                self.clock.call_later(CONNECT_TIMEOUT_MS, refuse)
            elif not target.running:
                refuse()
            else:
                self._establish_connection(source, effect.link, target)

        def refuse() -> None:
            if source.incarnation == life:
                source.step(events.LinkClosed(effect.link))

        self.clock.call_later(
            self.network.draw_delay_ms() + self.network.draw_retransmit_delay_ms(CONNECT_TIMEOUT_MS), arrive
        )

    def _establish_connection(self, source: SimNode, link: int, target: SimNode) -> None:
        accepted = ConnectionEnd(target, target.cluster.new_link_id(), incarnation=target.incarnation)
        connection = SimConnection(ConnectionEnd(source, link, incarnation=source.incarnation), accepted)
        source.ends[link] = (connection, connection.a)
        target.ends[connection.b.link] = (connection, connection.b)
        target.step(events.LinkAccepted(connection.b.link, source.ip, target.ip))
        source.step(events.LinkOpened(link, source.ip))
        for message in self.unsent_messages.pop((source.name, link), []):
            source._send(link, message)

    def close(self, connection: SimConnection, end: ConnectionEnd) -> None:
        """One end is closed: the other is told, unless they are cut off."""
        other = connection.other_end(end)
        other_host: SimNode = other.host
        if self.network.tcp:
            if end.open:
                self.network.transmit_reliably(connection, end, lambda target: target.host.on_disconnected(target))
                end.open = False
            return
        connection.closed = True
        if not self.network.can_reach(end.host.name, other_host.name):
            return
        life = other_host.incarnation

        def tell() -> None:
            if other_host.incarnation == life and other_host.ends.pop(other.link, None) is not None:
                other_host.step(events.LinkClosed(other.link))

        self.clock.call_later(self.network.draw_delay_ms(), tell)

    def set_network_faults(self, faults: NetworkFaults) -> None:
        """From now on messages fare like this."""
        self.network.faults = faults

    # Asking -------------------------------------------------------------------------------------------------------

    def are_fully_meshed(self, nodes: Iterable[SimNode]) -> bool:
        """Whether these nodes know exactly each other, by their real ids, with links both ways."""
        nodes = list(nodes)
        ids = {node.id for node in nodes}
        return all(
            node.cluster.members.keys() == ids
            and not any(member.flags & HANDSHAKE for member in node.cluster.members.values())
            for node in nodes
        )

    def get_slot_owners(self, node: SimNode) -> tuple[tuple[NodeId, bytes], ...]:
        """Who owns what, as a node sees it."""
        slotmap = node.cluster.slotmap
        return tuple(sorted((owner, slotmap.bitmap(owner)) for owner in slotmap.owners()))

    def has_converged(self, nodes: Iterable[SimNode] | None = None) -> bool:
        """Whether running nodes see the same owners, roles and epochs, and the cluster as ok."""
        views = {
            (
                self.get_slot_owners(node),
                tuple(
                    sorted(
                        (member.id, member.is_primary, node.cluster.shard_primary(member).id, member.config_epoch)
                        for member in node.cluster.members.values()
                        if member.is_primary
                    )
                ),
                node.cluster.ok,
            )
            for node in (self.list_running_nodes() if nodes is None else nodes)
        }
        return len(views) == 1 and next(iter(views))[2]

    def get_perceived_state(self, node: SimNode, of: SimNode) -> str:
        """How a node sees another: `ok`, `pfail`, `fail` or `unknown`."""
        member = node.cluster.members.get(of.id)
        if member is None:
            return "unknown"
        return "fail" if member.flags & FAIL else "pfail" if member.flags & PFAIL else "ok"

    def is_seen_by_all_as(self, of: SimNode, as_what: str) -> bool:
        """Whether every running node but itself sees it so."""
        return all(self.get_perceived_state(node, of) == as_what for node in self.list_running_nodes() if node is not of)
