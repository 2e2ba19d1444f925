"""The base of every simulation: a set of hosts, their clock and network, and queries about the cluster's state."""

from collections.abc import Callable, Iterable, Sequence
from random import Random

from msgspec.structs import replace

from hashslot.cluster import events
from hashslot.cluster.settings import MachineSettings
from hashslot.cluster.topology import build_saved_state, plan_topology
from hashslot.gossip.ids import Address, NodeId
from hashslot.gossip.messages import Message
from hashslot.simulation.network import ConnectionEnd, NetworkFaults, SimClock, SimConnection, SimNetwork
from hashslot.simulation.nodes import SimNode

EPOCH_START_MS = 1_700_000_000_000
CONNECT_TIMEOUT_MS = 1000
PORT, BUS_PORT = 7000, 17000


class World:
    """Simulated hosts with a shared clock and network.

    `seed` determines all randomness, and `timeout_ms` is the node timeout. `on_the_wire` passes every bus message
    through the codec.
    """

    def __init__(self, seed: int, *, timeout_ms: int = 2000, on_the_wire: bool = False) -> None:
        """Create a simulation with a clock and a network but no hosts yet. `seed` determines all randomness.

        `timeout_ms` is the node timeout. `on_the_wire` encodes and decodes every bus message, to exercise the codec.
        """
        self.seed = seed
        self.timeout_ms = timeout_ms
        self.on_the_wire = on_the_wire
        self.random = Random(seed)
        self.clock = SimClock(EPOCH_START_MS)
        self.network = SimNetwork(self.clock, self.random)
        self.nodes: list[SimNode] = []
        self._hosts_by_ip: dict[str, SimNode] = {}
        """A cache of the host that was last found at each IP address."""
        self.unsent_messages: dict[tuple[str, int], list[Message]] = {}
        self.settings: dict[str, object] = {}
        """Overrides of the cluster settings for hosts that are added later."""
        self.watch: Callable[[SimNode, events.Event | None, Sequence[events.Effect]], None] | None = None
        """A hook called before a step's effects are applied, with the node, the event (None for an admin command) and
        the effects.
        """
        self.before_send: Callable[[SimNode, int, Message], None] | None = None
        """A hook called before each message is sent, with the sender, the link and the message."""
        self.after_step: Callable[[SimNode], None] | None = None
        """A hook called with the node that has just applied the effects of a step."""

    def __str__(self) -> str:
        """Return "seed N at T ms", which identifies the run and its simulated time in failure messages."""
        return f"seed {self.seed} at {self.age_ms} ms"

    @property
    def now_ms(self) -> int:
        """The current simulated time as a Unix timestamp in milliseconds."""
        return self.clock.now_ms

    @property
    def age_ms(self) -> int:
        """The simulated time since the world was created."""
        return self.now_ms - EPOCH_START_MS

    # Hosts --------------------------------------------------------------------------------------------------------

    def add_node(self, **settings: object) -> SimNode:
        """Add a simulated host to the world and return it, not yet started. `settings` override its `MachineSettings`."""
        index = len(self.nodes)
        defaults = MachineSettings(port=PORT, bus_port=BUS_PORT, node_timeout_ms=self.timeout_ms)
        node_settings = replace(defaults, **{**self.settings, **settings})
        node = self.new_host(f"n{index}", f"10.0.{index // 250}.{index % 250 + 1}", node_settings)
        self.nodes.append(node)
        return node

    def new_host(self, name: str, ip: str, settings: MachineSettings) -> SimNode:
        """Return a new `SimNode` called `name` at `ip`, for `add_node`.

        Subclasses override this to use their own host class.
        """
        return SimNode(self, name, ip, settings)

    def start_planned_cluster(self, count: int, replicas: int) -> list[SimNode]:
        """Start `count` nodes from a precomputed topology with `replicas` replicas per primary, as `hashslot up` does."""
        nodes = [self.add_node() for _ in range(count)]
        layout = plan_topology([Address(node.ip, PORT, BUS_PORT) for node in nodes], replicas, self.random)
        for node, planned in zip(nodes, layout, strict=True):
            node.start(build_saved_state(layout, planned.id))
        return nodes

    def meet(self, nodes: Sequence[SimNode]) -> None:
        """Make each of `nodes` send CLUSTER MEET to the first."""
        for node in nodes[1:]:
            node.apply_effects(node.cluster.operations.meet(nodes[0].ip, PORT, BUS_PORT, self.now_ms))

    def list_running_nodes(self) -> list[SimNode]:
        """Return the nodes that are running and not paused."""
        return [node for node in self.nodes if node.running and node.paused_events is None]

    def forget_unsent(self, host: SimNode) -> None:
        """Drop the messages that `host` has queued for links that are still connecting."""
        for key in [key for key in self.unsent_messages if key[0] == host.name]:
            del self.unsent_messages[key]

    # Time ---------------------------------------------------------------------------------------------------------

    def run(self, duration_ms: int) -> None:
        """Advance the simulated time by `duration_ms`."""
        self.clock.run_until(self.now_ms + duration_ms)

    def run_until(self, holds: Callable[[], bool], limit_ms: int, what: str = "") -> int:
        """Advance the simulated time until `holds()` is true, and return the elapsed milliseconds.

        Raises: AssertionError, naming the condition as `what`, if that takes longer than `limit_ms`.
        """
        start_ms = self.now_ms
        while not holds():
            assert self.now_ms - start_ms <= limit_ms, f"{what or holds} does not hold after {limit_ms} ms, {self}"
            self.run(50)
        return self.now_ms - start_ms

    # The network --------------------------------------------------------------------------------------------------

    def find_host(self, ip: str) -> SimNode | None:
        """Return the host that currently has the address `ip`, or None."""
        host = self._hosts_by_ip.get(ip)
        if host is None or host.ip != ip:
            host = next((node for node in self.nodes if node.ip == ip), None)
            if host is not None:
                self._hosts_by_ip[ip] = host
        return host

    def connect(self, source: SimNode, effect: events.Connect) -> None:
        """Start a simulated bus connection attempt from the node `source` to the address in `effect`.

        `source` later receives `LinkOpened` or `LinkClosed`. The attempt is refused if the target's process is down,
        and times out if the target host is unknown or partitioned away.
        """
        incarnation = source.incarnation

        def on_arrival() -> None:
            """Decide the outcome of a simulated bus connection attempt, once its network delay has passed.

            The attempt succeeds if the target is running, is refused if the target's process is down, and times out
            later if the target is unreachable. Does nothing if the connecting node has stopped, restarted or abandoned
            the attempt meanwhile.
            """
            target = self.find_host(effect.ip) if effect.bus_port == BUS_PORT else None
            if not source.running or source.incarnation != incarnation or effect.link not in source.cluster.gossip.links:
                return
            if target is None or not self.network.can_connect(source.name, target.name):
                self.clock.call_later(CONNECT_TIMEOUT_MS, refuse)
            elif not target.running:
                refuse()
            else:
                self._establish_connection(source, effect.link, target)

        def refuse() -> None:
            """Tell the connecting node, with a `LinkClosed` event, that its bus connection attempt has failed.

            Does nothing if the node has restarted since it began the attempt.
            """
            if source.incarnation == incarnation:
                source.step(events.LinkClosed(effect.link))

        self.clock.call_later(
            self.network.draw_delay_ms() + self.network.draw_retransmit_delay_ms(CONNECT_TIMEOUT_MS), on_arrival
        )

    def _establish_connection(self, source: SimNode, link: int, target: SimNode) -> None:
        """Connect `source`'s outbound `link` to `target`, notify both nodes, and send the messages queued for the link."""
        accepted = ConnectionEnd(target, target.cluster.new_link_id(), incarnation=target.incarnation)
        connection = SimConnection(ConnectionEnd(source, link, incarnation=source.incarnation), accepted)
        source.ends[link] = (connection, connection.a)
        target.ends[connection.b.link] = (connection, connection.b)
        target.step(events.LinkAccepted(connection.b.link, source.ip, target.ip))
        source.step(events.LinkOpened(link, source.ip))
        for message in self.unsent_messages.pop((source.name, link), []):
            source._send(link, message)

    def close(self, connection: SimConnection, end: ConnectionEnd) -> None:
        """Close one `end` of `connection`, and notify the other host if it can be reached."""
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
        incarnation = other_host.incarnation

        def notify_peer() -> None:
            """Tell the host at the other end of a closed bus connection about the close, with a `LinkClosed` event.

            Does nothing if that host has restarted meanwhile, or has already closed its own end.
            """
            if other_host.incarnation == incarnation and other_host.ends.pop(other.link, None) is not None:
                other_host.step(events.LinkClosed(other.link))

        self.clock.call_later(self.network.draw_delay_ms(), notify_peer)

    def set_network_faults(self, faults: NetworkFaults) -> None:
        """Apply `faults` to all messages that are sent from this point on."""
        self.network.faults = faults

    # Queries ----------------------------------------------------------------------------------------------------------

    def get_slot_owners(self, node: SimNode) -> tuple[tuple[NodeId, bytes], ...]:
        """Return the (owner ID, slot bitmap) pairs in the slot map of `node`, sorted."""
        slotmap = node.cluster.slotmap
        return tuple(sorted((owner, slotmap.bitmap(owner)) for owner in slotmap.owners()))

    def has_converged(self, nodes: Iterable[SimNode] | None = None) -> bool:
        """Return whether `nodes` (default: all running) agree on slots, roles and epochs, and see the cluster as ok."""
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
