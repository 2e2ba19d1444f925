"""Random changes to the keys of an in-process node."""

from typing import Any

from hashslot.node.keyspace.database import Database
from hashslot.node.keyspace.lazy_free import LazyFreeQueue
from hashslot.node.settings.config import Config
from hashslot.node.types import string_snapshot
from hashslot.node.types.hash import Hash
from hashslot.node.types.list import List
from hashslot.node.types.set import Set
from hashslot.node.types.zset import ZSet

CONFIG = Config()


class KeyspaceMutator:
    """Modifies databases as commands do, notifying running snapshots first."""

    def __init__(self, databases: list[Database]) -> None:
        self.databases = databases

    def _before(self, database: Database, key: bytes) -> None:
        for walker in database.walkers:
            walker.before_change(database, database.get_slot(key), key)

    def set(self, number: int, key: bytes, value: Any) -> None:
        database = self.databases[number]
        self._before(database, key)
        database.get_mapping(key)[key] = value
        database.expires.pop(key, None)

    def extend(self, number: int, key: bytes, more: bytes) -> None:
        """Modify a value in place, as APPEND and HSET do."""
        database = self.databases[number]
        self._before(database, key)
        keys = database.get_mapping(key)
        value = keys.get(key)
        if isinstance(value, bytearray):
            string_snapshot.before_overwrite(value, len(more) // 2, len(more))
            value[len(more) // 2 : len(more)] = more[len(more) // 2 :]
            value += more
        elif isinstance(value, Hash):
            value.put(more, more, CONFIG)
            value.remove(b"%d" % (len(more) * 7))
            if value.expiries is not None:
                value.expire_at(more, 1)
        elif isinstance(value, Set):
            value.add(more, CONFIG)
            value.remove(b"%d" % (len(more) * 7), CONFIG)
        elif isinstance(value, ZSet):
            value.normalize_encoding(CONFIG)
            value.put(b"%d" % len(more), value.get(b"%d" % len(more)), float(more[0]), CONFIG)
            value.remove(b"%d" % (len(more) * 7))
        elif isinstance(value, List):
            value.push([more], True, CONFIG)
            value.replace(len(value) // 2, more, CONFIG)
        else:
            keys[key] = bytearray(more)

    def delete(self, number: int, key: bytes) -> None:
        database = self.databases[number]
        if key in database.get_mapping(key):
            self._before(database, key)
            del database.get_mapping(key)[key]
            database.expires.pop(key, None)

    def expire(self, number: int, key: bytes, at_ms: int) -> None:
        database = self.databases[number]
        if key in database.get_mapping(key):
            self._before(database, key)
            database.expires[key] = at_ms

    def clear(self, number: int) -> None:
        remains = LazyFreeQueue()
        remains.add(self.databases[number].clear())
        remains.free(1 << 30)

    def swap(self, one: int, other: int) -> None:
        if one != other:
            self.databases[one].swap(self.databases[other])
