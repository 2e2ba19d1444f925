"""Factories for pytest fixtures, for clusters and servers beyond the built-in ones.

    from hashslot import factories

    big_proc = factories.redis_cluster_proc(nodes=9, replicas=2)
    big = factories.redis_cluster("big_proc")

An argument that is left out is taken from the command line, then from the ini file (`pytest --help` lists the names).
"""

from __future__ import annotations

import functools
import inspect
import re
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from importlib import import_module
from typing import TYPE_CHECKING, Any, TypeVar
from weakref import WeakKeyDictionary

import pytest

if TYPE_CHECKING:
    from hashslot.testing.cluster import Cluster
    from hashslot.testing.external import ExternalCluster
    from hashslot.testing.servers import DataLoader, ManagedServers, Server

ServersT = TypeVar("ServersT", bound="ManagedServers")

OPTIONS = {
    "redis_cluster": {
        "nodes": "Number of cluster nodes.  [default: 6]",
        "replicas": "Replicas per primary.  [default: 1 with six or more nodes, otherwise 0]",
        "port": "Port of the first node.  [default: free ports]",
        "load": "Function that receives a client and writes the initial data, as package.module:name.",
        "settings": "A redis.conf setting for all nodes, such as 'maxclients 100'. Repeatable.",
    },
    "redis_cluster_noproc": {
        "host": "Host of any node of an existing cluster.  [default: 127.0.0.1]",
        "port": "Port of that node.  [default: 7000]",
        "password": "Password of the existing cluster.",
        "load": "Function that receives a client and writes data before each test, as package.module:name.",
    },
    "redis_node": {
        "port": "Port of the standalone server.  [default: a free port]",
        "load": "Function that receives a client and writes the initial data, as package.module:name.",
        "settings": "A redis.conf setting for the server, such as 'maxclients 100'. Repeatable.",
    },
}
"""Help text of each option, by fixture. `nodes` becomes `--redis-cluster-nodes 9` and `redis_cluster_nodes = 9`."""


def _resolve_options(config: pytest.Config, fixture: str, **options: Any) -> dict[str, Any]:
    """Return the keyword arguments for the cluster or server that the pytest fixture named `fixture` uses.

    Each of `options` that is None is looked up as `<fixture>_<option>` on pytest's command line, then in the ini file,
    and left out if it is still unset. The entries of the `settings` option become keyword arguments too.

    Raises: pytest.UsageError if a value is invalid.
    """
    for name, value in options.items():
        for source in (config.getoption, config.getini):
            if value in (None, []):
                value = source(f"{fixture}_{name}")
        try:
            options[name] = _parse_option(name, value)
        except ValueError as error:
            raise pytest.UsageError(f"{fixture}_{name}: {error}") from None
    settings = options.pop("settings", None) or {}
    return {name: value for name, value in options.items() if value not in (None, "")} | dict(settings)


def _parse_option(name: str, value: Any) -> Any:
    """Parse the command-line or ini `value` of the fixture option `name`, and return the result.

    "nodes", "replicas" and "port" become integers, "load" the function that "module:function" names, and "settings" a
    dict. Other options, and values that are already parsed, are returned unchanged.

    Raises: ValueError if the text is invalid.
    """
    if name == "settings" and isinstance(value, list):
        return dict(_parse_setting(line) for line in value)
    text = value.strip() if isinstance(value, str) else ""
    if not text:
        return value
    if name in ("nodes", "replicas", "port"):
        if not text.isdecimal():
            raise ValueError(f"{text!r} is not a number")
        return int(text)
    if name == "load":
        module, _, function = text.partition(":")
        if not function:
            raise ValueError(f"{text!r} is not package.module:function")
        return getattr(import_module(module), function)
    return value


def _parse_setting(line: str) -> tuple[str, str]:
    """Parse `name value` (redis.conf style) or `name = value` (ini style). Hyphens in the name become underscores.

    Raises: ValueError if the value is missing.
    """
    name, *rest = re.split(r"\s*=\s*|\s+", line.strip(), maxsplit=1)
    if not rest:
        raise ValueError(f"{line!r} has no value. Use redis.conf syntax, such as 'maxclients 100'.")
    value = rest[0]
    if len(value) > 1 and value[0] == value[-1] and value[0] in "\"'":
        value = value[1:-1]
    return name.lower().replace("-", "_"), value


def redis_cluster_proc(
    nodes: int | None = None,
    replicas: int | None = None,
    port: int | None = None,
    load: DataLoader | None = None,
    settings: Mapping[str, object] | None = None,
) -> Any:
    """Create a session-scoped fixture that yields a running `hashslot.Cluster`.

    Failures injected by a test are undone before the next test starts.

    Args:
        nodes: The total number of nodes (default 6).
        replicas: The number of replicas per primary (default 1 with six or more nodes, otherwise 0).
        port: The first node's port (default: free ports).
        load: A function that receives a client and writes the initial data. It is called once.
        settings: redis.conf settings for all nodes.

    Example:
        shop_proc = factories.redis_cluster_proc(nodes=3, settings={"maxclients": 100})
    """

    @pytest.fixture(scope="session")
    def process(request: pytest.FixtureRequest) -> Iterator[Cluster]:
        """A running hashslot.Cluster: its nodes, ports and URL, client factories, and failure injection."""
        from hashslot.testing.cluster import Cluster

        options = _resolve_options(
            request.config, "redis_cluster", nodes=nodes, replicas=replicas, port=port, load=load, settings=settings
        )
        with _run_and_track(Cluster(**options)) as cluster:
            yield cluster

    return process


def redis_cluster_noproc(
    host: str | None = None, port: int | None = None, password: str | None = None, load: DataLoader | None = None
) -> Any:
    """Create a session-scoped fixture for a cluster that is already running, to be passed by name to `redis_cluster`.

    Client fixtures built on it run FLUSHALL before each test, so never point it at data that you want to keep.

    Args:
        host: The address of any node (default 127.0.0.1).
        port: That node's port (default 7000).
        password: The cluster's password.
        load: A function that receives a client and writes data before each test.

    Example:
        staging_proc = factories.redis_cluster_noproc(port=7100)
        staging = factories.redis_cluster("staging_proc")
    """

    @pytest.fixture(scope="session")
    def running(request: pytest.FixtureRequest) -> Iterator[ExternalCluster]:
        """A cluster that is already running. Client fixtures built on it flush it before each test."""
        from hashslot.testing.external import ExternalCluster

        options = _resolve_options(
            request.config, "redis_cluster_noproc", host=host, port=port, password=password, load=load
        )
        cluster = ExternalCluster(**options)
        yield cluster
        cluster.close()

    return running


def redis_node_proc(
    port: int | None = None, load: DataLoader | None = None, settings: Mapping[str, object] | None = None
) -> Any:
    """Create a session-scoped fixture that yields a running `hashslot.Server`.

    Args:
        port: The server's port (default: a free port).
        load: A function that receives a client and writes the initial data. It is called once.
        settings: redis.conf settings for the server.

    Example:
        cache_proc = factories.redis_node_proc(settings={"maxmemory": "100mb"})
    """

    @pytest.fixture(scope="session")
    def process(request: pytest.FixtureRequest) -> Iterator[Server]:
        """A running standalone hashslot.Server."""
        from hashslot.testing.servers import Server

        options = _resolve_options(request.config, "redis_node", port=port, load=load, settings=settings)
        with _run_and_track(Server(**options)) as server:
            yield server

    return process


def redis_cluster(process: str = "redis_cluster_proc", **client: Any) -> Any:
    """Create a fixture that resets a cluster before each test and returns a `redis.RedisCluster` for it.

    Args:
        process: The name of a fixture created by `redis_cluster_proc` or `redis_cluster_noproc`.
        **client: Keyword arguments for `redis.RedisCluster`.

    Example:
        shop = factories.redis_cluster("shop_proc", decode_responses=True)
    """
    return _make_client_fixture(process, client, "A redis.RedisCluster for a cluster that is reset before each test.")


def redis_cluster_async(process: str = "redis_cluster_proc", **client: Any) -> Any:
    """Like `redis_cluster`, but the fixture returns a `redis.asyncio.RedisCluster`.

    The client is closed when the test ends, on the test's own event loop.
    """
    return _make_async_client_fixture(
        process, client, "A redis.asyncio.RedisCluster for a cluster that is reset before each test."
    )


def redis_node(process: str = "redis_node_proc", **client: Any) -> Any:
    """Create a fixture that resets a standalone server before each test and returns a `redis.Redis` for it.

    Args:
        process: The name of a fixture created by `redis_node_proc`.
        **client: Keyword arguments for `redis.Redis`.

    Example:
        cache = factories.redis_node("cache_proc", db=1)
    """
    return _make_client_fixture(process, client, "A redis.Redis for a standalone server that is reset before each test.")


def redis_node_async(process: str = "redis_node_proc", **client: Any) -> Any:
    """Like `redis_node`, but the fixture returns a `redis.asyncio.Redis`, which is closed when the test ends."""
    return _make_async_client_fixture(
        process, client, "A redis.asyncio.Redis for a standalone server that is reset before each test."
    )


def _make_client_fixture(process: str, options: dict[str, Any], doc: str) -> Any:
    """Create a fixture that resets the servers of the fixture named `process` and returns a client built with `options`.

    The client is reused between tests until the nodes restart. `doc` is shown by `pytest --fixtures`.
    """
    clients: WeakKeyDictionary[Any, tuple[int, Any]] = WeakKeyDictionary()

    def client(request: pytest.FixtureRequest) -> Any:
        servers = request.getfixturevalue(process)
        servers.reset()
        start_count, cached_client = clients.get(servers, (0, None))
        if start_count != servers.starts:  # Reconnecting for every test would take longer than the reset itself.
            cached_client = servers.get_client(**options)
            clients[servers] = servers.starts, cached_client
            servers.closing.callback(cached_client.close)
        return cached_client

    client.__doc__ = doc
    return pytest.fixture(client)


def _make_async_client_fixture(process: str, options: dict[str, Any], doc: str) -> Any:
    """Create a fixture that resets the servers of the fixture named `process` and returns a new asyncio client.

    `options` go to the client. `doc` is shown by `pytest --fixtures`.
    """

    def client(request: pytest.FixtureRequest) -> Any:
        servers = request.getfixturevalue(process)
        servers.reset()
        async_client = servers.get_async_client(**options)
        if inspect.iscoroutinefunction(request.node.obj):
            request.node.obj = _close_client_after(request.node.obj, async_client)
        return async_client

    client.__doc__ = doc
    return pytest.fixture(client)


def _close_client_after(test: Callable[..., Any], client: Any) -> Callable[..., Any]:
    """Wrap the async function `test` so that it closes `client` when it ends.

    Fixture teardown is too late for this: depending on the test runner, the event loop may be gone by then.
    """

    @functools.wraps(test)
    async def run(*args: Any, **kwargs: Any) -> Any:
        """Await the wrapped test and return its result, closing the Redis client even if the test fails."""
        try:
            return await test(*args, **kwargs)
        finally:
            await client.aclose()

    return run


# Cleanup after each test ----------------------------------------------------------------------------------------------

_RUNNING: list[ManagedServers] = []


@contextmanager
def _run_and_track(servers: ServersT) -> Iterator[ServersT]:
    """Start `servers` (a cluster or a single server), yield it, and stop it when the context ends.

    Meanwhile it is registered with `reset_disturbed_servers`, which undoes injected failures after each test.
    """
    with servers:
        _RUNNING.append(servers)
        try:
            yield servers
        finally:
            _RUNNING.remove(servers)


def reset_disturbed_servers() -> None:
    """Reset every running cluster or server in which a test has injected a failure."""
    for servers in _RUNNING:
        if servers.is_disturbed:
            servers.reset()


put_right = reset_disturbed_servers
"""Compatibility alias."""
