"""The event loop for Python 3.11 on Windows. Performs I/O: sockets.

There, asyncio passes a `bytearray` to `data_received`. The node's protocols need `bytes`, because they use slices of their
input as dictionary keys. Python 3.12 has corrected that, so the private classes that this module extends no longer change.
"""

from __future__ import annotations

import asyncio
import sys
from typing import Any

if sys.platform == "win32":
    from asyncio.proactor_events import _ProactorSocketTransport

    class _BytesTransport(_ProactorSocketTransport):
        """A socket transport that gives its protocol `bytes`."""

        def _data_received(self, data: bytearray | None, length: int) -> None:
            """Forward the `length` received bytes to asyncio as `bytes` instead of a bytearray. `data` is None at EOF."""
            super()._data_received(bytes(data or b""), length)

    class BytesEventLoop(asyncio.ProactorEventLoop):
        """The standard event loop of Windows, with transports that give their protocols `bytes`."""

        def _make_socket_transport(self, *args: Any, **options: Any) -> asyncio.Transport:
            """Return the transport for a socket that has been accepted or connected."""
            return _BytesTransport(self, *args, **options)
