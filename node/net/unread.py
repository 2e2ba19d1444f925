"""What a connection still holds when it ends: bytes that the kernel has received and nobody has read. I/O.

An event loop closes a socket as soon as a write to it fails, and what had arrived before goes with it. Where every byte
counts (the last writes of a primary that was killed, the end of a full sync) that is lost data: so such a connection keeps a
second descriptor of its socket, and reads it to the end before it is given up.
"""

from __future__ import annotations

import asyncio
import socket

_CHUNK_BYTES = 1 << 18


class UnreadInput:
    """The rest of one connection. To be closed, or read to its end, when the transport has gone: until then the other side
    does not hear that it has."""

    def __init__(self, transport: asyncio.BaseTransport) -> None:
        plain = transport.get_extra_info("socket")
        self._socket: socket.socket | None = None
        self._encryption = transport.get_extra_info("encryption")
        if plain is not None:
            self._socket = socket.fromfd(plain.fileno(), plain.family, plain.type)
            self._socket.setblocking(False)

    def read(self) -> bytes:
        """Everything that has arrived by now and was not read; b"" for nothing."""
        pieces: list[bytes] = []
        if self._socket is not None:
            try:
                while piece := self._socket.recv(_CHUNK_BYTES):
                    pieces.append(piece)
            except OSError:  # Nothing more is there, or the other side has reset the connection.
                pass
        rest = b"".join(pieces)
        return self._encryption.decrypt(rest) if self._encryption is not None else rest

    def close(self) -> None:
        """Nobody needs it any more."""
        if self._socket is not None:
            self._socket.close()
            self._socket = None
