"""The URLs and redis-py clients of test servers, and base classes for those that hashslot's launcher does not run."""

from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any
from urllib.parse import quote, urlencode

if TYPE_CHECKING:
    import redis
    import redis.asyncio


def build_tls_options(files: Mapping[str, str]) -> dict[str, Any]:
    """Return redis-py's arguments for the TLS `files`, which are keyed by redis-cli's option names and empty without TLS."""
    if not files:
        return {}
    from hashslot.formats.addresses import REDIS_PY_ARGUMENTS

    return {"ssl": True} | {REDIS_PY_ARGUMENTS[name]: path for name, path in files.items()}


def build_access_options(password: str, tls_options: Mapping[str, Any]) -> dict[str, Any]:
    """Return the redis-py arguments for any `password` and for TLS."""
    return {"password": password, **tls_options} if password else dict(tls_options)


def format_login(password: str) -> str:
    """Return the part of a URL that holds `password`, or "" if there is none."""
    return f":{quote(password, safe='')}@" if password else ""


def format_url(host: str, port: int, password: str, tls_options: Mapping[str, Any]) -> str:
    """Return the URL of a node, with any password and TLS files."""
    if not tls_options:
        return f"redis://{format_login(password)}{host}:{port}"
    files = {name: value for name, value in tls_options.items() if name != "ssl"}
    query = urlencode(files | {"ssl_cert_reqs": "required"}, safe="/")  # Celery insists on that default being given.
    return f"rediss://{format_login(password)}{host}:{port}?{query}"


class ClusterEndpoint(ABC):
    """A cluster that clients can connect to. Subclasses supply the address."""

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
        """The URL of the first reachable node, with any password: `redis://127.0.0.1:7000`."""
        return format_url(self.host, self.port, self.password, {})

    def connect[ClientT](self, client: Callable[..., ClientT], **options: Any) -> ClientT:
        """Create a client from any library whose constructor accepts `host`, `port` and `password` keywords.

        Args:
            client: The client class or factory function.
            **options: Additional keyword arguments for `client`.

        Example:
            client = cluster.connect(valkey.ValkeyCluster, decode_responses=True)
        """
        return client(host=self.host, port=self.port, **(build_access_options(self.password, {}) | options))

    def get_client(self, **options: Any) -> redis.RedisCluster:
        """Return a new `redis.RedisCluster`, passing `options` to its constructor. The caller closes it."""
        from redis import RedisCluster

        return self.connect(RedisCluster, **options)

    def get_async_client(self, **options: Any) -> redis.asyncio.RedisCluster:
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
