"""CLIENT MAINT_NOTIFICATIONS: the push messages that clients get before and after slot moves and failovers."""

from typing import Any

import hiredis
import pytest
from redis._parsers.base import MSG_TYPE_TO_MAINT_NOTIFICATION_PARSER_MAPPING
from redis.maint_notifications import NodeMovingNotification, OSSNodeMigratedNotification

from hashslot.cluster.slotmap import slots_to_bits
from hashslot.gossip.ids import Address, NodeId
from hashslot.gossip.members import PRIMARY, Member
from hashslot.node.clients.moving_slots import BATCH_INTERVAL_MS, SETTLE_MS, SlotMoveTracker, SlotsMigrated, SlotsMigrating
from hashslot.node.replication.link_state import ReplicaLinkState
from tests.support.fakes.fake_clients import PushClient
from tests.support.harness import Harness, make_single_node_cluster
from tests.support.oracle.replies import ReplyTree

A, B, C = (NodeId(letter * 40) for letter in "abc")


def connect_listener(redis: Harness, *options: str) -> PushClient:
    """Return a new client that has enabled maintenance notifications, on a node that sends them."""
    redis.run("CONFIG", "SET", "maint-notifications", "yes")
    subscriber = PushClient(redis, 3)
    assert subscriber.run("CLIENT", "MAINT_NOTIFICATIONS", "ON", *options) == "OK"
    return subscriber


def _simplify_message(value: Any) -> Any:
    """Convert a parsed message to lists, bytes and None."""
    if isinstance(value, ReplyTree):
        return None if value.kind == "_" else _simplify_message(value.value)
    return [_simplify_message(item) for item in value] if isinstance(value, list) else value


def read_notifications(subscriber: PushClient) -> list[list[Any]]:
    """Return the client's new messages without their sequence numbers, after checking that those increase."""
    messages: Any = [_simplify_message(message) for message in subscriber.read_messages()]
    numbers = [int(message[1]) for message in messages]
    assert numbers == sorted(set(numbers))
    return [[message[0], *message[2:]] for message in messages]


# Timing ---------------------------------------------------------------------------------------------------------------


def test_slot_move_is_announced_before_and_after() -> None:
    slots = SlotMoveTracker({A: 0b1111, B: 0})
    assert slots.poll({A: 0b1111, B: 0}, 0, [A], 0) == []
    assert slots.poll({A: 0b1111, B: 0}, 0b11, [A], 5) == [SlotsMigrating(0b11)]
    assert slots.poll({A: 0b1111, B: 0}, 0b111, [A], 6) == []
    assert slots.poll({A: 0b1000, B: 0b111}, 0, [A], 7) == []
    assert slots.poll({A: 0b1000, B: 0b111}, 0, [A], 7 + SETTLE_MS) == [SlotsMigrated(((A, B, 0b111),))]


def test_many_moves_are_announced_once_per_second() -> None:
    """Four slots leave one after the other, as by `redis-cli --cluster reshard`."""
    slots, notices = SlotMoveTracker({A: 0b1111, C: 0b10000}), []
    for now_ms in range(0, 2000, 10):
        left = 0b1111 >> min(now_ms // 100, 4) << min(now_ms // 100, 4)
        notices += [(now_ms, one) for one in slots.poll({A: left, C: 0b11111 & ~left}, left & -left, [A], now_ms)]
    assert notices == [
        (0, SlotsMigrating(1)),
        (100 + SETTLE_MS, SlotsMigrated(((A, C, 1),))),
        (100 + SETTLE_MS, SlotsMigrating(0b1110)),
        (1100 + SETTLE_MS, SlotsMigrated(((A, C, 0b1110),))),
    ]


def test_cancelled_move_is_announced_as_moving_nothing() -> None:
    slots = SlotMoveTracker({A: 0b11})
    assert slots.poll({A: 0b11}, 1, [A], 0) == [SlotsMigrating(1)]
    assert slots.poll({A: 0b11}, 0, [A], 1) == [SlotsMigrated(())]
    assert slots.poll({A: 0b10, B: 1}, 0, [A], 2) == [SlotsMigrating(1)]
    assert slots.poll({A: 0b11}, 0, [A], 3) == []
    assert slots.poll({A: 0b11}, 0, [A], BATCH_INTERVAL_MS + 1) == [SlotsMigrated(())]


def test_moves_between_other_nodes_are_not_announced() -> None:
    slots = SlotMoveTracker({A: 1, B: 2})
    assert slots.poll({A: 1, C: 2}, 0, [A], 0) == slots.poll({A: 1, C: 2}, 0, [A], SETTLE_MS) == []
    assert slots.poll({A: 1, B: 2}, 0, [A, C], 300) == [SlotsMigrating(2)]
    assert slots.poll({A: 1, B: 2}, 0, [A, C], 300 + SETTLE_MS) == [SlotsMigrated(((C, B, 2),))]


# In a cluster ----------------------------------------------------------------------------------------------------------


def add_other_primary(redis: Harness) -> Member:
    """Add another primary to the cluster and return it."""
    cluster = redis.node.cluster
    assert cluster is not None
    member = Member(B, Address("127.0.0.2", 7001, 17001), PRIMARY, redis.node.now_ms)
    cluster.gossip.members.add(member)
    return member


def test_slot_notifications_use_each_clients_endpoint_type() -> None:
    redis = Harness(cluster=make_single_node_cluster())
    cluster = redis.node.cluster
    assert cluster is not None
    other, subscribers = (
        add_other_primary(redis),
        [connect_listener(redis), connect_listener(redis, "moving-endpoint-type", "internal-ip")],
    )
    silent = PushClient(redis, 3)
    redis.run("CLUSTER", "SETSLOT", 5, "MIGRATING", B)
    redis.run("CLUSTER", "SETSLOT", 6, "MIGRATING", B)
    redis.node.on_slots_changed()
    cluster.assign_slots(slots_to_bits((5, 6, 9)), other)
    redis.node.on_slots_changed()
    redis.advance(SETTLE_MS)
    redis.node.maint_notifications.poll()
    for subscriber in subscribers:
        assert read_notifications(subscriber) == [
            [b"SMIGRATING", b"5-6"], [b"SMIGRATED", [[b"127.0.0.1:7000", b"127.0.0.2:7001", b"5-6,9"]]],
        ]  # fmt: skip
    assert silent.read_messages() == []


@pytest.mark.parametrize(("version", "count"), [("7.0.1", 0), ("7.1.0", 0), ("7.2.0", 1), ("7.10.0", 1), ("8.2.0", 1)])
def test_slot_notifications_skip_redis_py_versions_that_take_them_for_messages(version: str, count: int) -> None:
    redis = Harness(cluster=make_single_node_cluster())
    add_other_primary(redis)
    subscriber = connect_listener(redis)
    subscriber.run("CLIENT", "SETINFO", "LIB-NAME", "redis-py")
    subscriber.run("CLIENT", "SETINFO", "LIB-VER", version)
    redis.run("CLUSTER", "SETSLOT", 5, "MIGRATING", B)
    redis.node.on_slots_changed()
    assert len(read_notifications(subscriber)) == count


def test_late_subscriber_is_notified_of_maintenance_in_progress() -> None:
    redis = Harness(cluster=make_single_node_cluster())
    add_other_primary(redis)
    first = connect_listener(redis)
    redis.node.pause.pause_for_failover(redis.node.now_ms + 1000)
    late = connect_listener(redis)
    for action in redis.io.pending_callbacks:
        action()
    assert read_notifications(first) == read_notifications(late) == [[b"SMIGRATING", b"0-16383"]]
    redis.node.pause.pause_for_failover(0)
    redis.node.maint_notifications.poll()
    assert read_notifications(first) == read_notifications(late) == [[b"SMIGRATED", []]]


# Standalone -----------------------------------------------------------------------------------------------------------


def test_a_failover_by_command_sends_clients_to_the_new_primary() -> None:
    redis = Harness()
    shards = b'["%b"]' % redis.node.replication.id.encode()
    named = connect_listener(redis, "MOVING-ENDPOINT-TYPE", "External-FQDN")
    unnamed = connect_listener(redis, "moving-endpoint-type", "none")
    redis.node.pause.pause_for_failover(redis.node.now_ms + 1000)
    redis.node.replication.follow("127.0.0.3", 6380)
    redis.node.pause.pause_for_failover(0)
    redis.node.maint_notifications.poll()
    notices = [[b"FAILING_OVER", b"1", shards], [b"FAILED_OVER", shards]]
    assert read_notifications(named) == [*notices, [b"MOVING", b"30", b"127.0.0.3:6380"]]
    assert read_notifications(unnamed) == [*notices, [b"MOVING", b"30", b""]]


def test_replica_notifies_clients_when_a_new_primary_replaces_its_data() -> None:
    redis = Harness()
    subscriber = connect_listener(redis)
    redis.node.replication.follow("127.0.0.3", 6380)
    following = redis.node.replication.replica_side
    assert following is not None
    shards = b'["%b"]' % redis.node.replication.id.encode()
    for state in ("sync", "connected"):
        following.state = ReplicaLinkState(state)
        redis.node.maint_notifications.poll()
    assert read_notifications(subscriber) == [[b"MIGRATING", b"1", shards], [b"MIGRATED", shards]]


def test_redis_py_parses_each_message() -> None:
    """The messages go through redis-py's own parsers, as they would on a connection."""
    alone, clustered = Harness(), Harness(cluster=make_single_node_cluster())
    other, notices = add_other_primary(clustered), []
    subscribers = [connect_listener(alone, "moving-endpoint-type", "internal-ip"), connect_listener(clustered)]
    for redis in (alone, clustered):
        redis.node.pause.pause_for_failover(redis.node.now_ms + 1000)
    alone.node.replication.follow("127.0.0.3", 6380)
    assert alone.node.replication.replica_side is not None and clustered.node.cluster is not None
    clustered.node.cluster.assign_slots(0b111, other)
    for state in ("sync", "connected"):
        alone.node.replication.replica_side.state = ReplicaLinkState(state)
        for redis in (alone, clustered):
            redis.node.pause.pause_for_failover(0)
            redis.node.maint_notifications.poll()
            redis.advance(SETTLE_MS)
            redis.node.maint_notifications.poll()
    for subscriber in subscribers:
        reader = hiredis.Reader()
        reader.feed(b"".join(subscriber.sent))
        while (message := reader.gets()) is not False:
            name = message[0].decode()
            kind, read = MSG_TYPE_TO_MAINT_NOTIFICATION_PARSER_MAPPING[name]
            started = name in ("MIGRATING", "MIGRATED", "FAILING_OVER", "FAILED_OVER")
            notices.append(read(message, kind) if started else read(message))
            assert type(notices[-1]) is kind and hash(notices[-1]) and notices[-1].id > 0
    assert {type(one) for one in notices} == {kind for kind, _ in MSG_TYPE_TO_MAINT_NOTIFICATION_PARSER_MAPPING.values()}
    (moving,) = [one for one in notices if isinstance(one, NodeMovingNotification)]
    assert (moving.new_node_host, moving.new_node_port) == ("127.0.0.3", 6380)
    (moved,) = [one for one in notices if isinstance(one, OSSNodeMigratedNotification) and one.nodes_to_slots_mapping]
    assert moved.nodes_to_slots_mapping == {"127.0.0.1:7000": [{"127.0.0.2:7001": "0-2"}]}


def test_first_subscriber_gets_the_current_state() -> None:
    redis = Harness()
    gone = connect_listener(redis)
    redis.node.pause.pause_for_failover(redis.node.now_ms + 1000)
    redis.node.remove_client(gone.client)
    redis.node.pause.pause_for_failover(0)
    assert not redis.io.pending_callbacks
    early = connect_listener(redis)
    redis.node.maint_notifications.poll()
    assert early.read_messages() == [] and not redis.io.pending_callbacks
    early.run("RESET")
    redis.node.pause.pause_for_failover(redis.node.now_ms + 1000)
    late = connect_listener(redis)
    for action in redis.io.pending_callbacks:
        action()
    redis.node.maint_notifications.poll()
    assert [message[0] for message in read_notifications(late)] == [b"FAILING_OVER"]


def test_aborted_shutdown_is_announced() -> None:
    redis = Harness()
    subscriber = connect_listener(redis)
    redis.node.reply_gate.acknowledged[99] = -1
    redis.run("SHUTDOWN")
    redis.run("SHUTDOWN", "ABORT")
    redis.node.maint_notifications.poll()
    assert [message[0] for message in read_notifications(subscriber)] == [b"FAILING_OVER", b"FAILED_OVER"]


@pytest.mark.parametrize("clustered", [False, True])
def test_request_is_accepted_without_effect_by_default(clustered: bool) -> None:
    redis = Harness(clustered=clustered)
    subscriber = PushClient(redis, 3)
    assert subscriber.run("CLIENT", "MAINT_NOTIFICATIONS", "ON", "moving-endpoint-type", "internal-ip") == "OK"
    redis.node.pause.pause_for_failover(redis.node.now_ms + 1000)
    assert subscriber.read_messages() == [] and not redis.io.pending_callbacks


def test_turning_the_setting_off_still_ends_an_announced_maintenance() -> None:
    """Otherwise the client would keep its relaxed timeouts."""
    redis = Harness()
    subscriber = connect_listener(redis)
    redis.node.pause.pause_for_failover(redis.node.now_ms + 1000)
    redis.run("CONFIG", "SET", "maint-notifications", "no")
    redis.node.pause.pause_for_failover(0)
    redis.node.maint_notifications.poll()
    assert [message[0] for message in read_notifications(subscriber)] == [b"FAILING_OVER", b"FAILED_OVER"]


def test_clients_that_opted_out_are_not_notified() -> None:
    redis = Harness()
    off, reset, back = connect_listener(redis), connect_listener(redis), connect_listener(redis)
    off.run("CLIENT", "MAINT_NOTIFICATIONS", "OFF")
    reset.run("RESET")
    back.run("HELLO", 2)
    redis.node.pause.pause_for_failover(redis.node.now_ms + 1000)
    assert off.read_messages() == reset.read_messages() == back.read_messages() == []
    redis.node.remove_client(back.client)
    assert not redis.node.maint_notifications.clients


@pytest.mark.parametrize(
    ("options", "error"),
    [
        ("", "ERR wrong number of arguments for 'client|maint_notifications' command"),
        ("MAYBE", "ERR syntax error"),
        ("ON moving-endpoint-type", "ERR syntax error"),
        ("ON other internal-ip", "ERR syntax error"),
        (
            "ON moving-endpoint-type ipv4",
            "ERR moving-endpoint-type must be one of internal-ip, internal-fqdn, external-ip, external-fqdn, none",
        ),
        ("ON", "ERR Maintenance notifications are push messages, which need RESP3: send HELLO 3 first"),
    ],
)
def test_errors_say_what_to_do(options: str, error: str) -> None:
    assert Harness().error("CLIENT", "MAINT_NOTIFICATIONS", *options.split()) == error
