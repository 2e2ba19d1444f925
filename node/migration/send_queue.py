"""Queue a migration's output outside `maxmemory`, so that a slow target does not make its source evict keys. No I/O.

The connection gets one piece at a time, because its own buffer cannot be measured: it has an overhead for each write.
"""

from collections import deque
from collections.abc import Callable

from hashslot.node.keyspace.memory_accounts import MemoryAccount
from hashslot.node.state.node_io import NodeIO

_PIECE_BYTES = 128 * 1024
_RETRY_MS = 1


class SendQueue:
    """Wraps a connection's `write`, `count_unsent` and `close`. The queued bytes are on `account`."""

    def __init__(
        self,
        io: NodeIO,
        account: MemoryAccount,
        write: Callable[[bytes], None],
        count_unsent: Callable[[], int],
        close: Callable[[], None],
    ) -> None:
        """Create an empty queue for the bytes that a slot migration sends. Its memory `account` is exempt from `maxmemory`.

        `write`, `count_unsent` and `close` act on the connection to the target node.
        """
        self._io, self._account = io, account
        self._write, self._count_unsent, self._close = write, count_unsent, close
        self._pieces: deque[bytearray] = deque()
        self._size = 0

    def count_unsent(self) -> int:
        """Return how many bytes have yet to be sent to the migration's target, in this queue or the connection's buffer."""
        return self._size + self._count_unsent()

    def write(self, data: bytes) -> None:
        """Queue `data` for the migration's target, and send as much of the queue as the connection takes now."""
        pieces = self._pieces
        with self._account:
            for start in range(0, len(data), _PIECE_BYTES):
                if not pieces or len(pieces[-1]) + len(data) - start > _PIECE_BYTES:
                    pieces.append(bytearray())
                pieces[-1] += memoryview(data)[start : start + _PIECE_BYTES]
        self._size += len(data)
        if self._send_pieces():
            self._io.scheduler.start(self._send_pieces, _RETRY_MS)

    def _send_pieces(self) -> int | None:
        """Write queued data to the connection until its write buffer is no longer empty.

        Returns the ms until the scheduler should call this again, or None to stop.
        """
        while self._pieces and not self._count_unsent():
            piece = bytes(self._pieces[0])
            with self._account:
                self._pieces.popleft()
            self._size -= len(piece)
            self._write(piece)
        return _RETRY_MS if self._pieces else None

    def close(self) -> None:
        """Drop what has not been sent, and close the connection."""
        self._pieces.clear()
        self._account.close()
        self._close()
