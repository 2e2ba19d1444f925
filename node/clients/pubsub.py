"""Pub/sub: this node's subscriptions and the delivery of messages. No I/O.

Clients subscribe to channels, channel patterns or shard channels; a shard channel belongs to a slot, like a key. A
message is encoded once per protocol version, however many clients receive it.

Defined at https://redis.io/docs/interact/pubsub/ and in Redis's `pubsub.c`.
"""

from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager

from hashslot.cluster.slots import key_slot
from hashslot.node.protocol.output_labels import Reveals, add_label
from hashslot.node.protocol.resp import EncodedReply, MultiReply, Push, encode2, encode3
from hashslot.node.replies.held_replies import HeldReplies
from hashslot.node.state.client import Client, SlowPathFlags, SubscriptionKind, Subscriptions
from hashslot.node.state.node_flags import NodeFlags
from hashslot.node.text.glob import Matcher, compile_glob
from hashslot.node.text.literal_index import PatternIndex

_SUBSCRIBED = SlowPathFlags.SUBSCRIBED
_MEASURED = int(SlowPathFlags.MEASURED)

Subscribers = dict[Client, None]
"""An ordered set of clients, in order of subscription."""


class PubSub:
    """All subscriptions on one node."""

    def __init__(
        self, clustered: bool, flags: NodeFlags, held_replies: HeldReplies, count_traffic: Callable[[int, int], None]
    ) -> None:
        """Create the node's empty registry of channel, pattern and shard channel subscriptions.

        `count_traffic(slot, size)` is called with the number of bytes that a shard channel delivers.
        """
        self._clustered, self._flags, self._held_replies = clustered, flags, held_replies
        self._count_traffic = count_traffic
        self.channels: dict[bytes, Subscribers] = {}
        self.patterns: dict[bytes, Subscribers] = {}
        self.shard_channels: dict[bytes, Subscribers] = {}
        self._by_kind = {
            SubscriptionKind.CHANNEL: self.channels,
            SubscriptionKind.PATTERN: self.patterns,
            SubscriptionKind.SHARD: self.shard_channels,
        }
        self.pattern_index = PatternIndex()
        self.matchers: dict[bytes, Matcher] = {}
        """The matchers of those `patterns` that have been needed in Python."""
        self._shard_channels_by_slot: dict[int, dict[bytes, None]] = {}
        """Shard channels with subscribers, by slot. Used only in a cluster."""
        self.buffering_client: Client | None = None
        """The client whose request is running, if it can receive push messages."""
        self.buffered: list[EncodedReply] = []
        self._woken_client: Client | None = None
        self._held: list[EncodedReply] = []

    # Subscriptions ----------------------------------------------------------------------------------------------------

    def subscribe(self, client: Client, kind: SubscriptionKind, names: Iterable[bytes]) -> MultiReply:
        """Subscribe `client` to `names`, which are channels, patterns or shard channels according to `kind`.

        Returns one confirmation message per name.
        """
        return MultiReply(
            [Push([kind.value + b"subscribe", name, self.add_subscription(client, kind, name)]) for name in names]
        )

    def add_subscription(self, client: Client, kind: SubscriptionKind, name: bytes) -> int:
        """Subscribe `client` to `name` unless it already is, and return the count for the confirmation message."""
        subscriptions = client.subscriptions
        if subscriptions is None:
            subscriptions = client.subscriptions = Subscriptions()
            client.set_slow_path_flag(_SUBSCRIBED, True)
        subscriptions.names[kind].setdefault(name, client.user)
        self._get_or_create_subscribers(kind, name)[client] = None
        return subscriptions.count(kind)

    def unsubscribe(self, client: Client, kind: SubscriptionKind, names: Iterable[bytes] = ()) -> MultiReply:
        """Unsubscribe `client` from `names`, or from everything of this `kind` if `names` is empty.

        Returns one confirmation message per name, even for names that the client was not subscribed to. If there is no
        name to confirm, there is one message with a null name.
        """
        message_type, subscriptions = kind.value + b"unsubscribe", client.subscriptions or Subscriptions()
        ended = list(names or subscriptions.names[kind])
        replies = [Push([message_type, name, self.remove_subscription(client, kind, name)]) for name in ended]
        return MultiReply(replies or [Push([message_type, None, subscriptions.count(kind)])])

    def remove_subscription(self, client: Client, kind: SubscriptionKind, name: bytes) -> int:
        """Unsubscribe `client` from `name` if it is subscribed, and return the count for the confirmation message."""
        subscriptions = client.subscriptions
        if subscriptions is None:
            return 0
        if name in subscriptions.names[kind]:
            del subscriptions.names[kind][name]
            self._remove_subscriber(kind, name, client)
            if not subscriptions:
                self._exit_subscribed_mode(client)
        return subscriptions.count(kind)

    def remove_client(self, client: Client) -> None:
        """Remove all subscriptions of `client` without confirmation messages (RESET or disconnect)."""
        if client.subscriptions is None:
            return
        for kind, names in client.subscriptions.names.items():
            for name in names:
                self._remove_subscriber(kind, name, client)
        self._exit_subscribed_mode(client)

    def _exit_subscribed_mode(self, client: Client) -> None:
        """Take `client` out of subscribed mode, after its last subscription has ended."""
        client.subscriptions = None
        client.set_slow_path_flag(_SUBSCRIBED, False)

    def _get_or_create_subscribers(self, kind: SubscriptionKind, name: bytes) -> Subscribers:
        """Return the subscribers of a channel or pattern, creating an empty entry if it has none."""
        table = self._by_kind[kind]
        subscribers = table.get(name)
        if subscribers is None:
            subscribers = table[name] = {}
            if table is self.patterns:
                self.pattern_index.add(name)
            elif self._clustered and table is self.shard_channels:
                self._shard_channels_by_slot.setdefault(key_slot(name), {})[name] = None
        return subscribers

    def _remove_subscriber(self, kind: SubscriptionKind, name: bytes, client: Client) -> None:
        """Remove `client` from the subscribers of `name`, and drop the entry if it was the last one."""
        table = self._by_kind[kind]
        subscribers = table[name]
        del subscribers[client]
        if subscribers:
            return
        del table[name]
        if table is self.patterns:
            self.pattern_index.remove(name)
            self.matchers.pop(name, None)
        elif self._clustered and table is self.shard_channels:
            slot = key_slot(name)
            del self._shard_channels_by_slot[slot][name]
            if not self._shard_channels_by_slot[slot]:
                del self._shard_channels_by_slot[slot]

    # Slots --------------------------------------------------------------------------------------------------------

    def on_slots_lost(self, is_ours: Callable[[int], bool]) -> None:
        """Unsubscribe clients from the shard channels of slots for which `is_ours` is false, and notify them."""
        for slot in [slot for slot in self._shard_channels_by_slot if not is_ours(slot)]:
            for name in list(self._shard_channels_by_slot[slot]):
                for client in list(self.shard_channels[name]):
                    for message in self.unsubscribe(client, SubscriptionKind.SHARD, [name]):
                        self.send([client], message)

    # Messages -----------------------------------------------------------------------------------------------------

    def has_subscribers(self, sharded: bool) -> bool:
        """Return whether any client can receive a message of PUBLISH, or of SPUBLISH if `sharded`."""
        return bool(self.shard_channels if sharded else self.channels or self.patterns)

    def publish(self, channel: bytes, message: bytes, sharded: bool = False, reveals: Reveals = Reveals.WRITE) -> int:
        """Deliver `message` to this node's subscribers of `channel` and of matching patterns.

        Return the number of deliveries.

        With `sharded` (SPUBLISH), it goes only to the SSUBSCRIBE subscribers of `channel`. `reveals` is what the
        message reveals about this shard's data.
        """
        if sharded:
            subscribers = self.shard_channels.get(channel)
            push = Push([b"smessage", channel, message])
            if subscribers and self._flags.mask & _MEASURED:
                self._count_traffic(key_slot(channel), len(encode2(push)) * len(subscribers))
            return self.send(subscribers, push, reveals) if subscribers else 0
        count = 0
        subscribers = self.channels.get(channel)
        if subscribers:
            count = self.send(subscribers, Push([b"message", channel, message]), reveals)
        if self.patterns:
            for pattern in self.pattern_index.list_candidates(channel):
                if pattern in self.patterns and self.get_matcher(pattern)(channel):
                    count += self.send(self.patterns[pattern], Push([b"pmessage", pattern, channel, message]), reveals)
        return count

    def get_matcher(self, pattern: bytes) -> Matcher:
        """Return the matcher of a subscribed `pattern`, compiling it on first use."""
        if pattern not in self.matchers:
            self.matchers[pattern] = compile_glob(pattern)
        return self.matchers[pattern]

    def send(self, clients: Iterable[Client], message: Push, reveals: Reveals = Reveals.NOTHING) -> int:
        """Push `message` to each of `clients` in its RESP version, and return the number of clients.

        `reveals` says whether the message exposes a read or a write, so that synchronous mode can hold it back.

        For the client whose request is running, the message is buffered until after the reply.
        """
        resp2 = resp3 = b""
        count = 0
        if not self._held_replies.is_synchronous:
            reveals = Reveals.WRITE  # This label needs no copy of the message.
        for client in tuple(clients):
            count += 1
            if client.protocol == 3:
                self.send_encoded(client, resp3 := resp3 or add_label(encode3(message), reveals))
            else:
                self.send_encoded(client, resp2 := resp2 or add_label(encode2(message), reveals))
        return count

    def send_encoded(self, client: Client, data: bytes) -> None:
        """Send the encoded message `data` to `client`, or buffer it if the client's own request is running."""
        if client.closing:
            return
        if client is self.buffering_client:
            self.buffered.append(EncodedReply(data))
        elif client is self._woken_client:
            self._held.append(EncodedReply(data))
        else:
            client.send(data)

    @contextmanager
    def hold_messages(self, client: Client) -> Iterator[list[EncodedReply]]:
        """Collect the push messages for `client` in the yielded list while its blocked request is being retried.

        This is separate from `buffer_own_messages`, which may still be collecting for the client whose request woke
        `client`.
        """
        self._woken_client, self._held = client, []
        try:
            yield self._held
        finally:
            self._woken_client = None

    @contextmanager
    def buffer_own_messages(self, client: Client) -> Iterator[list[EncodedReply]]:
        """Within the `with` block, collect push messages for `client` in the yielded list instead of sending them.

        Use it while the client's own request runs, and send the list after that request's reply, so that the messages
        cannot overtake any reply. In nested blocks for the same client, the outermost one collects.
        """
        if self.buffering_client is client:
            yield []
            return
        before = self.buffering_client, self.buffered
        try:
            self.buffering_client, self.buffered = client, []
            yield self.buffered
        finally:
            self.buffering_client, self.buffered = before
