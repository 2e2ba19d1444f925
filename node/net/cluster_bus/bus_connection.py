"""One connection of the cluster bus: splits its input into frames, and decodes them for `bus.py`. Performs I/O.

The state machine learns of a connection only once it is *admitted* (`bus_logins.py`). Until then, nothing but the login is
sent on it or taken from it.
"""

import asyncio
import os
from typing import TYPE_CHECKING

from hashslot.cluster import events
from hashslot.gossip.codec import (
    HEADER_BYTES,
    LinkDecoder,
    LinkEncoder,
    encode,
    frame_length,
)
from hashslot.gossip.fields import CodecError
from hashslot.gossip.login import MODULE_ID, NONCE_BYTES, LinkLogin
from hashslot.gossip.messages import Message, ModuleMessage
from hashslot.node.base.logs import NOTICE, log
from hashslot.node.net import clock
from hashslot.node.net.faults.delayed_input import DelayedInput
from hashslot.node.net.transport.transports import NodeConnection
from hashslot.node.stats.python_entries import EntryCause

if TYPE_CHECKING:
    from hashslot.node.net.cluster_bus.bus import ClusterBus

_BUS_ENTRY = EntryCause.BUS
UNKNOWN_PEER_MAX_BYTES = 64 * 1024
"""The most input kept for a link that is not yet known to belong to a member. Even a large cluster's pings are smaller."""


class BusConnection(NodeConnection):
    """One cluster bus connection, inbound or outbound."""

    def __init__(self, bus: ClusterBus, link: int, outgoing: bool) -> None:
        """Create the protocol for one cluster bus connection. `link` is the ID by which the state machine knows it.

        `outgoing` is True if this node opens the connection.
        """
        self.id = link
        self.outgoing = outgoing
        self.created_ms = clock.wall_ns() // 1_000_000
        self._bus = bus
        self._buffer = bytearray()
        self._decoder = LinkDecoder()
        self.encoder = LinkEncoder()
        self._pending_writes: list[bytes] = []
        self.login = LinkLogin(os.urandom(NONCE_BYTES), is_connector=outgoing)
        self.is_admitted = False
        self._early_frames = bytearray()
        """The messages that a peer which does not require the login has sent while it was logging in."""
        self._bytes_before_admission = 0
        self.delayed_input: DelayedInput | None = None
        """Set once a test has made this node slow."""
        self._reader = None if bus.native is None else bus.native.create_reader(self.data_received)
        if self._reader is not None:
            vars(self)["data_received"] = self._reader

    @property
    def peer(self) -> str:
        """The other end's IP address and, if this node has opened the connection, its bus port."""
        ip, port, *_ = self.transport.get_extra_info("peername") or ("", 0)
        return f"{ip}:{port}" if self.outgoing else str(ip)

    def on_open(self) -> None:
        """Start the login of the new connection."""
        self._bus.logins.on_open(self)

    def admit(self) -> None:
        """Report the connection to the cluster state machine, and release the messages that have waited for that."""
        if self.is_admitted:
            return
        self.is_admitted = True
        self._buffer[:0] = self._early_frames
        self._early_frames.clear()
        peer = self.transport.get_extra_info("peername") or ("",)
        own = self.transport.get_extra_info("sockname") or ("",)
        if self.outgoing:
            self._bus.step(events.LinkOpened(self.id, own[0]))
        else:
            self._bus.step(events.LinkAccepted(self.id, peer[0], own[0]))
        waiting, self._pending_writes = self._pending_writes, []
        for data in waiting:
            self.write(data)

    def on_lost(self, error: Exception | None) -> None:
        """Report the closed connection to the bus, which forgets it and informs the cluster state machine."""
        if error is not None:
            log.debug("Cluster bus link %d has failed: %r", self.id, error)
        if self.delayed_input is not None:
            self.delayed_input.take()
            self.delayed_input = None
        self.is_admitted = False
        self._reader = None  # It forms a cycle with this object.
        vars(self).pop("data_received", None)
        self._bus.on_link_lost(self)

    def data_received(self, data: bytes) -> None:
        """Handle a chunk of input now or, if a test has made this node slow, after its latency."""
        if (latency_ms := self._bus.faults.latency_ms) or self.delayed_input:
            self.delayed_input = self.delayed_input or DelayedInput(asyncio.get_running_loop(), self._on_input)
            self.delayed_input.add(data, latency_ms)
        else:
            self._on_input(data)

    def _on_input(self, data: bytes) -> None:
        """Decode each complete cluster bus message in the input received so far, and pass it to `ClusterBus.on_message`.

        An incomplete message stays buffered. A malformed one closes the connection.
        """
        buffer = self._buffer
        self._bus.python_entries.record(_BUS_ENTRY)
        if not buffer and self.is_admitted:
            if len(data) >= HEADER_BYTES and (ping := self._decoder.recognize(data)) is not None:
                self._bus.on_message(self, ping, len(data))
                return
            if not (data := self._bus.deliver_light_messages(self.id, data)):
                if self._reader is not None and not self.delayed_input and (link := self._bus.gossip_links.get(self.id)):
                    self._reader.allow(link)
                return
        is_split = bool(buffer) and self.is_admitted
        buffer += data
        try:
            while (length := frame_length(buffer, self._bus.get_frame_limit(self))) is not None:
                if len(buffer) < length:
                    return
                frame = bytes(memoryview(buffer)[:length])
                del buffer[:length]
                self._on_message(self._decoder.decode(frame), frame)
                if not self.is_open or (not self.is_admitted and self.transport.is_closing()):
                    return
                if is_split:  # The frame that the last chunk has split is complete, and a run of messages may follow.
                    buffer[:], is_split = self._bus.deliver_light_messages(self.id, bytes(buffer)), False
        except CodecError as error:
            log.log(NOTICE, "Closing bus link %s: %s", self.peer if self.is_open else "", error)
            self.abort()

    def _on_message(self, message: Message, frame: bytes) -> None:
        """Pass `message` to the login or to the bus, or keep its `frame` until the login has ended.

        Raises: CodecError if it is a wrong step of the login, or too much has arrived during the login.
        """
        if not self.is_admitted:
            self._bytes_before_admission += len(frame)
            if self._bytes_before_admission > UNKNOWN_PEER_MAX_BYTES:
                raise CodecError("too many messages before the login")
        if type(message) is ModuleMessage and message.module_id == MODULE_ID:
            self._bus.logins.on_login_message(self, message)
        elif self.is_admitted:
            self._bus.on_message(self, message, len(frame))
        elif self.login.is_supported:
            self._early_frames += frame
        else:
            self._bus.logins.on_message_without_login(self)

    def send_login(self, message: ModuleMessage) -> None:
        """Send a step of the login, even if the link is not admitted."""
        super().write(encode(message))

    def write(self, data: bytes) -> None:
        """Send `data`, or queue it until the link is admitted."""
        if not self.is_admitted:
            self._pending_writes.append(data)
        elif not self.transport.is_closing():
            self.transport.write(data)

    @property
    def unsent_bytes(self) -> int:
        """The number of bytes waiting to be sent on this link, including those queued until it is admitted."""
        return self.transport.get_write_buffer_size() if self.is_admitted else sum(map(len, self._pending_writes))
