"""The clients that subscribe. Each has its own publisher, and must get every message once, as on a standalone node.

A message may be missing only if the publisher's or the subscriber's node was absent at about that time, or if the node
has notified the subscriber that its shard subscription has ended.
"""

import math
from collections import Counter
from dataclasses import dataclass
from typing import Any

from tests.support.simulated.actors import Finding
from tests.support.simulated.hosts import Host
from tests.system.generated.clients import Client
from tests.system.generated.connection import ConnectionLost, ErrorReply
from tests.system.generated.requests import Unit, build_single, build_transaction
from tests.system.generated.router import UNKNOWN, Router, check_lost_connection

_DELIVERY_S = 1.5
"""How long a message may be on its way."""


@dataclass
class _Subscription:
    host: Host
    from_s: float
    until_s: float = math.inf


class _Subscriber:
    """Stays subscribed to one channel, on any node that accepts it, and records what arrives."""

    def __init__(self, client: Client, command: str, channel: bytes) -> None:
        self._client, self._command, self._channel = client, command, channel
        self.received: Counter[tuple[int, bytes]] = Counter()
        """By the number of the connection and the text. A delayed message may arrive again on another node."""
        self._connections = 0
        self.subscriptions: list[_Subscription] = []
        self.is_done = False
        self._is_subscribed = False

    def _on_message(self, message: Any) -> None:
        if message[0].endswith(b"message"):
            self.received[self._connections, message[-1]] += 1
        else:
            self._is_subscribed = not message[0].endswith(b"unsubscribe")

    def run(self) -> None:
        world = self._client.world
        while not self.is_done:
            if members := world.list_members():
                host, began_s = self._client.random.choice(members), world.now_s
                try:
                    self._listen(host)
                except ConnectionLost as error:
                    check_lost_connection(host, max(began_s, world.now_s - 0.1), error)
            world.actors.sleep(0.05)

    def _listen(self, host: Host) -> None:
        """Subscribe on `host`, and return when it refuses or ends the subscription."""
        world, subscription = self._client.world, None
        connection = world.connect(host)
        self._connections += 1
        connection.on_push, self._is_subscribed = self._on_message, False
        connection.send([(self._command, self._channel)])
        try:
            while not self.is_done and host.is_member:
                world.actors.sleep(0.05)
                while connection.replies:
                    if isinstance(reply := connection.replies.popleft(), ErrorReply):
                        if subscription is not None:
                            raise Finding("error to a subscriber", f"{host.name}: {reply}")
                        return
                    self._on_message(reply)
                if connection.is_closed:
                    raise ConnectionLost(f"{host.name} has disconnected a client after {self._command}")
                if self._is_subscribed and subscription is None:
                    self.subscriptions.append(subscription := _Subscription(host, world.now_s))
                elif subscription is not None and not self._is_subscribed:
                    return
        finally:
            connection.close()
            if subscription is not None and not self.is_done:
                subscription.until_s = world.now_s


def _publish_and_check(client: Client, subscriber: _Subscriber, command: str, channel: bytes) -> None:
    world, random = client.world, client.random
    actor = world.actors.spawn(subscriber.run)
    router = Router(world, random)
    published: list[tuple[bytes, Host, float, float]] = []
    for number, _ in enumerate(world.take_turns(random.choice((0.025, 0.1)))):
        text, began_s = b"%d" % number, world.now_s
        route = channel if command == "SPUBLISH" else random.choice([b"{%s}" % tag for tag in client.tags])
        unit: Unit = build_single(command, channel, text, keys=[route])
        if random.random() < 0.1:
            unit = build_transaction([[b"EXISTS", route], *unit.requests], [route])
        (reply,) = router.execute([unit])
        if isinstance(reply, ErrorReply):
            raise Finding("refused request", f"{router.last_host.name} answered {unit} with {reply}")
        if reply is not UNKNOWN:
            published.append((text, router.last_host, began_s, world.now_s + _DELIVERY_S))
    world.actors.sleep(_DELIVERY_S)
    subscriber.is_done = True
    world.actors.poll(lambda: actor.dead, _DELIVERY_S)
    router.close()
    if repeated := [text for (_, text), count in subscriber.received.items() if count > 1]:
        raise Finding("repeated message", f"{command} {repeated[:9]}")
    received = {text for _, text in subscriber.received}
    for text, host, from_s, until_s in published:
        for subscription in subscriber.subscriptions:
            is_covered = subscription.from_s <= from_s and until_s <= subscription.until_s
            if is_covered and not any(one.was_absent(from_s, until_s) for one in (host, subscription.host)):
                world.counts["messages"] += 1
                if text not in received:
                    where = f"on {host.name} at {from_s:.3f} did not reach {subscription.host.name}"
                    raise Finding("lost message", f"{command} {text} {where}")


def subscribe(client: Client) -> None:
    """Publish on some nodes, and listen on any node with SUBSCRIBE or PSUBSCRIBE."""
    channel = b"news:" + client.tags[0]
    command, name = client.random.choice((("SUBSCRIBE", channel), ("PSUBSCRIBE", channel + b"*")))
    _publish_and_check(client, _Subscriber(client, command, name), "PUBLISH", channel)


def subscribe_to_shard(client: Client) -> None:
    """Publish on the channel's shard, and listen on its primary or a replica."""
    channel = client.choose_key(b"news")
    _publish_and_check(client, _Subscriber(client, "SSUBSCRIBE", channel), "SPUBLISH", channel)
