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
from hashslot.node.types import get_type_name

if TYPE_CHECKING:
    from hashslot.node.clients.interfaces import Node

_EVENTS_BY_CLASS: Final = {
    "g": "del rename_from rename_to move_from move_to copy_to restore expire persist",
    "$": "set setrange setbit append incrby incrbyfloat pfadd",
    "l": "lpush rpush lpop rpop linsert lset lrem ltrim sortstore",
    "s": "sadd srem spop sinterstore sunionstore sdiffstore",
    "h": "hset hdel hincrby hincrbyfloat hexpire hexpired hpersist",
    "z": (
        "zadd zincr zrem zremrangebyscore zremrangebyrank zremrangebylex zpopmin zpopmax zunionstore zinterstore"
        " zdiffstore zrangestore geosearchstore georadiusstore"
    ),
    "t": ("xadd xdel xtrim xsetid xgroup-create xgroup-createconsumer xgroup-delconsumer xgroup-destroy xgroup-setid"),
    "a": "arset armset ardel ardelrange arinsert arring arseek",
    "x": "expired",
    "e": "evicted",
    "n": "new",
    "o": "overwritten",
    "c": "type_changed",
    "": "vadd vrem vsetattr",
    "m": "keymiss",
}
EVENT_CLASSES: Final = {event: letter for letter, events in _EVENTS_BY_CLASS.items() for event in events.split()}
"""The letter of the setting by which each event is asked for, "" for those that Redis tells nobody. All others are of
modules' types ("json.set")."""

_MODULE_CLASS: Final = "d"
_FIELD_FORMS: Final = frozenset("STIV")


class KeyspaceNotifier:
    """Tells this node's subscribers what happens to its keys."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._classes: frozenset[str] = frozenset()
        self._publishes_keyspace = self._publishes_keyevent = False
        self._field_forms: frozenset[str] = frozenset()
        node.config.on_change("notify-keyspace-events", self._configure)
        self._configure(node.config.notify_keyspace_events)

    def _configure(self, value: str) -> None:
        node = self._node
        self._publishes_keyspace, self._publishes_keyevent = "K" in value, "E" in value
        self._field_forms = _FIELD_FORMS & set(value)
        letters = set(value.replace("A", KEYSPACE_CLASSES + "a")) - {"K", "E"} - _FIELD_FORMS
        self._classes = frozenset(
            letters if self._publishes_keyspace or self._publishes_keyevent or self._field_forms else ()
        )
        node.context.notifies_stores = not self._classes.isdisjoint("noc")
        node.context.notifies_fields = "h" in self._classes and bool(self._field_forms)
        node.context.notifies_misses = "m" in self._classes
        if self in node.observers:
            node.observers.remove(self)
        if self._classes:
            node.observers.append(self)

    # Observer -----------------------------------------------------------------------------------------------------

    @property
    def observed_keys(self) -> dict[tuple[int, bytes], None] | None:
        """No key while nobody listens to any channel; else it may be any."""
        return None if self._node.pubsub.channels or self._node.pubsub.patterns else {}

    def on_key_changed(self, database: Database, event: str, key: bytes) -> None:
        """Something happened to a key."""
        pubsub = self._node.pubsub
        if EVENT_CLASSES.get(event, _MODULE_CLASS) not in self._classes or not (pubsub.channels or pubsub.patterns):
            return
        name = event.encode()
        if self._publishes_keyspace:
            pubsub.publish(b"__keyspace@%d__:%b" % (database.index, key), name)
        if self._publishes_keyevent:
            pubsub.publish(b"__keyevent@%d__:%b" % (database.index, name), key)

    def notify_store(self, database: Database, key: bytes, value: Value, replaces: bool) -> None:
        """A value is about to be put at a key. replaces: whether as a whole, not as what became of the one there."""
        before = database.slots[database.get_slot(key)].get(key)
        if before is None:
            self.on_key_changed(database, "new", key)
        elif replaces:
            self.notify_overwrite(database, key, before, value)

    def notify_overwrite(self, database: Database, key: bytes, before: Value, value: Value) -> None:
        """A value takes the place of another."""
        self.on_key_changed(database, "overwritten", key)
        if get_type_name(before) != get_type_name(value):
            self.on_key_changed(database, "type_changed", key)

    def notify_fields_changed(self, database: Database, event: str, key: bytes, fields: Sequence[bytes]) -> None:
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

    def on_database_replaced(self, database: Database, by: Database | None) -> None:
        """FLUSHDB and SWAPDB are no events of keys. (What became of the keys is told nobody, as in Redis.)"""
        return
