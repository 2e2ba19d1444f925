"""Encode and decode cluster bus messages. Only this module, `extensions.py` and `fields.py` know the wire format.

The bus port accepts bytes from anything that connects. So every length is checked before it is used, every string is
validated before it can reach nodes.conf, and any input yields either a message or a `CodecError`.

The format is Redis's, version 1 (`cluster_legacy.h` in Redis and Valkey).
"""

from collections.abc import Callable, Iterable
from struct import Struct
from struct import error as StructError

from msgspec.structs import replace

from hashslot.gossip.extensions import MAX_EXTENSIONS, decode_extensions, encode_extensions
from hashslot.gossip.fields import CodecError, decode_id, decode_ip, encode_id, encode_ip, expect_length
from hashslot.gossip.ids import ID_LENGTH
from hashslot.gossip.messages import (
    NO_EXTENSIONS,
    PUBLISH_TYPES,
    SLOT_BITMAP_BYTES,
    BusHeader,
    ChannelMessage,
    Fail,
    FailoverAuthAck,
    FailoverAuthRequest,
    GossipEntry,
    LightPublish,
    Message,
    MessageFlag,
    MessageType,
    MfStart,
    ModuleMessage,
    Ping,
    Publish,
    Update,
    is_repeated_ping,
    message_flags,
    node_flags,
)

SIGNATURE = b"RCmb"
VERSION = 1
LIGHT_TYPE_FLAG = 0x8000
"""Set in the type field of messages that have the 16-byte light header."""

HEADER_BYTES = 2256
LIGHT_HEADER_BYTES = 16
GOSSIP_ENTRY_BYTES = 104
MAX_PING_BYTES = HEADER_BYTES + 0xFFFF * GOSSIP_ENTRY_BYTES + MAX_EXTENSIONS * 64
MAX_FRAME_BYTES = 512 * 1024 * 1024 + 1024 * 1024
"""The largest frame accepted: a PUBLISH whose payload has the default `proto-max-bulk-len`."""

_HEADER = Struct(">4sIHHHHQQQ40s2048s40s46sH10xQIIIHHHBB2x")
"""hashslot's four additional numbers are at the end of the 30 reserved bytes."""
_MAX_ADDITIONAL_NUMBER = 2**32 - 1
_LIGHT_HEADER = Struct(">4sIH2xH2x")
_LENGTH = Struct(">4sI")
_TYPE = Struct(">12xH")
_GOSSIP = Struct(">40sII46sHHHH2x")
_UPDATE = Struct(">Q40s2048s")
_PUBLISH = Struct(">II")
_LIGHT_PUBLISH = Struct(">4sIH2xH2xII")
_MODULE = Struct(">QIB")

_OFFSET = Struct(">Q")
_OFFSET_START, _OFFSET_END = 32, 40
"""The position of the replication offset in the header."""
_DURABLE_START, _DURABLE_END = 2226, 2234
"""That of the durable offset."""
_NO_ID = bytes(ID_LENGTH)
_LIGHT_KINDS = tuple(int(kind) | LIGHT_TYPE_FLAG for kind in PUBLISH_TYPES)
_SHARDED_TYPE_BYTE = bytes([MessageType.PUBLISHSHARD])
_BULK_TYPES = frozenset((*PUBLISH_TYPES, MessageType.MODULE))
_PING_TYPES = {int(kind): kind for kind in (MessageType.PING, MessageType.PONG, MessageType.MEET)}
_HAS_EXTENSIONS = int(MessageFlag.EXTENSIONS)
_IS_HASHSLOT = int(MessageFlag.HASHSLOT)


def frame_length(buffer: bytes | bytearray | memoryview, limit: int = MAX_FRAME_BYTES) -> int | None:
    """Return the length in bytes of the frame at the start of `buffer`, or None if fewer than 8 bytes have arrived.

    With 14 bytes or more, the length is also checked against the message type, so call this again once that many have
    arrived. `limit` is the largest length accepted; pass a smaller one for unknown peers.

    Raises: CodecError as soon as the signature is wrong or the length is out of bounds.
    """
    available = len(buffer)
    if available < _LENGTH.size:
        if not SIGNATURE.startswith(bytes(buffer[:4])):
            raise CodecError("wrong signature")
        return None
    signature, length = _LENGTH.unpack_from(buffer)
    if signature != SIGNATURE:
        raise CodecError("wrong signature")
    if length < LIGHT_HEADER_BYTES:
        raise CodecError(f"total length {length} is shorter than any header")
    if length > limit:
        raise CodecError(f"total length {length} is above the limit of {limit}")
    if available >= _TYPE.size:
        (kind,) = _TYPE.unpack_from(buffer)
        if not kind & LIGHT_TYPE_FLAG and length < HEADER_BYTES:
            raise CodecError(f"total length {length} is shorter than the header")
        if (kind & ~LIGHT_TYPE_FLAG) not in _BULK_TYPES and length > MAX_PING_BYTES:
            raise CodecError(f"total length {length} is too long for message type {kind}")
    return int(length)


def decode(frame: bytes) -> Message:
    """Decode `frame`, which must hold exactly one message.

    Raises: CodecError (and never anything else) if the signature, version, type, a length, an ID or an address is
        invalid.
    """
    size = len(frame)
    if size < LIGHT_HEADER_BYTES:
        raise CodecError("shorter than any header")
    signature, length, version, kind = _LIGHT_HEADER.unpack_from(frame)
    if signature != SIGNATURE:
        raise CodecError("wrong signature")
    if length != size:
        raise CodecError(f"total length {length} in a frame of {size} bytes")
    if version != VERSION:
        raise CodecError(f"bus version {version} instead of {VERSION}")
    if kind & LIGHT_TYPE_FLAG:
        return _decode_light(frame, kind & ~LIGHT_TYPE_FLAG)
    decode_body = _BODY_DECODERS.get(kind)
    if decode_body is None:
        raise CodecError(f"unknown message type {kind}")
    if size < HEADER_BYTES:
        raise CodecError(f"{size} bytes are shorter than the header")
    (
        _,
        _,
        _,
        port,
        _,
        count,
        current_epoch,
        config_epoch,
        offset,
        sender,
        slots,
        primary,
        ip,
        extensions,
        durable_offset,
        timeout_ms,
        honoured_lease_ms,
        voter_list_number,
        secondary_port,
        bus_port,
        flags,
        state,
        flag_bits,
    ) = _HEADER.unpack_from(frame)
    if not flag_bits & _IS_HASHSLOT:
        durable_offset = timeout_ms = honoured_lease_ms = voter_list_number = 0
    header = BusHeader(
        decode_id(sender),
        port,
        bus_port,
        node_flags(flags),
        current_epoch,
        config_epoch,
        offset,
        slots,
        None if primary == _NO_ID else decode_id(primary),
        decode_ip(ip),
        secondary_port,
        state == 0,
        message_flags(flag_bits),
        timeout_ms,
        honoured_lease_ms,
        voter_list_number,
        durable_offset,
    )
    return decode_body(header, frame, kind, count, extensions)


def _replace_offsets(frame: bytes, offset: int, durable_offset: int) -> bytes:
    """Return `frame` with these two offsets in its header."""
    between = frame[_OFFSET_END:_DURABLE_START]
    return b"".join(
        (frame[:_OFFSET_START], _OFFSET.pack(offset), between, _OFFSET.pack(durable_offset), frame[_DURABLE_END:])
    )


class LinkDecoder:
    """Decodes the frames of one link, and recognizes a repetition of its last ping without gossip."""

    __slots__ = ("_frame", "_ping")

    def __init__(self) -> None:
        """Create the decoder for one bus link. It caches a ping in order to recognize repeats, and has none yet."""
        self._frame = b""
        self._ping: Ping | None = None

    def decode(self, frame: bytes) -> Message:
        """Decode `frame`. If it is a short ping without gossip, remember it for `recognize`.

        Raises: CodecError if the frame is invalid.
        """
        message = decode(frame)
        if isinstance(message, Ping) and not message.gossip and len(frame) < 2 * HEADER_BYTES:
            self._frame, self._ping = frame, message
        return message

    def recognize(self, data: bytes) -> Ping | None:
        """Return the ping in `data` without a full decode if it repeats the remembered ping, and otherwise None.

        A repetition may differ only in its replication offsets.
        """
        known, ping = self._frame, self._ping
        if ping is None or len(data) != len(known):
            return None
        if data != known:
            (offset,) = _OFFSET.unpack_from(data, _OFFSET_START)
            (durable_offset,) = _OFFSET.unpack_from(data, _DURABLE_START) if ping.header.durable_offset else (0,)
            if data != _replace_offsets(known, offset, durable_offset):
                return None
            header = replace(ping.header, offset=offset, durable_offset=durable_offset)
            self._frame, self._ping = data, replace(ping, header=header)
        return self._ping


class LinkEncoder:
    """Encodes the heartbeats of one link, which usually differ at most in their replication offsets."""

    __slots__ = ("_frame", "_ping")

    def __init__(self) -> None:
        """Create the encoder for one bus link. It caches the last ping that it has encoded, and has none yet."""
        self._frame = b""
        self._ping: Ping | None = None

    def encode(self, ping: Ping) -> bytes:
        """Encode `ping`, reusing the previous frame if at most the replication offsets have changed."""
        if ping is self._ping:
            return self._frame
        if self._ping is not None and is_repeated_ping(ping, self._ping):
            frame = _replace_offsets(self._frame, ping.header.offset, ping.header.durable_offset)
        else:
            frame = encode(ping)
        self._frame, self._ping = frame, ping
        return frame


def _decode_ping(header: BusHeader, frame: bytes, kind: int, count: int, extensions: int) -> Message:
    """Return the PING, PONG or MEET message (according to `kind`) in `frame`, whose `header` is already parsed.

    The body has `count` gossip entries, followed by as many extensions as `extensions` says.
    """
    gossip_end = HEADER_BYTES + count * GOSSIP_ENTRY_BYTES
    if gossip_end > len(frame):
        raise CodecError(f"{count} gossip entries do not fit into {len(frame)} bytes")
    gossip = tuple(
        [
            GossipEntry(decode_id(node), ping_s, pong_s, decode_ip(ip), port, bus_port, node_flags(flags), secondary)
            for node, ping_s, pong_s, ip, port, bus_port, flags, secondary in _GOSSIP.iter_unpack(
                memoryview(frame)[HEADER_BYTES:gossip_end]
            )
        ]
    )
    # Without the flag, the extension count may be garbage. Redis ignores it in that case too.
    if int(header.message_flags) & _HAS_EXTENSIONS and extensions:
        return Ping(_PING_TYPES[kind], header, gossip, decode_extensions(frame[gossip_end:], extensions))
    expect_length(frame, gossip_end)
    return Ping(_PING_TYPES[kind], header, gossip)


def _decode_fail(header: BusHeader, frame: bytes, kind: int, count: int, extensions: int) -> Message:
    """Decode a FAIL message, whose body in `frame` is the failed node's ID.

    `kind`, `count` and `extensions` are unused: all `_BODY_DECODERS` share one signature.
    """
    expect_length(frame, HEADER_BYTES + ID_LENGTH)
    return Fail(header, decode_id(frame[HEADER_BYTES:]))


def _decode_publish(header: BusHeader, frame: bytes, kind: int, count: int, extensions: int) -> Message:
    """Decode a PUBLISH or PUBLISHSHARD `frame` (according to `kind`) whose regular bus `header` is already parsed."""
    channel, message = _decode_publish_payload(frame, HEADER_BYTES)
    return Publish(header, channel, message, kind == MessageType.PUBLISHSHARD)


def _decode_auth_request(header: BusHeader, frame: bytes, kind: int, count: int, extensions: int) -> Message:
    """Return the FAILOVER_AUTH_REQUEST message with `header`, after checking that `frame` has no body.

    `kind`, `count` and `extensions` are unused.
    """
    expect_length(frame, HEADER_BYTES)
    return FailoverAuthRequest(header)


def _decode_auth_ack(header: BusHeader, frame: bytes, kind: int, count: int, extensions: int) -> Message:
    """Return the FAILOVER_AUTH_ACK message with `header`, after checking that `frame` has no body.

    `kind`, `count` and `extensions` are unused.
    """
    expect_length(frame, HEADER_BYTES)
    return FailoverAuthAck(header)


def _decode_mfstart(header: BusHeader, frame: bytes, kind: int, count: int, extensions: int) -> Message:
    """Return the MFSTART (manual failover start) message with `header`, after checking that `frame` has no body.

    `kind`, `count` and `extensions` are unused.
    """
    expect_length(frame, HEADER_BYTES)
    return MfStart(header)


def _decode_update(header: BusHeader, frame: bytes, kind: int, count: int, extensions: int) -> Message:
    """Return the UPDATE message in `frame`: the parsed `header`, plus a config epoch, a node ID and a slot bitmap.

    `kind`, `count` and `extensions` are unused.
    """
    expect_length(frame, HEADER_BYTES + _UPDATE.size)
    config_epoch, node, slots = _UPDATE.unpack_from(frame, HEADER_BYTES)
    return Update(header, config_epoch, decode_id(node), slots)


def _decode_module(header: BusHeader, frame: bytes, kind: int, count: int, extensions: int) -> Message:
    """Return the MODULE message in `frame`, with the parsed `header` and the payload as raw bytes.

    `kind`, `count` and `extensions` are unused.
    """
    payload_at = HEADER_BYTES + _MODULE.size
    if len(frame) < payload_at:
        raise CodecError("a module message without its length")
    module_id, length, module_kind = _MODULE.unpack_from(frame, HEADER_BYTES)
    expect_length(frame, payload_at + length)
    return ModuleMessage(header, module_id, module_kind, frame[payload_at:])


def _decode_light(frame: bytes, kind: int) -> Message:
    """Decode a pub/sub `frame` that has Valkey's short 16-byte header instead of the regular bus header.

    Raises: CodecError unless its type `kind` is PUBLISH or PUBLISHSHARD and its lengths are valid.
    """
    if kind not in PUBLISH_TYPES:
        raise CodecError(f"message type {kind} with a light header")
    channel, message = _decode_publish_payload(frame, LIGHT_HEADER_BYTES)
    return LightPublish(channel, message, kind == MessageType.PUBLISHSHARD)


def _decode_publish_payload(frame: bytes, offset: int) -> tuple[bytes, bytes]:
    """Return the channel and the message of the publish body that starts at `offset` in `frame`."""
    bulk_at = offset + _PUBLISH.size
    if len(frame) < bulk_at:
        raise CodecError("a published message without its lengths")
    channel_length, message_length = _PUBLISH.unpack_from(frame, offset)
    expect_length(frame, bulk_at + channel_length + message_length)
    message_at = bulk_at + channel_length
    return frame[bulk_at:message_at], frame[message_at:]


_BODY_DECODERS: dict[int, Callable[[BusHeader, bytes, int, int, int], Message]] = {
    MessageType.PING: _decode_ping,
    MessageType.PONG: _decode_ping,
    MessageType.MEET: _decode_ping,
    MessageType.FAIL: _decode_fail,
    MessageType.PUBLISH: _decode_publish,
    MessageType.FAILOVER_AUTH_REQUEST: _decode_auth_request,
    MessageType.FAILOVER_AUTH_ACK: _decode_auth_ack,
    MessageType.UPDATE: _decode_update,
    MessageType.MFSTART: _decode_mfstart,
    MessageType.MODULE: _decode_module,
    MessageType.PUBLISHSHARD: _decode_publish,
}


def encode(message: Message) -> bytes:
    """Encode `message` as one frame.

    A ping with extensions always gets the EXTENSIONS flag, even if its `message_flags` lack it.

    Raises: CodecError if a number is too large, an ID or name is invalid, or a bitmap has the wrong length.
    """
    try:
        if isinstance(message, Ping):
            return _encode_ping(message)
        return _encode_non_ping(message)
    except StructError as error:
        raise CodecError(f"a field does not fit: {error}") from None


def _encode_ping(message: Ping) -> bytes:
    """Encode a PING, PONG or MEET with its gossip entries and extensions."""
    if message.type > MessageType.MEET:
        raise CodecError(f"a ping of type {message.type}")
    pack = _GOSSIP.pack
    entries = [
        pack(
            encode_id(entry.node),
            entry.ping_sent_s,
            entry.pong_received_s,
            encode_ip(entry.ip),
            entry.port,
            entry.bus_port,
            entry.flags,
            entry.secondary_port,
        )
        for entry in message.gossip
    ]
    extensions, count = (b"", 0) if message.extensions is NO_EXTENSIONS else encode_extensions(message.extensions)
    entries.append(extensions)
    return _encode_with_header(message.header, message.type, b"".join(entries), len(message.gossip), count)


def _encode_non_ping(message: Message) -> bytes:
    """Encode any message other than PING, PONG and MEET."""
    if isinstance(message, LightPublish):
        return encode_light_messages([(message.channel, message.message)], message.sharded)
    if isinstance(message, Publish):
        kind = MessageType.PUBLISHSHARD if message.sharded else MessageType.PUBLISH
        lengths = _PUBLISH.pack(len(message.channel), len(message.message))
        return _encode_with_header(message.header, kind, lengths + message.channel + message.message)
    if isinstance(message, Fail):
        return _encode_with_header(message.header, MessageType.FAIL, encode_id(message.node))
    if isinstance(message, FailoverAuthRequest):
        return _encode_with_header(message.header, MessageType.FAILOVER_AUTH_REQUEST, b"")
    if isinstance(message, FailoverAuthAck):
        return _encode_with_header(message.header, MessageType.FAILOVER_AUTH_ACK, b"")
    if isinstance(message, MfStart):
        return _encode_with_header(message.header, MessageType.MFSTART, b"")
    if isinstance(message, Update):
        _check_slot_bitmap(message.slots)
        body = _UPDATE.pack(message.config_epoch, encode_id(message.node), message.slots)
        return _encode_with_header(message.header, MessageType.UPDATE, body)
    if isinstance(message, ModuleMessage):
        body = _MODULE.pack(message.module_id, len(message.payload), message.kind) + message.payload
        return _encode_with_header(message.header, MessageType.MODULE, body)
    raise CodecError(f"{type(message).__name__} is not a bus message")


def encode_light_messages(messages: Iterable[ChannelMessage], sharded: bool) -> bytes:
    """Encode one PUBLISH, or PUBLISHSHARD if `sharded`, for each of `messages`, with Valkey's 16-byte header.

    That header omits the sender's state. Raises: struct.error if a length does not fit.
    """
    pack, kind, parts = _LIGHT_PUBLISH.pack, _LIGHT_KINDS[sharded], list[bytes]()
    for channel, message in messages:
        size = _LIGHT_PUBLISH.size + len(channel) + len(message)
        parts += pack(SIGNATURE, size, VERSION, kind, len(channel), len(message)), channel, message
    return b"".join(parts)


def decode_light_messages(data: bytes) -> tuple[list[ChannelMessage], bool, int]:
    """Decode the run of pub/sub frames with Valkey's light header at the start of `data`.

    Returns (the messages, whether they are sharded, the number of bytes consumed). Decoding stops at the first frame that
    is incomplete, invalid or of another type. The caller must pass that frame to `decode`.
    """
    unpack, messages, start = _LIGHT_PUBLISH.unpack_from, [], 0
    sharded = data[13:14] == _SHARDED_TYPE_BYTE
    expected, last_start = _LIGHT_KINDS[sharded], len(data) - _LIGHT_PUBLISH.size
    while start <= last_start:
        signature, size, version, kind, channel_size, message_size = unpack(data, start)
        message_at = start + _LIGHT_PUBLISH.size + channel_size
        end = message_at + message_size
        if kind != expected or signature != SIGNATURE or version != VERSION or end != start + size or end > len(data):
            break
        messages.append((data[message_at - channel_size : message_at], data[message_at:end]))
        start = end
    return messages, sharded, start


def _check_slot_bitmap(slots: bytes) -> None:
    """Raise CodecError unless the bitmap `slots` has exactly 2048 bytes."""
    if len(slots) != SLOT_BITMAP_BYTES:
        raise CodecError(f"a slot bitmap of {len(slots)} bytes")


def _encode_with_header(header: BusHeader, kind: MessageType, body: bytes, count: int = 0, extensions: int = 0) -> bytes:
    """Return a bus frame of type `kind`: the encoded `header`, then `body`.

    For a ping, `count` is the number of gossip entries in `body`, and `extensions` the number of extensions.
    """
    _check_slot_bitmap(header.slots)
    flag_bits = int(header.message_flags)
    if extensions:
        flag_bits |= _HAS_EXTENSIONS
    return (
        _HEADER.pack(
            SIGNATURE,
            HEADER_BYTES + len(body),
            VERSION,
            header.port,
            kind,
            count,
            header.current_epoch,
            header.config_epoch,
            header.offset,
            encode_id(header.sender),
            header.slots,
            _NO_ID if header.primary is None else encode_id(header.primary),
            encode_ip(header.ip),
            extensions,
            header.durable_offset,
            min(header.timeout_ms, _MAX_ADDITIONAL_NUMBER),
            min(header.honoured_lease_ms, _MAX_ADDITIONAL_NUMBER),
            min(header.voter_list_number, _MAX_ADDITIONAL_NUMBER),
            header.secondary_port,
            header.bus_port,
            header.flags,
            0 if header.cluster_ok else 1,
            flag_bits,
        )
        + body
    )
