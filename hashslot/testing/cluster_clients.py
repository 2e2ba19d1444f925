"""Creates the cluster clients of tests without COMMAND, whose reply costs redis-py as much as the rest of a short test.

The first client fetches and parses the reply, and later ones get copies of its entries, so that they share no state.
"""

import pickle
from collections import UserDict
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    import redis
    import redis.asyncio

_PARSER_TABLES = ("commands", "_movablekeys_specs")
"""The attributes in which redis-py's `CommandsParser` keeps the reply. Only version 8.2 and later have the second."""
_REPLY_OPTIONS = ("protocol", "decode_responses", "encoding", "legacy_responses")
"""The client options that can change the parsed reply."""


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

    def create_client(self, **options: Any) -> redis.RedisCluster:
        """Return a new `redis.RedisCluster` with `options`."""
        from redis import RedisCluster

        key = _get_key(options)
        client = RedisCluster.__new__(RedisCluster)
        if key in self._tables:
            vars(client)["command"] = dict  # The constructor then gets an empty table, without a request.
        RedisCluster.__init__(client, **options)
        vars(client).pop("command", None)
        self._exchange_tables(key, client.commands_parser)
        return client

    def create_async_client(self, **options: Any) -> redis.asyncio.RedisCluster:
        """Return a new `redis.asyncio.RedisCluster` with `options`."""
        from redis.asyncio import RedisCluster

        client = RedisCluster(**options)
        cache = self
        key = _get_key(options)
        base: Any = type(client.commands_parser)

        class CachingParser(base):  # type: ignore[misc]
            """redis-py's parser, whose first table comes from the cache."""

            __slots__ = ()

            async def initialize(self, node: Any = None) -> None:
                """Load the command table from the cache or, failing that, from `node`. Then revert to the base class."""
                self.__class__ = base
                await base.initialize(self, _NodeWithoutCommands(node) if key in cache._tables else node)
                self.node = node  # type: ignore[misc]
                cache._exchange_tables(key, self)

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


def _get_key(options: Mapping[str, Any]) -> str:
    """Return the cache key for the command tables of a client that is created with `options`."""
    return repr([options.get(name) for name in _REPLY_OPTIONS])
