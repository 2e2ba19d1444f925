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

from hashslot.node.net.handshakes import HandshakeTracker, explain_tls_error

_RECORD_BYTES = 1 << 14
"""No record of TLS holds more."""


class TlsSession:
    """What was received goes in, and plain bytes come out; the same the other way round. It has no socket."""

    WANT_READ = ssl.SSLWantReadError
    """From `session.read`, when nothing is whole yet. The native engine (`encrypted.pxi`) works with the parts itself."""

    def __init__(self, context: ssl.SSLContext, *, server_side: bool) -> None:
        """accepts: this is the side to which the other one has connected."""
        self.incoming, self.outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self.session = context.wrap_bio(self.incoming, self.outgoing, server_side=server_side)
        self.ready = False
        """The handshake is over."""
        self.ended = False
        """The other side has said that nothing more will come."""
        self.error: ssl.SSLError | None = None
        """Why nothing more can be read."""
        self._detached = False

    def decrypt(self, data: bytes) -> bytes:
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

    def encrypt(self, data: bytes | bytearray | memoryview[Any]) -> bytes:
        """These plain bytes as they are to be sent, behind `owed`."""
        view, at = memoryview(data), 0
        while at < len(view):
            at += self.session.write(view[at:])
        return self.outgoing.read()

    def take_pending_output(self) -> bytes:
        """What TLS itself has to send: its side of the handshake, new keys, the reason for an end."""
        return self.outgoing.read() if self.outgoing.pending else b""

    def detach(self) -> None:
        """Another process goes on with this connection: nothing more is to be said here."""
        self.ended = self._detached = True

    def create_close_notify(self) -> bytes:
        """What tells the other side that the end is meant, and nothing was cut off."""
        if self._detached:
            return b""
        with suppress(ssl.SSLError, OSError):
            self.session.unwrap()
        return self.take_pending_output()

    def get_peer_names(self, field: str) -> list[str]:
        """What the other side's certificate says in this field: `CN` of its subject, or its `URI`s."""
        told: Any = self.session.getpeercert() or {}
        if field == "URI":
            return [value for name, value in told.get("subjectAltName", ()) if name == "URI"]
        return [value for parts in told.get("subject", ()) for name, value in parts if name == "commonName"]


SocketAdopter = Callable[[socket.socket, TlsSession, bytes, bytes], None]
"""Takes a socket after the handshake, with the plain bytes that have come since, and what is still to be sent."""


class TlsTransport(asyncio.Transport, asyncio.Protocol):
    """For the loop's transport a protocol, for the protocol of the plain bytes its transport."""

    def __init__(
        self,
        context: ssl.SSLContext,
        protocol: Callable[[], asyncio.BaseProtocol],
        handshakes: HandshakeTracker,
        made: asyncio.Future[None] | None = None,
        log_prefix: str = "",
        adopt: SocketAdopter | None = None,
    ) -> None:
        """protocol: made when the handshake is over. made: hears of that, for the side that connects. called: what the log
        calls that which the connection is for. adopt: gets the socket when the handshake is over, in place of `protocol`."""
        super().__init__()
        self._tls = TlsSession(context, server_side=made is None)
        self._create_protocol = protocol
        self._handshakes = handshakes
        self._handshake_done = made
        self._log_prefix = log_prefix
        self._adopt = adopt
        self._inner: asyncio.Protocol | None = None
        self._raw: asyncio.Transport
        self._peer = ""
        self._received_nothing = True
        """Nothing has come."""
        self._abort_reason = ""
        """Why it was given up."""

    # For the loop -----------------------------------------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._raw = cast(asyncio.Transport, transport)  # uvloop's does not inherit from it
        peer = transport.get_extra_info("peername")
        self._peer = peer[0] if isinstance(peer, tuple) else ""
        if self._handshake_done is None:
            self._handshakes.add(self)
        else:
            self.data_received(b"")  # Who connects speaks first.

    def data_received(self, data: bytes) -> None:
        tls, inner = self._tls, self._inner
        plain, owed = tls.decrypt(data), tls.take_pending_output()
        if tls.ready and self._adopt is not None and self._hand_over_socket(plain, owed):
            return
        if owed:
            self._raw.write(owed)
        if inner is None:
            self._received_nothing = self._received_nothing and not data
            if not tls.ready:
                if tls.error is not None:
                    self._raw.close()
                return
            inner = self._start_protocol()
        if plain and not self._raw.is_closing():
            inner.data_received(plain)
        if tls.ended or tls.error is not None:
            self.close()

    def _start_protocol(self) -> asyncio.Protocol:
        """The handshake is over."""
        self._handshakes.remove(self)
        self._inner = inner = cast(asyncio.Protocol, self._create_protocol())
        inner.connection_made(self)
        if self._handshake_done is not None and not self._handshake_done.done():
            self._handshake_done.set_result(None)
        return inner

    def _hand_over_socket(self, plain: bytes, owed: bytes) -> bool:
        """The handshake is over: let go of the socket. False when the loop has still something of it."""
        adopt, self._adopt = self._adopt, None
        if adopt is None or self._raw.get_write_buffer_size() or self._tls.ended or self._tls.error is not None:
            return False
        kept = socket.socket(fileno=os.dup(self._raw.get_extra_info("socket").fileno()))
        kept.setblocking(False)
        self._handshakes.remove(self)
        self._received_nothing = True
        self._raw.abort()
        adopt(kept, self._tls, plain, owed)
        return True

    def abort_handshake(self, why: str) -> None:
        """End a handshake that goes on."""
        self._abort_reason = why
        self._handshakes.remove(self)
        self._raw.abort()

    def connection_lost(self, exc: Exception | None) -> None:
        self._handshakes.remove(self)
        error = self._tls.error
        if self._inner is not None:
            if error is not None:  # A side that connects is told only now that its certificate was refused.
                self._log_failure(explain_tls_error(error))
            inner, self._inner = self._inner, None
            inner.connection_lost(error or exc)
            return
        why = self._abort_reason or explain_tls_error(error or exc)
        if not self._received_nothing or self._abort_reason:  # Many look whether somebody listens, and say nothing.
            self._log_failure(why)
        if self._handshake_done is not None and not self._handshake_done.done():
            self._handshake_done.set_exception(ConnectionError(why))

    def _log_failure(self, why: str) -> None:
        self._handshakes.log_failure(f"{self._log_prefix} {self._peer}", self._peer, why)

    # For the protocol -------------------------------------------------------------------------------------------------

    def write(self, data: bytes | bytearray | memoryview[Any]) -> None:
        if data and not self._raw.is_closing():
            try:
                self._raw.write(self._tls.encrypt(data))
            except ssl.SSLError:  # What has come was no TLS any more.
                self._raw.abort()

    def close(self) -> None:
        if not self._raw.is_closing():
            if self._inner is not None and (last := self._tls.create_close_notify()):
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


async def connect_tls(
    loop: asyncio.AbstractEventLoop,
    make: Callable[[asyncio.Future[None]], TlsTransport],
    address: tuple[str, int],
    local: tuple[str, int] | None,
) -> TlsTransport:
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
