"""The commands whose arguments can repeat a value, and how each is checked against the limit of `protocol/repeats.py`.

The checks run before the handlers, so a request is refused before it has allocated or changed anything.
"""

import re
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from typing import Any

from hashslot.node.kernels.scalars import parse_int
from hashslot.node.memory.sizes import estimate_key_size
from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.registry import Args, Command, CommandGroup
from hashslot.node.protocol.repeats import FREE_USES, REPEATED_BYTES_MAX, check_repeats, has_many_repeats
from hashslot.node.state.context import Context
from hashslot.node.types.hash import Hash
from hashslot.node.types.set import Set
from hashslot.node.types.vector_set import VectorSet
from hashslot.node.types.zset import ZSet

_COMMAND_ENTRY_BYTES = 8192
"""About the longest description of a command."""
_NUMBER_PADDING = re.compile(rb"(?<![0-9])[\s+]*0*")

Check = Callable[[Command, Context, Args], None]


def _get_value(ctx: Context, key: bytes) -> Any:
    """Return the value at `key`, expired or not, or None. This does not count as a lookup."""
    return ctx.database.data.peek(key)[0]


def _check_keys(command: Command, ctx: Context, args: Args) -> None:
    """Raise CommandError if a request such as MGET repeats keys so often that it would read too much data."""
    check_repeats(command.get_keys(args), lambda key: estimate_key_size(ctx.database, key, 0))


def _check_fields(command: Command, ctx: Context, args: Args) -> None:
    """Raise CommandError if a request such as HMGET repeats hash fields so often that its reply would be too large."""
    if has_many_repeats(args) and type(value := _get_value(ctx, args[1])) is Hash:
        check_repeats(args[2:], lambda field: len(value.get(field) or b""))


def _check_entry_ids(command: Command, ctx: Context, args: Args) -> None:
    """Raise CommandError if XCLAIM repeats entry IDs so often that its reply could be too large.

    Each entry is assumed to be as large as the whole stream.
    """
    ids = [_NUMBER_PADDING.sub(b"", arg).removesuffix(b"-") for arg in args[5:]]
    check_repeats(ids, lambda _: estimate_key_size(ctx.database, args[1]))


def _check_command_names(command: Command, ctx: Context, args: Args) -> None:
    """Raise CommandError if a request such as COMMAND INFO repeats names so often that its reply would be too large."""
    check_repeats([name.lower() for name in args[2:]], lambda _: _COMMAND_ENTRY_BYTES)


def _check_random_count(command: Command, ctx: Context, args: Args) -> None:
    """Raise CommandError if a negative count makes SRANDMEMBER or a related command repeat too much data."""
    count = -(parse_int(args[2]) or 0)
    value: Any = _get_value(ctx, args[1]) if count > FREE_USES else None
    if type(value) is not _SAMPLED_TYPES[command.name] or count > _COUNT_CHECKED_MAX:
        return
    elements: Mapping[bytes, Any] = value.id_by_name if type(value) is VectorSet else value.as_mapping()
    if count > FREE_USES * len(elements) > 0:
        size = sum(map(len, elements)) + (sum(map(len, elements.values())) if type(value) is Hash and len(args) > 3 else 0)
        if size * (count - FREE_USES * len(elements)) // len(elements) > REPEATED_BYTES_MAX:
            raise CommandError("ERR value is out of range")  # As for a count that is too high in itself.


_SAMPLED_TYPES: dict[str, Any] = {"hrandfield": Hash, "srandmember": Set, "vrandmember": VectorSet, "zrandmember": ZSet}
_COUNT_CHECKED_MAX = 1 << 23
"""The handlers refuse higher counts themselves."""
_READING_WHOLE_KEYS = """
    mget json.mget xread xreadgroup bitop pfcount pfmerge cms.merge tdigest.merge
    sdiff sdiffcard sdiffstore sinter sintercard sinterstore sunion sunioncard sunionstore
    zdiff zdiffstore zinter zintercard zinterstore zunion zunionstore
"""
_CHECKS: dict[str, Check] = {
    **dict.fromkeys(_READING_WHOLE_KEYS.split(), _check_keys),
    **dict.fromkeys(("hmget", "hgetex"), _check_fields),
    **dict.fromkeys(("command|docs", "command|info"), _check_command_names),
    **dict.fromkeys(_SAMPLED_TYPES, _check_random_count),
    "xclaim": _check_entry_ids,
}
_CHECKED_ARGS_MIN = {**dict.fromkeys(_SAMPLED_TYPES, 3), **dict.fromkeys(("xread", "xreadgroup"), 2 * FREE_USES + 1)}
"""The fewest arguments that a check can refuse, unless that is `FREE_USES` + 1. A stream's key comes with an ID."""


def add_repeat_checks(groups: Iterable[CommandGroup]) -> None:
    """Give the commands in `groups` that `_CHECKS` lists their check for requests that repeat too much data."""
    for group in groups:
        for parent in group.commands:
            for command in (parent, *parent.subcommands.values()):
                if command.name in _CHECKS:
                    command.check = partial(_CHECKS[command.name], command)
                    command.checked_args_min = _CHECKED_ARGS_MIN.get(command.name, FREE_USES + 1)
