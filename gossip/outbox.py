"""The effects of one step, in an order that is safe: no message leaves before what it rests on is on disk."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Generic, TypeVar

from hashslot.gossip.events import CloseLink, GossipEffect, Level, LinkId, Log, Persist, SendMessage
from hashslot.gossip.messages import (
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

ExtraEffectT = TypeVar("ExtraEffectT")


def message_type(message: Message) -> MessageType:
    """The type under which a message is counted."""
    if isinstance(message, Ping):
        return message.type
    if isinstance(message, Publish | LightPublish):
        return MessageType.PUBLISHSHARD if message.sharded else MessageType.PUBLISH
    return _TYPES[type(message)]


class Outbox(Generic[ExtraEffectT]):
    """The effects of the step that is going on. MoreT: what the floor above adds to the kinds of effects.

    persist: something changed that nodes.conf holds. lasting: it must survive a loss of power. reassess: something changed
    on which the cluster's state depends.
    """

    def __init__(self) -> None:
        self.effects: list[GossipEffect | ExtraEffectT] = []
        self.needs_persist = False
        self.needs_fsync = False
        self.needs_state_update = False
        self.sent: dict[MessageType, int] = {}
        self.received: dict[MessageType, int] = {}
        self.bytes_sent: dict[MessageType, int] = {}
        self.bytes_received: dict[MessageType, int] = {}

    def put(self, effect: GossipEffect | ExtraEffectT) -> None:
        """Add an effect."""
        self.effects.append(effect)

    def send(self, link: LinkId, message: Message) -> None:
        """Add a Send and count it."""
        kind = message_type(message)
        self.sent[kind] = self.sent.get(kind, 0) + 1
        self.effects.append(SendMessage(link, message))

    def close(self, link: LinkId) -> None:
        """Add a Close."""
        self.effects.append(CloseLink(link))

    def log(self, level: Level, text: str) -> None:
        """Add a line for the log."""
        self.effects.append(Log(level, text))

    def mark_changed(self, *, update_state: bool = True, durable: bool = True) -> None:
        """Something changed that must be saved and, unless `state` is False, may change the cluster's state.

        lasting: it must be on disk at once, because other nodes may rely on it and the host may lose power.
        """
        self.needs_persist = True
        self.needs_fsync = self.needs_fsync or durable
        if update_state:
            self.needs_state_update = True

    def count_received(self, message: Message) -> None:
        """Count a message that came in."""
        kind = message_type(message)
        self.received[kind] = self.received.get(kind, 0) + 1

    def count_bytes(self, message: Message, size: int, *, received: bool = False) -> None:
        """Count what a message took on the wire."""
        counts, kind = self.bytes_received if received else self.bytes_sent, message_type(message)
        counts[kind] = counts.get(kind, 0) + size

    def defer(self, effects: list[GossipEffect | ExtraEffectT]) -> list[GossipEffect | ExtraEffectT]:
        """Put the effects of a finished step back, to come with those of the next one. Returns them if they can not wait:
        some are for more than the disk, other nodes and the log."""
        if not all(isinstance(effect, Persist | SendMessage | Log) for effect in effects):
            return effects
        for effect in effects:
            if isinstance(effect, Persist):
                self.needs_persist, self.needs_fsync = True, self.needs_fsync or effect.durable
            else:
                self.effects.append(effect)
        return []

    def finish(self) -> list[GossipEffect | ExtraEffectT]:
        """The step's effects. One Persist stands first, so that no message of the step leaves before it."""
        effects: Sequence[GossipEffect | ExtraEffectT] = self.effects
        result = [Persist(self.needs_fsync), *effects] if self.needs_persist else list(effects)
        self.effects.clear()
        self.needs_persist = self.needs_fsync = False
        return result
