"""Collect the effects of one step in a safe order: no message is sent before the state it depends on is saved."""

from collections.abc import Sequence

from hashslot.gossip.events import CloseLink, GossipEffect, Level, LinkId, Log, Persist, SendMessage
from hashslot.gossip.messages import (
    PUBLISH_TYPES,
    Fail,
    FailoverAuthAck,
    FailoverAuthRequest,
    LightPublish,
    Message,
    MessageType,
    MfStart,
    ModuleMessage,
    Ping,
    Publish,
    Update,
)

_TYPES: dict[type, MessageType] = {
    Fail: MessageType.FAIL,
    FailoverAuthRequest: MessageType.FAILOVER_AUTH_REQUEST,
    FailoverAuthAck: MessageType.FAILOVER_AUTH_ACK,
    Update: MessageType.UPDATE,
    MfStart: MessageType.MFSTART,
    ModuleMessage: MessageType.MODULE,
}


def message_type(message: Message) -> MessageType:
    """Return the type under which `message` is counted in CLUSTER INFO."""
    if isinstance(message, Ping):
        return message.type
    if isinstance(message, Publish | LightPublish):
        return MessageType.PUBLISHSHARD if message.sharded else MessageType.PUBLISH
    return _TYPES[type(message)]


class Outbox[ExtraEffectT]:
    """The effects of the current step, and the bus counters. `ExtraEffectT` covers the cluster layer's own effects."""

    def __init__(self) -> None:
        """Create an outbox with no queued effects and all bus counters at zero."""
        self.effects: list[GossipEffect | ExtraEffectT] = []
        self.needs_persist = False
        """nodes.conf must be rewritten."""
        self.needs_fsync = False
        """That write must survive a power loss."""
        self.needs_state_update = False
        """`cluster_state` must be recomputed."""
        self.sent: dict[MessageType, int] = {}
        self.received: dict[MessageType, int] = {}
        self.bytes_sent: dict[MessageType, int] = {}
        self.bytes_received: dict[MessageType, int] = {}

    def put(self, effect: GossipEffect | ExtraEffectT) -> None:
        """Queue `effect`, an action for the I/O layer, to be returned by the next `finish`."""
        self.effects.append(effect)

    def send(self, link: LinkId, message: Message) -> None:
        """Append the effect that sends `message` on `link`, and count the message."""
        kind = message_type(message)
        self.sent[kind] = self.sent.get(kind, 0) + 1
        self.effects.append(SendMessage(link, message))

    def close(self, link: LinkId) -> None:
        """Append the effect that closes `link`."""
        self.effects.append(CloseLink(link))

    def log(self, level: Level, text: str) -> None:
        """Append the effect that logs `text`."""
        self.effects.append(Log(level, text))

    def mark_changed(self, *, update_state: bool = True, durable: bool = True) -> None:
        """Request a save of nodes.conf at the end of this step.

        Args:
            update_state: Also recompute `cluster_state`.
            durable: Save with fsync, because other nodes may rely on the change and the host may lose power.
        """
        self.needs_persist = True
        self.needs_fsync = self.needs_fsync or durable
        if update_state:
            self.needs_state_update = True

    def count_received(self, message: Message) -> None:
        """Count a received message by its type."""
        kind = message_type(message)
        self.received[kind] = self.received.get(kind, 0) + 1

    def count_sent_bytes(self, kind: MessageType, size: int) -> None:
        """Count `size` bytes of a message of the type `kind` as sent."""
        self.bytes_sent[kind] = self.bytes_sent.get(kind, 0) + size

    def count_received_bytes(self, kind: MessageType, size: int) -> None:
        """Count `size` bytes of a message of the type `kind` as received."""
        self.bytes_received[kind] = self.bytes_received.get(kind, 0) + size

    def count_published(self, count: int, size: int, sharded: bool, *, received: bool = False) -> None:
        """Count `count` pub/sub messages of `size` bytes in all as sent, or as `received`."""
        counts, sizes = (self.received, self.bytes_received) if received else (self.sent, self.bytes_sent)
        kind = PUBLISH_TYPES[sharded]
        counts[kind], sizes[kind] = counts.get(kind, 0) + count, sizes.get(kind, 0) + size

    def defer(self, effects: list[GossipEffect | ExtraEffectT]) -> list[GossipEffect | ExtraEffectT]:
        """Put `effects`, a result of `finish`, back in the queue for the next `finish`, and return an empty list.

        Only saves, messages and log lines can be postponed. If `effects` contains anything else, nothing is queued and
        the whole list is returned, for the caller to apply now.
        """
        if not all(isinstance(effect, Persist | SendMessage | Log) for effect in effects):
            return effects
        for effect in effects:
            if isinstance(effect, Persist):
                self.needs_persist, self.needs_fsync = True, self.needs_fsync or effect.durable
            else:
                self.effects.append(effect)
        return []

    def finish(self) -> list[GossipEffect | ExtraEffectT]:
        """Return the queued effects and clear the queue.

        If a save of nodes.conf was requested, its `Persist` effect comes first, so that no message is sent before the
        save.
        """
        effects: Sequence[GossipEffect | ExtraEffectT] = self.effects
        result = [Persist(self.needs_fsync), *effects] if self.needs_persist else list(effects)
        self.effects.clear()
        self.needs_persist = self.needs_fsync = False
        return result
