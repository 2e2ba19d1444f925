"""Base classes that expose a test server's address and create clients for it."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable
from typing import Any, TypeVar
from urllib.parse import quote

ClientT = TypeVar("ClientT")


class ClientEndpoint(ABC):
    """A server or cluster that clients can connect to. Subclasses supply the address."""

    password = ""
    """The nodes' `requirepass`, or "" if there is none."""

    @abstractmethod
    def _get_entry_address(self) -> tuple[str, int]:
        """Return the host and port that new clients should connect to first."""

    @property
    def host(self) -> str:
        """The host of the first reachable node."""
        return self._get_entry_address()[0]

    @property
    def port(self) -> int:
        """The port of the first reachable node."""
        return self._get_entry_address()[1]

    @property
    def url(self) -> str:
        """The URL of the first reachable node, including the password if there is one: `redis://127.0.0.1:7000`."""
        login = f":{quote(self.password, safe='')}@" if self.password else ""
        return f"redis://{login}{self.host}:{self.port}"

    def connect(self, client: Callable[..., ClientT], **options: Any) -> ClientT:
        """Create a client from any library whose constructor accepts `host`, `port` and `password` keywords.

        Args:
            client: The client class or factory function.
            **options: Additional keyword arguments for `client`.

        Example:
            client = cluster.connect(valkey.ValkeyCluster, decode_responses=True)
        """
        if self.password:
            options.setdefault("password", self.password)
        return client(host=self.host, port=self.port, **options)


class ClusterEndpoint(ClientEndpoint):
    """A `ClientEndpoint` whose redis-py clients are cluster clients."""

    def get_client(self, **options: Any) -> Any:
        """Return a new `redis.RedisCluster`, passing `options` to its constructor. The caller closes it."""
        from redis import RedisCluster

        return self.connect(RedisCluster, **options)

    def get_async_client(self, **options: Any) -> Any:
        """Return a new `redis.asyncio.RedisCluster`, passing `options` to its constructor. The caller closes it."""
        from redis.asyncio import RedisCluster

        return self.connect(RedisCluster, **options)
