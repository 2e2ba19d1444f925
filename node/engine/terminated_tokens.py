"""Accept a token that ends at a NUL byte, as Redis and Valkey do, because they compare tokens as C strings.

valkey-cli relies on that: it sends SLOTSRANGE with its terminator. Handlers compare whole arguments, so such a request
fails at first. It is then run again without the terminators, which leaves all other requests and all values as they are.
"""

from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.key_flags import find_keys_and_flags
from hashslot.node.protocol.registry import Args, Command
from hashslot.node.protocol.resp import Reply
from hashslot.node.state.context import Context
from hashslot.node.text.syntax_matching import has_tokens, trim_tokens


def retry_with_trimmed_tokens(ctx: Context, command: Command, args: Args, error: CommandError) -> Reply:
    """Retry the request `args` with its keywords truncated at their NUL bytes, and return the reply.

    Call this after the handler of `command` has raised `error` without changing anything.

    Raises: `error` if there is nothing to trim, or the CommandError of the second attempt.
    """
    if ctx.effects is not None or (trimmed := _trim_request(command, args)) is None:
        raise error
    args[:] = trimmed  # So that MONITOR and the slow log recognize AUTH, and hide the password after it.
    dirty = ctx.dirty
    reply = command.handler(ctx, trimmed)
    if ctx.dirty != dirty and ctx.effects is None:
        ctx.propagate(*args)  # An older replica would reject the request as it was sent.
    return reply


def _trim_request(command: Command, args: Args) -> Args | None:
    """Return the request `args` with each keyword truncated at its first NUL byte, or None if no keyword has one.

    Also returns None for the command of a module, and if that changes the keys or their use, because the request has been
    routed and authorized already.
    """
    if command.group == "module" or not any(0 in arg for arg in args) or not has_tokens(command.syntax, command.name_length):
        return None
    trimmed = trim_tokens(command.syntax, command.name_length, args, set(command.find_key_positions(args)))
    is_usable = trimmed != args and find_keys_and_flags(command, trimmed) == find_keys_and_flags(command, args)
    return trimmed if is_usable else None
