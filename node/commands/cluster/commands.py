"""CLUSTER subcommands for topology and membership, and ASKING, READONLY and READWRITE.

The state machine in `cluster/` makes the decisions; this module parses arguments and formats replies. All effects of an
operation, including writing nodes.conf, are applied before the reply is sent. The slot subcommands are in `slots.py`.

See https://redis.io/docs/reference/cluster-spec/.
"""

from collections.abc import Callable
from typing import Any

from hashslot.cluster import views
from hashslot.cluster.driver import Transition
from hashslot.cluster.events import ClusterError
from hashslot.cluster.failover.manual_failover import FailoverMode
from hashslot.cluster.machine import ClusterMachine
from hashslot.gossip.ids import BUS_PORT_OFFSET, NodeId
from hashslot.node.base.version import only_in_valkey
from hashslot.node.commands.arguments import parse_integer
from hashslot.node.commands.cluster.topology_cache import build_cached
from hashslot.node.commands.help import container_help
from hashslot.node.migration.setslot_batch import format_save_error
from hashslot.node.protocol.changes import NewArity, NewOptions, NewReply
from hashslot.node.protocol.deferred import Deferred
from hashslot.node.protocol.errors import NOT_CLUSTERED, SYNTAX, CommandError
from hashslot.node.protocol.output_labels import Reveals
from hashslot.node.protocol.registry import Args, CommandGroup, Flag, Handler
from hashslot.node.protocol.resp import OK, Reply, Verbatim
from hashslot.node.state import redirection
from hashslot.node.state.client import SlowPathFlags
from hashslot.node.state.context import Context
from hashslot.node.text.numbers import parse_int

group = CommandGroup("cluster")

QUERY_FLAGS = Flag.STALE
STATUS_FLAGS = Flag.LOADING | Flag.STALE
ADMIN_FLAGS = Flag.ADMIN | Flag.NOSCRIPT | Flag.STALE | Flag.NO_ASYNC_LOADING
"""Redis 8.8 allows these commands in scripts, although a script must keep the role and the slots that admitted it."""
NONDETERMINISTIC = ("nondeterministic_output",)

VOTER_WAIT_MS = 2000
"""For how long FORGET, REPLICATE and RESET wait for a change of the voters."""
_VOTER_POLL_MS = 10

_MODE_FLAGS = Flag.LOADING | Flag.STALE | Flag.FAST

group.container("CLUSTER", since="3.0.0", summary="Inspects and manages the cluster.")


# Helpers shared by all CLUSTER subcommands ----------------------------------------------------------------------------


def subcommand(syntax: str, **metadata: Any) -> Callable[[Handler], Handler]:
    """Return a decorator that registers a handler as the CLUSTER subcommand described by `syntax`.

    `metadata` (arity, flags, summary and so on) is passed on to `CommandGroup.command`.
    """
    return group.command(syntax, of="CLUSTER", **metadata)


def require_cluster(ctx: Context) -> ClusterMachine:
    """Return the node's cluster state machine.

    Raises: CommandError if cluster mode is disabled.
    """
    cluster = ctx.node.cluster
    if cluster is None:
        raise CommandError(NOT_CLUSTERED)
    return cluster


def run_cluster_operation(ctx: Context, operation: Transition, *, is_batched: bool = False) -> Reply:
    """Run an `operation` of the cluster state machine, and return OK. See `NodeIO.run_cluster`.

    Raises: CommandError if the operation is refused, or nodes.conf cannot be written.
    """
    try:
        if not ctx.client.is_primary:
            ctx.node.io.require_saved_cluster()
        ctx.node.io.run_cluster(operation, is_batched=is_batched)
        if not ctx.client.is_primary:
            ctx.node.io.require_saved_cluster()
    except ClusterError as error:
        raise CommandError(str(error)) from None
    except OSError as error:
        raise CommandError(format_save_error(error)) from error
    return OK


def resolve_with(reply: Deferred, run: Callable[[], Reply]) -> None:
    """Resolve `reply` with the result or the error of `run`, which may itself be deferred."""
    try:
        result = run()
    except CommandError as error:
        result = error
    if isinstance(result, Deferred):
        result.when_ready(lambda: reply.resolve(result.value))
    else:
        reply.resolve(result)


def _run_when_voters_agree(ctx: Context, node: NodeId, run: Callable[[], Reply]) -> Reply:
    """Call `run`, which removes `node` from its shard, once that node's vote is no longer needed. Return the reply.

    Tools send such a command right after a shard's last slot has moved. After `VOTER_WAIT_MS`, `run` is called anyway, and
    may refuse.
    """
    operations, io = require_cluster(ctx).operations, ctx.node.io
    if not ctx.may_block or not operations.should_wait_for_voters(node):
        return run()
    reply, deadline_ms = Deferred(blocks_client=True), io.monotonic_ms() + VOTER_WAIT_MS
    reply.reveals = Reveals.NOTHING

    def run_if_due() -> None:
        """Run the postponed CLUSTER command once the node's vote is no longer needed or the wait has timed out.

        Until then, this function schedules itself again.
        """
        if operations.should_wait_for_voters(node) and io.monotonic_ms() < deadline_ms:
            io.call_later(_VOTER_POLL_MS, run_if_due)
        else:
            resolve_with(reply, run)

    io.call_later(_VOTER_POLL_MS, run_if_due)
    return reply


def parse_node_id(text: bytes) -> NodeId:
    """Decode a node ID argument without checking that the node exists."""
    return NodeId(text.decode("utf-8", "surrogateescape"))


def has_keys(ctx: Context) -> bool:
    """Return whether any database of this node holds a key."""
    return any(len(database) for database in ctx.node.databases)


def subcommand_arity_error(args: Args) -> CommandError:
    """Return the error for a CLUSTER subcommand with the wrong number of arguments."""
    name = args[1][:128].decode("utf-8", "surrogateescape")
    return CommandError(f"ERR unknown subcommand or wrong number of arguments for '{name}'. Try CLUSTER HELP.")


# Topology -------------------------------------------------------------------------------------------------------------


@subcommand(
    "CLUSTER INFO",
    arity=2,
    flags=STATUS_FLAGS,
    since="3.0.0",
    summary="Reports the cluster's state and bus statistics.",
    hints=NONDETERMINISTIC,
)
def info(ctx: Context, args: Args) -> Reply:
    """Handle CLUSTER INFO: reply with the cluster's state and bus statistics as text."""
    cluster = require_cluster(ctx)
    other_state = (cluster.ok, cluster.current_epoch, cluster.shard_primary(cluster.myself).config_epoch)
    state = build_cached(cluster, other_state, views.format_state_fields)
    return Verbatim(state + views.format_counter_fields(cluster.counters))


@subcommand(
    "CLUSTER NODES",
    arity=2,
    flags=STATUS_FLAGS,
    since="3.0.0",
    summary="Describes every node that this node knows, one per line.",
    complexity="O(N) for N nodes.",
    hints=NONDETERMINISTIC,
)
def nodes(ctx: Context, args: Args) -> Reply:
    """Handle CLUSTER NODES: reply with one line of text for each node that this node knows."""
    cluster, viewer = require_cluster(ctx), redirection.get_viewer(ctx.node.core, ctx.client)
    state: list[object] = [dict(cluster.slotmap.migrating), dict(cluster.slotmap.importing)]
    times_ms: list[int] = []
    wall_ahead_ms = cluster.gossip.wall_ahead_ms
    for member in cluster.members.values():
        ping_ms, pong_ms = member.ping_sent_ms, member.pong_received_ms
        times_ms += ping_ms and ping_ms + wall_ahead_ms, pong_ms and pong_ms + wall_ahead_ms
        state += member.config_epoch, member.link is None
    return Verbatim(build_cached(cluster, state, views.build_nodes_template, viewer) % tuple(times_ms))


@subcommand(
    "CLUSTER SLOTS",
    arity=2,
    flags=STATUS_FLAGS,
    since="3.0.0",
    summary="Lists ranges of slots, each with the nodes that serve it.",
    complexity="O(N) for N nodes.",
    hints=NONDETERMINISTIC,
    history=(("4.0.0", "Reports the IDs of nodes."), ("7.0.0", "Reports other addresses of nodes as well.")),
    changes=(NewReply("7.0.0", lambda ranges: [[*entry[:2], *(node[:3] for node in entry[2:])] for entry in ranges]),),
    deprecated_since="7.0.0",
    replaced_by="`CLUSTER SHARDS`",
)
def slots(ctx: Context, args: Args) -> Reply:
    """Handle CLUSTER SLOTS: reply with each range of slots and the nodes that serve it."""
    cluster, viewer = require_cluster(ctx), redirection.get_viewer(ctx.node.core, ctx.client)
    are_empty = [not member.offset for member in cluster.members.values()], not cluster.advertised_offset
    return build_cached(cluster, are_empty, views.build_slots_reply, viewer)


@subcommand(
    "CLUSTER SHARDS",
    arity=2,
    flags=STATUS_FLAGS,
    since="7.0.0",
    summary="Describes every shard: its slots, and its nodes with their state.",
    complexity="O(N) for N nodes.",
    hints=NONDETERMINISTIC,
    changes=(
        NewReply(
            only_in_valkey("9.1.0"), lambda shards: [{b"slots": one[b"slots"], b"nodes": one[b"nodes"]} for one in shards]
        ),
    ),
)
def shards(ctx: Context, args: Args) -> Reply:
    """Handle CLUSTER SHARDS: reply with the slots and the nodes of each shard."""
    cluster, viewer = require_cluster(ctx), redirection.get_viewer(ctx.node.core, ctx.client)
    offsets = [member.offset for member in cluster.members.values()], cluster.advertised_offset
    return build_cached(cluster, offsets, views.build_shards_reply, viewer)


@subcommand(
    "CLUSTER LINKS",
    arity=2,
    flags=QUERY_FLAGS,
    since="7.0.0",
    summary="Describes the bus connections from and to other nodes.",
    complexity="O(N) for N nodes.",
    hints=NONDETERMINISTIC,
)
def links(ctx: Context, args: Args) -> Reply:
    """Handle CLUSTER LINKS: reply with a description of each bus connection from or to another node."""
    require_cluster(ctx)
    return views.build_links_reply(ctx.node.io.list_bus_links())


@subcommand(
    "CLUSTER REPLICAS node-id",
    arity=3,
    flags=Flag.ADMIN | Flag.STALE,
    since="5.0.0",
    summary="Describes the replicas of a primary.",
    complexity="O(N) for N replicas.",
    hints=NONDETERMINISTIC,
)
def replicas(ctx: Context, args: Args) -> Reply:
    """Handle CLUSTER REPLICAS: reply with the CLUSTER NODES line of each replica of the given primary."""
    return _list_replicas(ctx, args)


@subcommand(
    "CLUSTER SLAVES node-id",
    arity=3,
    flags=Flag.ADMIN | Flag.STALE,
    since="3.0.0",
    summary="The old name of CLUSTER REPLICAS.",
    complexity="O(N) for N replicas.",
    hints=NONDETERMINISTIC,
    deprecated_since="5.0.0",
    replaced_by="`CLUSTER REPLICAS`",
)
def slaves(ctx: Context, args: Args) -> Reply:
    """Handle CLUSTER SLAVES, the old name of CLUSTER REPLICAS: reply with the CLUSTER NODES lines of a
    primary's replicas.
    """
    return _list_replicas(ctx, args)


def _list_replicas(ctx: Context, args: Args) -> Reply:
    """Return the CLUSTER NODES lines of the replicas of the primary named in `args[2]`."""
    cluster = require_cluster(ctx)
    primary_id = parse_node_id(args[2])
    member = cluster.members.get(primary_id)
    if member is None:
        raise CommandError(f"ERR Unknown node {primary_id}")
    if member.is_replica:
        raise CommandError("ERR The specified node is not a master")
    return views.build_replicas_reply(cluster.view(), redirection.get_viewer(ctx.node.core, ctx.client), primary_id)


@subcommand("CLUSTER MYID", arity=2, flags=STATUS_FLAGS, since="3.0.0", summary="Returns this node's ID.")
def myid(ctx: Context, args: Args) -> Reply:
    """Handle CLUSTER MYID: reply with this node's ID."""
    return require_cluster(ctx).myself.id.encode()


@subcommand(
    "CLUSTER MYSHARDID",
    arity=2,
    flags=STATUS_FLAGS,
    since="7.2.0",
    summary="Returns the ID of this node's shard, which a primary shares with its replicas.",
    hints=NONDETERMINISTIC,
)
def myshardid(ctx: Context, args: Args) -> Reply:
    """Handle CLUSTER MYSHARDID: reply with the ID of this node's shard."""
    return (require_cluster(ctx).myself.shard_id or "").encode()


@subcommand(
    "CLUSTER COUNT-FAILURE-REPORTS node-id",
    arity=3,
    flags=Flag.ADMIN | Flag.STALE,
    since="3.0.0",
    summary="Counts the nodes that currently report a given node as failing.",
    complexity="O(N) for N reports.",
    hints=NONDETERMINISTIC,
)
def count_failure_reports(ctx: Context, args: Args) -> Reply:
    """Handle CLUSTER COUNT-FAILURE-REPORTS: reply with how many nodes currently report the given node as failing."""
    cluster = require_cluster(ctx)
    member_id = parse_node_id(args[2])
    if member_id not in cluster.members:
        raise CommandError(f"ERR Unknown node {member_id}")
    return cluster.count_failure_reports(member_id, ctx.node.io.monotonic_ms())


# Membership -----------------------------------------------------------------------------------------------------------


@subcommand(
    "CLUSTER MEET ip port [cluster-bus-port]",
    arity=-4,
    flags=ADMIN_FLAGS,
    since="3.0.0",
    summary="Starts a handshake with another node, so that both join one cluster.",
    history=(("4.0.0", "Takes `cluster_bus_port`."),),
)
def meet(ctx: Context, args: Args) -> Reply:
    """Handle CLUSTER MEET: start a handshake with the node at the given address, and reply OK without waiting for it."""
    cluster = require_cluster(ctx)
    if len(args) > 5:
        raise subcommand_arity_error(args)
    port = parse_int(args[3])
    if port is None:
        raise CommandError(f"ERR Invalid TCP base port specified: {_decode_argument(args[3])}")
    bus_port: int | None = port + BUS_PORT_OFFSET
    if len(args) == 5 and (bus_port := parse_int(args[4])) is None:
        raise CommandError(f"ERR Invalid TCP bus port specified: {_decode_argument(args[4])}")
    assert bus_port is not None
    checked_bus_port = bus_port
    return run_cluster_operation(
        ctx, lambda now_ms: cluster.operations.meet(_decode_argument(args[2]), port, checked_bus_port, now_ms)
    )


def _decode_argument(text: bytes) -> str:
    """Decode a command argument as UTF-8, keeping invalid bytes as surrogate escapes."""
    return text.decode("utf-8", "surrogateescape")


@subcommand(
    "CLUSTER FORGET node-id",
    arity=3,
    flags=ADMIN_FLAGS,
    since="3.0.0",
    summary="Removes another node from this node's view of the cluster.",
)
def forget(ctx: Context, args: Args) -> Reply:
    """Handle CLUSTER FORGET: remove the given node from this node's view of the cluster.

    The removed node is banned temporarily, so that gossip cannot add it again.
    """
    cluster, node = require_cluster(ctx), parse_node_id(args[2])

    def run() -> Reply:
        """Carry out CLUSTER FORGET: remove the requested node from this node's view of the cluster, and return OK."""
        return run_cluster_operation(ctx, lambda now_ms: cluster.operations.forget(node, now_ms))

    return _run_when_voters_agree(ctx, node, run)


@subcommand(
    "CLUSTER REPLICATE <node-id | NO ONE>",
    arity=-3,
    flags=ADMIN_FLAGS,
    since="3.0.0",
    summary="Makes this node a replica of a primary. NO ONE makes a replica an empty primary.",
    changes=(NewArity(only_in_valkey("9.0.0"), before=3), NewOptions(only_in_valkey("9.0.0"), "NO ONE")),
)
def replicate(ctx: Context, args: Args) -> Reply:
    """Handle CLUSTER REPLICATE: make this node a replica of the given primary. Fails on a primary with slots or keys.

    With NO ONE, a replica deletes its data and becomes the primary of a new shard, as in Valkey.
    """
    cluster = require_cluster(ctx)
    if len(args) > 4:
        raise subcommand_arity_error(args)
    if len(args) == 4:
        if (args[2].upper(), args[3].upper()) != (b"NO", b"ONE"):
            raise CommandError(SYNTAX)
        return run_cluster_operation(ctx, cluster.operations.leave_shard)
    node = parse_node_id(args[2])

    def run() -> Reply:
        """Carry out CLUSTER REPLICATE: make this node a replica of the requested primary, and return OK."""
        return run_cluster_operation(ctx, lambda now_ms: cluster.operations.replicate(node, has_keys(ctx), now_ms))

    return _run_when_voters_agree(ctx, cluster.myself.id, run)


@subcommand(
    "CLUSTER RESET [HARD | SOFT]",
    arity=-2,
    flags=Flag.ADMIN | Flag.STALE | Flag.NOSCRIPT,
    since="3.0.0",
    summary="Makes this node forget all other nodes and its slots. HARD also gives it a new ID.",
    complexity="O(N) for N nodes. A replica deletes its data too, as FLUSHALL would.",
)
def reset(ctx: Context, args: Args) -> Reply:
    """Handle CLUSTER RESET: forget all other nodes and all slots. HARD also resets the epochs and the node's ID.

    Fails on a primary that holds keys. A replica drops its data and becomes a primary.
    """
    cluster = require_cluster(ctx)
    if len(args) > 3:
        raise subcommand_arity_error(args)
    mode = args[2].lower() if len(args) == 3 else b"soft"
    if mode not in (b"hard", b"soft"):
        raise CommandError(SYNTAX)
    is_hard = mode == b"hard"

    def run() -> Reply:
        """Carry out CLUSTER RESET, drop the old cluster's search index definitions and history number, and return OK."""
        run_cluster_operation(ctx, lambda now_ms: cluster.operations.reset(is_hard, has_keys(ctx), now_ms))
        ctx.node.catalog_keeper.on_cluster_reset()
        ctx.node.replication.set_history(0)  # Its epoch could be higher than any in the next cluster.
        return OK

    return _run_when_voters_agree(ctx, cluster.myself.id, run)


@subcommand(
    "CLUSTER FAILOVER [FORCE | TAKEOVER]",
    arity=-2,
    flags=ADMIN_FLAGS,
    since="3.0.0",
    summary="Starts a manual failover in which this replica replaces its primary.",
)
def failover(ctx: Context, args: Args) -> Reply:
    """Handle CLUSTER FAILOVER: start a manual failover in which this replica replaces its primary.

    OK means only that it has started; ROLE or INFO shows the outcome.
    """
    cluster = require_cluster(ctx)
    if len(args) > 3:
        raise subcommand_arity_error(args)
    try:
        mode = FailoverMode(args[2].decode("utf-8", "replace").lower()) if len(args) == 3 else FailoverMode.DEFAULT
    except ValueError:
        raise CommandError(SYNTAX) from None
    if len(args) == 3 and mode is FailoverMode.DEFAULT:
        raise CommandError(SYNTAX)
    if mode is FailoverMode.DEFAULT and cluster.myself.is_replica and ctx.node.shutdown.is_pending:
        raise CommandError("ERR This replica is shutting down. Choose another one, or run SHUTDOWN ABORT first")
    return run_cluster_operation(ctx, lambda now_ms: cluster.operations.failover(mode, now_ms))


@subcommand(
    "CLUSTER BUMPEPOCH",
    arity=2,
    flags=ADMIN_FLAGS,
    since="3.0.0",
    summary="Gives this node a new, highest config epoch, unless it already has the highest.",
    hints=NONDETERMINISTIC,
)
def bumpepoch(ctx: Context, args: Args) -> Reply:
    """Handle CLUSTER BUMPEPOCH: take a new, highest config epoch, unless this node already has the highest.

    The reply is BUMPED or STILL, followed by the epoch.
    """
    cluster = require_cluster(ctx)
    previous_epoch = cluster.myself.config_epoch
    run_cluster_operation(ctx, cluster.operations.bump_epoch)
    epoch = cluster.myself.config_epoch
    return f"{'STILL' if epoch == previous_epoch else 'BUMPED'} {epoch}"


@subcommand(
    "CLUSTER SET-CONFIG-EPOCH config-epoch",
    arity=3,
    flags=ADMIN_FLAGS,
    since="3.0.0",
    summary="Gives a new node its first configuration epoch.",
)
def set_config_epoch(ctx: Context, args: Args) -> Reply:
    """Handle CLUSTER SET-CONFIG-EPOCH: give a new node its first config epoch.

    Fails if this node already has a config epoch or knows any other node.
    """
    cluster = require_cluster(ctx)
    epoch = parse_integer(args[2])
    if epoch < 0:
        raise CommandError(f"ERR Invalid config epoch specified: {epoch}")
    return run_cluster_operation(ctx, lambda now_ms: cluster.operations.set_config_epoch(epoch, now_ms))


@subcommand(
    "CLUSTER SAVECONFIG",
    arity=2,
    flags=ADMIN_FLAGS,
    since="3.0.0",
    summary="Writes nodes.conf immediately.",
)
def saveconfig(ctx: Context, args: Args) -> Reply:
    """Handle CLUSTER SAVECONFIG: write nodes.conf now."""
    cluster = require_cluster(ctx)
    return run_cluster_operation(ctx, cluster.operations.save_config)


# Per-connection routing -----------------------------------------------------------------------------------------------


@group.command(
    "ASKING",
    arity=1,
    flags=Flag.FAST,
    since="3.0.0",
    summary="Lets the next command use a slot that is being imported. Clients send it after an ASK redirect.",
    acl=("connection",),
)
def asking(ctx: Context, args: Args) -> Reply:
    """Handle ASKING: allow the client's next command to use a slot that this node is importing."""
    require_cluster(ctx)
    ctx.client.set_slow_path_flag(SlowPathFlags.ASKING, True)
    return OK


@group.command(
    "READONLY",
    arity=1,
    flags=_MODE_FLAGS,
    since="3.0.0",
    summary="Lets this connection read from a replica.",
    acl=("connection",),
)
def readonly(ctx: Context, args: Args) -> Reply:
    """Handle READONLY: let this connection read from a replica, instead of being redirected to the primary."""
    if not ctx.client.supports_redirect:  # Also allowed in standalone mode after CLIENT CAPA REDIRECT.
        require_cluster(ctx)
    ctx.client.set_slow_path_flag(SlowPathFlags.READONLY, True)
    return OK


@group.command(
    "READWRITE",
    arity=1,
    flags=_MODE_FLAGS,
    since="3.0.0",
    summary="Ends READONLY mode, so that a replica redirects this client to its primary again.",
    acl=("connection",),
)
def readwrite(ctx: Context, args: Args) -> Reply:
    """Handle READWRITE: end READONLY mode, so that a replica redirects this connection to its primary again."""
    if not ctx.client.supports_redirect:  # Also allowed in standalone mode after CLIENT CAPA REDIRECT.
        require_cluster(ctx)
    ctx.client.set_slow_path_flag(SlowPathFlags.READONLY, False)
    return OK


# Help -----------------------------------------------------------------------------------------------------------------


@subcommand(
    "CLUSTER HELP",
    arity=2,
    flags=Flag.LOADING | Flag.STALE,
    since="5.0.0",
    summary="Lists the subcommands with a summary of each.",
)
def help(ctx: Context, args: Args) -> Reply:
    """Handle CLUSTER HELP: reply with the list of subcommands, or with an error if cluster mode is disabled."""
    require_cluster(ctx)
    return container_help(ctx, args)
