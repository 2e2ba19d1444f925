"""The exceptions that the modules of this package share."""

from __future__ import annotations


class RdbError(Exception):
    """The input is not valid RDB, or uses an unsupported feature. Has a `reason` and, if known, an `offset` in the input."""

    def __init__(self, reason: str, offset: int | None = None) -> None:
        super().__init__(reason)
        self.reason = reason
        self.offset = offset

    def __str__(self) -> str:
        return self.reason if self.offset is None else f"{self.reason} (at byte {self.offset})"


class EmptyValue(RdbError):
    """A collection without elements was read in full. Servers skip it in a file and reject it in RESTORE."""


class PayloadError(Exception):
    """A RESTORE payload was rejected. The message is Redis's error reply without `ERR`."""


class UnsupportedValueError(Exception):
    """The value at `key` in `database` has a type that the recipient of a snapshot cannot read."""

    def __init__(self, database: int, key: bytes) -> None:
        super().__init__(f"the replica cannot read the module value at {key!r}")
        self.database = database
        self.key = key


class NeedMoreData(Exception):
    """The input ends before the current item does. `need` is the position that the input must at least reach."""

    def __init__(self, need: int) -> None:
        super().__init__(need)
        self.need = need
