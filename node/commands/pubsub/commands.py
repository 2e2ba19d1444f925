"""Pub/sub commands (https://redis.io/docs/interact/pubsub/)."""

from hashslot.node.clients.pubsub import Subscribers
from hashslot.node.commands.help import add_help
from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.output_labels import Reveals
from hashslot.node.protocol.registry import Args, CommandGroup, Flag, KeySpec
from hashslot.node.protocol.resp import Reply
from hashslot.node.state.client import SubscriptionKind
from hashslot.node.state.context import Context
from hashslot.node.text.glob import compile_glob

group = CommandGroup("pubsub")

_SUBSCRIBE_FLAGS = Flag.PUBSUB | Flag.NOSCRIPT | Flag.LOADING | Flag.STALE
_PUBLISH_FLAGS = Flag.PUBSUB | Flag.LOADING | Flag.STALE | Flag.FAST | Flag.MAY_REPLICATE
_QUERY_FLAGS = Flag.PUBSUB | Flag.LOADING | Flag.STALE

_SHARD_CHANNELS = (KeySpec("not_key", last=-1),)
"""Shard channels hash to slots and are routed like keys."""


# Subscribing ----------------------------------------------------------------------------------------------------------


@group.command(
    "SUBSCRIBE channel [channel ...]",
    arity=-2,
    flags=_SUBSCRIBE_FLAGS,
    since="2.0.0",
    summary="Subscribes this client to channels.",
    complexity="O(N) for N channels.",
)
def subscribe(ctx: Context, args: Args) -> Reply:
    return ctx.node.pubsub.subscribe(ctx.client, SubscriptionKind.CHANNEL, args[1:])


@group.command(
    "UNSUBSCRIBE [channel [channel ...]]",
    arity=-1,
    flags=_SUBSCRIBE_FLAGS,
    since="2.0.0",
    summary="Ends subscriptions to channels: the named ones, or all.",
    complexity="O(N) for N channels.",
)
def unsubscribe(ctx: Context, args: Args) -> Reply:
    return ctx.node.pubsub.unsubscribe(ctx.client, SubscriptionKind.CHANNEL, args[1:])


@group.command(
    "PSUBSCRIBE pattern [pattern ...]",
    arity=-2,
    flags=_SUBSCRIBE_FLAGS,
    since="2.0.0",
    summary="Subscribes this client to all channels whose names match a pattern.",
    complexity="O(N) for N patterns.",
)
def psubscribe(ctx: Context, args: Args) -> Reply:
    """Handle PSUBSCRIBE: subscribe this client to all channels whose names match the given glob patterns."""
    return ctx.node.pubsub.subscribe(ctx.client, SubscriptionKind.PATTERN, args[1:])


@group.command(
    "PUNSUBSCRIBE [pattern [pattern ...]]",
    arity=-1,
    flags=_SUBSCRIBE_FLAGS,
    since="2.0.0",
    summary="Ends subscriptions to patterns: the named ones, or all.",
    complexity="O(N) for N patterns.",
)
def punsubscribe(ctx: Context, args: Args) -> Reply:
    """Handle PUNSUBSCRIBE: unsubscribe this client from the named patterns, or from all if none is named."""
    return ctx.node.pubsub.unsubscribe(ctx.client, SubscriptionKind.PATTERN, args[1:])


@group.command(
    "SSUBSCRIBE shardchannel [shardchannel ...]",
    arity=-2,
    flags=_SUBSCRIBE_FLAGS,
    keys=_SHARD_CHANNELS,
    since="7.0.0",
    summary="Subscribes this client to shard channels, which hash to slots like keys.",
    complexity="O(N) for N shard channels.",
)
def ssubscribe(ctx: Context, args: Args) -> Reply:
    """Handle SSUBSCRIBE: subscribe this client to shard channels, and reply with one confirmation for each."""
    return ctx.node.pubsub.subscribe(ctx.client, SubscriptionKind.SHARD, args[1:])


@group.command(
    "SUNSUBSCRIBE [shardchannel [shardchannel ...]]",
    arity=-1,
    flags=_SUBSCRIBE_FLAGS,
    keys=_SHARD_CHANNELS,
    since="7.0.0",
    summary="Ends subscriptions to shard channels: the named ones, or all.",
    complexity="O(N) for N shard channels.",
)
def sunsubscribe(ctx: Context, args: Args) -> Reply:
    """Handle SUNSUBSCRIBE: unsubscribe this client from the named shard channels, or from all if none is named."""
    return ctx.node.pubsub.unsubscribe(ctx.client, SubscriptionKind.SHARD, args[1:])


# Publishing -----------------------------------------------------------------------------------------------------------


def _publish_message(ctx: Context, args: Args, sharded: bool) -> int:
    """Run PUBLISH, or SPUBLISH if `sharded`: deliver the message to this node's subscribers and return their number.

    The message is also forwarded: over the cluster bus in cluster mode, otherwise to the replicas.
    """
    node = ctx.node
    is_atomic = not ctx.may_block  # In a transaction or script, the message may announce a write.
    receivers = node.pubsub.publish(args[1], args[2], sharded, Reveals.WRITE if is_atomic else Reveals.NOTHING)
    if node.cluster is not None:
        node.broadcaster.broadcast(args[1], args[2], sharded, is_atomic=is_atomic)
    else:
        ctx.propagate(*args)
    return receivers


@group.command(
    "PUBLISH channel message",
    arity=3,
    flags=_PUBLISH_FLAGS,
    since="2.0.0",
    summary="Sends a message to a channel's subscribers and returns their number on this node.",
    complexity="O(N+M) for N subscribers of the channel and M patterns that any client is subscribed to.",
)
def publish(ctx: Context, args: Args) -> Reply:
    return _publish_message(ctx, args, sharded=False)


@group.command(
    "SPUBLISH shardchannel message",
    arity=3,
    flags=_PUBLISH_FLAGS,
    keys=(KeySpec("not_key"),),
    since="7.0.0",
    summary="Sends a message to a shard channel's subscribers and returns their number on this node.",
    complexity="O(N) for N subscribers of the shard channel.",
)
def spublish(ctx: Context, args: Args) -> Reply:
    """Handle SPUBLISH: send a message to a shard channel's subscribers, and reply with their number on this node."""
    return _publish_message(ctx, args, sharded=True)


# Introspection --------------------------------------------------------------------------------------------------------

group.container("PUBSUB", since="2.8.0", summary="Inspects channels and subscriptions.")


def _list_matching_channels(channels: dict[bytes, Subscribers], args: Args) -> list[bytes]:
    """Return the names in `channels` that match the request's optional pattern."""
    if len(args) == 2:
        return list(channels)
    if len(args) > 3:
        raise CommandError(
            f"ERR unknown subcommand or wrong number of arguments for '{args[1].decode('utf-8', 'surrogateescape')}'."
            " Try PUBSUB HELP."
        )
    matches = compile_glob(args[2])
    return [name for name in channels if matches(name)]


def _count_subscribers(channels: dict[bytes, Subscribers], names: list[bytes]) -> list[bytes | int]:
    """Return a flat list of each name in `names` followed by its number of subscribers."""
    return [item for name in names for item in (name, len(channels.get(name, ())))]


@group.command(
    "PUBSUB CHANNELS [pattern]",
    arity=-2,
    flags=_QUERY_FLAGS,
    since="2.8.0",
    summary="Lists the channels that have subscribers, optionally filtered by a pattern.",
    complexity="O(N) for N channels with subscribers, as long as names and pattern are short.",
    of="PUBSUB",
)
def pubsub_channels(ctx: Context, args: Args) -> Reply:
    """Handle PUBSUB CHANNELS: reply with the channels that have subscribers, optionally filtered by a pattern."""
    return _list_matching_channels(ctx.node.pubsub.channels, args)


@group.command(
    "PUBSUB NUMPAT",
    arity=2,
    flags=_QUERY_FLAGS,
    since="2.8.0",
    summary="Counts the different patterns that clients are subscribed to.",
    of="PUBSUB",
)
def pubsub_numpat(ctx: Context, args: Args) -> Reply:
    """Handle PUBSUB NUMPAT: reply with the number of distinct patterns that clients are subscribed to."""
    return len(ctx.node.pubsub.patterns)


@group.command(
    "PUBSUB NUMSUB [channel [channel ...]]",
    arity=-2,
    flags=_QUERY_FLAGS,
    since="2.8.0",
    summary="Counts the subscribers of each named channel.",
    complexity="O(N) for N named channels.",
    of="PUBSUB",
)
def pubsub_numsub(ctx: Context, args: Args) -> Reply:
    """Handle PUBSUB NUMSUB: reply with each named channel, followed by its number of subscribers."""
    return _count_subscribers(ctx.node.pubsub.channels, args[2:])


@group.command(
    "PUBSUB SHARDCHANNELS [pattern]",
    arity=-2,
    flags=_QUERY_FLAGS,
    since="7.0.0",
    summary="Lists the shard channels that have subscribers, optionally filtered by a pattern.",
    complexity="O(N) for N shard channels with subscribers, as long as names and pattern are short.",
    of="PUBSUB",
)
def pubsub_shardchannels(ctx: Context, args: Args) -> Reply:
    """Handle PUBSUB SHARDCHANNELS: reply with the shard channels that have subscribers, optionally filtered by a pattern."""
    return _list_matching_channels(ctx.node.pubsub.shard_channels, args)


@group.command(
    "PUBSUB SHARDNUMSUB [shardchannel [shardchannel ...]]",
    arity=-2,
    flags=_QUERY_FLAGS,
    since="7.0.0",
    summary="Counts the subscribers of each named shard channel.",
    complexity="O(N) for N named shard channels.",
    of="PUBSUB",
)
def pubsub_shardnumsub(ctx: Context, args: Args) -> Reply:
    """Handle PUBSUB SHARDNUMSUB: reply with each named shard channel, followed by its number of subscribers."""
    return _count_subscribers(ctx.node.pubsub.shard_channels, args[2:])


add_help(group, "PUBSUB", since="6.2.0")
