"""Describes the keys of a traced request, so that an exploration can compare the effects of its runs. No I/O."""

import hashlib
from collections.abc import Callable, Iterable, Iterator, Sequence, Sized
from contextlib import suppress
from itertools import islice
from math import isfinite

from hashslot.node.keyspace.database import Database, Value
from hashslot.node.protocol.registry import Args, Command
from hashslot.node.rehearse.trace import Change, Digests, KeyState, Quantity
from hashslot.node.types.hash import Hash
from hashslot.node.types.streams.stream import Stream
from hashslot.node.types.zset import ZSet

Parts = Sequence[tuple[Command, Args]]
"""The commands of a transaction, or the only one of another request."""
ValueDigester = Callable[[Value], bytes]
_Content = bytes | bytearray | float

_DAY_MS = 86_400_000
_KEYS_MAX = 100
_NUMBER_BYTES_MAX = 40
_ELEMENTS_MAX = 200
"""Of a larger collection, only the size is compared, so that a loop that fills one does not take quadratic time."""


class RequestKeys:
    """The first keys that a request names. A script may use any key, so in a small database it gets all of them."""

    def __init__(self, database: Database, parts: Parts, now_ms: int, digest_value: ValueDigester | None) -> None:
        """Record the state of the keys of the commands `parts` before they run, to report later what they changed.

        If `digest_value` is None, `compute_digests` and `list_changes` report nothing.
        """
        self._database, self._parts, self._digest_value = database, parts, digest_value
        self._keys = list(dict.fromkeys(key for part, args in parts if part.key_index for key in part.get_keys(args)))
        del self._keys[_KEYS_MAX:]
        self._has_script = any(part.name.startswith(("eval", "fcall")) for part, _ in parts)
        self._watches_all = self._has_script and len(database) <= _KEYS_MAX
        self._undeclared_before = {key: self._describe_key(key, now_ms) for key in self._list_undeclared()}
        self._before = b"" if digest_value is None else self._digest_values(digest_value, now_ms)
        self._quantities_before = self._measure(now_ms)

    def describe(self, now_ms: int) -> tuple[KeyState, ...]:
        """Return, for each key of the traced request, whether it now exists and has a TTL.

        Undeclared keys are included if a script has changed their state.
        """
        states = [self._describe_key(key, now_ms) for key in self._keys]
        for key in dict.fromkeys((*self._undeclared_before, *self._list_undeclared())):
            if (state := self._describe_key(key, now_ms)) != self._undeclared_before.get(key):
                states.append(state)
        return tuple(states)

    def list_changes(self, now_ms: int) -> tuple[Change, ...]:
        """Return how the request has changed the existence, sizes and numeric values of its keys."""
        before, after = self._quantities_before, self._measure(now_ms)
        changes = (Change(subject, before.get(subject, 0), after.get(subject, 0)) for subject in before | after)
        return tuple(change for change in changes if change.before != change.after)

    def compute_digests(self, now_ms: int) -> Digests | None:
        """Return digests of the request's arguments, and of its keys' values before and after it ran.

        A script's code is left out, because a retry may send its SHA-1 instead.
        """
        if self._digest_value is None:
            return None
        arguments = (arg for part, args in self._parts for arg in args[2 if part.name.startswith("eval") else 0 :])
        return Digests(_digest(arguments), self._before, self._digest_values(self._digest_value, now_ms))

    def _list_undeclared(self) -> list[bytes]:
        """Return keys of the database that the traced request does not name, but that its script might change.

        The list is empty unless the whole database is being watched.
        """
        keys = islice(self._database.keys(), 2 * _KEYS_MAX) if self._watches_all else ()
        return [key for key in keys if key not in self._keys]

    def _describe_key(self, key: bytes, now_ms: int) -> KeyState:
        """Return a `KeyState` for the trace, which says whether `key` exists at `now_ms` and whether it has a TTL."""
        return KeyState(self._database.index, key, self._find(key, now_ms) is not None, key in self._database.expires)

    def _measure(self, now_ms: int) -> dict[Quantity, float]:
        """Return the current existence, size and numeric values of each watched key.

        At most `_KEYS_MAX` declared keys are watched. A script's undeclared keys are watched only in a small database.
        """
        if self._digest_value is None:
            return {}
        appended = {args[1] for part, args in self._parts if part.name == "append"}
        quantities: dict[Quantity, float] = {}
        for key in (*self._keys, *self._list_undeclared()):
            if (value := self._find(key, now_ms)) is not None:
                quantities.update(_measure_value(key, value, is_appended=key in appended))
        return quantities

    def _find(self, key: bytes, now_ms: int) -> Value | None:
        """Return the value of `key`, or None if it is missing or has expired."""
        return None if self._database.is_expired(key, now_ms) else self._database.get_mapping(key).get(key)

    def _digest_values(self, digest_value: ValueDigester, now_ms: int) -> bytes:
        """Return one digest of the current values of the traced request's keys.

        A large collection adds only its length. A script can read the clock, and so store another time when it is repeated
        with the same arguments. Its digest therefore leaves out the numbers that are close to the present time.
        """
        digests = []
        for value in (self._find(key, now_ms) for key in self._keys):
            if isinstance(value, Sized) and not isinstance(value, bytes | bytearray) and len(value) > _ELEMENTS_MAX:
                digests.append(b"%d" % len(value))
            elif value is None:
                digests.append(b"")
            elif self._has_script and (without_times := _digest_without_times(value, now_ms)):
                digests.append(without_times)
            else:
                digests.append(digest_value(value))
        return _digest(digests)


def _measure_value(key: bytes, value: Value, *, is_appended: bool) -> Iterator[tuple[Quantity, float]]:
    """Yield what can be measured about `key` with its `value`: its existence, its size and the numbers that it holds.

    The length of a string counts only if `is_appended`, because SET changes the length too.
    """
    yield Quantity(key, "existence"), 1
    if isinstance(value, bytes | bytearray | int):
        if is_appended:
            yield Quantity(key, "size"), len(str(value) if isinstance(value, int) else value)
    elif isinstance(value, Sized):
        yield Quantity(key, "size"), value.entries_added if isinstance(value, Stream) else len(value)
    for field, content in _list_fields(value):
        if (number := _parse_number(content)) is not None:
            yield Quantity(key, "number", field), number


def _list_fields(value: Value) -> Iterable[tuple[bytes, _Content]]:
    """Return the parts of `value` that can hold a number: a string, or the values or scores of a small collection."""
    if isinstance(value, bytes | bytearray | int):
        return [(b"", value)]
    if isinstance(value, Hash | ZSet) and len(value) <= _ELEMENTS_MAX:
        return value.as_mapping().items()
    return ()


def _parse_number(content: _Content) -> float | None:
    """Return `content` as a finite number, or None if it is none."""
    if isinstance(content, int | float) or len(content) <= _NUMBER_BYTES_MAX:
        with suppress(ValueError):
            if isfinite(number := float(content)):
                return number
    return None


def _digest_without_times(value: Value, now_ms: int) -> bytes | None:
    """Return a digest of `value` in which all current times are alike, or None if it has none."""
    fields = dict(_list_fields(value))
    others = {field: content for field, content in fields.items() if not _is_current_time(content, now_ms)}
    if len(others) == len(fields):
        return None
    return _digest(repr((field, others.get(field))).encode() for field in sorted(fields))


def _is_current_time(content: _Content, now_ms: int) -> bool:
    """Return whether `content` is a Unix time within a day of `now_ms`, in seconds, ms, microseconds or nanoseconds."""
    number = _parse_number(content)
    return number is not None and any(abs(number * unit_ms - now_ms) < _DAY_MS for unit_ms in (1e3, 1, 1e-3, 1e-6))


def _digest(items: Iterable[bytes]) -> bytes:
    """Return a short digest of the sequence `items`."""
    digest = hashlib.blake2b(digest_size=12)
    for item in items:
        digest.update(b"%d:" % len(item))
        digest.update(item)
    return digest.digest()
