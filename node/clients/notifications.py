"""Keyspace notifications: publish key events as pub/sub messages. No I/O.

The notifier is a `KeyspaceObserver` (`node/keyspace/observers.py`) only while `notify-keyspace-events` enables something.
Every event belongs to a class. The setting selects the classes, and whether events are published by key
(`__keyspace@0__:key`, with the event as the message) or by event (`__keyevent@0__:event`, with the key as the message).
Hash events can also be published with the affected fields, in four further formats (`notify_fields_changed`). Messages
go only to this node's subscribers.

Defined at https://redis.io/docs/manual/keyspace-notifications/.
"""

from collections.abc import Sequence
from typing import Final

from hashslot.node.clients.pubsub import PubSub
from hashslot.node.keyspace.database import Database, Value
from hashslot.node.keyspace.observers import KeyspaceObservers
from hashslot.node.settings.compound_types import KEYSPACE_CLASSES
from hashslot.node.settings.config import Config
from hashslot.node.state.context import Context
from hashslot.node.types import get_type_name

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
"""The class letter of each event, or "" for events that Redis never publishes.

Events not listed here come from module types, such as "json.set".
"""

MODULE_CLASS: Final = "d"
_FIELD_FORMS: Final = frozenset("STIV")


class KeyspaceNotifier:
    """Publishes key events to this node's subscribers."""

    is_notified_natively = True

    def __init__(self, config: Config, context: Context, observers: KeyspaceObservers, pubsub: PubSub) -> None:
        """Create the publisher of the keyspace notifications. It follows the `notify-keyspace-events` setting."""
        self._config, self._context, self._observers, self._pubsub = config, context, observers, pubsub
        self.classes: frozenset[str] = frozenset()
        self.publishes_keyspace = self.publishes_keyevent = False
        self._field_forms: frozenset[str] = frozenset()
        self._config.on_change("notify-keyspace-events", self._configure)
        self._configure(self._config.notify_keyspace_events)

    def _configure(self, value: str) -> None:
        """Enable the keyspace notifications that `value`, a `notify-keyspace-events` string such as "KEA", selects.

        If it selects none, the notifier stops observing key changes altogether.
        """
        self.publishes_keyspace, self.publishes_keyevent = "K" in value, "E" in value
        self._field_forms = _FIELD_FORMS & set(value)
        letters = set(value.replace("A", KEYSPACE_CLASSES + "a")) - {"K", "E"} - _FIELD_FORMS
        self.classes = frozenset(letters if self.publishes_keyspace or self.publishes_keyevent or self._field_forms else ())
        self._context.enable_notifications(
            stores=not self.classes.isdisjoint("noc"),
            fields="h" in self.classes and bool(self._field_forms),
            misses="m" in self.classes,
        )
        self._observers.set_observing(self, bool(self.classes))

    # KeyspaceObserver -------------------------------------------------------------------------------------------------

    def on_key_changed(self, database: Database, event: str, key: bytes) -> None:
        """Publish the keyspace and keyevent notifications of `event` on `key`, if `notify-keyspace-events` enables them."""
        pubsub = self._pubsub
        if EVENT_CLASSES.get(event, MODULE_CLASS) not in self.classes or not (pubsub.channels or pubsub.patterns):
            return
        name = event.encode()
        if self.publishes_keyspace:
            pubsub.publish(b"__keyspace@%d__:%b" % (database.index, key), name)
        if self.publishes_keyevent:
            pubsub.publish(b"__keyevent@%d__:%b" % (database.index, name), key)

    def notify_store(self, database: Database, key: bytes, value: Value, replaces: bool) -> None:
        """Publish the keyspace event "new" if `key` does not exist yet, or else "overwritten" if `replaces` is true.

        Call this just before storing `value` at `key`. `replaces` is False if `value` is only a modified form of the
        old value.
        """
        before = database.slots[database.get_slot(key)].get(key)
        if before is None:
            self.on_key_changed(database, "new", key)
        elif replaces:
            self.notify_overwrite(database, key, before, value)

    def notify_overwrite(self, database: Database, key: bytes, before: Value, value: Value) -> None:
        """Publish "overwritten" for `key`, and "type_changed" if `value` has a different type than `before`."""
        self.on_key_changed(database, "overwritten", key)
        if get_type_name(before) != get_type_name(value):
            self.on_key_changed(database, "type_changed", key)

    def notify_fields_changed(self, database: Database, event: str, key: bytes, fields: Sequence[bytes]) -> None:
        """Publish the field-level keyspace notifications that `event` has changed `fields` of the hash at `key`.

        They go to the channels that `notify-keyspace-events` enables, such as `__subkeyspace@0__:<key>` and
        `__subkeyevent@0__:<event>`.
        """
        pubsub = self._pubsub
        if not (pubsub.channels or pubsub.patterns):
            return
        number, name = database.index, event.encode()
        encoded_fields = b",".join([b"%d:%b" % (len(field), field) for field in fields])
        if "S" in self._field_forms:
            pubsub.publish(b"__subkeyspace@%d__:%b" % (number, key), b"%b|%b" % (name, encoded_fields))
        if "T" in self._field_forms:
            pubsub.publish(b"__subkeyevent@%d__:%b" % (number, name), b"%d:%b|%b" % (len(key), key, encoded_fields))
        if "I" in self._field_forms and b"\n" not in key:  # A newline in the key would hide where the field begins.
            for field in fields:
                pubsub.publish(b"__subkeyspaceitem@%d__:%b\n%b" % (number, key, field), name)
        if "V" in self._field_forms:
            pubsub.publish(b"__subkeyspaceevent@%d__:%b|%b" % (number, name, key), encoded_fields)

    def on_database_replaced(self, database: Database, by: Database | None) -> None:
        """Do nothing: as in Redis, FLUSHDB and SWAPDB produce no key events."""
        return
