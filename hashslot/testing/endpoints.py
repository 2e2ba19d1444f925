"""Base classes that expose a test server's address and create clients for it."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping
from typing import Any, TypeVar
from urllib.parse import quote, urlencode

ClientT = TypeVar("ClientT")


class ClientEndpoint(ABC):
    """A server or cluster that clients can connect to. Subclasses supply the address."""

    password = ""
    """The nodes' `requirepass`, or "" if there is none."""
    tls_options: Mapping[str, Any] = {}
    """The redis-py arguments for connecting with TLS, such as `ssl_ca_certs`. Empty without TLS."""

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
        """The URL of the first reachable node, with any password and TLS files: `redis://127.0.0.1:7000`."""
        if not self.tls_options:
            return f"redis://{self._format_login()}{self.host}:{self.port}"
        files = {name: value for name, value in self.tls_options.items() if name != "ssl"}
        query = urlencode(files | {"ssl_cert_reqs": "required"}, safe="/")  # Celery insists on that default being given.
        return f"rediss://{self._format_login()}{self.host}:{self.port}?{query}"

    def _format_login(self) -> str:
        """Return the part of a URL that holds the password, or "" if there is none."""
        return f":{quote(self.password, safe='')}@" if self.password else ""

    @property
    def _access_options(self) -> dict[str, Any]:
        """The redis-py arguments for the password and for TLS."""
        return {**({"password": self.password} if self.password else {}), **self.tls_options}

    def connect(self, client: Callable[..., ClientT], **options: Any) -> ClientT:
        """Create a client from any library whose constructor accepts `host`, `port` and `password` keywords.

        With TLS, it is also given `tls_options`.

        Args:
            client: The client class or factory function.
            **options: Additional keyword arguments for `client`.

        Example:
            client = cluster.connect(valkey.ValkeyCluster, decode_responses=True)
        """
        return client(host=self.host, port=self.port, **(self._access_options | options))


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


def close_client(client: Any) -> None:
    """Close all connections of a synchronous client of any redis-py version, or of a `redis.Sentinel`."""
    for own_client in getattr(client, "sentinels", [client]):
        own_client.close()
        if pool := getattr(own_client, "connection_pool", None):  # Before redis-py 5, `close` leaves the pool open.
            pool.disconnect()


async def close_async_client(client: Any) -> None:
    """Close an asyncio client of any redis-py version or, for a `Sentinel`, its client for each sentinel."""
    for own_client in getattr(client, "sentinels", [client]):
        await (getattr(own_client, "aclose", None) or own_client.close)()
