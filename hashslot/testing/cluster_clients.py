"""Creates the cluster clients of tests cheaply. redis-py takes longer for that than a whole test takes on fakeredis.

The first client fetches and parses the reply to COMMAND, and later ones get copies of its entries, so that they share no
state. While the cluster is as after a reset, they also skip CLUSTER SLOTS, and connect with their first command.
"""

from __future__ import annotations

import pickle
from collections import UserDict
from collections.abc import Mapping, Sequence
from functools import lru_cache
from typing import Any

_PARSER_TABLES = ("commands", "_movablekeys_specs")
"""The attributes in which redis-py's `CommandsParser` keeps the reply. Only version 8.2 and later have the second."""
_REPLY_OPTIONS = ("protocol", "decode_responses", "encoding", "legacy_responses")
"""The client options that can change the parsed reply."""
_KNOWN_VERSIONS = ((8, 1), (8, 2))
"""The versions of redis-py whose slot cache `_initialize_offline` can fill."""
_PLAIN_OPTIONS = {"host", "port", "protocol", "decode_responses", "socket_timeout", "socket_connect_timeout", "retry"}
"""The options with which a client behaves the same if it connects later: none of them can be refused by a node."""

SlotRanges = Sequence[tuple[int, int, Sequence[tuple[str, int]]]]
"""The first and last slot of each range, with the addresses of its primary and its replicas."""


class _CopiedTable(UserDict[str, Any]):
    """A table whose entries are unpickled when they are first used."""

    def __getitem__(self, name: str) -> Any:
        """Return the entry of the command `name`."""
        if type(entry := self.data[name]) is bytes:
            entry = self.data[name] = pickle.loads(entry)
        return entry


class _NodeWithoutCommands:
    """A node of an asyncio client that answers the one request of `AsyncCommandsParser.initialize` with an empty table."""

    def __init__(self, node: Any) -> None:
        """Wrap redis-py's cluster `node` in a proxy that answers COMMAND with an empty table."""
        self._node = node

    async def execute_command(self, *args: Any) -> dict[str, Any]:
        """Return an empty command table, in place of a real node's reply to COMMAND."""
        return {}

    def __getattr__(self, name: str) -> Any:
        """Return the real node's attribute `name`."""
        return getattr(self._node, name)


class ClusterClientFactory:
    """Creates redis-py's cluster clients for one cluster, whose commands do not change."""

    def __init__(self) -> None:
        """Create a factory whose cache of command tables is empty."""
        self._tables: dict[str, dict[str, dict[str, bytes]]] = {}

    def create_client(self, slots: SlotRanges | None, **options: Any) -> Any:
        """Return a new `redis.RedisCluster` with `options`. `slots` are the cluster's current owners, if they are known."""
        from redis import VERSION, RedisCluster

        key, client = _get_key(options), RedisCluster.__new__(RedisCluster)
        if key in self._tables:
            vars(client)["command"] = dict
        if slots and key in self._tables and VERSION[:2] in _KNOWN_VERSIONS and options.keys() <= _PLAIN_OPTIONS:
            _initialize_offline(client, slots, options)
        else:
            RedisCluster.__init__(client, **options)
        vars(client).pop("command", None)
        self._exchange_tables(key, client.commands_parser)
        _allow_refresh(client)
        return client

    def create_async_client(self, **options: Any) -> Any:
        """Return a new `redis.asyncio.RedisCluster` with `options`."""
        from redis.asyncio import RedisCluster

        client: Any = RedisCluster(**options)
        cache, key, base = self, _get_key(options), type(client.commands_parser)

        class CachingParser(base):  # type: ignore[valid-type, misc]
            """redis-py's parser, whose first table comes from the cache."""

            __slots__ = ()

            async def initialize(self, node: Any = None) -> None:
                """Load the command table from the cache or, failing that, from `node`. Then revert to the base class."""
                self.__class__ = base
                await base.initialize(self, _NodeWithoutCommands(node) if key in cache._tables else node)
                self.node = node  # type: ignore[misc]
                cache._exchange_tables(key, self)
                _allow_refresh(client)

        client.commands_parser.__class__ = CachingParser
        return client

    def _exchange_tables(self, key: str, parser: Any) -> None:
        """Fill redis-py's command `parser` with copies of the command tables that are cached under `key`.

        If nothing is cached under `key` yet, the parser's own tables are copied into the cache instead.
        """
        if key in self._tables:
            for name, entries in self._tables[key].items():
                setattr(parser, name, table := _CopiedTable())
                table.data.update(entries)
        else:
            tables = {name: getattr(parser, name) for name in _PARSER_TABLES if hasattr(parser, name)}
            self._tables[key] = {
                name: {command: pickle.dumps(entry) for command, entry in table.items()} for name, table in tables.items()
            }


def _initialize_offline(client: Any, slots: SlotRanges, options: Mapping[str, Any]) -> None:
    """Initialize the `redis.RedisCluster` `client` from `slots`, without connecting and without a loop over all slots."""
    from redis import Redis, __version__
    from redis.cluster import ClusterNode
    from redis.driver_info import DriverInfo

    driver = DriverInfo(lib_version=__version__)  # Version 8.1 would read its package's metadata for each node.
    source = Redis(driver_info=driver)
    vars(source)["execute_command"] = lambda *args: [[first, first, *map(list, nodes)] for first, _, nodes in slots]
    others = {name: value for name, value in options.items() if name not in ("host", "port")}
    startup = ClusterNode(options["host"], options["port"], redis_connection=source)  # type: ignore[no-untyped-call]
    client.__init__(startup_nodes=[startup], require_full_coverage=False, driver_info=driver, **others)
    manager = client.nodes_manager
    manager._require_full_coverage = True
    for first, last, _ in slots:
        manager.slots_cache.update(dict.fromkeys(_make_slot_keys(first, last), manager.slots_cache[first]))


@lru_cache(maxsize=64)
def _make_slot_keys(first: int, last: int) -> dict[int, None]:
    """Return a dict whose keys are the slots from `first` to `last`, as a template for a client's slot map.

    Copying the keys of a dict is three times faster than building them from a range.
    """
    return dict.fromkeys(range(first, last + 1))


def _allow_refresh(client: Any) -> None:
    """Let the new `client` reload its slot map at once. redis-py 8.2 would refuse that during the first second."""
    if hasattr(client.nodes_manager, "_last_refresh_at"):
        client.nodes_manager._last_refresh_at = None


def _get_key(options: Mapping[str, Any]) -> str:
    """Return the cache key for the command tables of a client that is created with `options`."""
    return repr([options.get(name) for name in _REPLY_OPTIONS])
