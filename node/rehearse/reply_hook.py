"""Lets a fault act between the execution of a request and its reply, whether that is immediate or deferred."""

from collections.abc import Callable

from hashslot.node.protocol.deferred import Deferred
from hashslot.node.protocol.errors import ROUTING_CODES, CommandError
from hashslot.node.protocol.resp import Reply
from hashslot.node.state.client import Client

ReplyHook = Callable[[Deferred], None]
"""Receives a reply that is ready and has not been sent. It may call `withhold` on it."""


def run_with_reply_hook(client: Client, run: Callable[[], Reply], hook: ReplyHook) -> Reply:
    """Execute a request of `client` by calling `run`, and return its reply. `hook` may withhold that reply.

    `hook` is called before the reply is sent. The rest of a pipeline still runs after a withheld reply, as it does if the
    network loses that reply.

    Raises: The CommandError of `run`, unless `hook` withholds it.
    """
    unsent = Deferred()
    unsent.before_sending(hook)
    try:
        reply = run()
    except CommandError as error:
        unsent.resolve(error)
        if not unsent.is_withheld:
            raise
        return unsent
    if isinstance(reply, Deferred):
        reply.before_sending(hook)
        return reply
    # The reply may refer to a value that a later request changes.
    unsent.resolve(reply if isinstance(reply, CommandError) else client.encode_reply(reply))
    return unsent if unsent.is_withheld else reply


def asks_for_retry(reply: Reply) -> bool:
    """Return whether `reply` is NOSCRIPT or a routing error such as MOVED, which mean that the request has not run."""
    return isinstance(reply, CommandError) and (reply.code == "NOSCRIPT" or reply.code in ROUTING_CODES)
