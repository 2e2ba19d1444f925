"""A repeated heartbeat needs no full decoding or encoding, and everything else does."""

from itertools import product

from msgspec.structs import replace

from hashslot.gossip.codec import LinkDecoder, LinkEncoder, decode, encode
from hashslot.gossip.messages import BusHeader, Extensions, MessageFlag, MessageType, NodeFlag, Ping

HEADER = BusHeader("a" * 40, 7000, 17000, NodeFlag.PRIMARY, offset=5)
FRAME = encode(Ping(MessageType.PING, HEADER, extensions=Extensions("host")))


def test_only_one_whole_repetition_is_recognized():
    decoder = LinkDecoder()
    assert decoder.recognize(FRAME) is None
    assert decoder.decode(FRAME) is decoder.recognize(FRAME)
    assert decoder.recognize(FRAME * 2) is decoder.recognize(FRAME[:-1]) is None


def test_only_the_offset_may_differ():
    decoder, offsets = LinkDecoder(), set()
    decoder.decode(FRAME)
    for index, byte in enumerate(FRAME):
        changed = FRAME[:index] + bytes([byte ^ 128]) + FRAME[index + 1 :]
        if (ping := decoder.recognize(changed)) is not None:
            assert ping == decode(changed)
            offsets.add(ping.header.offset)
    assert offsets == {5 ^ 128 << 8 * index for index in range(8)}


def test_announced_durable_offset_may_differ_too():
    header = replace(HEADER, message_flags=MessageFlag.HASHSLOT, durable_offset=3)
    decoder = LinkDecoder()
    decoder.decode(encode(Ping(MessageType.PING, header)))
    for offset, durable_offset in ((6, 3), (6, 5), (2**63, 2**62), (7, 0)):
        ping = Ping(MessageType.PING, replace(header, offset=offset, durable_offset=durable_offset))
        assert decoder.recognize(encode(ping)) == ping


def test_link_encoder_gives_the_same_frames_as_a_full_encoding():
    headers = [replace(HEADER, offset=offset) for offset in (0, 5, 2**63)] + [replace(HEADER, config_epoch=1)]
    headers += [replace(HEADER, durable_offset=offset) for offset in (3, 2**62)]
    kinds, extensions = (MessageType.PING, MessageType.PONG), (Extensions(), Extensions("host"))
    pings = [Ping(kind, header, (), each) for kind, header, each in product(kinds, headers, extensions)]
    encoder = LinkEncoder()
    for pair in product(pings, pings):
        assert [encoder.encode(ping) for ping in pair] == [encode(ping) for ping in pair]
