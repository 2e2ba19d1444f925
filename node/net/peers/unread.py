"""Recover the bytes that the kernel had received, but the event loop had not read, when a connection ended. Performs I/O.

An event loop closes a socket as soon as a write fails, which discards unread input. That loses data where every byte
counts, such as the last writes of a killed primary or the end of a full sync. Those connections keep a duplicate
descriptor of their socket, and drain it before they are abandoned.
"""

import asyncio
import socket

_CHUNK_BYTES = 1 << 18


class UnreadInput:
    """A duplicate of a transport's socket, for reading its remaining input.

    Close it once the transport is gone. Until then the peer does not see the disconnect.
    """

    def __init__(self, transport: asyncio.BaseTransport) -> None:
        """Duplicate the socket of `transport`, so that input can still be read after the event loop has closed it."""
        sock = transport.get_extra_info("socket")
        self._socket: socket.socket | None = None
        self._encryption = transport.get_extra_info("encryption")
        if sock is not None:
            self._socket = sock.dup()
            self._socket.setblocking(False)

    @property
    def descriptor(self) -> int | None:
        """The file descriptor of the duplicate socket that is kept for reading leftover input, or None if there is none."""
        return None if self._socket is None else self._socket.fileno()

    def read(self) -> bytes:
        """Return all input that has arrived and has not been read, decrypted if necessary; b"" if there is none."""
        chunks: list[bytes] = []
        if self._socket is not None:
            try:
                while chunk := self._socket.recv(_CHUNK_BYTES):
                    chunks.append(chunk)
            except OSError:  # No more data, or the peer has reset the connection.
                pass
        rest = b"".join(chunks)
        return self._encryption.decrypt(rest) if self._encryption is not None else rest

    def has_input(self) -> bool:
        """Return whether input has arrived and has not been read."""
        try:
            return self._socket is not None and bool(self._socket.recv(1, socket.MSG_PEEK))
        except OSError:  # There is none, or the peer has reset the connection.
            return False

    def close(self) -> None:
        """Close the duplicate of the connection's socket, which was kept for reading leftover input."""
        if self._socket is not None:
            self._socket.close()
            self._socket = None
