"""Pub/sub and keyspace notifications in process: delivery, ordering, and cleanup after clients disconnect."""

import ast
import random
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from hashslot.cluster.slots import key_slot
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.node.clients.notifications import EVENT_CLASSES
from hashslot.node.protocol.resp import Push
from hashslot.node.settings.compound_types import KEYSPACE_CLASSES
from hashslot.node.state.client import Client, SlowPathFlags, SubscriptionKind
from tests.support.fakes.cluster_members import make_replica
from tests.support.fakes.fake_clients import PushClient
from tests.support.harness import Harness
from tests.support.oracle.oracle import PropagationRecorder
from tests.support.tools import ROOT


@pytest.fixture
def redis() -> Harness:
    return Harness()


def test_a_message_is_encoded_once_for_each_protocol(redis: Harness) -> None:
    subscribers = [PushClient(redis, 2 + number % 2) for number in range(10_000)]
    for subscriber in subscribers:
        subscriber.run("SUBSCRIBE", "news")
    assert redis.run("PUBLISH", "news", "x" * 100) == 10_000
    assert all(len(subscriber.sent) == 1 for subscriber in subscribers)
    assert len({id(subscriber.sent[0]) for subscriber in subscribers}) == 2
    assert subscribers[0].sent[0] == b"*" + subscribers[1].sent[0][1:]


def test_subscribe_replies_include_the_subscription_count(redis: Harness) -> None:
    replies = redis.run("SUBSCRIBE", "a", "b", "a")
    assert replies == [[b"subscribe", b"a", 1], [b"subscribe", b"b", 2], [b"subscribe", b"a", 2]]
    assert redis.run("PSUBSCRIBE", "a*") == [[b"psubscribe", b"a*", 3]]
    assert redis.run("SSUBSCRIBE", "s") == [[b"ssubscribe", b"s", 1]]
    assert redis.run("UNSUBSCRIBE") == [[b"unsubscribe", b"a", 2], [b"unsubscribe", b"b", 1]]
    assert redis.run("UNSUBSCRIBE") == [[b"unsubscribe", None, 1]]
    assert redis.run("PUNSUBSCRIBE", "x", "a*") == [[b"punsubscribe", b"x", 1], [b"punsubscribe", b"a*", 0]]
    assert redis.client.slow_path_flags & SlowPathFlags.SUBSCRIBED
    assert redis.run("SUNSUBSCRIBE") == [[b"sunsubscribe", b"s", 0]]
    assert not redis.client.slow_path_flags & SlowPathFlags.SUBSCRIBED


def test_own_messages_follow_the_reply(redis: Harness) -> None:
    redis.client.set_protocol(3)
    sent: list[bytes] = []
    redis.client.send = sent.append
    redis.run("SUBSCRIBE", "a")
    message = b">3\r\n$7\r\nmessage\r\n$1\r\na\r\n$1\r\nx\r\n"
    assert redis.wire("PUBLISH", "a", "x", protocol=3) == b":1\r\n" + message
    redis.run("MULTI")
    redis.run("PUBLISH", "a", "x")
    redis.run("PING")
    assert redis.wire("EXEC", protocol=3) == b"*2\r\n:1\r\n+PONG\r\n" + message
    assert sent == []
    PushClient(redis).run("PUBLISH", "a", "x")
    assert sent == [message]


def test_an_error_does_not_swallow_own_messages() -> None:
    redis = Harness(settings={"notify-keyspace-events": "Km"})
    redis.client.set_protocol(3)
    redis.run("PSUBSCRIBE", "*")
    reply = redis.wire("INCR", "n", protocol=3)
    assert reply == b":1\r\n"
    redis.run("SET", "s", "x")
    # SORT and others miss one key before they fail at another: here GETRANGE misses, then LCS fails at a hash.
    redis.run("HSET", "h", "f", "v")
    reply = redis.wire("LCS", "none", "h", protocol=3)
    assert reply.startswith(b"-ERR The specified keys must contain string values\r\n>4\r\n$8\r\npmessage"), reply


def test_client_reply_off_still_delivers_messages(redis: Harness) -> None:
    subscriber = PushClient(redis)
    subscriber.run("CLIENT", "REPLY", "OFF")
    reply = subscriber.run("SUBSCRIBE", "a")
    assert subscriber.client.encode(reply) == b">3\r\n$9\r\nsubscribe\r\n$1\r\na\r\n:1\r\n"
    assert subscriber.client.encode(subscriber.run("GET", "x")) == b""
    redis.run("PUBLISH", "a", "x")
    assert subscriber.read_messages() == [[b"message", b"a", b"x"]]


def test_reset_and_disconnect_remove_subscriptions(redis: Harness) -> None:
    for end in (lambda subscriber: subscriber.run("RESET"), lambda subscriber: redis.node.remove_client(subscriber.client)):
        subscriber = PushClient(redis)
        subscriber.run("SUBSCRIBE", "a", "b")
        subscriber.run("PSUBSCRIBE", "*")
        subscriber.run("SSUBSCRIBE", "s")
        assert redis.run("PUBSUB", "NUMSUB", "a", "none") == [b"a", 1, b"none", 0]
        end(subscriber)
        assert redis.run("PUBLISH", "a", "x") == redis.run("SPUBLISH", "s", "x") == redis.run("PUBSUB", "NUMPAT") == 0
        assert redis.run("PUBSUB", "CHANNELS") == redis.run("PUBSUB", "SHARDCHANNELS") == []
        assert subscriber.sent == []
        assert not subscriber.client.slow_path_flags & SlowPathFlags.SUBSCRIBED


def test_reset_ends_a_transaction_too(redis: Harness) -> None:
    redis.run("MULTI")
    assert redis.run("RESET") == "RESET"
    assert redis.run("GET", "x") is None


def test_subscribers_appear_in_client_list(redis: Harness) -> None:
    subscriber = PushClient(redis)
    subscriber.run("SUBSCRIBE", "a", "b")
    subscriber.run("PSUBSCRIBE", "p")
    subscriber.run("SSUBSCRIBE", "x", "y", "z")
    line = redis.run("CLIENT", "LIST", "TYPE", "pubsub").text.decode()
    assert line.count("\n") == 1
    for field in (f"id={subscriber.client.id} ", "flags=P ", "sub=2 ", "psub=1 ", "ssub=3 "):
        assert field in line, field
    info = redis.run("INFO", "stats").text.decode()
    for field in ("pubsub_channels:2", "pubsub_patterns:1", "pubsubshard_channels:3"):
        assert field in info, field


def test_client_kill_type_pubsub(redis: Harness) -> None:
    subscribers = [PushClient(redis, 2), PushClient(redis, 3)]
    closed: list[Client] = []
    for subscriber in subscribers:
        subscriber.run("SUBSCRIBE", "a")
        subscriber.client.close = lambda client=subscriber.client: closed.append(client)  # type: ignore[misc]
    assert redis.run("CLIENT", "KILL", "TYPE", "pubsub") == 2
    assert closed == [subscriber.client for subscriber in subscribers]
    assert redis.run("PUBLISH", "a", "x") == 0


def test_subscriber_commands_are_restricted_only_in_resp2(redis: Harness) -> None:
    redis.run("SUBSCRIBE", "a")
    allowed = "(P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET"
    text = f"ERR Can't execute 'client|list': only {allowed} are allowed in this context"
    assert redis.error("CLIENT", "LIST") == text
    assert redis.run("PING") == [b"pong", b""]
    assert redis.run("PING", "x") == [b"pong", b"x"]
    redis.client.set_protocol(3)
    assert redis.run("PING") == "PONG"
    assert redis.run("GET", "x") is None


# Replicas, cluster ----------------------------------------------------------------------------------------------------


def test_standalone_node_propagates_publish(redis: Harness) -> None:
    propagated = PropagationRecorder(redis)
    assert propagated.capture(b"PUBLISH", b"a", b"x") == [[b"PUBLISH", b"a", b"x"]]
    assert propagated.capture(b"SPUBLISH", b"a", b"x") == [[b"SPUBLISH", b"a", b"x"]]
    assert propagated.capture(b"SUBSCRIBE", b"a") == []
    assert redis.node.rdb_saver.unsaved_changes == 0


def test_replica_delivers_messages_from_its_primary(redis: Harness) -> None:
    subscriber = PushClient(redis)
    subscriber.run("SUBSCRIBE", "a")
    redis.client.is_primary = True
    redis.client.set_slow_path_flag(SlowPathFlags.FROM_PRIMARY, True)
    assert redis.wire("PUBLISH", "a", "x") == b""
    assert subscriber.read_messages() == [[b"message", b"a", b"x"]]


def test_cluster_node_publishes_over_the_bus() -> None:
    redis = Harness(clustered=True)
    propagated = PropagationRecorder(redis)
    published: list[tuple[Any, ...]] = []
    assert redis.node.cluster is not None
    redis.node.cluster.publish = lambda *args: published.append(args) or ["effect"]  # type: ignore
    assert propagated.capture(b"PUBLISH", b"a", b"x") == []
    assert propagated.capture(b"SPUBLISH", b"a", b"x") == []
    assert published == [([(b"a", b"x")], False), ([(b"a", b"x")], True)]
    assert redis.io.calls == [("apply_effects", "effect")] * 2


def test_messages_from_the_bus_are_delivered() -> None:
    redis = Harness(clustered=True)
    subscriber = PushClient(redis)
    subscriber.run("SUBSCRIBE", "a")
    subscriber.run("PSUBSCRIBE", "?")
    subscriber.run("SSUBSCRIBE", "a")
    redis.node.deliver_message(b"a", b"x", sharded=False)
    redis.node.deliver_message(b"a", b"y", sharded=True)
    redis.node.deliver_message(b"none", b"y", sharded=True)
    assert subscriber.read_messages() == [
        [b"message", b"a", b"x"],
        [b"pmessage", b"?", b"a", b"x"],
        [b"smessage", b"a", b"y"],
    ]


def test_shard_channels_are_routed_like_keys() -> None:
    redis = Harness(clustered=True)
    assert redis.error("SSUBSCRIBE", "a", "b").startswith("CROSSSLOT")
    assert redis.error("SUNSUBSCRIBE", "a", "b").startswith("CROSSSLOT")
    assert len(redis.run("SSUBSCRIBE", "{t}a", "{t}b")) == 2
    assert redis.run("SUNSUBSCRIBE") == [[b"sunsubscribe", b"{t}a", 1], [b"sunsubscribe", b"{t}b", 0]]
    assert len(redis.run("SUBSCRIBE", "a", "b")) == 2


def test_shard_subscribers_are_notified_when_their_slot_is_lost() -> None:
    redis = Harness(clustered=True)
    cluster = redis.node.cluster
    assert cluster is not None
    subscribers = [PushClient(redis, 2), PushClient(redis, 3)]
    for subscriber in subscribers:
        subscriber.run("SSUBSCRIBE", "{t}a", "{t}b")
        subscriber.run("SSUBSCRIBE", "stays")
    redis.node.on_slots_changed()
    assert [subscriber.read_messages() for subscriber in subscribers] == [[], []]
    cluster.operations.del_slots([key_slot(b"{t}")], redis.node.now_ms)
    redis.node.on_slots_changed()
    propagated = [[b"sunsubscribe", b"{t}a", b"2"], [b"sunsubscribe", b"{t}b", b"1"]]
    assert [subscriber.read_messages() for subscriber in subscribers] == [propagated, propagated]
    assert redis.run("PUBSUB", "SHARDCHANNELS") == [b"stays"]
    cluster.operations.del_slots([one for one in range(SLOT_COUNT) if one != key_slot(b"{t}")], redis.node.now_ms)
    redis.node.on_slots_changed()
    assert all(subscriber.read_messages() == [[b"sunsubscribe", b"stays", b"0"]] for subscriber in subscribers)
    assert not any(subscriber.client.slow_path_flags & SlowPathFlags.SUBSCRIBED for subscriber in subscribers)


def test_promotion_ends_the_shard_subscriptions() -> None:
    redis = make_replica()
    subscriber = PushClient(redis, 3)
    subscriber.run("SSUBSCRIBE", "orders")
    redis.node.on_slots_changed()
    assert subscriber.read_messages() == []
    redis.run("CLUSTER", "FAILOVER", "TAKEOVER")
    redis.node.on_slots_changed()
    assert subscriber.read_messages() == [[b"sunsubscribe", b"orders", b"0"]]


# A model --------------------------------------------------------------------------------------------------------------

_NAMES = [b"a", b"b", b"ab", b"a*", b"?", b"*"]
_WHAT = st.sampled_from(["on", "off", "all off", "gone"])
_STEPS = st.tuples(_WHAT, st.integers(0, 3), st.sampled_from(SubscriptionKind), st.sampled_from(_NAMES))


@settings(max_examples=150, deadline=None)
@given(st.lists(_STEPS, max_size=40))
def test_subscriptions_match_a_model_in_any_order(steps: list[tuple[str, int, SubscriptionKind, bytes]]) -> None:
    """Counts and deliveries match a list of (client, kind, name), and no state is left at the end."""
    redis = Harness(clustered=True)
    pubsub = redis.node.pubsub
    subscribers = [PushClient(redis) for _ in range(4)]
    model: list[tuple[int, SubscriptionKind, bytes]] = []
    for action, client_index, kind, name in steps:
        client = subscribers[client_index].client
        entry = (client_index, kind, name)
        if action == "on":
            model += [entry] * (entry not in model)
            pubsub.subscribe(client, kind, [name])
        elif action == "off":
            model = [one for one in model if one != entry]
            pubsub.unsubscribe(client, kind, [name])
        elif action == "all off":
            model = [one for one in model if one[:2] != (client_index, kind)]
            pubsub.unsubscribe(client, kind)
        else:
            model = [one for one in model if one[0] != client_index]
            pubsub.remove_client(client)
        assert bool(client.slow_path_flags & SlowPathFlags.SUBSCRIBED) == any(one[0] == client_index for one in model)
    plain = sum(one[1:] == (SubscriptionKind.CHANNEL, b"a") for one in model)
    by_pattern = sum(one[1] is SubscriptionKind.PATTERN and one[2] in (b"a", b"a*", b"?", b"*") for one in model)
    assert pubsub.publish(b"a", b"x") == plain + by_pattern
    assert pubsub.publish(b"a", b"x", sharded=True) == sum(one[1:] == (SubscriptionKind.SHARD, b"a") for one in model)
    assert sum(len(subscriber.read_messages()) for subscriber in subscribers) == plain + by_pattern + sum(
        one[1:] == (SubscriptionKind.SHARD, b"a") for one in model
    )
    for subscriber in subscribers:
        pubsub.remove_client(subscriber.client)
    assert (pubsub.channels, pubsub.patterns, pubsub.shard_channels) == ({}, {}, {})
    assert (pubsub._shard_channels_by_slot, pubsub.matchers) == ({}, {})


# Notifications --------------------------------------------------------------------------------------------------------


def test_notifications_observe_only_while_enabled(redis: Harness) -> None:
    assert redis.node.observers == []
    redis.run("CONFIG", "SET", "notify-keyspace-events", "AKE")
    assert redis.node.observers == [redis.node.notifications]
    for value in ("K", "A", "KE", ""):
        redis.run("CONFIG", "SET", "notify-keyspace-events", value)
        assert redis.node.observers == [], value


def test_expiry_and_replicated_writes_emit_events() -> None:
    """Both active expiry and the primary's replication stream emit events."""
    redis = Harness(settings={"notify-keyspace-events": "KEA"})
    subscriber = PushClient(redis)
    subscriber.run("PSUBSCRIBE", "__key*")
    redis.run("SET", "k", "v", "PX", 10)
    subscriber.read_messages()
    redis.advance(11)
    redis.node.expiry.expire_keys(100)
    channels = [b"__keyspace@0__:k", b"__keyevent@0__:expired"]
    assert [message[2] for message in subscriber.read_messages()] == channels


def test_event_channels_name_the_database() -> None:
    redis = Harness(settings={"notify-keyspace-events": "E$"})
    subscriber = PushClient(redis)
    subscriber.run("SUBSCRIBE", "__keyevent@11__:set")
    redis.run("SET", "k", "v")
    redis.run("SELECT", 11)
    redis.run("SET", "k", "v")
    assert subscriber.read_messages() == [[b"message", b"__keyevent@11__:set", b"k"]]


def _find_event_names() -> set[str]:
    """Return the event names in the source code, from the calls that report a change to observers."""
    found = set()
    texts = [path.read_text() for path in (ROOT / "node").rglob("*.py")]
    for text in [text for text in texts if "modified(" in text or "notify_observers(" in text]:
        for call in ast.walk(ast.parse(text)):
            if isinstance(call, ast.Call) and isinstance(call.func, ast.Attribute):
                at = {"modified": 0, "notify": 1}.get(call.func.attr)
                if at is not None and at < len(call.args):
                    constants = (one for one in ast.walk(call.args[at]) if isinstance(one, ast.Constant))
                    found |= {one.value for one in constants if isinstance(one.value, str)}
    return found


def test_every_event_has_a_class() -> None:
    names = _find_event_names()
    assert {"set", "hset", "del", "expired"} <= names
    assert {name for name in names if "." not in name} - EVENT_CLASSES.keys() == set()
    assert set(EVENT_CLASSES.values()) == (set(KEYSPACE_CLASSES) | set("anmoc") | {""}) - {"d"}


def test_pushes_are_arrays_in_resp2(redis: Harness) -> None:
    subscriber = PushClient(redis, 2)
    subscriber.client.push(Push([b"message", b"a", None]))
    assert subscriber.sent == [b"*3\r\n$7\r\nmessage\r\n$1\r\na\r\n$-1\r\n"]


def test_patterns_do_not_take_exponential_time(redis: Harness) -> None:
    source = random.Random(7)
    subscriber = PushClient(redis)
    for _ in range(50):
        subscriber.run("PSUBSCRIBE", "*".join(source.choices("ab", k=20)) + "*c")
    assert redis.run("PUBLISH", "ab" * 2000, "x") == 0
