"""Helpers shared by the commands of the probabilistic types.

Even in Redis 8 these commands come from a module, so their command group is "module".
"""

from hashslot.node.kernels.scalars import parse_double
from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.registry import Args
from hashslot.node.protocol.resp import Reply
from hashslot.node.settings.modules import FilterSettings
from hashslot.node.state.context import Context

NOT_FOUND = "ERR not found"
EXISTS = "ERR item exists"

SKETCH_DEPTH_MAX = 2048
"""The most rows of a new sketch. Every update hashes its item once per row. The smallest probability needs 1,074."""


def get_filter_settings(ctx: Context) -> FilterSettings:
    """Return the default options of a new filter. For a primary's or an AOF's command, these are the built-in ones."""
    return FilterSettings() if ctx.client.is_primary else ctx.config


def propagate_creation(ctx: Context, args: Args, reserve: bytes, *options: str | float) -> None:
    """Propagate the creation of a filter by `args` as the command `reserve`, such as BF.RESERVE, with explicit `options`.

    A replica or an AOF then creates the same filter under other settings. Does nothing if all filter settings have their
    defaults.
    """
    if ctx.config.has_filter_settings:
        ctx.propagate(reserve, args[1], *[str(option).encode() for option in options])
        if args[0].upper() != reserve:
            ctx.propagate(*args)


def require_for_read[T](ctx: Context, key: bytes, kind: type[T], missing: str) -> T:
    """Return the value of type `kind` at `key`, for reading.

    Raises: CommandError with the text `missing` if the key does not exist, or WRONGTYPE if it holds another type.
    """
    value = ctx.read_as(key, kind)
    if value is None:
        raise CommandError(missing)
    return value


def require_for_write[T](ctx: Context, key: bytes, kind: type[T], missing: str) -> T:
    """Return the value of type `kind` at `key`, for changing in place.

    Raises: CommandError with the text `missing` if the key does not exist, or WRONGTYPE if it holds another type.
    """
    value = ctx.write_as(key, kind)
    if value is None:
        raise CommandError(missing)
    return value


def parse_double_or_raise(text: bytes, error: str) -> float:
    """Parse a floating-point number, or raise CommandError with the text `error`."""
    number = parse_double(text)
    if number is None:
        raise CommandError(error)
    return number


def parse_fraction_or_raise(text: bytes, error: str) -> float:
    """Parse a number strictly between 0 and 1, or raise CommandError with the text `error`."""
    number = parse_double_or_raise(text, error)
    if not 0 < number < 1:
        raise CommandError(error)
    return number


def unwrap_single_reply(replies: list[Reply]) -> Reply:
    """Return the only element of `replies`, or raise it if it is a CommandError."""
    reply = replies[0]
    if isinstance(reply, CommandError):
        raise reply
    return reply


def record_changes(ctx: Context, event: str, key: bytes, changes: int = 1) -> None:
    """Record that a command made `changes` changes to `key`, and send the keyspace notification `event`.

    The number is added to the count of changes since the last save. Does nothing if `changes` is 0.
    """
    if changes:
        ctx.modified(event, key)
        ctx.dirty += changes - 1
