"""Factories for pytest fixtures, for clusters and servers beyond the built-in ones.

    from hashslot import factories

    big_proc = factories.redis_cluster_proc(shards=3, replicas=2)
    big = factories.redis_cluster("big_proc")

An argument that is left out is taken from the command line, then from the ini file (`pytest --help` lists the names).
"""

# Older versions of pytest evaluate the annotations of fixtures, whose types are not imported here.
from __future__ import annotations

import functools
import inspect
import os
from collections.abc import Callable, Iterator, Mapping
from importlib import import_module
from typing import TYPE_CHECKING, Any
from weakref import WeakKeyDictionary

import pytest

if TYPE_CHECKING:
    import redis
    import redis.asyncio

    from hashslot.testing.cluster import Cluster
    from hashslot.testing.environment import ServerEnvironment
    from hashslot.testing.external import ExternalCluster
    from hashslot.testing.isolation import SessionServers
    from hashslot.testing.options import DataLoader, Version
    from hashslot.testing.sentinel import SentinelGroup
    from hashslot.testing.servers import ManagedServers
    from hashslot.testing.standalone import Server

type Fixture[ValueT] = Callable[..., ValueT]
"""A pytest fixture, with the type of the value that a test receives."""

_COMMON_OPTIONS = {
    "password": "Password that clients need.",
    "tls": "Use TLS, with generated certificates.",
    "load": "Function that receives a client and writes the initial data, as package.module:name.",
    "settings": "A redis.conf setting for all nodes, such as maxclients=100. Repeatable.",
}
OPTIONS = {
    "redis": {
        "follow_time": "Make the servers' clock follow freezegun and time-machine.",
        "version": "The Redis version that the servers behave as: 6.2, 7.0, 7.1, 7.2, 7.4 or 8.",
        "valkey_version": "The Valkey version that the servers behave as instead: 7.2, 8.0, 8.1, 9.0 or 9.1.",
        "target": "A managed service whose restrictions apply: elasticache, elasticache-serverless, memorydb or a file.",
        "no_isolation": "Reset a server only for tests that use one of its client fixtures.",
    },
    "redis_cluster": {
        "shards": "Number of shards.  [default: 3]",
        "nodes": "Total number of nodes, instead of the number of shards.",
        "replicas": "Replicas per primary.  [default: 1, or 0 with fewer than 3 shards or 6 nodes]",
        "zones": "Number of availability zones over which each shard is spread.",
        "port": "Port of the first node.  [default: free ports]",
        "sync": "Use synchronous replication (sync-eligible yes).",
        **_COMMON_OPTIONS,
    },
    "redis_cluster_noproc": {
        "host": "Host of any node of an existing cluster.  [default: 127.0.0.1]",
        "port": "Port of that node.  [default: 7000]",
        "password": "Password of the existing cluster.",
        "load": "Function that receives a client and writes data before each test, as package.module:name.",
        "flush": "Use the existing cluster even if it has keys, and delete them.",
    },
    "redis_node": {"port": "Port of the standalone server.  [default: a free port]", **_COMMON_OPTIONS},
    "redis_sentinel": {
        "replicas": "Number of replicas.  [default: 2]",
        "port": "Port of the first Sentinel endpoint.  [default: free ports]",
        **_COMMON_OPTIONS,
    },
}
"""Help text of each option, by fixture. `nodes` becomes `--hashslot-cluster-nodes 9` and `hashslot_cluster_nodes = 9`."""
SWITCHES = ("tls", "sync", "follow_time", "no_isolation", "flush")
"""The options that are on or off."""
SESSIONS: WeakKeyDictionary[pytest.Config, SessionServers] = WeakKeyDictionary()
"""The servers of each pytest session that has used one of these fixtures."""
ENVIRONMENTS: WeakKeyDictionary[pytest.Config, ServerEnvironment] = WeakKeyDictionary()
"""The variables of each pytest session with `--hashslot-env`."""
PLANNER_PLUGIN = "hashslot-plan"
"""The name of the plugin that `--hashslot-plan` registers."""


def get_option_name(fixture: str, name: str) -> str:
    """Return the ini name of the option `name` of `fixture`, a key of `OPTIONS`."""
    return f"hashslot{fixture.removeprefix('redis')}_{name}"


def _resolve_options(config: pytest.Config, fixture: str, **options: Any) -> dict[str, Any]:
    """Return the keyword arguments for the servers of `fixture`, a key of `OPTIONS`.

    Each of `options` that is None is looked up on pytest's command line, then in the ini file, and left out if it is
    still unset.

    Raises: pytest.UsageError if a value is invalid.
    """
    for name, given in options.items():
        ini_name = get_option_name(fixture, name)
        value = _look_up_option(config, ini_name, given)
        try:
            options[name] = _parse_option(name, value)
        except ValueError as error:
            raise pytest.UsageError(f"{ini_name}: {error}") from None
    return {name: value for name, value in options.items() if value not in (None, "")}


def _look_up_option(config: pytest.Config, ini_name: str, given: Any) -> Any:
    """Return the value of the option `ini_name`: `given`, or else its flag, or else its ini setting."""
    unset: list[Any] = [None, [], ""] if given is None else [None, []]  # A factory's own "" is a value, such as no password.
    if given not in unset:
        return given
    flag = config.getoption(ini_name)
    return config.getini(ini_name) if flag in unset else flag


def _parse_option(name: str, value: Any) -> Any:
    """Parse the command-line or ini `value` of the fixture option `name`, and return the result.

    Counts and ports become integers, `SWITCHES` booleans, "load" the function that "module:function"
    names, and "settings" a dict. Other options, and values that are already parsed, are returned unchanged.

    Raises: ValueError if the text is invalid.
    """
    if name == "settings" and isinstance(value, list):
        return _parse_settings(value)
    text = value.strip() if isinstance(value, str) else ""
    if not text:
        return value
    if name in ("shards", "nodes", "replicas", "zones", "port"):
        if not text.isdecimal():
            raise ValueError(f"{text!r} is not a number")
        return int(text)
    if name in SWITCHES:
        if text.lower() not in ("true", "yes", "1", "false", "no", "0"):
            raise ValueError(f"{text!r} is not true or false")
        return text.lower() in ("true", "yes", "1")
    if name == "load":
        module, _, function = text.partition(":")
        if not function:
            raise ValueError(f"{text!r} is not package.module:function")
        return getattr(import_module(module), function)
    return value


def _parse_settings(lines: list[str]) -> dict[str, str]:
    """Parse one setting from each of `lines`. A later value replaces an earlier one, except for a repeatable directive.

    Raises: ValueError if a value is missing.
    """
    if not lines:
        return {}
    from hashslot.formats.settings import parse_setting  # Imported late, because they delay pytest's start.
    from hashslot.local.launching.node_options import collect_settings

    return {name.replace("-", "_"): value for name, value in collect_settings(map(parse_setting, lines)).items()}


def read_target_option(config: pytest.Config) -> str:
    """Return the name or absolute path in `--hashslot-target`, or "". In the ini file, a path starts at that file."""
    flag = config.getoption("hashslot_target", None)
    target: str = config.getini("hashslot_target") if flag is None else flag
    if not target:
        return ""
    from hashslot.node.settings.target_file import locate_target

    return locate_target(target, config.inipath.parent if flag is None and config.inipath else config.invocation_params.dir)


def _resolve_shards(config: pytest.Config, options: Mapping[str, Any]) -> dict[str, Any]:
    """Convert pytest's `--hashslot-cluster-shards` option to `{"nodes": count}`, or return {} if it does not apply.

    `options` are the cluster's other options, which include the number of replicas.

    Raises: pytest.UsageError if the size is invalid, or is given twice.
    """
    from hashslot.local.launching.node_options import resolve_node_count

    shards = _resolve_options(config, "redis_cluster", shards=None).get("shards")
    nodes_flag = config.getoption("hashslot_cluster_nodes")
    has_shards_flag = config.getoption("hashslot_cluster_shards") is not None
    if shards is None or (nodes_flag and not has_shards_flag):  # Either flag overrides both ini settings.
        return {}
    nodes = None if has_shards_flag and not nodes_flag else options.get("nodes")
    try:
        return {"nodes": resolve_node_count(nodes, shards, options.get("replicas"))}
    except ValueError as error:
        raise pytest.UsageError(f"hashslot_cluster_shards: {error}") from None


def redis_cluster_proc(
    nodes: int | None = None,
    replicas: int | None = None,
    port: int | None = None,
    load: DataLoader | None = None,
    settings: Mapping[str, object] | None = None,
    *,
    shards: int | None = None,
    password: str | None = None,
    tls: bool | None = None,
    sync: bool | None = None,
    zones: int | None = None,
    follow_time: bool | None = None,
    version: Version | None = None,
    **more: object,
) -> Fixture[Cluster]:
    """Create a session-scoped fixture that yields a running `hashslot.Cluster`, which is reset before each test.

    The arguments are those of `Cluster`.

    Raises: TypeError for an unknown option; ValueError for both `shards` and `nodes`.

    Example:
        shop_proc = factories.redis_cluster_proc(nodes=3, settings={"maxclients": 100})
    """
    _check_setting_names(redis_cluster_proc, settings, more)
    if shards is not None and nodes is not None:
        raise ValueError("Give the number of shards or the number of nodes, not both.")

    @pytest.fixture(scope="session")
    def process(request: pytest.FixtureRequest) -> Iterator[Cluster]:
        """A running hashslot.Cluster: its nodes, ports and URL, client factories, clock and failure injection."""
        from hashslot.testing.cluster import Cluster

        options = _resolve_options(
            request.config, "redis_cluster", nodes=nodes, replicas=replicas, port=port, load=load, settings=settings,
            password=password, tls=tls, sync=sync, zones=zones,
        )  # fmt: skip
        if shards is not None:
            options |= {"shards": shards, "nodes": None}  # The fixture's own size replaces the suite's.
        elif nodes is None:
            options |= _resolve_shards(request.config, options)
        yield from _run_servers(request, Cluster, follow_time, version, options | more)

    return process


def redis_cluster_noproc(
    host: str | None = None,
    port: int | None = None,
    password: str | None = None,
    load: DataLoader | None = None,
    *,
    flush: bool | None = None,
) -> Fixture[ExternalCluster]:
    """Create a session-scoped fixture for a cluster that is already running, to be passed by name to `redis_cluster`.

    Client fixtures built on it run FLUSHALL once before each test. They therefore refuse a cluster that has keys when the
    session starts, and leave it empty at the end.

    Args:
        host: The address of any node (default 127.0.0.1).
        port: That node's port (default 7000).
        password: The cluster's password.
        load: A function that receives a client and writes data before each test.
        flush: Whether to use a cluster that has keys, and delete them.

    Example:
        staging_proc = factories.redis_cluster_noproc(port=7100)
        staging = factories.redis_cluster("staging_proc")
    """

    @pytest.fixture(scope="session")
    def running(request: pytest.FixtureRequest) -> Iterator[ExternalCluster]:
        """A cluster that is already running. Client fixtures built on it flush it before each test."""
        from hashslot.testing.external import ExternalCluster

        options = _resolve_options(
            request.config, "redis_cluster_noproc", host=host, port=port, password=password, load=load, flush=flush
        )
        cluster = ExternalCluster(**options)
        yield cluster
        cluster.close()

    return running


def redis_node_proc(
    port: int | None = None,
    load: DataLoader | None = None,
    settings: Mapping[str, object] | None = None,
    *,
    password: str | None = None,
    tls: bool | None = None,
    unixsocket: str | os.PathLike[str] | bool = False,
    follow_time: bool | None = None,
    version: Version | None = None,
    **more: object,
) -> Fixture[Server]:
    """Create a session-scoped fixture that yields a running `hashslot.Server`, which is reset before each test.

    The arguments are those of `Server`.

    Raises: TypeError for an unknown option.

    Example:
        cache_proc = factories.redis_node_proc(settings={"maxmemory": "100mb"})
    """
    _check_setting_names(redis_node_proc, settings, more)

    @pytest.fixture(scope="session")
    def process(request: pytest.FixtureRequest) -> Iterator[Server]:
        """A running standalone hashslot.Server: its port and URL, client factories, clock and failure injection."""
        from hashslot.testing.standalone import Server

        options = _resolve_options(
            request.config, "redis_node", port=port, load=load, settings=settings, password=password, tls=tls
        )
        environment = ENVIRONMENTS.get(request.config) if request.fixturename == "redis_node_proc" else None
        options |= {"unixsocket": unixsocket}
        if request.config.pluginmanager.has_plugin(PLANNER_PLUGIN):
            options["target"] = None  # The plan lists what the target would refuse, and needs the tests to run on.
        if environment:
            options["port"] = environment.release_port(options.get("port", 0))
            options.setdefault("tls", False)  # The URL has been exported without TLS, whatever a target needs.
            environment.warn_if_overwritten()
        for server in _run_servers(request, Server, follow_time, version, options | more):
            if environment:
                environment.export(server.url, server.host, server.port)  # A factory may have added a password.
            yield server

    return process


def redis_sentinel_proc(
    *,
    replicas: int | None = None,
    sentinels: int = 3,
    service_name: str = "mymaster",
    sentinel_port: int | None = None,
    sentinel_password: str | None = None,
    load: DataLoader | None = None,
    settings: Mapping[str, object] | None = None,
    password: str | None = None,
    tls: bool | None = None,
    follow_time: bool | None = None,
    version: Version | None = None,
    **more: object,
) -> Fixture[SentinelGroup]:
    """Create a session-scoped fixture that yields a running `hashslot.SentinelGroup`, which is reset before each test.

    The arguments are those of `SentinelGroup`.

    Raises: TypeError for an unknown option.

    Example:
        guarded_proc = factories.redis_sentinel_proc(password="secret", sentinel_password="")
    """
    _check_setting_names(redis_sentinel_proc, settings, more)

    @pytest.fixture(scope="session")
    def process(request: pytest.FixtureRequest) -> Iterator[SentinelGroup]:
        """A running hashslot.SentinelGroup: a primary, its replicas, and endpoints for Sentinel clients."""
        from hashslot.testing.sentinel import SentinelGroup

        options = _resolve_options(
            request.config, "redis_sentinel", replicas=replicas, port=sentinel_port, load=load, settings=settings,
            password=password, tls=tls,
        )  # fmt: skip
        options["sentinel_port"] = options.pop("port", 0)
        options |= {"sentinels": sentinels, "service_name": service_name, "sentinel_password": sentinel_password}
        yield from _run_servers(request, SentinelGroup, follow_time, version, options | more)

    return process


def redis_cluster(process: str = "redis_cluster_proc", **client: Any) -> Fixture[redis.RedisCluster]:
    """Create a fixture that returns a new `redis.RedisCluster` for a cluster that has been reset.

    Args:
        process: The name of a fixture created by `redis_cluster_proc` or `redis_cluster_noproc`.
        **client: Keyword arguments for `redis.RedisCluster`.

    Example:
        shop = factories.redis_cluster("shop_proc", decode_responses=True)
    """
    return _make_client_fixture(process, client, "A redis.RedisCluster for a cluster that is reset before each test.")


def redis_cluster_async(process: str = "redis_cluster_proc", **client: Any) -> Fixture[redis.asyncio.RedisCluster]:
    """Like `redis_cluster`, but the fixture returns a `redis.asyncio.RedisCluster`.

    The client is closed when the test ends, on the test's own event loop.
    """
    return _make_async_client_fixture(
        process, client, "A redis.asyncio.RedisCluster for a cluster that is reset before each test."
    )


def redis_node(process: str = "redis_node_proc", **client: Any) -> Fixture[redis.Redis]:
    """Create a fixture that returns a new `redis.Redis` for a standalone server that has been reset.

    Args:
        process: The name of a fixture created by `redis_node_proc`.
        **client: Keyword arguments for `redis.Redis`.

    Example:
        cache = factories.redis_node("cache_proc", db=1)
    """
    return _make_client_fixture(process, client, "A redis.Redis for a standalone server that is reset before each test.")


def redis_node_async(process: str = "redis_node_proc", **client: Any) -> Fixture[redis.asyncio.Redis]:
    """Like `redis_node`, but the fixture returns a `redis.asyncio.Redis`, which is closed when the test ends."""
    return _make_async_client_fixture(
        process, client, "A redis.asyncio.Redis for a standalone server that is reset before each test."
    )


def redis_sentinel(process: str = "redis_sentinel_proc", **client: Any) -> Fixture[redis.Sentinel]:
    """Create a fixture that returns a new `redis.Sentinel` for a group that has been reset.

    Args:
        process: The name of a fixture created by `redis_sentinel_proc`.
        **client: Keyword arguments for the clients that `master_for` and `slave_for` return.
    """
    return _make_client_fixture(process, client, "A redis.Sentinel for a primary and replicas, reset before each test.")


def redis_sentinel_async(process: str = "redis_sentinel_proc", **client: Any) -> Fixture[redis.asyncio.Sentinel]:
    """Like `redis_sentinel`, but the fixture returns a `redis.asyncio.Sentinel`, which is closed when the test ends."""
    return _make_async_client_fixture(
        process, client, "A redis.asyncio.Sentinel for a primary and replicas, reset before each test."
    )


def _make_client_fixture(process: str, options: dict[str, Any], doc: str) -> Fixture[Any]:
    """Create a fixture that returns a new client, built with `options`, for the servers of the fixture named `process`.

    `doc` is shown by `pytest --fixtures`.
    """

    def client(request: pytest.FixtureRequest) -> Iterator[Any]:
        from hashslot.testing.endpoints import close_client

        new_client = _get_clean_servers(request, process).get_client(**options)
        yield new_client
        close_client(new_client)

    client.__doc__ = doc
    return pytest.fixture(client)


def _make_async_client_fixture(process: str, options: dict[str, Any], doc: str) -> Fixture[Any]:
    """Create a fixture that returns a new asyncio client for the servers of the fixture named `process`.

    `options` are passed to the client, and `doc` is shown by `pytest --fixtures`.
    """

    def client(request: pytest.FixtureRequest) -> Any:
        async_client = _get_clean_servers(request, process).get_async_client(**options)
        if inspect.iscoroutinefunction(request.node.obj):
            request.addfinalizer(functools.partial(setattr, request.node, "obj", request.node.obj))  # It may run again.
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
        from hashslot.testing.endpoints import close_async_client

        try:
            return await test(*args, **kwargs)
        finally:
            await close_async_client(client)

    return run


# The servers of a session ---------------------------------------------------------------------------------------------


def _check_setting_names(
    factory: Callable[..., Any], settings: Mapping[str, object] | None, more: Mapping[str, Any]
) -> None:
    """Check that the names in `settings` and `more`, which were passed to `factory`, are node settings.

    Raises: TypeError for an unknown name.
    """
    if settings or more:
        from hashslot.testing.options import check_setting_names

        check_setting_names([*(settings or ()), *more], factory)


def _get_session(config: pytest.Config) -> SessionServers:
    """Return the registry of test servers for the pytest session of `config`, creating it on first use."""
    from hashslot.testing.isolation import SessionServers

    if config not in SESSIONS:
        isolates = not _resolve_options(config, "redis", no_isolation=None).get("no_isolation")
        planner = config.pluginmanager.get_plugin(PLANNER_PLUGIN)
        SESSIONS[config] = SessionServers(isolates, planner.recorder if planner else None)
    return SESSIONS[config]


def _run_servers[ServersT: ManagedServers](
    request: pytest.FixtureRequest,
    kind: Callable[..., ServersT],
    follow_time: bool | None,
    version: Version | None,
    options: dict[str, Any],
) -> Iterator[ServersT]:
    """Start servers of the class `kind` with `options` for the fixture of `request`, yield them, and stop them."""
    given = {name.replace("-", "_") for name in (*options, *options.get("settings", {}))}
    if "target" not in given:
        options = options | {"target": read_target_option(request.config)}
    if version is not None:
        options = options | _resolve_options(request.config, "redis", version=version)
    elif "valkey_version" not in given:  # A fixture's own version replaces either of the suite's.
        options = options | _resolve_options(request.config, "redis", version=None, valkey_version=None)
    servers = kind(**options, **_resolve_options(request.config, "redis", follow_time=follow_time))
    has_target = bool(options.get("target") or options.get("settings", {}).get("target"))
    with _get_session(request.config).run(servers, request.fixturename or "", has_target=has_target):
        yield servers


def _get_clean_servers(request: pytest.FixtureRequest, process: str) -> Any:
    """Return the value of the fixture named `process`, which has been reset once for the current test."""
    servers = request.getfixturevalue(process)
    _get_session(request.config).prepare_for_client(servers)
    return servers
