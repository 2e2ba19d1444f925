"""Pub/sub over the bus of a mixed cluster of hashslot, valkey-server 9.1 and redis-server 7.0, including replicas.

A plain message reaches the subscribers on every node once, and a sharded message only those in its shard. Shard-channel
subscribers are notified when the slot moves to another shard. The tests run in real time and poll with a deadline.
"""

import contextlib

import pytest
import redis
from redis.crc import key_slot

from tests.support.oracle.replies import RawConnection, parse_reply
from tests.support.processes.polling import until
from tests.support.processes.servers import ServerProcess
from tests.system.interop.mixed_cluster import FOLLOWS, KINDS, SLOTS, MixedCluster, cluster_info, owner_everywhere

pytestmark = pytest.mark.real

SHARDS = {kind: [kind, *(name for name, primary in FOLLOWS.items() if primary == kind)] for kind in KINDS}
HEADER_BYTES = 2256
"""A message with a full header is longer than this."""


@pytest.fixture
def cluster(all_kinds: MixedCluster) -> MixedCluster:
    return all_kinds


class ChannelSubscriber:
    """A connection subscribed to one channel. `received` lists (kind, message) in order, without the confirmation."""

    def __init__(self, node: ServerProcess, word: str, channel: bytes, protocol: int = 2) -> None:
        self._wire = RawConnection(node.port, protocol)
        confirmed = self._wire.call(word.encode(), channel)
        assert confirmed.kind in "*>", confirmed
        assert [item.value for item in confirmed.value] == [word.lower().encode(), channel, b"1"]
        self._wire.socket.setblocking(False)
        self._data = b""
        self.received: list[tuple[str, bytes]] = []

    def poll(self) -> bool:
        """Read and parse whatever has arrived, without blocking."""
        with contextlib.suppress(BlockingIOError):
            while data := self._wire.socket.recv(1 << 16):
                self._data += data
        while (found := parse_reply(self._data)) is not None:
            tree, end = found
            self._data = self._data[end:]
            self.received.append((tree.value[0].value.decode(), tree.value[-1].value))
        return True

    def messages(self) -> list[bytes]:
        """Return the payloads received so far."""
        self.poll()
        return [data for _, data in self.received]

    def close(self) -> None:
        self._wire.close()


def channel_of(shard: str) -> bytes:
    """Return a channel name whose slot belongs to `shard`."""
    first, last = SLOTS[shard]
    return next(b"channel %d" % number for number in range(10_000) if first <= key_slot(b"channel %d" % number) <= last)


@pytest.mark.parametrize("protocol", [2, 3])
@pytest.mark.parametrize("word", ["SUBSCRIBE", "PSUBSCRIBE"])
def test_plain_messages_reach_all_nodes_once(cluster: MixedCluster, word: str, protocol: int) -> None:
    name = b"news*" if word == "PSUBSCRIBE" else b"news"
    listeners = {node: ChannelSubscriber(cluster.nodes[node], word, name, protocol) for node in cluster.nodes}
    texts = [f"{round_}: {name} \0\r\n".encode() for round_ in range(3) for name in cluster.nodes]
    for text in texts:
        publisher = text.split()[1].decode()
        assert cluster.nodes[publisher].client.publish("news", text) == 1  # Subscribers on other nodes are not counted.
    for node, listener in listeners.items():
        until(lambda one=listener: len(one.messages()) >= len(texts), f"received by {node}")
        assert sorted(listener.messages()) == sorted(texts), node
        for publisher in cluster.nodes:
            own = [text for text in texts if text.split()[1].decode() == publisher]
            assert [text for text in listener.messages() if text in own] == own, f"{node} hears {publisher} in order"
        listener.close()


@pytest.mark.parametrize("shard", KINDS)
def test_sharded_messages_stay_in_the_shard(cluster: MixedCluster, shard: str) -> None:
    channel, members = channel_of(shard), SHARDS[shard]
    listeners = {node: ChannelSubscriber(cluster.nodes[node], "SSUBSCRIBE", channel) for node in members}
    plain_listener = ChannelSubscriber(cluster.nodes[shard], "SUBSCRIBE", channel)
    texts = [f"{round_}: {name}".encode() for round_ in range(3) for name in members]
    for text in texts:
        publisher = text.split()[1].decode()
        assert cluster.nodes[publisher].client.execute_command("SPUBLISH", channel, text) == 1
    for node, listener in listeners.items():
        until(lambda one=listener: len(one.messages()) >= len(texts), f"received by {node}")
        assert sorted(listener.messages()) == sorted(texts), node
        listener.close()
    assert plain_listener.messages() == []
    plain_listener.close()
    for node in cluster.nodes.keys() - set(members):
        for request in (("SSUBSCRIBE", channel), ("SPUBLISH", channel, "x"), ("SUNSUBSCRIBE", channel)):
            with pytest.raises(redis.exceptions.MovedError) as moved:
                cluster.nodes[node].client.execute_command(*request)
            assert (moved.value.slot_id, moved.value.port) == (key_slot(channel), cluster.nodes[shard].port)


def test_shard_channels_in_different_slots_are_rejected(cluster: MixedCluster) -> None:
    for node in cluster.nodes.values():
        for word in ("SSUBSCRIBE", "SUNSUBSCRIBE"):
            with pytest.raises(redis.ResponseError, match="Keys in request don't hash to the same slot"):
                node.client.execute_command(word, channel_of("hashslot"), channel_of("valkey"))


@pytest.mark.parametrize(("sender", "receiver"), [("hashslot", "valkey"), ("valkey", "hashslot")])
def test_publish_uses_light_headers_with_valkey(cluster: MixedCluster, sender: str, receiver: str) -> None:
    """Between hashslot and Valkey, a message costs about its own length and not a full header."""
    count = 200
    listener = ChannelSubscriber(cluster.nodes[receiver], "SUBSCRIBE", b"light")
    valkey = cluster.nodes["valkey"].client
    field = f"cluster_stats_pubsub_bytes_{'received' if receiver == 'valkey' else 'sent'}"
    before = int(cluster_info(valkey)[field])
    for number in range(count):
        cluster.nodes[sender].client.publish("light", str(number))
    until(lambda: len(listener.messages()) == count, "received")
    spent = int(cluster_info(valkey)[field]) - before
    listener.close()
    # Valkey sends each message to six nodes, and the two redis-server nodes accept only full headers.
    takes_full = sum(one.partition("-")[0] == "redis" for one in cluster.nodes)
    full = 0 if receiver == "valkey" else count * HEADER_BYTES * takes_full
    assert count * 16 <= spent - full < count * 600, spent


@pytest.mark.parametrize(("giver", "taker"), [("hashslot", "valkey"), ("valkey", "hashslot"), ("redis", "hashslot")])
def test_shard_subscribers_are_notified_when_the_slot_moves(cluster: MixedCluster, giver: str, taker: str) -> None:
    channel = channel_of(giver)
    slot = key_slot(channel)
    listeners = {node: ChannelSubscriber(cluster.nodes[node], "SSUBSCRIBE", channel) for node in SHARDS[giver]}
    for here, there in ((giver, taker), (taker, giver)):
        # Without the first two steps, a claim that crosses the last two on the bus could undo the move.
        cluster.nodes[there].execute("CLUSTER", "SETSLOT", slot, "IMPORTING", cluster.ids[here])
        cluster.nodes[here].execute("CLUSTER", "SETSLOT", slot, "MIGRATING", cluster.ids[there])
        for node in (there, here):
            cluster.nodes[node].client.execute_command("CLUSTER", "SETSLOT", slot, "NODE", cluster.ids[there])
        until(lambda: owner_everywhere(cluster, slot, cluster.nodes[there].port), "owned by the other in all views")  # noqa: B023
    for node, listener in listeners.items():
        until(lambda one=listener: one.poll() and one.received, f"notified by {node}")
        assert listener.received[0][0] == "sunsubscribe", node
        assert cluster.nodes[node].client.execute_command("PUBSUB", "SHARDNUMSUB", channel) == [channel, 0]
        listener.close()
    cluster.until_healthy()
