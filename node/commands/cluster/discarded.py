"""DISCARDED: list, read and delete the sets of keys that this node has saved before dropping them."""

from collections.abc import Iterable

import msgspec

from hashslot.cluster.discarded_keys import DiscardedSet, DiscardState
from hashslot.node.base.version import NOT_IN_REDIS
from hashslot.node.commands.arguments import parse_integer
from hashslot.node.commands.cluster.commands import require_cluster
from hashslot.node.commands.help import add_help
from hashslot.node.engine.executor import Postponed
from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.registry import Args, CommandGroup, Flag
from hashslot.node.protocol.resp import Reply
from hashslot.node.state.context import Context

group = CommandGroup("cluster")

READ_BYTES_MAX = 256 << 10
_FLAGS = Flag.LOADING | Flag.STALE | Flag.NOSCRIPT


def postpone_while_discarding(ctx: Context, args: Args, slots: Iterable[int]) -> None:
    """Postpone the request `args`, which gives `slots` back to this node, until their stale keys are saved and deleted.

    If the client cannot wait, the node finishes that work in one step once the slots have returned.

    Raises: Postponed if the request has to wait.
    """
    may_wait = ctx.may_block and not ctx.client.is_primary
    if may_wait and ctx.node.migrations.cleaner.must_postpone_return(slots):
        raise Postponed(args)


def _find_set(ctx: Context, name: bytes) -> DiscardedSet | None:
    """Return the saved set of discarded keys that is called `name`, or None.

    Raises: CommandError if it is still being saved.
    """
    require_cluster(ctx)
    found = ctx.node.discard_saver.directory.sets.get(name.decode("utf-8", "replace"))
    if found is not None and found.state is DiscardState.SAVING:
        raise CommandError("ERR This set is still being saved: try again")
    return found


group.container(
    "DISCARDED",
    since="0.4.0",
    redis_since=NOT_IN_REDIS,
    summary="Manages the keys that this node has dropped without handing them over.",
)


@group.command(
    "DISCARDED LIST",
    arity=2,
    flags=_FLAGS,
    since="0.4.0",
    is_always_accepted=True,
    summary="Describes each discarded set as a JSON object.",
    complexity="O(N) for N sets.",
    hints=("request_policy:all_nodes", "nondeterministic_output"),
    of="DISCARDED",
)
def discarded_list(ctx: Context, args: Args) -> Reply:
    """Handle DISCARDED LIST: reply with the JSON metadata of each set of discarded keys. It contains no key names."""
    require_cluster(ctx)
    return [msgspec.json.encode(each) for each in ctx.node.discard_saver.directory.sets.values()]


@group.command(
    "DISCARDED READ name offset",
    arity=4,
    flags=_FLAGS | Flag.ADMIN,
    since="0.4.0",
    is_always_accepted=True,
    summary="Returns up to 256 KiB of the RDB file of a discarded set.",
    of="DISCARDED",
)
def discarded_read(ctx: Context, args: Args) -> Reply:
    """Handle DISCARDED READ: reply with part of a file of keys that this node saved before dropping them.

    The part starts at the requested byte offset, and is empty at the end of the file.
    """
    found = _find_set(ctx, args[2])
    offset = parse_integer(args[3], "ERR offset must be a non-negative integer", low=0)
    if found is None or not found.size:
        raise CommandError("ERR No discarded set of this name has a file: see DISCARDED LIST")
    try:
        return ctx.node.discard_saver.directory.read(found.name, min(offset, found.size), READ_BYTES_MAX)
    except OSError as error:
        raise CommandError(f"ERR The file of this set cannot be read: {error.strerror}") from None


@group.command(
    "DISCARDED DELETE name",
    arity=3,
    flags=_FLAGS | Flag.ADMIN,
    since="0.4.0",
    is_always_accepted=True,
    summary="Deletes a discarded set and its files.",
    of="DISCARDED",
)
def discarded_delete(ctx: Context, args: Args) -> Reply:
    """Handle DISCARDED DELETE: delete the record and any saved file of the named set of keys that this node has dropped.

    The reply is 1, or 0 if there is no set of that name.
    """
    if (found := _find_set(ctx, args[2])) is None:
        return 0
    try:
        ctx.node.discard_saver.directory.delete(found.name)
    except OSError as error:
        raise CommandError(f"ERR The files of this set cannot be deleted: {error.strerror}") from None
    return 1


add_help(group, "DISCARDED", since="0.4.0")
