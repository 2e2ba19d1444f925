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
from hashslot.node.engine.client import Client, SlowPathFlags, SubscriptionKind, Subscriptions
from hashslot.node.engine.resp import EncodedReply, MultiReply, Push, encode2, encode3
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
            SubscriptionKind.CHANNEL: self.channels,
            SubscriptionKind.PATTERN: self.patterns,
            SubscriptionKind.SHARD: self.shard_channels,
        }
        self._matchers: dict[bytes, Matcher] = {}
        """For each pattern of `patterns`, whether a channel matches it."""
        self._shard_channels_by_slot: dict[int, dict[bytes, None]] = {}
        """Shard channels that somebody listens to, by slot; only in a cluster."""
        self.buffering_client: Client | None = None
        """The client whose request runs, if it gets messages."""
        self._buffered: list[EncodedReply] = []

    # What clients do ----------------------------------------------------------------------------------------------

    def subscribe(self, client: Client, kind: SubscriptionKind, names: Iterable[bytes]) -> MultiReply:
        """Let a client listen. One push message for each name."""
        if client.subscriptions is None:
            client.subscriptions = Subscriptions()
        subscriptions = client.subscriptions
        word = kind.value + b"subscribe"
        replies = MultiReply()
        for name in names:
            if name not in subscriptions.names[kind]:
                subscriptions.names[kind][name] = None
                self._get_or_create_subscribers(kind, name)[client] = None
            replies.append(Push([word, name, subscriptions.count(kind)]))
        client.set_slow_path_flag(SlowPathFlags.SUBSCRIBED, True)
        return replies

    def unsubscribe(self, client: Client, kind: SubscriptionKind, names: Iterable[bytes] = ()) -> MultiReply:
        """Let a client listen no more to these names, or to none of this kind at all. One push message for each.

        Names that it does not listen to are answered too; with nothing to name, there is one message without a name.
        """
        subscriptions = client.subscriptions or Subscriptions()
        word = kind.value + b"unsubscribe"
        replies = MultiReply()
        for name in list(names or subscriptions.names[kind]):
            if name in subscriptions.names[kind]:
                del subscriptions.names[kind][name]
                self._remove_subscriber(kind, name, client)
            replies.append(Push([word, name, subscriptions.count(kind)]))
        if not replies:
            replies.append(Push([word, None, subscriptions.count(kind)]))
        if not subscriptions:
            self._exit_subscribed_mode(client)
        return replies

    def remove_client(self, client: Client) -> None:
        """End all subscriptions of a client without a word (RESET, or it is gone)."""
        if client.subscriptions is None:
            return
        for kind, names in client.subscriptions.names.items():
            for name in names:
                self._remove_subscriber(kind, name, client)
        self._exit_subscribed_mode(client)

    def _exit_subscribed_mode(self, client: Client) -> None:
        client.subscriptions = None
        client.set_slow_path_flag(SlowPathFlags.SUBSCRIBED, False)

    def _get_or_create_subscribers(self, kind: SubscriptionKind, name: bytes) -> Subscribers:
        """The subscribers of a name, of which there may be none yet."""
        known = self._by_kind[kind]
        subscribers = known.get(name)
        if subscribers is None:
            subscribers = known[name] = {}
            if kind is SubscriptionKind.PATTERN:
                self._matchers[name] = compile_glob(name)
            elif kind is SubscriptionKind.SHARD and self._node.clustered:
                self._shard_channels_by_slot.setdefault(key_slot(name), {})[name] = None
        return subscribers

    def _remove_subscriber(self, kind: SubscriptionKind, name: bytes, client: Client) -> None:
        known = self._by_kind[kind]
        subscribers = known[name]
        del subscribers[client]
        if subscribers:
            return
        del known[name]
        if kind is SubscriptionKind.PATTERN:
            del self._matchers[name]
        elif kind is SubscriptionKind.SHARD and self._node.clustered:
            slot = key_slot(name)
            del self._shard_channels_by_slot[slot][name]
            if not self._shard_channels_by_slot[slot]:
                del self._shard_channels_by_slot[slot]

    # Slots --------------------------------------------------------------------------------------------------------

    def on_slots_lost(self, is_ours: Callable[[int], bool]) -> None:
        """End the subscriptions to shard channels of all slots that are not this shard's any more, and say so."""
        for slot in [slot for slot in self._shard_channels_by_slot if not is_ours(slot)]:
            for name in list(self._shard_channels_by_slot[slot]):
                for client in list(self.shard_channels[name]):
                    for message in self.unsubscribe(client, SubscriptionKind.SHARD, [name]):
                        self.send([client], message)

    # Messages -----------------------------------------------------------------------------------------------------

    def publish(self, channel: bytes, message: bytes, sharded: bool = False) -> int:
        """Hand a message to all clients of this node that listen. Returns how many times it was handed to one."""
        if sharded:
            subscribers = self.shard_channels.get(channel)
            push = Push([b"smessage", channel, message])
            if subscribers and self._node.slow_path_flags & SlowPathFlags.MEASURED:
                self._node.slot_stats.add_traffic(key_slot(channel), len(encode2(push)) * len(subscribers))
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
            if client is self.buffering_client:
                self._buffered.append(EncodedReply(data))
            else:
                client.send(data)
        return count

    @contextmanager
    def buffer_own_messages(self, client: Client) -> Iterator[list[EncodedReply]]:
        """While a client's own request runs, collect its messages: they stand behind the reply, and not before the
        replies to what it asked earlier. Within another such block of the same client the outer one collects."""
        if self.buffering_client is client:
            yield []
            return
        before = self.buffering_client, self._buffered
        self.buffering_client, self._buffered = client, []
        try:
            yield self._buffered
        finally:
            self.buffering_client, self._buffered = before
