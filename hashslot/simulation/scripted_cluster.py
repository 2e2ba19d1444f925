"""One real node among hundreds of scripted peers, to measure its bus traffic without simulating all the others.

In a healthy cluster, nodes of one role behave alike, so the peers mirror the real node. For each PING that it sends, it
receives one, and the peers' gossip about third nodes is as old as its own knowledge.
"""

from collections import deque
from collections.abc import Sequence
from random import Random

from hashslot.cluster import events
from hashslot.cluster.machine import ClusterMachine
from hashslot.cluster.settings import MachineSettings
from hashslot.cluster.topology import build_saved_state, plan_topology
from hashslot.gossip.codec import encode
from hashslot.gossip.cron import LARGE_CLUSTER_SIZE
from hashslot.gossip.ids import Address, NodeId
from hashslot.gossip.messages import BusHeader, GossipEntry, MessageFlag, MessageType, NodeFlag, Ping
from hashslot.gossip.pings import GOSSIP_DIVISOR, MAX_GOSSIP_ENTRIES, MIN_GOSSIP_ENTRIES, build_gossip_entry

TICK_MS = 100
PORT, BUS_PORT = 7000, 17_000
_NOW_MS = 1_700_000_000_000


class ScriptedCluster:
    """A cluster of `count` nodes in which only the first runs the real state machine.

    `messages` and `size` count the messages and bytes that it has sent since `reset`. Peers whose IDs are in `silent`
    stop sending.
    """

    def __init__(
        self, count: int, *, replicas: int = 1, timeout_ms: int = 2000, seed: int = 1, is_replica: bool = False
    ) -> None:
        """Simulate `count` nodes of which only the first runs the real state machine, to measure its bus traffic.

        The others are stubs that ping it and answer its pings. `replicas` is per primary, and `timeout_ms` is the node
        timeout. The real node is a primary, unless `is_replica` is set.
        """
        random = self._random = Random(f"{seed} crowd")
        layout = plan_topology(
            [Address(f"10.0.{index // 250}.{index % 250 + 1}", PORT, BUS_PORT) for index in range(count)], replicas, random
        )
        if is_replica:
            layout = layout[::-1]
        saved = build_saved_state(layout, layout[0].id)
        settings = MachineSettings(port=PORT, bus_port=BUS_PORT, node_timeout_ms=timeout_ms)
        self.now_ms = _NOW_MS
        self.cluster = ClusterMachine.from_saved(saved, settings, random, now_ms=self.now_ms)
        self.messages = self.size = 0
        self.silent: set[NodeId] = set()
        bitmap = self.cluster.slotmap.bitmap
        self._headers = {
            node.id: BusHeader(
                node.id,
                PORT,
                BUS_PORT,
                node.flags & ~NodeFlag.MYSELF,
                saved.current_epoch,
                node.config_epoch,
                0,
                bitmap(node.primary or node.id),
                node.primary,
                message_flags=MessageFlag.EXTENSIONS | MessageFlag.HASHSLOT,
            )
            for node in saved.nodes
            if node.id != layout[0].id
        }
        self._gossip_count = min(max(count // GOSSIP_DIVISOR, MIN_GOSSIP_ENTRIES), MAX_GOSSIP_ENTRIES, count - 2)
        self._inbound_links: dict[NodeId, int] = {}
        for node in layout[1:]:
            link = self._inbound_links[node.id] = self.cluster.new_link_id()
            self._step(events.LinkAccepted(link, node.address.ip, layout[0].address.ip))
        self._ping_order: deque[NodeId] = deque()

    def reset(self) -> None:
        """Reset the counts of bus messages and bytes sent to zero, to begin a new measurement."""
        self.messages = self.size = 0

    def run(self, duration_ms: int) -> None:
        """Advance the simulated time by `duration_ms`, one cron tick at a time."""
        for _ in range(duration_ms // TICK_MS):
            self.now_ms += TICK_MS
            self._step(events.Tick())

    def _step(self, event: events.Event) -> None:
        """Feed `event` to the one node that runs the real state machine (its peers are stubs), and apply its effects."""
        self._apply_effects(self.cluster.step(event, self.now_ms))

    def _apply_effects(self, effects: Sequence[events.Effect]) -> None:
        """Carry out the `effects` of the one fully simulated node, whose peers are stubs.

        Its connections open at once, its messages are counted, and its PINGs are answered. Other effects are ignored.
        """
        for effect in effects:
            if isinstance(effect, events.Connect):
                self._step(events.LinkOpened(effect.link))
            elif isinstance(effect, events.SendMessage):
                self.messages += 1
                self.size += len(encode(effect.message))
                if isinstance(effect.message, Ping) and effect.message.type is MessageType.PING:
                    self._on_ping_sent(effect.link)

    def _on_ping_sent(self, link: int) -> None:
        """Make a stub peer send a PONG for the PING that the one fully simulated node has sent on `link`.

        Also makes one stub peer send the simulated node a PING, so that the node receives as many PINGs as it sends.
        The peers take turns at this.
        """
        member = self.cluster.member_of_link(link)
        if member is None or member.id in self.silent:
            return
        self._step(
            events.MessageReceived(link, Ping(MessageType.PONG, self._headers[member.id], self._build_gossip_section()))
        )
        if not self._ping_order:
            self._ping_order.extend(self._random.sample(list(self._headers), len(self._headers)))
        other = self._ping_order.popleft()
        if other not in self.silent:
            self._step(
                events.MessageReceived(
                    self._inbound_links[other], Ping(MessageType.PING, self._headers[other], self._build_gossip_section())
                )
            )

    def _build_gossip_section(self) -> tuple[GossipEntry, ...]:
        """Return gossip entries about a few random members, to put in a PING or PONG that a stub peer sends.

        Each entry's last-PONG time is borrowed from the member table of the one fully simulated node, so that its age
        is realistic. Heartbeats have no entries.
        """
        if self.cluster.gossip.is_steady:
            return ()
        everyone = self.cluster.gossip.members.all_members
        entries = []
        for member in self._random.sample(everyone, self._gossip_count):
            if member.id in self.silent:
                continue
            other = everyone[int(self._random.random() * len(everyone))]
            known_s = max(other.pong_received_ms, self.now_ms - self.cluster.gossip.timeout_ms) // 1000
            entries.append(build_gossip_entry(member, 0)._replace(ping_sent_s=0, pong_received_s=known_s))
        return tuple(entries)


class AveragedCluster(ScriptedCluster):
    """A scripted cluster whose counts are those of the average node. Unless it is large, replicas send fewer pings."""

    def __init__(self, count: int, *, replicas: int = 1, timeout_ms: int = 2000, seed: int = 1) -> None:
        """Set up two simulations of a cluster of `count` nodes: one measures a primary's bus traffic, and one a replica's.

        The second is left out if there are no `replicas`, or at least `LARGE_CLUSTER_SIZE` nodes.
        """
        super().__init__(count, replicas=replicas, timeout_ms=timeout_ms, seed=seed)
        self._replica_share = replicas / (replicas + 1)
        self._replica: ScriptedCluster | None = None
        if replicas and count < LARGE_CLUSTER_SIZE:
            self._replica = ScriptedCluster(count, replicas=replicas, timeout_ms=timeout_ms, seed=seed, is_replica=True)
            self._replica.silent = self.silent

    def run(self, duration_ms: int) -> None:
        """Advance both simulations by `duration_ms`, and count their traffic by each role's share of the nodes."""
        messages, size = self.messages, self.size
        super().run(duration_ms)
        if (replica := self._replica) is not None:
            replica.messages, replica.size = messages, size
            replica.run(duration_ms)
            self.messages += round((replica.messages - self.messages) * self._replica_share)
            self.size += round((replica.size - self.size) * self._replica_share)
