"""Exempt the buffers of snapshots and MIGRATE from `maxmemory`. No I/O.

Redis has them in a child process, or frees them before the next request. Counting them here would also feed on itself,
because a snapshot must buffer each key that is evicted before its turn. The Python engine never counts them.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator
from typing import Any

from hashslot.node.keyspace.database import Database
from hashslot.node.keyspace.memory_accounts import IS_ESTIMATED, AccountGroup, MemoryAccount, count_allocated
from hashslot.node.persistence.snapshot import IncrementalSnapshot


class _Output(bytes):
    """Bytes on their way to a file or socket. They take `size` bytes of `memory`."""

    size: int
    memory: TransferMemory

    def __del__(self) -> None:
        """Report that the memory is free."""
        self.memory.release_later(self.size)


class TransferMemory(AccountGroup):
    """The accounts of a node's snapshots and MIGRATE commands, and their output."""

    def __init__(self, on_change: Callable[[], None]) -> None:
        """Start without any transfer."""
        super().__init__(on_change)
        self._freed: deque[int] = deque()

    def exempt_output(self, data: bytes) -> bytes:
        """Return a copy of `data` that is exempt for as long as it exists, whichever queue holds it."""
        if IS_ESTIMATED or not data:
            return data
        account, before = self.activate(None), count_allocated()
        output = _Output(data)
        output.memory, output.size = self, 0
        output.size = max(len(data), count_allocated() - before)
        self.held_bytes += output.size
        self.activate(account)
        self.on_change()
        return output

    def exempt_chunks(self, chunks: Iterator[bytes]) -> Iterator[bytes]:
        """Yield `chunks`, and exempt what their generator holds in between."""
        account = MemoryAccount(self)
        try:
            while True:
                with account:
                    chunk = next(chunks, None)
                if chunk is None:
                    return
                yield memoryview(chunk).tobytes()  # A copy, so that the original is freed on the account.
        finally:
            self.release_later(account.size)

    def release_later(self, size: int) -> None:
        """End the exemption of `size` bytes at the next count. Any thread may call this."""
        self._freed.append(size)

    def count_bytes(self) -> int:
        """Return the bytes that transfers hold now."""
        while self._freed:
            self.held_bytes -= self._freed.popleft()
        return self.held_bytes


class ExemptSnapshot(IncrementalSnapshot):
    """A snapshot whose buffers, copies and output do not count toward `maxmemory`."""

    def __init__(self, memory: TransferMemory, *args: Any, **options: Any) -> None:
        """Start a snapshot with an account in `memory`. The other arguments are those of `IncrementalSnapshot`."""
        self._memory, self._account = memory, MemoryAccount(memory)
        super().__init__(*args, **options)

    def before_change(self, database: Database, slot: int, key: bytes) -> None:
        """Save the current value of `key`, on the snapshot's account."""
        with self._account:
            super().before_change(database, slot, key)

    def step(self, keys_max: int, bytes_max: int) -> bytes:
        """Return the next bytes of the RDB, which are exempt until they have been written."""
        with self._account:
            return self._memory.exempt_output(super().step(keys_max, bytes_max))

    def __del__(self) -> None:
        """Release the account. Closing an unfinished snapshot does not free its buffers yet."""
        self._memory.release_later(self._account.size)
