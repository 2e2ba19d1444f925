"""Attribute memory to the reads that span several event-loop iterations, so that `maxmemory` can leave it out. No I/O.

On the native engine, every change of the allocator's count is charged to the account that is active. The Python engine has
no such count, and estimates what the account's owner refers to.
"""

from collections.abc import Callable, Generator
from contextlib import closing
from typing import cast

from hashslot.node.keyspace.reachable import estimate_reachable_bytes
from hashslot.node.native.choice import prefer_native

count_allocated: Callable[[], int] = prefer_native("allocated_bytes", int)
IS_ESTIMATED = count_allocated is int


class MemoryAccount:
    """The bytes that a query, cursor or transfer holds. Within its `with` block, which must not yield, it is active."""

    __slots__ = ("_memory", "_outer", "is_limited", "is_open", "size")

    def __init__(self, memory: AccountGroup) -> None:
        """Create a counter, initially 0, of one operation's memory. It adds to the total of the group `memory`."""
        self._memory, self.size, self.is_open = memory, 0, True
        self.is_limited = True
        """Whether its owner fails above the limit of its group."""

    def __enter__(self) -> None:
        """Charge the memory allocated in the `with` block to this account."""
        self._outer = self._memory.activate(self)

    def __exit__(self, *_: object) -> None:
        """Stop charging allocations to this account, and charge them to the one that was active before the `with` block."""
        self._memory.activate(self._outer)
        self._outer = None
        self._memory.on_change()

    def resize(self, size: int) -> None:
        """Set the memory charged to this account to `size` bytes, and update its group's total. Ignored once closed."""
        if self.is_open:
            size = max(size, 0)
            self._memory.held_bytes += size - self.size
            self.size = size

    def estimate(self, owner: object) -> None:
        """Set this account's size to the estimated bytes reachable from `owner`. Does nothing on the native engine."""
        if IS_ESTIMATED:
            self.resize(estimate_reachable_bytes(owner))

    def close(self) -> None:
        """Stop charging memory to this account. Any that is still allocated counts toward `maxmemory` from now on."""
        self.resize(0)
        self.is_open = False
        self._memory.on_change()


class AccountGroup:
    """Accounts of one kind. `held_bytes` is their total, and `active` the one that is being charged, if any."""

    def __init__(self, on_change: Callable[[], None]) -> None:
        """Create an empty group of memory accounts, whose total size is kept in `held_bytes`.

        `on_change` is called after that total has changed, before another request runs.
        """
        self.on_change = on_change
        self.held_bytes = self._allocated = 0
        self.active: MemoryAccount | None = None

    def activate(self, account: MemoryAccount | None) -> MemoryAccount | None:
        """Charge memory allocated from now on to `account`, and return the account that was active before.

        That account is first charged for the allocations made while it was active.
        """
        previous, allocated = self.active, count_allocated()
        if previous is not None and previous.is_open:  # `resize`, inlined
            change = max(allocated - self._allocated, -previous.size)
            previous.size += change
            self.held_bytes += change
        self.active, self._allocated = account, allocated
        return previous

    def run_uncharged[Yielded, Result](self, steps: Generator[Yielded, None, Result]) -> Generator[Yielded, None, Result]:
        """Run the generator `steps` without charging its allocations to the running query's memory account.

        This is for work that changes the node's own data, such as updating an index.
        """
        with closing(steps):
            while True:
                account = self.activate(None)
                try:
                    awaited = next(steps)
                except StopIteration as end:
                    return cast(Result, end.value)
                finally:
                    self.activate(account)
                yield awaited

    def split_active(self) -> MemoryAccount:
        """Return a new memory account that takes over all bytes charged to the active account, which drops to 0."""
        source, account = self.activate(self.active), MemoryAccount(self)
        assert source is not None
        account.resize(source.size)
        source.resize(0)
        return account
