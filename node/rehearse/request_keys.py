"""Describes the keys of a traced request, so that an exploration can compare the effects of its runs. No I/O."""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Iterable, Sequence, Sized

from hashslot.node.keyspace.database import Database, Value
from hashslot.node.protocol.registry import Args, Command
from hashslot.node.rehearse.trace import Digests, KeyState

Parts = Sequence[tuple[Command, Args]]
"""The commands of a transaction, or the only one of another request."""
ValueDigester = Callable[[Value], bytes]

_KEYS_MAX = 100
_ELEMENTS_MAX = 200
"""Of a larger collection, only the size is compared, so that a loop that fills one does not take quadratic time."""


class RequestKeys:
    """The first keys that a request names."""

    def __init__(self, database: Database, parts: Parts, now_ms: int, digest_value: ValueDigester | None) -> None:
        """Take the request `parts`, which is about to run. Without `digest_value`, it gets no digests."""
        self._database, self._parts, self._digest_value = database, parts, digest_value
        self._keys = list(dict.fromkeys(key for part, args in parts if part.key_index for key in part.get_keys(args)))
        del self._keys[_KEYS_MAX:]
        self._before = b"" if digest_value is None else self._digest_values(digest_value, now_ms)

    def describe(self, now_ms: int) -> tuple[KeyState, ...]:
        """Return the current state of each key."""
        database = self._database
        return tuple(
            KeyState(database.index, key, self._find(key, now_ms) is not None, key in database.expires) for key in self._keys
        )

    def compute_digests(self, now_ms: int) -> Digests | None:
        """Return the digests of the request, which has run. A script's code is left out: a retry may send its SHA-1."""
        if self._digest_value is None:
            return None
        arguments = (arg for part, args in self._parts for arg in args[2 if part.name.startswith("eval") else 0 :])
        return Digests(_digest(arguments), self._before, self._digest_values(self._digest_value, now_ms))

    def _find(self, key: bytes, now_ms: int) -> Value | None:
        """Return the value of `key`, or None if it is missing or has expired."""
        return None if self._database.is_expired(key, now_ms) else self._database.get_mapping(key).get(key)

    def _digest_values(self, digest_value: ValueDigester, now_ms: int) -> bytes:
        """Return one digest for the current values of all keys."""
        digests = []
        for value in (self._find(key, now_ms) for key in self._keys):
            if isinstance(value, Sized) and not isinstance(value, bytes | bytearray) and len(value) > _ELEMENTS_MAX:
                digests.append(b"%d" % len(value))
            else:
                digests.append(b"" if value is None else digest_value(value))
        return _digest(digests)


def _digest(items: Iterable[bytes]) -> bytes:
    """Return a short digest of the sequence `items`."""
    digest = hashlib.blake2b(digest_size=12)
    for item in items:
        digest.update(b"%d:" % len(item))
        digest.update(item)
    return digest.digest()
