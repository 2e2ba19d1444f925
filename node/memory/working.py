"""The working memory of queries and cursors. It is exempt from `maxmemory`, and has a limit of its own. No I/O.

Redis runs a query in one step, so eviction never sees its temporary memory. Here other requests run between a query's
slices, and would evict keys to make room for it.
"""

from collections.abc import Callable, Mapping

from hashslot.node.keyspace.lazy_free import LazyFreeQueue
from hashslot.node.keyspace.memory_accounts import IS_ESTIMATED, AccountGroup, MemoryAccount
from hashslot.node.memory.client_census import ClientCensus
from hashslot.node.protocol.errors import CommandError
from hashslot.node.settings.config import Config
from hashslot.node.state.client import Client
from hashslot.node.state.node_io import NodeIO

SMALL_QUERY_BYTES = 256 << 10
"""A query that holds no more than this runs even at the limit, so that large ones cannot lock out all others."""
_DEFAULT_LIMIT_MIN, _DEFAULT_LIMIT_WITHOUT_MAXMEMORY = 128 << 20, 2 << 30
_FREE_STEP_ELEMENTS = 2000
_OUTPUT_MEASURED_MS = 300
"""The time after which `Client.output_bytes` includes a reply that is held back."""


class WorkingMemory(AccountGroup):
    """The accounts of a node's queries and cursors."""

    def __init__(
        self, config: Config, io: NodeIO, clients: Mapping[int, Client], census: ClientCensus, on_change: Callable[[], None]
    ) -> None:
        """Create the counter of the memory that search queries, their cursors and their unsent replies hold."""
        super().__init__(on_change)
        self._config, self._io, self._clients = config, io, clients
        self._census = census
        self._replied_ms: dict[Client, int] = {}
        """The clients that may have unsent replies to queries, with the time of the latest."""
        self._replies: list[tuple[Client, MemoryAccount]] = []
        """The accounts of large replies that a connection holds as Python objects."""

    # The limit --------------------------------------------------------------------------------------------------------

    @property
    def limit(self) -> int:
        """`maxmemory-queries` in bytes, or its default for the current `maxmemory`."""
        maxmemory = self._config.maxmemory
        default = max(_DEFAULT_LIMIT_MIN, maxmemory // 4) if maxmemory else _DEFAULT_LIMIT_WITHOUT_MAXMEMORY
        return self._config.maxmemory_queries or default

    @property
    def used(self) -> int:
        """The bytes of memory that search and time series queries, cursors and their unsent replies hold."""
        copies = sum([account.size for _, account in self._replies])
        return self.held_bytes + max(0, self.count_output() - copies)

    def check_limit(self) -> None:
        """Raise CommandError if queries and cursors use more memory than `maxmemory-queries` allows."""
        if self.used > self.limit:
            raise CommandError(
                f"ERR Queries and cursors need more than {self.limit} bytes on one node. Narrow the query, "
                "delete unused cursors with FT.CURSOR DEL, or raise maxmemory-queries"
            )

    def waive_limit(self) -> None:
        """Exempt the running query from `maxmemory-queries`. Use this for a query that frees memory by finishing."""
        assert self.active is not None
        self.active.is_limited = False

    # Memory that outlasts a query -------------------------------------------------------------------------------------

    def free_and_close(self, account: MemoryAccount, garbage: LazyFreeQueue) -> None:
        """Free a query's `garbage` in background steps, and then close the memory `account` that it is charged to."""
        with account:
            garbage.free(_FREE_STEP_ELEMENTS)
        if garbage:
            self._io.scheduler.start(lambda: self.free_and_close(account, garbage))
        else:
            account.close()

    def close_when_sent(self, account: MemoryAccount, client: Client, *, is_written: bool) -> None:
        """Close a query's memory `account` once its reply no longer takes memory. A small account is closed at once.

        The reply counts as working memory until `client` has received it. With `is_written`, the reply is in the output
        buffer of `client`, and the account stays open until that is sent. Otherwise the reply has yet to be encoded, and
        the account is closed in the next iteration of the event loop.
        """
        self._replied_ms[client] = self._io.monotonic_ms()
        if IS_ESTIMATED or account.size <= SMALL_QUERY_BYTES:
            account.close()
            return
        if is_written:
            self._replies.append((client, account))
        self._io.call_later(0, self.forget_sent_replies if is_written else account.close)
        self.on_change()

    def count_output(self) -> int:
        """Return the total bytes in the output buffers of the clients that are still being sent a query's reply."""
        if not self._replied_ms:
            return 0
        self._census.update()
        return sum([client.output_bytes for client in self._census.sending.keys() & self._replied_ms.keys()])

    def _is_sending(self, client: Client) -> bool:
        """Return whether `client` is connected and has unsent output."""
        return client.output_bytes > 0 and client.id in self._clients

    def forget_sent_replies(self) -> None:
        """Stop counting query replies against `maxmemory-queries` once their clients have no unsent output."""
        for client, account in self._replies:
            if not self._is_sending(client):
                account.close()
        self._replies = [pair for pair in self._replies if pair[1].size]
        for client, replied_ms in list(self._replied_ms.items()):
            if not self._is_sending(client) and self._io.monotonic_ms() - replied_ms >= _OUTPUT_MEASURED_MS:
                del self._replied_ms[client]
