"""Makes fixtures for pytest: more clusters and servers than those that are there by themselves.

    from hashslot import factories

    big_proc = factories.redis_cluster_proc(nodes=9, replicas=2)
    big = factories.redis_cluster("big_proc")

Whatever is not said here comes from the command line, and then from the ini file (`pytest --help` has the names).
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
        "nodes": "Nodes of the cluster.  [default: 6]",
        "replicas": "Replicas of each primary.  [default: 1 from six nodes on, else 0]",
        "port": "Port of the first node.  [default: free ports]",
        "load": "Function that puts data in before all tests, by the client that it is given: package.module:name",
        "settings": "Settings of the nodes, as in redis.conf: maxclients 100",
    },
    "redis_cluster_noproc": {
        "host": "Address of a cluster that runs already.  [default: 127.0.0.1]",
        "port": "Port of one of its nodes.  [default: 7000]",
        "password": "Its password.",
        "load": "Function that puts data in before each test.",
    },
    "redis_node": {
        "port": "Port of the standalone server.  [default: a free port]",
        "load": "Function that puts data in before all tests.",
        "settings": "Settings of the server.",
    },
}
"""By the fixture that they are for: `--redis-cluster-nodes 9` and `redis_cluster_nodes = 9`."""


def _resolve_options(config: pytest.Config, fixture: str, **given: Any) -> dict[str, Any]:
    """Each option as it was given to the factory, on the command line or in the ini file; without those nobody names."""
    for name, value in given.items():
        for source in (config.getoption, config.getini):
            if value in (None, []):
                value = source(f"{fixture}_{name}")
        try:
            given[name] = _parse_option(name, value)
        except ValueError as error:
            raise pytest.UsageError(f"{fixture}_{name}: {error}") from None
    settings = given.pop("settings", None) or {}
    return {name: value for name, value in given.items() if value not in (None, "")} | dict(settings)


def _parse_option(name: str, value: Any) -> Any:
    """What a text means. ValueError says what is wrong with it."""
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
    """Name and value, written as in redis.conf or as in an ini file."""
    name, *rest = re.split(r"\s*=\s*|\s+", line.strip(), maxsplit=1)
    if not rest:
        raise ValueError(f"{line!r} has no value: write it as in redis.conf, maxclients 100")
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
    """A fixture that is a running `hashslot.Cluster`, one for the whole session."""

    @pytest.fixture(scope="session")
    def process(request: pytest.FixtureRequest) -> Iterator[Cluster]:
        """A running cluster: its nodes, ports and URL, clients for it, and failures on request."""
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
    """A fixture for a cluster that runs already, for `redis_cluster` to be made of."""

    @pytest.fixture(scope="session")
    def running(request: pytest.FixtureRequest) -> Iterator[ExternalCluster]:
        """A cluster that runs already. Tests empty it."""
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
    """A fixture that is a running `hashslot.Server`, one for the whole session."""

    @pytest.fixture(scope="session")
    def process(request: pytest.FixtureRequest) -> Iterator[Server]:
        """A running standalone server."""
        from hashslot.testing.servers import Server

        options = _resolve_options(request.config, "redis_node", port=port, load=load, settings=settings)
        with _run_and_track(Server(**options)) as server:
            yield server

    return process


def redis_cluster(process: str = "redis_cluster_proc", **client: Any) -> Any:
    """A fixture that is a client of redis-py for the cluster of another fixture, which is as new for each test.

    client: options of `redis.RedisCluster`, such as `decode_responses=True`.
    """
    return _make_client_fixture(process, client, "A redis-py client of a cluster that is as new.")


def redis_cluster_async(process: str = "redis_cluster_proc", **client: Any) -> Any:
    """As `redis_cluster`, with a client for asyncio. It is closed at the end of the test, in the test's own event loop."""
    return _make_async_client_fixture(process, client, "An asyncio client of redis-py for a cluster that is as new.")


def redis_node(process: str = "redis_node_proc", **client: Any) -> Any:
    """As `redis_cluster`, for a standalone server."""
    return _make_client_fixture(process, client, "A redis-py client of a standalone server that is as new.")


def redis_node_async(process: str = "redis_node_proc", **client: Any) -> Any:
    """As `redis_cluster_async`, for a standalone server."""
    return _make_async_client_fixture(
        process, client, "An asyncio client of redis-py for a standalone server that is as new."
    )


def _make_client_fixture(process: str, options: dict[str, Any], told: str) -> Any:
    clients: WeakKeyDictionary[Any, tuple[int, Any]] = WeakKeyDictionary()

    def client(request: pytest.FixtureRequest) -> Any:
        servers = request.getfixturevalue(process)
        servers.reset()
        start, made = clients.get(servers, (0, None))
        if start != servers.starts:  # Else its connections are good still: others would take longer than all the rest.
            made = servers.get_client(**options)
            clients[servers] = servers.starts, made
            servers.closing.callback(made.close)
        return made

    client.__doc__ = told
    return pytest.fixture(client)


def _make_async_client_fixture(process: str, options: dict[str, Any], told: str) -> Any:
    def client(request: pytest.FixtureRequest) -> Any:
        servers = request.getfixturevalue(process)
        servers.reset()
        made = servers.get_async_client(**options)
        if inspect.iscoroutinefunction(request.node.obj):
            request.node.obj = _close_client_after(request.node.obj, made)
        return made

    client.__doc__ = told
    return pytest.fixture(client)


def _close_client_after(test: Callable[..., Any], client: Any) -> Callable[..., Any]:
    """The test, which closes this client at its end: whatever runs the test, later there is no event loop to do so."""

    @functools.wraps(test)
    async def run(*args: Any, **kwargs: Any) -> Any:
        try:
            return await test(*args, **kwargs)
        finally:
            await client.aclose()

    return run


# After each test ------------------------------------------------------------------------------------------------------

_RUNNING: list[ManagedServers] = []


@contextmanager
def _run_and_track(servers: ServersT) -> Iterator[ServersT]:
    with servers:
        _RUNNING.append(servers)
        try:
            yield servers
        finally:
            _RUNNING.remove(servers)


def reset_disturbed_servers() -> None:
    """Mend what tests have broken."""
    for servers in _RUNNING:
        if servers.is_disturbed:
            servers.reset()
