"""A cluster that runs already, for tests that are to use it as they would use one of their own."""

from __future__ import annotations

from contextlib import ExitStack
from typing import TYPE_CHECKING

from hashslot.testing.endpoints import ClusterEndpoint

if TYPE_CHECKING:
    from hashslot.testing.servers import DataLoader


class ExternalCluster(ClusterEndpoint):
    """The cluster of which a node listens at this address. Tests empty it: name none that has data of yours.

    load: a function that puts data in before each test, by the client that it is given.
    """

    def __init__(
        self, host: str = "127.0.0.1", port: int = 7000, password: str = "", load: DataLoader | None = None
    ) -> None:
        self._address = host, port
        self.password = password
        self._load = load
        self.starts = 1
        self.closing = ExitStack()
        self._client = self.get_client()

    def _get_entry_address(self) -> tuple[str, int]:
        return self._address

    @property
    def ports(self) -> list[int]:
        """Of all nodes."""
        return [one.port for one in self._client.get_nodes()]

    def reset(self) -> None:
        """Empty it, and put the data in."""
        self._client.flushall(target_nodes=self._client.PRIMARIES)
        if self._load is not None:
            self._load(self._client)

    def close(self) -> None:
        """Let go of it. It runs on."""
        self.closing.close()
        self._client.close()
