"""The bus's pub/sub messages have the same frames, deliveries and counters on the fast path as in gossip/codec.py."""

from types import SimpleNamespace

import pytest

from hashslot.gossip.codec import decode_light_messages, encode_light_messages
from hashslot.node.protocol.resp import encode_request
from tests.support.engines.connections import ServedNode, core
from tests.support.engines.socketless import two_node_cluster
from tests.support.fakes.connection_fakes import FakeTransport

MESSAGES = [(b"bar", b"one"), (b"{bar}\0", b""), (b"bar", b"\xff\r\n")]
pytestmark = pytest.mark.parametrize("sharded", [False, True])


class BusNode:
    """A node with two outgoing links, one incoming link and a subscriber."""

    def __init__(self):
        self.served = ServedNode(native=True, cluster=two_node_cluster())
        self.node, self.transports, self.declined = self.served.node, [FakeTransport(), FakeTransport()], bytearray()
        self.reader = core.NativeBus(self.served.service, lambda _: self.transports).create_reader(self.declined.extend)
        self.link = SimpleNamespace(member=SimpleNamespace(flags=0), last_received_ms=None)
        self.subscriber = self.served.connect()
        self.subscriber.execute("SUBSCRIBE bar", "PSUBSCRIBE *", "SSUBSCRIBE bar")

    def take_deliveries(self):
        self.served.run_pending()
        return self.subscriber.take()

    def read_counters(self):
        return [line for line in self.served.connect().execute("CLUSTER INFO").splitlines() if b"cluster_stats" in line]


def test_sent_frames_and_counters_equal_those_of_python(sharded):
    native, reference, messages = BusNode(), BusNode(), [*MESSAGES, (b"bar", b"x" * 70_000)]
    name, frames = b"SPUBLISH" if sharded else b"PUBLISH", encode_light_messages(messages, sharded)
    native.served.connect().send(b"".join(encode_request([name, *message]) for message in messages))
    assert [b"".join(transport.writes) for transport in native.transports] == [frames] * 2
    assert native.read_counters() != reference.read_counters()
    reference.node.cluster.outbox.count_published(2 * len(messages), 2 * len(frames), sharded)
    assert native.read_counters() == reference.read_counters()


def test_split_and_malformed_frames_are_left_to_python_after_the_valid_ones(sharded):
    native, reference = BusNode(), BusNode()
    frames = encode_light_messages(MESSAGES, sharded) + encode_light_messages(MESSAGES[:1], not sharded)
    truncated = [frames[:size] for size in range(1, len(frames) + 1)]
    damaged = [frames[:at] + bytes([byte ^ bits]) + frames[at + 1 :] for at, byte in enumerate(frames) for bits in (1, 255)]
    for data in truncated + damaged:
        native.declined.clear()
        native.reader.allow(native.link)
        native.reader(data)
        taken = len(data) - len(native.declined)
        messages, _, size = decode_light_messages(data if data in truncated else data[:taken])
        assert native.declined == data[size:]
        for message in messages:
            reference.node.deliver_message(*message, sharded)
        reference.node.cluster.outbox.count_published(len(messages), size, sharded, received=True)
        assert native.take_deliveries() == reference.take_deliveries()
    assert native.read_counters() == reference.read_counters() and native.link.last_received_ms is not None


@pytest.mark.parametrize("cause", ["split frame", "member", "flags", "packet filter"])
def test_reader_stops_delivering_when_python_must_see_the_input(sharded, cause):
    native, frames = BusNode(), encode_light_messages(MESSAGES, sharded)
    native.reader.allow(native.link)
    for _ in range(2):
        native.reader(frames)
        assert b"one" in native.take_deliveries()
    if cause == "split frame":
        native.reader(frames[:25])
    elif cause == "member":
        native.link.member = None
    elif cause == "flags":
        native.link.member.flags = 1
    else:
        native.node.debug.drop_packet_filter = 4
    native.reader(frames)
    assert native.declined.endswith(frames) and not native.take_deliveries()
