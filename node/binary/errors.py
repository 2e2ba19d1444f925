"""The exceptions of reading and writing RDB data."""


class RdbError(Exception):
    """The input is not valid RDB, or uses an unsupported feature. Has a `reason` and, if known, an `offset` in the input."""

    def __init__(self, reason: str, offset: int | None = None) -> None:
        """Create an error for invalid or unsupported RDB data. `offset` is the byte position of the problem, if known."""
        super().__init__(reason)
        self.reason = reason
        self.offset = offset

    def __str__(self) -> str:
        """Return the reason, followed by "(at byte N)" if the offset is known."""
        return self.reason if self.offset is None else f"{self.reason} (at byte {self.offset})"


class UnsupportedTypeError(RdbError):
    """A key has a type that hashslot lacks. The end of its value is unknown, so no later key can be read."""


class EmptyValue(RdbError):
    """A collection without elements was read in full. Servers skip it in a file and reject it in RESTORE."""


class PayloadError(Exception):
    """A RESTORE payload was rejected. The message is Redis's error reply without `ERR`."""


class UnsupportedValueError(Exception):
    """The value at `key` in `database` has a type that the recipient of a snapshot cannot read."""

    def __init__(self, database: int, key: bytes) -> None:
        """Create the error for a module value at `key` in database number `database` that a syncing replica cannot load."""
        super().__init__(f"the replica cannot read the module value at {key!r}")
        self.database = database
        self.key = key


class NeedMoreData(Exception):
    """The input ends before the current item does. `need` is the position that the input must at least reach."""

    def __init__(self, need: int) -> None:
        """Signal that the RDB input ran out: parsing can continue once the buffer is at least `need` bytes long."""
        super().__init__(need)
        self.need = need


class LoadError(Exception):
    """The data cannot be loaded. The message names the file, the offset and the reason."""
