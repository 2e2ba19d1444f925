"""Where a server of a test is, and the clients that connect to it."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, TypeVar
from urllib.parse import quote

ClientT = TypeVar("ClientT")


class ClientEndpoint:
    """Something with an address for clients."""

    password = ""
    """`requirepass` of the nodes, "" for none."""

    def _get_entry_address(self) -> tuple[str, int]:
        raise NotImplementedError

    @property
    def host(self) -> str:
        """Of the first node that can be reached."""
        return self._get_entry_address()[0]

    @property
    def port(self) -> int:
        """Of the first node that can be reached."""
        return self._get_entry_address()[1]

    @property
    def url(self) -> str:
        """Of the same node: redis://127.0.0.1:7000"""
        login = f":{quote(self.password, safe='')}@" if self.password else ""
        return f"redis://{login}{self.host}:{self.port}"

    def connect(self, client: Callable[..., ClientT], **options: Any) -> ClientT:
        """A client of any library that takes host, port and password by these names."""
        if self.password:
            options.setdefault("password", self.password)
        return client(host=self.host, port=self.port, **options)


class ClusterEndpoint(ClientEndpoint):
    """The same for a cluster."""

    def get_client(self, **options: Any) -> Any:
        """A new `redis.RedisCluster` with these options."""
        from redis import RedisCluster

        return self.connect(RedisCluster, **options)

    def get_async_client(self, **options: Any) -> Any:
        """A new `redis.asyncio.RedisCluster` with these options."""
        from redis.asyncio import RedisCluster

        return self.connect(RedisCluster, **options)
