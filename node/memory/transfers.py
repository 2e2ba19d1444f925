"""Exempt the buffers of snapshots and MIGRATE from `maxmemory`. No I/O.

Redis has them in a child process, or frees them before the next request. Counting them here would also feed on itself,
because a snapshot must buffer each key that is evicted before its turn. The Python engine never counts them.

Output that goes to a thread must be freed on the event loop. An account is charged with every change of the allocator's
count while it is active, so what another thread frees meanwhile would be subtracted twice, and keys would be evicted.
"""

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
        """Report this output's bytes as freed, so that they are no longer exempt from `maxmemory`."""
        self.memory.release_later(self.size)


class TransferMemory(AccountGroup):
    """The accounts of a node's snapshots and MIGRATE commands, and their output."""

    def __init__(self, on_change: Callable[[], None]) -> None:
        """Create the counter of the memory that snapshots and migrations hold, which is exempt from `maxmemory`."""
        super().__init__(on_change)
        self._freed: deque[int] = deque()

    def exempt_output(self, data: bytes) -> bytes:
        """Return a copy of `data` whose memory does not count towards `maxmemory` for as long as the copy exists."""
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
        """Yield `chunks`, while keeping the memory that their generator holds from counting towards `maxmemory`."""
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
        """Note that `size` bytes that were exempt from `maxmemory` have been freed. Any thread may call this.

        The next `count_bytes` subtracts them.
        """
        if size:  # It is always 0 on the Python engine, which may never call `count_bytes`.
            self._freed.append(size)

    def count_bytes(self) -> int:
        """Return the bytes now held by the buffers of snapshots and migrations, which are exempt from `maxmemory`."""
        while self._freed:
            self.held_bytes -= self._freed.popleft()
        return self.held_bytes


class ExemptSnapshot(IncrementalSnapshot):
    """A snapshot whose buffers, copies and output do not count toward `maxmemory`."""

    def __init__(self, memory: TransferMemory, *args: Any, **options: Any) -> None:
        """Start an incremental RDB snapshot whose buffers are charged to `memory`, and so are exempt from `maxmemory`.

        The other arguments are those of `IncrementalSnapshot`.
        """
        self._memory, self._account = memory, MemoryAccount(memory)
        super().__init__(*args, **options)

    def before_change(self, database: Database, slot: int, key: bytes) -> None:
        """Add the current value of `key` to the snapshot before it changes. The copy is exempt from `maxmemory`."""
        with self._account:
            super().before_change(database, slot, key)

    def step(self, keys_max: int, bytes_max: int) -> bytes:
        """Return the next bytes of the RDB, which do not count towards `maxmemory` while they wait to be written."""
        with self._account:
            return self._memory.exempt_output(super().step(keys_max, bytes_max))

    def __del__(self) -> None:
        """End the exemption of this snapshot's memory from `maxmemory`.

        `close` would be too early, because it does not free the buffers of an unfinished snapshot.
        """
        self._memory.release_later(self._account.size)
