"""TLS for one connection, layered between an event-loop transport and an unchanged plaintext protocol. Performs I/O.

The event loop's own TLS support is not used, because nodes need two guarantees that it lacks: writes leave at a defined
time, and every byte that arrived on a broken connection can still be read (`peers/unread.py`).
"""

import asyncio
import os
import socket
import ssl
import threading
from collections.abc import Callable
from contextlib import suppress
from typing import Any, cast

from hashslot.node.net.transport.handshakes import HandshakeTracker, explain_tls_error

_RECORD_BYTES = 1 << 14
"""The maximum payload of a TLS record."""
_ENCRYPT_MAX_BYTES = 1 << 18
"""The bytes encrypted at a time. A `MemoryBIO` keeps its largest size, and `used_memory` does not count it."""


class _SharedBuffers(threading.local):
    """The buffers through which all TLS sessions of a thread exchange ciphertext with OpenSSL.

    A `MemoryBIO` never shrinks, so a pair for each session would keep the memory of its largest request and reply. Sharing
    is possible because OpenSSL keeps an incomplete record itself. Both buffers are empty whenever no session uses them.
    """

    def __init__(self) -> None:
        self.incoming, self.outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()


_BUFFERS = _SharedBuffers()


class TlsSession:
    """The TLS state of one connection. It encrypts and decrypts bytes in memory, and has no socket."""

    WANT_READ = ssl.SSLWantReadError
    """Raised by `session.read` when no complete record is available. The native engine uses the SSL objects directly."""

    def __init__(self, context: ssl.SSLContext, *, server_side: bool) -> None:
        """Create the in-memory TLS state of one connection, before its handshake.

        `server_side` is True if the peer opened it. Only the thread that creates a session may use it.
        """
        self.incoming, self.outgoing = _BUFFERS.incoming, _BUFFERS.outgoing
        self.session = context.wrap_bio(self.incoming, self.outgoing, server_side=server_side)
        self.ready = False
        """Whether the handshake is complete."""
        self.ended = False
        """Whether the peer has sent close_notify."""
        self.error: ssl.SSLError | None = None
        """The error that ended reading, if any."""
        self._detached = False
        self.pending_output = b""
        """The protocol output that has yet to be sent."""

    def decrypt(self, data: bytes) -> bytes:
        """Process bytes from the peer, including the handshake, and return the plaintext that they complete.

        An empty result may mean that more input is needed; check `error` and `ended`.
        """
        chunks: list[bytes] = []
        try:
            self.incoming.write(data)
            if not self.ready:
                self.session.do_handshake()
                self.ready = True
            while self.incoming.pending or self.session.pending():
                chunk = self.session.read(_RECORD_BYTES)
                if not chunk:
                    self.ended = True
                    break
                chunks.append(chunk)
        except ssl.SSLWantReadError:
            pass
        except ssl.SSLError as error:
            self.error = error
        finally:
            self.release_buffers()
        return chunks[0] if len(chunks) == 1 else b"".join(chunks)

    def encrypt(self, data: bytes | bytearray | memoryview[Any]) -> bytes:
        """Encrypt `data` and return the bytes to send, preceded by any pending protocol output."""
        view, offset = memoryview(data), 0
        chunks = [self.take_pending_output()] if self.pending_output else []
        try:
            while offset < len(view):
                offset += self.session.write(view[offset : offset + _ENCRYPT_MAX_BYTES])
                chunks.append(self.outgoing.read())
        except BaseException:
            self.release_buffers()
            raise
        return b"".join(chunks)

    def release_buffers(self) -> None:
        """Empty the shared buffers for the next session. Call this after each use of `session` that may leave bytes there.

        Output is kept for `take_pending_output`. Input is left only after an error or close_notify, and is discarded.
        """
        if self.incoming.pending:
            self.incoming.read()
        if self.outgoing.pending:
            self.pending_output += self.outgoing.read()

    def take_pending_output(self) -> bytes:
        """Remove and return the bytes that TLS itself needs to send: handshake messages, key updates and alerts."""
        output, self.pending_output = self.pending_output, b""
        return output

    def detach(self) -> None:
        """Mark this TLS session as taken over by a forked child, so that the parent sends no close_notify when it closes."""
        self.ended = self._detached = True

    def create_close_notify(self) -> bytes:
        """Return the close_notify alert, which shows the peer that the stream was not truncated. Empty after `detach`."""
        if self._detached:
            return b""
        with suppress(ssl.SSLError, OSError):
            self.session.unwrap()
        self.release_buffers()
        return self.take_pending_output()

    def get_peer_names(self, field: str) -> list[str]:
        """Return the SAN URIs of the peer's certificate if `field` is "URI", otherwise its common names."""
        certificate: Any = self.session.getpeercert() or {}
        if field == "URI":
            return [value for name, value in certificate.get("subjectAltName", ()) if name == "URI"]
        return [value for parts in certificate.get("subject", ()) for name, value in parts if name == "commonName"]


SocketAdopter = Callable[[socket.socket, TlsSession, bytes, bytes], None]
"""Takes over a socket after the handshake, with the plaintext already received and the TLS output still unsent."""


class TlsTransport(asyncio.Transport, asyncio.Protocol):
    """A TLS layer that acts as the protocol of the raw transport, and as the transport of the plaintext protocol."""

    def __init__(
        self,
        context: ssl.SSLContext,
        protocol: Callable[[], asyncio.BaseProtocol],
        handshakes: HandshakeTracker,
        handshake_done: asyncio.Future[None] | None = None,
        log_prefix: str = "",
        adopt: SocketAdopter | None = None,
    ) -> None:
        """Set up the TLS layer for one connection.

        Args:
            protocol: Creates the plaintext protocol once the handshake is complete.
            handshake_done: For an outbound connection, a future that gets the handshake's outcome. None for an inbound one.
            log_prefix: Describes the connection in log messages.
            adopt: If given, takes over the socket after the handshake, instead of `protocol`.
        """
        super().__init__()
        self._tls = TlsSession(context, server_side=handshake_done is None)
        self._create_protocol = protocol
        self._handshakes = handshakes
        self._handshake_done = handshake_done
        self._log_prefix = log_prefix
        self._adopt = adopt
        self._inner: asyncio.Protocol | None = None
        self._raw: asyncio.Transport
        self._peer = ""
        self._received_nothing = True
        """Whether the peer has sent no bytes so far."""
        self._abort_reason = ""
        """Why the handshake was aborted."""

    # Protocol interface, for the event loop ---------------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Attach the raw `transport`. For an outbound connection, send the first TLS handshake message.

        For an inbound one, start the handshake's timeout.
        """
        self._raw = cast(asyncio.Transport, transport)  # uvloop's transport is not a subclass
        peer = transport.get_extra_info("peername")
        self._peer = peer[0] if isinstance(peer, tuple) else ""
        if self._handshake_done is None:
            self._handshakes.add(self)
        else:
            self.data_received(b"")  # The TLS client sends the first message.

    def data_received(self, data: bytes) -> None:
        """Decrypt `data` from the socket, and pass the plaintext to the wrapped protocol.

        Until the TLS handshake is complete, `data` advances the handshake instead. A TLS error closes the connection.
        """
        tls, inner = self._tls, self._inner
        plaintext, unsent = tls.decrypt(data), tls.take_pending_output()
        if tls.ready and self._adopt is not None and self._hand_over_socket(plaintext, unsent):
            return
        if unsent:
            self._raw.write(unsent)
        if inner is None:
            self._received_nothing = self._received_nothing and not data
            if not tls.ready:
                if tls.error is not None:
                    self._raw.close()
                return
            inner = self._start_protocol()
        if plaintext and not self._raw.is_closing():
            inner.data_received(plaintext)
        if tls.ended or tls.error is not None:
            self.eof_received()
            self.close()

    def eof_received(self) -> None:
        """Notify the plaintext protocol that the peer sends no more. The connection then closes."""
        if self._inner is not None:
            self._inner.eof_received()

    def pause_writing(self) -> None:
        """Notify the plaintext protocol that the socket's write buffer is full."""
        if self._inner is not None:
            self._inner.pause_writing()

    def resume_writing(self) -> None:
        """Notify the plaintext protocol that the socket's write buffer has drained."""
        if self._inner is not None:
            self._inner.resume_writing()

    def _start_protocol(self) -> asyncio.Protocol:
        """Create, connect and return the plaintext protocol after a successful handshake."""
        self._handshakes.remove(self)
        self._inner = inner = cast(asyncio.Protocol, self._create_protocol())
        inner.connection_made(self)
        if self._handshake_done is not None and not self._handshake_done.done():
            self._handshake_done.set_result(None)
        return inner

    def _hand_over_socket(self, plaintext: bytes, unsent: bytes) -> bool:
        """Move this connection from the event loop to the native engine after its TLS handshake. Return True on success.

        The `adopt` callback gets a duplicate of the socket, the `plaintext` already received and the `unsent` TLS
        output. Return False, and leave the connection on the event loop, if the transport still has buffered output or
        the TLS session has ended.
        """
        adopt, self._adopt = self._adopt, None
        if adopt is None or self._raw.get_write_buffer_size() or self._tls.ended or self._tls.error is not None:
            return False
        duplicate = socket.socket(fileno=os.dup(self._raw.get_extra_info("socket").fileno()))
        duplicate.setblocking(False)
        self._handshakes.remove(self)
        self._received_nothing = True
        self._raw.abort()
        adopt(duplicate, self._tls, plaintext, unsent)
        return True

    def abort_handshake(self, reason: str) -> None:
        """Abort an unfinished handshake. `reason` is logged."""
        self._abort_reason = reason
        self._handshakes.remove(self)
        self._raw.abort()

    def connection_lost(self, exc: Exception | None) -> None:
        """Notify the wrapped protocol that the connection is closed.

        If the TLS handshake had not finished, log the failure instead, and make a waiting outbound connection attempt
        fail.
        """
        self._handshakes.remove(self)
        error = self._tls.error
        if self._inner is not None:
            if error is not None:  # A TLS client learns only now that its certificate was rejected.
                self._log_failure(explain_tls_error(error))
            inner, self._inner = self._inner, None
            inner.connection_lost(error or exc)
            return
        reason = self._abort_reason or explain_tls_error(error or exc)
        # Port probes connect without sending anything, and are not logged.
        if not self._received_nothing or self._abort_reason:
            self._log_failure(reason)
        if self._handshake_done is not None and not self._handshake_done.done():
            self._handshake_done.set_exception(ConnectionError(reason))

    def _log_failure(self, reason: str) -> None:
        """Log a TLS failure with this peer, subject to rate limiting."""
        self._handshakes.log_failure(f"{self._log_prefix} {self._peer}", self._peer, reason)

    # Transport interface, for the plaintext protocol ------------------------------------------------------------------

    def write(self, data: bytes | bytearray | memoryview[Any]) -> None:
        """Encrypt `data` and write it to the socket. Does nothing while closing, and aborts the
        connection on a TLS error.
        """
        if data and not self._raw.is_closing():
            try:
                self._raw.write(self._tls.encrypt(data))
            except ssl.SSLError:  # The session has failed on invalid input.
                self._raw.abort()

    def close(self) -> None:
        """Send the TLS close_notify alert if the handshake was completed, and close once buffered output is sent."""
        if not self._raw.is_closing():
            if self._inner is not None and (last := self._tls.create_close_notify()):
                self._raw.write(last)
            self._raw.close()

    def abort(self) -> None:
        """Close the connection at once, without a TLS close_notify and without sending buffered output."""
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
        """Return the number of encrypted bytes that the underlying transport has not sent yet."""
        return self._raw.get_write_buffer_size()

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        """Set the high and low water marks of the underlying transport's write buffer."""
        self._raw.set_write_buffer_limits(high, low)

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        """Return the raw transport's information. The name "encryption" gives the `TlsSession`, "raw_transport" itself."""
        if name == "raw_transport":
            return self._raw
        return self._tls if name == "encryption" else self._raw.get_extra_info(name, default)

    def set_protocol(self, protocol: asyncio.BaseProtocol) -> None:
        """Replace the protocol that receives the decrypted data."""
        self._inner = cast(asyncio.Protocol, protocol)

    def get_protocol(self) -> asyncio.BaseProtocol:
        """Return the protocol that receives the decrypted data. Valid only after the handshake."""
        assert self._inner is not None
        return self._inner


async def connect_tls(
    loop: asyncio.AbstractEventLoop,
    create_transport: Callable[[asyncio.Future[None]], TlsTransport],
    address: tuple[str, int],
    local: tuple[str, int] | None,
) -> None:
    """Connect to `address` from `local`, and complete the TLS handshake of the transport built by `create_transport`.

    Raises: OSError if the connection or the handshake fails.
    """
    handshake_done: asyncio.Future[None] = loop.create_future()
    transport = create_transport(handshake_done)
    try:
        await loop.create_connection(lambda: transport, *address, local_addr=local)
    except BaseException:
        handshake_done.cancel()  # Otherwise asyncio logs its exception as never retrieved.
        raise
    try:
        await handshake_done
    except asyncio.CancelledError:
        transport.abort()
        raise
