"""Parse command arguments: numbers, options and cursors, with Redis's error replies.

All handlers parse their numbers and options here, so that each rule has one error text. The rules follow
`getLongLongFromObjectOrReply` and related functions in Redis's `object.c`, and the command reference.
"""

import math
from collections.abc import Iterator

from hashslot.node.kernels.scalars import parse_double, parse_int_or, to_upper
from hashslot.node.native.compiled_modules import Int64
from hashslot.node.protocol.errors import NOT_A_FLOAT, NOT_AN_INTEGER, SYNTAX, CommandError
from hashslot.node.text.numbers import (
    INT_MAX,
    INT_MIN,
    LLONG_MAX,
    LLONG_MIN,
    LONG_MAX,
    ULLONG_MAX,
    LongDouble,
    parse_float,
)

SPACES = b" \t\n\v\f\r"

EXPIRY_UNITS = frozenset((b"EX", b"PX", b"EXAT", b"PXAT"))
"""The options that set an expiry: EX and PX take a TTL, EXAT and PXAT a Unix time, in seconds or milliseconds."""


def parse_integer(text: bytes, error: str = NOT_AN_INTEGER, low: int = LLONG_MIN, high: int = LLONG_MAX) -> int:
    """Parse a signed 64-bit integer from `low` to `high`, inclusive.

    Raises: CommandError with the text `error` if `text` is not one.
    """
    number: Int64 = parse_int_or(text, 0)
    if (number == 0 and text != b"0") or not low <= number <= high:
        raise CommandError(error)
    return number


def parse_integer_between(text: bytes, low: int, high: int) -> int:
    """Parse an integer between `low` and `high`, inclusive.

    Raises: CommandError if `text` is not an integer or is out of range.
    """
    number = parse_integer(text)
    if not low <= number <= high:
        raise CommandError(f"ERR value is out of range, value must between {low} and {high}")
    return number


def parse_int32(text: bytes) -> int:
    """Parse an integer that fits a C `int`.

    Raises: CommandError if `text` is not an integer or is out of range.
    """
    return parse_integer(text, NOT_AN_INTEGER, INT_MIN, INT_MAX)


def parse_non_negative_integer(text: bytes) -> int:
    """Parse an integer that is 0 or greater.

    Raises: CommandError if `text` is not one.
    """
    return parse_integer(text, "ERR value is out of range, must be positive", 0)


def parse_long_double(text: bytes) -> LongDouble:
    """Parse a floating-point number with the `long double` precision that INCRBYFLOAT uses.

    Raises: CommandError if `text` is not a valid float.
    """
    number = parse_float(text)
    if number is None:
        raise CommandError(NOT_A_FLOAT)
    return number


def parse_expiry_ms(unit: bytes, amount: bytes, now_ms: int, command: str) -> int:
    """Convert an expiry option such as `EX 10` to an absolute Unix time in milliseconds.

    `unit` is one of `EXPIRY_UNITS`. `command` is the lower-case command name for the error message.

    Raises: CommandError if `amount` is not a positive integer, or the result does not fit 64 bits.
    """
    number = parse_integer(amount)
    scale = 1000 if unit in (b"EX", b"EXAT") else 1
    base_ms = now_ms if len(unit) == 2 else 0
    if number <= 0 or number > (LLONG_MAX - base_ms) // scale:
        raise CommandError(f"ERR invalid expire time in '{command}' command")
    return number * scale + base_ms


def parse_timeout_ms(text: bytes, now_ms: int) -> int:
    """Convert a blocking command's timeout from seconds (possibly fractional) to milliseconds. 0 means no timeout.

    Raises: CommandError if `text` is not a number, is negative, or overflows when added to `now_ms`.
    """
    seconds = parse_double(text)
    if seconds is None:
        raise CommandError("ERR timeout is not a float or out of range")
    if seconds < 0:
        raise CommandError("ERR timeout is negative")
    if seconds * 1000 > LLONG_MAX - now_ms:
        raise CommandError("ERR timeout is out of range")
    return math.ceil(seconds * 1000)


def parse_integer_timeout_ms(text: bytes, now_ms: int) -> int:
    """Parse a timeout that is given in milliseconds, as for WAIT, XREAD BLOCK and CLIENT PAUSE.

    Raises: CommandError if `text` is not an integer, is negative, or overflows when added to `now_ms`.
    """
    timeout_ms = parse_integer(text, "ERR timeout is not an integer or out of range")
    if timeout_ms < 0:
        raise CommandError("ERR timeout is negative")
    if timeout_ms > LLONG_MAX - now_ms:
        raise CommandError("ERR timeout is out of range")
    return timeout_ms


class OptionReader:
    """A cursor over the options that follow a command's fixed arguments. `index` is that of the next argument.

    Example:
        options = OptionReader(args, 3)
        for option in options:  # in upper case
            if option == b"COUNT":
                count = options.next_integer()
            elif option in (b"NX", b"XX"):
                condition = options.choose(condition)
            else:
                raise CommandError(SYNTAX)
    """

    __slots__ = ("_args", "_option", "index")

    def __init__(self, args: list[bytes], first: int) -> None:
        """Prepare to iterate over the options of the request `args`, starting at `args[first]`."""
        self._args = args
        self._option = b""
        self.index = first

    def __iter__(self) -> Iterator[bytes]:
        return self

    def __next__(self) -> bytes:
        """Consume the next argument and return it in upper case, as an option name."""
        if self.index >= len(self._args):
            raise StopIteration
        self._option = to_upper(self._args[self.index])
        self.index += 1
        return self._option

    def peek(self) -> bytes:
        """Return the next argument in upper case without consuming it, or b"" if none is left."""
        return to_upper(self._args[self.index]) if self.index < len(self._args) else b""

    def spell_last(self) -> str:
        """Return the argument that was consumed last as the client has spelled it, for an error message."""
        return self._args[self.index - 1].decode("utf-8", "surrogateescape")

    def count_remaining(self) -> int:
        """Return the number of arguments that have not been consumed yet."""
        return len(self._args) - self.index

    def choose(self, earlier: bytes, error: str = SYNTAX) -> bytes:
        """Return the current option, which belongs to a group of options that exclude each other. It may be repeated.

        `earlier` is the option of that group that the request has chosen before, or b"".

        Raises: CommandError with the text `error` if that is another one.
        """
        if earlier and earlier != self._option:
            raise CommandError(error)
        return self._option

    def choose_once(self, earlier: bytes, error: str = SYNTAX) -> bytes:
        """Return the current option like `choose`, but also refuse to repeat it."""
        if earlier:
            raise CommandError(error)
        return self._option

    def next_value(self, error: str = SYNTAX) -> bytes:
        """Consume and return the next argument as it is.

        Raises: CommandError with the text `error` if no argument is left.
        """
        if self.index >= len(self._args):
            raise CommandError(error)
        self.index += 1
        return self._args[self.index - 1]

    def next_values(self, count: int, error: str = SYNTAX) -> list[bytes]:
        """Consume and return the next `count` arguments.

        Raises: CommandError with the text `error` if fewer are left.
        """
        if count > self.count_remaining():
            raise CommandError(error)
        self.index += count
        return self._args[self.index - count : self.index]

    def next_integer(self) -> int:
        """Consume the next argument and parse it as an integer.

        Raises: CommandError if it is missing or is not an integer.
        """
        return parse_integer(self.next_value())


def parse_unsigned(text: bytes) -> int | None:
    """Parse `text`, up to its first NUL byte, as an unsigned 64-bit integer. Return None unless all of it is a number.

    As with C's `strtoul`, an empty string gives 0 and a negative number wraps around.
    """
    text = text.partition(b"\0")[0]
    if not text:
        return 0
    digits = text[1:] if text[:1] in (b"+", b"-") else text
    if text[0] in SPACES or not digits.isdigit() or len(digits) > 4000:
        return None
    number = int(digits)
    if number > ULLONG_MAX:
        return None
    return -number & ULLONG_MAX if text[0] == 45 else number


def parse_scan_cursor(text: bytes) -> int:
    """Parse the cursor of SCAN, HSCAN, SSCAN or ZSCAN.

    Raises: CommandError if `text` is not an unsigned 64-bit integer.
    """
    number = parse_unsigned(text)
    if number is None:
        raise CommandError("ERR invalid cursor")
    return number


def parse_scan_count(text: bytes) -> int:
    """Parse the value of a scan command's COUNT option.

    Raises: CommandError if `text` is not an integer or is less than 1.
    """
    count = parse_integer(text)
    if not 1 <= count <= LONG_MAX:
        raise CommandError(SYNTAX)
    return count
