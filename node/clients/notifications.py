"""Keyspace notifications: what happens to keys, published as messages. No I/O.

An `Observer` (`node/engine/context.py`) of the node, only while `notify-keyspace-events` asks for something. Every event
has a class, and the setting says which classes are told and whether by key (`__keyspace@0__:key`, the event as message) or
by event (`__keyevent@0__:event`, the key as message). Events of hashes can be told with the fields concerned as well, in
four forms of their own (`fields_changed`). The messages are for this node's subscribers alone.

Defined at https://redis.io/docs/manual/keyspace-notifications/.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from hashslot.node.engine.keyspace import Database, Value
from hashslot.node.settings.compound_types import KEYSPACE_CLASSES
from hashslot.node.types import type_name

if TYPE_CHECKING:
    from hashslot.node.clients.interfaces import Node

_EVENTS: Final = {
    "g": "del rename_from rename_to move_from move_to copy_to restore expire persist",
    "$": "set setrange setbit append incrby incrbyfloat pfadd",
    "l": "lpush rpush lpop rpop linsert lset lrem ltrim sortstore",
    "s": "sadd srem spop sinterstore sunionstore sdiffstore",
    "h": "hset hdel hincrby hincrbyfloat hexpire hexpired hpersist",
    "z": (
        "zadd zincr zrem zremrangebyscore zremrangebyrank zremrangebylex zpopmin zpopmax zunionstore zinterstore"
        " zdiffstore zrangestore geosearchstore georadiusstore"
    ),
    "t": (
        "xadd xdel xtrim xsetid xgroup-create xgroup-createconsumer xgroup-delconsumer xgroup-destroy xgroup-setid"
    ),
    "a": "arset armset ardel ardelrange arinsert arring arseek",
    "x": "expired",
    "e": "evicted",
    "n": "new",
    "o": "overwritten",
    "c": "type_changed",
    "": "vadd vrem vsetattr",
    "m": "keymiss",
}
CLASS_OF: Final = {event: letter for letter, events in _EVENTS.items() for event in events.split()}
"""The letter of the setting by which each event is asked for, "" for those that Redis tells nobody. All others are of
modules' types ("json.set")."""

_MODULES: Final = "d"
_FIELD_FORMS: Final = frozenset("STIV")


class Notifications:
    """Tells this node's subscribers what happens to its keys."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._classes: frozenset[str] = frozenset()
        self._by_key = self._by_event = False
        self._field_forms: frozenset[str] = frozenset()
        node.config.on_change("notify-keyspace-events", self._configure)
        self._configure(node.config.notify_keyspace_events)

    def _configure(self, value: str) -> None:
        node = self._node
        self._by_key, self._by_event = "K" in value, "E" in value
        self._field_forms = _FIELD_FORMS & set(value)
        letters = set(value.replace("A", KEYSPACE_CLASSES + "a")) - {"K", "E"} - _FIELD_FORMS
        self._classes = frozenset(letters if self._by_key or self._by_event or self._field_forms else ())
        node.context.tells_stored = not self._classes.isdisjoint("noc")
        node.context.tells_fields = "h" in self._classes and bool(self._field_forms)
        node.context.tells_misses = "m" in self._classes
        if self in node.observers:
            node.observers.remove(self)
        if self._classes:
            node.observers.append(self)

    # Observer -----------------------------------------------------------------------------------------------------

    @property
    def awaited(self) -> dict[tuple[int, bytes], None] | None:
        """No key while nobody listens to any channel; else it may be any."""
        return None if self._node.pubsub.channels or self._node.pubsub.patterns else {}

    def changed(self, database: Database, event: str, key: bytes) -> None:
        """Something happened to a key."""
        pubsub = self._node.pubsub
        if CLASS_OF.get(event, _MODULES) not in self._classes or not (pubsub.channels or pubsub.patterns):
            return
        name = event.encode()
        if self._by_key:
            pubsub.publish(b"__keyspace@%d__:%b" % (database.index, key), name)
        if self._by_event:
            pubsub.publish(b"__keyevent@%d__:%b" % (database.index, name), key)

    def stored(self, database: Database, key: bytes, value: Value, replaces: bool) -> None:
        """A value is about to be put at a key. replaces: whether as a whole, not as what became of the one there."""
        before = database.slots[database.slot_of(key)].get(key)
        if before is None:
            self.changed(database, "new", key)
        elif replaces:
            self.overwritten(database, key, before, value)

    def overwritten(self, database: Database, key: bytes, before: Value, value: Value) -> None:
        """A value takes the place of another."""
        self.changed(database, "overwritten", key)
        if type_name(before) != type_name(value):
            self.changed(database, "type_changed", key)

    def fields_changed(self, database: Database, event: str, key: bytes, fields: Sequence[bytes]) -> None:
        """What `changed` was told concerns these fields of a hash."""
        pubsub = self._node.pubsub
        if not (pubsub.channels or pubsub.patterns):
            return
        number, name = database.index, event.encode()
        sized = b",".join([b"%d:%b" % (len(field), field) for field in fields])
        if "S" in self._field_forms:
            pubsub.publish(b"__subkeyspace@%d__:%b" % (number, key), b"%b|%b" % (name, sized))
        if "T" in self._field_forms:
            pubsub.publish(b"__subkeyevent@%d__:%b" % (number, name), b"%d:%b|%b" % (len(key), key, sized))
        if "I" in self._field_forms and b"\n" not in key:  # else nobody could tell where the field begins
            for field in fields:
                pubsub.publish(b"__subkeyspaceitem@%d__:%b\n%b" % (number, key, field), name)
        if "V" in self._field_forms:
            pubsub.publish(b"__subkeyspaceevent@%d__:%b|%b" % (number, name, key), sized)

    def replaced(self, database: Database, by: Database | None) -> None:
        """FLUSHDB and SWAPDB are no events of keys. (What became of the keys is told nobody, as in Redis.)"""
        return
