"""`Server`: a standalone server for tests."""

import os
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any

from hashslot.testing.endpoints import format_login
from hashslot.testing.options import DataLoader, Version, format_target
from hashslot.testing.servers import ManagedServers

if TYPE_CHECKING:
    import redis
    import redis.asyncio


class Server(ManagedServers):
    """A standalone (non-cluster) server in a local process, with 16 databases by default.

    Args:
        port: The port to listen on. 0 picks a free port.
        unixsocket: The path of a Unix socket, or True for a temporary one. Clients and `url` then use it, and `port`
            still works.
        load, password, tls, follow_time, version, target, settings, **more: As for `Cluster`.

    Raises: TypeError for an unknown option. NotStarted from `start` or the `with` statement if the server cannot be
        started, and from other methods if it is not running.

    Example:
        with Server(maxmemory="100mb") as server:
            client = server.get_client()
            client.set("a", 1)
            server.reset()
            assert client.get("a") is None
    """

    _clustered = False

    def __init__(
        self,
        *,
        port: int = 0,
        load: DataLoader | None = None,
        password: str = "",
        tls: bool | None = None,
        unixsocket: str | os.PathLike[str] | bool = False,
        follow_time: bool = False,
        version: Version | None = None,
        target: str | os.PathLike[str] | None = None,
        settings: Mapping[str, object] | None = None,
        **more: object,
    ) -> None:
        """Configure a standalone test server; nothing runs until `start` or the `with` statement."""
        more = {**(settings or {}), **more, **format_target(target)}
        self._socket_path = ""
        if path := unixsocket or more.get("unixsocket"):
            # A relative path would be resolved in the node's directory, which suits only the temporary socket.
            more["unixsocket"] = self._socket_path = "redis.sock" if path is True else os.path.abspath(str(path))
        super().__init__(
            nodes=1, replicas=0, port=port, load=load, settings=more,
            password=password, tls=tls, follow_time=follow_time, version=version,
        )  # fmt: skip

    @property
    def unixsocket(self) -> str:
        """The path of the Unix socket, or "" if there is none."""
        if not self._socket_path:
            return ""
        return str(Path(self._parts.group.details.directory) / str(self.port) / self._socket_path)

    @property
    def url(self) -> str:
        """The server's URL, with any password and TLS files. It starts with `unix://` if there is a Unix socket."""
        return f"unix://{format_login(self.password)}{self.unixsocket}" if self._socket_path else super().url

    def get_client(self, **options: Any) -> redis.Redis:
        """Return a new `redis.Redis`, passing `options` to its constructor. The caller closes it."""
        from redis import Redis

        return self._create_client(Redis, options)

    def get_async_client(self, **options: Any) -> redis.asyncio.Redis:
        """Return a new `redis.asyncio.Redis`, passing `options` to its constructor. The caller closes it."""
        from redis.asyncio import Redis

        return self._create_client(Redis, options)

    def _create_client[ClientT](self, client: Callable[..., ClientT], options: dict[str, Any]) -> ClientT:
        """Return an instance of the redis-py class `client`, on the Unix socket if there is one."""
        if not self._socket_path:
            return self.connect(client, **options)
        return client(**({"unix_socket_path": self.unixsocket, "password": self.password or None} | options))
