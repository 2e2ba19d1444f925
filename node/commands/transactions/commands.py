"""Transaction commands (https://redis.io/docs/interact/transactions/)."""

from hashslot.node.engine.target_checks import check_watched_slot, get_client_target, list_watched_keys
from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.registry import Args, CommandGroup, Flag, KeySpec
from hashslot.node.protocol.resp import NULL_ARRAY, OK, Reply, append_messages
from hashslot.node.state.context import Context

group = CommandGroup("transactions")

_TRANSACTION_FLAGS = Flag.NOSCRIPT | Flag.LOADING | Flag.STALE | Flag.FAST | Flag.ALLOW_BUSY
_ACL = ("transaction",)


@group.command(
    "MULTI",
    arity=1,
    flags=_TRANSACTION_FLAGS,
    acl=_ACL,
    since="1.2.0",
    summary="Opens a transaction: commands are queued until EXEC.",
)
def multi(ctx: Context, args: Args) -> Reply:
    transaction = ctx.client.transaction
    if transaction is not None and transaction.queued is not None:
        raise CommandError("ERR MULTI calls can not be nested")
    ctx.node.watches.begin(ctx.client)
    return OK


@group.command(
    "EXEC",
    arity=1,
    flags=Flag.NOSCRIPT | Flag.LOADING | Flag.STALE | Flag.SKIP_SLOWLOG,
    acl=_ACL,
    since="1.2.0",
    summary="Runs the queued commands atomically, unless a watched key has changed.",
    complexity="Depends on the commands in the queue.",
)
def exec_(ctx: Context, args: Args) -> Reply:
    """Run EXEC: execute the queued commands and reply with their results, or nil if a watched key changed.

    Raises: CommandError outside MULTI, for a redirect, or with EXECABORT if a command could not be queued.
    """
    client, node = ctx.client, ctx.node
    transaction = client.transaction
    if transaction is None or transaction.queued is None:
        raise CommandError("ERR EXEC without MULTI")
    queued, aborted, changed = transaction.queued, transaction.aborted, node.watches.has_watched_key_changed(client)
    target = get_client_target(node.config, client)
    watched = list_watched_keys(client) if target else []
    node.watches.end(client)
    if target and watched:
        check_watched_slot(target, [*watched, *(key for command, request in queued for key in command.get_keys(request))])
    node.executor.route_transaction(client, queued)  # First, because a slot that moves away changes its watched keys.
    if aborted:
        raise CommandError("EXECABORT Transaction discarded because of previous errors.")
    if changed:
        return NULL_ARRAY

    def run() -> Reply:
        """Execute the commands that the client queued after MULTI, and return the list of their replies.

        Any pub/sub messages that they caused for this same client follow that list.
        """
        with node.pubsub.buffer_own_messages(client) as messages:
            replies = node.executor.execute_transaction(client, queued)
        return append_messages(replies, messages)

    if any(command.group == "scripting" for command, _ in queued):
        return node.script_runner.busy.run(run)
    return run()


@group.command(
    "DISCARD",
    arity=1,
    flags=_TRANSACTION_FLAGS,
    acl=_ACL,
    since="2.0.0",
    summary="Drops the queued commands and ends the transaction.",
    complexity="O(N) for N queued commands.",
)
def discard(ctx: Context, args: Args) -> Reply:
    transaction = ctx.client.transaction
    if transaction is None or transaction.queued is None:
        raise CommandError("ERR DISCARD without MULTI")
    ctx.node.watches.end(ctx.client)
    return OK


@group.command(
    "WATCH key [key ...]",
    arity=-2,
    flags=_TRANSACTION_FLAGS,
    keys=(KeySpec("RO", last=-1),),
    acl=_ACL,
    since="2.2.0",
    summary="Makes the next EXEC fail if any of these keys changes before it.",
    complexity="O(1) per key.",
)
def watch(ctx: Context, args: Args) -> Reply:
    if ctx.client.transaction is not None and ctx.client.transaction.queued is not None:
        raise CommandError("ERR WATCH inside MULTI is not allowed")
    ctx.node.watches.watch(ctx.client, args[1:])
    return OK


@group.command(
    "UNWATCH",
    arity=1,
    flags=_TRANSACTION_FLAGS,
    acl=_ACL,
    since="2.2.0",
    summary="Stops watching keys.",
)
def unwatch(ctx: Context, args: Args) -> Reply:
    ctx.node.watches.unwatch(ctx.client)
    return OK
