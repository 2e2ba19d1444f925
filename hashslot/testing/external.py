"""`ExternalCluster`: lets the client fixtures use a cluster that hashslot did not start."""

from __future__ import annotations

from contextlib import ExitStack
from typing import TYPE_CHECKING, Any

from hashslot.testing.endpoints import ClusterEndpoint

if TYPE_CHECKING:
    from hashslot.testing.options import DataLoader


class ExternalCluster(ClusterEndpoint):
    """An already running cluster, reached through the node at `host`:`port`.

    `reset` runs FLUSHALL, so never point this at data that you want to keep.

    Args:
        host: The address of any node.
        port: That node's port.
        password: The cluster's password, or "" for none.
        load: A function that receives a client and writes data after each flush.
    """

    def __init__(
        self, host: str = "127.0.0.1", port: int = 7000, password: str = "", load: DataLoader | None = None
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

    def _get_entry_address(self) -> tuple[str, int]:
        """Return the host and port that were given to the constructor, which new clients connect to."""
        return self._address

    @property
    def ports(self) -> list[int]:
        """The client ports of all nodes."""
        return [node.port for node in self._client.get_nodes()]

    def reset(self) -> None:
        """Flush all primaries, then call the `load` function if there is one."""
        self._client.flushall(target_nodes=self._client.PRIMARIES)
        if self._load is not None:
            self._load(self._client)

    def close(self) -> None:
        """Close the clients. The cluster keeps running."""
        self.closing.close()
        self._client.close()
