"""Record a readable transcript of simulated nodes: one line per event, followed by one line per effect.

`A>B` is the link that A opened to B. Times are milliseconds since the start. A ping's epochs are shown as
current/config. Its gossip lists members by name, with `?` for PFAIL and `!` for FAIL.
"""

from collections.abc import Sequence

from hashslot.cluster import events
from hashslot.cluster.slots import bitmap_to_ranges, format_range
from hashslot.gossip.ids import NodeId
from hashslot.gossip.messages import Fail, LightPublish, Message, NodeFlag, Ping, Publish, Update
from hashslot.gossip.outbox import message_type
from hashslot.simulation.nodes import SimNode
from hashslot.simulation.world import EPOCH_START_MS
from tests.support.checked_world import CheckedWorld


class Transcript:
    """Records the events and effects of a simulated world. If `quiet` is true, pings and connection attempts are omitted."""

    def __init__(self, world: CheckedWorld, names: Sequence[str], *, quiet: bool = False) -> None:
        self.lines: list[str] = []
        self.muted = False
        self._world = world
        self._quiet = quiet
        self._names = dict(zip([node.name for node in world.nodes], names, strict=True))
        self._by_ip = {node.ip: self._names[node.name] for node in world.nodes}
        self._links: dict[tuple[str, int], str] = {}
        world.watch = self._record_step

    def text(self) -> str:
        return "\n".join(self.lines) + "\n"

    def narrate(self, text: str) -> None:
        """Add `text` to the transcript as a comment line."""
        self.lines.append(f"{self._world.now_ms - EPOCH_START_MS:6}  -- {text}")

    def _record_step(self, node: SimNode, cause: events.Event | None, effects: Sequence[events.Effect]) -> None:
        """Append the lines for one step of `node`: the event `cause` and its `effects`."""
        effect_lines = [line for effect in effects if (line := self._format_effect(node, effect))]
        event_text = self._format_event(node, cause)
        if self.muted or (not effect_lines and (self._quiet or cause is None or isinstance(cause, events.Tick))):
            return
        self.lines.append(f"{node.world.now_ms - EPOCH_START_MS:6}  {self._names[node.name]}  {event_text or 'a message'}")
        self.lines += [" " * 15 + line for line in effect_lines]

    def _format_event(self, node: SimNode, event: events.Event | None) -> str:
        match event:
            case None:
                return "is ordered"
            case events.Tick():
                return "tick"
            case events.LinkOpened():
                return f"{self._link_name(node, event.link)} is open"
            case events.LinkAccepted():
                self._links[node.name, event.link] = f"{self._by_ip[event.remote_ip]}>{self._names[node.name]}"
                return self._links[node.name, event.link] + " is accepted"
            case events.LinkClosed():
                return f"{self._link_name(node, event.link)} is closed"
            case events.MessageReceived():
                return f"{self._link_name(node, event.link)}: {self._format_message(event.message)}"
        raise AssertionError(event)

    def _format_effect(self, node: SimNode, effect: events.Effect) -> str:
        match effect:
            case events.Connect():
                link = f"{self._names[node.name]}>{self._by_ip[effect.ip]}"
                self._links[node.name, effect.link] = link
                return "" if self._quiet else f"connect {link}"
            case events.SendMessage():
                message = self._format_message(effect.message)
                return "" if self._quiet and message.startswith("P") else f"{self._link_name(node, effect.link)}: {message}"
            case events.CloseLink():
                return f"close {self._link_name(node, effect.link)}"
            case events.Persist():
                return "save"
            case events.Log():
                return f"log: {self._replace_ids(effect.text)}"
            case events.StateChanged():
                return f"the cluster is {'ok' if effect.ok else 'down'}"
        return type(effect).__name__

    def _link_name(self, node: SimNode, link: int) -> str:
        return self._links[node.name, link]

    def _replace_ids(self, text: str) -> str:
        """Replace the node IDs in `text` with the nodes' short names."""
        for node in self._world.nodes:
            text = text.replace(f"{node.id} ()", self._names[node.name]).replace(node.id, self._names[node.name])
        return text

    def _format_member(self, node_id: NodeId, flags: NodeFlag) -> str:
        """Return a node's short name, followed by `!` if `flags` has FAIL or `?` if it has PFAIL."""
        mark = "!" if flags & NodeFlag.FAIL else "?" if flags & NodeFlag.PFAIL else ""
        return self._replace_ids(node_id) + mark

    def _format_message(self, message: Message) -> str:
        kind = message_type(message).name
        if isinstance(message, LightPublish | Publish):
            return kind
        header = message.header
        text = f"{kind} from {self._replace_ids(header.sender)}, epochs {header.current_epoch}/{header.config_epoch}"
        if isinstance(message, Fail):
            return f"{text}, about {self._replace_ids(message.node)}"
        if isinstance(message, Update):
            return f"{text}, about {self._replace_ids(message.node)}"
        if isinstance(message, Ping):
            slots = ",".join(format_range(slot_range) for slot_range in bitmap_to_ranges(header.slots))
            text += f", slots {slots}" if slots else ""
            names = " ".join(sorted(self._format_member(entry.node, entry.flags) for entry in message.gossip))
            text += f", gossip: {names}" if names else ""
        return text
