"""One connection's TLS. It stands between a transport of the event loop and the protocol that reads and writes plain bytes,
which are the same objects as without it. I/O.

It is our own, and not the loop's, since what matters to nodes must hold here too: what was written leaves when it is to, and
of a connection that breaks every byte that had arrived is read (`unread.py`).
"""

from __future__ import annotations

import asyncio
import os
import socket
import ssl
from collections.abc import Callable
from contextlib import suppress
from typing import Any, cast

from hashslot.node.net.handshakes import Handshakes, explained

_RECORD_BYTES = 1 << 14
"""No record of TLS holds more."""


class Encryption:
    """What was received goes in, and plain bytes come out; the same the other way round. It has no socket."""

    WANTS_MORE = ssl.SSLWantReadError
    """From `session.read`, when nothing is whole yet. The native engine (`encrypted.pxi`) works with the parts itself."""

    def __init__(self, context: ssl.SSLContext, *, accepts: bool) -> None:
        """accepts: this is the side to which the other one has connected."""
        self.incoming, self.outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self.session = context.wrap_bio(self.incoming, self.outgoing, server_side=accepts)
        self.ready = False
        """The handshake is over."""
        self.ended = False
        """The other side has said that nothing more will come."""
        self.error: ssl.SSLError | None = None
        """Why nothing more can be read."""
        self._forgotten = False

    def received(self, data: bytes) -> bytes:
        """The plain bytes in what has come; b"" when there are none yet, or no more: `error` and `ended` tell."""
        pieces: list[bytes] = []
        try:
            self.incoming.write(data)
            if not self.ready:
                self.session.do_handshake()
                self.ready = True
            while self.incoming.pending or self.session.pending():
                piece = self.session.read(_RECORD_BYTES)
                if not piece:
                    self.ended = True
                    break
                pieces.append(piece)
        except ssl.SSLWantReadError:
            pass
        except ssl.SSLError as error:
            self.error = error
        return pieces[0] if len(pieces) == 1 else b"".join(pieces)

    def sealed(self, data: bytes | bytearray | memoryview[Any]) -> bytes:
        """These plain bytes as they are to be sent, behind `owed`."""
        view, at = memoryview(data), 0
        while at < len(view):
            at += self.session.write(view[at:])
        return self.outgoing.read()

    def owed(self) -> bytes:
        """What TLS itself has to send: its side of the handshake, new keys, the reason for an end."""
        return self.outgoing.read() if self.outgoing.pending else b""

    def forget(self) -> None:
        """Another process goes on with this connection: nothing more is to be said here."""
        self.ended = self._forgotten = True

    def farewell(self) -> bytes:
        """What tells the other side that the end is meant, and nothing was cut off."""
        if self._forgotten:
            return b""
        with suppress(ssl.SSLError, OSError):
            self.session.unwrap()
        return self.owed()

    def peer_names(self, field: str) -> list[str]:
        """What the other side's certificate says in this field: `CN` of its subject, or its `URI`s."""
        told: Any = self.session.getpeercert() or {}
        if field == "URI":
            return [value for name, value in told.get("subjectAltName", ()) if name == "URI"]
        return [value for parts in told.get("subject", ()) for name, value in parts if name == "commonName"]


Adopter = Callable[[socket.socket, Encryption, bytes, bytes], None]
"""Takes a socket after the handshake, with the plain bytes that have come since, and what is still to be sent."""


class EncryptedLink(asyncio.Transport, asyncio.Protocol):
    """For the loop's transport a protocol, for the protocol of the plain bytes its transport."""

    def __init__(
        self,
        context: ssl.SSLContext,
        protocol: Callable[[], asyncio.BaseProtocol],
        handshakes: Handshakes,
        made: asyncio.Future[None] | None = None,
        called: str = "",
        adopt: Adopter | None = None,
    ) -> None:
        """protocol: made when the handshake is over. made: hears of that, for the side that connects. called: what the log
        calls that which the connection is for. adopt: gets the socket when the handshake is over, in place of `protocol`."""
        super().__init__()
        self._tls = Encryption(context, accepts=made is None)
        self._make = protocol
        self._handshakes = handshakes
        self._made = made
        self._called = called
        self._adopt = adopt
        self._inner: asyncio.Protocol | None = None
        self._raw: asyncio.Transport
        self._peer = ""
        self._silent = True
        """Nothing has come."""
        self._why = ""
        """Why it was given up."""

    # For the loop -----------------------------------------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._raw = cast(asyncio.Transport, transport)  # uvloop's does not inherit from it
        peer = transport.get_extra_info("peername")
        self._peer = peer[0] if isinstance(peer, tuple) else ""
        if self._made is None:
            self._handshakes.begin(self)
        else:
            self.data_received(b"")  # Who connects speaks first.

    def data_received(self, data: bytes) -> None:
        tls, inner = self._tls, self._inner
        plain, owed = tls.received(data), tls.owed()
        if tls.ready and self._adopt is not None and self._hand_over(plain, owed):
            return
        if owed:
            self._raw.write(owed)
        if inner is None:
            self._silent = self._silent and not data
            if not tls.ready:
                if tls.error is not None:
                    self._raw.close()
                return
            inner = self._begin()
        if plain and not self._raw.is_closing():
            inner.data_received(plain)
        if tls.ended or tls.error is not None:
            self.close()

    def _begin(self) -> asyncio.Protocol:
        """The handshake is over."""
        self._handshakes.end(self)
        self._inner = inner = cast(asyncio.Protocol, self._make())
        inner.connection_made(self)
        if self._made is not None and not self._made.done():
            self._made.set_result(None)
        return inner

    def _hand_over(self, plain: bytes, owed: bytes) -> bool:
        """The handshake is over: let go of the socket. False when the loop has still something of it."""
        adopt, self._adopt = self._adopt, None
        if adopt is None or self._raw.get_write_buffer_size() or self._tls.ended or self._tls.error is not None:
            return False
        kept = socket.socket(fileno=os.dup(self._raw.get_extra_info("socket").fileno()))
        kept.setblocking(False)
        self._handshakes.end(self)
        self._silent = True
        self._raw.abort()
        adopt(kept, self._tls, plain, owed)
        return True

    def give_up(self, why: str) -> None:
        """End a handshake that goes on."""
        self._why = why
        self._handshakes.end(self)
        self._raw.abort()

    def connection_lost(self, exc: Exception | None) -> None:
        self._handshakes.end(self)
        error = self._tls.error
        if self._inner is not None:
            if error is not None:  # A side that connects is told only now that its certificate was refused.
                self._complain(explained(error))
            inner, self._inner = self._inner, None
            inner.connection_lost(error or exc)
            return
        why = self._why or explained(error or exc)
        if not self._silent or self._why:  # Many look whether somebody listens, and say nothing.
            self._complain(why)
        if self._made is not None and not self._made.done():
            self._made.set_exception(ConnectionError(why))

    def _complain(self, why: str) -> None:
        self._handshakes.complain(f"{self._called} {self._peer}", self._peer, why)

    # For the protocol -------------------------------------------------------------------------------------------------

    def write(self, data: bytes | bytearray | memoryview[Any]) -> None:
        if data and not self._raw.is_closing():
            try:
                self._raw.write(self._tls.sealed(data))
            except ssl.SSLError:  # What has come was no TLS any more.
                self._raw.abort()

    def close(self) -> None:
        if not self._raw.is_closing():
            if self._inner is not None and (last := self._tls.farewell()):
                self._raw.write(last)
            self._raw.close()

    def abort(self) -> None:
        self._raw.abort()

    def is_closing(self) -> bool:
        return self._raw.is_closing()

    def is_reading(self) -> bool:
        return self._raw.is_reading()

    def pause_reading(self) -> None:
        self._raw.pause_reading()

    def resume_reading(self) -> None:
        self._raw.resume_reading()

    def get_write_buffer_size(self) -> int:
        return self._raw.get_write_buffer_size()

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        self._raw.set_write_buffer_limits(high, low)

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        """As of the loop's transport, and `encryption`."""
        return self._tls if name == "encryption" else self._raw.get_extra_info(name, default)

    def set_protocol(self, protocol: asyncio.BaseProtocol) -> None:
        self._inner = cast(asyncio.Protocol, protocol)

    def get_protocol(self) -> asyncio.BaseProtocol:
        assert self._inner is not None
        return self._inner


async def connect_encrypted(
    loop: asyncio.AbstractEventLoop,
    make: Callable[[asyncio.Future[None]], EncryptedLink],
    address: tuple[str, int],
    local: tuple[str, int] | None,
) -> EncryptedLink:
    """Connect, and return what the protocol has got when the handshake was over. OSError when that can not be."""
    made: asyncio.Future[None] = loop.create_future()
    link = make(made)
    await loop.create_connection(lambda: link, *address, local_addr=local)
    try:
        await made
    except asyncio.CancelledError:
        link.abort()
        raise
    return link
