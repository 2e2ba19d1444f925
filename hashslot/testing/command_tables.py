"""Spares each new cluster client of a test the COMMAND request, whose reply takes redis-py longer than a whole test.

The first client fetches and parses the table. Later ones get copies of its entries, so that they share no state.
"""

from __future__ import annotations

import pickle
from collections import UserDict
from collections.abc import Mapping
from typing import Any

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
        """Stand in for `node`."""
        self._node = node

    async def execute_command(self, *args: Any) -> dict[str, Any]:
        """Return no commands."""
        return {}

    def __getattr__(self, name: str) -> Any:
        """Return the real node's attribute `name`."""
        return getattr(self._node, name)


class CommandTableCache:
    """Creates redis-py's cluster clients for one cluster, whose commands do not change."""

    def __init__(self) -> None:
        """Start without tables."""
        self._tables: dict[str, dict[str, dict[str, bytes]]] = {}

    def create_client(self, **options: Any) -> Any:
        """Return a new `redis.RedisCluster` with `options`."""
        from redis import RedisCluster

        client: Any = RedisCluster.__new__(RedisCluster)
        if (key := _get_key(options)) in self._tables:
            client.command = dict
        client.__init__(**options)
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
                """Load the table. From now on, this is an ordinary parser."""
                self.__class__ = base
                await base.initialize(self, _NodeWithoutCommands(node) if key in cache._tables else node)
                self.node = node  # type: ignore[misc]
                cache._exchange_tables(key, self)
                _allow_refresh(client)

        client.commands_parser.__class__ = CachingParser
        return client

    def _exchange_tables(self, key: str, parser: Any) -> None:
        """Give `parser` copies of the tables under `key` or, if there are none yet, store copies of its own."""
        if key in self._tables:
            for name, entries in self._tables[key].items():
                setattr(parser, name, table := _CopiedTable())
                table.data.update(entries)
        else:
            tables = {name: getattr(parser, name) for name in _PARSER_TABLES if hasattr(parser, name)}
            self._tables[key] = {
                name: {command: pickle.dumps(entry) for command, entry in table.items()} for name, table in tables.items()
            }


def _allow_refresh(client: Any) -> None:
    """Let the new `client` look for a new primary at once, as an older one would. redis-py 8.2 would wait for a second."""
    if hasattr(client.nodes_manager, "_last_refresh_at"):
        client.nodes_manager._last_refresh_at = None


def _get_key(options: Mapping[str, Any]) -> str:
    """Return the name under which the tables of clients with `options` are stored."""
    return repr([options.get(name) for name in _REPLY_OPTIONS])
