"""`ExternalCluster`: lets the client fixtures use a cluster that hashslot did not start."""

from contextlib import ExitStack, closing
from typing import TYPE_CHECKING, Any

from hashslot.formats.quantities import format_count
from hashslot.testing.endpoints import ClusterEndpoint

if TYPE_CHECKING:
    from hashslot.testing.options import DataLoader


class ExternalCluster(ClusterEndpoint):
    """An already running cluster, reached through the node at `host`:`port`.

    `reset` runs FLUSHALL, so it refuses a cluster that had keys before. For the next session, `close` then flushes too.

    Args:
        host: The address of any node.
        port: That node's port.
        password: The cluster's password, or "" for none.
        load: A function that receives a client and writes data after each flush.
        flush: Whether `reset` may also delete the keys that the cluster had before.
    """

    def __init__(
        self,
        host: str = "127.0.0.1",
        port: int = 7000,
        password: str = "",
        load: DataLoader | None = None,
        *,
        flush: bool = False,
    ) -> None:
        """Connect to an already running cluster through the node at `host`:`port`, for use by the test fixtures.

        `load` is a function that receives a client and writes data after each `reset`.
        """
        self._address = host, port
        self.password = password
        self._load = load
        self.starts = 1
        self.closing = ExitStack()
        self._client: Any = self.get_client()
        self._may_flush_old_keys = flush
        self._old_keys = 0 if flush else self._count_keys()
        self._has_flushed = False

    def _count_keys(self) -> int:
        """Return the number of keys on all primaries, in all databases."""
        sections = [self._client.info("keyspace", target_nodes=node) for node in self._client.get_primaries()]
        return sum(database["keys"] for section in sections for database in section.values())

    def _get_entry_address(self) -> tuple[str, int]:
        """Return the host and port that were given to the constructor, which new clients connect to."""
        return self._address

    @property
    def ports(self) -> list[int]:
        """The client ports of all nodes."""
        return [node.port for node in self._client.get_nodes()]

    def reset(self) -> None:
        """Flush all primaries, then call the `load` function if there is one.

        Raises: RuntimeError if the cluster had keys before, unless `flush` is set.
        """
        if self._old_keys:
            host, port = self._address
            raise RuntimeError(
                f"The cluster at {host}:{port} has {format_count(self._old_keys, 'key')}, which the tests would delete. "
                "Use another cluster, or allow that with --hashslot-cluster-noproc-flush or flush=True."
            )
        self._client.flushall(target_nodes=self._client.PRIMARIES)
        self._has_flushed = True
        if self._load is not None:
            self._load(self._client)

    def close(self) -> None:
        """Close the clients. The cluster keeps running, and is left empty if it was found so."""
        self.closing.close()
        with closing(self._client):
            if self._has_flushed and not self._may_flush_old_keys:
                self._client.flushall(target_nodes=self._client.PRIMARIES)
