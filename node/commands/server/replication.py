"""Replication commands, FAILOVER, WAIT and WAITAOF (https://redis.io/docs/management/replication/)."""

import re
from functools import partial

from hashslot.cluster import roles
from hashslot.cluster.failover import restarts
from hashslot.node.base.logs import NOTICE, log
from hashslot.node.commands.arguments import OptionReader, parse_integer, parse_integer_timeout_ms
from hashslot.node.migration.slot_cleaner import HANDOVER_OPTION
from hashslot.node.migration.stream_claims import CLAIM_OPTION
from hashslot.node.protocol.errors import AOF_DISABLED, SYNTAX, CommandError
from hashslot.node.protocol.registry import Args, CommandGroup, Flag
from hashslot.node.protocol.resp import NO_REPLY, OK, Reply
from hashslot.node.replication import failover
from hashslot.node.replication.compatibility import (
    HASHSLOT_CAPABILITY,
    NODE_CAPABILITY_PREFIX,
    NOTICES_CAPABILITY,
    OPEN_SLOTS_CAPABILITY_PREFIX,
    SHARD_CAPABILITY_PREFIX,
)
from hashslot.node.replication.connected_replica import ReplicaCapabilities, ReplicaPhase, supports_replicated_setslot
from hashslot.node.replication.history import parse_marker
from hashslot.node.state.context import Context
from hashslot.node.text.numbers import parse_int

group = CommandGroup("server")

_SYNC_FLAGS = Flag.ADMIN | Flag.NO_ASYNC_LOADING | Flag.NO_MULTI | Flag.NOSCRIPT
_ROLE_FLAGS = Flag.ADMIN | Flag.NOSCRIPT | Flag.STALE | Flag.NO_ASYNC_LOADING
_OPEN_SLOTS = re.compile(OPEN_SLOTS_CAPABILITY_PREFIX + rb"([0-9a-f]{1,4096})")
_ADDRESS_MAX = 255
_PORT_MAX = 65535


# Role -----------------------------------------------------------------------------------------------------------------


@group.command(
    "REPLICAOF host port",
    arity=3,
    flags=_ROLE_FLAGS,
    since="5.0.0",
    summary="Makes this server a replica of another one, or a primary with NO ONE.",
)
def replicaof(ctx: Context, args: Args) -> Reply:
    """Handle REPLICAOF: start replicating the given primary, or become a primary (NO ONE). Fails in cluster mode."""
    return _change_primary(ctx, args)


@group.command(
    "SLAVEOF host port",
    arity=3,
    flags=_ROLE_FLAGS,
    since="1.0.0",
    summary="The old name of REPLICAOF.",
    deprecated_since="5.0.0",
    replaced_by="`REPLICAOF`",
)
def slaveof(ctx: Context, args: Args) -> Reply:
    """Handle SLAVEOF, the old name of REPLICAOF: start replicating the given primary, or become a primary (NO ONE)."""
    return _change_primary(ctx, args)


def _change_primary(ctx: Context, args: Args) -> Reply:
    """Implement REPLICAOF and SLAVEOF: start replicating the given primary, or become a primary for NO ONE."""
    node = ctx.node
    replication = node.replication
    if node.clustered:
        raise CommandError("ERR REPLICAOF not allowed in cluster mode.")
    if replication.failover.state != failover.NONE:
        raise CommandError("ERR REPLICAOF not allowed while failing over.")
    if args[1].lower() == b"no" and args[2].lower() == b"one":
        replication.stop_following()
        return OK
    if ctx.client.is_replica:
        raise CommandError("ERR Command is not valid when client is a replica.")
    port = parse_integer(args[2], "ERR Invalid master port", 0, _PORT_MAX)
    host = args[1].decode("utf-8", "surrogateescape")
    replica_side = replication.replica_side
    if replica_side is not None and (replica_side.host.lower(), replica_side.port) == (host.lower(), port):
        return "OK Already connected to specified master"
    replication.follow(host, port)
    return OK


@group.command(
    "ROLE",
    arity=1,
    flags=Flag.NOSCRIPT | Flag.LOADING | Flag.STALE | Flag.FAST,
    since="2.8.12",
    summary="Returns this server's replication role, with its primary or its replicas.",
    acl=("admin", "dangerous"),
)
def role(ctx: Context, args: Args) -> Reply:
    """Handle ROLE: reply with this server's replication role, and its primary or its replicas."""
    replication = ctx.node.replication
    if replication.replica_side is not None:
        return replication.replica_side.role()
    online = [replica for replica in replication.primary_side.replicas.values() if replica.phase.value == "online"]
    replicas = [[*(str(part).encode() for part in replica.address), b"%d" % replica.acked_offset] for replica in online]
    return [b"master", replication.offset, replicas]


# Commands that replicas send ------------------------------------------------------------------------------------------


@group.command(
    "PSYNC replicationid offset",
    arity=-3,
    flags=_SYNC_FLAGS,
    since="2.8.0",
    summary="Internal: a replica requests the replication stream, resuming from its offset if possible.",
)
def psync(ctx: Context, args: Args) -> Reply:
    """Handle PSYNC: start sending the replication stream to the calling replica, from its offset or after a full sync."""
    if len(args) > 3 and args[3].lower() == b"failover" and not ctx.client.is_replica:
        _accept_psync_failover(ctx, args[1])
    _check_sync_allowed(ctx)
    first_missing = parse_integer(args[2])
    cluster = ctx.node.cluster
    replication = ctx.node.replication
    has_other_data = args[1] != b"?" and not replication.shares_history(args[1])
    node_id = replication.primary_side.get_capabilities(ctx.client).node_id
    if cluster is not None and has_other_data and restarts.refuses_to_overwrite(cluster, node_id):
        raise CommandError("NOMASTERLINK Can't SYNC because the replica is no member, and its data would be overwritten")
    replication.primary_side.request_sync(ctx.client, (args[1], first_missing))
    return NO_REPLY


@group.command(
    "SYNC",
    arity=1,
    flags=_SYNC_FLAGS,
    since="1.0.0",
    summary="Internal: a replica that does not support PSYNC requests a full sync.",
)
def sync(ctx: Context, args: Args) -> Reply:
    """Handle SYNC: start a full sync for a calling replica that does not support PSYNC."""
    _check_sync_allowed(ctx)
    ctx.node.replication.primary_side.request_sync(ctx.client, None)
    return NO_REPLY


def _accept_psync_failover(ctx: Context, replid: bytes) -> None:
    """Promote this replica to primary on PSYNC FAILOVER, which its primary sends during a FAILOVER after pausing writes.

    Raises: CommandError if this node is not a standalone replica whose replication ID is `replid`.
    """
    replication = ctx.node.replication
    log.warning("Failover request received for replid %s.", replid.decode("latin-1"))
    if not replication.is_replica:
        raise CommandError("ERR PSYNC FAILOVER can't be sent to a master.")
    if ctx.database.clustered:
        raise CommandError("ERR FAILOVER not allowed in cluster mode.")
    if replid.lower() != replication.id.encode():
        raise CommandError("ERR PSYNC FAILOVER replid must match my replid.")
    replication.stop_following()
    log.log(NOTICE, "MASTER MODE enabled (failover request from '%s')", ctx.client.address)


def _check_sync_allowed(ctx: Context) -> None:
    """Reject a SYNC or PSYNC with NOMASTERLINK if this node is failing over, or its data may be incomplete or stale."""
    if ctx.node.cluster is not None and restarts.refuses_replica(ctx.node.cluster):
        raise CommandError("NOMASTERLINK Can't SYNC while this node may lack acknowledged writes")
    expected_shard = ctx.node.replication.primary_side.get_capabilities(ctx.client).shard_id
    if ctx.node.cluster is not None and roles.has_left_shard(ctx.node.cluster, expected_shard):
        raise CommandError("NOMASTERLINK Can't SYNC because this node is not in the replica's shard")
    if ctx.node.replication.failover.state != failover.NONE and not ctx.client.is_replica:
        raise CommandError("NOMASTERLINK Can't SYNC while failing over")
    replica_side = ctx.node.replication.replica_side
    if replica_side is not None and not replica_side.is_connected:
        raise CommandError("NOMASTERLINK Can't SYNC while not connected with my master")


@group.command(
    "REPLCONF",
    arity=-1,
    flags=Flag.ADMIN | Flag.NOSCRIPT | Flag.LOADING | Flag.STALE | Flag.ALLOW_BUSY,
    since="3.0.0",
    summary="Internal: a primary and a replica exchange capabilities and offsets.",
)
def replconf(ctx: Context, args: Args) -> Reply:
    """Handle REPLCONF: record the handshake options that a replica sends before PSYNC, and reply OK.

    Two options get no reply. ACK records the offset that the calling replica has reached. GETACK makes this replica
    send an ACK to its primary, and may bring news of the shard.
    """
    if len(args) % 2 == 0:
        raise CommandError(SYNTAX)
    for index in range(1, len(args), 2):
        option = args[index].lower()
        value = args[index + 1]
        if option == b"ack":
            if ctx.client.is_replica and (offset := parse_int(value)) is not None:
                extras = {
                    name.lower(): parse_int(text)
                    for name, text in zip(args[index + 2 :: 2], args[index + 3 :: 2], strict=True)
                }
                if b"notify" in extras:
                    ctx.node.replication.primary_side.notify_promptly(ctx.client)
                ctx.node.replication.primary_side.on_ack(
                    ctx.client, offset, extras.get(b"fack"), max(0, extras.get(b"sync") or 0), b"fsyncing" in extras
                )
            return NO_REPLY
        if option == b"getack":
            if (replica_side := ctx.node.replication.replica_side) is not None:
                if value == b"FSYNC" and ctx.client is replica_side.client:
                    replica_side.fsync_for_primary()
                if ctx.client is replica_side.client:
                    _apply_news(ctx, args)
                replica_side.send_ack()
            return NO_REPLY
        _apply_replconf_option(ctx, option, value)
    return OK


def _apply_news(ctx: Context, request: Args) -> None:
    """Handle the extra arguments of `request`, a REPLCONF GETACK that announces a handover, new slots or a new history."""
    args = request[3:]
    if args[:1] == [HANDOVER_OPTION]:
        ctx.node.migrations.cleaner.on_handover_announced(args[1:])
    elif args[:1] == [CLAIM_OPTION]:
        ctx.node.migrations.claims.apply_claim(args[1:])
    elif number := parse_marker(request):
        ctx.node.replication.set_history(number)


def _apply_replconf_option(ctx: Context, option: bytes, value: bytes) -> None:
    """Record one REPLCONF handshake option for the calling replica. Unknown capabilities are ignored.

    Raises: CommandError for an unknown option or an invalid value.
    """
    announced = ctx.node.replication.primary_side.get_capabilities(ctx.client)
    if option == b"listening-port":
        announced.port = parse_integer(value)
    elif option == b"ip-address":
        if len(value) > _ADDRESS_MAX:
            raise CommandError(f"ERR REPLCONF ip-address provided by replica instance is too long: {len(value)} bytes")
        announced.ip = value.decode("utf-8", "replace")
    elif option == b"capa":
        _record_capability(announced, value)
    elif option == b"version":
        announced.version = value.decode("utf-8", "replace")
        announced.setslot = announced.setslot or supports_replicated_setslot(announced.version)
    elif option == b"rdb-only":
        announced.rdb_only = bool(parse_integer(value))
    elif option == b"rdb-filter-only":
        filters = value.split()
        if unknown := [item for item in filters if item.lower() != b"functions"]:
            raise CommandError(f"ERR Unsupported rdb-filter-only option: {unknown[0].decode('utf-8', 'replace')}")
        announced.without_keys = True
    elif option == b"set-cluster-node-id":
        announced.node_id = value.decode("latin-1")
    else:
        name = option.decode("utf-8", "surrogateescape")
        raise CommandError(f"ERR Unrecognized REPLCONF option: {name}")


def _record_capability(announced: ReplicaCapabilities, value: bytes) -> None:
    """Add the `value` of one REPLCONF CAPA to `announced`, unless it is unknown."""
    name = value.lower()
    if name == b"eof":
        announced.eof = True
    elif name == b"psync2":
        announced.psync2 = True
    elif name == b"setslot":
        announced.setslot = True
    elif name == b"rdb-channel-repl":
        announced.rdb_channel = True
    elif name == HASHSLOT_CAPABILITY:
        announced.is_hashslot = True
    elif name == NOTICES_CAPABILITY:
        announced.commit_notices = True
    elif value.startswith(NODE_CAPABILITY_PREFIX):
        announced.node_id = value.removeprefix(NODE_CAPABILITY_PREFIX).decode("latin-1")
    elif value.startswith(SHARD_CAPABILITY_PREFIX):
        announced.shard_id = value.removeprefix(SHARD_CAPABILITY_PREFIX).decode("latin-1")
    elif match := _OPEN_SLOTS.fullmatch(value):
        announced.open_slots = int(match[1], 16)


# Coordinated failover -------------------------------------------------------------------------------------------------


@group.command(
    "FAILOVER [TO host port [FORCE]] [ABORT] [TIMEOUT milliseconds]",
    arity=-1,
    flags=Flag.ADMIN | Flag.NOSCRIPT | Flag.STALE,
    since="6.2.0",
    summary="Promotes one of this primary's replicas once it has received every write.",
)
def failover_command(ctx: Context, args: Args) -> Reply:
    """Handle FAILOVER: start swapping roles with a replica once it has received every write, or cancel that (ABORT).

    OK means only that the failover has started. Not allowed in cluster mode.
    """
    replication = ctx.node.replication
    if ctx.database.clustered:
        raise CommandError("ERR FAILOVER not allowed in cluster mode. Use CLUSTER FAILOVER command instead.")
    if len(args) == 2 and args[1].lower() == b"abort":
        if replication.failover.state == failover.NONE:
            raise CommandError("ERR No failover in progress.")
        replication.failover.abort("Failover manually aborted")
        return OK
    target, timeout_ms, force = _parse_failover_options(args)
    if replication.failover.state != failover.NONE:
        raise CommandError("ERR FAILOVER already in progress.")
    if replication.is_replica:
        raise CommandError("ERR FAILOVER is not valid when server is a replica.")
    if not replication.primary_side.replicas:
        raise CommandError("ERR FAILOVER requires connected replicas.")
    if force and not (timeout_ms and target):
        raise CommandError("ERR FAILOVER with force option requires both a timeout and target HOST and IP.")
    if target is not None:
        peer = replication.failover.find_replica(*target)
        if peer is None:
            raise CommandError("ERR FAILOVER target HOST and PORT is not a replica.")
        if peer.phase is not ReplicaPhase.ONLINE:
            raise CommandError("ERR FAILOVER target replica is not online.")
    replication.failover.start(target, timeout_ms, force)
    return OK


def _parse_failover_options(args: Args) -> tuple[tuple[str, int] | None, int, bool]:
    """Parse FAILOVER's options into the target address, the timeout in milliseconds (0 for none) and the FORCE flag."""
    target: tuple[str, int] | None = None
    timeout_ms = 0
    force = False
    options = OptionReader(args, 1)
    for option in options:
        if option == b"TIMEOUT" and not timeout_ms:
            timeout_ms = options.next_integer()
            if timeout_ms <= 0:
                raise CommandError("ERR FAILOVER timeout must be greater than 0")
        elif option == b"TO" and target is None:
            host, port = options.next_values(2)
            target = host.decode("utf-8", "surrogateescape"), parse_integer(port)
        elif option == b"FORCE" and not force:
            force = True
        else:
            raise CommandError(SYNTAX)
    return target, timeout_ms, force


# Waiting for replicas -------------------------------------------------------------------------------------------------

wait_group = CommandGroup("generic")


@wait_group.command(
    "WAIT numreplicas timeout",
    arity=3,
    flags=Flag.BLOCKING,
    since="3.0.0",
    summary="Waits until enough replicas have acknowledged this client's writes, and returns how many have.",
    acl=("connection",),
    hints=("request_policy:all_shards", "response_policy:agg_min"),
)
def wait(ctx: Context, args: Args) -> Reply:
    """Handle WAIT: block the client until enough replicas have acknowledged its writes, or the timeout ends.

    The reply is the number of replicas that have acknowledged them.
    """
    node = ctx.node
    replication = node.replication
    if replication.is_replica:
        raise CommandError(
            "ERR WAIT cannot be used with replica instances. Please also note that since Redis 4.0 if a replica is "
            "configured to be writable (which is not the default) writes to replicas are just local and are not "
            "propagated."
        )
    required = parse_integer(args[1])
    timeout_ms = parse_integer_timeout_ms(args[2], ctx.now_ms)
    offset = ctx.client.write_offset
    reached = node.reply_gate.count_replicas_at(offset)
    if reached >= required or not ctx.may_block:
        return reached
    replication.flush()
    replication.request_acks()
    deadline_ms = node.io.monotonic_ms() + timeout_ms if timeout_ms else None
    return node.reply_gate.wait_for_replicas(ctx.client, offset, required, deadline_ms)


@wait_group.command(
    "WAITAOF numlocal numreplicas timeout",
    arity=4,
    flags=Flag.BLOCKING,
    since="7.2.0",
    summary="Waits until this client's writes are fsynced to the AOF on this server and on enough replicas.",
    acl=("connection",),
    hints=("request_policy:all_shards", "response_policy:agg_min"),
)
def waitaof(ctx: Context, args: Args) -> Reply:
    """Handle WAITAOF: block the client until its writes are fsynced to the AOF locally and on enough replicas.

    The reply, also at the timeout, is [1 or 0 for the local AOF, the number of replicas that have fsynced]. If the
    client waits for the local AOF, it is fsynced at once instead of at the next `everysec` sync.
    """
    node = ctx.node
    replication = node.replication
    gate = node.reply_gate
    tail = node.aof.writer
    local = parse_integer(args[1])
    required = parse_int(args[2])
    if not 0 <= local <= 1:
        raise CommandError("ERR value is out of range, value must between 0 and 1")
    if required is None or required < 0:
        raise CommandError("ERR value is out of range, must be positive")
    timeout_ms = parse_integer_timeout_ms(args[3], ctx.now_ms)
    if replication.is_replica:
        raise CommandError(
            "ERR WAITAOF cannot be used with replica instances. Please also note that writes to replicas are just local "
            "and are not propagated."
        )
    if local and not node.aof.is_enabled:
        raise CommandError(AOF_DISABLED)
    offset = ctx.client.write_offset
    reply = _count_fsyncs(ctx, offset)
    if (reply[0] >= local and reply[1] >= required) or not ctx.may_block:
        return reply
    replication.flush()
    if local:
        tail.request_sync()
    replication.request_acks()
    deadline_ms = node.io.monotonic_ms() + timeout_ms if timeout_ms else None
    count = partial(_count_fsyncs, ctx, offset)
    return gate.wait(offset, count, replicas=required, fsynced=bool(local), on_disk=True, deadline_ms=deadline_ms)


def _count_fsyncs(ctx: Context, offset: int) -> list[int]:
    """Return WAITAOF's reply: 1 or 0 for whether the local AOF is fsynced up to `offset`, and how many replicas' are."""
    gate = ctx.node.reply_gate
    return [int(gate.fsynced_offset >= offset and ctx.node.aof.is_enabled), gate.count_replicas_at(offset, on_disk=True)]
