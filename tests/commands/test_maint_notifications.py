"""CLIENT MAINT_NOTIFICATIONS: what clients are told of slots, and of a server's place, before and after they move."""

from __future__ import annotations

from typing import Any

import hiredis
import pytest
from redis._parsers.base import MSG_TYPE_TO_MAINT_NOTIFICATION_PARSER_MAPPING
from redis.maint_notifications import NodeMovingNotification, OSSNodeMigratedNotification

from hashslot.cluster.slotmap import bits_of
from hashslot.gossip.ids import Address, NodeId
from hashslot.gossip.members import PRIMARY, Member
from hashslot.node.clients.moving_slots import GATHER_MS, SETTLE_MS, Leaving, Moved, MovingSlots
from tests.commands.harness import Harness, lone_cluster
from tests.commands.test_pubsub import Ear
from tests.oracle.replies import Tree

A, B, C = (NodeId(letter * 40) for letter in "abc")


def listener(redis: Harness, *options: str) -> Ear:
    """A client that wants to hear."""
    ear = Ear(redis, 3)
    assert ear.run("CLIENT", "MAINT_NOTIFICATIONS", "ON", *options) == "OK"
    return ear


def _plain(value: Any) -> Any:
    """A message as lists, bytes and None."""
    if isinstance(value, Tree):
        return None if value.kind == "_" else _plain(value.value)
    return [_plain(item) for item in value] if isinstance(value, list) else value


def heard(ear: Ear) -> list[list[Any]]:
    """Messages without their numbers, which have to grow."""
    messages: Any = [_plain(message) for message in ear.heard()]
    numbers = [int(message[1]) for message in messages]
    assert numbers == sorted(set(numbers))
    return [[message[0], *message[2:]] for message in messages]


# When ------------------------------------------------------------------------------------------------------------------


def test_a_move_is_told_before_and_after() -> None:
    slots = MovingSlots({A: 0b1111, B: 0})
    assert slots.look({A: 0b1111, B: 0}, 0, [A], 0) == []
    assert slots.look({A: 0b1111, B: 0}, 0b11, [A], 5) == [Leaving(0b11)]
    assert slots.look({A: 0b1111, B: 0}, 0b111, [A], 6) == []
    assert slots.look({A: 0b1000, B: 0b111}, 0, [A], 7) == []
    assert slots.look({A: 0b1000, B: 0b111}, 0, [A], 7 + SETTLE_MS) == [Moved(((A, B, 0b111),))]


def test_many_moves_are_told_once_a_second() -> None:
    """Four slots leave one after the other, as by `redis-cli --cluster reshard`."""
    slots, told = MovingSlots({A: 0b1111, C: 0b10000}), []
    for now_ms in range(0, 2000, 10):
        left = 0b1111 >> min(now_ms // 100, 4) << min(now_ms // 100, 4)
        told += [(now_ms, one) for one in slots.look({A: left, C: 0b11111 & ~left}, left & -left, [A], now_ms)]
    assert told == [
        (0, Leaving(1)), (300, Moved(((A, C, 1),))), (300, Leaving(0b1110)), (1300, Moved(((A, C, 0b1110),))),
    ]  # fmt: skip


def test_slots_that_stay_or_come_back() -> None:
    slots = MovingSlots({A: 0b11})
    assert slots.look({A: 0b11}, 1, [A], 0) == [Leaving(1)]
    assert slots.look({A: 0b11}, 0, [A], 1) == [Moved(())]
    assert slots.look({A: 0b10, B: 1}, 0, [A], 2) == [Leaving(1)]
    assert slots.look({A: 0b11}, 0, [A], 3) == []
    assert slots.look({A: 0b11}, 0, [A], GATHER_MS + 1) == [Moved(())]


def test_moves_between_others_concern_nobody_here() -> None:
    slots = MovingSlots({A: 1, B: 2})
    assert slots.look({A: 1, C: 2}, 0, [A], 0) == slots.look({A: 1, C: 2}, 0, [A], SETTLE_MS) == []
    assert slots.look({A: 1, B: 2}, 0, [A, C], 300) == [Leaving(2)]
    assert slots.look({A: 1, B: 2}, 0, [A, C], 300 + SETTLE_MS) == [Moved(((C, B, 2),))]


# In a cluster ----------------------------------------------------------------------------------------------------------


def neighbour(redis: Harness) -> Member:
    """Another primary of the cluster."""
    cluster = redis.node.cluster
    assert cluster is not None
    member = Member(B, Address("127.0.0.2", 7001, 17001), PRIMARY, redis.node.now_ms)
    cluster.gossip.members.add(member)
    return member


def test_clients_hear_of_slots_with_the_addresses_that_they_know() -> None:
    redis = Harness(cluster=lone_cluster())
    cluster = redis.node.cluster
    assert cluster is not None
    other, ears = neighbour(redis), [listener(redis), listener(redis, "moving-endpoint-type", "internal-ip")]
    silent = Ear(redis, 3)
    redis.run("CLUSTER", "SETSLOT", 5, "MIGRATING", B)
    redis.run("CLUSTER", "SETSLOT", 6, "MIGRATING", B)
    redis.node.slots_changed()
    cluster.assign(bits_of((5, 6, 9)), other)
    redis.node.slots_changed()
    redis.advance(SETTLE_MS)
    redis.node.notices.look()
    for ear in ears:
        assert heard(ear) == [
            [b"SMIGRATING", b"5-6"], [b"SMIGRATED", [[b"127.0.0.1:7000", b"127.0.0.2:7001", b"5-6,9"]]],
        ]  # fmt: skip
    assert silent.heard() == []


def test_who_comes_late_hears_what_has_begun() -> None:
    redis = Harness(cluster=lone_cluster())
    neighbour(redis)
    first = listener(redis)
    redis.node.pause_for_failover(redis.node.now_ms + 1000)
    late = listener(redis)
    for action in redis.io.soon:
        action()
    assert heard(first) == heard(late) == [[b"SMIGRATING", b"0-16383"]]
    redis.node.pause_for_failover(0)
    redis.node.notices.look()
    assert heard(first) == heard(late) == [[b"SMIGRATED", []]]


# Without one -----------------------------------------------------------------------------------------------------------


def test_a_failover_by_command_sends_clients_to_the_new_primary() -> None:
    redis = Harness()
    shards = b'["%b"]' % redis.node.replication.id.encode()
    named = listener(redis, "MOVING-ENDPOINT-TYPE", "External-FQDN")
    unnamed = listener(redis, "moving-endpoint-type", "none")
    redis.node.pause_for_failover(redis.node.now_ms + 1000)
    redis.node.replication.follow("127.0.0.3", 6380)
    redis.node.pause_for_failover(0)
    redis.node.notices.look()
    told = [[b"FAILING_OVER", b"1", shards], [b"FAILED_OVER", shards]]
    assert heard(named) == [*told, [b"MOVING", b"30", b"127.0.0.3:6380"]]
    assert heard(unnamed) == [*told, [b"MOVING", b"30", b""]]


def test_data_that_gives_way_to_a_new_primarys() -> None:
    redis = Harness()
    ear = listener(redis)
    redis.node.replication.follow("127.0.0.3", 6380)
    following = redis.node.replication.following
    assert following is not None
    shards = b'["%b"]' % redis.node.replication.id.encode()
    for state in ("sync", "connected"):
        following.state = state
        redis.node.notices.look()
    assert heard(ear) == [[b"MIGRATING", b"1", shards], [b"MIGRATED", shards]]


def test_redis_py_understands_each_message() -> None:
    """Its own functions read them, as from a connection."""
    alone, clustered = Harness(), Harness(cluster=lone_cluster())
    other, told = neighbour(clustered), []
    ears = [listener(alone, "moving-endpoint-type", "internal-ip"), listener(clustered)]
    for redis in (alone, clustered):
        redis.node.pause_for_failover(redis.node.now_ms + 1000)
    alone.node.replication.follow("127.0.0.3", 6380)
    assert alone.node.replication.following is not None and clustered.node.cluster is not None
    clustered.node.cluster.assign(0b111, other)
    for state in ("sync", "connected"):
        alone.node.replication.following.state = state
        for redis in (alone, clustered):
            redis.node.pause_for_failover(0)
            redis.node.notices.look()
            redis.advance(SETTLE_MS)
            redis.node.notices.look()
    for ear in ears:
        reader = hiredis.Reader()
        reader.feed(b"".join(ear.sent))
        while (message := reader.gets()) is not False:
            name = message[0].decode()
            kind, read = MSG_TYPE_TO_MAINT_NOTIFICATION_PARSER_MAPPING[name]
            started = name in ("MIGRATING", "MIGRATED", "FAILING_OVER", "FAILED_OVER")
            told.append(read(message, kind) if started else read(message))
            assert type(told[-1]) is kind and hash(told[-1]) and told[-1].id > 0
    assert {type(one) for one in told} == {kind for kind, _ in MSG_TYPE_TO_MAINT_NOTIFICATION_PARSER_MAPPING.values()}
    (moving,) = [one for one in told if isinstance(one, NodeMovingNotification)]
    assert (moving.new_node_host, moving.new_node_port) == ("127.0.0.3", 6380)
    (moved,) = [one for one in told if isinstance(one, OSSNodeMigratedNotification) and one.nodes_to_slots_mapping]
    assert moved.nodes_to_slots_mapping == {"127.0.0.1:7000": [{"127.0.0.2:7001": "0-2"}]}


def test_who_comes_first_hears_what_goes_on_by_now() -> None:
    redis = Harness()
    gone = listener(redis)
    redis.node.pause_for_failover(redis.node.now_ms + 1000)
    redis.node.forget_client(gone.client)
    redis.node.pause_for_failover(0)
    assert not redis.io.soon
    early = listener(redis)
    redis.node.notices.look()
    assert early.heard() == [] and not redis.io.soon
    early.run("RESET")
    redis.node.pause_for_failover(redis.node.now_ms + 1000)
    late = listener(redis)
    for action in redis.io.soon:
        action()
    redis.node.notices.look()
    assert [message[0] for message in heard(late)] == [b"FAILING_OVER"]


def test_a_shutdown_that_is_called_off() -> None:
    redis = Harness()
    ear = listener(redis)
    redis.node.gate.acknowledged[99] = -1
    redis.run("SHUTDOWN")
    redis.run("SHUTDOWN", "ABORT")
    redis.node.notices.look()
    assert [message[0] for message in heard(ear)] == [b"FAILING_OVER", b"FAILED_OVER"]


def test_nobody_is_told_who_does_not_want_to_be() -> None:
    redis = Harness()
    off, reset, back = listener(redis), listener(redis), listener(redis)
    off.run("CLIENT", "MAINT_NOTIFICATIONS", "OFF")
    reset.run("RESET")
    back.run("HELLO", 2)
    redis.node.pause_for_failover(redis.node.now_ms + 1000)
    assert off.heard() == reset.heard() == back.heard() == []
    redis.node.forget_client(back.client)
    assert not redis.node.notices.clients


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
