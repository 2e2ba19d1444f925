"""Accept a token that ends at a NUL byte, as Redis and Valkey do, because they compare tokens as C strings.

valkey-cli relies on that: it sends SLOTSRANGE with its terminator. Handlers compare whole arguments, so such a request
fails at first. It is then run again without the terminators, which leaves all other requests and all values as they are.
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import wraps

from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.key_flags import find_keys_and_flags
from hashslot.node.protocol.registry import Args, Command, CommandGroup, Handler
from hashslot.node.protocol.resp import Reply
from hashslot.node.state.context import Context
from hashslot.node.text.syntax_matching import has_tokens, trim_tokens

_RETRIED_BY_HANDLER = ("set",)
"""These call `retry_with_trimmed_tokens` themselves, because one more call would slow them noticeably."""


def accept_terminated_tokens(groups: Iterable[CommandGroup]) -> None:
    """Make the core commands in `groups` ignore a NUL byte in an option keyword, and whatever follows it there."""
    for group in groups:
        for parent in group.commands:
            for command in (parent, *parent.subcommands.values()):
                is_wrapped = command.group != "module" and command.name not in _RETRIED_BY_HANDLER
                if is_wrapped and has_tokens(command.syntax, command.name_length):
                    _add_second_attempt(command)


def _add_second_attempt(command: Command) -> None:
    """Wrap the handler of `command` so that a failed request is retried with its keywords truncated at their NUL bytes.

    A request that has already changed data is not retried.
    """
    handler = command.handler

    @wraps(handler)
    def handle_or_trim(ctx: Context, args: Args) -> Reply:
        dirty = ctx.dirty
        try:
            return handler(ctx, args)
        except CommandError as error:
            if ctx.dirty != dirty:
                raise
            return retry_with_trimmed_tokens(ctx, command, args, handler, error)

    command.handler = handle_or_trim


def retry_with_trimmed_tokens(ctx: Context, command: Command, args: Args, handler: Handler, error: CommandError) -> Reply:
    """Retry the request `args` with its keywords truncated at their NUL bytes, and return the reply.

    Call this after `handler` has raised `error` without changing anything.

    Raises: `error` if there is nothing to trim, or the CommandError of the second attempt.
    """
    if ctx.effects is not None or (trimmed := _trim_request(command, args)) is None:
        raise error
    args[:] = trimmed  # So that MONITOR and the slow log recognize AUTH, and hide the password after it.
    dirty = ctx.dirty
    reply = handler(ctx, args)
    if ctx.dirty != dirty and ctx.effects is None:
        ctx.propagate(*args)  # An older replica would reject the request as it was sent.
    return reply


def _trim_request(command: Command, args: Args) -> Args | None:
    """Return the request `args` with each keyword truncated at its first NUL byte, or None if no keyword has one.

    Also returns None if that changes the keys or their use, because the request has been routed and authorized already.
    """
    if not any(0 in arg for arg in args):
        return None
    trimmed = trim_tokens(command.syntax, command.name_length, args, set(command.find_key_positions(args)))
    is_usable = trimmed != args and find_keys_and_flags(command, trimmed) == find_keys_and_flags(command, args)
    return trimmed if is_usable else None
