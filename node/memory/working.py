"""The working memory of queries and cursors. It is exempt from `maxmemory`, and has a limit of its own. No I/O.

Redis runs a query in one step, so eviction never sees its temporary memory. Here other requests run between a query's
slices, and would evict keys to make room for it.

Each query and cursor has a `MemoryAccount`. On the native engine, every change of the allocator's count is charged to the
account that is active. The Python engine has no such count, and estimates what the account's owner refers to.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Mapping
from contextlib import closing
from typing import TypeVar, cast

from hashslot.node.engine.choice import prefer_native
from hashslot.node.engine.client import Client
from hashslot.node.engine.errors import CommandError
from hashslot.node.engine.lazy_free import LazyFreeQueue
from hashslot.node.engine.node_io import NodeIO
from hashslot.node.memory.reachable import estimate_reachable_bytes
from hashslot.node.settings.config import Config

Yielded = TypeVar("Yielded")
Result = TypeVar("Result")

SMALL_QUERY_BYTES = 256 << 10
"""A query that holds no more than this runs even at the limit, so that large ones cannot lock out all others."""
_DEFAULT_LIMIT_MIN, _DEFAULT_LIMIT_WITHOUT_MAXMEMORY = 128 << 20, 2 << 30
_FREE_STEP_ELEMENTS = 2000
_OUTPUT_MEASURED_MS = 300
"""The time after which `Client.output_bytes` includes a reply that is held back."""

_count_allocated: Callable[[], int] = prefer_native("allocated_bytes", int)
_IS_ESTIMATED = _count_allocated is int


class MemoryAccount:
    """The bytes that one query or cursor holds. Within its `with` block, which must not yield, it is the active account."""

    __slots__ = ("_is_open", "_memory", "_outer", "size")

    def __init__(self, memory: WorkingMemory) -> None:
        """Open an empty account, which adds to the total of `memory`."""
        self._memory, self.size, self._is_open = memory, 0, True

    def __enter__(self) -> None:
        """Become the active account."""
        self._outer = self._memory.activate(self)

    def __exit__(self, *_: object) -> None:
        """Make the previous account the active one again."""
        self._memory.activate(self._outer)
        self._outer = None
        self._memory.on_change()

    def resize(self, size: int) -> None:
        """Set the bytes that the account holds, unless it is closed."""
        if self._is_open:
            size = max(size, 0)
            self._memory.held_bytes += size - self.size
            self.size = size

    def estimate(self, owner: object) -> None:
        """On the Python engine, set the size to about that of the objects that `owner` refers to."""
        if _IS_ESTIMATED:
            self.resize(estimate_reachable_bytes(owner))

    def close(self) -> None:
        """Release the account. Whatever is still allocated counts toward `maxmemory` from now on."""
        self.resize(0)
        self._is_open = False
        self._memory.on_change()


class WorkingMemory:
    """The accounts of one node. `held_bytes` is their total, and `active` the one that is being charged, if any."""

    def __init__(self, config: Config, io: NodeIO, clients: Mapping[int, Client], on_change: Callable[[], None]) -> None:
        """Start without accounts. `on_change` is called after `held_bytes` has changed, before another request runs."""
        self._config, self._io, self._clients, self.on_change = config, io, clients, on_change
        self.held_bytes = self._allocated = 0
        self.active: MemoryAccount | None = None
        self._replied_ms: dict[Client, int] = {}
        """The clients that may have unsent replies to queries, with the time of the latest."""
        self._replies: list[tuple[Client, MemoryAccount]] = []
        """The accounts of large replies that a connection holds as Python objects."""

    def activate(self, account: MemoryAccount | None) -> MemoryAccount | None:
        """Bring the active account up to date and return it. Charge `account` from now on."""
        previous, allocated = self.active, _count_allocated()
        if previous is not None:
            previous.resize(previous.size + allocated - self._allocated)
        self.active, self._allocated = account, allocated
        return previous

    def run_uncharged(self, steps: Generator[Yielded, None, Result]) -> Generator[Yielded, None, Result]:
        """Run `steps`, by which a query changes the node's data, without charging that query."""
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
        """Move all that the active account holds to a new account, and return that."""
        source, account = self.activate(self.active), MemoryAccount(self)
        assert source is not None
        account.resize(source.size)
        source.resize(0)
        return account

    # The limit --------------------------------------------------------------------------------------------------------

    @property
    def limit(self) -> int:
        """`maxmemory-queries` in bytes, or its default for the current `maxmemory`."""
        maxmemory = self._config.maxmemory
        default = max(_DEFAULT_LIMIT_MIN, maxmemory // 4) if maxmemory else _DEFAULT_LIMIT_WITHOUT_MAXMEMORY
        return self._config.maxmemory_queries or default

    @property
    def used(self) -> int:
        """The bytes of all queries, cursors and their unsent replies."""
        copies = sum([account.size for _, account in self._replies])
        return self.held_bytes + max(0, self.count_output() - copies)

    def check_limit(self) -> None:
        """Raise CommandError if queries and cursors hold more than the limit."""
        if self.used > self.limit:
            raise CommandError(
                f"ERR Queries and cursors need more than {self.limit} bytes on one node. Narrow the query, "
                "delete unused cursors with FT.CURSOR DEL, or raise maxmemory-queries"
            )

    # What outlasts a query --------------------------------------------------------------------------------------------

    def free_and_close(self, account: MemoryAccount, garbage: LazyFreeQueue) -> None:
        """Free `garbage` a little at a time, and then close `account`, which holds it."""
        with account:
            garbage.free(_FREE_STEP_ELEMENTS)
        if garbage:
            self._io.call_later(0, lambda: self.free_and_close(account, garbage))
        else:
            account.close()

    def close_when_sent(self, account: MemoryAccount, client: Client, *, is_written: bool) -> None:
        """Count the reply of the query with `account` as working memory until `client` has received it.

        If it `is_written` to the connection, the account has what that holds. Otherwise it has the reply before encoding.
        """
        self._replied_ms[client] = self._io.monotonic_ms()
        if _IS_ESTIMATED or account.size <= SMALL_QUERY_BYTES:
            account.close()
            return
        if is_written:
            self._replies.append((client, account))
        self._io.call_later(0, self.forget_sent_replies if is_written else account.close)
        self.on_change()

    def count_output(self) -> int:
        """Return the size of the output buffers that have replies to queries."""
        return sum([client.output_bytes for client in self._replied_ms if self._is_sending(client)])

    def _is_sending(self, client: Client) -> bool:
        """Return whether `client` is connected and has unsent output."""
        return client.output_bytes > 0 and client.id in self._clients

    def forget_sent_replies(self) -> None:
        """Stop counting the replies that have been sent."""
        for client, account in self._replies:
            if not self._is_sending(client):
                account.close()
        self._replies = [pair for pair in self._replies if pair[1].size]
        for client, replied_ms in list(self._replied_ms.items()):
            if not self._is_sending(client) and self._io.monotonic_ms() - replied_ms >= _OUTPUT_MEASURED_MS:
                del self._replied_ms[client]
