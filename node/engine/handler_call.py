"""The one place where the executor calls a command's handler. `native/net/adapter.pxi` is the native engine's."""

from hashslot.node.engine.terminated_tokens import retry_with_trimmed_tokens
from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.registry import Args, Command
from hashslot.node.protocol.resp import Reply
from hashslot.node.state.context import Context


def call_handler(ctx: Context, command: Command, args: Args) -> Reply:
    """Return the reply of the handler of `command` to the request `args`. `ctx` must be bound to the request.

    Raises: what the handler raises, or has already raised for this request on the fast path (`Context.failure`).
    """
    if ctx.failure is not None and ctx.failure[0] is ctx.client:
        (_, failed_args, failure), ctx.failure = ctx.failure, None
        if failed_args == args:
            raise failure
    if len(args) >= command.checked_args_min and command.check is not None and not ctx.client.is_primary:
        command.check(ctx, args)
    dirty = ctx.dirty
    try:
        return command.handler(ctx, args if type(args) is list else list(args))  # Compiled handlers take no subclass.
    except CommandError as error:
        if ctx.dirty != dirty:
            raise
        return retry_with_trimmed_tokens(ctx, command, args, error)
