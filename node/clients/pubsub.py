"""Pub/sub: who listens to what on this node, and handing out messages. No I/O.

Three kinds of names are listened to: channels, patterns of channels, and shard channels, which belong to a slot as keys
do. A message is encoded once for each protocol, however many clients it goes to.

Defined at https://redis.io/docs/interact/pubsub/ and in Redis's `pubsub.c`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING

from hashslot.cluster.slots import key_slot
from hashslot.node.engine.client import Client, Kind, Subscriptions, Unusual
from hashslot.node.engine.resp import Encoded, Push, Several, encode2, encode3
from hashslot.node.text.glob import Matcher, compile_glob

if TYPE_CHECKING:
    from hashslot.node.clients.interfaces import Node

Subscribers = dict[Client, None]
"""Clients in the order in which they came."""


class PubSub:
    """All subscriptions on one node."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self.channels: dict[bytes, Subscribers] = {}
        self.patterns: dict[bytes, Subscribers] = {}
        self.shard_channels: dict[bytes, Subscribers] = {}
        self._by_kind = {
            Kind.CHANNEL: self.channels,
            Kind.PATTERN: self.patterns,
            Kind.SHARD: self.shard_channels,
        }
        self._matchers: dict[bytes, Matcher] = {}
        """For each pattern of `patterns`, whether a channel matches it."""
        self._slots: dict[int, dict[bytes, None]] = {}
        """Shard channels that somebody listens to, by slot; only in a cluster."""
        self.held_for: Client | None = None
        """The client whose request runs, if it gets messages."""
        self._held: list[Encoded] = []

    # What clients do ----------------------------------------------------------------------------------------------

    def subscribe(self, client: Client, kind: Kind, names: Iterable[bytes]) -> Several:
        """Let a client listen. One push message for each name."""
        if client.subscriptions is None:
            client.subscriptions = Subscriptions()
        subscriptions = client.subscriptions
        word = kind.value + b"subscribe"
        replies = Several()
        for name in names:
            if name not in subscriptions.names[kind]:
                subscriptions.names[kind][name] = None
                self._add(kind, name)[client] = None
            replies.append(Push([word, name, subscriptions.count(kind)]))
        client.mark(Unusual.SUBSCRIBED, True)
        return replies

    def unsubscribe(self, client: Client, kind: Kind, names: Iterable[bytes] = ()) -> Several:
        """Let a client listen no more to these names, or to none of this kind at all. One push message for each.

        Names that it does not listen to are answered too; with nothing to name, there is one message without a name.
        """
        subscriptions = client.subscriptions or Subscriptions()
        word = kind.value + b"unsubscribe"
        replies = Several()
        for name in list(names or subscriptions.names[kind]):
            if name in subscriptions.names[kind]:
                del subscriptions.names[kind][name]
                self._remove(kind, name, client)
            replies.append(Push([word, name, subscriptions.count(kind)]))
        if not replies:
            replies.append(Push([word, None, subscriptions.count(kind)]))
        if not subscriptions:
            self._leave(client)
        return replies

    def forget(self, client: Client) -> None:
        """End all subscriptions of a client without a word (RESET, or it is gone)."""
        if client.subscriptions is None:
            return
        for kind, names in client.subscriptions.names.items():
            for name in names:
                self._remove(kind, name, client)
        self._leave(client)

    def _leave(self, client: Client) -> None:
        client.subscriptions = None
        client.mark(Unusual.SUBSCRIBED, False)

    def _add(self, kind: Kind, name: bytes) -> Subscribers:
        """The subscribers of a name, of which there may be none yet."""
        known = self._by_kind[kind]
        subscribers = known.get(name)
        if subscribers is None:
            subscribers = known[name] = {}
            if kind is Kind.PATTERN:
                self._matchers[name] = compile_glob(name)
            elif kind is Kind.SHARD and self._node.clustered:
                self._slots.setdefault(key_slot(name), {})[name] = None
        return subscribers

    def _remove(self, kind: Kind, name: bytes, client: Client) -> None:
        known = self._by_kind[kind]
        subscribers = known[name]
        del subscribers[client]
        if subscribers:
            return
        del known[name]
        if kind is Kind.PATTERN:
            del self._matchers[name]
        elif kind is Kind.SHARD and self._node.clustered:
            slot = key_slot(name)
            del self._slots[slot][name]
            if not self._slots[slot]:
                del self._slots[slot]

    # Slots --------------------------------------------------------------------------------------------------------

    def keep_slots(self, is_ours: Callable[[int], bool]) -> None:
        """End the subscriptions to shard channels of all slots that are not this shard's any more, and say so."""
        for slot in [slot for slot in self._slots if not is_ours(slot)]:
            for name in list(self._slots[slot]):
                for client in list(self.shard_channels[name]):
                    for message in self.unsubscribe(client, Kind.SHARD, [name]):
                        self.send([client], message)

    # Messages -----------------------------------------------------------------------------------------------------

    def publish(self, channel: bytes, message: bytes, sharded: bool = False) -> int:
        """Hand a message to all clients of this node that listen. Returns how many times it was handed to one."""
        if sharded:
            subscribers = self.shard_channels.get(channel)
            push = Push([b"smessage", channel, message])
            if subscribers and self._node.unusual & Unusual.MEASURED:
                self._node.slot_stats.pass_on(key_slot(channel), len(encode2(push)) * len(subscribers))
            return self.send(subscribers, push) if subscribers else 0
        count = 0
        subscribers = self.channels.get(channel)
        if subscribers:
            count = self.send(subscribers, Push([b"message", channel, message]))
        if self._matchers:
            for pattern in [pattern for pattern, matches in self._matchers.items() if matches(channel)]:
                count += self.send(self.patterns.get(pattern, ()), Push([b"pmessage", pattern, channel, message]))
        return count

    def send(self, clients: Iterable[Client], message: Push) -> int:
        """Send a message to each in its protocol, behind the reply where its own request runs. Returns to how many."""
        in2 = in3 = b""
        count = 0
        for client in tuple(clients):
            count += 1
            if client.closing:
                continue
            if client.protocol == 3:
                data = in3 = in3 or encode3(message)
            else:
                data = in2 = in2 or encode2(message)
            if client is self.held_for:
                self._held.append(Encoded(data))
            else:
                client.send(data)
        return count

    @contextmanager
    def holding(self, client: Client) -> Iterator[list[Encoded]]:
        """While a client's own request runs, collect its messages: they stand behind the reply, and not before the
        replies to what it asked earlier. Within another such block of the same client the outer one collects."""
        if self.held_for is client:
            yield []
            return
        before = self.held_for, self._held
        self.held_for, self._held = client, []
        try:
            yield self._held
        finally:
            self.held_for, self._held = before
